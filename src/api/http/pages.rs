//! Routes a request to its page, and serves `/health`.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use http::header::AUTHORIZATION;
use http::{HeaderValue, Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use quorate_grpc::{Body, CommonName};
use quorate_member::{Client, Error};
use quorate_proto::etcdserverpb::AlarmType;
use quorate_raft::Problem;
use quorate_state::RequestError;
use serde::Serialize;

use super::{
    Pages, Port, TEXT, error, gauges, not_allowed, not_found, probes, vars, version, with,
};

/// The reason that `/health` reports for a member without a leader, as in etcd.
const NO_LEADER: &str = "RAFT NO LEADER";

/// The reason that `/health` reports for a member that has stopped applying committed entries.
const STALLED: &str = "APPLY STALLED";

/// Why the other pages fail until the member has started.
const STARTING: &str = "the member is starting";

/// Whether there is a page at `path`.
pub(crate) fn serves(path: &str) -> bool {
    matches!(path, "/health" | "/version" | "/metrics" | "/debug/vars")
        || probes::checks_for(path).is_some()
}

impl Pages {
    /// Handles a request that is neither gRPC nor for the gateway.
    pub(crate) async fn handle(&self, port: Port, request: &Request<Incoming>) -> Response<Body> {
        let is_get = request.method() == Method::GET;
        match request.uri().path() {
            // As in etcd: any method.
            "/metrics" => {
                let names_users = has_parameter(request, "users") && self.is_root(request).await;
                let text = gauges::render(&self.member, &self.metrics, names_users);
                with(StatusCode::OK, "text/plain; version=0.0.4; charset=utf-8", text)
            }
            "/health" if is_get => self.health(request).await,
            "/version" if port == Port::Metrics => not_found(),
            "/version" if is_get => with(StatusCode::OK, "application/json", version()),
            "/debug/vars" if port == Port::Metrics => not_found(),
            "/debug/vars" if is_get => {
                let text = vars::text(&self.member);
                with(StatusCode::OK, "application/json; charset=utf-8", text)
            }
            "/health" | "/version" | "/debug/vars" => not_allowed(),
            path => match probes::checks_for(path) {
                Some(checks) if is_get => probes::handle(Ok(self), request, checks).await,
                Some(_) => not_allowed(),
                None => not_found(),
            },
        }
    }

    /// Whether the token or the certificate of `request` is that of a user with the role `root`, or none is needed.
    async fn is_root(&self, request: &Request<Incoming>) -> bool {
        let client = Client::new(Arc::clone(&self.worker));
        let token = request.headers().get(AUTHORIZATION).map(HeaderValue::as_bytes);
        let name = request.extensions().get().map(|CommonName(name)| name);
        let access = &self.member.access;
        let Ok(caller) = access.caller(&client, token, name).await else { return false };
        access.is_root(&client.with_caller(caller)).await
    }

    /// Serves `/health`. A member is healthy if it has a leader, has joined, has not stalled, is no copy, and can
    /// serve a linearizable read. As in etcd:
    /// - `?serializable=true` skips these checks.
    /// - `?exclude=NOSPACE` ignores the NOSPACE alarm and a full disk.
    /// - The response is JSON, but is served as plain text.
    async fn health(&self, request: &Request<Incoming>) -> Response<Body> {
        let has = |parameter: &str| has_parameter(request, parameter);
        let alarm = self.member.reads.alarms().into_iter().find_map(|alarm| {
            let name = AlarmType::try_from(alarm.alarm).map_or("UNKNOWN", |it| it.as_str_name());
            (!has(&format!("exclude={name}"))).then(|| format!("ALARM {name}"))
        });
        let health = self.member.node().health.status();
        let failed = if alarm.is_some() {
            alarm
        } else if health.has(Problem::Diverged) {
            Some("DATA DIVERGED".to_owned())
        } else if health.has(Problem::Damaged) {
            Some("DATA DAMAGED".to_owned())
        } else if health.has(Problem::DiskFull) && !has("exclude=NOSPACE") {
            // etcd has no such reason, because it exits when its disk is full.
            Some("DISK FULL".to_owned())
        } else if has("serializable=true") {
            None
        } else if self.member.reads.is_copy() {
            Some("COPY".to_owned())
        } else if !self.member.node().has_leader() {
            Some(NO_LEADER.to_owned())
        } else if health.has(Problem::CutOff) {
            Some("CUT OFF".to_owned())
        } else if health.has(Problem::Stalled) {
            Some(STALLED.to_owned())
        } else if health.has(Problem::Joining) {
            Some("JOINING".to_owned())
        } else if self.member.history_usage().is_full() && !has("exclude=NOSPACE") {
            Some(format!("HISTORY FULL: {}", RequestError::HistoryFull))
        } else {
            let read = self.member.reads.barrier(&self.worker).await;
            read.err().map(|error: Error| format!("RANGE ERROR:{error}"))
        };
        self.metrics.health_checks[usize::from(failed.is_some())].fetch_add(1, Relaxed);
        health_page(failed.as_deref())
    }
}

/// Serves the pages at `--listen-metrics-urls` while the member starts. `/livez` succeeds, and the other health pages
/// report that there is no leader. etcd does the same while it waits for its cluster. They add what the member
/// `waits_for`, if that is known.
pub(crate) async fn starting(
    request: &Request<Incoming>,
    waits_for: Option<&str>,
) -> Response<Body> {
    let is_get = request.method() == Method::GET;
    let reason = &waits_for.map_or(STARTING.to_owned(), |it| format!("{STARTING}: {it}"));
    match request.uri().path() {
        "/metrics" => error(StatusCode::SERVICE_UNAVAILABLE, reason),
        "/health" if is_get => {
            let needs_leader = !has_parameter(request, "serializable=true");
            let failure = waits_for.map_or(NO_LEADER.to_owned(), |it| format!("{NO_LEADER}: {it}"));
            health_page(needs_leader.then_some(&failure))
        }
        "/health" => not_allowed(),
        path => match probes::checks_for(path) {
            Some(checks) if is_get => probes::handle(Err(reason), request, checks).await,
            Some(_) => not_allowed(),
            None => not_found(),
        },
    }
}

/// Like [`starting`], at the client ports of a member that waits for `reason`. Their other paths exist, but cannot be
/// served yet.
pub(crate) async fn while_waiting(request: &Request<Incoming>, reason: &str) -> Response<Body> {
    let response = starting(request, Some(reason)).await;
    match response.status() {
        StatusCode::NOT_FOUND => error(StatusCode::SERVICE_UNAVAILABLE, reason),
        _ => response,
    }
}

fn has_parameter(request: &Request<Incoming>, parameter: &str) -> bool {
    request.uri().query().unwrap_or_default().split('&').any(|pair| pair == parameter)
}

/// The response of `/health`; `failed` is the reason if the member is not healthy.
fn health_page(failed: Option<&str>) -> Response<Body> {
    let health = if failed.is_none() { "true" } else { "false" };
    let health = Health { health, reason: failed.unwrap_or_default() };
    let text = serde_json::to_string(&health).expect("two strings are JSON");
    match failed {
        None => with(StatusCode::OK, TEXT, text),
        Some(_) => error(StatusCode::SERVICE_UNAVAILABLE, &text),
    }
}

#[derive(Serialize)]
struct Health<'a> {
    health: &'a str,
    reason: &'a str,
}
