//! Implements rustls's interfaces to verify servers and handshake signatures.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::verify_tls13_signature_with_raw_key;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime, alg_id};
use rustls::{CertificateError, DigitallySignedStruct, Error, PeerMisbehaved, SignatureScheme};

use crate::algorithms::ALGORITHMS;
use crate::authorities::{Authorities, Purpose};
use crate::certificate::{CertificateInfo, public_key};
use crate::refusal::refused;

/// The signature schemes that a peer may use.
pub fn signature_schemes() -> Vec<SignatureScheme> {
    ALGORITHMS.supported_schemes()
}

/// Verifies that `message` was signed with the key of `leaf`. TLS 1.3 has different rules from earlier versions.
///
/// # Errors
/// If the signature is invalid, or its algorithm is not supported.
pub fn verify_handshake(
    message: &[u8],
    leaf: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    is_tls13: bool,
) -> Result<HandshakeSignatureValid, Error> {
    let key = public_key(leaf).ok_or(CertificateError::BadEncoding)?;
    if is_tls13 {
        let verdict = verify_tls13_signature_with_raw_key(message, &key, signed, &ALGORITHMS);
        // Explain the failure for short RSA keys: TLS 1.3 requires PSS, which ring supports only with longer keys.
        return verdict.map_err(|error| match is_short_rsa(&key) {
            true => refused("RSA keys below 2,048 bits work up to TLS 1.2 only; make a longer one"),
            false => error,
        });
    }
    let unknown = PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme;
    let mut schemes = ALGORITHMS.mapping.iter();
    let (_, algorithms) = schemes.find(|(scheme, _)| *scheme == signed.scheme).ok_or(unknown)?;
    let malformed = |_| Error::from(CertificateError::BadEncoding);
    let key = webpki::RawPublicKeyEntity::try_from(&key).map_err(malformed)?;
    let signature = signed.signature();
    let is_valid =
        algorithms.iter().any(|one| key.verify_signature(*one, message, signature).is_ok());
    let bad = || Error::from(CertificateError::BadSignature);
    is_valid.then(HandshakeSignatureValid::assertion).ok_or_else(bad)
}

fn is_short_rsa(key: &[u8]) -> bool {
    let id = alg_id::RSA_ENCRYPTION;
    let bytes_of_2048_bits = 294;
    key.len() < bytes_of_2048_bits && key.windows(id.len()).any(|part| *part == *id)
}

/// Implements the methods of rustls's client and server verifiers that check handshake signatures.
#[macro_export]
macro_rules! signature_methods {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            leaf: &::rustls::pki_types::CertificateDer<'_>,
            signed: &::rustls::DigitallySignedStruct,
        ) -> Result<::rustls::client::danger::HandshakeSignatureValid, ::rustls::Error> {
            $crate::verify_handshake(message, leaf, signed, false)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            leaf: &::rustls::pki_types::CertificateDer<'_>,
            signed: &::rustls::DigitallySignedStruct,
        ) -> Result<::rustls::client::danger::HandshakeSignatureValid, ::rustls::Error> {
            $crate::verify_handshake(message, leaf, signed, true)
        }

        fn supported_verify_schemes(&self) -> Vec<::rustls::SignatureScheme> {
            $crate::signature_schemes()
        }
    };
}

/// Accepts servers whose certificate is valid for the requested host and was signed by a trusted CA.
#[derive(Debug)]
pub struct ServerVerifier(pub Authorities);

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.0.verify(leaf, intermediates, Purpose::Server, now)?;
        let holder = CertificateInfo::read(leaf).ok_or(CertificateError::BadEncoding)?;
        if holder.is_valid_for(host) {
            return Ok(ServerCertVerified::assertion());
        }
        let addresses = holder.addresses.iter().map(ToString::to_string);
        let names: Vec<String> = holder.dns_names.iter().cloned().chain(addresses).collect();
        let names = if names.is_empty() { "no host".to_owned() } else { names.join(", ") };
        Err(refused(format_args!("the certificate is for {names}, not for {}", host.to_str())))
    }

    signature_methods!();
}

/// Accepts every server. The connection is encrypted, but the server is not authenticated.
#[derive(Debug)]
pub struct AcceptAnyServer;

impl ServerCertVerifier for AcceptAnyServer {
    fn verify_server_cert(
        &self,
        _leaf: &CertificateDer<'_>,
        _behind: &[CertificateDer<'_>],
        _host: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    signature_methods!();
}
