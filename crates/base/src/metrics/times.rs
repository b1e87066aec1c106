//! Durations of calls. As in etcd, they are measured by request type. With `--metrics=extensive`, they are also
//! measured by method, from the first to the last byte.

use std::time::Duration;

use super::histogram::{AtomicHistogram, HistogramSnapshot, doubling};
use super::method::{Kind, MethodName, labels};
use super::text::Family;

/// Nanoseconds per second, the unit of the metrics.
const SECOND: f64 = 1e9;

static REQUEST_BOUNDS: [u64; 14] = doubling(1_000_000);
static RANGE_BOUNDS: [u64; 20] = doubling(100_000);
/// The default buckets of Prometheus's client libraries.
static HANDLING_BOUNDS: [u64; 11] = [
    5_000_000,
    10_000_000,
    25_000_000,
    50_000_000,
    100_000_000,
    250_000_000,
    500_000_000,
    1_000_000_000,
    2_500_000_000,
    5_000_000_000,
    10_000_000_000,
];

/// The durations of one method, measured by one thread.
#[derive(Debug)]
pub(super) struct Times {
    /// Failed and successful calls.
    requests: Option<[AtomicHistogram; 2]>,
    ranges: Option<[AtomicHistogram; 2]>,
    calls: Option<AtomicHistogram>,
}

impl Times {
    /// Creates histograms for the durations of `method` that etcd measures. With `is_extensive`, adds a histogram that
    /// measures every call.
    pub(super) fn new(method: &MethodName, is_extensive: bool) -> Times {
        let both =
            |bounds: &'static [u64]| [AtomicHistogram::new(bounds), AtomicHistogram::new(bounds)];
        Times {
            requests: request_type(method).map(|_| both(&REQUEST_BOUNDS)),
            ranges: is_range(method).then(|| both(&RANGE_BOUNDS)),
            calls: is_extensive.then(|| AtomicHistogram::new(&HANDLING_BOUNDS)),
        }
    }

    pub(super) fn add(&self, is_ok: bool, took: Duration) {
        let nanoseconds = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        for histograms in [&self.requests, &self.ranges].into_iter().flatten() {
            histograms[usize::from(is_ok)].add(nanoseconds);
        }
        if let Some(calls) = &self.calls {
            calls.add(nanoseconds);
        }
    }
}

fn is_range(method: &MethodName) -> bool {
    method.service == "etcdserverpb.KV" && method.name == "Range"
}

/// etcd's name for the request type, if its duration is measured.
fn request_type(method: &MethodName) -> Option<&'static str> {
    let is_plain = method.kind == Kind::Unary;
    match (method.service, method.name) {
        ("etcdserverpb.KV", "Compact") => Some("Compaction"),
        ("etcdserverpb.KV" | "etcdserverpb.Auth", name) if is_plain => Some(name),
        ("etcdserverpb.Lease", name @ ("LeaseGrant" | "LeaseRevoke")) => Some(name),
        ("etcdserverpb.Maintenance", "Alarm") => Some("Alarm"),
        _ => None,
    }
}

/// Appends the metrics in Prometheus's text format. `times` returns the durations of a method from all threads.
pub(super) fn render<'a, I: Iterator<Item = &'a Times>>(
    text: &mut String,
    methods: &[&MethodName],
    times: impl Fn(usize) -> I,
) {
    type Part = fn(&Times, usize) -> Option<&AtomicHistogram>;
    let sum = |at: usize, part: Part, number: usize| {
        let snapshots =
            times(at).filter_map(|times| part(times, number)).map(AtomicHistogram::snapshot);
        snapshots
            .reduce(|sum, more| sum.merge(&more))
            .filter(|sum: &HistogramSnapshot| !sum.is_empty())
    };
    let requests = Family::histogram(
        "etcd_server_request_duration_seconds",
        "Duration of requests in seconds, by type and success.",
    );
    let ranges = Family::histogram(
        "etcd_server_range_duration_seconds",
        "Duration of Range requests in seconds, by success.",
    );
    let families: [(Family, Part); 2] = [
        (requests, |times, at| Some(&times.requests.as_ref()?[at])),
        (ranges, |times, at| Some(&times.ranges.as_ref()?[at])),
    ];
    for (family, part) in families {
        family.header(text);
        for (at, method) in methods.iter().enumerate() {
            for (number, success) in ["false", "true"].into_iter().enumerate() {
                let Some(sum) = sum(at, part, number) else { continue };
                let mut labels = format!("success=\"{success}\"");
                if let Some(kind) = request_type(method).filter(|_| family == requests) {
                    labels += &format!(",type=\"{kind}\"");
                }
                sum.render(text, family.name, &labels, SECOND);
            }
        }
    }
    let calls: Part = |times, _| times.calls.as_ref();
    if methods.iter().enumerate().all(|(at, _)| times(at).all(|times| times.calls.is_none())) {
        return;
    }
    let handling = Family::histogram(
        "grpc_server_handling_seconds",
        "Duration of calls in seconds, by method.",
    );
    handling.header(text);
    for (at, method) in methods.iter().enumerate() {
        if let Some(sum) = sum(at, calls, 0) {
            sum.render(text, handling.name, &labels(method), SECOND);
        }
    }
}
