//! Addresses at which members serve Redis clients, for Sentinel and cluster clients, which look for a master.
//!
//! Every member accepts every command. As long as the leader responds, all members report it as the master, because
//! writes sent to the leader take the shortest path. Otherwise each member reports itself as the master.

use std::sync::Arc;

use futures_util::future::join_all;
use quorate_proto::quorate::peer::RedisEndpoint;
use quorate_redis::reply::Data;
use quorate_tasks as tasks;

use super::local_state::{RedisAddresses, RedisMember, RedisPort};
use super::{PubSub, RedisService, Subscription};

/// The channel on which Sentinel announces a new master.
pub const SWITCH_CHANNEL: &str = "+switch-master";

impl RedisService {
    /// Sets the addresses at which this member serves Redis, and the names of the cluster for Sentinel clients.
    pub fn set_addresses(&self, addresses: RedisAddresses) {
        // Called only once, when the ports are bound.
        self.local.addresses.set(addresses).ok();
    }

    /// Names that Sentinel clients may use for the cluster.
    pub fn names(&self) -> &[String] {
        self.local.addresses.get().map_or(&[], |addresses| &addresses.names)
    }

    /// The broker for clients of the Sentinel ports.
    pub fn sentinel_events(&self) -> &Arc<PubSub> {
        &self.local.sentinel_events
    }

    pub(super) fn endpoints(&self, port: RedisPort) -> &[RedisEndpoint] {
        self.local.addresses.get().map_or(&[], |addresses| match port {
            RedisPort::Commands => &addresses.endpoints,
            RedisPort::Sentinel => &addresses.sentinel_endpoints,
        })
    }

    async fn endpoint_of(&self, id: u64, port: RedisPort, is_secure: bool) -> Option<RedisMember> {
        if id == self.member.identity().member_id.0 {
            return RedisMember::of(id, self.endpoints(port), is_secure);
        }
        let status = self.status_of(id).await?;
        self.local.other_endpoints.lock().insert(id, status.endpoints.clone());
        let endpoints = match port {
            RedisPort::Commands => &status.endpoints,
            RedisPort::Sentinel => &status.sentinel_endpoints,
        };
        RedisMember::of(id, endpoints, is_secure)
    }

    /// The member that clients should use as the master. `is_secure` selects its TLS port.
    pub async fn master(&self, is_secure: bool) -> Option<RedisMember> {
        let leader = self.node.leader();
        let named = match leader {
            Some(leader) => self.endpoint_of(leader, RedisPort::Commands, is_secure).await,
            None => None,
        };
        if let Some(named) = &named {
            // Remember which master was reported, because the client must be notified when the master changes.
            self.local.master.lock().announced.get_or_insert_with(|| named.clone());
        }
        named.or_else(|| {
            RedisMember::of(
                self.member.identity().member_id.0,
                self.endpoints(RedisPort::Commands),
                is_secure,
            )
        })
    }

    /// All members that respond and have a port of this kind.
    pub async fn members(&self, port: RedisPort, is_secure: bool) -> Vec<RedisMember> {
        let own = self.member.identity().member_id.0;
        let ids = self.other_members().into_iter().chain([own]);
        let found = join_all(ids.map(|id| self.endpoint_of(id, port, is_secure))).await;
        found.into_iter().flatten().collect()
    }

    /// A random other member, at the address that it has last reported. The address is cached, so this works even if
    /// that member cannot be reached.
    pub fn random_other_member(&self, is_secure: bool) -> Option<RedisMember> {
        let members = self.node.members();
        let mut known = self.local.other_endpoints.lock();
        known.retain(|id, _| members.iter().any(|member| member.id == *id));
        let others = known.iter().filter_map(|(id, all)| RedisMember::of(*id, all, is_secure));
        fastrand::choice(others.collect::<Vec<_>>())
    }

    /// Announces a new master to this member's Sentinel clients. Called several times per second.
    pub(super) fn watch_master(self: &Arc<Self>) {
        let leader = self.node.leader().unwrap_or(0);
        let mut known = self.local.master.lock();
        if leader == 0 || known.leader == leader || self.endpoints(RedisPort::Commands).is_empty() {
            return;
        }
        known.leader = leader;
        let service = Arc::clone(self);
        tasks::spawn("redis-master", async move {
            let is_secure =
                service.endpoints(RedisPort::Commands).iter().all(|endpoint| endpoint.is_secure);
            let found = service.endpoint_of(leader, RedisPort::Commands, is_secure).await;
            let (new, old) = {
                let mut known = service.local.master.lock();
                // Discard the response if the leader has changed during the request. Otherwise it could overwrite the
                // newer master, and the next change of master would not be announced.
                if known.leader != leader {
                    return;
                }
                let Some(new) = found else {
                    // Reset the leader, so that the next call retries.
                    known.leader = 0;
                    return;
                };
                let old = known.announced.replace(new.clone());
                (new, old)
            };
            if let Some(old) = old.filter(|old| *old != new) {
                let channel = Subscription::Channel(Data::from(SWITCH_CHANNEL.as_bytes()));
                for name in service.names() {
                    let from = &old.host;
                    let to = &new.host;
                    let text = format!("{name} {from} {} {to} {}", old.port, new.port);
                    for broker in [service.pubsub(), service.sentinel_events()] {
                        broker.publish(&channel, &Data::from(text.as_bytes()));
                    }
                }
            }
            // Ask the other members too, so that `other_redis_member` knows their addresses.
            service.members(RedisPort::Commands, is_secure).await;
        });
    }
}
