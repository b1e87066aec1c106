//! The requests that clients send once the session is established. Each has a header, followed by the operation's
//! record.

use crate::Code;
use crate::acl::{self, Acl, Id};
use crate::jute::Jute;

/// Opcodes.
pub mod op {
    #![expect(missing_docs, reason = "they are the operations of the variants below")]
    pub const CREATE: i32 = 1;
    pub const DELETE: i32 = 2;
    pub const EXISTS: i32 = 3;
    pub const GET_DATA: i32 = 4;
    pub const SET_DATA: i32 = 5;
    pub const GET_ACL: i32 = 6;
    pub const SET_ACL: i32 = 7;
    pub const GET_CHILDREN: i32 = 8;
    pub const SYNC: i32 = 9;
    pub const PING: i32 = 11;
    pub const GET_CHILDREN2: i32 = 12;
    pub const CHECK: i32 = 13;
    pub const MULTI: i32 = 14;
    pub const CREATE2: i32 = 15;
    pub const RECONFIG: i32 = 16;
    pub const CHECK_WATCHES: i32 = 17;
    pub const REMOVE_WATCHES: i32 = 18;
    pub const CREATE_CONTAINER: i32 = 19;
    pub const CREATE_TTL: i32 = 21;
    pub const MULTI_READ: i32 = 22;
    pub const AUTH: i32 = 100;
    pub const SET_WATCHES: i32 = 101;
    pub const SASL: i32 = 102;
    pub const GET_EPHEMERALS: i32 = 103;
    pub const GET_ALL_CHILDREN_NUMBER: i32 = 104;
    pub const SET_WATCHES2: i32 = 105;
    pub const ADD_WATCH: i32 = 106;
    pub const WHO_AM_I: i32 = 107;
    pub const CLOSE_SESSION: i32 = -11;
    /// A Quorate extension. The number avoids ZooKeeper's opcodes, which end at 107, and those of ClickHouse Keeper,
    /// which begin at 500.
    pub const RAISE_COUNTERS: i32 = 20_001;
    /// Marks a failed operation among the results of a `multi`. Also marks the end of a list of operations.
    pub const ERROR: i32 = -1;
}

/// Flags of `create`.
pub mod flag {
    /// The node lives until it is deleted.
    pub const PERSISTENT: i32 = 0;
    /// The node is deleted when its session ends.
    pub const EPHEMERAL: i32 = 1;
    /// A number is appended to the name.
    pub const SEQUENTIAL: i32 = 2;
    /// Both ephemeral and sequential.
    pub const EPHEMERAL_SEQUENTIAL: i32 = 3;
    /// The node is deleted once its last child is deleted.
    pub const CONTAINER: i32 = 4;
    /// The node is deleted when it has no children and was not modified for its TTL.
    pub const TTL: i32 = 5;
    /// A TTL node with a number appended to its name.
    pub const TTL_SEQUENTIAL: i32 = 6;
}

/// Creates a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Create<'a> {
    /// One of [`op::CREATE`], [`op::CREATE2`], [`op::CREATE_CONTAINER`] and [`op::CREATE_TTL`]. All but the first are
    /// answered with a Stat.
    pub op: i32,
    /// The path. For a sequential node, the sequence number is appended to it.
    pub path: &'a str,
    /// The data; `None` is null.
    pub data: Option<&'a [u8]>,
    /// The ACL.
    pub acl: Vec<Acl>,
    /// One of [`flag`].
    pub flags: i32,
    /// How long a TTL node lives without being modified; -1 for all other kinds of nodes.
    pub ttl_ms: i64,
}

/// A request that changes the tree, or can be part of a `multi`. An expected version of -1 matches any version.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields are those of ZooKeeper's records")]
pub enum Write<'a> {
    /// Creates a node.
    Create(Create<'a>),
    /// Deletes a node without children.
    Delete { path: &'a str, version: i32 },
    /// Replaces the data.
    SetData { path: &'a str, data: Option<&'a [u8]>, version: i32 },
    /// Replaces the ACL, if the node's `aversion` matches `version`.
    SetAcl { path: &'a str, acl: Vec<Acl>, version: i32 },
    /// Fails unless the node has this version. Allowed only in a `multi`.
    Check { path: &'a str, version: i32 },
    /// Raises the version of a node to at least `version`. Also ensures that the node's next sequential child gets a
    /// number of at least `creates`. Used when copying the data of a ZooKeeper ensemble. Not allowed in a `multi`.
    RaiseCounters { path: &'a str, version: i32, creates: i64 },
    /// All operations are executed, or none.
    Multi(Vec<Write<'a>>),
    /// A read between two writes of the same session. This lets a single command contain the writes and the read. Not
    /// allowed in a `multi`.
    Read(Read<'a>),
}

impl<'a> Write<'a> {
    /// The opcode.
    pub fn op(&self) -> i32 {
        match self {
            Write::Create(create) => create.op,
            Write::Delete { .. } => op::DELETE,
            Write::SetData { .. } => op::SET_DATA,
            Write::SetAcl { .. } => op::SET_ACL,
            Write::Check { .. } => op::CHECK,
            Write::RaiseCounters { .. } => op::RAISE_COUNTERS,
            Write::Multi(_) => op::MULTI,
            Write::Read(read) => read.op(),
        }
    }

    /// Whether it creates nodes or replaces their data.
    pub fn adds_data(&self) -> bool {
        match self {
            Write::Create(_) | Write::SetData { .. } => true,
            Write::Delete { .. }
            | Write::SetAcl { .. }
            | Write::Check { .. }
            | Write::RaiseCounters { .. }
            | Write::Read(_) => false,
            Write::Multi(writes) => writes.iter().any(Write::adds_data),
        }
    }

    /// Whether it can make the tree larger.
    pub fn may_grow(&self) -> bool {
        self.adds_data() || matches!(self, Write::SetAcl { .. })
    }

    /// An upper bound of the memory for the copies of `ids` that replace `auth` entries in the ACLs of the request.
    pub fn copied_ids_bytes(&self, ids: &[Id]) -> u64 {
        match self {
            Write::Create(Create { acl, .. }) | Write::SetAcl { acl, .. } => {
                acl::copied_size(acl, ids).memory_bytes()
            }
            Write::Multi(writes) => writes.iter().map(|write| write.copied_ids_bytes(ids)).sum(),
            _ => 0,
        }
    }

    fn take_record(op: i32, from: &mut &'a [u8]) -> Option<Write<'a>> {
        Some(match op {
            op::CREATE | op::CREATE2 | op::CREATE_CONTAINER | op::CREATE_TTL => {
                Write::Create(Create {
                    op,
                    path: Jute::read(from)?,
                    data: Jute::read(from)?,
                    acl: Jute::read(from)?,
                    flags: Jute::read(from)?,
                    ttl_ms: if op == op::CREATE_TTL { Jute::read(from)? } else { -1 },
                })
            }
            op::DELETE => Write::Delete { path: Jute::read(from)?, version: Jute::read(from)? },
            op::SET_DATA => Write::SetData {
                path: Jute::read(from)?,
                data: Jute::read(from)?,
                version: Jute::read(from)?,
            },
            op::SET_ACL => Write::SetAcl {
                path: Jute::read(from)?,
                acl: Jute::read(from)?,
                version: Jute::read(from)?,
            },
            op::CHECK => Write::Check { path: Jute::read(from)?, version: Jute::read(from)? },
            op::RAISE_COUNTERS => Write::RaiseCounters {
                path: Jute::read(from)?,
                version: Jute::read(from)?,
                creates: Jute::read(from)?,
            },
            op::MULTI => Write::Multi(take_operations(from, |op, from| {
                let is_part = !matches!(op, op::MULTI | op::SET_ACL | op::RAISE_COUNTERS);
                let write = is_part.then(|| Write::take_record(op, from))??;
                // As in ZooKeeper, a `multi` with invalid create flags is refused as a whole.
                let has_flags =
                    |create: &Create<'_>| (0..=flag::TTL_SEQUENTIAL).contains(&create.flags);
                let is_valid = match &write {
                    Write::Create(create) => has_flags(create),
                    Write::Read(_) => false,
                    _ => true,
                };
                is_valid.then_some(write)
            })?),
            _ => Write::Read(Read::take_record(op, from)?),
        })
    }

    fn put_record(&self, out: &mut Vec<u8>) {
        match self {
            Write::Create(create) => {
                create.path.put(out);
                create.data.put(out);
                create.acl.put(out);
                create.flags.put(out);
                if create.op == op::CREATE_TTL {
                    create.ttl_ms.put(out);
                }
            }
            Write::Delete { path, version } | Write::Check { path, version } => {
                path.put(out);
                version.put(out);
            }
            Write::SetData { path, data, version } => {
                path.put(out);
                data.put(out);
                version.put(out);
            }
            Write::SetAcl { path, acl, version } => {
                path.put(out);
                acl.put(out);
                version.put(out);
            }
            Write::RaiseCounters { path, version, creates } => {
                path.put(out);
                version.put(out);
                creates.put(out);
            }
            Write::Multi(writes) => {
                for write in writes {
                    MultiHeader::of_request(write.op()).put(out);
                    write.put_record(out);
                }
                MultiHeader::END.put(out);
            }
            Write::Read(read) => read.put_record(out),
        }
    }
}

/// The encoding in the log: the opcode, then the record of the operation.
impl<'a> Jute<'a> for Write<'a> {
    fn read(from: &mut &'a [u8]) -> Option<Self> {
        let op = i32::read(from)?;
        Write::take_record(op, from)
    }

    fn put(&self, out: &mut Vec<u8>) {
        self.op().put(out);
        self.put_record(out);
    }
}

/// The header that precedes each operation and each result of a `multi`. A final header ends the list.
pub(crate) struct MultiHeader {
    /// The opcode. It is [`op::ERROR`] for a failed operation and in the final header.
    pub(crate) op: i32,
    pub(crate) is_end: bool,
    pub(crate) error: i32,
}

impl MultiHeader {
    pub(crate) const END: MultiHeader = MultiHeader { op: op::ERROR, is_end: true, error: -1 };

    fn of_request(op: i32) -> MultiHeader {
        MultiHeader { op, is_end: false, error: -1 }
    }
}

impl Jute<'_> for MultiHeader {
    fn read(from: &mut &[u8]) -> Option<Self> {
        Some(MultiHeader {
            op: Jute::read(from)?,
            is_end: Jute::read(from)?,
            error: Jute::read(from)?,
        })
    }

    fn put(&self, out: &mut Vec<u8>) {
        self.op.put(out);
        self.is_end.put(out);
        self.error.put(out);
    }
}

/// The operations of a `multi` or `multiRead`.
fn take_operations<'a, T>(
    from: &mut &'a [u8],
    mut take: impl FnMut(i32, &mut &'a [u8]) -> Option<T>,
) -> Option<Vec<T>> {
    let mut operations = Vec::new();
    loop {
        let header = MultiHeader::read(from)?;
        if header.is_end {
            return Some(operations);
        }
        operations.push(take(header.op, from)?);
    }
}

/// A request that only reads the tree. If `watch` is true, the request also sets a one-shot watch.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields are those of ZooKeeper's records")]
pub enum Read<'a> {
    /// The Stat of a node.
    Exists { path: &'a str, watch: bool },
    /// The data of a node.
    GetData { path: &'a str, watch: bool },
    /// The names of a node's children; with the node's Stat if it is `getChildren2`.
    GetChildren { path: &'a str, watch: bool, has_stat: bool },
    /// The ACL of a node.
    GetAcl { path: &'a str },
    /// The number of nodes below this one.
    GetAllChildrenNumber { path: &'a str },
    /// This session's ephemeral nodes whose paths begin with `prefix`.
    GetEphemerals { prefix: &'a str },
    /// Several `GetData` and `GetChildren` operations, each with its own result.
    Multi(Vec<Read<'a>>),
}

impl<'a> Read<'a> {
    fn op(&self) -> i32 {
        match self {
            Read::Exists { .. } => op::EXISTS,
            Read::GetData { .. } => op::GET_DATA,
            Read::GetChildren { has_stat: false, .. } => op::GET_CHILDREN,
            Read::GetChildren { has_stat: true, .. } => op::GET_CHILDREN2,
            Read::GetAcl { .. } => op::GET_ACL,
            Read::GetAllChildrenNumber { .. } => op::GET_ALL_CHILDREN_NUMBER,
            Read::GetEphemerals { .. } => op::GET_EPHEMERALS,
            Read::Multi(_) => op::MULTI_READ,
        }
    }

    fn take_record(op: i32, from: &mut &'a [u8]) -> Option<Read<'a>> {
        if op == op::MULTI_READ {
            let reads = take_operations(from, |op, from| {
                // Check the operation before decoding it: nested multis would overflow the stack.
                let is_part = matches!(op, op::GET_DATA | op::GET_CHILDREN);
                match is_part.then(|| Read::take_record(op, from))?? {
                    Read::GetData { path, .. } => Some(Read::GetData { path, watch: false }),
                    Read::GetChildren { path, .. } => {
                        Some(Read::GetChildren { path, watch: false, has_stat: false })
                    }
                    _ => None,
                }
            });
            return reads.map(Read::Multi);
        }
        let path = Jute::read(from)?;
        Some(match op {
            op::EXISTS => Read::Exists { path, watch: Jute::read(from)? },
            op::GET_DATA => Read::GetData { path, watch: Jute::read(from)? },
            op::GET_CHILDREN | op::GET_CHILDREN2 => Read::GetChildren {
                path,
                watch: Jute::read(from)?,
                has_stat: op == op::GET_CHILDREN2,
            },
            op::GET_ACL => Read::GetAcl { path },
            op::GET_ALL_CHILDREN_NUMBER => Read::GetAllChildrenNumber { path },
            op::GET_EPHEMERALS => Read::GetEphemerals { prefix: path },
            _ => return None,
        })
    }

    fn put_record(&self, out: &mut Vec<u8>) {
        match self {
            Read::Exists { path, watch }
            | Read::GetData { path, watch }
            | Read::GetChildren { path, watch, .. } => {
                path.put(out);
                watch.put(out);
            }
            Read::GetAcl { path } | Read::GetAllChildrenNumber { path } => path.put(out),
            Read::GetEphemerals { prefix } => prefix.put(out),
            Read::Multi(reads) => {
                for read in reads {
                    MultiHeader::of_request(read.op()).put(out);
                    read.put_record(out);
                }
                MultiHeader::END.put(out);
            }
        }
    }
}

/// The watches that a client had before it reconnected.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SetWatches<'a> {
    /// The last zxid that the client saw.
    pub relative_zxid: i64,
    /// Paths with watches set by `getData`, or by an `exists` that found the node.
    pub data: Vec<&'a str>,
    /// Paths with watches set by an `exists` that found no node.
    pub exist: Vec<&'a str>,
    /// Paths with watches set by `getChildren`.
    pub child: Vec<&'a str>,
    /// Paths with persistent watches; only in `setWatches2`.
    pub persistent: Vec<&'a str>,
    /// Paths with persistent recursive watches; only in `setWatches2`.
    pub recursive: Vec<&'a str>,
}

/// Any request.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields are those of ZooKeeper's records")]
pub enum Request<'a> {
    /// Goes through the log.
    Write(Write<'a>),
    /// Served by the member that the client is connected to.
    Read(Read<'a>),
    /// Waits until the member has applied all entries that were committed before this request.
    Sync { path: &'a str },
    /// A heartbeat.
    Ping,
    /// Ends the session.
    CloseSession,
    /// Adds an identity to the connection.
    Auth { scheme: &'a str, auth: &'a [u8] },
    /// A step of a SASL exchange.
    Sasl { token: &'a [u8] },
    /// Restores the watches after a reconnect.
    SetWatches(SetWatches<'a>),
    /// Adds a persistent watch. `mode` is 1 for a recursive watch, and 0 otherwise.
    AddWatch { path: &'a str, mode: i32 },
    /// Fails if there is no such watch.
    CheckWatches { path: &'a str, kind: i32 },
    /// Removes a watch.
    RemoveWatches { path: &'a str, kind: i32 },
    /// The identities of the connection.
    WhoAmI,
    /// Changes the ensemble, which ZooKeeper refuses by default.
    Reconfig,
}

/// The header of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestHeader {
    /// The client's number for the request, which the reply repeats.
    pub xid: i32,
    /// The operation, one of [`op`].
    pub op: i32,
}

impl<'a> Request<'a> {
    /// Decodes a frame without its length. Returns `None` if it is too short for a header, in which case the connection
    /// is closed.
    ///
    /// If only the header can be decoded, the inner `Result` holds the error code to send to the client. It is either
    /// [`Code::MarshallingError`] or [`Code::Unimplemented`]. After `Unimplemented`, the connection is closed.
    pub fn decode(frame: &'a [u8]) -> Option<(RequestHeader, Result<Request<'a>, Code>)> {
        let from = &mut &*frame;
        let header = RequestHeader { xid: Jute::read(from)?, op: Jute::read(from)? };
        let is_known = matches!(header.op, 1..=9 | 11 | 12 | 14..=19 | 21 | 22 | 100..=107 | -11)
            || header.op == op::RAISE_COUNTERS;
        let request = if is_known {
            Request::take_record(header.op, from).ok_or(Code::MarshallingError)
        } else {
            Err(Code::Unimplemented)
        };
        Some((header, request))
    }

    fn take_record(op: i32, from: &mut &'a [u8]) -> Option<Request<'a>> {
        Some(match op {
            op::SYNC => Request::Sync { path: Jute::read(from)? },
            op::PING => Request::Ping,
            op::CLOSE_SESSION => Request::CloseSession,
            op::AUTH => {
                let _type = i32::read(from)?;
                let scheme = Jute::read(from)?;
                Request::Auth { scheme, auth: Option::<&[u8]>::read(from)?.unwrap_or_default() }
            }
            op::SASL => Request::Sasl { token: Option::<&[u8]>::read(from)?.unwrap_or_default() },
            op::SET_WATCHES | op::SET_WATCHES2 => {
                let mut watches = SetWatches {
                    relative_zxid: Jute::read(from)?,
                    data: Jute::read(from)?,
                    exist: Jute::read(from)?,
                    child: Jute::read(from)?,
                    ..SetWatches::default()
                };
                if op == op::SET_WATCHES2 {
                    watches.persistent = Jute::read(from)?;
                    watches.recursive = Jute::read(from)?;
                }
                Request::SetWatches(watches)
            }
            op::ADD_WATCH => Request::AddWatch { path: Jute::read(from)?, mode: Jute::read(from)? },
            op::CHECK_WATCHES => {
                Request::CheckWatches { path: Jute::read(from)?, kind: Jute::read(from)? }
            }
            op::REMOVE_WATCHES => {
                Request::RemoveWatches { path: Jute::read(from)?, kind: Jute::read(from)? }
            }
            op::WHO_AM_I => Request::WhoAmI,
            op::RECONFIG => Request::Reconfig,
            op::EXISTS
            | op::GET_DATA
            | op::GET_ACL
            | op::GET_CHILDREN
            | op::GET_CHILDREN2
            | op::MULTI_READ
            | op::GET_EPHEMERALS
            | op::GET_ALL_CHILDREN_NUMBER => Request::Read(Read::take_record(op, from)?),
            _ => Request::Write(Write::take_record(op, from)?),
        })
    }

    fn op(&self) -> i32 {
        match self {
            Request::Write(write) => write.op(),
            Request::Read(read) => read.op(),
            Request::Sync { .. } => op::SYNC,
            Request::Ping => op::PING,
            Request::CloseSession => op::CLOSE_SESSION,
            Request::Auth { .. } => op::AUTH,
            Request::Sasl { .. } => op::SASL,
            Request::SetWatches(watches)
                if watches.persistent.is_empty() && watches.recursive.is_empty() =>
            {
                op::SET_WATCHES
            }
            Request::SetWatches(_) => op::SET_WATCHES2,
            Request::AddWatch { .. } => op::ADD_WATCH,
            Request::CheckWatches { .. } => op::CHECK_WATCHES,
            Request::RemoveWatches { .. } => op::REMOVE_WATCHES,
            Request::WhoAmI => op::WHO_AM_I,
            Request::Reconfig => op::RECONFIG,
        }
    }

    /// Appends the request as a frame with its length, as a client sends it. Returns the opcode, which is needed to
    /// decode the response.
    pub fn encode(&self, xid: i32, out: &mut Vec<u8>) -> i32 {
        let op = self.op();
        crate::frame::put(out, |out| {
            xid.put(out);
            op.put(out);
            self.put_record(out);
        });
        op
    }

    fn put_record(&self, out: &mut Vec<u8>) {
        match self {
            Request::Write(write) => write.put_record(out),
            Request::Read(read) => read.put_record(out),
            Request::Sync { path } => path.put(out),
            Request::Ping | Request::CloseSession | Request::WhoAmI => {}
            Request::Auth { scheme, auth } => {
                0.put(out);
                scheme.put(out);
                Some(*auth).put(out);
            }
            Request::Sasl { token } => Some(*token).put(out),
            Request::SetWatches(watches) => {
                watches.relative_zxid.put(out);
                watches.data.put(out);
                watches.exist.put(out);
                watches.child.put(out);
                if self.op() == op::SET_WATCHES2 {
                    watches.persistent.put(out);
                    watches.recursive.put(out);
                }
            }
            Request::AddWatch { path, mode: number }
            | Request::CheckWatches { path, kind: number }
            | Request::RemoveWatches { path, kind: number } => {
                path.put(out);
                number.put(out);
            }
            Request::Reconfig => {
                for servers in ["", "", ""] {
                    servers.put(out);
                }
                (-1i64).put(out);
            }
        }
    }
}
