//! The identities of a client that reads without a session, as the console does.
//!
//! **Invariant:** such a client gets no identity that a connection from its address could not get with its password,
//! and is refused if that connection would be.

use std::net::IpAddr;

use quorate_zookeeper::{Caller, Id};
use ring::digest::{SHA256, digest};

use super::jaas;
use super::rights::Rights;
use super::server::ZooKeeperApi;

impl ZooKeeperApi {
    /// The caller for a client at `address` with a user name and a password, which are used for the schemes `digest`
    /// and `sasl`. `is_reader` says whether it is also a user of the cluster who may read [`KEYS`](crate::KEYS).
    /// Returns `None` if the client lacks a login that it needs.
    pub fn caller(
        &self,
        address: IpAddr,
        login: Option<(&str, &str)>,
        is_reader: bool,
    ) -> Option<Caller> {
        let settings = &self.config.settings;
        let mut ids = vec![Id::new("ip", &address.to_string())];
        if let Some((user, password)) = login {
            let id = Id::from_credentials(format!("{user}:{password}").as_bytes())?;
            if settings.super_digest.as_ref() == Some(&id.id) {
                ids.push(Id::new("super", ""));
            }
            ids.push(id);
            if self.is_sasl_password(user, password) {
                ids.push(Id::new("sasl", user));
            }
        }
        let caller = Caller { ids, rules: settings.rules, ..Caller::default() };
        let of_user = if is_reader { Rights::Read } else { Rights::None };
        let rights = self.config.rights(&caller.ids, of_user, self.member.access.is_auth_enabled());
        (rights >= Rights::Read).then_some(caller)
    }

    fn is_sasl_password(&self, user: &str, password: &str) -> bool {
        let file = self.config.settings.login_config.as_ref();
        let text = file.and_then(|file| quorate_etcd_files::text::read_file(file).ok());
        let users = text.and_then(|text| jaas::users(&text).ok()).unwrap_or_default();
        // Compare hashes, so that timing reveals nothing about the password.
        let hash = |text: &str| digest(&SHA256, text.as_bytes());
        users.get(user).is_some_and(|known| hash(known).as_ref() == hash(password).as_ref())
    }
}
