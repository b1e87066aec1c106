//! What the sources of notices share.

use std::time::Duration;

use quorate_base::notices::Finding;

/// The interval of the checks.
pub(crate) const TICK: Duration = Duration::from_secs(1);

/// What a failover or a start causes counts only after this time.
pub(super) const FAILOVER_TIME: Duration = Duration::from_millis(2500);

/// A finding that needs an operator, although all clients are served.
pub(super) fn warning(kind: &str, text: impl ToString) -> Finding {
    Finding { kind: kind.to_owned(), text: text.to_string(), ..Finding::default() }
}

/// A finding that keeps clients from being served, or endangers data.
pub(super) fn critical(kind: &str, text: impl ToString) -> Finding {
    Finding { is_critical: true, ..warning(kind, text) }
}

/// The time `unix_seconds` in UTC, to the minute.
pub(super) fn date(unix_seconds: i64) -> String {
    let Ok(at) = time::OffsetDateTime::from_unix_timestamp(unix_seconds) else {
        return "an unknown time".to_owned();
    };
    format!("{} {:02}:{:02} UTC", at.date(), at.hour(), at.minute())
}
