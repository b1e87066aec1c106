//! `quorate demo`: three members with temporary data in one terminal.
//!
//! Each member is a separate process, so that the user can kill a member and watch the failover. A killed member is
//! restarted after a few seconds. Ctrl-C stops all members and deletes the data. If the demo itself is killed, the
//! kernel terminates its members.
//!
//! - `ports`: the ports of the members
//! - `samples`: data for each API that keeps changing
//! - `http`: a minimal HTTP client

mod http;
mod ports;
mod samples;

use std::env;
use std::ffi::OsString;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::sleep;
use std::time::Duration;

use crate::config::DEMO_VARIABLE;
use rustix::process::{Pid, Signal, getppid, kill_process};

use self::ports::{MEMBERS, Ports};

/// The interval at which signals and processes are checked.
const PAUSE: Duration = Duration::from_millis(100);

/// The number of [`PAUSE`] intervals after which the demo gives up on a member that has not started, or kills one that
/// has not stopped.
const PAUSES_MAX: usize = 300;

/// The number of [`PAUSE`] intervals before a member that has exited is restarted.
const PAUSES_DOWN: usize = 100;

/// If this process is a member of a demo, asks the kernel to terminate it when the demo exits.
pub(crate) fn end_with_parent() {
    let Some(parent) = env::var(DEMO_VARIABLE).ok().and_then(|pid| pid.parse().ok()) else {
        return;
    };
    // Needed only if the demo is killed. Otherwise, the demo stops its members itself.
    quorate_os::terminate_with_parent().ok();
    if getppid().map(Pid::as_raw_nonzero).map(i32::from) != Some(parent) {
        std::process::exit(0);
    }
}

/// The output of `quorate demo --help`.
const HELP: &str = "\
Usage:

  quorate demo
    Start three members with temporary data in this terminal, to try things out. They serve etcd, Redis, ZooKeeper and
    DynamoDB clients, with sample data that keeps changing. Each member can be killed, and starts again after a few
    seconds. Ctrl-C stops them and deletes their data.
";

/// Runs `quorate demo` with the `arguments` after that word.
pub(crate) fn run(arguments: &[OsString]) -> ExitCode {
    let mut out = io::stdout();
    if let Some(argument) = arguments.first() {
        // Errors are ignored: the pipe may be closed.
        if ["-h", "-help", "--help", "help"].iter().any(|word| argument == word) {
            drop(out.write_all(HELP.as_bytes()));
            return ExitCode::SUCCESS;
        }
        let argument = argument.display();
        drop(write!(io::stderr(), "quorate demo takes no arguments, but got {argument}\n{HELP}"));
        return ExitCode::from(2);
    }
    match Demo::start(&mut out).and_then(|mut demo| demo.supervise(&mut out)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            drop(writeln!(io::stderr(), "quorate demo: {error}"));
            ExitCode::FAILURE
        }
    }
}

struct Member {
    name: String,
    ports: Ports,
    process: Option<Child>,
    /// The number of [`PAUSE`] intervals since the member exited.
    down: usize,
}

struct Demo {
    /// Temporary; deleted with the demo.
    folder: PathBuf,
    members: Vec<Member>,
    is_stopping: Arc<AtomicBool>,
}

impl Demo {
    fn start(out: &mut dyn Write) -> io::Result<Demo> {
        let is_stopping = Arc::new(AtomicBool::new(false));
        for signal in [Signal::INT, Signal::TERM, Signal::HUP] {
            signal_hook::flag::register(signal.as_raw(), Arc::clone(&is_stopping))?;
        }
        // Use a random name, not the pid: pids repeat in containers, and a killed demo leaves its directory behind.
        let folder = env::temp_dir().join(format!("quorate-demo-{:016x}", fastrand::u64(..)));
        DirBuilder::new().mode(0o700).create(&folder)?;
        let ports = ports::choose()?;
        let named = (1..).zip(ports);
        let member =
            |(number, ports)| Member { name: format!("n{number}"), ports, process: None, down: 0 };
        let mut demo = Demo { folder, members: named.map(member).collect(), is_stopping };
        writeln!(out, "Starting three members ...")?;
        for at in 0..MEMBERS {
            demo.launch(at)?;
        }
        for at in 0..MEMBERS {
            demo.wait_until_ready(at)?;
        }
        samples::start(ports, &demo.is_stopping)?;
        if !demo.is_stopping.load(Relaxed) {
            demo.introduce(out)?;
        }
        Ok(demo)
    }

    fn launch(&mut self, at: usize) -> io::Result<()> {
        let urls =
            |member: &Member| format!("{}=http://127.0.0.1:{}", member.name, member.ports.peer);
        let cluster = self.members.iter().map(urls).collect::<Vec<_>>().join(",");
        let member = &mut self.members[at];
        let Ports { client, peer, redis, zookeeper, dynamodb } = member.ports;
        let log =
            File::options().create(true).append(true).open(log_of(&self.folder, &member.name))?;
        let mut command = Command::new(env::current_exe()?);
        command.env_clear().env(DEMO_VARIABLE, std::process::id().to_string());
        command.arg(format!("--name={}", member.name));
        command.arg(format!("--data-dir={}", self.folder.join(&member.name).display()));
        command.arg(format!("--listen-client-urls=http://127.0.0.1:{client}"));
        command.arg(format!("--advertise-client-urls=http://127.0.0.1:{client}"));
        command.arg(format!("--listen-peer-urls=http://127.0.0.1:{peer}"));
        command.arg(format!("--initial-advertise-peer-urls=http://127.0.0.1:{peer}"));
        command.arg(format!("--initial-cluster={cluster}"));
        command.arg(format!("--quorate-redis-urls=redis://127.0.0.1:{redis}"));
        command.arg(format!("--quorate-zookeeper-urls=zookeeper://127.0.0.1:{zookeeper}"));
        command.arg(format!("--quorate-dynamodb-urls=http://127.0.0.1:{dynamodb}"));
        // The samples write every second, so the history needs a limit.
        command.arg("--auto-compaction-retention=1h");
        // With the default size, the members would preallocate 384 MiB of the temporary directory.
        command.arg("--quorate-wal-segment-bytes=4194304");
        // Use a separate process group, so that only the demo receives Ctrl-C. The demo then stops its members.
        command.process_group(0).stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        member.process = Some(command.spawn()?);
        member.down = 0;
        Ok(())
    }

    /// Waits until a member serves clients, or until the user stops the demo.
    fn wait_until_ready(&mut self, at: usize) -> io::Result<()> {
        let Member { name, ports, process, .. } = &mut self.members[at];
        for _ in 0..PAUSES_MAX {
            if self.is_stopping.load(Relaxed) || http::get(ports.client, "/readyz").is_ok() {
                return Ok(());
            }
            if process.as_mut().map(Child::try_wait).transpose()?.flatten().is_some() {
                break;
            }
            sleep(PAUSE);
        }
        let log = fs::read_to_string(log_of(&self.folder, name)).unwrap_or_default();
        let last = log.lines().last().unwrap_or("its log is empty");
        Err(io::Error::other(format!("the member {name} did not start: {last}")))
    }

    /// Prints where the members are, and what to try.
    fn introduce(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "\nThree members are running. Their data is temporary.\n")?;
        for Member { name, ports, process, .. } in &self.members {
            let pid = process.as_ref().map(Child::id).unwrap_or_default();
            let Ports { client, redis, .. } = ports;
            writeln!(
                out,
                "  {name}  http://127.0.0.1:{client}  redis://127.0.0.1:{redis}  process {pid}"
            )?;
        }
        let zookeeper = self.members.iter().map(|it| format!("127.0.0.1:{}", it.ports.zookeeper));
        writeln!(out, "\n  ZooKeeper: {}", zookeeper.collect::<Vec<_>>().join(","))?;
        let dynamodb =
            self.members.iter().map(|it| format!("http://127.0.0.1:{}", it.ports.dynamodb));
        writeln!(out, "  DynamoDB: {}", dynamodb.collect::<Vec<_>>().join(", "))?;
        writeln!(
            out,
            "\nEach API has sample data that keeps changing. Try in another terminal:\n"
        )?;
        for command in suggestions(self.members[0].ports) {
            writeln!(out, "  {command}")?;
        }
        let victim = self.members[1].process.as_ref().map(Child::id).unwrap_or_default();
        writeln!(out, "  kill -9 {victim}    # n2 fails, the others continue")?;
        let client = self.members[0].ports.client;
        if http::get(client, "/console/").is_ok() {
            writeln!(out, "\nOr open http://127.0.0.1:{client}/console/ in a browser.")?;
        }
        writeln!(out, "\nCtrl-C stops the members and deletes their data.")?;
        out.flush()
    }

    /// Restarts members that have exited, until the user stops the demo.
    fn supervise(&mut self, out: &mut dyn Write) -> io::Result<()> {
        while !self.is_stopping.load(Relaxed) {
            sleep(PAUSE);
            for at in 0..MEMBERS {
                let member = &mut self.members[at];
                if let Some(process) = &mut member.process {
                    if process.try_wait()?.is_some() {
                        member.process = None;
                        let seconds = PAUSE.as_secs_f64() * PAUSES_DOWN as f64;
                        writeln!(
                            out,
                            "{} has exited. It restarts in {seconds:.0} s.",
                            member.name
                        )?;
                    }
                    continue;
                }
                member.down += 1;
                if member.down >= PAUSES_DOWN {
                    self.launch(at)?;
                    let Member { name, process, .. } = &self.members[at];
                    let pid = process.as_ref().map(Child::id).unwrap_or_default();
                    writeln!(out, "{name} has started again, as process {pid}.")?;
                }
            }
        }
        writeln!(out, "\nStopping the members ...")
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        let mut running: Vec<Child> =
            self.members.iter_mut().filter_map(|it| it.process.take()).collect();
        for process in &running {
            if let Some(pid) = i32::try_from(process.id()).ok().and_then(Pid::from_raw) {
                // Fails if the member has already exited.
                kill_process(pid, Signal::TERM).ok();
            }
        }
        for _ in 0..PAUSES_MAX {
            running.retain_mut(|process| matches!(process.try_wait(), Ok(None)));
            if running.is_empty() {
                break;
            }
            sleep(PAUSE);
        }
        for process in &mut running {
            process.kill().and_then(|()| process.wait()).ok();
        }
        if let Err(error) = fs::remove_dir_all(&self.folder) {
            drop(writeln!(io::stderr(), "cannot delete {}: {error}", self.folder.display()));
        }
    }
}

fn log_of(folder: &Path, name: &str) -> PathBuf {
    folder.join(format!("{name}.log"))
}

/// Commands that show the sample data on the member with these ports. A command names a port only if it differs from
/// the default.
fn suggestions(Ports { client, redis, zookeeper, .. }: Ports) -> Vec<String> {
    let default = ports::DEFAULTS[0];
    let flag = |port: u16, default: u16, flag: &str| {
        if port == default { String::new() } else { format!(" {flag}{port}") }
    };
    let ctl = quoratectl() + &flag(client, default.client, "--endpoints=127.0.0.1:");
    let redis = flag(redis, default.redis, "-p ");
    let server = flag(zookeeper, default.zookeeper, "--server=zookeeper://127.0.0.1:");
    vec![
        format!("{ctl} get --prefix demo/"),
        format!("{ctl} watch --prefix demo/"),
        format!("{ctl} history demo/config/limits"),
        format!("{ctl} elect --listen demo/scheduler"),
        format!("{ctl} top"),
        format!("redis-cli{redis} zrange demo:scores 0 -1 withscores"),
        format!("{ctl} zookeeper ls -l /demo/workers{server}"),
        format!("{ctl} dynamodb scan orders"),
    ]
}

/// The command that the user can type to start quoratectl. This is its full path if it is next to this executable but
/// not in `PATH`, and otherwise just its name.
fn quoratectl() -> String {
    let name = "quoratectl";
    let folders = env::var_os("PATH").unwrap_or_default();
    let beside = env::current_exe().map(|program| program.with_file_name(name));
    match beside {
        Ok(beside)
            if beside.exists() && !env::split_paths(&folders).any(|it| it.join(name).exists()) =>
        {
            beside.display().to_string()
        }
        _ => name.to_owned(),
    }
}
