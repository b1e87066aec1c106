//! A disk in memory that loses, tears and fails writes on command.
//!
//! It models what a real disk may do between two flushes:
//! - After a power loss, each 512-byte sector written since the last successful flush of its file has either its old or
//!   its new content.
//! - A file that was renamed since the last flush of the directory may end up with any name that it has had since then,
//!   independently of other files.
//! - If only the process crashes, reads still see data that is not durable, and a later power loss can still lose it.
//! - A failed flush loses the dirty sectors, although reads still see them. Linux does the same.
//!
//! A disk can also be reset to an older copy, and files can be changed or removed from outside.
//!
//! The integration tests run whole clusters on this disk, so the module cannot be `#[cfg(test)]`.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;

use super::disk::{Disk, DiskFile};

const SECTOR: usize = 512;

/// Which unflushed writes are lost in a crash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    /// All of them.
    Everything,
    /// No writes are lost, because only the process was killed.
    Nothing,
    /// Each sector is lost with a probability of one half.
    Random,
}

/// A simulated disk. Clones share the same disk.
#[derive(Debug, Clone, Default)]
pub struct SimDisk(Arc<Mutex<State>>);

#[derive(Debug, Clone, Default)]
struct Content {
    current: Vec<u8>,
    durable: Vec<u8>,
    dirty: BTreeSet<usize>,
}

impl Content {
    fn write(&mut self, data: &[u8], offset: usize) {
        let end = offset + data.len();
        if self.current.len() < end {
            self.current.resize(end, 0);
        }
        self.current[offset..end].copy_from_slice(data);
        self.dirty.extend(offset / SECTOR..end.div_ceil(SECTOR));
    }

    fn settle(&mut self, sector: usize) {
        let start = sector * SECTOR;
        let end = (start + SECTOR).min(self.current.len());
        if self.durable.len() < end {
            self.durable.resize(end, 0);
        }
        self.durable[start..end].copy_from_slice(&self.current[start..end]);
    }
}

/// A file was renamed to `name`, or removed.
#[derive(Debug, Clone)]
struct NameChange {
    file: u64,
    name: Option<String>,
}

impl NameChange {
    fn apply(&self, names: &mut BTreeMap<String, u64>) {
        names.retain(|_, file| *file != self.file);
        if let Some(name) = &self.name {
            names.insert(name.clone(), self.file);
        }
    }
}

#[derive(Debug, Default)]
struct State {
    files: BTreeMap<u64, Content>,
    names: BTreeMap<String, u64>,
    durable_names: BTreeMap<String, u64>,
    name_changes: Vec<NameChange>,
    next_file: u64,
    /// Number of writes, flushes and name changes so far.
    operations: u64,
    crash_at: Option<u64>,
    fail_flush_at: Option<u64>,
    fail_sync_dir_at: Option<u64>,
    bytes_max: Option<u64>,
    crashed: bool,
}

impl State {
    /// Counts an operation. Returns `Err` if the power is off, and `Ok(true)` if the power fails during this operation.
    fn operation(&mut self) -> io::Result<bool> {
        if self.crashed {
            return Err(io::Error::other("simulated power loss"));
        }
        self.operations += 1;
        self.crashed = self.crash_at == Some(self.operations);
        Ok(self.crashed)
    }

    fn change_name(&mut self, file: u64, name: Option<&str>) -> io::Result<()> {
        self.operation()?;
        let change = NameChange { file, name: name.map(str::to_owned) };
        change.apply(&mut self.names);
        self.name_changes.push(change);
        Ok(())
    }

    fn file(&self, name: &str) -> io::Result<u64> {
        self.names.get(name).copied().ok_or_else(|| io::Error::from(io::ErrorKind::NotFound))
    }

    /// The content after a power loss. With `random`, some of the data that was not durable survives.
    fn after_power_loss(&self, mut random: Option<&mut fastrand::Rng>) -> Self {
        let mut got_there = || random.as_mut().is_some_and(|random| random.bool());
        let mut names = self.durable_names.clone();
        let mut lost = BTreeSet::new();
        for change in &self.name_changes {
            // The name changes of one file take effect in order.
            if !lost.contains(&change.file) && got_there() {
                change.apply(&mut names);
            } else {
                lost.insert(change.file);
            }
        }
        let mut files = BTreeMap::new();
        for file in names.values() {
            let mut content = self.files.get(file).cloned().unwrap_or_default();
            for sector in std::mem::take(&mut content.dirty) {
                if got_there() {
                    content.settle(sector);
                }
            }
            content.current = content.durable.clone();
            files.insert(*file, content);
        }
        let durable_names = names.clone();
        Self { files, names, durable_names, next_file: self.next_file, ..Self::default() }
    }

    /// The content after a crash of the process. The page cache survives, including data that is not durable.
    fn after_process_end(&self) -> Self {
        let named = self.names.values().chain(self.durable_names.values()).copied();
        let named = named.chain(self.name_changes.iter().map(|change| change.file));
        let content = |file| Some((file, self.files.get(&file)?.clone()));
        Self {
            files: named.filter_map(content).collect(),
            names: self.names.clone(),
            durable_names: self.durable_names.clone(),
            name_changes: self.name_changes.clone(),
            next_file: self.next_file,
            ..Self::default()
        }
    }

    fn used_bytes(&self) -> u64 {
        let used = |file| self.files.get(file).map_or(0, |content| content.current.len() as u64);
        self.names.values().map(used).sum()
    }
}

impl SimDisk {
    /// An empty disk without faults.
    pub fn new() -> Self {
        Self::default()
    }

    /// Number of writes, flushes and name changes so far.
    pub fn operations(&self) -> u64 {
        self.0.lock().operations
    }

    /// Makes the power fail during the operation with this number, counted from 1.
    pub fn crash_at(&self, operation: u64) {
        self.0.lock().crash_at = Some(operation);
    }

    /// Fails the first flush at or after this operation.
    pub fn fail_flush_at(&self, operation: u64) {
        self.0.lock().fail_flush_at = Some(operation);
    }

    /// Fails the first flush of the directory at or after this operation. The next flush of the directory then makes
    /// all name changes durable.
    pub fn fail_sync_dir_at(&self, operation: u64) {
        self.0.lock().fail_sync_dir_at = Some(operation);
    }

    /// Limits the total size of all files; `None` removes the limit.
    pub fn limit_bytes(&self, bytes_max: Option<u64>) {
        self.0.lock().bytes_max = bytes_max;
    }

    /// Returns the disk as it is after a crash. All operations on the old handle fail from now on.
    pub fn after_crash(&self, loss: Loss, random: &mut fastrand::Rng) -> Self {
        let mut old = self.0.lock();
        old.crashed = true;
        let new = match loss {
            Loss::Everything => old.after_power_loss(None),
            Loss::Random => old.after_power_loss(Some(random)),
            Loss::Nothing => old.after_process_end(),
        };
        Self(Arc::new(Mutex::new(new)))
    }

    /// A new disk with the data that is durable now.
    pub fn durable_copy(&self) -> Self {
        Self(Arc::new(Mutex::new(self.0.lock().after_power_loss(None))))
    }

    /// Names and content of all files, as reads see them.
    pub fn files(&self) -> BTreeMap<String, Vec<u8>> {
        let state = self.0.lock();
        let content = |file: &u64| state.files.get(file).map(|content| content.current.clone());
        state.names.iter().map(|(n, file)| (n.clone(), content(file).unwrap_or_default())).collect()
    }

    /// Changes a file durably and from outside the process, as bit rot or an operator would.
    pub fn tamper(&self, name: &str, change: impl FnOnce(&mut Vec<u8>)) {
        let mut state = self.0.lock();
        let Some(file) = state.names.get(name).copied() else { return };
        let content = state.files.entry(file).or_default();
        change(&mut content.current);
        content.durable = content.current.clone();
        content.dirty.clear();
    }

    /// Removes a file from outside, durably. Open handles do not notice.
    pub fn delete(&self, name: &str) {
        let mut state = self.0.lock();
        let Some(deleted) = state.names.get(name).copied() else { return };
        state.names.remove(name);
        state.durable_names.retain(|_, file| *file != deleted);
        state.name_changes.retain(|change| change.file != deleted);
    }
}

impl Disk for SimDisk {
    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.0.lock().names.keys().cloned().collect())
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let file = self.0.lock().file(name)?;
        Ok(Arc::new(SimFile { disk: self.clone(), file }))
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let mut state = self.0.lock();
        state.next_file += 1;
        let file = state.next_file;
        state.files.insert(file, Content::default());
        state.change_name(file, Some(name))?;
        Ok(Arc::new(SimFile { disk: self.clone(), file }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.0.lock();
        let file = state.file(from)?;
        state.change_name(file, Some(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut state = self.0.lock();
        let file = state.file(name)?;
        state.change_name(file, None)
    }

    fn sync_dir(&self) -> io::Result<()> {
        let mut state = self.0.lock();
        if state.operation()? {
            return Ok(());
        }
        if state.fail_sync_dir_at.is_some_and(|at| state.operations >= at) {
            state.fail_sync_dir_at = None;
            return Err(io::Error::other("simulated flush error"));
        }
        state.durable_names = state.names.clone();
        state.name_changes.clear();
        Ok(())
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let state = self.0.lock();
        let used = state.used_bytes();
        Ok(state.bytes_max.map_or(u64::MAX, |bytes_max| bytes_max.saturating_sub(used)))
    }

    fn path(&self, name: &str) -> String {
        format!("sim:/{name}")
    }
}

#[derive(Debug)]
struct SimFile {
    disk: SimDisk,
    file: u64,
}

impl DiskFile for SimFile {
    fn bytes(&self) -> io::Result<u64> {
        let state = self.disk.0.lock();
        Ok(state.files.get(&self.file).map_or(0, |content| content.current.len() as u64))
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let state = self.disk.0.lock();
        let offset = offset as usize;
        let content = state.files.get(&self.file);
        let bytes = content.and_then(|content| content.current.get(offset..offset + buffer.len()));
        let bytes = bytes.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))?;
        buffer.copy_from_slice(bytes);
        Ok(())
    }

    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        let mut state = self.disk.0.lock();
        state.operation()?;
        let length = state.files.get(&self.file).map_or(0, |content| content.current.len() as u64);
        let growth = (offset + data.len() as u64).saturating_sub(length);
        if state.bytes_max.is_some_and(|bytes_max| state.used_bytes() + growth > bytes_max) {
            return Err(io::Error::from(io::ErrorKind::StorageFull));
        }
        // If the power fails during this write, `after_power_loss` tears it.
        state.files.entry(self.file).or_default().write(data, offset as usize);
        if state.crashed { Err(io::Error::other("simulated power loss")) } else { Ok(()) }
    }

    fn sync(&self) -> io::Result<()> {
        let mut state = self.disk.0.lock();
        if state.operation()? {
            // The power failed before the flush was complete, so the sectors stay dirty.
            return Err(io::Error::other("simulated power loss"));
        }
        let fails = state.fail_flush_at.is_some_and(|at| state.operations >= at);
        if fails {
            state.fail_flush_at = None;
        }
        let content = state.files.entry(self.file).or_default();
        for sector in std::mem::take(&mut content.dirty) {
            if !fails {
                content.settle(sector);
            }
        }
        if fails { Err(io::Error::other("simulated flush error")) } else { Ok(()) }
    }
}
