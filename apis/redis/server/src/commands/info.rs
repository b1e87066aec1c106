//! INFO: server statistics in the Redis format.

use std::sync::LazyLock;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use quorate_base::metrics::Process;
use quorate_base::release;
use quorate_redis::reply::Reply;
use quorate_tasks::clock;

use crate::service::TrackingStats;
use crate::session::{ServerMode, Session};

/// The constant lines of the section `Persistence`. They never change, because clients are not served while data is
/// loading, and every acknowledged write is already on disk.
const PERSISTENCE: &str = "loading:0\nasync_loading:0\nrdb_changes_since_last_save:0\nrdb_bgsave_in_progress:0\n\
    rdb_last_bgsave_status:ok\nrdb_last_bgsave_time_sec:0\naof_enabled:1\naof_rewrite_in_progress:0\n\
    aof_last_bgrewrite_status:ok\naof_last_write_status:ok\n";

/// All sections, in the order of the output.
const SECTIONS: &str = "Server Clients Memory Persistence Stats Replication CPU Modules Commandstats Errorstats Cluster Keyspace";

/// Sections that are not part of the default output.
const ON_REQUEST: [&str; 1] = ["Commandstats"];

/// Formats a number of bytes like Redis, for example `1.85M`.
fn human(bytes: u64) -> String {
    const UNITS: [char; 4] = ['T', 'G', 'M', 'K'];
    let units = UNITS.iter().zip([40, 30, 20, 10]);
    let unit = units.map(|(unit, bits)| (unit, 1_u64 << bits)).find(|(_, size)| bytes >= *size);
    match unit {
        Some((unit, size)) => format!("{:.2}{unit}", bytes as f64 / size as f64),
        None => format!("{bytes}B"),
    }
}

/// Whether INFO with `arguments` includes `section`.
fn is_requested(section: &str, arguments: &[Bytes]) -> bool {
    let has = |name: &str| arguments[1..].iter().any(|it| it.eq_ignore_ascii_case(name.as_bytes()));
    let wants_default = arguments.len() == 1 || has("default");
    wants_default && !ON_REQUEST.contains(&section)
        || has(section)
        || has("all")
        || has("everything")
}

/// The reply to INFO with `arguments`. `sections` has the name and the lines of each section.
pub(super) fn select_sections(sections: &[(&str, String)], arguments: &[Bytes]) -> Reply {
    let wanted = sections.iter().filter(|(name, _)| is_requested(name, arguments));
    let text: Vec<String> = wanted.map(|(name, lines)| format!("# {name}\n{lines}")).collect();
    Reply::Verbatim(text.join("\n").replace('\n', "\r\n"))
}

impl Session {
    pub(crate) async fn info(&self, arguments: &[Bytes]) -> Reply {
        if ["Stats", "Commandstats", "Errorstats"].iter().any(|name| is_requested(name, arguments))
        {
            self.count_scripts().await;
        }
        let process = LazyLock::new(Process::read);
        let mut sections = Vec::new();
        for name in SECTIONS.split(' ').filter(|name| is_requested(name, arguments)) {
            let lines = match name {
                "Server" => self.server_info().await,
                "Clients" => self.client_info(),
                "Memory" => self.memory_info(*process).await,
                "Persistence" => {
                    format!("{PERSISTENCE}rdb_last_save_time:{}\n", clock::unix_ms() / 1000)
                }
                "Stats" => self.stats_info(),
                "Replication" => self.replication_info(),
                "CPU" => format!(
                    "used_cpu_sys:{:.6}\nused_cpu_user:{:.6}\nused_cpu_sys_children:0.000000\n\
                     used_cpu_user_children:0.000000\n",
                    process.system_seconds, process.user_seconds,
                ),
                "Commandstats" => self.api.registry.stats.command_lines(),
                "Errorstats" => self.api.registry.stats.error_lines(),
                "Cluster" => {
                    format!("cluster_enabled:{}\n", u8::from(self.mode == ServerMode::Cluster))
                }
                "Keyspace" => self.keyspace_info(),
                _ => String::new(),
            };
            sections.push((name, lines));
        }
        select_sections(&sections, arguments)
    }

    /// Adds the commands that scripts have called to the statistics. Every member executes all scripts.
    async fn count_scripts(&self) {
        let state = self.api.member.reads.state().await;
        self.api.registry.stats.add_scripts(|| state.redis(0, 0, 0).script_stats());
    }

    pub(super) async fn server_info(&self) -> String {
        let identity = self.api.member.identity();
        let port = self.entry.local_address.rsplit_once(':').map_or("0", |(_, port)| port);
        let up = clock::now().saturating_duration_since(self.api.registry.stats.since).as_secs();
        format!(
            "redis_version:{}\nserver_name:quorate\nquorate_version:{}\nredis_mode:{}\n\
             os:{}\narch_bits:64\nprocess_id:{}\nrun_id:{:040x}\ntcp_port:{port}\n\
             server_time_usec:{}\nuptime_in_seconds:{up}\nuptime_in_days:{}\nhz:4\nconfigured_hz:4\n\
             executable:\nconfig_file:\n",
            release::REDIS,
            release::QUORATE_VERSION,
            self.mode.name(),
            std::env::consts::OS,
            std::process::id(),
            identity.member_id.0,
            self.api.service.now_ms().await * 1000,
            up / 86_400,
        )
    }

    fn client_info(&self) -> String {
        let entries = self.api.registry.entries();
        let connected = entries.len();
        let blocked = entries.iter().filter(|entry| entry.info.lock().is_blocked).count();
        let keys = self.api.service.pubsub().awaited_keys();
        let tracking = self.api.service.tracking().stats().clients;
        let clients_max = self.api.registry.clients_max.load(Relaxed);
        format!(
            "connected_clients:{connected}\ncluster_connections:0\nmaxclients:{clients_max}\n\
             blocked_clients:{blocked}\ntracking_clients:{tracking}\nclients_in_timeout_table:0\n\
             total_blocking_keys:{keys}\n"
        )
    }

    /// Builds the section `Memory`. `used_memory` and its peak count only the keys, because `maxmemory` limits only the
    /// keys. The resident size covers the whole process.
    async fn memory_info(&self, process: Process) -> String {
        let size = self.api.service.stats();
        let bytes_max = if size.bytes_max == u64::MAX { 0 } else { size.bytes_max };
        let policy = self.api.service.setting("maxmemory-policy").await;
        let used = size.bytes;
        let resident = process.resident_bytes;
        let peak = size.bytes_peak;
        let ratio = resident as f64 / used.max(1) as f64;
        let percent = used as f64 / peak.max(1) as f64 * 100.0;
        format!(
            "used_memory:{used}\nused_memory_human:{}\nused_memory_rss:{resident}\nused_memory_rss_human:{}\n\
             used_memory_peak:{peak}\nused_memory_peak_human:{}\n\
             used_memory_peak_perc:{percent:.2}%\nused_memory_dataset:{used}\n\
             total_system_memory:{}\ntotal_system_memory_human:{}\nused_memory_lua:0\n\
             maxmemory:{bytes_max}\nmaxmemory_human:{}\nmaxmemory_policy:{}\n\
             mem_fragmentation_ratio:{ratio:.2}\nmem_fragmentation_bytes:{}\nmem_allocator:mimalloc\n\
             lazyfree_pending_objects:0\nlazyfreed_objects:0\n",
            human(used),
            human(resident),
            human(peak),
            process.machine_bytes,
            human(process.machine_bytes),
            human(bytes_max),
            policy.unwrap_or_else(|| "noeviction".to_owned()),
            resident.saturating_sub(used),
        )
    }

    /// The counters that CONFIG RESETSTAT resets, with their names in INFO.
    fn counters(&self) -> [(&'static str, u64); 10] {
        let counts = &self.api.registry.counts;
        let traffic = &self.api.registry.traffic;
        let size = self.api.service.stats();
        [
            ("total_connections_received", counts.connections.load(Relaxed)),
            ("total_commands_processed", counts.commands.load(Relaxed)),
            ("total_net_input_bytes", traffic.received.load(Relaxed)),
            ("total_net_output_bytes", traffic.sent.load(Relaxed)),
            ("rejected_connections", counts.refused.load(Relaxed)),
            ("expired_subkeys", size.expired_fields),
            ("expired_keys", size.expired),
            ("evicted_keys", size.evicted),
            ("keyspace_hits", size.hits),
            ("keyspace_misses", size.misses),
        ]
    }

    /// CONFIG RESETSTAT.
    pub(super) async fn reset_stats(&self) {
        self.count_scripts().await;
        self.api.registry.stats.reset(&self.counters());
    }

    fn stats_info(&self) -> String {
        let stats = &self.api.registry.stats;
        let lines = self.counters();
        let lines = lines.map(|(name, now)| format!("{name}:{}\n", stats.since_reset(name, now)));
        let [channels, patterns, shards] = self.api.service.pubsub().counts();
        let TrackingStats { keys, items, prefixes, .. } = self.api.service.tracking().stats();
        let per_second = stats.per_second(self.api.registry.counts.commands.load(Relaxed));
        format!(
            "{}instantaneous_ops_per_sec:{per_second}\ntotal_error_replies:{}\npubsub_channels:{channels}\n\
             pubsub_patterns:{patterns}\npubsubshard_channels:{shards}\nlatest_fork_usec:0\n\
             tracking_total_keys:{keys}\ntracking_total_items:{items}\ntracking_total_prefixes:{prefixes}\n",
            lines.concat(),
            stats.errors(),
        )
    }

    fn replication_info(&self) -> String {
        let others = self.api.service.replicas_in_sync();
        let index = self.api.member.node().applied_index();
        // Clients can send writes to any member, so every member reports itself as master.
        format!("role:master\nconnected_slaves:{others}\nmaster_repl_offset:{index}\n")
    }

    fn keyspace_info(&self) -> String {
        let size = self.api.service.stats();
        let used = size.keys.iter().enumerate().filter(|(_, (keys, _))| *keys > 0);
        used.map(|(number, (keys, expires))| {
            format!("db{number}:keys={keys},expires={expires},avg_ttl=0\n")
        })
        .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: everything was in megabytes.
    #[test]
    fn sizes_have_the_largest_unit_that_fits() {
        let sizes = [0, 1023, 1024, 1_942_760, 25_276_125_184, 3 << 40].map(human);
        assert_eq!(sizes, ["0B", "1023B", "1.00K", "1.85M", "23.54G", "3.00T"]);
    }
}
