//! Metrics of the writes of each API and user.

use std::time::Duration;

use super::description::escaped;
use super::text::push;

/// The writes of one user through one API that this member has applied.
#[derive(Debug, Clone)]
pub struct Writes {
    /// The name of the API.
    pub api: &'static str,
    /// The user; empty for clients without a login.
    pub user: String,
    /// Their number.
    pub requests: u64,
    /// Their size in the log.
    pub bytes: u64,
    /// The time that they took to apply.
    pub apply_time: Duration,
}

pub(super) fn render(all: &[Writes], text: &mut String) {
    let mut counter = |name: &str, value: fn(&Writes) -> f64| {
        push(text, format_args!("# TYPE {name} counter\n"));
        for writes in all {
            let (api, user) = (writes.api, escaped(&writes.user));
            push(text, format_args!("{name}{{api=\"{api}\",user=\"{user}\"}} {}\n", value(writes)));
        }
    };
    counter("quorate_writes_total", |writes| writes.requests as f64);
    counter("quorate_write_bytes_total", |writes| writes.bytes as f64);
    counter("quorate_write_apply_seconds_total", |writes| writes.apply_time.as_secs_f64());
}
