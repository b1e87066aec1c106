//! Requests by client version.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::text::{Family, escaped};

/// The maximum number of versions with counters of their own, because clients can send any version.
const VERSIONS_MAX: usize = 64;

/// Version strings longer than this share one counter, because each version takes memory and a line of `/metrics`.
const VERSION_BYTES_MAX: usize = 64;

const OTHER: &str = "other";

/// The counters of one thread for `etcd_server_client_requests_total`.
///
/// Each new version takes the first free slot and keeps it forever, so that counting needs no lock.
#[derive(Debug)]
pub(super) struct Clients {
    versions: [OnceLock<Version>; VERSIONS_MAX],
    others: Version,
}

#[derive(Debug)]
struct Version {
    name: Box<str>,
    unary: AtomicU64,
    stream: AtomicU64,
}

impl Version {
    fn new(name: &str) -> Self {
        Version { name: name.into(), unary: AtomicU64::new(0), stream: AtomicU64::new(0) }
    }

    fn count(&self, is_stream: bool) {
        let counter = if is_stream { &self.stream } else { &self.unary };
        counter.fetch_add(1, Relaxed);
    }
}

impl Default for Clients {
    fn default() -> Self {
        Clients { versions: [const { OnceLock::new() }; VERSIONS_MAX], others: Version::new(OTHER) }
    }
}

impl Clients {
    pub(super) fn count(&self, name: &str, is_stream: bool) {
        if name.len() > VERSION_BYTES_MAX {
            return self.others.count(is_stream);
        }
        let mut slots = self.versions.iter().map(|slot| slot.get_or_init(|| Version::new(name)));
        slots.find(|version| *version.name == *name).unwrap_or(&self.others).count(is_stream);
    }

    fn all(&self) -> impl Iterator<Item = &Version> {
        self.versions.iter().map_while(OnceLock::get).chain([&self.others])
    }
}

/// Appends Prometheus's text for the counters of several threads.
pub(super) fn render<'a>(all: impl Iterator<Item = &'a Clients>, text: &mut String) {
    let mut sums = BTreeMap::<Box<str>, [u64; 2]>::new();
    for clients in all {
        for version in clients.all() {
            let sum = sums.entry(version.name.clone()).or_default();
            sum[0] += version.stream.load(Relaxed);
            sum[1] += version.unary.load(Relaxed);
        }
    }
    let family = Family::counter(
        "etcd_server_client_requests_total",
        "Calls, by the API version that the client reports.",
    );
    family.header(text);
    for (version, sum) in sums {
        let label = escaped(&version);
        for (kind, count) in ["stream", "unary"].into_iter().zip(sum) {
            if count > 0 {
                let labels = format!("client_api_version=\"{label}\",type=\"{kind}\"");
                family.sample(text, labels, count);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_are_counted_by_version() {
        let clients = Clients::default();
        for _ in 0..3 {
            clients.count("3.7", false);
        }
        clients.count("3.7", true);
        clients.count("\"\\", false);
        let mut text = String::new();
        let other = Clients::default();
        other.count("3.7", true);
        render([&clients, &other].into_iter(), &mut text);
        let lines: Vec<&str> = text.lines().collect();
        let counted = |version: &str, kind: &str, count: u64| {
            format!(
                "etcd_server_client_requests_total{{client_api_version=\"{version}\",\
                 type=\"{kind}\"}} {count}"
            )
        };
        assert_eq!(lines[2], counted("\\\"\\\\", "unary", 1));
        assert_eq!(lines[3], counted("3.7", "stream", 2));
        assert_eq!(lines[4], counted("3.7", "unary", 3));
    }

    #[test]
    fn number_and_length_of_versions_are_limited() {
        let clients = Clients::default();
        clients.count(&"3".repeat(VERSION_BYTES_MAX + 1), false);
        for number in 0..10 * VERSIONS_MAX {
            clients.count(&number.to_string(), false);
        }
        let counted: Vec<u64> = clients.all().map(|one| one.unary.load(Relaxed)).collect();
        assert_eq!(counted.len(), VERSIONS_MAX + 1);
        assert_eq!(counted[VERSIONS_MAX], 9 * VERSIONS_MAX as u64 + 1);
    }
}
