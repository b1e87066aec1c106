//! Five candidates compete to run a program while random faults hit candidates, leases and members.
//!
//! `QUORATE_ELECTION_FAULTS` sets the number of faults.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_tasks::clock;
use rustix::process::{Signal, kill_process};
use support::cluster::Cluster;
use support::relay::{Link, Relay, port_owner};
use support::server::{MemberAddresses, Server, program_under_test};
use support::wait::block_until;
use support::{is_strict, number, seed};

use super::contest::{Candidate, Contest, POLITE, STUBBORN, TIMEOUT, Term};

const TTL_SECONDS: u64 = 3;

/// The limit for the median time from a program's exit to the start of the next program. It is enforced only on an idle
/// machine.
const HANDOVER_MAX: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    KillHolder,
    KillHolderAndWatchdog,
    StopHolder,
    KillWaiter,
    RevokeHolder,
    RevokeQueue,
    DeleteKeys,
    KillMember,
    PartitionMember,
    PartitionMajority,
}

const FAULTS: [Fault; 10] = [
    Fault::KillHolder,
    Fault::KillHolderAndWatchdog,
    Fault::StopHolder,
    Fault::KillWaiter,
    Fault::RevokeHolder,
    Fault::RevokeQueue,
    Fault::DeleteKeys,
    Fault::KillMember,
    Fault::PartitionMember,
    Fault::PartitionMajority,
];

/// Three members that reach each other through relays. Clients reach them directly, even during a partition.
struct Members {
    cluster: Cluster,
    links: [Link; 3],
    pids: Arc<Mutex<[u32; 3]>>,
    _relays: Vec<Relay>,
}

impl Members {
    fn start() -> Members {
        let links: [Link; 3] = Default::default();
        let pids = Arc::new(Mutex::new([0; 3]));
        let (mut all, mut relays, mut flags) = (Vec::new(), Vec::new(), Vec::new());
        for target in 0..3 {
            let addresses = MemberAddresses::free(&format!("member{target}"));
            let (links, pids) = (links.clone(), Arc::clone(&pids));
            let relay = Relay::start(&addresses.peer_url, move |port| {
                let source = port_owner(&*pids.lock().unwrap(), port);
                source.into_iter().chain([target]).map(|at| links[at].clone()).collect()
            });
            flags.push(format!("--listen-peer-urls={}", addresses.peer_url));
            all.push(MemberAddresses { peer_url: relay.url(), ..addresses });
            relays.push(relay);
        }
        // Holding this lock makes the relays wait until the members' process ids are known.
        let mut known = pids.lock().unwrap();
        let spawn = |at: usize| Server::spawn(&program_under_test(), &all[at], &all, &[&flags[at]]);
        let mut members: Vec<Server> = (0..3).map(spawn).collect();
        *known = std::array::from_fn(|at| members[at].process_id());
        drop(known);
        members.iter_mut().for_each(Server::wait_until_ready);
        Members { cluster: Cluster { members }, links, pids, _relays: relays }
    }

    fn restart(&mut self, at: usize) {
        let mut known = self.pids.lock().unwrap();
        self.cluster.members[at].restart();
        known[at] = self.cluster.members[at].process_id();
        drop(known);
        self.cluster.members[at].wait_until_ready();
    }
}

struct Run {
    candidates: [Option<Candidate>; 5],
    contest: Contest,
    members: Members,
    random: fastrand::Rng,
}

impl Run {
    /// Replaces the candidates that have exited, as systemd would. Two of the five programs ignore SIGTERM.
    fn replace_candidates(&mut self) {
        for (at, slot) in self.candidates.iter_mut().enumerate() {
            if let Some(mut exited) = slot.take_if(Candidate::has_exited)
                && let Some(code) = exited.0.wait().unwrap().code()
                && ![0, 75].contains(&code)
            {
                // A candidate may give up only if it started during an outage.
                let (_, error) = exited.exit();
                let is_late = ["deadline exceeded", "timed out", "no leader"];
                assert!(is_late.iter().any(|text| error.contains(text)), "exit {code}: {error}");
            }
            let script = if at < 2 { STUBBORN } else { POLITE };
            slot.get_or_insert_with(|| self.contest.elect(&at.to_string(), TTL_SECONDS, script));
        }
    }

    /// Waits until all five candidates are queued and the first one runs its program.
    fn settle(&mut self) -> Term {
        let began = clock::now();
        let mut reported = String::new();
        block_until("five candidates are queued behind a running program", || {
            self.replace_candidates();
            let term = self.contest.terms().pop()?;
            let queue = self.contest.queue();
            let runs = rustix::process::test_kill_process(term.program).is_ok();
            // Show what the test is waiting for before it times out.
            let state = format!("last program: {term:?}, running: {runs}, queue: {queue:?}");
            if clock::now() - began > TIMEOUT / 2 && state != reported {
                eprintln!("{state}");
                reported = state;
            }
            let queue = queue?;
            (runs && queue.len() == 5 && queue[0] == term.lease()).then_some(term)
        })
    }

    fn successor_of(&mut self, term: &Term) {
        block_until("the next program starts", || {
            self.replace_candidates();
            self.contest.terms().pop().filter(|next| next.token > term.token)
        });
    }

    /// Lets a fault last for up to one and a half TTLs.
    async fn endure(&mut self) {
        tokio::time::sleep(Duration::from_millis(self.random.u64(..TTL_SECONDS * 1500))).await;
    }

    /// Injects a fault and repairs it. If the fault ends the running program, returns the time until the next program
    /// started.
    async fn inject(&mut self, fault: Fault, term: &Term) -> Option<Duration> {
        let holder: usize = term.candidate.parse().unwrap();
        let began = clock::now();
        let mut victim = None;
        match fault {
            Fault::KillHolder | Fault::KillHolderAndWatchdog | Fault::StopHolder => {
                let signal = if fault == Fault::StopHolder { Signal::STOP } else { Signal::KILL };
                victim.insert(self.candidates[holder].take().unwrap()).signal(signal);
                if fault == Fault::KillHolderAndWatchdog {
                    kill_process(term.watchdog, Signal::KILL).ok();
                }
            }
            Fault::RevokeHolder => self.contest.revoke(term.lease()),
            Fault::RevokeQueue => {
                let queue = self.contest.queue()?;
                queue.iter().for_each(|lease| self.contest.revoke(lease));
            }
            Fault::DeleteKeys => drop(self.contest.ctl(&["del", "--prefix", "job/"])),
            Fault::KillWaiter => {
                self.candidates[(holder + self.random.usize(1..5)) % 5] = None;
                return None;
            }
            Fault::KillMember | Fault::PartitionMember | Fault::PartitionMajority => {
                self.inject_into_members(fault).await;
                return None;
            }
        }
        self.successor_of(term);
        let time = clock::now() - began;
        if let Some(mut stopped) = victim.filter(|_| fault == Fault::StopHolder) {
            // The stopped holder must not disturb its successor when it wakes up.
            stopped.signal(Signal::CONT);
            assert_eq!(stopped.exit().0, Some(75));
        }
        Some(time)
    }

    async fn inject_into_members(&mut self, fault: Fault) {
        let leader = self.members.cluster.leader().await;
        let at = if self.random.bool() { leader } else { self.random.usize(..3) };
        if fault == Fault::KillMember {
            self.members.cluster.members[at].kill().await;
            self.endure().await;
            return self.members.restart(at);
        }
        self.members.links[at].set_cut(true);
        self.members.links[(at + 1) % 3].set_cut(fault == Fault::PartitionMajority);
        self.endure().await;
        self.members.links.iter().for_each(|link| link.set_cut(false));
        for endpoint in self.members.cluster.endpoints() {
            let mut read = self.contest.command(&["get", "job", "--endpoints", &endpoint]);
            block_until("the member is back", || {
                read.output().unwrap().status.success().then_some(())
            });
        }
    }

    /// Ends the program cleanly, and returns the time until the next program started.
    fn hand_over(&mut self, term: &Term) -> Option<Duration> {
        // Skip the first two candidates: their programs ignore SIGTERM and cannot exit cleanly.
        term.candidate.parse::<usize>().ok().filter(|at| *at >= 2)?;
        let number = self.contest.terms().len();
        let began = clock::now();
        kill_process(term.program, Signal::USR1).ok()?;
        self.contest.term(number);
        Some(clock::now() - began)
    }
}

/// Prints the distribution of `times`, and returns their median.
fn report(what: &str, times: &mut [Duration]) -> Duration {
    times.sort();
    let [median, high, max] = [50, 90, 100].map(|percent| times[(times.len() - 1) * percent / 100]);
    eprintln!(
        "{what}: {} times, median {median:.1?}, 90 % {high:.1?}, maximum {max:.1?}",
        times.len()
    );
    median
}

mod busy {
    use super::*;

    #[tokio::test]
    #[ignore = "slow"]
    async fn five_candidates_never_run_two_programs_at_once() {
        let random = fastrand::Rng::with_seed(seed());
        let count = number("QUORATE_ELECTION_FAULTS", FAULTS.len() as u64);
        let members = Members::start();
        let contest = Contest::new(&members.cluster.endpoints().join(","));
        let mut run = Run { candidates: Default::default(), contest, members, random };
        let mut failovers: BTreeMap<Fault, Vec<Duration>> = BTreeMap::new();
        let mut handovers = Vec::new();
        let mut faults = Vec::new();
        for _ in 0..count {
            if faults.is_empty() {
                faults.extend(FAULTS);
                run.random.shuffle(&mut faults);
            }
            let fault = faults.pop().unwrap();
            let term = run.settle();
            if let Some(time) = run.inject(fault, &term).await {
                failovers.entry(fault).or_default().push(time);
            }
            let term = run.settle();
            handovers.extend(run.hand_over(&term));
        }
        run.settle();
        eprintln!("{count} faults, {} programs, TTL {TTL_SECONDS} s", run.contest.terms().len());
        for (fault, times) in &mut failovers {
            report(&format!("next program after {fault:?}"), times);
        }
        let median = report("next program after a clean exit", &mut handovers);
        assert!(!is_strict() || median < HANDOVER_MAX);
    }
}
