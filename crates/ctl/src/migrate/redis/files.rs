//! `migrate --from=dump.rdb`: loads RDB files into the Redis API of a cluster.
//!
//! A first pass verifies each file, so that a damaged or unsupported file changes nothing. In the second pass, small
//! values are sent with RESTORE. A large value is read again by further readers of the file, which send it in pieces.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::Path;
use std::time::SystemTime;

use flate2::bufread::MultiGzDecoder;
use quorate_redis::rdb::{self, FileReader, Key, Sink};
use tokio::runtime::Handle;

use super::pieces::Pieces;
use super::resp::{Connection, Reply, command};
use super::target::Target;
use super::{FAILURES_SHOWN, check_empty, check_functions, check_key, target_location};
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::migrate::args::MigrateArgs;
use crate::terminal::paint::{counted, harmless, readable};
use crate::terminal::progress::StatusLine;

/// The maximum number of keys that are restored in one round trip.
const BATCH_KEYS_MAX: usize = 500;

/// Whether a value of `--from` names a file, rather than a server.
pub(crate) fn is_file(source: &str) -> bool {
    let lower = source.to_ascii_lowercase();
    let has_extension = lower.ends_with(".rdb") || lower.ends_with(".rdb.gz");
    !source.contains("://") && (has_extension || Path::new(source).is_file())
}

/// An RDB file, which may be compressed with gzip.
struct Source<'a> {
    path: &'a str,
    reader: FileReader<Box<dyn Read>>,
    keys_read: u64,
}

impl<'a> Source<'a> {
    fn open(path: &'a str) -> Result<Self, Error> {
        let open = || {
            let mut file = BufReader::new(File::open(path)?);
            let input: Box<dyn Read> = match file.fill_buf()?.starts_with(b"\x1f\x8b") {
                true => Box::new(BufReader::new(MultiGzDecoder::new(file))),
                false => Box::new(file),
            };
            FileReader::new(input)
        };
        Ok(Source { path, reader: open().map_err(|error| unreadable(path, &error))?, keys_read: 0 })
    }

    fn next_key(&mut self) -> Result<Option<Key>, Error> {
        self.read(&mut |_| Some(()))
    }

    fn read(&mut self, sink: Sink<'_>) -> Result<Option<Key>, Error> {
        self.keys_read += 1;
        self.reader.next_key(sink).map_err(|error| unreadable(self.path, &error))
    }

    /// Passes the parts of `key`, the last key that `ahead` has read, to `sink`.
    fn read_again(&mut self, ahead: &Source<'_>, key: &Key, sink: Sink<'_>) -> Result<(), Error> {
        while self.keys_read + 1 < ahead.keys_read {
            self.next_key()?;
        }
        let is_same = self.read(sink)?.is_some_and(|again| again.name == key.name);
        is_same
            .then_some(())
            .ok_or_else(|| Error::General(format!("{}: the file has changed", self.path)))
    }
}

/// Three positions in one file. `groups` and `elements` advance only when `keys` has found a large value.
struct Readers<'a> {
    keys: Source<'a>,
    groups: Source<'a>,
    elements: Source<'a>,
}

impl Readers<'_> {
    /// Passes the value of `key`, which `keys` has just read, to `pieces`. The caller checks whether sending has failed.
    fn send(&mut self, key: &Key, mut pieces: Pieces<'_>) -> Result<(), Error> {
        if key.is_stream {
            self.groups.read_again(&self.keys, key, &mut |part| pieces.add_groups(part))?;
        }
        self.elements.read_again(&self.keys, key, &mut |part| pieces.add(part))?;
        pieces.flush();
        Ok(())
    }
}

fn unreadable(path: &str, error: &io::Error) -> Error {
    Error::General(match error.kind() {
        io::ErrorKind::UnexpectedEof => format!("{path}: the file is truncated or damaged"),
        _ => format!("{path}: {error}"),
    })
}

/// The connection to the target, and the progress of the load.
struct Load {
    to: Target,
    /// Whether the target can restore the encodings that are newer than Redis 7.4.
    has_new_encodings: bool,
    /// The database that the connection has selected.
    database: Option<u64>,
    /// The number of keys whose replies have not been checked yet.
    unconfirmed: usize,
    copied: usize,
    expired: u64,
    /// The number of keys that `--leave-behind` has left out.
    unsupported: usize,
    failed: usize,
}

/// Loads all files of `--from`. There are several if they come from the shards of a Redis Cluster.
pub(crate) async fn run(
    args: &MigrateArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let location = target_location(args, flags)?;
    if location.database.is_some_and(|database| database != 0) {
        let text =
            "--to cannot name a database: each key is loaded into the database that the file names";
        return Err(Error::BadArgs(text.to_owned()));
    }
    let mut status = StatusLine::new();
    let (databases, total) = verify(args, &mut status)?;
    let mut load = Load::new(Connection::open(&location, flags).await?).await?;
    // Check all databases before the first one is changed.
    for database in &databases {
        load.select(*database).await?;
        let keys = load.to.connection.call(command(&[b"DBSIZE"])).await?.integer();
        check_empty(*database, &location.address, keys, args.overwrite)?;
    }
    for database in databases.iter().filter(|_| args.overwrite) {
        load.select(*database).await?;
        load.to.connection.call(command(&[b"FLUSHDB"])).await?;
    }
    let paths = args.from.clone();
    #[expect(clippy::disallowed_methods, reason = "the decoder blocks while a piece is being sent")]
    let loading = tokio::task::spawn_blocking(move || {
        let loaded = paths.iter().try_for_each(|path| load.file(path, total, &mut status));
        status.clear();
        loaded.map(|()| load)
    });
    let load = loading.await.map_err(io::Error::from)??;
    writeln!(out, "Copied {} to {}", counted(load.copied, "key"), location.address)?;
    if load.expired > 0 {
        writeln!(out, "Skipped {} that had expired", counted(load.expired, "key"))?;
    }
    if load.unsupported > 0 {
        writeln!(out, "Left out {}", counted(load.unsupported, "key"))?;
    }
    match load.failed {
        0 => Ok(()),
        failed => Err(Error::General(format!("not copied: {}", counted(failed, "key")))),
    }
}

/// Reads the files to their ends, and refuses what cannot be loaded. Returns the databases that have keys, and the number
/// of all keys.
fn verify(args: &MigrateArgs, status: &mut StatusLine) -> Result<(BTreeSet<u64>, u64), Error> {
    let (mut databases, mut total) = (BTreeSet::new(), 0);
    for path in &args.from {
        let mut source = Source::open(path)?;
        while let Some(key) = source.next_key()? {
            if let (Err(reason), false) = (&key.payload, has_expired(&key)) {
                check_key(args, &key.name, reason)?;
            }
            databases.insert(key.database);
            total += 1;
            status.report(|| format!("{} verified", counted(total, "key")));
        }
        check_functions(args, source.reader.functions)?;
    }
    Ok((databases, total))
}

fn has_expired(key: &Key) -> bool {
    let now_ms = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
    key.expires_at_ms.is_some_and(|at_ms| u128::try_from(at_ms).unwrap_or(0) <= now_ms)
}

impl Load {
    async fn new(mut to: Connection) -> Result<Load, Error> {
        // This key has expired, so it is not stored.
        let name = format!("quoratectl-{:016x}", fastrand::u64(..));
        let probe =
            command(&[b"RESTORE", name.as_bytes(), b"1", &rdb::newest_payload(), b"ABSTTL"]);
        let has_new_encodings = matches!(to.pipeline(&[probe]).await?[..], [Reply::Status(_)]);
        let to = Target::new(to);
        Ok(Load {
            to,
            has_new_encodings,
            database: None,
            unconfirmed: 0,
            copied: 0,
            expired: 0,
            failed: 0,
            unsupported: 0,
        })
    }

    async fn select(&mut self, database: u64) -> Result<(), Error> {
        if self.database != Some(database) {
            self.confirm().await?;
            self.to.connection.call(command(&[b"SELECT", database.to_string().as_bytes()])).await?;
            self.database = Some(database);
        }
        Ok(())
    }

    /// Loads the keys of a file that have not expired. Blocks.
    fn file(&mut self, path: &str, total: u64, status: &mut StatusLine) -> Result<(), Error> {
        let (runtime, open) = (Handle::current(), || Source::open(path));
        let mut readers = Readers { keys: open()?, groups: open()?, elements: open()? };
        while let Some(key) = readers.keys.next_key()? {
            runtime.block_on(self.select(key.database))?;
            match &key.payload {
                _ if has_expired(&key) => self.expired += 1,
                Err(reason) => {
                    self.unsupported += 1;
                    name_key(self.unsupported, &key.name, reason);
                }
                Ok(Some(payload)) if self.has_new_encodings || !key.has_new_encoding => {
                    runtime.block_on(self.restore(&key, payload))?;
                }
                Ok(_) => self.add_in_pieces(&key, &mut readers)?,
            }
            status.report(|| format!("{} of {} copied", self.copied, counted(total, "key")));
        }
        runtime.block_on(self.confirm()).map(drop)
    }

    async fn restore(&mut self, key: &Key, payload: &[u8]) -> Result<(), Error> {
        if self.unconfirmed >= BATCH_KEYS_MAX {
            self.confirm().await?;
        }
        self.unconfirmed += 1;
        let expiry = key.expires_at_ms.unwrap_or(0).to_string();
        let restore = command(&[b"RESTORE", &key.name, expiry.as_bytes(), payload, b"ABSTTL"]);
        self.to.write(&key.name, restore).await
    }

    /// Writes `key` with ordinary commands, and deletes it again if one of them is refused. Blocks.
    fn add_in_pieces(&mut self, key: &Key, readers: &mut Readers<'_>) -> Result<(), Error> {
        let (runtime, name) = (Handle::current(), &key.name[..]);
        runtime.block_on(self.confirm())?;
        if runtime.block_on(self.to.connection.pipeline(&[command(&[b"EXISTS", name])]))?
            == [Reply::Integer(1)]
        {
            self.fail(name, "BUSYKEY Target key name already exists.");
            return Ok(());
        }
        let mut sent = Ok(());
        let mut send = |command| {
            runtime.block_on(self.to.write(name, command)).map_err(|error| sent = Err(error)).ok()
        };
        let read = readers.send(key, Pieces::new(name, &mut send));
        sent.and(read)?;
        runtime.block_on(async {
            if let Some(at_ms) = key.expires_at_ms {
                self.to
                    .write(name, command(&[b"PEXPIREAT", name, at_ms.to_string().as_bytes()]))
                    .await?;
            }
            self.unconfirmed += 1;
            if !self.confirm().await? {
                self.to.connection.pipeline(&[command(&[b"DEL", name])]).await?;
            }
            Ok(())
        })
    }

    /// Sends the remaining commands, and counts their keys. Returns whether all have succeeded.
    async fn confirm(&mut self) -> Result<bool, Error> {
        let failed = self.to.finish().await?;
        self.copied += std::mem::take(&mut self.unconfirmed) - failed.len();
        failed.iter().for_each(|(key, reason)| self.fail(key, reason));
        Ok(failed.is_empty())
    }

    fn fail(&mut self, key: &[u8], reason: &str) {
        self.failed += 1;
        name_key(self.failed, key, reason);
    }
}

/// Prints a key that was not copied, unless its `number` shows that enough have been printed.
fn name_key(number: usize, key: &[u8], reason: &str) {
    if number <= FAILURES_SHOWN {
        eprintln!("Not copied: {}: {}", readable(key), harmless(reason.as_bytes()));
    }
}
