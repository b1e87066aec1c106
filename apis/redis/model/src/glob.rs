//! Glob patterns: `*`, `?`, `[a-c]`, `[^x]`, and `\` to escape a character.
//!
//! Matching can take O(pattern length × text length) time, and one command may match many texts. So a [`MatchMeter`]
//! counts and limits the steps.

use crate::cost::MatchMeter;
use crate::reply::Error;

/// The steps for starting a match.
const START_STEPS: u64 = 8;

/// `fits_name` increases the budget by four steps per byte of the name, counting at most this many bytes.
const NAME_BYTES: usize = 128;

const TOO_MANY_STEPS: Error = Error::new("ERR matching the pattern takes too many steps");

/// Whether `text` matches `pattern`.
///
/// # Errors
/// If `meter` runs out of steps.
pub fn fits(pattern: &[u8], text: &[u8], meter: &mut MatchMeter) -> Result<bool, Error> {
    let found = meter.run(|steps| {
        *steps = steps.saturating_sub(START_STEPS);
        search::<true>(pattern, text, steps)
    });
    found.ok_or(TOO_MANY_STEPS)
}

/// Like [`fits`], for one of many names that are matched against the same pattern. Each name adds to the budget, so
/// that ordinary patterns work on any number of names.
///
/// # Errors
/// If `meter` runs out of steps.
pub fn fits_name(pattern: &[u8], name: &[u8], meter: &mut MatchMeter) -> Result<bool, Error> {
    meter.allow(4 * name.len().min(NAME_BYTES) as u64);
    fits(pattern, name, meter)
}

/// Whether `text` matches `pattern`, computed as in release 0.3.0. Gives up and returns false after a fixed number of
/// steps per byte.
pub(crate) fn fits_at_level_2(pattern: &[u8], text: &[u8]) -> bool {
    let mut steps = 1000 + 64 * (pattern.len() + text.len()) as u64;
    search::<false>(pattern, text, &mut steps).unwrap_or(false)
}

/// Whether matching `pattern` takes only a few steps, whatever the length of the text. That holds for a short pattern
/// that is a literal, optionally followed by a star.
pub(crate) fn is_simple(pattern: &[u8]) -> bool {
    pattern.len() <= NAME_BYTES && matches!(&pattern[literal_prefix(pattern).len()..], b"" | b"*")
}

/// Whether `text` matches `pattern`; `None` if matching takes more than `steps`. If `IS_EXACT` is set, steps are
/// counted in proportion to the time that the matching really takes.
fn search<const IS_EXACT: bool>(pattern: &[u8], text: &[u8], steps: &mut u64) -> Option<bool> {
    let mut at = 0;
    let mut read = 0;
    // The position to backtrack to if the part after the last star does not match. The star then consumes one more
    // byte.
    let mut retry: Option<(usize, usize)> = None;
    loop {
        *steps = steps.saturating_sub(1);
        if *steps == 0 {
            return None;
        }
        if pattern.get(at) == Some(&b'*') {
            at += 1;
            if IS_EXACT && at == pattern.len() {
                return Some(true);
            }
            retry = Some((at, read));
            continue;
        }
        let (is_match, taken) = match (text.get(read), at < pattern.len()) {
            (None, false) => return Some(true),
            (Some(byte), true) => one(&pattern[at..], *byte),
            _ => (false, 0),
        };
        if IS_EXACT {
            *steps = steps.saturating_sub(taken as u64 / 2);
        }
        match retry {
            _ if is_match => {
                at += taken;
                read += 1;
            }
            Some((after, from)) if from < text.len() => {
                retry = Some((after, from + 1));
                at = after;
                read = from + 1;
            }
            _ => return Some(false),
        }
    }
}

/// The literal text that every match of `pattern` begins with.
pub fn literal_prefix(pattern: &[u8]) -> &[u8] {
    let end = pattern.iter().position(|byte| b"*?[\\".contains(byte));
    &pattern[..end.unwrap_or(pattern.len())]
}

/// Whether the first item of `pattern` matches `byte`, and the length of that item.
fn one(pattern: &[u8], byte: u8) -> (bool, usize) {
    match pattern {
        [b'?', ..] => (true, 1),
        [b'[', rest @ ..] => {
            let (is_in, taken) = class(rest, byte);
            (is_in, 1 + taken)
        }
        [b'\\', escaped, ..] => (*escaped == byte, 2),
        [plain, ..] => (*plain == byte, 1),
        [] => (false, 0),
    }
}

/// Whether a character class contains the byte, and the length of the class, including its `]`.
fn class(class: &[u8], byte: u8) -> (bool, usize) {
    let is_negated = class.first() == Some(&b'^');
    let mut at = usize::from(is_negated);
    let mut is_in = false;
    loop {
        match &class[at.min(class.len())..] {
            // As in Redis, an unterminated class extends to the end of the pattern.
            [] => return (is_in != is_negated, at),
            [b']', ..] => return (is_in != is_negated, at + 1),
            [b'\\', escaped, ..] => {
                is_in |= *escaped == byte;
                at += 2;
            }
            [first, b'-', last, ..] => {
                is_in |= (*first.min(last)..=*first.max(last)).contains(&byte);
                at += 3;
            }
            [plain, ..] => {
                is_in |= *plain == byte;
                at += 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fits(pattern: &[u8], text: &[u8]) -> bool {
        let found = super::fits(pattern, text, &mut MatchMeter::new(1 << 20)).unwrap();
        assert_eq!(fits_at_level_2(pattern, text), found);
        found
    }

    #[test]
    fn patterns_match_like_in_redis() {
        for (pattern, text) in [
            ("*", ""),
            ("h?llo", "hello"),
            ("h*llo", "heeeello"),
            ("h[ae]llo", "hallo"),
            ("h[^e]llo", "hbllo"),
            ("h[a-b]llo", "hbllo"),
            ("h[b-a]llo", "hallo"),
            (r"h\*llo", "h*llo"),
            ("a*b*c", "axxbyybzzc"),
            ("user:*:[0-9]", "user:a:b:7"),
        ] {
            assert!(fits(pattern.as_bytes(), text.as_bytes()), "{pattern} {text}");
        }
        for (pattern, text) in [
            ("", "a"),
            ("h?llo", "hllo"),
            ("h[^e]llo", "hello"),
            ("a*b", "ab1"),
            (r"h\*llo", "hello"),
        ] {
            assert!(!fits(pattern.as_bytes(), text.as_bytes()), "{pattern} {text}");
        }
        let pattern = "a*".repeat(50) + "b";
        let text = "a".repeat(5000);
        assert!(!fits(pattern.as_bytes(), text.as_bytes()));
    }

    /// Regression: a character class counted as one step, whatever its length.
    #[test]
    fn long_patterns_use_up_the_budget() {
        let long = "a".repeat(1 << 20);
        for pattern in [format!("*[{}]", "b".repeat(1 << 20)), format!("*{}b", &long[..1000])] {
            let found =
                fits_name(pattern.as_bytes(), long.as_bytes(), &mut MatchMeter::new(1 << 22));
            assert_eq!(found, Err(TOO_MANY_STEPS));
        }
    }

    #[test]
    fn ordinary_patterns_work_on_any_number_of_names() {
        let name = b"session:8f14e45f-ceea-467f-a0e6-123456789012:attributes";
        for pattern in ["*", "user:*", "*cart*", "*:[0-9][0-9]:*", "session:*-????-*:name"] {
            let mut meter = MatchMeter::new(0);
            assert!((0..100).all(|_| fits_name(pattern.as_bytes(), name, &mut meter).is_ok()));
        }
    }
}
