//! Publishes messages on all members.
//!
//! In Redis, a subscriber that is still connected has missed no message, and caches rely on that. To give the same
//! guarantee, each member remembers which other members have not confirmed one of its messages. It reports the loss to
//! those members until they acknowledge the report. The report is attached to each further message, and is also sent on
//! its own several times per second. A member that receives such a report disconnects its subscribers.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_proto::quorate::peer::PublishRequest;
use quorate_redis::reply::Data;
use quorate_tasks as tasks;

use super::RedisService;
use super::subscriber::Subscription;

impl RedisService {
    /// Publishes a message on all members and returns the number of subscribers. A member that misses the message
    /// disconnects its subscribers once it is reachable again.
    pub async fn publish_message(&self, channel: &Subscription, payload: &Data) -> usize {
        // Send the applied index along. If the client made a write just before publishing, other members then apply
        // that write before they deliver the message.
        let applied = self.acknowledged_index().await;
        let here = self.local.pubsub.publish(channel, payload);
        let [_, patterns, _] = self.local.pubsub.counts();
        if patterns > 0 {
            // Yield between the commands of a pipeline, because matching patterns may have taken milliseconds.
            tokio::task::yield_now().await;
        }
        let mut others = self.node.members();
        others.retain(|member| member.id != self.member.identity().member_id.0);
        if others.is_empty() {
            return here;
        }
        let responsive = self.node.peers().responsive(others.clone());
        for member in others.iter().filter(|member| !responsive.contains(&member.id)) {
            self.local.missed.add(member.id);
        }
        let request = PublishRequest {
            channel: Bytes::copy_from_slice(channel.name()),
            payload: Bytes::copy_from_slice(payload),
            applied,
            is_sharded: matches!(channel, Subscription::Shard(_)),
            has_missed: false,
        };
        let counts = responsive.into_iter().map(|id| self.publish_on(id, request.clone()));
        here + join_all(counts).await.into_iter().sum::<usize>()
    }

    /// Sends a message to another member, and returns the number of its subscribers.
    async fn publish_on(&self, member: u64, request: PublishRequest) -> usize {
        let missed = self.local.missed.unreported(member);
        let request = PublishRequest { has_missed: missed.is_some(), ..request };
        let Some(subscribers) = self.send_message(member, request).await else {
            self.local.missed.add(member);
            return 0;
        };
        if let Some(count) = missed {
            self.local.missed.mark_reported(member, count);
        }
        subscribers as usize
    }

    /// Tells other members that they have missed messages. Called several times per second.
    pub(super) fn report_missed_messages(self: &Arc<Self>) {
        for (id, count) in self.local.missed.begin_reports() {
            let service = Arc::clone(self);
            tasks::spawn("missed-messages", async move {
                let is_removed = service.node.members().iter().all(|other| other.id != id);
                if is_removed || service.report_missed(id).await {
                    service.local.missed.mark_reported(id, count);
                }
                service.local.missed.end_report(id);
            });
        }
    }

    /// Publishes a message from another member, after waiting until this member has applied every entry that the sender
    /// had applied.
    pub(super) async fn publish_for_peer(&self, request: PublishRequest) -> u64 {
        if request.has_missed {
            self.local.pubsub.disconnect_subscribers();
        }
        let mut applied = self.node.watch_applied();
        let reached = applied.wait_for(|at| *at >= request.applied);
        // After the timeout, deliver the message anyway.
        drop(tokio::time::timeout(self.node.peers().timeouts().call() / 2, reached).await);
        let name = Data::from(&request.channel[..]);
        let channel = Subscription::in_channel(name, request.is_sharded);
        self.local.pubsub.publish(&channel, &Data::from(&request.payload[..])) as u64
    }
}
