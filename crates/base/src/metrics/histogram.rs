//! Histograms that are cheap enough for every request.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::text::push;

/// Bucket bounds that start with `first` and double.
pub const fn doubling<const N: usize>(first: u64) -> [u64; N] {
    let mut bounds = [first; N];
    let mut at = 1;
    while at < N {
        bounds[at] = 2 * bounds[at - 1];
        at += 1;
    }
    bounds
}

/// A histogram with atomic counters.
#[derive(Debug)]
pub struct AtomicHistogram {
    bounds: &'static [u64],
    /// The number of values in each bucket. The last bucket has the values above all bounds.
    counts: Box<[AtomicU64]>,
    sum: AtomicU64,
}

impl AtomicHistogram {
    /// An empty histogram. `bounds` are the upper bounds of the buckets, in ascending order.
    pub fn new(bounds: &'static [u64]) -> AtomicHistogram {
        let counts = (0..=bounds.len()).map(|_| AtomicU64::new(0)).collect();
        AtomicHistogram { bounds, counts, sum: AtomicU64::new(0) }
    }

    /// Counts `value`.
    pub fn add(&self, value: u64) {
        let at = self.bounds.partition_point(|bound| *bound < value);
        self.counts[at].fetch_add(1, Relaxed);
        self.sum.fetch_add(value, Relaxed);
    }

    /// A copy of the current counts.
    pub fn snapshot(&self) -> HistogramSnapshot {
        HistogramSnapshot {
            bounds: self.bounds,
            counts: self.counts.iter().map(|count| count.load(Relaxed)).collect(),
            sum: self.sum.load(Relaxed),
        }
    }
}

/// The counts of one or several histograms.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HistogramSnapshot {
    bounds: &'static [u64],
    counts: Vec<u64>,
    sum: u64,
}

impl HistogramSnapshot {
    /// Adds the counts of another histogram with the same bounds.
    pub(super) fn merge(mut self, other: &HistogramSnapshot) -> HistogramSnapshot {
        self.counts.iter_mut().zip(&other.counts).for_each(|(count, more)| *count += more);
        self.sum += other.sum;
        self
    }

    /// Whether there are no values.
    pub fn is_empty(&self) -> bool {
        self.counts.iter().all(|count| *count == 0)
    }

    /// Appends Prometheus's text. Values are divided by `unit`. `labels` are in the text format already.
    pub(super) fn render(&self, text: &mut String, name: &str, labels: &str, unit: f64) {
        let comma = if labels.is_empty() { "" } else { "," };
        let mut count = 0;
        for (bound, more) in self.bounds.iter().zip(&self.counts) {
            count += more;
            let bound = *bound as f64 / unit;
            push(text, format_args!("{name}_bucket{{{labels}{comma}le=\"{bound}\"}} {count}\n"));
        }
        count += self.counts.last().copied().unwrap_or(0);
        push(text, format_args!("{name}_bucket{{{labels}{comma}le=\"+Inf\"}} {count}\n"));
        let braces = if labels.is_empty() { String::new() } else { format!("{{{labels}}}") };
        let sum = self.sum as f64 / unit;
        push(text, format_args!("{name}_sum{braces} {sum}\n{name}_count{braces} {count}\n"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_counted_in_buckets() {
        static BOUNDS: [u64; 3] = doubling(100_000);
        let histogram = AtomicHistogram::new(&BOUNDS);
        for value in [1, 100_000, 100_001, 400_000, 900_000] {
            histogram.add(value);
        }
        let mut text = String::new();
        histogram.snapshot().merge(&histogram.snapshot()).render(&mut text, "x", "a=\"b\"", 1e9);
        let expected = "x_bucket{a=\"b\",le=\"0.0001\"} 4\nx_bucket{a=\"b\",le=\"0.0002\"} 6\n\
                        x_bucket{a=\"b\",le=\"0.0004\"} 8\nx_bucket{a=\"b\",le=\"+Inf\"} 10\n\
                        x_sum{a=\"b\"} 0.003000004\nx_count{a=\"b\"} 10\n";
        assert_eq!(text, expected);
    }
}
