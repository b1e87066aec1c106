//! The program `quorate`: parses the configuration, runs the server, and returns its exit code.

use std::ffi::{CString, OsString};
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::process::{Command, ExitCode};

use quorate_etcd_files::text;

use crate::bootstrap::{BootError, OpenError};
use crate::config::{Config, ConfigExit, StoredHost, Url};
use crate::release::QUORATE_VERSION;
use crate::server::{ExitReason, Server, ServerError, signals};
use crate::{demo, logging};

/// Runs the program with the arguments and the environment of this process.
pub fn main() -> ExitCode {
    signals::block();
    let mut arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
    let is_demo = arguments.first().is_some_and(|word| word == "demo");
    if !is_demo {
        demo::end_with_parent();
        quorate_os::hide_sync_program(configure_allocator);
    }
    signals::unblock();
    if is_demo {
        return demo::run(&arguments[1..]);
    }
    set_thread_name();
    arm_failpoints();
    // `quorate help` works as in programs with subcommands.
    if arguments.first().is_some_and(|word| word == "help") {
        arguments = vec!["--help".into()];
    }
    let is_command = arguments.first().is_some_and(|word| !word.as_bytes().starts_with(b"-"));
    let variables = std::env::vars_os();
    let parsed = match Config::from_env(arguments, variables, text::read_file) {
        Ok(parsed) => parsed,
        Err(exit) => {
            let code = print_and_exit(&exit);
            if is_command {
                let hint = "The only command is `quorate demo`; `quorate --help` lists all flags.";
                drop(writeln!(std::io::stderr(), "{hint}"));
            }
            return code;
        }
    };
    if let Err(error) = logging::init(&parsed.config.log) {
        return report_invalid_flags(&error);
    }
    if let Some(path) = &parsed.file {
        tracing::info!(
            path = %path.display(),
            "loaded server configuration, other configuration command line flags and environment \
             variables will be ignored if provided"
        );
    }
    log_start(&parsed.config);
    for warning in &parsed.warnings {
        tracing::warn!("{warning}");
    }
    match Server::open(parsed.config).and_then(Server::run) {
        Ok(ExitReason::Code(code)) => code,
        Ok(ExitReason::Signal(signal)) => terminate_by(signal),
        Ok(ExitReason::Restart) => restart(None),
        Err(ServerError::Boot(BootError::Files(OpenError::GuessedHost(stored)))) => {
            tracing::info!(host = stored.host, "restarting with the host in this member's data");
            restart(Some(&stored))
        }
        Err(error) => {
            tracing::error!(%error, "cannot start");
            ExitCode::FAILURE
        }
    }
}

/// Replaces the process with a new run. Returns only on failure.
fn restart(stored: Option<&StoredHost>) -> ExitCode {
    let error = quorate_os::execute_again(|command| {
        configure_allocator(command);
        // The next run may have other data, or none.
        command.env_remove(StoredHost::VARIABLE);
        command.envs(stored.map(|stored| (StoredHost::VARIABLE, stored.encode())));
    });
    tracing::error!(%error, "cannot restart; start the member again");
    ExitCode::FAILURE
}

/// Logs the release, the data directory and the URLs of the member.
fn log_start(config: &Config) {
    let urls = |urls: &[Url]| urls.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    tracing::info!(
        release = QUORATE_VERSION,
        name = config.name,
        client_urls = urls(&config.listen_client_urls),
        peer_urls = urls(&config.listen_peer_urls),
        data_dir = %config.data_dir.display(),
        "starting Quorate"
    );
}

/// Re-raises the signal that stopped the server, so that the parent process sees it in the exit status.
///
/// If the server is PID 1 of a container, the kernel does not deliver the signal. The server then exits with 0, as etcd
/// does.
fn terminate_by(signal: i32) -> ExitCode {
    if std::process::id() != 1 {
        // Returns only on failure.
        drop(signal_hook::low_level::emulate_default_handler(signal));
    }
    ExitCode::SUCCESS
}

/// Activates the failpoints of the environment variable `FAILPOINTS`. The action `panic` aborts the process without any
/// clean-up, like `kill -9`.
#[cfg(feature = "failpoints")]
fn arm_failpoints() {
    let default_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        default_hook(panic);
        if panic.payload_as_str().is_some_and(|text| text.starts_with("failpoint ")) {
            std::process::abort();
        }
    }));
    // Leak the scenario: dropping it would disable the failpoints.
    std::mem::forget(fail::FailScenario::setup());
}

#[cfg(not(feature = "failpoints"))]
fn arm_failpoints() {}

/// A member with less memory than this returns freed memory to the system at once.
const SMALL_MEMORY_BYTES: usize = 1 << 30;

/// Makes the allocator of a small member return freed memory at once. With any delay, it keeps so much that a few large
/// requests can fill the member. The allocator reads its settings only when the process starts.
fn configure_allocator(command: &mut Command) {
    let variable = "MIMALLOC_PURGE_DELAY";
    let delay_ms = "0";
    if crate::memory::memory_bytes() < SMALL_MEMORY_BYTES && std::env::var_os(variable).is_none() {
        command.env(variable, delay_ms);
    }
}

/// Names the main thread after `argv[0]`, because `exec` has named it after the executable. This matters if Quorate was
/// started through a link named `etcd`: scripts written for etcd look for the process by that name.
fn set_thread_name() {
    let name = std::env::args_os().next().map(std::path::PathBuf::from);
    let name = name.as_deref().and_then(Path::file_name);
    if let Some(name) = name.and_then(|name| CString::new(name.as_bytes()).ok()) {
        // Ignore errors: the name is only informative.
        quorate_os::set_thread_name(&name).ok();
    }
}

/// Prints the output of `--help`, `--version` or an invalid flag, and returns the exit code.
fn print_and_exit(exit: &ConfigExit) -> ExitCode {
    // Errors are ignored: the pipe may be closed.
    drop(std::io::stdout().write_all(exit.stdout.as_bytes()));
    drop(std::io::stderr().write_all(exit.stderr.as_bytes()));
    ExitCode::from(exit.code)
}

fn report_invalid_flags(error: &dyn std::error::Error) -> ExitCode {
    drop(writeln!(std::io::stderr(), "quorate: failed to verify flags: {error}"));
    ExitCode::FAILURE
}
