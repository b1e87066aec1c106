//! A map of fields to values: the basis of hashes, sets and the scores of sorted sets.
//!
//! A small map is an array in insertion order, because users expect that order. It is stored inside its key's record. A
//! large map is a [`Table`] with one record per bucket, so that the cost of a change is independent of the number of
//! fields.
//!
//! A large map is never converted back to a small map. That rule keeps the order of fields the same on all members,
//! including a member that has loaded the map from disk.

use super::footprint::{Footprint, allocations, trimmed};
use super::frames::{Epoch, Exchanged, Frames, Undoable};
use super::journal::{self, Journal, put_bytes, take_bytes};
use super::parts::StoredPart;
use super::table::{self, Item, Named, RecordLocation, Table};
use crate::meter::{self, Metering as _};
use crate::reply::Data;

/// The maximum number of fields of a small map.
const SMALL_FIELDS: usize = 128;
/// The maximum size of names and values of a small map.
const SMALL_BYTES: usize = 4096;
/// The approximate memory of a field besides its name and value.
const FIELD_BYTES: usize = 48;

/// The value of a field.
pub(crate) trait Part: Clone {
    /// The memory of a field besides the bytes of its name and of this value.
    const OVERHEAD_BYTES: usize = 64;

    fn write(&self, out: &mut Vec<u8>);
    fn read(from: &mut &[u8]) -> Option<Self>;
    fn bytes(&self) -> usize;
}

impl Part for () {
    fn write(&self, _out: &mut Vec<u8>) {}

    fn read(_from: &mut &[u8]) -> Option<()> {
        Some(())
    }

    fn bytes(&self) -> usize {
        0
    }
}

impl Part for Data {
    const OVERHEAD_BYTES: usize = 108;

    fn write(&self, out: &mut Vec<u8>) {
        put_bytes(out, self);
    }

    fn read(from: &mut &[u8]) -> Option<Data> {
        take_bytes(from).map(Data::from)
    }

    fn bytes(&self) -> usize {
        self.len()
    }
}

impl Part for f64 {
    fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.to_be_bytes());
    }

    fn read(from: &mut &[u8]) -> Option<f64> {
        let (bytes, rest) = from.split_first_chunk::<8>()?;
        *from = rest;
        let number = f64::from_be_bytes(*bytes);
        // Read NaN as 0. In release 0.2.0, GEOSEARCHSTORE could store NaN as a distance. Later releases store 0
        // instead.
        Some(if number.is_nan() { 0.0 } else { number })
    }

    fn bytes(&self) -> usize {
        8
    }
}

impl<V: Part> Named for (Data, V) {
    fn name(&self) -> &[u8] {
        &self.0
    }

    fn record_bytes(&self) -> usize {
        self.0.len() + self.1.bytes() + 2
    }
}

#[derive(Debug, Clone)]
enum Form<V> {
    Small(Vec<(Data, V)>),
    Large(Box<Table<(Data, V)>>),
}

/// Fields with values.
#[derive(Debug, Clone)]
pub(crate) struct Dict<V> {
    seed: u64,
    form: Form<V>,
    bytes: usize,
    frames: Frames<Frame<V>>,
}

/// An earlier state of a map.
#[derive(Debug, Clone)]
struct Frame<V> {
    bytes: usize,
    /// The earlier fields, if the map was small. For a large map, the table has its own undo frame instead.
    small: Option<Vec<(Data, V)>>,
}

impl<V: Part> Undoable for Dict<V> {
    fn begin_frame(&mut self, epoch: Epoch) {
        let small = match &mut self.form {
            Form::Small(row) => {
                meter::keep(32 * row.len());
                Some(row.clone())
            }
            Form::Large(table) => {
                table.begin_frame(epoch);
                None
            }
        };
        self.frames.push(Frame { bytes: self.bytes, small });
    }

    fn undo_frame(&mut self) {
        self.undo_fields();
    }

    fn drop_frames(&mut self) {
        self.frames.take();
        if let Form::Large(table) = &mut self.form {
            table.drop_frames();
        }
    }
}

impl<V: Part> Dict<V> {
    pub(crate) fn new(seed: u64) -> Self {
        Dict { seed, form: Form::Small(Vec::new()), bytes: 0, frames: Frames::default() }
    }

    /// Like [`Undoable::undo_frame`], but also returns the affected fields.
    pub(crate) fn undo_fields(&mut self) -> Exchanged<(Data, V)> {
        let frame = self.frames.pop();
        self.bytes = frame.bytes;
        match (frame.small, &mut self.form) {
            (Some(restored), _) => {
                let removed =
                    self.iter().map(|(name, it)| (Data::clone(name), it.clone())).collect();
                self.form = Form::Small(restored.clone());
                Exchanged { removed, restored }
            }
            (None, Form::Large(table)) => table.undo_frame(),
            (None, Form::Small(_)) => unreachable!("a large map never becomes small"),
        }
    }

    pub(crate) fn len(&self) -> usize {
        match &self.form {
            Form::Small(row) => row.len(),
            Form::Large(table) => table.len(),
        }
    }

    /// The approximate memory that the map takes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes + self.len() * FIELD_BYTES
    }

    pub(super) fn footprint(&self) -> Footprint {
        let (empty, unsaved) = match &self.form {
            Form::Small(row) => (112, self.bytes + 2 * row.len()),
            Form::Large(table) => (256 + table.spare_bytes(), table.unsaved_bytes()),
        };
        Footprint {
            memory: empty + allocations(self.bytes) + self.len() * V::OVERHEAD_BYTES,
            unsaved,
        }
    }

    /// Charges for finding `field`, and for `bytes` of new memory.
    fn charge(&self, field: &[u8], bytes: usize) -> bool {
        meter::charge_accesses(if self.is_large() { 4 } else { 2 });
        meter::charge(20 + 2 * self.len().min(SMALL_FIELDS) + field.len() / 2 + bytes / 2, bytes)
    }

    /// The seed for the order of fields.
    pub(crate) fn seed(&self) -> u64 {
        self.seed
    }

    /// The size of the names and values that are rewritten if `field` changes.
    pub(crate) fn record_bytes(&self, field: &[u8]) -> usize {
        let Form::Large(table) = &self.form else { return self.bytes };
        let (items, _) = table.bucket_at(table::hash(self.seed, field));
        items.iter().map(|Item { it: (name, value), .. }| name.len() + value.bytes()).sum()
    }

    /// The approximate memory for undoing the removal of `count` fields.
    pub(super) fn removal_bytes(&self, count: usize) -> usize {
        match &self.form {
            Form::Large(table) if table.has_cheap_removals() => table::REMOVAL_BYTES * count,
            _ => 64 * self.len().min(8 * count),
        }
    }

    /// Whether each bucket has its own record.
    pub(crate) fn is_large(&self) -> bool {
        matches!(self.form, Form::Large(_))
    }

    pub(crate) fn get(&self, field: &[u8]) -> Option<&V> {
        self.charge(field, 0).then_some(())?;
        match &self.form {
            Form::Small(row) => row.iter().find(|(name, _)| **name == *field).map(|(_, it)| it),
            Form::Large(table) => table.get(table::hash(self.seed, field), field).map(|(_, it)| it),
        }
    }

    /// Sets the value of `field`, and returns the previous one.
    pub(crate) fn set(&mut self, field: Data, value: V) -> Option<V> {
        if meter::is_spent() { None } else { self.force_set(field, value) }
    }

    /// Like [`Dict::set`], even if the meter is spent. This is for callers that keep an index of the fields.
    pub(super) fn force_set(&mut self, field: Data, value: V) -> Option<V> {
        self.charge(&field, V::OVERHEAD_BYTES + field.len() + value.bytes());
        let name_bytes = field.len();
        let value_bytes = value.bytes();
        let before = match &mut self.form {
            Form::Small(row) => match row.iter_mut().find(|(name, _)| **name == *field) {
                Some((_, it)) => Some(std::mem::replace(it, value)),
                None => {
                    row.push((field, value));
                    None
                }
            },
            Form::Large(table) => {
                let hash = table::hash(self.seed, &field);
                table.insert(hash, (field, value)).map(|(_, it)| it)
            }
        };
        let gone = before.as_ref().map_or(0, |before| name_bytes + before.bytes());
        self.bytes = self.bytes + name_bytes + value_bytes - gone;
        if self.len() > SMALL_FIELDS || self.bytes > SMALL_BYTES {
            self.make_large();
        }
        before
    }

    /// Converts a small map to a large map, whose buckets have their own records. An empty map stays small.
    pub(crate) fn make_large(&mut self) {
        if let Form::Small(row) = &mut self.form
            && !row.is_empty()
        {
            let mut table = Table::noting();
            for (name, value) in row.drain(..) {
                table.insert(table::hash(self.seed, &name), (name, value));
            }
            self.form = Form::Large(Box::new(table));
        }
    }

    pub(crate) fn remove(&mut self, field: &[u8]) -> Option<V> {
        if meter::is_spent() { None } else { self.force_remove(field) }
    }

    /// Like [`Dict::force_set`], for a removal.
    pub(super) fn force_remove(&mut self, field: &[u8]) -> Option<V> {
        self.charge(field, 0);
        let gone = match &mut self.form {
            Form::Small(row) => {
                let at = row.iter().position(|(name, _)| **name == *field)?;
                row.shrink_to(trimmed(row.len(), row.capacity()));
                row.remove(at).1
            }
            Form::Large(table) => table.remove(table::hash(self.seed, field), field)?.1,
        };
        self.bytes -= field.len() + gone.bytes();
        Some(gone)
    }

    /// All fields, in insertion order if the map is small, otherwise in order of their hashes.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Data, &V)> {
        let all: Box<dyn Iterator<Item = &(Data, V)>> = match &self.form {
            Form::Small(row) => Box::new(row.iter()),
            Form::Large(table) => Box::new(table.iter().map(|item| &item.it)),
        };
        all.map(|(name, value)| (name, value)).metered_by(|(name, _)| meter::visit(name))
    }

    /// All fields, starting at the position that `random` selects and wrapping around at the end.
    pub(crate) fn iter_around(&self, random: u64) -> impl Iterator<Item = (&Data, &V)> {
        let rest: Box<dyn Iterator<Item = (&Data, &V)>> = match &self.form {
            Form::Small(row) => Box::new(self.iter().skip(random as usize % row.len().max(1))),
            Form::Large(table) => Box::new(
                table.iter_from(table::cursor(random)).map(|item| (&item.it.0, &item.it.1)),
            ),
        };
        rest.chain(self.iter()).take(self.len())
    }

    /// About `count` fields from `cursor` on, and the next cursor. A small map is returned as a whole.
    pub(crate) fn scan(&self, cursor: u64, count: usize) -> (Vec<(&Data, &V)>, u64) {
        match &self.form {
            Form::Small(_) => (self.iter().collect(), 0),
            Form::Large(table) => {
                let (found, next) = table.scan(cursor, count);
                (found.into_iter().map(|item| (&item.it.0, &item.it.1)).collect(), next)
            }
        }
    }

    /// The field that `random` selects; `None` if the map is empty.
    pub(crate) fn any(&self, random: u64) -> Option<(&Data, &V)> {
        meter::charge_accesses(2);
        meter::charge(150, 24).then_some(())?;
        match &self.form {
            Form::Small(row) if row.is_empty() => None,
            Form::Small(row) => {
                let (name, value) = &row[random as usize % row.len()];
                Some((name, value))
            }
            Form::Large(table) => table.any(random).map(|item| (&item.it.0, &item.it.1)),
        }
    }

    /// Marks all parts as saved.
    pub(crate) fn forget_marks(&mut self) {
        if let Form::Large(table) = &mut self.form {
            table.forget_marks();
        }
    }

    /// Appends the data for the key's own record to `out`, and writes the records of changed buckets to `journal`.
    pub(crate) fn save(&mut self, owner: u64, journal: &mut Journal, out: &mut Vec<u8>) {
        let table = match &mut self.form {
            Form::Small(row) => {
                journal::put_number(out, 0);
                row.iter().for_each(|(name, value)| {
                    put_bytes(out, name);
                    value.write(out);
                });
                return;
            }
            Form::Large(table) => table,
        };
        table.save(owner, journal, |(name, value), record| {
            put_bytes(record, name);
            value.write(record);
        });
        journal::put_number(out, table.buckets() as u64);
    }

    /// The locations of the buckets' records.
    pub(crate) fn record_locations(&self) -> Vec<RecordLocation> {
        match &self.form {
            Form::Small(_) => Vec::new(),
            Form::Large(table) => table.record_locations().collect(),
        }
    }

    /// The inverse of [`Dict::save`]. The buckets of a large map stay empty until [`Dict::load_part`] fills them.
    /// Returns `None` if records are damaged or missing.
    pub(super) fn load(
        seed: u64,
        from: &mut &[u8],
        parts: impl FnOnce() -> Option<Vec<StoredPart>>,
    ) -> Option<Self> {
        let buckets = usize::try_from(journal::take_number(from)?).ok()?;
        let mut dict = Dict::new(seed);
        if buckets == 0 {
            let row = read_fields::<V>(from)?;
            dict.bytes = row.iter().map(|(name, value)| name.len() + value.bytes()).sum();
            dict.form = Form::Small(row);
            return Some(dict);
        }
        dict.form = Form::Large(Box::new(Table::load(buckets, &parts()?)?));
        Some(dict)
    }

    /// Fills the bucket `number`; `None` if `body` is damaged.
    pub(super) fn load_part(&mut self, number: u64, mut body: &[u8]) -> Option<()> {
        let Form::Large(table) = &mut self.form else { return None };
        let items = table.load_bucket(number, self.seed, read_fields::<V>(&mut body)?)?;
        self.bytes += items.iter().map(|item| item.it.0.len() + item.it.1.bytes()).sum::<usize>();
        Some(())
    }
}

fn read_fields<V: Part>(from: &mut &[u8]) -> Option<Vec<(Data, V)>> {
    let mut fields = Vec::new();
    while !from.is_empty() {
        let name = Data::from(take_bytes(from)?);
        fields.push((name, V::read(from)?));
    }
    Some(fields)
}
