//! Sends random requests to the tree, and compares the results with a minimal model and with members that restart.

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::member::{Member, anonymous, create_with, delete, open_acl, set};
use quorate_data_model::DataModel as _;
use quorate_zookeeper::{Caller, Code, Command, Outcome, Read, Response, Stat, Write, flag, op};

/// A node of the model: its Stat and data. `creates` counts the children that were ever created.
#[derive(Debug, Clone, PartialEq)]
struct Node {
    stat: Stat,
    data: Option<Vec<u8>>,
    creates: i32,
    flags: i32,
}

/// Nodes by path, and nothing else.
#[derive(Debug, Clone, Default)]
struct Model {
    nodes: BTreeMap<String, Node>,
    zxid: i64,
    now_ms: i64,
}

fn parent_of(path: &str) -> String {
    let (parent, _) = path.rsplit_once('/').expect("paths have a slash");
    if parent.is_empty() { "/".into() } else { parent.into() }
}

impl Model {
    fn children(&self, path: &str) -> Vec<String> {
        let prefix = if path == "/" { "/".to_owned() } else { format!("{path}/") };
        let below = self.nodes.keys().filter_map(|it| it.strip_prefix(&prefix));
        below.filter(|name| !name.is_empty() && !name.contains('/')).map(str::to_owned).collect()
    }

    fn stat(&self, path: &str) -> Stat {
        let node = &self.nodes[path];
        let children = self.children(path).len() as i32;
        Stat {
            cversion: 2 * node.creates - children,
            num_children: children,
            data_length: node.data.as_ref().map_or(0, Vec::len) as i32,
            ..node.stat
        }
    }

    fn write(&mut self, caller: &Caller, write: &Write<'_>) -> Result<Response<'static>, Code> {
        let version = |node: &Node, expected: i32| {
            let fits = expected == -1 || node.stat.version == expected;
            if fits { Ok(()) } else { Err(Code::BadVersion) }
        };
        match write {
            Write::Create(create) => {
                let parent = parent_of(create.path);
                let above = self.nodes.get(&parent).ok_or(Code::NoNode)?.clone();
                let mut path = create.path.to_owned();
                if matches!(create.flags, 2 | 3 | 6) {
                    path += &format!("{:010}", above.creates);
                }
                if self.nodes.contains_key(&path) {
                    return Err(Code::NodeExists);
                }
                if above.stat.ephemeral_owner != 0 {
                    return Err(Code::NoChildrenForEphemerals);
                }
                let zxid = self.zxid;
                let now_ms = self.now_ms;
                let is_ephemeral = matches!(create.flags, 1 | 3);
                let stat = Stat {
                    czxid: zxid,
                    mzxid: zxid,
                    pzxid: zxid,
                    ctime_ms: now_ms,
                    mtime_ms: now_ms,
                    ephemeral_owner: if is_ephemeral { caller.session } else { 0 },
                    ..Stat::default()
                };
                let data = create.data.map(<[u8]>::to_vec);
                self.nodes
                    .insert(path.clone(), Node { stat, data, creates: 0, flags: create.flags });
                let above = self.nodes.get_mut(&parent).expect("it was just read");
                above.creates += 1;
                above.stat.pzxid = zxid;
                let stat = (create.op != op::CREATE).then(|| self.stat(&path));
                Ok(Response::Created { path: path.into(), stat })
            }
            Write::Delete { path, version: expected } => {
                let node = self.nodes.get(*path).ok_or(Code::NoNode)?;
                version(node, *expected)?;
                if !self.children(path).is_empty() {
                    return Err(Code::NotEmpty);
                }
                self.remove(path);
                Ok(Response::Deleted)
            }
            Write::SetData { path, data, version: expected } => {
                let zxid = self.zxid;
                let now_ms = self.now_ms;
                let node = self.nodes.get_mut(*path).ok_or(Code::NoNode)?;
                version(node, *expected)?;
                node.data = data.map(<[u8]>::to_vec);
                node.stat.version += 1;
                node.stat.mzxid = zxid;
                node.stat.mtime_ms = now_ms;
                Ok(Response::Stat(self.stat(path)))
            }
            Write::SetAcl { path, .. } => {
                self.nodes.get_mut(*path).ok_or(Code::NoNode)?.stat.aversion += 1;
                Ok(Response::Stat(self.stat(path)))
            }
            Write::Read(read) => {
                let Read::GetData { path, .. } = read else { panic!("{read:?}") };
                let data = self.nodes.get(*path).ok_or(Code::NoNode)?.data.clone();
                Ok(Response::Data { data: data.map(Cow::Owned), stat: self.stat(path) })
            }
            Write::Check { path, version: expected } => {
                version(self.nodes.get(*path).ok_or(Code::NoNode)?, *expected)?;
                Ok(Response::Checked)
            }
            Write::RaiseCounters { path, version, creates } => {
                let zxid = self.zxid;
                let now_ms = self.now_ms;
                let node = self.nodes.get_mut(*path).ok_or(Code::NoNode)?;
                let creates = i32::try_from(*creates).expect("it is small");
                if creates > node.creates && node.stat.ephemeral_owner != 0 {
                    return Err(Code::NoChildrenForEphemerals);
                }
                if *version > node.stat.version {
                    let stat = &mut node.stat;
                    stat.version = *version;
                    stat.mzxid = zxid;
                    stat.mtime_ms = now_ms;
                }
                if creates > node.creates {
                    node.creates = creates;
                    node.stat.pzxid = zxid;
                }
                Ok(Response::Empty)
            }
            Write::Multi(writes) => {
                let before = self.nodes.clone();
                let mut results = Vec::new();
                for (at, write) in writes.iter().enumerate() {
                    match self.write(caller, write) {
                        Ok(response) => results.push(Ok(response)),
                        Err(code) => {
                            self.nodes = before;
                            return Ok(Response::Failed { len: writes.len(), at, code });
                        }
                    }
                }
                Ok(Response::Multi(results))
            }
        }
    }

    fn remove(&mut self, path: &str) {
        self.nodes.remove(path);
        let parent = self.nodes.get_mut(&parent_of(path)).expect("it has a parent");
        parent.stat.pzxid = self.zxid;
    }
}

/// Whether a node is one of ZooKeeper's own, which the model does not contain.
fn is_system(path: &str) -> bool {
    path.starts_with("/zookeeper")
}

fn compare(member: &Member, model: &Model) {
    let caller = anonymous();
    let mut paths = vec!["/".to_owned()];
    let mut seen = 0;
    while let Some(path) = paths.pop() {
        let data = member.tree.read(&caller, &Read::GetData { path: &path, watch: false });
        let Ok(Response::Data { data, mut stat }) = data else { panic!("{path}: {data:?}") };
        let children = Read::GetChildren { path: &path, watch: false, has_stat: false };
        let Ok(Response::Children { names, .. }) = member.tree.read(&caller, &children) else {
            panic!("{path} has children");
        };
        let mut names: Vec<String> = names.iter().map(str::to_owned).collect();
        if path == "/" {
            names.retain(|name| name != "zookeeper");
            stat.num_children -= 1;
            stat.cversion += 1;
        }
        assert_eq!(data.map(|data| data.into_owned()), model.nodes[&path].data, "{path}");
        assert_eq!(stat, model.stat(&path), "{path}");
        assert_eq!(names, model.children(&path), "{path}");
        seen += 1;
        let prefix = if path == "/" { "" } else { &path };
        paths.extend(names.iter().map(|name| format!("{prefix}/{name}")));
    }
    assert_eq!(seen, model.nodes.len());
    let number = member.tree.read(&caller, &Read::GetAllChildrenNumber { path: "/" });
    assert_eq!(number, Ok(Response::Number(seen as i32 - 1 + 3)));
}

struct Random(fastrand::Rng);

impl Random {
    fn path(&mut self) -> String {
        let names = ["a", "b", "c", "dd", "e-"];
        let depth = self.0.usize(1..4);
        (0..depth).map(|_| format!("/{}", names[self.0.usize(..names.len())])).collect()
    }

    /// A path that often exists.
    fn known_path(&mut self, model: &Model) -> String {
        if model.nodes.len() < 2 || self.0.u32(..4) == 0 {
            return self.path();
        }
        let at = self.0.usize(1..model.nodes.len());
        model.nodes.keys().nth(at).expect("below the length").clone()
    }

    fn write<'a>(&mut self, path: &'a str, data: &'a [u8], is_full: bool) -> Write<'a> {
        let version = if self.0.u32(..4) == 0 { self.0.i32(0..3) } else { -1 };
        let data = (self.0.u32(..8) != 0).then_some(data);
        match self.0.u32(if is_full { 4 } else { 0 }..10) {
            0..5 => {
                let mut write = create_with(path, self.0.i32(0..7));
                if let Write::Create(create) = &mut write {
                    create.data = data;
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
}

/// Applies one log entry to the model, and returns the outcomes that the real tree must produce.
fn expected(
    model: &mut Model,
    caller: &Caller,
    writes: &[Write<'_>],
) -> Vec<Result<Response<'static>, Code>> {
    let replies = writes.iter().map(|write| {
        model.zxid += i64::from(!matches!(write, Write::Read(_)));
        model.write(caller, write)
    });
    replies.collect()
}

#[test]
#[ignore = "slow"]
fn random_requests_do_what_a_simple_tree_does_also_after_restarts() {
    let seed = std::env::var("QUORATE_SEED").ok().and_then(|seed| seed.parse().ok());
    let seed = seed.unwrap_or_else(|| fastrand::u64(..));
    eprintln!("QUORATE_SEED={seed}");
    let mut random = Random(fastrand::Rng::with_seed(seed));
    let mut member = Member::default();
    let mut model = Model::default();
    // The other member delays removals and restarts at other times, but must always agree.
    let mut other = Member::default();
    let root = Node { stat: Stat::default(), data: Some(Vec::new()), creates: 0, flags: 0 };
    model.nodes.insert("/".into(), root);
    let mut callers: Vec<Caller> = Vec::new();
    for round in 0..3000 {
        member.clock_ms += random.0.u64(..20);
        other.clock_ms = member.clock_ms;
        model.now_ms = member.clock_ms as i64;
        if callers.is_empty() || random.0.u32(..100) == 0 {
            callers.push(member.connect());
            assert_eq!(callers.last(), Some(&other.connect()));
            model.zxid += 1;
        }
        let at = random.0.usize(..callers.len());
        let caller = callers[at].clone();
        if random.0.u32(..200) == 0 {
            callers.remove(at);
            let close = [Command::CloseSession { session: caller.session, epoch: caller.epoch }];
            assert_eq!(member.entry(&close), other.entry(&close));
            model.zxid += 1;
            let is_own = |(path, node): (&String, &Node)| {
                (node.stat.ephemeral_owner == caller.session).then(|| path.clone())
            };
            let gone: Vec<String> = model.nodes.iter().filter_map(is_own).collect();
            gone.iter().for_each(|path| model.remove(path));
            continue;
        }
        if random.0.u32(..10) == 0 {
            // The renewals of several sessions share one record. A restarted member must load the same sessions from
            // it.
            let heard = callers.iter().filter(|_| random.0.bool()).map(|it| it.session);
            let mut commands = vec![Command::RenewSessions(heard.collect())];
            if random.0.u32(..4) == 0 {
                let session = callers[at].session;
                let password = [1; 16];
                commands.push(Command::MoveSession { session, password, timeout_ms: 5000 });
                callers[at].epoch += 1;
            }
            assert_eq!(member.entry(&commands), other.entry(&commands));
            assert!(member.tree.sessions().eq(other.tree.sessions()));
        }
        let caller = callers[at].clone();
        let data = vec![b'x'; random.0.usize(..50)];
        let paths: Vec<String> = (0..12).map(|_| random.known_path(&model)).collect();
        let is_full = model.nodes.len() > 100;
        let mut writes: Vec<Write<'_>> = Vec::new();
        for group in paths.chunks(4).take(random.0.usize(1..4)) {
            if random.0.u32(..3) == 0 {
                writes.push(Write::Read(Read::GetData { path: &group[3], watch: false }));
            }
            if random.0.u32(..3) == 0 {
                let parts = group.iter().map(|path| random.write(path, &data, is_full));
                writes.push(Write::Multi(parts.collect()));
                continue;
            }
            writes.push(match random.write(&group[0], &data, is_full) {
                Write::Check { path, version: -1 } => {
                    Write::SetAcl { path, acl: open_acl(), version: -1 }
                }
                Write::Check { path, version } => {
                    Write::RaiseCounters { path, version, creates: random.0.i64(0..9) }
                }
                write => write,
            });
        }
        let replies = member.write_all(&caller, &writes);
        assert_eq!(replies, other.write_all(&caller, &writes));
        let results: Vec<_> = replies.iter().map(|reply| reply.result.clone()).collect();
        assert_eq!(results, expected(&mut model, &caller, &writes), "{writes:?}");
        assert_eq!(replies.last().unwrap().zxid, model.zxid);
        assert_eq!(member.notices, other.notices);
        assert_eq!(member.facts, other.facts, "both wrote the same records");
        if round % 20 == 0 {
            compare(&member, &model);
            other.is_pinned = random.0.bool();
            other.remove_some(random.0.usize(..20));
            if random.0.bool() {
                let is_pinned = other.is_pinned;
                other = other.restarted();
                other.is_pinned = is_pinned;
                assert_eq!(other.tree.encode_metadata(), other.facts);
                assert_eq!(other.tree.figures(), member.tree.figures());
                assert!(other.tree.sessions().eq(member.tree.sessions()));
                compare(&other, &model);
            }
        }
    }
    assert!(model.nodes.len() > 30, "{} nodes", model.nodes.len());
    assert!(!model.nodes.keys().any(|path| is_system(path)));
    // Once all outdated records are removed, both members' storages must be equal.
    other.is_pinned = false;
    other.remove_some(usize::MAX);
    assert_eq!(other.records, member.records);
}

/// The tree lists the containers and TTL nodes that are due, also after a restart.
#[test]
fn idle_nodes_are_due_after_their_time() {
    let mut member = Member { clock_ms: 1000, ..Member::default() };
    let caller = member.connect();
    let writes = [
        create_with("/c", flag::CONTAINER),
        create_with("/c/child", flag::PERSISTENT),
        create_with("/new", flag::CONTAINER),
        create_with("/t", flag::TTL),
        create_with("/t/child", flag::PERSISTENT),
        create_with("/touched", flag::TTL),
    ];
    assert!(member.write_all(&caller, &writes).iter().all(|reply| reply.result.is_ok()));
    assert_eq!(member.tree.due_nodes(6000, 9), [""; 0]);
    assert_eq!(member.tree.due_nodes(6001, 9), ["/touched"]);
    member.clock_ms = 4000;
    member.write_all(&caller, &[delete("/c/child"), delete("/t/child"), set("/touched", b"")]);
    let mut member = member.restarted();
    assert_eq!(member.tree.due_nodes(4000, 9), ["/c"]);
    assert_eq!(member.tree.due_nodes(6001, 9), ["/c", "/t"]);
    assert_eq!(member.tree.due_nodes(9001, 9), ["/c", "/t", "/touched"]);
    assert_eq!(member.tree.due_nodes(9001, 1), ["/c"]);
    // Nodes that are no longer due when the command is applied must stay.
    member.write_all(&caller, &[create_with("/c/again", flag::PERSISTENT)]);
    member.clock_ms = 6001;
    let zxid = member.tree.zxid();
    let paths = ["/c", "/t", "/touched", "/new", "/", "/missing"];
    let outcomes = member.entry(&paths.map(|path| Command::DeleteIdle { path }));
    assert!(outcomes.iter().all(|outcome| *outcome == Outcome::Done));
    let left = paths.map(|path| member.stat(path).is_some());
    assert_eq!(left, [true, false, true, true, true, false]);
    assert_eq!(member.tree.zxid(), zxid + 1);
}
