//! The Observe RPC of the Election service: a stream of leaders and the values that they proclaim.
//!
//! The stream sends the current leader, then each new value of the leader's key until the key is deleted, and then the
//! next leader. As in etcd, a leader may be skipped if it resigns before the stream reads it. If the quorum is lost
//! or a permission is missing, the stream ends with that error; etcd ends it without one.

use std::convert::Infallible;

use bytes::Bytes;
use prost::Message;
use quorate_grpc::{self as grpc, Call, Disconnected, ResponseQueue, ResponseSender, Status};
use quorate_member::time_slice;
use quorate_member::watch::{Delivery, Keys, SharedEvent, WatchRequest, WatchStream};
use quorate_proto::mvccpb::KeyValue;
use quorate_proto::v3electionpb::{LeaderRequest, LeaderResponse};
use quorate_state::{Access, Caller, Event, EventKind};

use super::election::CurrentLeader;
use super::wait_queue::WaitQueue;
use crate::api::etcd::Api;
use crate::api::etcd::long_lived::login_status;
use crate::api::etcd::methods::Method;

impl Api {
    /// Opens the stream.
    pub(crate) fn observe(&self, call: &Call, message: Bytes) -> Result<ResponseQueue, Status> {
        let LeaderRequest { name } = grpc::decode_in_stream(message)?;
        let (responses, queue) = self.stream(call, Method::Observe);
        let api = self.clone();
        let waiters = WaitQueue::new(&name);
        let observer = Observer { api, queue: waiters, responses, last_sent: Default::default() };
        time_slice::spawn("observe", observer.run(self.interrupted(call)));
        Ok(queue)
    }
}

/// A client's stream of leaders.
struct Observer {
    api: Api,
    queue: WaitQueue,
    responses: ResponseSender,
    /// Key and mod revision of the leader that was sent last.
    last_sent: (Bytes, i64),
}

impl Observer {
    /// Sends leaders until the client disconnects or the member cannot read the leader.
    async fn run(mut self, interrupted: impl Future<Output = Status>) {
        // Cancel-safe: either branch ends the call.
        let status = tokio::select! {
            biased;
            Err(status) = self.observe() => status,
            status = interrupted => status,
        };
        self.responses.finish(status);
    }

    /// Returns the status that the stream ends with.
    async fn observe(&mut self) -> Result<Infallible, Status> {
        let Api { member, client, .. } = &self.api;
        // Catch up first: the permission may have been granted through another member.
        member.reads.barrier(client.worker()).await?;
        member.access.permits(client, Access::Read(self.queue.range())).await?;
        // From here on, `send_leader` checks the client's permission.
        let reader = client.with_caller(Caller::Member);
        loop {
            match self.api.find_leader(&reader, &self.queue).await? {
                CurrentLeader { revision, leader: Some(leader) } => {
                    self.follow(revision, leader).await?
                }
                CurrentLeader { revision, leader: None } => self.first_put(revision).await?,
            }
        }
    }

    /// Sends `leader` and each new value of its key, until the key is deleted.
    async fn follow(&mut self, revision: i64, leader: KeyValue) -> Result<(), Status> {
        let keys = Keys::new(&leader.key, b"");
        self.send_leader(revision, leader).await?;
        let Some(stream) = self.watch(keys, revision) else { return Ok(()) };
        loop {
            let Delivery::Events { revision, events, .. } = self.next(&stream).await? else {
                return Ok(());
            };
            for event in events.as_slice() {
                match event.event() {
                    Event { kind: EventKind::Delete, .. } => return Ok(()),
                    event => self.send_leader(revision, pair(event)).await?,
                }
            }
        }
    }

    /// Waits for the first candidate after `revision`, and then sends its values as `follow` does.
    async fn first_put(&mut self, revision: i64) -> Result<(), Status> {
        let Some(stream) = self.watch(self.queue.keys(), revision) else { return Ok(()) };
        loop {
            let Delivery::Events { events, .. } = self.next(&stream).await? else { return Ok(()) };
            let mut events = events.as_slice().iter().map(SharedEvent::event);
            if let Some(put) = events.find(|event| event.kind == EventKind::Put) {
                return self.follow(put.revision.main, pair(put)).await;
            }
        }
    }

    /// Watches `keys` from the revision after `revision`.
    fn watch(&self, keys: Option<Keys>, revision: i64) -> Option<WatchStream> {
        let stream = self.api.member.reads.watch(self.api.client.worker());
        let request = WatchRequest::new(keys, revision + 1);
        stream.create(request, self.api.member.reads.revisions()).is_ok().then_some(stream)
    }

    /// Sends `leader`, unless the same key with the same mod revision was sent last.
    async fn send_leader(&mut self, revision: i64, leader: KeyValue) -> Result<(), Status> {
        let now = (leader.key.clone(), leader.mod_revision);
        if now == self.last_sent {
            return Ok(());
        }
        self.last_sent = now;
        self.responses.ready().await.map_err(|Disconnected| Status::canceled())?;
        let permitted = self.api.recheck(self.queue.range()).await;
        permitted.map_err(|refusal| login_status(&refusal).unwrap_or_else(|| refusal.into()))?;
        let header = Some(self.api.member.reads.header(revision));
        self.responses.send(&grpc::encode(&LeaderResponse { header, kv: Some(leader) }));
        Ok(())
    }

    /// The next delivery of `stream`, unless the client disconnects first.
    async fn next(&self, stream: &WatchStream) -> Result<Delivery, Status> {
        tokio::select! {
            biased;
            delivery = stream.next() => Ok(delivery),
            () = self.responses.disconnected() => Err(Status::canceled()),
        }
    }
}

fn pair(event: &Event) -> KeyValue {
    KeyValue::decode(event.kv.clone()).expect("the state encoded this pair")
}
