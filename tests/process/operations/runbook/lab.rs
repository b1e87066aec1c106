//! Five simulated machines, and the operator's shell.
//!
//! A machine is a directory with an address on the loopback interface. The scripts in `tests/support/runbook` replace
//! commands such as `systemctl` and `ssh`. Methods take the number that a machine has in the runbook. [`Lab::swap`]
//! changes which directory and address that number stands for.
//!
//! Host names and disks need a mount namespace. Without one, each machine has its address in place of its name.

use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::{env, thread};

use support::deploy::deploy;
use support::program::{program_under_test, quoratectl};
use support::repository;
use tempfile::TempDir;

use super::page::{remote, rename};
use crate::operations::continuous::{ENCRYPT, SECRET};

pub(super) const MACHINES: [u8; 5] = [1, 2, 3, 4, 5];

pub(super) const DATA: &str = "/var/lib/quorate/data";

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
    /// The actual numbers of the runbook's `m1` to `m5`.
    hosts: [u8; 5],
    /// Keeps the mount namespace in which all commands run. It exits when its input ends.
    namespace: Option<Child>,
}

impl Lab {
    /// Creates the machines, with a mount namespace if that is wanted and permitted.
    pub(super) fn new(wants_namespace: bool) -> Lab {
        let net = format!("127.{}.{}.", fastrand::u8(1..255), fastrand::u8(..));
        let namespace = wants_namespace.then(unshare_mounts).flatten();
        let lab = Lab { dir: TempDir::new().unwrap(), net, hosts: MACHINES, namespace };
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
            fs::write(lab.file(machine, "address"), format!("{}{machine}", lab.net)).unwrap();
            fs::write(lab.file(machine, "name"), lab.name(machine)).unwrap();
        }
        if lab.has_namespace() {
            lab.write_hosts();
            lab.run(r#"mount --bind "$LAB/hosts" /etc/hosts"#);
        }
        for machine in MACHINES {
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
        script("hostname", "#!/bin/sh\ncat \"$LAB/$MACHINE/name\"");
        let (_, public) = ENCRYPT.split_once('=').unwrap();
        let keygen = format!("#!/bin/sh\n[ $1 = -y ] && echo {public} || echo {SECRET} >$2");
        script("age-keygen", &keygen);
        for unit in ["quorate.service", "quorate-backup.service"] {
            fs::copy(deploy(unit), self.path("units").join(unit)).unwrap();
        }
        fs::write(self.path("units/etcd.service"), source("etcd.service")).unwrap();

        self.lend(&program_under_test(), "quorate");
        self.lend(quoratectl(), "quoratectl");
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
    /// own address, because all machines share the ports of 127.0.0.1, and trusts that address as it would loopback.
    pub(super) fn reset_settings(&self, machine: u8) {
        let write = format!(
            "printf '%s\\n' ETCD_DATA_DIR={DATA} ETCD_ADVERTISE_CLIENT_URLS=http://localhost:2379 \
            ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379 ETCD_LISTEN_PEER_URLS=http://0.0.0.0:2380 \
            ETCD_QUORATE_TRUSTED_NETWORK=true >/etc/default/quorate"
        );
        self.on(machine, &write);
    }

    pub(super) fn has_namespace(&self) -> bool {
        self.namespace.is_some()
    }

    /// Writes the file that is mounted at `/etc/hosts`.
    fn write_hosts(&self) {
        let line = |machine| format!("{} {}\n", self.address(machine), self.name(machine));
        let hosts = format!("127.0.0.1 localhost\n{}", MACHINES.map(line).concat());
        fs::write(self.path("hosts"), hosts).unwrap();
    }

    /// Gives a machine that is down another address under the same host name.
    pub(super) fn change_address(&self, machine: u8) {
        assert!(self.has_namespace() && self.is_down(machine));
        let address = self.address(machine);
        let last: u8 = address.strip_prefix(&self.net).unwrap().parse().unwrap();
        // The last digit remains the machine's number.
        let address = format!("{}{}", self.net, (last + 10) % 100);
        fs::write(self.file(machine, "address"), address).unwrap();
        self.write_hosts();
    }

    pub(super) fn address(&self, machine: u8) -> String {
        self.read(machine, "address")
    }

    /// What stands for the machine's host name.
    pub(super) fn name(&self, machine: u8) -> String {
        if self.has_namespace() {
            format!("m{}", self.host(machine))
        } else {
            self.address(machine)
        }
    }

    /// Mounts a disk for `user` at `path`. As on ext4, it has a directory `lost+found` that only root may read. Only
    /// commands see the disk; [`Lab::file`] does not.
    pub(super) fn mount(&self, machine: u8, path: &str, user: &str) {
        assert!(self.has_namespace(), "the mount would outlive the test");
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
        let code = rename(code, "m", |machine| self.name(machine));
        rename(&code, "10.0.0.", |machine| self.address(machine))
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
        command.env("ETCDCTL_ENDPOINTS", self.adapt("m1:2379"));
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
        self.run(&self.systemctl(machine, "crash"));
        fs::write(self.file(machine, "down"), "").unwrap();
    }

    /// Starts the enabled services that do not run.
    pub(super) fn boot(&self, machine: u8) {
        if self.is_down(machine) {
            fs::remove_file(self.file(machine, "down")).unwrap();
        }
        self.run(&self.systemctl(machine, "boot"));
    }

    /// A command for the operator's shell that also reaches a machine that is down or forgotten.
    fn systemctl(&self, machine: u8, verb: &str) -> String {
        // The quotes keep the actual number from being adapted.
        format!("MACHINE=m''{} systemctl {verb}", self.host(machine))
    }

    /// Kills the machine's services, runs `code` there, and boots it.
    pub(super) fn while_off(&self, machine: u8, code: &str) {
        self.power_off(machine);
        fs::remove_file(self.file(machine, "down")).unwrap();
        self.on(machine, code);
        self.boot(machine);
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

/// Starts a process that has a mount namespace of its own; `None` if that is not permitted.
fn unshare_mounts() -> Option<Child> {
    let mut unshare = Command::new("unshare");
    unshare.args(["--mount", "sh", "-c", "echo; exec cat"]);
    let mut child = unshare.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().ok()?;
    if child.stdout.take().unwrap().read_exact(&mut [0]).is_err() {
        child.wait().unwrap();
        return None;
    }
    Some(child)
}

impl Drop for Lab {
    fn drop(&mut self) {
        if thread::panicking() {
            MACHINES.into_iter().for_each(|machine| self.print_logs(machine));
        }
        if let Err(error) = self.try_run("for M in 1 2 3 4 5; do MACHINE=m$M systemctl crash; done")
        {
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
