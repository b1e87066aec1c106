//! Refuses a start that would expose data which has been protected: by a login, or by TLS.
//!
//! The state may lack the newest entries, so the rest of the log counts as if it had been applied. An `auth disable` in
//! there may be refused when it is applied; the running member then exits, see `src/server/auth.rs`.

use quorate_base::config::{Config, OpenPeerPort, PlainByDefault, Url};
use quorate_proto::quorate::command::auth_change::Change;
use quorate_proto::quorate::command::command::Body;
use quorate_raft::{newest_membership, visit_unapplied};

use super::files::OpenedFiles;

/// Why the settings would expose the data.
#[derive(Debug, thiserror::Error)]
pub enum Exposed {
    /// The peer port would be a way around the logins.
    #[error(transparent)]
    PeerPort(OpenPeerPort),
    /// The member has used TLS, and now has no certificate.
    #[error(
        "this member has used TLS at {stored}, but now it has no certificate, and would serve in plain text. Check the \
         settings for --quorate-tls-dir or the other certificate flags. To turn TLS off, set --{flag} to an http:// URL"
    )]
    TlsOmitted {
        /// The URLs in the data.
        stored: String,
        /// The flag with the listen URLs.
        flag: &'static str,
    },
}

impl Exposed {
    /// Authentication is enabled, and the peer port at `url` is open.
    pub(crate) fn around_logins(url: &Url) -> Exposed {
        Exposed::PeerPort(OpenPeerPort { url: url.clone(), reason: "authentication is enabled" })
    }
}

/// The ports that the settings leave unprotected.
#[derive(Debug, Default)]
pub struct Exposure {
    open_peer_url: Option<Url>,
    /// The listen URLs that lack TLS only because no certificate is set.
    plain_client_url: Option<Url>,
    plain_peer_url: Option<Url>,
}

impl Exposure {
    pub(crate) fn of(config: &Config) -> Exposure {
        let PlainByDefault { clients, peers } = config.tls.plain_by_default;
        Exposure {
            open_peer_url: config.open_peer_url().cloned(),
            plain_client_url: config.listen_client_urls.first().filter(|_| clients).cloned(),
            plain_peer_url: config.listen_peer_urls.first().filter(|_| peers).cloned(),
        }
    }

    /// Compares the ports with the `files` of the member with the id `own`.
    pub(super) async fn check(&self, files: &OpenedFiles, own: u64) -> Result<(), Exposed> {
        let OpenedFiles { log, state, .. } = files;
        // The rejoin check reports a membership that cannot be decoded.
        if let Some(plain) = &self.plain_peer_url
            && let Ok(membership) = newest_membership(log, state)
            && let Some((_, node)) = membership.nodes().find(|(id, _)| **id == own)
        {
            check_was_plain(plain, &node.peer_urls, "listen-peer-urls")?;
        }
        if self.open_peer_url.is_none() && self.plain_client_url.is_none() {
            return Ok(());
        }

        let mut needs_login = state.auth().is_enabled();
        let published = state.members().get(&own);
        let mut client_urls = published.map(|it| it.client_urls.clone()).unwrap_or_default();
        let visit = |command| match command {
            Body::PublishMember(member) if member.member_id == own => {
                client_urls = member.client_urls;
            }
            Body::Auth(auth) => match auth.change {
                Some(Change::Enable(_)) => needs_login = true,
                Some(Change::Disable(_)) => needs_login = false,
                _ => {}
            },
            _ => {}
        };
        visit_unapplied(log, state.applied(), visit).await;
        // Imported data has the URLs of the cluster that it comes from.
        if let Some(plain) = self.plain_client_url.as_ref().filter(|_| !files.are_unused()) {
            check_was_plain(plain, &client_urls, "listen-client-urls")?;
        }
        match &self.open_peer_url {
            Some(url) if needs_login => Err(Exposed::around_logins(url)),
            _ => Ok(()),
        }
    }
}

/// Refuses to listen at `plain` if the `stored` URLs have that port only with TLS. A member that has it with both
/// schemes is about to turn TLS on.
fn check_was_plain(plain: &Url, stored: &[String], flag: &'static str) -> Result<(), Exposed> {
    let urls = stored.iter().filter_map(|url| Url::parse(url).ok());
    let at_port: Vec<Url> = urls.filter(|url| url.port() == plain.port()).collect();
    if at_port.is_empty() || !at_port.iter().all(Url::is_secure) {
        return Ok(());
    }
    Err(Exposed::TlsOmitted { stored: stored.join(","), flag })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_port_that_had_nothing_but_tls_must_keep_it() {
        let plain = Url::parse("http://0.0.0.0:2380").unwrap();
        for (stored, is_accepted) in [
            ("https://m1:2380", false),
            ("https://m1:2380 http://m1:2480", false),
            ("http://m1:2380 https://m1:2380", true),
            ("https://m1:2480", true),
            ("", true),
        ] {
            let urls = Vec::from_iter(stored.split_whitespace().map(str::to_owned));
            assert_eq!(check_was_plain(&plain, &urls, "").is_ok(), is_accepted, "{stored}");
        }
    }
}
