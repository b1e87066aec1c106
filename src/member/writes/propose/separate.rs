//! The queue for expensive commands and for renewals of leases and sessions. Neither kind is ever put into the same
//! entry as ordinary commands.
//!
//! The leader has one expensive entry in flight at a time. Ordinary entries overtake queued expensive commands, so an
//! ordinary write waits for at most one expensive entry. As long as expensive entries apply quickly, all queued
//! expensive commands are batched into the next entry. After a slow entry, the queue switches to round-robin: each
//! entry holds the commands of only one share (one API, user and kind of command).
//!
//! A follower sends one group for each share, and leaves the scheduling to the leader.

use std::time::{Duration, Instant};

use super::entry::{EntryBuilder, ForwardedGroup, QueuedCommand};
use super::share::{Lane, Share};
use super::turns::Turns;
use crate::{clock, limits};

/// An entry counts as slow if it takes this long to apply. The threshold is below the time budget of an entry. So an
/// entry always counts as slow if it ran out of budget and had to defer some of its scripts.
const SLOW: Duration = Duration::from_millis(10);

/// If an entry takes at least `PAUSE_MAX` to apply, a pause precedes the next expensive entry. The pause lets requests
/// that were waiting for the state reach the log. It lasts a quarter of the measured apply time, but at most
/// `PAUSE_MAX`.
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// After an entry that took at least this long, the leader waits for its followers; see
/// [`SeparateQueue::follower_timeout`].
const LONG: Duration = Duration::from_millis(100);

/// The maximum time for which the leader waits for followers. It is below the request timeout, so that this wait alone
/// cannot make a command time out.
const FOLLOWER_TIMEOUT_MAX: Duration = Duration::from_secs(6);

/// The maximum number of groups of expensive commands that a follower has in flight.
const FORWARDED_MAX: usize = 16;

/// The longest time for which no command counts as brief after a slow entry.
const DISTRUST_MAX: Duration = Duration::from_secs(600);

#[expect(clippy::large_enum_variant, reason = "a box would add an allocation to the usual case")]
pub(super) enum Waiting {
    Local(QueuedCommand),
    Forwarded(ForwardedGroup),
}

#[derive(Default)]
pub(super) struct SeparateQueue {
    renewals: Turns<Waiting>,
    expensive: Turns<Waiting>,
    /// The total size of the queued commands that come from this member's own clients.
    pub(super) local_bytes: usize,
    /// The shares with expensive commands in flight.
    in_flight: Vec<Share>,
    /// The longest apply time of any entry since the last expensive entry was started.
    longest_apply: Duration,
    paused_until: Option<Instant>,
    /// No command counts as brief before this time.
    distrusted_until: Option<Instant>,
}

impl SeparateQueue {
    pub(super) fn len(&self) -> usize {
        self.renewals.len() + self.expensive.len()
    }

    /// The number of commands and groups of `share`.
    pub(super) fn len_of(&self, share: Share) -> usize {
        self.expensive.len_of(share) + self.renewals.len_of(share)
    }

    fn lane(&mut self, share: Share) -> &mut Turns<Waiting> {
        if share.lane == Lane::Renewal { &mut self.renewals } else { &mut self.expensive }
    }

    pub(super) fn push(&mut self, share: Share, waiting: Waiting) {
        if let Waiting::Local(queued) = &waiting {
            self.local_bytes += queued.bytes;
        }
        self.lane(share).push(share, waiting);
    }

    /// Queues a command again, at the front of its share.
    pub(super) fn put_back(&mut self, queued: QueuedCommand) {
        self.local_bytes += queued.bytes;
        self.lane(queued.share).put_back(queued.share, Waiting::Local(queued), |_| false);
    }

    /// Removes the groups whose followers have given up, and returns the commands for which `is_timed_out` holds.
    pub(super) fn extract(
        &mut self,
        is_timed_out: impl Fn(&QueuedCommand) -> bool,
    ) -> Vec<QueuedCommand> {
        let is_removed = |waiting: &Waiting| match waiting {
            Waiting::Local(queued) => is_timed_out(queued),
            Waiting::Forwarded(group) => group.done.is_closed(),
        };
        let mut timed_out = Vec::new();
        for lane in [&mut self.renewals, &mut self.expensive] {
            for waiting in lane.extract(is_removed) {
                if let Waiting::Local(queued) = waiting {
                    self.local_bytes -= queued.bytes;
                    timed_out.push(queued);
                }
            }
        }
        timed_out
    }

    /// Records how long an entry took to apply.
    pub(super) fn entry_took(&mut self, took: Duration) {
        self.longest_apply = self.longest_apply.max(took);
        if took >= PAUSE_MAX {
            self.distrust(took);
        }
    }

    /// Whether commands that look brief may be pipelined.
    pub(super) fn is_trusting(&self) -> bool {
        self.distrusted_until <= Some(clock::now())
    }

    /// Called after an entry that `took` long. Its commands may have looked brief, so none is trusted for as long as a
    /// pipeline of such entries would take.
    pub(super) fn distrust(&mut self, took: Duration) {
        let time = (took * limits::PIPELINE_DEPTH_MAX as u32).min(DISTRUST_MAX);
        self.distrusted_until = self.distrusted_until.max(Some(clock::now() + time));
    }

    /// When the current pause ends. [`SeparateQueue::fill`] resets this to `None` once that time has passed.
    pub(super) fn paused_until(&self) -> Option<Instant> {
        self.paused_until
    }

    /// How long the leader may wait for its followers to apply the expensive entry that it has just applied. Returns
    /// `None` if the entry was too short for the wait to matter.
    ///
    /// A member needs its state to propose its clients' writes. If the next expensive entry reached the log while a
    /// slower follower was still busy, the writes through that follower would wait for both entries.
    pub(super) fn follower_timeout(&self) -> Option<Duration> {
        (self.longest_apply >= LONG).then(|| self.longest_apply.min(FOLLOWER_TIMEOUT_MAX))
    }

    /// Fills `entry` with the renewals or expensive commands that are due. Returns the shares of the expensive commands
    /// that were added, which the caller must later pass to [`SeparateQueue::finished`]. Returns `None` if nothing is
    /// due.
    pub(super) fn fill(
        &mut self,
        entry: &mut EntryBuilder,
        is_leader: bool,
        now: Instant,
    ) -> Option<Vec<Share>> {
        self.paused_until.take_if(|until| *until <= now);
        if self.renewals.len() > 0 {
            while !entry.is_full()
                && let Some(renewal) = self.renewals.pop()
            {
                self.add(entry, renewal);
            }
            return Some(Vec::new());
        }
        let in_flight_max = if is_leader { 1 } else { FORWARDED_MAX };
        if self.in_flight.len() >= in_flight_max || self.paused_until.is_some() {
            return None;
        }
        let first = self.expensive.shares().find(|share| !self.in_flight.contains(share))?;
        let was_slow = std::mem::take(&mut self.longest_apply) >= SLOW;
        let shares = if is_leader && !was_slow {
            self.fill_with_all(entry)
        } else {
            self.fill_with_share(entry, first);
            vec![first]
        };
        self.in_flight.extend(&shares);
        Some(shares)
    }

    fn fill_with_all(&mut self, entry: &mut EntryBuilder) -> Vec<Share> {
        let mut shares = Vec::new();
        loop {
            let Some(share) = self.expensive.shares().next() else { return shares };
            if !self.take(entry, share) {
                return shares;
            }
            if !shares.contains(&share) {
                shares.push(share);
            }
        }
    }

    /// Fills `entry` from the front of the queue of `share`: either with one forwarded group, or with the local
    /// commands up to the next forwarded group, but never with both. Within an entry, local commands are applied before
    /// forwarded groups. If an entry had both, the local commands could use up its time budget every time, and starve
    /// the group.
    fn fill_with_share(&mut self, entry: &mut EntryBuilder, share: Share) {
        let is_local =
            |queue: &Self| matches!(queue.expensive.front_of(share), Some(Waiting::Local(_)));
        if !is_local(self) {
            self.take(entry, share);
            return;
        }
        while is_local(self) && self.take(entry, share) {}
    }

    /// Moves the first item of `share` to `entry`; false if it does not fit.
    fn take(&mut self, entry: &mut EntryBuilder, share: Share) -> bool {
        let fits = match self.expensive.front_of(share) {
            Some(Waiting::Local(queued)) => entry.fits(queued),
            Some(Waiting::Forwarded(_)) => !entry.is_full(),
            None => false,
        };
        if fits && let Some(waiting) = self.expensive.pop_of(share) {
            self.add(entry, waiting);
        }
        fits
    }

    fn add(&mut self, entry: &mut EntryBuilder, waiting: Waiting) {
        match waiting {
            Waiting::Local(queued) => {
                self.local_bytes -= queued.bytes;
                entry.add_command(queued);
            }
            Waiting::Forwarded(group) => entry.add_group(group),
        }
    }

    /// Records that the attempt to write the commands of `shares` has finished.
    pub(super) fn finished(&mut self, shares: &[Share], is_leader: bool, now: Instant) {
        self.in_flight.retain(|share| !shares.contains(share));
        for share in shares {
            // End this share's turn, so that shares that have arrived meanwhile go first.
            self.expensive.end_turn(*share);
        }
        if is_leader && !shares.is_empty() && self.longest_apply >= PAUSE_MAX {
            self.paused_until = Some(now + (self.longest_apply / 4).min(PAUSE_MAX));
        }
    }
}
