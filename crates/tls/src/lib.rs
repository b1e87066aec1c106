//! Certificates and private keys with the same rules as Go's `crypto/tls`, based on rustls and webpki.
//!
//! etcd users have certificates and keys that Go accepts, but webpki or ring reject some of them. This crate adds
//! support for these certificates and keys to members and `quoratectl`. Like Go, and unlike webpki, it also requires
//! that a trusted certificate is itself valid and is allowed to sign other certificates.
//!
//! | file | content |
//! |---|---|
//! | `algorithms` | signature algorithms: those of ring, P-521, and RSA keys of 1,024 bits |
//! | `authorities` | verifies certificates against the trusted ones |
//! | `certificate` | decodes certificates and revocation lists |
//! | `keys` | private keys in all formats of OpenSSL |
//! | `p521` | keys on the curve P-521 |
//! | `provider` | combines the algorithms and the keys for rustls |
//! | `subject` | the subject of a certificate as text |
//! | `refusal` | the reasons for refusing a certificate |
//! | `verifier` | implements rustls's interfaces |

mod algorithms;
mod authorities;
mod certificate;
mod keys;
mod p521;
mod provider;
mod refusal;
mod subject;
mod verifier;

pub use authorities::{Authorities, Purpose};
pub use certificate::{CertificateInfo, revoked};
pub use keys::{KeyError, certified, elliptic_pkcs8, private_key};
pub use p521::{P521Key, P521PublicKey};
pub use provider::provider;
pub use refusal::{readable, refused};
pub use subject::subject;
pub use verifier::{AcceptAnyServer, ServerVerifier, signature_schemes, verify_handshake};

#[cfg(test)]
mod tests;
