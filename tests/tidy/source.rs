//! Reads as much of Rust's syntax as the checks need.

pub(crate) fn is_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// Whether `text` contains `part`. Much faster than `str::contains` in this unoptimised program.
pub(crate) fn occurs(part: &str, text: &str) -> bool {
    memchr::memmem::find(text.as_bytes(), part.as_bytes()).is_some()
}

/// The code with comments, string literals and test modules replaced by blanks, so that lines keep their numbers.
pub(crate) fn product_code(text: &str) -> String {
    blank_test_modules(blank_comments_and_literals(text))
}

fn blank_comments_and_literals(text: &str) -> String {
    let bytes = text.as_bytes();
    let mut code = text.to_owned().into_bytes();
    let mut at = 0;
    while at < bytes.len() {
        let end = match token_end(bytes, at) {
            Some(end) => end,
            None => {
                at += 1;
                continue;
            }
        };
        for byte in &mut code[at..end] {
            if *byte != b'\n' {
                *byte = b' ';
            }
        }
        at = end;
    }
    String::from_utf8(code).expect("only whole tokens are replaced")
}

/// The end of the comment or literal that starts at `at`, if one does.
fn token_end(bytes: &[u8], at: usize) -> Option<usize> {
    // Most bytes start neither. Returning early matters, because this program is not optimised.
    if !matches!(bytes[at], b'/' | b'"' | b'\'' | b'b' | b'c' | b'r') {
        return None;
    }
    let rest = &bytes[at..];
    let find = |needle: &[u8]| rest.windows(needle.len()).position(|window| window == needle);
    if rest.starts_with(b"//") {
        return Some(find(b"\n").map_or(bytes.len(), |n| at + n));
    }
    if rest.starts_with(b"/*") {
        let mut depth = 0;
        let mut end = 0;
        while end < rest.len() {
            match &rest[end..rest.len().min(end + 2)] {
                b"/*" => (depth, end) = (depth + 1, end + 2),
                b"*/" => (depth, end) = (depth - 1, end + 2),
                _ => end += 1,
            }
            if depth == 0 {
                break;
            }
        }
        return Some(at + end);
    }
    let inside_word = at > 0 && is_word(char::from(bytes[at - 1]));
    if !inside_word {
        let prefix = rest.iter().take_while(|b| matches!(b, b'b' | b'r' | b'c')).count();
        let hashes = rest[prefix..].iter().take_while(|b| **b == b'#').count();
        let raw = rest[..prefix].contains(&b'r');
        if raw && rest.get(prefix + hashes) == Some(&b'"') {
            let close: Vec<u8> = [b"\"".as_slice(), &vec![b'#'; hashes]].concat();
            let body = prefix + hashes + 1;
            let end = rest[body..].windows(close.len()).position(|w| w == close)?;
            return Some(at + body + end + close.len());
        }
    }
    match rest[0] {
        b'"' => {
            let mut end = 1;
            while end < rest.len() && rest[end] != b'"' {
                end += if rest[end] == b'\\' { 2 } else { 1 };
            }
            Some((at + end + 1).min(bytes.len()))
        }
        // Character literals, with and without an escape. A quote that is not closed starts a lifetime.
        b'\'' if rest.get(1) == Some(&b'\\') => {
            Some(at + 3 + rest[3..].iter().position(|b| *b == b'\'')? + 1)
        }
        b'\'' => {
            let width = std::str::from_utf8(&rest[1..rest.len().min(5)])
                .map_or_else(|e| std::str::from_utf8(&rest[1..1 + e.valid_up_to()]), Ok)
                .ok()?
                .chars()
                .next()?
                .len_utf8();
            (rest.get(1 + width) == Some(&b'\'')).then_some(at + width + 2)
        }
        _ => None,
    }
}

/// Blanks each item with `#[cfg(test)]`.
fn blank_test_modules(code: String) -> String {
    let mut out = code.clone();
    let mut from = 0;
    while let Some(start) = out[from..].find("#[cfg(test)]").map(|n| from + n) {
        let end = item_end(&out, start);
        let blank: String =
            out[start..end].chars().map(|c| if c == '\n' { '\n' } else { ' ' }).collect();
        out.replace_range(start..end, &blank);
        from = start + blank.len();
    }
    out
}

/// The end of the item at `start`: its `;`, or the brace that closes its body.
fn item_end(code: &str, start: usize) -> usize {
    let mut depth = 0usize;
    for (at, c) in code[start..].char_indices() {
        match c {
            '{' => depth += 1,
            '}' => {
                depth = depth.saturating_sub(1);
                if depth == 0 {
                    return start + at + 1;
                }
            }
            ';' if depth == 0 => return start + at + 1,
            _ => {}
        }
    }
    code.len()
}

fn line_of(code: &str, at: usize) -> usize {
    code[..at].matches('\n').count() + 1
}

/// The words of the code: line, offset and text.
pub(crate) fn words(code: &str) -> Vec<(usize, usize, &str)> {
    let mut words = Vec::new();
    let mut at = 0;
    let mut line = 1;
    while let Some(c) = code[at..].chars().next() {
        if is_word(c) {
            let rest = &code[at..];
            let end = at + rest.find(|c: char| !is_word(c)).unwrap_or(rest.len());
            words.push((line, at, &code[at..end]));
            at = end;
        } else {
            line += usize::from(c == '\n');
            at += c.len_utf8();
        }
    }
    words
}

/// The paths in the code with their lines: each path of a `use` tree, and `a::b` elsewhere.
pub(crate) fn paths_in(code: &str) -> Vec<(usize, Vec<String>)> {
    let mut paths = Vec::new();
    let mut skip_to = 0;
    for (line, at, word) in words(code) {
        if at < skip_to {
            continue;
        }
        if word == "use" && !code[..at].trim_end().ends_with([':', '<', '+']) {
            let end = at + code[at..].find(';').unwrap_or(code.len() - at);
            flatten_use(code, at + word.len(), end, &mut paths);
            skip_to = end;
            continue;
        }
        // Skip the later segments of a path, because the whole path was recorded at its first segment.
        if code[..at].trim_end().ends_with("::") {
            continue;
        }
        let mut segments = vec![word.to_owned()];
        let mut rest = code[at + word.len()..].trim_start();
        while let Some(tail) = rest.strip_prefix("::") {
            let tail = tail.trim_start();
            let end = tail.find(|c: char| !is_word(c)).unwrap_or(tail.len());
            if end == 0 {
                break;
            }
            segments.push(tail[..end].to_owned());
            rest = tail[end..].trim_start();
        }
        if segments.len() > 1 {
            paths.push((line, segments));
        }
    }
    paths
}

/// Flattens `a::{b, c::{d, self}}` into `a::b`, `a::c::d`, `a::c::self`.
fn flatten_use(code: &str, start: usize, end: usize, paths: &mut Vec<(usize, Vec<String>)>) {
    let mut prefix: Vec<String> = Vec::new();
    let mut groups: Vec<usize> = Vec::new();
    let mut line = line_of(code, start);
    let mut leaf: Option<usize> = None;
    let mut finish = |prefix: &mut Vec<String>, leaf: &mut Option<usize>, keep: usize| {
        if let Some(line) = leaf.take() {
            paths.push((line, prefix.clone()));
        }
        prefix.truncate(keep);
    };
    let mut at = start;
    while at < end {
        let c = code[at..].chars().next().expect("`at` is a character boundary");
        if is_word(c) {
            let rest = &code[at..end];
            let length = rest.find(|c: char| !is_word(c)).unwrap_or(rest.len());
            prefix.push(rest[..length].to_owned());
            leaf = Some(line);
            at += length;
            continue;
        }
        match c {
            '\n' => line += 1,
            '*' => leaf = Some(line),
            '{' => {
                groups.push(prefix.len());
                leaf = None;
            }
            ',' => finish(&mut prefix, &mut leaf, groups.last().copied().unwrap_or(0)),
            '}' => {
                let keep = groups.pop().unwrap_or(0);
                finish(&mut prefix, &mut leaf, keep);
            }
            _ => {}
        }
        at += c.len_utf8();
    }
    finish(&mut prefix, &mut leaf, 0);
}

/// A function with a body.
pub(crate) struct Function {
    pub(crate) line: usize,
    pub(crate) name: String,
    pub(crate) lines: usize,
}

pub(crate) fn functions(code: &str) -> Vec<Function> {
    let words = words(code);
    let mut functions = Vec::new();
    for pair in words.windows(2) {
        let [(line, at, "fn"), (_, name_at, name)] = pair else { continue };
        // `fn(u8)` is a type.
        if !code[at + 2..*name_at].trim().is_empty() {
            continue;
        }
        let Some(body) = body_start(code, *name_at) else { continue };
        let lines = line_of(code, item_end(code, body) - 1) - line + 1;
        functions.push(Function { line: *line, name: (*name).to_owned(), lines });
    }
    functions
}

/// Finds where the body of a function begins, given the offset `from` of its name. Returns `None` for a declaration
/// without a body.
fn body_start(code: &str, from: usize) -> Option<usize> {
    let mut depth = 0i32;
    for (at, c) in code[from..].char_indices() {
        match c {
            '(' | '[' => depth += 1,
            ')' | ']' => depth -= 1,
            ';' if depth == 0 => return None,
            '{' if depth == 0 => return Some(from + at),
            _ => {}
        }
    }
    None
}

#[test]
fn literals_and_comments_are_blanked_line_by_line() {
    let source =
        "a(r#\"x\" {\"#, b\"\\\"{\", '\\u{7b}', '{', 'é') /* { /* } */ */ // {\nb<'a> \"{\n\"";
    let code = blank_comments_and_literals(source);
    assert_eq!(code.len(), source.len());
    assert_eq!(code.lines().count(), source.lines().count());
    assert!(!code.contains(['{', '}', '"', 'é']), "{code}");
    assert!(code.contains("b<'a>"), "{code}");
}
