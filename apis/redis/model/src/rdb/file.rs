//! Reads the keys of an RDB file of Redis or Valkey, for `quoratectl migrate`.

use std::io::{self, Read};

use super::decode::{Decoder, Input, Sink};
use super::part::Element;
use super::{VERSION_OF_7_4, VERSION_OF_VALKEY, crc64, kind, sealed};
use crate::rules::Rules;

/// A value gets a payload for RESTORE only if it takes at most about this much memory.
const PAYLOAD_BYTES_MAX: usize = 1 << 20;

/// The first bytes of the records that are not keys.
mod opcode {
    /// In Redis, what modules have attached to the next key. In Valkey, an unfinished import of hash slots.
    pub(super) const METADATA: u8 = 243;
    pub(super) const SLOT_INFO: u8 = 244;
    pub(super) const FUNCTION: u8 = 245;
    pub(super) const MODULE_AUX: u8 = 247;
    pub(super) const IDLE: u8 = 248;
    pub(super) const FREQUENCY: u8 = 249;
    pub(super) const AUX: u8 = 250;
    pub(super) const RESIZE: u8 = 251;
    pub(super) const EXPIRE_MS: u8 = 252;
    pub(super) const EXPIRE_SECONDS: u8 = 253;
    pub(super) const SELECT: u8 = 254;
    pub(super) const END: u8 = 255;
}

/// A key of a file.
#[derive(Debug, PartialEq, Eq)]
pub struct Key {
    /// The number of its database.
    pub database: u64,
    /// Its name.
    pub name: Vec<u8>,
    /// In milliseconds of Unix time.
    pub expires_at_ms: Option<i64>,
    /// Whether the value is a stream.
    pub is_stream: bool,
    /// Whether Redis 7.4 lacks the encoding of the value.
    pub has_new_encoding: bool,
    /// The argument for RESTORE, or `None` if the value is large. An error says why Quorate cannot store the key.
    pub payload: Result<Option<Vec<u8>>, &'static str>,
}

/// The bytes of a file.
struct FileInput<R> {
    file: R,
    checksum: u64,
    /// The bytes of the current value. `None` between values, and once the value has turned out to be large.
    value: Option<Vec<u8>>,
    /// Why reading has failed, if the cause is known.
    error: Option<io::Error>,
}

impl<R: Read> FileInput<R> {
    /// Long strings are read in steps of this size, because their length may be damaged.
    const STEP_BYTES: usize = 64 * 1024;

    fn fill(&mut self, buffer: &mut [u8]) -> Option<()> {
        self.file.read_exact(buffer).map_err(|error| self.error = Some(error)).ok()?;
        self.checksum = crc64(self.checksum, buffer);
        self.value.take_if(|value| value.len() + buffer.len() > PAYLOAD_BYTES_MAX);
        if let Some(value) = &mut self.value {
            value.extend_from_slice(buffer);
        }
        Some(())
    }
}

impl<R: Read> Input<'static> for FileInput<R> {
    const IS_FILE: bool = true;

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let mut bytes = [0; N];
        self.fill(&mut bytes).map(|()| bytes)
    }

    fn bytes(&mut self, count: usize) -> Option<Element<'static>> {
        let mut bytes = Vec::new();
        for start in (0..count).step_by(Self::STEP_BYTES) {
            bytes.resize(count.min(start + Self::STEP_BYTES), 0);
            self.fill(&mut bytes[start..])?;
        }
        Some(bytes.into())
    }

    fn skip(&mut self, count: usize) -> Option<()> {
        let mut starts = (0..count).step_by(Self::STEP_BYTES);
        starts.try_for_each(|start| self.bytes(Self::STEP_BYTES.min(count - start)).map(drop))
    }
}

fn invalid(text: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text.into())
}

/// Reads the keys of a file in order.
pub struct FileReader<R> {
    decoder: Decoder<FileInput<R>>,
    database: u64,
    /// The number of function libraries so far.
    pub functions: usize,
}

impl<R: Read> FileReader<R> {
    /// Reads the header.
    ///
    /// # Errors
    /// If `file` cannot be read, or is not an RDB file.
    pub fn new(mut file: R) -> io::Result<Self> {
        let mut header = Vec::new();
        file.by_ref().take(9).read_to_end(&mut header)?;
        let digits = header.strip_prefix(b"REDIS").or(header.strip_prefix(b"VALKEY"));
        let version = digits.and_then(|digits| str::from_utf8(digits).ok()?.parse().ok());
        let version = version.ok_or_else(|| invalid("this is not an RDB file"))?;
        let input = FileInput { file, checksum: crc64(0, &header), value: None, error: None };
        Ok(FileReader {
            decoder: Decoder::new(input, version, Rules::Level4, usize::MAX),
            database: 0,
            functions: 0,
        })
    }

    /// Reads the next key, and passes the parts of its value to `sink`. Returns `None` at the end of the file, after
    /// verifying its checksum.
    ///
    /// # Errors
    /// If the file cannot be read or is damaged, or if `sink` returns `None`.
    pub fn next_key(&mut self, sink: Sink<'_>) -> io::Result<Option<Key>> {
        self.records(sink).ok_or_else(|| {
            self.decoder.input.error.take().unwrap_or_else(|| invalid("the file is damaged"))
        })
    }

    fn fail<T>(&mut self, text: impl Into<String>) -> Option<T> {
        self.decoder.input.error = Some(invalid(text));
        None
    }

    /// Reads the records up to and including the next key.
    fn records(&mut self, sink: Sink<'_>) -> Option<Option<Key>> {
        let (decoder, mut expires_at_ms) = (&mut self.decoder, None);
        let version = decoder.version;
        loop {
            match decoder.byte()? {
                opcode::END => return self.finish().map(|()| None),
                opcode::SELECT => self.database = decoder.number()?,
                opcode::EXPIRE_MS => expires_at_ms = decoder.time()?,
                opcode::EXPIRE_SECONDS => {
                    expires_at_ms =
                        Some(i64::from(i32::from_le_bytes(decoder.input.array()?)) * 1000);
                }
                opcode::RESIZE => decoder.skip_numbers(2)?,
                opcode::SLOT_INFO => decoder.skip_numbers(3)?,
                opcode::IDLE => decoder.skip_numbers(1)?,
                opcode::FREQUENCY => decoder.input.skip(1)?,
                opcode::AUX => drop((decoder.text()?, decoder.text()?)),
                opcode::MODULE_AUX => decoder.number().and_then(|_| skip_module_data(decoder))?,
                opcode::METADATA if version >= VERSION_OF_VALKEY => {
                    return self.fail("hash slots were moving to this server; save the file again");
                }
                opcode::METADATA => {
                    decoder.repeat(|it| it.input.skip(4).and_then(|()| skip_module_data(it)))?;
                }
                opcode::FUNCTION => self.functions += decoder.text().map(|_| 1)?,
                kind if kind::is_known(kind, version) => {
                    return self.key(kind, expires_at_ms, sink).map(Some);
                }
                kind => {
                    return self.fail(format!(
                        "unknown record type {kind}: the file is damaged, or uses a new feature of RDB version \
                         {version}; load it into its server, and copy from there"
                    ));
                }
            }
        }
    }

    fn key(&mut self, kind: u8, expires_at_ms: Option<i64>, sink: Sink<'_>) -> Option<Key> {
        let decoder = &mut self.decoder;
        (decoder.unpacked, decoder.decoded, decoder.has_skipped) = (0, 0, false);
        let name = decoder.text()?.into_owned();
        decoder.input.value = Some(vec![kind]);
        let refusal = match kind {
            kind::MODULE => {
                decoder.number().and_then(|_| skip_module_data(decoder))?;
                Some("its type belongs to a module")
            }
            kind::HASH_ZIPMAP => decoder.text().map(|_| Some("its encoding predates Redis 2.6"))?,
            kind::ARRAY => skip_array(decoder).map(|()| Some("Quorate has no arrays"))?,
            _ => {
                decoder.value(kind, sink)?;
                decoder.has_skipped.then_some("it has a string of more than 64 MiB")
            }
        };
        // A type has the same encoding in each version, so name a version that more servers accept.
        let has_new_encoding = kind::is_new(kind);
        let version = if has_new_encoding { decoder.version } else { VERSION_OF_7_4 };
        let is_small = decoder.decoded.max(decoder.unpacked) <= PAYLOAD_BYTES_MAX;
        let value = decoder.input.value.take().filter(|_| is_small);
        let payload = refusal.map_or_else(|| Ok(value.map(|value| sealed(value, version))), Err);
        let (database, is_stream) = (self.database, kind::is_stream(kind));
        Some(Key { database, name, expires_at_ms, is_stream, has_new_encoding, payload })
    }

    fn finish(&mut self) -> Option<()> {
        let input = &mut self.decoder.input;
        let expected = input.checksum;
        // Checksums were added in version 5. Redis writes 0 if `rdbchecksum` is off.
        if self.decoder.version >= 5 && ![expected, 0].contains(&u64::from_le_bytes(input.array()?))
        {
            return self.fail("the file is damaged: its checksum is wrong");
        }
        // An append-only file starts with an RDB file, and continues with commands.
        match input.file.read(&mut [0]).map_err(|error| input.error = Some(error)).ok()? {
            0 => Some(()),
            _ => self
                .fail("data follows the end of the RDB file; append-only files are not supported"),
        }
    }
}

/// Skips the data of a module, in which each item is preceded by its type.
fn skip_module_data(decoder: &mut Decoder<FileInput<impl Read>>) -> Option<()> {
    loop {
        match decoder.number()? {
            0 => return Some(()),
            1 | 2 => decoder.skip_numbers(1)?,
            3 => decoder.input.skip(4)?,
            4 => decoder.input.skip(8)?,
            5 => drop(decoder.text()?),
            _ => return None,
        }
    }
}

/// Skips a sparse array: its length, an optional cursor, and each element with its index and type.
fn skip_array(decoder: &mut Decoder<FileInput<impl Read>>) -> Option<()> {
    let (count, has_cursor) = (decoder.number()?, decoder.number()? != 0);
    decoder.skip_numbers(has_cursor.into())?;
    (0..count).try_for_each(|_| match (decoder.number()?, decoder.number()?) {
        (_, 0 | 3) => decoder.text().map(drop),
        (_, 1 | 2) => decoder.input.skip(8),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A file with `records` and a checksum.
    fn file(records: &[&[u8]]) -> Vec<u8> {
        let mut file = [b"REDIS0012", &records.concat()[..], &[opcode::END]].concat();
        file.extend(crc64(0, &file).to_le_bytes());
        file
    }

    fn keys(file: impl Read) -> io::Result<Vec<Key>> {
        let mut reader = FileReader::new(file)?;
        std::iter::from_fn(|| reader.next_key(&mut |_| Some(())).transpose()).collect()
    }

    fn example() -> Vec<u8> {
        file(&[
            b"\xfa\x01a\xc0\x40\xfe\x03\xfb\x03\x01",
            b"\xfd\x02\0\0\0\x00\xc1\x00\x01\x01v",
            b"\xf3\x01meta\x02\x07\x00\x04\x01h\x01\x01f\x01x",
            b"\x07\xc3\x05\x0c\x00a\xe0\x02\x00\x09\x02\x07\x05\x01x\x00",
        ])
    }

    #[test]
    fn keys_have_their_database_name_expiry_and_value() {
        let keys = keys(&example()[..]).unwrap();
        let names: Vec<_> =
            keys.iter().map(|key| (key.database, &key.name[..], key.expires_at_ms)).collect();
        assert_eq!(
            names,
            [(3, &b"256"[..], Some(2000)), (3, b"h", None), (3, b"aaaaaaaaaaaa", None)]
        );
        assert_eq!(keys[0].payload, Ok(Some(sealed(b"\x00\x01v".to_vec(), 12))));
        assert_eq!(keys[2].payload, Err("its type belongs to a module"));
    }

    #[test]
    fn truncated_or_changed_file_is_refused() {
        let file = example();
        for at in 0..file.len() {
            assert!(keys(&file[..at]).is_err(), "{at} bytes");
            for bit in 0..8 {
                let mut changed = file.clone();
                changed[at] ^= 1 << bit;
                assert!(keys(&changed[..]).is_err(), "bit {bit} of byte {at}");
            }
        }
        assert!(keys(file.chain(&b"*1\r\n"[..])).is_err());
    }

    #[test]
    fn oversized_value_is_skipped() {
        let head = b"REDIS0004\x00\x01k\x80\x04\x00\x00\x01";
        let value = io::repeat(0).take((64 << 20) + 1);
        let keys = keys(head.chain(value).chain(&b"\x00\x01l\x01v\xff"[..])).unwrap();
        assert!(keys[0].payload.is_err() && keys[1].payload.is_ok());
    }
}
