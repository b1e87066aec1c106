//! Returns leadership to the members that `--quorate-preferred-leaders` names.
//!
//! Elections ignore the preference, so it never delays a failover. Instead, a leader that is not preferred asks the
//! preferred voters every second whether they can lead. It transfers leadership to a voter that has agreed for a while
//! without interruption.
//!
//! **Invariant:** a member agrees only if its own flag names it, and this module never transfers leadership away from
//! such a member. So members whose flags contradict each other do not pass leadership back and forth.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;

use super::Member;
use crate::clock;
use crate::pb::etcdserverpb::AlarmType;
use crate::raft::Health;

/// The HTTP path on the peer port at which a member reports whether it can lead.
pub(crate) const CANDIDACY_PATH: &str = "/candidacy";

/// The response body if the member can lead. Earlier releases respond with an empty body.
pub(crate) const CAN_LEAD: &str = "ready\n";

/// The interval at which the leader asks. Also the time within which a candidate must have caught up.
const POLL: Duration = Duration::from_secs(1);

/// How long a candidate must have agreed without interruption.
const STABLE_MIN: Duration = Duration::from_secs(5);

/// Each transfer doubles the time for which a candidate must agree, up to this limit. So a preferred member that keeps
/// failing soon after it becomes the leader causes few elections.
const STABLE_MAX: Duration = Duration::from_secs(320);

/// The required time returns to [`STABLE_MIN`] if this member has not transferred leadership for this long.
const BACKOFF_RESET: Duration = Duration::from_secs(900);

/// Decides when a candidate has been healthy for long enough.
#[derive(Debug, Default)]
struct Candidates {
    /// Since when each candidate has agreed, by member id.
    since: BTreeMap<u64, Instant>,
    /// When this member last began a transfer, and how long the candidate had to agree before that transfer.
    last_transfer: Option<(Instant, Duration)>,
}

impl Candidates {
    /// Records which members agree `now`. Returns the member to transfer leadership to, if any.
    fn choose(&mut self, ready: &[u64], now: Instant) -> Option<u64> {
        let since = |id: &u64| (*id, self.since.get(id).copied().unwrap_or(now));
        self.since = ready.iter().map(since).collect();
        let required = match self.last_transfer {
            Some((at, required)) if now < at + BACKOFF_RESET => (2 * required).min(STABLE_MAX),
            _ => STABLE_MIN,
        };
        let (&id, &since) = self.since.iter().min_by_key(|(_, since)| **since)?;
        if now < since + required {
            return None;
        }
        self.since.clear();
        self.last_transfer = Some((now, required));
        Some(id)
    }
}

impl Member {
    fn is_preferred_leader(&self) -> bool {
        self.options.preferred_leaders.contains(&self.options.name)
    }

    /// Whether this member is preferred, healthy, and has applied all committed entries.
    pub(crate) async fn can_lead(&self) -> bool {
        let id = self.identity.member_id.0;
        let is_corrupt = || {
            self.alarms()
                .iter()
                .any(|it| it.member_id == id && it.alarm == i32::from(AlarmType::Corrupt))
        };
        let replica = self.node.replica();
        self.is_preferred_leader()
            && self.node.health() == Health::default()
            && !(replica.space_low() || replica.is_damaged() || is_corrupt())
            && self.read_latency(POLL).await.is_some()
    }

    /// While this member leads, looks for a preferred member to take over. Returns at once if no member is preferred,
    /// or if this one is.
    pub(super) async fn defer_to_preferred_leaders(self: Arc<Self>) {
        if self.options.preferred_leaders.is_empty() || self.is_preferred_leader() {
            return;
        }
        let mut candidates = Candidates::default();
        let mut has_warned = false;
        loop {
            tokio::time::sleep(POLL).await;
            let mut ready = Vec::new();
            if self.node.is_leader() {
                let voters = self.preferred_voters();
                if voters.is_empty() && !has_warned {
                    let names = self.options.preferred_leaders.join(",");
                    tracing::warn!(names, "--quorate-preferred-leaders names no voting member");
                }
                has_warned = voters.is_empty();
                ready = self.ask_candidates(voters).await;
            }
            if let Some(target) = candidates.choose(&ready, clock::now()) {
                let to = format!("{target:x}");
                tracing::info!(to, "a preferred leader is healthy and current");
                if let Err(error) = self.move_leader(target).await {
                    tracing::warn!(to, %error, "the preferred leader has not taken over");
                }
            }
        }
    }

    fn preferred_voters(&self) -> Vec<u64> {
        let roles = self.node.members();
        let members = self.members().into_iter();
        let preferred =
            members.filter(|member| self.options.preferred_leaders.contains(&member.name));
        let is_voter = |id: &u64| roles.iter().any(|role| role.id == *id && role.is_voter);
        preferred.map(|member| member.id).filter(is_voter).collect()
    }

    /// The members among `voters` that can lead.
    async fn ask_candidates(&self, voters: Vec<u64>) -> Vec<u64> {
        let ask = |id| async move {
            let page = self.node.peers().page(id, CANDIDACY_PATH, 2 * POLL).await;
            page.is_ok_and(|page| page == CAN_LEAD).then_some(id)
        };
        join_all(voters.into_iter().map(ask)).await.into_iter().flatten().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds at which leadership is transferred, if member 7 agrees whenever `is_ready` says so.
    fn transfers(seconds: u64, is_ready: impl Fn(u64) -> bool) -> Vec<u64> {
        let start = clock::now();
        let mut candidates = Candidates::default();
        let is_chosen = |second: &u64| {
            let ready: &[u64] = if is_ready(*second) { &[7] } else { &[] };
            candidates.choose(ready, start + Duration::from_secs(*second)) == Some(7)
        };
        (0..seconds).filter(is_chosen).collect()
    }

    #[test]
    fn candidate_must_agree_without_interruption() {
        assert_eq!(transfers(100, |second| second % 5 != 0), [0; 0]);
        assert_eq!(transfers(12, |second| second != 3), [9]);
    }

    #[test]
    fn repeated_transfers_back_off_until_a_quiet_period() {
        assert_eq!(transfers(1000, |_| true), [5, 16, 37, 78, 159, 320, 641, 962]);
        assert_eq!(transfers(1010, |second| !(20..1000).contains(&second)), [5, 16, 1005]);
    }
}
