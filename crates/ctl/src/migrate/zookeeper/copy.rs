//! Compares the trees of the source and the target, and copies the differences to the target.
//!
//! Directories are compared in large batches. Only differences are written, so an interrupted copy continues where it
//! stopped, and a pass without writes proves that both sides are equal.

use std::collections::HashMap;

use quorate_zookeeper::files::IdleKind;
use quorate_zookeeper::{
    Code, Create, Read, Request, Response, Write, anyone, flag, op, permission,
};

use super::changes::Changes;
use super::side::{Listing, Node, Side, sequence};
use crate::error::Error;
use crate::terminal::progress::StatusLine;

/// Limits on the directories that are compared at a time: their number, and the total number of their children.
const DIRECTORIES: usize = 500;
const CHILDREN: usize = 100_000;
/// Limits on the number of znodes and on the bytes of data that are read at a time.
const NODES: usize = 1000;
const DATA_BYTES: usize = 4 * 1024 * 1024;
/// Limits on the number and the total size of the write requests that are sent at a time.
const WRITES: usize = 1000;
const WRITE_BYTES: usize = 4 * 1024 * 1024;
/// Maximum size of a `multi` that only raises counters. It is kept small, because servers execute a `multi` atomically.
const RAISE_BYTES: usize = 128 * 1024;

/// The name of a temporary child. Creating and deleting it within one `multi` raises its parent's sequence number.
const RAISING: &str = "/.quorate-sequence";

/// The parent of all quotas.
const QUOTAS: &str = "/zookeeper/quota";

/// Containers and TTL nodes of the source, by path and czxid.
pub(super) type Kinds = HashMap<(String, i64), IdleKind>;

/// The results of one pass.
#[derive(Debug, Default)]
pub(super) struct Report {
    /// Znodes that were compared.
    pub(super) nodes: u64,
    /// Znodes that were changed at the target.
    pub(super) changed: u64,
    /// Ephemeral znodes of the source, which are not copied.
    pub(super) ephemerals: Vec<String>,
    /// Znodes that cannot be copied, with the reason.
    pub(super) failed: Vec<String>,
}

/// The state of a copy.
pub(super) struct Copy {
    pub(super) from: Side,
    pub(super) to: Side,
    pub(super) kinds: Kinds,
    pub(super) status: StatusLine,
    pub(super) report: Report,
    /// The znode of each queued write.
    writing: Vec<String>,
}

/// A directory that is still to be compared, and the number of its children.
type Pending = (String, usize);

impl Copy {
    pub(super) fn new(from: Side, to: Side, kinds: Kinds) -> Copy {
        let report = Report::default();
        let writing = Vec::new();
        Copy { from, to, kinds, status: StatusLine::new(), report, writing }
    }

    /// Compares everything, copies what differs, and returns what was found.
    pub(super) async fn pass(&mut self) -> Result<Report, Error> {
        self.tree("").await?;
        if self.from.location.root.is_empty() && self.to.location.root.is_empty() {
            // Copy quotas last, so that they are not enforced while the copy is incomplete.
            self.tree(QUOTAS).await?;
        }
        self.status.clear();
        Ok(std::mem::take(&mut self.report))
    }

    async fn tree(&mut self, root: &str) -> Result<(), Error> {
        let mut pending = Vec::new();
        self.nodes(&[root.to_owned()], &mut pending).await?;
        while !pending.is_empty() {
            let mut children = 0;
            let wanted = pending.iter().rev().take(DIRECTORIES).take_while(|(_, count)| {
                let fits = children == 0 || children + count <= CHILDREN;
                children += count;
                fits
            });
            let start = pending.len() - wanted.count();
            let directories = pending.split_off(start).into_iter().map(|(path, _)| path);
            let mut directories: Vec<String> = directories.collect();
            // Remove duplicates. A directory may have been added to `pending` twice if it has children only at the
            // target.
            directories.sort_unstable();
            directories.dedup();
            self.directories(&directories, &mut pending).await?;
            self.status.report(|| format!("{} znodes compared and copied", self.report.nodes));
        }
        Ok(())
    }

    /// Compares the children of `directories`. Children that have children of their own are added to `pending`.
    async fn directories(
        &mut self,
        directories: &[String],
        pending: &mut Vec<Pending>,
    ) -> Result<(), Error> {
        let source = self.from.listings(directories).await?;
        let target = self.to.listings(directories).await?;
        let is_whole = self.from.location.root.is_empty() || self.to.location.root.is_empty();
        let mut children = Vec::new();
        let mut extra = Vec::new();
        let mut listed = Vec::new();
        for ((directory, source), target) in directories.iter().zip(source).zip(target) {
            let child = |name: &String| format!("{directory}/{name}");
            let is_system = |name: &str| is_whole && directory.is_empty() && name == "zookeeper";
            let (listing, target) = match (source, target) {
                (Ok(source), Ok(target)) => (source, target),
                (Err(Code::NoNode), _) | (_, Err(Code::NoNode)) => continue,
                (Err(code), _) | (_, Err(code)) => {
                    self.fail(directory, code);
                    continue;
                }
            };
            let names = &listing.1;
            children.extend(names.iter().filter(|name| !is_system(name)).map(child));
            let is_extra = |name: &&String| names.binary_search(name).is_err() && !is_system(name);
            extra.extend(target.1.iter().filter(is_extra).map(child));
            listed.push((directory, listing));
        }
        self.delete_extra(&extra).await?;
        for paths in children.chunks(NODES) {
            self.nodes(paths, pending).await?;
        }
        self.raise_sequences(&listed).await
    }

    /// Compares and copies nodes. Their parents must already exist at the target.
    async fn nodes(&mut self, paths: &[String], pending: &mut Vec<Pending>) -> Result<(), Error> {
        let stats = self.from.stats(paths).await?;
        let mut group = Vec::new();
        let mut bytes = 0;
        for (path, stat) in paths.iter().zip(stats) {
            let stat = match stat {
                Ok(stat) if stat.ephemeral_owner == 0 => stat,
                Ok(_) => {
                    self.report.ephemerals.push(path.clone());
                    continue;
                }
                // The znode was deleted since it was listed.
                Err(Code::NoNode) => continue,
                Err(code) => {
                    self.fail(path, code);
                    continue;
                }
            };
            if sequence(&stat) > 0 || stat.num_children > 0 {
                pending.push((path.clone(), usize::try_from(stat.num_children).unwrap_or(0)));
            }
            let length = usize::try_from(stat.data_length).unwrap_or(0);
            if bytes + length > DATA_BYTES && !group.is_empty() {
                self.group(&std::mem::take(&mut group), pending).await?;
                bytes = 0;
            }
            bytes += length;
            group.push((path.clone(), stat.czxid));
        }
        self.group(&group, pending).await
    }

    async fn group(
        &mut self,
        group: &[(String, i64)],
        pending: &mut Vec<Pending>,
    ) -> Result<(), Error> {
        let paths: Vec<String> = group.iter().map(|(path, _)| path.clone()).collect();
        let source = self.from.nodes(&paths).await?;
        let target = self.to.nodes(&paths).await?;
        for (((path, czxid), source), target) in group.iter().zip(source).zip(target) {
            let (source, target) = match (source, target) {
                (Ok(source), Ok(target)) => (source, Some(target)),
                (Ok(source), Err(Code::NoNode)) => (source, None),
                (Err(Code::NoNode), _) => continue,
                (Err(code), _) | (_, Err(code)) => {
                    self.fail(path, code);
                    continue;
                }
            };
            self.report.nodes += 1;
            // If only the target's node has children, queue the node as a directory, so that the comparison finds these
            // extra children.
            if target.as_ref().is_some_and(|target| target.has_children) && !source.has_children {
                pending.push((path.clone(), 0));
            }
            // Do not overwrite the znode that holds a quota's current usage: servers maintain it themselves.
            let is_usage = path.starts_with(QUOTAS) && path.ends_with("/zookeeper_stats");
            let is_root = path.is_empty() || path == QUOTAS;
            let changes = Changes::between(&source, target.as_ref(), is_root);
            if changes.is_any() && !(is_usage && target.is_some()) {
                self.report.changed += 1;
                self.change(path, *czxid, &source, changes).await?;
            }
        }
        self.write().await
    }

    async fn change(
        &mut self,
        path: &str,
        czxid: i64,
        node: &Node,
        changes: Changes,
    ) -> Result<(), Error> {
        if changes.deletes {
            self.delete_tree(path).await?;
        }
        let target = self.to.location.absolute(path);
        let data = node.data.as_deref();
        if changes.creates {
            let kind = self.kinds.get(&(self.from.location.absolute(path), czxid));
            let (op, flags, ttl_ms) = match kind {
                None => (op::CREATE, flag::PERSISTENT, -1),
                Some(IdleKind::Container) => (op::CREATE_CONTAINER, flag::CONTAINER, -1),
                Some(IdleKind::Ttl(ttl_ms)) => (op::CREATE_TTL, flag::TTL, *ttl_ms),
            };
            let data = data.filter(|_| !changes.sets_data);
            let acl = node.acl.clone();
            let create = Create { op, path: &target, data, acl, flags, ttl_ms };
            self.queue(path, Write::Create(create)).await?;
        }
        if changes.raises > 0 && self.to.has_raise {
            // Raise the version to one below the source's, because setting the data raises it once more.
            let version = node.version - 1;
            self.queue(path, Write::RaiseCounters { path: &target, version, creates: 0 }).await?;
        } else {
            let raise = || Write::SetData { path: &target, data: None, version: -1 };
            self.repeat(path, changes.raises, &|| vec![raise()]).await?;
        }
        if changes.sets_data {
            self.queue(path, Write::SetData { path: &target, data, version: -1 }).await?;
        }
        if changes.sets_acl {
            let acl = node.acl.clone();
            self.queue(path, Write::SetAcl { path: &target, acl, version: -1 }).await?;
        }
        Ok(())
    }

    /// Raises the sequence numbers of directories to match the source. Only Quorate can set a sequence number directly.
    /// On other servers, a child is created and deleted once for each increment.
    async fn raise_sequences(&mut self, listed: &[(&String, Listing)]) -> Result<(), Error> {
        let paths: Vec<String> = listed.iter().map(|(path, _)| (*path).clone()).collect();
        let stats = self.to.stats(&paths).await?;
        for ((path, (source, names)), target) in listed.iter().zip(stats) {
            let Ok(target) = target else { continue };
            let key = (self.from.location.absolute(path), source.czxid);
            // Skip an empty container. With a raised sequence number, it would look like a container whose last child
            // was deleted, and servers delete such containers.
            let is_container = self.kinds.get(&key) == Some(&IdleKind::Container);
            let missing = sequence(source) - sequence(&target);
            if missing <= 0 || (is_container && target.num_children == 0) {
                continue;
            }
            debug_assert!(names.len() >= source.num_children.unsigned_abs() as usize);
            self.report.changed += 1;
            let target = self.to.location.absolute(path);
            if self.to.has_raise {
                let creates = sequence(source);
                let raise = Write::RaiseCounters { path: &target, version: 0, creates };
                self.queue(path, raise).await?;
                continue;
            }
            let child = target.trim_end_matches('/').to_owned() + RAISING;
            let acl = anyone(permission::ALL).to_vec();
            let pair = || {
                let op = op::CREATE;
                let path = &child[..];
                let acl = acl.clone();
                let create =
                    Create { op, path, data: None, acl, flags: flag::PERSISTENT, ttl_ms: -1 };
                vec![Write::Create(create), Write::Delete { path, version: -1 }]
            };
            self.repeat(path, u32::try_from(missing).unwrap_or(u32::MAX), &pair).await?;
        }
        self.write().await
    }

    /// Queues `times` repetitions of the writes that `step` returns.
    async fn repeat<'w>(
        &mut self,
        path: &str,
        times: u32,
        step: &dyn Fn() -> Vec<Write<'w>>,
    ) -> Result<(), Error> {
        // A write needs fewer than 100 bytes besides its path.
        let step_bytes = step().len() * (self.to.location.root.len() + path.len() + 100);
        let most = u32::try_from(RAISE_BYTES / step_bytes).unwrap_or(1).max(1);
        let mut left = times;
        while left > 0 {
            let count = left.min(most);
            let writes = (0..count).flat_map(|_| step()).collect();
            self.queue(path, Write::Multi(writes)).await?;
            left -= count;
            self.status.report(|| format!("{path}: {left} steps to its version or sequence"));
        }
        Ok(())
    }

    /// Deletes nodes that the source does not have. Ephemeral nodes are kept, because clients may already be using the
    /// target.
    async fn delete_extra(&mut self, paths: &[String]) -> Result<(), Error> {
        let stats = self.to.stats(paths).await?;
        for (path, stat) in paths.iter().zip(stats) {
            if stat.is_ok_and(|stat| stat.ephemeral_owner == 0) {
                self.report.changed += 1;
                self.delete_tree(path).await?;
            }
        }
        self.write().await
    }

    async fn delete_tree(&mut self, path: &str) -> Result<(), Error> {
        self.write().await?;
        let mut found = vec![path.to_owned()];
        let mut next = 0;
        while next < found.len() {
            let directories = found[next..].to_vec();
            next = found.len();
            for directories in directories.chunks(NODES) {
                let listings = self.to.listings(directories).await?;
                for (directory, listing) in directories.iter().zip(listings) {
                    let names = listing.map(|(_, names)| names).unwrap_or_default();
                    found.extend(names.iter().map(|name| format!("{directory}/{name}")));
                }
            }
        }
        for path in found.iter().rev() {
            let target = self.to.location.absolute(path);
            self.queue(path, Write::Delete { path: &target, version: -1 }).await?;
        }
        Ok(())
    }

    async fn queue(&mut self, path: &str, write: Write<'_>) -> Result<(), Error> {
        self.to.connection.queue(&Request::Write(write));
        self.writing.push(path.to_owned());
        let (count, bytes) = self.to.connection.queued();
        if count >= WRITES || bytes >= WRITE_BYTES { self.write().await } else { Ok(()) }
    }

    /// Sends the queued writes.
    async fn write(&mut self) -> Result<(), Error> {
        self.from.connection.keep_alive().await?;
        let outcomes = self.to.connection.flush().await?;
        for (path, outcome) in std::mem::take(&mut self.writing).into_iter().zip(outcomes) {
            match outcome {
                Err(code) | Ok(Response::Failed { code, .. }) => self.fail(&path, code),
                Ok(_) => {}
            }
        }
        Ok(())
    }

    fn fail(&mut self, path: &str, code: Code) {
        let reason = match code {
            Code::NoAuth => "no permission; log in with zookeeper://super:PASSWORD@…".to_owned(),
            Code::InvalidAcl => "the target does not know a scheme in its ACL".to_owned(),
            Code::Unimplemented => {
                "the target has no TTL nodes; set extendedTypesEnabled".to_owned()
            }
            Code::NotReadOnly => "the target is read-only".to_owned(),
            code => format!("{code:?}"),
        };
        let path = if path.is_empty() { "/" } else { path };
        let failure = format!("{}: {reason}", crate::terminal::paint::readable(path.as_bytes()));
        if self.report.failed.last() != Some(&failure) {
            self.report.failed.push(failure);
        }
    }

    /// Whether the target has the node `path` with this data.
    pub(super) async fn is_marked(&mut self, path: &str, data: &[u8]) -> Result<bool, Error> {
        let read = Read::GetData { path, watch: false };
        let outcome = self.to.connection.call(&Request::Read(read)).await?;
        Ok(matches!(outcome, Ok(Response::Data { data: Some(found), .. }) if *found == *data))
    }
}
