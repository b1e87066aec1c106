//! The programs in `examples/go` and `examples/python`.

use std::path::Path;

use super::{Access, Follower, Goal, Restore, Service, ensure};
use crate::lifecycle::process::{Kind, Process};
use crate::lifecycle::store::{Settings, Store};
use crate::lifecycle::tool;

/// Starts the examples of both languages, on different routes.
pub(super) fn start([first, second]: &[Access; 2]) -> Vec<Box<dyn Service>> {
    let (Some(go), Some(python)) = (tool("QUORATE_GO_EXAMPLES"), tool("QUORATE_PYTHON")) else {
        return Vec::new();
    };
    let start = |name: &str, kind, for_go: &Access, for_python: &Access| {
        let mut script = for_python.program(&python);
        script.arg("-B").arg(support::repository().join(format!("examples/python/{name}.py")));
        [
            for_go.start(&format!("Go's {name}"), kind, for_go.program(Path::new(&go).join(name))),
            for_python.start(&format!("Python's {name}"), kind, script),
        ]
    };
    let candidates = start("leader_election", Kind::Candidate, first, second);
    let jobs = start("grpc_client", Kind::Job, first, second);
    let mut services: Vec<Box<dyn Service>> = vec![
        Box::new(Reports { candidates, tokens: [None; 2], has_written: false, largest_token: 0 }),
        Box::new(Visits { jobs, checks: 0, expected: Some(2) }),
    ];
    let format = |it: &Settings| format!("color={} workers={}", it["color"], it["workers"]);
    for process in start("configuration", Kind::Daemon, second, first) {
        services.push(Box::new(Follower { process, format, shown: String::new() }));
    }
    services
}

/// The election of the examples. A successor does not wait for a deposed leader, so they rely on fencing.
struct Reports {
    candidates: [Process; 2],
    /// The token of each candidate that takes itself for the leader.
    tokens: [Option<i64>; 2],
    has_written: bool,
    /// The largest token that a stored report has had.
    largest_token: i64,
}

const QUEUE: &str = "/elections/reports/";

impl Service for Reports {
    fn processes(&mut self) -> &mut [Process] {
        &mut self.candidates
    }

    fn check_line(&mut self, process: usize, line: &str) -> Result<(), String> {
        if let Some(token) = line.strip_prefix("leading with token ") {
            self.tokens[process] = Some(token.parse().unwrap());
        } else if line.contains("stopped: ") {
            self.tokens[process] = None;
        }
        self.has_written |= line.starts_with("wrote report");
        Ok(())
    }

    fn begin_check(&mut self) {
        self.has_written = false;
    }

    fn check_progress(&mut self, goal: &Goal) -> Result<(), String> {
        ensure(self.has_written, "no candidate writes reports")?;
        let report = goal.store.list("/reports/latest")?.pop().ok_or("there is no report")?;
        let token = report.value_str().unwrap().rsplit(' ').next().unwrap().parse().unwrap();
        assert!(token >= self.largest_token, "a deposed example has written {report:?}");
        self.largest_token = token;
        let queue: Vec<_> = goal.store.list(QUEUE)?.iter().map(|kv| kv.create_revision).collect();
        let leaders: Vec<_> = self.tokens.into_iter().flatten().collect();
        let agree = leaders == [token] && queue.first() == Some(&token);
        ensure(agree, format!("tokens of leaders: {leaders:?}, report: {token}, queue: {queue:?}"))
    }

    fn hand_over(&mut self, store: &Store) -> Result<(), String> {
        let Some(leader) = store.list(QUEUE)?.into_iter().next() else { return Ok(()) };
        store.call(async |client| client.delete(leader.key).await.map(drop))
    }

    fn expect_restore(&mut self, _kind: Restore) {
        self.largest_token = 0;
    }
}

/// `grpc_client`, which increments a counter and exits. Each run counts once.
struct Visits {
    jobs: [Process; 2],
    checks: usize,
    /// The count once the jobs have exited; `None` after a restore.
    expected: Option<u64>,
}

impl Service for Visits {
    fn processes(&mut self) -> &mut [Process] {
        &mut self.jobs
    }

    fn begin_check(&mut self) {
        // Python runs less often, because it compiles the stubs at each start.
        let job = &mut self.jobs[usize::from(self.checks % 5 == 4)];
        self.checks += 1;
        if job.exit_status().is_some_and(|status| status.success()) {
            job.restart();
            self.expected = self.expected.map(|count| count + 1);
        }
    }

    fn check_progress(&mut self, goal: &Goal) -> Result<(), String> {
        ensure(self.jobs.iter_mut().all(|job| job.exit_status().is_some()), "a job still runs")?;
        let count = goal.store.list("/counters/visits")?.first().map_or(0, |kv| kv.json().unwrap());
        let expected = *self.expected.get_or_insert(count);
        ensure(count == expected, format!("the count is {count} instead of {expected}"))
    }

    fn expect_restore(&mut self, _kind: Restore) {
        self.expected = None;
    }
}
