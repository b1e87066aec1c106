//! Encodes keys as bytes that sort like their values.
//!
//! ```text
//! item    length (2) and value of the partition key, value of the sort key
//! entry   second half of the hash (4), value of the index's sort key with a terminator, key of the item
//! ```
//! Items and entries are sorted by a hash of the partition key first, so a segment of a Scan is a range of hashes. An
//! entry has no copy of the index's partition key, only its 64-bit hash. Different keys may share a hash, so a Query
//! also compares the partition key of the item.
//!
//! In an index entry, the item's key follows the sort key. The appended key must not affect the order of the sort keys.
//! So the sort key is terminated by `00 00`, and a zero byte within the sort key is escaped as `00 FF`.
//!
//! The partition key and the sort key of a global index may each have several attributes. Their values are then joined
//! into one value, each escaped and terminated in the same way, so that the joined values sort attribute by attribute.

use std::borrow::{Borrow, Cow};
use std::cmp::Ordering;
use std::ops::Bound;

use crate::expression::key_condition::KeyTest;
use crate::expression::tree::Comparator;
use crate::value::{Kind, Value, ValueRef};

/// The largest partition key, in bytes.
pub(crate) const HASH_BYTES_MAX: usize = 2048;
/// The largest sort key, in bytes.
pub(crate) const RANGE_BYTES_MAX: usize = 1024;

/// The end of the range of hashes.
const HASHES_END: u64 = 1 << 32;

/// An attribute of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct KeyAttribute {
    pub(crate) name: String,
    /// S, N or B.
    pub(crate) kind: Kind,
}

/// The attributes that make the key of a table or an index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct KeySchema {
    /// The partition key.
    pub(crate) hash: KeyAttribute,
    /// The sort key.
    pub(crate) range: Option<KeyAttribute>,
    /// The attributes of the partition key after the first. Only a global index can have them.
    pub(crate) more_hashes: Vec<KeyAttribute>,
    /// The attributes of the sort key after the first. Only a global index can have them.
    pub(crate) more_ranges: Vec<KeyAttribute>,
}

impl KeySchema {
    /// A schema whose partition key and sort key have one attribute each.
    pub(crate) fn new(hash: KeyAttribute, range: Option<KeyAttribute>) -> KeySchema {
        KeySchema { hash, range, more_hashes: Vec::new(), more_ranges: Vec::new() }
    }

    /// Whether the partition key or the sort key has several attributes.
    pub(crate) fn is_multi_attribute(&self) -> bool {
        !self.more_hashes.is_empty() || !self.more_ranges.is_empty()
    }

    /// The attributes of the partition key.
    pub(crate) fn hashes(&self) -> impl Iterator<Item = &KeyAttribute> {
        std::iter::once(&self.hash).chain(&self.more_hashes)
    }

    /// The attributes of the sort key.
    pub(crate) fn ranges(&self) -> impl Iterator<Item = &KeyAttribute> {
        self.range.iter().chain(&self.more_ranges)
    }

    pub(crate) fn attributes(&self) -> impl Iterator<Item = &KeyAttribute> {
        self.hashes().chain(self.ranges())
    }

    /// All attributes, each with the maximum size of the key that the attribute belongs to.
    pub(crate) fn with_limits(&self) -> impl Iterator<Item = (&KeyAttribute, usize)> {
        let hashes = self.hashes().map(|attribute| (attribute, HASH_BYTES_MAX));
        hashes.chain(self.ranges().map(|attribute| (attribute, RANGE_BYTES_MAX)))
    }

    /// The value of the partition key, given the values of attributes by name; `None` if it is missing or invalid.
    pub(crate) fn hash_value<'a>(
        &self,
        get: impl Fn(&str) -> Option<ValueRef<'a>>,
    ) -> Option<Cow<'a, [u8]>> {
        key_value(&self.hash, &self.more_hashes, HASH_BYTES_MAX, get)
    }

    /// The index entry of the item with the key `item`, given the values of attributes by name; `None` if a key
    /// attribute is missing or invalid.
    pub(crate) fn entry<'a>(
        &self,
        item: &[u8],
        get: impl Fn(&str) -> Option<ValueRef<'a>>,
    ) -> Option<Key> {
        let hash = self.hash_value(&get)?;
        let range = match &self.range {
            Some(first) => Some(key_value(first, &self.more_ranges, RANGE_BYTES_MAX, get)?),
            None => None,
        };
        Some(Key::entry(&hash, range.as_deref(), item))
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.attributes().any(|attribute| attribute.name == name)
    }
}

/// The value of a key that consists of the attribute `first` and the attributes `more`; `None` if an attribute is
/// missing, empty or of another type, or if the attributes together are longer than `len_max`.
fn key_value<'a>(
    first: &KeyAttribute,
    more: &[KeyAttribute],
    mut len_max: usize,
    get: impl Fn(&str) -> Option<ValueRef<'a>>,
) -> Option<Cow<'a, [u8]>> {
    let mut payload = |attribute: &KeyAttribute| {
        let value = get(&attribute.name)?;
        len_max = len_max.checked_sub(value.payload.len())?;
        (value.kind == attribute.kind && !value.payload.is_empty()).then_some(value.payload)
    };
    if more.is_empty() {
        return payload(first).map(Cow::Borrowed);
    }
    let mut joined = Vec::new();
    for attribute in std::iter::once(first).chain(more) {
        put_escaped(&mut joined, payload(attribute)?);
        joined.extend(ESCAPED_END);
    }
    Some(Cow::Owned(joined))
}

/// Translates the conditions on a sort key with several attributes into one condition on the joined value. The first
/// attributes must be `equal` to these values, and the attribute after them must pass `last`.
pub(crate) fn joined_test(equal: &[&Value], last: &KeyTest) -> KeyTest {
    let mut prefix = Vec::new();
    for value in equal {
        put_escaped(&mut prefix, value.view().payload);
        prefix.extend(ESCAPED_END);
    }
    let bound = |value: &Value, suffix: &[u8]| {
        let mut bound = prefix.clone();
        put_escaped(&mut bound, value.view().payload);
        bound.extend(suffix);
        Value::new(Kind::B, bound)
    };
    // No joined value equals one of these bounds, so it does not matter whether a range includes its bounds.
    let before = |value| bound(value, &[]);
    let past = |value| bound(value, &ESCAPED_PAST);
    let up_to = |high| KeyTest::Between(Value::new(Kind::B, prefix.clone()), high);
    let from = |low| match prefix.strip_suffix(&ESCAPED_END) {
        Some(head) => KeyTest::Between(low, Value::new(Kind::B, [head, &ESCAPED_PAST].concat())),
        None => KeyTest::Compare(Comparator::Greater, low),
    };
    match last {
        KeyTest::Compare(Comparator::Less, value) => up_to(before(value)),
        KeyTest::Compare(Comparator::LessOrEqual, value) => up_to(past(value)),
        KeyTest::Compare(Comparator::Greater, value) => from(past(value)),
        KeyTest::Compare(Comparator::GreaterOrEqual, value) => from(before(value)),
        KeyTest::Compare(_, value) => KeyTest::Between(before(value), past(value)),
        KeyTest::Between(low, high) => KeyTest::Between(before(low), past(high)),
        KeyTest::BeginsWith(part) => KeyTest::BeginsWith(before(part)),
        KeyTest::Other => KeyTest::Other,
    }
}

/// The first half of a partition key's hash.
pub(crate) fn hash(value: &[u8]) -> u32 {
    (long_hash(value) >> 32) as u32
}

/// A partition key's hash: FNV-1a with the finalizer of MurmurHash3. All members have to agree on it.
fn long_hash(value: &[u8]) -> u64 {
    let mut hash = 0xCBF2_9CE4_8422_2325_u64;
    for byte in value {
        hash = (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01B3);
    }
    hash = (hash ^ (hash >> 33)).wrapping_mul(0xFF51_AFD7_ED55_8CCD);
    (hash ^ (hash >> 33)).wrapping_mul(0xC4CE_B9FE_1A85_EC53)
}

/// An element that is sorted by a hash and bytes.
pub(crate) trait AsKeyRef {
    fn key_ref(&self) -> KeyRef<'_>;
}

/// A borrowed key that compares in sort order. It is either the key of an element in a sorted set, or a bound of a
/// range.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct KeyRef<'a> {
    pub(crate) hash: u64,
    pub(crate) bytes: &'a [u8],
}

impl AsKeyRef for KeyRef<'_> {
    fn key_ref(&self) -> KeyRef<'_> {
        *self
    }
}

// These implementations make it possible to search a sorted set without allocating an element.

impl PartialEq for dyn AsKeyRef + '_ {
    fn eq(&self, other: &Self) -> bool {
        self.key_ref() == other.key_ref()
    }
}

impl Eq for dyn AsKeyRef + '_ {}

impl PartialOrd for dyn AsKeyRef + '_ {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for dyn AsKeyRef + '_ {
    fn cmp(&self, other: &Self) -> Ordering {
        self.key_ref().cmp(&other.key_ref())
    }
}

/// The key of an item, or an entry of an index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Key {
    pub(crate) bytes: Box<[u8]>,
    pub(crate) hash: u32,
}

impl AsKeyRef for Key {
    fn key_ref(&self) -> KeyRef<'_> {
        KeyRef { hash: self.hash.into(), bytes: &self.bytes }
    }
}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Key) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Key {
    fn cmp(&self, other: &Key) -> Ordering {
        self.key_ref().cmp(&other.key_ref())
    }
}

impl<'a> Borrow<dyn AsKeyRef + 'a> for Key {
    fn borrow(&self) -> &(dyn AsKeyRef + 'a) {
        self
    }
}

impl Key {
    /// The key of an item.
    pub(crate) fn new(hash: &[u8], range: Option<&[u8]>) -> Key {
        let mut bytes = Vec::with_capacity(2 + hash.len() + range.map_or(0, <[u8]>::len));
        put_hash(&mut bytes, hash);
        bytes.extend_from_slice(range.unwrap_or_default());
        Key { hash: self::hash(hash), bytes: bytes.into() }
    }

    /// Decodes the key of an item from the log or from a record; `None` if the bytes are damaged.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Key> {
        let (hash, range) = split(bytes)?;
        let fits =
            !hash.is_empty() && hash.len() <= HASH_BYTES_MAX && range.len() <= RANGE_BYTES_MAX;
        fits.then(|| Key { hash: self::hash(hash), bytes: bytes.into() })
    }

    /// The entry of an index.
    pub(crate) fn entry(hash: &[u8], range: Option<&[u8]>, item: &[u8]) -> Key {
        let range_len = range.map_or(0, |range| range.len() + 2);
        let mut bytes = Vec::with_capacity(HASH_REST_LEN + range_len + item.len());
        bytes.extend(hash_rest(hash));
        if let Some(range) = range {
            put_escaped(&mut bytes, range);
            bytes.extend(ESCAPED_END);
        }
        bytes.extend_from_slice(item);
        Key { hash: self::hash(hash), bytes: bytes.into() }
    }

    /// The key of the item to which an entry belongs.
    pub(crate) fn item_of_entry(&self, has_range: bool) -> Option<KeyRef<'_>> {
        let rest = self.bytes.get(HASH_REST_LEN..)?;
        let rest = if has_range { behind_escaped(rest)? } else { rest };
        let (hash, _) = split(rest)?;
        Some(KeyRef { hash: self::hash(hash).into(), bytes: rest })
    }
}

/// The values of the partition key and the sort key in the key of an item.
pub(crate) fn split(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (len, rest) = bytes.split_first_chunk()?;
    rest.split_at_checked(usize::from(u16::from_be_bytes(*len)))
}

fn put_hash(out: &mut Vec<u8>, hash: &[u8]) {
    let len = u16::try_from(hash.len()).expect("a key is shorter than 64 KiB");
    out.extend(len.to_be_bytes());
    out.extend_from_slice(hash);
}

const HASH_REST_LEN: usize = 4;

/// The second half of a partition key's hash.
fn hash_rest(hash: &[u8]) -> [u8; HASH_REST_LEN] {
    (long_hash(hash) as u32).to_be_bytes()
}

const ESCAPED_END: [u8; 2] = [0, 0];
/// Replaces the terminator of a sort key to form a bound that sorts after all entries with that sort key.
const ESCAPED_PAST: [u8; 2] = [0, 1];

fn put_escaped(out: &mut Vec<u8>, value: &[u8]) {
    for byte in value {
        out.push(*byte);
        if *byte == 0 {
            out.push(0xFF);
        }
    }
}

/// The bytes after an escaped value.
fn behind_escaped(mut bytes: &[u8]) -> Option<&[u8]> {
    loop {
        let zero = memchr::memchr(0, bytes)?;
        let (code, rest) = bytes[zero + 1..].split_first()?;
        if *code == 0 {
            return Some(rest);
        }
        bytes = rest;
    }
}

/// A half-open range of items or index entries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct KeyRange {
    from: (u64, Vec<u8>),
    to: (u64, Vec<u8>),
}

impl KeyRange {
    /// The range of segment `number` in a parallel Scan with `count` segments.
    pub(crate) fn segment(number: u64, count: u64) -> KeyRange {
        let start = |number: u64| ((number * HASHES_END).div_ceil(count), Vec::new());
        KeyRange { from: start(number), to: start(number + 1) }
    }

    /// All items or entries with this partition key whose sort key passes `test`. In an index, the range may also
    /// contain entries of other partitions with the same hash.
    pub(crate) fn partition(hash: &[u8], test: Option<&KeyTest>, is_index: bool) -> KeyRange {
        let mut prefix = Vec::new();
        if is_index {
            prefix.extend(hash_rest(hash));
        } else {
            put_hash(&mut prefix, hash);
        }
        let hash = u64::from(self::hash(hash));
        let at = |value: ValueRef<'_>| {
            let mut bound = prefix.clone();
            if is_index {
                put_escaped(&mut bound, value.payload);
            } else {
                bound.extend_from_slice(value.payload);
            }
            (hash, bound)
        };
        // The lowest bound that sorts after a sort key. In an index, the bound uses `ESCAPED_PAST`, which still sorts
        // before all longer sort keys with the same prefix.
        let past = |value: ValueRef<'_>| {
            let (hash, mut bound) = at(value);
            bound.extend(if is_index { &ESCAPED_PAST[..] } else { &[0] });
            (hash, bound)
        };
        let start = || (hash, prefix.clone());
        let end = || after((hash, prefix.clone()));
        let (from, to) = match test {
            None | Some(KeyTest::Other) => (start(), end()),
            Some(KeyTest::Between(low, high)) => (at(low.view()), past(high.view())),
            Some(KeyTest::BeginsWith(part)) => (at(part.view()), after(at(part.view()))),
            Some(KeyTest::Compare(comparator, value)) => {
                let value = value.view();
                match comparator {
                    Comparator::Equal | Comparator::NotEqual => (at(value), past(value)),
                    Comparator::Less => (start(), at(value)),
                    Comparator::LessOrEqual => (start(), past(value)),
                    Comparator::Greater => (past(value), end()),
                    Comparator::GreaterOrEqual => (at(value), end()),
                }
            }
        };
        KeyRange { from, to }
    }

    pub(crate) fn contains(&self, key: &Key) -> bool {
        self.bounds().is_some_and(|(from, to)| from <= key.key_ref() && key.key_ref() < to)
    }

    /// Narrows the range to the keys after `key`, or to the keys before `key` if the range is read backwards.
    pub(crate) fn resume(&mut self, key: KeyRef<'_>, is_forward: bool) {
        let bound = |bytes: Vec<u8>| (key.hash, bytes);
        if is_forward {
            self.from = bound([key.bytes, &[0]].concat()).max(std::mem::take(&mut self.from));
        } else {
            self.to = bound(key.bytes.to_vec()).min(std::mem::take(&mut self.to));
        }
    }

    /// The range for a sorted set; `None` if it is empty.
    pub(crate) fn bounds(&self) -> Option<(KeyRef<'_>, KeyRef<'_>)> {
        let from = KeyRef { hash: self.from.0, bytes: &self.from.1 };
        let to = KeyRef { hash: self.to.0, bytes: &self.to.1 };
        (from < to).then_some((from, to))
    }
}

/// Converts bounds to the form that `BTreeSet::range` takes.
pub(crate) fn between<'a>(
    (from, to): &'a (KeyRef<'a>, KeyRef<'a>),
) -> (Bound<&'a (dyn AsKeyRef + 'a)>, Bound<&'a (dyn AsKeyRef + 'a)>) {
    (Bound::Included(from), Bound::Excluded(to))
}

/// The first bound after all keys that have this hash and begin with these bytes.
fn after((hash, mut bytes): (u64, Vec<u8>)) -> (u64, Vec<u8>) {
    while bytes.pop_if(|last| *last == 0xFF).is_some() {}
    match bytes.last_mut() {
        Some(last) => {
            *last += 1;
            (hash, bytes)
        }
        None => (hash + 1, bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::value::Value;

    fn text(bytes: &[u8]) -> Value {
        Value::new(Kind::B, bytes.to_vec())
    }

    #[test]
    fn ranges_contain_what_passes_the_test() {
        let mut random = crate::tests::random();
        let mut any = || -> Vec<u8> {
            let bytes = [0, 0, 1, 2, 254, 255, 255];
            (0..random.usize(0..4)).map(|_| bytes[random.usize(..bytes.len())]).collect()
        };
        for _ in 0..20_000 {
            let value = any();
            let low = any();
            let high = any();
            let item = any();
            let comparators = Comparator::ALL.into_iter().filter(|c| *c != Comparator::NotEqual);
            let mut tests: Vec<KeyTest> =
                comparators.map(|comparator| KeyTest::Compare(comparator, text(&low))).collect();
            tests.push(KeyTest::Between(text(&low), text(&high)));
            tests.push(KeyTest::BeginsWith(text(&low)));
            for test in tests {
                let passes = match &test {
                    KeyTest::Other => true,
                    KeyTest::Between(..) => low <= value && value <= high,
                    KeyTest::BeginsWith(_) => value.starts_with(&low),
                    KeyTest::Compare(comparator, _) => match comparator {
                        Comparator::Less => value < low,
                        Comparator::LessOrEqual => value <= low,
                        Comparator::Greater => value > low,
                        Comparator::GreaterOrEqual => value >= low,
                        Comparator::Equal | Comparator::NotEqual => value == low,
                    },
                };
                let item = Key::new(b"item", Some(&item));
                let entry = Key::entry(b"hash", Some(&value), &item.bytes);
                for (key, is_index) in [(&Key::new(b"hash", Some(&value)), false), (&entry, true)] {
                    let range = KeyRange::partition(b"hash", Some(&test), is_index);
                    let bounds = range.bounds();
                    let is_inside = bounds
                        .is_some_and(|(from, to)| from <= key.key_ref() && key.key_ref() < to);
                    assert_eq!(is_inside, passes, "{value:?} {test:?} {is_index}");
                }
                assert_eq!(entry.item_of_entry(true), Some(item.key_ref()));
            }
        }
    }

    #[test]
    fn segments_cover_all_hashes_once() {
        for count in [1, 2, 3, 7, 1_000_000] {
            let mut end = 0;
            for number in 0..count {
                let range = KeyRange::segment(number, count);
                assert_eq!(range.from.0, end);
                end = range.to.0;
            }
            assert_eq!(end, HASHES_END);
        }
    }

    #[test]
    fn hashes_never_change() {
        assert_eq!((hash(b""), hash(b"key")), (0xEFD0_1F60, 0xCF8C_7983));
    }
}
