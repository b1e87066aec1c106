//! The busiest writers of the cluster, by API and user.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::client::metrics::{MetricsPage, label_in};
use crate::go;
use crate::print::aligned;

const COLUMNS: [&str; 5] = ["API", "USER", "WRITES/S", "BYTES/S", "APPLY TIME"];

/// The number of writers on the screen.
const SHOWN_MAX: usize = 5;

/// The counters of a writer, in the order of [`Totals`].
const COUNTERS: [&str; 3] =
    ["quorate_writes_total", "quorate_write_bytes_total", "quorate_write_apply_seconds_total"];

/// Writes, bytes and seconds of apply time, by API and user.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Totals(BTreeMap<(String, String), [f64; 3]>);

/// The rates of one user through one API.
#[derive(Debug, PartialEq)]
pub(super) struct Writer {
    api: String,
    user: String,
    writes_per_second: f64,
    bytes_per_second: f64,
    /// The fraction of wall-clock time that was spent applying its commands.
    apply_share: f64,
}

impl Totals {
    pub(super) fn of(page: &MetricsPage) -> Totals {
        let mut totals = Totals::default();
        for (at, name) in COUNTERS.into_iter().enumerate() {
            for (labels, value) in page.samples(name) {
                if let Some(writer) = label_in(labels, "api").zip(label_in(labels, "user")) {
                    totals.0.entry(writer).or_default()[at] = value;
                }
            }
        }
        totals
    }

    /// The writers that were active in the `seconds` since `before`, by descending apply time.
    pub(super) fn writers_since(&self, before: &Totals, seconds: f64) -> Vec<Writer> {
        let mut writers = Vec::new();
        for (writer, now) in &self.0 {
            let before = before.0.get(writer).copied().unwrap_or_default();
            let [writes_per_second, bytes_per_second, apply_share] =
                std::array::from_fn(|at| (now[at] - before[at]) / seconds);
            let (api, user) = writer.clone();
            if writes_per_second > 0.0 {
                writers.push(Writer {
                    api,
                    user,
                    writes_per_second,
                    bytes_per_second,
                    apply_share,
                });
            }
        }
        writers.sort_by(|one, other| other.apply_share.total_cmp(&one.apply_share));
        writers
    }
}

impl Writer {
    pub(super) fn to_json(&self) -> Value {
        json!({
            "api": self.api,
            "user": self.user,
            "writes_per_second": self.writes_per_second,
            "bytes_per_second": self.bytes_per_second,
            "apply_share": self.apply_share,
        })
    }

    fn cells(&self) -> Vec<String> {
        let user = if self.user.is_empty() { "-" } else { &self.user };
        vec![
            self.api.escape_debug().to_string(),
            user.escape_debug().to_string(),
            format!("{:.0}", self.writes_per_second),
            go::format_bytes(self.bytes_per_second as u64),
            format!("{:.1}%", self.apply_share * 100.0),
        ]
    }
}

/// The headings, and one line for each of the busiest writers.
pub(super) fn table(writers: &[Writer]) -> Vec<String> {
    let cells: Vec<_> = writers.iter().take(SHOWN_MAX).map(Writer::cells).collect();
    aligned(&COLUMNS, &cells, &[0, 1])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn totals(writers: &[(&str, &str, [f64; 3])]) -> Totals {
        let mut page = String::new();
        for (api, user, values) in writers {
            for (name, value) in COUNTERS.iter().zip(values) {
                page += &format!("{name}{{api=\"{api}\",user=\"{user}\"}} {value}\n");
            }
        }
        Totals::of(&MetricsPage(page))
    }

    #[test]
    fn writers_are_ordered_by_apply_time() {
        let idle = ("zookeeper", "", [5.0, 50.0, 9.0]);
        let before = totals(&[("etcd", "", [100.0, 1000.0, 1.0]), idle]);
        let script = ("redis", "a \\\"b\u{1b}", [2.0, 100.0, 1.5]);
        let now = totals(&[("etcd", "", [300.0, 5000.0, 1.1]), idle, script]);
        let lines = table(&now.writers_since(&before, 2.0));
        let words = |line: &String| line.split_whitespace().collect::<Vec<_>>().join(" ");
        let rows: Vec<String> = lines[1..].iter().map(words).collect();
        assert_eq!(rows, [r#"redis a \"b\u{1b} 1 50 B 75.0%"#, "etcd - 100 2.0 kB 5.0%"]);
    }
}
