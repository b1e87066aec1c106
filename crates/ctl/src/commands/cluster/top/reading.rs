//! The state of one member at one moment.

use std::time::{Duration, Instant};

use futures_util::future::join;
use quorate_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_proto::etcdserverpb::{RangeRequest, StatusRequest, StatusResponse};
use quorate_proto::quorate::operate::NoticesResponse;

use super::apis;
use super::writers::{Totals, Writer};
use crate::client::metrics::{self, INFO, MetricsPage};
use crate::client::range::range;
use crate::client::{Client, Repeat, notices, now};
use crate::error::Error;

/// The result of reading a member.
pub(super) struct Reading {
    /// When it was read.
    at: Instant,
    /// What the member reported, or why it did not respond.
    pub(super) answer: Result<Answer, String>,
    /// `None` if the member did not respond, or is an etcd. A waiting member has notices, but no status.
    pub(super) notices: Option<NoticesResponse>,
}

/// What a member reported.
pub(super) struct Answer {
    pub(super) status: StatusResponse,
    /// How long a linearizable read took; `None` if it failed, for example without a majority.
    pub(super) latency: Option<Duration>,
    /// Values of its metrics page, if there is one.
    pub(super) metrics: Metrics,
}

impl Answer {
    /// The store's revision on this member.
    pub(super) fn revision(&self) -> i64 {
        self.status.header.map_or(0, |header| header.revision)
    }
}

/// Values from a metrics page. A field is `None` if the page lacks that metric.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Metrics {
    /// Requests to all APIs since the member started.
    pub(super) calls: Option<f64>,
    /// The APIs that the member serves; `None` for an etcd member.
    pub(super) apis: Option<Vec<&'static str>>,
    pub(super) is_replica: bool,
    pub(super) watchers: Option<u64>,
    pub(super) memory_bytes: Option<u64>,
    pub(super) memory_limit_bytes: Option<u64>,
    pub(super) feature_level: Option<u64>,
    /// Quorate's release; `None` for an etcd member.
    pub(super) release: Option<String>,
    pub(super) name: Option<String>,
    pub(super) data_dir: Option<String>,
    writes: Totals,
}

impl Metrics {
    fn of(page: &MetricsPage) -> Metrics {
        Metrics {
            calls: page.sum("grpc_server_handled_total").map(|calls| calls + apis::requests(page)),
            apis: page.sum(INFO).map(|_| apis::served(page)),
            is_replica: page.sum("quorate_is_replica") == Some(1.0),
            watchers: page.sum("etcd_debugging_mvcc_watcher_total").map(|count| count as u64),
            memory_bytes: page.sum("process_resident_memory_bytes").map(|bytes| bytes as u64),
            memory_limit_bytes: page.sum("quorate_memory_limit_bytes").map(|bytes| bytes as u64),
            feature_level: page.sum("quorate_feature_level").map(|level| level as u64),
            release: page.label(INFO, "release"),
            name: page.label(INFO, "name"),
            data_dir: page.label(INFO, "data_dir"),
            writes: Totals::of(page),
        }
    }
}

impl Reading {
    /// Whether the member has a notice of this kind.
    pub(super) fn has(&self, kind: &str) -> bool {
        notices::has(self.notices.as_ref(), kind)
    }

    /// The writers that were active since `last`, no matter which member they wrote through.
    pub(super) fn writers_since(&self, last: &Reading) -> Vec<Writer> {
        let (Ok(now), Ok(before)) = (&self.answer, &last.answer) else { return Vec::new() };
        let seconds = self.at.duration_since(last.at).as_secs_f64();
        // Without earlier totals, all writes since the member's start would count.
        if seconds == 0.0 || before.metrics.writes == Totals::default() {
            return Vec::new();
        }
        now.metrics.writes.writers_since(&before.metrics.writes, seconds)
    }

    /// How much a number has grown per second. `None` if the number is missing, or has decreased because the member
    /// restarted.
    pub(super) fn rate_since(
        &self,
        last: &Reading,
        number: impl Fn(&Answer) -> Option<f64>,
    ) -> Option<f64> {
        let (Ok(now), Ok(before)) = (&self.answer, &last.answer) else { return None };
        let risen = number(now)? - number(before)?;
        let seconds = self.at.duration_since(last.at).as_secs_f64();
        (risen >= 0.0 && seconds > 0.0).then(|| risen / seconds)
    }
}

/// Reads only the status. If the login fails for lack of a majority, the status is read from `/metrics` instead.
pub(super) async fn status(client: &Client) -> Result<StatusResponse, Error> {
    let call = |session: crate::client::Session, request| async move {
        MaintenanceClient::new(session.channel).status(request).await
    };
    match client.call(Repeat::Safe, &StatusRequest {}, call).await {
        Err(error) => client.status_without_login(&error).await.ok_or(error),
        status => status,
    }
}

/// Reads status, latency and metrics.
pub(super) async fn read(client: &Client) -> Reading {
    let asked = now();
    // This call also opens the connection, so the latency that is measured below excludes the time to connect.
    let status = match status(client).await {
        Ok(status) => status,
        Err(error) => {
            let reason = client.failures_since(asked).pop().map(|failure| failure.reason);
            let reason = reason.unwrap_or_else(|| error.to_string());
            let notices = client.notices_of_endpoint(false).await;
            return Reading { at: asked, answer: Err(reason), notices };
        }
    };
    let at = now();
    let is_logged_in = !metrics::is_without_login(&status);
    let notices = client.notices_of_endpoint(is_logged_in).await;
    let timed = async {
        // The read would be refused until it times out.
        if !is_logged_in || notices::has(notices.as_ref(), "diverged") {
            return None;
        }
        let at = now();
        let request = RangeRequest { key: "health".into(), count_only: true, ..Default::default() };
        match range(client, &request, false).await {
            // PermissionDenied counts as success: permissions are checked after the majority has confirmed the read.
            Ok(_) => Some(at.elapsed()),
            Err(Error::Rpc(status)) if status.code() == tonic::Code::PermissionDenied => {
                Some(at.elapsed())
            }
            Err(_) => None,
        }
    };
    let page = async {
        // Only the names of the writers need the login, so read the page without it if it fails.
        if is_logged_in && let Some(page) = client.metrics_by_user().await {
            return Some(page);
        }
        client.page("/metrics").await.ok().map(MetricsPage)
    };
    let (latency, page) = join(timed, page).await;
    let metrics = page.map(|page| Metrics::of(&page)).unwrap_or_default();
    Reading { at, answer: Ok(Answer { status, latency, metrics }), notices }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metric_is_summed_over_its_labels() {
        let page = "\
# TYPE grpc_server_handled_total counter
grpc_server_handled_total{grpc_code=\"OK\",grpc_method=\"Put\"} 5
grpc_server_handled_total{grpc_code=\"OK\",grpc_method=\"Range\"} 1.5e+01
grpc_server_handled_total_of_others 100
quorate_zookeeper_requests_total 3
quorate_is_replica 1
process_resident_memory_bytes 3.5942400e+07
quorate_memory_limit_bytes 1e+08
quorate_feature_level 8
quorate_member_info{release=\"0.9.0\",name=\"m1\",data_dir=\"/a \\\"b\\\"\"} 1
";
        let expected = Metrics {
            calls: Some(23.0),
            apis: Some(vec!["etcd", "zookeeper"]),
            is_replica: true,
            watchers: None,
            memory_bytes: Some(35_942_400),
            memory_limit_bytes: Some(100_000_000),
            feature_level: Some(8),
            release: Some("0.9.0".to_owned()),
            name: Some("m1".to_owned()),
            data_dir: Some("/a \"b\"".to_owned()),
            writes: Totals::default(),
        };
        assert_eq!(Metrics::of(&MetricsPage(page.to_owned())), expected);
        assert_eq!(Metrics::of(&MetricsPage(String::new())), Metrics::default());
    }
}
