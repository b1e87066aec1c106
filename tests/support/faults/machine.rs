//! Helpers for the host machine: commands, C programs, and cleaning up after killed runs.
//!
//! Every resource that can outlive a test process is labelled with the id of that process, so that the next run can
//! recognise orphaned resources.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

/// The names of scratch directories and namespaces begin with this prefix, followed by the id of the process that
/// created them.
const PREFIX: &str = "quorate-faults-";

/// Prefix of bridges. Their alias contains the process id.
pub const BRIDGE_PREFIX: &str = "qo";

/// Prefix of the alias of a bridge; the process id follows.
pub const ALIAS: &str = "quorate fault test of process ";

/// The prefix of names created by this process.
pub fn own_prefix() -> String {
    format!("{PREFIX}{}-", std::process::id())
}

/// Creates a scratch directory. If this run is killed before it removes the directory, a later run removes it.
pub fn scratch() -> TempDir {
    tempfile::Builder::new().prefix(&own_prefix()).tempdir().expect("a scratch directory")
}

/// Runs a command to completion and returns its output, or a description of the error.
pub fn run<S: AsRef<OsStr>>(words: &[S]) -> Result<String, String> {
    let shown = || words.iter().map(|word| word.as_ref().display().to_string()).collect::<Vec<_>>();
    let (program, arguments) = words.split_first().expect("a command has a program");
    let output = Command::new(program).args(arguments).output();
    let output = output.map_err(|error| format!("{}: {error}", shown().join(" ")))?;
    let text = |bytes: &[u8]| str::from_utf8(bytes).unwrap_or("(not text)").trim().to_owned();
    if output.status.success() {
        return Ok(text(&output.stdout));
    }
    Err(format!("{}: {}: {}", shown().join(" "), output.status, text(&output.stderr)))
}

/// As [`run`], with the command in one line, separated by spaces.
pub fn run_line(line: &str) -> Result<String, String> {
    run(&line.split(' ').collect::<Vec<_>>())
}

/// Compiles the C `source` with the compiler that also links Rust programs.
pub fn compile(dir: &Path, name: &str, source: &str, flags: &[&str]) -> PathBuf {
    let from = dir.join(format!("{name}.c"));
    let to = dir.join(name);
    fs::write(&from, source).expect("write a source file");
    let mut words = Vec::from(["cc", "-std=gnu23", "-O2", "-Wall"].map(OsStr::new));
    words.extend(flags.iter().map(OsStr::new));
    words.extend([OsStr::new("-o"), to.as_os_str(), from.as_os_str()]);
    run(&words).expect("the C compiler that links Rust programs");
    to
}

/// Whether this process may make namespaces, links and mounts.
pub fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Removes the remains of runs whose process no longer exists.
pub fn sweep() {
    if is_root() {
        sweep_namespaces();
        sweep_bridges();
    }
    sweep_scratch();
}

fn sweep_namespaces() {
    for line in run_line("ip netns list").unwrap_or_default().lines() {
        let name = line.split(' ').next().unwrap_or_default();
        if !is_orphan(name) {
            continue;
        }
        // Kill all processes in the namespace: they can only be members that the orphaned run left behind.
        for pid in run(&["ip", "netns", "pids", name]).unwrap_or_default().lines() {
            if let Some(pid) = pid.parse().ok().and_then(Pid::from_raw) {
                kill_process(pid, Signal::KILL).ok();
            }
        }
        run(&["ip", "netns", "del", name]).ok();
    }
}

fn sweep_bridges() {
    let links = run_line("ip -j link show type bridge").unwrap_or_default();
    let links: serde_json::Value = serde_json::from_str(&links).unwrap_or_default();
    for link in links.as_array().into_iter().flatten() {
        let name = link["ifname"].as_str().unwrap_or_default();
        let process = link["ifalias"].as_str().and_then(|alias| alias.strip_prefix(ALIAS));
        if name.starts_with(BRIDGE_PREFIX) && process.is_some_and(is_gone) {
            run(&["ip", "link", "del", name]).ok();
        }
    }
}

fn sweep_scratch() {
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    let entries = fs::read_dir(std::env::temp_dir()).expect("list the directory for scratch");
    for path in entries.filter_map(|entry| Some(entry.ok()?.path())) {
        let name = path.file_name().and_then(OsStr::to_str).unwrap_or_default();
        if !is_orphan(name) {
            continue;
        }
        let mount_points = mounts.lines().filter_map(|line| line.split(' ').nth(1));
        for mount_point in
            mount_points.filter(|mount_point| Path::new(mount_point).starts_with(&path))
        {
            run(&["umount", "-l", mount_point]).ok();
        }
        fs::remove_dir_all(&path).ok();
    }
}

/// Whether `name` was created by a run whose process no longer exists.
fn is_orphan(name: &str) -> bool {
    let rest = name.strip_prefix(PREFIX);
    rest.and_then(|rest| rest.split('-').next()).is_some_and(is_gone)
}

/// Whether a process has exited. A zombie counts as exited.
fn is_gone(process: &str) -> bool {
    if process.parse::<u32>().is_err() {
        return false;
    }
    let Ok(stat) = fs::read_to_string(Path::new("/proc").join(process).join("stat")) else {
        return true;
    };
    // Find the state after the last `)`: the process name before it may contain anything but a newline.
    stat.rsplit(')').next().is_some_and(|rest| rest.trim_start().starts_with(['Z', 'X']))
}
