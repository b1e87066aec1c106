//! Metrics of the writes of each API. Users are named only on request, because `/metrics` needs no login.

use std::time::Duration;

use super::text::{Family, escaped};

/// The writes of one user through one API that this member has applied.
#[derive(Debug, Clone)]
pub struct Writes {
    /// The name of the API.
    pub api: &'static str,
    /// The user; empty for clients without a login.
    pub user: String,
    /// The number of writes.
    pub requests: u64,
    /// Their size in the log.
    pub bytes: u64,
    /// The time that they took to apply.
    pub apply_time: Duration,
}

/// Appends the metrics of `all`, which are ordered by API.
pub(super) fn render(all: &[Writes], names_users: bool, text: &mut String) {
    let mut append = |family: Family, value: fn(&Writes) -> f64| {
        family.header(text);
        for group in all.chunk_by(|one, next| !names_users && one.api == next.api) {
            let api = group[0].api;
            let sum: f64 = group.iter().map(value).sum();
            if names_users {
                let user = escaped(&group[0].user);
                family.sample(text, format_args!("api=\"{api}\",user=\"{user}\""), sum);
            } else {
                family.sample(text, format_args!("api=\"{api}\""), sum);
            }
        }
    };
    let family = Family::counter("quorate_writes_total", "Writes of the whole cluster, by API.");
    append(family, |writes| writes.requests as f64);
    let family = Family::counter("quorate_write_bytes_total", "Size of writes in the log, by API.");
    append(family, |writes| writes.bytes as f64);
    let family = Family::counter(
        "quorate_write_apply_seconds_total",
        "Time that writes took to apply, by API.",
    );
    append(family, |writes| writes.apply_time.as_secs_f64());
}
