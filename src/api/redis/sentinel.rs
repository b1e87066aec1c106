//! SENTINEL: lets client libraries for Redis Sentinel discover the members.
//!
//! Each member replies like a sentinel that monitors a single master, which stands for the whole cluster. The master is
//! known by the names in `--quorate-redis-master-name`, and by any other name that a client asks for.

use bytes::Bytes;
use quorate_redis::command::{Keys, Run, Spec, flag};
use quorate_redis::reply::{Error, Reply};

use super::session::Session;
use crate::member::RedisMember;

/// The specification of SENTINEL. It is not in `crates/redis`, because the commands there are available to scripts.
pub(super) const SPEC: Spec = Spec {
    name: "sentinel",
    arity: -2,
    flags: flag::ADMIN | flag::NOSCRIPT | flag::LOADING | flag::STALE,
    keys: Keys { first: 0, last: 0, step: 0 },
    about: "Tells clients of Sentinel which member to use.",
    run: Run::Session,
};

const SUBCOMMANDS: [(&str, i32); 9] = [
    ("ckquorum", 3),
    ("get-master-addr-by-name", 3),
    ("help", 2),
    ("master", 3),
    ("masters", 2),
    ("myid", 2),
    ("replicas", 3),
    ("sentinels", 3),
    ("slaves", 3),
];

/// The fields that Sentinel reports for a server, as a list of names and values. Some clients fail if a field is
/// missing.
struct ServerFields(Vec<Reply>);

impl ServerFields {
    fn new(name: &str, member: &RedisMember, flags: &str) -> ServerFields {
        let mut fields = ServerFields(Vec::new());
        fields.add("name", name);
        fields.add("ip", &member.host);
        fields.add("port", member.port);
        fields.add("runid", format!("{:040x}", member.id));
        fields.add("flags", flags);
        fields.add("link-pending-commands", 0);
        fields.add("link-refcount", 1);
        fields.add("last-ping-sent", 0);
        // Report 0 as the time since the last reply: only members that have just replied are listed.
        fields.add("last-ok-ping-reply", 0);
        fields.add("last-ping-reply", 0);
        // Sentinel's default.
        fields.add("down-after-milliseconds", 30_000);
        fields
    }

    /// Adds the fields that Sentinel takes from the server's INFO.
    fn add_role(&mut self, role: &str) {
        self.add("info-refresh", 0);
        self.add("role-reported", role);
        self.add("role-reported-time", 0);
    }

    fn add(&mut self, name: &str, value: impl ToString) {
        self.0.extend([Reply::text(name), Reply::text(value.to_string())]);
    }
}

impl Session {
    pub(super) async fn sentinel(&self, arguments: &[Bytes]) -> Result<Reply, Error> {
        let part = quorate_redis::find_subcommand("sentinel", &SUBCOMMANDS, arguments)?;
        let member = &self.api.member;
        Ok(match part {
            "get-master-addr-by-name" => match member.redis_master(self.is_secure).await {
                Some(master) => {
                    let port = master.port.to_string();
                    Reply::Array(vec![Reply::text(master.host), Reply::text(port)])
                }
                None => Reply::NullArray,
            },
            "masters" => {
                let mut all = Vec::new();
                for name in member.redis_names() {
                    all.extend(self.master(name).await);
                }
                Reply::Array(all)
            }
            "master" => {
                let name = arguments[2].escape_ascii().to_string();
                self.master(&name).await.ok_or(Error::new("ERR No such master with that name"))?
            }
            "replicas" | "slaves" | "sentinels" => self.others(part == "sentinels").await,
            "ckquorum" if member.node().has_leader() => {
                Reply::Status("OK the cluster has a leader and takes writes".into())
            }
            "ckquorum" => return Err(Error::new("NOQUORUM the cluster has no leader")),
            "myid" => Reply::text(format!("{:040x}", member.identity().member_id.0)),
            _ => {
                let names =
                    SUBCOMMANDS.iter().map(|(name, _)| Reply::Status(name.to_uppercase().into()));
                Reply::Array(names.collect())
            }
        })
    }

    /// The fields of the master, under the name `name`.
    async fn master(&self, name: &str) -> Option<Reply> {
        let member = &self.api.member;
        let master = member.redis_master(self.is_secure).await?;
        let others = member.redis_members(self.is_secure).await.len().saturating_sub(1);
        let mut fields = ServerFields::new(name, &master, "master");
        fields.add_role("master");
        fields.add("config-epoch", member.node().leadership().term);
        fields.add("num-slaves", others);
        fields.add("num-other-sentinels", others);
        let members = member.node().members();
        fields.add("quorum", members.iter().filter(|member| member.is_voter).count() / 2 + 1);
        // Sentinel's defaults.
        fields.add("failover-timeout", 180_000);
        fields.add("parallel-syncs", 1);
        Some(Reply::Map(fields.0))
    }

    /// Lists the members as sentinels (all except this one) or as replicas (all except the master).
    async fn others(&self, as_sentinels: bool) -> Reply {
        let member = &self.api.member;
        let own = member.identity().member_id.0;
        let master = member.redis_master(self.is_secure).await;
        let master_id = master.as_ref().map_or(own, |master| master.id);
        let mut all = member.redis_members(self.is_secure).await;
        all.retain(|it| it.id != if as_sentinels { own } else { master_id });
        let offset = member.node().replica().applied_index();
        let one = |it: RedisMember| {
            let flags = if as_sentinels { "sentinel" } else { "slave" };
            let name = if as_sentinels {
                format!("{:040x}", it.id)
            } else {
                format!("{}:{}", it.host, it.port)
            };
            let mut fields = ServerFields::new(&name, &it, flags);
            if as_sentinels {
                fields.add("last-hello-message", 0);
                fields.add("voted-leader", "?");
                fields.add("voted-leader-epoch", 0);
                return Reply::Map(fields.0);
            }
            fields.add_role("slave");
            fields.add("master-link-down-time", 0);
            fields.add("master-link-status", "ok");
            fields.add("master-host", master.as_ref().map_or("?", |master| &master.host));
            fields.add("master-port", master.as_ref().map_or(0, |master| master.port));
            fields.add("slave-priority", 100);
            fields.add("slave-repl-offset", offset);
            fields.add("replica-announced", 1);
            Reply::Map(fields.0)
        };
        Reply::Array(all.into_iter().map(one).collect())
    }
}
