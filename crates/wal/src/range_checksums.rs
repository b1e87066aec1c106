//! Checksums of arbitrary ranges of a segment, in nearly constant time.
//!
//! Recovery searches for valid records beyond the end of the log, at every offset where a record could begin. A client
//! can fill a segment with values that look like headers of long records. Reading each such record to its end would
//! delay startup by hours. This module avoids the reads by using the linearity of a CRC: the checksum of the range
//! `a..b` can be computed from the checksums of the prefixes that end at `a` and at `b`. One prefix checksum is stored
//! for every `STEP_BYTES` (4 KiB).

use super::error::WalError;
use super::record::RecordHeader;
use super::segment::{Scanner, Segment};

/// Distance between two stored checksums.
const STEP_BYTES: u64 = 4096;

/// Size of the checksum after a record's body.
const CRC_BYTES: u64 = 4;

/// Prefix checksums of a segment, starting at `base`.
pub(super) struct RangeChecksums<'a> {
    scanner: Scanner<'a>,
    seed: u32,
    base: u64,
    /// The checksums of the prefixes that start at `base`, one for every `STEP_BYTES` bytes.
    steps: Vec<u32>,
    zero_shift: ZeroShift,
}

impl<'a> RangeChecksums<'a> {
    /// Reads the segment from `base` to its end.
    pub(super) fn read(segment: &'a Segment, base: u64) -> Result<Self, WalError> {
        let mut reader = Scanner::new(segment);
        let mut steps = vec![0];
        let mut at = base;
        while let Some(bytes) = reader.bytes(at, STEP_BYTES as usize)? {
            let last = *steps.last().expect("the first one is 0");
            steps.push(crc32c::crc32c_append(last, bytes));
            at += STEP_BYTES;
        }
        let scanner = Scanner::with_chunk(segment, STEP_BYTES as usize);
        let seed = segment.key.seed;
        let zero_shift = ZeroShift::new(segment.bytes);
        Ok(RangeChecksums { scanner, seed, base, steps, zero_shift })
    }

    /// The checksum of the bytes from `base` to `end`.
    fn prefix(&mut self, end: u64) -> Result<u32, WalError> {
        let step = (end - self.base) / STEP_BYTES;
        let from = self.base + step * STEP_BYTES;
        let rest = self.scanner.bytes(from, (end - from) as usize)?;
        let rest = rest.expect("the range is within the segment");
        Ok(crc32c::crc32c_append(self.steps[step as usize], rest))
    }

    /// Whether the record at `at` has a valid checksum. The record must fit into the segment.
    pub(super) fn is_valid(&mut self, at: u64, head: &RecordHeader) -> Result<bool, WalError> {
        let end = at + head.record_bytes() as u64 - CRC_BYTES;
        let word = |scanner: &mut Scanner<'_>, at: u64| {
            let bytes =
                scanner.bytes(at, CRC_BYTES as usize)?.expect("the record is within the segment");
            let word = u32::from_le_bytes(bytes.try_into().expect("a checksum has four bytes"));
            Ok::<_, WalError>(word)
        };
        let previous = word(&mut self.scanner, at - CRC_BYTES)?;
        // Bytes before the record occur in both prefixes and cancel out.
        let before = self.prefix(at)? ^ self.seed ^ previous;
        let moved = self.zero_shift.after(before, end - at);
        Ok(moved ^ self.prefix(end)? == word(&mut self.scanner, end)?)
    }
}

/// Advances a checksum over a run of zero bytes, without the initial and final inversion of CRC-32C. This operation is
/// linear: its result is the XOR of the results for each set bit of the checksum.
struct ZeroShift {
    /// Precomputed results. `powers[p][b]` is the result of advancing a checksum in which only bit `b` is set over 2^p
    /// zero bytes.
    powers: Vec<[u32; 32]>,
}

impl ZeroShift {
    /// Supports up to `bytes_max` zeroes.
    fn new(bytes_max: u64) -> Self {
        let powers = 0..u64::BITS - bytes_max.leading_zeros();
        let bits = |power| {
            std::array::from_fn(|bit| crc32c::crc32c_combine(1 << bit, 0, 1_usize << power))
        };
        ZeroShift { powers: powers.map(bits).collect() }
    }

    fn after(&self, mut sum: u32, count: u64) -> u32 {
        for (_, bits) in self.powers.iter().enumerate().filter(|(power, _)| count >> power & 1 == 1)
        {
            let mut moved = 0;
            while sum != 0 {
                moved ^= bits[sum.trailing_zeros() as usize];
                sum &= sum - 1;
            }
            sum = moved;
        }
        sum
    }
}
