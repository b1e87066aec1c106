//! The keys and values of one file, each with its line.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;

use crate::import::shapes::Shapes;
use crate::keys::path::directory_prefix;
use crate::terminal::paint::readable;

/// The maximum number of bytes by which the keys and values may exceed the size of their file. They can be larger than
/// the file, because YAML aliases repeat values, and each nested key repeats the names of its parents. A file that
/// exceeds the limit is refused.
const GROWTH_BYTES_MAX: usize = 256 << 20;

/// An error, a doubt or a warning about a line.
#[derive(Debug)]
pub(crate) struct Problem {
    line: usize,
    reason: String,
    /// Whether the text does not fit the format at all, and so may have another.
    is_syntax: bool,
}

impl Problem {
    pub(super) fn new(line: usize, reason: impl Into<String>) -> Self {
        Self { line, reason: reason.into(), is_syntax: false }
    }

    pub(super) fn syntax(line: usize, reason: impl Into<String>) -> Self {
        Self { line, reason: reason.into(), is_syntax: true }
    }

    /// Appends `hint` if another format may help.
    pub(super) fn with_format_hint(self, hint: &str) -> Self {
        if self.is_syntax { Self::new(self.line, format!("{}; {hint}", self.reason)) } else { self }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "line {}: {}", self.line, self.reason)
    }
}

/// The value of a key.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) value: Bytes,
    /// The number of the line that defines the key, counted from 1.
    pub(crate) line: usize,
}

/// What a file contains.
#[derive(Debug)]
pub(crate) struct Entries {
    /// The keys, including the prefix.
    pub(crate) keys: BTreeMap<Bytes, Entry>,
    /// What the file says about keys that it lacks.
    pub(crate) shapes: Shapes,
    /// The keys whose value is null.
    pub(super) nulls: Vec<Bytes>,
    /// Warnings about content that has one meaning, but may be a mistake.
    warnings: Vec<Problem>,
    /// For each kind of doubt, the first one and the number of the others.
    doubts: BTreeMap<&'static str, (Problem, usize)>,
    prefix: Vec<u8>,
    bytes_left: usize,
}

impl Entries {
    pub(super) fn new(prefix: &[u8], file_bytes: usize) -> Self {
        Self {
            keys: BTreeMap::new(),
            shapes: Shapes::default(),
            nulls: Vec::new(),
            warnings: Vec::new(),
            doubts: BTreeMap::new(),
            prefix: directory_prefix(prefix),
            bytes_left: file_bytes + GROWTH_BYTES_MAX,
        }
    }

    /// Empty entries for the next document of the same file, which shares its limit.
    pub(super) fn sequel(&self) -> Self {
        Self { bytes_left: self.bytes_left, ..Self::new(&self.prefix, 0) }
    }

    pub(super) fn has_prefix(&self) -> bool {
        !self.prefix.is_empty()
    }

    /// All warnings, each with its line.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = String> {
        self.warnings.iter().map(Problem::to_string)
    }

    /// Why the keys may differ from what the author meant, each with its line.
    pub(crate) fn doubts(&self) -> impl Iterator<Item = String> {
        self.doubts.values().map(|(first, others)| match others {
            0 => first.to_string(),
            _ => format!("{first} (and {others} more like it)"),
        })
    }

    fn key(&self, name: &str) -> Bytes {
        let name =
            if self.prefix.ends_with(b"/") { name.strip_prefix('/').unwrap_or(name) } else { name };
        Bytes::from([&self.prefix, name.as_bytes()].concat())
    }

    /// Adds the key `name` below the prefix.
    pub(super) fn add(&mut self, line: usize, name: &str, value: Bytes) -> Result<(), Problem> {
        let key = self.key(name);
        self.charge(line, key.len() + value.len())?;
        match self.keys.insert(key.clone(), Entry { value, line }) {
            Some(first) => Err(duplicate(&key, line, first.line)),
            None => Ok(()),
        }
    }

    /// Notes a list whose items are named `stem` and a number.
    pub(super) fn add_list(&mut self, line: usize, stem: &str) -> Result<(), Problem> {
        let key = self.charged_key(line, stem)?;
        self.shapes.lists.insert(key);
        Ok(())
    }

    /// Notes that the file has all keys at and below `name`.
    pub(super) fn add_complete(&mut self, line: usize, name: &str) -> Result<(), Problem> {
        let key = self.charged_key(line, name)?;
        self.shapes.complete.insert(key);
        Ok(())
    }

    /// Notes that `name` is a mapping, and so no list.
    pub(super) fn add_mapping(&mut self, line: usize, name: &str) -> Result<(), Problem> {
        let key = self.charged_key(line, name)?;
        self.shapes.mappings.insert(key);
        Ok(())
    }

    /// Notes that `name` is a mapping with a number among its names.
    pub(super) fn add_numbered(&mut self, line: usize, name: &str) -> Result<(), Problem> {
        let key = self.charged_key(line, name)?;
        self.shapes.numbered.insert(key);
        Ok(())
    }

    fn charged_key(&mut self, line: usize, name: &str) -> Result<Bytes, Problem> {
        let key = self.key(name);
        self.charge(line, size_of::<Bytes>() + key.len())?;
        Ok(key)
    }

    /// Like [`Self::add`], but overrides an earlier definition, with a warning.
    pub(super) fn replace(&mut self, line: usize, name: &str, value: Bytes) -> Result<(), Problem> {
        let key = self.key(name);
        if let Some(earlier) = self.keys.remove(&key) {
            let reason = format!("{} overrides its value on line {}", readable(&key), earlier.line);
            self.warnings.push(Problem::new(line, reason));
        }
        self.add(line, name, value)
    }

    /// Notes that the value of `name` is null.
    pub(super) fn add_null(&mut self, line: usize, name: &str) -> Result<(), Problem> {
        self.nulls.push(self.key(name));
        self.add_complete(line, name)
    }

    /// Adds a doubt, or only counts it if there is one of this `kind`.
    pub(super) fn doubt(
        &mut self,
        line: usize,
        kind: &'static str,
        reason: impl FnOnce() -> String,
    ) {
        let entry = self.doubts.entry(kind).and_modify(|(_, others)| *others += 1);
        entry.or_insert_with(|| (Problem::new(line, reason()), 0));
    }

    /// The part of one of these keys after the prefix.
    pub(super) fn name_of<'k>(&self, key: &'k [u8]) -> &'k str {
        str::from_utf8(&key[self.prefix.len()..]).expect("names are text")
    }

    /// Counts `bytes` towards [`GROWTH_BYTES_MAX`].
    pub(super) fn charge(&mut self, line: usize, bytes: usize) -> Result<(), Problem> {
        self.bytes_left = self.bytes_left.checked_sub(bytes).ok_or_else(|| {
            let limit = GROWTH_BYTES_MAX >> 20;
            Problem::new(line, format!("aliases and nesting add more than {limit} MiB to the file"))
        })?;
        Ok(())
    }
}

/// The error for a key that is defined twice.
pub(super) fn duplicate(key: &[u8], line: usize, first_line: usize) -> Problem {
    let key = readable(key);
    Problem::new(line, format!("duplicate key {key}, first defined on line {first_line}"))
}
