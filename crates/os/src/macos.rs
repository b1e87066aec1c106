//! The system calls of macOS. `linux.rs` describes the functions; the comments here say what differs.

use std::ffi::{CStr, OsString};
use std::fs::{File, Metadata};
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::SocketAddr;
use std::time::Duration;
use std::{env, iter, thread};

use nix::libc::{CLOCK_MONOTONIC_RAW, CLOCK_UPTIME_RAW};
use nix::sys::event::{EvFlags, EventFilter, FilterFlag, KEvent, Kqueue};
use nix::sys::select::{FdSet, select};
use nix::sys::signal::SigSet;
use nix::time::ClockId;
use ring::rand::{SecureRandom, SystemRandom};
use rustix::io::Errno;
use rustix::process::{
    Resource, Rlimit, Signal, getpid, getppid, getrlimit, kill_process, setrlimit,
};

use crate::Allowance;

/// There is no EUCLEAN.
pub const DAMAGE_ERRORS: &[Errno] = &[Errno::IO, Errno::BADMSG];

/// The highest soft limit on open files that every version of macOS accepts.
const OPEN_MAX: u64 = 10_240;

/// The interval at which [`terminate_with_parent`] checks the parent.
const PARENT_POLL: Duration = Duration::from_millis(200);

/// Unlike on Linux, the monotonic clock keeps running during suspension. `Instant` reads the uptime, which stops.
pub fn suspended() -> Duration {
    let read = |id| Duration::from(ClockId::from_raw(id).now().expect("macOS has this clock"));
    let awake = read(CLOCK_UPTIME_RAW);
    read(CLOCK_MONOTONIC_RAW).saturating_sub(awake)
}

/// Random bytes for a secret.
pub fn random<const LEN: usize>() -> [u8; LEN] {
    let mut bytes = [0; LEN];
    SystemRandom::new().fill(&mut bytes).expect("the system provides random numbers");
    bytes
}

/// The arguments of `main`.
pub fn command_line() -> io::Result<Vec<OsString>> {
    Ok(env::args_os().collect())
}

/// Unsupported: the names of threads do not affect that of the process.
pub fn set_thread_name(_name: &CStr) -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}

/// Unsupported: a nice value applies to the whole process.
pub fn set_thread_nice(_nice: i32) -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}

/// Polls in a thread, so the call must be repeated after `exec`.
pub fn terminate_with_parent() -> io::Result<()> {
    let parent = getppid();
    let watch = move || {
        while getppid() == parent {
            thread::sleep(PARENT_POLL);
        }
        kill_process(getpid(), Signal::TERM)
    };
    thread::Builder::new().name("parent".to_owned()).spawn(watch).map(drop)
}

/// Stops at 10,240, because the hard limit is usually infinite, which is not a valid soft limit.
pub fn raise_file_limit() -> io::Result<()> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let current = current.map(|current| maximum.unwrap_or(OPEN_MAX).min(OPEN_MAX).max(current));
    Ok(setrlimit(Resource::Nofile, Rlimit { current, maximum })?)
}

/// There are none.
pub fn extra_signals() -> impl Iterator<Item = i32> {
    iter::empty()
}

/// Always true, because only an unsafe call could tell. The caller then installs no handler, so `nohup` works.
pub fn is_signal_ignored(_number: i32) -> bool {
    true
}

/// Notices blocked signals through a kqueue.
pub struct SignalWatch(Kqueue);

impl SignalWatch {
    /// Watches `signals`, which the caller blocks afterwards.
    pub fn new(signals: &SigSet) -> io::Result<Self> {
        let queue = Kqueue::new()?;
        for signal in signals {
            let (filter, flags) = (EventFilter::EVFILT_SIGNAL, FilterFlag::empty());
            let change = KEvent::new(signal as usize, filter, EvFlags::EV_ADD, flags, 0, 0);
            queue.kevent(&[change], &mut [], None)?;
        }
        Ok(Self(queue))
    }

    /// Uses `select`, because neither `poll` nor a kqueue supports `/dev/tty`.
    pub fn wait_for_input(&self, input: BorrowedFd<'_>) -> io::Result<bool> {
        loop {
            let mut ready = FdSet::new();
            ready.insert(self.0.as_fd());
            ready.insert(input);
            match select(None, &mut ready, None, None, None) {
                Ok(_) => return Ok(!ready.contains(self.0.as_fd())),
                Err(nix::Error::EINTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
}

/// Does nothing, so an urgent message may wait behind a full send buffer.
pub fn limit_unsent_bytes(_socket: &impl AsFd, _bytes: u32) -> io::Result<()> {
    Ok(())
}

/// Unsupported: every Unix socket has a path.
pub fn abstract_socket(_name: &[u8]) -> io::Result<SocketAddr> {
    Err(ErrorKind::Unsupported.into())
}

/// Unsupported: data is read when it is needed.
pub fn prefetch(_file: &File, _offset: u64, _len: u64) -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}

/// Unsupported: after a failed write, a restarted member may read data that is not on the disk.
pub fn evict(_file: &File) -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}

/// Unsupported, as in some file systems of Linux.
pub fn punch_hole(_file: &File, _offset: u64, _len: u64) -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}

/// Unsupported: the caller has to sync each file.
pub fn sync_file_system(_file: &File) -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}

/// Always false: APFS has no fixed number of inodes.
pub fn refuses_files(_dir: &File) -> bool {
    false
}

/// APFS has no quotas for users or groups.
pub struct Quotas;

impl Quotas {
    /// The same for every directory.
    pub fn of(_dir: &Metadata) -> Self {
        Self
    }

    /// There are none.
    pub fn allowances(&self) -> impl Iterator<Item = Allowance> {
        iter::empty()
    }
}
