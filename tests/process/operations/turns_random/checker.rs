//! Checks the invariant of turns against the journal and the machines' files. It reads neither reports nor turns.
//!
//! Each line of the journal is one of these:
//!
//! | line | written | when |
//! |---|---|---|
//! | `checked MACHINE PID SETTINGS` | by the check | before it accepts or rejects |
//! | `began MACHINE PID SETTINGS` | by the command | at its start |
//! | `succeeded MACHINE PID SETTINGS` | by the command | before it exits with 0 |
//! | `started MACHINE PID` | for `sync` | before it runs |
//! | `writing SETTINGS`, `giving-up MACHINE` | by the test | before its request |
//! | `leaving MACHINE`, `disturbing MACHINE` | by the test | before it stops the machine in order, or kills or pauses it |
//! | `# TEXT` | by the test | as a comment |
//!
//! So a machine counts for a shorter time than its turn lasts, and no delay can cause a false alarm. It does not
//! count if it may have lost its turn by the rules: it has left, or the settings have returned to proven ones.

use std::collections::{BTreeMap, BTreeSet};

/// The values of `port` that start with these words fail on every machine; see `machine.sh`.
pub(super) const BAD_KINDS: [&str; 3] = ["rejected", "failing", "fatal"];

/// A broken rule, with the machines that exceed the limit together.
#[derive(Debug, PartialEq)]
pub(super) enum Violation {
    /// They run settings that have failed or are unproven on them.
    Unproven(Vec<String>),
    /// A bad value has reached their checks before it was replaced, so a failure has not stopped the rollout.
    Spread(Vec<String>),
}

#[derive(Default)]
struct Machine {
    /// The process id of its latest `sync`.
    pid: String,
    /// Whether no command of that process has succeeded yet.
    is_starting: bool,
    /// The settings with which its command has last succeeded.
    proven: Option<String>,
    /// Whether a command has begun since then, other than to start with proven settings.
    is_unproven: bool,
    /// The settings with which its command has last begun.
    attempted: String,
    /// Whether it has left since then.
    has_left: bool,
    /// Whether it was killed or paused since its last success.
    is_disturbed: bool,
    /// Whether the bad value that is being rolled out has reached its check.
    has_seen_bad_value: bool,
}

/// The state of all machines that have not been given up, as far as the journal has been read.
#[derive(Default)]
pub(super) struct Checker {
    parallel_max: usize,
    machines: BTreeMap<String, Machine>,
    /// The settings with which any command has succeeded.
    proven: BTreeSet<String>,
    written: BTreeSet<String>,
    /// The settings that were written before the last return to proven ones.
    withdrawn: BTreeSet<String>,
    /// The stored value of `port`, if it is bad and has never been replaced. A value that returns is not followed,
    /// because a late check may belong to its earlier rollout.
    bad_value: Option<String>,
    written_ports: BTreeSet<String>,
    /// What has been found so far.
    pub(super) violations: Vec<Violation>,
}

fn port_of(settings: &str) -> &str {
    settings.split(',').find_map(|setting| setting.strip_prefix("port=")).unwrap_or_default()
}

impl Checker {
    pub(super) fn new(parallel_max: usize) -> Checker {
        Checker { parallel_max, ..Checker::default() }
    }

    /// Applies the next line of the journal, and checks the rules.
    pub(super) fn read(&mut self, line: &str) {
        match *line.split(' ').collect::<Vec<_>>() {
            ["#", ..] => {}
            ["writing", settings] => self.note_write(settings),
            ["giving-up", name] => drop(self.machines.remove(name)),
            ["leaving", name] => {
                let machine = self.machines.entry(name.to_owned()).or_default();
                machine.pid.clear();
                machine.has_left = true;
                machine.has_seen_bad_value = false;
            }
            ["disturbing", name] => {
                self.machines.entry(name.to_owned()).or_default().is_disturbed = true
            }
            ["started", name, pid] => {
                let machine = self.machines.entry(name.to_owned()).or_default();
                pid.clone_into(&mut machine.pid);
                machine.is_starting = true;
            }
            [event, name, pid, settings] => self.note_event(event, name, pid, settings),
            _ => panic!("the journal has the line {line:?}"),
        }
        self.limit(Violation::Unproven, |checker, _, machine| checker.runs_unproven(machine));
        self.limit(Violation::Spread, |_, _, machine| machine.has_seen_bad_value);
    }

    fn runs_unproven(&self, machine: &Machine) -> bool {
        machine.is_unproven && self.needs_turn(machine, &machine.attempted)
    }

    /// Whether a turn in which `machine` has got `settings` must still exist.
    fn needs_turn(&self, machine: &Machine, settings: &str) -> bool {
        let is_lost_with_proven = machine.is_disturbed && self.proven.contains(settings);
        !(machine.has_left || is_lost_with_proven || self.withdrawn.contains(settings))
    }

    fn note_write(&mut self, settings: &str) {
        // Settings that were written before may be proven ones, or become so before a late success is read.
        if self.written.contains(settings) {
            self.withdrawn.extend(self.written.iter().filter(|it| *it != settings).cloned());
        }
        self.written.insert(settings.to_owned());
        let port = port_of(settings);
        if self.bad_value.as_deref() == Some(port) {
            return;
        }
        let is_new = self.written_ports.insert(port.to_owned());
        let is_bad = BAD_KINDS.iter().any(|kind| port.starts_with(kind));
        self.bad_value = (is_new && is_bad).then(|| port.to_owned());
        self.machines.values_mut().for_each(|machine| machine.has_seen_bad_value = false);
    }

    fn note_event(&mut self, event: &str, name: &str, pid: &str, settings: &str) {
        if event == "succeeded" {
            self.proven.insert(settings.to_owned());
        }
        // A command can outlive its `sync`. What it records after the next start or a give-up says nothing about them.
        let Some(machine) = self.machines.get_mut(name).filter(|it| it.pid == pid) else { return };
        match event {
            "checked" => {
                machine.has_seen_bad_value |= self.bad_value.as_deref() == Some(port_of(settings));
            }
            "began" => {
                machine.is_unproven = !(machine.is_starting && self.proven.contains(settings));
                settings.clone_into(&mut machine.attempted);
                machine.has_left = false;
            }
            "succeeded" => {
                machine.proven = Some(settings.to_owned());
                machine.is_unproven = false;
                machine.is_starting = false;
                machine.is_disturbed = false;
            }
            _ => panic!("the journal has the event {event:?}"),
        }
    }

    /// Checks the settings in each machine's files, which also shows those for which no command has begun. All
    /// machines must have had these files at one moment, at which the journal ended with the last line that was read.
    pub(super) fn check_files(&mut self, files: &BTreeMap<String, String>) {
        self.limit(Violation::Unproven, |checker, name, machine| {
            let has_unproven = |settings: &String| {
                let is_safe_start = machine.is_starting && checker.proven.contains(settings);
                machine.proven.as_ref() != Some(settings)
                    && !is_safe_start
                    && checker.needs_turn(machine, settings)
            };
            checker.runs_unproven(machine) || files.get(name).is_some_and(has_unproven)
        });
    }

    /// Records a violation if more machines count than may have a turn.
    fn limit(
        &mut self,
        violation: fn(Vec<String>) -> Violation,
        counts: impl Fn(&Checker, &str, &Machine) -> bool,
    ) {
        let counted = self.machines.iter().filter(|(name, it)| counts(self, name, it));
        let names: Vec<String> = counted.map(|(name, _)| name.clone()).collect();
        if names.len() <= self.parallel_max {
            return;
        }
        let violation = violation(names);
        if !self.violations.contains(&violation) {
            self.violations.push(violation);
        }
    }

    /// Whether the machine's last command has failed or is still running, except at a start with proven settings.
    pub(super) fn is_unproven(&self, name: &str) -> bool {
        self.machines.get(name).is_some_and(|machine| machine.is_unproven)
    }

    /// Whether the machine's last command has succeeded, and with these settings.
    pub(super) fn runs(&self, name: &str, settings: &str) -> bool {
        let machine = self.machines.get(name);
        machine.is_some_and(|it| !it.is_unproven && it.proven.as_deref() == Some(settings))
    }
}
