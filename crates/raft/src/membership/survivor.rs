//! `member continue-alone`: what a running member without a majority knows about the others, and how it removes them.
//!
//! The checks and the log entries are those of `force_new_cluster.rs`.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

use quorate_proto::quorate::operate::Survivor;
use quorate_proto::quorate::operate::survivor::Other;

use super::Membership;
use super::force_new_cluster::{
    ActiveMember, Continuation, LEADERLESS_ELECTION_TIMEOUTS, PeerStatus, ask_others, remove_others,
};
use crate::options::StartError;

/// While this exists, the other members refuse to continue alone.
pub struct AloneIntent(Arc<Membership>);

impl Drop for AloneIntent {
    fn drop(&mut self) {
        self.0.is_continuing_alone.store(false, SeqCst);
    }
}

impl Membership {
    /// Announces that this member is about to continue alone. If two members do so before they check each other, at
    /// least one of them refuses.
    pub fn intend_to_continue_alone(self: &Arc<Self>) -> AloneIntent {
        self.is_continuing_alone.store(true, SeqCst);
        AloneIntent(Arc::clone(self))
    }

    /// Whether an [`AloneIntent`] exists.
    pub(crate) fn is_continuing_alone(&self) -> bool {
        self.is_continuing_alone.load(SeqCst)
    }

    /// Describes this member, and those that it would remove to continue alone.
    ///
    /// # Errors
    /// If a member has a leader, or another one has newer entries.
    pub async fn describe_survivor(&self) -> Result<Survivor, ActiveMember> {
        let me = self.engine.member_id;
        let log = &self.engine.replica.log;
        let members = log.membership().unwrap_or_default();
        let mut statuses = Vec::new();
        let limit = LEADERLESS_ELECTION_TIMEOUTS * self.engine.election_timeout();
        // A copy does not list the members of its original, but their leader keeps calling it.
        if self.engine.replica.comparison.has_diverged()
            && let Ok(original) =
                tokio::time::timeout(limit, self.engine.peers.copied_disk().next_call()).await
        {
            return Err(ActiveMember::with_leader(original.leader, &members));
        }
        if !log.is_sole_voter(me) {
            statuses = ask_others(&self.engine.peers, log, &members).await?;
            // This member may not have noticed yet that the others are gone.
            let mut has_leader = self.view.watch_has_leader();
            if tokio::time::timeout(limit, has_leader.wait_for(|it| !*it)).await.is_err() {
                return Err(ActiveMember::with_leader(me, &members));
            }
        }
        let state = self.engine.replica.state.read_async().await;
        let node = |id| members.get_node(&id).cloned().unwrap_or_default();
        let name =
            |id| state.members().get(&id).map_or_else(|| node(id).name, |it| it.name.clone());
        let others = statuses.into_iter().map(|(id, status)| Other {
            id,
            name: name(id),
            peer_urls: node(id).peer_urls,
            error: match status {
                PeerStatus::Unreachable(error) => error,
                _ => String::new(),
            },
        });
        Ok(Survivor {
            id: me,
            name: name(me),
            last_index: log.last_index().unwrap_or(0),
            committed_index: self.committed_index(),
            others: others.collect(),
            has_diverged: self.engine.replica.comparison.has_diverged(),
        })
    }

    /// The index of the last entry that this member knows to be committed.
    pub fn committed_index(&self) -> u64 {
        self.engine.replica.log.committed().map_or(0, |committed| committed.index)
    }

    /// Makes this member the only one from its next start on. The node must have stopped. The member gets the
    /// `peer_urls`, if any.
    ///
    /// # Errors
    /// If the files cannot be written.
    pub async fn continue_alone(&self, peer_urls: Option<&[String]>) -> Result<(), StartError> {
        debug_assert!(self.engine.is_stopping(), "only one writer appends to the log");
        let replica = &self.engine.replica;
        let members = replica.log.membership().unwrap_or_default();
        let continuation = Continuation::skipping(&*replica.state.read_async().await);
        // The operator has chosen this member's data.
        replica.state_dir.set_diverged(false).map_err(|error| StartError(error.to_string()))?;
        remove_others(&replica.log, &members, self.engine.member_id, peer_urls, continuation).await
    }
}
