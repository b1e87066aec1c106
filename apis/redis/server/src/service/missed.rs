//! Tracks which members have missed pub/sub messages from this member.

use std::collections::BTreeMap;

use parking_lot::Mutex;

/// The members that may have missed messages from this member and have not been notified yet.
#[derive(Debug, Default)]
pub(super) struct MissedMessages(Mutex<BTreeMap<u64, Missed>>);

#[derive(Debug, Default)]
struct Missed {
    /// The number of messages that the member has not confirmed.
    count: u64,
    /// How many of the missed messages have been reported to the member.
    reported: u64,
    /// Whether a standalone report is in flight. A report is standalone if it is not attached to a pub/sub message.
    is_reporting: bool,
}

impl MissedMessages {
    pub(super) fn add(&self, member: u64) {
        self.0.lock().entry(member).or_default().count += 1;
    }

    /// The number of messages that `member` has missed; `None` if all were reported to it.
    pub(super) fn unreported(&self, member: u64) -> Option<u64> {
        self.0.lock().get(&member).filter(|it| it.reported < it.count).map(|it| it.count)
    }

    /// Records that `member` has acknowledged a report of `count` missed messages.
    pub(super) fn mark_reported(&self, member: u64, count: u64) {
        if let Some(missed) = self.0.lock().get_mut(&member) {
            missed.reported = missed.reported.max(count);
        }
    }

    /// The members that need a standalone report, with their counts. A member is returned again only after
    /// [`MissedMessages::end_report`].
    pub(super) fn begin_reports(&self) -> Vec<(u64, u64)> {
        let mut due = Vec::new();
        for (member, missed) in self.0.lock().iter_mut() {
            if missed.reported < missed.count && !missed.is_reporting {
                missed.is_reporting = true;
                due.push((*member, missed.count));
            }
        }
        due
    }

    pub(super) fn end_report(&self, member: u64) {
        self.0.lock().entry(member).or_default().is_reporting = false;
    }
}
