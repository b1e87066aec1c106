//! Commands and their encoding in the log.
//!
//! A front end builds commands from requests. In a command, names are already resolved, expressions are parsed into
//! trees, and items are encoded. The encoding is deterministic, and decoding returns `None` for damaged input.

use std::collections::BTreeMap;

use super::definition::{
    Billing, Definition, SecondaryIndex, put_billing, put_tags, read_billing, read_tags,
};
use super::envelope::Envelope;
use super::key::Key;
use super::settings::{Settings, Throughput, put_throughput, read_throughput};
use super::stream::View;
use crate::codec::{Reader, put_bytes, put_list, put_number, put_option, read_option};
use crate::digest::Digest;
use crate::error::Error;
use crate::expression::encoding::{put_condition, put_update, read_condition, read_update};
use crate::expression::tree::{Condition, Update};
use crate::value::check_attributes;

/// Which attributes a write returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Returns {
    Nothing,
    AllOld,
    UpdatedOld,
    AllNew,
    UpdatedNew,
}

impl Returns {
    const ALL: [Returns; 5] = [
        Returns::Nothing,
        Returns::AllOld,
        Returns::UpdatedOld,
        Returns::AllNew,
        Returns::UpdatedNew,
    ];
}

/// What happens to an item.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Action {
    /// The attributes besides the key, as the payload of a map.
    Put(Vec<u8>),
    Update(Update),
    Delete,
    /// Only checks the condition.
    Check,
}

/// A write to one item.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ItemWrite {
    pub(crate) table: u64,
    pub(crate) key: Key,
    pub(crate) action: Action,
    pub(crate) condition: Option<Condition>,
    pub(crate) returns: Returns,
    /// Whether a failed condition returns the item.
    pub(crate) returns_on_failure: bool,
    /// Whether the consumed capacity is returned.
    pub(crate) reports_units: bool,
}

/// Changes of a table, including an index that is added or removed. `None` leaves a property unchanged.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct TableUpdate {
    pub(crate) billing: Option<Billing>,
    pub(crate) is_protected: Option<bool>,
    pub(crate) class: Option<String>,
    pub(crate) added: Option<SecondaryIndex>,
    pub(crate) removed: Option<String>,
    /// The throughput of indexes.
    pub(crate) index_throughputs: Vec<(String, Throughput)>,
    /// `Some(Some(view))` enables a stream with that view, and `Some(None)` disables the stream.
    pub(crate) stream: Option<Option<View>>,
    /// The settings are encoded in the command's `Envelope`, so they are lost if the command has no envelope.
    pub(crate) settings: Settings,
}

/// An access key, with which clients sign requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccessKey {
    /// The user whose permissions the key has.
    pub user: String,
    /// The secret itself, because signatures cannot be verified with a hash of it.
    pub secret: String,
}

/// A command in the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Command {
    pub(crate) body: Body,
    pub(crate) envelope: Option<Envelope>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Body {
    /// A write to one item. The `Attempt` is present if the write must not be executed twice.
    Write(ItemWrite, Option<Attempt>),
    /// Unconditional writes to different items. If one of them is not valid for its table, all are refused. The
    /// `Attempt` is encoded only if the command has an envelope.
    Batch(Vec<ItemWrite>, Option<Attempt>),
    /// A transaction: all writes are executed, or none.
    Transact {
        writes: Vec<ItemWrite>,
        token: Option<Token>,
    },
    CreateTable {
        definition: Definition,
        indexes: Vec<SecondaryIndex>,
        /// The view of the table's stream, if the table is created with a stream.
        stream: Option<View>,
    },
    UpdateTable {
        table: String,
        update: TableUpdate,
    },
    DeleteTable {
        table: String,
    },
    /// Disables and removes all streams of the tables that have or had this name.
    DropStreams {
        table: String,
    },
    /// Adds tags, and removes tags by their keys.
    Tag {
        table: String,
        added: BTreeMap<String, String>,
        removed: Vec<String>,
    },
    /// Enables or disables TTL. `attribute` names the attribute that holds each item's expiry time.
    SetExpiry {
        table: String,
        attribute: String,
        is_enabled: bool,
    },
    /// Removes items that have expired at this Unix time, in seconds.
    Expire {
        unix_seconds: u64,
    },
    /// Does the next step of background work. Such work is split into steps because it is too large for a single log
    /// entry.
    Work,
    SetAccessKey {
        id: String,
        key: AccessKey,
    },
    RemoveAccessKey {
        id: String,
    },
}

/// One attempt by a client to send a write.
///
/// The attempts of a call may arrive in any order. So a write is skipped if any other attempt of the same call has been
/// executed. However, a write with the same attempt number as the executed attempt is treated as a new call, because
/// SDKs never send an attempt twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Attempt {
    pub(crate) call: Digest,
    pub(crate) number: u64,
}

impl Attempt {
    fn put(&self, out: &mut Vec<u8>) {
        out.extend(self.call);
        put_number(out, self.number);
    }

    fn read(reader: &mut Reader<'_>) -> Option<Attempt> {
        Some(Attempt { call: hash(reader)?, number: reader.number()? })
    }
}

/// Identifies a transaction, so that it is recognized when it is sent again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Token {
    pub(crate) id: Digest,
    /// A hash of the content, which must match when the token is reused.
    pub(crate) content: Digest,
}

impl Token {
    fn read(reader: &mut Reader<'_>) -> Option<Token> {
        Some(Token { id: hash(reader)?, content: hash(reader)? })
    }
}

// The first byte of commands and actions. Logs contain these numbers, so they must not change.
const WRITE: u8 = 1;
const TRANSACT: u8 = 2;
const CREATE_TABLE: u8 = 3;
const UPDATE_TABLE: u8 = 4;
const DELETE_TABLE: u8 = 5;
const TAG: u8 = 6;
const SET_EXPIRY: u8 = 7;
const EXPIRE: u8 = 8;
const WORK: u8 = 9;
const SET_ACCESS_KEY: u8 = 10;
const REMOVE_ACCESS_KEY: u8 = 11;
const BATCH: u8 = 12;
// 13 is taken: it is the first byte of an envelope.
const DROP_STREAMS: u8 = 14;
const BATCH_WITH_ATTEMPT: u8 = 15;

const PUT: u8 = 1;
const UPDATE: u8 = 2;
const DELETE: u8 = 3;
const CHECK: u8 = 4;

impl ItemWrite {
    fn put(&self, out: &mut Vec<u8>) {
        put_number(out, self.table);
        put_bytes(out, &self.key.bytes);
        match &self.action {
            Action::Put(attributes) => {
                out.push(PUT);
                put_bytes(out, attributes);
            }
            Action::Update(update) => {
                out.push(UPDATE);
                put_update(out, update);
            }
            Action::Delete => out.push(DELETE),
            Action::Check => out.push(CHECK),
        }
        put_option(out, self.condition.as_ref(), put_condition);
        out.push(self.returns as u8);
        out.extend([u8::from(self.returns_on_failure), u8::from(self.reports_units)]);
    }

    fn read(reader: &mut Reader<'_>) -> Option<ItemWrite> {
        ItemWrite::read_with(reader, |attributes| {
            check_attributes(attributes, 0)?;
            Some(attributes.to_vec())
        })
    }

    /// Decodes a write. `read_put` receives the attributes of a Put, and returns the part of them to keep.
    fn read_with(
        reader: &mut Reader<'_>,
        read_put: impl Fn(&[u8]) -> Option<Vec<u8>>,
    ) -> Option<ItemWrite> {
        Some(ItemWrite {
            table: reader.number()?,
            key: Key::from_bytes(reader.bytes()?)?,
            action: match reader.byte()? {
                PUT => Action::Put(read_put(reader.bytes()?)?),
                UPDATE => Action::Update(read_update(reader)?),
                DELETE => Action::Delete,
                CHECK => Action::Check,
                _ => return None,
            },
            condition: read_option(reader, read_condition)?,
            returns: *Returns::ALL.get(usize::from(reader.byte()?))?,
            returns_on_failure: reader.flag()?,
            reports_units: reader.flag()?,
        })
    }
}

/// The writes of an encoded command, without the attributes of Puts, which may be large; `None` for other commands.
pub(super) fn read_writes(encoded: &[u8]) -> Option<Vec<ItemWrite>> {
    let mut reader = Envelope::skip(encoded)?;
    let read = |reader: &mut Reader<'_>| ItemWrite::read_with(reader, |_| Some(Vec::new()));
    match reader.byte()? {
        WRITE => {
            read_option(&mut reader, Attempt::read)?;
            Some(vec![read(&mut reader)?])
        }
        BATCH => reader.list(read),
        BATCH_WITH_ATTEMPT => Attempt::read(&mut reader).and_then(|_| reader.list(read)),
        TRANSACT => {
            read_option(&mut reader, Token::read)?;
            reader.list(read)
        }
        _ => None,
    }
}

/// Refuses a transaction with several writes to one item.
pub(crate) fn check_distinct(writes: &[ItemWrite]) -> Result<(), Error> {
    let mut items: Vec<_> = writes.iter().map(|write| (write.table, &write.key)).collect();
    items.sort_unstable();
    if items.windows(2).any(|pair| pair[0] == pair[1]) {
        let message = "Transaction request cannot include multiple operations on one item";
        return Err(Error::validation(message));
    }
    Ok(())
}

impl TableUpdate {
    fn put(&self, out: &mut Vec<u8>) {
        let text = |out: &mut Vec<u8>, text: &String| put_bytes(out, text.as_bytes());
        put_billing(out, self.billing);
        put_option(out, self.is_protected.as_ref(), |out, flag| out.push((*flag).into()));
        put_option(out, self.class.as_ref(), text);
        put_option(out, self.added.as_ref(), |out, index| index.put(out));
        put_option(out, self.removed.as_ref(), text);
        put_list(out, &self.index_throughputs, |out, (index, throughput)| {
            text(out, index);
            put_throughput(out, throughput);
        });
        put_rest(out, self.stream.as_ref(), |out, view| {
            put_option(out, view.as_ref(), |out, view| out.push(*view as u8));
        });
    }

    fn read(reader: &mut Reader<'_>) -> Option<TableUpdate> {
        Some(TableUpdate {
            billing: read_billing(reader)?,
            is_protected: read_option(reader, Reader::flag)?,
            class: read_option(reader, owned)?,
            added: read_option(reader, SecondaryIndex::read)?,
            removed: read_option(reader, owned)?,
            index_throughputs: reader
                .list(|reader| Some((owned(reader)?, read_throughput(reader)?)))?,
            stream: read_rest(reader, |reader| read_option(reader, read_view))?,
            settings: Settings::default(),
        })
    }
}

/// Appends an optional field at the end of a command. `None` takes no bytes.
fn put_rest<T>(out: &mut Vec<u8>, value: Option<&T>, put: impl Fn(&mut Vec<u8>, &T)) {
    if let Some(value) = value {
        put(out, value);
    }
}

/// Reads what [`put_rest`] writes.
fn read_rest<'a, T>(
    reader: &mut Reader<'a>,
    read: impl FnOnce(&mut Reader<'a>) -> Option<T>,
) -> Option<Option<T>> {
    if reader.is_empty() { Some(None) } else { read(reader).map(Some) }
}

fn read_view(reader: &mut Reader<'_>) -> Option<View> {
    View::from_code(reader.byte()?)
}

fn owned(reader: &mut Reader<'_>) -> Option<String> {
    reader.text().map(str::to_owned)
}

fn hash(reader: &mut Reader<'_>) -> Option<Digest> {
    reader.take(16)?.first_chunk().copied()
}

impl Command {
    pub(crate) fn new(body: Body) -> Command {
        Command { body, envelope: None }
    }

    /// Attaches `envelope` to the command. Only entries below feature level 3 have none.
    pub fn with_envelope(self, envelope: Option<Envelope>) -> Command {
        Command { envelope, ..self }
    }

    /// Whether the command must not make items larger.
    pub(super) fn is_at_memory_limit(&self) -> bool {
        self.envelope.is_some_and(|envelope| envelope.is_full)
    }

    /// Removes some items that have expired at this Unix time. See [`super::Tables::next_expiry`].
    pub fn expire(unix_seconds: u64) -> Command {
        Command::new(Body::Expire { unix_seconds })
    }

    /// A command that does the next step of background work. Such work is split into steps because it is too large for
    /// a single log entry. See [`super::Tables::has_work`].
    pub fn work() -> Command {
        Command::new(Body::Work)
    }

    /// Adds or replaces an access key. A user may have up to two keys, which allows key rotation.
    pub fn set_access_key(id: String, key: AccessKey) -> Command {
        Command::new(Body::SetAccessKey { id, key })
    }

    /// Removes an access key.
    pub fn remove_access_key(id: String) -> Command {
        Command::new(Body::RemoveAccessKey { id })
    }

    /// Whether the command changes access keys, and therefore affects the authentication of clients.
    pub fn changes_access_keys(&self) -> bool {
        matches!(self.body, Body::SetAccessKey { .. } | Body::RemoveAccessKey { .. })
    }

    /// The user for whom the command adds an access key.
    pub fn access_key_user(&self) -> Option<&str> {
        match &self.body {
            Body::SetAccessKey { key, .. } => Some(&key.user),
            _ => None,
        }
    }

    /// Whether an encoded command is maintenance that a member proposes by itself.
    pub fn is_upkeep(encoded: &[u8]) -> bool {
        matches!(Envelope::skip(encoded).and_then(|mut reader| reader.byte()), Some(EXPIRE | WORK))
    }

    /// Whether an encoded command may add data.
    pub fn may_grow(encoded: &[u8]) -> bool {
        match read_writes(encoded) {
            Some(writes) => {
                writes.iter().any(|it| !matches!(it.action, Action::Delete | Action::Check))
            }
            None => Command::decode(encoded).is_some_and(|it| it.body.adds_definitions()),
        }
    }

    /// The command as bytes for the log.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        if let Some(envelope) = &self.envelope {
            envelope.put(self.body.settings().unwrap_or(&Settings::default()), &mut out);
        }
        let mut begin = |code, name: &str| {
            out.push(code);
            put_bytes(&mut out, name.as_bytes());
        };
        match &self.body {
            Body::UpdateTable { table, .. } => begin(UPDATE_TABLE, table),
            Body::DeleteTable { table } => begin(DELETE_TABLE, table),
            Body::DropStreams { table } => begin(DROP_STREAMS, table),
            Body::Tag { table, .. } => begin(TAG, table),
            Body::SetExpiry { table, .. } => begin(SET_EXPIRY, table),
            Body::SetAccessKey { id, .. } => begin(SET_ACCESS_KEY, id),
            Body::RemoveAccessKey { id } => begin(REMOVE_ACCESS_KEY, id),
            Body::Write(..) => out.push(WRITE),
            Body::Batch(_, Some(attempt)) if self.envelope.is_some() => {
                out.push(BATCH_WITH_ATTEMPT);
                attempt.put(&mut out);
            }
            Body::Batch(..) => out.push(BATCH),
            Body::Transact { .. } => out.push(TRANSACT),
            Body::CreateTable { .. } => out.push(CREATE_TABLE),
            Body::Expire { .. } => out.push(EXPIRE),
            Body::Work => out.push(WORK),
        }
        self.body.put_rest(&mut out);
        out
    }

    /// Reads what [`Command::encode`] returned; `None` if it is damaged.
    pub fn decode(encoded: &[u8]) -> Option<Command> {
        let mut reader = Reader::new(encoded);
        let (envelope, settings) = Envelope::read(&mut reader)?;
        let mut body = Body::read(&mut reader)?;
        match &mut body {
            Body::CreateTable { definition, .. } => definition.settings = settings,
            Body::UpdateTable { update, .. } => update.settings = settings,
            _ => {}
        }
        reader.is_empty().then_some(Command { body, envelope })
    }
}

impl Body {
    /// The name of the table that is created, changed or deleted.
    pub(crate) fn table(&self) -> Option<&str> {
        match self {
            Body::CreateTable { definition, .. } => Some(&definition.name),
            Body::UpdateTable { table, .. }
            | Body::DeleteTable { table }
            | Body::DropStreams { table }
            | Body::Tag { table, .. }
            | Body::SetExpiry { table, .. } => Some(table),
            _ => None,
        }
    }

    /// The settings that the command specifies for a table.
    pub(crate) fn settings(&self) -> Option<&Settings> {
        match self {
            Body::CreateTable { definition, .. } => Some(&definition.settings),
            Body::UpdateTable { update, .. } => Some(&update.settings),
            _ => None,
        }
    }

    fn put_rest(&self, out: &mut Vec<u8>) {
        match self {
            Body::Write(write, attempt) => {
                put_option(out, attempt.as_ref(), |out, attempt| attempt.put(out));
                write.put(out);
            }
            Body::Batch(writes, _) => put_list(out, writes, |out, write| write.put(out)),
            Body::Transact { writes, token } => {
                put_option(out, token.as_ref(), |out, token| {
                    out.extend([token.id, token.content].concat());
                });
                put_list(out, writes, |out, write| write.put(out));
            }
            Body::CreateTable { definition, indexes, stream } => {
                definition.put(out);
                put_list(out, indexes, |out, index| index.put(out));
                put_rest(out, stream.as_ref(), |out, view| out.push(*view as u8));
            }
            Body::UpdateTable { update, .. } => update.put(out),
            Body::Tag { added, removed, .. } => {
                put_tags(out, added);
                put_list(out, removed, |out, key| put_bytes(out, key.as_bytes()));
            }
            Body::SetExpiry { attribute, is_enabled, .. } => {
                put_bytes(out, attribute.as_bytes());
                out.push((*is_enabled).into());
            }
            Body::Expire { unix_seconds } => put_number(out, *unix_seconds),
            Body::SetAccessKey { key, .. } => {
                put_bytes(out, key.user.as_bytes());
                put_bytes(out, key.secret.as_bytes());
            }
            Body::DeleteTable { .. }
            | Body::DropStreams { .. }
            | Body::RemoveAccessKey { .. }
            | Body::Work => {}
        }
    }

    fn read(reader: &mut Reader<'_>) -> Option<Body> {
        Some(match reader.byte()? {
            WRITE => {
                let attempt = read_option(reader, Attempt::read)?;
                Body::Write(ItemWrite::read(reader)?, attempt)
            }
            BATCH => Body::Batch(reader.list(ItemWrite::read)?, None),
            BATCH_WITH_ATTEMPT => {
                let attempt = Attempt::read(reader)?;
                Body::Batch(reader.list(ItemWrite::read)?, Some(attempt))
            }
            TRANSACT => {
                let token = read_option(reader, Token::read)?;
                Body::Transact { writes: reader.list(ItemWrite::read)?, token }
            }
            CREATE_TABLE => Body::CreateTable {
                definition: Definition::read(reader)?,
                indexes: reader.list(SecondaryIndex::read)?,
                stream: read_rest(reader, read_view)?,
            },
            UPDATE_TABLE => {
                Body::UpdateTable { table: owned(reader)?, update: TableUpdate::read(reader)? }
            }
            DELETE_TABLE => Body::DeleteTable { table: owned(reader)? },
            DROP_STREAMS => Body::DropStreams { table: owned(reader)? },
            TAG => Body::Tag {
                table: owned(reader)?,
                added: read_tags(reader)?,
                removed: reader.list(owned)?,
            },
            SET_EXPIRY => Body::SetExpiry {
                table: owned(reader)?,
                attribute: owned(reader)?,
                is_enabled: reader.flag()?,
            },
            EXPIRE => Body::Expire { unix_seconds: reader.number()? },
            WORK => Body::Work,
            SET_ACCESS_KEY => {
                let id = owned(reader)?;
                let key = AccessKey { user: owned(reader)?, secret: owned(reader)? };
                Body::SetAccessKey { id, key }
            }
            REMOVE_ACCESS_KEY => Body::RemoveAccessKey { id: owned(reader)? },
            _ => return None,
        })
    }
}
