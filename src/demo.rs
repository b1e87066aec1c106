//! `quorate demo`: three members with temporary data in one terminal.
//!
//! Each member is a separate process, so that the user can kill a member and watch the failover. A killed member is
//! restarted after a few seconds. Ctrl-C stops all members and deletes the data. If the demo itself is killed, the
//! kernel terminates its members.

use std::env;
use std::ffi::OsString;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::sleep;
use std::time::Duration;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use rustix::process::{Pid, Signal, getppid, kill_process, set_parent_process_death_signal};

/// The environment variable that contains the demo's process id. Set for its members.
const PARENT: &str = "QUORATE_DEMO";

const MEMBERS: usize = 3;

/// Each member's client, peer and Redis ports. If any of these ports is taken, the demo uses free ports instead.
const PORTS: [[u16; 3]; MEMBERS] = [[2379, 2380, 6379], [22379, 22380, 6380], [32379, 32380, 6381]];

/// The interval at which signals and processes are checked.
const PAUSE: Duration = Duration::from_millis(100);

/// The number of [`PAUSE`] intervals after which the demo gives up on a member that has not started, or kills one that
/// has not stopped.
const PAUSES_MAX: usize = 300;

/// The number of [`PAUSE`] intervals before a member that has exited is restarted.
const PAUSES_DOWN: usize = 100;

/// The timeout for the demo's own requests, which usually take a few milliseconds.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Keys that the demo writes.
const KEYS: [(&str, &str); 4] = [
    ("demo/greeting", "Hello from Quorate"),
    ("demo/config/color", "blue"),
    ("demo/config/size", "42"),
    ("demo/users/ann", "{\"name\": \"Ann\", \"admin\": true}"),
];

/// If this process is a member of a demo, asks the kernel to terminate it when the demo exits.
pub(crate) fn end_with_parent() {
    let Some(parent) = env::var(PARENT).ok().and_then(|pid| pid.parse().ok()) else { return };
    // Needed only if the demo is killed. Otherwise, the demo stops its members itself.
    set_parent_process_death_signal(Some(Signal::TERM)).ok();
    if getppid().map(Pid::as_raw_nonzero).map(i32::from) != Some(parent) {
        std::process::exit(0);
    }
}

/// The output of `quorate demo --help`.
const HELP: &str = "\
Usage:

  quorate demo
    Start three members with temporary data in this terminal, to try things out. Each can be killed, and starts again
    after a few seconds. Ctrl-C stops them and deletes their data.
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
    /// Ports for clients, members and Redis clients.
    ports: [u16; 3],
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
        let named = (1..).zip(ports()?);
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
        if demo.is_stopping.load(Relaxed) {
            return Ok(demo);
        }
        for (key, value) in KEYS {
            let key = STANDARD.encode(key);
            let value = STANDARD.encode(value);
            let body = format!("{{\"key\": \"{key}\", \"value\": \"{value}\"}}");
            http(demo.members[0].ports[0], "POST /v3/kv/put", &body)?;
        }
        demo.introduce(out)?;
        Ok(demo)
    }

    fn launch(&mut self, at: usize) -> io::Result<()> {
        let urls =
            |member: &Member| format!("{}=http://127.0.0.1:{}", member.name, member.ports[1]);
        let cluster = self.members.iter().map(urls).collect::<Vec<_>>().join(",");
        let member = &mut self.members[at];
        let [client, peer, redis] = member.ports;
        let log =
            File::options().create(true).append(true).open(log_of(&self.folder, &member.name))?;
        let mut command = Command::new(env::current_exe()?);
        command.env_clear().env(PARENT, std::process::id().to_string());
        command.arg(format!("--name={}", member.name));
        command.arg(format!("--data-dir={}", self.folder.join(&member.name).display()));
        command.arg(format!("--listen-client-urls=http://127.0.0.1:{client}"));
        command.arg(format!("--advertise-client-urls=http://127.0.0.1:{client}"));
        command.arg(format!("--listen-peer-urls=http://127.0.0.1:{peer}"));
        command.arg(format!("--initial-advertise-peer-urls=http://127.0.0.1:{peer}"));
        command.arg(format!("--initial-cluster={cluster}"));
        command.arg(format!("--quorate-redis-urls=redis://127.0.0.1:{redis}"));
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
            if self.is_stopping.load(Relaxed) || http(ports[0], "GET /readyz", "").is_ok() {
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
        for Member { name, ports: [client, _, redis], process, .. } in &self.members {
            let pid = process.as_ref().map(Child::id).unwrap_or_default();
            writeln!(
                out,
                "  {name}  http://127.0.0.1:{client}  redis://127.0.0.1:{redis}  process {pid}"
            )?;
        }
        let [client, _, redis] = self.members[0].ports;
        let program = quoratectl();
        // If another process has taken the default ports, the suggested commands must name the actual ports.
        let ctl = match client {
            2379 => program,
            _ => format!("{program} --endpoints=127.0.0.1:{client}"),
        };
        let redis = if redis == 6379 { String::new() } else { format!(" -p {redis}") };
        let victim = self.members[1].process.as_ref().map(Child::id).unwrap_or_default();
        writeln!(out, "\nTry in another terminal:\n")?;
        writeln!(out, "  {ctl} get --prefix demo/")?;
        writeln!(out, "  {ctl} watch --prefix demo/")?;
        writeln!(out, "  {ctl} top")?;
        writeln!(out, "  redis-cli{redis} set greeting hello")?;
        writeln!(out, "  kill -9 {victim}    # n2 fails, the others continue")?;
        if http(client, "GET /console/", "").is_ok() {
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

/// Returns the default ports, or free ports if another program is using any of the defaults.
fn ports() -> io::Result<Vec<[u16; 3]>> {
    let bind = |port: u16| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    if PORTS.iter().flatten().all(|port| bind(*port).is_ok()) {
        return Ok(PORTS.to_vec());
    }
    // All sockets stay open until the last port is found, so that the ports differ.
    let held = (0..3 * MEMBERS).map(|_| bind(0)).collect::<io::Result<Vec<_>>>()?;
    let ports = held.iter().map(|held| Ok(held.local_addr()?.port()));
    let ports = ports.collect::<io::Result<Vec<u16>>>()?;
    Ok(ports.chunks_exact(3).map(|ports| [ports[0], ports[1], ports[2]]).collect())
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

/// Sends a request such as `GET /readyz` to a member. Only the status 200 is a success.
fn http(port: u16, request: &str, body: &str) -> io::Result<()> {
    let mut socket = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    let length = body.len();
    let head = format!("{request} HTTP/1.0\r\nHost: localhost\r\nContent-Length: {length}\r\n\r\n");
    socket.write_all([head.as_bytes(), body.as_bytes()].concat().as_slice())?;
    let mut response = String::new();
    socket.read_to_string(&mut response)?;
    match response.split(' ').nth(1) {
        Some("200") => Ok(()),
        _ => Err(io::Error::other(response.lines().next().unwrap_or("no response").to_owned())),
    }
}
