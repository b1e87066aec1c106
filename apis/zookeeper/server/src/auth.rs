//! Authentication: the identities of a client, which ACLs refer to, and the settings that require a login.
//!
//! In protected mode, a client on another machine needs an identity that was verified, or the password of a user of the
//! cluster who may use [`KEYS`](crate::KEYS). It sends that password like any other of the scheme `digest`.
//!
//! **Invariant:** a connection's [`Rights`] follow users and roles. They are renewed before it executes a request or
//! sends an event.

use std::net::IpAddr;

use quorate_member::Error;
use quorate_state::Caller;
use quorate_zookeeper::{Code, Id, Request, Write};

use super::connection::Connection;
use super::jaas;
use super::rights::Rights;
use super::sasl::{Exchange, Step};
use super::server::{ServerConfig, ZooKeeperApi};
use super::session::{End, Session};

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
    /// Whether protected mode requires a client with the identities `ids` to log in.
    fn distrusts(&self, ids: &[Id], is_auth_enabled: bool) -> bool {
        self.is_protected.unwrap_or(is_auth_enabled) && !ids.iter().any(is_trusted)
    }

    /// The rights of a client with the identities `ids`, whose users have the rights `of_users`.
    pub(super) fn rights(&self, ids: &[Id], of_users: Rights, is_auth_enabled: bool) -> Rights {
        let has_one_of = |schemes: &[&str]| ids.iter().any(|id| schemes.contains(&&*id.scheme));
        if !self.settings.required_schemes().is_none_or(has_one_of) {
            return Rights::None;
        }
        if self.distrusts(ids, is_auth_enabled) { of_users } else { Rights::All }
    }

    /// Whether protected mode will refuse a new client with the identities `ids`, no matter which credentials the
    /// client sends later.
    pub(super) fn never_admits(&self, ids: &[Id], is_auth_enabled: bool) -> bool {
        let has_logins = is_auth_enabled
            || self.settings.login_config.is_some()
            || self.settings.super_digest.is_some();
        !has_logins && self.distrusts(ids, is_auth_enabled)
    }
}

impl ZooKeeperApi {
    /// Whether the monitoring commands that list paths are refused to unknown clients.
    pub(super) fn hides_paths(&self) -> bool {
        self.member.access.is_auth_enabled()
            || self.config.is_protected == Some(true)
            || self.config.settings.required_schemes().is_some()
    }
}

impl Session {
    /// Whether the client has to authenticate before it may send `request`.
    pub(super) fn needs_login(&self, request: &Request<'_>) -> bool {
        !matches!(request, Request::Auth { .. } | Request::Sasl { .. })
            && self.login.rights == Rights::None
    }

    /// Renews the client's rights if its identities, or users and roles, have changed. Fails if it has lost all rights.
    /// Its session continues, so a client with valid credentials reconnects, sends them again, and loses nothing.
    pub(super) async fn renew_rights(&mut self, connection: &mut Connection) -> Result<(), End> {
        let version = self.api.member.access.permissions_version();
        if self.login.version == Some(version) {
            return Ok(());
        }
        let mut of_users = Rights::None;
        if !self.login.users.is_empty() {
            let state = self.read_state(connection).await?;
            let all = self.login.users.iter().map(|user| Rights::of(user, &state));
            of_users = all.fold(of_users, Rights::max);
        }
        let rights = self.api.config.rights(&self.caller.ids, of_users, version != 0);
        if rights == Rights::None && self.login.rights != Rights::None {
            return Err(End::Closed("users or roles have changed, and the client has to log in"));
        }
        self.login.rights = rights;
        self.login.version = Some(version);
        Ok(())
    }

    /// Logs the client in if it needs a login, and the credentials `auth` of the scheme `digest` are those of a user of
    /// the cluster. Other credentials are no error, because a client may send several for ACLs, in any order.
    ///
    /// Fails if the password cannot be checked now. The client then reconnects, and sends it again.
    pub(super) async fn log_in(
        &mut self,
        connection: &mut Connection,
        auth: &[u8],
    ) -> Result<(), End> {
        let access = &self.api.member.access;
        if !access.is_auth_enabled() || !self.api.config.distrusts(&self.caller.ids, true) {
            return Ok(());
        }
        let credentials = str::from_utf8(auth).ok().and_then(|text| text.split_once(':'));
        let Some((name, password)) = credentials else { return Ok(()) };
        // Boxed to keep the future of every connection small.
        let checked = Box::pin(access.log_in(&self.client, name, password));
        let user = match self.until(connection, checked).await? {
            Ok(user) => user,
            Err(Error::Request(_)) => return Ok(()),
            Err(error) => return Err(error.into()),
        };
        self.login
            .users
            .retain(|known| !matches!(known, Caller::User { name: known, .. } if **known == *name));
        self.login.users.push(user);
        self.login.version = None;
        Ok(())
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
        if self.login.rights < Rights::All {
            return Err(Code::NoAuth);
        }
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
        self.login.version = None;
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
        let users = quorate_etcd_files::text::read_file(file).map_err(|error| error.to_string());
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
            is_protected: Some(true),
            trusts_certificates: true,
            ports: [2181, -1],
            data_dir: Default::default(),
            started_ms: 0,
        };
        let remote = |scheme, id| [Id::new("ip", "192.0.2.1"), Id::new(scheme, id)];
        for (scheme, id) in [("ip", "::1"), ("sasl", "ann"), ("x509", "CN=ann"), ("super", "")] {
            assert_eq!(
                config.rights(&remote(scheme, id), Rights::None, true),
                Rights::All,
                "{scheme}"
            );
            assert!(!config.never_admits(&remote(scheme, id), false), "{scheme}");
        }
        let unverified = remote("digest", "ann:x");
        assert!(config.never_admits(&unverified, false) && !config.never_admits(&unverified, true));
        assert_eq!(config.rights(&unverified, Rights::Read, true), Rights::Read);
        config.settings.login_config = Some("jaas.conf".into());
        assert!(!config.never_admits(&unverified, false));
        for (is_protected, expected) in [
            (Some(true), [Rights::None, Rights::None]),
            (None, [Rights::All, Rights::None]),
            (Some(false), [Rights::All, Rights::All]),
        ] {
            config.is_protected = is_protected;
            let rights =
                |is_auth_enabled| config.rights(&unverified, Rights::None, is_auth_enabled);
            assert_eq!([false, true].map(rights), expected, "{is_protected:?}");
        }
    }
}
