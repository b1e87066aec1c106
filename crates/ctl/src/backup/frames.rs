//! The format of bases and log segments: a gzipped sequence of length-prefixed protobuf messages.
//!
//! ```text
//! <length: 4 bytes BE> "quorate backup 1 <name of the object>"
//! <length> <message> ...        StatePart in a base, LogPage in a segment
//! ```
//! gzip's checksum and length reveal damage and truncation. The first frame reveals a renamed object.

use std::io::{self, BufRead, Read, Write};

use bytes::Bytes;
use flate2::Compression;
use flate2::bufread::GzDecoder;
use flate2::write::GzEncoder;
use prost::Message;

use super::store::{ENCRYPTED, Store};
use super::transfer::{Upload, Uploaded};

const FORMAT: &str = "quorate backup 1";

/// A longer frame is treated as damage. The longest valid frame holds a single log entry.
const FRAME_BYTES_MAX: u32 = 1 << 30;

fn title(name: &str) -> String {
    format!("{FORMAT} {}", name.trim_end_matches(ENCRYPTED))
}

/// Writes an object.
pub(crate) struct Writer(GzEncoder<Upload>);

impl Writer {
    pub(crate) fn create(store: &Store, name: &str) -> io::Result<Writer> {
        let mut writer = Writer(GzEncoder::new(store.create(name)?, Compression::fast()));
        writer.write_frame(title(name).as_bytes())?;
        Ok(writer)
    }

    pub(crate) fn write(&mut self, message: &impl Message) -> io::Result<()> {
        self.write_frame(&message.encode_to_vec())
    }

    fn write_frame(&mut self, frame: &[u8]) -> io::Result<()> {
        let length = u32::try_from(frame.len()).map_err(io::Error::other)?;
        self.0.write_all(&length.to_be_bytes())?;
        self.0.write_all(frame)
    }

    /// Completes the object.
    pub(crate) fn finish(self) -> io::Result<Uploaded> {
        self.0.finish()?.finish()
    }
}

/// Reads an object. Its messages are verified only once [`Reader::next`] has returned `None`.
pub(crate) struct Reader<'r>(GzDecoder<Box<dyn BufRead + 'r>>);

impl<'r> Reader<'r> {
    /// Opens the object `name`, given its `stored` bytes.
    pub(crate) fn open(store: &Store, name: &str, stored: impl Read + 'r) -> io::Result<Self> {
        let mut reader = Reader(GzDecoder::new(store.decrypt(name, stored)?));
        if reader.next_frame()?.is_none_or(|frame| frame != title(name)) {
            return Err(damaged("it has the contents of another object, or a newer format"));
        }
        Ok(reader)
    }

    pub(crate) fn next<M: Message + Default>(&mut self) -> io::Result<Option<M>> {
        let message = self.next_frame()?.map(M::decode).transpose();
        message.map_err(|_| damaged("a message is malformed"))
    }

    fn next_frame(&mut self) -> io::Result<Option<Bytes>> {
        let mut length = [0; 4];
        if self.0.read(&mut length[..1])? == 0 {
            // Read to the very end, so that the encryption is verified, too.
            let is_end = self.0.get_mut().fill_buf()?.is_empty();
            return if is_end { Ok(None) } else { Err(damaged("data follows its end")) };
        }
        self.0.read_exact(&mut length[1..])?;
        let length = u32::from_be_bytes(length);
        let mut frame = Vec::new();
        if length <= FRAME_BYTES_MAX {
            (&mut self.0).take(length.into()).read_to_end(&mut frame)?;
        }
        if frame.len() as u64 != u64::from(length) {
            return Err(damaged("a message is incomplete"));
        }
        Ok(Some(frame.into()))
    }
}

/// The error for an object with wrong contents.
pub(crate) fn damaged(text: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text)
}
