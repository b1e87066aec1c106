//! Collects the state of this member for monitoring. `words` formats it as text, `admin` as JSON.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;

use quorate_base::config::Url;
use quorate_base::metrics::open_files;
use quorate_base::release::{QUORATE_VERSION, ZOOKEEPER};
use quorate_member::Member;
use quorate_tasks::clock;
use quorate_zookeeper::{op, words};
use rustix::process::{Resource, getrlimit};

use super::server::{ServerConfig, ZooKeeperApi};
use super::service::Registration;

/// The version in ZooKeeper's form. A constant build date is appended, because monitoring agents fail without one. The
/// date has ZooKeeper's older format, which all agents accept.
fn version() -> String {
    format!("{ZOOKEEPER}-quorate-{QUORATE_VERSION}, built on 01/01/2026 00:00 GMT")
}

/// Calls `show` with the state of the member and its client connections.
pub(super) fn with_status<T>(
    api: &ZooKeeperApi,
    show: impl FnOnce(&words::Status<'_>, &[words::Connection<'_>]) -> T,
) -> T {
    let member = &api.member;
    let metrics = &api.metrics;
    let registrations = api.service.connections();
    let connections: Vec<_> = registrations.iter().map(connection).collect();
    let totals = api.service.totals();
    let health = member.node().membership.fault_tolerance();
    let is_alone = member.node().members().len() == 1;
    let followers = health.filter(|_| !is_alone).map(|health| words::Followers {
        learners: health.members.len().saturating_sub(1) as u64,
        synced: health.members.iter().filter(|it| it.is_present).count().saturating_sub(1) as u64,
        pending_syncs: 0,
    });
    let mode = match followers {
        _ if is_alone => "standalone",
        Some(_) => "leader",
        None => "follower",
    };
    let min_ms = registrations.iter().map(|it| it.statistics.requests.lock().latency);
    let status = words::Status {
        version: &version(),
        mode,
        latency: words::Latency {
            min_ms: min_ms.filter(|it| it.count > 0).map(|it| it.min_ms).min().unwrap_or(0),
            max_ms: metrics.latency_ms_max.load(Relaxed),
            sum_ms: metrics.latency_ms.load(Relaxed),
            count: metrics.replies.load(Relaxed),
        },
        received: metrics.received.load(Relaxed),
        sent: metrics.replies.load(Relaxed) + metrics.events.load(Relaxed),
        connections: metrics.open(),
        outstanding: connections.iter().map(|it| it.queued).sum(),
        zxid: totals.last_zxid,
        tree: totals.figures,
        watches: api.service.watches() as u64,
        files: (open_files().unwrap_or(0), getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)),
        uptime_ms: clock::unix_ms().saturating_sub(api.config.started_ms),
        followers,
    };
    show(&status, &connections)
}

fn connection(it: &Registration) -> words::Connection<'_> {
    let requests = *it.statistics.requests.lock();
    words::Connection {
        address: &it.statistics.address,
        is_secure: it.statistics.is_secure,
        queued: requests.queued,
        received: requests.received,
        sent: requests.sent,
        session: it.session,
        last_operation: operation(requests.last_operation),
        established_ms: it.statistics.established_ms.cast_signed(),
        timeout_ms: it.timeout_ms,
        last_xid: requests.last_xid,
        last_zxid: requests.last_zxid,
        last_response_ms: requests.last_reply_ms.cast_signed(),
        last_latency_ms: requests.last_latency_ms,
        latency: requests.latency,
    }
}

/// ZooKeeper's abbreviation of an operation.
fn operation(number: i32) -> &'static str {
    match number {
        op::CREATE | op::CREATE2 | op::CREATE_CONTAINER | op::CREATE_TTL => "CREA",
        op::DELETE => "DELE",
        op::EXISTS => "EXIS",
        op::GET_DATA => "GETD",
        op::SET_DATA => "SETD",
        op::GET_ACL => "GETA",
        op::SET_ACL => "SETA",
        op::GET_CHILDREN | op::GET_CHILDREN2 => "GETC",
        op::SYNC => "SYNC",
        op::PING => "PING",
        op::MULTI | op::MULTI_READ => "MULT",
        op::SET_WATCHES | op::SET_WATCHES2 => "SETW",
        op::AUTH => "AUTH",
        op::SASL => "SASL",
        0 => "SESS",
        _ => "NA",
    }
}

/// What the member's connections watch.
pub(super) struct Watched {
    /// Pairs of a session and a path that it watches.
    pairs: Vec<(i64, String)>,
    /// The number of watches.
    pub(super) count: usize,
}

impl Watched {
    pub(super) fn of(api: &ZooKeeperApi) -> Watched {
        let (pairs, count) = api.service.watched();
        Watched { pairs, count }
    }

    /// Escapes control characters in the paths. A znode's path cannot contain line breaks, but a client can set a watch
    /// on any path, including one with line breaks.
    pub(super) fn escaped(mut self) -> Watched {
        for (_, path) in &mut self.pairs {
            if path.contains(char::is_control) {
                *path = path.escape_debug().to_string();
            }
        }
        self
    }

    pub(super) fn by_session(&self) -> BTreeMap<i64, BTreeSet<&str>> {
        let mut sessions = BTreeMap::new();
        for (session, path) in &self.pairs {
            sessions.entry(*session).or_insert_with(BTreeSet::new).insert(path.as_str());
        }
        sessions
    }

    pub(super) fn by_path(&self) -> BTreeMap<&str, BTreeSet<i64>> {
        let mut paths = BTreeMap::new();
        for (session, path) in &self.pairs {
            paths.entry(path.as_str()).or_insert_with(BTreeSet::new).insert(*session);
        }
        paths
    }
}

/// A member, described as a server of a ZooKeeper ensemble.
pub(super) struct Server {
    /// The member's id.
    pub(super) id: u64,
    /// Its number among all members, from 1.
    pub(super) number: u64,
    /// The host of its peer URL.
    pub(super) host: String,
    port: u16,
    is_learner: bool,
}

/// All members in the order of their numbers.
pub(super) fn servers(member: &Member) -> Vec<Server> {
    let mut members = member.cluster.members();
    members.sort_by_key(|member| member.id);
    let server = |(number, member): (u64, &quorate_proto::etcdserverpb::Member)| {
        let url = member.peer_ur_ls.first().and_then(|url| Url::parse(url).ok());
        let (host, port) = url.map_or((String::new(), 0), |url| (url.host().into(), url.port()));
        Server { id: member.id, number, host, port, is_learner: member.is_learner }
    };
    (1..).zip(&members).map(server).collect()
}

/// Calls `show` with the settings of the member.
pub(super) fn with_configuration<T>(
    api: &ZooKeeperApi,
    show: impl FnOnce(&words::Configuration<'_>) -> T,
) -> T {
    let ServerConfig { settings, ports, data_dir, .. } = &api.config;
    let members = servers(&api.member);
    let line = |Server { number, host, port, is_learner, .. }: &Server| {
        let kind = if *is_learner { "observer" } else { "participant" };
        format!("server.{number}={host}:{port}:{port}:{kind}")
    };
    let lines: Vec<String> = members.iter().map(line).collect();
    let own = api.member.identity().member_id.0;
    let timeouts = [settings.session_timeout_ms_min, settings.session_timeout_ms_max];
    let [min_ms, max_ms] = timeouts.map(|ms| u64::from(ms.unsigned_abs()));
    show(&words::Configuration {
        client_port: ports[0],
        secure_client_port: ports[1],
        data_dir: &data_dir.display().to_string(),
        data_dir_bytes: directory_bytes(data_dir),
        tick_time_ms: settings.tick_time_ms.into(),
        max_client_connections: settings.connections_max.into(),
        session_timeouts_ms: (min_ms, max_ms),
        server_id: members.iter().find(|it| it.id == own).map_or(0, |it| it.number),
        limits: (10, 5),
        members: if members.len() > 1 { &lines } else { &[] },
    })
}

/// The size of all files in a directory, recursively.
pub(super) fn directory_bytes(directory: &Path) -> u64 {
    let Ok(entries) = std::fs::read_dir(directory) else { return 0 };
    let bytes = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => directory_bytes(&entry.path()),
        Ok(metadata) => metadata.len(),
        Err(_) => 0,
    };
    entries.flatten().map(bytes).sum()
}

/// Describes the software and the machine, using ZooKeeper's property names.
pub(super) fn environment() -> [(&'static str, String); 5] {
    let system = rustix::system::uname();
    [
        ("zookeeper.version", version()),
        ("host.name", system.nodename().to_string_lossy().into_owned()),
        ("os.name", system.sysname().to_string_lossy().into_owned()),
        ("os.arch", std::env::consts::ARCH.to_owned()),
        ("os.version", system.release().to_string_lossy().into_owned()),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: a client could add lines to `wchc` and `wchp`.
    #[test]
    fn watched_paths_have_one_line() {
        let pairs = vec![(1, "/a\n/b".to_owned()), (1, "/\"é\"".to_owned())];
        let watched = Watched { pairs, count: 2 }.escaped();
        let paths: Vec<&str> = watched.by_path().into_keys().collect();
        assert_eq!(paths, ["/\"é\"", "/a\\n/b"]);
    }
}
