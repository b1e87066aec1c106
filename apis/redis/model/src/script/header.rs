//! The header of a script: a first line such as `#!lua flags=no-writes`.

/// What a script with a header declares.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Flags {
    /// `no-writes`: commands that write are refused.
    pub(super) only_reads: bool,
    /// `allow-oom`: the script is executed even if memory is full.
    pub(super) allows_oom: bool,
}

const FLAGS: [&str; 5] =
    ["no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"];

/// Splits a script into its flags and its program. The flags are `None` if there is no header. In the program, an empty
/// line replaces the header.
pub(super) fn split(source: &[u8]) -> mlua::Result<(Option<Flags>, &[u8])> {
    if !source.starts_with(b"#!") {
        return Ok((None, source));
    }
    let end = source.iter().position(|byte| *byte == b'\n');
    let head = end.and_then(|end| std::str::from_utf8(&source[..end]).ok());
    let head = head.ok_or_else(|| mlua::Error::runtime("Invalid script shebang"))?;
    let refusal = |text: &str, word: &str| mlua::Error::runtime(format!("{text}: {word}"));
    let mut words = head.split_ascii_whitespace();
    let engine = words.next().unwrap_or_default();
    if engine != "#!lua" {
        return Err(refusal("Unexpected engine in script shebang", engine));
    }
    let mut flags = Vec::new();
    for word in words {
        let names = word.strip_prefix("flags=");
        let names = names.ok_or_else(|| refusal("Unknown lua shebang option", word))?;
        flags.extend(names.split(',').filter(|_| !names.is_empty()));
    }
    if let Some(unknown) = flags.iter().find(|flag| !FLAGS.contains(flag)) {
        return Err(refusal("Unexpected flag in script shebang", unknown));
    }
    let [only_reads, allows_oom] = ["no-writes", "allow-oom"].map(|flag| flags.contains(&flag));
    Ok((Some(Flags { only_reads, allows_oom }), &source[head.len()..]))
}
