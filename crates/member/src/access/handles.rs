//! Handles of sessions. A handle lets its bearer end one token, and nothing else.
//!
//! A browser keeps a cookie for each host name, and sends it only there. When the console moves to another member, it
//! takes the handle along, so that it can still end the session that it has left behind.
//!
//! ```text
//!   base64( signature: 32 bytes | index and hash of the token's id: 8 bytes BE each | user )
//! ```
//!
//! **Invariant:** a handle is no token, and reveals none. It is signed, because invented ids would push a user's real
//! tokens out of the bounded list of logouts, which ends all older ones.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hmac::{Hmac, KeyInit, Mac};
use quorate_proto::quorate::command::TokenId;
use quorate_state::{Auth, Caller, Credential};
use sha2::Sha256;

use super::login::AccessControl;
use crate::{Client, Error};

/// The token that a handle names.
#[derive(Debug, PartialEq)]
struct Handle {
    user: String,
    id: TokenId,
}

impl Handle {
    fn encode(&self, token_key: &[u8]) -> String {
        let TokenId { index, hash } = self.id;
        let content = [&index.to_be_bytes(), &hash.to_be_bytes(), self.user.as_bytes()].concat();
        let signature = signed(token_key, &content).finalize().into_bytes();
        URL_SAFE_NO_PAD.encode([&signature[..], &content].concat())
    }

    /// Decodes `text`, if it is signed with the key that `token_key` returns for its user.
    fn decode<K: AsRef<[u8]>>(
        text: &str,
        token_key: impl FnOnce(&str) -> Option<K>,
    ) -> Option<Handle> {
        let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        let (signature, content) = bytes.split_first_chunk::<32>()?;
        let (index, rest) = content.split_first_chunk()?;
        let (hash, user) = rest.split_first_chunk()?;
        let user = str::from_utf8(user).ok()?;
        signed(token_key(user)?.as_ref(), content).verify_slice(signature).ok()?;
        let id = TokenId { index: u64::from_be_bytes(*index), hash: u64::from_be_bytes(*hash) };
        Some(Handle { user: user.to_owned(), id })
    }
}

/// Signs with a key that is derived from `token_key`, so that no signature of a handle is valid for a token.
fn signed(token_key: &[u8], content: &[u8]) -> Hmac<Sha256> {
    let mac = |key: &[u8]| Hmac::<Sha256>::new_from_slice(key).expect("HMAC accepts any key");
    let key = mac(token_key).chain_update(b"handle").finalize().into_bytes();
    mac(&key).chain_update(content)
}

impl AccessControl {
    /// The handle of `token`, with which `client` has authenticated; `None` if its user has no password.
    pub async fn handle_of(&self, client: &Client, token: &[u8]) -> Option<String> {
        let Caller::User { name, .. } = client.caller() else { return None };
        let id = self.authenticator.id_of(token.strip_prefix(b"Bearer ").unwrap_or(token));
        let token_key = self.reads.state().await.auth().token_key(name)?;
        Some(Handle { user: name.to_string(), id }.encode(&token_key))
    }

    /// Ends the tokens of `handles` on all members. Invalid handles are ignored: a new password invalidates a handle
    /// together with its token.
    ///
    /// # Errors
    /// See [`AccessControl::log_out`].
    pub async fn end_sessions(&self, client: &Client, handles: &[String]) -> Result<(), Error> {
        // A member that lags behind would mistake a handle for invalid.
        self.reads.barrier(client.worker()).await?;
        for text in handles {
            let verified = verify(self.reads.state().await.auth(), text);
            let Some((user, id)) = verified else { continue };
            self.end_token(&client.with_caller(user), id).await?;
        }
        Ok(())
    }
}

/// The user and the token that a valid handle names.
fn verify(auth: &Auth, text: &str) -> Option<(Caller, TokenId)> {
    let Handle { user, id } = Handle::decode(text, |user| auth.token_key(user))?;
    let credential = Credential::Password(auth.password_fingerprint(&user)?);
    Some((Caller::User { name: user.into(), credential }, id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fuzz::fuzz;

    /// Unauthenticated clients control the bytes of a handle, so no mutation may yield another valid one.
    #[test]
    fn fuzz_handles() {
        let handle = Handle { user: "ann".to_owned(), id: TokenId { index: 7, hash: 9 } };
        let text = handle.encode(b"key");
        assert_eq!(Handle::decode(&text, |_| Some(b"key")), Some(handle));
        assert_eq!(Handle::decode(&text, |_| Some(b"other")), None);
        fuzz("handles", "--lib fuzz_handles", &[text.clone().into_bytes()], |input, _| {
            let decoded =
                Handle::decode(str::from_utf8(input).unwrap_or_default(), |_| Some(b"key"));
            assert_eq!(decoded.is_some(), input == text.as_bytes());
        });
    }
}
