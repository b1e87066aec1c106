//! Checkers: each one reads a client history and reports the violations of one guarantee.
//!
//! All checkers are pure functions. [`timeline`] reconstructs the actual history of the store from the watchers that
//! watch all keys. These watchers see every revision, because every revision changes a key. Four checkers compare
//! against this timeline: [`revisions`] checks every write, [`serializable`] every read, [`watch`] every watcher and
//! [`lease`] every lease. [`linearizable`] and [`append`] do not trust revisions: they use only the values that clients
//! wrote and read, and the times of the calls.

use std::fmt;

use super::history::{Call, History};

pub mod append;
pub mod lease;
pub mod linearizable;
pub mod revisions;
pub mod serializable;
mod show;
pub mod timeline;
pub mod watch;

use lease::Tolerance;
use timeline::Timeline;

/// Maximum number of calls listed for a violation.
const CALLS_MAX: usize = 12;

/// A violated guarantee.
#[derive(Debug, Clone)]
pub struct Violation {
    /// The name of the checker and of its violated rule.
    pub rule: &'static str,
    /// The source of the rule.
    pub source: &'static str,
    /// What was expected, and what was observed.
    pub text: String,
    /// The calls involved.
    pub calls: Vec<String>,
}

impl Violation {
    /// A violation of `rule` without calls.
    pub fn new(rule: &'static str, source: &'static str, text: String) -> Violation {
        Violation { rule, source, text, calls: Vec::new() }
    }

    /// Adds the calls involved.
    pub fn of<'c>(mut self, calls: impl IntoIterator<Item = &'c Call>) -> Violation {
        self.calls.extend(calls.into_iter().take(CALLS_MAX).map(show::call));
        self
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}: {}", self.rule, self.text)?;
        for call in &self.calls {
            writeln!(f, "    {call}")?;
        }
        write!(f, "    (rule: {})", self.source)
    }
}

/// The results of all checkers.
#[derive(Debug, Default)]
pub struct Verdict {
    pub violations: Vec<Violation>,
    /// The parts of the history that were too complex to check, or were not observed completely. A history with
    /// undecided parts does not pass.
    pub undecided: Vec<String>,
    /// Descriptions of what was checked.
    pub checked: Vec<String>,
}

impl Verdict {
    /// Whether everything was checked and nothing was violated.
    pub fn is_good(&self) -> bool {
        self.violations.is_empty() && self.undecided.is_empty()
    }

    fn add(&mut self, other: Verdict) {
        self.violations.extend(other.violations);
        self.undecided.extend(other.undecided);
        self.checked.extend(other.checked);
    }
}

impl fmt::Display for Verdict {
    /// Lists the first violations of each rule, what is undecided, and what was checked.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = std::collections::BTreeMap::<_, usize>::new();
        for violation in &self.violations {
            let count = shown.entry(violation.rule).or_default();
            *count += 1;
            if *count <= 3 {
                writeln!(f, "VIOLATION {violation}")?;
            }
        }
        for (rule, count) in shown.iter().filter(|(_, count)| **count > 3) {
            writeln!(f, "… {} more of: {rule}", count - 3)?;
        }
        for text in &self.undecided {
            writeln!(f, "UNDECIDED {text}")?;
        }
        for text in &self.checked {
            writeln!(f, "checked {text}")?;
        }
        Ok(())
    }
}

/// Runs all checkers on `history`.
pub fn check_history(history: &History, tolerance: Tolerance) -> Verdict {
    let (timeline, mut verdict) = Timeline::of(history);
    let (writers, found) = revisions::check_history(history, &timeline);
    verdict.add(found);
    verdict.add(serializable::check_history(history, &timeline));
    verdict.add(watch::check_history(history, &timeline));
    verdict.add(lease::check_history(history, &timeline, &writers, tolerance));
    verdict.add(linearizable::check_history(history));
    verdict.add(append::check_history(history));
    verdict
}
