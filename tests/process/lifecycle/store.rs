//! The test's own reads and writes, as blocking calls.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_client::raw::Repeat;
use quorate_client::raw::proto::etcdserverpb::auth_client::AuthClient;
use quorate_client::raw::proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_client::raw::proto::etcdserverpb::{AuthUserChangePasswordRequest, StatusRequest};
use quorate_client::{Client, Error, KeyValue, Op, Tls};
use tokio::runtime::{self, Runtime};

/// The prefix of the settings, as in the examples.
pub(super) const PREFIX: &str = "/app/";

/// The keys below [`PREFIX`], without it.
pub(super) type Settings = BTreeMap<String, String>;

/// A client whose calls fail soon, so that the caller can supervise the services before it tries again.
pub(super) struct Store {
    client: Client,
    runtime: Runtime,
}

impl Store {
    pub(super) fn new(endpoints: &str, tls: Tls) -> Store {
        let builder = Client::builder([endpoints]).tls(tls).timeout(Duration::from_secs(5));
        let runtime = runtime::Builder::new_current_thread().enable_all().build().unwrap();
        Store { client: builder.build().unwrap(), runtime }
    }

    pub(super) fn call<T>(
        &self,
        call: impl AsyncFnOnce(&Client) -> Result<T, Error>,
    ) -> Result<T, String> {
        let result = self.runtime.block_on(call(&self.client));
        result.map_err(|error| format!("the test's own request has failed: {error}"))
    }

    /// The keys below `prefix`, oldest first.
    pub(super) fn list(&self, prefix: &str) -> Result<Vec<KeyValue>, String> {
        let mut kvs = self.call(async |client| client.get_prefix(prefix).await)?.kvs;
        kvs.sort_by_key(|kv| kv.create_revision);
        Ok(kvs)
    }

    /// Whether the member that responds leads the cluster.
    pub(super) fn is_leader(&self) -> Result<bool, String> {
        let status = self.call(async |client| {
            let call =
                client.call(Repeat::Safe, &StatusRequest {}, |session, request| async move {
                    MaintenanceClient::new(session.channel).status(request).await
                });
            call.await
        })?;
        Ok(status.header.is_some_and(|header| header.member_id == status.leader))
    }

    pub(super) fn set_password(&self, user: &str, password: &str) -> Result<(), String> {
        let (name, password) = (user.into(), password.into());
        let request = AuthUserChangePasswordRequest { name, password, ..Default::default() };
        self.call(async |client| {
            let call = client.call(Repeat::Safe, &request, |session, request| async move {
                AuthClient::new(session.channel).user_change_password(request).await
            });
            call.await.map(drop)
        })
    }

    pub(super) fn settings(&self) -> Result<Settings, String> {
        let entry = |kv: &KeyValue| {
            (kv.key_str().unwrap()[PREFIX.len()..].to_owned(), kv.value_str().unwrap().to_owned())
        };
        Ok(self.list(PREFIX)?.iter().map(entry).collect())
    }

    /// Changes two settings to `version`, creates one, and deletes an older one. So a follower that misses a change
    /// still differs after the next.
    pub(super) fn change_settings(&self, version: u64) -> Result<(), String> {
        let put = |name: &str| Op::put(format!("{PREFIX}{name}"), version.to_string());
        self.call(async |client| {
            let txn = client.txn().then(put("color")).then(put("workers"));
            let txn = txn.then(put(&format!("flag{}", version % 10)));
            txn.then(Op::delete(format!("{PREFIX}flag{}", (version + 5) % 10)))
                .commit()
                .await
                .map(drop)
        })
    }
}
