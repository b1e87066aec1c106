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

    /// The limit that is stored in the command applies to the total size of the data, not to what this command adds.
    /// That way, concurrent commands cannot each use up `room_bytes`.
    fn limit_growth(&self, node: &Node, command: &mut Body, room_bytes: u64) -> bool {
        let Body::Redis(redis) = command else { return false };
        let state = &node.state;
        let bytes =
            state.summarize(|summary| summary.models.redis.bytes, |state| state.redis_bytes().0);
        // If there is no room, set the limit to 0 instead of the current size. A limit that is taken from the current
        // size would creep up with each command.
        let bytes_max = if room_bytes == 0 { 0 } else { bytes.saturating_add(room_bytes) };
        redis.keys_bytes_max = Some(bytes_max);
        true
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
