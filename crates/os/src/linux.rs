//! The system calls of Linux.

use std::ffi::{CStr, OsStr, OsString};
use std::fs::{self, File, Metadata};
use std::io;
use std::num::NonZeroU64;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::SocketAddr;
use std::time::Duration;

use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::quota::{QuotaType, quotactl_get};
use nix::sys::signal::SigSet;
use nix::sys::signalfd::SignalFd;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::fs::{Advice, Mode, OFlags, fadvise, major, minor, openat};
use rustix::io::{Errno, retry_on_intr};
use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};
use rustix::rand::{GetRandomFlags, getrandom};
use rustix::time::{ClockId, clock_gettime};
use socket2::SockRef;

use crate::Allowance;

/// The errors for a bad sector, and for damage that a file system has found.
pub const DAMAGE_ERRORS: &[Errno] = &[Errno::IO, Errno::BADMSG, Errno::UCLEAN];

/// The unit of a quota's limits.
const QUOTA_BLOCK_BYTES: u64 = 1024;

/// How long the machine has been suspended since boot.
pub fn suspended() -> Duration {
    let read = |clock| Duration::try_from(clock_gettime(clock)).unwrap_or_default();
    let awake = read(ClockId::Monotonic);
    read(ClockId::Boottime).saturating_sub(awake)
}

/// Random bytes for a secret; at most 256.
pub fn random<const LEN: usize>() -> [u8; LEN] {
    let mut bytes = [0; LEN];
    let drawn = getrandom(&mut bytes, GetRandomFlags::empty());
    assert_eq!(drawn, Ok(LEN), "the system provides random numbers");
    bytes
}

/// The arguments with which `current_exe` was started, including `argv[0]`.
pub fn command_line() -> io::Result<Vec<OsString>> {
    // `args_os` may lack some. If the program was started through the dynamic loader (`ld.so ./quorate --name=…`),
    // `current_exe` is the loader, which needs the full command line.
    let line = fs::read("/proc/self/cmdline")?;
    let words = line.strip_suffix(&[0]).unwrap_or(&line).split(|byte| *byte == 0);
    Ok(words.map(|word| OsStr::from_bytes(word).to_owned()).collect())
}

/// Names the calling thread. `ps` shows the main thread's name for the process.
pub fn set_thread_name(name: &CStr) -> io::Result<()> {
    Ok(rustix::thread::set_name(name)?)
}

/// Sets the nice value of the calling thread alone.
pub fn set_thread_nice(nice: i32) -> io::Result<()> {
    Ok(rustix::process::setpriority_process(Some(rustix::thread::gettid()), nice)?)
}

/// Arranges that this process gets SIGTERM when its parent exits.
pub fn terminate_with_parent() -> io::Result<()> {
    Ok(rustix::process::set_parent_process_death_signal(Some(Signal::TERM))?)
}

/// Raises the soft limit on open files, which includes connections, to the hard limit.
pub fn raise_file_limit() -> io::Result<()> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    Ok(setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })?)
}

/// The signals of this system alone that terminate a process by default: SIGPWR, and the real-time signals that the C
/// library does not reserve.
pub fn extra_signals() -> impl Iterator<Item = i32> {
    [Signal::POWER.as_raw()].into_iter().chain(35..=64)
}

/// Whether the process ignores the signal `number`, as it does SIGHUP under `nohup`.
pub fn is_signal_ignored(number: i32) -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    ignored.unwrap_or(0) >> (number - 1) & 1 == 1
}

/// Notices blocked signals, and leaves them pending.
pub struct SignalWatch(SignalFd);

impl SignalWatch {
    /// Watches `signals`, which the caller blocks afterwards.
    pub fn new(signals: &SigSet) -> io::Result<Self> {
        Ok(Self(SignalFd::new(signals)?))
    }

    /// Waits until `input` is readable. Returns false if a signal arrives first.
    pub fn wait_for_input(&self, input: BorrowedFd<'_>) -> io::Result<bool> {
        let mut ready =
            [self.0.as_fd(), input].map(|source| PollFd::from_borrowed_fd(source, PollFlags::IN));
        retry_on_intr(|| poll(&mut ready, None))?;
        Ok(ready[0].revents().is_empty())
    }
}

/// Makes a TCP socket unwritable while the kernel holds `bytes` that it has not sent yet.
pub fn limit_unsent_bytes(socket: &impl AsFd, bytes: u32) -> io::Result<()> {
    SockRef::from(socket).set_tcp_notsent_lowat(bytes)
}

/// The address of a Unix socket in the abstract namespace.
pub fn abstract_socket(name: &[u8]) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(name)
}

/// Starts to read a part of `file` into the page cache. A `len` of 0 means the rest of the file.
pub fn prefetch(file: &File, offset: u64, len: u64) -> io::Result<()> {
    Ok(fadvise(file, offset, NonZeroU64::new(len), Advice::WillNeed)?)
}

/// Drops the clean pages of `file` from the page cache, so that the next reads return what is on the disk.
pub fn evict(file: &File) -> io::Result<()> {
    Ok(fadvise(file, 0, None, Advice::DontNeed)?)
}

/// Frees the blocks of a part of `file`, which keeps its size.
pub fn punch_hole(file: &File, offset: u64, len: u64) -> io::Result<()> {
    let flags = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
    // Call the C library, which rustix would bypass, because the power-loss tests intercept the call there.
    Ok(fallocate(file, flags, offset.cast_signed(), len.cast_signed())?)
}

/// Makes all writes to the file system of `file` durable.
pub fn sync_file_system(file: &File) -> io::Result<()> {
    Ok(rustix::fs::syncfs(file)?)
}

/// Whether the creation of a file in `dir` fails for lack of space or inodes.
pub fn refuses_files(dir: &File) -> bool {
    let flags = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
    matches!(openat(dir, ".", flags, Mode::WUSR), Err(Errno::NOSPC | Errno::DQUOT))
}

/// The disk quotas of a directory's user and group. `statvfs` includes only the quota of a project.
pub struct Quotas {
    /// The block device, if it is mounted with quotas.
    device: Option<String>,
    owners: [(QuotaType, u32); 2],
}

impl Quotas {
    /// The quotas of the directory with this metadata.
    pub fn of(dir: &Metadata) -> Self {
        let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
        let number = format!("{}:{}", major(dir.dev()), minor(dir.dev()));
        let owners = [(QuotaType::USRQUOTA, dir.uid()), (QuotaType::GRPQUOTA, dir.gid())];
        Self { device: quota_device(&mounts, &number), owners }
    }

    /// What each of the quotas allows now.
    pub fn allowances(&self) -> impl Iterator<Item = Allowance> {
        self.owners.iter().filter_map(|&(kind, id)| self.allowance(kind, id))
    }

    fn allowance(&self, kind: QuotaType, id: u32) -> Option<Allowance> {
        // The limits of id 0 are not enforced. In XFS they are the defaults for the other ids.
        let device = self.device.as_deref().filter(|_| id != 0)?;
        let quota = quotactl_get(kind, device, id.cast_signed()).ok()?;
        let used_blocks = quota.occupied_space()?.div_ceil(QUOTA_BLOCK_BYTES);
        let blocks = left([quota.blocks_soft_limit()?, quota.blocks_hard_limit()?], used_blocks);
        let inodes = left(
            [quota.inodes_soft_limit()?, quota.inodes_hard_limit()?],
            quota.allocated_inodes()?,
        );
        Some(Allowance { bytes: blocks.saturating_mul(QUOTA_BLOCK_BYTES), inodes })
    }
}

/// What is left of the lower of `limits`, where 0 means no limit.
fn left(limits: [u64; 2], used: u64) -> u64 {
    let limit = limits.into_iter().filter(|limit| *limit > 0).min();
    limit.map_or(u64::MAX, |limit| limit.saturating_sub(used))
}

/// The source of the mount with the device `number`, if it has a quota option. Other mounts are never asked for their
/// quotas, because a seccomp filter may forbid the call.
fn quota_device(mounts: &str, number: &str) -> Option<String> {
    let mount = mounts.lines().find(|line| line.split(' ').nth(2) == Some(number))?;
    let mut fields = mount.split_once(" - ")?.1.split(' ').skip(1);
    let (source, options) = (fields.next()?, fields.next()?);
    let is_quota =
        |option: &str| option.contains("quota") && !matches!(option, "noquota" | "prjquota");
    options.split(',').any(is_quota).then(|| source.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_mounts_with_quotas_are_asked() {
        let mounts = "30 1 8:1 / / rw shared:1 - xfs /dev/sda1 rw,noquota\n\
                      31 30 8:17 / /data rw - ext4 /dev/sdb1 rw,usrjquota=aquota.user";
        assert_eq!(quota_device(mounts, "8:1"), None);
        assert_eq!(quota_device(mounts, "8:17").as_deref(), Some("/dev/sdb1"));
    }

    #[test]
    fn lower_limit_of_a_quota_counts() {
        let limits = [[0, 0], [0, 30], [20, 30], [5, 0]];
        assert_eq!(limits.map(|limits| left(limits, 10)), [u64::MAX, 20, 10, 0]);
    }
}
