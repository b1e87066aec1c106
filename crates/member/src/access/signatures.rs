//! The signatures of JSON Web Tokens, computed by ring.
//!
//! jsonwebtoken's own back ends would add a second cryptography library to the one that TLS uses.

use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind, EncodingKey};
use ring::hmac;
use ring::rand::SystemRandom;
use ring::signature::{
    self, EcdsaKeyPair, EcdsaSigningAlgorithm, Ed25519KeyPair, RsaEncoding, RsaKeyPair,
    RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm,
};

/// ring's algorithms for signing and for verifying.
enum Scheme {
    Hmac(hmac::Algorithm),
    Ecdsa(&'static EcdsaSigningAlgorithm, &'static dyn VerificationAlgorithm),
    Rsa(&'static dyn RsaEncoding, &'static RsaParameters),
    Ed25519,
}

impl Scheme {
    fn of(algorithm: Algorithm) -> Option<Scheme> {
        use signature as s;
        Some(match algorithm {
            Algorithm::HS256 => Scheme::Hmac(hmac::HMAC_SHA256),
            Algorithm::HS384 => Scheme::Hmac(hmac::HMAC_SHA384),
            Algorithm::HS512 => Scheme::Hmac(hmac::HMAC_SHA512),
            Algorithm::ES256 => {
                Scheme::Ecdsa(&s::ECDSA_P256_SHA256_FIXED_SIGNING, &s::ECDSA_P256_SHA256_FIXED)
            }
            Algorithm::ES384 => {
                Scheme::Ecdsa(&s::ECDSA_P384_SHA384_FIXED_SIGNING, &s::ECDSA_P384_SHA384_FIXED)
            }
            Algorithm::RS256 => Scheme::Rsa(&s::RSA_PKCS1_SHA256, &s::RSA_PKCS1_2048_8192_SHA256),
            Algorithm::RS384 => Scheme::Rsa(&s::RSA_PKCS1_SHA384, &s::RSA_PKCS1_2048_8192_SHA384),
            Algorithm::RS512 => Scheme::Rsa(&s::RSA_PKCS1_SHA512, &s::RSA_PKCS1_2048_8192_SHA512),
            Algorithm::PS256 => Scheme::Rsa(&s::RSA_PSS_SHA256, &s::RSA_PSS_2048_8192_SHA256),
            Algorithm::PS384 => Scheme::Rsa(&s::RSA_PSS_SHA384, &s::RSA_PSS_2048_8192_SHA384),
            Algorithm::PS512 => Scheme::Rsa(&s::RSA_PSS_SHA512, &s::RSA_PSS_2048_8192_SHA512),
            Algorithm::EdDSA => Scheme::Ed25519,
            _ => return None,
        })
    }
}

/// The signature of `message`; `None` if `key` does not suit `algorithm`.
pub(super) fn sign(algorithm: Algorithm, key: &EncodingKey, message: &[u8]) -> Option<Vec<u8>> {
    let key = key.as_bytes();
    let random = SystemRandom::new();
    Some(match Scheme::of(algorithm)? {
        Scheme::Hmac(hash) => hmac::sign(&hmac::Key::new(hash, key), message).as_ref().to_vec(),
        Scheme::Ecdsa(curve, _) => {
            let pair = EcdsaKeyPair::from_pkcs8(curve, key, &random).ok()?;
            pair.sign(&random, message).ok()?.as_ref().to_vec()
        }
        Scheme::Rsa(padding, _) => {
            let pair = RsaKeyPair::from_der(key).ok()?;
            let mut signature = vec![0; pair.public().modulus_len()];
            pair.sign(padding, &random, message, &mut signature).ok()?;
            signature
        }
        Scheme::Ed25519 => {
            Ed25519KeyPair::from_pkcs8_maybe_unchecked(key).ok()?.sign(message).as_ref().to_vec()
        }
    })
}

/// Whether `signature` is valid for `message`.
pub(super) fn verify(
    algorithm: Algorithm,
    key: &DecodingKey,
    message: &[u8],
    signature: &[u8],
) -> bool {
    let Some(scheme) = Scheme::of(algorithm) else { return false };
    let key = match key.kind() {
        DecodingKeyKind::SecretOrDer(key) => key,
        DecodingKeyKind::RsaModulusExponent { n, e } => {
            let Scheme::Rsa(_, parameters) = scheme else { return false };
            return RsaPublicKeyComponents { n, e }.verify(parameters, message, signature).is_ok();
        }
    };
    let verification: &'static dyn VerificationAlgorithm = match scheme {
        Scheme::Hmac(hash) => {
            return hmac::verify(&hmac::Key::new(hash, key), message, signature).is_ok();
        }
        Scheme::Ecdsa(_, curve) => curve,
        Scheme::Rsa(_, parameters) => parameters,
        Scheme::Ed25519 => &signature::ED25519,
    };
    UnparsedPublicKey::new(verification, key).verify(message, signature).is_ok()
}
