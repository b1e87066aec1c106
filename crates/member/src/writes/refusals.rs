//! Tells clients and operators the way out when a request is refused for time, memory, space or history.
//!
//! Each front end has a table of [`Remedy`], and applies it to the errors that it sends. The texts are not extended
//! where they arise, because a script can store an error, so all releases must compute the same one in `apply`.
//!
//! **Invariant:** of an error, only the text in a table is logged. A script can return any error, so the rest may be
//! a secret.

use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_state::{Caller, KeyRange};
use quorate_tasks::clock;

use super::limits::HistoryUsage;
use crate::Client;

/// Each warning is logged at most this often, because clients repeat refused requests.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// A warning that names keys is logged for this many different ranges and clients in each interval. The others are
/// only counted.
const SUBJECTS_MAX: usize = 20;

/// Longer errors are not searched. They come from scripts, or quote a request.
const ERROR_BYTES_MAX: usize = 1024;

/// A refusal and its way out. `docs/troubleshooting.md` lists each `error`.
#[derive(Debug)]
pub struct Remedy {
    /// The part of the error's text that identifies it.
    pub error: &'static str,
    /// What to do, as a clause in lower case.
    pub advice: &'static str,
    is_appended: bool,
}

impl Remedy {
    /// The advice is logged, and appended to the error.
    pub const fn appended(error: &'static str, advice: &'static str) -> Remedy {
        Remedy { error, advice, is_appended: true }
    }

    /// The advice is only logged: the error has no text, names its remedy already, or is compared as a whole by clients.
    pub const fn logged(error: &'static str, advice: &'static str) -> Remedy {
        Remedy { error, advice, is_appended: false }
    }

    fn append_to(&self, error: &str) -> String {
        if !error.ends_with('.') {
            return format!("{error}; {}", self.advice);
        }
        let (first, rest) = self.advice.split_at(1);
        format!("{error} {}{rest}.", first.to_ascii_uppercase())
    }
}

/// Logs the refusals of one member at a bounded rate.
#[derive(Debug, Default)]
pub struct Refusals(Mutex<HashMap<(&'static str, &'static str), Occurrences>>);

#[derive(Debug, Default)]
struct Occurrences {
    unlogged: u64,
    /// The start of the current interval.
    logged_at: Option<Instant>,
    /// Hashes of what the warnings of that interval were about.
    subjects: Vec<u64>,
}

impl Refusals {
    /// Logs `error` if `remedies` lists it; the first match counts. Returns the text to send instead, if there is one.
    pub fn explain(&self, api: &'static str, remedies: &[Remedy], error: &str) -> Option<String> {
        if error.len() > ERROR_BYTES_MAX {
            return None;
        }
        let remedy = remedies.iter().find(|remedy| error.contains(remedy.error))?;
        self.log(api, remedy);
        remedy.is_appended.then(|| remedy.append_to(error))
    }

    /// Logs a refusal, with the number of its kind since the last such line.
    pub fn log(&self, api: &'static str, remedy: &Remedy) {
        if let Some(refused) = self.count(api, remedy.error) {
            tracing::warn!(api, refused, "refused a request: {}; {}", remedy.error, remedy.advice);
        }
    }

    /// Like [`Refusals::log`], but names the keys and the client. A client that repeats its request hides no other.
    pub fn log_keys(
        &self,
        api: &'static str,
        remedy: &Remedy,
        client: &Client,
        keys: KeyRange<'_>,
    ) {
        let user = match client.caller() {
            Caller::User { name, .. } => Some(&**name),
            Caller::Anonymous | Caller::Member => None,
        };
        let address = client.address();
        let subject = BuildHasherDefault::<DefaultHasher>::new().hash_one((keys, user, address));
        let due =
            self.0.lock().entry((api, remedy.error)).or_default().count(clock::now(), subject);
        let Some(refused) = due else { return };
        tracing::warn!(
            api,
            refused,
            %keys,
            user,
            address = address.map(tracing::field::display),
            "refused a request: {}; {}",
            remedy.error,
            remedy.advice
        );
    }

    /// Counts an occurrence of `topic`. If a warning about it is due, returns the occurrences since the last one.
    pub fn count(&self, api: &'static str, topic: &'static str) -> Option<u64> {
        self.0.lock().entry((api, topic)).or_default().count(clock::now(), 0)
    }
}

impl Occurrences {
    fn count(&mut self, now: Instant, subject: u64) -> Option<u64> {
        self.unlogged += 1;
        if self.logged_at.is_none_or(|at| now >= at + WARNING_INTERVAL) {
            self.logged_at = Some(now);
            self.subjects.clear();
        }
        if self.subjects.len() == SUBJECTS_MAX || self.subjects.contains(&subject) {
            return None;
        }
        self.subjects.push(subject);
        Some(std::mem::take(&mut self.unlogged))
    }
}

/// Logs when etcd's history becomes full, and when it has room again.
#[derive(Debug, Default)]
pub(super) struct HistoryLog {
    is_full: bool,
}

impl HistoryLog {
    /// Logs a change of the state, and returns whether there was one.
    pub(super) fn update(&mut self, usage: HistoryUsage) -> bool {
        let HistoryUsage { bytes, share_bytes } = usage;
        // The share moves with the measured memory, so the state ends well below the size at which it begins.
        let is_full =
            if self.is_full { bytes > share_bytes - share_bytes / 8 } else { usage.is_full() };
        if std::mem::replace(&mut self.is_full, is_full) == is_full {
            return false;
        }
        if is_full {
            tracing::warn!(
                bytes,
                share_bytes,
                "etcd's history is full, so puts are refused; compact it now with `quoratectl compaction`, and set or \
                 shorten --auto-compaction-retention"
            );
        } else {
            tracing::info!(bytes, share_bytes, "etcd's history has room again");
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_follows_the_unchanged_error() {
        let remedies = [Remedy::logged("exact", "wait"), Remedy::appended("full", "delete keys")];
        let refusals = Refusals::default();
        let explain = |error| refusals.explain("test", &remedies, error);
        assert_eq!(explain("it is full").unwrap(), "it is full; delete keys");
        assert_eq!(explain("It is full.").unwrap(), "It is full. Delete keys.");
        assert_eq!([explain("exact and full"), explain("other")], [None, None]);
    }

    #[test]
    fn warning_is_due_once_per_interval_and_counts_the_rest() {
        let began = clock::now();
        let mut occurrences = Occurrences::default();
        let due =
            [0, 1, 59, 60, 61].map(|at| occurrences.count(began + Duration::from_secs(at), 0));
        assert_eq!(due, [Some(1), None, None, Some(3), None]);
    }

    #[test]
    fn each_subject_is_logged_once_up_to_a_limit() {
        let now = clock::now();
        let mut occurrences = Occurrences::default();
        assert_eq!([1, 1, 2].map(|it| occurrences.count(now, it)), [Some(1), None, Some(2)]);
        assert_eq!((0..99).filter_map(|it| occurrences.count(now, it)).count(), SUBJECTS_MAX - 2);
    }

    #[test]
    fn history_near_a_moving_share_is_logged_once() {
        let mut log = HistoryLog::default();
        let samples = [(0, 0), (900, 1000), (990, 1000), (990, 1050), (990, 1000), (10, 1000)];
        let logged =
            samples.map(|(bytes, share_bytes)| log.update(HistoryUsage { bytes, share_bytes }));
        assert_eq!(logged, [false, false, true, false, false, true]);
    }
}
