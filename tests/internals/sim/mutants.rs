//! Mutation tests of the simulation: each mutant breaks one guarantee in one place, and the simulation must detect it.
//!
//! The product contains no mutants: `tests/mutants.patch` adds them to a copy of the source, and `tests/mutants.sh`
//! runs this test in that copy. The test enables one mutant at a time, and runs the simulation until the mutant is
//! caught. Every mutant must be caught within [`SEEDS_MAX`] seeds. `QUORATE_BLESS=1` writes the results into
//! `tests/mutants.md`; `QUORATE_MUTANT=name` runs only that mutant. Mutants are enabled for the whole process, so no
//! other test may run at the same time.

use std::fmt::Write as _;
use std::ops::Range;
use std::panic;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use support::number;

use crate::sim::scenarios::SCENARIOS;
use crate::sim::{FAULTS, FORKS, Simulation, run_seed};
use crate::state::model;

/// The number of seeds within which a mutant must be caught.
const SEEDS_MAX: u64 = 200;

/// The number of seeds that are tried on a mutant before the scenarios are tried.
const SEEDS_FIRST: u64 = 30;

/// Seeds per scenario.
const SCENARIO_SEEDS_MAX: u64 = 5;

/// The markers around the table in `tests/mutants.md`.
const MARKS: [&str; 2] = ["<!-- mutants -->", "<!-- end of mutants -->"];

/// The name of each mutant, and its effect.
const MUTANTS: &[(&str, &str)] = &[
    ("mutant_skip_fsync", "The log is written, but not flushed."),
    ("mutant_ack_before_flush", "Appended entries count before they are on disk."),
    (
        "mutant_apply_before_durable",
        "Entries are applied before they are on the member's own disk.",
    ),
    ("mutant_forget_vote", "A vote is not saved."),
    ("mutant_truncate_too_little", "A conflicting entry is left in the log."),
    ("mutant_present_without_disk", "A member whose log hangs counts as present."),
    ("mutant_purge_beyond_checkpoint", "The log is purged beyond the last checkpoint."),
    ("mutant_reply_before_commit", "A write is answered when it is queued."),
    ("mutant_forward_twice", "A forwarded group of unknown outcome is proposed again."),
    ("mutant_apply_twice_after_snapshot", "The first entry after a snapshot is applied twice."),
    ("mutant_read_without_index", "Linearizable reads do not confirm the leader with a majority."),
    ("mutant_confirm_any_vote", "A voter confirms a leader whose vote it does not hold."),
    ("mutant_compact_below_pin", "A compaction deletes revisions that a reader still needs."),
    ("mutant_drop_event_of_slow_watcher", "An event is dropped if the stream's queue is full."),
    ("mutant_no_resync_after_snapshot", "Watchers are not resynchronised after a snapshot."),
    ("mutant_expire_on_follower", "Followers expire leases by their own state."),
    ("mutant_renew_in_memory_only", "Keep-alives are answered, but never replicated."),
    ("mutant_lease_leaves_a_key", "An expired lease leaves its first key."),
    ("mutant_wall_clock", "Leases use the wall clock."),
    ("mutant_recall_nothing", "A starting member ignores the logs that the others report."),
    (
        "mutant_trust_an_old_disk",
        "A first member leads again from a copy that lists no other member.",
    ),
    ("mutant_keep_old_members", "The membership in a snapshot is not passed to the log."),
    ("mutant_forget_floor", "A member votes for candidates that lack committed entries."),
    (
        "mutant_mix_incarnations",
        "Members of two incarnations of a cluster accept each other's entries.",
    ),
    ("mutant_fork_any_candidate", "A member votes for a candidate that has forked from it."),
    ("mutant_fork_any_leader", "A member follows a leader that has forked from it."),
    ("mutant_raise_alone", "The feature level rises although some members do not support it."),
    ("mutant_lose_newest", "A log opens without its newest segment."),
    ("mutant_vote_when_added", "A new member counts towards the quorum before it runs."),
    ("mutant_leave_joint", "A membership change that a failed leader started is not completed."),
    ("mutant_trust_the_empty", "A member that lost its data votes as a new one."),
    ("mutant_repair_keeps_id", "A member that repairs itself returns under its former id."),
    ("mutant_form_unasked", "Members with self-repair form a cluster without permission."),
    ("mutant_tell_no_removed", "A removed member is not notified."),
    ("mutant_give_ids_again", "A new member gets the id of a removed one."),
    ("mutant_redis_late_clock", "The clock of Redis's keys is set after the first commands."),
    ("mutant_redis_watch_nothing", "EXEC ignores the watched keys."),
    (
        "mutant_starve_followers",
        "Followers get no turns, and queue behind the leader's own clients.",
    ),
    ("mutant_count_who_has_nothing", "Members without data count when a cluster starts with data."),
    (
        "mutant_redis_own_clock",
        "The leader takes its own wall clock for the time of day of Redis's keys.",
    ),
    (
        "mutant_zookeeper_late_events",
        "A reply to a ZooKeeper client shows a change before the event of its watch.",
    ),
    (
        "mutant_zookeeper_end_after_outage",
        "ZooKeeper sessions that could not be renewed without a majority end once it is back.",
    ),
    (
        "mutant_dynamodb_write_twice",
        "A member repeats a DynamoDB update of unknown outcome like a new one.",
    ),
    ("mutant_renew_after_apply", "Keep-alives wait until their renewal is applied."),
    ("mutant_ignore_unapplied", "A new leader renews a lease whose revocation it has not applied."),
    ("mutant_count_outages", "A leader's clock runs on while it cannot commit."),
    ("mutant_healthy_by_contact", "A member is healthy as long as it hears the leader."),
    ("mutant_forget_request_ids", "Snapshots omit the ids and responses of recent requests."),
    ("mutant_stamp_own_clock", "The leader takes its own wall clock for the time of revisions."),
    ("mutant_snapshot_without_values", "Snapshots omit the long values."),
    ("mutant_compact_only_values", "A compaction removes a long value, but not its record."),
    (
        "mutant_late_cleanup",
        "A canceled Lock or Campaign call deletes an entry that a later call has taken over.",
    ),
    (
        "mutant_read_ignores_announced",
        "A read index omits the entries that a follower may have committed early.",
    ),
    ("mutant_announce_before_flush", "The leader announces an entry before it has flushed it."),
    (
        "mutant_announce_to_a_minority",
        "The leader also announces entries to replicas, and among five voters.",
    ),
    (
        "mutant_suspect_alone",
        "A follower that suspects the leader campaigns without asking the others.",
    ),
    (
        "mutant_ready_when_joint",
        "A new voter is ready before the final configuration is committed.",
    ),
    ("mutant_hand_over_blindly", "A leader hands over to a member that is no healthier."),
    (
        "mutant_ignore_flushing_votes",
        "Pre-votes are requested and granted while a vote is being flushed.",
    ),
    ("mutant_renew_while_revoking", "A lease is renewed from memory while it is being revoked."),
    ("mutant_dial_on_demand", "Members open a connection only when a call needs it."),
    ("mutant_trust_heartbeats", "A follower that hears its leader never counts as cut off."),
    (
        "mutant_ignore_round_trips",
        "A leader expects responses within three heartbeat intervals at any distance.",
    ),
];

/// How a mutant was caught.
struct Caught {
    /// The number of seeds that it took to find the violation.
    seeds: u64,
    by: String,
}

#[test]
#[ignore = "it needs the planted bugs: tests/mutants.sh runs it"]
fn mutants_are_all_caught() {
    let planted = Path::new(env!("CARGO_MANIFEST_DIR")).join("crates/state/src/mutants.rs");
    assert!(planted.exists(), "there are no mutants in this tree");
    let only = std::env::var("QUORATE_MUTANT").ok();
    let is_known = |only: &String| MUTANTS.iter().any(|(name, _)| only == name);
    assert!(only.as_ref().is_none_or(is_known), "there is no such mutant: {only:?}");
    let first = number("QUORATE_SEED", 1);
    let mut table =
        "| mutant | what is broken | caught by | seeds |\n|---|---|---|---|\n".to_owned();
    let false_alarm = catch_by_scenarios(|_| true).map(|caught| (caught.seeds, caught.by));
    assert_eq!(
        false_alarm, None,
        "a scenario fails without a mutant, and would seem to catch each"
    );
    let mut missed = Vec::new();
    for (name, what) in MUTANTS {
        if only.as_ref().is_some_and(|only| only != name) {
            continue;
        }
        fail::cfg(*name, "return").unwrap();
        let caught = catch(name, first);
        fail::remove(*name);
        fail::remove("mutant_apply_twice_now");
        match caught {
            Some(Caught { seeds, by }) => {
                eprintln!("{name}: seed {seeds}: {by}");
                writeln!(table, "| `{name}` | {what} | {by} | {seeds} |").unwrap();
            }
            None => {
                eprintln!("{name}: not caught");
                missed.push(*name);
            }
        }
    }
    assert!(missed.is_empty(), "not caught within {SEEDS_MAX} seeds: {missed:?}");
    if only.is_none() && number("QUORATE_BLESS", 0) == 1 {
        write_table(&table);
    }
}

/// Runs some seeds, then the model test and the scenarios, then more seeds. Stops at the first violation.
///
/// Running all scenarios takes minutes, so the scenario that the table of mutants names for `mutant` runs first.
fn catch(mutant: &str, first: u64) -> Option<Caught> {
    let page = std::fs::read_to_string(page_path()).unwrap();
    let row = page.lines().find(|row| row.starts_with(&format!("| `{mutant}` |")));
    let is_named = |name: &str| row.is_some_and(|row| row.contains(&format!("scenario `{name}`")));
    let simulation = if mutant.starts_with("mutant_fork_") { FORKS } else { FAULTS };
    let seeds = |seeds: Range<u64>| catch_by_seeds(simulation, first, seeds);
    catch_by_scenarios(is_named)
        .or_else(|| seeds(0..SEEDS_FIRST))
        .or_else(catch_by_model)
        .or_else(|| catch_by_scenarios(|name| !is_named(name)))
        .or_else(|| seeds(SEEDS_FIRST..SEEDS_MAX))
}

fn catch_by_model() -> Option<Caught> {
    let test = panic::catch_unwind(model::states_agree_with_the_model_and_each_other);
    let by = "`tests/run.sh model::`".to_owned();
    test.is_err().then_some(Caught { seeds: 1, by })
}

fn catch_by_scenarios(is_chosen: impl Fn(&str) -> bool) -> Option<Caught> {
    let runs = (1..=SCENARIO_SEEDS_MAX)
        .flat_map(|seed| SCENARIOS.iter().map(move |&(name, scenario)| (seed, name, scenario)));
    runs.filter(|(_, name, _)| is_chosen(name)).find_map(|(seeds, name, scenario)| {
        let violations = panic::catch_unwind(|| scenario(seeds));
        let first = match &violations {
            Ok(violations) => rule(violations.first()?),
            Err(_) => "a panic".to_owned(),
        };
        Some(Caught { seeds, by: format!("scenario `{name}`: {first}") })
    })
}

/// Runs seeds in parallel and returns the first one with a violation.
fn catch_by_seeds(simulation: Simulation, first: u64, range: Range<u64>) -> Option<Caught> {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let next = AtomicU64::new(range.start);
    let best = Mutex::new(None::<Caught>);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                loop {
                    let seeds = next.fetch_add(1, Ordering::Relaxed);
                    let is_over = best.lock().as_ref().is_some_and(|best| best.seeds < seeds);
                    if is_over || seeds >= range.end {
                        return;
                    }
                    let report = run_seed(simulation, first + seeds);
                    let Some(violation) = report.violations.first() else { continue };
                    let mut best = best.lock();
                    if best.as_ref().is_none_or(|best| seeds + 1 < best.seeds) {
                        *best = Some(Caught { seeds: seeds + 1, by: rule(violation) });
                    }
                }
            });
        }
    });
    best.into_inner()
}

/// The invariant that a violation refers to.
fn rule(violation: &str) -> String {
    let text = violation.strip_prefix("VIOLATION of ").unwrap_or(violation);
    let parts: Vec<&str> = match text.strip_prefix("client history: ") {
        Some(text) => text.splitn(3, ": ").take(2).collect(),
        None => text.splitn(2, ": ").take(1).collect(),
    };
    parts.join(": ")
}

fn page_path() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/mutants.md")
}

fn write_table(table: &str) {
    let path = page_path();
    let text = std::fs::read_to_string(&path).unwrap();
    let (before, rest) = text.split_once(MARKS[0]).expect("the table has its place");
    let (_, after) = rest.split_once(MARKS[1]).expect("the place of the table ends");
    let text = format!("{before}{}\n{table}{}{after}", MARKS[0], MARKS[1]);
    std::fs::write(&path, text).unwrap();
}
