//! Glob patterns: `*`, `?`, `[a-c]`, `[^x]`, and `\` to escape a character.

/// Whether `text` matches `pattern`. Gives up and returns false after a fixed number of steps per byte, because a long
/// part between stars that almost matches repeatedly would take quadratic time.
pub fn fits(pattern: &[u8], text: &[u8]) -> bool {
    let mut at = 0;
    let mut read = 0;
    // Where to continue if the part after the last star does not match: the star then consumes one more byte.
    let mut retry: Option<(usize, usize)> = None;
    let mut steps = 1000 + 64 * (pattern.len() + text.len());
    loop {
        steps -= 1;
        if steps == 0 {
            return false;
        }
        if pattern.get(at) == Some(&b'*') {
            at += 1;
            retry = Some((at, read));
            continue;
        }
        let next = match (text.get(read), at < pattern.len()) {
            (None, false) => return true,
            (Some(byte), true) => one(&pattern[at..], *byte),
            _ => None,
        };
        match (next, retry) {
            (Some(taken), _) => {
                at += taken;
                read += 1;
            }
            (None, Some((after, from))) if from < text.len() => {
                retry = Some((after, from + 1));
                at = after;
                read = from + 1;
            }
            (None, _) => return false,
        }
    }
}

/// The literal text that every match of `pattern` begins with.
pub fn literal_prefix(pattern: &[u8]) -> &[u8] {
    let end = pattern.iter().position(|byte| b"*?[\\".contains(byte));
    &pattern[..end.unwrap_or(pattern.len())]
}

/// If the first item of `pattern` matches `byte`, returns the length of that item.
fn one(pattern: &[u8], byte: u8) -> Option<usize> {
    match pattern {
        [b'?', ..] => Some(1),
        [b'[', rest @ ..] => {
            let (is_in, taken) = class(rest, byte);
            is_in.then_some(1 + taken)
        }
        [b'\\', escaped, ..] => (*escaped == byte).then_some(2),
        [plain, ..] => (*plain == byte).then_some(1),
        [] => None,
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
}
