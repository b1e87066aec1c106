//! Tells the certificates of members from those of clients.
//!
//! Members trust each other completely, and one CA often signs both kinds. Unless flags list the allowed names, a
//! certificate is a member's if it names the extended key usage `serverAuth`. Many clusters have only certificates
//! without any usage, for clients too. Such a certificate must be valid for the host of a member.
//!
//! A member that was away may not know its leader's host yet, and could learn it only from that leader. So after a
//! refusal, it asks the members that it knows for the current ones.

use std::fmt;
use std::sync::OnceLock;

use parking_lot::Mutex;
use quorate_tls::{CertificateInfo, Purpose};
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::sync::Notify;

/// Why a valid certificate is not that of a member.
#[derive(Debug, thiserror::Error)]
pub(super) enum NotAMember {
    #[error(
        "the certificate is for clients, not for members: it lacks the extended key usage serverAuth; members whose \
         certificates lack it have to be named with --peer-cert-allowed-cn"
    )]
    OnlyForClients,
    #[error(
        "the certificate may be a client's: it has no extended key usage, and is valid for no member's host. For a \
         member, add its host to --quorate-members or --initial-cluster here, or name it with --peer-cert-allowed-cn"
    )]
    OtherHost,
}

/// The hosts of the members, by the settings, by this member's own membership, and by that of the others.
#[derive(Default)]
pub struct MemberHosts {
    configured: Vec<String>,
    current: OnceLock<Box<dyn Fn() -> Vec<String> + Send + Sync>>,
    reported: Mutex<Vec<String>>,
    unknown_host: Notify,
}

impl fmt::Debug for MemberHosts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemberHosts").field("configured", &self.configured).finish_non_exhaustive()
    }
}

impl MemberHosts {
    pub(super) fn new(configured: Vec<String>) -> MemberHosts {
        MemberHosts { configured, ..MemberHosts::default() }
    }

    /// From now on, also accepts the hosts that `current` returns at each handshake.
    pub fn follow(&self, current: impl Fn() -> Vec<String> + Send + Sync + 'static) {
        let is_first = self.current.set(Box::new(current)).is_ok();
        debug_assert!(is_first, "a process has one membership");
    }

    /// Completes once a certificate has been refused for its hosts since the last call.
    pub async fn wait_unknown_host(&self) {
        self.unknown_host.notified().await;
    }

    /// Replaces the hosts that other members have reported.
    pub fn set_reported(&self, hosts: Vec<String>) {
        *self.reported.lock() = hosts;
    }

    /// Checks that `certificate` is a member's.
    pub(super) fn check(&self, certificate: &CertificateDer<'_>) -> Result<(), NotAMember> {
        if Purpose::Server.is_named_by(certificate) {
            return Ok(());
        }
        if !Purpose::Server.is_allowed_by(certificate) {
            return Err(NotAMember::OnlyForClients);
        }
        let holder = CertificateInfo::read(certificate).ok_or(NotAMember::OtherHost)?;
        let current = self.current.get().map(|current| current()).unwrap_or_default();
        let reported = self.reported.lock().clone();
        let hosts = self.configured.iter().chain(&current).chain(&reported);
        let mut hosts = hosts.filter_map(|host| ServerName::try_from(host.as_str()).ok());
        if hosts.any(|host| holder.is_valid_for(&host)) {
            return Ok(());
        }
        self.unknown_host.notify_one();
        Err(NotAMember::OtherHost)
    }
}
