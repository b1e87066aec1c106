//! Long strings, which are stored as chunks of equal length. Each chunk has its own record.
//!
//! The cost of SETBIT, SETRANGE, APPEND and BITFIELD is therefore independent of the string's length, in memory and on
//! disk. A chunk that was never written consists of zeros, and takes neither memory nor a record.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use super::footprint::{Footprint, RECORD_BYTES};
use super::frames::{Epoch, Frames, Undoable};
use super::journal::{self, Journal, put_number, take_number};
use super::parts::StoredPart;
use super::table::RecordLocation;
use crate::meter::{self, Metering as _};
use crate::reply::Data;

/// The maximum length of a string. It is lower than Redis's 512 MiB, because the string is part of a command, which
/// every member also has to write to its log.
pub(crate) const STRING_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The maximum length of a stored string. It exceeds `STRING_BYTES_MAX` because at feature level 1, scripts could write
/// longer strings than clients could.
const STORED_BYTES_MAX: usize = 4 * STRING_BYTES_MAX;
/// From feature level 2 on, strings longer than this are written as chunks.
pub(crate) const WHOLE_BYTES_MAX: usize = 16 * 1024;
/// The length of a chunk. It is chosen so that a chunk and the two reference counts of its `Arc` take exactly 4 KiB of
/// memory.
const CHUNK_BYTES: usize = 4096 - 16;

static ZEROS: LazyLock<Data> = LazyLock::new(|| Data::from(&[0; CHUNK_BYTES][..]));

#[derive(Debug, Clone)]
struct Chunk {
    /// [`CHUNK_BYTES`] long, except for the last chunk.
    data: Data,
    location: RecordLocation,
    is_changed: bool,
}

impl Chunk {
    fn zeros(len: usize) -> Chunk {
        let data = if len == CHUNK_BYTES { Data::clone(&ZEROS) } else { vec![0; len].into() };
        Chunk { data, location: RecordLocation::default(), is_changed: false }
    }

    /// Whether the chunk contains only zeros and has no record.
    fn is_untouched(&self) -> bool {
        self.location.slot == 0 && !self.is_changed
    }
}

/// The bytes of a long string.
#[derive(Debug, Clone, Default)]
pub(crate) struct Chunked {
    chunks: Vec<Chunk>,
    len: usize,
    /// The indexes of the chunks that have changed since they were last saved.
    changed: Vec<usize>,
    /// The number of chunks with a record.
    stored: usize,
    frames: Frames<Frame>,
}

/// An undo frame. It holds the string's length and the length of `Chunked::changed` from when the frame began, and the
/// old contents of the chunks that have changed since then.
#[derive(Debug, Clone)]
struct Frame {
    len: usize,
    changed: usize,
    saved: BTreeMap<usize, Chunk>,
}

impl Undoable for Chunked {
    fn begin_frame(&mut self, _epoch: Epoch) {
        let changed = self.changed.len();
        self.frames.push(Frame { len: self.len, changed, saved: BTreeMap::new() });
    }

    fn undo_frame(&mut self) {
        let frame = self.frames.pop();
        frame.saved.into_iter().for_each(|(number, chunk)| self.chunks[number] = chunk);
        self.chunks.truncate(frame.len.div_ceil(CHUNK_BYTES));
        self.len = frame.len;
        self.changed.truncate(frame.changed);
    }

    fn drop_frames(&mut self) {
        self.frames.take();
    }
}

impl Chunked {
    pub(crate) fn new(text: &[u8]) -> Chunked {
        let chunk = |text: &[u8]| {
            let is_changed = *text != ZEROS[..text.len()];
            let zeros = || Chunk::zeros(text.len()).data;
            let data = if is_changed { Data::from(text) } else { zeros() };
            Chunk { data, location: RecordLocation::default(), is_changed }
        };
        let chunks: Vec<Chunk> = text.chunks(CHUNK_BYTES).map(chunk).collect();
        let changed = (0..chunks.len()).filter(|at| chunks[*at].is_changed).collect();
        Chunked { chunks, len: text.len(), changed, ..Chunked::default() }
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// The memory that the string takes once all its chunks are written. Unwritten chunks count, because they can be
    /// filled later.
    pub(crate) fn bytes(&self) -> usize {
        self.len
    }

    pub(super) fn footprint(&self) -> Footprint {
        // The last chunk has its own memory even if it was never written.
        let written = (self.stored + self.changed.len() + 1).min(self.chunks.len());
        Footprint {
            memory: 96 + 56 * self.chunks.len() + 4096 * written,
            unsaved: self.changed.len() * (RECORD_BYTES + CHUNK_BYTES),
        }
    }

    /// The number of bytes in chunks that were ever written.
    pub(crate) fn written_bytes(&self) -> usize {
        (self.stored + self.changed.len()) * CHUNK_BYTES
    }

    /// The contiguous bytes from offset `at` on; empty after the end.
    pub(crate) fn piece(&self, at: usize) -> &[u8] {
        let chunk = self.chunks.get(at / CHUNK_BYTES);
        chunk.and_then(|chunk| chunk.data.get(at % CHUNK_BYTES..)).unwrap_or_default()
    }

    /// The whole string as a list of pieces. The pieces are shared with the string, not copied.
    pub(crate) fn shared(&self) -> Vec<Data> {
        self.chunks.iter().metered(20, 24).map(|chunk| Data::clone(&chunk.data)).collect()
    }

    /// Extends the string with zeros to `len` bytes.
    pub(crate) fn extend(&mut self, len: usize) {
        if len <= self.len {
            return;
        }
        let last = self.len.checked_sub(1).map(|last| last / CHUNK_BYTES);
        let len_of = |number: usize| (len - number * CHUNK_BYTES).min(CHUNK_BYTES);
        if let Some(number) = last
            && self.chunks[number].data.len() < len_of(number)
        {
            self.save_chunk(number);
            let chunk = &mut self.chunks[number];
            if chunk.is_untouched() {
                *chunk = Chunk::zeros(len_of(number));
            } else {
                let mut longer = chunk.data.to_vec();
                longer.resize(len_of(number), 0);
                chunk.data = longer.into();
                self.mark(number);
            }
        }
        let more = self.chunks.len()..len.div_ceil(CHUNK_BYTES);
        meter::charge(20 * more.len(), 56 * more.len());
        self.chunks.extend(more.map(|number| Chunk::zeros(len_of(number))));
        self.len = len;
    }

    /// Overwrites the bytes at offset `at` with `text`, which must end within the string.
    pub(crate) fn write(&mut self, mut at: usize, mut text: &[u8]) {
        while !text.is_empty() && !meter::is_spent() {
            let number = at / CHUNK_BYTES;
            let from = at % CHUNK_BYTES;
            self.save_chunk(number);
            let chunk = Arc::make_mut(&mut self.chunks[number].data);
            let count = text.len().min(chunk.len() - from);
            chunk[from..from + count].copy_from_slice(&text[..count]);
            self.mark(number);
            at += count;
            text = &text[count..];
        }
    }

    /// Saves a chunk in the top undo frame, unless the frame already has it. Call this before the chunk changes.
    fn save_chunk(&mut self, number: usize) {
        if let Some(frame) = self.frames.top().filter(|frame| number * CHUNK_BYTES < frame.len) {
            frame.saved.entry(number).or_insert_with(|| {
                meter::keep(CHUNK_BYTES);
                self.chunks[number].clone()
            });
        }
    }

    fn mark(&mut self, number: usize) {
        if !std::mem::replace(&mut self.chunks[number].is_changed, true) {
            meter::charge(CHUNK_BYTES / 2, CHUNK_BYTES);
            self.changed.push(number);
        }
    }

    /// A copy with its own records.
    pub(crate) fn copied(&self) -> Chunked {
        let mut copy = Chunked { len: self.len, ..Chunked::default() };
        for (number, chunk) in self.chunks.iter().enumerate() {
            let is_changed = !chunk.is_untouched();
            copy.changed.extend(is_changed.then_some(number));
            let data = Data::clone(&chunk.data);
            copy.chunks.push(Chunk { data, location: RecordLocation::default(), is_changed });
        }
        copy
    }

    /// Appends the data for the key's own record to `out`, and writes the records of changed chunks to `journal`.
    pub(crate) fn save(&mut self, owner: u64, journal: &mut Journal, out: &mut Vec<u8>) {
        for number in std::mem::take(&mut self.changed) {
            let chunk = &mut self.chunks[number];
            if std::mem::take(&mut chunk.is_changed) {
                let mut record = journal::part_head(owner, number as u64);
                record.extend_from_slice(&chunk.data);
                journal.replaced(chunk.location);
                self.stored += usize::from(chunk.location.slot == 0);
                chunk.location = journal.add(record);
            }
        }
        put_number(out, self.len as u64);
        put_number(out, self.stored as u64);
    }

    /// The locations of the chunks' records.
    pub(crate) fn record_locations(&self) -> Vec<RecordLocation> {
        let record_locations = self.chunks.iter().map(|chunk| chunk.location);
        record_locations.filter(|location| location.slot != 0).collect()
    }

    /// The inverse of [`Chunked::save`], with chunks of zeros. Returns `None` if records are damaged or missing.
    pub(super) fn load(
        from: &mut &[u8],
        parts: impl FnOnce() -> Option<Vec<StoredPart>>,
    ) -> Option<Chunked> {
        let parts = parts()?;
        let len = usize::try_from(take_number(from)?).ok()?;
        let stored = usize::try_from(take_number(from)?).ok().filter(|it| *it == parts.len())?;
        let mut chunked = Chunked { stored, ..Chunked::default() };
        chunked.extend(Some(len).filter(|len| *len <= STORED_BYTES_MAX)?);
        for part in parts {
            chunked.chunks.get_mut(usize::try_from(part.number).ok()?)?.location = part.location;
        }
        Some(chunked)
    }

    /// Fills the chunk `number`; `None` if `body` has the wrong length.
    pub(super) fn load_part(&mut self, number: u64, body: &[u8]) -> Option<()> {
        let chunk = self.chunks.get_mut(usize::try_from(number).ok()?)?;
        (chunk.data.len() == body.len()).then(|| chunk.data = body.into())
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use crate::entry::BeginEntry as _;
    use crate::reply::Reply;
    use crate::{Keyspace, Rules};

    /// Applies a command in a log entry of its own. Returns the reply and the size of the written records.
    fn call(space: &mut Keyspace, line: &str) -> (Reply, usize) {
        let words: Vec<Bytes> = line.split(' ').map(|word| Bytes::from(word.to_owned())).collect();
        space.begin_entry(1000, 7, false);
        let reply = space.work(0).call(&words);
        let (journal, _) = space.finish();
        (reply, journal.added.iter().map(|(_, record)| record.len()).sum())
    }

    #[test]
    fn changing_a_long_string_writes_only_a_part() {
        let mut space = Keyspace::default();
        for line in ["setbit k 500000000 1", "setbit k 3 1", "append k x", "setrange k 70000 xyz"] {
            let (_, written) = call(&mut space, line);
            assert!(written < 10_000, "{line} wrote {written} bytes");
        }
        assert_eq!(call(&mut space, "strlen k").0, Reply::Integer(62_500_002));
        assert_eq!(call(&mut space, "bitcount k").0, Reply::Integer(2 + 4 + 4 + 5 + 5));
        assert_eq!(call(&mut space, "getrange k 69999 70002").0, Reply::text("\0xyz"));
    }

    /// Regression: BITOP with a bitmap of a few bits wrote a record for each chunk of zeros.
    #[test]
    #[ignore = "slow"]
    fn empty_chunks_are_not_written() {
        let mut space = Keyspace::default();
        call(&mut space, "setbit k 500000000 1");
        for (line, bits) in
            [("bitop or to k k", 1), ("bitop xor to k k", 0), ("copy k to replace", 1)]
        {
            let (_, written) = call(&mut space, line);
            assert!(written < 10_000, "{line} wrote {written} bytes");
            assert_eq!(call(&mut space, "strlen to").0, Reply::Integer(62_500_001));
            assert_eq!(call(&mut space, "bitcount to").0, Reply::Integer(bits));
        }
        call(&mut space, "setbit to 70000 1");
        assert_eq!(call(&mut space, "bitpos to 1").0, Reply::Integer(70_000));
    }

    /// Regression: a script stored a string that was too long to load, so the member could not restart.
    #[test]
    fn scripts_write_no_longer_strings_than_clients() {
        let mut space = Keyspace::default();
        space.begin_entry(1000, 7, false);
        let script =
            "local half = string.rep('a', 33600000) return redis.call('set', 'k', half .. half)";
        let reply = space.work(0).call(&["eval", script, "0"].map(Bytes::from));
        assert!(matches!(reply, Reply::Error(_)), "{reply:?}");
        assert_eq!(call(&mut space, "exists k").0, Reply::Integer(0));
    }

    #[test]
    fn string_of_an_earlier_level_is_chunked_on_change() {
        let mut space = Keyspace::default();
        space.set_rules(Rules::Level1);
        let text = "x".repeat(100_000);
        assert_eq!(call(&mut space, &format!("set k {text}")).1, 100_000 + 5);
        assert!(call(&mut space, "setbit k 0 0").1 > 100_000);
        space.set_rules(Rules::Level2);
        assert_eq!(call(&mut space, "get k").0, Reply::text(&text));
        assert!(call(&mut space, "expire k 100").1 > 100_000);
        assert!(call(&mut space, "expire k 200").1 < 100);
        assert!(call(&mut space, "setbit k 0 1").1 < 5000);
        assert_eq!(call(&mut space, "getrange k 0 2").0, Reply::text([0xf8, b'x', b'x']));
    }
}
