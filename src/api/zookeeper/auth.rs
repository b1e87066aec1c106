//! The identities of a client, to which access control lists refer.

use quorate_zookeeper::{Code, Id, Write};

use super::jaas;
use super::sasl::{Exchange, Step};
use super::session::Session;

/// The maximum total size of a client's identities. They are part of each of its write commands.
const IDS_BYTES_MAX: usize = 16 * 1024;

impl Session {
    /// Adds an identity. A failure ends the connection, as in ZooKeeper.
    pub(super) fn authenticate(&mut self, scheme: &str, auth: &[u8]) -> Result<(), Code> {
        match scheme {
            "digest" => {
                let id = Id::from_credentials(auth).ok_or(Code::AuthFailed)?;
                if self.api.config.settings.super_digest.as_ref() == Some(&id.id) {
                    self.add_id(Id::new("super", ""))?;
                }
                self.add_id(id)
            }
            // Every client has the identities of its address and certificate from the start.
            "ip" => Ok(()),
            "x509" if self.caller.ids.iter().any(|id| id.scheme == "x509") => Ok(()),
            _ => Err(Code::AuthFailed),
        }
    }

    /// Whether the client may send this write at all; ACLs are checked later. One request can use up all sequence
    /// numbers of a znode, so if `super` has a password, only `super` may raise them.
    pub(super) fn may_send(&self, write: &Write<'_>) -> bool {
        !matches!(write, Write::RaiseCounters { .. })
            || self.api.config.settings.super_digest.is_none()
            || self.caller.ids.iter().any(|id| id.scheme == "super")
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

    /// Takes the next step of a SASL exchange, and returns the answer. Fails if no users are configured. In that case
    /// ZooKeeper sends a null token without an error, which makes kazoo repeat its request forever.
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
        // Read each time, so that changed passwords take effect at once.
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
