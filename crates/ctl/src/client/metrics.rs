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

/// Problems of a member's health, in the server's words.
pub(crate) const SLOW_DISK: &str = "the member's disk is much slower than that of another member";
pub(crate) const STALLED: &str = "the member does not apply committed entries";
pub(crate) const CUT_OFF: &str = "the member cannot reach the leader or a majority";
pub(crate) const HISTORY_FULL: &str = "etcd's history has filled its share of the memory; compact it, and shorten \
                                       or remove --auto-compaction-retention";
pub(crate) const DIVERGED: &str = "the member's data differs from that of the majority";
const DAMAGED: &str = "the member's data is damaged";

/// The errors of a status that concern only the member that reports them, and do not name it.
pub(crate) const FAULTS: [&str; 4] = [DAMAGED, STALLED, CUT_OFF, DIVERGED];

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

    /// If the member's disk is full, the error that its status would report.
    pub(crate) fn full_disk(&self) -> Option<String> {
        let name = self.name();
        let is_full = self.is_set("quorate_disk_full");
        is_full.then(|| format!("the disk of {name} is full: free some space on it"))
    }

    /// Those of [`FAULTS`] that the member has.
    fn faults(&self) -> impl Iterator<Item = String> {
        let gauges = [
            (r#"quorate_health_problem{reason="damaged"}"#, DAMAGED),
            (r#"quorate_health_problem{reason="stalled"}"#, STALLED),
            (r#"quorate_health_problem{reason="cut_off"}"#, CUT_OFF),
            (r#"quorate_health_problem{reason="diverged"}"#, DIVERGED),
        ];
        gauges.into_iter().filter(|(name, _)| self.is_set(name)).map(|(_, text)| text.to_owned())
    }

    /// The problems of the member's health, except for a missing leader, a full disk and alarms.
    pub(crate) fn problems(&self) -> Vec<String> {
        let present = self.samples("quorate_health_problem").filter(|(_, value)| *value > 0.0);
        let others = present.filter_map(|(labels, _)| match label_in(labels, "reason")?.as_str() {
            "no_leader" | "disk_full" | "corrupt" | "damaged" | "stalled" | "cut_off"
            | "diverged" => None,
            "history_full" => Some(HISTORY_FULL.to_owned()),
            "slow_disk" => Some(SLOW_DISK.to_owned()),
            "joining" => Some("the member's vote does not count yet".to_owned()),
            "log_hangs" => Some("the disk does not write the log".to_owned()),
            unknown => Some(format!("the member reports the problem {unknown:?}")),
        });
        self.faults().chain(others).collect()
    }

    /// If the data of any members differs, the error that their status reports. Every member's page shows that.
    pub(crate) fn disagreement(&self) -> Option<String> {
        const INDEX: &str = "quorate_disagreement_last_equal_index";
        // The other metrics outlast the disagreement.
        if !self.is_set("quorate_members_differing") {
            return None;
        }
        let members = self.label(INDEX, "members")?;
        let index = self.sum(INDEX).filter(|index| *index > 0.0);
        let index =
            index.map(|index| format!(" (last equal at index {index})")).unwrap_or_default();
        Some(if self.is_set("quorate_disagreement_has_majority") {
            format!("the data of {members} differs from the majority's{index}")
        } else {
            format!("the data of {members} differs{index}, and no majority agrees")
        })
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
        let errors = errors.chain(self.faults()).chain(self.full_disk());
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

/// Whether this error of a status reports a full disk.
pub(crate) fn is_full_disk(error: &str) -> bool {
    error.starts_with("the disk of ")
}

/// Whether this error of a status is a [`MetricsPage::disagreement`].
pub(crate) fn is_disagreement(error: &str) -> bool {
    error.starts_with("the data of ")
}

/// Whether the member has diverged and is taken out, so that it serves little more than its status.
pub(crate) fn is_taken_out(status: &StatusResponse) -> bool {
    // The member puts its name before the problem, and the remedy after it.
    status.errors.iter().any(|error| error.contains(DIVERGED))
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
etcd_network_known_peers{Local=\"1f\",Remote=\"1f\"} 1
etcd_network_known_peers{Local=\"1f\",Remote=\"2\"} 1
etcd_network_known_peers{Local=\"1f\",Remote=\"3\"} 1
etcd_debugging_mvcc_current_revision 7
quorate_alarms{alarm=\"NOSPACE\"} 0
quorate_alarms{alarm=\"CORRUPT\"} 1
quorate_disk_full 1
quorate_disk_full_of_others 5
quorate_member_info{release=\"0.9.0\",name=\"m1\",data_dir=\"/a\"} 1
";
        let page = MetricsPage(page.to_owned());
        assert_eq!(page.members(), Some(3));
        let status = page.status();
        let header = status.header.unwrap();
        assert_eq!((header.member_id, header.revision, status.leader), (0x1f, 7, 0));
        let full = "the disk of m1 is full: free some space on it";
        assert_eq!(status.errors, [NO_LEADER, full, "alarm:CORRUPT"]);
    }

    #[test]
    fn disagreement_is_described_only_while_it_lasts() {
        let describe = |count: u8, members: &str, has_majority: u8, index: u64| {
            let page = format!(
                "quorate_members_differing {count}\n\
                 quorate_disagreement_last_equal_index{{members=\"{members}\"}} {index}\n\
                 quorate_disagreement_has_majority{{members=\"{members}\"}} {has_majority}\n"
            );
            MetricsPage(page).disagreement()
        };
        let one = describe(1, "m3", 1, 12_345_678).unwrap();
        assert_eq!(
            one,
            "the data of m3 differs from the majority's (last equal at index 12345678)"
        );
        assert!(is_disagreement(&one));
        let two = describe(2, "m1, m2", 0, 0).unwrap();
        assert_eq!(two, "the data of m1, m2 differs, and no majority agrees");
        assert_eq!(describe(0, "m3", 1, 7), None);
    }

    #[test]
    fn member_that_is_taken_out_is_recognized_without_a_login() {
        let page = MetricsPage("quorate_health_problem{reason=\"diverged\"} 1\n".to_owned());
        assert_eq!(page.problems(), [DIVERGED]);
        assert!(is_taken_out(&page.status()));
    }
}
