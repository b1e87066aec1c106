//! Notices about what works today, but is not safe to leave: limits that are near, backups that have stopped, files that
//! are left over, and an outdated list of members.

use std::path::PathBuf;
use std::time::Duration;

use quorate_base::config::Url;
use quorate_base::data_dir::names::{OLD_PREFIX, PREPARED_RESTORE};
use quorate_base::data_dir::{is_set_aside, names_in};
use quorate_base::metrics::Process;
use quorate_base::notices::Finding;
use quorate_member::Member;
use quorate_proto::quorate::command::BackupRecord;
use quorate_raft::Peer;

use super::finding::{FAILOVER_TIME, date, warning};

/// A burst of requests may take a member near its limits for this long.
const BURST_TIME: Duration = Duration::from_secs(5);

/// The limits of which `member` uses more than nine tenths.
pub(super) fn near_limits(member: &Member) -> Vec<Finding> {
    let is_near = |bytes: u64, limit: u64| limit > 0 && bytes > limit / 10 * 9;
    let options = member.options();
    let mut findings = Vec::new();
    if is_near(member.reads.size().disk_bytes, options.quota_bytes.max(0).cast_unsigned()) {
        findings.push(Finding {
            remedy: "Raise --quota-backend-bytes, or delete keys and compact the history:"
                .to_owned(),
            command: "quoratectl compaction REVISION".to_owned(),
            ..warning("near_quota", "the member uses more than 90% of its storage quota")
        });
    }
    if options.process_bytes_max.is_some_and(|limit| is_near(Process::read().resident_bytes, limit))
    {
        findings.push(Finding {
            remedy: "Delete data, or give the member more memory".to_owned(),
            delay: BURST_TIME,
            ..warning("near_memory_limit", "the member uses more than 90% of its memory limit")
        });
    }
    findings
}

/// The backups whose uploaders have recorded no success in time.
pub(super) fn stopped_backups(records: &[BackupRecord], now_ms: u64) -> Vec<Finding> {
    let describe = |record: &BackupRecord| {
        let since = date((record.time_unix_ms / 1000).cast_signed());
        Finding {
            subject: record.location.clone(),
            text_for_root: format!(" to {:?}", record.location),
            remedy: "Start `quoratectl backup run` again, or read its log. If that backup is no longer wanted, run"
                .to_owned(),
            command: "quoratectl backup dismiss".to_owned(),
            ..warning("backup_stopped", format!("the backup has stopped: since {since}, nothing was saved"))
        }
    };
    records.iter().filter(|it| quorate_member::has_stopped(it, now_ms)).map(describe).collect()
}

/// The prepared restores and the data that was set aside in `dirs`. Reads the disk.
pub(super) fn leftovers(dirs: &[PathBuf]) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut set_aside = Vec::new();
    let mut may_be_from_reset = false;
    for dir in dirs {
        // A directory that cannot be read has consequences that other notices report.
        for name in names_in(dir).unwrap_or_default() {
            let path = dir.join(&name);
            if is_set_aside(&name) {
                let time = name.to_str().and_then(|name| name.strip_prefix(OLD_PREFIX));
                may_be_from_reset |= time.is_some_and(|it| it.starts_with(char::is_numeric));
                set_aside.push(path.display().to_string());
            } else if name == PREPARED_RESTORE {
                findings.push(Finding {
                    subject: path.display().to_string(),
                    remedy: "The next `quoratectl member reset` here puts it in place of the member's data. If it is no \
                             longer wanted, delete that directory"
                        .to_owned(),
                    ..warning("left_over", format!("a restore is prepared in {}", path.display()))
                });
            }
        }
    }
    if !set_aside.is_empty() {
        set_aside.sort();
        let mut remedy = "Delete it once the cluster is known to have the right data".to_owned();
        if may_be_from_reset {
            remedy += ". If it comes from a reset by mistake, stop the member, run `quoratectl member reset --undo`, and \
                       start it";
        }
        findings.push(Finding {
            remedy,
            ..warning("left_over", format!("data was set aside in {}", set_aside.join(", ")))
        });
    }
    findings
}

/// A notice if the URLs that are `listed` by `--quorate-members` lack a voter, or include one that is no member's.
pub(super) fn outdated(listed: &[Url], peers: &[Peer]) -> Option<Finding> {
    let urls_of = |peer: &Peer| {
        Vec::from_iter(peer.node.peer_urls.iter().filter_map(|url| Url::parse(url).ok()))
    };
    let is_at = |peer: &Peer, url: &Url| urls_of(peer).iter().any(|own| own.has_address_of(url));
    let voters = || peers.iter().filter(|peer| peer.is_voter);
    let is_current = voters().all(|voter| listed.iter().any(|url| is_at(voter, url)))
        && listed.iter().all(|url| peers.iter().any(|peer| is_at(peer, url)));
    // A member that is joining does not know the others yet.
    if is_current || peers.is_empty() {
        return None;
    }
    let hosts = Url::hosts_of(voters().filter_map(|voter| voter.node.peer_urls.first()));
    let text = format!("--quorate-members differs from the voters, which are {}", hosts.join(","));
    Some(Finding {
        remedy: "A restore and a start without data rely on that list. If it is right, make it the cluster's with \
                 `quoratectl member apply`. Otherwise correct it, and restart the members one at a time"
            .to_owned(),
        delay: FAILOVER_TIME,
        ..warning("outdated_list", text)
    })
}

#[cfg(test)]
mod tests {
    use quorate_raft::types::MemberNode;

    use super::*;

    #[test]
    fn list_needs_all_voters_and_may_have_replicas() {
        let url = |host: &str| format!("http://{host}:2380");
        let peers = ["m1", "m2", "replica"].map(|host| Peer {
            id: 0,
            node: MemberNode { peer_urls: vec![url(host)], ..MemberNode::default() },
            is_voter: host != "replica",
            has_started: true,
            failure: None,
        });
        let text = |hosts: &str| {
            let listed = Vec::from_iter(hosts.split(',').map(|it| Url::parse(&url(it)).unwrap()));
            outdated(&listed, &peers).map(|finding| finding.text)
        };
        assert_eq!(text("m2,m1"), None);
        assert_eq!(text("m1,m2,replica"), None);
        assert!(text("m1").unwrap().ends_with("which are m1,m2"));
        assert!(text("m1,m2,m3").is_some());
    }
}
