//! A small disk: an ext4 file system in an image file on a loop device, with ballast files to fill it.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, fallocate, statvfs};

use super::machine::run;

/// Less free space than this counts as none.
const GRAIN_BYTES: u64 = 64 << 10;

/// A mounted disk. Dropping it unmounts it.
#[derive(Debug)]
pub struct Disk {
    mount_point: PathBuf,
}

impl Disk {
    /// Mounts a new disk of `mib` MiB, with all its files below `dir`. Returns the reason if that is not possible.
    pub fn mount(dir: &Path, mib: u64) -> Result<Disk, String> {
        let image = dir.join("image");
        let mount_point = dir.join("disk");
        fs::create_dir_all(&mount_point).expect("make a directory");
        let file = File::create(&image).expect("make a file");
        file.set_len(mib << 20).expect("a file with a hole");
        // Reserve no blocks for root. The members run as root, and could use those blocks on an otherwise full disk.
        let make = ["mkfs.ext4".as_ref(), "-q".as_ref(), "-m".as_ref(), "0".as_ref()];
        run(&[&make[..], &[image.as_os_str()]].concat())?;
        let mount = ["mount".as_ref(), "-o".as_ref(), "loop".as_ref()];
        run(&[&mount[..], &[image.as_os_str(), mount_point.as_os_str()]].concat())?;
        Ok(Disk { mount_point })
    }

    /// The mount point.
    pub fn mount_point(&self) -> &Path {
        &self.mount_point
    }

    /// Allocates all space but about `left` bytes.
    pub fn fill(&self, left: u64) {
        for number in 0_u64.. {
            let all = statvfs(&self.mount_point).expect("a mounted disk reports its free space");
            let free = all.f_bavail * all.f_frsize;
            let Some(bytes) = free.checked_sub(left + GRAIN_BYTES) else { return };
            // The first file tries to take all of `bytes`. That may fail, because other processes allocate space too.
            // Each further file takes half of the remaining bytes.
            let bytes = if number == 0 { bytes } else { bytes / 2 };
            let ballast = self.ballast().join(number.to_string());
            fs::create_dir_all(self.ballast()).ok();
            let Ok(file) = File::create(ballast) else { return };
            if bytes < GRAIN_BYTES || number > 20 {
                return;
            }
            fallocate(&file, FallocateFlags::empty(), 0, bytes).ok();
        }
    }

    /// Whether [`Disk::fill`] has allocated space that is still in use.
    pub fn is_filled(&self) -> bool {
        self.ballast().exists()
    }

    /// Frees the space that [`Disk::fill`] allocated; false if there is none.
    pub fn free(&self) -> bool {
        let was_full = self.is_filled();
        if was_full {
            fs::remove_dir_all(self.ballast()).expect("remove the ballast");
        }
        was_full
    }

    fn ballast(&self) -> PathBuf {
        self.mount_point.join("ballast")
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // Unmount lazily, because a member may still be exiting.
        run(&["umount".as_ref(), "-l".as_ref(), self.mount_point.as_os_str()]).ok();
    }
}
