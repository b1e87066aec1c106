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

/// How to find keys whose positions depend on the arguments (`movablekeys` in Redis).
#[derive(Debug, Clone, Copy)]
pub(crate) enum Movable {
    /// The argument at this position is the number of keys that follow it. They come after the fixed keys.
    Counted(usize),
    /// This function parses the options, and returns all keys.
    Parsed(for<'a> fn(Rules, Args<'a>) -> Vec<&'a Bytes>),
}

/// What a command does with its keys, if it has any. The required permissions follow from it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyUse {
    /// Only reads them.
    Reads,
    /// Writes them without revealing their values.
    Writes,
    /// Reads and writes them.
    Updates,
    /// Writes the first key, and reads the others.
    StoresInFirst,
    /// Like `StoresInFirst`, but the result includes the previous value of the first key.
    MergesIntoFirst,
    /// Reads the first key, and writes the second if there is one.
    StoresInLast,
}

/// What a command waits for if it finds no data.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Wait {
    Never,
    /// Any of its keys. The timeout is the last argument.
    ForAny,
    /// Any of its keys, which follow the timeout and their number.
    ForCounted,
    /// Its first key. The timeout is the last argument.
    ForSource,
    /// New entries in any of its streams, if it has the option BLOCK.
    ForEntries,
}

/// The quantity that a command's execution time depends on. Each variant holds the nanoseconds per unit.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Unit {
    /// Nothing but the size of the command's arguments and reply.
    Arguments,
    /// Like `Arguments`, and so is its memory, whatever its keys contain. A short call needs no meter and no savepoint.
    Plain,
    /// The elements of its keys.
    Element(u64),
    /// The elements of its keys, although the command usually visits only a few of them.
    SomeElements(u64),
    /// The elements that the command returns. A script is not charged for them in advance, but when it receives the
    /// reply.
    Returned(u64),
    /// The elements that it stores.
    Stored(u64),
    /// The elements that it removes.
    Removed(u64),
    /// The elements or keys that it examines, according to COUNT.
    Page(u64),
    /// The elements that it removes and returns, according to COUNT.
    Popped(u64),
    /// All elements of the key, if the command returns many distinct random elements. If the command allows repeats,
    /// only the returned elements count.
    Chosen(u64),
    /// The entries that it reads from streams.
    Read(u64),
    /// The elements of the key that SORT sorts, counted once for each BY or GET pattern.
    Sorted(u64),
    /// The pending entries of its streams.
    Pending(u64),
    /// The pending entries of its stream, if it deletes a consumer or a group.
    Dismissed(u64),
    /// The bytes of the strings at its keys, which are copied.
    KibiByte(u64),
    /// The bytes of a string that is copied in order to change it. A chunked string is changed in place, and does not
    /// count.
    CopiedKibiByte(u64),
    /// The bytes of the strings at its keys, and of the string that it stores.
    StoredKibiByte { read: u64, stored: u64 },
    /// The bytes of a string that it returns.
    ReturnedKibiByte(u64),
    /// The 64-bit words that LCS computes for two strings.
    Comparison(u64),
    /// The HyperLogLogs that the command reads or writes. Each is charged for all of its registers.
    Sketch(u64),
    /// The arguments of a command that changes the deadlines of fields, if there are many.
    Field(u64),
    /// The keys of the database.
    Key(u64),
    /// The serialized value in the arguments of RESTORE.
    Payload,
    /// Scripts cannot be estimated. They have a limit of their own instead.
    Script,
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
    /// What it does with its keys.
    pub key_use: KeyUse,
    /// The first feature level at which log entries may contain it.
    pub(crate) since: Rules,
    pub(crate) movable: Option<Movable>,
    /// What its time grows with. This also determines whether a long call is split.
    pub(crate) unit: Unit,
    pub(crate) wait: Wait,
}

impl Spec {
    /// A command without keys that the connection executes, and that is not in the table.
    pub const fn of_session(
        name: &'static str,
        arity: i32,
        flags: u32,
        about: &'static str,
    ) -> Spec {
        Spec {
            name,
            arity,
            flags,
            keys: Keys { first: 0, last: 0, step: 0 },
            about,
            run: Run::Session,
            key_use: KeyUse::Reads,
            since: Rules::Level1,
            movable: None,
            unit: Unit::Arguments,
            wait: Wait::Never,
        }
    }

    /// Adds the flags that follow from the other fields.
    pub(crate) const fn with_derived_flags(mut self) -> Spec {
        self.flags |= match self.run {
            Run::Read(_) => flag::READONLY,
            Run::Write(_) => flag::WRITE,
            Run::Session => 0,
        };
        if self.movable.is_some() {
            self.flags |= flag::MOVABLEKEYS;
        }
        if !matches!(self.wait, Wait::Never) {
            self.flags |= flag::BLOCKING;
        }
        self
    }

    /// For a command that stores a result, splits `keys` into its sources and its targets.
    pub fn sources_and_targets<'k, K>(&self, keys: &'k [K]) -> Option<[&'k [K]; 2]> {
        let (first, others) = keys.split_at(keys.len().min(1));
        match self.key_use {
            KeyUse::StoresInLast => Some([first, others]),
            KeyUse::StoresInFirst | KeyUse::MergesIntoFirst => Some([others, first]),
            KeyUse::Reads | KeyUse::Writes | KeyUse::Updates => None,
        }
    }

    /// Whether the command executes a script.
    pub(crate) fn is_script(&self) -> bool {
        matches!(self.unit, Unit::Script)
    }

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

/// Defines a table of commands. A row has these columns, all of which are required:
///
/// 1. the name, the arity, and the function ([`Run`]);
/// 2. the [flags](flag);
/// 3. the [`Keys`], followed by [`Movable`] if the arguments decide which are keys;
/// 4. the [`KeyUse`], the [`Unit`] and the [`Wait`];
/// 5. the feature level that introduces the command, and a description.
macro_rules! table {
    ($($name:literal, $arity:literal, $run:expr, [$($flag:ident)*],
       ($first:literal $last:literal $step:literal $(, $movable:ident($how:expr))?),
       $key_use:ident, $unit:ident $(($nanos:literal))? $({$($fields:tt)*})?, $wait:ident,
       $since:ident, $about:literal;)*) => {
        &[$(crate::spec::Spec {
            name: $name,
            arity: $arity,
            run: $run,
            flags: 0 $(| crate::spec::flag::$flag)*,
            keys: crate::spec::Keys { first: $first, last: $last, step: $step },
            movable: [$(Some(crate::spec::Movable::$movable($how)),)? None][0],
            key_use: crate::spec::KeyUse::$key_use,
            unit: crate::spec::Unit::$unit $(($nanos))? $({$($fields)*})?,
            wait: crate::spec::Wait::$wait,
            since: crate::Rules::$since,
            about: $about,
        }.with_derived_flags()),*]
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

/// Finds a command by its name; see [`crate::command::find`].
pub(crate) type Find = fn(&[u8]) -> Option<(&'static Spec, Group)>;
