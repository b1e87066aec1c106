//! Loads private keys in PKCS #8, PKCS #1 or SEC 1 format. All curves that Go supports are accepted, and a key need not
//! include its public key.

use std::sync::Arc;

use p256::pkcs8::EncodePrivateKey;
use rustls::crypto::KeyProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::sign::{CertifiedKey, SigningKey};
use rustls::{Error, InconsistentKeys};

use crate::certificate;
use crate::p521::P521Key;

/// The reason why a file has no usable private key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// There is no private key.
    #[error("it contains no private key in PEM format")]
    Missing,
    /// The private key is encrypted.
    #[error("its private key is encrypted; decrypt it with: openssl pkey -in FILE -out NEW")]
    Encrypted,
}

/// The first private key in a PEM file.
///
/// # Errors
/// If the file has no private key, or the key is encrypted.
pub fn private_key(pem: &[u8]) -> Result<PrivateKeyDer<'static>, KeyError> {
    let has = |word: &[u8]| pem.windows(word.len()).any(|part| part == word);
    if has(b"BEGIN ENCRYPTED PRIVATE KEY") || has(b"Proc-Type: 4,ENCRYPTED") {
        return Err(KeyError::Encrypted);
    }
    PrivateKeyDer::from_pem_slice(pem).map_err(|_| KeyError::Missing)
}

/// Converts a P-256 or P-384 key to the form that ring requires: PKCS #8 that includes the public key. Returns `None`
/// for other keys.
pub fn elliptic_pkcs8(key: &PrivateKeyDer<'_>) -> Option<PrivatePkcs8KeyDer<'static>> {
    let der = key.secret_der();
    let p256 = p256::SecretKey::from_der(der).ok().map(|key| key.to_pkcs8_der());
    let p384 = || p384::SecretKey::from_der(der).ok().map(|key| key.to_pkcs8_der());
    let document = p256.or_else(p384)?.ok()?;
    Some(PrivatePkcs8KeyDer::from(document.as_bytes().to_vec()))
}

/// A certificate chain with its private key.
///
/// # Errors
/// If the key does not match the certificate, or is not supported.
pub fn certified(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<CertifiedKey, Error> {
    let key = Keys.load_private_key(key)?;
    let leaf = chain.first().ok_or(Error::NoCertificatesPresented)?;
    // Compare the public keys here instead of leaving that to rustls, which cannot decode X.509 version 1 certificates.
    let public = certificate::public_key(leaf);
    if key.public_key().is_some_and(|own| public != Some(own)) {
        return Err(InconsistentKeys::KeyMismatch.into());
    }
    Ok(CertifiedKey::new(chain, key))
}

/// Loads private keys for rustls.
#[derive(Debug)]
pub(crate) struct Keys;

impl KeyProvider for Keys {
    fn load_private_key(&self, key: PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, Error> {
        if let Some(key) = elliptic_pkcs8(&key) {
            return rustls::crypto::ring::sign::any_ecdsa_type(&key.into());
        }
        if let Some(key) = P521Key::read(&key) {
            return Ok(Arc::new(key));
        }
        rustls::crypto::ring::sign::any_supported_type(&key).map_err(|_| {
            Error::General(
                "the private key is not supported; it has to be an RSA key of 2,048 to 4,096 bits with two primes and \
                 an exponent of 65537 or more, an elliptic key on P-256, P-384 or P-521, or an Ed25519 key"
                    .to_owned(),
            )
        })
    }
}
