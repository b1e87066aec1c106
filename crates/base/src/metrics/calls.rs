//! Metrics of gRPC calls.
//!
//! Contention on a counter shared between CPUs would dominate the cost of counting. So each worker thread has its own
//! counters, which are added up when metrics are exported.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use super::client::{self, Clients};
use super::method::{Kind, MethodName, labels};
use super::text::Family;
use super::times::{self, Times};

/// Calls of unknown methods are counted together.
const OTHER: MethodName = MethodName { service: "other", name: "other", kind: Kind::Unary };

/// The names of the gRPC status codes in grpc-go's metrics.
const CODES_BY_NUMBER: [&str; CODES] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

pub(super) const CODES: usize = 17;

/// Identifies the counters of a method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MethodNumber(usize);

impl MethodNumber {
    /// Unknown methods.
    pub const OTHER: MethodNumber = MethodNumber(usize::MAX);

    /// The method with this index in the table that [`super::Metrics`] was created with.
    pub const fn new(number: usize) -> Self {
        MethodNumber(number)
    }
}

/// The counters of a method.
#[derive(Debug)]
pub(super) struct MethodCalls {
    pub(super) started: AtomicU64,
    pub(super) received: AtomicU64,
    pub(super) sent: AtomicU64,
    pub(super) handled: [AtomicU64; CODES],
    times: Times,
}

impl MethodCalls {
    fn new(method: &MethodName, is_extensive: bool) -> Self {
        MethodCalls {
            started: AtomicU64::default(),
            received: AtomicU64::default(),
            sent: AtomicU64::default(),
            handled: Default::default(),
            times: Times::new(method, is_extensive),
        }
    }

    /// Adds the duration of a call.
    pub(super) fn took(&self, is_ok: bool, took: Duration) {
        self.times.add(is_ok, took);
    }
}

/// The counters of one thread. If there are more than [`SETS`] threads, several threads share the same counters.
#[derive(Debug)]
#[repr(align(128))]
pub(super) struct ThreadCalls {
    /// One for each method. The last one is for unknown methods.
    methods: Box<[MethodCalls]>,
    pub(super) received_bytes: AtomicU64,
    pub(super) sent_bytes: AtomicU64,
    pub(super) clients: Clients,
}

impl ThreadCalls {
    fn new(methods: &[MethodName], is_extensive: bool) -> Self {
        let counted = methods.iter().chain([&OTHER]);
        ThreadCalls {
            methods: counted.map(|method| MethodCalls::new(method, is_extensive)).collect(),
            received_bytes: AtomicU64::default(),
            sent_bytes: AtomicU64::default(),
            clients: Clients::default(),
        }
    }
}

/// The number of sets of counters. With more threads than this, some share a set.
const SETS: usize = 16;

/// All calls.
#[derive(Debug)]
pub(super) struct Calls {
    /// `--metrics=extensive`.
    pub(super) is_extensive: bool,
    names: &'static [MethodName],
    sets: Box<[ThreadCalls]>,
}

impl Calls {
    pub(super) fn new(names: &'static [MethodName], is_extensive: bool) -> Self {
        Calls {
            names,
            is_extensive,
            sets: (0..SETS).map(|_| ThreadCalls::new(names, is_extensive)).collect(),
        }
    }

    /// The counters of the current thread.
    pub(super) fn current_thread(&self) -> &ThreadCalls {
        static THREADS: AtomicUsize = AtomicUsize::new(0);
        thread_local! {
            static NUMBER: usize = THREADS.fetch_add(1, Relaxed);
        }
        &self.sets[NUMBER.with(|number| *number) % SETS]
    }

    /// The counters of `method` for the current thread.
    pub(super) fn of(&self, method: MethodNumber) -> &MethodCalls {
        let methods = &self.current_thread().methods;
        &methods[method.0.min(methods.len() - 1)]
    }

    /// The number of calls of all methods that have started.
    pub(super) fn started(&self) -> u64 {
        let methods = self.sets.iter().flat_map(|calls| &calls.methods);
        methods.map(|method| method.started.load(Relaxed)).sum()
    }

    fn sum(&self, counter: impl Fn(&ThreadCalls) -> &AtomicU64) -> u64 {
        self.sets.iter().map(|calls| counter(calls).load(Relaxed)).sum()
    }

    /// Appends Prometheus's text.
    pub(super) fn render(&self, text: &mut String) {
        client::render(self.sets.iter().map(|calls| &calls.clients), text);
        let received = self.sum(|calls| &calls.received_bytes);
        Family::counter(
            "etcd_network_client_grpc_received_bytes_total",
            "Bytes of gRPC messages received from clients.",
        )
        .single(text, received);
        let sent = self.sum(|calls| &calls.sent_bytes);
        Family::counter(
            "etcd_network_client_grpc_sent_bytes_total",
            "Bytes of gRPC messages sent to clients.",
        )
        .single(text, sent);
        let started =
            Family::counter("grpc_server_started_total", "Calls that have started, by method.");
        let messages_in = Family::counter(
            "grpc_server_msg_received_total",
            "Messages received from clients, by method.",
        );
        let messages_out =
            Family::counter("grpc_server_msg_sent_total", "Messages sent to clients, by method.");
        type Counter = fn(&MethodCalls) -> &AtomicU64;
        let counters: [(Family, Counter); 3] = [
            (started, |calls| &calls.started),
            (messages_in, |calls| &calls.received),
            (messages_out, |calls| &calls.sent),
        ];
        for (family, counter) in counters {
            family.header(text);
            for (at, method) in self.names.iter().chain([&OTHER]).enumerate() {
                let labels = labels(method);
                let count = self.sum(|calls| counter(&calls.methods[at]));
                family.sample(text, labels, count);
            }
        }
        let handled = Family::counter(
            "grpc_server_handled_total",
            "Calls that have finished, by method and status code.",
        );
        handled.header(text);
        for (at, method) in self.names.iter().chain([&OTHER]).enumerate() {
            let labels = labels(method);
            // As in etcd, export status codes with a count of zero too, so that rates and alerts have a starting point.
            for (number, code) in CODES_BY_NUMBER.iter().enumerate() {
                let count = self.sum(|calls| &calls.methods[at].handled[number]);
                handled.sample(text, format_args!("grpc_code=\"{code}\",{labels}"), count);
            }
        }
        let methods: Vec<&MethodName> = self.names.iter().chain([&OTHER]).collect();
        times::render(text, &methods, |at| self.sets.iter().map(move |set| &set.methods[at].times));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_of_threads_are_added_up() {
        const PUT: MethodName =
            MethodName { service: "etcdserverpb.KV", name: "Put", kind: Kind::Unary };
        let calls = Calls::new(&[PUT], true);
        let put = MethodNumber::new(0);
        std::thread::scope(|scope| {
            for _ in 0..3 * SETS {
                scope.spawn(|| {
                    calls.of(put).started.fetch_add(2, Relaxed);
                    calls.of(put).took(true, Duration::from_micros(500));
                    calls.current_thread().clients.count("3.7", false);
                });
            }
        });
        let mut text = String::new();
        calls.render(&mut text);
        let line = "grpc_server_started_total{grpc_method=\"Put\",\
                    grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"} 96\n";
        assert!(text.contains(line), "{text}");
        assert!(text.contains("client_api_version=\"3.7\",type=\"unary\"} 48\n"), "{text}");
        let name = "etcd_server_request_duration_seconds";
        let line = format!("{name}_bucket{{success=\"true\",type=\"Put\",le=\"0.001\"}} 48\n");
        assert!(text.contains(&line), "{text}");
        assert!(text.contains("grpc_server_handling_seconds_count{"), "{text}");
    }
}
