//! Shared helpers for the tests of the client.

use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_client::raw::Repeat;
use quorate_client::raw::proto::etcdserverpb::CompactionRequest;
use quorate_client::raw::proto::etcdserverpb::kv_client::KvClient;
use quorate_client::{Builder, Client};
use support::cluster::Cluster;
use support::server::program_under_test;
use support::skip::oracle;

/// How long a test waits for something that must happen.
const PATIENCE: Duration = Duration::from_secs(60);

/// Quorate, and etcd if it is available.
pub(crate) fn programs() -> impl Iterator<Item = PathBuf> {
    let all = [program_under_test()].into_iter().chain(oracle("ETCD_SERVER").map(PathBuf::from));
    all.inspect(|program| eprintln!("against {}", program.display()))
}

/// Whether one of the [`programs`] supports request ids.
pub(super) fn has_request_ids(program: &Path) -> bool {
    program == program_under_test()
}

/// Configures a client that probes a silent member early, and that does not time out on a busy machine.
pub(super) fn builder(endpoints: impl IntoIterator<Item = impl AsRef<str>>) -> Builder {
    Client::builder(endpoints).timeout(PATIENCE).probe_timeout(Duration::from_millis(200))
}

pub(crate) async fn connect(endpoints: impl IntoIterator<Item = impl AsRef<str>>) -> Client {
    builder(endpoints).connect().await.unwrap()
}

/// Fails the test if `future` does not complete.
pub(super) async fn soon<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(PATIENCE, Box::pin(future)).await.expect("it happens in time")
}

/// Creates a key exactly once, even if the leader changes meanwhile, and returns its revision.
pub(super) async fn create(client: &Client, key: &str) -> i64 {
    while let Err(error) = client.compare_and_swap(key, 0, "").await {
        assert!(error.is_outcome_unknown(), "{error}");
    }
    client.get(key).await.unwrap().unwrap().create_revision
}

pub(super) async fn compact(client: &Client, revision: i64) {
    let request = CompactionRequest { revision, physical: true };
    let call = client.call(Repeat::Never, &request, |session, request| async move {
        KvClient::new(session.channel).compact(request).await
    });
    call.await.unwrap();
}

/// Returns the member that `client` uses, after making sure that this member is a follower. A failure of that member
/// then causes no election.
pub(super) async fn follower_in_use(client: &Client, cluster: &Cluster) -> usize {
    let used = client.session(None).await.unwrap().endpoint;
    if cluster.leader().await == used {
        cluster.make_leader((used + 1) % cluster.members.len()).await;
    }
    used
}
