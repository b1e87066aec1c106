//! A table that grows while threads share it. It replaces the crate `pagetable`, of which it has the part that sled uses.
//!
//! sled keeps one table for its leaves, and one for each of its 78 slabs. The original allocates 512 KiB of zeroes at the
//! first use of a table. That is free while the memory is new, but the allocator has to write the zeroes when it reuses
//! memory. So these tables took about 15 MiB in a member that had run for some minutes, however small its store.
//!
//! Unlike the original, this table is only for dense keys: its size follows the highest one. sled's keys are the ids of
//! leaves and the numbers of slots, and it assigns the lowest free ones.

use std::sync::{Arc, OnceLock};

/// The first chunk has 2 to this power of entries. Each further one is twice as long as the previous one.
const FIRST_CHUNK_BITS: u32 = 6;
const CHUNKS: usize = (u64::BITS - FIRST_CHUNK_BITS) as usize;

/// Maps integers to values that never move. Clones share their values.
pub struct PageTable<T> {
    chunks: Arc<[OnceLock<Box<[T]>>; CHUNKS]>,
}

impl<T: Default> PageTable<T> {
    /// The value of `key`, which starts as the default.
    pub fn get(&self, key: u64) -> &T {
        // With this offset, the highest bit selects the chunk, and the other bits select the entry.
        let position = key.checked_add(1 << FIRST_CHUNK_BITS).expect("keys are dense");
        let bits = position.ilog2();
        let len = 1_u64 << bits;
        let chunk = self.chunks[(bits - FIRST_CHUNK_BITS) as usize]
            .get_or_init(|| (0..len).map(|_| T::default()).collect());
        &chunk[(position - len) as usize]
    }
}

impl<T> Default for PageTable<T> {
    fn default() -> Self {
        PageTable { chunks: Arc::new([const { OnceLock::new() }; CHUNKS]) }
    }
}

impl<T> Clone for PageTable<T> {
    fn clone(&self) -> Self {
        PageTable { chunks: Arc::clone(&self.chunks) }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::thread;

    use super::*;

    #[test]
    fn threads_share_one_value_for_each_key() {
        let table = PageTable::<AtomicU64>::default();
        thread::scope(|scope| {
            for clone in [table.clone(), table.clone(), table.clone()] {
                scope.spawn(move || {
                    for key in 0..100_000 {
                        clone.get(key).fetch_add(key, Ordering::Relaxed);
                    }
                });
            }
        });
        assert!((0..100_000).all(|key| table.get(key).load(Ordering::Relaxed) == 3 * key));
        assert_eq!(table.get(1 << 20).load(Ordering::Relaxed), 0);
    }

    #[test]
    fn size_follows_the_highest_key() {
        let table = PageTable::<AtomicU64>::default();
        for key in 0..10_000 {
            table.get(key);
            let len: usize = table.chunks.iter().filter_map(OnceLock::get).map(|it| it.len()).sum();
            assert!(len as u64 <= 2 * key + 64, "{len} entries for the key {key}");
        }
    }
}
