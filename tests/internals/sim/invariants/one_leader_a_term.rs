//! All committed entries of a term come from one leader.
//!
//! Source: Raft, figure 3, Election Safety: at most one leader can be elected in a given term. The check covers only
//! committed entries, because openraft allows a second node to win the same term as long as the first node has
//! committed nothing in that term. This is possible because openraft identifies a leader by a term and a node.

use std::collections::BTreeMap;

use super::{Commit, Violation};

/// Checks that the committed entries of a term have one leader.
#[derive(Default)]
pub(crate) struct OneLeaderATerm {
    leaders: BTreeMap<u64, u64>,
}

impl OneLeaderATerm {
    pub(super) fn check(&mut self, commit: &Commit<'_>) -> Option<Violation> {
        let &Commit { index, term, leader, .. } = commit;
        let first = *self.leaders.entry(term).or_insert(leader);
        (first != leader).then(|| {
            let text =
                format!("term {term} has entry {index} from {leader:x} and others from {first:x}");
            ("one leader per term (Raft, figure 3, Election Safety)", text)
        })
    }
}
