//! Watches and lists the objects, and checks that nothing is missing.

use std::time::{Duration, Instant};

use quorate_client::raw::outgoing;
use quorate_proto::etcdserverpb::watch_client::WatchClient;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{
    RangeRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval};
use tonic::Streaming;

use super::objects::{Resource, written_at};
use super::{Run, kv_client};
use crate::client::{Session, now};
use crate::error::Error;

/// The interval at which kube-apiserver requests progress while consistent reads wait for its cache.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// The watched resources. The id of a watcher is its position here plus one.
const RESOURCES: [Resource; 2] = [Resource::Pod, Resource::Lease];

/// The watch stream of one API server.
pub(super) struct Watch {
    requests: mpsc::Sender<WatchRequest>,
    responses: Streaming<WatchResponse>,
    /// The revision of the last event of each watcher.
    seen: [i64; RESOURCES.len()],
}

impl Run<'_> {
    /// Watches all objects from the next revision on.
    pub(super) async fn open_watch(&self, session: &Session) -> Result<Watch, Error> {
        let (requests, queue) = mpsc::channel(RESOURCES.len());
        for (watch_id, resource) in (1..).zip(RESOURCES) {
            let keys = self.objects.keys(resource);
            let create = WatchCreateRequest {
                key: keys.start,
                range_end: keys.end,
                start_revision: self.revision.get() + 1,
                prev_kv: true,
                watch_id,
                ..WatchCreateRequest::default()
            };
            let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
            requests.try_send(request).expect("the queue has room for all of them");
        }
        let mut client =
            WatchClient::new(session.channel.clone()).max_decoding_message_size(i32::MAX as usize);
        let responses = self.response(client.watch(session.request(outgoing(queue)))).await?;
        Ok(Watch { requests, responses, seen: [0; RESOURCES.len()] })
    }

    /// Receives events and requests progress, until the stream fails.
    pub(super) async fn follow(&self, mut watch: Watch) {
        let mut ticks = interval(PROGRESS_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let error = loop {
            // Cancel-safe: the stream buffers a partly received message.
            let message = tokio::select! {
                message = watch.responses.message() => message,
                _ = ticks.tick() => {
                    let progress = RequestUnion::ProgressRequest(WatchProgressRequest {});
                    // Skip this request if the previous ones are still unsent.
                    watch.requests.try_send(WatchRequest { request_union: Some(progress) }).ok();
                    continue;
                }
            };
            match message {
                Ok(Some(response)) if response.canceled => {
                    break Error::General(format!("watch canceled: {}", response.cancel_reason));
                }
                Ok(Some(response)) => self.count_events(&response, &mut watch.seen),
                Ok(None) => break Error::General("a watch stream has ended".to_owned()),
                Err(status) => break Error::from(status),
            }
            self.received.notify_one();
        };
        self.count_error(&error);
    }

    fn count_events(&self, response: &WatchResponse, seen: &mut [i64]) {
        let arrived = self.origin.elapsed();
        let results = &mut *self.results.borrow_mut();
        let position = usize::try_from(response.watch_id - 1).ok();
        // Responses to progress requests have the id -1.
        let Some(seen) = position.and_then(|position| seen.get_mut(position)) else { return };
        for event in &response.events {
            let Some(kv) = &event.kv else { continue };
            let Some(written) = written_at(&kv.value) else { continue };
            if kv.mod_revision <= *seen {
                results.events_disordered += 1;
                continue;
            }
            *seen = kv.mod_revision;
            let has_previous =
                event.prev_kv.as_ref().is_some_and(|it| it.version + 1 == kv.version);
            results.events_without_previous += u64::from(!has_previous);
            results.events.record(arrived.saturating_sub(written));
        }
    }

    /// Lists all pods periodically, until the measurement is over.
    pub(super) async fn list_periodically(&self, session: &Session, start: Instant) {
        let interval = self.args.list_interval;
        let mut offset = Duration::ZERO;
        while !interval.is_zero() && self.wait_turn(start, offset).await {
            offset = offset.saturating_add(interval);
            let began = now();
            match self.list(session).await {
                Ok(()) => self.results.borrow_mut().lists.record(began.elapsed()),
                Err(error) => self.count_error(&error),
            }
        }
    }

    /// Reads all pods in pages, at the revision of the first page.
    async fn list(&self, session: &Session) -> Result<(), Error> {
        let keys = self.objects.keys(Resource::Pod);
        let mut request = RangeRequest {
            key: keys.start,
            range_end: keys.end,
            limit: i64::try_from(self.args.page_size).unwrap_or(i64::MAX),
            ..RangeRequest::default()
        };
        let mut kv = kv_client(session);
        let mut pods = 0;
        loop {
            let page = self.response(kv.range(session.request(request.clone()))).await?;
            pods += page.kvs.len();
            let Some(last) = page.kvs.last().filter(|_| page.more) else { break };
            request.key = [&last.key[..], b"\0"].concat().into();
            if request.revision == 0 {
                request.revision = page.header.map_or(0, |header| header.revision);
            }
        }
        match pods == self.args.pods {
            true => Ok(()),
            false => Err(Error::General(format!("a list has {pods} of {} pods", self.args.pods))),
        }
    }
}
