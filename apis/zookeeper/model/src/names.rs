//! The names of a node's children, each with the index of the child's node.
//!
//! Names are stored in order in pages of about a kilobyte, which avoids an allocation per name. Pages are immutable: an
//! insertion or removal replaces a page. A listing therefore only has to copy the page pointers, which is about one
//! pointer per forty names. The copy is a consistent snapshot, and can be encoded after the tree is unlocked.
//!
//! ```text
//! page:  index u32 │ length u32 │ name │ index │ length │ name …
//! ```

use std::sync::Arc;

use crate::jute::{Jute, length};

/// A page is split if it has more bytes than this, unless it holds a single name. Including the reference counts of its
/// `Arc`, a full page takes 1024 bytes. The allocator would round a larger page up to 1280 bytes.
const PAGE_BYTES: usize = 1024 - 2 * size_of::<usize>();
const HEAD_BYTES: usize = 8;

/// One name in a page.
#[derive(Debug, Clone, Copy)]
struct Entry<'p> {
    /// The offset of the entry in its page.
    at: usize,
    index: u32,
    name: &'p [u8],
}

impl Entry<'_> {
    fn end(&self) -> usize {
        self.at + HEAD_BYTES + self.name.len()
    }
}

/// The entry at `at`; `None` at the end of the page.
fn entry(page: &[u8], at: usize) -> Option<Entry<'_>> {
    let (index, rest) = page.get(at..)?.split_first_chunk()?;
    let (len, rest) = rest.split_first_chunk()?;
    let name = rest.get(..u32::from_le_bytes(*len) as usize)?;
    Some(Entry { at, index: u32::from_le_bytes(*index), name })
}

fn entries(page: &[u8]) -> impl Iterator<Item = Entry<'_>> {
    std::iter::successors(entry(page, 0), |last| entry(page, last.end()))
}

fn first_name(page: &[u8]) -> &[u8] {
    entry(page, 0).map_or(&[], |first| first.name)
}

/// The names of a node's children.
#[derive(Debug, Default)]
pub(crate) struct Names {
    /// The pages, sorted by the names in them. No page is empty.
    pages: Vec<Arc<[u8]>>,
    len: u32,
}

impl Names {
    pub(crate) fn len(&self) -> u32 {
        self.len
    }

    /// The page that contains `name`, or into which `name` would be inserted.
    fn page_of(&self, name: &str) -> usize {
        if self.pages.last().is_some_and(|last| first_name(last) <= name.as_bytes()) {
            return self.pages.len() - 1;
        }
        let after = self.pages.partition_point(|page| first_name(page) <= name.as_bytes());
        after.saturating_sub(1)
    }

    pub(crate) fn get(&self, name: &str) -> Option<u32> {
        let page = self.pages.get(self.page_of(name))?;
        let found = entries(page).find(|entry| entry.name >= name.as_bytes())?;
        (found.name == name.as_bytes()).then_some(found.index)
    }

    /// Adds a name, which must not exist yet.
    pub(crate) fn insert(&mut self, name: &str, index: u32) {
        self.len += 1;
        let mut added = Vec::with_capacity(HEAD_BYTES + name.len());
        added.extend_from_slice(&index.to_le_bytes());
        added.extend_from_slice(
            &u32::try_from(name.len()).expect("a name is shorter than a request").to_le_bytes(),
        );
        added.extend_from_slice(name.as_bytes());
        let at = self.page_of(name);
        let Some(page) = self.pages.get(at) else { return self.pages.push(added.into()) };
        let next = entries(page).find(|entry| entry.name >= name.as_bytes());
        debug_assert!(next.is_none_or(|next| next.name != name.as_bytes()), "the name is there");
        let place = next.map_or(page.len(), |next| next.at);
        let is_last = at + 1 == self.pages.len() && place == page.len();
        if is_last && page.len() + added.len() > PAGE_BYTES {
            // When appending to a full last page, start a new page instead of splitting. Sequential nodes are created
            // in name order, so this keeps their pages full.
            return self.pages.push(added.into());
        }
        let joined = [&page[..place], &added, &page[place..]].concat();
        let half = joined.len() / 2;
        // Split before or after the middle entry. A very long name thus gets its own page, and is not copied whenever
        // one of its neighbours changes.
        let middle = entries(&joined).find(|entry| entry.end() >= half);
        let split = middle.map(|it| if it.end() < joined.len() { it.end() } else { it.at });
        match split.filter(|split| joined.len() > PAGE_BYTES && *split > 0) {
            Some(split) => {
                self.pages[at] = joined[..split].into();
                self.pages.insert(at + 1, joined[split..].into());
            }
            None => self.pages[at] = joined.into(),
        }
    }

    /// Removes a name.
    pub(crate) fn remove(&mut self, name: &str) -> Option<u32> {
        let at = self.page_of(name);
        let page = self.pages.get(at)?;
        let found = entries(page).find(|entry| entry.name == name.as_bytes())?;
        let index = found.index;
        let rest = [&page[..found.at], &page[found.end()..]].concat();
        self.len -= 1;
        let fits = |other: Option<&Arc<[u8]>>| {
            other.is_some_and(|other| rest.len() + other.len() <= PAGE_BYTES / 2)
        };
        if rest.is_empty() {
            self.pages.remove(at);
        } else if fits(self.pages.get(at + 1)) {
            let next = self.pages.remove(at + 1);
            self.pages[at] = [&rest[..], &next].concat().into();
        } else {
            self.pages[at] = rest.into();
        }
        Some(index)
    }

    /// All names in order, with their nodes.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, u32)> {
        let all = self.pages.iter().flat_map(|page| entries(page));
        all.map(|entry| (text(entry.name), entry.index))
    }

    /// A snapshot of the names.
    pub(crate) fn listing(&self) -> Children {
        Children { pages: self.pages.clone(), len: self.len }
    }
}

fn text(name: &[u8]) -> &str {
    std::str::from_utf8(name).expect("names were made from text")
}

/// An immutable snapshot of the names of a node's children, in order. It is cheap to create.
#[derive(Debug, Clone, Default)]
pub struct Children {
    pages: Vec<Arc<[u8]>>,
    len: u32,
}

impl Children {
    /// The number of names.
    pub fn len(&self) -> usize {
        self.len as usize
    }

    /// The approximate size of the names in bytes.
    pub fn bytes(&self) -> usize {
        self.pages.iter().map(|page| page.len()).sum()
    }

    /// Whether there are no names.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The first name that sorts after `name`, in logarithmic time.
    pub fn first_after(&self, name: &str) -> Option<&str> {
        let after = self.pages.partition_point(|page| first_name(page) <= name.as_bytes());
        let mut rest = self.pages[after.saturating_sub(1)..].iter().flat_map(|page| entries(page));
        rest.find(|entry| entry.name > name.as_bytes()).map(|entry| text(entry.name))
    }

    /// The names in order.
    pub fn iter(&self) -> impl Iterator<Item = &str> {
        self.pages.iter().flat_map(|page| entries(page)).map(|entry| text(entry.name))
    }
}

impl PartialEq for Children {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for Children {}

impl<'a> FromIterator<&'a str> for Children {
    fn from_iter<T: IntoIterator<Item = &'a str>>(names: T) -> Self {
        let mut page = Vec::new();
        let mut len = 0;
        for name in names {
            page.extend_from_slice(&[0; 4]);
            page.extend_from_slice(
                &u32::try_from(name.len()).expect("a name is shorter than a request").to_le_bytes(),
            );
            page.extend_from_slice(name.as_bytes());
            len += 1;
        }
        Children { pages: vec![page.into()], len }
    }
}

impl Jute<'_> for Children {
    fn read(from: &mut &[u8]) -> Option<Self> {
        Vec::<&str>::read(from).map(|names| names.into_iter().collect())
    }

    fn put(&self, out: &mut Vec<u8>) {
        out.reserve(4 + self.pages.iter().map(|page| page.len()).sum::<usize>());
        length(self.len()).put(out);
        for entry in self.pages.iter().flat_map(|page| entries(page)) {
            Some(entry.name).put(out);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn names_are_those_of_a_map() {
        let seed = fastrand::u64(..);
        eprintln!("seed {seed}");
        let mut random = fastrand::Rng::with_seed(seed);
        let mut names = Names::default();
        let mut map = BTreeMap::new();
        for round in 0..30_000 {
            let number = random.u32(..3000);
            // Some names are longer than a page.
            let name = format!(
                "{number}{}",
                "x".repeat(if number.is_multiple_of(500) { 1500 } else { 0 })
            );
            assert_eq!(names.get(&name), map.get(&name).copied());
            // Grow the set at first, and shrink it later.
            if random.u32(..30_000) < round {
                assert_eq!(names.remove(&name), map.remove(&name));
            } else if map.insert(name.clone(), round).is_none() {
                names.insert(&name, round);
            } else {
                map.insert(name.clone(), names.get(&name).unwrap());
            }
            assert_eq!(names.len() as usize, map.len());
            assert!(names.pages.iter().all(|page| !page.is_empty()));
        }
        assert!(names.iter().eq(map.iter().map(|(name, index)| (name.as_str(), *index))));
        assert!(names.listing().iter().eq(map.keys().map(String::as_str)));
    }

    #[test]
    fn a_listing_stays_as_it_was() {
        let mut names = Names::default();
        (0..1000).for_each(|number| names.insert(&format!("n{number:04}"), number));
        let listing = names.listing();
        (0..1000)
            .for_each(|number| assert_eq!(names.remove(&format!("n{number:04}")), Some(number)));
        assert!(names.pages.is_empty());
        assert_eq!((listing.len(), listing.iter().count()), (1000, 1000));
        let mut out = Vec::new();
        listing.put(&mut out);
        assert_eq!(Children::read(&mut &out[..]), Some(listing));
    }

    /// Regression: a 1 MB name was copied whenever one of its neighbours changed.
    #[test]
    fn a_long_name_gets_a_page_of_its_own() {
        let mut names = Names::default();
        let long = format!("m{}", "x".repeat(1 << 20));
        names.insert(&long, 0);
        for number in 1..100 {
            names.insert(&format!("{}{number}", if number % 2 == 0 { "a" } else { "z" }), number);
        }
        let large: Vec<usize> = names.pages.iter().map(|page| page.len()).collect();
        assert_eq!(large.iter().filter(|len| **len > PAGE_BYTES).count(), 1, "{large:?}");
        assert!(large.contains(&(HEAD_BYTES + long.len())), "{large:?}");
    }

    #[test]
    fn rising_names_fill_their_pages() {
        let mut names = Names::default();
        (0..10_000).for_each(|number| names.insert(&format!("queue-{number:010}"), number));
        let bytes: usize = names.pages.iter().map(|page| page.len()).sum();
        assert_eq!(bytes, 10_000 * (HEAD_BYTES + 16));
        assert!(names.pages.len() < bytes / 950, "{} pages", names.pages.len());
    }
}
