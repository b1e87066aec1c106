//! Requests that change nodes. The checks run in the same order as in ZooKeeper, because the order decides which error
//! a client sees.

use std::sync::Arc;

use super::acls::OPEN;
use super::data::Tree;
use super::link::Located;
use super::node::{Counters, Edge, Node, Owner, ROOT};
use super::packed::{Content, PackedNode};
use crate::Code;
use crate::acl::{self, Acl, AclList, permission};
use crate::command::{Caller, Rules};
use crate::notice::{Change, Notice};
use crate::path;
use crate::request::{Create, Write, flag, op};
use crate::response::{EventKind, Response};

/// The highest sequence number that [`Write::RaiseCounters`] can set. Numbers of 10^10 and above are allowed, and give
/// sequential nodes a suffix of more than ten digits.
const RAISED_CREATES_MAX: i64 = 1 << 40;

/// The kind of node that `create` makes.
struct Mode {
    is_sequential: bool,
    owner: Owner,
}

impl Mode {
    fn of(create: &Create<'_>, caller: &Caller, rules: Rules) -> Result<Mode, Code> {
        let is_sequential = match create.flags {
            flag::PERSISTENT | flag::EPHEMERAL | flag::CONTAINER | flag::TTL => false,
            flag::SEQUENTIAL | flag::EPHEMERAL_SEQUENTIAL | flag::TTL_SEQUENTIAL => true,
            _ => return Err(Code::BadArguments),
        };
        let has_ttl = matches!(create.flags, flag::TTL | flag::TTL_SEQUENTIAL);
        if has_ttl && !rules.allows_ttl {
            return Err(Code::Unimplemented);
        }
        let owner = match create.flags {
            _ if has_ttl => Owner::with_ttl(create.ttl_ms).ok_or(Code::BadArguments)?,
            _ if create.ttl_ms >= 0 => return Err(Code::BadArguments),
            flag::EPHEMERAL | flag::EPHEMERAL_SEQUENTIAL if caller.session == 0 => {
                return Err(Code::SessionExpired);
            }
            flag::EPHEMERAL | flag::EPHEMERAL_SEQUENTIAL => Owner(caller.session),
            flag::CONTAINER => Owner::CONTAINER,
            _ if create.op == op::CREATE_CONTAINER => Owner::CONTAINER,
            _ => Owner::default(),
        };
        Ok(Mode { is_sequential, owner })
    }
}

/// Returns the version after `version`, or an error if `version` does not match `expected`. The result skips -1, which
/// means "any version" in requests.
fn next_version(version: i32, expected: i32) -> Result<i32, Code> {
    if expected != -1 && expected != version {
        return Err(Code::BadVersion);
    }
    Ok(if version == -2 { 0 } else { version.wrapping_add(1) })
}

impl Tree {
    /// Executes a request at the current zxid, unless it would exceed the limit of the tree.
    pub(super) fn write_within_limit(
        &mut self,
        caller: &Caller,
        write: &Write<'_>,
    ) -> Result<Response<'static>, Code> {
        // `multi` and `setACL` check the limit themselves.
        let is_checked = matches!(write, Write::Create(_) | Write::SetData { .. });
        if !is_checked || !self.may_exceed_limit(caller, write) {
            return self.write(caller, write);
        }
        match self.multi(caller, std::slice::from_ref(write)) {
            Response::Multi(mut results) => results.remove(0),
            Response::Failed { code, .. } => Err(code),
            other => unreachable!("unexpected response to a multi: {other:?}"),
        }
    }

    fn write(&mut self, caller: &Caller, write: &Write<'_>) -> Result<Response<'static>, Code> {
        self.meter.charge(self.work_of(write))?;
        match write {
            Write::Create(create) => self.create(caller, create),
            Write::Delete { path, version } => self.delete_node(caller, path, *version),
            Write::SetData { path, data, version } => self.set_data(caller, path, *data, *version),
            Write::SetAcl { path, acl, version } => self.set_acl(caller, path, acl, *version),
            Write::Check { path, version } => self.check_version(caller, path, *version),
            Write::RaiseCounters { path, version, creates } => {
                self.raise_counters(caller, path, *version, *creates)
            }
            Write::Multi(writes) => Ok(self.multi(caller, writes)),
            Write::Read(read) => self.read(caller, read).map(Response::into_owned),
        }
    }

    /// Fails unless the ACL of a node gives the caller one of `permissions`.
    pub(super) fn check(&self, caller: &Caller, index: u32, permissions: i32) -> Result<(), Code> {
        let number = self.node(index).acl;
        let is_permitted = number == OPEN
            || caller.rules.skips_acl
            || acl::permits(self.acls.get(number), permissions, &caller.ids);
        if is_permitted { Ok(()) } else { Err(Code::NoAuth) }
    }

    pub(super) fn acl_of(&self, index: u32) -> AclList {
        Arc::clone(self.acls.get(self.node(index).acl))
    }

    fn create(&mut self, caller: &Caller, create: &Create<'_>) -> Result<Response<'static>, Code> {
        let mode = Mode::of(create, caller, caller.rules)?;
        let (parent_path, _) = path::split(create.path)?;
        let acl = acl::resolve(&create.acl, &caller.ids)?;
        let parent = self.locate(parent_path).ok_or(Code::NoNode)?;
        self.check(caller, parent.index, permission::CREATE)?;
        let counters = self.node(parent.index).counters();
        let path: Arc<str> = if mode.is_sequential {
            format!("{}{:010}", create.path, counters.creates).into()
        } else {
            create.path.into()
        };
        path::validate(&path)?;
        let (_, name) = path::split(&path)?;
        if path.len() == 1 || self.child(parent.index, name).is_some() {
            return Err(Code::NodeExists);
        }
        if self.node(parent.index).owner.session().is_some() {
            return Err(Code::NoChildrenForEphemerals);
        }
        if caller.rules.enforces_quota {
            let bytes = create.data.map_or(0, <[u8]>::len).cast_signed() as i64;
            self.check_quota(caller.rules, &path, 1, bytes)?;
        }
        self.open_directory(parent, parent_path);
        let zxid = self.facts.zxid;
        let now_ms = self.now_ms();
        let node = Node {
            czxid: zxid,
            mzxid: zxid,
            ctime_ms: now_ms,
            mtime_ms: now_ms,
            data: create.data,
            acl: self.acls.number(&acl),
            owner: mode.owner,
            ..Node::default()
        };
        let index =
            self.add(Edge { parent: parent.index, name: name.into() }, PackedNode::new(&node));
        self.set_counters(parent.index, Counters { creates: counters.creates + 1, pzxid: zxid });
        self.notify(EventKind::Created, &path, self.acl_of(index), parent.index);
        let stat = (create.op != op::CREATE).then(|| self.stat(index));
        Ok(Response::Created { path, stat })
    }

    fn delete_node(
        &mut self,
        caller: &Caller,
        path: &str,
        version: i32,
    ) -> Result<Response<'static>, Code> {
        let (parent_path, _) = path::split_deletable(path)?;
        let parent = self.locate(parent_path).ok_or(Code::NoNode)?;
        self.check(caller, parent.index, permission::DELETE)?;
        // This lookup also refuses the path `//a`. No node has this path, but the checks above accept it, because they
        // take the root for its parent.
        let at = self.locate(path).ok_or(Code::NoNode)?;
        next_version(self.node(at.index).version, version)?;
        if self.node(at.index).children() > 0 {
            return Err(Code::NotEmpty);
        }
        self.delete_at(at, path);
        Ok(Response::Deleted)
    }

    /// Deletes a node without children at the current zxid.
    pub(super) fn delete_at(&mut self, at: Located, path: &str) {
        let acl = self.acl_of(at.index);
        self.delete(at.index, edge(at, path));
        let counters = Counters { pzxid: self.facts.zxid, ..self.node(at.parent).counters() };
        self.set_counters(at.parent, counters);
        self.notify(EventKind::Deleted, &path.into(), acl, at.parent);
    }

    fn set_data(
        &mut self,
        caller: &Caller,
        path: &str,
        data: Option<&[u8]>,
        version: i32,
    ) -> Result<Response<'static>, Code> {
        path::validate(path)?;
        let at = self.locate(path).ok_or(Code::NoNode)?;
        self.check(caller, at.index, permission::WRITE)?;
        let node = self.node(at.index);
        if caller.rules.enforces_quota {
            let bytes = data.map_or(0, <[u8]>::len).cast_signed() - node.data_len().cast_signed();
            self.check_quota(caller.rules, path, 0, bytes as i64)?;
        }
        let version = next_version(node.version, version)?;
        self.replace_data(at, path, data, version);
        Ok(Response::Stat(self.stat(at.index)))
    }

    /// Gives a node new data and the new `version`, without any checks, and notifies its watchers.
    pub(super) fn replace_data(
        &mut self,
        at: Located,
        path: &str,
        data: Option<&[u8]>,
        version: i32,
    ) {
        let content = Content::new(&Node {
            data,
            version,
            mzxid: self.facts.zxid,
            mtime_ms: self.now_ms(),
            ..self.node(at.index)
        });
        self.set_content(at.index, edge(at, path), content);
        self.notify(EventKind::DataChanged, &path.into(), self.acl_of(at.index), at.parent);
    }

    /// Raises a node's counters to `version` and `creates`. This has the same effect as repeatedly setting the same
    /// data and repeatedly creating and deleting children.
    fn raise_counters(
        &mut self,
        caller: &Caller,
        path: &str,
        version: i32,
        creates: i64,
    ) -> Result<Response<'static>, Code> {
        path::validate(path)?;
        let at = self.locate(path).ok_or(Code::NoNode)?;
        let node = self.node(at.index);
        let creates = creates.min(RAISED_CREATES_MAX);
        let raises_version = version > node.version;
        let raises_creates = creates > node.counters().creates;
        if raises_version {
            self.check(caller, at.index, permission::WRITE)?;
        }
        if raises_creates {
            self.check(caller, at.index, permission::CREATE)?;
            self.check(caller, at.index, permission::DELETE)?;
            if node.owner.session().is_some() {
                return Err(Code::NoChildrenForEphemerals);
            }
            if node.counters().creates == 0 && self.may_exceed_share(path.len() as u64) {
                return Err(Code::QuotaExceeded);
            }
        }
        let zxid = self.facts.zxid;
        let mtime_ms = self.now_ms();
        if raises_version {
            let content = Content::new(&Node { version, mzxid: zxid, mtime_ms, ..node });
            self.set_content(at.index, edge(at, path), content);
            self.notify(EventKind::DataChanged, &path.into(), self.acl_of(at.index), at.parent);
        }
        if raises_creates {
            self.open_directory(at, path);
            self.set_counters(at.index, Counters { creates, pzxid: zxid });
        }
        Ok(Response::Empty)
    }

    fn set_acl(
        &mut self,
        caller: &Caller,
        path: &str,
        acl: &[Acl],
        version: i32,
    ) -> Result<Response<'static>, Code> {
        path::validate(path)?;
        let acl = acl::resolve(acl, &caller.ids)?;
        let at = self.locate(path).ok_or(Code::NoNode)?;
        self.check(caller, at.index, permission::ADMIN)?;
        let aversion = next_version(self.node(at.index).aversion, version)?;
        if self.would_exceed_limit(caller, at.index, &acl) {
            return Err(Code::QuotaExceeded);
        }
        let number = self.acls.number(&acl);
        self.acls.add_node(number);
        let node = self.node(at.index);
        let before = node.acl;
        let content = Content::new(&Node { acl: number, aversion, ..node });
        self.node_mut(at.index).replace(content);
        self.acls.remove_node(before);
        self.pending.nodes.push((at.index, edge(at, path)));
        Ok(Response::Stat(self.stat(at.index)))
    }

    fn check_version(
        &self,
        caller: &Caller,
        path: &str,
        version: i32,
    ) -> Result<Response<'static>, Code> {
        path::validate(path)?;
        let at = self.locate(path).ok_or(Code::NoNode)?;
        self.check(caller, at.index, permission::READ)?;
        next_version(self.node(at.index).version, version)?;
        Ok(Response::Checked)
    }

    /// Executes all operations or none of them. Each operation sees the effects of the earlier operations.
    fn multi(&mut self, caller: &Caller, writes: &[Write<'_>]) -> Response<'static> {
        let mark = self.pending.mark();
        self.undo = Some(Vec::new());
        let mut results = Vec::with_capacity(writes.len());
        let size_at_start = self.size_bytes();
        let memory_max = self.memory_bytes().max(self.meter.share.bytes);
        let (mut first_excess, mut first_over_share) = (None, None);
        let mut failure = None;
        for (at, write) in writes.iter().enumerate() {
            let (before, memory_before) = (self.size_bytes(), self.memory_bytes());
            let result = match write {
                // Not reached in practice: the decoder refuses these operations in a `multi`.
                Write::Multi(_) | Write::SetAcl { .. } | Write::RaiseCounters { .. } => {
                    Err(Code::Unimplemented)
                }
                _ => self.write(caller, write),
            };
            match result {
                Ok(response) => results.push(Ok(response)),
                Err(code) => {
                    failure = Some((at, code));
                    break;
                }
            }
            if self.has_exceeded_share(caller, write, memory_before) {
                first_over_share.get_or_insert((at, Code::QuotaExceeded));
            }
            if self.has_exceeded_limit(caller, write, before) {
                first_excess.get_or_insert((at, Code::QuotaExceeded));
            }
        }
        // Check the final size, because later operations may have freed the space that an earlier operation used.
        let size_max = caller.rules.bytes_max.unwrap_or(u64::MAX).max(size_at_start);
        let failure = failure.or(first_over_share.filter(|_| self.memory_bytes() > memory_max));
        if let Some((at, code)) = failure.or(first_excess.filter(|_| self.size_bytes() > size_max))
        {
            self.roll_back();
            self.pending.truncate(mark);
            return Response::Failed { len: writes.len(), at, code };
        }
        self.undo = None;
        Response::Multi(results)
    }

    fn notify(&mut self, kind: EventKind, path: &Arc<str>, acl: AclList, parent: u32) {
        let path = Arc::clone(path);
        let parent_acl = self.acl_of(parent);
        let change = Change { kind, path, zxid: self.facts.zxid, acl, parent_acl };
        self.pending.notices.push(Notice::Changed(change));
    }
}

/// The edge that leads to the node that was found at `path`.
fn edge(at: Located, path: &str) -> Edge {
    let name = if at.index == ROOT { "" } else { path.rsplit('/').next().unwrap_or_default() };
    Edge { parent: at.parent, name: name.into() }
}
