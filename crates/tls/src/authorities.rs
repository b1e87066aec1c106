//! Verifies a certificate against the trusted certificates, with the same rules as Go's `Certificate.Verify`.
//!
//! webpki finds and verifies certificate chains. But it uses only the name and the key of a trusted certificate, so it
//! would accept a trusted certificate that has expired. This module adds the missing checks. It also verifies three
//! kinds of certificates that webpki rejects:
//! - X.509 version 1 certificates.
//! - CA certificates that are used as host or client certificates. `openssl req -x509` creates such certificates.
//! - Certificates that are themselves trusted.

use rustls::pki_types::{CertificateDer, TrustAnchor, UnixTime};
use rustls::{CertificateError, DistinguishedName, Error, ExtendedKeyPurpose};
use webpki::{ExtendedKeyUsageValidator, KeyPurposeId, KeyPurposeIdIter, VerifiedPath};
use x509_cert::der::oid::ObjectIdentifier;

use crate::algorithms::ALGORITHMS;
use crate::certificate::{Certificate, Unusable};
use crate::refusal::refused;

/// The maximum number of signatures to verify for one certificate, as in Go. The limit is needed because a client can
/// send many CA certificates with the same name.
const SIGNATURES_MAX: u32 = 100;

/// The purpose of a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// To authenticate a client.
    Client,
    /// To authenticate a server.
    Server,
}

impl Purpose {
    fn oid(self) -> ObjectIdentifier {
        ObjectIdentifier::new_unwrap(match self {
            Purpose::Client => "1.3.6.1.5.5.7.3.2",
            Purpose::Server => "1.3.6.1.5.5.7.3.1",
        })
    }

    /// Whether the extended key usages of `certificate`, in DER, include this purpose. A malformed certificate is
    /// refused elsewhere.
    pub fn is_allowed_by(self, certificate: &[u8]) -> bool {
        Certificate::read(certificate).is_none_or(|read| read.allows(self.oid()))
    }

    /// Whether `certificate`, in DER, names this purpose among its extended key usages. One without any allows all
    /// purposes, but names none.
    pub fn is_named_by(self, certificate: &[u8]) -> bool {
        let purposes = Certificate::read(certificate).and_then(|read| read.purposes);
        purposes.is_some_and(|all| all.contains(&self.oid()))
    }

    /// The error for a certificate that lacks this purpose. `presented` lists the extended key usages that it does
    /// have.
    fn missing_usage_error(self, presented: impl IntoIterator<Item = Vec<usize>>) -> Error {
        let name = |usage: Vec<usize>| match usage {
            usage if usage == arcs(Purpose::Client.oid()) => ExtendedKeyPurpose::ClientAuth,
            usage if usage == arcs(Purpose::Server.oid()) => ExtendedKeyPurpose::ServerAuth,
            usage => ExtendedKeyPurpose::Other(usage),
        };
        let presented = presented.into_iter().map(name).collect();
        let required = name(arcs(self.oid()));
        CertificateError::InvalidPurposeContext { required, presented }.into()
    }
}

fn arcs(oid: ObjectIdentifier) -> Vec<usize> {
    oid.arcs().map(|arc| arc as usize).collect()
}

/// The trusted certificates.
#[derive(Debug, Default)]
pub struct Authorities(Vec<Authority>);

#[derive(Debug)]
struct Authority {
    der: CertificateDer<'static>,
    anchor: TrustAnchor<'static>,
    certificate: Certificate,
}

/// The reason why a certificate is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
enum Refusal {
    #[error("the certificate {0}")]
    Itself(Unusable),
    #[error("the trusted certificate that signed it {0}")]
    Authority(Unusable),
}

impl Authorities {
    /// Adds a trusted certificate.
    ///
    /// # Errors
    /// If it is malformed.
    pub fn add(&mut self, der: CertificateDer<'static>) -> Result<(), Error> {
        let anchor = webpki::anchor_from_trusted_cert(&der).map_err(from_webpki)?.to_owned();
        let certificate = Certificate::read(&der).ok_or(CertificateError::BadEncoding)?;
        self.0.push(Authority { der, anchor, certificate });
        Ok(())
    }

    /// The subjects of the trusted certificates, which a server sends to its clients.
    pub fn subjects(&self) -> Vec<DistinguishedName> {
        self.0.iter().map(|one| DistinguishedName::in_sequence(&one.anchor.subject)).collect()
    }

    /// Verifies that `leaf` can be used for `purpose` at `now`. `intermediates` are the certificates that were sent
    /// with it.
    ///
    /// # Errors
    /// If `leaf` cannot be used. The error gives the reason.
    pub fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<(), Error> {
        let read = Certificate::read(leaf);
        let itself = |why| match why {
            Unusable::Purpose => {
                let usages = Certificate::read(leaf).and_then(|read| read.purposes);
                purpose.missing_usage_error(usages.into_iter().flatten().map(arcs))
            }
            why => Refusal::Itself(why).into(),
        };
        if let Some(read) = &read
            && self.0.iter().any(|one| one.der == *leaf)
        {
            return read.check(purpose.oid(), now.as_secs()).map_err(itself);
        }
        let usable = |one: &&Authority| one.certificate.check_issuer(purpose.oid(), now.as_secs());
        let usable: Vec<&Authority> = self.0.iter().filter(|one| usable(one).is_ok()).collect();
        let verdict = match read.filter(|read| read.is_version_1 || read.is_authority()) {
            Some(read) => {
                read.check(purpose.oid(), now.as_secs()).map_err(itself)?;
                read.check_extensions().map_err(itself)?;
                let intermediates =
                    intermediates.iter().filter_map(|one| Certificate::read(one)).collect();
                let mut path =
                    ChainSearch { usable: &usable, intermediates, purpose, now, signatures: 0 };
                path.has_chain(&read, 0).then_some(()).ok_or(webpki::Error::UnknownIssuer)
            }
            None => verify_by_webpki(&usable, leaf, intermediates, purpose, now),
        };
        verdict.map_err(|error| match error {
            webpki::Error::UnknownIssuer => {
                let why = self.unusable_issuer(leaf, intermediates, purpose, now);
                why.map_or_else(|| from_webpki(error), |why| Refusal::Authority(why).into())
            }
            webpki::Error::RequiredEkuNotFoundContext(context) => {
                purpose.missing_usage_error(context.present)
            }
            error => from_webpki(error),
        })
    }

    /// Looks for a trusted certificate that issued `leaf` or one of `intermediates` but cannot be used, and returns the
    /// reason.
    fn unusable_issuer(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        purpose: Purpose,
        now: UnixTime,
    ) -> Option<Unusable> {
        let issuers =
            std::iter::once(leaf).chain(intermediates).filter_map(|one| Certificate::read(one));
        let issuers: Vec<Vec<u8>> = issuers.map(|one| one.issuer).collect();
        let named = self.0.iter().filter(|one| issuers.contains(&one.certificate.subject));
        let mut why = named
            .filter_map(|one| one.certificate.check_issuer(purpose.oid(), now.as_secs()).err());
        why.next()
    }
}

fn verify_by_webpki(
    usable: &[&Authority],
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    purpose: Purpose,
    now: UnixTime,
) -> Result<(), webpki::Error> {
    let anchors: Vec<TrustAnchor<'_>> = usable.iter().map(|one| one.anchor.clone()).collect();
    let check = |path: &VerifiedPath<'_>| {
        let between: Vec<_> = path.intermediate_certificates().collect();
        let may_sign = |der: CertificateDer<'_>| {
            let read = Certificate::read(&der);
            read.is_some_and(|it| it.check_issuer(purpose.oid(), now.as_secs()).is_ok())
        };
        if !between.iter().all(|one| may_sign(one.der())) {
            return Err(webpki::Error::EndEntityUsedAsCa);
        }
        let allows = |one: &&Authority| {
            one.anchor == *path.anchor() && one.certificate.allows_below(between.len())
        };
        let is_allowed = usable.iter().any(allows);
        if is_allowed { Ok(()) } else { Err(webpki::Error::PathLenConstraintViolated) }
    };
    let leaf = webpki::EndEntityCert::try_from(leaf)?;
    let algorithms = ALGORITHMS.all;
    leaf.verify_for_usage(
        algorithms,
        &anchors,
        intermediates,
        now,
        RequiredUsage(purpose),
        None,
        Some(&check),
    )?;
    Ok(())
}

/// Searches for a chain to a trusted certificate. Used for the kinds of certificates that webpki rejects.
struct ChainSearch<'a> {
    usable: &'a [&'a Authority],
    intermediates: Vec<Certificate>,
    purpose: Purpose,
    now: UnixTime,
    signatures: u32,
}

impl ChainSearch<'_> {
    /// Whether there is a chain from `certificate` to a trusted one. `above` is the number of intermediate CAs in the
    /// chain so far.
    fn has_chain(&mut self, certificate: &Certificate, above: usize) -> bool {
        let usable = self.usable.iter().map(|one| &one.certificate);
        let has_signed = |issuer: &Certificate, signatures: &mut u32| {
            if issuer.subject != certificate.issuer || *signatures >= SIGNATURES_MAX {
                return false;
            }
            *signatures += 1;
            // Reject issuers with name constraints, because only webpki can check those.
            issuer.check_extensions().is_ok()
                && issuer.allows_below(above)
                && issuer.has_signed(certificate)
        };
        if usable.into_iter().any(|issuer| has_signed(issuer, &mut self.signatures)) {
            return true;
        }
        let purpose = self.purpose.oid();
        let now = self.now.as_secs();
        let between: Vec<Certificate> = self
            .intermediates
            .iter()
            .filter(|issuer| issuer.is_authority() && issuer.check_issuer(purpose, now).is_ok())
            .filter(|issuer| has_signed(issuer, &mut self.signatures))
            .cloned()
            .collect();
        between.iter().any(|issuer| self.has_chain(issuer, above + 1))
    }
}

/// Accepts certificates with this extended key usage, with `anyExtendedKeyUsage`, or without the extension.
struct RequiredUsage(Purpose);

impl ExtendedKeyUsageValidator for RequiredUsage {
    fn validate(&self, named: KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        let wanted = self.0.oid();
        let any = KeyPurposeId::new(&[0x55, 0x1d, 0x25, 0]);
        let mut present = Vec::new();
        for purpose in named {
            let purpose = purpose?;
            if purpose == KeyPurposeId::new(wanted.as_bytes()) || purpose == any {
                return Ok(());
            }
            present.push(purpose.to_decoded_oid());
        }
        if present.is_empty() {
            return Ok(());
        }
        let required = match self.0 {
            Purpose::Client => webpki::KeyUsage::client_auth(),
            Purpose::Server => webpki::KeyUsage::server_auth(),
        };
        let context = webpki::RequiredEkuNotFoundContext { required, present };
        Err(webpki::Error::RequiredEkuNotFoundContext(context))
    }
}

impl From<Refusal> for Error {
    /// Selects the TLS alert for a refusal. The alert tells the peer no more than necessary.
    fn from(refusal: Refusal) -> Error {
        match refusal {
            Refusal::Itself(Unusable::Expired) => CertificateError::Expired.into(),
            Refusal::Itself(Unusable::NotValidYet) => CertificateError::NotValidYet.into(),
            other => refused(other),
        }
    }
}

fn from_webpki(error: webpki::Error) -> Error {
    use webpki::Error as WebPki;
    let error = match error {
        WebPki::CertExpired { time, not_after } => {
            CertificateError::ExpiredContext { time, not_after }
        }
        WebPki::CertNotValidYet { time, not_before } => {
            CertificateError::NotValidYetContext { time, not_before }
        }
        WebPki::UnknownIssuer => CertificateError::UnknownIssuer,
        WebPki::InvalidSignatureForPublicKey => CertificateError::BadSignature,
        WebPki::BadDer | WebPki::BadDerTime | WebPki::TrailingData(_) => {
            CertificateError::BadEncoding
        }
        other => return refused(other),
    };
    error.into()
}
