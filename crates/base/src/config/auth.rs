//! `--auth-token`, `--auth-token-ttl` and `--bcrypt-cost`.

use std::path::PathBuf;
use std::time::Duration;

use super::error::ConfigError;
use super::flags::Values;
use super::syntax::values::parse_duration;

/// The default lifetime of a JWT, as in etcd.
const JWT_TTL: Duration = Duration::from_secs(300);

/// The flags for tokens and passwords.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuthFlags {
    /// `--auth-token`.
    pub token: AuthToken,
    /// `--auth-token-ttl`: the lifetime of simple tokens, never zero.
    pub token_ttl: Duration,
    /// `--bcrypt-cost`. An invalid cost means the default.
    pub bcrypt_cost: u32,
}

/// The token that a client gets for its password.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AuthToken {
    /// `simple`.
    Simple,
    /// `jwt,…`.
    Jwt {
        /// `sign-method`, such as RS256.
        sign_method: String,
        /// `pub-key`.
        public_key: Option<PathBuf>,
        /// `priv-key`.
        private_key: Option<PathBuf>,
        /// `ttl`.
        ttl: Duration,
    },
    /// The flag's value is empty, so clients cannot log in with a password.
    Disabled,
}

impl AuthFlags {
    pub(super) fn of(values: &Values) -> Result<AuthFlags, ConfigError> {
        let seconds = values.uint("auth-token-ttl");
        Ok(AuthFlags {
            token: AuthToken::parse(&values.text("auth-token"))?,
            // As in etcd, 0 means the default.
            token_ttl: Duration::from_secs(if seconds == 0 { 300 } else { seconds }),
            bcrypt_cost: u32::try_from(values.uint("bcrypt-cost")).unwrap_or(u32::MAX),
        })
    }
}

impl AuthToken {
    /// Parses `simple` or `jwt,option=value,…`. As in etcd, options of simple tokens and unknown options are ignored.
    fn parse(text: &str) -> Result<AuthToken, ConfigError> {
        let refused = |problem: String| ConfigError::AuthToken { problem };
        let (kind, options) = text.split_once(',').unwrap_or((text, ""));
        let mut sign_method = String::new();
        let mut public_key = None;
        let mut private_key = None;
        let mut ttl = JWT_TTL;
        let mut seen = Vec::new();
        for option in options.split(',').filter(|_| text.contains(',')) {
            let Some((name, value)) = option.split_once('=').filter(|(_, it)| !it.contains('='))
            else {
                return Err(refused(format!("{option:?} is not of the form option=value")));
            };
            if seen.contains(&name) {
                return Err(refused(format!("duplicate option {name}")));
            }
            seen.push(name);
            match name {
                "sign-method" => sign_method = value.to_owned(),
                "pub-key" => public_key = (!value.is_empty()).then(|| value.into()),
                "priv-key" => private_key = (!value.is_empty()).then(|| value.into()),
                "ttl" if !value.is_empty() => {
                    ttl = parse_duration(value)
                        .map_err(|_| refused(format!("invalid ttl {value:?}")))?;
                }
                _ => {}
            }
        }
        match kind {
            "simple" => Ok(AuthToken::Simple),
            "jwt" => Ok(AuthToken::Jwt { sign_method, public_key, private_key, ttl }),
            "" => Ok(AuthToken::Disabled),
            other => Err(refused(format!("unknown token type {other:?}; use simple or jwt"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_and_options_are_parsed() {
        assert_eq!(AuthToken::parse("simple").unwrap(), AuthToken::Simple);
        assert_eq!(AuthToken::parse("").unwrap(), AuthToken::Disabled);
        let jwt = AuthToken::parse("jwt,pub-key=p,priv-key=k,sign-method=RS256,ttl=10m").unwrap();
        let ttl = Duration::from_secs(600);
        let public_key = Some("p".into());
        let private_key = Some("k".into());
        let sign_method = "RS256".to_owned();
        assert_eq!(jwt, AuthToken::Jwt { sign_method, public_key, private_key, ttl });
        for wrong in ["other", "jwt,ttl", "jwt,ttl=x", "jwt,ttl=1s,ttl=2s", "simple,a=b=c"] {
            assert!(AuthToken::parse(wrong).is_err(), "{wrong}");
        }
    }
}
