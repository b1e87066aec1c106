//! What the server sends after the session is established: replies and notifications.

use std::borrow::Cow;
use std::sync::Arc;

use crate::Code;
use crate::acl::{Acl, Id};
use crate::frame;
use crate::jute::Jute;
use crate::names::Children;
use crate::request::{MultiHeader, op};

/// The xid of notifications.
pub const NOTIFICATION_XID: i32 = -1;
/// The xid of heartbeats.
pub const PING_XID: i32 = -2;
/// The connection state that a server sends in every notification.
const SYNC_CONNECTED: i32 = 3;

/// The metadata of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stat {
    /// The zxid that created the node.
    pub czxid: i64,
    /// The zxid that last set its data.
    pub mzxid: i64,
    /// When it was created, in Unix milliseconds.
    pub ctime_ms: i64,
    /// When its data was last set, in Unix milliseconds.
    pub mtime_ms: i64,
    /// How often its data was set.
    pub version: i32,
    /// How often children were created and deleted.
    pub cversion: i32,
    /// How often its ACL was set.
    pub aversion: i32,
    /// The session that owns an ephemeral node; 0 for all other nodes.
    pub ephemeral_owner: i64,
    /// The length of its data.
    pub data_length: i32,
    /// The number of its children.
    pub num_children: i32,
    /// The zxid that last created or deleted a child.
    pub pzxid: i64,
}

impl Jute<'_> for Stat {
    fn read(from: &mut &[u8]) -> Option<Self> {
        Some(Stat {
            czxid: Jute::read(from)?,
            mzxid: Jute::read(from)?,
            ctime_ms: Jute::read(from)?,
            mtime_ms: Jute::read(from)?,
            version: Jute::read(from)?,
            cversion: Jute::read(from)?,
            aversion: Jute::read(from)?,
            ephemeral_owner: Jute::read(from)?,
            data_length: Jute::read(from)?,
            num_children: Jute::read(from)?,
            pzxid: Jute::read(from)?,
        })
    }

    fn put(&self, out: &mut Vec<u8>) {
        self.czxid.put(out);
        self.mzxid.put(out);
        self.ctime_ms.put(out);
        self.mtime_ms.put(out);
        self.version.put(out);
        self.cversion.put(out);
        self.aversion.put(out);
        self.ephemeral_owner.put(out);
        self.data_length.put(out);
        self.num_children.put(out);
        self.pzxid.put(out);
    }
}

/// The record of a successful reply. Node data may be borrowed from the tree.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields are those of ZooKeeper's records")]
pub enum Response<'t> {
    /// No record: `ping`, `auth`, `setWatches`, `removeWatches`, `closeSession` and others.
    Empty,
    /// Operations that create a node. All but `create` return a Stat.
    Created { path: Arc<str>, stat: Option<Stat> },
    /// `delete`.
    Deleted,
    /// `check` in a `multi`.
    Checked,
    /// `exists`, `setData`, `setACL`.
    Stat(Stat),
    /// `getData`.
    Data { data: Option<Cow<'t, [u8]>>, stat: Stat },
    /// `getACL`.
    Acl { acl: Vec<Acl>, stat: Stat },
    /// `getChildren`, or `getChildren2` if there is a Stat.
    Children { names: Children, stat: Option<Stat> },
    /// `sync`.
    Path(String),
    /// The number for `getAllChildrenNumber`. Also the response to `addWatch`, for which the number is 0.
    Number(i32),
    /// `getEphemerals`.
    Paths(Vec<String>),
    /// `whoAmI`: schemes and users.
    Users(Vec<Id>),
    /// `sasl`; `None` is null.
    Token(Option<Vec<u8>>),
    /// A `multi` that succeeded, or a `multiRead`, whose operations can fail individually.
    Multi(Vec<Result<Response<'t>, Code>>),
    /// A `multi` of `len` operations that was not applied because operation `at` failed. The reply's header has no
    /// error.
    Failed { len: usize, at: usize, code: Code },
}

impl Response<'_> {
    /// The response to `whoAmI` of a connection with these identities.
    pub fn who_am_i(ids: &[Id]) -> Response<'static> {
        Response::Users(ids.iter().map(|id| Id::new(&id.scheme, id.user())).collect())
    }

    /// The response with its own copy of the data.
    pub fn into_owned(self) -> Response<'static> {
        match self {
            Response::Data { data, stat } => {
                Response::Data { data: data.map(|data| Cow::Owned(data.into_owned())), stat }
            }
            Response::Multi(results) => {
                let owned = |result: Result<Response<'_>, Code>| result.map(Response::into_owned);
                Response::Multi(results.into_iter().map(owned).collect())
            }
            Response::Empty => Response::Empty,
            Response::Created { path, stat } => Response::Created { path, stat },
            Response::Deleted => Response::Deleted,
            Response::Checked => Response::Checked,
            Response::Stat(stat) => Response::Stat(stat),
            Response::Acl { acl, stat } => Response::Acl { acl, stat },
            Response::Children { names, stat } => Response::Children { names, stat },
            Response::Path(path) => Response::Path(path),
            Response::Number(number) => Response::Number(number),
            Response::Paths(paths) => Response::Paths(paths),
            Response::Users(users) => Response::Users(users),
            Response::Token(token) => Response::Token(token),
            Response::Failed { len, at, code } => Response::Failed { len, at, code },
        }
    }

    /// The opcode that precedes this response in the results of a `multi`.
    fn op(&self) -> i32 {
        match self {
            Response::Created { stat: None, .. } => op::CREATE,
            Response::Created { .. } => op::CREATE2,
            Response::Deleted => op::DELETE,
            Response::Checked => op::CHECK,
            Response::Data { .. } => op::GET_DATA,
            Response::Children { .. } => op::GET_CHILDREN,
            _ => op::SET_DATA,
        }
    }

    fn put(&self, out: &mut Vec<u8>) {
        match self {
            Response::Empty | Response::Deleted | Response::Checked => {}
            Response::Created { path, stat } => {
                (&**path).put(out);
                stat.iter().for_each(|stat| stat.put(out));
            }
            Response::Stat(stat) => stat.put(out),
            Response::Data { data, stat } => {
                data.as_deref().put(out);
                stat.put(out);
            }
            Response::Acl { acl, stat } => {
                acl.put(out);
                stat.put(out);
            }
            Response::Children { names, stat } => {
                names.put(out);
                stat.iter().for_each(|stat| stat.put(out));
            }
            Response::Path(path) => path.put(out),
            Response::Number(number) => number.put(out),
            Response::Paths(paths) => paths.put(out),
            Response::Users(users) => users.put(out),
            Response::Token(token) => token.as_deref().put(out),
            Response::Multi(results) => {
                for result in results {
                    match result {
                        Ok(response) => {
                            MultiHeader { op: response.op(), is_end: false, error: 0 }.put(out);
                            response.put(out);
                        }
                        Err(code) => put_error(code.number(), out),
                    }
                }
                MultiHeader::END.put(out);
            }
            Response::Failed { len, at, code } => {
                (0..*at).for_each(|_| put_error(0, out));
                put_error(code.number(), out);
                let later = Code::RuntimeInconsistency.number();
                (at + 1..*len).for_each(|_| put_error(later, out));
                MultiHeader::END.put(out);
            }
        }
    }

    fn read(op: i32, from: &mut &[u8]) -> Option<Response<'static>> {
        Some(match op {
            op::CREATE | op::CREATE2 | op::CREATE_CONTAINER | op::CREATE_TTL => {
                let path: &str = Jute::read(from)?;
                let stat = if op == op::CREATE { None } else { Some(Stat::read(from)?) };
                Response::Created { path: path.into(), stat }
            }
            op::DELETE => Response::Deleted,
            op::CHECK => Response::Checked,
            op::EXISTS | op::SET_DATA | op::SET_ACL => Response::Stat(Jute::read(from)?),
            op::GET_DATA => {
                let data = Option::<&[u8]>::read(from)?;
                let data = data.map(|data| Cow::Owned(data.to_vec()));
                Response::Data { data, stat: Jute::read(from)? }
            }
            op::GET_ACL => Response::Acl { acl: Jute::read(from)?, stat: Jute::read(from)? },
            op::GET_CHILDREN => Response::Children { names: Jute::read(from)?, stat: None },
            op::GET_CHILDREN2 => {
                Response::Children { names: Jute::read(from)?, stat: Some(Jute::read(from)?) }
            }
            op::SYNC => Response::Path(Jute::read(from)?),
            op::GET_ALL_CHILDREN_NUMBER | op::ADD_WATCH => Response::Number(Jute::read(from)?),
            op::GET_EPHEMERALS => Response::Paths(Jute::read(from)?),
            op::WHO_AM_I => Response::Users(Jute::read(from)?),
            op::SASL => Response::Token(Option::<&[u8]>::read(from)?.map(<[u8]>::to_vec)),
            op::MULTI | op::MULTI_READ => take_results(op, from)?,
            _ => Response::Empty,
        })
    }
}

fn put_error(error: i32, out: &mut Vec<u8>) {
    MultiHeader { op: op::ERROR, is_end: false, error }.put(out);
    error.put(out);
}

fn take_results(multi: i32, from: &mut &[u8]) -> Option<Response<'static>> {
    let mut results = Vec::new();
    let mut failed = None;
    loop {
        let MultiHeader { op, is_end, .. } = MultiHeader::read(from)?;
        if is_end {
            break;
        }
        if op != op::ERROR {
            if op == op::MULTI || op == op::MULTI_READ {
                return None;
            }
            results.push(Ok(Response::read(op, from)?));
            continue;
        }
        let error = i32::read(from)?;
        if error != 0 && failed.is_none() {
            failed = Some((results.len(), Code::from_number(error)));
        }
        results.push(Err(Code::from_number(error)));
    }
    Some(match failed {
        Some((at, code)) if multi == op::MULTI => Response::Failed { len: results.len(), at, code },
        _ => Response::Multi(results),
    })
}

/// A reply as a client decodes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reply<'t> {
    /// The zxid of a write, or of the state that was read; 0 for `auth`.
    pub zxid: i64,
    /// The outcome.
    pub result: Result<Response<'t>, Code>,
}

impl Reply<'_> {
    /// Appends the reply to request `xid` as a frame with its length.
    pub fn encode(&self, xid: i32, out: &mut Vec<u8>) {
        frame::put(out, |out| {
            xid.put(out);
            self.zxid.put(out);
            match &self.result {
                Ok(response) => {
                    0.put(out);
                    response.put(out);
                }
                Err(code) => code.number().put(out),
            }
        });
    }

    /// Appends the reply to the `sasl` request `xid`, which has failed with `code`. Unlike other error replies, this
    /// reply includes a record, which holds a null token. The Java client reads the token first, and reconnects if the
    /// token is missing.
    pub fn encode_sasl_failure(xid: i32, code: Code, out: &mut Vec<u8>) {
        frame::put(out, |out| {
            xid.put(out);
            0_i64.put(out);
            code.number().put(out);
            None::<&[u8]>.put(out);
        });
    }

    /// Decodes a reply to the operation `op` from a frame without its length prefix. Returns the xid and the reply.
    pub fn decode(op: i32, frame: &[u8]) -> Option<(i32, Reply<'static>)> {
        let from = &mut &*frame;
        let xid = i32::read(from)?;
        let zxid = i64::read(from)?;
        let error = i32::read(from)?;
        let result =
            if error == 0 { Ok(Response::read(op, from)?) } else { Err(Code::from_number(error)) };
        Some((xid, Reply { zxid, result }))
    }
}

/// What happened to a watched path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(i32)]
pub enum EventKind {
    /// The node was created.
    Created = 1,
    /// The node was deleted.
    Deleted = 2,
    /// Its data was set.
    DataChanged = 3,
    /// Children were created or deleted.
    ChildrenChanged = 4,
}

/// Appends a notification as a frame with its length. `zxid` is the zxid of the change, or -1 if the change happened
/// before the client reconnected.
pub(crate) fn encode_notification(kind: EventKind, path: &str, zxid: i64, out: &mut Vec<u8>) {
    frame::put(out, |out| {
        NOTIFICATION_XID.put(out);
        zxid.put(out);
        0.put(out);
        (kind as i32).put(out);
        SYNC_CONNECTED.put(out);
        path.put(out);
    });
}

/// Decodes a notification from a frame without its length: the event, its path and its zxid.
pub fn decode_notification(frame: &[u8]) -> Option<(EventKind, &str, i64)> {
    let from = &mut &*frame;
    let _xid = i32::read(from)?;
    let zxid = i64::read(from)?;
    let _error = i32::read(from)?;
    let kind = i32::read(from)?;
    let _state = i32::read(from)?;
    let kinds = [
        EventKind::Created,
        EventKind::Deleted,
        EventKind::DataChanged,
        EventKind::ChildrenChanged,
    ];
    let kind = kinds.into_iter().find(|known| *known as i32 == kind)?;
    Some((kind, Jute::read(from)?, zxid))
}
