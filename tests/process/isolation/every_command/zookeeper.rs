//! The cases of the ZooKeeper API.

use std::cell::Cell;

use fastrand::Rng;
use quorate_zookeeper::{
    Acl, Code, Create, Id, Read, Request, SetWatches, Write, anyone, flag, op,
};
use support::zookeeper::{ZooKeeper, create, new_session, set_data};

use super::{Addresses, Load, Outcome, assert_covers, exchange};

/// The size of the variable part of a request: the default of `jute.maxbuffer`, less the fixed fields.
const PAYLOAD_BYTES: usize = 0xfffff - 1024;

/// The number of operations with a path of `/load/NUMBER` that fit into one request.
const OPERATIONS: usize = PAYLOAD_BYTES / 64;

/// The prepared node `/load` has this many children, and `/big` has data of the maximum size.
const CHILDREN: usize = 10 * OPERATIONS;

/// The data that requests borrow.
struct Texts {
    /// A path of the maximum size.
    long: String,
    children: Vec<String>,
}

impl Texts {
    fn new() -> Texts {
        let children = (0..CHILDREN).map(|number| format!("/load/{number}")).collect();
        Texts { long: format!("/{}", "x".repeat(PAYLOAD_BYTES)), children }
    }

    fn paths(&self) -> impl Iterator<Item = &str> {
        self.children[..OPERATIONS].iter().map(String::as_str)
    }
}

fn creation(path: &str, op: i32, flags: i32) -> Create<'_> {
    let ttl_ms = if op == op::CREATE_TTL { 1000 } else { -1 };
    Create { op, path, data: None, acl: anyone(31).to_vec(), flags, ttl_ms }
}

fn creations<'a>(paths: impl Iterator<Item = &'a str>, flags: i32) -> Request<'a> {
    Request::Write(Write::Multi(
        paths.map(|it| Write::Create(creation(it, op::CREATE, flags))).collect(),
    ))
}

/// The requests of each case. A case is named after its last request.
fn cases(texts: &Texts) -> Vec<Vec<Request<'_>>> {
    let long = texts.long.as_str();
    let data = Some(long.as_bytes());
    let created = |op, flags| Write::Create(Create { data, ..creation("/load/new", op, flags) });
    let entry =
        |number| Acl { permissions: 31, id: Id::new("digest", &format!("{number:0>990}:x")) };
    let acl = (1..1000).map(entry).chain(anyone(31).to_vec()).collect();
    let writes = [
        created(op::CREATE, flag::EPHEMERAL_SEQUENTIAL),
        created(op::CREATE2, flag::EPHEMERAL_SEQUENTIAL),
        created(op::CREATE_CONTAINER, flag::CONTAINER),
        created(op::CREATE_TTL, flag::TTL_SEQUENTIAL),
        Write::SetData { path: "/big", data, version: -1 },
        Write::SetAcl { path: "/big", acl, version: -1 },
        Write::Check { path: long, version: -1 },
        Write::RaiseCounters { path: "/big", version: 7, creates: 7 },
        Write::Delete { path: long, version: -1 },
        Write::Multi(vec![Write::Check { path: "/big", version: -1 }; PAYLOAD_BYTES / 21]),
    ];
    let children = |has_stat| Read::GetChildren { path: "/load", watch: true, has_stat };
    let reads = [
        Read::Exists { path: long, watch: true },
        Read::GetData { path: "/big", watch: true },
        Read::GetAcl { path: "/big" },
        children(false),
        children(true),
        Read::GetAllChildrenNumber { path: "/" },
        Read::Multi(vec![children(false); OPERATIONS]),
        Read::Multi(vec![Read::GetData { path: "/big", watch: false }; OPERATIONS]),
    ];
    let others = [
        Request::Sync { path: long },
        Request::Ping,
        Request::Auth { scheme: "digest", auth: long.as_bytes() },
        Request::Sasl { token: long.as_bytes() },
        Request::SetWatches(SetWatches { data: texts.paths().collect(), ..SetWatches::default() }),
        Request::SetWatches(SetWatches {
            recursive: texts.paths().collect(),
            ..SetWatches::default()
        }),
        Request::AddWatch { path: long, mode: 1 },
        Request::CheckWatches { path: long, kind: 3 },
        Request::RemoveWatches { path: long, kind: 3 },
        Request::WhoAmI,
        Request::Reconfig,
    ];
    let single =
        writes.map(Request::Write).into_iter().chain(reads.map(Request::Read)).chain(others);
    let ephemerals =
        creations(std::iter::repeat_n("/load/e", OPERATIONS), flag::EPHEMERAL_SEQUENTIAL);
    let after_ephemerals =
        [Request::Read(Read::GetEphemerals { prefix: "/" }), Request::CloseSession];
    let after_ephemerals = after_ephemerals.map(|last| vec![ephemerals.clone(), last]);
    single.map(|request| vec![request]).chain(after_ephemerals).collect()
}

/// The encoded requests, and the operation of the last one.
fn encode(requests: &[Request<'_>]) -> (Vec<u8>, i32) {
    let mut out = Vec::new();
    let operations: Vec<i32> = requests.iter().map(|request| request.encode(1, &mut out)).collect();
    (out, operations[requests.len() - 1])
}

/// The names and numbers of all operations.
fn operations() -> impl Iterator<Item = (&'static str, i32)> {
    let source = include_str!("../../../../apis/zookeeper/model/src/request.rs");
    let module = source.split_once("pub mod op {").unwrap().1.split_once("\n}").unwrap().0;
    let constants = module.lines().filter_map(|line| line.trim().strip_prefix("pub const "));
    let operations = constants.map(|constant| {
        let (name, number) = constant.trim_end_matches(';').split_once(": i32 = ").unwrap();
        (name, number.replace('_', "").parse().unwrap())
    });
    operations.filter(|(_, number)| *number != op::ERROR)
}

/// Sends the requests in a new session.
async fn send(member: &Addresses, requests: &[u8], copies: usize) -> Outcome {
    let mut connect = Vec::new();
    new_session(40_000).encode(&mut connect);
    let (close, _) = encode(&[Request::CloseSession]);
    let parts = [vec![&connect[..]], vec![requests; copies], vec![&close[..]]].concat();
    let replies = exchange(&member.zookeeper, &parts).await;
    let number = |at: usize| Some(i32::from_be_bytes(replies.get(at..at + 4)?.try_into().unwrap()));
    // The code of the first reply follows its length, its xid and its zxid.
    let code = number(0).and_then(|connected| number(4 + connected.unsigned_abs() as usize + 16));
    let is = |codes: &[Code]| codes.iter().any(|it| Some(*it as i32) == code);
    match code {
        None => Outcome::Refused("the connection was closed".to_owned()),
        Some(code) if is(&[Code::QuotaExceeded, Code::Throttled, Code::MarshallingError]) => {
            Outcome::Refused(code.to_string())
        }
        Some(code) if is(&[Code::BadArguments, Code::InvalidAcl]) => {
            Outcome::Invalid(code.to_string())
        }
        Some(_) => Outcome::Executed,
    }
}

async fn prepare(member: &Addresses, texts: &Texts) {
    let mut client = ZooKeeper::open(&member.zookeeper).await;
    for request in [create("/load", 0), create("/big", 0), set_data("/big", texts.long.as_bytes())]
    {
        client.call(request).await.unwrap();
    }
    for paths in texts.children.chunks(OPERATIONS) {
        client.call(creations(paths.iter().map(String::as_str), flag::PERSISTENT)).await.unwrap();
    }
}

pub(super) async fn run(load: &Load<'_>) {
    let texts = Texts::new();
    let is_prepared = Cell::new(false);
    let prepare = async || {
        if !is_prepared.replace(true) {
            prepare(&load.addresses[0], &texts).await;
        }
    };
    for case in cases(&texts) {
        let (requests, op) = encode(&case);
        let name = format!("zookeeper {}", operations().find(|it| it.1 == op).unwrap().0);
        if Load::is_selected(&name) {
            let send = async |member: &Addresses, copies| send(member, &requests, copies).await;
            prepare().await;
            load.run(&name, send).await;
        }
    }
}

/// Adds nodes, and then runs random cases, in one session that watches the whole tree.
pub(super) async fn run_program(member: &Addresses, random: &mut Rng) {
    let texts = Texts::new();
    let paths = random.choice(texts.children.chunks(OPERATIONS)).unwrap();
    let mut program = vec![
        Request::AddWatch { path: "/", mode: 1 },
        create("/load", 0),
        create("/big", 0),
        creations(paths.iter().map(String::as_str), flag::PERSISTENT),
    ];
    let chosen = random.choose_multiple(cases(&texts), 4);
    eprintln!("zookeeper: {:?}", Vec::from_iter(chosen.iter().map(|case| encode(case).1)));
    program.extend(chosen.into_iter().flatten());
    send(member, &encode(&program).0, random.usize(1..4)).await;
}

#[test]
fn every_operation_has_a_case() {
    let texts = Texts::new();
    assert_covers(operations().map(|it| it.1), cases(&texts).iter().map(|case| encode(case).1));
}
