//! Notices about this member's health status, alarms, and members whose data differs.

use quorate_base::metrics::{Disagreement, Metrics};
use quorate_base::notices::Finding;
use quorate_member::Member;
use quorate_proto::etcdserverpb::{AlarmMember, AlarmType};
use quorate_raft::{Peer, Problem};
use quorate_state::{CopyError, RequestError};

use super::finding::{critical, warning};

const DIFFERENT_DATA: &str = "The majority may be the wrong side. See \"Members have different data\" in \
                              docs/troubleshooting.md";

/// What is wrong with `member` or with the data of its cluster, the worst first.
pub(super) fn findings(member: &Member, metrics: &Metrics) -> Vec<Finding> {
    let health = member.node().health.status();
    let is_implied = |problem| problem == Problem::Stalled && health.has(Problem::LogHangs);
    let problems = Problem::ALL.into_iter().rev().filter(|it| health.has(*it) && !is_implied(*it));
    let mut findings =
        Vec::from_iter(problems.filter_map(|it| of_problem(it, &member.options().name)));
    // A member that still serves is not known to be the wrong one, so this fails no health check.
    findings.extend(disagreement(member, metrics).map(|disagreement| Finding {
        remedy: DIFFERENT_DATA.to_owned(),
        ..critical("data_differs", disagreement)
    }));
    let alarms = member.reads.alarms();
    if !alarms.is_empty() {
        let peers = member.node().membership.peers();
        findings.extend(alarms.iter().map(|alarm| of_alarm(alarm, &peers)));
        // Each member raises NOSPACE for itself.
        findings.dedup();
    }
    if member.history_usage().is_full() {
        let finding = critical("history_full", RequestError::HistoryFull);
        findings.push(Finding { fails_health_check: true, ..finding });
    }
    if member.reads.is_copy() {
        findings.push(Finding {
            fails_health_check: true,
            remedy: "See how far it is behind, and whether it can take over:".to_owned(),
            command: "quoratectl migrate status --from=SOURCE".to_owned(),
            ..warning("copy", CopyError::ReadOnly)
        });
    }
    findings
}

/// The members whose data differs now. Also renews the time of the last disagreement in `metrics`.
pub(crate) fn disagreement(member: &Member, metrics: &Metrics) -> Option<Disagreement> {
    let found = member.node().health.disagreement()?;
    let names = member.cluster.members().into_iter().map(|member| (member.id, member.name));
    let found =
        Disagreement::new(&found.members, names, found.has_majority, found.last_equal_index);
    Some(metrics.last_disagreement.observe(found))
}

/// `None` if another notice says more about `problem`.
fn of_problem(problem: Problem, name: &str) -> Option<Finding> {
    let remedy = match problem {
        Problem::NoLeader | Problem::Corrupt => return None,
        Problem::Diverged => {
            "It serves no data until it is reset or repairs itself. See \"Members have different data\" in \
             docs/troubleshooting.md"
        }
        Problem::CutOff => {
            "Heartbeats pass, but other calls fail. Check name resolution, the firewall, the certificates and the MTU. \
             Restart no member meanwhile: the cluster may work only through connections that are still open"
        }
        Problem::LogHangs | Problem::Stalled | Problem::SlowDisk => {
            "Look for competing programs or a throttled volume with `iostat -x 1`. If the disk cannot be repaired, \
             replace the machine"
        }
        Problem::Damaged => "Turn on self-repair, or replace the member. See docs/self-repair.md",
        Problem::DiskFull => "It refuses writes until then. Never delete files in member/",
        Problem::Joining => "Wait until it has caught up before you stop another member",
    };
    let text = match problem {
        // Clients print this one without the name of its member.
        Problem::DiskFull => format!("the disk of {name} is full: free some space on it"),
        _ => problem.to_string(),
    };
    Some(Finding {
        is_critical: !matches!(problem, Problem::SlowDisk | Problem::Joining),
        fails_health_check: problem != Problem::SlowDisk,
        remedy: remedy.to_owned(),
        ..warning(problem.label(), text)
    })
}

fn of_alarm(alarm: &AlarmMember, peers: &[Peer]) -> Finding {
    let named = peers.iter().find(|peer| peer.id == alarm.member_id);
    // `quoratectl migrate switch` fences its source with an alarm for an id that begins with this byte.
    let is_fence = named.is_none() && alarm.member_id.to_be_bytes()[0] == b'q';
    let (kind, cause, remedy) = match named {
        _ if alarm.alarm != i32::from(AlarmType::Corrupt) => (
            "no_space",
            "NOSPACE: the storage quota is used up".to_owned(),
            "Delete keys, compact the history with `quoratectl compaction REVISION`, and then run",
        ),
        Some(peer) => (
            "corrupt",
            format!("CORRUPT: the data of {} differs from that of the others", peer.name()),
            "Reset that member, and then run",
        ),
        None if is_fence => (
            "corrupt",
            "CORRUPT: a switch to a copy has probably begun".to_owned(),
            "Finish or cancel it: `quoratectl migrate status --from=SOURCE` asks the copy. Only if there is no copy, run",
        ),
        None => ("corrupt", "CORRUPT: the member that it names is gone".to_owned(), "Run"),
    };
    Finding {
        subject: cause.clone(),
        fails_health_check: true,
        remedy: remedy.to_owned(),
        command: "quoratectl alarm disarm".to_owned(),
        ..critical(kind, format!("writes are refused because of the alarm {cause}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Disarming the fence of a switch could lose writes.
    #[test]
    fn fence_of_a_switch_is_told_from_a_stale_alarm() {
        let remedy = |member_id| {
            of_alarm(&AlarmMember { member_id, alarm: AlarmType::Corrupt.into() }, &[]).remedy
        };
        assert!(remedy(0x7100_0000_0100_0001).contains("Only if there is no copy"));
        assert_eq!(remedy(7), "Run");
    }
}
