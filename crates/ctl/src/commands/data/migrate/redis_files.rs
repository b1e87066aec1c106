//! `migrate --from=dump.rdb`: loads RDB files into the Redis API of a cluster.
//!
//! Each file is read twice. The first pass verifies it, so that a damaged file changes nothing.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::Path;
use std::time::SystemTime;

use flate2::bufread::MultiGzDecoder;

use super::args::MigrateArgs;
use super::rdb::{Key, Reader};
use super::redis::{FAILURES_SHOWN, check_empty, target_location};
use super::resp::{Command, Connection, Reply, command};
use super::target::BYTES_MAX;
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::terminal::paint::{counted, harmless, readable};
use crate::terminal::progress::StatusLine;

/// The maximum number of keys that are restored in one round trip.
const BATCH_KEYS_MAX: usize = 500;

/// Whether a value of `--from` names a file, rather than a server.
pub(super) fn is_file(source: &str) -> bool {
    let lower = source.to_ascii_lowercase();
    let has_extension = lower.ends_with(".rdb") || lower.ends_with(".rdb.gz");
    !source.contains("://") && (has_extension || Path::new(source).is_file())
}

/// An RDB file, which may be compressed with gzip.
struct Source<'a> {
    path: &'a str,
    reader: Reader<Box<dyn Read>>,
}

impl<'a> Source<'a> {
    fn open(path: &'a str) -> Result<Self, Error> {
        let open = || {
            let mut file = BufReader::new(File::open(path)?);
            let input: Box<dyn Read> = match file.fill_buf()?.starts_with(b"\x1f\x8b") {
                true => Box::new(BufReader::new(MultiGzDecoder::new(file))),
                false => Box::new(file),
            };
            Reader::new(input)
        };
        Ok(Source { path, reader: open().map_err(|error| unreadable(path, &error))? })
    }

    fn next_key(&mut self) -> Result<Option<Key>, Error> {
        self.reader.next_key().map_err(|error| unreadable(self.path, &error))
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
    to: Connection,
    /// The database that the connection has selected.
    database: Option<u64>,
    /// RESTORE commands that have not been sent yet, and their total size.
    batch: Vec<Command>,
    batch_bytes: usize,
    copied: u64,
    expired: u64,
    failed: usize,
}

/// Loads all files of `--from`. There are several if they come from the shards of a Redis Cluster.
pub(super) async fn run(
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
    let (databases, total) = verify(&args.from, &mut status)?;
    let to = Connection::open(&location, flags).await?;
    let (database, batch, batch_bytes, copied, expired, failed) = Default::default();
    let mut load = Load { to, database, batch, batch_bytes, copied, expired, failed };
    // Check all databases before the first one is changed.
    for database in &databases {
        load.select(*database).await?;
        let keys = load.to.call(command(&[b"DBSIZE"])).await?.integer();
        check_empty(*database, &location.address, keys, args.overwrite)?;
    }
    for database in databases.iter().filter(|_| args.overwrite) {
        load.select(*database).await?;
        load.to.call(command(&[b"FLUSHDB"])).await?;
    }
    let mut functions = 0;
    for path in &args.from {
        let mut source = Source::open(path)?;
        while let Some(key) = source.next_key()? {
            load.add(key).await?;
            status.report(|| format!("{} of {} copied", load.copied, counted(total, "key")));
        }
        functions += source.reader.functions;
    }
    load.send().await?;
    status.clear();
    writeln!(out, "Copied {} to {}", counted(load.copied, "key"), location.address)?;
    if load.expired > 0 {
        writeln!(out, "Skipped {} that had expired", counted(load.expired, "key"))?;
    }
    if functions > 0 {
        eprintln!("Warning: functions were not copied, because Quorate does not support them");
    }
    match load.failed {
        0 => Ok(()),
        failed => Err(Error::General(format!("not copied: {}", counted(failed, "key")))),
    }
}

/// Reads the files to their ends. Returns the databases that have keys, and the number of all keys.
fn verify(paths: &[String], status: &mut StatusLine) -> Result<(BTreeSet<u64>, u64), Error> {
    let (mut databases, mut total) = (BTreeSet::new(), 0);
    for path in paths {
        let mut source = Source::open(path)?;
        while let Some(key) = source.next_key()? {
            databases.insert(key.database);
            total += 1;
            status.report(|| format!("{} verified", counted(total, "key")));
        }
    }
    Ok((databases, total))
}

impl Load {
    async fn select(&mut self, database: u64) -> Result<(), Error> {
        if self.database != Some(database) {
            self.send().await?;
            self.to.call(command(&[b"SELECT", database.to_string().as_bytes()])).await?;
            self.database = Some(database);
        }
        Ok(())
    }

    /// Adds a key to the batch, unless it has expired.
    async fn add(&mut self, key: Key) -> Result<(), Error> {
        let now_ms = || SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
        if key.expires_at_ms.is_some_and(|at_ms| u128::try_from(at_ms).unwrap_or(0) <= now_ms()) {
            self.expired += 1;
            return Ok(());
        }
        let value = match key.value {
            Ok(value) => value,
            Err(reason) => {
                self.fail(&key.name, reason);
                return Ok(());
            }
        };
        self.select(key.database).await?;
        let bytes = key.name.len() + value.len();
        if self.batch.len() >= BATCH_KEYS_MAX || self.batch_bytes + bytes > BYTES_MAX {
            self.send().await?;
        }
        let expiry = key.expires_at_ms.unwrap_or(0).to_string().into_bytes();
        self.batch.push(vec![b"RESTORE".to_vec(), key.name, expiry, value, b"ABSTTL".to_vec()]);
        self.batch_bytes += bytes;
        Ok(())
    }

    async fn send(&mut self) -> Result<(), Error> {
        let batch = std::mem::take(&mut self.batch);
        self.batch_bytes = 0;
        for (restore, reply) in batch.iter().zip(self.to.pipeline(&batch).await?) {
            match reply {
                Reply::Error(reason) if reason.contains("too expensive") => self.fail(
                    &restore[1],
                    "it has too many elements for one command; load the file into a Redis server, and copy from there",
                ),
                Reply::Error(reason) => self.fail(&restore[1], &reason),
                _ => self.copied += 1,
            }
        }
        Ok(())
    }

    fn fail(&mut self, key: &[u8], reason: &str) {
        self.failed += 1;
        if self.failed <= FAILURES_SHOWN {
            eprintln!("Not copied: {}: {}", readable(key), harmless(reason.as_bytes()));
        }
    }
}
