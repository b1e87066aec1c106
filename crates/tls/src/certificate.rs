//! Decodes certificates and revocation lists.
//!
//! The data may come from an attacker, so malformed data always results in `None`, never in a guess. The checks in this
//! file cover single certificates and signatures; `authorities` verifies chains.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer};
use x509_cert::certificate::{CertificateInner, Raw, Version};
use x509_cert::crl::CertificateList;
use x509_cert::der::asn1::{Any, AnyRef, BitStringRef};
use x509_cert::der::oid::{AssociatedOid, ObjectIdentifier};
use x509_cert::der::{Decode, Encode, Reader, SliceReader, Tag, Tagged};
use x509_cert::ext::pkix::name::{DirectoryString, GeneralName};
use x509_cert::ext::pkix::{
    BasicConstraints, CertificatePolicies, ExtendedKeyUsage, KeyUsage, SubjectAltName,
};

use crate::algorithms::ALGORITHMS;

/// The fields of a certificate that describe its holder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateInfo {
    /// The common name of the subject, which is the user name in etcd. Empty if there is none.
    pub common_name: String,
    /// The host names, possibly with a wildcard.
    pub dns_names: Vec<String>,
    /// The IP addresses.
    pub addresses: Vec<IpAddr>,
    /// The serial number, without leading zeros.
    pub serial: Vec<u8>,
    /// The beginning of its validity in seconds since the Unix epoch.
    pub not_before: i64,
    /// The expiry time in seconds since the Unix epoch.
    pub not_after: i64,
}

const COMMON_NAME: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.4.3");

impl CertificateInfo {
    /// Decodes a certificate in DER.
    pub fn read(certificate: &[u8]) -> Option<CertificateInfo> {
        let certificate = CertificateInner::<Raw>::from_der(certificate).ok()?;
        let body = certificate.tbs_certificate();
        // As in Go, the last common name is used if there are several.
        let common_name = body.subject().iter().filter(|part| part.oid == COMMON_NAME).last();
        let common_name = common_name.map_or(Some(String::new()), |name| text(&name.value))?;
        let names = body.get_extension::<SubjectAltName>().ok()?;
        let mut dns_names = Vec::new();
        let mut addresses = Vec::new();
        for name in names.into_iter().flat_map(|(_, SubjectAltName(names))| names) {
            match name {
                GeneralName::DnsName(name) => dns_names.push(name.to_string()),
                GeneralName::IpAddress(address) => addresses.extend(ip_address(address.as_bytes())),
                _ => {}
            }
        }
        let start = body.validity().not_before.to_unix_duration().as_secs();
        let end = body.validity().not_after.to_unix_duration().as_secs();
        Some(CertificateInfo {
            common_name,
            dns_names,
            addresses,
            serial: number(body.serial_number().as_bytes()),
            not_before: start.try_into().ok()?,
            not_after: end.try_into().ok()?,
        })
    }

    /// Whether the certificate is valid for `host`. As in Go, the common name is ignored, and a wildcard matches
    /// exactly one label. A wildcard is accepted even directly below a top-level domain, as in `*.com`.
    pub fn is_valid_for(&self, host: &ServerName<'_>) -> bool {
        let host = match host {
            ServerName::IpAddress(address) => return self.addresses.contains(&(*address).into()),
            ServerName::DnsName(name) => name.as_ref().trim_end_matches('.').to_ascii_lowercase(),
            _ => return false,
        };
        self.dns_names.iter().any(|name| {
            let name = name.to_ascii_lowercase();
            match name.strip_prefix("*.") {
                Some(domain) => host.split_once('.').is_some_and(|(_, parent)| parent == domain),
                None => name == host,
            }
        })
    }
}

/// The fields of a certificate that are needed to verify it.
#[derive(Debug, Clone)]
pub(crate) struct Certificate {
    /// Whether this is an X.509 version 1 certificate, which has no extensions. In OpenSSL 3.0, `openssl x509 -req`
    /// creates such certificates by default.
    pub(crate) is_version_1: bool,
    pub(crate) subject: Vec<u8>,
    pub(crate) issuer: Vec<u8>,
    /// The validity in seconds since the Unix epoch.
    validity: RangeInclusive<u64>,
    constraints: Option<BasicConstraints>,
    may_sign_certificates: bool,
    /// The extended key usages; `None` if the certificate may be used for any purpose.
    pub(crate) purposes: Option<Vec<ObjectIdentifier>>,
    /// Whether there is a critical extension that is not supported here.
    has_unknown: bool,
    public_key: SubjectPublicKeyInfoDer<'static>,
    signed: Signed,
}

/// The three parts of a certificate.
#[derive(Debug, Clone)]
struct Signed {
    body: Vec<u8>,
    algorithm: Vec<u8>,
    signature: Vec<u8>,
}

/// The reason why a certificate cannot be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unusable {
    #[error("has expired")]
    Expired,
    #[error("is not valid yet")]
    NotValidYet,
    #[error("may not sign certificates")]
    MayNotSign,
    #[error("is for another purpose")]
    Purpose,
    #[error("has a critical extension that is not supported")]
    Extension,
}

/// `anyExtendedKeyUsage`.
const ANYTHING: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.29.37.0");

impl Certificate {
    /// Decodes a certificate in DER.
    pub(crate) fn read(der: &[u8]) -> Option<Certificate> {
        let certificate = CertificateInner::<Raw>::from_der(der).ok()?;
        let body = certificate.tbs_certificate();
        let usage = body.get_extension::<KeyUsage>().ok()?;
        let purposes = body.get_extension::<ExtendedKeyUsage>().ok()?;
        let known = [
            BasicConstraints::OID,
            KeyUsage::OID,
            ExtendedKeyUsage::OID,
            SubjectAltName::OID,
            CertificatePolicies::OID,
        ];
        let mut extensions = body.extensions().into_iter().flatten();
        let seconds = |time: x509_cert::time::Time| time.to_unix_duration().as_secs();
        Some(Certificate {
            is_version_1: body.version() == Version::V1,
            subject: body.subject().to_der().ok()?,
            issuer: body.issuer().to_der().ok()?,
            validity: seconds(body.validity().not_before)..=seconds(body.validity().not_after),
            constraints: body.get_extension().ok()?.map(|(_, constraints)| constraints),
            may_sign_certificates: usage.is_none_or(|(_, usage)| usage.key_cert_sign()),
            purposes: purposes.map(|(_, ExtendedKeyUsage(purposes))| purposes),
            has_unknown: extensions.any(|it| it.critical && !known.contains(&it.extn_id)),
            public_key: body.subject_public_key_info().to_der().ok()?.into(),
            signed: Signed::read(der)?,
        })
    }

    pub(crate) fn is_authority(&self) -> bool {
        self.constraints.as_ref().is_some_and(|constraints| constraints.ca)
    }

    /// Checks whether the certificate can be used for `purpose` at `now`, in seconds since the Unix epoch.
    pub(crate) fn check(&self, purpose: ObjectIdentifier, now: u64) -> Result<(), Unusable> {
        if now < *self.validity.start() {
            return Err(Unusable::NotValidYet);
        }
        if now > *self.validity.end() {
            return Err(Unusable::Expired);
        }
        if self.allows(purpose) { Ok(()) } else { Err(Unusable::Purpose) }
    }

    /// Whether the extended key usages include `purpose`.
    pub(crate) fn allows(&self, purpose: ObjectIdentifier) -> bool {
        let purposes = self.purposes.as_ref();
        purposes.is_none_or(|all| all.contains(&purpose) || all.contains(&ANYTHING))
    }

    /// Checks whether the certificate can sign other certificates for `purpose`. A trusted version 1 certificate can
    /// sign, although version 1 has no way to mark it as a CA.
    pub(crate) fn check_issuer(&self, purpose: ObjectIdentifier, now: u64) -> Result<(), Unusable> {
        let is_authority = self.is_authority() || self.is_version_1;
        if !is_authority || !self.may_sign_certificates {
            return Err(Unusable::MayNotSign);
        }
        self.check(purpose, now)
    }

    /// Checks that there are no extensions that only webpki supports, such as name constraints.
    pub(crate) fn check_extensions(&self) -> Result<(), Unusable> {
        if self.has_unknown { Err(Unusable::Extension) } else { Ok(()) }
    }

    /// Whether the path length constraint allows `authorities` intermediate CAs between this certificate and the leaf.
    pub(crate) fn allows_below(&self, authorities: usize) -> bool {
        let most = self.constraints.as_ref().and_then(|it| it.path_len_constraint);
        most.is_none_or(|most| authorities <= usize::from(most))
    }

    /// Whether `other` was signed with the key of this certificate.
    pub(crate) fn has_signed(&self, other: &Certificate) -> bool {
        let Signed { body, algorithm, signature } = &other.signed;
        let Ok(key) = webpki::RawPublicKeyEntity::try_from(&self.public_key) else { return false };
        self.subject == other.issuer
            && ALGORITHMS.all.iter().any(|one| {
                one.signature_alg_id().as_ref() == algorithm
                    && key.verify_signature(*one, body, signature).is_ok()
            })
    }
}

impl Signed {
    fn read(der: &[u8]) -> Option<Signed> {
        let mut reader = SliceReader::new(der).ok()?;
        let parts = reader.sequence(|parts| {
            let body = AnyRef::decode(parts)?;
            let algorithm = AnyRef::decode(parts)?;
            let signature = BitStringRef::decode(parts)?;
            let signature = signature.as_bytes().unwrap_or_default().to_vec();
            // DER is canonical, so encoding the body again gives the signed bytes.
            let body = body.to_der()?;
            let algorithm = algorithm.value().to_vec();
            Ok::<_, x509_cert::der::Error>(Signed { body, algorithm, signature })
        });
        parts.ok()
    }
}

/// The public key of a certificate. Also works for X.509 version 1 certificates.
pub(crate) fn public_key(
    certificate: &CertificateDer<'_>,
) -> Option<SubjectPublicKeyInfoDer<'static>> {
    match webpki::EndEntityCert::try_from(certificate) {
        Ok(certificate) => Some(certificate.subject_public_key_info()),
        Err(_) => Certificate::read(certificate).map(|it| it.public_key),
    }
}

/// Decodes a certificate revocation list in DER. Returns its serial numbers, in the same form as
/// [`CertificateInfo::serial`].
///
/// As in etcd, the list's issuer, date and signature are not verified, because the file comes from the operator.
pub fn revoked(list: &[u8]) -> Option<BTreeSet<Vec<u8>>> {
    let list = CertificateList::<Raw>::from_der(list).ok()?.tbs_cert_list;
    let revoked = list.revoked_certificates.unwrap_or_default();
    Some(revoked.iter().map(|one| number(one.serial_number.as_bytes())).collect())
}

/// The text of a common name. As in Go, it can be an IA5String, and a PrintableString can contain a wildcard's `*`.
fn text(name: &Any) -> Option<String> {
    match name.tag() {
        Tag::PrintableString | Tag::Ia5String => {
            let text = str::from_utf8(name.value()).ok()?;
            text.is_ascii().then(|| text.to_owned())
        }
        _ => DirectoryString::try_from(name).ok().map(String::from),
    }
}

fn number(bytes: &[u8]) -> Vec<u8> {
    let zeroes = bytes.iter().take_while(|byte| **byte == 0).count();
    bytes[zeroes..].to_vec()
}

fn ip_address(bytes: &[u8]) -> Option<IpAddr> {
    let of_4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    of_4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}
