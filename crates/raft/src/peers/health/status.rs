//! The health status, and the problems that it consists of.

use std::fmt;

/// Why a member is not healthy, from the mildest problem to the worst. Members exchange the numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Problem {
    /// The log's flushes have taken much longer than those of another voter for some seconds.
    SlowDisk = 1,
    /// Too little disk space is left.
    DiskFull = 2,
    /// The member was added as a voter, but the cluster cannot rely on its vote yet.
    Joining = 3,
    /// A CORRUPT alarm names this member.
    Corrupt = 4,
    /// The member has found damage in its state on disk.
    Damaged = 5,
    /// The member has had no leader with a majority for three election timeouts.
    NoLeader = 6,
    /// Committed entries are not applied within the time limit.
    Stalled = 7,
    /// The log is not written within the time limit. Such a member has stalled, too.
    LogHangs = 8,
    /// Heartbeats pass, but requests or entries do not: between this follower and its leader, or between this leader
    /// and a majority.
    CutOff = 9,
    /// The member's digest differs from that of a majority of the voters, and it is taken out.
    Diverged = 10,
}

impl Problem {
    /// All problems, in ascending order.
    pub const ALL: [Problem; 10] = [
        Problem::SlowDisk,
        Problem::DiskFull,
        Problem::Joining,
        Problem::Corrupt,
        Problem::Damaged,
        Problem::NoLeader,
        Problem::Stalled,
        Problem::LogHangs,
        Problem::CutOff,
        Problem::Diverged,
    ];

    /// Whether the member's state may be unreadable or outdated, so that it should neither lead nor be copied.
    pub(crate) fn is_severe(self) -> bool {
        match self {
            Problem::SlowDisk | Problem::DiskFull | Problem::Joining | Problem::Corrupt => false,
            Problem::Damaged
            | Problem::NoLeader
            | Problem::Stalled
            | Problem::LogHangs
            | Problem::CutOff
            | Problem::Diverged => true,
        }
    }

    /// The value of the label `reason` in the metrics.
    pub fn label(self) -> &'static str {
        match self {
            Problem::SlowDisk => "slow_disk",
            Problem::DiskFull => "disk_full",
            Problem::Joining => "joining",
            Problem::Corrupt => "corrupt",
            Problem::Damaged => "damaged",
            Problem::NoLeader => "no_leader",
            Problem::Stalled => "stalled",
            Problem::LogHangs => "log_hangs",
            Problem::CutOff => "cut_off",
            Problem::Diverged => "diverged",
        }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Problem::SlowDisk => "the member's disk is much slower than that of another member",
            Problem::DiskFull => "the member's disk is full",
            Problem::Joining => "the member's vote does not count yet",
            Problem::Corrupt => "the member's data differs from that of the others",
            Problem::Damaged => "the member's data is damaged",
            Problem::NoLeader => "the member has no leader",
            Problem::Stalled => "the member does not apply committed entries",
            Problem::LogHangs => "the disk does not write the log",
            Problem::CutOff => "the member cannot reach the leader or a majority",
            Problem::Diverged => "the member's data differs from that of the majority",
        })
    }
}

/// The health status of this member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Health {
    /// One bit for each [`Problem`].
    problems: u16,
    /// Clients should use another member, because this member has diverged, has no leader, is cut off, or has stalled
    /// while another has not. The only member of a cluster always stays in service, because its state cannot be stale.
    pub is_out_of_service: bool,
    /// This member is damaged or has diverged, and the healthy voters are a majority without it.
    pub is_replaceable: bool,
}

impl Health {
    /// Whether the member has `problem`.
    pub fn has(self, problem: Problem) -> bool {
        self.problems & (1 << problem as u8) != 0
    }

    /// The worst problem; `None` if the member is healthy.
    pub fn problem(self) -> Option<Problem> {
        Problem::ALL.into_iter().rfind(|problem| self.has(*problem))
    }

    pub(crate) fn without(mut self, problem: Problem) -> Health {
        self.set(problem, false);
        self
    }

    pub(crate) fn set(&mut self, problem: Problem, is_present: bool) {
        let bit = 1 << problem as u8;
        self.problems = if is_present { self.problems | bit } else { self.problems & !bit };
    }
}
