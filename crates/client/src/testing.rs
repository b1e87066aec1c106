//! A temporary member for the tests of an application. Needs the feature `testing`, and the program `quorate`.
//!
//! ```no_run
//! use quorate_client::testing::Member;
//!
//! # async fn test() -> Result<(), Box<dyn std::error::Error>> {
//! let member = Member::start()?;
//! let client = member.client().await?;
//! client.put("/app/color", "blue").await?;
//! # Ok(())
//! # }
//! ```

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use std::{env, thread};

use tempfile::TempDir;

use crate::client::Client;
use crate::clock::now;
use crate::error::Error;

/// Another process can take a free port before the member binds it. The start fails after this many attempts.
const ATTEMPTS_MAX: usize = 5;

/// The interval at which the log of a starting member is read.
const POLL: Duration = Duration::from_millis(10);

/// The number of log lines that an error quotes.
const QUOTED_LINES_MAX: usize = 10;

/// With these flags, the member could not be reached, seen to be ready, or removed.
const RESERVED_FLAGS: [&str; 6] =
    ["config-file", "data-dir", "wal-dir", "listen-client-urls", "log-level", "log-outputs"];

/// Waits for the end of its input, kills the process `$1`, and removes the directory `$2`. The first removal can fail
/// if the dying process creates one more file.
const CLEANER: &str = r#"read -r line; kill -9 "$1"; rm -rf "$2" || { sleep 1; rm -rf "$2"; }"#;

/// A cluster of one member, with free ports on the loopback address and an empty data directory.
///
/// The process is killed and its data is removed on drop, or else when the test's process ends in any way. So a
/// `static` can hold a member that several tests share.
#[derive(Debug)]
#[must_use = "the member stops when it is dropped"]
pub struct Member {
    // Fields are dropped in this order: the cleaner must not outlive the process id, nor the server its directory.
    _cleaner: Process,
    server: Process,
    directory: TempDir,
    endpoint: String,
}

/// The settings of a new [`Member`].
#[derive(Clone, Debug)]
#[must_use]
pub struct MemberBuilder {
    program: PathBuf,
    flags: Vec<String>,
    timeout: Duration,
}

impl Member {
    /// Starts a member with the default settings; see [`MemberBuilder::start`].
    pub fn start() -> io::Result<Member> {
        Self::builder().start()
    }

    /// Starts to configure a member.
    pub fn builder() -> MemberBuilder {
        let program = env::var_os("QUORATE_BIN").filter(|path| !path.is_empty());
        let program = program.unwrap_or("quorate".into()).into();
        MemberBuilder { program, flags: Vec::new(), timeout: Duration::from_secs(60) }
    }

    /// The URL for clients, such as `http://127.0.0.1:41234`.
    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// Connects a new client with the default settings.
    pub async fn client(&self) -> Result<Client, Error> {
        Client::connect([&self.endpoint]).await
    }

    /// The temporary directory, which contains the data and the log.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// What the member has logged so far.
    #[expect(clippy::disallowed_methods, reason = "the log may end within a character")]
    pub fn log(&self) -> io::Result<String> {
        Ok(String::from_utf8_lossy(&fs::read(self.directory().join("log"))?).into_owned())
    }
}

impl MemberBuilder {
    /// Sets the server's program. The default is the value of `QUORATE_BIN`, or else `quorate` in `PATH`.
    pub fn program(mut self, program: impl Into<PathBuf>) -> Self {
        self.program = program.into();
        self
    }

    /// Adds a flag of the server, such as `--max-txn-ops=1000`. The member inherits no `ETCD_*` variables.
    pub fn flag(mut self, flag: impl Into<String>) -> Self {
        self.flags.push(flag.into());
        self
    }

    /// Sets how long the member may take to start. The default is 60 seconds.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Starts the member, and blocks until it serves clients.
    ///
    /// # Errors
    /// If the program cannot be run, or if a flag would change the member's directories, client port or log. If the
    /// member exits or is not ready in time, the error quotes its log.
    pub fn start(self) -> io::Result<Member> {
        let mut names = self.flags.iter().filter_map(|flag| flag.split('=').next());
        if let Some(name) =
            names.find(|name| RESERVED_FLAGS.contains(&name.trim_start_matches('-')))
        {
            let text = format!("{name} cannot be set for a test member");
            return Err(io::Error::new(ErrorKind::InvalidInput, text));
        }
        for _ in 1..ATTEMPTS_MAX {
            match self.attempt() {
                Err(error) if error.kind() == ErrorKind::AddrInUse => {}
                result => return result,
            }
        }
        self.attempt()
    }

    /// Reads readiness from the log, because a response on the port could come from the member of another test.
    fn attempt(&self) -> io::Result<Member> {
        let (mut member, started) = (self.spawn()?, now());
        loop {
            let (status, log) = (member.server.0.try_wait()?, member.log()?);
            let (kind, problem) = match status {
                Some(_) if log.contains("cannot listen on") => {
                    (ErrorKind::AddrInUse, "could not bind a port".to_owned())
                }
                Some(status) => {
                    (ErrorKind::Other, format!("exited before it was ready ({status})"))
                }
                None if log.contains("ready to serve client requests") => return Ok(member),
                None if now() - started >= self.timeout => {
                    (ErrorKind::TimedOut, format!("was not ready after {:?}", self.timeout))
                }
                None => {
                    thread::sleep(POLL);
                    continue;
                }
            };
            // The usage text follows the complaint about a flag, and would displace it.
            let lines: Vec<_> = log.lines().take_while(|line| *line != "Usage:").collect();
            let quoted = lines[lines.len().saturating_sub(QUOTED_LINES_MAX)..].join("\n");
            let text = format!("{} {problem}\n{quoted}", self.program.display());
            return Err(io::Error::new(kind, text.trim_end()));
        }
    }

    fn spawn(&self) -> io::Result<Member> {
        let directory = TempDir::with_prefix("quorate-member-")
            .map_err(context("cannot create a temporary directory"))?;
        let [endpoint, peer_url] = free_urls().map_err(context("cannot find free ports"))?;
        let mut command = Command::new(&self.program);
        command.arg("--data-dir").arg(directory.path().join("data"));
        command.args(["--listen-client-urls", &endpoint, "--advertise-client-urls", &endpoint]);
        command.args(["--listen-peer-urls", &peer_url, "--initial-advertise-peer-urls", &peer_url]);
        // With the default size of segments, each member would write 128 MiB at its start.
        command.args(["--quorate-wal-segment-bytes=1048576", "--log-format=console"]);
        command.args(&self.flags).stdin(Stdio::null()).stdout(Stdio::null());
        command.stderr(File::create(directory.path().join("log"))?);
        for (name, _) in env::vars_os() {
            let prefixes = ["ETCD_", "QUORATE_", "NOTIFY_SOCKET"];
            if prefixes.iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
                command.env_remove(name);
            }
        }
        let server = command.spawn().map(Process).map_err(|error| {
            let advice = "install quorate in PATH, or set QUORATE_BIN to its path";
            let text = format!("cannot run {}: {error}; {advice}", self.program.display());
            io::Error::new(error.kind(), text)
        })?;
        let cleaner =
            spawn_cleaner(&server.0, directory.path()).map_err(context("cannot run /bin/sh"))?;
        Ok(Member { _cleaner: cleaner, server, directory, endpoint })
    }
}

/// A child process that is killed on drop.
#[derive(Debug)]
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        // Ignore errors: they mean that the process is gone.
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

/// Starts a shell that cleans up if this process ends without dropping the member. The shell has a process group of its
/// own, so that it survives Ctrl-C.
fn spawn_cleaner(server: &Child, directory: &Path) -> io::Result<Process> {
    let mut command = Command::new("/bin/sh");
    command.args(["-c", CLEANER, "sh", &server.id().to_string()]).arg(directory);
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
    command.process_group(0).spawn().map(Process)
}

/// Two URLs with different ports.
fn free_urls() -> io::Result<[String; 2]> {
    let bind = || TcpListener::bind((Ipv4Addr::LOCALHOST, 0));
    let (first, second) = (bind()?, bind()?);
    Ok([first.local_addr()?, second.local_addr()?].map(|address| format!("http://{address}")))
}

fn context(what: &str) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{what}: {error}"))
}
