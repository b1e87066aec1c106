//! Simulated power loss. A program is killed. Its files are then changed to a state that a real power loss could have
//! left, and the program is restarted.
//!
//! ```text
//!  member ──► file_layer.so ──► files below the root
//!                  └──────────► journal: every change and sync, in order
//!  kill -9:   Disk::of(files before) + journal  ──cut──►  files after
//! ```
//!
//! The test compiles `file_layer.c` with the compiler that also links Rust programs, and loads the resulting library
//! with `LD_PRELOAD`. This file layer records all writes, renames, removals and syncs. From these records
//! [`disk::Disk`] determines which changes were durable when the process died, and chooses at random which other
//! changes survive. A sync never reaches the real disk: the layer only sleeps for a random time.
//!
//! After each run, all recorded changes are applied to the model. The result must match the real files byte for byte.
//! The test therefore fails if the program changes a file through a call that the layer does not intercept.
//!
//! A test needs one [`SimulatedDisk`] per program.

pub mod disk;
pub mod journal;
pub mod members;
pub mod models;
pub mod thin;

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use fastrand::Rng;

use self::disk::{Disk, Image, Loss, read_image, write_image};

/// Records what the program does to files below one directory, and computes what remains after a power loss.
#[derive(Debug)]
pub struct SimulatedDisk {
    root: PathBuf,
    journal: PathBuf,
    sync_us: u32,
    disk: Disk,
    /// The files as they were at the last two starts of the program, kept for analysing a failure.
    started_on: [Image; 2],
    /// Syncs of files whose path contains this text are ignored.
    lie: Option<&'static str>,
}

impl SimulatedDisk {
    /// A disk for a program that keeps its files below the existing directory `root`. Records are written to the file
    /// `journal`, which is outside of `root`. Each sync takes up to `sync_us` microseconds.
    pub fn new(root: &Path, journal: &Path, sync_us: u32) -> SimulatedDisk {
        let root = root.canonicalize().expect("the root exists");
        let disk = Disk::of(&root);
        let started_on = [read_image(&root), Image::new()];
        SimulatedDisk { root, journal: journal.to_owned(), sync_us, disk, started_on, lie: None }
    }

    /// From now on syncs of paths that contain `part` return success without making anything durable.
    pub fn ignore_syncs(&mut self, part: &'static str) {
        self.lie = Some(part);
    }

    /// The environment variables for starting the program.
    pub fn environment(&self) -> Vec<(OsString, OsString)> {
        let variable = |name: &str, value: OsString| (OsString::from(name), value);
        vec![
            variable("LD_PRELOAD", layer().into()),
            variable("QUORATE_POWER_ROOT", self.root.clone().into()),
            variable("QUORATE_POWER_JOURNAL", self.journal.clone().into()),
            variable("QUORATE_POWER_SYNC_US", self.sync_us.to_string().into()),
        ]
    }

    /// Processes the journal. Must be called once after each exit of the program.
    pub fn ended(&mut self) {
        let records = journal::parse(&fs::read(&self.journal).unwrap_or_default());
        let lie = self.lie;
        let lies = |path: &Path| lie.is_some_and(|part| path.to_str().unwrap().contains(part));
        self.disk.replay(&records, &lies);
        self.disk.assert_complete(&self.root, records.last());
    }

    /// The disk just before each sync of the program's last run returned. Call it before [`SimulatedDisk::ended`].
    pub fn before_each_sync(&self) -> Vec<Disk> {
        let records = journal::parse(&fs::read(&self.journal).expect("the program has run"));
        let mut disk = self.disk.clone();
        let mut moments = Vec::new();
        for stretch in records.chunk_by(|_, next| !matches!(next, journal::Record::Synced { .. })) {
            disk.replay(stretch, &|_| false);
            moments.push(disk.clone());
        }
        moments
    }

    /// Draws one possible state of the disk, assuming that the power was lost at the moment when the program exited.
    pub fn draw(&self, loss: Loss, rng: &mut Rng) -> Image {
        self.disk.cut(loss, rng)
    }

    /// The current contents of the disk.
    pub fn image(&self) -> Image {
        read_image(&self.root)
    }

    /// Replaces all files with those of `image`, and makes them durable. Then the program may be restarted.
    pub fn put(&mut self, image: Image) {
        write_image(&self.root, &image);
        self.started_on.swap(0, 1);
        self.started_on[0] = image;
        self.disk = Disk::of(&self.root);
        if self.journal.exists() {
            let before = self.journal.with_extension("journal-before");
            fs::rename(&self.journal, before).expect("put the journal away");
        }
    }

    /// Applies a power loss to the disk after the program was killed.
    pub fn cut(&mut self, loss: Loss, rng: &mut Rng) {
        self.ended();
        let left = self.draw(loss, rng);
        self.put(left);
    }
}

impl Drop for SimulatedDisk {
    /// If the test has failed, saves the files as they were at the program's last two starts.
    fn drop(&mut self) {
        if std::thread::panicking() {
            for (image, name) in self.started_on.iter().zip(["started-on", "started-on-before"]) {
                let kept = self.journal.with_extension(name);
                let moved = |path: &Path| kept.join(path.strip_prefix(&self.root).unwrap());
                let image = image.iter().map(|(path, node)| (moved(path), node.clone()));
                write_image(&kept, &image.collect());
            }
        }
    }
}

/// The compiled layer, built once per test process.
fn layer() -> &'static Path {
    static LAYER: OnceLock<PathBuf> = OnceLock::new();
    LAYER.get_or_init(|| {
        let dir = crate::program::directory();
        let path = dir.join("file_layer.so");
        // Build under a name that is unique to this process, because another test process may be building the library,
        // too.
        let unfinished = dir.join(format!("file_layer.{}.so", std::process::id()));
        let source = crate::repository().join("tests/support/power_loss/file_layer.c");
        let mut compiler = Command::new("cc");
        compiler.args(["-std=gnu23", "-O1", "-Wall", "-Werror", "-shared", "-fPIC"]);
        compiler.arg("-o").arg(&unfinished);
        let output = compiler.arg(&source).args(["-ldl", "-lpthread"]).output();
        let output = output.expect("Rust links with cc, so it is there");
        let said = output.stderr.escape_ascii();
        assert!(output.status.success(), "cc cannot compile {source:?}: {said}");
        fs::rename(&unfinished, &path).expect("name the layer");
        path
    })
}
