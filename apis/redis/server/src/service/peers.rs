//! The calls that the Redis front ends of different members exchange outside of the log.

use std::any::Any;
use std::sync::Arc;

use quorate_base::limits::PEER_MESSAGE_BYTES_MAX;
use quorate_proto::quorate::peer::{
    PublishReply, PublishRequest, RecordReadsReply, RecordReadsRequest, RedisStatusReply,
    RedisStatusRequest, Subscriptions, SubscriptionsRequest,
};
use quorate_raft::FrontEndReply;

use super::{RedisPort, RedisService};

impl RedisService {
    /// Sends a pub/sub message to the clients of `target`. Returns how many received it, or `None` if the call fails.
    pub(super) async fn send_message(&self, target: u64, message: PublishRequest) -> Option<u64> {
        let peers = self.node.peers();
        let mut client =
            peers.client(target).ok()?.max_encoding_message_size(PEER_MESSAGE_BYTES_MAX);
        let request = peers.request_within(peers.timeouts().call(), target, message);
        Some(peers.record(target, client.tell(request).await).ok()?.into_inner().receivers)
    }

    /// Tells `target` that it has missed pub/sub messages. Returns whether `target` has responded.
    pub(super) async fn report_missed(&self, target: u64) -> bool {
        let peers = self.node.peers();
        let Ok(mut client) = peers.client(target) else { return false };
        let report = RedisStatusRequest { has_missed: true };
        let request = peers.request_within(peers.timeouts().call(), target, report);
        client.redis_status(request).await.inspect(|_| peers.mark_reachable(target)).is_ok()
    }

    /// Reports to `leader` which keys were read on this member.
    pub(super) async fn send_reads(&self, leader: u64, read: Vec<u32>) {
        let peers = self.node.peers();
        let Ok(mut client) = peers.client(leader) else { return };
        let request =
            peers.request_within(peers.timeouts().call(), leader, RecordReadsRequest { read });
        // If the report is lost, the only harm is that the keys are evicted a little earlier.
        drop(client.used(request).await);
    }

    /// Requests the addresses of `target`. `None` if the call fails.
    pub(super) async fn status_of(&self, target: u64) -> Option<RedisStatusReply> {
        let peers = self.node.peers();
        let request =
            peers.request_within(peers.timeouts().query(), target, RedisStatusRequest::default());
        let reply = peers.client(target).ok()?.redis_status(request).await.ok()?;
        peers.mark_reachable(target);
        Some(reply.into_inner())
    }

    /// Requests the channels and patterns to which the clients of `target` are subscribed. `None` if the call fails.
    pub(super) async fn subscriptions_of(&self, target: u64) -> Option<Subscriptions> {
        let peers = self.node.peers();
        let mut client =
            peers.client(target).ok()?.max_decoding_message_size(PEER_MESSAGE_BYTES_MAX);
        let request =
            peers.request_within(peers.timeouts().call(), target, SubscriptionsRequest {});
        Some(peers.record(target, client.listened_to(request).await).ok()?.into_inner())
    }

    /// Answers the calls above. `None` if `request` belongs to none of them.
    pub(super) fn answer_peer(self: Arc<Self>, request: &dyn Any) -> Option<FrontEndReply> {
        if let Some(message) = request.downcast_ref::<PublishRequest>().cloned() {
            return Some(Box::pin(async move {
                let receivers = self.publish_for_peer(message).await;
                Box::new(PublishReply { receivers }) as Box<dyn Any>
            }));
        }
        if let Some(RecordReadsRequest { read }) = request.downcast_ref() {
            self.record_remote_reads(read);
            return Some(ready(RecordReadsReply {}));
        }
        if let Some(&RedisStatusRequest { has_missed }) = request.downcast_ref() {
            if has_missed {
                self.pubsub().disconnect_subscribers();
            }
            return Some(ready(RedisStatusReply {
                endpoints: self.endpoints(RedisPort::Commands).to_vec(),
                sentinel_endpoints: self.endpoints(RedisPort::Sentinel).to_vec(),
                ..RedisStatusReply::default()
            }));
        }
        request.is::<SubscriptionsRequest>().then(|| ready(self.local_subscriptions()))
    }
}

/// A reply that is known at once.
fn ready(reply: impl Any + Send) -> FrontEndReply {
    Box::pin(async move { Box::new(reply) as Box<dyn Any> })
}
