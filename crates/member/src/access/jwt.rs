//! JSON Web Tokens. Any system that has the key can issue and verify these tokens, even outside of the cluster.
//!
//! As in etcd, a token contains the auth revision at which it was issued, and gives no access to keys once users or
//! roles have changed. It also has the log index, by which logouts are ordered, and which makes a token that is issued
//! after a logout differ from the ended one.

use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey};
use quorate_state::{AuthError, Caller, Credential};
use quorate_tasks::clock;
use quorate_tls::{P521Key, P521PublicKey, elliptic_pkcs8, private_key};
use ring::rand::SystemRandom;
use ring::rsa::PublicKeyComponents;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair,
    KeyPair, RsaKeyPair,
};
use rustls::pki_types::PrivateKeyDer;
use serde_json::{Map, Value, json};

use super::signatures;

/// The options of `--auth-token=jwt,…`, with the contents of the key files.
#[derive(Clone, Default)]
pub struct JwtOptions {
    /// `sign-method`.
    pub sign_method: String,
    /// The file of `pub-key`.
    pub public_key: Option<Vec<u8>>,
    /// The file of `priv-key`; the secret itself for symmetric methods.
    pub private_key: Option<Vec<u8>>,
    /// `ttl`.
    pub ttl: Duration,
}

/// Why the configured keys cannot issue or verify tokens.
#[derive(Debug, thiserror::Error)]
pub enum JwtError {
    /// `sign-method` is missing or unknown.
    #[error("auth: invalid auth signature method")]
    Method,
    /// There is neither a private nor a public key.
    #[error("auth: missing key data")]
    MissingKey,
    /// The private and the public key do not belong together.
    #[error("auth: public and private keys don't match")]
    Mismatch,
    /// A key cannot be read.
    #[error(
        "--auth-token: the {0} key cannot be used with this sign-method; it has to be a PEM file that is not \
         encrypted, with a key on the curve of the method, or an RSA key of 2,048 to 4,096 bits"
    )]
    Key(&'static str),
}

/// Issues and verifies tokens.
pub struct Jwt {
    /// `alg` in a token's header.
    method: String,
    /// `None` if this cluster only verifies tokens.
    private: Option<PrivateKey>,
    public: PublicKey,
    ttl: Duration,
}

enum PrivateKey {
    Known(Algorithm, EncodingKey),
    /// For ES512, which jsonwebtoken does not support.
    P521(P521Key),
}

enum PublicKey {
    Known(Algorithm, DecodingKey),
    P521(P521PublicKey),
}

impl std::fmt::Debug for Jwt {
    /// Omits the keys.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Jwt").field("method", &self.method).finish_non_exhaustive()
    }
}

impl Jwt {
    /// Reads the keys.
    ///
    /// # Errors
    /// If keys are missing, malformed, or do not match.
    pub fn new(options: &JwtOptions) -> Result<Jwt, JwtError> {
        let method = options.sign_method.clone();
        let algorithm: Option<Algorithm> = match &*method {
            "ES512" => None,
            known => Some(known.parse().map_err(|_| JwtError::Method)?),
        };
        let private = options.private_key.as_deref().filter(|key| !key.is_empty());
        // Symmetric methods have no public key.
        let public = options.public_key.as_deref().filter(|_| !algorithm.is_some_and(is_secret));
        let public = match (public, private) {
            (Some(public), _) => PublicKey::read(algorithm, public),
            (None, Some(private)) => PublicKey::of(algorithm, private),
            (None, None) => return Err(JwtError::MissingKey),
        };
        let private = private
            .map(|key| PrivateKey::read(algorithm, key).ok_or(JwtError::Key("private")))
            .transpose()?;
        let public = public.ok_or(JwtError::Key("public"))?;
        let jwt = Jwt { method, private, public, ttl: options.ttl };
        if jwt.private.is_some() {
            let token = jwt.sign("", 1, 0, u64::MAX / 4).map_err(|_| JwtError::Key("private"))?;
            jwt.verify(token.as_bytes()).ok_or(JwtError::Mismatch)?;
        }
        Ok(jwt)
    }

    /// The user of `token`; `None` if it is invalid.
    pub(crate) fn verify(&self, token: &[u8]) -> Option<Caller> {
        let (message, signature) = std::str::from_utf8(token).ok()?.rsplit_once('.')?;
        let (header, claims) = message.split_once('.')?;
        let is_ours = read_part(header)?.get("alg")?.as_str()? == self.method;
        if !is_ours || !self.public.verify(message, signature) {
            return None;
        }
        let claims = read_part(claims)?;
        if !is_current(&claims, clock::unix_ms() as f64 / 1000.0)? {
            return None;
        }
        let name = claims.get("username")?.as_str()?.into();
        // As in Go, accept any JSON number as the revision. Revision 0 is refused below, because no user exists at that
        // revision.
        let revision = claims.get("revision")?.as_f64()? as u64;
        let credential = Credential::Revision(revision);
        (revision > 0).then_some(Caller::User { name, credential })
    }

    /// Issues a token for `user`.
    pub(crate) fn sign(
        &self,
        user: &str,
        revision: u64,
        index: u64,
        unix_seconds: u64,
    ) -> Result<String, AuthError> {
        let key = self.private.as_ref().ok_or(AuthError::VerifyOnly)?;
        let header = json!({ "alg": self.method, "typ": "JWT" });
        let exp = unix_seconds.saturating_add(self.ttl.as_secs());
        let claims = json!({ "username": user, "revision": revision, "index": index, "exp": exp });
        let [header, claims] =
            [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
        let message = format!("{header}.{claims}");
        let signature = key.sign(&message).ok_or(AuthError::VerifyOnly)?;
        Ok(format!("{message}.{signature}"))
    }
}

/// The log index of a verified `token`, or 0 if it has none, and the part that is signed. The signature is left out,
/// because anybody can derive a second valid one from that of an elliptic curve.
pub(super) fn index_and_message(token: &[u8]) -> Option<(u64, &[u8])> {
    let (message, _) = std::str::from_utf8(token).ok()?.rsplit_once('.')?;
    let claims = read_part(message.split_once('.')?.1)?;
    Some((claims.get("index").and_then(Value::as_u64).unwrap_or(0), message.as_bytes()))
}

/// Decodes the header or the claims of a token.
fn read_part(part: &str) -> Option<Map<String, Value>> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).ok()
}

/// Whether a token with these `claims` is valid at `now`, in seconds since the Unix epoch; `None` if they are
/// malformed.
///
/// As in Go's golang-jwt, `nbf` and `exp` are optional, 0 means no limit, fractions of a second are ignored, and an
/// `exp` that overflows 64 bits counts as expired.
fn is_current(claims: &Map<String, Value>, now: f64) -> Option<bool> {
    let time = |name: &str| match claims.get(name) {
        Some(time) => time.as_f64().map(f64::floor),
        None => Some(0.0),
    };
    let begin = time("nbf")?;
    let end = time("exp")?;
    Some((begin == 0.0 || begin <= now) && (end == 0.0 || now < end && end < i64::MAX as f64))
}

fn is_secret(algorithm: Algorithm) -> bool {
    matches!(algorithm, Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512)
}

impl PrivateKey {
    /// Reads a key for `algorithm`; `None` stands for ES512.
    fn read(algorithm: Option<Algorithm>, key: &[u8]) -> Option<PrivateKey> {
        let Some(algorithm) = algorithm else {
            return P521Key::read(&private_key(key).ok()?).map(PrivateKey::P521);
        };
        let key = match algorithm {
            Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512 => {
                EncodingKey::from_secret(key).ok()?
            }
            Algorithm::ES256 | Algorithm::ES384 => {
                let key = elliptic_pkcs8(&private_key(key).ok()?)?;
                EncodingKey::from_ec_der(key.secret_pkcs8_der())
            }
            Algorithm::EdDSA => EncodingKey::from_ed_pem(key).ok()?,
            _ => EncodingKey::from_rsa_pem(key).ok()?,
        };
        Some(PrivateKey::Known(algorithm, key))
    }

    /// Signs `message`, with the signature encoded as in a token.
    fn sign(&self, message: &str) -> Option<String> {
        let message = message.as_bytes();
        Some(match self {
            PrivateKey::Known(algorithm, key) => {
                URL_SAFE_NO_PAD.encode(signatures::sign(*algorithm, key, message)?)
            }
            PrivateKey::P521(key) => URL_SAFE_NO_PAD.encode(key.sign_for_jwt(message)),
        })
    }
}

impl PublicKey {
    /// Reads a public key for `algorithm`; `None` stands for ES512.
    fn read(algorithm: Option<Algorithm>, key: &[u8]) -> Option<PublicKey> {
        let Some(algorithm) = algorithm else {
            return P521PublicKey::read(key).map(PublicKey::P521);
        };
        let key = match algorithm {
            Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512 => {
                DecodingKey::from_secret(key).ok()?
            }
            Algorithm::ES256 | Algorithm::ES384 => DecodingKey::from_ec_pem(key).ok()?,
            Algorithm::EdDSA => DecodingKey::from_ed_pem(key).ok()?,
            _ => DecodingKey::from_rsa_pem(key).ok()?,
        };
        Some(PublicKey::Known(algorithm, key))
    }

    /// Derives the public key from the private `key`.
    fn of(algorithm: Option<Algorithm>, key: &[u8]) -> Option<PublicKey> {
        if algorithm.is_some_and(is_secret) {
            return PublicKey::read(algorithm, key);
        }
        let key = private_key(key).ok()?;
        let Some(algorithm) = algorithm else {
            return P521Key::read(&key).map(|key| PublicKey::P521(key.public()));
        };
        let elliptic = |curve| {
            let key = elliptic_pkcs8(&key)?;
            let pair =
                EcdsaKeyPair::from_pkcs8(curve, key.secret_pkcs8_der(), &SystemRandom::new());
            Some(DecodingKey::from_ec_der(pair.ok()?.public_key().as_ref()))
        };
        let key = match algorithm {
            Algorithm::ES256 => elliptic(&ECDSA_P256_SHA256_FIXED_SIGNING)?,
            Algorithm::ES384 => elliptic(&ECDSA_P384_SHA384_FIXED_SIGNING)?,
            Algorithm::EdDSA => {
                let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(key.secret_der()).ok()?;
                DecodingKey::from_ed_der(pair.public_key().as_ref())
            }
            _ => {
                let pair = match &key {
                    PrivateKeyDer::Pkcs1(key) => RsaKeyPair::from_der(key.secret_pkcs1_der()),
                    key => RsaKeyPair::from_pkcs8(key.secret_der()),
                };
                let public = PublicKeyComponents::<Vec<u8>>::from(pair.ok()?.public_key());
                DecodingKey::from_rsa_raw_components(&public.n, &public.e)
            }
        };
        Some(PublicKey::Known(algorithm, key))
    }

    /// Whether `signature`, encoded as in a token, is valid for `message`.
    fn verify(&self, message: &str, signature: &str) -> bool {
        let Ok(signature) = URL_SAFE_NO_PAD.decode(signature) else { return false };
        let message = message.as_bytes();
        match self {
            PublicKey::Known(algorithm, key) => {
                signatures::verify(*algorithm, key, message, &signature)
            }
            PublicKey::P521(key) => key.verify_for_jwt(message, &signature),
        }
    }
}

#[cfg(test)]
mod tests {
    use base64::prelude::BASE64_STANDARD as STANDARD;
    use hmac::{Hmac, KeyInit, Mac};
    use sha2::Sha256;

    use super::*;
    use crate::fuzz::fuzz;

    fn options(sign_method: &str, private_key: &[u8]) -> JwtOptions {
        let private_key = Some(private_key.to_vec()).filter(|key| !key.is_empty());
        let ttl = Duration::from_secs(60);
        JwtOptions { sign_method: sign_method.into(), public_key: None, private_key, ttl }
    }

    /// A token with `claims`, as another system that knows the secret would issue it.
    fn issue(claims: &[u8]) -> String {
        let header = URL_SAFE_NO_PAD.encode(r#"{"alg":"HS256"}"#);
        let message = format!("{header}.{}", URL_SAFE_NO_PAD.encode(claims));
        let mac = Hmac::<Sha256>::new_from_slice(b"secret").unwrap().chain_update(&message);
        format!("{message}.{}", URL_SAFE_NO_PAD.encode(mac.finalize().into_bytes()))
    }

    #[test]
    fn tokens_have_a_user_a_revision_and_an_end() {
        let jwt = Jwt::new(&options("HS256", b"secret")).unwrap();
        let now = clock::unix_ms() / 1000;
        let token = jwt.sign("alice", 7, 9, now).unwrap();
        let alice = Caller::User { name: "alice".into(), credential: Credential::Revision(7) };
        assert_eq!(jwt.verify(token.as_bytes()), Some(alice));
        assert_eq!(jwt.verify(jwt.sign("alice", 7, 9, now - 100).unwrap().as_bytes()), None);
        let other = Jwt::new(&options("HS256", b"other")).unwrap();
        assert_eq!(other.verify(token.as_bytes()), None);
        let longer = Jwt::new(&options("HS512", b"secret")).unwrap();
        assert_eq!(longer.verify(token.as_bytes()), None, "the token has another method");
    }

    /// The first two cases crashed etcd (#15676).
    #[test]
    fn missing_or_malformed_claims_are_invalid() {
        let jwt = Jwt::new(&options("HS256", b"secret")).unwrap();
        let signed = |claims: Value| issue(claims.to_string().as_bytes());
        for claims in [
            json!({"revision": 1}),
            json!({"username": "root"}),
            json!({"username": 1, "revision": 1}),
            json!({"username": "root", "revision": "1"}),
            json!({"username": "root", "revision": 0}),
        ] {
            assert_eq!(jwt.verify(signed(claims.clone()).as_bytes()), None, "{claims}");
        }
        let claims = json!({"username": "root", "revision": 1.0});
        assert!(jwt.verify(signed(claims).as_bytes()).is_some(), "`exp` is optional");
    }

    #[test]
    fn validity_period_is_respected() {
        let jwt = Jwt::new(&options("HS256", b"secret")).unwrap();
        let now = clock::unix_ms() / 1000;
        for (field, time, is_valid) in [
            ("nbf", json!(now + 3600), false),
            ("nbf", json!(now - 5), true),
            ("nbf", json!(now as f64 - 5.5), true),
            ("nbf", json!("soon"), false),
            ("nbf", json!(null), false),
            ("nbf", json!(0), true),
            ("exp", json!(now as f64 + 3600.5), true),
            ("exp", json!(now as f64 - 0.5), false),
            ("exp", json!(0), true),
            ("exp", json!(9.2e18), true),
            ("exp", json!(i64::MAX), false),
            ("exp", json!(1e300), false),
            ("exp", json!(null), false),
            ("iat", json!(now + 3600), true),
        ] {
            let claims = json!({ "username": "root", "revision": 1, field: time });
            let token = issue(claims.to_string().as_bytes());
            assert_eq!(jwt.verify(token.as_bytes()).is_some(), is_valid, "{claims}");
        }
    }

    /// A SEC 1 key on the curve `id`, without the public key.
    fn sec1_key(id: &[u8], bytes: usize) -> Vec<u8> {
        let part = |tag: u8, content: &[u8]| [&[tag, content.len() as u8], content].concat();
        let number = part(4, &vec![1; bytes]);
        let key = part(0x30, &[&[2, 1, 1], &number[..], &part(0xa0, &part(6, id))].concat());
        let text = STANDARD.encode(key);
        format!("-----BEGIN EC PRIVATE KEY-----\n{text}\n-----END EC PRIVATE KEY-----\n").into()
    }

    /// etcd expects keys in the SEC 1 format, which `openssl ecparam -genkey -noout` writes.
    #[test]
    fn elliptic_keys_may_lack_the_public_key() {
        let curves = [
            ("ES256", sec1_key(&[0x2a, 0x86, 0x48, 0xce, 0x3d, 3, 1, 7], 32)),
            ("ES384", sec1_key(&[0x2b, 0x81, 4, 0, 34], 48)),
            ("ES512", sec1_key(&[0x2b, 0x81, 4, 0, 35], 66)),
        ];
        for (method, key) in &curves {
            let jwt =
                Jwt::new(&options(method, key)).unwrap_or_else(|why| panic!("{method}: {why}"));
            let token = jwt.sign("alice", 7, 9, clock::unix_ms() / 1000).unwrap();
            assert!(jwt.verify(token.as_bytes()).is_some(), "{method}");
            assert!(jwt.verify(format!("{token}A").as_bytes()).is_none(), "{method}");
            for (other, _) in curves.iter().filter(|(other, _)| other != method) {
                assert!(matches!(Jwt::new(&options(other, key)), Err(JwtError::Key(_))));
            }
        }
    }

    /// Unauthenticated clients control the bytes of a token, so no mutation may yield another valid token. Correctly
    /// signed claims may also contain anything, because other systems may have issued them.
    #[test]
    fn fuzz_jwt() {
        let jwt = Jwt::new(&options("HS256", b"secret")).unwrap();
        let end = u64::from(u32::MAX);
        let token = jwt.sign("alice", 7, 9, end).unwrap().into_bytes();
        let claims = [
            r#"{"username":"alice","revision":7,"exp":4294967295}"#,
            r#"{"username":"\u0061\ud83d\ude00","revision":1e18,"aud":["a"],"nbf":1.5,"iss":null,"exp":"1"}"#,
        ];
        let samples: Vec<Vec<u8>> =
            claims.iter().map(|text| text.as_bytes().to_vec()).chain([token.clone()]).collect();
        fuzz("jwt", "--lib fuzz_jwt", &samples, |input, _| {
            assert_eq!(jwt.verify(input).is_some(), input == &token[..]);
            let verified = jwt.verify(issue(input).as_bytes());
            if let Some(Caller::User { name, credential: Credential::Revision(revision) }) =
                verified
            {
                // If a field occurs several times, the last one counts, as in Go.
                let claims: Value = serde_json::from_slice(input).unwrap();
                assert_eq!(claims["username"], *name);
                assert_eq!(claims["revision"].as_f64().unwrap() as u64, revision);
            }
        });
    }

    #[test]
    fn missing_or_malformed_keys_are_refused() {
        let refused = |method, key| Jwt::new(&options(method, key)).unwrap_err();
        assert!(matches!(refused("HS256", b""), JwtError::MissingKey));
        assert!(matches!(refused("", b"x"), JwtError::Method));
        assert!(matches!(refused("none", b"x"), JwtError::Method));
        assert!(matches!(refused("RS256", b"x"), JwtError::Key(_)));
    }
}
