//! Verifies certificates: they must be signed by a trusted CA, and allowed by the flags.
//!
//! As in etcd, revocation lists are compared by serial number only.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_tls::{
    Authorities, CertificateInfo, Purpose, ServerVerifier, refused, signature_methods,
};
use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DistinguishedName, Error};

use super::files::{Files, TlsError, system_list};
use super::members::MemberHosts;
use crate::config::TlsInfo;

/// The reason why a valid certificate is refused.
#[derive(Debug, thiserror::Error)]
enum Refusal {
    /// The flags do not allow the certificate. The message is the same as etcd's.
    #[error("client certificate authentication failed")]
    NotAllowed,
    #[error("transport: certificate serial {0} revoked")]
    Revoked(String),
}

/// The restrictions from the flags.
#[derive(Debug)]
struct Restrictions {
    names: Vec<String>,
    hosts: Vec<ServerName<'static>>,
    /// Whether all host names are allowed.
    any_host: bool,
    revoked: BTreeSet<Vec<u8>>,
}

impl Restrictions {
    fn read(side: &TlsInfo, files: &mut Files) -> Result<Restrictions, TlsError> {
        let hosts = side.allowed_hostnames.iter().cloned();
        let revoked = side.crl.as_ref().map(|path| files.revoked(path));
        Ok(Restrictions {
            names: side.allowed_cns.clone(),
            // An invalid host name matches no certificate.
            hosts: hosts.filter_map(|host| ServerName::try_from(host).ok()).collect(),
            any_host: side.allowed_hostnames.is_empty(),
            revoked: revoked.transpose()?.unwrap_or_default(),
        })
    }

    /// Checks a valid certificate against the flags.
    fn check(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
    ) -> Result<(), Error> {
        let holder = CertificateInfo::read(leaf);
        let is_named = |holder: &CertificateInfo| self.names.contains(&holder.common_name);
        if !self.names.is_empty() && !holder.as_ref().is_some_and(is_named) {
            return Err(refused(Refusal::NotAllowed));
        }
        let is_valid_for =
            |holder: &CertificateInfo| self.hosts.iter().any(|host| holder.is_valid_for(host));
        if !self.any_host && !holder.as_ref().is_some_and(is_valid_for) {
            return Err(refused(Refusal::NotAllowed));
        }
        if !self.revoked.is_empty() {
            for certificate in std::iter::once(leaf).chain(intermediates) {
                let serial = CertificateInfo::read(certificate).map(|holder| holder.serial);
                let serial = serial.ok_or(CertificateError::BadEncoding)?;
                if self.revoked.contains(&serial) {
                    let digits = serial.iter().map(|byte| format!("{byte:02x}")).collect();
                    return Err(refused(Refusal::Revoked(digits)));
                }
            }
        }
        Ok(())
    }
}

/// The trusted CAs from the file that `flag` names, or those of the system.
fn authorities(
    side: &TlsInfo,
    flag: &'static str,
    files: &mut Files,
) -> Result<Authorities, TlsError> {
    let path = side.trusted_ca.clone().unwrap_or_else(system_list);
    let mut authorities = Authorities::default();
    for certificate in files.certificates(flag, &path)? {
        let added = authorities.add(certificate);
        // Ignore unsupported certificates in the system's list. In a configured file, they are an error.
        if let (Err(source), Some(path)) = (added, &side.trusted_ca) {
            return Err(TlsError::Trust { path: path.clone(), source });
        }
    }
    Ok(authorities)
}

/// Verifies the certificates of clients and connecting members.
#[derive(Debug)]
pub(super) struct ClientVerifier {
    authorities: Authorities,
    subjects: Vec<DistinguishedName>,
    restrictions: Restrictions,
    /// Set if only the certificates of members are accepted.
    members: Option<Arc<MemberHosts>>,
}

impl ClientVerifier {
    pub(super) fn read(
        side: &TlsInfo,
        flag: &'static str,
        members: Option<Arc<MemberHosts>>,
        files: &mut Files,
    ) -> Result<ClientVerifier, TlsError> {
        let authorities = authorities(side, flag, files)?;
        let subjects = authorities.subjects();
        let restrictions = Restrictions::read(side, files)?;
        Ok(ClientVerifier { authorities, subjects, restrictions, members })
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.authorities.verify(leaf, intermediates, Purpose::Client, now)?;
        self.restrictions.check(leaf, intermediates)?;
        if let Some(members) = &self.members {
            members.check(leaf).map_err(refused)?;
        }
        Ok(ClientCertVerified::assertion())
    }

    signature_methods!();
}

/// Verifies the certificates of the members that this member connects to.
#[derive(Debug)]
pub(super) struct PeerVerifier {
    verifier: ServerVerifier,
    restrictions: Restrictions,
    /// The name that must be in the certificate, instead of the host name.
    name: Option<ServerName<'static>>,
}

impl PeerVerifier {
    pub(super) fn read(
        side: &TlsInfo,
        flag: &'static str,
        files: &mut Files,
    ) -> Result<PeerVerifier, TlsError> {
        let verifier = ServerVerifier(authorities(side, flag, files)?);
        let name = side.server_name.clone().map(ServerName::try_from).transpose();
        let name = name.map_err(|error| Error::General(error.to_string()))?;
        Ok(PeerVerifier { verifier, restrictions: Restrictions::read(side, files)?, name })
    }
}

impl ServerCertVerifier for PeerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let host = self.name.as_ref().unwrap_or(host);
        let verified = self.verifier.verify_server_cert(leaf, intermediates, host, ocsp, now)?;
        self.restrictions.check(leaf, intermediates)?;
        Ok(verified)
    }

    signature_methods!();
}
