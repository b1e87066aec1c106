//! Checks that a lease lives at least for the TTL that was promised to its holder, and not much longer.
//!
//! The rules:
//!
//! - No client observes the end of a lease before the TTL has elapsed. The TTL counts from the moment when the client
//!   sent the last renewal that was acknowledged.
//! - No client observes that the lease still exists long after the last renewal was requested.
//! - A lease that has ended is not renewed.
//!
//! `revisions` checks that the end of a lease deletes all of its keys at once, and no other keys. Source: etcd API
//! guarantees of leases (a lease is never expired before its TTL).

use std::collections::BTreeMap;
use std::time::Duration;

use super::revisions::{Seen, Writer, Writers};
use super::timeline::Timeline;
use super::{Verdict, Violation, show};
use crate::history::{Call, History, Op, Outcome, Reply};

const SOURCE: &str =
    "etcd API guarantees: a lease lives at least its TTL after its last keep-alive";

/// Tolerances for the end of a lease.
#[derive(Debug, Clone, Copy)]
pub struct Tolerance {
    /// How early a lease may expire. This allows for rounding in clocks.
    pub early: Duration,
    /// How long after its TTL a lease may expire, because of elections and other times without a leader.
    pub late: Duration,
}

impl Default for Tolerance {
    fn default() -> Tolerance {
        Tolerance { early: Duration::ZERO, late: Duration::from_secs(30) }
    }
}

/// The observations of one lease.
#[derive(Debug, Default)]
struct Lease<'h> {
    /// The acknowledged grant and renewals, each with the TTL that it promised.
    renewals: Vec<(Duration, &'h Call)>,
    /// The latest time at which the lease may have been renewed.
    last: Duration,
    ttl: Duration,
    /// A client requested its revocation.
    is_revoked: bool,
    /// Responses that say that the lease does not exist.
    gone: Vec<&'h Call>,
    /// The revision at which it expired.
    expired_at: Option<i64>,
}

impl Lease<'_> {
    /// Returns the time until which the lease must live, and the call that promised this time. Only renewals that were
    /// requested before `time` count.
    fn deadline(&self, time: Duration) -> Option<(Duration, &Call)> {
        let earlier = self.renewals.iter().filter(|(_, call)| call.called_at < time);
        earlier.map(|(ttl, call)| (call.called_at + *ttl, *call)).max_by_key(|(end, _)| *end)
    }
}

/// Checks all leases.
pub fn check_history(
    history: &History,
    timeline: &Timeline,
    writers: &Writers<'_>,
    tolerance: Tolerance,
) -> Verdict {
    let mut leases = leases(history);
    for (revision, writer) in writers {
        if let Writer::Expiry(id) = writer {
            leases.entry(*id).or_default().expired_at = Some(*revision);
        }
    }
    let seen = Seen::of(history);
    let mut verdict = Verdict::default();
    for (id, lease) in &leases {
        check_early(*id, lease, &seen, tolerance, &mut verdict);
        check_revival(*id, lease, &seen, &mut verdict);
    }
    check_late(history, timeline, &leases, tolerance, &mut verdict);
    let expired = leases.values().filter(|lease| lease.expired_at.is_some()).count();
    let renewals: usize = leases.values().map(|lease| lease.renewals.len()).sum();
    verdict.checked.push(format!(
        "{} leases, {renewals} acknowledged renewals, {expired} ended with keys",
        leases.len()
    ));
    verdict
}

fn leases(history: &History) -> BTreeMap<i64, Lease<'_>> {
    let mut leases = BTreeMap::<i64, Lease<'_>>::new();
    for call in &history.calls {
        match (&call.op, &call.outcome) {
            (Op::Grant(_), Outcome::Ok(Reply::Grant(reply))) => {
                let lease = leases.entry(reply.id).or_default();
                lease.ttl = Duration::from_secs(reply.ttl.max(0) as u64);
                lease.renewals.push((lease.ttl, call));
                lease.last = lease.last.max(call.returned_at);
            }
            (Op::KeepAlive(request), Outcome::Ok(Reply::KeepAlive(reply))) => {
                let lease = leases.entry(request.id).or_default();
                if reply.ttl > 0 {
                    let promised = Duration::from_secs(reply.ttl as u64);
                    lease.ttl = lease.ttl.max(promised);
                    lease.renewals.push((promised, call));
                    lease.last = lease.last.max(call.returned_at);
                } else {
                    lease.gone.push(call);
                }
            }
            (Op::KeepAlive(request), Outcome::Unknown(_)) => {
                let lease = leases.entry(request.id).or_default();
                lease.last = lease.last.max(call.returned_at);
            }
            (Op::TimeToLive(request), Outcome::Ok(Reply::TimeToLive(reply))) if reply.ttl < 0 => {
                leases.entry(request.id).or_default().gone.push(call);
            }
            (Op::Revoke(request), Outcome::Ok(_) | Outcome::Unknown(_)) => {
                leases.entry(request.id).or_default().is_revoked = true;
            }
            _ => {}
        }
    }
    leases
}

/// Checks that no client observes the end of the lease before its deadline.
fn check_early(
    id: i64,
    lease: &Lease<'_>,
    seen: &Seen,
    tolerance: Tolerance,
    verdict: &mut Verdict,
) {
    let mut check = |gone_at: Duration, how: String| {
        let Some((deadline, renewal)) = lease.deadline(gone_at) else { return };
        if gone_at + tolerance.early < deadline {
            let text = format!("lease {id} must live until {deadline:?}; at {gone_at:?} {how}");
            let rule = "lease: never ends early";
            verdict.violations.push(Violation::new(rule, SOURCE, text).of([renewal]));
        }
    };
    if let Some(revision) = lease.expired_at
        && let Some(at) = seen.first(revision)
    {
        check(at, format!("its keys were gone (revision {revision})"));
    }
    if !lease.is_revoked {
        for call in &lease.gone {
            check(
                call.returned_at,
                format!("the answer was that it is gone: {}", show::op(&call.op)),
            );
        }
    }
}

/// Checks that no response shows the lease as alive after another response has shown that it ended.
fn check_revival(id: i64, lease: &Lease<'_>, seen: &Seen, verdict: &mut Verdict) {
    let Some(revision) = lease.expired_at else { return };
    let Some(gone_at) = seen.first(revision) else { return };
    for (_, call) in &lease.renewals {
        if call.called_at > gone_at {
            let text = format!("lease {id} ended at revision {revision}, known at {gone_at:?}");
            let rule = "lease: what ended is not renewed";
            verdict.violations.push(Violation::new(rule, SOURCE, text).of([*call]));
        }
    }
}

/// Checks that no client sees the keys of a lease long after the lease should have expired.
fn check_late(
    history: &History,
    timeline: &Timeline,
    leases: &BTreeMap<i64, Lease<'_>>,
    tolerance: Tolerance,
    verdict: &mut Verdict,
) {
    let mut store = timeline.start();
    timeline.events().iter().for_each(|(revision, events)| store.apply(*revision, events));
    let mut calls: Vec<&Call> = history.calls.iter().filter(|call| is_recent(call)).collect();
    calls.sort_by_key(|call| call.called_at);
    // `oldest[i]` is the call with the lowest revision in `calls[i..]`.
    let mut oldest: Vec<&Call> = calls.clone();
    for at in (1..oldest.len()).rev() {
        if oldest[at].revision() < oldest[at - 1].revision() {
            oldest[at - 1] = oldest[at];
        }
    }
    for (id, lease) in leases {
        let left = store.pairs.values().any(|kv| kv.lease == *id);
        let end = match lease.expired_at {
            Some(revision) => revision,
            None if left && !lease.is_revoked => i64::MAX,
            None => continue,
        };
        let due = lease.last + lease.ttl + tolerance.late;
        let from = calls.partition_point(|call| call.called_at <= due);
        if let Some(call) = oldest.get(from)
            && call.revision().is_some_and(|revision| revision < end)
        {
            let text = format!("lease {id} was due at {due:?} at the latest, but its keys stay");
            let rule = "lease: ends in time";
            verdict.violations.push(Violation::new(rule, SOURCE, text).of([*call]));
        }
    }
}

/// Whether the call's response is guaranteed to be recent: its header revision is at least the revision that was
/// current when the call began.
fn is_recent(call: &Call) -> bool {
    let is_ordered = matches!(call.op, Op::Range(_) | Op::Put(_) | Op::Txn(_) | Op::Delete(_));
    is_ordered && !call.op.is_serializable() && call.outcome.reply().is_some()
}
