//! A change, shared by all its watchers, and its encoding as part of a watch response.
//!
//! **Invariant:** a shared event keeps only its own bytes in memory. So the memory that is accounted to a slow stream
//! is exactly the memory that its queue retains.

use std::sync::Arc;

use bytes::{BufMut, Bytes};
use prost::encoding::{encode_varint, encoded_len_varint};
use quorate_state::{Event, EventKind};

/// Field 11 of `WatchResponse`, length-delimited.
const TAG_EVENTS: u8 = 0x5a;
// Tags of mvccpb.Event.
const TAG_TYPE: u8 = 0x08;
const TAG_KV: u8 = 0x12;
const TAG_PREV_KV: u8 = 0x1a;
const TYPE_DELETE: u8 = 1;

/// Memory use of an event in addition to its pairs: the struct and the reference counts.
const EVENT_BYTES: usize = size_of::<Event>() + 2 * size_of::<usize>();

/// The maximum size of the header that precedes an event's key-value pair. The header consists of the event's tag,
/// length and type, and the pair's tag and length.
const HEAD_BYTES_MAX: usize = 1 + 10 + 2 + PAIR_HEAD_BYTES_MAX;

/// Tag and length of a pair.
const PAIR_HEAD_BYTES_MAX: usize = 1 + 10;

/// An event. Clones share it.
#[derive(Debug, Clone)]
pub struct SharedEvent(Arc<Event>);

impl SharedEvent {
    fn new(event: Event) -> Self {
        SharedEvent(Arc::new(event))
    }

    /// The event itself.
    pub fn event(&self) -> &Event {
        &self.0
    }

    /// The number of queues and deliveries that contain the event.
    pub fn sharers(&self) -> usize {
        Arc::strong_count(&self.0)
    }

    /// Whether the event is complete: its previous pair is in memory, or it has no previous pair.
    pub(super) fn has_prev(&self) -> bool {
        // As in etcd, an event that creates its key has no previous pair.
        self.0.is_create() || self.0.prev.is_none() || self.0.prev_kv.is_some()
    }

    /// The event as a field of `WatchResponse`, with tag and length. The previous pair is included if the event
    /// happened after revision `prev_after`.
    pub fn frame(&self, prev_after: i64) -> Frame<'_> {
        let with_prev = self.0.revision.main > prev_after && !self.0.is_create();
        Frame::new(&self.0, self.0.prev_kv.as_ref().filter(|_| with_prev))
    }

    /// Memory use in bytes.
    pub(super) fn bytes(&self) -> usize {
        EVENT_BYTES + self.0.kv.len() + self.0.prev_kv.as_ref().map_or(0, Bytes::len)
    }
}

/// An encoded event. It borrows the key-value pairs in their stored encoding, and adds a short protobuf header before
/// each.
#[derive(Debug)]
pub struct Frame<'a> {
    head: Head<HEAD_BYTES_MAX>,
    kv: &'a Bytes,
    prev: Option<(Head<PAIR_HEAD_BYTES_MAX>, &'a Bytes)>,
}

/// A small buffer on the stack.
#[derive(Debug)]
struct Head<const BYTES_MAX: usize> {
    bytes: [u8; BYTES_MAX],
    len: usize,
}

impl<const BYTES_MAX: usize> Head<BYTES_MAX> {
    fn new(write: impl FnOnce(&mut &mut [u8])) -> Self {
        let mut bytes = [0; BYTES_MAX];
        let mut rest = &mut bytes[..];
        write(&mut rest);
        let len = BYTES_MAX - rest.len();
        Head { bytes, len }
    }

    fn as_slice(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}

impl<'a> Frame<'a> {
    fn new(event: &'a Event, prev_kv: Option<&'a Bytes>) -> Self {
        let field_bytes = |kv: &Bytes| 1 + encoded_len_varint(kv.len() as u64) + kv.len();
        let is_delete = event.kind == EventKind::Delete;
        let length =
            2 * usize::from(is_delete) + field_bytes(&event.kv) + prev_kv.map_or(0, field_bytes);
        let head = Head::new(|out| {
            out.put_u8(TAG_EVENTS);
            encode_varint(length as u64, out);
            if is_delete {
                out.put_slice(&[TAG_TYPE, TYPE_DELETE]);
            }
            put_pair_head(out, TAG_KV, &event.kv);
        });
        let prev = |kv| (Head::new(|out| put_pair_head(out, TAG_PREV_KV, kv)), kv);
        Frame { head, kv: &event.kv, prev: prev_kv.map(prev) }
    }

    /// Encoded length.
    pub fn bytes_len(&self) -> usize {
        let prev = self.prev.as_ref().map_or(0, |(head, kv)| head.len + kv.len());
        self.head.len + self.kv.len() + prev
    }

    /// The encoded pieces, in order. Each is a short header that must be copied, followed by a pair that can be shared.
    pub fn parts(&self) -> impl Iterator<Item = (&[u8], &Bytes)> + Clone {
        let prev = self.prev.as_ref().map(|(head, kv)| (head.as_slice(), *kv));
        std::iter::once((self.head.as_slice(), self.kv)).chain(prev)
    }
}

fn put_pair_head(out: &mut &mut [u8], tag: u8, kv: &Bytes) {
    out.put_u8(tag);
    encode_varint(kv.len() as u64, out);
}

/// Events that were published or read together, in revision order. A revision is never split across batches.
#[derive(Debug)]
pub struct Batch {
    events: Vec<SharedEvent>,
    bytes: usize,
}

impl Batch {
    /// Creates a batch; `events` must be in revision order.
    pub(super) fn new(events: Vec<Event>) -> Arc<Batch> {
        let events: Vec<SharedEvent> = events.into_iter().map(SharedEvent::new).collect();
        let bytes = events.iter().map(SharedEvent::bytes).sum();
        Arc::new(Batch { events, bytes })
    }

    /// The events.
    pub fn events(&self) -> &[SharedEvent] {
        &self.events
    }

    /// Memory use in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn first(&self) -> Option<i64> {
        self.events.first().map(|event| event.0.revision.main)
    }

    pub(super) fn last(&self) -> Option<i64> {
        self.events.last().map(|event| event.0.revision.main)
    }
}

/// The events of one delivery. There is nearly always exactly one event, which is stored without allocating a vector.
#[derive(Debug, Clone)]
pub enum Events {
    /// One event.
    One(SharedEvent),
    /// Several, in revision order.
    Many(Vec<SharedEvent>),
}

impl Events {
    /// The events in revision order; never empty.
    pub fn as_slice(&self) -> &[SharedEvent] {
        match self {
            Events::One(event) => std::slice::from_ref(event),
            Events::Many(events) => events,
        }
    }
}

/// Past events of an unsynced watcher, collected for its next delivery.
#[derive(Debug, Default)]
pub(super) struct PastEvents {
    events: Vec<SharedEvent>,
    bytes: usize,
    /// Number of revisions with events on the watcher's keys. As in etcd, events that the watcher filters out count,
    /// too.
    revisions: usize,
    /// The last of these revisions.
    last: i64,
    /// The collected events are delivered once the watcher has caught up to this revision.
    until: i64,
}

impl PastEvents {
    /// Whether an event of revision `main` must go into the next delivery, because the current delivery already has
    /// `revisions_max` revisions.
    pub(super) fn is_full(&self, revisions_max: usize, main: i64) -> bool {
        self.revisions >= revisions_max && self.last < main
    }

    /// Adds an event. If the watcher filters the event out, only the event's revision is counted. Returns the number of
    /// bytes added. The first call sets the field `until`; later calls ignore that argument.
    pub(super) fn add(&mut self, event: SharedEvent, is_wanted: bool, until: i64) -> usize {
        let main = event.event().revision.main;
        if self.revisions == 0 {
            self.until = until;
        }
        self.revisions += usize::from(self.last < main);
        self.last = main;
        let bytes = if is_wanted { event.bytes() } else { 0 };
        self.bytes += bytes;
        self.events.extend(is_wanted.then_some(event));
        bytes
    }

    pub(super) fn until(&self) -> i64 {
        self.until
    }

    /// The events and their memory use.
    pub(super) fn into_events(self) -> (Vec<SharedEvent>, usize) {
        (self.events, self.bytes)
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use quorate_proto::etcdserverpb::WatchResponse;
    use quorate_proto::mvccpb::KeyValue;
    use quorate_state::Revision;

    use super::*;

    #[test]
    fn frames_decode_as_watch_responses() {
        let kv = KeyValue { key: "k".into(), mod_revision: 5, ..KeyValue::default() };
        let prev = KeyValue { value: vec![7; 300].into(), ..kv.clone() };
        let event = Event {
            kind: EventKind::Delete,
            key: "k".into(),
            kv: kv.encode_to_vec().into(),
            revision: Revision::first(5),
            create_revision: 0,
            version: 0,
            prev: Some(Revision::first(4)),
            prev_kv: Some(prev.encode_to_vec().into()),
        };
        let shared = SharedEvent::new(event);
        for (prev_after, with_prev) in [(5, false), (4, true)] {
            let frame = shared.frame(prev_after);
            let bytes =
                frame.parts().flat_map(|(head, kv)| [head, kv]).collect::<Vec<_>>().concat();
            assert_eq!(bytes.len(), frame.bytes_len());
            let response = WatchResponse::decode(&bytes[..]).unwrap();
            assert_eq!(response.events[0].r#type, 1);
            assert_eq!(response.events[0].kv.as_ref(), Some(&kv));
            assert_eq!(response.events[0].prev_kv.as_ref(), with_prev.then_some(&prev));
        }
    }
}
