//! ECDSA on P-521, which ring does not support. etcd creates the key for `--auto-tls` on this curve.

use std::sync::Arc;

use p521::ecdsa::signature::Signer as _;
use p521::ecdsa::signature::hazmat::PrehashVerifier;
use p521::ecdsa::{Signature, SigningKey, VerifyingKey};
use p521::pkcs8::DecodePublicKey;
use ring::digest;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, SubjectPublicKeyInfoDer, alg_id};
use rustls::sign::public_key_to_spki;
use rustls::{Error, SignatureAlgorithm, SignatureScheme};

use crate::certificate;

/// A private key on P-521.
#[derive(Clone)]
pub struct P521Key(Arc<SigningKey>);

/// A public key on P-521.
#[derive(Debug, Clone)]
pub struct P521PublicKey(VerifyingKey);

impl std::fmt::Debug for P521Key {
    /// Omits the private key from the output.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("P521Key").finish_non_exhaustive()
    }
}

impl P521Key {
    /// Decodes a key in PKCS #8 or SEC 1. `None` if it is on another curve.
    pub fn read(key: &PrivateKeyDer<'_>) -> Option<P521Key> {
        let secret = p521::SecretKey::from_der(key.secret_der()).ok()?;
        Some(P521Key(Arc::new(SigningKey::from(secret))))
    }

    /// The public key.
    pub fn public(&self) -> P521PublicKey {
        P521PublicKey(*self.0.verifying_key())
    }

    /// Signs `message` for a JSON Web Token. The signature consists of two numbers of 66 bytes.
    pub fn sign_for_jwt(&self, message: &[u8]) -> Vec<u8> {
        let signature: Signature = self.0.sign(message);
        signature.to_bytes().to_vec()
    }
}

impl P521PublicKey {
    /// Decodes a public key in PEM, or extracts it from a certificate in PEM. `None` if it is on another curve.
    pub fn read(pem: &[u8]) -> Option<P521PublicKey> {
        let key = SubjectPublicKeyInfoDer::from_pem_slice(pem).ok().or_else(|| {
            let certificate = CertificateDer::from_pem_slice(pem).ok()?;
            certificate::public_key(&certificate)
        });
        VerifyingKey::from_public_key_der(key?.as_ref()).ok().map(P521PublicKey)
    }

    /// Verifies the signature of a JSON Web Token.
    pub fn verify_for_jwt(&self, message: &[u8], signature: &[u8]) -> bool {
        let signature = Signature::from_slice(signature);
        let hash = digest::digest(&digest::SHA512, message);
        signature.is_ok_and(|signature| self.0.verify_prehash(hash.as_ref(), &signature).is_ok())
    }
}

impl rustls::sign::SigningKey for P521Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn rustls::sign::Signer>> {
        let is_offered = offered.contains(&SignatureScheme::ECDSA_NISTP521_SHA512);
        is_offered.then(|| Box::new(self.clone()) as Box<dyn rustls::sign::Signer>)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        let point = self.0.verifying_key().to_sec1_point(false);
        Some(public_key_to_spki(&alg_id::ECDSA_P521, point.as_bytes()))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl rustls::sign::Signer for P521Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signature: Signature = self.0.sign(message);
        Ok(signature.to_der().as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ECDSA_NISTP521_SHA512
    }
}
