//! What tells one cluster from another.

use std::fmt;

use quorate_proto::etcdserverpb::{MemberListResponse, ResponseHeader};
use tonic::{Response, Status};

/// The identity of a cluster, as one of its members reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterId {
    /// etcd's cluster id. It is derived from flags, so a restored cluster usually keeps it.
    pub id: u64,
    /// Changes whenever the cluster is formed again or restored. `None` with etcd.
    pub incarnation: Option<u64>,
}

impl ClusterId {
    /// Reads the identity from the result of a `MemberList` call. Quorate also reports it if it refuses the call.
    pub fn from_member_list(result: &Result<Response<MemberListResponse>, Status>) -> Option<Self> {
        let metadata = result.as_ref().map_or_else(Status::metadata, Response::metadata);
        let number = |key: &str| metadata.get(key)?.to_str().ok()?.parse::<u64>().ok();
        let Some(id) = number("quorate-cluster-id") else {
            return Self::from_header(result.as_ref().ok()?.get_ref().header);
        };
        Some(Self { id, incarnation: number("quorate-incarnation").filter(|number| *number != 0) })
    }

    pub(crate) fn from_header(header: Option<ResponseHeader>) -> Option<Self> {
        let id = header?.cluster_id;
        (id != 0).then_some(Self { id, incarnation: None })
    }

    /// Whether `other` is certainly another cluster. An unknown incarnation matches any, as during a move from etcd.
    pub fn differs_from(self, other: Self) -> bool {
        let incarnations = self.incarnation.zip(other.incarnation);
        self.id != other.id || incarnations.is_some_and(|(own, other)| own != other)
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:x}", self.id)?;
        match self.incarnation {
            Some(incarnation) => write!(formatter, " (incarnation {incarnation:x})"),
            None => Ok(()),
        }
    }
}
