//! The unit in which the files of a store are copied.

use bytes::Bytes;

/// The maximum size of a block, unless a single slot of sled is larger.
pub(super) const BLOCK_BYTES: u64 = 512 * 1024;

/// A part of one of the store's files. Bytes of a file that no block covers are unused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileBlock {
    /// The path of the file within the store's directory.
    pub name: String,
    /// The position of `data` in the file.
    pub offset: u64,
    /// The bytes of the block. Empty only if the whole file is empty.
    pub data: Bytes,
}

impl FileBlock {
    /// Splits `data`, which is at `offset` of the file `name`, into at least one block.
    pub(super) fn split(name: String, offset: u64, data: Bytes) -> impl Iterator<Item = FileBlock> {
        (0..data.len().max(1)).step_by(BLOCK_BYTES as usize).map(move |start| FileBlock {
            name: name.clone(),
            offset: offset + start as u64,
            data: data.slice(start..data.len().min(start + BLOCK_BYTES as usize)),
        })
    }
}
