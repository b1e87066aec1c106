//! Sends random requests to a real ZooKeeper and to the tree. Replies, Stats, zxids and notifications have to be the
//! same.
//!
//! `ZOOKEEPER_SERVER=127.0.0.1:2181` names the server. It must be a fresh standalone server that was started with
//! `-Dzookeeper.extendedTypesEnabled=true`, `-Dzookeeper.enforceQuota=true` and
//! `-Dznode.container.checkIntervalMs=100000000`. `tests/oracles.sh` starts such a server.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use quorate_zookeeper::{
    Acl, Caller, Code, Command, ConnectRequest, ConnectResponse, EventKind, Id, NOTIFICATION_XID,
    Notice, PING_XID, Read, Reply, Request, Response, SetWatches, Stat, Watch, Watches, Write,
    decode_notification, flag, op, permission,
};

use crate::member::{Member, create_with, open_acl};

type Events = Vec<(EventKind, String, i64)>;

/// A connection to the real server, and its counterpart in the tree.
struct Client {
    socket: TcpStream,
    number: u64,
    session: i64,
    password: [u8; 16],
    caller: Caller,
    events: Events,
}

impl Client {
    fn frame(&mut self) -> Vec<u8> {
        let mut head = [0; 4];
        self.socket.read_exact(&mut head).expect("the server answers");
        let mut frame = vec![0; u32::from_be_bytes(head) as usize];
        self.socket.read_exact(&mut frame).expect("the frame is whole");
        frame
    }

    fn connect(address: &str, number: u64, member: &mut Member) -> Client {
        let mut socket = TcpStream::connect(address).expect("the server listens");
        let request = ConnectRequest {
            last_zxid_seen: 0,
            timeout_ms: 30_000,
            session: 0,
            password: None,
            read_only: Some(false),
        };
        let mut out = Vec::new();
        request.encode(&mut out);
        socket.write_all(&out).expect("the server reads");
        let mut caller = member.connect();
        caller.rules.enforces_quota = true;
        let session = 0;
        let password = [0; 16];
        let events = Vec::new();
        let mut client = Client { socket, number, session, password, caller, events };
        let response = ConnectResponse::decode(&client.frame()).expect("a response");
        client.session = response.session;
        client.password = response.password;
        client
    }

    /// Sends `request` to the real server and returns its reply. Notifications that arrive before the reply are saved.
    fn call(&mut self, request: &Request<'_>) -> Reply<'static> {
        let mut out = Vec::new();
        // ZooKeeper always responds to heartbeats with this xid.
        let number = if *request == Request::Ping { PING_XID } else { 77 };
        let op = request.encode(number, &mut out);
        self.socket.write_all(&out).expect("the server reads");
        loop {
            let frame = self.frame();
            if frame[..4] == NOTIFICATION_XID.to_be_bytes() {
                let (kind, path, zxid) = decode_notification(&frame).expect("a notification");
                self.events.push((kind, path.to_owned(), zxid));
                continue;
            }
            let (xid, reply) = Reply::decode(op, &frame).expect("a reply");
            assert_eq!(xid, number);
            let mut own = Vec::new();
            reply.encode(xid, &mut own);
            assert_eq!(own[4..], frame, "{reply:?}");
            return reply;
        }
    }
}

/// The tree, and the watches of its connections.
#[derive(Default)]
struct Local {
    member: Member,
    watches: Watches,
    events: [Events; 2],
}

impl Local {
    fn report(&mut self, clients: &[Client]) {
        for notice in &self.member.notices {
            let Notice::Changed(change) = notice else { continue };
            self.watches.report(change, &mut |number, event| {
                let number = number as usize;
                if event.is_visible_to(&clients[number].caller.ids) {
                    let event = (event.kind, event.path.to_owned(), event.zxid);
                    self.events[number].push(event);
                }
            });
        }
    }

    fn call(&mut self, clients: &[Client], at: usize, request: &Request<'_>) -> Reply<'static> {
        let number = clients[at].number;
        let caller = &clients[at].caller;
        let zxid = self.member.tree.zxid();
        let result = match request {
            Request::Write(write) => {
                let reply = self.member.write_all(caller, std::slice::from_ref(write)).remove(0);
                self.report(clients);
                return reply;
            }
            Request::Read(read) => {
                let result = self.member.tree.read(caller, read);
                let seen = result.as_ref().map_err(|code| *code);
                self.watches.add_for(number, read, seen, zxid);
                result.map(Response::into_owned)
            }
            Request::AddWatch { path, mode } => Watch::from_mode(*mode).map(|watch| {
                self.watches.add(number, path, watch, zxid);
                Response::Number(0)
            }),
            Request::CheckWatches { path, kind } => {
                self.watches.check(number, path, *kind).map(|()| Response::Empty)
            }
            Request::RemoveWatches { path, kind } => {
                self.watches.remove(number, path, *kind).map(|()| Response::Empty)
            }
            Request::SetWatches(watches) => {
                let missed = self.watches.restore(number, caller, watches, &self.member.tree);
                let missed = missed.iter().map(|it| (it.kind, it.path.to_owned(), it.zxid));
                self.events[at].extend(missed);
                Ok(Response::Empty)
            }
            other => panic!("{other:?} is not compared"),
        };
        Reply { zxid, result }
    }
}

/// Translates zxids and session ids of the real server to those of the tree.
struct Translation {
    zxid_offset: i64,
    /// Pairs of session ids: the id on the real server, and the corresponding id in the tree.
    sessions: Vec<(i64, i64)>,
}

impl Translation {
    /// Translates a zxid. The zxids 0 (system nodes) and -1 (events from before a reconnect) are the same on both
    /// sides, so they stay unchanged.
    fn zxid(&self, zxid: i64) -> i64 {
        if zxid <= 0 { zxid } else { zxid - self.zxid_offset }
    }

    fn stat(&self, stat: &mut Stat) {
        for zxid in [&mut stat.czxid, &mut stat.mzxid, &mut stat.pzxid] {
            *zxid = self.zxid(*zxid);
        }
        let owner = self.sessions.iter().find(|(real, _)| *real == stat.ephemeral_owner);
        stat.ephemeral_owner = owner.map_or(stat.ephemeral_owner, |(_, own)| *own);
    }

    fn response(&self, response: &mut Response<'_>) {
        match response {
            Response::Created { stat, .. } | Response::Children { stat, .. } => {
                stat.iter_mut().for_each(|stat| self.stat(stat));
            }
            Response::Stat(stat) | Response::Data { stat, .. } | Response::Acl { stat, .. } => {
                self.stat(stat);
            }
            Response::Multi(results) => {
                results.iter_mut().flatten().for_each(|response| self.response(response));
            }
            _ => {}
        }
    }
}

/// Clears timestamps and sorts names, because the tree and the real server may differ in both.
fn normalize(response: &mut Response<'_>) {
    let clear = |stat: &mut Stat| (stat.ctime_ms, stat.mtime_ms) = (0, 0);
    match response {
        Response::Created { stat, .. } => stat.iter_mut().for_each(clear),
        Response::Children { stat, names } => {
            stat.iter_mut().for_each(clear);
            let mut sorted: Vec<&str> = names.iter().collect();
            sorted.sort_unstable();
            let sorted = sorted.into_iter().collect();
            *names = sorted;
        }
        Response::Stat(stat) | Response::Data { stat, .. } | Response::Acl { stat, .. } => {
            clear(stat);
        }
        Response::Paths(paths) => paths.sort_unstable(),
        Response::Multi(results) => results.iter_mut().flatten().for_each(normalize),
        _ => {}
    }
}

const NAMES: [&str; 6] = ["a", "b", "c", "d-", "é", "."];
const PATHS: [&str; 6] = ["/", "/zookeeper", "/zookeeper/config", "", "a", "/a/"];
const QUOTA: &str = "/zookeeper/quota/a";
const LIMITS: &str = "/zookeeper/quota/a/zookeeper_limits";
const STATS: &str = "/zookeeper/quota/a/zookeeper_stats";
/// After this many rounds `/a` gets a quota.
const QUOTA_ROUND: usize = 15_000;
const ROUNDS: usize = 25_000;

struct Random(fastrand::Rng);

impl Random {
    fn path(&mut self) -> String {
        if self.0.u32(..20) == 0 {
            return PATHS[self.0.usize(..PATHS.len())].into();
        }
        let len = if self.0.u32(..50) == 0 { NAMES.len() } else { NAMES.len() - 1 };
        let depth = self.0.usize(1..4);
        (0..depth).map(|_| format!("/{}", NAMES[self.0.usize(..len)])).collect()
    }

    fn acl(&mut self) -> Vec<Acl> {
        let id = match self.0.u32(..40) {
            0 => Id::new("auth", ""),
            1 => Id::new("digest", "user:hash"),
            2 => Id::new("ip", "127.0.0.0/8"),
            3 => Id::new("ip", "10.0.0.0/33"),
            4 => Id::new("nobody", "x"),
            5 => return Vec::new(),
            _ => return open_acl(),
        };
        let mut list = vec![Acl { permissions: self.0.i32(1..32), id }];
        if self.0.bool() {
            list.extend(open_acl());
            list[1].permissions = permission::READ | permission::CREATE | permission::DELETE;
        }
        list
    }

    fn write<'a>(&mut self, path: &'a str, data: &'a [u8]) -> Write<'a> {
        let version = if self.0.u32(..4) == 0 { self.0.i32(0..3) } else { -1 };
        let data = (self.0.u32(..8) != 0).then_some(data);
        match self.0.u32(..10) {
            0..5 => {
                let mut write = create_with(path, self.0.i32(0..7));
                if let Write::Create(create) = &mut write {
                    create.data = data;
                    create.acl = self.acl();
                    if create.op == op::CREATE2 && self.0.bool() {
                        create.op = op::CREATE;
                    }
                }
                write
            }
            5..7 => Write::Delete { path, version },
            7..9 => Write::SetData { path, data, version },
            _ => Write::Check { path, version },
        }
    }

    fn request<'a>(&mut self, paths: &'a [String], data: &'a [u8], zxid: i64) -> Request<'a> {
        let path = &*paths[0];
        let watch = self.0.bool();
        match self.0.u32(..20) {
            0..7 => match self.write(path, data) {
                Write::Check { path, version } => {
                    Request::Write(Write::SetAcl { path, acl: self.acl(), version })
                }
                write => Request::Write(write),
            },
            7..10 => {
                Request::Write(Write::Multi(paths.iter().map(|it| self.write(it, data)).collect()))
            }
            10 => Request::Read(Read::Exists { path, watch }),
            11 => Request::Read(Read::GetData { path, watch }),
            12 => Request::Read(Read::GetChildren { path, watch, has_stat: self.0.bool() }),
            13 => Request::Read(Read::GetAcl { path }),
            14 => Request::Read(Read::GetEphemerals { prefix: path }),
            // Skip the empty path, which no client sends. For that path, ZooKeeper counts the root as a descendant.
            15 if !path.is_empty() => Request::Read(Read::GetAllChildrenNumber { path }),
            16 => {
                let reads = paths.iter().map(|path| {
                    if self.0.bool() {
                        Read::GetData { path, watch: false }
                    } else {
                        Read::GetChildren { path, watch: false, has_stat: false }
                    }
                });
                Request::Read(Read::Multi(reads.collect()))
            }
            17 if path.starts_with('/') => Request::AddWatch { path, mode: self.0.i32(0..2) },
            18 => {
                let kind = self.0.i32(1..6);
                if watch {
                    Request::CheckWatches { path, kind }
                } else {
                    Request::RemoveWatches { path, kind }
                }
            }
            _ => {
                let list = |it: &'a String| it.starts_with('/').then_some(&**it);
                Request::SetWatches(SetWatches {
                    relative_zxid: zxid,
                    data: paths[..1].iter().filter_map(list).collect(),
                    exist: paths[1..2].iter().filter_map(list).collect(),
                    child: paths[2..].iter().filter_map(list).collect(),
                    ..SetWatches::default()
                })
            }
        }
    }
}

/// The tree and the real server.
struct Comparison {
    local: Local,
    clients: Vec<Client>,
    translation: Translation,
}

impl Comparison {
    fn new(address: &str) -> Comparison {
        let mut local = Local::default();
        let connect = |number| Client::connect(address, number, &mut local.member);
        let mut clients: Vec<_> = (0..2).map(connect).collect();
        let auth = Request::Auth { scheme: "digest", auth: b"user:password" };
        assert_eq!(clients[1].call(&auth), Reply { zxid: 0, result: Ok(Response::Empty) });
        clients[1].caller.ids.extend(Id::from_credentials(b"user:password"));
        let exists = Request::Read(Read::Exists { path: "/", watch: false });
        let zxid_offset = clients[0].call(&exists).zxid - local.member.tree.zxid();
        let sessions = clients.iter().map(|it| (it.session, it.caller.session)).collect();
        Comparison { local, clients, translation: Translation { zxid_offset, sessions } }
    }

    /// Sends a request of client `at` to both the tree and the real server.
    fn step(&mut self, at: usize, mut own: Request<'_>) {
        if let Request::SetWatches(watches) = &mut own {
            // Drop the paths that the client may not read: ZooKeeper reports their events without checking permissions.
            let tree = &self.local.member.tree;
            let caller = &self.clients[at].caller;
            let exists = |path| tree.read(caller, &Read::Exists { path, watch: false });
            for paths in [&mut watches.data, &mut watches.exist, &mut watches.child] {
                paths.retain(|path| exists(path) != Err(Code::NoAuth));
            }
        }
        let mut real = own.clone();
        if let Request::SetWatches(watches) = &mut real {
            watches.relative_zxid += self.translation.zxid_offset;
        }
        let mut reply = self.clients[at].call(&real);
        let mut expected = self.local.call(&self.clients, at, &own);
        reply.zxid = self.translation.zxid(reply.zxid);
        reply.result.iter_mut().for_each(|response| self.translation.response(response));
        for result in [&mut reply.result, &mut expected.result] {
            result.iter_mut().for_each(normalize);
        }
        assert_eq!(expected, reply, "{own:?}");
        // Ping on each connection to collect its events, which arrive before its next reply.
        for (client, expected) in self.clients.iter_mut().zip(&mut self.local.events) {
            client.call(&Request::Ping);
            let mut events = std::mem::take(&mut client.events);
            events.iter_mut().for_each(|event| event.2 = self.translation.zxid(event.2));
            assert_eq!(std::mem::take(expected), events, "{own:?}");
        }
    }

    /// Limits `/a`, as `setquota` does.
    fn set_quota(&mut self) {
        let limits = b"count=-1,bytes=-1=;byteHardLimit=150;countHardLimit=40";
        for (path, data) in [(QUOTA, &b""[..]), (LIMITS, limits), (STATS, b"count=0,bytes=0")] {
            let mut write = create_with(path, flag::PERSISTENT);
            if let Write::Create(create) = &mut write {
                create.data = Some(data);
            }
            self.step(0, Request::Write(write));
        }
    }

    /// Closes a session with its ephemeral nodes.
    fn close(mut self) {
        self.clients[0].call(&Request::CloseSession);
        let session = self.clients[0].caller.session;
        self.local.member.entry(&[Command::CloseSession { session, epoch: 1 }]);
        self.local.report(&self.clients);
        self.clients[1].call(&Request::Ping);
        // Compare sorted events, because ZooKeeper deletes ephemeral nodes in no particular order.
        let sorted = |events: &Events| {
            let mut events: Vec<_> =
                events.iter().map(|(kind, path, _)| (*kind, path.clone())).collect();
            events.sort();
            events
        };
        assert_eq!(sorted(&self.local.events[1]), sorted(&self.clients[1].events));
    }
}

#[test]
fn a_real_zookeeper_answers_the_same() {
    let Some(address) = crate::skip::oracle("ZOOKEEPER_SERVER") else { return };
    let seed = std::env::var("QUORATE_SEED").ok().and_then(|seed| seed.parse().ok());
    let seed = seed.unwrap_or_else(|| fastrand::u64(..));
    eprintln!("QUORATE_SEED={seed}");
    let mut random = Random(fastrand::Rng::with_seed(seed));
    let mut comparison = Comparison::new(&address);
    for round in 0..ROUNDS {
        let data = vec![b'x'; random.0.usize(..20)];
        let paths: Vec<String> = (0..random.0.usize(3..6)).map(|_| random.path()).collect();
        let zxid = comparison.local.member.tree.zxid() - random.0.i64(0..10);
        let at = random.0.usize(..2);
        if round == QUOTA_ROUND {
            comparison.set_quota();
        }
        match random.request(&paths, &data, zxid) {
            // Send no `multi` once there is a quota: ZooKeeper's quota check ignores the earlier operations of a
            // `multi`.
            Request::Write(Write::Multi(_)) if round > QUOTA_ROUND => {
                comparison.step(at, Request::Read(Read::GetData { path: STATS, watch: false }));
            }
            request => comparison.step(at, request),
        }
    }
    comparison.close();
}
