//! Measures how much a real file system lets the member write: its free blocks and inodes, and the quotas on both.
//!
//! A shortage of inodes is reported as a shortage of bytes, so that it has the same effects as a full disk.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use nix::sys::quota::{QuotaType, quotactl_get};
use rustix::fs::{Mode, OFlags, major, minor};
use rustix::io::Errno;

/// The fixed part of the reserve. `Volume::set_upkeep_bytes` adds a part that grows with the state.
pub(crate) const RESERVE_BYTES: u64 = 16 << 20;

/// With fewer free inodes, commands that add data are refused.
const RESERVE_INODES: u64 = 32;

/// With fewer free inodes, the storage pauses. The log continues in the files that it has.
const FLUSH_INODES: u64 = 8;

/// The unit of a quota's limits.
const QUOTA_BLOCK_BYTES: u64 = 1024;

/// The file system that contains a directory.
pub(crate) struct FileSystem {
    dir: File,
    /// The block device, if it is mounted with quotas.
    quota_device: Option<String>,
    /// The directory's user and group, to which the member's files are charged.
    owners: [(QuotaType, u32); 2],
}

impl FileSystem {
    pub(crate) fn open(dir: &Path) -> io::Result<FileSystem> {
        let dir = File::open(dir)?;
        let metadata = dir.metadata()?;
        let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
        let number = format!("{}:{}", major(metadata.dev()), minor(metadata.dev()));
        let owners = [(QuotaType::USRQUOTA, metadata.uid()), (QuotaType::GRPQUOTA, metadata.gid())];
        Ok(FileSystem { dir, quota_device: quota_device(&mounts, &number), owners })
    }

    pub(crate) fn free_bytes(&self) -> io::Result<u64> {
        let space = rustix::fs::fstatvfs(&self.dir)?;
        // A file system that reports no size, or no number of inodes, counts as unlimited.
        let bytes = space.f_bavail.saturating_mul(space.f_frsize);
        let bytes = if space.f_blocks == 0 { u64::MAX } else { bytes };
        let counts_inodes = space.f_files > 0 && (space.f_favail > 0 || self.refuses_files());
        let inodes = if counts_inodes { space.f_favail } else { u64::MAX };
        let quotas = self.owners.iter().filter_map(|&(kind, id)| self.quota_bytes(kind, id));
        Ok(quotas.fold(usable_bytes(bytes, inodes), u64::min))
    }

    /// Confirms that there is no free inode. Some FUSE file systems always report none.
    fn refuses_files(&self) -> bool {
        let flags = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
        matches!(
            rustix::fs::openat(&self.dir, ".", flags, Mode::WUSR),
            Err(Errno::NOSPC | Errno::DQUOT)
        )
    }

    /// The bytes that the quota of a user or group still allows. `statvfs` already includes the quota of a project.
    fn quota_bytes(&self, kind: QuotaType, id: u32) -> Option<u64> {
        // The limits of id 0 are not enforced. In XFS they are the defaults for the other ids.
        let device = self.quota_device.as_deref().filter(|_| id != 0)?;
        let quota = quotactl_get(kind, device, id.cast_signed()).ok()?;
        let used_blocks = quota.occupied_space()?.div_ceil(QUOTA_BLOCK_BYTES);
        let blocks = left([quota.blocks_soft_limit()?, quota.blocks_hard_limit()?], used_blocks);
        let inodes = left(
            [quota.inodes_soft_limit()?, quota.inodes_hard_limit()?],
            quota.allocated_inodes()?,
        );
        Some(usable_bytes(blocks.saturating_mul(QUOTA_BLOCK_BYTES), inodes))
    }
}

/// What is left of the lower of `limits`, where 0 means no limit.
fn left(limits: [u64; 2], used: u64) -> u64 {
    let limit = limits.into_iter().filter(|limit| *limit > 0).min();
    limit.map_or(u64::MAX, |limit| limit.saturating_sub(used))
}

/// Caps `free_bytes` if inodes are short. The crate's documentation says who may use which part of the reserve.
fn usable_bytes(free_bytes: u64, free_inodes: u64) -> u64 {
    match free_inodes {
        ..FLUSH_INODES => free_bytes.min(RESERVE_BYTES / 16),
        FLUSH_INODES..RESERVE_INODES => free_bytes.min(RESERVE_BYTES / 2),
        RESERVE_INODES.. => free_bytes,
    }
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
