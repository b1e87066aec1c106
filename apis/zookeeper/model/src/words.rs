//! The responses to ZooKeeper's four-letter words, the commands that monitoring tools send to the client port.
//!
//! A word is recognized only as the first four bytes of a connection. The server responds and closes the connection.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display, Write as _};

use crate::tree::{Figures, Tree};

/// The response to every word but `ruok` and `isro` while the member has no leader.
pub const NOT_SERVING: &str = "This ZooKeeper instance is not currently serving requests\n";

/// All four-letter words of ZooKeeper.
const WORDS: [&str; 18] = [
    "conf", "cons", "crst", "dirs", "dump", "envi", "gtmk", "hash", "isro", "mntr", "ruok", "srst",
    "srvr", "stat", "stmk", "wchc", "wchp", "wchs",
];

/// Returns the four-letter word that matches the `first` bytes of a connection, if there is such a word.
pub fn word(first: [u8; 4]) -> Option<&'static str> {
    WORDS.into_iter().find(|word| word.as_bytes() == first)
}

/// The response to a word that is not allowed.
pub fn refuse(word: &str) -> String {
    format!("{word} is not executed because it is not in the whitelist.\n")
}

/// Latencies of requests in milliseconds.
#[derive(Debug, Clone, Copy, Default)]
pub struct Latency {
    /// The lowest latency.
    pub min_ms: u64,
    /// The highest latency.
    pub max_ms: u64,
    /// The sum of all latencies.
    pub sum_ms: u64,
    /// How many requests there were.
    pub count: u64,
}

impl Latency {
    fn average(&self) -> Average {
        Average((self.sum_ms * 10_000 + self.count / 2) / self.count.max(1))
    }
}

/// A fixed-point number with four decimal places, printed as Java prints a double.
struct Average(u64);

impl Display for Average {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fraction = format!("{:04}", self.0 % 10_000);
        let digits = fraction.trim_end_matches('0');
        write!(f, "{}.{}", self.0 / 10_000, if digits.is_empty() { "0" } else { digits })
    }
}

/// The other members, as the leader sees them.
#[derive(Debug, Clone, Copy, Default)]
pub struct Followers {
    /// All other members.
    pub learners: u64,
    /// The members that are in sync.
    pub synced: u64,
    /// Pending calls of `sync`.
    pub pending_syncs: u64,
}

/// The state of a member.
#[derive(Debug, Clone, Copy, Default)]
pub struct Status<'a> {
    /// The version, beginning with that of the protocol: `3.9.5-…`.
    pub version: &'a str,
    /// `leader`, `follower`, `standalone` or `read-only`.
    pub mode: &'a str,
    /// Latencies.
    pub latency: Latency,
    /// Received packets.
    pub received: u64,
    /// Sent packets.
    pub sent: u64,
    /// Open client connections.
    pub connections: u64,
    /// Requests without a reply so far.
    pub outstanding: u64,
    /// The last zxid.
    pub zxid: i64,
    /// The tree.
    pub tree: Figures,
    /// Watches of this member's connections.
    pub watches: u64,
    /// The number of open files, and its limit.
    pub files: (u64, u64),
    /// Milliseconds since the start.
    pub uptime_ms: u64,
    /// The state of the other members; `None` unless this member is the leader.
    pub followers: Option<Followers>,
}

/// A client connection.
#[derive(Debug, Clone, Copy, Default)]
pub struct Connection<'a> {
    /// The client's address and port.
    pub address: &'a str,
    /// Whether it uses TLS.
    pub is_secure: bool,
    /// Requests without a reply so far.
    pub queued: u64,
    /// Received packets.
    pub received: u64,
    /// Sent packets.
    pub sent: u64,
    /// The session; 0 before there is one.
    pub session: i64,
    /// The last operation, such as `PING` or `GETD`.
    pub last_operation: &'a str,
    /// When it was established, in Unix milliseconds.
    pub established_ms: i64,
    /// The session timeout.
    pub timeout_ms: i32,
    /// The last xid of the client.
    pub last_xid: i32,
    /// The last zxid that was sent.
    pub last_zxid: i64,
    /// When the last response was sent, in Unix milliseconds.
    pub last_response_ms: i64,
    /// The latency of the last request.
    pub last_latency_ms: u64,
    /// Latencies.
    pub latency: Latency,
}

/// Appends to a text.
fn print(out: &mut String, text: fmt::Arguments<'_>) {
    out.write_fmt(text).expect("writing to a String cannot fail");
}

fn put_status(out: &mut String, status: &Status<'_>) {
    let Latency { min_ms, max_ms, .. } = status.latency;
    print(
        out,
        format_args!("Latency min/avg/max: {min_ms}/{}/{max_ms}\n", status.latency.average()),
    );
    print(out, format_args!("Received: {}\nSent: {}\n", status.received, status.sent));
    print(out, format_args!("Connections: {}\n", status.connections));
    print(out, format_args!("Outstanding: {}\n", status.outstanding));
    print(out, format_args!("Zxid: 0x{:x}\nMode: {}\n", status.zxid, status.mode));
    print(out, format_args!("Node count: {}\n", status.tree.nodes));
}

/// `srvr`.
pub fn srvr(status: &Status<'_>) -> String {
    let mut out = format!("Zookeeper version: {}\n", status.version);
    put_status(&mut out, status);
    out
}

/// `stat`: the same as `srvr`, with the clients.
pub fn stat(status: &Status<'_>, connections: &[Connection<'_>]) -> String {
    let mut out = format!("Zookeeper version: {}\nClients:\n", status.version);
    for connection in connections {
        put_connection(&mut out, connection);
        out.push_str(")\n");
    }
    out.push('\n');
    put_status(&mut out, status);
    out
}

fn put_connection(out: &mut String, it: &Connection<'_>) {
    let Connection { address, queued, received, sent, .. } = it;
    print(out, format_args!(" /{address}[1](queued={queued},recved={received},sent={sent}"));
}

/// `cons`: details of all connections.
pub fn cons(connections: &[Connection<'_>]) -> String {
    let mut out = String::new();
    for it in connections {
        put_connection(&mut out, it);
        if it.session != 0 {
            print(&mut out, format_args!(",sid=0x{:x},lop={}", it.session, it.last_operation));
            print(&mut out, format_args!(",est={},to={}", it.established_ms, it.timeout_ms));
            if it.last_xid >= 0 {
                print(&mut out, format_args!(",lcxid=0x{:x}", it.last_xid));
            }
            let Latency { min_ms, max_ms, .. } = it.latency;
            print(&mut out, format_args!(",lzxid=0x{:x}", it.last_zxid));
            print(
                &mut out,
                format_args!(",lresp={},llat={}", it.last_response_ms, it.last_latency_ms),
            );
            print(&mut out, format_args!(",minlat={min_ms},avglat={}", it.latency.average()));
            print(&mut out, format_args!(",maxlat={max_ms}"));
        }
        out.push_str(")\n");
    }
    out + "\n"
}

/// `mntr`: metrics for monitoring.
pub fn mntr(status: &Status<'_>) -> String {
    let mut out = format!("zk_version\t{}\n", status.version);
    print(&mut out, format_args!("zk_server_state\t{}\n", status.mode));
    print(&mut out, format_args!("zk_avg_latency\t{}\n", status.latency.average()));
    for (name, value) in figures(status) {
        print(&mut out, format_args!("zk_{name}\t{value}\n"));
    }
    out
}

/// The metrics of `mntr` that are whole numbers, by name.
pub fn figures(status: &Status<'_>) -> impl Iterator<Item = (&'static str, u64)> + use<> {
    let figures = [
        ("min_latency", status.latency.min_ms),
        ("max_latency", status.latency.max_ms),
        ("packets_received", status.received),
        ("packets_sent", status.sent),
        ("num_alive_connections", status.connections),
        ("outstanding_requests", status.outstanding),
        ("znode_count", status.tree.nodes),
        ("watch_count", status.watches),
        ("ephemerals_count", status.tree.ephemerals),
        ("approximate_data_size", status.tree.data_bytes),
        ("open_file_descriptor_count", status.files.0),
        ("max_file_descriptor_count", status.files.1),
        ("uptime", status.uptime_ms),
        ("global_sessions", status.tree.sessions),
        ("local_sessions", 0),
    ];
    let leader = status.followers.map(|followers| {
        [
            ("learners", followers.learners),
            ("synced_followers", followers.synced),
            ("pending_syncs", followers.pending_syncs),
        ]
    });
    figures.into_iter().chain(leader.into_iter().flatten())
}

/// The settings of a member, as `zoo.cfg` names them.
#[derive(Debug, Clone, Copy, Default)]
pub struct Configuration<'a> {
    /// `clientPort`; -1 if there is none.
    pub client_port: i32,
    /// `secureClientPort`; -1 if there is none.
    pub secure_client_port: i32,
    /// `dataDir`.
    pub data_dir: &'a str,
    /// The size of that directory.
    pub data_dir_bytes: u64,
    /// `tickTime`.
    pub tick_time_ms: u64,
    /// `maxClientCnxns`.
    pub max_client_connections: u64,
    /// `minSessionTimeout` and `maxSessionTimeout`.
    pub session_timeouts_ms: (u64, u64),
    /// The member's number.
    pub server_id: u64,
    /// `initLimit` and `syncLimit`.
    pub limits: (u64, u64),
    /// `server.N=…` for each member.
    pub members: &'a [String],
}

/// `conf`.
pub fn conf(configuration: &Configuration<'_>) -> String {
    let it = configuration;
    let mut out = format!("clientPort={}\n", it.client_port);
    print(&mut out, format_args!("secureClientPort={}\n", it.secure_client_port));
    print(&mut out, format_args!("dataDir={}\ndataDirSize={}\n", it.data_dir, it.data_dir_bytes));
    print(
        &mut out,
        format_args!("dataLogDir={}\ndataLogSize={}\n", it.data_dir, it.data_dir_bytes),
    );
    print(&mut out, format_args!("tickTime={}\n", it.tick_time_ms));
    print(&mut out, format_args!("maxClientCnxns={}\n", it.max_client_connections));
    let (min_ms, max_ms) = it.session_timeouts_ms;
    print(&mut out, format_args!("minSessionTimeout={min_ms}\nmaxSessionTimeout={max_ms}\n"));
    print(&mut out, format_args!("serverId={}\n", it.server_id));
    if !it.members.is_empty() {
        print(&mut out, format_args!("initLimit={}\nsyncLimit={}\n", it.limits.0, it.limits.1));
        out.push_str("membership: \n");
        it.members.iter().for_each(|member| print(&mut out, format_args!("{member}\n")));
    }
    out
}

/// `envi`.
pub fn envi(environment: &[(&str, &str)]) -> String {
    let lines = environment.iter().map(|(name, value)| format!("{name}={value}\n"));
    "Environment:\n".to_owned() + &lines.collect::<String>()
}

/// `dump`: the sessions and their ephemeral nodes, as a follower prints them.
pub fn dump(tree: &Tree) -> String {
    let sessions: Vec<_> = tree.sessions().collect();
    let mut out = format!("SessionTracker dump:\nGlobal Sessions({}):\n", sessions.len());
    for session in &sessions {
        print(&mut out, format_args!("0x{:x}\t{}ms\n", session.id, session.timeout_ms));
    }
    let owners: Vec<_> = sessions.iter().filter(|session| session.ephemerals > 0).collect();
    let head =
        format_args!("ephemeral nodes dump:\nSessions with Ephemerals ({}):\n", owners.len());
    print(&mut out, head);
    for session in owners {
        print(&mut out, format_args!("0x{:x}:\n", session.id));
        for path in tree.ephemerals(session.id, "/") {
            print(&mut out, format_args!("\t{path}\n"));
        }
    }
    out
}

/// `wchs`: how many connections watch how many paths with how many watches.
pub fn wchs(connections: usize, paths: usize, watches: usize) -> String {
    format!("{connections} connections watching {paths} paths\nTotal watches:{watches}\n\n")
}

/// `wchc`: the watched paths of each session.
pub fn wchc(sessions: &BTreeMap<i64, BTreeSet<&str>>) -> String {
    let mut out = String::new();
    for (session, paths) in sessions {
        print(&mut out, format_args!("0x{session:x}\n"));
        paths.iter().for_each(|path| print(&mut out, format_args!("\t{path}\n")));
    }
    out + "\n"
}

/// `wchp`: the sessions that watch each path.
pub fn wchp(paths: &BTreeMap<&str, BTreeSet<i64>>) -> String {
    let mut out = String::new();
    for (path, sessions) in paths {
        print(&mut out, format_args!("{path}\n"));
        sessions.iter().for_each(|session| print(&mut out, format_args!("\t0x{session:x}\n")));
    }
    out + "\n"
}

/// `dirs`.
pub fn dirs(data_bytes: u64, log_bytes: u64) -> String {
    format!("datadir_size: {data_bytes}\nlogdir_size: {log_bytes}\n")
}

/// `ruok`, without a newline.
pub const RUOK: &str = "imok";

/// `isro`, without a newline.
pub fn isro(is_serving: bool, is_read_only: bool) -> &'static str {
    match (is_serving, is_read_only) {
        (false, _) => "null",
        (true, false) => "rw",
        (true, true) => "ro",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn srvr_and_stat_have_the_lines_that_tools_parse() {
        let latency = Latency { min_ms: 0, max_ms: 7, sum_ms: 10, count: 3 };
        let tree = Tree::default().figures();
        let status = Status {
            version: "3.9.5-x, built on 2026-01-01",
            mode: "leader",
            latency,
            received: 4,
            sent: 5,
            connections: 1,
            outstanding: 2,
            zxid: 0x1_0000_0001,
            tree,
            ..Status::default()
        };
        let tail = "Latency min/avg/max: 0/3.3333/7\nReceived: 4\nSent: 5\nConnections: 1\nOutstanding: 2\n\
                    Zxid: 0x100000001\nMode: leader\nNode count: 5\n";
        let head = "Zookeeper version: 3.9.5-x, built on 2026-01-01\n";
        assert_eq!(srvr(&status), format!("{head}{tail}"));
        let connection =
            Connection { address: "127.0.0.1:5", received: 1, ..Connection::default() };
        let clients = "Clients:\n /127.0.0.1:5[1](queued=0,recved=1,sent=0)\n\n";
        assert_eq!(stat(&status, &[connection]), format!("{head}{clients}{tail}"));
        assert!(mntr(&status).contains("zk_server_state\tleader\nzk_avg_latency\t3.3333\n"));
        assert!(mntr(&status).contains("\nzk_znode_count\t5\n"));
    }

    #[test]
    fn words_are_exact() {
        assert_eq!(
            (word(*b"ruok"), word(*b"RUOK"), word([0, 0, 0, 45])),
            (Some("ruok"), None, None)
        );
        assert_eq!((isro(true, false), RUOK), ("rw", "imok"));
        assert_eq!(Average(5000).to_string() + &Average(0).to_string(), "0.50.0");
    }
}
