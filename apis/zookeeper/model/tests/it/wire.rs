//! The codecs of the protocol and the log: round trips, and damaged or random input.

use std::borrow::Cow;

use quorate_zookeeper::{
    Acl, Caller, Code, Command, ConnectRequest, ConnectResponse, Create, Event, EventKind, Id,
    Read, Reply, Request, Response, Rules, SetWatches, Stat, Write, decode_notification, flag, op,
};

use crate::member::{Member, anonymous, create, create_with, delete, open_acl, set};

/// One request of each kind.
fn requests() -> Vec<Request<'static>> {
    let path = "/a";
    let reads = [
        Read::Exists { path, watch: true },
        Read::GetData { path, watch: false },
        Read::GetChildren { path, watch: true, has_stat: false },
        Read::GetChildren { path, watch: true, has_stat: true },
        Read::GetAcl { path },
        Read::GetAllChildrenNumber { path },
        Read::GetEphemerals { prefix: path },
        Read::Multi(vec![
            Read::GetData { path, watch: false },
            Read::GetChildren { path, watch: false, has_stat: false },
        ]),
    ];
    let mut all: Vec<_> = reads.into_iter().map(Request::Read).collect();
    all.extend(writes().into_iter().map(Request::Write));
    let old = SetWatches {
        relative_zxid: 5,
        data: vec!["/a", "/b"],
        exist: vec![],
        child: vec!["/c"],
        ..SetWatches::default()
    };
    let new = SetWatches { persistent: vec!["/d"], ..old.clone() };
    all.extend([
        Request::Sync { path },
        Request::Ping,
        Request::CloseSession,
        Request::Auth { scheme: "digest", auth: b"a:b" },
        Request::Sasl { token: b"token" },
        Request::SetWatches(old),
        Request::SetWatches(new),
        Request::AddWatch { path, mode: 1 },
        Request::CheckWatches { path, kind: 3 },
        Request::RemoveWatches { path, kind: 3 },
        Request::WhoAmI,
        Request::Reconfig,
    ]);
    all
}

/// One write of each kind.
fn writes() -> Vec<Write<'static>> {
    let Write::Create(create2) = create("/a") else { panic!("a create") };
    let null = Create { op: op::CREATE, data: None, ..create2 };
    vec![
        Write::Create(null),
        create("/a/b"),
        create_with("/c", flag::CONTAINER),
        create_with("/t-", flag::TTL_SEQUENTIAL),
        create_with("/e", flag::EPHEMERAL),
        set("/a", b"\0\xff"),
        Write::SetAcl { path: "/a", acl: open_acl(), version: 5 },
        delete("/a/b"),
        Write::Multi(vec![create("/m"), set("/m", b""), Write::Check { path: "/m", version: 1 }]),
        Write::Multi(vec![create("/a")]),
        Write::RaiseCounters { path: "/a", version: 9, creates: 5 },
    ]
}

/// One response of each kind, with the operation that it answers.
fn responses() -> Vec<(i32, Response<'static>)> {
    let stat = Stat { czxid: 1 << 60, version: -2, pzxid: 7, num_children: 3, ..Stat::default() };
    let acl = Acl { permissions: 31, id: Id::new("digest", "a:b") };
    let names = ["a", "b", ""].into_iter().collect();
    let data = Some(Cow::Borrowed(&b"data"[..]));
    let data = Response::Data { data, stat };
    let created = |stat| Response::Created { path: "/a".into(), stat };
    let children = |stat| Response::Children { names: ["x"].into_iter().collect(), stat };
    let results = vec![Ok(created(None)), Ok(created(Some(stat))), Ok(Response::Deleted)];
    let reads = vec![Ok(data.clone()), Err(Code::NoNode), Ok(children(None))];
    vec![
        (op::PING, Response::Empty),
        (op::CREATE, created(None)),
        (op::CREATE_TTL, created(Some(stat))),
        (op::DELETE, Response::Deleted),
        (op::SET_DATA, Response::Stat(stat)),
        (op::GET_DATA, data),
        (op::GET_DATA, Response::Data { data: None, stat }),
        (op::GET_ACL, Response::Acl { acl: vec![acl], stat }),
        (op::GET_CHILDREN, children(None)),
        (op::GET_CHILDREN2, Response::Children { names, stat: Some(stat) }),
        (op::SYNC, Response::Path("/a".into())),
        (op::GET_ALL_CHILDREN_NUMBER, Response::Number(9)),
        (op::GET_EPHEMERALS, Response::Paths(vec!["/e".into()])),
        (op::WHO_AM_I, Response::Users(vec![Id::new("ip", "::1")])),
        (op::SASL, Response::Token(Some(vec![1]))),
        (op::MULTI, Response::Multi(results)),
        (op::MULTI, Response::Failed { len: 3, at: 1, code: Code::NodeExists }),
        (op::MULTI_READ, Response::Multi(reads)),
    ]
}

#[test]
fn requests_and_responses_read_back() {
    for request in requests() {
        let mut out = Vec::new();
        let op = request.encode(5, &mut out);
        let (header, decoded) = Request::decode(&out[4..]).unwrap();
        assert_eq!((header.op, decoded), (op, Ok(request)));
    }
    for (op, response) in responses() {
        let reply = Reply { zxid: 9, result: Ok(response) };
        let mut out = Vec::new();
        reply.encode(5, &mut out);
        assert_eq!(Reply::decode(op, &out[4..]), Some((5, reply)));
    }
}

/// Regression: after a wrong password, Java clients reconnected forever instead of reporting the failure.
#[test]
fn failed_sasl_requests_are_answered_with_a_null_token() {
    let mut out = Vec::new();
    Reply::encode_sasl_failure(5, Code::AuthFailed, &mut out);
    assert_eq!((&out[..4], &out[20..]), (&[0, 0, 0, 20][..], &[255; 4][..]));
    let failed = Reply { zxid: 0, result: Err(Code::AuthFailed) };
    assert_eq!(Reply::decode(op::SASL, &out[4..]), Some((5, failed)));
}

fn commands() -> Vec<Command<'static>> {
    let rules = Rules {
        skips_acl: true,
        enforces_quota: true,
        allows_ttl: true,
        bytes_max: Some(u64::MAX),
    };
    let caller = Caller { session: 2, epoch: 1, rules, ..anonymous() };
    let data = Write::Read(Read::GetData { path: "/a", watch: false });
    vec![
        Command::StartTerm { unix_ms: 0 },
        Command::StartCompactTerm { unix_ms: 0 },
        Command::SetConfig { servers: "server.1=a:1:0:participant", version: 0 },
        Command::CreateSession { password: [7; 16], timeout_ms: 4000 },
        Command::Write { caller, writes: writes() },
        Command::Write { caller: anonymous(), writes: writes() },
        Command::Write {
            caller: anonymous(),
            writes: vec![set("/a", b"1"), data, set("/a", b"2")],
        },
        Command::MoveSession { session: 2, password: [7; 16], timeout_ms: 4000 },
        Command::RenewSessions(vec![2, 3]),
        Command::DeleteIdle { path: "/c" },
        Command::CloseSession { session: 2, epoch: 2 },
        Command::ExpireSession(2),
    ]
}

/// A copy of `bytes` with some of them changed, left out or repeated.
fn damaged(bytes: &[u8], random: &mut fastrand::Rng) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    for _ in 0..random.usize(1..4) {
        let at = random.usize(..=bytes.len());
        match random.u32(..4) {
            0 => bytes.truncate(at),
            1 => bytes.insert(at, random.u8(..)),
            _ if at < bytes.len() => bytes[at] = [random.u8(..), 0, 255, 127][random.usize(..4)],
            _ => {}
        }
    }
    bytes
}

#[test]
#[ignore = "slow"]
fn any_bytes_are_decoded_without_panic_and_commands_made_of_them_are_applied() {
    let seed = std::env::var("QUORATE_SEED").ok().and_then(|seed| seed.parse().ok());
    let seed = seed.unwrap_or_else(|| fastrand::u64(..));
    eprintln!("QUORATE_SEED={seed}");
    let mut random = fastrand::Rng::with_seed(seed);
    let mut frames = Vec::new();
    for request in requests() {
        let mut out = Vec::new();
        request.encode(5, &mut out);
        frames.push(out.split_off(4));
    }
    let mut replies = Vec::new();
    for (op, response) in responses() {
        let mut out = Vec::new();
        Reply { zxid: 9, result: Ok(response) }.encode(5, &mut out);
        replies.push((op, out.split_off(4)));
    }
    let commands: Vec<_> = commands().iter().map(Command::encode).collect();
    let mut member = Member::default();
    let mut restarting = Member::default();
    for member in [&mut member, &mut restarting] {
        // Use up the first zxid, so that the session gets the id 2, which the commands refer to.
        member.write_all(&anonymous(), &[create("/first")]);
        assert_eq!(member.connect().session, 2);
    }
    let mut applied = 0;
    for round in 0..20_000 {
        let frame = damaged(&frames[random.usize(..frames.len())], &mut random);
        if let Some((_, Ok(Request::Read(read)))) = Request::decode(&frame) {
            // The response does not matter here.
            drop(member.tree.read(&anonymous(), &read));
        }
        let (op, reply) = &replies[random.usize(..replies.len())];
        Reply::decode(*op, &damaged(reply, &mut random));
        let noise: Vec<u8> = (0..random.usize(..60)).map(|_| random.u8(..)).collect();
        ConnectRequest::decode(&noise);
        ConnectResponse::decode(&noise);
        decode_notification(&noise);
        assert_eq!(Request::decode(&noise).is_none(), noise.len() < 8);
        Command::decode(&noise);
        let command = &commands[random.usize(..commands.len())];
        let command = if random.bool() { damaged(command, &mut random) } else { command.clone() };
        if let Some(command) = Command::decode(&command) {
            member.clock_ms += random.u64(..100);
            restarting.clock_ms = member.clock_ms;
            let outcomes = member.entry(std::slice::from_ref(&command));
            assert_eq!(outcomes, restarting.entry(std::slice::from_ref(&command)));
            assert_eq!(member.notices, restarting.notices);
            assert_eq!(member.facts, restarting.facts, "round {round}: {command:?}");
            applied += 1;
        }
        if round % 200 == 199 {
            restarting = restarting.restarted();
            assert_eq!(restarting.tree.figures(), member.tree.figures());
        }
    }
    assert!(applied > 10_000, "{applied} commands were sound");
}

/// Regression: a request of less than a megabyte overflowed the stack, which crashed the member.
#[test]
fn nested_multis_are_refused_without_recursion() {
    let headers = |op: i32| {
        let header = [&op.to_be_bytes()[..], &[0], &(-1i32).to_be_bytes()].concat();
        header.repeat(100_000)
    };
    for outer in [op::MULTI, op::MULTI_READ] {
        for inner in [op::MULTI, op::MULTI_READ] {
            let start = [7i32.to_be_bytes(), outer.to_be_bytes()].concat();
            let frame = [start, headers(inner)].concat();
            let (_, request) = Request::decode(&frame).unwrap();
            assert_eq!(request, Err(Code::MarshallingError), "{inner} in {outer}");
        }
    }
}

#[test]
fn a_notification_has_the_bytes_that_clients_expect() {
    let mut out = Vec::new();
    Event { kind: EventKind::Deleted, path: "/a", zxid: 3, acl: &[] }.encode(&mut out);
    let expected = [
        &[0, 0, 0, 30][..],
        &[255, 255, 255, 255],
        &[0, 0, 0, 0, 0, 0, 0, 3],
        &[0, 0, 0, 0],
        &[0, 0, 0, 2],
        &[0, 0, 0, 3],
        &[0, 0, 0, 2, b'/', b'a'],
    ];
    assert_eq!(out, expected.concat());
}
