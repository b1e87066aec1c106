//! Parses the `/metrics` page of a member. The page needs no login, so it is available even when passwords cannot be
//! checked because there is no majority.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use http::{Request, Response, StatusCode, header};
use quorate_client::ClusterId;
use quorate_client::raw::Dialer;
use quorate_proto::etcdserverpb::{ResponseHeader, StatusResponse};
use tokio::time::timeout;

use crate::error::NO_LEADER;

/// The metric whose labels describe a member of Quorate.
pub(crate) const INFO: &str = "quorate_member_info";

/// The timeout for reading a member's page. Slower members are left out. One that has restarted without a majority
/// delays each connection by 300 ms.
pub(crate) const TIMEOUT: Duration = Duration::from_millis(800);

/// The text of a page: lines of `name{labels} value`, with one line for each set of labels.
pub(crate) struct MetricsPage(pub(crate) String);

impl MetricsPage {
    /// The sum of all samples of the metric `name`; `None` if the page lacks the metric.
    pub(crate) fn sum(&self, name: &str) -> Option<f64> {
        let values = self.0.lines().filter_map(|line| {
            let rest = line.strip_prefix(name)?;
            let is_whole = rest.starts_with(['{', ' ']);
            is_whole.then(|| rest.rsplit(' ').next()?.parse::<f64>().ok()).flatten()
        });
        values.fold(None, |sum: Option<f64>, value| Some(sum.unwrap_or_default() + value))
    }

    /// The value of a label on the first line of `name`.
    pub(crate) fn label(&self, name: &str, label: &str) -> Option<String> {
        label_in(self.samples(name).next()?.0, label)
    }

    /// The labels and the value of each line of `name` that has labels.
    pub(crate) fn samples<'p>(&'p self, name: &'p str) -> impl Iterator<Item = (&'p str, f64)> {
        self.0.lines().filter_map(move |line| {
            let (labels, value) = line.strip_prefix(name)?.strip_prefix('{')?.rsplit_once("} ")?;
            Some((labels, value.parse().ok()?))
        })
    }

    /// Whether the gauge `name` is above zero.
    pub(crate) fn is_set(&self, name: &str) -> bool {
        self.sum(name).unwrap_or_default() > 0.0
    }

    fn id(&self) -> u64 {
        let id = self.label("etcd_server_id", "server_id").unwrap_or_default();
        u64::from_str_radix(&id, 16).unwrap_or_default()
    }

    /// The member's cluster; `None` with etcd.
    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        let number =
            |label| u64::from_str_radix(&self.label("quorate_cluster_info", label)?, 16).ok();
        Some(ClusterId { id: number("cluster_id")?, incarnation: number("incarnation") })
    }

    /// The member's name. For an etcd member, returns the member's ID instead.
    pub(crate) fn name(&self) -> String {
        self.label(INFO, "name").unwrap_or_else(|| format!("{:x}", self.id()))
    }

    /// The number of members in the cluster, including learners.
    pub(crate) fn members(&self) -> Option<usize> {
        self.sum("etcd_network_known_peers").map(|count| count as usize)
    }

    /// The member's status, reconstructed from the page. The status lacks the term. If the member
    /// is a follower, it also lacks the leader's id.
    pub(crate) fn status(&self) -> StatusResponse {
        let number = |name| self.sum(name).unwrap_or_default();
        let no_leader = !self.is_set("etcd_server_has_leader");
        let alarms = ["NOSPACE", "CORRUPT"].into_iter().filter(|alarm| {
            let name = format!("quorate_alarms{{alarm=\"{alarm}\"}}");
            self.is_set(&name)
        });
        let errors = no_leader.then(|| NO_LEADER.to_owned()).into_iter();
        let errors = errors.chain(alarms.map(|alarm| format!("alarm:{alarm}")));
        let is_leader = self.is_set("etcd_server_is_leader");
        StatusResponse {
            header: Some(ResponseHeader {
                cluster_id: self.cluster().map_or(0, |cluster| cluster.id),
                member_id: self.id(),
                revision: number("etcd_debugging_mvcc_current_revision") as i64,
                ..ResponseHeader::default()
            }),
            version: self.label("etcd_server_version", "server_version").unwrap_or_default(),
            db_size: number("etcd_mvcc_db_total_size_in_bytes") as i64,
            db_size_in_use: number("etcd_mvcc_db_total_size_in_use_in_bytes") as i64,
            db_size_quota: number("etcd_server_quota_backend_bytes") as i64,
            leader: if is_leader { self.id() } else { 0 },
            raft_index: number("etcd_server_proposals_committed_total") as u64,
            raft_applied_index: number("etcd_server_proposals_applied_total") as u64,
            errors: errors.collect(),
            is_learner: self.is_set("etcd_server_is_learner"),
            ..StatusResponse::default()
        }
    }
}

/// The value of `label` in the `labels` of a line.
pub(crate) fn label_in(labels: &str, label: &str) -> Option<String> {
    let (_, value) = labels.split_once(&format!("{label}=\""))?;
    let mut text = String::new();
    let mut chars = value.chars();
    loop {
        match chars.next()? {
            '"' => return Some(text),
            '\\' => text.push(chars.next()?),
            c => text.push(c),
        }
    }
}

/// Reads a page such as `/metrics`. The caller sets the deadline.
pub(crate) async fn read_page(dialer: &Dialer, path: &str) -> io::Result<String> {
    read_page_as(dialer, path, None).await
}

/// Like [`read_page`], as the user of `token`.
pub(crate) async fn read_page_as(
    dialer: &Dialer,
    path: &str,
    token: Option<&str>,
) -> io::Result<String> {
    let page = get_as(dialer, path, token).await?;
    match page.status() {
        StatusCode::OK => String::from_utf8(page.into_body().into()).map_err(io::Error::other),
        status => Err(io::Error::other(format!("{path} returned {status}"))),
    }
}

/// Like [`read_page`], but accepts any status.
pub(crate) async fn get(dialer: &Dialer, path: &str) -> io::Result<Response<Bytes>> {
    get_as(dialer, path, None).await
}

async fn get_as(dialer: &Dialer, path: &str, token: Option<&str>) -> io::Result<Response<Bytes>> {
    let socket = dialer.connect(Some(b"http/1.1")).await?;
    let mut request = Request::get(path);
    if let Some(token) = token {
        request = request.header(header::AUTHORIZATION, token);
    }
    quorate_http1::send(socket, &dialer.address().authority(), request, Bytes::new()).await
}

/// Reads the pages of several members, omitting pages that do not arrive in time.
pub(crate) async fn read_all(members: impl Iterator<Item = Dialer>) -> Vec<MetricsPage> {
    let read = async |dialer: Dialer| timeout(TIMEOUT, read_page(&dialer, "/metrics")).await;
    join_all(members.map(read)).await.into_iter().flatten().flatten().map(MetricsPage).collect()
}

/// Whether `status` was reconstructed from `/metrics`. Such a status is recognized by its missing Raft term. If this
/// returns true, calls that need a login would fail.
pub(crate) fn is_without_login(status: &StatusResponse) -> bool {
    status.raft_term == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_is_that_of_the_page() {
        let page = "\
# TYPE etcd_server_has_leader gauge
etcd_server_has_leader 0
etcd_server_id{server_id=\"1f\"} 1
etcd_debugging_mvcc_current_revision 7
quorate_alarms{alarm=\"NOSPACE\"} 0
quorate_alarms{alarm=\"CORRUPT\"} 1
quorate_member_info{release=\"0.9.0\",name=\"m1\",data_dir=\"/a\"} 1
";
        let page = MetricsPage(page.to_owned());
        let status = page.status();
        let header = status.header.unwrap();
        assert_eq!((header.member_id, header.revision, status.leader), (0x1f, 7, 0));
        assert_eq!(status.errors, [NO_LEADER, "alarm:CORRUPT"]);
    }
}
