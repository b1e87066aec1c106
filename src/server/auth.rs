//! Translates the flags for authentication to options, and reads the key files that they name.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_base::config::{AuthFlags, AuthToken};
use quorate_member::{AuthOptions, Jwt, JwtError, JwtOptions, TokenKind};

/// Why the keys for JWTs cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum AuthSetupError {
    /// A key file cannot be read.
    #[error("--auth-token: cannot read {}: {source}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        #[source]
        source: std::io::Error,
    },
    /// A key is invalid.
    #[error(transparent)]
    Jwt(#[from] JwtError),
}

/// Reads the key files of `--auth-token`.
pub(super) fn options(flags: &AuthFlags) -> Result<AuthOptions, AuthSetupError> {
    let tokens = match &flags.token {
        AuthToken::Simple => TokenKind::Simple,
        AuthToken::Disabled => TokenKind::Nothing,
        AuthToken::Jwt { sign_method, public_key, private_key, ttl } => {
            let options = JwtOptions {
                sign_method: sign_method.clone(),
                public_key: public_key.as_deref().map(read).transpose()?,
                private_key: private_key.as_deref().map(read).transpose()?,
                ttl: *ttl,
            };
            TokenKind::Jwt(Arc::new(Jwt::new(&options)?))
        }
    };
    Ok(AuthOptions { tokens, token_ttl: flags.token_ttl, bcrypt_cost: flags.bcrypt_cost })
}

fn read(path: &Path) -> Result<Vec<u8>, AuthSetupError> {
    std::fs::read(path).map_err(|source| AuthSetupError::Read { path: path.to_owned(), source })
}
