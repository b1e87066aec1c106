//! What authentication needs from the server: options with the keys that the flags name, and a peer port that is no way
//! around a login.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use quorate_base::config::{AuthFlags, AuthToken, Config};
use quorate_member::{AuthOptions, Jwt, JwtError, JwtOptions, Member, TokenKind};

use super::ExitReason;
use crate::bootstrap::Exposed;

/// The interval at which a member with an open peer port checks whether authentication is enabled.
const AUTH_POLL: Duration = Duration::from_millis(100);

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

/// Completes if authentication is enabled while the member's peer port is open. `auth enable` refuses that, but the
/// member may have joined later, or may have been away.
pub(super) async fn until_exposed(config: &Config, member: &Member) -> ExitReason {
    let Some(url) = config.open_peer_url() else { return std::future::pending().await };
    let is_enabled = || member.access.is_auth_enabled();
    // Confirm with a linearizable read: a member that catches up may pass a time at which authentication was enabled.
    let is_current = async || member.reads.read_latency(config.election_timeout).await.is_some();
    while !(is_enabled() && is_current().await && is_enabled()) {
        tokio::time::sleep(AUTH_POLL).await;
    }
    tracing::error!(error = %Exposed::around_logins(url), "this member exits");
    ExitReason::Code(ExitCode::FAILURE)
}
