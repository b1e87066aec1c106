//! Requests that read.

use std::borrow::Cow;

use super::data::Tree;
use crate::Code;
use crate::acl::{self, AclList, permission};
use crate::command::Caller;
use crate::request::Read;
use crate::response::{Response, Stat};

/// The maximum size of the results of a `multiRead`, and of the paths that `getEphemerals` returns. Clients refuse
/// replies above their `jute.maxbuffer`, which is 1 MB by default.
const MULTI_BYTES_MAX: usize = 64 << 20;
/// The maximum size of a list of children. A reply has to be shorter than 2 GiB, because its length is a signed 32-bit
/// number.
const LISTING_BYTES_MAX: usize = 1 << 30;

/// Collects `paths`. Returns `None` if their total size exceeds [`MULTI_BYTES_MAX`].
fn limited(paths: impl Iterator<Item = String>) -> Option<Vec<String>> {
    let mut bytes = 0;
    let within = |path: String| {
        bytes += path.len();
        (bytes <= MULTI_BYTES_MAX).then_some(path)
    };
    paths.map(within).collect()
}

impl Tree {
    /// The last zxid. Replies to reads contain it.
    pub fn zxid(&self) -> i64 {
        self.facts.zxid
    }

    /// Whether a recent term has skipped `zxid`. A client that has seen it has seen writes that a recovery has dropped.
    pub(crate) fn has_skipped(&self, zxid: i64) -> bool {
        self.skipped_zxids.iter().any(|skipped| skipped.contains(&zxid))
    }

    /// Answers a request that reads.
    ///
    /// The response borrows node data from the tree, so that the data can be encoded without a copy. A list of
    /// children, however, is a snapshot that does not need the tree. The caller should convert such a response to an
    /// owned response, and encode it after unlocking the tree.
    ///
    /// # Errors
    /// Returns the error code to send in the reply.
    pub fn read(&self, caller: &Caller, read: &Read<'_>) -> Result<Response<'_>, Code> {
        match read {
            Read::Exists { path, .. } => {
                if path.contains('\0') {
                    return Err(Code::BadArguments);
                }
                let index = self.readable(caller, path, permission::READ)?;
                Ok(Response::Stat(self.stat_at(path, index)))
            }
            Read::GetData { path, .. } => {
                let index = self.readable(caller, path, permission::READ)?;
                let stat = self.stat_at(path, index);
                let data = match self.quota_stats(path) {
                    Some(stats) => Some(Cow::Owned(stats.into_bytes())),
                    None => self.node(index).data.map(Cow::Borrowed),
                };
                Ok(Response::Data { data, stat })
            }
            Read::GetChildren { path, has_stat, .. } => {
                let index = self.readable(caller, path, permission::READ)?;
                let directory = self.directory(index);
                let names = directory.map(|directory| directory.names.listing());
                let names = names.unwrap_or_default();
                if names.bytes() > LISTING_BYTES_MAX {
                    return Err(Code::MarshallingError);
                }
                let stat = has_stat.then(|| self.stat_at(path, index));
                Ok(Response::Children { names, stat })
            }
            Read::GetAcl { path } => {
                let index = self.readable(caller, path, permission::READ | permission::ADMIN)?;
                let list = self.acls.get(self.node(index).acl);
                let acl = match self.check(caller, index, permission::ADMIN) {
                    Ok(()) => list.to_vec(),
                    Err(_) => acl::without_hashes(list),
                };
                Ok(Response::Acl { acl, stat: self.stat_at(path, index) })
            }
            Read::GetAllChildrenNumber { path } => {
                let index = self.readable(caller, path, permission::READ)?;
                let below = self.directory(index).map_or(0, |it| it.below.nodes);
                Ok(Response::Number(i32::try_from(below).unwrap_or(i32::MAX)))
            }
            Read::GetEphemerals { prefix } => {
                let paths = self.ephemerals_below(caller.session, prefix);
                limited(paths).map(Response::Paths).ok_or(Code::MarshallingError)
            }
            Read::Multi(reads) => {
                let mut all = Vec::new();
                let mut bytes = 0;
                for read in reads {
                    let result = self.read(caller, read);
                    bytes += match &result {
                        Ok(Response::Data { data: Some(data), .. }) => data.len(),
                        Ok(Response::Children { names, .. }) => names.bytes(),
                        _ => 0,
                    };
                    if bytes > MULTI_BYTES_MAX {
                        return Err(Code::MarshallingError);
                    }
                    all.push(result);
                }
                Ok(Response::Multi(all))
            }
        }
    }

    fn readable(&self, caller: &Caller, path: &str, permissions: i32) -> Result<u32, Code> {
        let index = self.locate(path).ok_or(Code::NoNode)?.index;
        self.check(caller, index, permissions)?;
        Ok(index)
    }

    /// The Stat and ACL of a node, without a check of permissions.
    pub(crate) fn stat_and_acl(&self, path: &str) -> Option<(Stat, AclList)> {
        let index = self.locate(path)?.index;
        Some((self.stat(index), self.acl_of(index)))
    }

    /// The Stat of the node that was found at `path`.
    fn stat_at(&self, path: &str, index: u32) -> Stat {
        let mut stat = self.stat(index);
        if let Some(stats) = self.quota_stats(path) {
            stat.data_length = i32::try_from(stats.len()).unwrap_or(i32::MAX);
        }
        stat
    }

    pub(super) fn stat(&self, index: u32) -> Stat {
        let node = self.node(index);
        let counters = node.counters();
        let children = i64::from(node.children());
        Stat {
            czxid: node.czxid,
            mzxid: node.mzxid,
            ctime_ms: node.ctime_ms,
            mtime_ms: node.mtime_ms,
            version: node.version,
            // Count each creation and each deletion of a child: an existing child counts once, a deleted child twice.
            // The number wraps around, as in ZooKeeper.
            cversion: (2 * counters.creates - children) as i32,
            aversion: node.aversion,
            ephemeral_owner: node.owner.session().unwrap_or(0),
            data_length: i32::try_from(node.data_len()).unwrap_or(i32::MAX),
            num_children: i32::try_from(children).unwrap_or(i32::MAX),
            pzxid: counters.pzxid,
        }
    }

    /// The paths of a session's ephemeral nodes that begin with `prefix`.
    pub fn ephemerals(&self, session: i64, prefix: &str) -> Vec<String> {
        self.ephemerals_below(session, prefix).collect()
    }

    fn ephemerals_below(&self, session: i64, prefix: &str) -> impl Iterator<Item = String> {
        let prefix = if prefix.trim().is_empty() { "/" } else { prefix };
        let edges = self.sessions.get(session).into_iter().flat_map(|it| &it.ephemerals);
        edges.map(|edge| self.path_at(edge)).filter(move |path| path.starts_with(prefix))
    }
}
