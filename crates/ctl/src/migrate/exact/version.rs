//! The release of etcd that the source's oldest member runs.
//!
//! During an upgrade, the member that responds may be newer than the others. It then writes entries to the log on which
//! they crash, and its own version says nothing about their fence.

use futures_util::future::select_ok;
use quorate_client::raw::Dialer;
use serde_json::Value;
use tokio::time::timeout;

use super::cluster::Cluster;
use crate::client::metrics::{TIMEOUT, read_page};

/// A major and a minor version.
pub(super) type Version = (u32, u32);

/// The version that etcd gives a new cluster until the leader has heard from all members.
const PROVISIONAL: Version = (3, 0);

/// Parses a version such as `3.5.21`.
pub(super) fn parse(text: &str) -> Option<Version> {
    let mut numbers = text.split('.').map_while(|number| number.parse().ok());
    numbers.next().zip(numbers.next())
}

/// The cluster version, which is that of the oldest member. `None` if no endpoint reports one, as behind a proxy that
/// only forwards gRPC.
///
/// The first response suffices, because the version is replicated. So a silent member causes no delay.
pub(super) async fn of_cluster(source: &Cluster) -> Option<Version> {
    let read = async |dialer: &Dialer| {
        let page = read_page(dialer, "/version").await.ok();
        page.as_deref().and_then(in_page).ok_or(())
    };
    let reads = source.client.dialers().map(|dialer| Box::pin(read(dialer)));
    let (version, _) = timeout(TIMEOUT, select_ok(reads)).await.ok()?.ok()?;
    Some(version)
}

fn in_page(page: &str) -> Option<Version> {
    let page: Value = serde_json::from_str(page).ok()?;
    let cluster = parse(page["etcdcluster"].as_str()?).filter(|it| *it != PROVISIONAL)?;
    // A member that was downgraded can be older than its cluster.
    Some(cluster.min(parse(page["etcdserver"].as_str()?)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_gives_the_older_version_once_it_is_decided() {
        for (server, cluster, expected) in [
            ("3.5.21", "3.4.0", Some((3, 4))),
            ("3.4.33", "3.5.0", Some((3, 4))),
            ("3.10.0-rc.1", "3.9.0", Some((3, 9))),
            ("3.5.21", "3.0.0", None),
            ("3.5.21", "not_decided", None),
        ] {
            let page = format!(r#"{{"etcdserver":"{server}","etcdcluster":"{cluster}"}}"#);
            assert_eq!(in_page(&page), expected, "{page}");
        }
        assert_eq!(in_page("<html>"), None);
    }
}
