//! Authentication: checks passwords, and issues and verifies tokens.
//!
//! The permissions of users, and the tokens that logouts have ended, are part of the state.
//!
//! | file | contents |
//! |---|---|
//! | `login` | what the APIs call |
//! | `passwords` | hashing and checking passwords, on a thread of its own |
//! | `tokens` | simple tokens |
//! | `handles` | ending a token without having it |
//! | `jwt`, `signatures` | JSON Web Tokens; their cryptography |

use std::sync::Arc;
use std::time::Duration;

use quorate_proto::quorate::command::TokenId;
use sha2::{Digest, Sha256};

mod handles;
mod jwt;
pub(super) mod login;
mod passwords;
mod signatures;
pub(super) mod tokens;

pub use jwt::{Jwt, JwtError, JwtOptions};

use passwords::Passwords;
pub use passwords::hash as hash_password;
use tokens::{SignedToken, TokenCache};

/// How clients authenticate.
#[derive(Debug, Clone, Default)]
pub struct AuthOptions {
    /// `--auth-token`.
    pub tokens: TokenKind,
    /// `--auth-token-ttl`: lifetime of a simple token after its last use.
    pub token_ttl: Duration,
    /// `--bcrypt-cost`.
    pub bcrypt_cost: u32,
}

/// The type of tokens that clients receive for their password.
#[derive(Debug, Clone, Default)]
pub enum TokenKind {
    /// Tokens that only members of this cluster can verify.
    #[default]
    Simple,
    /// A signed JSON Web Token.
    Jwt(Arc<Jwt>),
    /// No tokens: clients authenticate with certificates.
    Nothing,
}

/// Verifies tokens and passwords.
#[derive(Debug)]
pub(super) struct Authenticator {
    pub(super) kind: TokenKind,
    pub(super) tokens: TokenCache,
    pub(super) passwords: Passwords,
}

impl Authenticator {
    pub(super) fn new(options: &AuthOptions) -> Authenticator {
        Authenticator {
            kind: options.tokens.clone(),
            tokens: TokenCache::new(options.token_ttl),
            passwords: Passwords::new(options.bcrypt_cost),
        }
    }

    /// Identifies a valid `token` in a logout.
    fn id_of(&self, token: &[u8]) -> TokenId {
        let (index, content) = match &self.kind {
            TokenKind::Jwt(_) => jwt::index_and_message(token),
            TokenKind::Simple | TokenKind::Nothing => {
                SignedToken::decode(token).map(|signed| (signed.index, token))
            }
        }
        .unwrap_or((0, token));
        let digest = Sha256::digest(content);
        let hash = u64::from_be_bytes(*digest.first_chunk().expect("a digest has 32 bytes"));
        TokenId { index, hash }
    }
}
