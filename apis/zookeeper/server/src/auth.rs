//! Authentication: the identities of a client, which ACLs refer to, and the settings that require a login.

use std::net::IpAddr;

use quorate_zookeeper::{Code, Id, Request, Write};

use super::jaas;
use super::sasl::{Exchange, Step};
use super::server::ServerConfig;
use super::session::Session;

/// The maximum total size of a client's identities. They are included in every write command of that client.
const IDS_BYTES_MAX: usize = 16 * 1024;
/// Limits the expansion of ACLs. Every member replaces each ACL entry of the scheme `auth` with a copy of the client's
/// identities. For one request, the copies may take this many bytes plus [`COPIED_PER_REQUEST_BYTE`] times the size of
/// the request.
const COPIED_BYTES_MAX: u64 = 1 << 20;
/// This factor is enough for a client with several identities to create znodes in a `multi` of any size.
const COPIED_PER_REQUEST_BYTE: u64 = 16;

/// Whether this identity is enough for a client to be admitted in protected mode. The scheme `digest` proves nothing,
/// because it accepts any password.
fn is_trusted(id: &Id) -> bool {
    match id.scheme.as_str() {
        "ip" => id.id.parse().is_ok_and(|address: IpAddr| address.is_loopback()),
        scheme => matches!(scheme, "sasl" | "super" | "x509"),
    }
}

impl ServerConfig {
    /// Whether clients on other machines need a login or a certificate.
    pub(super) fn restricts_clients(&self) -> bool {
        self.is_protected || self.settings.required_schemes().is_some()
    }

    /// Whether a client with the identities `ids` may send requests other than those that authenticate it.
    pub(super) fn admits(&self, ids: &[Id]) -> bool {
        let has_one_of = |schemes: &[&str]| ids.iter().any(|id| schemes.contains(&&*id.scheme));
        self.settings.required_schemes().is_none_or(has_one_of)
            && (!self.is_protected || ids.iter().any(is_trusted))
    }

    /// Whether protected mode will refuse a new client with the identities `ids`, no matter which credentials the
    /// client sends later.
    pub(super) fn never_admits(&self, ids: &[Id]) -> bool {
        let has_logins =
            self.settings.login_config.is_some() || self.settings.super_digest.is_some();
        self.is_protected && !has_logins && !ids.iter().any(is_trusted)
    }
}

impl Session {
    /// Whether the client has to authenticate before it may send `request`.
    pub(super) fn needs_login(&self, request: &Request<'_>) -> bool {
        !matches!(request, Request::Auth { .. } | Request::Sasl { .. })
            && !self.api.config.admits(&self.caller.ids)
    }

    /// Adds an identity. A failure closes the connection, as in ZooKeeper.
    pub(super) fn authenticate(&mut self, scheme: &str, auth: &[u8]) -> Result<(), Code> {
        match scheme {
            "digest" => {
                let id = Id::from_credentials(auth).ok_or(Code::AuthFailed)?;
                if self.api.config.settings.super_digest.as_ref() == Some(&id.id) {
                    self.add_id(Id::new("super", ""))?;
                }
                self.add_id(id)
            }
            // Nothing to add: every client has the identities of its address and certificate from the start.
            "ip" => Ok(()),
            "x509" if self.caller.ids.iter().any(|id| id.scheme == "x509") => Ok(()),
            _ => Err(Code::AuthFailed),
        }
    }

    /// Checks whether the client may send this write at all; ACLs are checked later. `request_bytes` is the size of the
    /// request. Returns the number of bytes needed to copy the client's identities into the write's ACLs.
    pub(super) fn check_write(
        &self,
        write: &Write<'_>,
        request_bytes: usize,
    ) -> Result<usize, Code> {
        // If the user `super` has a password, only `super` may raise counters, because a single such request can use up
        // all sequence numbers of a znode.
        if matches!(write, Write::RaiseCounters { .. })
            && self.api.config.settings.super_digest.is_some()
            && !self.caller.ids.iter().any(|id| id.scheme == "super")
        {
            return Err(Code::NoAuth);
        }
        let copied = write.copied_ids_bytes(&self.caller.ids);
        if copied > COPIED_BYTES_MAX + COPIED_PER_REQUEST_BYTE * request_bytes as u64 {
            return Err(Code::InvalidAcl);
        }
        Ok(copied as usize)
    }

    fn add_id(&mut self, id: Id) -> Result<(), Code> {
        if self.caller.ids.contains(&id) {
            return Ok(());
        }
        let size = |id: &Id| id.scheme.len() + id.id.len();
        if self.caller.ids.iter().map(size).sum::<usize>() + size(&id) > IDS_BYTES_MAX {
            return Err(Code::AuthFailed);
        }
        self.caller.ids.push(id);
        self.link.set_ids(&self.caller.ids);
        Ok(())
    }

    /// Takes the next step of a SASL exchange, and returns the token for the reply. Fails if no users are configured.
    /// ZooKeeper instead sends a null token without an error in that case, which makes the Python client kazoo repeat
    /// its request forever.
    pub(super) fn continue_sasl(&mut self, token: &[u8]) -> Result<Vec<u8>, Code> {
        let Some(file) = &self.api.config.settings.login_config else {
            return Err(Code::AuthFailed);
        };
        let Some(exchange) = self.sasl.take() else {
            let exchange = Exchange::start()?;
            let challenge = exchange.challenge();
            self.sasl = Some(exchange);
            return Ok(challenge);
        };
        // Read the file each time, so that changed passwords take effect at once.
        let users = std::fs::read_to_string(file).map_err(|error| error.to_string());
        let users = users.and_then(|text| jaas::users(&text).map_err(|error| error.to_string()));
        let users = users.map_err(|error| {
            tracing::error!(file = %file.display(), error, "cannot read the users of ZooKeeper clients");
            Code::AuthFailed
        })?;
        let Step { user, answer } = exchange.finish(token, &users)?;
        self.add_id(Id::new("sasl", &user))?;
        Ok(answer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn protected_mode_admits_local_and_verified_clients() {
        let mut config = ServerConfig {
            settings: Default::default(),
            is_protected: true,
            trusts_certificates: true,
            ports: [2181, -1],
            data_dir: Default::default(),
            started_ms: 0,
        };
        let remote = |scheme, id| [Id::new("ip", "192.0.2.1"), Id::new(scheme, id)];
        for (scheme, id) in [("ip", "::1"), ("sasl", "ann"), ("x509", "CN=ann"), ("super", "")] {
            assert!(config.admits(&remote(scheme, id)), "{scheme}");
            assert!(!config.never_admits(&remote(scheme, id)), "{scheme}");
        }
        let unverified = remote("digest", "ann:x");
        assert!(!config.admits(&unverified) && config.never_admits(&unverified));
        config.settings.login_config = Some("jaas.conf".into());
        assert!(!config.admits(&unverified) && !config.never_admits(&unverified));
        assert!(config.restricts_clients());
        config.is_protected = false;
        assert!(config.admits(&unverified) && !config.restricts_clients());
    }
}
