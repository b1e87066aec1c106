//! Notices about the other members: whom this member does not reach, and what that leaves of the majority.

use quorate_base::config::DEMO_VARIABLE;
use quorate_base::notices::Finding;
use quorate_member::Member;
use quorate_raft::{FaultTolerance, Outage, Peer};

use super::finding::{FAILOVER_TIME, TICK, critical, warning};

/// A healthy member may lag by this many log entries.
const ENTRIES_BEHIND_MAX: u64 = 1000;

/// What `member` has seen of the others.
pub(super) fn findings(member: &Member) -> Vec<Finding> {
    let node = member.node();
    let peers = node.membership.peers();
    diagnose(&peers, node.has_leader(), node.membership.fault_tolerance().as_ref())
}

/// The notice of a member that has no leader because of `outage`.
pub(super) fn no_leader(outage: &Outage) -> Finding {
    let remedy = "It serves no writes, but other members may: run `quoratectl top` with all of them as endpoints. See \
                  \"There is no leader\" in docs/troubleshooting.md";
    // The first check comes up to a tick after the leader was lost.
    let delay = FAILOVER_TIME.saturating_sub(TICK / 2);
    Finding {
        remedy: remedy.to_owned(),
        delay,
        ..critical("no_leader", format!("this member has no leader: {outage}"))
    }
}

/// `as_leader` is what this member knows in addition if it leads.
fn diagnose(peers: &[Peer], has_leader: bool, as_leader: Option<&FaultTolerance>) -> Vec<Finding> {
    let mut findings = Vec::from_iter(peers.iter().filter_map(|it| absent(it, peers, has_leader)));
    let voters = peers.iter().filter(|peer| peer.is_voter).count();
    let reached = peers.iter().filter(|peer| peer.is_voter && peer.failure.is_none()).count();
    let has_spare =
        reached > voters / 2 + 1 && as_leader.is_none_or(|it| it.failures_tolerated > 0);
    if has_leader && voters > 1 && !has_spare {
        let remedy = match voters {
            2 => "Two voters need each other. Add a third with `quoratectl member apply`",
            _ => "Bring back the members that are missing, and stop no other one until then",
        };
        let finding = warning("no_failure_tolerated", "the next failure stops writes");
        findings.insert(0, Finding { remedy: remedy.to_owned(), ..finding });
    }
    let followers = as_leader.iter().flat_map(|known| &known.members);
    let late = followers.filter(|it| it.is_present && it.entries_behind > ENTRIES_BEHIND_MAX);
    for peer in late.filter_map(|late| peers.iter().find(|peer| peer.id == late.id)) {
        let text = format!("{} is more than {ENTRIES_BEHIND_MAX} log entries behind", peer.name());
        findings.push(Finding {
            subject: peer.id.to_string(),
            remedy: "Unless it is catching up, check its disk, processor and network".to_owned(),
            ..warning("behind", text)
        });
    }
    findings.into_iter().map(|finding| Finding { delay: FAILOVER_TIME, ..finding }).collect()
}

/// The notice about `peer`, if this member does not reach it.
fn absent(peer: &Peer, peers: &[Peer], has_leader: bool) -> Option<Finding> {
    let error = peer.failure.as_deref()?;
    // Calls, connections and pings each time out with their own text, so the notice would keep changing.
    let is_timeout =
        ["timeout", "timed out"].iter().any(|text| error.to_lowercase().contains(text));
    let error = if is_timeout { "it does not respond in time" } else { error };
    let name = peer.name();
    let unreached = Finding {
        subject: peer.id.to_string(),
        remedy: "Start it, or correct the name, route or certificate that the error points to"
            .to_owned(),
        ..warning("unreachable", format!("cannot reach {name}: {error}"))
    };
    // Without a leader, this member may be the one that is cut off, and its list may be outdated.
    if !has_leader {
        return Some(unreached);
    }
    let urls = peer.node.peer_urls.join(",");
    let removal = format!("quoratectl member remove {:x}", peer.id);
    Some(if let Some(replaced) = peers.iter().find(|other| other.id == peer.node.replaces) {
        Finding {
            kind: "left_over".to_owned(),
            text: format!(
                "the replacement of {} is not complete: {}",
                replaced.name(),
                unreached.text
            ),
            remedy: "Start the new member, or cancel the replacement:".to_owned(),
            command: removal,
            ..unreached
        }
    } else if !peer.has_started {
        Finding {
            kind: "not_started".to_owned(),
            text: format!("the member at {urls} has not joined yet: {error}"),
            remedy: "Start it, or remove it:".to_owned(),
            command: removal,
            ..unreached
        }
    } else if std::env::var_os(DEMO_VARIABLE).is_some() {
        Finding {
            remedy: "The demo starts a killed member again by itself".to_owned(),
            ..unreached
        }
    } else {
        let remedy = unreached.remedy
            + ". If its machine is lost, see \"Replace a machine\" in docs/operations.md";
        Finding { remedy, ..unreached }
    })
}

#[cfg(test)]
mod tests {
    use quorate_raft::types::MemberNode;

    use super::*;

    /// A member for each letter: a **v**oter, a **d**ead voter, an unstarted **l**earner, or an unstarted
    /// **r**eplacement of the first.
    fn cluster(letters: &str) -> Vec<Peer> {
        let peer = |(id, letter): (u64, char)| Peer {
            id,
            node: MemberNode {
                name: format!("m{id}"),
                replaces: u64::from(letter == 'r'),
                ..MemberNode::default()
            },
            is_voter: "vd".contains(letter),
            has_started: "vd".contains(letter),
            failure: (letter != 'v').then(|| "refused".to_owned()),
        };
        (1..).zip(letters.chars()).map(peer).collect()
    }

    #[test]
    fn next_failure_is_reported_whenever_no_voter_is_spare() {
        for (letters, expected) in [
            ("v", ""),
            ("vl", "not_started"),
            ("vv", "no_failure_tolerated"),
            ("vvv", ""),
            ("vvvr", "left_over"),
            ("vvd", "no_failure_tolerated unreachable"),
            ("vvdl", "no_failure_tolerated unreachable not_started"),
            ("vvvd", "no_failure_tolerated unreachable"),
            ("vvvvd", "unreachable"),
        ] {
            let findings = diagnose(&cluster(letters), true, None);
            let kinds = Vec::from_iter(findings.into_iter().map(|finding| finding.kind));
            assert_eq!(kinds.join(" "), expected, "{letters}");
        }
    }

    #[test]
    fn member_without_a_leader_advises_no_change_of_the_members() {
        let findings = diagnose(&cluster("vddl"), false, None);
        assert_eq!(findings.len(), 3);
        for finding in findings {
            assert!(finding.command.is_empty() && !finding.remedy.contains("lost"), "{finding:?}");
        }
    }
}
