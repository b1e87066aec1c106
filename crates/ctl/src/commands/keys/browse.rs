//! `ls` and `tree`: show keys like files in directories.
//!
//! etcd has no directories. A directory is a common prefix of keys that ends with `/`.

use std::ffi::OsString;
use std::io::{IsTerminal, Write};
use std::os::unix::ffi::{OsStrExt, OsStringExt};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use quorate_proto::etcdserverpb::RangeRequest;
use quorate_proto::mvccpb::KeyValue;
use serde_json::{Value, json};

use crate::client::pages::{Pages, read_keys};
use crate::client::range::{key_range, prefix_end, range};
use crate::client::{Client, client_and_format};
use crate::error::Error;
use crate::flags::{GlobalFlags, parse_uint};
use crate::go;
use crate::print::aligned;
use crate::terminal::paint::{self, Paint, readable};

/// Maximum depth of a tree; deeper paths are printed on one line.
const LEVELS_MAX: usize = 100;

/// Flags and arguments of `ls`.
#[derive(Args, Clone, Debug)]
pub(crate) struct LsArgs {
    /// Show number of keys, revision, version and lease
    #[arg(short = 'l', long)]
    long: bool,
    /// Directory to list; all keys by default
    #[arg(value_name = "PATH")]
    path: Option<OsString>,
}

/// Flags and arguments of `tree`.
#[derive(Args, Clone, Debug)]
pub(crate) struct TreeArgs {
    /// Maximum depth; 0 is unlimited
    #[arg(long, default_value = "0", value_parser = parse_uint)]
    depth: u64,
    /// Directory to start from; all keys by default
    #[arg(value_name = "PATH")]
    path: Option<OsString>,
}

/// An entry of a directory.
enum Entry {
    /// A directory with its path and the number of keys in it.
    Directory(Vec<u8>, i64),
    /// A key, without its value.
    Key(KeyValue),
}

impl Entry {
    fn path(&self) -> &[u8] {
        match self {
            Self::Directory(path, _) => path,
            Self::Key(kv) => &kv.key,
        }
    }
}

/// Runs `ls`.
pub(crate) async fn ls(
    args: &LsArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let (client, format) = client_and_format(flags)?;
    let is_json = format.is_json()?;
    let (directory, mut entries) = directory(&client, args.path.as_ref()).await?;
    if args.long || is_json {
        complete_entries(&client, &mut entries).await?;
    }
    let name = |entry: &Entry| match &entry.path()[directory.len()..] {
        // A key that equals the directory's own path is listed as `.`.
        b"" => ".".to_owned(),
        name => readable(name),
    };
    if is_json {
        let entries: Vec<Value> =
            entries.iter().map(|entry| described(name(entry), entry)).collect();
        writeln!(out, "{}", json!({ "path": readable(&directory), "entries": entries }))?;
        return Ok(());
    }
    let is_painted = paint::is_wanted();
    if args.long {
        return long(&entries, &name, std::io::stdout().is_terminal(), out);
    }
    for entry in &entries {
        let name = name(entry);
        let name = match entry {
            Entry::Directory(..) => Paint::Directory.on(&name, is_painted),
            Entry::Key(_) => name,
        };
        writeln!(out, "{name}")?;
    }
    Ok(())
}

/// Fills in the key count of each directory, and the value and lease of each key.
async fn complete_entries(client: &Client, entries: &mut [Entry]) -> Result<(), Error> {
    let mut keys = Vec::new();
    for entry in entries.iter_mut() {
        match entry {
            Entry::Directory(path, count) => *count = count_keys(client, path).await?,
            Entry::Key(kv) => keys.push(kv.key.clone()),
        }
    }
    let mut found = read_keys(client, &keys).await?.into_iter();
    for entry in entries {
        // Keys that were deleted meanwhile are listed without value and lease.
        if let Entry::Key(kv) = entry
            && let Some(whole) = found.next().flatten()
        {
            *kv = whole;
        }
    }
    Ok(())
}

/// Prints a table on a terminal, and tab-separated values otherwise.
fn long(
    entries: &[Entry],
    name: &dyn Fn(&Entry) -> String,
    is_table: bool,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let rows = entries.iter().map(|entry| match entry {
        Entry::Directory(_, keys) => {
            let mut row = vec![String::new(); 6];
            row[0] = keys.to_string();
            row[5] = name(entry);
            row
        }
        Entry::Key(kv) => {
            let lease = if kv.lease == 0 { String::new() } else { format!("{:x}", kv.lease) };
            let revision = kv.mod_revision.to_string();
            let version = kv.version.to_string();
            let size = go::format_bytes(kv.value.len() as u64);
            vec!["1".to_owned(), revision, version, lease, size, name(entry)]
        }
    });
    if is_table {
        let columns = ["KEYS", "REVISION", "VERSION", "LEASE", "SIZE", "NAME"];
        for line in aligned(&columns, &rows.collect::<Vec<_>>(), &[5]) {
            writeln!(out, "{line}")?;
        }
    } else {
        for mut row in rows {
            // Drop the size column: scripts rely on the positions of the others.
            row.remove(4);
            writeln!(out, "{}", row.join("\t"))?;
        }
    }
    Ok(())
}

fn described(name: String, entry: &Entry) -> Value {
    match entry {
        Entry::Directory(_, keys) => json!({ "name": name, "keys": keys }),
        Entry::Key(kv) => json!({
            "name": name,
            "key": STANDARD.encode(&kv.key),
            "create_revision": kv.create_revision,
            "mod_revision": kv.mod_revision,
            "version": kv.version,
            "lease": kv.lease,
            "value_bytes": kv.value.len(),
        }),
    }
}

async fn count_keys(client: &Client, directory: &[u8]) -> Result<i64, Error> {
    let (key, range_end) = key_range(&OsString::from_vec(directory.to_vec()), None, true, false);
    let request = RangeRequest { key, range_end, count_only: true, ..RangeRequest::default() };
    Ok(range(client, &request, false).await?.count)
}

/// Finds the directory at `path` and its entries. If no key lies below `path` but `path` is itself a key, returns its
/// parent directory with that key as the only entry.
async fn directory(
    client: &Client,
    path: Option<&OsString>,
) -> Result<(Vec<u8>, Vec<Entry>), Error> {
    let path = path.map(|path| path.as_bytes()).unwrap_or_default();
    let mut directory = path.to_vec();
    if !path.is_empty() && !path.ends_with(b"/") {
        directory.push(b'/');
    }
    let entries = entries(client, &directory, usize::MAX).await?;
    if !entries.is_empty() || path.is_empty() {
        return Ok((directory, entries));
    }
    let (key, _) = key_range(&OsString::from_vec(path.to_vec()), None, false, false);
    let request = RangeRequest { key, keys_only: true, ..RangeRequest::default() };
    let Some(kv) = range(client, &request, false).await?.kvs.pop() else {
        let text = format!("there is no key at {}, and none below it", readable(path));
        return Err(Error::General(text));
    };
    let parent = path.iter().rposition(|byte| *byte == b'/').map_or(0, |slash| slash + 1);
    Ok((path[..parent].to_vec(), vec![Entry::Key(kv)]))
}

/// At most `count` completions of `word`: the keys that begin with it, each cut after the next `/`.
pub(crate) async fn complete(
    client: &Client,
    word: &str,
    count: usize,
) -> Result<Vec<String>, Error> {
    let mut entries = entries(client, word.as_bytes(), count).await?;
    entries.truncate(count);
    let names = entries.iter().map(|entry| str::from_utf8(entry.path()).map(str::to_owned));
    Ok(names.filter_map(Result::ok).collect())
}

/// Lists the entries of `directory`, such as `/app/`. If `directory` ends with a partial name, as `/app/co` does, lists
/// only the entries that begin with that name. Reads pages until there are `count` entries. If a page ends within a
/// subdirectory, the rest of that subdirectory is skipped.
async fn entries(client: &Client, directory: &[u8], count: usize) -> Result<Vec<Entry>, Error> {
    let mut entries: Vec<Entry> = Vec::new();
    let mut pages = Pages::of_prefix(client, &OsString::from_vec(directory.to_vec()), 0);
    while entries.len() < count
        && let Some(kvs) = pages.next().await?
    {
        for kv in kvs {
            let slash = kv.key[directory.len()..].iter().position(|byte| *byte == b'/');
            let Some(slash) = slash else {
                entries.push(Entry::Key(kv));
                continue;
            };
            let inner = &kv.key[..=directory.len() + slash];
            if entries.last().is_none_or(|last| last.path() != inner) {
                entries.push(Entry::Directory(inner.to_vec(), 0));
            }
        }
        if let Some(Entry::Directory(path, _)) = entries.last() {
            pages.skip_to(prefix_end(path));
        }
    }
    Ok(entries)
}

/// A node of the tree: a directory, a key, or both.
#[derive(Default)]
struct Node {
    name: Vec<u8>,
    /// Number of keys at this node and below.
    keys: u64,
    children: Vec<Node>,
}

impl Node {
    /// Adds a key, given as its `path` relative to this node. Keys arrive sorted, so only the last child can match.
    fn add(&mut self, path: &[u8], level: usize) {
        self.keys += 1;
        if path.is_empty() {
            return;
        }
        let slash = path.iter().position(|byte| *byte == b'/').filter(|_| level < LEVELS_MAX);
        let end = slash.map_or(path.len(), |slash| slash + 1);
        let (name, rest) = path.split_at(end);
        if self.children.last().is_none_or(|last| last.name != name) {
            self.children.push(Node { name: name.to_vec(), ..Node::default() });
        }
        let last = self.children.last_mut().expect("one was added if there was none");
        last.add(rest, level + 1);
    }

    /// Writes the lines of all children, down to `depth` levels. For a directory at the last level, only the number of
    /// its keys is printed.
    fn write(
        &self,
        indent: &str,
        depth: u64,
        is_painted: bool,
        out: &mut dyn Write,
    ) -> Result<(), Error> {
        for (number, child) in self.children.iter().enumerate() {
            let is_last = number + 1 == self.children.len();
            let (branch, below) =
                if is_last { ("└── ", "    ") } else { ("├── ", "│   ") };
            let mut name = readable(&child.name);
            if child.name.ends_with(b"/") {
                name = Paint::Directory.on(&name, is_painted);
            }
            if depth == 1 && child.name.ends_with(b"/") {
                let keys = if child.keys == 1 { "key" } else { "keys" };
                name += &format!(" ({} {keys})", child.keys);
            }
            writeln!(out, "{indent}{branch}{name}")?;
            if depth != 1 {
                let indent = format!("{indent}{below}");
                child.write(&indent, depth.saturating_sub(1), is_painted, out)?;
            }
        }
        Ok(())
    }

    fn to_json(&self, depth: u64) -> Value {
        let mut value = json!({ "name": readable(&self.name), "keys": self.keys });
        if depth != 1 && !self.children.is_empty() {
            let depth = depth.saturating_sub(1);
            value["children"] = self.children.iter().map(|child| child.to_json(depth)).collect();
        }
        value
    }
}

/// Runs `tree`.
pub(crate) async fn tree(
    args: &TreeArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let (client, format) = client_and_format(flags)?;
    let is_json = format.is_json()?;
    let mut directory = args.path.clone().unwrap_or_default().into_vec();
    if !directory.is_empty() && !directory.ends_with(b"/") {
        directory.push(b'/');
    }
    let mut root = Node { name: directory.clone(), ..Node::default() };
    let mut pages = Pages::of_prefix(&client, &OsString::from_vec(directory.clone()), 0);
    while let Some(kvs) = pages.next().await? {
        kvs.iter().for_each(|kv| root.add(&kv.key[directory.len()..], 1));
    }
    if root.keys == 0 && !directory.is_empty() {
        return Err(Error::General(format!("there is no key below {}", readable(&directory))));
    }
    // In JSON, the root counts as a level, so the depth is one higher.
    let depth = args.depth;
    if is_json {
        let depth = if depth == 0 { 0 } else { depth + 1 };
        writeln!(out, "{}", root.to_json(depth))?;
        return Ok(());
    }
    let is_painted = paint::is_wanted();
    if !directory.is_empty() {
        writeln!(out, "{}", Paint::Directory.on(&readable(&directory), is_painted))?;
    }
    root.write("", depth, is_painted, out)
}
