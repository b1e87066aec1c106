//! The Watch service. Each stream has a task that handles the client's requests and forwards the member's deliveries
//! (events and other notifications for the stream's watchers) to the client.
//!
//! While a client is not reading, its task stops taking deliveries from the stream's queue. The queue then fills up,
//! and the stream's watchers become unsynced (they fall behind and catch up later). Other streams are not affected.

use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use quorate_base::limits;
use quorate_base::memory::Charge;
use quorate_grpc::{
    self as grpc, Call, Code, RequestBody, RequestStream, ResponseQueue, ResponseSender, Status,
};
use quorate_member::time_slice;
use quorate_member::watch::{self, Delivery, Frame, Keys, SharedEvent, WatchStream};
use quorate_proto::etcdserverpb::watch_create_request::FilterType;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use quorate_state::Access;
use quorate_tasks::clock;

use super::long_lived::login_status;
use super::methods::Method;
use super::remedies::WATCH_COMPACTED;
use super::{Api, encode};

/// The watch id in the response if a watcher could not be created, as in etcd.
const INVALID_ID: i64 = -1;

/// The maximum size of the events in a response with more than one revision. Many clients accept only 4 MiB.
const EVENTS_BYTES_MAX: usize = 3 << 20;

impl Api {
    /// Opens a watch stream.
    pub(super) fn watch<B: RequestBody>(
        &self,
        call: &Call,
        body: B,
    ) -> Result<ResponseQueue, Status> {
        let (requests, responses, queue) = self.open(call, Method::Watch, body)?;
        let stream = self.member.reads.watch(self.client.worker());
        let header = Header { revision: -1, bytes: Vec::new() };
        let permissions_version = self.member.access.permissions_version();
        let prefix = Vec::new();
        let client = WatchHandler {
            api: self.clone(),
            permissions_version,
            stream,
            responses,
            header,
            prefix,
            memory: Charge::new(&self.memory),
        };
        time_slice::spawn("watch-stream", client.run(requests, self.interrupted(call)));
        Ok(queue)
    }
}

/// A client's stream.
struct WatchHandler {
    api: Api,
    /// The [version](quorate_member::AccessControl::permissions_version) of the permissions at the time of the last
    /// check.
    permissions_version: u64,
    stream: WatchStream,
    responses: ResponseSender,
    header: Header,
    /// Buffer for the start of a response.
    prefix: Vec<u8>,
    /// Accounts for the memory of the watchers and their queue.
    memory: Charge,
}

/// The encoded header of the last response. It is reused when the same event is sent to several watchers.
struct Header {
    revision: i64,
    bytes: Vec<u8>,
}

impl WatchHandler {
    async fn run<B: RequestBody>(
        mut self,
        requests: RequestStream<B>,
        interrupted: impl Future<Output = Status>,
    ) {
        let Err(status) = self.serve(requests, interrupted).await;
        self.responses.finish(status);
    }

    /// Serves the client. Returns the status that the stream ends with.
    async fn serve<B: RequestBody>(
        &mut self,
        mut requests: RequestStream<B>,
        interrupted: impl Future<Output = Status>,
    ) -> Result<Infallible, Status> {
        let mut interrupted = pin!(interrupted);
        let mut progress_ticks = progress_ticks(self.api.member.options().watch_progress_interval);
        // As in etcd: events are sent even after the client has half-closed the stream.
        let mut is_open = true;
        loop {
            tokio::select! {
                biased;
                status = &mut interrupted => return Err(status),
                ready = self.responses.ready() => if ready.is_err() { return Err(canceled()) },
                never = requests.pause() => match never {},
                never = self.stream.charge_while_paused(&mut self.memory) => match never {},
            }
            if self.send_waiting().await? {
                // Handle a pending request here too, so that sending to a slow client does not starve its requests.
                if is_open && let Some(request) = requests.next().now_or_never() {
                    is_open = self.handle_request(request).await?;
                }
                self.memory.hold(self.stream.memory_bytes());
                continue;
            }
            self.memory.hold(self.stream.memory_bytes());
            // All branches are cancel-safe. Giving requests priority does not delay deliveries, because all pending
            // deliveries were sent above.
            tokio::select! {
                biased;
                request = requests.next(), if is_open => is_open = self.handle_request(request).await?,
                delivery = self.stream.next() => self.send(delivery).await?,
                _ = progress_ticks.tick() => self.stream.tick(),
                () = self.responses.disconnected() => return Err(canceled()),
                status = &mut interrupted => return Err(status),
            }
        }
    }

    /// Handles a request, or the client's half-close. Returns whether the client can still send.
    async fn handle_request(
        &mut self,
        request: Option<Result<Bytes, Status>>,
    ) -> Result<bool, Status> {
        match request {
            Some(Ok(message)) => self.handle_message(message).await.map(|()| true),
            Some(Err(status)) if status.code == Code::Cancelled => Err(canceled()),
            Some(Err(status)) => Err(status),
            None => Ok(false),
        }
    }

    /// Sends pending deliveries. Returns whether it had to stop because the response buffer is full.
    async fn send_waiting(&mut self) -> Result<bool, Status> {
        while self.responses.is_ready() {
            let Some(delivery) = self.stream.try_next() else { return Ok(false) };
            self.send(delivery).await?;
        }
        Ok(true)
    }

    /// Handles a request message.
    async fn handle_message(&mut self, message: Bytes) -> Result<(), Status> {
        self.api.metrics.received(self.responses.method(), message.len());
        let request: WatchRequest = grpc::decode_in_stream(message)?;
        match request.request_union {
            Some(RequestUnion::CreateRequest(request)) => {
                // Box the future, so that its size does not add to the memory of streams without authentication.
                let refusal = if self.api.member.access.is_auth_enabled() {
                    Box::pin(self.authorize(&request)).await.err()
                } else {
                    None
                };
                match refusal {
                    Some(refusal) => self.refuse(&refusal),
                    None => self.create(request),
                }
            }
            Some(RequestUnion::CancelRequest(request)) => self.cancel(request.watch_id),
            Some(RequestUnion::ProgressRequest(_)) => {
                self.stream.request_progress(self.api.member.reads.revisions().current);
            }
            None => {}
        }
        Ok(())
    }

    /// Cancels a watcher. As in etcd, an unknown id gets no response.
    fn cancel(&self, watch_id: i64) {
        if self.stream.cancel(watch_id) {
            let header =
                Some(self.api.member.reads.header(self.api.member.reads.revisions().current));
            self.respond(WatchResponse { header, watch_id, canceled: true, ..Default::default() });
        }
    }

    /// Checks that the client can read the requested keys.
    async fn authorize(&mut self, request: &WatchCreateRequest) -> Result<(), Status> {
        self.api.client = self.api.current_client().await?;
        // Let an empty range pass: it is refused later, with a more specific error.
        let Some(keys) = Keys::new(&request.key, &request.range_end) else { return Ok(()) };
        Ok(self.api.member.access.permits(&self.api.client, Access::Read(keys.range())).await?)
    }

    /// Refuses a watcher that lacks permission. As in etcd, the response reports it as created and canceled, with a
    /// gRPC error as the reason.
    fn refuse(&self, refusal: &Status) {
        let header = Some(self.api.member.reads.header(self.api.member.reads.revisions().current));
        self.respond(WatchResponse {
            header,
            watch_id: INVALID_ID,
            created: true,
            canceled: true,
            cancel_reason: refusal.to_go_string(),
            ..Default::default()
        });
    }

    /// If permissions have changed, cancels the watchers that are no longer permitted. (etcd lets such watchers keep
    /// running.) Returns whether the watcher `id` was canceled.
    ///
    /// # Errors
    /// Fails if the stream's token is missing or outdated. The whole stream then ends with `Unavailable`, which makes
    /// the client log in again and resume its watchers. If the watchers were canceled instead, etcd's Go client
    /// (clientv3) would neither resume them nor report an error.
    async fn recheck_permissions(&mut self, id: i64) -> Result<bool, Status> {
        self.permissions_version = self.api.member.access.permissions_version();
        let mut is_canceled = false;
        for (watch_id, keys) in self.stream.watched() {
            let Err(refusal) = self.api.recheck(keys.range()).await else { continue };
            if let Some(status) = login_status(&refusal) {
                return Err(status);
            }
            is_canceled |= watch_id == id;
            self.stream.cancel(watch_id);
            let header =
                Some(self.api.member.reads.header(self.api.member.reads.revisions().current));
            let cancel_reason = Status::from(refusal).to_go_string();
            let canceled = true;
            self.respond(WatchResponse {
                header,
                watch_id,
                canceled,
                cancel_reason,
                ..Default::default()
            });
        }
        Ok(is_canceled)
    }

    fn create(&self, request: WatchCreateRequest) {
        let filters = |filter: FilterType| request.filters.contains(&i32::from(filter));
        let keys = Keys::new(&request.key, &request.range_end);
        let reads = &self.api.member.reads;
        let now = reads.revisions();
        let start = request.start_revision;
        let is_compacted = (1..=now.compact).contains(&start);
        let may_replay =
            is_compacted && keys.as_ref().is_some_and(|it| reads.may_replay(it, start));
        let wanted = watch::WatchRequest::new(keys, start)
            .with_replay(may_replay)
            .with_id(request.watch_id)
            .without(filters(FilterType::Noput), filters(FilterType::Nodelete))
            .with_prev_kv(request.prev_kv)
            .with_progress(request.progress_notify)
            .with_fragments(request.fragment);
        let header = Some(reads.header(now.current));
        let response = WatchResponse { header, created: true, ..Default::default() };
        // Respond right away. Any events of the new watcher are sent after this response.
        self.respond(match self.stream.create(wanted, now) {
            Ok(created) => WatchResponse { watch_id: created.id, ..response },
            Err(error) => WatchResponse {
                watch_id: INVALID_ID,
                canceled: true,
                cancel_reason: error.to_string(),
                ..response
            },
        });
    }

    fn respond(&self, response: WatchResponse) {
        self.responses.send(&grpc::encode(&response));
    }

    /// Sends a delivery. If it exceeds the size limit, the stream ends with an error; etcd's stream stalls instead.
    async fn send(&mut self, delivery: Delivery) -> Result<(), Status> {
        let has_changed = self.permissions_version != self.api.member.access.permissions_version();
        if has_changed && self.recheck_permissions(delivery.watch_id()).await? {
            return Ok(());
        }
        match delivery {
            Delivery::Events { watch_id, revision, events, prev_after, fragment } => {
                let parts = Parts { watch_id, revision, prev_after };
                let events = events.as_slice();
                return match events {
                    [_] => self.send_events(&parts, events, false),
                    _ if fragment => self.send_fragments(&parts, events),
                    _ => self.send_revisions(&parts, events),
                };
            }
            Delivery::Progress { watch_id, revision } => {
                let header = Some(self.api.member.reads.header(revision));
                self.respond(WatchResponse { header, watch_id, ..Default::default() });
            }
            Delivery::Compacted { watch_id, compact_revision, is_too_large, keys } => {
                let mut cancel_reason = String::new();
                if is_too_large {
                    cancel_reason = format!(
                        "the events of revision {} do not fit into the member's memory; read the keys again",
                        compact_revision - 1
                    );
                    // Log it, too, because etcd's clients report only a compaction.
                    tracing::warn!(keys = %keys.range(), "canceled a watcher: {cancel_reason}");
                } else {
                    let Api { member, client, .. } = &self.api;
                    member.writes.refusals.log_keys("etcd", &WATCH_COMPACTED, client, keys.range());
                }
                // As in etcd: the header has no revision.
                let header = Some(self.api.member.reads.header(0));
                self.respond(WatchResponse {
                    header,
                    watch_id,
                    canceled: true,
                    compact_revision,
                    cancel_reason,
                    ..Default::default()
                });
            }
        }
        Ok(())
    }

    /// Sends the events, and ends a response before each revision with which it would exceed [`EVENTS_BYTES_MAX`].
    fn send_revisions(&mut self, parts: &Parts, events: &[SharedEvent]) -> Result<(), Status> {
        let main = |event: &SharedEvent| event.event().revision.main;
        let mut start = 0;
        let mut end = 0;
        let mut bytes = 0;
        for next in events.chunk_by(|one, other| main(one) == main(other)) {
            let size: usize = next.iter().map(|it| it.frame(parts.prev_after).bytes_len()).sum();
            if start < end && bytes + size > EVENTS_BYTES_MAX {
                // Clients resume after the header's revision, so it must not cover the events that follow.
                let earlier = Parts { revision: main(&next[0]) - 1, ..*parts };
                self.send_events(&earlier, &events[start..end], false)?;
                (start, bytes) = (end, 0);
            }
            end += next.len();
            bytes += size;
        }
        self.send_events(parts, &events[start..], false)
    }

    /// Sends the events in several messages, as etcd does. Each message stays below the size limit if possible, but
    /// holds at least one event.
    fn send_fragments(&mut self, parts: &Parts, events: &[SharedEvent]) -> Result<(), Status> {
        let bytes_max = self.api.message_bytes_max;
        self.write_prefix(parts, true);
        let mut rest = events;
        let prefix = self.prefix.len();
        let size = |event: &SharedEvent| event.frame(parts.prev_after).bytes_len();
        if prefix + events.iter().map(size).sum::<usize>() < bytes_max {
            return self.send_events(parts, events, false);
        }
        while !rest.is_empty() {
            let mut bytes = prefix;
            let fits = |event: &&SharedEvent| {
                bytes += size(event);
                bytes < bytes_max
            };
            let count = rest.iter().take_while(fits).count().max(1);
            let (now, later) = rest.split_at(count);
            rest = later;
            self.send_events(parts, now, !rest.is_empty())?;
        }
        Ok(())
    }

    fn send_events(
        &mut self,
        parts: &Parts,
        events: &[SharedEvent],
        is_fragment: bool,
    ) -> Result<(), Status> {
        self.write_prefix(parts, is_fragment);
        if let [event] = events {
            let frame = event.frame(parts.prev_after);
            return self.responses.send_parts(&self.prefix, frame.parts(), event.sharers());
        }
        let frames: Vec<Frame<'_>> =
            events.iter().map(|event| event.frame(parts.prev_after)).collect();
        let sharers = events.iter().map(SharedEvent::sharers).min().unwrap_or(1);
        self.responses.send_parts(&self.prefix, frames.iter().flat_map(Frame::parts), sharers)
    }

    fn write_prefix(&mut self, parts: &Parts, is_fragment: bool) {
        let Header { revision, bytes } = &mut self.header;
        if *revision != parts.revision {
            *revision = parts.revision;
            bytes.clear();
            encode::put_header(bytes, &self.api.member.reads.header(parts.revision));
        }
        self.prefix.clear();
        self.prefix.extend_from_slice(bytes);
        encode::put_watch(&mut self.prefix, parts.watch_id, is_fragment);
    }
}

/// The fields shared by all messages of a delivery.
struct Parts {
    watch_id: i64,
    revision: i64,
    prev_after: i64,
}

/// The status of a stream whose client has disconnected.
fn canceled() -> Status {
    Status::new(Code::Cancelled, "etcdserver: watch canceled")
}

/// The timer for progress notifications. As in etcd, up to 10 % of jitter is added, so that streams do not tick at the
/// same time.
fn progress_ticks(interval: Duration) -> tokio::time::Interval {
    let interval = interval + interval.mul_f64(fastrand::f64() / 10.0);
    let start = tokio::time::Instant::from_std(clock::now() + interval);
    let mut progress_ticks =
        tokio::time::interval_at(start, interval.max(limits::WATCH_PROGRESS_MIN));
    progress_ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    progress_ticks
}
