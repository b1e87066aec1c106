//! Decodes a value part by part, from the payload of RESTORE or from a file.
//!
//! **Invariant:** no memory is allocated for a length that the input only claims.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use super::packed::Elements;
use super::part::{Consumer, ELEMENT_BYTES, Element, Group, Part, Pending};
use super::{VERSION_OF_VALKEY, compressed, kind};
use crate::keyspace::chunked::STRING_BYTES_MAX;
use crate::keyspace::stream_id::Id;
use crate::rules::Rules;

/// Encoded bytes. The methods return `None` if too few are left.
pub(super) trait Input<'a> {
    /// A file must be read beyond a string that is too long, and has no limit for the sum of its strings.
    const IS_FILE: bool;
    fn array<const N: usize>(&mut self) -> Option<[u8; N]>;
    fn bytes(&mut self, count: usize) -> Option<Element<'a>>;
    fn skip(&mut self, count: usize) -> Option<()>;
}

impl<'a> Input<'a> for &'a [u8] {
    const IS_FILE: bool = false;

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        super::take_array(self)
    }

    fn bytes(&mut self, count: usize) -> Option<Element<'a>> {
        super::take(self, count).map(Cow::Borrowed)
    }

    fn skip(&mut self, count: usize) -> Option<()> {
        super::take(self, count).map(drop)
    }
}

/// Receives the parts of a value. Returning `None` ends the decoding.
pub type Sink<'s> = &'s mut dyn FnMut(Part<'_>) -> Option<()>;

/// A length, or the type of a specially encoded string.
pub(super) enum Length {
    Plain(u64),
    Encoded(u8),
}

/// The methods return `None` if the input is damaged, or once `decoded` exceeds `bytes_max`.
pub(super) struct Decoder<I> {
    pub(super) input: I,
    /// The RDB version of the input.
    pub(super) version: u16,
    rules: Rules,
    /// The total decompressed length of all compressed strings.
    pub(super) unpacked: usize,
    /// The approximate memory of the parts so far.
    pub(super) decoded: usize,
    bytes_max: usize,
    /// Whether a string of a file was too long. The parts of its value are then meaningless.
    pub(super) has_skipped: bool,
}

fn parsed<T: FromStr>(text: &[u8]) -> Option<T> {
    str::from_utf8(text).ok()?.parse().ok()
}

impl<'a, I: Input<'a>> Decoder<I> {
    pub(super) fn new(input: I, version: u16, rules: Rules, bytes_max: usize) -> Self {
        Decoder { input, version, rules, unpacked: 0, decoded: 0, bytes_max, has_skipped: false }
    }

    /// Counts memory that is about to be allocated.
    fn count(&mut self, bytes: usize) -> Option<()> {
        self.decoded = self.decoded.saturating_add(bytes);
        (self.decoded <= self.bytes_max).then_some(())
    }

    /// Checks that there is room for memory that is freed again soon.
    fn check_room(&mut self, bytes: usize) -> Option<()> {
        let before = self.decoded;
        self.count(bytes).map(|()| self.decoded = before)
    }

    fn emit(&mut self, part: Part<'_>, sink: Sink<'_>) -> Option<()> {
        /// The latest expiry of a field that Redis loads.
        const EXPIRY_MS_MAX: u64 = (1 << 48) - 1;
        self.count(part.bytes())?;
        match part {
            Part::Scored(_, score) if score.is_nan() => None,
            // Valkey has no such limit.
            Part::Field(field, value, expiry_ms) if expiry_ms > EXPIRY_MS_MAX => {
                (self.version >= VERSION_OF_VALKEY).then_some(())?;
                sink(Part::Field(field, value, EXPIRY_MS_MAX))
            }
            part => sink(part),
        }
    }

    pub(super) fn byte(&mut self) -> Option<u8> {
        self.input.array().map(|[byte]| byte)
    }

    pub(super) fn length(&mut self) -> Option<Length> {
        let first = self.byte()?;
        let low = u64::from(first & 0x3F);
        Some(Length::Plain(match first {
            0..=0x3F => low,
            0x40..=0x7F => low << 8 | u64::from(self.byte()?),
            0x80 => u64::from(u32::from_be_bytes(self.input.array()?)),
            0x81 => u64::from_be_bytes(self.input.array()?),
            0xC0.. => return Some(Length::Encoded(first & 0x3F)),
            _ => return None,
        }))
    }

    pub(super) fn number(&mut self) -> Option<u64> {
        match self.length()? {
            Length::Plain(number) => Some(number),
            Length::Encoded(_) => None,
        }
    }

    pub(super) fn skip_numbers(&mut self, count: usize) -> Option<()> {
        (0..count).try_for_each(|_| self.number().map(drop))
    }

    /// Reads a count, and calls `each` that many times.
    pub(super) fn repeat(&mut self, mut each: impl FnMut(&mut Self) -> Option<()>) -> Option<()> {
        (0..self.number()?).try_for_each(|_| each(self))
    }

    pub(super) fn text(&mut self) -> Option<Element<'a>> {
        let decimal = |value: i32| Some(Cow::Owned(value.to_string().into_bytes()));
        let (stored_len, unpacked_len) = match self.length()? {
            Length::Plain(len) => (len, None),
            Length::Encoded(0) => return decimal(i8::from_le_bytes(self.input.array()?).into()),
            Length::Encoded(1) => return decimal(i16::from_le_bytes(self.input.array()?).into()),
            Length::Encoded(2) => return decimal(i32::from_le_bytes(self.input.array()?)),
            Length::Encoded(3) => (self.number()?, Some(usize::try_from(self.number()?).ok()?)),
            Length::Encoded(_) => return None,
        };
        let stored_len = usize::try_from(stored_len).ok()?;
        if I::IS_FILE && stored_len.max(unpacked_len.unwrap_or(0)) > STRING_BYTES_MAX {
            self.has_skipped = true;
            return self.input.skip(stored_len).map(|()| Element::default());
        }
        let stored = self.input.bytes(stored_len)?;
        let Some(len) = unpacked_len else { return Some(stored) };
        self.unpacked = self.unpacked.checked_add(len)?;
        (I::IS_FILE || self.unpacked <= STRING_BYTES_MAX).then_some(())?;
        self.check_room(len)?;
        compressed::unpacked(&stored, len).map(Cow::Owned)
    }

    /// Reads a string with packed elements. Calls `each`, which takes one or more of them, until none is left.
    fn packed(
        &mut self,
        kind: u8,
        mut each: impl FnMut(&mut Self, &mut Elements<'_>) -> Option<()>,
    ) -> Option<()> {
        let text = self.text()?;
        if self.has_skipped {
            return Some(());
        }
        let mut elements = match kind {
            kind::SET_INTSET => Elements::intset(&text),
            kind::LIST_ZIPLIST..=kind::QUICKLIST => Elements::ziplist(&text),
            _ => Elements::listpack(&text, self.rules),
        }?;
        // The string takes memory only until its elements have been read.
        self.count(text.len())?;
        while !elements.is_empty() {
            each(self, &mut elements)?;
        }
        self.decoded -= text.len();
        Some(())
    }

    /// Passes the parts of a value of the type `kind` to `sink`.
    pub(super) fn value(&mut self, kind: u8, sink: Sink<'_>) -> Option<()> {
        match kind {
            kind::STRING => self.text().and_then(|text| self.emit(Part::Text(&text), sink)),
            kind::LIST_ZIPLIST => self.list_node(kind, sink),
            kind::LIST | kind::QUICKLIST | kind::QUICKLIST_2 => {
                self.repeat(|it| it.list_node(kind, sink))
            }
            kind::SET => {
                self.repeat(|it| it.text().and_then(|text| it.emit(Part::Member(&text), sink)))
            }
            kind::SET_INTSET | kind::SET_LISTPACK => {
                self.packed(kind, |it, rest| it.emit(Part::Member(&rest.take()?), sink))
            }
            kind::HASH | kind::EXPIRING_HASH | kind::VALKEY_HASH => self.fields(kind, sink),
            kind::HASH_ZIPLIST | kind::HASH_LISTPACK => self.packed(kind, |it, rest| {
                it.emit(Part::Field(&rest.take()?, &rest.take()?, 0), sink)
            }),
            kind::EXPIRING_HASH_LISTPACK => {
                let _earliest_ms = self.time()?;
                self.packed(kind, |it, rest| {
                    it.emit(Part::Field(&rest.take()?, &rest.take()?, parsed(&rest.take()?)?), sink)
                })
            }
            kind::SORTED | kind::SORTED_TEXT => self.repeat(|it| {
                let (member, score) = (it.text()?, it.score(kind)?);
                it.emit(Part::Scored(&member, score), sink)
            }),
            kind::SORTED_ZIPLIST | kind::SORTED_LISTPACK => self.packed(kind, |it, rest| {
                it.emit(Part::Scored(&rest.take()?, parsed(&rest.take()?)?), sink)
            }),
            _ if kind::is_stream(kind) => self.stream(kind, sink),
            _ => None,
        }
    }

    fn list_node(&mut self, kind: u8, sink: Sink<'_>) -> Option<()> {
        // An element that is too long for a listpack is stored as a plain string.
        if kind == kind::LIST || kind == kind::QUICKLIST_2 && self.number()? == 1 {
            return self.text().and_then(|text| self.emit(Part::Item(&text), sink));
        }
        self.packed(kind, |it, rest| it.emit(Part::Item(&rest.take()?), sink))
    }

    /// Reads a hash with one string for each field and value. Fields that have already expired are included.
    fn fields(&mut self, kind: u8, sink: Sink<'_>) -> Option<()> {
        // Valkey stores the expiry after the value. Redis stores `expiry - earliest + 1` before the field.
        let is_valkey = kind == kind::VALKEY_HASH && self.version >= VERSION_OF_VALKEY;
        let earliest_ms =
            if kind == kind::EXPIRING_HASH { u64::from_le_bytes(self.input.array()?) } else { 1 };
        self.repeat(|it| {
            let mut expiry_ms = if kind == kind::HASH || is_valkey { 0 } else { it.number()? };
            if expiry_ms != 0 {
                expiry_ms = earliest_ms.checked_add(expiry_ms - 1)?;
            }
            let (field, value) = (it.text()?, it.text()?);
            if is_valkey {
                expiry_ms = it.time()?.map_or(0, |unix_ms| unix_ms.max(1).cast_unsigned());
            }
            it.emit(Part::Field(&field, &value, expiry_ms), sink)
        })
    }

    fn score(&mut self, kind: u8) -> Option<f64> {
        if kind == kind::SORTED {
            return self.input.array().map(f64::from_le_bytes);
        }
        match self.byte()? {
            253 => None,
            254 => Some(f64::INFINITY),
            255 => Some(f64::NEG_INFINITY),
            len => parsed(&self.input.bytes(len.into())?),
        }
    }

    fn id(&mut self) -> Option<Id> {
        Some(Id { ms: self.number()?, number: self.number()? })
    }

    /// An id in its sortable form.
    fn raw_id(&mut self) -> Option<Id> {
        self.input.array().map(Id::from_bytes)
    }

    /// Reads a Unix time. Returns `Some(None)` for -1, which means never.
    pub(super) fn time(&mut self) -> Option<Option<i64>> {
        let unix_ms = i64::from_le_bytes(self.input.array()?);
        Some((unix_ms != -1).then_some(unix_ms))
    }

    fn stream(&mut self, kind: u8, sink: Sink<'_>) -> Option<()> {
        let (mut count, mut top) = (0, Id::default());
        let mut ordered = |part: Part<'_>| {
            let Part::Entry(id, _) = part else { return None };
            count += 1;
            (id > std::mem::replace(&mut top, id)).then_some(())?;
            sink(part)
        };
        self.repeat(|it| {
            let first = Id::from_bytes((*it.text()?).try_into().ok()?);
            let mut has_header = false;
            it.packed(kind, |it, rest| {
                has_header = true;
                it.entries(first, rest, &mut ordered)
            })?;
            (has_header || it.has_skipped).then_some(())
        })?;
        let (length, last) = (self.number()?, self.id()?);
        (length == count && last >= top || self.has_skipped).then_some(())?;
        let mut counters = None;
        if kind >= kind::STREAM_2 {
            let _first = self.id()?;
            counters = Some((self.id()?, self.number()?));
        }
        self.emit(Part::Counters(last, counters), sink)?;
        self.repeat(|it| it.group(kind).and_then(|group| it.emit(Part::Group(group), sink)))?;
        if kind >= kind::STREAM_4 {
            // Skip the state of XADD's option IDMP: two settings, each producer's recent messages, and two counters.
            self.skip_numbers(2)?;
            self.repeat(|producer| {
                producer.text()?;
                producer.repeat(|it| it.text().and_then(|_| it.skip_numbers(2)))
            })?;
            self.skip_numbers(2)?;
        }
        Some(())
    }

    /// Reads the entries of one listpack. Their ids are stored relative to `first`. The header of the listpack contains
    /// the fields that most entries share.
    fn entries(&mut self, first: Id, rest: &mut Elements<'_>, sink: Sink<'_>) -> Option<()> {
        const IS_DELETED: i64 = 1;
        const HAS_SHARED_FIELDS: i64 = 2;
        let number = |rest: &mut Elements<'_>| parsed::<i64>(&rest.take()?);
        // Check the whole listpack first. Even a failed RESTORE is charged for the entries that it has added, and that
        // amount must be the same in all releases.
        rest.clone().check()?;
        let count = number(rest)?.checked_add(number(rest)?)?;
        let shared = self.words(rest, 1)?;
        number(rest)?;
        for _ in 0..count {
            let flags = number(rest)?;
            let id = Id {
                ms: first.ms.wrapping_add(number(rest)?.cast_unsigned()),
                number: first.number.wrapping_add(number(rest)?.cast_unsigned()),
            };
            let mut words = Vec::new();
            if flags & HAS_SHARED_FIELDS == 0 {
                words = self.words(rest, 2)?;
            } else {
                self.check_room(3 * shared.len() * ELEMENT_BYTES)?;
                for field in &shared {
                    words.extend([Cow::Borrowed(&**field), rest.take()?]);
                }
            }
            // Skip the number of elements in the entry, which Redis uses to read entries from the end.
            number(rest)?;
            if flags & IS_DELETED == 0 {
                self.emit(Part::Entry(id, &words), sink)?;
            }
        }
        rest.is_empty().then_some(())
    }

    /// Reads a count, and `width` times as many elements.
    fn words<'e>(&mut self, rest: &mut Elements<'e>, width: usize) -> Option<Vec<Element<'e>>> {
        let count = usize::try_from(parsed::<i64>(&rest.take()?)?).ok()?.checked_mul(width)?;
        (1..=count)
            .map(|taken| self.check_room(taken * ELEMENT_BYTES).and_then(|()| rest.take()))
            .collect()
    }

    fn group(&mut self, kind: u8) -> Option<Group> {
        /// The approximate memory of a group or a consumer besides its name.
        const NAMED_BYTES: usize = 8 * ELEMENT_BYTES;
        let (name, last) = (self.text()?, self.id()?);
        self.count(NAMED_BYTES + 2 * name.len())?;
        // The maximum value means that the number of entries read is unknown.
        let read = if kind == kind::STREAM { u64::MAX } else { self.number()? };
        let mut unowned = BTreeMap::new();
        self.repeat(|it| {
            let (id, delivered_ms, deliveries) = (it.raw_id()?, it.time()?, it.number()?);
            unowned.insert(id, Pending { id, delivered_ms, deliveries });
            it.count(4 * ELEMENT_BYTES)
        })?;
        let mut claim = |it: &mut Self| -> Option<Vec<Pending>> {
            (0..it.number()?).map(|_| unowned.remove(&it.raw_id()?)).collect()
        };
        let (mut consumers, mut names) = (Vec::new(), BTreeSet::new());
        self.repeat(|it| {
            let (name, seen_ms) = (it.text()?, it.time()?);
            it.count(NAMED_BYTES + 2 * name.len())?;
            // Redis before 7.2 stores a single timestamp for both the consumer's last request and its last delivery.
            let active_ms = if kind >= kind::STREAM_3 { it.time()? } else { seen_ms };
            consumers.push(Consumer {
                name: name.to_vec(),
                seen_ms,
                active_ms,
                pending: claim(it)?,
            });
            names.insert(name).then_some(())
        })?;
        if kind >= kind::STREAM_5 {
            let pending = claim(self)?;
            consumers
                .extend((!pending.is_empty()).then(|| Consumer { pending, ..Consumer::default() }));
        }
        let read = (read != u64::MAX).then_some(read);
        unowned.is_empty().then(|| Group { name: name.into_owned(), last, read, consumers })
    }
}
