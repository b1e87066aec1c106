//! Four simulated machines, and the operator's shell.
//!
//! A machine is a directory with an address on the loopback interface. The scripts in `tests/support/runbook` replace
//! commands such as `systemctl` and `ssh`. Methods take the number that a machine has in the runbook. [`Lab::swap`]
//! changes which directory and address that number stands for.

use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::{env, thread};

use support::ctl::stdout;
use support::deploy::deploy;
use support::program::{program_under_test, quoratectl};
use support::repository;
use tempfile::TempDir;

use super::page::{remote, renumber};
use crate::operations::continuous::{ENCRYPT, SECRET};

pub(super) const MACHINES: [u8; 4] = [1, 2, 3, 4];

/// The IDs of the services' users, which no other process uses.
pub(super) const QUORATE_UID: u32 = 64101;
const ETCD_UID: u32 = 64102;

/// The time limit of one block, in the format of `timeout`.
const BLOCK_TIMEOUT: &str = "120s";

/// Keeps variables and functions from one block to the next.
const PROLOGUE: &str = "exec 2>&1; . ./shell; set -aeuo pipefail
trap 'unset SHLVL; { export -p; declare -f; } >shell' EXIT\n";

pub(super) struct Lab {
    dir: TempDir,
    /// The first three octets of the machines' addresses.
    net: String,
    /// The actual numbers of the runbook's `m1` to `m4`.
    hosts: [u8; 4],
    /// Keeps the mount namespace in which all commands run, if the machines have disks. It exits when its input ends.
    namespace: Option<Child>,
}

impl Lab {
    pub(super) fn new() -> Lab {
        let net = format!("127.{}.{}.", fastrand::u8(1..255), fastrand::u8(..));
        let lab = Lab { dir: TempDir::new().unwrap(), net, hosts: MACHINES, namespace: None };
        // The services run as separate users, which need access to this directory.
        fs::set_permissions(lab.dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
        for folder in ["bin", "units", "users", "operator/dist"] {
            fs::create_dir_all(lab.path(folder)).unwrap();
        }
        fs::write(lab.path("operator/dist/quorate_0_all.deb"), "").unwrap();
        fs::write(lab.path("operator/shell"), "").unwrap();
        fs::write(lab.path("users/quorate"), QUORATE_UID.to_string()).unwrap();
        fs::write(lab.path("users/etcd"), ETCD_UID.to_string()).unwrap();
        lab.install_programs();
        for machine in MACHINES {
            fs::create_dir_all(lab.file(machine, "run")).unwrap();
            let packages = "mkdir -p /tmp/ /etc/default /etc/quorate/tls /var/lib/{quorate,etcd}
                chown quorate: /var/lib/quorate; chown etcd: /var/lib/etcd";
            lab.on(machine, packages);
            lab.reset_settings(machine);
        }
        lab
    }

    fn install_programs(&self) {
        let script = |name: &str, text: &str| {
            let path = self.path("bin").join(name);
            fs::write(&path, text).unwrap();
            fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
        };
        let sources = repository().join("tests/support/runbook");
        let source = |name| fs::read_to_string(sources.join(name)).unwrap();
        for name in ["chown", "scp", "ssh", "systemctl"] {
            script(name, &source(name));
        }
        script("apt-get", "#!/bin/bash\ntest -e \"${!#}\"");
        script("hostname", "#!/bin/sh\n[ \"$1\" = -I ] && echo \"$ADDRESS \" || echo $MACHINE");
        let (_, public) = ENCRYPT.split_once('=').unwrap();
        let keygen = format!("#!/bin/sh\n[ $1 = -y ] && echo {public} || echo {SECRET} >$2");
        script("age-keygen", &keygen);
        for unit in ["quorate.service", "quorate-backup.service"] {
            fs::copy(deploy(unit), self.path("units").join(unit)).unwrap();
        }
        fs::write(self.path("units/etcd.service"), source("etcd.service")).unwrap();

        let server = program_under_test();
        let is_old = !stdout(Command::new(&server).arg("--help")).contains("--quorate-tls-dir");
        for (name, program) in [("quorate", &*server), ("quoratectl", quoratectl())] {
            if is_old {
                script(name, &source("release-0.5"));
                self.lend(program, &format!("{name}-0.5"));
            } else {
                self.lend(program, name);
            }
        }
        for (name, variable) in [("etcd", "ETCD_SERVER"), ("etcdutl", "ETCDUTL")] {
            if let Some(program) = env::var_os(variable) {
                self.lend(Path::new(&program), name);
            }
        }
    }

    /// Copies a program to a place where every user can run it.
    fn lend(&self, program: &Path, name: &str) {
        let path = self.path("bin").join(name);
        if fs::hard_link(program, &path).is_err() {
            fs::copy(program, path).unwrap();
        }
    }

    /// Writes the package's settings, with which a member is alone and advertises `localhost`. Here it listens on its
    /// own address, because all machines share the ports of 127.0.0.1.
    pub(super) fn reset_settings(&self, machine: u8) {
        let write = "printf '%s\\n' ETCD_NAME=$MACHINE ETCD_DATA_DIR=/var/lib/quorate/data \
            ETCD_LISTEN_CLIENT_URLS=http://$ADDRESS:2379 ETCD_LISTEN_PEER_URLS=http://$ADDRESS:2380 \
            ETCD_AUTO_COMPACTION_RETENTION=1h ETCD_QUORATE_COMMAND_TIME_LIMIT=3s \
            ETCD_QUORATE_INITIAL_WATCH_RULE=true \
            ETCD_ADVERTISE_CLIENT_URLS=http://localhost:2379 >/etc/default/quorate";
        self.on(machine, write);
    }

    /// Moves all later commands into a mount namespace, for [`Lab::mount`]. Returns false if that is not permitted.
    pub(super) fn unshare_mounts(&mut self) -> bool {
        let mut unshare = Command::new("unshare");
        unshare.args(["--mount", "sh", "-c", "echo; exec cat"]);
        let Ok(mut child) = unshare.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn() else {
            return false;
        };
        if child.stdout.take().unwrap().read_exact(&mut [0]).is_err() {
            child.wait().unwrap();
            return false;
        }
        self.namespace = Some(child);
        true
    }

    /// Mounts a disk for `user` at `path`. As on ext4, it has a directory `lost+found` that only root may read. Only
    /// commands see the disk; [`Lab::file`] does not.
    pub(super) fn mount(&self, machine: u8, path: &str, user: &str) {
        assert!(self.namespace.is_some(), "the mount would outlive the test");
        let mount = format!(
            "mkdir -p {path}; mount -t tmpfs -o mode=700 disk {path}
            chown {user}: {path}; mkdir -m 700 {path}/lost+found"
        );
        self.on(machine, &mount);
    }

    /// Exchanges the parts that two machines play in the runbook.
    pub(super) fn swap(&mut self, one: u8, other: u8) {
        self.hosts.swap(usize::from(one - 1), usize::from(other - 1));
    }

    fn host(&self, machine: u8) -> u8 {
        self.hosts[usize::from(machine - 1)]
    }

    pub(super) fn path(&self, path: &str) -> PathBuf {
        self.dir.path().join(path)
    }

    pub(super) fn file(&self, machine: u8, path: &str) -> PathBuf {
        self.path(&format!("m{}/{path}", self.host(machine)))
    }

    /// The text of a file, which is empty if the file is missing.
    pub(super) fn read(&self, machine: u8, path: &str) -> String {
        fs::read_to_string(self.file(machine, path)).unwrap_or_default()
    }

    /// Replaces the runbook's names and addresses with the actual ones.
    pub(super) fn adapt(&self, code: &str) -> String {
        renumber(code, |machine| self.host(machine))
            .replace(",http://127.0.0.1:2379", "")
            .replace(",https://127.0.0.1:2379", "")
            .replace("10.0.0.", &self.net)
    }

    /// Runs `code` in the operator's shell. Returns its output, as an error if a command fails.
    pub(super) fn try_run(&self, code: &str) -> Result<String, String> {
        let code = self.adapt(code);
        let path = format!("{}:{}", self.path("bin").display(), env::var("PATH").unwrap());
        let mut command = Command::new("timeout");
        command.arg(BLOCK_TIMEOUT);
        if let Some(namespace) = &self.namespace {
            // Entering a mount namespace resets the working directory.
            command.args(["nsenter", "--mount", "--target", &namespace.id().to_string()]);
            command.args(["env", "--chdir"]).arg(self.path("operator"));
        }
        command.args(["bash", "-c", &format!("{PROLOGUE}{code}")]);
        command.env_clear().env("PATH", path).env("LAB", self.dir.path());
        command.env("ETCDCTL_ENDPOINTS", self.adapt("10.0.0.1:2379"));
        // These clusters have no leases that a restore would have to wait for.
        command.env("LONGEST_TTL", "0");
        let output =
            command.current_dir(self.path("operator")).stdin(Stdio::null()).output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        if output.status.success() {
            return Ok(text);
        }
        Err(format!("{code}\nhas ended with {}:\n{text}", output.status))
    }

    pub(super) fn run(&self, code: &str) -> String {
        self.try_run(code).unwrap_or_else(|error| panic!("{error}"))
    }

    pub(super) fn on(&self, machine: u8, code: &str) -> String {
        self.run(&remote(machine, code))
    }

    /// Kills the machine's services, and makes it unreachable.
    pub(super) fn power_off(&self, machine: u8) {
        self.run(&format!("MACHINE=m{machine} systemctl crash; touch \"$LAB/m{machine}/down\""));
    }

    /// Starts the enabled services that do not run.
    pub(super) fn boot(&self, machine: u8) {
        self.run(&format!("rm -f \"$LAB/m{machine}/down\"; MACHINE=m{machine} systemctl boot"));
    }

    pub(super) fn is_down(&self, machine: u8) -> bool {
        self.file(machine, "down").exists()
    }

    /// Reboots those of `machines` that are up, all at once.
    pub(super) fn reboot(&self, machines: &[u8]) {
        let up = Vec::from_iter(machines.iter().copied().filter(|&machine| !self.is_down(machine)));
        up.iter().for_each(|&machine| self.power_off(machine));
        up.iter().for_each(|&machine| self.boot(machine));
    }

    /// While a machine is forgotten, the commands for it are left out.
    pub(super) fn set_forgotten(&self, machine: u8, is_forgotten: bool) {
        let marker = self.file(machine, "forgotten");
        if is_forgotten { fs::write(marker, "") } else { fs::remove_file(marker) }.unwrap();
    }

    pub(super) fn is_enabled(&self, machine: u8, service: &str) -> bool {
        self.file(machine, &format!("run/{service}/enabled")).exists()
    }

    pub(super) fn is_running(&self, machine: u8, service: &str) -> bool {
        let lock = File::open(self.file(machine, &format!("run/{service}/lock")));
        lock.is_ok_and(|lock| lock.try_lock_shared().is_err())
    }

    /// What a service has logged since its last start.
    pub(super) fn log(&self, machine: u8, service: &str) -> String {
        self.read(machine, &format!("run/{service}/log"))
    }

    fn print_logs(&self, machine: u8) {
        for service in ["quorate", "quorate-backup", "etcd"] {
            if self.is_enabled(machine, service) {
                let log = self.log(machine, service);
                let lines = Vec::from_iter(log.lines());
                let end = lines[lines.len().saturating_sub(15)..].join("\n");
                eprintln!(
                    "--- {service} on machine {machine}, named m{}\n{end}",
                    self.host(machine)
                );
            }
        }
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        if thread::panicking() {
            MACHINES.into_iter().for_each(|machine| self.print_logs(machine));
        }
        if let Err(error) = self.try_run("for M in 1 2 3 4; do MACHINE=m$M systemctl crash; done") {
            eprintln!("{error}");
        }
        if let Some(mut namespace) = self.namespace.take() {
            // Waiting closes its input.
            namespace.wait().ok();
        }
        for machine in MACHINES {
            let log = self.log(machine, "quorate");
            let report = log.lines().find(|line| support::server::reports_difference(line));
            assert!(report.is_none() || thread::panicking(), "machine {machine}: {report:?}");
        }
    }
}
