//! The metrics that describe this member and its disks, and the `HELP` lines of Quorate's own metrics.

use std::path::{Path, PathBuf};

use super::text::push;
use crate::release::QUORATE_VERSION;

/// Quorate's own metrics, with the descriptions from `docs/metrics.md`.
const HELP: &[(&str, &str)] = &[
    ("quorate_alarms", "Members with an active alarm."),
    ("quorate_apply_lag_entries", "Committed log entries that this member has not applied yet."),
    ("quorate_apply_stalled", "1 while this member does not apply committed entries in time."),
    ("quorate_certificate_reload_failures_total", "New certificates that could not be loaded."),
    ("quorate_certificate_seconds_left", "Seconds until the certificate of a flag expires."),
    ("quorate_client_memory_bytes", "Memory that the clients of all APIs take, in bytes."),
    ("quorate_client_memory_max_bytes", "Limit for the memory of clients in bytes."),
    ("quorate_client_memory_waits_total", "Responses that had to wait for memory."),
    ("quorate_clients_evicted_total", "Connections that were closed to free memory."),
    (
        "quorate_clients_refused_total",
        "Connections that were refused because their API had too many.",
    ),
    (
        "quorate_disk_free_bytes",
        "Free space of the file system that holds a directory of this member.",
    ),
    ("quorate_disk_full", "1 while the disk is too full, so that this member refuses writes."),
    ("quorate_dynamodb_failed_total", "Requests of DynamoDB's clients that failed in this member."),
    ("quorate_dynamodb_items", "Items in DynamoDB's tables."),
    ("quorate_dynamodb_memory_bytes", "Memory of DynamoDB's tables in bytes."),
    ("quorate_dynamodb_memory_max_bytes", "Limit for the memory of DynamoDB's tables in bytes."),
    ("quorate_dynamodb_refused_total", "Requests of DynamoDB's clients that were refused."),
    ("quorate_dynamodb_requests_total", "Requests of DynamoDB's clients."),
    ("quorate_dynamodb_stream_bytes", "Size of DynamoDB's streams in bytes."),
    ("quorate_dynamodb_stream_max_bytes", "Limit for the size of DynamoDB's streams in bytes."),
    ("quorate_dynamodb_tables", "DynamoDB's tables."),
    ("quorate_failures_tolerated", "On the leader: members that may fail before writes stop."),
    ("quorate_log_batch_records", "Log records written with one flush."),
    ("quorate_member_entries_behind", "On the leader: log entries that a member lacks."),
    ("quorate_member_info", "Release, name and data directory of this member."),
    ("quorate_read_rounds_total", "Confirmations of the read index by a majority."),
    ("quorate_reads_in_rounds_total", "Linearizable reads that shared these confirmations."),
    ("quorate_redis_commands_total", "Commands of Redis clients."),
    ("quorate_redis_connections", "Open connections of Redis clients."),
    ("quorate_redis_connections_total", "Accepted connections of Redis clients."),
    ("quorate_redis_evicted_total", "Redis keys evicted to free memory."),
    ("quorate_redis_expired_total", "Redis keys that expired."),
    ("quorate_redis_keys", "Redis keys."),
    ("quorate_redis_keys_bytes", "Memory of Redis keys in bytes."),
    (
        "quorate_redis_maxmemory_bytes",
        "Largest memory of Redis keys in bytes, the setting maxmemory.",
    ),
    ("quorate_redis_refused_total", "Refused connections of Redis clients."),
    ("quorate_storage_damaged", "1 if this member has found damage in its state on disk."),
    ("quorate_storage_paused", "1 while writing the state waits for disk space."),
    ("quorate_tls_handshake_failures_total", "Refused TLS handshakes."),
    ("quorate_watchers", "Watchers, by whether they have received all events."),
    ("quorate_write_apply_seconds_total", "Time that writes took to apply, by API and user."),
    ("quorate_write_bytes_total", "Size of writes in the log, by API and user."),
    ("quorate_writes_total", "Writes of the whole cluster, by API and user."),
    ("quorate_zookeeper_connections", "Open connections of ZooKeeper clients."),
    ("quorate_zookeeper_connections_total", "Accepted connections of ZooKeeper clients."),
    ("quorate_zookeeper_ephemeral_nodes", "Ephemeral ZooKeeper nodes."),
    ("quorate_zookeeper_nodes", "ZooKeeper nodes."),
    ("quorate_zookeeper_nodes_bytes", "Memory of ZooKeeper nodes, ACLs and sessions in bytes."),
    ("quorate_zookeeper_quota_bytes", "Limit for the size of ZooKeeper's tree in bytes."),
    ("quorate_zookeeper_requests_total", "Requests of ZooKeeper clients."),
    ("quorate_zookeeper_sessions", "Sessions of ZooKeeper clients on all members."),
    ("quorate_zookeeper_used_bytes", "Size of ZooKeeper's tree in bytes."),
    ("quorate_zookeeper_watch_events_total", "Watch events sent to ZooKeeper clients."),
    ("quorate_zookeeper_watches", "Watches of this member's ZooKeeper clients."),
];

/// A member's name, and the directories that it writes to.
#[derive(Debug)]
pub(super) struct Description {
    info: String,
    dirs: Vec<PathBuf>,
}

impl Description {
    /// `wal_dir` is the directory of the log if it is not in `data_dir`.
    pub(super) fn new(name: &str, data_dir: &Path, wal_dir: Option<&Path>) -> Description {
        let dirs = [Some(data_dir), wal_dir].into_iter().flatten().map(Path::to_owned).collect();
        Description { info: member_info(name, data_dir), dirs }
    }

    pub(super) fn render(&self, text: &mut String) {
        text.push_str(&self.info);
        let name = "quorate_disk_free_bytes";
        push(text, format_args!("# TYPE {name} gauge\n"));
        for dir in &self.dirs {
            // Fails only for a directory that does not exist yet.
            let Ok(disk) = rustix::fs::statvfs(dir) else { continue };
            let free = disk.f_bavail.saturating_mul(disk.f_frsize);
            let dir = escaped(&dir.display().to_string());
            push(text, format_args!("{name}{{dir=\"{dir}\"}} {free}\n"));
        }
    }
}

pub(super) fn escaped(text: &str) -> String {
    text.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n")
}

/// The metric whose labels describe this member.
fn member_info(name: &str, data_dir: &Path) -> String {
    let name = escaped(name);
    let data_dir = escaped(&data_dir.display().to_string());
    format!(
        "# TYPE quorate_member_info gauge\nquorate_member_info{{release=\"{QUORATE_VERSION}\",name=\"{name}\",\
         data_dir=\"{data_dir}\"}} 1\n"
    )
}

/// Adds a `HELP` line before each `TYPE` line of a metric in [`HELP`].
pub(super) fn with_help(page: &str) -> String {
    let mut text = String::with_capacity(page.len() + 4096);
    let mut copied = 0;
    for (at, start) in page.match_indices("# TYPE quorate_") {
        let name =
            page[at + start.len() - "quorate_".len()..].split(' ').next().unwrap_or_default();
        if let Some((_, help)) = HELP.iter().find(|(known, _)| *known == name) {
            text.push_str(&page[copied..at]);
            push(&mut text, format_args!("# HELP {name} {help}\n"));
            copied = at;
        }
    }
    text + &page[copied..]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_stands_before_the_type() {
        let page = "a 1\n# TYPE quorate_redis_keys gauge\nquorate_redis_keys 2\n# TYPE quorate_x gauge\nquorate_x 3\n";
        let expected = page.replace(
            "# TYPE quorate_redis_keys",
            "# HELP quorate_redis_keys Redis keys.\n# TYPE quorate_redis_keys",
        );
        assert_eq!(with_help(page), expected);
    }

    #[test]
    fn labels_are_escaped() {
        let info = member_info("a\"b", Path::new("/data\\x"));
        assert!(info.contains(r#"name="a\"b",data_dir="/data\\x"} 1"#), "{info}");
    }

    #[test]
    fn free_space_is_that_of_each_directory() {
        let dir = tempfile::tempdir().unwrap();
        let mut text = String::new();
        let missing = dir.path().join("missing");
        Description::new("a", dir.path(), Some(&missing)).render(&mut text);
        let free = text.lines().filter(|line| line.starts_with("quorate_disk_free_bytes{"));
        let free: Vec<_> = free.collect();
        let prefix = format!("quorate_disk_free_bytes{{dir=\"{}\"}} ", dir.path().display());
        assert_eq!(free.len(), 1, "{text}");
        assert!(free[0].strip_prefix(&prefix).unwrap().parse::<u64>().unwrap() > 0, "{text}");
    }
}
