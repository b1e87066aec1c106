//! SENTINEL: lets client libraries for Redis Sentinel discover the members.
//!
//! Each member replies like a sentinel that monitors a single master, which stands for the whole cluster. The master is
//! known by the names in `--quorate-redis-master-name`, and by any other name that a client asks for.
//!
//! No replicas are listed. Clients refuse a replica that reports itself as a master, and every member reports itself as
//! one.
//!
//! SENTINEL works on the ordinary Redis port. The optional Sentinel port is for clients that check the kind of server:
//! it has only a sentinel's commands, and its subscribers receive only Sentinel's events.

use bytes::Bytes;
use quorate_redis::command::{Spec, flag};
use quorate_redis::reply::{Error, Reply};

use super::info::select_sections;
use crate::service::{RedisMember, RedisPort};
use crate::session::{ServerMode, Session};

/// The specification of SENTINEL. It is not in `apis/redis/model`, because the commands there are available to scripts.
pub(crate) const SPEC: Spec = Spec::of_session(
    "sentinel",
    -2,
    flag::ADMIN | flag::NOSCRIPT | flag::LOADING | flag::STALE,
    "Tells clients of Sentinel which member to use.",
);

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

/// Whether the Sentinel port has the command in `arguments`, in addition to SENTINEL. CLIENT is limited to the client's
/// own connection, because this port may be open to clients that cannot reach the keys.
pub(crate) fn serves(arguments: &[Bytes]) -> bool {
    const COMMANDS: &str = "auth command hello info ping psubscribe punsubscribe quit reset role subscribe unsubscribe";
    const CLIENT: &str = "capa getname id info no-evict no-touch reply setinfo setname tracking";
    let is_in = |names: &str, word: &Bytes| {
        names.split(' ').any(|name| name.as_bytes().eq_ignore_ascii_case(word))
    };
    match arguments {
        [command, subcommand, ..] if is_in("client", command) => is_in(CLIENT, subcommand),
        _ => is_in(COMMANDS, &arguments[0]),
    }
}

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

    fn add(&mut self, name: &str, value: impl ToString) {
        self.0.extend([Reply::text(name), Reply::text(value.to_string())]);
    }
}

impl Session {
    pub(crate) async fn sentinel(&self, arguments: &[Bytes]) -> Result<Reply, Error> {
        let part = quorate_redis::find_subcommand("sentinel", &SUBCOMMANDS, arguments)?;
        let member = &self.api.member;
        Ok(match part {
            "get-master-addr-by-name" => match self.api.service.master(self.is_secure).await {
                Some(master) => {
                    let port = master.port.to_string();
                    Reply::Array(vec![Reply::text(master.host), Reply::text(port)])
                }
                None => Reply::NullArray,
            },
            "masters" => {
                let mut all = Vec::new();
                for name in self.api.service.names() {
                    all.extend(self.master(name).await);
                }
                Reply::Array(all)
            }
            "master" => {
                let name = arguments[2].escape_ascii().to_string();
                self.master(&name).await.ok_or(Error::new("ERR No such master with that name"))?
            }
            "replicas" | "slaves" => Reply::Array(Vec::new()),
            "sentinels" => {
                Reply::Array(self.other_sentinels().await.iter().map(sentinel).collect())
            }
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
        let master = self.api.service.master(self.is_secure).await?;
        let others = self.other_sentinels().await.len();
        let mut fields = ServerFields::new(name, &master, "master");
        fields.add("info-refresh", 0);
        fields.add("role-reported", "master");
        fields.add("role-reported-time", 0);
        fields.add("config-epoch", member.node().leadership().client_term());
        fields.add("num-slaves", 0);
        fields.add("num-other-sentinels", others);
        let members = member.node().members();
        fields.add("quorum", members.iter().filter(|member| member.is_voter).count() / 2 + 1);
        // Sentinel's defaults.
        fields.add("failover-timeout", 180_000);
        fields.add("parallel-syncs", 1);
        Some(Reply::Map(fields.0))
    }

    /// The other members. Each is listed with its Sentinel port if this client is connected to the Sentinel port, and
    /// with its ordinary Redis port otherwise.
    async fn other_sentinels(&self) -> Vec<RedisMember> {
        let member = &self.api.member;
        let port = if self.mode == ServerMode::Sentinel {
            RedisPort::Sentinel
        } else {
            RedisPort::Commands
        };
        let mut all = self.api.service.members(port, self.is_secure).await;
        all.retain(|it| it.id != member.identity().member_id.0);
        all
    }

    /// ROLE on the Sentinel port.
    pub(crate) fn sentinel_role(&self) -> Reply {
        let names = self.api.service.names().iter().map(Reply::text);
        Reply::Array(vec![Reply::text("sentinel"), Reply::Array(names.collect())])
    }

    /// INFO on the Sentinel port.
    pub(crate) async fn sentinel_info(&self, arguments: &[Bytes]) -> Reply {
        let member = &self.api.member;
        let server = self.server_info().await;
        let sentinels = self.other_sentinels().await.len() + 1;
        let status = if member.node().has_leader() { "ok" } else { "odown" };
        let names = self.api.service.names();
        let mut lines = format!("sentinel_masters:{}\nsentinel_tilt:0\n", names.len());
        if let Some(RedisMember { host, port, .. }) = self.api.service.master(self.is_secure).await
        {
            for (at, name) in names.iter().enumerate() {
                lines += &format!(
                    "master{at}:name={name},status={status},address={host}:{port},slaves=0,sentinels={sentinels}\n"
                );
            }
        }
        select_sections(&[("Server", server), ("Sentinel", lines)], arguments)
    }
}

/// The fields of another sentinel.
fn sentinel(member: &RedisMember) -> Reply {
    let mut fields = ServerFields::new(&format!("{:040x}", member.id), member, "sentinel");
    fields.add("last-hello-message", 0);
    fields.add("voted-leader", "?");
    fields.add("voted-leader-epoch", 0);
    Reply::Map(fields.0)
}
