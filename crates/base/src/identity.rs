//! Member and cluster ids.
//!
//! Both ids are hashes, so that all members of a new cluster compute the same ids from their flags. The ids must equal
//! those that etcd computes, because operators also use them with etcd's tools. This module only computes ids;
//! `data_dir` stores them.

use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;

use sha1::{Digest, Sha1};

/// The id of a member. Ids of removed members are never used again.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MemberId(pub u64);

/// The id of a cluster. Members refuse requests from members of other clusters.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterId(pub u64);

/// The member and the cluster to which data belongs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Identity {
    /// The cluster.
    pub cluster_id: ClusterId,
    /// The member.
    pub member_id: MemberId,
}

impl MemberId {
    /// The id of a member of the initial cluster. `token` is `--initial-cluster-token`. The order of the URLs is
    /// irrelevant.
    pub fn of_initial_member<U: AsRef<str>>(peer_urls: &[U], token: &str) -> Self {
        Self(first_eight_bytes(hash_of_urls(peer_urls).chain_update(token)))
    }

    /// The id of a member that is added to an existing cluster at `unix_seconds`. The time is part of the hash, so that
    /// a member that is added later with the same URLs does not reuse the id of a removed member.
    pub fn of_added_member<U: AsRef<str>>(peer_urls: &[U], unix_seconds: u64) -> Self {
        // As in etcd, the time replaces the token.
        let hash = hash_of_urls(peer_urls).chain_update(unix_seconds.to_string());
        Self(first_eight_bytes(hash))
    }
}

impl ClusterId {
    /// The id of the cluster with these initial members, in any order.
    pub fn of_members(members: &[MemberId]) -> Self {
        let mut sorted = members.to_vec();
        sorted.sort_unstable();
        let hash = sorted.iter().fold(Sha1::new(), |h, m| h.chain_update(m.0.to_be_bytes()));
        Self(first_eight_bytes(hash))
    }
}

fn hash_of_urls<U: AsRef<str>>(peer_urls: &[U]) -> Sha1 {
    let mut sorted: Vec<&str> = peer_urls.iter().map(AsRef::as_ref).collect();
    sorted.sort_unstable();
    sorted.iter().fold(Sha1::new(), |hash, url| hash.chain_update(url))
}

fn first_eight_bytes(hash: Sha1) -> u64 {
    let digest = hash.finalize();
    digest.iter().take(8).fold(0, |id, byte| id << 8 | u64::from(*byte))
}

/// Formats ids like etcd: in lower-case hexadecimal without leading zeros.
macro_rules! hex_text {
    ($id:ident) => {
        impl fmt::Display for $id {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:x}", self.0)
            }
        }

        impl fmt::Debug for $id {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($id), "({:x})"), self.0)
            }
        }

        impl FromStr for $id {
            type Err = ParseIntError;

            fn from_str(hex: &str) -> Result<Self, ParseIntError> {
                u64::from_str_radix(hex, 16).map(Self)
            }
        }
    };
}

hex_text!(MemberId);
hex_text!(ClusterId);

#[cfg(test)]
mod tests {
    use super::*;

    /// etcd 3.7.1 logged these ids in `starting local member` and `added member` with the same URLs and token.
    #[test]
    fn initial_ids_are_etcds() {
        let cases: [(&[&str], &str, u64, u64); 3] = [
            (&["http://localhost:2380"], "etcd-cluster", 0x8e9e05c52164694d, 0xcdf818194e3a8c32),
            (&["http://10.0.0.1:2380"], "tkn-7", 0x85852b388ee780fe, 0x9494d31dba7dbb90),
            (
                &["http://10.0.0.2:2380", "http://10.0.0.1:2380"],
                "etcd-cluster",
                0xfd1df2497732e6e6,
                0x1ee65e7033f30b5f,
            ),
        ];
        for (urls, token, member, cluster) in cases {
            let id = MemberId::of_initial_member(urls, token);
            assert_eq!(id, MemberId(member));
            assert_eq!(ClusterId::of_members(&[id]), ClusterId(cluster));
        }
    }

    #[test]
    fn cluster_id_does_not_depend_on_order() {
        let ids = ["http://10.0.0.3:2380", "http://10.0.0.1:2380", "http://10.0.0.2:2380"]
            .map(|url| MemberId::of_initial_member(&[url], "etcd-cluster"));
        let observed = [0xfe9c64eaf3991d47, 0x3ebc01aec68d6d70, 0xee274cacce804b21];
        assert_eq!(ids, observed.map(MemberId));
        assert_eq!(ClusterId::of_members(&ids), ClusterId(0xcd11e86392339c47));
    }

    /// The id from `etcdctl member add b --peer-urls=http://10.1.1.1:2380` with etcd 3.7.1, at this time.
    #[test]
    fn added_member_has_etcds_id() {
        let id = MemberId::of_added_member(&["http://10.1.1.1:2380"], 1_795_323_173);
        assert_eq!(id, MemberId(0xae56b77a8bd6c1e0));
    }

    #[test]
    fn ids_are_hexadecimal_without_leading_zeros() {
        assert_eq!(MemberId(0x00ab).to_string(), "ab");
        assert_eq!("8e9e05c52164694d".parse(), Ok(MemberId(0x8e9e05c52164694d)));
        assert_eq!(format!("{:?}", ClusterId(255)), "ClusterId(ff)");
    }
}
