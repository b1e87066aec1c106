//! Temporary copies of databases, compressed in blocks so that any page can still be read.
//!
//! etcd's format has no compression, so a plain copy can be many times as large as the store that it came from.
//!
//! ```text
//! "quorate packed 1"  { <length: 4 bytes BE> <zstd frame of one block> }
//! ```

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use crate::read::Source;

/// No database starts like this, because its first page has the number 0.
const MAGIC: &[u8; 16] = b"quorate packed 1";

/// The size of each block but the last, which is always shorter.
const BLOCK_BYTES: usize = 128 << 10;

/// Writes a copy of a database. It is complete only after [`Writer::finish`].
#[derive(Debug)]
pub struct Writer {
    file: File,
    /// The incomplete block; `None` if the copy is plain.
    block: Option<Vec<u8>>,
}

impl Writer {
    /// Starts a packed or a plain copy in the empty `file`.
    ///
    /// # Errors
    /// If writing fails.
    pub fn new(mut file: File, packs: bool) -> io::Result<Writer> {
        if packs {
            file.write_all(MAGIC)?;
        }
        Ok(Writer { file, block: packs.then(Vec::new) })
    }

    /// Writes the last block, and makes the file durable.
    ///
    /// # Errors
    /// If writing fails.
    pub fn finish(mut self) -> io::Result<()> {
        self.write_block()?;
        self.file.sync_all()
    }

    fn write_block(&mut self) -> io::Result<()> {
        let Some(block) = &mut self.block else { return Ok(()) };
        let frame = zstd::bulk::compress(block, 1)?;
        block.clear();
        let length = u32::try_from(frame.len()).map_err(io::Error::other)?;
        self.file.write_all(&length.to_be_bytes())?;
        self.file.write_all(&frame)
    }
}

impl Write for Writer {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let Some(block) = &mut self.block else { return self.file.write(data) };
        let count = data.len().min(BLOCK_BYTES - block.len());
        block.extend_from_slice(&data[..count]);
        if block.len() == BLOCK_BYTES {
            self.write_block()?;
        }
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A database in a plain or a packed file.
#[derive(Debug)]
pub struct DatabaseFile {
    file: File,
    /// The offset and the length of each frame; empty if the file is plain.
    frames: Vec<(u64, usize)>,
    /// The block that was read last, and its number.
    cached: Mutex<Option<(usize, Vec<u8>)>>,
}

impl DatabaseFile {
    /// Opens the file, and finds its blocks.
    ///
    /// # Errors
    /// If reading fails.
    pub fn open(path: &Path) -> io::Result<DatabaseFile> {
        let file = File::open(path)?;
        let (mut magic, mut frames) = ([0; MAGIC.len()], Vec::new());
        if file.read_at(0, &mut magic).is_ok() && magic == *MAGIC {
            let (mut at, end) = (MAGIC.len() as u64, file.bytes()?);
            while at < end {
                let mut length = [0; 4];
                file.read_at(at, &mut length)?;
                let length = u32::from_be_bytes(length) as usize;
                if !(1..2 * BLOCK_BYTES).contains(&length) {
                    return Err(io::ErrorKind::InvalidData.into());
                }
                frames.push((at + 4, length));
                at += 4 + length as u64;
            }
        }
        Ok(DatabaseFile { file, frames, cached: Mutex::default() })
    }

    fn block(&self, number: usize) -> io::Result<Vec<u8>> {
        let &(at, length) = self.frames.get(number).ok_or(io::ErrorKind::UnexpectedEof)?;
        let mut frame = vec![0; length];
        self.file.read_at(at, &mut frame)?;
        zstd::bulk::decompress(&frame, BLOCK_BYTES)
    }
}

impl Source for DatabaseFile {
    fn read_at(&self, at: u64, mut into: &mut [u8]) -> io::Result<()> {
        if self.frames.is_empty() {
            return self.file.read_at(at, into);
        }
        let mut at = usize::try_from(at).map_err(io::Error::other)?;
        let mut cached = self.cached.lock().unwrap_or_else(PoisonError::into_inner);
        while !into.is_empty() {
            let number = at / BLOCK_BYTES;
            let block = match cached.take() {
                Some((known, block)) if known == number => block,
                _ => self.block(number)?,
            };
            let rest = block.get(at % BLOCK_BYTES..).filter(|rest| !rest.is_empty());
            at += into.write(rest.ok_or(io::ErrorKind::UnexpectedEof)?)?;
            *cached = Some((number, block));
        }
        Ok(())
    }

    fn bytes(&self) -> io::Result<u64> {
        let Some(last) = self.frames.len().checked_sub(1) else { return self.file.bytes() };
        Ok((last * BLOCK_BYTES + self.block(last)?.len()) as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_range_is_read_back() {
        for length in [0, 1, BLOCK_BYTES, 2 * BLOCK_BYTES + 7] {
            for packs in [false, true] {
                let data: Vec<u8> = (0..251).cycle().take(length).collect();
                let file = tempfile::NamedTempFile::new().unwrap();
                let mut writer = Writer::new(file.reopen().unwrap(), packs).unwrap();
                writer.write_all(&data).unwrap();
                writer.finish().unwrap();
                let copy = DatabaseFile::open(file.path()).unwrap();
                assert_eq!(copy.bytes().unwrap(), length as u64);
                let mut rest = vec![0; length - length / 3];
                copy.read_at(length as u64 / 3, &mut rest).unwrap();
                assert_eq!(rest, data[length / 3..]);
                assert!(copy.read_at(length as u64, &mut [0]).is_err());
            }
        }
    }
}
