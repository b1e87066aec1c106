//! [`Term`]: terms that are unique even among copies of a cluster.
//!
//! Raft tells entries apart by their leader, term and index. A cluster that runs on copies of the disks counts the same
//! terms, so it would write other entries under the same ids. Therefore each campaign *draws* its term: the term still
//! counts the elections, but has random low bits. A copy needs an election before it writes, so its ids differ from
//! then on. Clients see only the count.
//!
//! ```text
//!   plain   the count
//!   drawn   1 << 61 | the count << 28 | 28 random bits
//! ```
//! Terms are drawn from feature level 8 on, because release 0.8.0 would show the whole number to its clients.
//!
//! **Invariant:** a drawn term is greater than every plain one, so all later terms are drawn, too.

use std::fmt;
use std::sync::Arc;

use openraft::vote::RaftTerm;
use quorate_state::level::{Level, V0_9};

const DRAWN: u64 = 1 << 61;
const RANDOM_BITS: u32 = 28;

/// Returns the feature level that is in effect.
type LevelSource = Arc<dyn Fn() -> Level + Send + Sync>;

tokio::task_local! {
    /// Provides the feature level within openraft's tasks, because [`RaftTerm::next`] has no parameter for it.
    static LEVEL: Option<LevelSource>;
}

/// A term, as it is stored and sent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Term(pub u64);

impl Term {
    /// The term that clients see. It grows by one with each campaign.
    pub fn count(self) -> u64 {
        if self.is_drawn() { (self.0 - DRAWN) >> RANDOM_BITS } else { self.0 }
    }

    fn is_drawn(self) -> bool {
        self.0 >= DRAWN
    }

    /// Whether the term after this one is drawn, in a cluster at `level`.
    pub(crate) fn has_drawn_successor(self, level: Level) -> bool {
        self.is_drawn() || level >= V0_9
    }

    /// The term of the next campaign, in a cluster at `level`.
    pub(crate) fn successor(self, level: Level) -> Term {
        let count = self.count() + 1;
        if !self.has_drawn_successor(level) {
            return Term(count);
        }
        let random = fastrand::u64(..1 << RANDOM_BITS);
        Term(DRAWN.saturating_add((count << RANDOM_BITS) | random))
    }
}

/// openraft's test suite counts terms itself.
#[cfg(test)]
impl From<u64> for Term {
    fn from(count: u64) -> Term {
        Term(count)
    }
}

impl RaftTerm for Term {
    fn next(&self) -> Term {
        let level = LEVEL.try_with(|source| source.as_ref().map(|level| level()));
        self.successor(level.ok().flatten().unwrap_or_default())
    }

    fn as_u64(&self) -> Option<u64> {
        Some(self.count())
    }
}

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Runs `start`, which starts openraft, so that each campaign draws its term according to `level`.
pub(crate) async fn with_level<T>(
    level: impl Fn() -> Level + Send + Sync + 'static,
    start: impl Future<Output = T>,
) -> T {
    LEVEL.scope(Some(Arc::new(level)), start).await
}

/// Passes the source of the feature level on to a new `task` of openraft.
pub(crate) fn inherit_level<F: Future>(task: F) -> impl Future<Output = F::Output> {
    LEVEL.scope(LEVEL.try_with(Clone::clone).ok().flatten(), task)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: Level = Level(V0_9.0 - 1);

    #[test]
    fn count_grows_by_one_when_terms_begin_to_be_drawn() {
        let mut term = Term(6);
        for (level, count) in [PLAIN, V0_9, V0_9, PLAIN].into_iter().zip(7..) {
            let next = term.successor(level);
            assert!(next > term);
            assert_eq!((next.count(), next.is_drawn()), (count, count > 7));
            term = next;
        }
    }

    #[test]
    fn copies_draw_different_terms() {
        fastrand::seed(1);
        assert_ne!(Term(6).successor(V0_9), Term(6).successor(V0_9));
    }
}
