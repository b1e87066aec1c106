//! A real disk that loses written data: a thin volume whose backing store is full.
//!
//! The kernel notices that the backing store is full only when it writes back pages, and then one flush fails. The
//! kernel marks the pages as clean anyway. Every later flush therefore succeeds, and readers see data that never
//! reached the disk. This behaviour cannot be simulated in user space, so the volume requires root. The disk is an ext4
//! file system in an image file on a small tmpfs.

use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use crate::faults::machine::{run, run_line};

/// The nominal size of the volume.
const VOLUME_BYTES: u64 = 64 << 20;

/// A mounted volume. Dropping it unmounts it.
#[derive(Debug)]
pub struct ThinVolume {
    store: PathBuf,
    mount_point: PathBuf,
}

impl ThinVolume {
    /// Mounts a new volume below `dir` with space for `room_kib` KiB of data. Returns the reason if that is not
    /// possible.
    pub fn mount(dir: &Path, room_kib: u64) -> Result<ThinVolume, String> {
        let volume = ThinVolume { store: dir.join("store"), mount_point: dir.join("place") };
        fs::create_dir_all(&volume.store).expect("make a directory");
        fs::create_dir_all(&volume.mount_point).expect("make a directory");
        run_line(&format!("mount -t tmpfs -o size=1g thin {}", volume.store.display()))?;
        let image = volume.image();
        fs::write(&image, "").expect("make a file");
        let mut file = OpenOptions::new().write(true).open(&image).expect("open a file");
        file.set_len(VOLUME_BYTES).expect("a file with a hole");
        run_line(&format!("mkfs.ext4 -q -b 4096 -m 0 -N 1024 {}", image.display()))?;
        // Rewrite the image to allocate backing space for the file system's metadata, so that journal writes never
        // fail.
        let bytes = fs::read(&image).expect("read a file");
        file.write_all(&bytes).expect("there is memory");
        volume.plug_in()?;
        run(&["fstrim".as_ref(), volume.mount_point.as_os_str()])?;
        volume.give(room_kib)?;
        Ok(volume)
    }

    /// The mount point.
    pub fn mount_point(&self) -> &Path {
        &self.mount_point
    }

    /// Resizes the backing store, so that it has `room_kib` KiB of free space.
    pub fn give(&self, room_kib: u64) -> Result<(), String> {
        let used = rustix::fs::statvfs(&self.store).expect("a mounted disk tells its space");
        let used_kib = (used.f_blocks - used.f_bfree) * used.f_frsize / 1024;
        let size_kib = used_kib + room_kib;
        run_line(&format!("mount -o remount,size={size_kib}k {}", self.store.display())).map(drop)
    }

    /// Writes all cached data back, and then leaves `room_kib` KiB free in the backing store.
    pub fn limit(&self, room_kib: u64) -> Result<(), String> {
        // Use `lose_power` instead of a sync, because it also moves metadata from the journal to its final blocks.
        self.lose_power()?;
        self.give(room_kib)
    }

    /// Mounts the file system again if it has become read-only. That happens when ext4 aborts its journal. It does so
    /// if it cannot write a metadata block that was allocated after `mkfs`, such as a directory or a list of extents.
    pub fn repair(&self) -> Result<(), String> {
        let probe =
            fs::File::create(self.mount_point.join("probe")).and_then(|file| file.sync_all());
        probe.or_else(|_| self.lose_power())
    }

    /// Writes back the dirty pages, and then drops the kernel's page cache for the volume. No file may be open.
    pub fn lose_power(&self) -> Result<(), String> {
        run(&["umount".as_ref(), self.mount_point.as_os_str()])?;
        self.plug_in()
    }

    fn plug_in(&self) -> Result<(), String> {
        let mount = ["mount".as_ref(), "-o".as_ref(), "loop".as_ref()];
        run(&[&mount[..], &[self.image().as_os_str(), self.mount_point.as_os_str()]].concat())?;
        let device = run(&[
            "findmnt".as_ref(),
            "-n".as_ref(),
            "-o".as_ref(),
            "SOURCE".as_ref(),
            self.mount_point.as_os_str(),
        ])?;
        // A loop device may write only a part of a longer request and still report success, so requests are limited to
        // one block.
        let name = device.trim_start_matches("/dev/");
        let request = format!("/sys/block/{name}/queue/max_sectors_kb");
        fs::write(&request, "4").map_err(|error| format!("{request}: {error}"))
    }

    fn image(&self) -> PathBuf {
        self.store.join("image")
    }
}

impl Drop for ThinVolume {
    fn drop(&mut self) {
        for mounted in [&self.mount_point, &self.store] {
            run(&["umount".as_ref(), "-l".as_ref(), mounted.as_os_str()]).ok();
        }
    }
}
