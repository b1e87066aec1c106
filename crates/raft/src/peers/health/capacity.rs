//! The memory and the disk space of the voters, from which a leader derives the limits of its entries.

/// What a member has room for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Capacity {
    /// The memory to which the data of all APIs may grow.
    pub data_bytes: u64,
    /// The memory for that data and for applying an entry.
    pub memory_bytes: u64,
    /// The disk space that writes and deletions may still take.
    pub disk_bytes: u64,
}

impl Default for Capacity {
    /// No limits, as for a member that has not reported any.
    fn default() -> Capacity {
        Capacity { data_bytes: u64::MAX, memory_bytes: u64::MAX, disk_bytes: u64::MAX }
    }
}

impl Capacity {
    /// What `voters` have room for together. Memory has to suffice on each of them. Disk space has to suffice only on
    /// a majority, because a member with a full disk pauses without harm.
    pub(crate) fn of_all(voters: &[Capacity]) -> Capacity {
        let ranked = |of: fn(&Capacity) -> u64, rank: usize| {
            let mut all: Vec<u64> = voters.iter().map(of).collect();
            all.sort_unstable();
            all.get(rank).copied().unwrap_or(u64::MAX)
        };
        Capacity {
            data_bytes: ranked(|voter| voter.data_bytes, 0),
            memory_bytes: ranked(|voter| voter.memory_bytes, 0),
            disk_bytes: ranked(|voter| voter.disk_bytes, voters.len().saturating_sub(1) / 2),
        }
    }

    /// The sizes in KiB.
    pub(super) fn encode(&self) -> String {
        format!("{},{},{}", self.data_bytes >> 10, self.memory_bytes >> 10, self.disk_bytes >> 10)
    }

    pub(super) fn decode(numbers: &mut impl Iterator<Item = u64>) -> Capacity {
        let mut next = || {
            numbers.next().filter(|kib| *kib < u32::MAX.into()).map_or(u64::MAX, |kib| kib << 10)
        };
        Capacity { data_bytes: next(), memory_bytes: next(), disk_bytes: next() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn smallest_memory_and_the_disks_of_a_majority_count() {
        let of = |bytes| Capacity { data_bytes: bytes, memory_bytes: bytes, disk_bytes: bytes };
        assert_eq!(Capacity::of_all(&[9, 1, 5].map(of)), Capacity { disk_bytes: 5, ..of(1) });
        assert_eq!(Capacity::of_all(&[9, 5].map(of)), of(5));
    }
}
