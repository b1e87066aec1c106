//! Writes databases sequentially.
//!
//! ```text
//! page 0, 1   the same meta page twice
//! page 2 …    for each bucket its leaves in key order, then the branches above them, up to its root
//! last page   the root: the name and the root page of each bucket
//! ```
//! The meta pages come first, but refer to the last page, so the layout must be known before anything is written.
//! Writing therefore takes two passes. In the first pass, a [`Tree`] receives all keys and value lengths, and lays out
//! its pages. In the second pass, the caller supplies the same pairs again, and they are written. A `Tree` needs about
//! forty bytes of memory per page, regardless of the length of the values.
//!
//! **Invariant:** every branch has at least two children. etcd would fail on a branch with a single child, possibly
//! weeks after it has loaded the file. Keys are in order, both within a page and across pages.

use crate::{
    BRANCH, ELEMENT_BYTES, HEADER_BYTES, IS_BUCKET, LEAF, MAGIC, META, Pair, VERSION, checksum,
};

/// etcd's page size on most machines.
pub const PAGE_BYTES: usize = 4096;
/// Pages are filled only up to this size, so that later insertions do not have to split every page.
const FILLED_BYTES: usize = PAGE_BYTES * 9 / 10;
/// The maximum number of pairs in a page. The page header stores this count in 16 bits.
const ELEMENTS_MAX: usize = 60_000;

/// A reference to a page, with its first key.
#[derive(Debug, Clone)]
struct Child {
    first_key: Box<[u8]>,
    page: u64,
}

/// The layout of a leaf.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Leaf {
    /// The number of pairs.
    pub pairs: usize,
    page: u64,
    /// The number of pages; more than one if it has a long pair.
    pages: u64,
}

/// The layout of a bucket.
#[derive(Debug, Default)]
pub struct Tree {
    leaves: Vec<Leaf>,
    children: Vec<Child>,
    /// The bytes used so far in the last leaf.
    open_bytes: usize,
}

impl Tree {
    /// Adds a pair with this key, and a value of `value_bytes`.
    pub fn add(&mut self, key: &[u8], value_bytes: usize) {
        let bytes = ELEMENT_BYTES + key.len() + value_bytes;
        let is_full =
            |leaf: &Leaf| self.open_bytes + bytes > FILLED_BYTES || leaf.pairs == ELEMENTS_MAX;
        if self.leaves.last().is_none_or(is_full) {
            self.leaves.push(Leaf { pairs: 0, page: 0, pages: 0 });
            self.children.push(Child { first_key: key.into(), page: 0 });
            self.open_bytes = HEADER_BYTES;
        }
        self.open_bytes += bytes;
        let open = self.leaves.last_mut().expect("one was just pushed");
        open.pairs += 1;
        open.pages = self.open_bytes.div_ceil(PAGE_BYTES) as u64;
    }

    /// Assigns pages, starting with `page`.
    fn place(mut self, mut page: u64) -> PlacedTree {
        for (leaf, child) in self.leaves.iter_mut().zip(&mut self.children) {
            leaf.page = page;
            child.page = page;
            page += leaf.pages;
        }
        let mut branches = Vec::new();
        let mut level = self.children;
        while level.len() > 1 {
            let longest = level.iter().map(|child| child.first_key.len()).max().unwrap_or(0);
            // Children are distributed evenly, so that each branch has at least two. For this to work, a branch must
            // have room for at least three children. With room for only two, an odd number of children would leave a
            // branch with a single child. A branch with long keys therefore spans several pages.
            let fit = ((FILLED_BYTES - HEADER_BYTES) / (ELEMENT_BYTES + longest)).max(3);
            let count = level.len().div_ceil(fit);
            let mut above = Vec::with_capacity(count);
            for number in 0..count {
                let from = number * level.len() / count;
                let to = (number + 1) * level.len() / count;
                above.push(Child { first_key: level[from].first_key.clone(), page });
                let written = branch(page, &level[from..to]);
                page += (written.len() / PAGE_BYTES) as u64;
                branches.push(written);
            }
            level = above;
        }
        let root = level.first().map_or(0, |child| child.page);
        PlacedTree { leaves: self.leaves, branches, root, end: page }
    }
}

/// A bucket with assigned pages.
#[derive(Debug)]
struct PlacedTree {
    leaves: Vec<Leaf>,
    /// The encoded branches. A tree has only a few.
    branches: Vec<Vec<u8>>,
    /// The root page; 0 if the bucket is empty.
    root: u64,
    end: u64,
}

/// The layout of a file. It is written in this order: first `begin`, then the leaves and branches of each large bucket,
/// and finally `end`.
#[derive(Debug)]
pub struct File {
    large: Vec<PlacedTree>,
    /// The meta pages and the small buckets.
    begin: Vec<u8>,
    /// The root page, with the names of all buckets.
    end: Vec<u8>,
    pages: u64,
}

impl File {
    /// Lays out a file. The pairs of the `small` buckets are passed here. The pairs of the `large` buckets are passed
    /// later, to `write_leaf`. The keys must be in order.
    pub fn new(small: &[(&str, Vec<Pair>)], large: Vec<(&str, Tree)>) -> File {
        let mut roots = Vec::new();
        let mut pages = Vec::new();
        let mut page = 2;
        for (name, pairs) in small {
            let mut tree = Tree::default();
            pairs.iter().for_each(|(key, value)| tree.add(key, value.len()));
            let placed = tree.place(page);
            let mut rest = &pairs[..];
            for leaf in &placed.leaves {
                let (now, later) = rest.split_at(leaf.pairs);
                pages.extend_from_slice(&write_leaf(*leaf, now, 0));
                rest = later;
            }
            placed.branches.iter().for_each(|branch| pages.extend_from_slice(branch));
            page = placed.end;
            roots.push((name.as_bytes().to_vec(), bucket(placed.root)));
        }
        let large = large.into_iter().map(|(name, tree)| {
            let placed = tree.place(page);
            page = placed.end;
            roots.push((name.as_bytes().to_vec(), bucket(placed.root)));
            placed
        });
        let large: Vec<PlacedTree> = large.collect();
        roots.sort();
        let bytes: usize = roots.iter().map(|(key, value)| key.len() + value.len()).sum();
        assert!(bytes + roots.len() * ELEMENT_BYTES < PAGE_BYTES, "the buckets' names fit a page");
        let root = Leaf { pairs: roots.len(), page, pages: 1 };
        let end = write_leaf(root, &roots, IS_BUCKET);
        let count = page + 1;
        let mut begin = [meta(0, root.page, count), meta(1, root.page, count)].concat();
        begin.append(&mut pages);
        File { large, begin, end, pages: count }
    }

    /// The size of the file.
    pub fn bytes(&self) -> u64 {
        self.pages * PAGE_BYTES as u64
    }

    /// The beginning of the file.
    pub fn take_begin(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.begin)
    }

    /// The leaves of the large bucket `number`, to be encoded with [`write_leaf`].
    pub fn leaves(&self, number: usize) -> &[Leaf] {
        &self.large[number].leaves
    }

    /// The encoded branches of the large bucket `number`, which follow its leaves.
    pub fn take_branches(&mut self, number: usize) -> Vec<u8> {
        std::mem::take(&mut self.large[number].branches).concat()
    }

    /// The end of the file, after all large buckets.
    pub fn take_end(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.end)
    }
}

/// Encodes a complete file at once; meant for small files.
pub fn whole(small: &[(&str, Vec<Pair>)], large: &[(&str, &[Pair])]) -> Vec<u8> {
    let tree = |pairs: &[Pair]| {
        let mut tree = Tree::default();
        pairs.iter().for_each(|(key, value)| tree.add(key, value.len()));
        tree
    };
    let mut file = File::new(small, large.iter().map(|(name, it)| (*name, tree(it))).collect());
    let mut out = file.take_begin();
    for (number, (_, pairs)) in large.iter().enumerate() {
        let mut rest = *pairs;
        for leaf in file.leaves(number) {
            let (now, later) = rest.split_at(leaf.pairs);
            out.extend_from_slice(&write_leaf(*leaf, now, 0));
            rest = later;
        }
        out.extend_from_slice(&file.take_branches(number));
    }
    out.extend_from_slice(&file.take_end());
    out
}

/// Encodes `leaf` with its pairs.
pub fn write_leaf(leaf: Leaf, pairs: &[Pair], flags: u32) -> Vec<u8> {
    assert_eq!(leaf.pairs, pairs.len(), "the pairs match the layout");
    let mut out = header(leaf.page, LEAF, pairs.len(), leaf.pages);
    let mut at = HEADER_BYTES + pairs.len() * ELEMENT_BYTES;
    for (key, value) in pairs {
        let position = at - out.len();
        for word in [flags, position as u32, key.len() as u32, value.len() as u32] {
            out.extend_from_slice(&word.to_le_bytes());
        }
        at += key.len() + value.len();
    }
    for (key, value) in pairs {
        out.extend_from_slice(key);
        out.extend_from_slice(value);
    }
    let bytes = leaf.pages as usize * PAGE_BYTES;
    assert!(out.len() <= bytes, "the pairs match the layout");
    out.resize(bytes, 0);
    out
}

fn branch(page: u64, children: &[Child]) -> Vec<u8> {
    let keys: usize = children.iter().map(|child| child.first_key.len()).sum();
    let mut at = HEADER_BYTES + children.len() * ELEMENT_BYTES;
    let pages = (at + keys).div_ceil(PAGE_BYTES);
    let mut out = header(page, BRANCH, children.len(), pages as u64);
    for child in children {
        out.extend_from_slice(&((at - out.len()) as u32).to_le_bytes());
        out.extend_from_slice(&(child.first_key.len() as u32).to_le_bytes());
        out.extend_from_slice(&child.page.to_le_bytes());
        at += child.first_key.len();
    }
    children.iter().for_each(|child| out.extend_from_slice(&child.first_key));
    out.resize(pages * PAGE_BYTES, 0);
    out
}

fn header(page: u64, flags: u16, count: usize, pages: u64) -> Vec<u8> {
    let mut out = Vec::with_capacity(PAGE_BYTES);
    out.extend_from_slice(&page.to_le_bytes());
    out.extend_from_slice(&flags.to_le_bytes());
    out.extend_from_slice(&(count as u16).to_le_bytes());
    out.extend_from_slice(&(pages as u32 - 1).to_le_bytes());
    out
}

/// Encodes the value that represents a bucket: the bucket's root page, and a counter that etcd does not use. For an
/// empty bucket, the value also contains the bucket's leaf inline.
fn bucket(root: u64) -> Vec<u8> {
    let mut out = [root.to_le_bytes(), [0; 8]].concat();
    if root == 0 {
        out.extend_from_slice(&header(0, LEAF, 0, 1));
    }
    out
}

fn meta(page: u64, root: u64, pages: u64) -> Vec<u8> {
    let mut out = header(page, META, 0, 1);
    for word in [MAGIC, VERSION, PAGE_BYTES as u32, 0] {
        out.extend_from_slice(&word.to_le_bytes());
    }
    // The meta page with the higher transaction number is used. Both have the same content.
    for word in [root, 0, u64::MAX, pages, 1 + page] {
        out.extend_from_slice(&word.to_le_bytes());
    }
    let sum = checksum(&out[HEADER_BYTES..]);
    out.extend_from_slice(&sum.to_le_bytes());
    out.resize(PAGE_BYTES, 0);
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::read::{BoltError, Reader};

    fn numbered(count: u32) -> Vec<Pair> {
        let pair = |number: u32| {
            let long = if number % 977 == 3 { 9000 } else { 0 };
            (number.to_be_bytes().to_vec(), vec![7; number as usize % 90 + long])
        };
        (0..count).map(pair).collect()
    }

    #[test]
    fn written_file_is_read_back() {
        for count in [0, 1, 2, 40, 500, 40_000] {
            let pairs = numbered(count);
            let small = [("alarm", vec![]), ("meta", vec![(b"a".to_vec(), b"b".to_vec())])];
            let other = numbered(count / 3);
            let written = whole(&small, &[("quorate", &other), ("key", &pairs)]);
            let reader = Reader::new(&written[..]).expect("the metas are sound");
            assert_eq!(reader.bytes(), written.len() as u64);
            let mut names = Vec::new();
            let mut read = Vec::new();
            let mut read_other = Vec::new();
            let pages = reader.read(&|_| true, &mut |bucket, key, value| {
                names.push(bucket.to_vec());
                match bucket {
                    b"key" => read.push((key.to_vec(), value.to_vec())),
                    b"quorate" => read_other.push((key.to_vec(), value.to_vec())),
                    _ => {}
                }
                Ok::<_, BoltError>(())
            });
            assert!(read == pairs && read_other == other, "{count} pairs");
            assert_eq!(pages.expect("it is sound"), reader.bytes() / PAGE_BYTES as u64);
            names.dedup();
            let all: [&[u8]; 3] = [b"key", b"meta", b"quorate"];
            let is_there = |name: &&[u8]| match *name {
                b"key" => count > 0,
                b"quorate" => count > 2,
                _ => true,
            };
            assert_eq!(names, all.into_iter().filter(is_there).collect::<Vec<_>>());
        }
    }

    /// Checks that the subtree at page `id` has the structure that bbolt expects. Returns its first key and its height.
    fn check(file: &[u8], id: u64, seen: &mut Vec<u64>) -> (Vec<u8>, usize) {
        let page = &file[id as usize * PAGE_BYTES..];
        let number = |at: usize| u32::from_le_bytes(page[at..at + 4].try_into().unwrap());
        let flags = u16::from_le_bytes([page[8], page[9]]);
        let count = usize::from(u16::from_le_bytes([page[10], page[11]]));
        assert_eq!(page[..8], id.to_le_bytes());
        seen.extend(id..=id + u64::from(number(12)));
        let bytes = (number(12) as usize + 1) * PAGE_BYTES;
        let mut keys: Vec<Vec<u8>> = Vec::new();
        let mut heights = Vec::new();
        for at in (0..count).map(|element| HEADER_BYTES + element * ELEMENT_BYTES) {
            let (position, key_bytes) = if flags == LEAF { (at + 4, at + 8) } else { (at, at + 4) };
            let start = at + number(position) as usize;
            let end = start + number(key_bytes) as usize;
            assert!(end <= bytes, "elements are within their page");
            keys.push(page[start..end].to_vec());
            if flags == BRANCH {
                let child = u64::from_le_bytes(page[at + 8..at + 16].try_into().unwrap());
                let (first_key, height) = check(file, child, seen);
                assert_eq!(*keys.last().unwrap(), first_key);
                heights.push(height);
            }
        }
        assert!(keys.is_sorted_by(|a, b| a < b), "keys are in order");
        if flags == LEAF {
            assert!(count >= 1, "a leaf has a pair");
            return (keys.swap_remove(0), 0);
        }
        assert_eq!(flags, BRANCH);
        assert!(count >= 2, "page {id} has {count} children, for which bbolt panics");
        assert!(heights.iter().all(|&height| height == heights[0]), "all leaves are equally deep");
        (keys.swap_remove(0), heights[0] + 1)
    }

    /// Regression: with an odd number of leaves and long keys, a branch had a single child. etcd panicked when it later
    /// deleted a key there.
    #[test]
    fn pages_have_the_structure_that_bbolt_expects() {
        let long = [1150, 1200, 1800, 2002, 4000, 32_768];
        for key_bytes in [4, 100, 500, 880, 1000].into_iter().chain(long) {
            for count in (1..40).chain([97, 301]) {
                let key = |number: u32| {
                    let mut key = number.to_be_bytes().to_vec();
                    // Every third key is short, so that pages differ.
                    key.resize(if number % 3 == 1 { 4 } else { key_bytes }, b'k');
                    key
                };
                let pairs: Vec<Pair> = (0..count).map(|number| (key(number), vec![7])).collect();
                let mut tree = Tree::default();
                pairs.iter().for_each(|(key, value)| tree.add(key, value.len()));
                let root = tree.place(2).root;
                let file = whole(&[("roles", pairs)], &[]);
                let mut seen = Vec::new();
                check(&file, root, &mut seen);
                seen.sort_unstable();
                let pages = (file.len() / PAGE_BYTES) as u64;
                let all: Vec<u64> = (2..pages - 1).collect();
                assert_eq!(seen, all, "{count} keys of {key_bytes} bytes: each page is used once");
            }
        }
    }
}
