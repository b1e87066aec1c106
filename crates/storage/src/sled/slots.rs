//! Returns the space of free slots to the file system by punching holes.
//!
//! sled stores each leaf in a slot of a *slab*, which is a file of equally sized slots. It never overwrites a leaf: a
//! flush writes changed leaves to other slots. A deletion makes leaves smaller, so they move to slabs with smaller
//! slots, and their old slots stay unused. sled can only shrink a slab by truncating its end. Without holes, deletions
//! could therefore fill up a disk.
//!
//! **Invariant:** a hole is never read. Holes are punched only in slots that the durable metadata does not refer to.
//! That is safe for these reasons:
//! - After a crash, sled recovers that metadata or the metadata of a later flush.
//! - Only a flush allocates slots, and the thread that punches holes is the only one that flushes.
//! - A reader that looked up the slot of a leaf before the last flush may still be reading that slot. So
//!   [`SlotMap::punch`] waits for current readers first.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::ops::Bound;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::SeekFrom;

use super::layout::SLABS_DIR;
use super::manifest::{invalid_data, read_metadata};

/// The number of slabs that sled has. Its metadata numbers the slabs in the order of their slot sizes.
const SLABS: usize = 78;

/// The id of the collection in which a database stores its own pairs.
const DEFAULT_COLLECTION: u64 = 1;

/// Holes consist of whole blocks of this size, which is the usual block size of file systems.
const BLOCK_BYTES: u64 = 4096;

/// sled shrinks a slab by moving leaves from its end into free slots. It stops once this many tenths of the slab's
/// slots are in use.
const FILLED_TENTHS: u64 = 9;

/// Identifies a slot: the number of its slab, and the number of the slot within that slab.
pub(super) type Slot = (usize, u64);

/// The used slots and the leaves in them, as of the last flush.
pub(super) struct SlotMap {
    /// The paths and slot sizes of the slabs.
    slabs: Vec<(PathBuf, u64)>,
    used: BTreeSet<Slot>,
    /// The slot of each leaf, by the lower bound of the leaf's keys.
    leaves: BTreeMap<Vec<u8>, Slot>,
}

impl SlotMap {
    /// Reads sled's metadata in `database_dir`. Must not run during a flush.
    pub(super) fn read(database_dir: &Path) -> io::Result<SlotMap> {
        let slabs = list_slabs(&database_dir.join(SLABS_DIR))?;
        let mut used = BTreeSet::new();
        let mut leaves = BTreeMap::new();
        for leaf in read_leaves(database_dir)?.into_values() {
            slabs.get(leaf.slot.0).ok_or_else(unknown_format)?;
            used.insert(leaf.slot);
            if leaf.collection == DEFAULT_COLLECTION {
                leaves.insert(leaf.low_key, leaf.slot);
            }
        }
        Ok(SlotMap { slabs, used, leaves })
    }

    /// The slots that contain leaves.
    pub(super) fn used(&self) -> &BTreeSet<Slot> {
        &self.used
    }

    /// The paths and slot sizes of the slabs, and the slots that contain leaves.
    pub(super) fn into_used(self) -> (Vec<(PathBuf, u64)>, BTreeSet<Slot>) {
        (self.slabs, self.used)
    }

    /// The slot of the leaf that contains `key`, and the size of that slot.
    pub(super) fn slot_of(&self, key: &[u8]) -> Option<(Slot, u64)> {
        let up_to_key = (Bound::Unbounded, Bound::Included(key));
        let (_, slot) = self.leaves.range::<[u8], _>(up_to_key).next_back()?;
        Some((*slot, self.slabs[slot.0].1))
    }

    /// An upper bound of the bytes of unchanged leaves that the next flush will move into free slots.
    pub(super) fn moved_bytes(&self) -> u64 {
        let moved = self.slabs.iter().enumerate().map(|(number, (_, slot_bytes))| {
            let count_from = |slot| self.used.range((number, slot)..(number + 1, 0)).count() as u64;
            count_from(count_from(0) * 10 / FILLED_TENTHS) * slot_bytes
        });
        moved.sum()
    }

    /// Punches holes for all free slots that still take up space. Calls `wait_for_readers` before punching the first
    /// hole.
    pub(super) fn punch(&self, wait_for_readers: impl FnOnce()) -> io::Result<()> {
        let mut wait_for_readers = Some(wait_for_readers);
        for (number, (path, slot_bytes)) in self.slabs.iter().enumerate() {
            let metadata = fs::metadata(path)?;
            if metadata.blocks() == 0 {
                continue;
            }
            let file = File::options().write(true).open(path)?;
            let mut begin = 0;
            let used =
                self.used.range((number, 0)..(number + 1, 0)).map(|(_, slot)| slot * slot_bytes);
            for end in used.chain([metadata.len().next_multiple_of(BLOCK_BYTES)]) {
                if let Some((from, bytes)) = blocks_with_data(&file, begin, end)? {
                    if let Some(wait) = wait_for_readers.take() {
                        wait();
                    }
                    quorate_os::punch_hole(&file, from, bytes)?;
                }
                begin = end + slot_bytes;
            }
        }
        Ok(())
    }
}

/// The offset and length of the whole blocks between `begin` and `end`, starting at the first block that contains data.
fn blocks_with_data(file: &File, begin: u64, end: u64) -> io::Result<Option<(u64, u64)>> {
    let begin = begin.next_multiple_of(BLOCK_BYTES);
    let end = end - end % BLOCK_BYTES;
    if begin >= end {
        return Ok(None);
    }
    match rustix::fs::seek(file, SeekFrom::Data(begin)) {
        Ok(data) if data < end => {
            let from = data - data % BLOCK_BYTES;
            Ok(Some((from, end - from)))
        }
        Ok(_) | Err(rustix::io::Errno::NXIO) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

fn list_slabs(dir: &Path) -> io::Result<Vec<(PathBuf, u64)>> {
    let mut slabs = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let slot_bytes = entry.file_name().to_str().and_then(|name| name.parse().ok());
        slabs.push((entry.path(), slot_bytes.ok_or_else(unknown_format)?));
    }
    slabs.sort_unstable_by_key(|(_, slot_bytes)| *slot_bytes);
    if slabs.len() == SLABS { Ok(slabs) } else { Err(unknown_format()) }
}

/// The number of leaves, and the bytes that their slots and the metadata take up, as of the last flush. Must not run
/// during a flush.
pub(super) fn count_used(database_dir: &Path) -> io::Result<(u64, u64)> {
    let slabs = list_slabs(&database_dir.join(SLABS_DIR))?;
    let metadata = read_metadata(database_dir)?;
    let mut slots = HashMap::new();
    visit_updates(&metadata, |id, leaf| {
        match leaf {
            Some(leaf) => slots.insert(id, leaf.slot.0),
            None => slots.remove(&id),
        };
    })?;
    let mut bytes = metadata.len() as u64;
    for slab in slots.values() {
        bytes += slabs.get(*slab).ok_or_else(unknown_format)?.1;
    }
    Ok((slots.len() as u64, bytes))
}

struct Leaf<K> {
    collection: u64,
    low_key: K,
    slot: Slot,
}

/// The leaves by their ids, as sled would recover them.
fn read_leaves(database_dir: &Path) -> io::Result<HashMap<u64, Leaf<Vec<u8>>>> {
    let mut leaves = HashMap::new();
    visit_updates(&read_metadata(database_dir)?, |id, leaf| {
        match leaf {
            Some(Leaf { collection, low_key, slot }) => {
                leaves.insert(id, Leaf { collection, low_key: low_key.to_vec(), slot })
            }
            None => leaves.remove(&id),
        };
    })?;
    Ok(leaves)
}

/// Calls `visit` for each update in `metadata`. `visit` gets the id of a leaf, and the leaf's new location unless the
/// leaf was removed.
///
/// Each payload is compressed separately, and one decoder reads them in sequence. An update has four fields of 8 bytes
/// (LE): the object id, the collection id, the location, and the length of the leaf's lower key bound. The lower bound
/// itself follows. The location is 0 if the leaf was removed. Otherwise its most significant byte is the number of the
/// slab plus 1, and the remaining bytes are the number of the slot.
fn visit_updates(
    metadata: &[u8],
    mut visit: impl FnMut(u64, Option<Leaf<&[u8]>>),
) -> io::Result<()> {
    let mut updates = Vec::new();
    zstd::Decoder::new(metadata)?.read_to_end(&mut updates)?;
    let mut rest = &updates[..];
    while let Some((head, after)) = rest.split_first_chunk::<32>() {
        let [id, collection, location, low_key_bytes] = std::array::from_fn(|at| {
            let number = head[at * 8..].first_chunk::<8>().expect("the head has four numbers");
            u64::from_le_bytes(*number)
        });
        let low_key_bytes = usize::try_from(low_key_bytes).map_err(|_| unknown_format())?;
        let (low_key, after) = after.split_at_checked(low_key_bytes).ok_or_else(unknown_format)?;
        rest = after;
        if location == 0 {
            visit(id, None);
            continue;
        }
        let [slab, slot @ ..] = location.to_be_bytes();
        let slab = usize::from(slab).checked_sub(1).ok_or_else(unknown_format)?;
        let slot = slot.iter().fold(0, |slot, byte| slot << 8 | u64::from(*byte));
        visit(id, Some(Leaf { collection, low_key, slot: (slab, slot) }));
    }
    if rest.is_empty() { Ok(()) } else { Err(unknown_format()) }
}

fn unknown_format() -> io::Error {
    invalid_data("the format of sled's files is unknown".to_owned())
}
