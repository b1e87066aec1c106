//! The rows of the command table. A row describes one command: its name, arguments and properties.
//!
//! A read-only command is implemented as a function that takes a [`View`], and a writing command as a function that
//! takes a [`Work`]. Commands that concern the connection are executed by the connection, which uses the same table.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

use bytes::Bytes;

use crate::keyspace::{View, Work};
use crate::reply::Answer;
use crate::rules::Rules;

/// A command with its arguments. The first element is the command's name.
pub type Args<'a> = &'a [Bytes];

/// How a command is executed.
#[derive(Debug, Clone, Copy)]
pub enum Run {
    /// Read-only.
    Read(fn(&View<'_>, Args<'_>) -> Answer),
    /// May change keys.
    Write(fn(&mut Work<'_>, Args<'_>) -> Answer),
    /// Executed by the connection.
    Session,
}

/// The flags of a command, as COMMAND returns them.
pub mod flag {
    /// May change keys.
    pub const WRITE: u32 = 1;
    /// Only reads keys.
    pub const READONLY: u32 = 1 << 1;
    /// Needs memory, and is refused if the keys exceed the memory limit.
    pub const DENYOOM: u32 = 1 << 2;
    /// Administrative.
    pub const ADMIN: u32 = 1 << 3;
    /// Concerns pub/sub.
    pub const PUBSUB: u32 = 1 << 4;
    /// Not available in scripts.
    pub const NOSCRIPT: u32 = 1 << 5;
    /// May block.
    pub const BLOCKING: u32 = 1 << 6;
    /// Available while data is loaded from the disk.
    pub const LOADING: u32 = 1 << 7;
    /// Available without a leader.
    pub const STALE: u32 = 1 << 8;
    /// Runs in constant or logarithmic time.
    pub const FAST: u32 = 1 << 9;
    /// Available to unauthenticated clients.
    pub const NO_AUTH: u32 = 1 << 10;
    /// The positions of its keys depend on its arguments.
    pub const MOVABLEKEYS: u32 = 1 << 11;
    /// Not available in transactions.
    pub const NO_MULTI: u32 = 1 << 12;

    /// The names of the flags, in the order of their bits.
    pub const NAMES: [&str; 13] = [
        "write",
        "readonly",
        "denyoom",
        "admin",
        "pubsub",
        "noscript",
        "blocking",
        "loading",
        "stale",
        "fast",
        "no_auth",
        "movablekeys",
        "no_multi",
    ];
}

/// The positions of a command's keys: the first, the last (from the end if negative), and the step between two keys.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Keys {
    /// The first key; 0 if the command has none.
    pub first: i32,
    /// The last key.
    pub last: i32,
    /// The step between two keys.
    pub step: i32,
}

/// The group of a command, as in COMMAND DOCS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Group {
    /// Bits of strings.
    Bitmap,
    /// The connection.
    Connection,
    /// Keys of any type.
    Generic,
    /// Positions on earth.
    Geo,
    /// Hashes.
    Hash,
    /// Approximate numbers of distinct elements.
    Hyperloglog,
    /// Lists.
    List,
    /// Pub/sub.
    Pubsub,
    /// Scripts.
    Scripting,
    /// The server.
    Server,
    /// Sets.
    Set,
    /// Sorted sets.
    SortedSet,
    /// Streams.
    Stream,
    /// Strings.
    String,
    /// Transactions.
    Transactions,
}

impl Group {
    /// The group's name.
    pub fn name(self) -> &'static str {
        match self {
            Group::Bitmap => "bitmap",
            Group::Connection => "connection",
            Group::Generic => "generic",
            Group::Geo => "geo",
            Group::Hash => "hash",
            Group::Hyperloglog => "hyperloglog",
            Group::List => "list",
            Group::Pubsub => "pubsub",
            Group::Scripting => "scripting",
            Group::Server => "server",
            Group::Set => "set",
            Group::SortedSet => "sorted-set",
            Group::Stream => "stream",
            Group::String => "string",
            Group::Transactions => "transactions",
        }
    }
}

/// A command.
#[derive(Debug, Clone, Copy)]
pub struct Spec {
    /// The name, in lower case.
    pub name: &'static str,
    /// The number of arguments, including the name; if negative, the minimum.
    pub arity: i32,
    /// The flags; see [`flag`].
    pub flags: u32,
    /// The positions of the keys.
    pub keys: Keys,
    /// A description for users.
    pub about: &'static str,
    /// How it is executed.
    pub run: Run,
}

impl Spec {
    /// Whether the command has this flag.
    pub fn is(&self, flag: u32) -> bool {
        self.flags & flag != 0
    }

    /// Whether the command accepts this number of arguments, including its name.
    pub fn takes(&self, arguments: usize) -> bool {
        let arguments = i32::try_from(arguments).unwrap_or(i32::MAX);
        if self.arity < 0 { arguments >= -self.arity } else { arguments == self.arity }
    }
}

/// The flags that follow from how a command is executed.
pub(crate) const fn own_flags(run: &Run) -> u32 {
    match run {
        Run::Read(_) => flag::READONLY,
        Run::Write(_) => flag::WRITE,
        Run::Session => 0,
    }
}

/// Defines a table of commands. A row contains the name, the arity, the function, the flags, the positions of the keys,
/// and a description. The arity is the number of arguments including the name. A negative arity specifies a minimum.
macro_rules! table {
    ($($name:literal, $arity:literal, $run:expr, [$($flag:ident)*], ($first:literal $last:literal $step:literal), $about:literal;)*) => {
        &[$(crate::spec::Spec {
            name: $name,
            arity: $arity,
            run: $run,
            flags: crate::spec::own_flags(&$run) $(| crate::spec::flag::$flag)*,
            keys: crate::spec::Keys { first: $first, last: $last, step: $step },
            about: $about,
        }),*]
    };
}

pub(crate) use table;

/// A hash map by command name. Clients cannot add names, so it needs no protection against hash flooding.
pub(crate) type ByName<T> = HashMap<&'static [u8], T, BuildHasherDefault<NameHasher>>;

/// FNV-1a, which hashes a short name several times as fast as the default hasher does.
#[derive(Default)]
pub(crate) struct NameHasher(u64);

impl Hasher for NameHasher {
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
    }

    fn write_usize(&mut self, len: usize) {
        self.0 = len as u64;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

/// For a command that stores a result, splits `keys` into the sources, which it only reads, and the targets, which it
/// writes. Returns `None` for other commands.
pub fn sources_and_targets<'k, K>(command: &str, keys: &'k [K]) -> Option<[&'k [K]; 2]> {
    let (first, others) = keys.split_at(keys.len().min(1));
    match command {
        "copy" | "sort" | "georadius" | "georadiusbymember" => Some([first, others]),
        "bitop" | "pfmerge" | "sinterstore" | "sunionstore" | "sdiffstore" | "zunionstore"
        | "zinterstore" | "zdiffstore" | "zrangestore" | "geosearchstore" => Some([others, first]),
        _ => None,
    }
}

/// Commands that releases before 0.3.0 refuse as unknown.
const SINCE_LEVEL_2: [&str; 4] = ["dump", "replicaof", "restore", "slaveof"];

/// Commands that releases before 0.4.0 refuse as unknown.
pub(crate) const SINCE_LEVEL_3: [&str; 12] = [
    "hexpire",
    "hexpireat",
    "hexpiretime",
    "hgetdel",
    "hgetex",
    "hpersist",
    "hpexpire",
    "hpexpireat",
    "hpexpiretime",
    "hpttl",
    "hsetex",
    "httl",
];

/// Whether log entries may contain the command `name` at the feature level of `rules`.
pub(crate) fn is_known_at(rules: Rules, name: &[u8]) -> bool {
    let is_in = |names: &[&str]| names.iter().any(|new| name.eq_ignore_ascii_case(new.as_bytes()));
    (rules >= Rules::Level2 || !is_in(&SINCE_LEVEL_2))
        && (rules >= Rules::Level3 || !is_in(&SINCE_LEVEL_3))
}

/// Finds a command by its name; see [`crate::command::find`].
pub(crate) type Find = fn(&[u8]) -> Option<(&'static Spec, Group)>;
