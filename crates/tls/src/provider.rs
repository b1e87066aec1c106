//! The cryptography provider for rustls: ring, with our signature algorithms and private keys.

use rustls::crypto::CryptoProvider;

use crate::algorithms::ALGORITHMS;
use crate::keys::Keys;

/// The cryptography provider for all TLS connections.
pub fn provider() -> CryptoProvider {
    #[expect(deprecated, reason = "it lacks post-quantum keys, and builds in a third of the time")]
    let provider = rustls::crypto::ring::default_provider();
    CryptoProvider {
        signature_verification_algorithms: ALGORITHMS,
        key_provider: &Keys,
        ..provider
    }
}
