//! Authentication: checks passwords, and issues and verifies tokens.
//!
//! The permissions of users are part of the state.
//!
//! | file | contents |
//! |---|---|
//! | `login` | what the APIs call |
//! | `passwords` | hashing and checking passwords, on a thread of its own |
//! | `tokens` | simple tokens |
//! | `jwt` | JSON Web Tokens |
//! | `logouts` | tokens of users who have logged out of the console |

use std::sync::Arc;
use std::time::Duration;

mod jwt;
pub(super) mod login;
mod logouts;
mod passwords;
pub(super) mod tokens;

pub use jwt::{Jwt, JwtError, JwtOptions};

use logouts::Logouts;
use passwords::Passwords;
pub use passwords::hash as hash_password;
use tokens::TokenCache;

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
    pub(super) logouts: Logouts,
    pub(super) passwords: Passwords,
}

impl Authenticator {
    pub(super) fn new(options: &AuthOptions) -> Authenticator {
        Authenticator {
            kind: options.tokens.clone(),
            tokens: TokenCache::new(options.token_ttl),
            logouts: Logouts::default(),
            passwords: Passwords::new(options.bcrypt_cost),
        }
    }
}
