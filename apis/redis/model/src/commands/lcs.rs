//! LCS: the longest common subsequence of two strings.

use super::args::is;
use crate::keyspace::View;
use crate::keyspace::entry::Text;
use crate::meter;
use crate::number::integer;
use crate::reply::{Answer, Error, Reply};
use crate::rules::Rules;
use crate::spec::Args;

/// LCS refuses strings for which [`words`] exceeds this limit. A comparison of this size takes 128 MB of memory, and
/// blocks the apply loop for tens of milliseconds.
pub(crate) const WORDS_MAX: usize = 1 << 24;
/// At feature level 1, the maximum product of the two lengths.
const LEVEL_1_PAIRS_MAX: usize = 1 << 24;

/// The number of 64-bit words that LCS computes for strings of these lengths.
pub(crate) fn words(one: usize, other: usize) -> usize {
    one.saturating_mul(other.div_ceil(64))
}

/// A range that is equal in both strings, with its first and last offset in each string.
struct Match {
    one: (usize, usize),
    other: (usize, usize),
}

impl Match {
    fn reply(&self, with_len: bool) -> Reply {
        let span = |(from, to)| Reply::Array(vec![Reply::count(from), Reply::count(to)]);
        let mut parts = vec![span(self.one), span(self.other)];
        if with_len {
            parts.push(Reply::count(self.one.1 - self.one.0 + 1));
        }
        Reply::Array(parts)
    }
}

pub(super) fn lcs(view: &View<'_>, args: Args<'_>) -> Answer {
    let string = |key: &[u8]| {
        let refusal = |_| Error::new("ERR The specified keys must contain string values");
        view.string(key).map_err(refusal).map(|text| text.unwrap_or(Text::Short(&[])))
    };
    let one = string(&args[1])?;
    let other = string(&args[2])?;
    let mut gives_len = false;
    let mut gives_places = false;
    let mut with_len = false;
    let mut least = 0;
    let mut options = args[3..].iter();
    while let Some(option) = options.next() {
        if is(option, "LEN") {
            gives_len = true;
        } else if is(option, "IDX") {
            gives_places = true;
        } else if is(option, "WITHMATCHLEN") {
            with_len = true;
        } else if is(option, "MINMATCHLEN") && options.len() > 0 {
            least = options.next().map_or(Ok(0), |least| integer(least))?.max(0);
        } else {
            return Err(Error::SYNTAX);
        }
    }
    if gives_len && gives_places {
        return Err(Error::new(
            "ERR If you want both the length and indexes, please just use IDX.",
        ));
    }
    let is_level_1 = view.space.rules < Rules::Level2;
    if is_level_1 && one.len().saturating_mul(other.len()) > LEVEL_1_PAIRS_MAX {
        return Err(Error::new(
            "ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len",
        ));
    }
    if words(one.len(), other.len()) > WORDS_MAX {
        return Err(Error::new(
            "ERR the strings are too long for LCS, which compares up to 32 KB with 32 KB",
        ));
    }
    // The matrix, and a row for each distinct byte of `one`.
    let words = words(one.len() + 1 + one.len().min(256), other.len());
    meter::require(3 * words + 4 * (one.len() + other.len()), 8 * words)?;
    let (common, matches) = compare(&one.bytes(), &other.bytes());
    if gives_len {
        return Ok(Reply::count(common.len()));
    }
    if !gives_places {
        return Ok(Reply::text(common));
    }
    let is_long = |found: &&Match| (found.one.1 - found.one.0 + 1) as i64 >= least;
    let matches = matches.iter().filter(is_long).map(|found| found.reply(with_len));
    let matches = Reply::Array(matches.collect());
    let len = Reply::count(common.len());
    Ok(Reply::Map(vec![Reply::text("matches"), matches, Reply::text("len"), len]))
}

/// Returns the longest common subsequence, and the matching ranges that it consists of, in reverse order.
///
/// Row N of the bit matrix describes the first N bytes of `one`. Let L(C) be the length of the longest subsequence that
/// these N bytes have in common with the first C bytes of `other`. Bit C of the row is clear if L(C + 1) is greater
/// than L(C). One addition computes 64 of these bits at once, as described by Hyyrö in "Bit-parallel LCS-length
/// computation revisited".
fn compare(one: &[u8], other: &[u8]) -> (Vec<u8>, Vec<Match>) {
    let width = other.len().div_ceil(64);
    // For each byte value in `one`, a bitmap of its positions in `other`.
    let mut places = vec![Vec::new(); 256];
    for byte in one {
        places[usize::from(*byte)].resize(width, 0_u64);
    }
    for (at, byte) in other.iter().enumerate() {
        if let Some(word) = places[usize::from(*byte)].get_mut(at / 64) {
            *word |= 1 << (at % 64);
        }
    }
    let mut rows = vec![u64::MAX; (one.len() + 1) * width];
    for (number, byte) in one.iter().enumerate() {
        let (before, after) = rows.split_at_mut((number + 1) * width);
        let mut carry = false;
        let words = before[number * width..].iter().zip(&places[usize::from(*byte)]);
        for (next, (before, places)) in after.iter_mut().zip(words) {
            let (sum, is_over) = before.overflowing_add(before & places);
            let (sum, is_over_again) = sum.overflowing_add(u64::from(carry));
            carry = is_over || is_over_again;
            *next = sum | (before & !places);
        }
    }
    let mut common = Vec::new();
    let mut matches = Vec::<Match>::new();
    let mut row = one.len();
    let mut column = other.len();
    while row > 0 && column > 0 {
        if one[row - 1] == other[column - 1] {
            row -= 1;
            column -= 1;
            common.push(one[row]);
            match matches.last_mut() {
                Some(last) if last.one.0 == row + 1 && last.other.0 == column + 1 => {
                    last.one.0 = row;
                    last.other.0 = column;
                }
                _ => matches.push(Match { one: (row, row), other: (column, column) }),
            }
        } else if rows[row * width + (column - 1) / 64] >> ((column - 1) % 64) & 1 == 0 {
            row -= 1;
        } else {
            column -= 1;
        }
    }
    common.reverse();
    (common, matches)
}

#[cfg(test)]
mod tests {
    use super::compare;

    /// The result of the textbook algorithm, which fills a table of lengths.
    fn expected(one: &[u8], other: &[u8]) -> Vec<u8> {
        let width = other.len() + 1;
        let mut lens = vec![0; (one.len() + 1) * width];
        for (row, byte) in one.iter().enumerate() {
            for (column, other) in other.iter().enumerate() {
                let at = (row + 1) * width + column + 1;
                let is_equal = byte == other;
                lens[at] = if is_equal {
                    lens[at - width - 1] + 1
                } else {
                    lens[at - 1].max(lens[at - width])
                };
            }
        }
        let mut common = Vec::new();
        let mut row = one.len();
        let mut column = other.len();
        while row > 0 && column > 0 {
            if one[row - 1] == other[column - 1] {
                row -= 1;
                column -= 1;
                common.push(one[row]);
            } else if lens[(row - 1) * width + column] > lens[row * width + column - 1] {
                row -= 1;
            } else {
                column -= 1;
            }
        }
        common.reverse();
        common
    }

    #[test]
    fn subsequence_is_that_of_the_table_of_lengths() {
        let seed = fastrand::u64(..);
        eprintln!("seed {seed}");
        let mut random = fastrand::Rng::with_seed(seed);
        for _ in 0..2000 {
            let letters = 1 + random.u8(..6);
            let [one, other] = [(); 2].map(|()| -> Vec<u8> {
                let len = random.usize(..200);
                std::iter::repeat_with(|| b'a' + random.u8(..letters)).take(len).collect()
            });
            let (common, matches) = compare(&one, &other);
            assert_eq!(common, expected(&one, &other), "{one:?} {other:?}");
            let len: usize = matches.iter().map(|found| found.one.1 - found.one.0 + 1).sum();
            assert_eq!(len, common.len());
        }
    }
}
