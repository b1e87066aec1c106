//! A slab: a collection that identifies each value by a small number.
//!
//! A new value gets the lowest free number. This choice depends only on which numbers are taken, so all members choose
//! the same number, even after a restart. The slab grows by pages, and an empty page takes no memory.

use std::collections::BTreeSet;

const PAGE_LEN: u32 = u64::BITS;

#[derive(Debug)]
struct Page<T> {
    /// A bit for each number that is taken.
    taken: u64,
    /// A value for each number of the page; empty if no number of the page is taken.
    values: Box<[T]>,
}

/// Values by their numbers.
#[derive(Debug)]
pub(super) struct Slab<T> {
    pages: Vec<Page<T>>,
    /// Pages with free numbers.
    open: BTreeSet<u32>,
    len: usize,
}

impl<T> Default for Slab<T> {
    fn default() -> Self {
        Slab { pages: Vec::new(), open: BTreeSet::new(), len: 0 }
    }
}

impl<T: Default> Slab<T> {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// The lowest free number.
    pub(super) fn free(&self) -> u32 {
        let next = || u32::try_from(self.pages.len()).expect("memory is too small for 2^32 pages");
        let page = self.open.first().copied().unwrap_or_else(next);
        let taken = self.pages.get(page as usize).map_or(0, |page| page.taken);
        page * PAGE_LEN + taken.trailing_ones()
    }

    /// Stores a value under `number`, which must be free.
    pub(super) fn insert(&mut self, number: u32, value: T) {
        let at = number / PAGE_LEN;
        let place = number % PAGE_LEN;
        while self.pages.len() <= at as usize {
            self.open.insert(u32::try_from(self.pages.len()).expect("numbers have 32 bits"));
            self.pages.push(Page { taken: 0, values: Box::default() });
        }
        let page = &mut self.pages[at as usize];
        debug_assert!(page.taken & (1 << place) == 0, "{number} is taken");
        if page.taken == 0 {
            page.values = std::iter::repeat_with(T::default).take(PAGE_LEN as usize).collect();
        }
        page.values[place as usize] = value;
        page.taken |= 1 << place;
        if page.taken == u64::MAX {
            self.open.remove(&at);
        }
        self.len += 1;
    }

    /// Frees a number.
    pub(super) fn remove(&mut self, number: u32) -> Option<T> {
        let value = std::mem::take(self.get_mut(number)?);
        let at = number / PAGE_LEN;
        let place = number % PAGE_LEN;
        let page = &mut self.pages[at as usize];
        page.taken &= !(1 << place);
        if page.taken == 0 {
            page.values = Box::default();
        }
        self.open.insert(at);
        self.len -= 1;
        Some(value)
    }

    pub(super) fn get(&self, number: u32) -> Option<&T> {
        let page = self.pages.get((number / PAGE_LEN) as usize)?;
        let place = number % PAGE_LEN;
        (page.taken & (1 << place) != 0).then(|| &page.values[place as usize])
    }

    pub(super) fn get_mut(&mut self, number: u32) -> Option<&mut T> {
        let page = self.pages.get_mut((number / PAGE_LEN) as usize)?;
        let place = number % PAGE_LEN;
        (page.taken & (1 << place) != 0).then(|| &mut page.values[place as usize])
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn a_new_value_gets_the_lowest_free_number() {
        let seed = fastrand::u64(..);
        eprintln!("seed {seed}");
        let mut random = fastrand::Rng::with_seed(seed);
        let mut slab = Slab::default();
        let mut map = BTreeMap::new();
        for round in 1..4000 {
            if random.u32(..4000) > round {
                let number = slab.free();
                let expected = (0..).find(|number| !map.contains_key(number)).unwrap();
                assert_eq!(number, expected);
                slab.insert(number, round);
                map.insert(number, round);
            } else {
                let number = random.u32(..500);
                assert_eq!(slab.remove(number), map.remove(&number));
            }
            let number = random.u32(..500);
            assert_eq!(slab.get(number), map.get(&number));
            assert_eq!(slab.len(), map.len());
        }
        for number in map.into_keys() {
            slab.remove(number);
        }
        assert!(slab.pages.iter().all(|page| page.values.is_empty()));
    }
}
