//! The URLs that the user has not set use TLS if there is a certificate.

use super::error::ConfigError;
use super::flags::Values;
use super::url::{self, Url};

/// The flags with the URLs of one side of a member.
pub(super) struct Side {
    /// The prefix of its TLS flags.
    pub(super) prefix: &'static str,
    pub(super) listen: &'static str,
    advertise: &'static str,
}

pub(super) const CLIENTS: Side =
    Side { prefix: "", listen: "listen-client-urls", advertise: "advertise-client-urls" };
pub(super) const PEERS: Side =
    Side { prefix: "peer-", listen: "listen-peer-urls", advertise: "initial-advertise-peer-urls" };

impl Side {
    /// Whether a port that `--quorate-members` opens has TLS: if there is a certificate, or if only URLs with TLS are advertised.
    pub(super) fn is_secure_by_default(&self, values: &Values) -> bool {
        values.has_certificate(self.prefix)
            || values.urls(self.advertise).iter().all(Url::is_secure)
    }

    /// Whether a default, and not the user, has chosen to listen without TLS.
    fn is_plain_by_default(&self, values: &Values) -> bool {
        let mut urls = [self.listen, self.advertise].into_iter().flat_map(|flag| values.urls(flag));
        !values.is_explicit(self.listen) && !urls.any(|url| url.is_secure())
    }
}

/// Which ports lack TLS only because no certificate is set.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PlainByDefault {
    /// The client port.
    pub clients: bool,
    /// The peer port, if `--quorate-members` has chosen it. Otherwise its default is on loopback.
    pub peers: bool,
}

impl PlainByDefault {
    pub(super) fn of(values: &Values) -> PlainByDefault {
        PlainByDefault {
            clients: CLIENTS.is_plain_by_default(values),
            peers: PEERS.is_plain_by_default(values) && values.is_explicit("quorate-members"),
        }
    }
}

/// Changes the default URLs to `https://` on each side that has a certificate.
pub(super) fn follow_certificates(values: &mut Values) -> Result<(), ConfigError> {
    for Side { prefix, listen, advertise } in [CLIENTS, PEERS] {
        let advertises_plain =
            values.is_explicit(advertise) && !values.urls(advertise).iter().any(Url::is_secure);
        if !values.has_certificate(prefix) || values.is_explicit(listen) || advertises_plain {
            continue;
        }
        for flag in [listen, advertise] {
            if !values.is_explicit(flag) {
                let secure = url::joined(&values.urls(flag)).replace("http://", "https://");
                values.set(flag, &secure)?;
            }
        }
    }
    Ok(())
}
