//! `migrate --from=redis://…`: copies the keys of a Redis server to the Redis API of a cluster.
//!
//! Keys are read in pieces, using the ordinary commands for each key's type. Every Redis since 6.2 has these commands.
//! `DUMP` and `RESTORE` are not used, because they would require both sides to have the same file format. Many keys are
//! read in one round trip to the source, and then written in one round trip to the target.
//!
//! - [`files`]: loads RDB files. [`pieces`]: their large values as commands
//! - [`resp`]: a pipelining connection
//! - [`shards`]: finds the masters of a Redis Cluster
//! - [`fields`]: the times to live of the fields of hashes
//! - [`streams`]: copies streams
//! - [`target`]: batches the writes

mod fields;
pub(crate) mod files;
mod pieces;
pub(crate) mod resp;
mod shards;
mod streams;
mod target;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::io::Write;

use self::fields::FieldTtls;
use self::resp::{Command, Connection, Location, Reply, command};
use self::target::{BYTES_MAX, Target, adding};
use super::access;
use super::args::{MigrateArgs, check_source};
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::terminal::paint::{counted, harmless, readable};
use crate::terminal::progress::StatusLine;

/// The number of keys that are copied at a time, and the number of elements of a collection that are read at a time.
const KEYS: &[u8] = b"200";
const ELEMENTS: &[u8] = b"1000";

/// Maximum number of failed keys that are listed by name.
pub(super) const FAILURES_SHOWN: usize = 20;

/// The replies to TYPE for keys that can be copied, or no longer exist. Other types mostly belong to modules.
const TYPES: [&str; 7] = ["string", "list", "hash", "set", "zset", "stream", "none"];

/// The connections to both sides, and the progress of the copy.
struct Copy {
    /// The source, or the masters of a Redis Cluster.
    shards: Vec<Connection>,
    /// The index of the shard that is being copied.
    current: usize,
    to: Target,
    status: StatusLine,
    copied: u64,
    /// Whether fields of the source's hashes can expire, as in Redis since 7.4.
    has_field_expiry: bool,
    /// Whether keys of other types than [`TYPES`] are no failure.
    leaves_behind: bool,
    /// Keys that could not be copied, with the reason.
    failed: Vec<String>,
}

/// Copies all databases, or the one that the URL names.
pub(crate) async fn run(
    args: &MigrateArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let [from] = &args.from[..] else {
        return Err(Error::BadArgs("--from takes the URL of one Redis server".to_owned()));
    };
    let from = Location::parse(from)?;
    let to = target_location(args, flags)?;
    let to_itself = || {
        let text = "would be copied to itself; name the cluster's Redis port with --to";
        Error::BadArgs(format!("{} {text}", to.address))
    };
    if from.address == to.address {
        return Err(to_itself());
    }
    let (shards, layout) = shards::connect(&from, flags).await?;
    let mut copy = Copy {
        shards,
        current: 0,
        to: Target::new(Connection::open(&to, flags).await?),
        status: StatusLine::new(),
        copied: 0,
        has_field_expiry: true,
        leaves_behind: args.leave_behind,
        failed: Vec::new(),
    };
    if !args.allow_open_target
        && from.has_credentials(flags)
        && from.needs_credentials(flags).await?
        && !to.needs_credentials(flags).await?
    {
        return Err(access::open_target("a login or a certificate"));
    }
    if args.overwrite && copy.is_same_server().await? {
        return Err(to_itself());
    }
    let databases = copy.databases(from.database).await?;
    let (source, target) = copy.check_sizes(&databases, args.overwrite, &to.address).await?;
    // Refuse an empty source if the target has keys. Skip this check if the URL names a database, because that database
    // may have become empty since the last copy.
    if from.database.is_none() {
        check_source(source, target, "key")?;
    }
    if args.overwrite && from.database.is_none() {
        copy.check_other_databases(args, &databases, &from.address).await?;
    }
    if !args.leave_behind {
        copy.check_contents(args, &databases).await?;
    }
    let writes_before = copy.write_counters().await?;
    for database in &databases {
        copy.select(*database).await?;
        for shard in 0..copy.shards.len() {
            copy.database(shard).await?;
        }
        if args.overwrite {
            copy.delete_extra().await?;
        }
    }
    copy.status.clear();
    layout.check_unchanged(&mut copy.shards).await?;
    writeln!(out, "Copied {} to {}", counted(copy.copied, "key"), to.address)?;
    copy.finish(writes_before, &from.address, out).await?;
    Ok(writeln!(out, "Let the clients use {} from now on", to.address)?)
}

/// Refuses a source with `libraries` of functions.
pub(super) fn check_functions(args: &MigrateArgs, libraries: usize) -> Result<(), Error> {
    if libraries == 0 {
        return Ok(());
    }
    let text = "the source has functions, which Quorate does not support".to_owned();
    args.check_left_behind(text, "Replace them with scripts for EVAL and delete them")
}

/// Refuses a source with `key`, which cannot be copied for `reason`.
pub(super) fn check_key(args: &MigrateArgs, key: &[u8], reason: &str) -> Result<(), Error> {
    let text = format!("the key {} cannot be copied: {reason}", readable(key));
    args.check_left_behind(text, "Delete such keys in the source")
}

/// The server that `--to` names, or else the default target.
pub(super) fn target_location(args: &MigrateArgs, flags: &GlobalFlags) -> Result<Location, Error> {
    Location::parse(&args.to.clone().unwrap_or_else(|| default_target(flags)))
}

/// The URL of the Redis port on the host of the first endpoint.
fn default_target(flags: &GlobalFlags) -> String {
    let endpoint = flags.endpoints.first().map(String::as_str).unwrap_or_default();
    let address = endpoint.rsplit_once("//").map_or(endpoint, |(_, address)| address);
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    format!("redis://{host}")
}

/// Fails if `keys`, the number of keys in the target's `database`, is not 0. Never fails if `overwrites` is set.
pub(super) fn check_empty(
    database: u64,
    address: &str,
    keys: i64,
    overwrites: bool,
) -> Result<(), Error> {
    if keys == 0 || overwrites {
        return Ok(());
    }
    Err(Error::General(format!(
        "database {database} of {address} has {} already. --overwrite replaces them, and deletes \
         those that the source does not have",
        counted(keys, "key")
    )))
}

/// The databases with keys.
async fn used_databases(server: &mut Connection) -> Result<BTreeSet<u32>, Error> {
    let info = server.call(command(&[b"INFO", b"keyspace"])).await?.bytes();
    // `db0:keys=1,expires=0,avg_ttl=0`
    let lines = info.split(|byte| *byte == b'\n').filter_map(|line| str::from_utf8(line).ok());
    let names = lines.filter_map(|line| line.strip_prefix("db")?.split_once(':')?.0.parse().ok());
    Ok(names.collect())
}

impl Copy {
    /// Whether the source and the target are the same server or cluster. Comparing addresses is not enough: a server
    /// may have several addresses, and a cluster has several members. Instead, this writes a key to the target and
    /// checks whether it appears in the source. Returns false if a server refuses the commands.
    async fn is_same_server(&mut self) -> Result<bool, Error> {
        let key = format!("quoratectl-{:016x}", fastrand::u64(..)).into_bytes();
        // Set a TTL, in case the connection breaks before the key is deleted.
        let set = command(&[b"SET", &key, b"", b"PX", b"10000"]);
        self.to.connection.pipeline(&[set]).await?;
        let mut is_found = false;
        for shard in &mut self.shards {
            is_found |=
                shard.pipeline(&[command(&[b"EXISTS", &key])]).await? == [Reply::Integer(1)];
        }
        self.to.connection.pipeline(&[command(&[b"GETDEL", &key])]).await?;
        Ok(is_found)
    }

    /// The databases to copy.
    async fn databases(&mut self, only: Option<u32>) -> Result<BTreeSet<u32>, Error> {
        if let Some(only) = only {
            return Ok([only].into());
        }
        let mut databases = BTreeSet::new();
        for shard in &mut self.shards {
            databases.extend(used_databases(shard).await?);
        }
        Ok(databases)
    }

    /// Refuses databases that have keys only on the target. They may belong to other programs, or may have been emptied
    /// in the source since they were copied.
    async fn check_other_databases(
        &mut self,
        args: &MigrateArgs,
        copied: &BTreeSet<u32>,
        from: &str,
    ) -> Result<(), Error> {
        let used = used_databases(&mut self.to.connection).await?;
        let Some(database) = used.difference(copied).next() else { return Ok(()) };
        args.check_left_behind(
            format!("database {database} has keys only on the target, which would remain"),
            &format!("Delete them with --from=redis://{from}/{database} --overwrite"),
        )
    }

    /// Refuses functions, and keys of other types than [`TYPES`].
    async fn check_contents(
        &mut self,
        args: &MigrateArgs,
        databases: &BTreeSet<u32>,
    ) -> Result<(), Error> {
        // Ignore an error: Redis before 7.0 has no functions.
        let listed = self.source().pipeline(&[command(&[b"FUNCTION", b"LIST"])]).await?.pop();
        check_functions(args, listed.map_or(0, |reply| reply.array().len()))?;
        for database in databases {
            self.select(*database).await?;
            for shard in &mut self.shards {
                if let Some((key, kind)) = find_other_type(shard).await? {
                    check_key(args, &key, &format!("it has the type {kind}"))?;
                }
            }
        }
        Ok(())
    }

    /// The lines of INFO that change with each write to the source. `None` if a shard does not count its writes.
    async fn write_counters(&mut self) -> Result<Option<Vec<String>>, Error> {
        let mut counters = Vec::new();
        for shard in &mut self.shards {
            let info = shard.pipeline(&[command(&[b"INFO"])]).await?.pop().map(Reply::bytes);
            let info = String::from_utf8(info.unwrap_or_default()).unwrap_or_default();
            let line = |name: &str| info.lines().find(|it| it.starts_with(name)).map(str::to_owned);
            // Quorate always reports 0.
            let changes = line("rdb_changes_since_last_save:");
            let Some(changes) = changes.filter(|_| line("quorate_version:").is_none()) else {
                return Ok(None);
            };
            counters.push(changes);
            // Each save resets the number of changes.
            counters.extend(line("rdb_saves:"));
        }
        Ok(Some(counters))
    }

    /// Fails if a key was not copied, or if the source at `from` has changed since it had the counters `writes_before`.
    async fn finish(
        &mut self,
        writes_before: Option<Vec<String>>,
        from: &str,
        out: &mut dyn Write,
    ) -> Result<(), Error> {
        for failure in self.failed.iter().take(FAILURES_SHOWN) {
            eprintln!("Not copied: {}", harmless(failure.as_bytes()));
        }
        if !self.failed.is_empty() {
            let text = format!("not copied: {}", counted(self.failed.len(), "key"));
            return Err(Error::General(text));
        }
        if writes_before.is_none() {
            let remedy = "If it had writers, stop them, and run this again with --overwrite";
            writeln!(out, "{from} does not report whether it was written to meanwhile. {remedy}")?;
        } else if self.write_counters().await? != writes_before {
            let text = "the source was written to or saved meanwhile. Stop its clients, and run this again with \
                        --overwrite";
            return Err(Error::General(text.to_owned()));
        }
        Ok(())
    }

    async fn select(&mut self, database: u32) -> Result<(), Error> {
        let select = command(&[b"SELECT", database.to_string().as_bytes()]);
        for shard in &mut self.shards {
            shard.call(select.clone()).await?;
        }
        self.to.connection.call(select).await.map(drop)
    }

    /// Refuses to replace keys of the target at `address` unless `overwrites` is set. Returns how many keys the source
    /// and the target have.
    async fn check_sizes(
        &mut self,
        databases: &BTreeSet<u32>,
        overwrites: bool,
        address: &str,
    ) -> Result<(i64, i64), Error> {
        let mut source = 0;
        let mut target = 0;
        for database in databases {
            self.select(*database).await?;
            let keys = self.to.connection.call(command(&[b"DBSIZE"])).await?.integer();
            check_empty((*database).into(), address, keys, overwrites)?;
            target += keys;
            for shard in &mut self.shards {
                source += shard.call(command(&[b"DBSIZE"])).await?.integer();
            }
        }
        Ok((source, target))
    }

    /// The shard that is being copied.
    fn source(&mut self) -> &mut Connection {
        &mut self.shards[self.current]
    }

    /// Copies the selected database of a shard.
    async fn database(&mut self, shard: usize) -> Result<(), Error> {
        self.current = shard;
        let mut cursor = b"0".to_vec();
        loop {
            let (next, keys) = scan(self.source(), &cursor).await?;
            self.keys(keys).await?;
            self.status.report(|| format!("{} copied", counted(self.copied, "key")));
            if next == b"0" {
                return Ok(());
            }
            cursor = next;
        }
    }

    /// Deletes the keys of the selected database that the source does not have.
    async fn delete_extra(&mut self) -> Result<(), Error> {
        let mut cursor = b"0".to_vec();
        loop {
            let (next, keys) = scan(&mut self.to.connection, &cursor).await?;
            let extra = self.missing_in_source(&keys).await?;
            let delete: Vec<Command> = extra.iter().map(|key| command(&[b"DEL", key])).collect();
            let deleted = self.to.connection.pipeline(&delete).await?;
            for (key, reply) in extra.into_iter().zip(deleted) {
                if let Reply::Error(reason) = reply {
                    self.failed.push(format!("the deletion of {}: {reason}", readable(key)));
                }
            }
            if next == b"0" {
                return Ok(());
            }
            cursor = next;
        }
    }

    /// Returns the `keys` that the source does not have.
    async fn missing_in_source<'k>(&mut self, keys: &'k [Vec<u8>]) -> Result<Vec<&'k [u8]>, Error> {
        let exist: Vec<Command> = keys.iter().map(|key| command(&[b"EXISTS", key])).collect();
        let mut missing = Vec::new();
        for shard in &mut self.shards {
            for (key, reply) in keys.iter().zip(shard.pipeline(&exist).await?) {
                match reply {
                    Reply::Integer(0) => missing.push(&key[..]),
                    // Ignore MOVED, which is expected here. Every shard is asked about every key, and all shards except
                    // the master of the key's hash slot reply with MOVED.
                    Reply::Error(text) if !text.starts_with("MOVED ") => {
                        return Err(Error::General(format!("the source refuses EXISTS: {text}")));
                    }
                    _ => {}
                }
            }
        }
        Ok(missing)
    }

    /// Copies `keys` in batches of limited size, to save memory.
    async fn keys(&mut self, keys: Vec<Vec<u8>>) -> Result<(), Error> {
        let questions = keys
            .iter()
            .flat_map(|key| [command(&[b"TYPE", key]), command(&[b"MEMORY", b"USAGE", key])]);
        let mut replies = self.source().pipeline(&questions.collect::<Vec<_>>()).await?.into_iter();
        let mut together = Vec::new();
        let mut written = BTreeSet::new();
        let mut bytes = 0;
        for key in keys {
            let (Some(kind), Some(usage)) = (replies.next(), replies.next()) else { break };
            if let Reply::Error(reason) = kind {
                self.failed.push(format!("{}: {reason}", readable(&key)));
                continue;
            }
            if !TYPES.contains(&kind.text().as_str()) {
                let failure = format!("{} ({})", readable(&key), kind.text());
                match self.leaves_behind {
                    true => eprintln!("Not copied: {failure}"),
                    false => self.failed.push(failure),
                }
                continue;
            }
            // The size is unknown if the user is not allowed to run MEMORY. Count it as 0 in that case.
            let usage = usize::try_from(usage.integer()).unwrap_or(0);
            if bytes + usage > BYTES_MAX {
                written.extend(self.copy_together(std::mem::take(&mut together)).await?);
                bytes = 0;
            }
            bytes += usage;
            together.push((key, kind.text()));
        }
        written.extend(self.copy_together(together).await?);
        for (key, reason) in self.to.finish().await? {
            written.remove(&key);
            self.failed.push(format!("{}: {reason}", readable(&key)));
        }
        self.copied += written.len() as u64;
        Ok(())
    }

    /// Copies `keys`, which are given with their types. Reads the first piece of every key in one round trip. Returns
    /// the keys whose writes were queued; the target may still refuse those writes.
    async fn copy_together(&mut self, keys: Vec<(Vec<u8>, String)>) -> Result<Vec<Vec<u8>>, Error> {
        // Read the time to live before the value. A key that expires between the two reads is then skipped, instead of
        // being copied without a time to live.
        let read =
            keys.iter().flat_map(|(key, kind)| [command(&[b"PTTL", key]), first_piece(key, kind)]);
        let replies = self.source().pipeline(&read.collect::<Vec<_>>()).await?;
        let pieces = replies.iter().skip(1).step_by(2);
        let hashes = keys.iter().zip(pieces).filter(|((_, kind), _)| kind == "hash");
        let hashes: Vec<_> = hashes.map(|((key, _), piece)| (&key[..], piece)).collect();
        let mut field_ttls = self.field_ttls(&hashes).await?.into_iter();
        let mut replies = replies.into_iter();
        let mut written = Vec::new();
        for (key, kind) in &keys {
            let (Some(ttl), Some(piece)) = (replies.next(), replies.next()) else { break };
            let field_ttls = if kind == "hash" { field_ttls.next() } else { None };
            // Skip a key that was deleted or has expired since it was listed.
            if kind == "none" || ttl == Reply::Integer(-2) || piece == Reply::Nil {
                continue;
            }
            if let (Reply::Error(reason), _) | (_, Reply::Error(reason)) = (&ttl, &piece) {
                self.failed.push(format!("{} ({kind}): {reason}", readable(key)));
                continue;
            }
            self.pieces(key, kind, piece, field_ttls.unwrap_or_default()).await?;
            let ttl = ttl.integer();
            if ttl > 0 {
                let expire = command(&[b"PEXPIRE", key, ttl.to_string().as_bytes()]);
                self.to.write(key, expire).await?;
            }
            written.push(key.clone());
        }
        Ok(written)
    }

    /// The times to live of the fields in `pieces`; see [`FieldTtls::read`].
    async fn field_ttls(&mut self, pieces: &[(&[u8], &Reply)]) -> Result<Vec<FieldTtls>, Error> {
        FieldTtls::read(&mut self.shards[self.current], pieces, &mut self.has_field_expiry).await
    }

    /// Writes the `first` piece of a key, and then reads and writes the remaining pieces. For a hash, `ttls` has the
    /// times to live of the fields in `first`.
    async fn pieces(
        &mut self,
        key: &[u8],
        kind: &str,
        first: Reply,
        mut ttls: FieldTtls,
    ) -> Result<(), Error> {
        self.to.write(key, command(&[b"DEL", key])).await?;
        let (verb, scan): (&[u8], &[u8]) = match kind {
            "string" => return self.to.write(key, command(&[b"SET", key, &first.bytes()])).await,
            "stream" => {
                return streams::copy(&mut self.shards[self.current], &mut self.to, key, first)
                    .await;
            }
            "list" => return self.list(key, first).await,
            "hash" => (b"HSET", b"HSCAN"),
            "set" => (b"SADD", b"SSCAN"),
            _ => (b"ZADD", b"ZSCAN"),
        };
        let mut piece = first;
        loop {
            let (cursor, mut elements) = page(piece);
            if kind == "zset" {
                // Swap the pairs: ZSCAN returns the member first, but ZADD takes the score first.
                elements.as_chunks_mut::<2>().0.iter_mut().for_each(|pair| pair.swap(0, 1));
            }
            let mut expiring = Vec::new();
            if kind == "hash" {
                (elements, expiring) = std::mem::take(&mut ttls).split(key, elements);
            }
            let others = adding(&[verb, key], &elements, if kind == "set" { 1 } else { 2 });
            for command in others.into_iter().chain(expiring) {
                self.to.write(key, command).await?;
            }
            if cursor == b"0" {
                return Ok(());
            }
            piece = self.source().call(command(&[scan, key, &cursor, b"COUNT", ELEMENTS])).await?;
            if kind == "hash" {
                ttls = self.field_ttls(&[(key, &piece)]).await?.pop().unwrap_or_default();
            }
        }
    }

    async fn list(&mut self, key: &[u8], first: Reply) -> Result<(), Error> {
        let mut elements = first.strings();
        let mut count = 0;
        while !elements.is_empty() {
            count += elements.len();
            for command in adding(&[b"RPUSH", key], &elements, 1) {
                self.to.write(key, command).await?;
            }
            let start = count.to_string();
            let end = (count + 999).to_string();
            let next = command(&[b"LRANGE", key, start.as_bytes(), end.as_bytes()]);
            elements = self.source().call(next).await?.strings();
        }
        Ok(())
    }
}

/// The command that reads the first elements of a collection, or a whole string.
fn first_piece(key: &[u8], kind: &str) -> Command {
    match kind {
        "list" => command(&[b"LRANGE", key, b"0", b"999"]),
        "hash" => command(&[b"HSCAN", key, b"0", b"COUNT", ELEMENTS]),
        "set" => command(&[b"SSCAN", key, b"0", b"COUNT", ELEMENTS]),
        "zset" => command(&[b"ZSCAN", key, b"0", b"COUNT", ELEMENTS]),
        "stream" => command(&[b"XRANGE", key, b"-", b"+", b"COUNT", ELEMENTS]),
        _ => command(&[b"GET", key]),
    }
}

/// A key of the selected database whose type is not in [`TYPES`], and that type.
async fn find_other_type(server: &mut Connection) -> Result<Option<(Vec<u8>, String)>, Error> {
    let mut cursor = b"0".to_vec();
    loop {
        let (next, keys) = scan(server, &cursor).await?;
        let questions: Vec<Command> = keys.iter().map(|key| command(&[b"TYPE", key])).collect();
        for (key, reply) in keys.into_iter().zip(server.pipeline(&questions).await?) {
            if matches!(&reply, Reply::Status(kind) if !TYPES.contains(&kind.as_str())) {
                return Ok(Some((key, reply.text())));
            }
        }
        if next == b"0" {
            return Ok(None);
        }
        cursor = next;
    }
}

/// Returns the next keys of the selected database, and the cursor from which to continue.
async fn scan(
    connection: &mut Connection,
    cursor: &[u8],
) -> Result<(Vec<u8>, Vec<Vec<u8>>), Error> {
    let (next, mut keys) =
        page(connection.call(command(&[b"SCAN", cursor, b"COUNT", KEYS])).await?);
    // SCAN may return a key twice.
    keys.sort();
    keys.dedup();
    Ok((next, keys))
}

/// The cursor and the elements of a reply to `SCAN` or a related command such as `HSCAN`.
fn page(reply: Reply) -> (Vec<u8>, Vec<Vec<u8>>) {
    let mut parts = reply.array().into_iter();
    let cursor = parts.next().map_or_else(|| b"0".to_vec(), Reply::bytes);
    (cursor, parts.next().map(Reply::strings).unwrap_or_default())
}
