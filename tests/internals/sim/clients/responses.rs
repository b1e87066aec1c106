//! Responses to clients with the times of their calls, and the checks that the clients of several APIs share.

use std::collections::BTreeSet;
use std::time::Duration;

/// A response, with the start and end of its call.
pub(crate) struct TimedResponse<T> {
    pub(crate) begun: Duration,
    pub(crate) ended: Duration,
    pub(crate) value: T,
}

/// The results of increments by one.
#[derive(Default)]
pub(crate) struct Increments {
    pub(crate) known: Vec<TimedResponse<i64>>,
    /// The number of increments with unknown outcome.
    pub(crate) in_doubt: i64,
}

impl Increments {
    /// Checks that the results are in order, and that their number matches the final value `last`.
    pub(crate) fn violations(&self, name: &str, last: i64) -> Vec<String> {
        let mut violations = order_violations(name, &self.known);
        let certain = self.known.len() as i64;
        let in_doubt = self.in_doubt;
        if !(certain..=certain + in_doubt).contains(&last) {
            let text = format!("{name} is {last} after {certain} calls and {in_doubt} in doubt");
            violations.push(text);
        }
        violations
    }
}

/// Checks that each number is returned once, and that later calls return higher ones.
pub(crate) fn order_violations(name: &str, known: &[TimedResponse<i64>]) -> Vec<String> {
    let mut violations = Vec::new();
    let distinct: BTreeSet<i64> = known.iter().map(|answer| answer.value).collect();
    if distinct.len() < known.len() {
        violations.push(format!("{name} had {} numbers in {} calls", distinct.len(), known.len()));
    }
    for answer in known {
        let is_wrong =
            |it: &&TimedResponse<i64>| it.begun > answer.ended && it.value < answer.value;
        if let Some(later) = known.iter().find(is_wrong) {
            violations.push(format!("{name} was {}, and later {}", answer.value, later.value));
        }
    }
    violations
}

/// Pairs of `intervals` that overlap.
pub(crate) fn overlaps(intervals: &[(Duration, Duration)]) -> Vec<String> {
    let mut sorted = intervals.to_vec();
    sorted.sort_unstable();
    let pairs = sorted.windows(2).filter(|pair| pair[1].0 < pair[0].1);
    pairs.map(|pair| format!("two had the lock: {pair:?}")).collect()
}
