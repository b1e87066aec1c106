//! The values of keys: Redis's types, and their format in the records.

use super::chunked::Chunked;
use super::dict::Dict;
use super::footprint::{Footprint, allocation};
use super::frames::{Epoch, Undoable};
use super::hash::Hash;
use super::journal::{Journal, kind};
use super::list::List;
use super::parts::{PartsOf, Role};
use super::sorted::Sorted;
use super::stream::Stream;
use super::table::RecordLocation;
use crate::reply::Data;

/// A value with more elements than this is freed later, on another thread.
const TAKEN_APART_AT_ONCE: usize = 256;

/// An unordered set of members.
pub(crate) type Set = Dict<()>;

/// A value with several elements, and the metadata of its records.
#[derive(Debug, Clone)]
pub(crate) struct Collection<T> {
    /// The number under which its parts are stored. It does not depend on the key's name.
    pub(crate) owner: u64,
    /// The length of its key's record; 0 if there is none yet.
    pub(crate) stored_len: u32,
    /// The memory that the database has counted for the value.
    pub(crate) counted_bytes: usize,
    /// The epoch of its top frame; 0 if it has no frame, or after a frame was undone.
    epoch: u64,
    pub(crate) it: T,
}

impl<T> Collection<T> {
    fn new(owner: u64, it: T) -> Box<Collection<T>> {
        Box::new(Collection { owner, stored_len: 0, counted_bytes: 0, epoch: 0, it })
    }
}

/// The value of a key.
#[derive(Debug, Clone)]
pub(crate) enum Value {
    String(Data),
    /// A long string.
    Chunked(Box<Collection<Chunked>>),
    List(Box<Collection<List>>),
    Hash(Box<Collection<Hash>>),
    Set(Box<Collection<Set>>),
    Sorted(Box<Collection<Sorted>>),
    Stream(Box<Collection<Stream>>),
}

/// A type with several elements, which commands access.
pub(crate) trait Typed: Sized {
    fn of(value: &Value) -> Option<&Self>;
    fn of_mut(value: &mut Value) -> Option<&mut Self>;
    /// An empty value.
    fn fresh(owner: u64, seed: u64) -> Value;
}

macro_rules! typed {
    ($type:ty, $variant:ident, $make:expr) => {
        impl Typed for $type {
            fn of(value: &Value) -> Option<&Self> {
                if let Value::$variant(kept) = value { Some(&kept.it) } else { None }
            }

            fn of_mut(value: &mut Value) -> Option<&mut Self> {
                if let Value::$variant(kept) = value { Some(&mut kept.it) } else { None }
            }

            fn fresh(owner: u64, seed: u64) -> Value {
                Value::$variant(Collection::new(owner, $make(seed)))
            }
        }
    };
}

typed!(Chunked, Chunked, |_| Chunked::default());
typed!(List, List, |_| List::default());
typed!(Hash, Hash, Hash::new);
typed!(Set, Set, Set::new);
typed!(Sorted, Sorted, Sorted::new);
typed!(Stream, Stream, |_| Stream::default());

/// Runs the same code for each type of value that may have several records. A plain string is handled separately.
macro_rules! for_each_type {
    ($value:expr, $string:pat => $answer:expr, $kept:ident => $same:expr) => {
        match $value {
            Value::String($string) => $answer,
            Value::Chunked($kept) => $same,
            Value::List($kept) => $same,
            Value::Hash($kept) => $same,
            Value::Set($kept) => $same,
            Value::Sorted($kept) => $same,
            Value::Stream($kept) => $same,
        }
    };
}

impl Undoable for Value {
    fn begin_frame(&mut self, epoch: Epoch) {
        for_each_type!(self, _ => {}, kept => {
            kept.epoch = epoch.number;
            kept.it.begin_frame(epoch);
        });
    }

    fn undo_frame(&mut self) {
        for_each_type!(self, _ => {}, kept => {
            kept.epoch = 0;
            kept.it.undo_frame();
        });
    }

    fn drop_frames(&mut self) {
        for_each_type!(self, _ => {}, kept => {
            kept.epoch = 0;
            kept.it.drop_frames();
        });
    }
}

impl Value {
    /// The number under which the value's parts are stored; `None` for a plain string. The number is a slot that was
    /// current when the value was created.
    pub(crate) fn owner(&self) -> Option<u64> {
        for_each_type!(self, _ => None, kept => Some(kept.owner))
    }

    /// The epoch of the value's top undo frame. Use it only for a comparison with the current epoch: after an undo, it
    /// is 0 even if older frames remain.
    pub(crate) fn epoch(&self) -> u64 {
        for_each_type!(self, _ => 0, kept => kept.epoch)
    }

    /// Whether the value takes so long to free that it is freed on another thread.
    pub(crate) fn is_freed_later(&self) -> bool {
        self.len() > TAKEN_APART_AT_ONCE || matches!(self, Value::Chunked(_))
    }

    /// Sets the memory that the database has counted for a collection.
    pub(crate) fn set_counted_bytes(&mut self, bytes: usize) {
        for_each_type!(self, _ => {}, kept => kept.counted_bytes = bytes);
    }

    /// A long string, whose chunks are stored under the number `owner`.
    pub(crate) fn chunked(owner: u64, text: Chunked) -> Value {
        Value::Chunked(Collection::new(owner, text))
    }

    /// The name of its type.
    pub(crate) fn type_name(&self) -> &'static str {
        match self {
            Value::String(_) | Value::Chunked(_) => "string",
            Value::List(_) => "list",
            Value::Hash(_) => "hash",
            Value::Set(_) => "set",
            Value::Sorted(_) => "zset",
            Value::Stream(_) => "stream",
        }
    }

    /// Whether it is not a string.
    pub(crate) fn is_collection(&self) -> bool {
        !matches!(self, Value::String(_) | Value::Chunked(_))
    }

    pub(crate) fn kind(&self) -> u8 {
        match self {
            Value::String(_) => kind::STRING,
            Value::Chunked(_) => kind::CHUNKED_STRING,
            Value::List(_) => kind::LIST,
            Value::Hash(kept) if kept.it.stores_deadlines() => kind::EXPIRING_HASH,
            Value::Hash(_) => kind::HASH,
            Value::Set(_) => kind::SET,
            Value::Sorted(_) => kind::SORTED,
            Value::Stream(kept) if kept.it.groups.len() > 0 => kind::GROUPED_STREAM,
            Value::Stream(_) => kind::STREAM,
        }
    }

    /// The number of elements; 1 for a string.
    pub(crate) fn len(&self) -> usize {
        if !self.is_collection() {
            return 1;
        }
        for_each_type!(self, _ => 1, kept => kept.it.len())
    }

    /// The earliest deadline of a field, if the value is a hash; 0 for none.
    pub(crate) fn first_field_deadline_ms(&self) -> u64 {
        Hash::of(self).map_or(0, Hash::first_deadline_ms)
    }

    /// The time after which all elements have expired; 0 for never. Only the fields of a hash can expire.
    pub(crate) fn end_ms(&self) -> u64 {
        Hash::of(self).map_or(0, Hash::end_ms)
    }

    /// Whether no element is left at `now_ms`.
    pub(crate) fn is_empty_at(&self, now_ms: u64) -> bool {
        self.len() == 0 || (1..now_ms).contains(&self.end_ms())
    }

    /// The approximate memory that the value takes.
    pub(crate) fn bytes(&self) -> usize {
        for_each_type!(self, data => data.len() + 16, kept => kept.it.bytes() + 64)
    }

    /// Its footprint, including the boxes that hold it.
    pub(super) fn footprint(&self) -> Footprint {
        for_each_type!(self,
            data => Footprint { memory: 48 + allocation(16 + data.len()), unsaved: data.len() },
            kept => kept.it.footprint() + Footprint::of_memory(96))
    }

    /// Updates the counted memory, and returns the previous and the new amount.
    pub(crate) fn count_again(&mut self) -> (usize, usize) {
        let now = self.bytes();
        for_each_type!(self, _ => (now, now), kept => {
            (std::mem::replace(&mut kept.counted_bytes, now), now)
        })
    }

    /// The memory that the database has counted for the value.
    pub(crate) fn counted_bytes(&self) -> usize {
        for_each_type!(self, data => data.len() + 16, kept => kept.counted_bytes)
    }

    /// Marks all parts as saved. Between two log entries, all parts are normally saved already. At feature level 1,
    /// however, SMOVE could leave parts marked as unsaved, and only a restart cleared these marks. Without this call,
    /// the records that a member writes would depend on whether it has restarted since that SMOVE.
    pub(crate) fn forget_marks(&mut self) {
        match self {
            Value::Hash(kept) => kept.it.forget_marks(),
            Value::Set(kept) => kept.it.forget_marks(),
            Value::Sorted(kept) => kept.it.forget_marks(),
            Value::String(_) | Value::Chunked(_) | Value::List(_) | Value::Stream(_) => {}
        }
    }

    /// The locations of the records of its parts.
    pub(crate) fn record_locations(&self) -> Vec<RecordLocation> {
        for_each_type!(self, _ => Vec::new(), kept => kept.it.record_locations())
    }

    /// Appends the data for the key's own record to `out`, and writes the records of changed parts to `journal`.
    pub(crate) fn save(&mut self, journal: &mut Journal, out: &mut Vec<u8>) {
        for_each_type!(self, data => out.extend_from_slice(data), kept => {
            super::journal::put_number(out, kept.owner);
            kept.it.save(kept.owner, journal, out);
            kept.stored_len = u32::try_from(out.len()).expect("values have a bound far below this");
        });
    }

    /// The length of its key's record, if the value is a collection with a record.
    pub(crate) fn stored_len(&self) -> Option<u32> {
        for_each_type!(self, _ => None, kept => Some(kept.stored_len))
    }

    /// The time in nanoseconds to rewrite the key's record after a small change. It is 0 except for streams, whose
    /// record can be large because it contains the consumer groups.
    pub(crate) fn rewrite_nanos(&self) -> usize {
        match self {
            Value::Stream(kept) => 4 * kept.it.groups.record_bytes(),
            _ => 0,
        }
    }

    /// A copy of the elements, with its own records.
    pub(crate) fn copied(&self, owner: u64, seed: u64) -> Value {
        use super::list::End;
        match self {
            Value::String(data) => Value::String(Data::clone(data)),
            Value::Chunked(kept) => Value::Chunked(Collection::new(owner, kept.it.copied())),
            Value::List(kept) => {
                let mut list = List::default();
                kept.it.iter().for_each(|element| list.push(End::Right, Data::clone(element)));
                Value::List(Collection::new(owner, list))
            }
            Value::Hash(kept) => Value::Hash(Collection::new(owner, kept.it.copied(seed))),
            Value::Set(kept) => {
                let mut set = Set::new(seed);
                kept.it.iter().for_each(|(member, ())| {
                    set.set(Data::clone(member), ());
                });
                Value::Set(Collection::new(owner, set))
            }
            Value::Sorted(kept) => {
                let mut sorted = Sorted::new(seed);
                kept.it.scores().iter().for_each(|(member, score)| {
                    sorted.set(Data::clone(member), *score);
                });
                Value::Sorted(Collection::new(owner, sorted))
            }
            Value::Stream(kept) => Value::Stream(Collection::new(owner, kept.it.copied(seed))),
        }
    }

    /// The inverse of [`Value::save`], except for plain strings. The parts stay empty: call [`Value::load_part`] for
    /// each, and then [`Value::finish_load`]. All three return `None` if records are damaged or missing.
    pub(super) fn load(
        kind: u8,
        record_len: u32,
        seed: u64,
        mut from: &[u8],
        parts: PartsOf<'_>,
    ) -> Option<Value> {
        let owner = super::journal::take_number(&mut from)?;
        let from = &mut from;
        let own = || parts(owner, Role::Elements);
        let mut value = match kind {
            kind::CHUNKED_STRING => {
                Value::Chunked(Collection::new(owner, Chunked::load(from, own)?))
            }
            kind::LIST => Value::List(Collection::new(owner, List::load(from, own)?)),
            kind::SET => Value::Set(Collection::new(owner, Set::load(seed, from, own)?)),
            kind::SORTED => Value::Sorted(Collection::new(owner, Sorted::load(seed, from, own)?)),
            kind::HASH | kind::EXPIRING_HASH => {
                let hash = Hash::load(seed, owner, kind == kind::EXPIRING_HASH, from, parts)?;
                Value::Hash(Collection::new(owner, hash))
            }
            kind::STREAM | kind::GROUPED_STREAM => {
                let stream = Stream::load(seed, owner, kind == kind::GROUPED_STREAM, from, parts)?;
                Value::Stream(Collection::new(owner, stream))
            }
            _ => return None,
        };
        for_each_type!(&mut value, _ => {}, kept => kept.stored_len = record_len);
        from.is_empty().then_some(value)
    }

    /// Fills the part `number` from the `body` of its record.
    pub(super) fn load_part(&mut self, role: &Role, number: u64, body: &[u8]) -> Option<()> {
        match self {
            Value::String(_) => None,
            Value::Chunked(kept) => kept.it.load_part(number, body),
            Value::List(kept) => kept.it.load_part(number, body),
            Value::Set(kept) => kept.it.load_part(number, body),
            Value::Sorted(kept) => kept.it.load_part(number, body),
            Value::Hash(kept) => kept.it.load_part(role, number, body),
            Value::Stream(kept) => kept.it.load_part(role, number, body),
        }
    }

    /// Builds the indexes and totals, which have no records.
    pub(super) fn finish_load(&mut self) -> Option<()> {
        match self {
            Value::String(_) | Value::Chunked(_) | Value::List(_) | Value::Set(_) => {}
            Value::Sorted(kept) => kept.it.finish_load(),
            Value::Hash(kept) => kept.it.finish_load()?,
            Value::Stream(kept) => kept.it.finish_load()?,
        }
        self.count_again();
        (self.len() > 0).then_some(())
    }
}
