//! Redis keys and their values, page by page.
//!
//! **Invariant:** everything is read with Redis commands on behalf of the user, so the permissions of those commands
//! apply. The reads do not count as a use of a key for eviction.

use bytes::Bytes;
use quorate_base::memory::Charge;
use quorate_proto::quorate::command::RedisCommand;
use quorate_redis::DATABASES;
use quorate_redis::reply::Reply;
use quorate_redis_server::service::RedisService;
use serde::{Deserialize, Serialize};

use super::browser::Browser;
use super::refusal::Refusal;
use super::search::{
    ELEMENT_BYTES_MAX, Excerpt, PAGE_ENTRIES, Search, VALUE_BYTES_MAX, from_base64, search_text,
};

/// The maximum number of bytes sent for the fields of one stream entry. Further fields are omitted.
const ENTRY_BYTES_MAX: usize = 16 * 1024;

/// The page can open a key only if it has its whole name. So long names are sent in full, up to this many bytes per
/// response. Further long names are truncated.
const LONG_NAMES_BYTES_MAX: usize = 512 * 1024;

/// The approximate size of an [`Excerpt`] in JSON, without its bytes.
const EXCERPT_BYTES: usize = 32;

#[derive(Deserialize)]
pub(super) struct KeysRequest {
    database: u32,
    /// Only keys with this prefix are listed. The user needs a permission for the whole prefix, as for SCAN.
    #[serde(deserialize_with = "from_base64")]
    prefix: Vec<u8>,
    #[serde(deserialize_with = "search_text")]
    search: String,
    /// Only keys of this type are listed.
    r#type: Option<String>,
    cursor: Option<String>,
}

#[derive(Serialize)]
pub(super) struct Keys {
    keys: Vec<Key>,
    /// The cursor of the next request; `None` after the last key.
    next: Option<String>,
}

#[derive(Serialize)]
struct Key {
    name: Excerpt,
    r#type: String,
    /// `None` if the key does not expire.
    ttl_ms: Option<i64>,
    /// The number of bytes of a string, or of elements of another type.
    length: i64,
}

#[derive(Deserialize)]
pub(super) struct ValueRequest {
    database: u32,
    #[serde(deserialize_with = "from_base64")]
    key: Vec<u8>,
    cursor: Option<String>,
}

#[derive(Serialize)]
pub(super) struct Value {
    key: Key,
    /// One row for each element: a member or item, a field and its value, a member and its score, or the id of a
    /// stream entry followed by its fields and values. A string is a single row.
    rows: Vec<Row>,
    next: Option<String>,
}

#[derive(Serialize)]
struct Row {
    cells: Vec<Excerpt>,
    /// The number of omitted cells.
    omitted: usize,
}

/// A database, as one user reads it.
struct Database<'a> {
    browser: &'a Browser<'a>,
    number: u32,
}

impl<'a> Database<'a> {
    fn open(browser: &'a Browser<'a>, number: u32) -> Result<Self, Refusal> {
        browser.rules.redis.check(browser.origin)?;
        if number as usize >= DATABASES {
            return Err(Refusal::invalid("there is no such database"));
        }
        Ok(Database { browser, number })
    }

    /// Executes `commands` on this member's state, so that they work even without a majority.
    async fn read_all(&self, commands: &[RedisCommand]) -> Result<Vec<Reply>, Refusal> {
        let Browser { member, client, .. } = self.browser;
        let mut replies =
            RedisService::of(member).read_all(client, true, commands, |_| false).await?;
        // Unwrap the replies of commands that were slow enough for SLOWLOG.
        for reply in &mut replies {
            reply.take_calls();
        }
        Ok(replies)
    }

    async fn read(&self, words: &[&[u8]]) -> Result<Reply, Refusal> {
        let arguments = words.iter().map(|word| Bytes::copy_from_slice(word)).collect();
        let reply =
            self.read_all(&[RedisCommand { database: self.number, arguments }]).await?.pop();
        checked(reply.unwrap_or(Reply::Null))
    }

    /// The type, time to live and length of each of `names` that still exists.
    async fn describe(&self, names: &[Bytes]) -> Result<Vec<Key>, Refusal> {
        // The commands share each name's buffer instead of copying it, because names can be long.
        let command = |word: &'static [u8], name: &Bytes| RedisCommand {
            database: self.number,
            arguments: vec![Bytes::from_static(word), name.clone()],
        };
        let commands: Vec<_> = names.iter().map(|name| command(b"TYPE", name)).collect();
        let mut typed = Vec::new();
        let mut commands_by_type = Vec::new();
        for (name, reply) in names.iter().zip(self.read_all(&commands).await?) {
            let kind = text(&checked(reply)?);
            let Some(length) = length_command(&kind) else { continue };
            commands_by_type.push(command(b"PTTL", name));
            commands_by_type.push(command(length, name));
            typed.push((name, kind));
        }
        let replies = self.read_all(&commands_by_type).await?;
        let mut bytes_left = LONG_NAMES_BYTES_MAX;
        let mut excerpt = |name: &Bytes| {
            if name.len() <= ELEMENT_BYTES_MAX || name.len() > bytes_left {
                return Excerpt::new(name, ELEMENT_BYTES_MAX);
            }
            bytes_left -= name.len();
            Excerpt::new(name, name.len())
        };
        let key = |((name, kind), replies): ((&Bytes, String), &[Reply])| match *replies {
            [Reply::Integer(ttl_ms @ -1..), Reply::Integer(length)] => Some(Key {
                name: excerpt(name),
                r#type: kind,
                ttl_ms: (ttl_ms >= 0).then_some(ttl_ms),
                length,
            }),
            // The key was deleted or replaced in the meantime.
            _ => None,
        };
        Ok(typed.into_iter().zip(replies.chunks(2)).filter_map(key).collect())
    }
}

/// A page of the keys that match the search, in the order of SCAN.
pub(super) async fn keys(
    browser: &Browser<'_>,
    request: KeysRequest,
    memory: &mut Charge,
) -> Result<Keys, Refusal> {
    let database = Database::open(browser, request.database)?;
    let pattern = prefix_pattern(&request.prefix);
    let count = PAGE_ENTRIES.to_string();
    let mut search = Search::new(&request.search);
    let mut next = request.cursor;
    let mut names = Vec::new();
    loop {
        let cursor = next.as_deref().unwrap_or("0").as_bytes();
        let mut words = vec![&b"SCAN"[..], cursor, b"MATCH", &pattern, b"COUNT", count.as_bytes()];
        words.extend(request.r#type.iter().flat_map(|kind| [&b"TYPE"[..], kind.as_bytes()]));
        let (cursor, found) = scanned(database.read(&words).await?);
        next = cursor;
        // Count the keys that SCAN has examined but not returned.
        search.count(PAGE_ENTRIES.saturating_sub(found.len()), 0);
        for reply in found {
            if let Reply::Bulk(name) = reply
                && search.matches(&name)
            {
                names.push(Bytes::from_owner(name));
            }
        }
        memory.hold(names.iter().map(Bytes::len).sum());
        if next.is_none() || search.is_done() {
            break;
        }
        tokio::task::yield_now().await;
    }
    Ok(Keys { keys: database.describe(&names).await?, next })
}

/// A key with a page of its elements.
pub(super) async fn value(browser: &Browser<'_>, request: ValueRequest) -> Result<Value, Refusal> {
    let database = Database::open(browser, request.database)?;
    let name = &Bytes::from(request.key);
    let key = database.describe(std::slice::from_ref(name)).await?.pop();
    let key = key.ok_or_else(|| Refusal::missing("The key does not exist."))?;
    let cursor = request.cursor.as_deref();
    let count = PAGE_ENTRIES.to_string();
    let (rows, next) = match &*key.r#type {
        "string" => {
            let last = (VALUE_BYTES_MAX - 1).to_string();
            let start = database.read(&[b"GETRANGE", name, b"0", last.as_bytes()]).await?;
            let excerpt = Excerpt::new(bytes(&start), VALUE_BYTES_MAX);
            let cells = vec![excerpt.with_length(key.length as usize)];
            (vec![Row { cells, omitted: 0 }], None)
        }
        "hash" | "set" => {
            let (scan, width) = if key.r#type == "hash" { (b"HSCAN", 2) } else { (b"SSCAN", 1) };
            let cursor = cursor.unwrap_or("0").as_bytes();
            let reply = database.read(&[scan, name, cursor, b"COUNT", count.as_bytes()]).await?;
            let (next, found) = scanned(reply);
            (found.chunks(width).map(row).collect(), next)
        }
        "stream" => {
            let start = cursor.map_or("-".to_owned(), |id| format!("({id}"));
            let words = [&b"XRANGE"[..], name, start.as_bytes(), b"+", b"COUNT", count.as_bytes()];
            let entries: Vec<_> =
                elements(database.read(&words).await?).into_iter().map(flattened).collect();
            let last = entries.get(PAGE_ENTRIES - 1).and_then(|entry| entry.first());
            (entries.iter().map(|entry| row(entry)).collect(), last.map(text))
        }
        _ => {
            let first = cursor.unwrap_or("0").parse::<u32>();
            let first = i64::from(first.map_err(|_| Refusal::invalid("the cursor is invalid"))?);
            let end = first + PAGE_ENTRIES as i64;
            let from = first.to_string();
            let to = (end - 1).to_string();
            let is_list = key.r#type == "list";
            let range = if is_list { b"LRANGE" } else { b"ZRANGE" };
            let mut words = vec![&range[..], name, from.as_bytes(), to.as_bytes()];
            words.extend((!is_list).then_some(&b"WITHSCORES"[..]));
            let found = flattened(database.read(&words).await?);
            let rows = found.chunks(if is_list { 1 } else { 2 }).map(row).collect();
            (rows, (end < key.length).then(|| end.to_string()))
        }
    };
    Ok(Value { key, rows, next })
}

/// The command that returns the length of a key of this type; `None` for a missing key.
fn length_command(kind: &str) -> Option<&'static [u8]> {
    let command = match kind {
        "string" => "STRLEN",
        "hash" => "HLEN",
        "list" => "LLEN",
        "set" => "SCARD",
        "zset" => "ZCARD",
        "stream" => "XLEN",
        _ => return None,
    };
    Some(command.as_bytes())
}

/// The pattern that matches all names that begin with `prefix`.
fn prefix_pattern(prefix: &[u8]) -> Vec<u8> {
    let escaped = |byte: &u8| b"*?[]\\".contains(byte).then_some(b'\\').into_iter().chain([*byte]);
    prefix.iter().flat_map(escaped).chain(*b"*").collect()
}

fn checked(reply: Reply) -> Result<Reply, Refusal> {
    match reply {
        Reply::Error(error) if error.0.starts_with("NOPERM") => Err(Refusal::denied(error.0)),
        Reply::Error(error) => Err(Refusal::invalid(error.0)),
        reply => Ok(reply),
    }
}

/// Splits the reply of a SCAN into the next cursor, if there is one, and the elements.
fn scanned(reply: Reply) -> (Option<String>, Vec<Reply>) {
    let mut parts = elements(reply).into_iter();
    let cursor = parts.next().as_ref().map(text).filter(|cursor| cursor != "0");
    (cursor, parts.next().map(elements).unwrap_or_default())
}

/// The elements of a collection. Any other reply is returned as a single element.
fn elements(reply: Reply) -> Vec<Reply> {
    match reply {
        Reply::Array(all) | Reply::Map(all) | Reply::Set(all) | Reply::Pairs(all) => all,
        other => vec![other],
    }
}

/// The elements of a collection, with the elements of inner collections in their place.
fn flattened(reply: Reply) -> Vec<Reply> {
    elements(reply).into_iter().flat_map(elements).collect()
}

fn bytes(reply: &Reply) -> &[u8] {
    match reply {
        Reply::Bulk(data) => data,
        Reply::Status(text) => text.as_bytes(),
        Reply::Double(text) => text.as_bytes(),
        _ => &[],
    }
}

fn text(reply: &Reply) -> String {
    bytes(reply).escape_ascii().to_string()
}

fn row(all: &[Reply]) -> Row {
    let mut sent_bytes = 0;
    let fits = |cell: &&[u8]| {
        sent_bytes += EXCERPT_BYTES + cell.len().min(ELEMENT_BYTES_MAX);
        sent_bytes <= ENTRY_BYTES_MAX
    };
    let cells = all.iter().map(bytes).take_while(fits);
    let cells: Vec<_> = cells.map(|cell| Excerpt::new(cell, ELEMENT_BYTES_MAX)).collect();
    Row { omitted: all.len() - cells.len(), cells }
}
