//! What a member takes from the operating system, and how much that may grow.

use std::{fmt, fs};

use support::server::Server;

const MEMORY_GROWTH_PERCENT_MAX: u64 = 5;

/// Less than this is not growth: the memory rises and falls by as much between two reopens of the storage.
const MEMORY_NOISE_BYTES: u64 = 4 << 20;

/// Threads for blocking work start and exit on demand.
const THREADS_ADDED_MAX: u64 = 2;

/// Connections, log segments and value files come and go.
const DESCRIPTORS_ADDED_MAX: u64 = 8;

#[derive(Clone, Copy)]
pub(super) struct Usage {
    /// Anonymous resident memory, which leaves out the program and other mapped files.
    memory_bytes: u64,
    threads: u64,
    descriptors: u64,
}

impl Usage {
    /// Panics if the member has exited.
    pub(super) fn of(member: &Server) -> Usage {
        let count = |directory: &str| {
            let entries = fs::read_dir(format!("/proc/{}/{directory}", member.process_id()));
            entries.map_or(0, |entries| entries.count() as u64)
        };
        let Some(memory_bytes) = member.memory_bytes("RssAnon") else {
            panic!("a member has exited; its recent log:\n{}", member.recent_log());
        };
        Usage { memory_bytes, threads: count("task"), descriptors: count("fd") }
    }

    /// The median of each figure, which a single compaction or checkpoint does not move.
    pub(super) fn median(samples: impl Iterator<Item = Usage> + Clone) -> Usage {
        let median = |figure: fn(Usage) -> u64| {
            let mut values: Vec<u64> = samples.clone().map(figure).collect();
            values.sort_unstable();
            values[values.len() / 2]
        };
        Usage {
            memory_bytes: median(|usage| usage.memory_bytes),
            threads: median(|usage| usage.threads),
            descriptors: median(|usage| usage.descriptors),
        }
    }

    pub(super) fn has_grown_from(self, earlier: Usage) -> bool {
        let growth_max = earlier.memory_bytes * MEMORY_GROWTH_PERCENT_MAX / 100;
        self.memory_bytes > earlier.memory_bytes + growth_max.max(MEMORY_NOISE_BYTES)
            || self.threads > earlier.threads + THREADS_ADDED_MAX
            || self.descriptors > earlier.descriptors + DESCRIPTORS_ADDED_MAX
    }
}

impl fmt::Display for Usage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mib = self.memory_bytes as f64 / f64::from(1 << 20);
        write!(formatter, "{mib:.1} MiB, {} threads, {} fds", self.threads, self.descriptors)
    }
}
