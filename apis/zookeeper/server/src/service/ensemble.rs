//! Keeps the list of members in `/zookeeper/config` current.
//!
//! ```text
//! server.1=10.0.0.1:2380:0:participant;zk1.example.com:2181
//! ```
//!
//! Curator replaces its connection string with the client addresses, which follow the semicolon. A member cannot tell
//! at which address clients reach it through NAT or a proxy, so a member's client address is listed only if the
//! operator has configured it. A list without client addresses leaves Curator's connection string alone.
//!
//! Each member knows only its own client address. It takes the others from the current list, and proposes a new list if
//! the result differs. So all members arrive at the same list, which keeps the address of a member that is down.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use quorate_base::config::Url;
use quorate_member::{Client, Worker};
use quorate_proto::etcdserverpb;
use quorate_raft::list_members;
use quorate_state::State;
use quorate_tasks as tasks;
use quorate_zookeeper::Command;

use super::ZooKeeperService;

/// The maximum number of attempts for one update. An attempt has no effect if another member's update comes first.
/// After the last attempt, the next periodic check tries again.
const ATTEMPTS_MAX: usize = 8;

/// The arguments of [`Command::SetConfig`].
struct Update {
    servers: String,
    version: i32,
}

impl ZooKeeperService {
    /// Updates `/zookeeper/config` before this member serves clients. After a restore, the node may still name the
    /// addresses of the previous cluster.
    pub async fn publish_config(&self, worker: &Arc<Worker>) {
        self.update_config(&Client::internal(worker)).await;
    }

    /// Starts an update if `/zookeeper/config` is outdated. Called several times per second.
    pub(super) fn maintain_config(self: &Arc<Self>, client: &Client) {
        let state = self.node.state.try_read();
        let is_outdated = state.is_some_and(|state| self.due_config_update(&state).is_some());
        if !is_outdated
            || !self.node.health.is_serving()
            || self.local.is_updating_config.swap(true, Relaxed)
        {
            return;
        }
        let service = Arc::clone(self);
        let client = client.clone();
        tasks::spawn("zookeeper-config", async move {
            service.update_config(&client).await;
            service.local.is_updating_config.store(false, Relaxed);
        });
    }

    async fn update_config(&self, client: &Client) {
        for _ in 0..ATTEMPTS_MAX {
            let update = self.due_config_update(&*self.node.state.read_async().await);
            let Some(Update { servers, version }) = update else { return };
            let command = Command::SetConfig { servers: &servers, version };
            if self.write(client, &command).await.is_err() {
                return;
            }
        }
    }

    /// The update that this member has to propose; `None` if the list is current.
    fn due_config_update(&self, state: &State) -> Option<Update> {
        let options = &self.local.options;
        let current = state.zookeeper().config();
        // A member without the API maintains an existing list too, because it may have to withdraw its address.
        let is_used = options.is_enabled || !current.servers.is_empty();
        if !is_used {
            return None;
        }
        let own = (self.member.identity().member_id.0, options.advertised_address.as_deref());
        let servers = servers(&list_members(state), current.servers, own)?;
        (servers != current.servers).then_some(Update { servers, version: current.version })
    }
}

/// The lines for `members`, numbered as in the four-letter word `conf`. `own` is the id and the client address of this
/// member; the other client addresses come from the `current` lines. Returns `None` if this member is not among
/// `members`, or if a member has no TCP address.
fn servers(
    members: &[etcdserverpb::Member],
    current: &str,
    (own_id, own_address): (u64, Option<&str>),
) -> Option<String> {
    let own_peer = peer_address(members.iter().find(|member| member.id == own_id)?)?;
    if members.len() == 1 && own_address.is_none() {
        // List no servers, like a standalone ZooKeeper server.
        return Some(String::new());
    }
    let line = |(number, member): (u64, &etcdserverpb::Member)| {
        let peer = peer_address(member)?;
        let role = if member.is_learner { "observer" } else { "participant" };
        let address = if peer == own_peer { own_address } else { client_address(current, &peer) };
        let address = address.map(|address| format!(";{address}")).unwrap_or_default();
        // Write 0 as the election port. Members have none, but ZooKeeper's parser requires one that differs from the
        // peer port.
        Some(format!("server.{number}={peer}:0:{role}{address}"))
    };
    Some((1..).zip(members).map(line).collect::<Option<Vec<_>>>()?.join("\n"))
}

/// The first TCP peer address of a member, as `host:port`.
fn peer_address(member: &etcdserverpb::Member) -> Option<String> {
    let mut urls = member.peer_ur_ls.iter().filter_map(|url| Url::parse(url).ok());
    urls.find(|url| url.port() != 0).map(|url| url.host_port())
}

/// The client address that `servers` lists for the member with the address `peer`.
fn client_address<'s>(servers: &'s str, peer: &str) -> Option<&'s str> {
    servers.lines().find_map(|line| {
        let rest = line.split_once('=')?.1.strip_prefix(peer)?.strip_prefix(":0:")?;
        Some(rest.split_once(';')?.1)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, url: &str) -> etcdserverpb::Member {
        etcdserverpb::Member { id, peer_ur_ls: vec![url.to_owned()], ..Default::default() }
    }

    #[test]
    fn each_member_changes_only_its_own_client_address() {
        let learner = etcdserverpb::Member { is_learner: true, ..member(9, "https://[::1]:2380") };
        let members = [member(5, "http://a:23"), member(7, "http://a:2380"), learner];
        let first = servers(&members, "", (7, Some("b:2181"))).unwrap();
        let second = servers(&members, &first, (9, Some("[::1]:2181"))).unwrap();
        let expected = "server.1=a:23:0:participant\nserver.2=a:2380:0:participant;b:2181\n\
                        server.3=[::1]:2380:0:observer;[::1]:2181";
        assert_eq!(second, expected);
        assert_eq!(servers(&members, &second, (5, None)).unwrap(), second);
        assert_eq!(servers(&members, &second, (9, None)).unwrap(), first);
        let remaining = servers(&members[..2], &second, (5, None)).unwrap();
        assert_eq!(remaining, "server.1=a:23:0:participant\nserver.2=a:2380:0:participant;b:2181");
        assert_eq!(servers(&members[..2], &second, (9, None)), None, "it was removed");
    }

    #[test]
    fn single_member_is_listed_only_with_a_client_address() {
        let alone = [member(5, "http://a:2380")];
        assert_eq!(servers(&alone, "", (5, None)).unwrap(), "");
        let listed = servers(&alone, "", (5, Some("b:2181"))).unwrap();
        assert_eq!(listed, "server.1=a:2380:0:participant;b:2181");
    }
}
