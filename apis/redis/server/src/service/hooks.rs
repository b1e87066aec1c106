//! What the member calls: when it writes and applies entries, and for background work.

use std::any::Any;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use quorate_base::limits;
use quorate_member::hooks::{Amendment, Describe, Lane, LogHooks};
use quorate_member::{Client, FrontEnd, Member, wall_clock};
use quorate_proto::quorate::command::Proposal;
use quorate_proto::quorate::command::command::Body;
use quorate_raft::{FrontEndReply, Node};
use quorate_state::{Api, Notices};

use super::clock::RedisClock;
use super::{LocalRedisState, RedisService, audit, lanes};

impl LogHooks for LocalRedisState {
    fn api(&self) -> Api {
        Api::Redis
    }

    fn request_bytes_max(&self) -> usize {
        limits::REDIS_REQUEST_BYTES_MAX
    }

    fn deny_disk_reserve(&self, command: &mut Body) {
        if let Body::Redis(redis) = command {
            redis.keys_bytes_max = Some(0);
        }
    }

    fn lane(&self, command: &Body) -> Lane {
        match command {
            Body::Redis(redis) if lanes::may_take_long(redis) => Lane::Heavy,
            _ => Lane::Small,
        }
    }

    fn is_brief(&self, node: &Node, command: &Body) -> bool {
        matches!(command, Body::Redis(redis) if self.brief.contains(redis, &node.state))
    }

    fn audit(&self, command: &Body) -> Option<Describe> {
        let Body::Redis(redis) = command else { return None };
        let commands = redis.commands.clone();
        Some(Box::new(move |response, emit| audit::records(&commands, response, emit)))
    }

    fn prepare<'a>(&'a self, node: &'a Node, proposal: &mut Proposal) -> Option<BoxFuture<'a, ()>> {
        self.clock.needs_poll(node, proposal).then(|| Box::pin(wall_clock::agree(node)) as _)
    }

    fn amend(&self, node: &Node, proposal: &mut Proposal) -> Option<Amendment<'_>> {
        let update = self.clock.set_clocks_in(node, proposal)?;
        Some(Box::new(move |is_written, proposal| match is_written {
            true => self.clock.mark_set(update),
            false => RedisClock::unset_clocks_in(proposal),
        }))
    }

    fn deliver(&self, notices: &mut Notices) {
        if !notices.redis.is_empty() {
            notices.redis.iter().for_each(|notice| self.tracking.deliver(notice));
            self.pubsub.deliver(std::mem::take(&mut notices.redis));
        }
    }

    fn snapshot_installed(&self) {
        // Make all blocked clients recheck their keys, because a snapshot does not say which keys have changed.
        self.pubsub.wake_all();
        self.tracking.invalidate_all();
        // Disconnect subscribers, because they may have missed messages. This member never applies the entries that the
        // snapshot covers, and entries can publish messages (from scripts, transactions and keyspace events).
        self.pubsub.disconnect_subscribers();
    }
}

impl FrontEnd for LocalRedisState {
    fn maintain(&self, member: &Arc<Member>, client: &Client) {
        let service = RedisService::of(member);
        service.maintain(client);
        service.watch_master();
    }

    fn answer_peer(&self, member: &Arc<Member>, request: &dyn Any) -> Option<FrontEndReply> {
        RedisService::of(member).answer_peer(request)
    }
}
