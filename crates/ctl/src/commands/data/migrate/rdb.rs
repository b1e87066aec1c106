//! Splits an RDB file of Redis or Valkey into its keys.
//!
//! Values are not decoded. DUMP and RESTORE use the same encoding as the file, so it is enough to find the end of each
//! value, and to add the version and the checksum that RESTORE expects.

use std::io::{self, Read};

use crc::{CRC_64_REDIS, Crc, Digest};

static CRC: Crc<u64> = Crc::<u64>::new(&CRC_64_REDIS);

/// The maximum size of an argument of a Redis command, and therefore of a key or an encoded value.
const ARGUMENT_BYTES_MAX: usize = 64 << 20;

/// The RDB version that is appended to each value for RESTORE: that of Redis 7.4. It also suits files of other
/// versions, because a type has the same encoding in each version.
const DUMP_VERSION: u16 = 12;

/// The first bytes of the records that are not keys.
mod opcode {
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

const TOO_LARGE: &str =
    "its value takes more than 64 MiB; load the file into a Redis server, and copy from there";
const MODULE: &str = "its type belongs to a module";

/// A key of the file.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Key {
    pub(super) database: u64,
    pub(super) name: Vec<u8>,
    /// In milliseconds of Unix time.
    pub(super) expires_at_ms: Option<i64>,
    /// The argument for RESTORE, or the reason why the key cannot be restored.
    pub(super) value: Result<Vec<u8>, &'static str>,
}

/// A length, or the type of a specially encoded string.
enum Length {
    Plain(u64),
    Encoded(u8),
}

fn invalid(text: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text.into())
}

fn damaged() -> io::Error {
    invalid("the file is damaged")
}

/// Reads the keys of a file in order.
pub(super) struct Reader<R> {
    input: R,
    is_valkey: bool,
    version: u32,
    checksum: Digest<'static, u64>,
    database: u64,
    /// The bytes of the current value. `None` between values, and once the value has turned out to be too large.
    value: Option<Vec<u8>>,
    /// The number of function libraries so far.
    pub(super) functions: usize,
}

impl<R: Read> Reader<R> {
    /// Reads the header.
    pub(super) fn new(input: R) -> io::Result<Self> {
        let (is_valkey, version, database, value, functions) = Default::default();
        let checksum = CRC.digest();
        let mut reader = Reader { input, is_valkey, version, checksum, database, value, functions };
        let header = match reader.array::<9>() {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => [0; 9],
            header => header?,
        };
        reader.is_valkey = header.starts_with(b"VALKEY");
        let digits = header.strip_prefix(b"REDIS").or(header.strip_prefix(b"VALKEY"));
        let version = digits.and_then(|digits| str::from_utf8(digits).ok()?.parse().ok());
        reader.version = version.ok_or_else(|| invalid("this is not an RDB file"))?;
        Ok(reader)
    }

    /// The next key. Returns `None` at the end of the file, after verifying its checksum.
    pub(super) fn next_key(&mut self) -> io::Result<Option<Key>> {
        let mut expires_at_ms = None;
        loop {
            match self.byte()? {
                opcode::END => return self.finish().map(|()| None),
                opcode::SELECT => self.database = self.number()?,
                opcode::EXPIRE_MS => expires_at_ms = Some(i64::from_le_bytes(self.array()?)),
                opcode::EXPIRE_SECONDS => {
                    expires_at_ms = Some(i64::from(i32::from_le_bytes(self.array()?)) * 1000);
                }
                opcode::RESIZE => self.skip_numbers(2)?,
                opcode::SLOT_INFO => self.skip_numbers(3)?,
                opcode::IDLE => self.skip_numbers(1)?,
                opcode::FREQUENCY => self.skip(1)?,
                opcode::AUX => self.skip_strings(2)?,
                opcode::MODULE_AUX => self.skip_module()?,
                opcode::FUNCTION => {
                    self.functions += 1;
                    self.skip_strings(1)?;
                }
                kind @ (0..=5 | 7 | 9..=22 | 24 | 25) => {
                    let name = self.string()?;
                    let value = self.value(kind)?;
                    return Ok(Some(Key { database: self.database, name, expires_at_ms, value }));
                }
                kind => {
                    let version = self.version;
                    return Err(invalid(format!(
                        "unknown record type {kind}: the file is damaged, or uses a new feature of RDB version {version}"
                    )));
                }
            }
        }
    }

    fn finish(&mut self) -> io::Result<()> {
        // Checksums were added in version 5.
        if self.version >= 5 {
            let expected = self.checksum.clone().finalize();
            let found = u64::from_le_bytes(self.array()?);
            // Redis writes 0 if `rdbchecksum` is off.
            if found != expected && found != 0 {
                return Err(invalid("the file is damaged: its checksum is wrong"));
            }
        }
        // An append-only file starts with an RDB file, and continues with commands.
        match self.input.read(&mut [0])? {
            0 => Ok(()),
            _ => Err(invalid(
                "data follows the end of the RDB file; append-only files are not supported",
            )),
        }
    }

    /// Reads a value of the type `kind`; see [`Key::value`].
    fn value(&mut self, kind: u8) -> io::Result<Result<Vec<u8>, &'static str>> {
        // RESTORE does not know type 22, which differs between Valkey and the release candidates of Redis 7.4. Convert
        // both to type 24, which stores each expiry as `expiry - base + 1`. A base of 1 keeps the expiries absolute.
        let head = if kind == 22 { [&[24][..], &1_u64.to_le_bytes()].concat() } else { vec![kind] };
        self.value = Some(head);
        self.skip_value(kind)?;
        Ok(match (kind, self.value.take()) {
            (7, _) => Err(MODULE),
            (_, None) => Err(TOO_LARGE),
            (_, Some(mut value)) => {
                value.extend(DUMP_VERSION.to_le_bytes());
                value.extend(CRC.checksum(&value).to_le_bytes());
                Ok(value)
            }
        })
    }

    fn skip_value(&mut self, kind: u8) -> io::Result<()> {
        match kind {
            // Lists and sets with one string for each element, and lists of ziplists.
            1 | 2 | 14 => self.repeat(|it| it.skip_strings(1)),
            // Sorted sets with scores as text. The lengths from 253 on stand for NaN and the infinities.
            3 => self.repeat(|it| {
                it.skip_strings(1)?;
                let length = it.byte()?;
                it.skip(if length < 253 { length.into() } else { 0 })
            }),
            // Hashes.
            4 => self.repeat(|it| it.skip_strings(2)),
            // Sorted sets with binary scores.
            5 => self.repeat(|it| it.skip_strings(1).and_then(|()| it.skip(8))),
            7 => self.skip_module(),
            15 | 19 | 21 => self.skip_stream(kind),
            // Lists of listpacks.
            18 => self.repeat(|it| it.skip_numbers(1).and_then(|()| it.skip_strings(1))),
            // Hashes whose fields expire.
            22 if self.is_valkey => self.repeat(Self::convert_valkey_field),
            22 | 24 => {
                self.skip(if kind == 24 { 8 } else { 0 })?;
                self.repeat(|it| it.skip_numbers(1).and_then(|()| it.skip_strings(2)))
            }
            25 => self.skip(8).and_then(|()| self.skip_strings(1)),
            // Strings, and collections that are packed into one string.
            _ => self.skip_strings(1),
        }
    }

    /// Reads a field of a hash of Valkey, and moves its expiry from behind the value to the front, where Redis has it.
    fn convert_valkey_field(&mut self) -> io::Result<()> {
        /// The marker byte that precedes a 64-bit length.
        const LONG_LENGTH: u8 = 0x81;
        let start = self.value.as_ref().map_or(0, Vec::len);
        self.skip_strings(2)?;
        let expiry: [u8; 8] = self.array()?;
        if let Some(value) = &mut self.value {
            value.truncate(value.len() - expiry.len());
            // For a field that does not expire, Valkey has -1 and Redis has 0.
            let expiry = match i64::from_le_bytes(expiry) {
                -1 => vec![0],
                unix_ms => [&[LONG_LENGTH][..], &unix_ms.max(1).to_be_bytes()].concat(),
            };
            value.splice(start..start, expiry);
        }
        Ok(())
    }

    fn skip_stream(&mut self, kind: u8) -> io::Result<()> {
        const ID_BYTES: u64 = 16;
        const TIME_BYTES: u64 = 8;
        // The listpacks, each with the id of its first entry.
        self.repeat(|it| it.skip_strings(2))?;
        // The length and the last id. Redis 7 adds the first id, the last deleted id, and the number of added entries.
        self.skip_numbers(if kind >= 19 { 8 } else { 3 })?;
        self.repeat(|group| {
            // The name and the last delivered id. Redis 7 adds the number of entries read.
            group.skip_strings(1)?;
            group.skip_numbers(if kind >= 19 { 3 } else { 2 })?;
            // The pending entries, each with the time and the count of its deliveries.
            group.repeat(|it| it.skip(ID_BYTES + TIME_BYTES).and_then(|()| it.skip_numbers(1)))?;
            group.repeat(|consumer| {
                consumer.skip_strings(1)?;
                consumer.skip(if kind >= 21 { 2 * TIME_BYTES } else { TIME_BYTES })?;
                consumer.repeat(|it| it.skip(ID_BYTES))
            })
        })
    }

    /// Skips the id of a module and its data, in which each item is preceded by its type.
    fn skip_module(&mut self) -> io::Result<()> {
        self.skip_numbers(1)?;
        loop {
            match self.number()? {
                0 => return Ok(()),
                1 | 2 => self.skip_numbers(1)?,
                3 => self.skip(4)?,
                4 => self.skip(8)?,
                5 => self.skip_strings(1)?,
                _ => return Err(damaged()),
            }
        }
    }

    /// Reads a count, and calls `each` that many times.
    fn repeat(&mut self, mut each: impl FnMut(&mut Self) -> io::Result<()>) -> io::Result<()> {
        (0..self.number()?).try_for_each(|_| each(self))
    }

    /// Reads and decodes a string.
    fn string(&mut self) -> io::Result<Vec<u8>> {
        let number = match self.length()? {
            Length::Plain(length) => return self.bytes(length),
            Length::Encoded(0) => i32::from(i8::from_le_bytes(self.array()?)),
            Length::Encoded(1) => i32::from(i16::from_le_bytes(self.array()?)),
            Length::Encoded(2) => i32::from_le_bytes(self.array()?),
            Length::Encoded(3) => {
                let (compressed, length) = (self.number()?, key_length(self.number()?)?);
                return lzf::decompress(&self.bytes(compressed)?, length).map_err(|_| damaged());
            }
            Length::Encoded(_) => return Err(damaged()),
        };
        Ok(number.to_string().into_bytes())
    }

    fn skip_strings(&mut self, count: usize) -> io::Result<()> {
        (0..count).try_for_each(|_| {
            let length = match self.length()? {
                Length::Plain(length) => length,
                Length::Encoded(width @ 0..=2) => 1 << width,
                // The compressed length is followed by the original length.
                Length::Encoded(3) => self.number().and_then(|it| self.number().map(|_| it))?,
                Length::Encoded(_) => return Err(damaged()),
            };
            self.skip(length)
        })
    }

    fn length(&mut self) -> io::Result<Length> {
        let first = self.byte()?;
        Ok(match first {
            0..0x40 => Length::Plain(first.into()),
            0x40..0x80 => Length::Plain(u16::from_be_bytes([first & 0x3F, self.byte()?]).into()),
            0x80 => Length::Plain(u32::from_be_bytes(self.array()?).into()),
            0x81 => Length::Plain(u64::from_be_bytes(self.array()?)),
            0xC0.. => Length::Encoded(first & 0x3F),
            _ => return Err(damaged()),
        })
    }

    fn number(&mut self) -> io::Result<u64> {
        match self.length()? {
            Length::Plain(number) => Ok(number),
            Length::Encoded(_) => Err(damaged()),
        }
    }

    fn skip_numbers(&mut self, count: usize) -> io::Result<()> {
        (0..count).try_for_each(|_| self.number().map(drop))
    }

    fn skip(&mut self, mut count: u64) -> io::Result<()> {
        const STEP: usize = 512;
        while count > 0 {
            let step = usize::try_from(count).unwrap_or(STEP).min(STEP);
            self.fill(&mut [0; STEP][..step])?;
            count -= step as u64;
        }
        Ok(())
    }

    fn bytes(&mut self, count: u64) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; key_length(count)?];
        self.fill(&mut bytes).map(|()| bytes)
    }

    fn byte(&mut self) -> io::Result<u8> {
        self.array().map(|[byte]| byte)
    }

    fn array<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.fill(&mut bytes).map(|()| bytes)
    }

    /// Reads into `buffer`. The bytes are also added to the checksum and to the current value.
    fn fill(&mut self, buffer: &mut [u8]) -> io::Result<()> {
        /// The version and the checksum that follow a value.
        const FOOTER_BYTES: usize = 10;
        self.input.read_exact(buffer)?;
        self.checksum.update(buffer);
        self.value.take_if(|it| it.len() + buffer.len() + FOOTER_BYTES > ARGUMENT_BYTES_MAX);
        if let Some(value) = &mut self.value {
            value.extend_from_slice(buffer);
        }
        Ok(())
    }
}

fn key_length(length: u64) -> io::Result<usize> {
    let length = usize::try_from(length).ok().filter(|length| *length <= ARGUMENT_BYTES_MAX);
    length.ok_or_else(|| invalid("the file is damaged, or has a key name of more than 64 MiB"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A file with `records` and a checksum.
    fn file(records: &[&[u8]]) -> Vec<u8> {
        let mut file = [b"REDIS0012", &records.concat()[..], &[opcode::END]].concat();
        file.extend(CRC.checksum(&file).to_le_bytes());
        file
    }

    fn keys(file: impl Read) -> io::Result<Vec<Key>> {
        let mut reader = Reader::new(file)?;
        std::iter::from_fn(|| reader.next_key().transpose()).collect()
    }

    fn example() -> Vec<u8> {
        file(&[
            b"\xfa\x01a\xc0\x40\xfe\x03\xfb\x03\x01",
            b"\xfd\x02\0\0\0\x00\xc1\x00\x01\x01v",
            b"\x19\x01h\0\0\0\0\0\0\0\0\x01x",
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
        assert!(keys[0].value.as_ref().unwrap().starts_with(b"\x00\x01v\x0c\x00"));
        assert!(keys[1].value.as_ref().unwrap().starts_with(b"\x19\0\0\0\0\0\0\0\0\x01x\x0c\x00"));
        assert_eq!(keys[2].value, Err(MODULE));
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
        let head = b"REDIS0004\x00\x01k\x80\x04\x00\x00\x00";
        let value = io::repeat(0).take(ARGUMENT_BYTES_MAX as u64);
        let keys = keys(head.chain(value).chain(&b"\x00\x01l\x01v\xff"[..])).unwrap();
        assert!(keys[0].value == Err(TOO_LARGE) && keys[1].value.is_ok());
    }
}
