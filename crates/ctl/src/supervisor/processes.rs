//! Finds the descendants of this process in `/proc`.
//!
//! A process group is not enough to find everything that a program has started: shells with job control, `timeout` and
//! daemons all leave the group. This process therefore becomes a *subreaper*. Orphaned processes are reparented to the
//! subreaper instead of to init, so they remain its descendants.

use std::fs;
use std::io;

use rustix::io::Errno;
use rustix::process::{Pid, WaitOptions, WaitStatus, getpid, set_child_subreaper, wait};

/// A running process, or a zombie.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Process {
    /// Its id.
    pub(super) pid: Pid,
    parent: i32,
    /// Its process group; 0 if that is outside of this PID namespace.
    pub(super) group: i32,
    /// Its session; 0 if that is outside of this PID namespace.
    pub(super) session: i32,
}

impl Process {
    /// Reads the process `pid`; `None` if it does not exist.
    pub(super) fn read(pid: Pid) -> Option<Self> {
        Self::parse(pid, &fs::read(format!("/proc/{pid}/stat")).ok()?)
    }

    /// Parses `PID (NAME) STATE PARENT GROUP SESSION ...`. The name may contain any byte.
    fn parse(pid: Pid, stat: &[u8]) -> Option<Self> {
        let after_name = stat.rsplit(|byte| *byte == b')').next()?;
        let mut fields = str::from_utf8(after_name).ok()?.split_ascii_whitespace().skip(1);
        let mut next = || fields.next()?.parse().ok();
        Some(Self { pid, parent: next()?, group: next()?, session: next()? })
    }
}

/// Makes this process a subreaper, and returns its entry in `/proc`.
pub(super) fn adopt_orphans() -> io::Result<Process> {
    let pid = getpid();
    set_child_subreaper(Some(pid))?;
    // Refuse a `/proc` of another PID namespace: its ids would refer to the wrong processes.
    let is_ours = fs::read_link("/proc/self").is_ok_and(|link| link == pid.to_string());
    let process = Process::read(pid).filter(|_| is_ours);
    process.ok_or_else(|| io::Error::other("/proc is not mounted for this PID namespace"))
}

fn parse_pid(word: &str) -> Option<Pid> {
    Pid::from_raw(word.parse().ok()?)
}

/// The fast path of [`has_child`]: reads the kernel's list of children instead of scanning `/proc`, which is slow on a
/// large machine. Returns `None` if the kernel does not provide that list.
fn has_listed_child(includes: impl Fn(&Process) -> bool) -> Option<bool> {
    let children = fs::read_to_string("/proc/thread-self/children").ok()?;
    let children = children.split_ascii_whitespace().filter_map(parse_pid);
    Some(children.filter_map(Process::read).any(|child| includes(&child)))
}

/// Whether `includes` is true for any child.
pub(super) fn has_child(includes: impl Fn(&Process) -> bool) -> io::Result<bool> {
    match has_listed_child(&includes) {
        Some(has_child) => Ok(has_child),
        None => Ok(!descendants(includes)?.is_empty()),
    }
}

/// The children for which `includes` is true, with all their descendants.
pub(super) fn descendants(includes: impl Fn(&Process) -> bool) -> io::Result<Vec<Process>> {
    if has_listed_child(&includes) == Some(false) {
        return Ok(Vec::new());
    }
    let mut others = Vec::new();
    for entry in fs::read_dir("/proc")? {
        others.extend(entry?.file_name().to_str().and_then(parse_pid).and_then(Process::read));
    }
    let own = getpid().as_raw_pid();
    let mut found: Vec<Process> =
        others.extract_if(.., |other| other.parent == own && includes(other)).collect();
    let mut next = 0;
    while let Some(parent) = found.get(next).map(|process| process.pid.as_raw_pid()) {
        found.extend(others.extract_if(.., |other| other.parent == parent));
        next += 1;
    }
    Ok(found)
}

/// Reaps the children that have exited. Returns whether any children remain.
pub(super) fn reap(mut exited: impl FnMut(Pid, WaitStatus)) -> io::Result<bool> {
    loop {
        match wait(WaitOptions::NOHANG) {
            Ok(Some((pid, status))) => exited(pid, status),
            Ok(None) => return Ok(true),
            Err(Errno::CHILD) => return Ok(false),
            Err(error) => return Err(error.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_of_a_process_cannot_fake_its_parent() {
        let pid = Pid::from_raw(7).unwrap();
        let process = Process::parse(pid, b"7 (\xff) S 1 1 1) R 4 5 6 0 -1\n");
        assert_eq!(process, Some(Process { pid, parent: 4, group: 5, session: 6 }));
    }
}
