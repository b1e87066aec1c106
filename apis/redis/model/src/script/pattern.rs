//! Lua's patterns, with a matcher that counts its steps.
//!
//! The running time of Lua's own matcher depends on the pattern, and that matcher cannot be interrupted. The matcher in
//! this file stops when the script runs out of steps, at the same step on every member.

/// The maximum number of captures.
const CAPTURES_MAX: usize = 32;
/// The maximum recursion depth for nested quantifiers and captures.
const DEPTH_MAX: usize = 200;

/// The reason for a failed match.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Failure {
    /// The pattern is invalid. Holds Lua's error text.
    Malformed(&'static str),
    /// There are no steps left.
    Spent,
}

/// A capture of the subject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Capture {
    /// A range, from start to end.
    Part(usize, usize),
    /// A position.
    Position(usize),
}

impl Capture {
    /// The number of captured bytes.
    pub(super) fn len(self) -> usize {
        match self {
            Capture::Part(start, end) => end - start,
            Capture::Position(_) => 0,
        }
    }
}

#[derive(Clone, Copy)]
enum Len {
    Open,
    Position,
    Known(usize),
}

/// The remaining steps of a script.
#[derive(Debug)]
pub(super) struct Steps {
    pub(super) left: u64,
    /// Whether the rules of level 2 apply, where a step takes about as long as a Lua instruction. At level 1, all
    /// operations cost the same, and the length of a character set (`[...]`) is not charged.
    pub(super) is_exact: bool,
}

impl Steps {
    fn take(&mut self, steps: u64) -> Result<(), Failure> {
        self.left = self.left.checked_sub(steps).ok_or(Failure::Spent)?;
        Ok(())
    }
}

struct Matcher<'a> {
    subject: &'a [u8],
    pattern: &'a [u8],
    captures: Vec<(usize, Len)>,
    steps: &'a mut Steps,
    depth: usize,
}

/// Finds the first match of `pattern` in `subject` at or after `from`, and returns it with its captures. The work is
/// subtracted from `steps`.
pub(super) fn find(
    subject: &[u8],
    pattern: &[u8],
    from: usize,
    steps: &mut Steps,
) -> Result<Option<(usize, usize, Vec<Capture>)>, Failure> {
    let (is_anchored, rest) = match pattern.strip_prefix(b"^") {
        Some(rest) => (true, rest),
        None => (false, pattern),
    };
    let mut start = from;
    loop {
        if let Some(found) = fit(subject, rest, start, steps)? {
            return Ok(Some(found));
        }
        start += 1;
        if is_anchored || start > subject.len() {
            return Ok(None);
        }
    }
}

/// As [`find`], but matches only at `start`.
pub(super) fn fit(
    subject: &[u8],
    pattern: &[u8],
    start: usize,
    steps: &mut Steps,
) -> Result<Option<(usize, usize, Vec<Capture>)>, Failure> {
    let mut matcher = Matcher { subject, pattern, captures: Vec::new(), steps, depth: 0 };
    let Some(end) = matcher.matches(start, 0)? else { return Ok(None) };
    let capture = |&(start, len): &(usize, Len)| match len {
        Len::Known(len) => Ok(Capture::Part(start, start + len)),
        Len::Position => Ok(Capture::Position(start)),
        Len::Open => Err(Failure::Malformed("unfinished capture")),
    };
    let captures: Result<Vec<Capture>, Failure> = matcher.captures.iter().map(capture).collect();
    Ok(Some((start, end, captures?)))
}

impl Matcher<'_> {
    /// Charges for an item of the pattern that is tried.
    fn step(&mut self) -> Result<(), Failure> {
        self.steps.take(if self.steps.is_exact { 3 } else { 1 })
    }

    /// From level 2 on: if `item` is a set, charges for its length, because each of its characters may be compared.
    fn visit_set(&mut self, item: usize, end: usize) -> Result<(), Failure> {
        let is_set = self.steps.is_exact && self.pattern[item] == b'[';
        self.steps.take(if is_set { (end - item) as u64 / 2 } else { 0 })
    }

    /// Matches the pattern against the subject, starting at offset `item` in the pattern and at offset `at` in the
    /// subject. Returns the offset in the subject at which the match ends.
    fn matches(&mut self, at: usize, item: usize) -> Result<Option<usize>, Failure> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(Failure::Malformed("pattern too complex"));
        }
        let end = self.try_items(at, item);
        self.depth -= 1;
        end
    }

    fn try_items(&mut self, mut at: usize, mut item: usize) -> Result<Option<usize>, Failure> {
        loop {
            self.step()?;
            match &self.pattern[item..] {
                [] => return Ok(Some(at)),
                [b'(', b')', ..] => return self.capture(at, item + 2, Len::Position),
                [b'(', ..] => return self.capture(at, item + 1, Len::Open),
                [b')', ..] => return self.end_capture(at, item + 1),
                [b'$'] => return Ok((at == self.subject.len()).then_some(at)),
                [b'%', b'b', ..] => match self.balanced(at, item + 2)? {
                    Some(end) => (at, item) = (end, item + 4),
                    None => return Ok(None),
                },
                [b'%', b'f', ..] => {
                    let set = item + 2;
                    if self.pattern.get(set) != Some(&b'[') {
                        return Err(Failure::Malformed("missing '[' after '%f' in pattern"));
                    }
                    let end = self.item_end(set)?;
                    self.visit_set(set, end)?;
                    let before = at.checked_sub(1).map_or(0, |before| self.subject[before]);
                    let next = self.subject.get(at).copied().unwrap_or(0);
                    if self.is_in_set(before, set, end) || !self.is_in_set(next, set, end) {
                        return Ok(None);
                    }
                    item = end;
                }
                [b'%', digit @ b'0'..=b'9', ..] => match self.again(at, *digit)? {
                    Some(end) => (at, item) = (end, item + 2),
                    None => return Ok(None),
                },
                _ => {
                    let end = self.item_end(item)?;
                    self.visit_set(item, end)?;
                    match self.pattern.get(end) {
                        Some(b'?') => {
                            if self.is_one(at, item, end)
                                && let Some(found) = self.matches(at + 1, end + 1)?
                            {
                                return Ok(Some(found));
                            }
                            item = end + 1;
                        }
                        Some(b'*') => return self.most(at, item, end),
                        Some(b'+') if self.is_one(at, item, end) => {
                            return self.most(at + 1, item, end);
                        }
                        Some(b'+') => return Ok(None),
                        Some(b'-') => return self.least(at, item, end),
                        _ if self.is_one(at, item, end) => (at, item) = (at + 1, end),
                        _ => return Ok(None),
                    }
                }
            }
        }
    }

    /// Returns the offset in the pattern just after the item that starts at `item`, not including the item's
    /// quantifier.
    fn item_end(&self, item: usize) -> Result<usize, Failure> {
        match &self.pattern[item..] {
            [b'%'] => Err(Failure::Malformed("malformed pattern (ends with '%')")),
            [b'%', _, ..] => Ok(item + 2),
            [b'[', ..] => {
                let mut at = item + 1 + usize::from(self.pattern.get(item + 1) == Some(&b'^'));
                loop {
                    // The first character belongs to the set, even if it is `]`.
                    match self.pattern.get(at) {
                        None => return Err(Failure::Malformed("malformed pattern (missing ']')")),
                        Some(b'%') => at += 2,
                        Some(_) => at += 1,
                    }
                    if self.pattern.get(at) == Some(&b']') {
                        return Ok(at + 1);
                    }
                }
            }
            _ => Ok(item + 1),
        }
    }

    /// Whether the item matches the byte at `at`.
    fn is_one(&self, at: usize, item: usize, end: usize) -> bool {
        let Some(&byte) = self.subject.get(at) else { return false };
        match self.pattern[item] {
            b'.' => true,
            b'%' => is_in_class(byte, self.pattern[item + 1]),
            b'[' => self.is_in_set(byte, item, end),
            plain => plain == byte,
        }
    }

    fn is_in_set(&self, byte: u8, set: usize, end: usize) -> bool {
        let mut rest = &self.pattern[set + 1..end - 1];
        let is_negated = rest.first() == Some(&b'^');
        if is_negated {
            rest = &rest[1..];
        }
        loop {
            let is_in;
            (is_in, rest) = match rest {
                [] => return is_negated,
                [b'%', class, rest @ ..] => (is_in_class(byte, *class), rest),
                [first, b'-', last, rest @ ..] => ((*first..=*last).contains(&byte), rest),
                [plain, rest @ ..] => (*plain == byte, rest),
            };
            if is_in {
                return !is_negated;
            }
        }
    }

    /// Greedy repetition: takes as many bytes as possible, then backtracks until the rest of the pattern matches.
    fn most(&mut self, at: usize, item: usize, end: usize) -> Result<Option<usize>, Failure> {
        let mut count = 0;
        while self.is_one(at + count, item, end) {
            self.steps.take(1)?;
            self.visit_set(item, end)?;
            count += 1;
        }
        loop {
            if let Some(found) = self.matches(at + count, end + 1)? {
                return Ok(Some(found));
            }
            if count == 0 {
                return Ok(None);
            }
            count -= 1;
        }
    }

    /// Lazy repetition: takes as few bytes as possible, then adds bytes until the rest of the pattern matches.
    fn least(&mut self, mut at: usize, item: usize, end: usize) -> Result<Option<usize>, Failure> {
        loop {
            if let Some(found) = self.matches(at, end + 1)? {
                return Ok(Some(found));
            }
            self.visit_set(item, end)?;
            if !self.is_one(at, item, end) {
                return Ok(None);
            }
            at += 1;
        }
    }

    fn capture(&mut self, at: usize, item: usize, len: Len) -> Result<Option<usize>, Failure> {
        if self.captures.len() >= CAPTURES_MAX {
            return Err(Failure::Malformed("too many captures"));
        }
        self.captures.push((at, len));
        let found = self.matches(at, item)?;
        if found.is_none() {
            self.captures.pop();
        }
        Ok(found)
    }

    fn end_capture(&mut self, at: usize, item: usize) -> Result<Option<usize>, Failure> {
        let open = self.captures.iter().rposition(|(_, len)| matches!(len, Len::Open));
        let open = open.ok_or(Failure::Malformed("invalid pattern capture"))?;
        self.captures[open].1 = Len::Known(at - self.captures[open].0);
        let found = self.matches(at, item)?;
        if found.is_none() {
            self.captures[open].1 = Len::Open;
        }
        Ok(found)
    }

    /// A back-reference to a capture.
    fn again(&mut self, at: usize, digit: u8) -> Result<Option<usize>, Failure> {
        let number = usize::from(digit - b'0').checked_sub(1);
        let captured = number.and_then(|number| self.captures.get(number));
        let Some(&(start, Len::Known(len))) = captured else {
            return Err(Failure::Malformed("invalid capture index"));
        };
        self.steps.take(len as u64 / 8)?;
        let is_there = self.subject[at..].starts_with(&self.subject[start..start + len]);
        Ok(is_there.then_some(at + len))
    }

    /// Matches `%bxy`: a balanced range that starts with the byte `x` and ends with the byte `y`.
    fn balanced(&mut self, at: usize, item: usize) -> Result<Option<usize>, Failure> {
        let [begin, end, ..] = self.pattern[item..] else {
            return Err(Failure::Malformed("unbalanced pattern"));
        };
        if self.subject.get(at) != Some(&begin) {
            return Ok(None);
        }
        let mut depth = 1;
        for place in at + 1..self.subject.len() {
            self.steps.take(1)?;
            let byte = self.subject[place];
            if byte == end {
                depth -= 1;
                if depth == 0 {
                    return Ok(Some(place + 1));
                }
            } else if byte == begin {
                depth += 1;
            }
        }
        Ok(None)
    }
}

fn is_in_class(byte: u8, class: u8) -> bool {
    let is_in = match class.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => byte.is_ascii_whitespace() || byte == 0x0b,
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return class == byte,
    };
    is_in != class.is_ascii_uppercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn steps(left: u64) -> Steps {
        Steps { left, is_exact: true }
    }

    fn found(subject: &str, pattern: &str) -> Option<String> {
        let found =
            find(subject.as_bytes(), pattern.as_bytes(), 0, &mut steps(100_000)).unwrap()?;
        let shown = |capture: &Capture| match capture {
            Capture::Part(start, end) => subject[*start..*end].to_owned(),
            Capture::Position(at) => format!("@{at}"),
        };
        let captures: Vec<String> = found.2.iter().map(shown).collect();
        Some(format!("{} {}", &subject[found.0..found.1], captures.join(",")))
    }

    #[test]
    fn patterns_match_like_in_lua() {
        for (subject, pattern, result) in [
            ("hello world", "o w", Some("o w ")),
            ("key = value", "(%w+)%s*=%s*(%w+)", Some("key = value key,value")),
            ("THE (quick) fox", "%((%a+)%)", Some("(quick) quick")),
            ("f(a(b)c)d", "%b()", Some("(a(b)c) ")),
            ("THE (quick) fox", "%f[%a]%a+", Some("THE ")),
            ("abcabc", "(abc)%1", Some("abcabc abc")),
            ("  trim  ", "^%s*(.-)%s*$", Some("  trim   trim")),
            ("hello", "()ll()", Some("ll @2,@4")),
            ("a-b", "[%-]", Some("- ")),
            ("a]b", "[]]", Some("] ")),
            ("x", "[^%d]?$", Some("x ")),
            ("abc", "^b", None),
            ("2024-01-02", "(%d+)-(%d+)-(%d+)", Some("2024-01-02 2024,01,02")),
        ] {
            assert_eq!(found(subject, pattern).as_deref(), result, "{subject} {pattern}");
        }
        let failed =
            |pattern: &str| find(b"aaa", pattern.as_bytes(), 0, &mut steps(1000)).unwrap_err();
        assert_eq!(failed("("), Failure::Malformed("unfinished capture"));
        assert_eq!(failed("[a"), Failure::Malformed("malformed pattern (missing ']')"));
        assert_eq!(failed("%"), Failure::Malformed("malformed pattern (ends with '%')"));
    }

    #[test]
    fn pattern_with_endless_backtracking_ends() {
        let subject = "a".repeat(2000);
        let pattern = "a*".repeat(20) + "b";
        let mut steps = steps(1_000_000);
        assert_eq!(
            find(subject.as_bytes(), pattern.as_bytes(), 0, &mut steps),
            Err(Failure::Spent)
        );
        let deep = "a?".repeat(5000);
        let ended = find(subject.as_bytes(), deep.as_bytes(), 0, &mut steps);
        assert!(ended.is_err());
    }

    #[test]
    fn long_sets_use_more_steps() {
        let subject = "a".repeat(1000);
        for quantifier in ["", "*", "-"] {
            let pattern = format!("[{}]{quantifier}c", "b".repeat(1000));
            let found = find(subject.as_bytes(), pattern.as_bytes(), 0, &mut steps(400_000));
            assert_eq!(found, Err(Failure::Spent), "{pattern}");
        }
    }
}
