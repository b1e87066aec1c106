//! The user and password, or the token, with which a client logs in.

use std::io;

use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::terminal;

/// The credentials of the user.
#[derive(Clone)]
pub(super) enum Credentials {
    Anonymous,
    Token(String),
    Password { user: String, password: String },
}

/// Returns `flags` with the password filled in. Prompts if the password is missing, so that clients created from the
/// result do not prompt again.
pub(crate) fn with_password(flags: &GlobalFlags) -> Result<GlobalFlags, Error> {
    let (user, password) = match credentials(flags)? {
        Credentials::Password { user, password } => (user, password),
        Credentials::Token(_) | Credentials::Anonymous => Default::default(),
    };
    Ok(GlobalFlags { user, password, ..flags.clone() })
}

/// Whether [`credentials`] prompts for a password.
pub(crate) fn needs_prompt(flags: &GlobalFlags) -> bool {
    let has_password = flags.user.contains(':') || !flags.password.is_empty();
    !flags.user.is_empty() && !has_password && flags.auth_jwt_token.is_empty()
}

/// The credentials that the flags name. Prompts for a missing password.
pub(super) fn credentials(flags: &GlobalFlags) -> Result<Credentials, Error> {
    if !flags.auth_jwt_token.is_empty() {
        return Ok(Credentials::Token(flags.auth_jwt_token.clone()));
    }
    if flags.user.is_empty() {
        return Ok(Credentials::Anonymous);
    }
    let (user, password) = match flags.user.split_once(':') {
        _ if !flags.password.is_empty() => (flags.user.clone(), flags.password.clone()),
        Some((user, password)) => (user.to_owned(), password.to_owned()),
        None => (flags.user.clone(), terminal::ask_hidden("Password: ", &mut io::stdout())?),
    };
    if user.is_empty() || password.is_empty() {
        return Ok(Credentials::Anonymous);
    }
    Ok(Credentials::Password { user, password })
}
