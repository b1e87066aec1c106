//! Metrics about this process from the kernel, with the names of Prometheus's client libraries.

use std::fs;

use rustix::param::{clock_ticks_per_second, page_size};
use rustix::process::{Resource, getrlimit};

use super::text::Family;

/// The fields of `/proc/self/stat` after the process name, which can have spaces.
struct Stat(Vec<u64>);

impl Stat {
    fn read() -> Option<Stat> {
        let text = fs::read_to_string("/proc/self/stat").ok()?;
        let (_, fields) = text.rsplit_once(')')?;
        Some(Stat(fields.split_whitespace().map(|field| field.parse().unwrap_or(0)).collect()))
    }

    /// A field, by its number in proc(5).
    fn field(&self, number: usize) -> u64 {
        self.0.get(number - 3).copied().unwrap_or(0)
    }
}

/// The boot time in seconds since the Unix epoch.
fn boot_seconds() -> Option<u64> {
    let text = fs::read_to_string("/proc/stat").ok()?;
    text.lines().find_map(|line| line.strip_prefix("btime ")?.trim().parse().ok())
}

/// Bytes received and sent over IP, by all processes in the same network namespace.
fn network_bytes() -> Option<(u64, u64)> {
    let text = fs::read_to_string("/proc/self/net/netstat").ok()?;
    let mut lines = text.lines().filter_map(|line| line.strip_prefix("IpExt: "));
    let names = lines.next()?;
    let values = lines.next()?;
    let value = |wanted| {
        let mut pairs = names.split(' ').zip(values.split(' '));
        pairs.find(|(name, _)| *name == wanted)?.1.parse().ok()
    };
    Some((value("InOctets")?, value("OutOctets")?))
}

/// The number of open file descriptors.
pub fn open_files() -> Option<u64> {
    // Subtract the descriptor that reads this directory.
    Some(fs::read_dir("/proc/self/fd").ok()?.count().saturating_sub(1) as u64)
}

/// The resource usage of this process; 0 if unknown.
#[derive(Debug, Clone, Copy, Default)]
pub struct Process {
    /// CPU time in user mode.
    pub user_seconds: f64,
    /// CPU time in kernel mode.
    pub system_seconds: f64,
    /// Resident memory.
    pub resident_bytes: u64,
    /// The memory of the machine.
    pub machine_bytes: u64,
}

impl Process {
    /// The current usage.
    pub fn read() -> Process {
        let Some(stat) = Stat::read() else { return Process::default() };
        let seconds = |ticks: u64| ticks as f64 / clock_ticks_per_second() as f64;
        let memory = fs::read_to_string("/proc/meminfo").unwrap_or_default();
        let total = memory.lines().find_map(|line| line.strip_prefix("MemTotal:"));
        let kib = total.and_then(|line| line.trim().trim_end_matches(" kB").parse::<u64>().ok());
        Process {
            user_seconds: seconds(stat.field(14)),
            system_seconds: seconds(stat.field(15)),
            resident_bytes: stat.field(24) * page_size() as u64,
            machine_bytes: kib.unwrap_or(0) * 1024,
        }
    }
}

/// Appends Prometheus's text. Unknown values are omitted.
pub(super) fn render(text: &mut String) {
    if let Some(stat) = Stat::read() {
        let seconds = |ticks: u64| ticks as f64 / clock_ticks_per_second() as f64;
        let cpu = seconds(stat.field(14) + stat.field(15));
        Family::counter(
            "process_cpu_seconds_total",
            "CPU time in user and kernel mode, in seconds.",
        )
        .single(text, cpu);
        if let Some(boot) = boot_seconds() {
            let start = boot as f64 + seconds(stat.field(22));
            Family::gauge(
                "process_start_time_seconds",
                "When the process started, in seconds since the Unix epoch.",
            )
            .single(text, start);
        }
        Family::gauge("process_threads", "Threads of the process.").single(text, stat.field(20));
        Family::gauge("process_virtual_memory_bytes", "Virtual memory in bytes.")
            .single(text, stat.field(23));
        let resident = stat.field(24) * page_size() as u64;
        Family::gauge("process_resident_memory_bytes", "Resident memory in bytes.")
            .single(text, resident);
    }
    if let Some((received, sent)) = network_bytes() {
        Family::counter(
            "process_network_receive_bytes_total",
            "Bytes received over IP in the network namespace of the process.",
        )
        .single(text, received);
        Family::counter(
            "process_network_transmit_bytes_total",
            "Bytes sent over IP in the network namespace of the process.",
        )
        .single(text, sent);
    }
    // As in Go, "unlimited" is reported as the highest number.
    let memory_max = getrlimit(Resource::As).current.unwrap_or(u64::MAX);
    Family::gauge("process_virtual_memory_max_bytes", "Limit for virtual memory in bytes.")
        .single(text, memory_max);
    // etcd also reports open file descriptors under its own names.
    if let Some(open) = open_files() {
        for name in ["process_open_fds", "os_fd_used"] {
            Family::gauge(name, "Open file descriptors.").single(text, open);
        }
    }
    if let Some(limit) = getrlimit(Resource::Nofile).current {
        for name in ["process_max_fds", "os_fd_limit"] {
            Family::gauge(name, "Limit for open file descriptors.").single(text, limit);
        }
    }
}
