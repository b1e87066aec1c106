//! CLUSTER: lets client libraries for Redis Cluster discover the members (`--quorate-redis-cluster-mode`).
//!
//! The members appear as one shard with all hash slots. The leader is its master, and the other members are its
//! replicas. Every member still accepts every command, and the keys of a command need not share a slot. Only a member
//! that is out of service redirects its clients with MOVED.

use bytes::Bytes;
use quorate_grpc::{is_inline, offload};
use quorate_redis::command::Spec;
use quorate_redis::find_subcommand;
use quorate_redis::reply::{Answer, Error, Reply};

use crate::service::{RedisMember, RedisPort};
use crate::session::{ServerMode, Session};

const SLOTS: u16 = 16_384;

const SUBCOMMANDS: [(&str, i32); 10] = [
    ("help", 2),
    ("info", 2),
    ("keyslot", 3),
    ("myid", 2),
    ("myshardid", 2),
    ("nodes", 2),
    ("replicas", 3),
    ("shards", 2),
    ("slaves", 3),
    ("slots", 2),
];

/// The hash slot of `key`: the CRC-16/XMODEM of its hash tag, or of the whole key if it has none.
fn slot_of(key: &[u8]) -> u16 {
    let tag = memchr::memchr(b'{', key).and_then(|open| {
        let rest = &key[open + 1..];
        rest.get(..memchr::memchr(b'}', rest)?).filter(|tag| !tag.is_empty())
    });
    let crc = tag.unwrap_or(key).iter().fold(0_u16, |crc, byte| {
        let mixed = (crc >> 8) ^ u16::from(*byte);
        let mixed = mixed ^ (mixed >> 4);
        (crc << 8) ^ (mixed << 12) ^ (mixed << 5) ^ mixed
    });
    crc % SLOTS
}

/// An id in the format of Redis Cluster.
fn node_id(id: u64) -> String {
    format!("{id:040x}")
}

/// The cluster's only shard. It consists of the members that serve Redis and have just responded to this member.
struct Shard {
    master: RedisMember,
    replicas: Vec<RedisMember>,
    /// The id of this member.
    own_id: u64,
    /// The raft term, which increases with every failover.
    epoch: u64,
}

impl Shard {
    fn nodes(&self) -> impl Iterator<Item = &RedisMember> {
        std::iter::once(&self.master).chain(&self.replicas)
    }

    /// The line of `node` in CLUSTER NODES. The port of the cluster bus is 0, because there is no such bus.
    fn line(&self, node: &RedisMember) -> String {
        let RedisMember { id, host, port } = node;
        let myself = if *id == self.own_id { "myself," } else { "" };
        let (role, slots) = match *id == self.master.id {
            true => ("master -".to_owned(), format!(" 0-{}", SLOTS - 1)),
            false => (format!("slave {}", node_id(self.master.id)), String::new()),
        };
        format!(
            "{} {host}:{port}@0 {myself}{role} 0 0 {} connected{slots}",
            node_id(*id),
            self.epoch
        )
    }

    /// CLUSTER INFO.
    fn info(&self) -> Reply {
        let nodes = self.nodes().count();
        let epoch = self.epoch;
        Reply::Verbatim(format!(
            "cluster_state:ok\r\ncluster_slots_assigned:{SLOTS}\r\ncluster_slots_ok:{SLOTS}\r\n\
             cluster_slots_pfail:0\r\ncluster_slots_fail:0\r\ncluster_known_nodes:{nodes}\r\ncluster_size:1\r\n\
             cluster_current_epoch:{epoch}\r\ncluster_my_epoch:{epoch}\r\n"
        ))
    }

    /// CLUSTER SLOTS.
    fn slots(&self) -> Reply {
        let address = |node: &RedisMember| {
            let host = Reply::text(&node.host);
            let id = Reply::text(node_id(node.id));
            Reply::Array(vec![host, Reply::Integer(node.port.into()), id, Reply::Map(Vec::new())])
        };
        let range = all_slots().into_iter().chain(self.nodes().map(address));
        Reply::Array(vec![Reply::Array(range.collect())])
    }

    /// CLUSTER SHARDS. `offset` is reported as the replication offset of all nodes.
    fn shards(&self, is_secure: bool, offset: u64) -> Reply {
        let fields = |node: &RedisMember| {
            let role = if node.id == self.master.id { "master" } else { "replica" };
            map([
                ("id", Reply::text(node_id(node.id))),
                (if is_secure { "tls-port" } else { "port" }, Reply::Integer(node.port.into())),
                ("ip", Reply::text(&node.host)),
                ("endpoint", Reply::text(&node.host)),
                ("role", Reply::text(role)),
                ("replication-offset", Reply::Integer(offset.cast_signed())),
                ("health", Reply::text("online")),
            ])
        };
        let nodes = Reply::Array(self.nodes().map(fields).collect());
        Reply::Array(vec![map([("slots", Reply::Array(all_slots().into())), ("nodes", nodes)])])
    }
}

/// The first and the last slot.
fn all_slots() -> [Reply; 2] {
    [0, SLOTS - 1].map(|slot| Reply::Integer(slot.into()))
}

fn map<const N: usize>(fields: [(&str, Reply); N]) -> Reply {
    Reply::Map(fields.into_iter().flat_map(|(name, value)| [Reply::text(name), value]).collect())
}

impl Session {
    pub(crate) async fn cluster(&self, arguments: &[Bytes]) -> Answer {
        if self.mode != ServerMode::Cluster {
            if arguments[1].eq_ignore_ascii_case(b"info") {
                return Ok(Reply::Verbatim("cluster_enabled:0\r\n".into()));
            }
            return Err(Error::new("ERR This instance has cluster support disabled"));
        }
        let member = &self.api.member;
        Ok(match find_subcommand("cluster", &SUBCOMMANDS, arguments)? {
            "info" => self.shard().await?.info(),
            "keyslot" => {
                let key = arguments[2].clone();
                Reply::Integer(offload(key.len(), move || slot_of(&key)).await.into())
            }
            "myid" => Reply::text(node_id(member.identity().member_id.0)),
            "myshardid" => Reply::text(node_id(member.identity().cluster_id.0)),
            "nodes" => {
                let shard = self.shard().await?;
                Reply::Verbatim(shard.nodes().map(|node| shard.line(node) + "\n").collect())
            }
            "replicas" | "slaves" => {
                let shard = self.shard().await?;
                if arguments[2] != node_id(shard.master.id) {
                    return Err(Error::new("ERR The specified node is not a master"));
                }
                Reply::Array(shard.replicas.iter().map(|it| Reply::text(shard.line(it))).collect())
            }
            "shards" => self.shard().await?.shards(self.is_secure, member.node().applied_index()),
            "slots" => self.shard().await?.slots(),
            _ => {
                let names = SUBCOMMANDS.iter().map(|(name, _)| name.to_uppercase());
                Reply::Array(names.map(|name| Reply::Status(name.into())).collect())
            }
        })
    }

    /// The MOVED error that sends a command to another member. Returns `None` outside of cluster mode, and for a
    /// command without keys or with a huge first key. CLUSTERDOWN is not enough: some clients then keep retrying the
    /// same member.
    pub(crate) fn redirection(&self, spec: &Spec, arguments: &[Bytes]) -> Option<Error> {
        if self.mode != ServerMode::Cluster {
            return None;
        }
        let slot = slot_of(spec.keys_of(arguments).first().filter(|key| is_inline(key.len()))?);
        let RedisMember { host, port, .. } =
            self.api.service.random_other_member(self.is_secure)?;
        Some(Error(format!("MOVED {slot} {host}:{port}").into()))
    }

    async fn shard(&self) -> Result<Shard, Error> {
        let member = &self.api.member;
        let mut replicas = self.api.service.members(RedisPort::Commands, self.is_secure).await;
        replicas.sort_by_key(|replica| replica.id);
        let own_id = member.identity().member_id.0;
        let position = |id| replicas.iter().position(|replica| replica.id == id);
        // If no leader has responded, report this member as the master: it keeps writes waiting until there is a new
        // leader.
        let master = member.node().leader().and_then(position).or(position(own_id));
        let master =
            master.ok_or(Error::new("CLUSTERDOWN this member has no TCP port for Redis"))?;
        let master = replicas.remove(master);
        Ok(Shard { master, replicas, own_id, epoch: member.node().leadership().client_term() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_those_of_redis() {
        // 0x31c3 is the check value of CRC-16/XMODEM.
        let slots = ["123456789", "foo", "", "a{foo}b{c}"].map(|key| slot_of(key.as_bytes()));
        assert_eq!(slots, [0x31c3, 12_182, 0, 12_182]);
        assert_ne!(slot_of(b"{}{foo}"), 12_182, "the first tag is empty, so the whole key counts");
        assert_eq!(slot_of(b"a{{b}}"), slot_of(b"{b"));
    }
}
