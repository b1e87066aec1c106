//! The operator, who follows sections of the runbook, and knows which keys the cluster should have.

use quorate_tasks::clock;
use support::wait::block_until;

use super::check::{self, Keys};
use super::lab::{DATA, Lab, MACHINES};
use super::page::{self, Action, DEPLOY, FORM, SET_UP, names};

/// The voters between two steps.
pub(super) const VOTERS: [u8; 3] = [1, 2, 3];

pub(super) const CHANGE: &str = "Change the members";

/// A set-up as with etcd, in which each machine has its own settings.
const RELEASED_SET_UP: &str = r#"quoratectl cert init m1=10.0.0.1 m2=10.0.0.2 m3=10.0.0.3
for MEMBER in m1=10.0.0.1 m2=10.0.0.2 m3=10.0.0.3; do
    NAME=${MEMBER%=*} IP=${MEMBER#*=}
    scp certs/$NAME/* root@$IP:/etc/quorate/tls/
    ssh root@$IP 'cat > /etc/default/quorate && chown quorate: /etc/quorate/tls/* &&
        systemctl enable --now --no-block quorate' <<END
ETCD_NAME=$NAME
ETCD_DATA_DIR=/var/lib/quorate/data
ETCD_LISTEN_CLIENT_URLS=https://$IP:2379
ETCD_ADVERTISE_CLIENT_URLS=https://$IP:2379
ETCD_LISTEN_PEER_URLS=https://$IP:2380
ETCD_INITIAL_ADVERTISE_PEER_URLS=https://$IP:2380
ETCD_INITIAL_CLUSTER=m1=https://10.0.0.1:2380,m2=https://10.0.0.2:2380,m3=https://10.0.0.3:2380
ETCD_QUORATE_TLS_DIR=/etc/quorate/tls
ETCD_AUTO_COMPACTION_RETENTION=1h
ETCD_QUORATE_COMMAND_TIME_LIMIT=3s
ETCD_CORS=none
END
done
export QUORATECTL_TLS_DIR=$PWD/certs/root ETCDCTL_ENDPOINTS=10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379
quoratectl --command-timeout=60s endpoint health"#;

pub(super) struct Operator {
    pub(super) lab: Lab,
    pub(super) random: fastrand::Rng,
    /// The acknowledged keys. A restore sets them back.
    pub(super) keys: Keys,
    /// The keys at the moment in the variable `TIME`.
    pub(super) earlier_keys: Keys,
    /// Whether machine 4 is a read replica.
    pub(super) has_replica: bool,
    /// Whether machines reboot between the blocks of a section.
    pub(super) has_reboots: bool,
    /// The number of the last key, which is used once even across restores.
    last_key: u64,
}

impl Operator {
    pub(super) fn new(lab: Lab, seed: u64) -> Operator {
        Operator {
            lab,
            random: fastrand::Rng::with_seed(seed),
            keys: Keys::new(),
            earlier_keys: Keys::new(),
            has_replica: false,
            has_reboots: false,
            last_key: 0,
        }
    }

    /// Runs a section as written.
    pub(super) fn follow(&mut self, title: &str) {
        eprintln!("  {title}");
        self.perform(&page::actions(&page::section(title)));
    }

    /// Runs a section with the `replacements` of [`page::adapted`].
    pub(super) fn follow_with(&mut self, title: &str, replacements: &[(&str, &str)]) {
        eprintln!("  {title}, with {replacements:?}");
        self.perform(&page::actions(&page::adapted(title, replacements)));
    }

    /// Runs a section up to the block or comment that contains `text`. Returns that action and those after it.
    pub(super) fn follow_until(&mut self, title: &str, text: &str) -> Vec<Action> {
        eprintln!("  {title}, up to `{text}`");
        let mut actions = page::actions(&page::section(title));
        let at = actions.iter().position(|action| action.text().contains(text));
        let rest = actions.split_off(at.unwrap_or_else(|| panic!("{title:?} lacks `{text}`")));
        self.perform(&actions);
        rest
    }

    pub(super) fn set_up(&mut self) {
        [SET_UP, DEPLOY, FORM].into_iter().for_each(|title| self.follow(title));
    }

    /// Leaves out what the text says to leave out without TLS.
    pub(super) fn set_up_without_tls(&mut self) {
        let trust = "ETCD_QUORATE_TRUSTED_NETWORK=true";
        let directory = "ETCD_QUORATE_TLS_DIR=/etc/quorate/tls";
        self.follow_with(SET_UP, &[(directory, trust), ("quoratectl cert init m1,m2,m3", "")]);
        self.follow_with(DEPLOY, &[("scp certs/$M/* root@$M:/etc/quorate/tls/", "")]);
        self.follow_with(FORM, &[("QUORATECTL_TLS_DIR=$PWD/certs/root", "")]);
    }

    pub(super) fn set_up_as_released(&self) {
        self.lab.run(RELEASED_SET_UP);
    }

    /// Starts etcd with the settings that the runbook gives it.
    pub(super) fn set_up_etcd(&mut self) {
        self.follow(SET_UP);
        self.lab.run("for M in m1 m2 m3; do scp certs/$M/* root@$M:/etc/quorate/tls/; done");
        self.follow_until("Move back to etcd", "snapshot save");
        for machine in VOTERS {
            self.lab.on(machine, "systemctl enable --now --no-block etcd");
        }
        self.follow_with(FORM, &[("quoratectl member init", "")]);
    }

    pub(super) fn deploy(&mut self, machines: &[u8]) {
        self.follow_with(DEPLOY, &[("m1 m2 m3", &names(machines, " "))]);
    }

    /// Changes the list in the operator's file, but on no machine.
    pub(super) fn edit_list(&mut self, list: &[u8]) {
        let block = page::block(CHANGE, "MEMBERS=m1,m3,m4");
        self.perform(&page::actions(&block.replace("m1,m3,m4", &names(list, ","))));
    }

    /// Makes the machines `kept` and `new` the voters.
    pub(super) fn change_members(&mut self, kept: &[u8], new: &[u8]) {
        let list = names(&[kept, new].concat(), ",");
        let deploy = |machines| format!("deploy {} -->", names(machines, " "));
        self.follow_with(
            CHANGE,
            &[
                ("<!-- test: m2 may die -->\n", ""),
                ("m1,m3,m4", &list),
                ("deploy m4 -->", &deploy(new)),
                ("deploy m1 m3 -->", &deploy(kept)),
            ],
        );
    }

    pub(super) fn bring_back(&mut self, machine: u8) {
        let name = format!("m{machine}");
        self.follow_with("Bring back a machine with old data", &[("m3", &name)]);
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
    pub(super) fn try_block(&self, code: &str) -> Result<String, String> {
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
            Some((machine, "is replaced")) => self.lose_disks(&[page::number(machine)]),
            Some((machine, "is new")) => {
                self.lose_disks(&[page::number(machine)]);
                self.deploy(&[page::number(machine)]);
            }
            Some(("all", "disks are lost")) => {
                self.await_backup();
                self.lose_disks(&VOTERS);
                assert!(self.check(&[]).is_empty(), "a member serves without data");
            }
            Some(("time", "passes")) => {
                self.await_backup();
                // A whole second could precede the first base of a backup that has just begun.
                self.lab.run("TIME=$(date -u +%FT%T.%3NZ)");
                self.earlier_keys.clone_from(&self.keys);
                self.check(&VOTERS);
                self.await_backup();
            }
            Some(("certificates", "are copied")) => {
                // etcd's files are themselves copies of those in Quorate's directory.
                let copy = "chown -R quorate: /etc/quorate/tls
                    sed -i s,etcd/tls,quorate/tls, /etc/default/quorate";
                for machine in VOTERS {
                    self.lab.on(machine, copy);
                }
            }
            // A precondition is the caller's concern.
            _ => {}
        }
    }

    /// Boots `machines` with empty disks. If they have host names, some also get another address.
    pub(super) fn lose_disks(&mut self, machines: &[u8]) {
        machines.iter().for_each(|&machine| self.lab.power_off(machine));
        for &machine in machines {
            if self.random.bool() && self.lab.has_namespace() {
                eprintln!("  machine {machine} gets another address");
                self.lab.change_address(machine);
            }
            eprintln!("  machine {machine} gets an empty disk");
            self.lab.while_off(machine, &format!("shopt -s extglob\nrm -rf {DATA}/!(lost+found)"));
        }
    }

    /// Waits until the backup on machine 1 has all writes, and has reached the next second.
    pub(super) fn await_backup(&self) {
        let written_seconds = clock::unix_ms() / 1000;
        block_until("the backup has all writes", || {
            let metrics = self.lab.read(1, "var/lib/quorate-backup/quorate_backup.prom");
            let (_, rest) = metrics.split_once("\nquorate_backup_continuous_timestamp_seconds ")?;
            let saved_seconds: u64 = rest.split(['.', '\n']).next()?.parse().ok()?;
            (saved_seconds > written_seconds).then_some(())
        });
    }

    /// Reboots one machine or all. Like a person, waits for the cluster to return before the `next` block.
    fn reboot_some(&mut self, next: &str) {
        let machines =
            if self.random.bool() { MACHINES.to_vec() } else { vec![self.random.u8(1..=5)] };
        eprintln!("    {machines:?} reboot before `{}`", next.lines().last().unwrap().trim());
        let serves = |&machine: &u8| check::read(&self.lab, machine).is_some();
        let serving = Vec::from_iter(MACHINES.into_iter().filter(serves));
        self.lab.reboot(&machines);
        for machine in serving {
            check::until_serving(&self.lab, machine);
        }
    }

    pub(super) fn members(&self) -> &'static [u8] {
        if self.has_replica { &[1, 2, 3, 4] } else { &VOTERS }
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

    /// Stops the services of a machine that has left, and sets its data aside, if it has any.
    pub(super) fn retire(&self, machine: u8) {
        let disable = "systemctl disable --now quorate; systemctl disable --now quorate-backup";
        let reset = format!("[ ! -d {DATA}/member ] || quoratectl member reset");
        self.lab.on(machine, &format!("{disable}; {reset}"));
    }

    /// Starts a member with the package's settings, as its installation suggests.
    pub(super) fn start_alone(&self, machine: u8) {
        self.lab.reset_settings(machine);
        self.lab.on(machine, "systemctl enable --now quorate");
    }
}
