//! Reads databases that may be damaged or malicious.
//!
//! **Invariant:** no file makes the reader panic, loop, or hold more than a few pages in memory. Each page is visited
//! once, and pairs are visited in order. Errors contain the number of the damaged page.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use crate::{
    BRANCH, ELEMENT_BYTES, HEADER_BYTES, IS_BUCKET, LEAF, MAGIC, META, META_BYTES, Pair, VERSION,
    checksum,
};

/// The page sizes that bbolt supports.
const PAGE_BYTES: std::ops::RangeInclusive<u64> = 512..=65_536;
/// The maximum size of a page with its overflow pages, which is far more than etcd's largest value needs.
const SPAN_BYTES_MAX: u64 = 1 << 28;
/// The maximum depth of a tree; no real file comes close.
const DEPTH_MAX: u32 = 40;

/// The reason why a file cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum BoltError {
    /// The file cannot be read.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// Both meta pages are invalid.
    #[error("not an etcd database: both meta pages are invalid")]
    NoMeta,
    /// The file is truncated.
    #[error("the file is truncated: it has {found} of {expected} bytes")]
    Short {
        /// The size of the file.
        found: u64,
        /// The size according to its meta page.
        expected: u64,
    },
    /// A page is malformed.
    #[error("page {page} is damaged: {what}")]
    Damaged {
        /// The number of the page.
        page: u64,
        /// The problem.
        what: &'static str,
    },
}

/// A file or a buffer.
pub trait Source {
    /// Fills `into` with the bytes from `at` on.
    ///
    /// # Errors
    /// If reading fails, or there are fewer bytes.
    fn read_at(&self, at: u64, into: &mut [u8]) -> io::Result<()>;

    /// The size.
    ///
    /// # Errors
    /// If it cannot be determined.
    fn bytes(&self) -> io::Result<u64>;
}

impl Source for File {
    fn read_at(&self, at: u64, into: &mut [u8]) -> io::Result<()> {
        self.read_exact_at(into, at)
    }

    fn bytes(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }
}

impl Source for &[u8] {
    fn read_at(&self, at: u64, into: &mut [u8]) -> io::Result<()> {
        let from = usize::try_from(at).unwrap_or(usize::MAX);
        let found = self.get(from..).and_then(|rest| rest.get(..into.len()));
        into.copy_from_slice(found.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn bytes(&self) -> io::Result<u64> {
        Ok(self.len() as u64)
    }
}

/// The content of a meta page.
#[derive(Debug, Clone, Copy)]
struct Meta {
    page_bytes: u64,
    root: u64,
    pages: u64,
    transaction: u64,
}

/// Reads a database with a valid meta page.
#[derive(Debug)]
pub struct Reader<S> {
    source: S,
    meta: Meta,
}

/// Called with the name of the bucket, the key and the value.
type Visit<'v, E> = &'v mut dyn FnMut(&[u8], &[u8], &[u8]) -> Result<(), E>;

impl<S: Source> Reader<S> {
    /// Reads the meta pages.
    ///
    /// # Errors
    /// If the file is not a database, or is truncated.
    pub fn new(source: S) -> Result<Reader<S>, BoltError> {
        let found = source.bytes()?;
        let meta = find_meta(&source).ok_or(BoltError::NoMeta)?;
        let expected = meta.pages.saturating_mul(meta.page_bytes);
        if found < expected {
            return Err(BoltError::Short { found, expected });
        }
        Ok(Reader { source, meta })
    }

    /// The size of all pages, including free pages. In a snapshot, the pages are followed by a checksum, which is not
    /// counted.
    pub fn bytes(&self) -> u64 {
        self.meta.pages * self.meta.page_bytes
    }

    /// The names of all buckets, in order.
    ///
    /// # Errors
    /// If their list is damaged.
    pub fn buckets(&self) -> Result<Vec<Vec<u8>>, BoltError> {
        Ok(self
            .list(&mut VisitedPages::new(self.meta.pages))?
            .into_iter()
            .map(|(name, _)| name)
            .collect())
    }

    /// The name and the value of each bucket. The value begins with the number of the bucket's root page.
    fn list(&self, visited: &mut VisitedPages) -> Result<Vec<Pair>, BoltError> {
        // Mark the two meta pages as visited.
        visited.mark(0)?;
        visited.mark(1)?;
        let mut buckets = Vec::new();
        let mut add = |key: &[u8], value: &[u8], flags: u32| {
            buckets.extend((flags == IS_BUCKET).then(|| (key.to_vec(), value.to_vec())));
            Ok::<_, BoltError>(())
        };
        Traversal { reader: self, visited, last_key: None, visit: &mut add }
            .tree(self.meta.root, 0)?;
        Ok(buckets)
    }

    /// Visits all pairs of the `wanted` buckets in order. Returns the number of pages in use, including those of the
    /// list of buckets.
    ///
    /// # Errors
    /// If a page is damaged, or `visit` fails.
    pub fn read<E: From<BoltError>>(
        &self,
        wanted: &dyn Fn(&[u8]) -> bool,
        visit: Visit<'_, E>,
    ) -> Result<u64, E> {
        let mut visited = VisitedPages::new(self.meta.pages);
        for (name, value) in self.list(&mut visited)?.into_iter().filter(|(name, _)| wanted(name)) {
            let mut show = |key: &[u8], value: &[u8], _: u32| visit(&name, key, value);
            let mut traversal =
                Traversal { reader: self, visited: &mut visited, last_key: None, visit: &mut show };
            match value.split_first_chunk::<8>().map(|(root, _)| u64::from_le_bytes(*root)) {
                Some(0) => {
                    let inline = value.get(HEADER_BYTES..).unwrap_or_default();
                    traversal.page(&Page { number: self.meta.root, bytes: inline.to_vec() }, 0)?;
                }
                Some(root) => traversal.tree(root, 0)?,
                None => return Err(damaged(self.meta.root, "a bucket has no root").into()),
            }
        }
        Ok(visited.count)
    }

    /// The page `number` with its overflow pages.
    fn page(&self, number: u64, visited: &mut VisitedPages) -> Result<Page, BoltError> {
        visited.mark(number)?;
        let page_bytes = self.meta.page_bytes;
        let mut bytes = vec![0; page_bytes as usize];
        self.source.read_at(number * page_bytes, &mut bytes)?;
        let page = Page { number, bytes };
        if page.word(0, 8) != Some(number) {
            return Err(damaged(number, "its header has another number"));
        }
        let more = page.word(12, 4).unwrap_or(0);
        if more == 0 {
            return Ok(page);
        }
        let span = (more + 1) * page_bytes;
        if span > SPAN_BYTES_MAX || number + more >= self.meta.pages {
            return Err(damaged(number, "it is too long"));
        }
        (number + 1..=number + more).try_for_each(|number| visited.mark(number))?;
        let mut bytes = page.bytes;
        bytes.resize(span as usize, 0);
        self.source.read_at((number + 1) * page_bytes, &mut bytes[page_bytes as usize..])?;
        Ok(Page { number, bytes })
    }
}

/// Returns the newer of the two meta pages. They are located in the same way as in bbolt.
///
/// The position of the second meta page depends on the page size, which is stored in the first meta page. Searching for
/// the second meta page is risky, because a stored value can look like a meta page. So other positions are tried only
/// if the first meta page is invalid. The lowest valid position is then used, because the real meta page precedes all
/// values.
fn find_meta(source: &impl Source) -> Option<Meta> {
    let second = |page_bytes| {
        read_meta(source, page_bytes).filter(|meta: &Meta| meta.page_bytes == page_bytes)
    };
    let Some(first) = read_meta(source, 0) else {
        return (9..=16).find_map(|power| second(1 << power));
    };
    let newer = second(first.page_bytes).filter(|second| second.transaction > first.transaction);
    Some(newer.unwrap_or(first))
}

fn read_meta(source: &impl Source, at: u64) -> Option<Meta> {
    let mut bytes = vec![0; HEADER_BYTES + META_BYTES + 8];
    source.read_at(at, &mut bytes).ok()?;
    let page = Page { number: 0, bytes };
    let word = |at: usize, len: usize| page.word(HEADER_BYTES + at, len);
    let is_sound = page.word(8, 2)? == u64::from(META)
        && word(0, 4)? == u64::from(MAGIC)
        && word(4, 4)? == u64::from(VERSION)
        && word(META_BYTES, 8)? == checksum(&page.bytes[HEADER_BYTES..][..META_BYTES]);
    let meta = Meta {
        page_bytes: word(8, 4)?,
        root: word(16, 8)?,
        pages: word(40, 8)?,
        transaction: word(48, 8)?,
    };
    let has_size = PAGE_BYTES.contains(&meta.page_bytes) && meta.page_bytes.is_power_of_two();
    // Limit the number of pages, so that later calculations cannot overflow.
    (is_sound && has_size && meta.pages < 1 << 40).then_some(meta)
}

fn damaged(page: u64, what: &'static str) -> BoltError {
    BoltError::Damaged { page, what }
}

/// The pages that have been visited.
struct VisitedPages {
    words: Vec<u64>,
    pages: u64,
    count: u64,
}

impl VisitedPages {
    /// Allocates a bit for each page. The allocation is bounded by the file size, because the file was checked to be
    /// large enough for all pages.
    fn new(pages: u64) -> VisitedPages {
        VisitedPages { words: vec![0; pages.div_ceil(64) as usize], pages, count: 0 }
    }

    fn mark(&mut self, page: u64) -> Result<(), BoltError> {
        if page >= self.pages {
            return Err(damaged(page, "it is after the end of the file"));
        }
        let word = &mut self.words[(page / 64) as usize];
        let bit = 1 << (page % 64);
        if *word & bit != 0 {
            return Err(damaged(page, "there are two references to it"));
        }
        *word |= bit;
        self.count += 1;
        Ok(())
    }
}

/// A page with its header and its overflow pages.
struct Page {
    number: u64,
    bytes: Vec<u8>,
}

impl Page {
    fn word(&self, at: usize, len: usize) -> Option<u64> {
        let mut word = [0; 8];
        word[..len].copy_from_slice(self.bytes.get(at..)?.get(..len)?);
        Some(u64::from_le_bytes(word))
    }

    /// A 4-byte field of an element. The number of elements is in the header.
    fn element(&self, element: usize, at: usize) -> Option<usize> {
        let word = self.word(HEADER_BYTES + element * ELEMENT_BYTES + at, 4)?;
        usize::try_from(word).ok()
    }

    /// The `len` bytes at offset `from` from the start of an element.
    fn data(&self, element: usize, from: usize, len: usize) -> Option<&[u8]> {
        let at = HEADER_BYTES + element * ELEMENT_BYTES;
        self.bytes.get(at.checked_add(from)?..)?.get(..len)
    }
}

/// Called with the key, the value and the flags of a pair.
type VisitPair<'v, E> = &'v mut dyn FnMut(&[u8], &[u8], u32) -> Result<(), E>;

/// Traverses a bucket, or the list of buckets.
struct Traversal<'w, S, E> {
    reader: &'w Reader<S>,
    visited: &'w mut VisitedPages,
    last_key: Option<Vec<u8>>,
    visit: VisitPair<'w, E>,
}

impl<S: Source, E: From<BoltError>> Traversal<'_, S, E> {
    fn tree(&mut self, root: u64, depth: u32) -> Result<(), E> {
        if depth > DEPTH_MAX {
            return Err(damaged(root, "the tree is too deep").into());
        }
        let page = self.reader.page(root, self.visited)?;
        self.page(&page, depth)
    }

    fn page(&mut self, page: &Page, depth: u32) -> Result<(), E> {
        let out_of_bounds = || damaged(page.number, "an element is out of bounds");
        let flags = page.word(8, 2).ok_or_else(out_of_bounds)?;
        let count = page.word(10, 2).ok_or_else(out_of_bounds)? as usize;
        if flags == u64::from(LEAF) {
            return (0..count).try_for_each(|number| self.pair(page, number));
        }
        if flags != u64::from(BRANCH) || count == 0 {
            return Err(damaged(page.number, "it is neither a leaf nor a branch").into());
        }
        for number in 0..count {
            let from = page.element(number, 0);
            let len = page.element(number, 4);
            let key = from.zip(len).and_then(|(from, len)| page.data(number, from, len));
            let key = key.ok_or_else(out_of_bounds)?;
            if self.last_key.as_deref().is_some_and(|last| last >= key) {
                return Err(damaged(page.number, "its keys are not in order").into());
            }
            let at = HEADER_BYTES + number * ELEMENT_BYTES + 8;
            let child = page.word(at, 8).ok_or_else(out_of_bounds)?;
            self.tree(child, depth + 1)?;
        }
        Ok(())
    }

    fn pair(&mut self, page: &Page, number: usize) -> Result<(), E> {
        let element = |at| page.element(number, at);
        let pair = || {
            let flags = element(0)?;
            let from = element(4)?;
            let key_len = element(8)?;
            let value_len = element(12)?;
            let both = page.data(number, from, key_len.checked_add(value_len)?)?;
            Some((flags, both.split_at(key_len)))
        };
        let (flags, (key, value)) =
            pair().ok_or_else(|| damaged(page.number, "an element is out of bounds"))?;
        if key.is_empty() || self.last_key.as_deref().is_some_and(|last| last >= key) {
            return Err(damaged(page.number, "its keys are not in order").into());
        }
        let last = self.last_key.get_or_insert_default();
        last.clear();
        last.extend_from_slice(key);
        (self.visit)(key, value, flags as u32)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::write::whole;

    fn read_all(file: &[u8]) -> Result<Vec<Pair>, BoltError> {
        let mut pairs = Vec::new();
        let reader = Reader::new(file)?;
        reader.read(&|_| true, &mut |bucket, key, value| {
            pairs.push(([bucket, key].concat(), value.to_vec()));
            Ok::<_, BoltError>(())
        })?;
        Ok(pairs)
    }

    /// Flips one bit in each byte of a file in turn. The damaged file must either be refused, or still yield its pairs
    /// in order.
    #[test]
    #[ignore = "slow"]
    fn damaged_files_do_not_panic_or_loop() {
        let pairs: Vec<_> =
            (0..100_u32).map(|n| (n.to_be_bytes().to_vec(), vec![9; n as usize % 60])).collect();
        let small = [("meta", vec![(b"a".to_vec(), b"b".to_vec())])];
        let file = whole(&small, &[("key", &pairs)]);
        let sound = read_all(&file).expect("it is sound");
        let mut refused = 0;
        let mut harmless = 0;
        for at in 0..file.len() {
            let mut damaged = file.clone();
            damaged[at] ^= 1 << (at % 8);
            match read_all(&damaged) {
                Ok(pairs) => harmless += usize::from(pairs == sound),
                Err(_) => refused += 1,
            }
        }
        assert!(refused > 500 && harmless > 500, "{refused} refused, {harmless} harmless");
    }

    /// Security: a value that looks like a meta page must not be accepted as one. Otherwise a user with write access to
    /// a single key could replace all other keys and all users in every backup.
    #[test]
    fn value_that_looks_like_a_meta_page_is_ignored() {
        let meta = |page_bytes: u32| {
            let mut meta = [0_u64.to_le_bytes(), u64::from(META).to_le_bytes()].concat();
            for word in [MAGIC, VERSION, page_bytes, 0] {
                meta.extend_from_slice(&word.to_le_bytes());
            }
            for word in [2, 0, u64::MAX, 3, u64::MAX - 1] {
                meta.extend_from_slice(&word.to_le_bytes());
            }
            let sum = checksum(&meta[HEADER_BYTES..]);
            meta.extend_from_slice(&sum.to_le_bytes());
            meta
        };
        for page_bytes in (9..=16).map(|power| 1_u32 << power) {
            // Fill the value with copies of the fake meta page, so that one copy is on a page boundary wherever the
            // value is stored.
            let begin = HEADER_BYTES + ELEMENT_BYTES + 1;
            let mut value = vec![0; 200_000];
            for at in (512 - begin..value.len() - 100).step_by(512) {
                value[at..][..80].copy_from_slice(&meta(page_bytes));
            }
            let pairs = [(vec![1], value), (vec![2], b"other".to_vec())];
            let mut file = whole(&[], &[("key", &pairs)]);
            let at = page_bytes as usize;
            let is_hit = file[at..].starts_with(&meta(page_bytes)) || at <= 8192;
            assert!(is_hit, "the value lies where a second page of {at} bytes would");
            let sound = read_all(&file).expect("it is sound");
            assert_eq!(sound.len(), 2, "pages of {page_bytes} bytes");
            assert_eq!(sound[1].1, b"other");
            // If the first meta page is damaged, the second one is used.
            file[20] ^= 1;
            assert!(read_all(&file).expect("the second page is sound") == sound);
        }
    }

    #[test]
    fn truncated_file_is_refused() {
        let file = whole(&[], &[("key", &[(vec![1], vec![2])])]);
        let end = file.len() - 1;
        assert!(matches!(read_all(&file[..end]), Err(BoltError::Short { .. })));
        assert!(matches!(read_all(b"text"), Err(BoltError::NoMeta)));
    }
}
