//! The operator, who follows sections of the runbook, and knows which keys the cluster should have.

use super::check::{self, Keys};
use super::lab::{Lab, MACHINES};
use super::page::{self, Action};

/// The voters between two steps.
pub(super) const VOTERS: [u8; 3] = [1, 2, 3];

pub(super) struct Operator {
    pub(super) lab: Lab,
    pub(super) random: fastrand::Rng,
    /// The acknowledged keys. A restore sets them back.
    pub(super) keys: Keys,
    /// Whether machine 4 is a read replica.
    pub(super) has_replica: bool,
    /// Whether machines reboot between the blocks of a section.
    pub(super) has_reboots: bool,
    /// The number of the last key, which is used once even across restores.
    last_key: u64,
}

impl Operator {
    pub(super) fn new(seed: u64) -> Operator {
        let mut operator = Operator {
            lab: Lab::new(),
            random: fastrand::Rng::with_seed(seed),
            keys: Keys::new(),
            has_replica: false,
            has_reboots: false,
            last_key: 0,
        };
        operator.follow("Prepare your shell");
        operator
    }

    /// Runs a section as written.
    pub(super) fn follow(&mut self, title: &str) {
        eprintln!("  {title}");
        self.perform(&page::actions(page::section(title)));
    }

    /// Runs a section up to the block that contains `right`, and then that block with `wrong` in its place, which may
    /// fail. Returns that block as written and the actions after it.
    pub(super) fn slip(&mut self, title: &str, right: &str, wrong: &str) -> Vec<Action> {
        eprintln!("  {title}, with `{wrong}` for `{right}`");
        let actions = page::actions(page::section(title));
        for (at, action) in actions.iter().enumerate() {
            if let Action::Shell(code) = action
                && code.contains(right)
            {
                self.perform(&actions[..at]);
                if let Err(error) = self.try_block(&code.replace(right, wrong)) {
                    eprintln!("    fails: {}", error.lines().last().unwrap());
                }
                return actions[at..].to_vec();
            }
        }
        panic!("{title:?} no longer contains `{right}`");
    }

    pub(super) fn perform(&mut self, actions: &[Action]) {
        for action in actions {
            match action {
                Action::Comment(comment) => self.simulate(comment),
                Action::Shell(code) => {
                    if self.has_reboots && self.random.u8(..6) == 0 {
                        self.reboot_some(code);
                    }
                    self.try_block(code).unwrap_or_else(|error| panic!("{error}"));
                }
            }
        }
    }

    /// Runs a block. If a restore asks for the history, repeats it with the newest.
    fn try_block(&self, code: &str) -> Result<String, String> {
        self.lab.try_run(code).or_else(|error| {
            let Some((_, newest)) = error.rsplit_once("\n  --history=") else { return Err(error) };
            let command = format!("backup restore --history={}", &newest[..8]);
            eprintln!("    {command}");
            self.lab.try_run(&code.replace("backup restore", &command))
        })
    }

    fn simulate(&mut self, comment: &str) {
        match comment.split_once(' ') {
            Some((machine, "dies")) => self.lab.power_off(page::number(machine)),
            Some((machine, "may die")) if self.random.bool() => {
                self.lab.power_off(page::number(machine));
            }
            Some((machine, "boots")) => self.lab.boot(page::number(machine)),
            Some(("certificates", "are copied")) => {
                // The files are still there if Quorate ran before etcd.
                for machine in VOTERS {
                    self.lab.on(machine, "sed -i s,etcd/tls,quorate/tls, /etc/default/quorate");
                }
            }
            // A precondition is the caller's concern.
            _ => {}
        }
    }

    /// Reboots one machine or all. Like a person, waits for the cluster to return before the `next` block.
    fn reboot_some(&mut self, next: &str) {
        let machines =
            if self.random.bool() { MACHINES.to_vec() } else { vec![self.random.u8(1..=4)] };
        eprintln!("    {machines:?} reboot before `{}`", next.lines().last().unwrap().trim());
        let serves = |&machine: &u8| check::read(&self.lab, machine).is_some();
        let serving = Vec::from_iter(MACHINES.into_iter().filter(serves));
        self.lab.reboot(&machines);
        for machine in serving {
            check::until_serving(&self.lab, machine);
        }
    }

    pub(super) fn members(&self) -> &'static [u8] {
        if self.has_replica { &MACHINES } else { &VOTERS }
    }

    /// Checks that the `required` machines serve, and that all which serve are one cluster with the expected keys.
    /// Returns those.
    pub(super) fn check(&mut self, required: &[u8]) -> Vec<u8> {
        let serving = check::serving(&self.lab, required, &self.keys);
        // Separate clusters may have equal keys, so write a new one.
        if let Some(&writer) = self.random.fork().choice(&serving) {
            self.last_key += 1;
            self.keys.insert(check::write(&self.lab, writer, self.last_key));
            for &reader in &serving {
                let keys = check::until_serving(&self.lab, reader);
                assert_eq!(
                    keys, self.keys,
                    "machines {writer} and {reader} serve separate clusters"
                );
            }
        }
        serving
    }

    /// Starts a member with the package's settings, as its installation suggests.
    pub(super) fn start_alone(&self, machine: u8) {
        self.lab.boot(machine);
        self.lab.run(&format!("set_aside 10.0.0.{machine}"));
        self.lab.reset_settings(machine);
        self.lab.on(machine, "systemctl enable --now quorate");
    }
}
