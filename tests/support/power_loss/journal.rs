//! Parses the records that `file_layer.c` writes.

use std::path::{Path, PathBuf};

/// The first bytes of every record.
const MAGIC: u32 = 0x4a52_5750;

/// The length of a record's header, before its path and data.
const HEAD_BYTES: usize = 32;

/// One change made by the program. Files are identified by their inode, directories by their path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// Created an empty file.
    Create {
        path: PathBuf,
        /// The file's inode. A deleted file may have had the same inode.
        inode: u64,
    },
    /// Truncated or extended a file.
    Size {
        inode: u64,
        /// The new size.
        bytes: u64,
    },
    /// Wrote to a file.
    Write {
        inode: u64,
        /// The offset.
        at: u64,
        data: Vec<u8>,
    },
    /// Started a sync of a file.
    SyncFile {
        inode: u64,
        /// Identifies the sync in [`Record::Synced`].
        number: u64,
    },
    /// Started a sync of the names in a directory.
    SyncDir {
        path: PathBuf,
        /// Identifies the sync in [`Record::Synced`].
        number: u64,
    },
    /// A sync has returned to the program.
    Synced {
        /// The number of the sync that has returned.
        number: u64,
    },
    /// Created a directory.
    MakeDir(PathBuf),
    /// Renamed a file atomically.
    Rename(PathBuf, PathBuf),
    /// Removed the name of a file.
    Unlink(PathBuf),
    /// Removed an empty directory.
    RemoveDir(PathBuf),
    /// The change in the previous record failed, or was a short write of only `bytes` bytes.
    Failed {
        /// The number of bytes that were written.
        bytes: u64,
    },
}

/// Parses all complete records of `journal`. The journal may end with a partial record, whose change was never made.
///
/// Panics if the program made a call that the layer does not support.
pub fn parse(mut journal: &[u8]) -> Vec<Record> {
    let mut records = Vec::new();
    while let Some((head, rest)) = journal.split_at_checked(HEAD_BYTES) {
        let word = |at: usize| u32::from_le_bytes(head[at..at + 4].try_into().unwrap());
        let long = |at: usize| u64::from_le_bytes(head[at..at + 8].try_into().unwrap());
        assert_eq!(word(0), MAGIC, "a record begins with its mark");
        let path_bytes = word(24) as usize;
        let data_bytes = word(28) as usize;
        let Some((path, rest)) = rest.split_at_checked(path_bytes) else { break };
        let Some((data, rest)) = rest.split_at_checked(data_bytes) else { break };
        records.push(record(word(4), (long(8), long(16)), text(path), data));
        journal = rest;
    }
    records
}

fn record(kind: u32, (inode, a): (u64, u64), path: &str, data: &[u8]) -> Record {
    match kind {
        1 => Record::Create { path: path.into(), inode },
        2 => Record::Size { inode, bytes: a },
        3 => Record::Write { inode, at: a, data: data.to_vec() },
        4 if inode == 0 => Record::SyncDir { path: path.into(), number: a },
        4 => Record::SyncFile { inode, number: a },
        5 => Record::Synced { number: a },
        6 => Record::MakeDir(path.into()),
        7 => Record::Rename(path.into(), Path::new(text(data)).into()),
        8 => Record::Unlink(path.into()),
        9 => Record::RemoveDir(path.into()),
        10 => Record::Failed { bytes: a },
        11 => panic!("the layer must learn what this does to files: {path}"),
        _ => panic!("unknown kind of record {kind}"),
    }
}

fn text(bytes: &[u8]) -> &str {
    str::from_utf8(bytes).expect("paths of the tests are text")
}
