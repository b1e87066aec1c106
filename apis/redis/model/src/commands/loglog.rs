//! HyperLogLog: estimates the number of distinct elements, in a string of at most 12 KB.
//!
//! Part of an element's hash selects one of 16,384 registers, and the run of zero bits in the rest of the hash is
//! measured. Each register stores the longest such run that it has seen, plus one. A register is 0 if no element has
//! selected it.
//!
//! The strings have Redis's format, which starts with a 16-byte header. The dense format continues with six bits per
//! register. The sparse format run-length encodes the registers, and is used while few registers are set.

use crate::keyspace::events::class;
use crate::keyspace::{View, Work};
use crate::meter;
use crate::reply::{Answer, Error, Reply};
use crate::spec::Run::{Read, Write};
use crate::spec::{Args, Spec, table};

pub(crate) const TABLE: &[Spec] = table! {
    "pfadd", -2, Write(pfadd), [DENYOOM FAST], (1 1 1), Updates, Sketch(20_000), Never, Level1, "Adds elements to a HyperLogLog.";
    "pfcount", -2, Read(pfcount), [], (1 -1 1), Reads, Sketch(20_000), Never, Level1, "Returns the approximate number of distinct elements in HyperLogLogs.";
    "pfmerge", -2, Write(pfmerge), [DENYOOM], (1 -1 1), MergesIntoFirst, Sketch(20_000), Never, Level1, "Merges HyperLogLogs.";
};

const REGISTERS: usize = 1 << 14;
/// The highest register value: the longest possible run of zero bits, plus one.
const RANK_MAX: usize = 64 - 14 + 1;
const HEAD_BYTES: usize = 16;
/// The first bytes of a dense string and of a sparse one.
const DENSE: &[u8; 5] = b"HYLL\0";
const SPARSE: &[u8; 5] = b"HYLL\x01";
const DENSE_BYTES: usize = REGISTERS * 6 / 8;
/// A sparse string is converted to the dense format if it would exceed this length.
const SPARSE_BYTES_MAX: usize = 3000;
/// The highest register value that the sparse format can represent.
const SPARSE_RANK_MAX: u8 = 32;

const NOT_HYPERLOGLOG: Error = Error::new("WRONGTYPE Key is not a valid HyperLogLog string value.");
const DAMAGED: Error = Error::new("INVALIDOBJ Corrupted HLL object detected");

struct Registers(Vec<u8>);

impl Default for Registers {
    fn default() -> Registers {
        Registers(vec![0; REGISTERS])
    }
}

impl Registers {
    fn read(text: &[u8]) -> Result<Registers, Error> {
        let (head, body) = text.split_at_checked(HEAD_BYTES).ok_or(NOT_HYPERLOGLOG)?;
        if head.starts_with(SPARSE) {
            return Registers::from_runs(body).ok_or(DAMAGED);
        }
        if !head.starts_with(DENSE) || body.len() != DENSE_BYTES {
            return Err(NOT_HYPERLOGLOG);
        }
        meter::charge_extra(REGISTERS);
        // Three bytes contain four registers, starting with the lowest bits.
        let four = |part: &[u8; 3]| {
            let bits = u32::from_le_bytes([part[0], part[1], part[2], 0]);
            [0, 6, 12, 18].map(|shift| (bits >> shift & 63) as u8)
        };
        Ok(Registers(body.as_chunks::<3>().0.iter().flat_map(four).collect()))
    }

    fn from_runs(mut body: &[u8]) -> Option<Registers> {
        meter::charge_extra(15 * body.len());
        let mut registers = Vec::with_capacity(REGISTERS);
        while let Some((&first, rest)) = body.split_first() {
            body = rest;
            let (rank, len) = match first >> 6 {
                0 => (0, usize::from(first) + 1),
                1 => {
                    let (&second, rest) = body.split_first()?;
                    body = rest;
                    (0, (usize::from(first & 63) << 8 | usize::from(second)) + 1)
                }
                _ => ((first >> 2 & 31) + 1, usize::from(first & 3) + 1),
            };
            if registers.len() + len > REGISTERS {
                return None;
            }
            registers.resize(registers.len() + len, rank);
        }
        (registers.len() == REGISTERS).then_some(Registers(registers))
    }

    fn write(&self) -> Vec<u8> {
        // The rest of the header is the cached cardinality. Mark it as outdated.
        let head = |kind: &[u8; 5]| [&kind[..], &[0; 10], &[0x80]].concat();
        if let Some(runs) = self.runs() {
            return [head(SPARSE), runs].concat();
        }
        meter::charge_extra(2 * REGISTERS);
        let mut out = head(DENSE);
        for four in self.0.as_chunks::<4>().0 {
            let bits = four.iter().rev().fold(0, |bits, rank| bits << 6 | u32::from(*rank));
            out.extend_from_slice(&bits.to_le_bytes()[..3]);
        }
        out
    }

    /// Encodes the registers in the sparse format; `None` if the result is too long, or a register is too high for that
    /// format.
    fn runs(&self) -> Option<Vec<u8>> {
        let mut runs = Vec::new();
        for run in self.0.chunk_by(|one, other| one == other) {
            let rank = run[0];
            let mut left = run.len();
            if rank > SPARSE_RANK_MAX || runs.len() > SPARSE_BYTES_MAX {
                return None;
            }
            while left > 0 {
                let len = match rank {
                    0 if left > 64 => {
                        let code = (left - 1) as u16 | 1 << 14;
                        runs.extend_from_slice(&code.to_be_bytes());
                        left
                    }
                    0 => {
                        runs.push((left - 1) as u8);
                        left
                    }
                    _ => {
                        let len = left.min(4);
                        runs.push(1 << 7 | (rank - 1) << 2 | (len - 1) as u8);
                        len
                    }
                };
                left -= len;
            }
        }
        (runs.len() <= SPARSE_BYTES_MAX).then_some(runs)
    }

    /// Adds an element; returns whether a register changed.
    fn add(&mut self, element: &[u8]) -> bool {
        let hash = murmur(element);
        let register = &mut self.0[hash as usize % REGISTERS];
        let row = ((hash / REGISTERS as u64) | (1 << (RANK_MAX - 1))).trailing_zeros() as u8 + 1;
        let is_new = row > *register;
        *register = row.max(*register);
        is_new
    }

    fn merge(&mut self, other: &Registers) {
        self.0.iter_mut().zip(&other.0).for_each(|(one, other)| *one = (*one).max(*other));
    }

    /// The estimated number of distinct elements (Ertl, "New cardinality estimation algorithms for HyperLogLog
    /// sketches", 2017).
    fn count(&self) -> u64 {
        meter::charge_extra(2 * REGISTERS);
        let mut seen = [0u32; RANK_MAX + 1];
        self.0.iter().for_each(|rank| seen[usize::from(*rank).min(RANK_MAX)] += 1);
        let all = REGISTERS as f64;
        let mut sum = all * tau((all - f64::from(seen[RANK_MAX])) / all);
        for count in seen[1..RANK_MAX].iter().rev() {
            sum = (sum + f64::from(*count)) * 0.5;
        }
        sum += all * sigma(f64::from(seen[0]) / all);
        (0.5 / std::f64::consts::LN_2 * all * all / sum).round() as u64
    }
}

fn sigma(mut x: f64) -> f64 {
    if x == 1.0 {
        return f64::INFINITY;
    }
    let mut y = 1.0;
    let mut sum = x;
    loop {
        x *= x;
        let before = sum;
        sum += x * y;
        y += y;
        if sum == before {
            return sum;
        }
    }
}

fn tau(mut x: f64) -> f64 {
    if x == 0.0 || x == 1.0 {
        return 0.0;
    }
    let mut y = 1.0;
    let mut sum = 1.0 - x;
    loop {
        x = x.sqrt();
        let before = sum;
        y *= 0.5;
        sum -= (1.0 - x) * (1.0 - x) * y;
        if sum == before {
            return sum / 3.0;
        }
    }
}

/// MurmurHash64A with Redis's seed.
fn murmur(data: &[u8]) -> u64 {
    const FACTOR: u64 = 0xc6a4_a793_5bd1_e995;
    const SEED: u64 = 0xadc8_3b19;
    let mixed = |part: u64| {
        let part = part.wrapping_mul(FACTOR);
        (part ^ part >> 47).wrapping_mul(FACTOR)
    };
    let (parts, rest) = data.as_chunks::<8>();
    let start = SEED ^ (data.len() as u64).wrapping_mul(FACTOR);
    let mut hash = parts
        .iter()
        .fold(start, |hash, part| (hash ^ mixed(u64::from_le_bytes(*part))).wrapping_mul(FACTOR));
    if !rest.is_empty() {
        let last = rest.iter().rev().fold(0, |last, byte| last << 8 | u64::from(*byte));
        hash = (hash ^ last).wrapping_mul(FACTOR);
    }
    hash = (hash ^ hash >> 47).wrapping_mul(FACTOR);
    hash ^ hash >> 47
}

fn registers(view: &View<'_>, key: &[u8]) -> Result<Option<Registers>, Error> {
    // A string longer than this is invalid. Copy only its first bytes, which cause the same error as the whole string.
    const BYTES_MAX: usize = HEAD_BYTES + 2 * (REGISTERS + 1);
    meter::require(12_000, 0)?;
    view.string(key)?
        .map(|text| Registers::read(&text.part(0..text.len().min(BYTES_MAX))))
        .transpose()
}

fn pfadd(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let before = registers(&work.view(), &args[1])?;
    let mut is_new = before.is_none();
    let mut registers = before.unwrap_or_default();
    args[2..].iter().for_each(|element| is_new |= registers.add(element));
    if is_new {
        work.put_string(&args[1], &registers.write(), None);
        work.notify(class::STRING, "pfadd", &args[1]);
    }
    Ok(Reply::from(is_new))
}

fn merged(view: &View<'_>, keys: Args<'_>) -> Result<Registers, Error> {
    let mut all = Registers::default();
    for key in keys {
        if let Some(registers) = registers(view, key)? {
            all.merge(&registers);
        }
    }
    Ok(all)
}

fn pfcount(view: &View<'_>, args: Args<'_>) -> Answer {
    Ok(Reply::Integer(merged(view, &args[1..])?.count().cast_signed()))
}

fn pfmerge(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let all = merged(&work.view(), &args[1..])?;
    work.put_string(&args[1], &all.write(), None);
    work.notify(class::STRING, "pfadd", &args[1]);
    Ok(Reply::OK)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_are_approximate_and_survive_encoding() {
        let mut registers = Registers::default();
        let mut added = 0;
        for count in [0u32, 1, 10, 1000, 100_000] {
            (added..count).for_each(|number| {
                registers.add(&number.to_le_bytes());
            });
            added = count;
            let text = registers.write();
            assert_eq!(text.len() < HEAD_BYTES + SPARSE_BYTES_MAX, count <= 1000, "{count}");
            registers = Registers::read(&text).unwrap();
            let error = registers.count().abs_diff(u64::from(count));
            assert!(error <= u64::from(count) / 50, "{count} came out as {}", registers.count());
        }
        assert_eq!(Registers::read(b"HYLL").err(), Some(NOT_HYPERLOGLOG));
        assert_eq!(Registers::read(&[&SPARSE[..], &[0; 12]].concat()).err(), Some(DAMAGED));
    }
}
