//! `zookeeper`: znodes, sessions and watches of ZooKeeper clients.
//!
//! It uses the ZooKeeper protocol, so it works with any ZooKeeper server.
//!
//! - [`clients`]: `sessions` and `watches`, from the four-letter words of all servers
//! - [`rows`]: tables and hexadecimal IDs

mod clients;
mod rows;

use std::io::{IsTerminal, Write};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::{Args, Subcommand};
use quorate_zookeeper::{Acl, Code, Read, Request, Response, Stat, permission};
use serde_json::{Value, json};

use self::rows::{hex, print_rows};
use crate::client::zookeeper::{Connection, Location};
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::print::Format;
use crate::terminal::paint::{harmless, harmless_json, readable};
use crate::{calendar, go};

/// Long help of `zookeeper`.
pub(crate) const HELP: &str = "\
Shows znodes, sessions and watches of ZooKeeper clients.

It connects to port 2181 on the hosts of --endpoints, or to --server=zookeeper://[USER:PASSWORD@]HOST:PORT,... and \
works with any ZooKeeper server. It logs in with the scheme digest.";

/// Arguments of `zookeeper`.
#[derive(Args, Clone, Debug)]
pub(crate) struct ZooKeeperArgs {
    /// ZooKeeper servers to connect to; by default port 2181 of the endpoints
    #[arg(long, global = true, value_name = "URL")]
    server: Option<String>,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Clone, Debug, Subcommand)]
enum Verb {
    /// List the children of a znode
    Ls {
        /// Show children, version, size, time of the last change and session
        #[arg(short = 'l', long)]
        long: bool,
        /// A znode; / by default
        #[arg(value_name = "PATH", default_value = "/")]
        path: String,
    },
    /// Print the data of a znode
    Get {
        /// A znode
        #[arg(value_name = "PATH")]
        path: String,
    },
    /// Show versions, times, owner and ACL of a znode
    Stat {
        /// A znode
        #[arg(value_name = "PATH")]
        path: String,
    },
    /// List the sessions with their clients and ephemeral znodes
    Sessions,
    /// List the watched paths with the sessions that watch them
    Watches,
}

/// Runs `zookeeper`.
pub(crate) async fn run(
    args: &ZooKeeperArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let is_json = Format::parse(&flags.write_out)?.is_json()?;
    let server = args.server.clone().unwrap_or_else(|| Location::of_endpoints(flags));
    let location = Location::parse(&server)?;
    if matches!(args.verb, Verb::Sessions) {
        return clients::sessions(&location, flags, is_json, out).await;
    }
    if matches!(args.verb, Verb::Watches) {
        return clients::watches(&location, flags, is_json, out).await;
    }
    let connection = Connection::open(&location, flags).await?;
    let mut reader = Reader { connection, location };
    let shown = match &args.verb {
        Verb::Ls { long, path } => reader.ls(path, *long, is_json, out).await,
        Verb::Get { path } => reader.get(path, is_json, out).await,
        Verb::Stat { path } => reader.stat(path, is_json, out).await,
        Verb::Sessions | Verb::Watches => Ok(()),
    };
    let closed = reader.connection.close().await;
    shown.and(closed)
}

/// Completes `word` with the children of its parent znode.
pub(crate) async fn complete(flags: &GlobalFlags, word: &str) -> Result<Vec<String>, Error> {
    let directory = word.rsplit_once('/').map_or("", |(directory, _)| directory);
    let location = Location::parse(&Location::of_endpoints(flags))?;
    let mut reader = Reader { connection: Connection::open(&location, flags).await?, location };
    let names = reader.children(if directory.is_empty() { "/" } else { directory }).await?;
    reader.connection.close().await?;
    let paths = names.iter().map(|name| format!("{directory}/{name}"));
    Ok(paths.filter(|path| path.starts_with(word)).collect())
}

struct Reader {
    connection: Connection,
    location: Location,
}

/// The number of znodes whose Stat is read at a time.
const STATS: usize = 1000;

impl Reader {
    fn absolute(&self, path: &str) -> String {
        self.location.absolute(if path.len() > 1 { path.trim_end_matches('/') } else { path })
    }

    async fn read(&mut self, read: Read<'_>, path: &str) -> Result<Response<'static>, Error> {
        let outcome = self.connection.call(&Request::Read(read)).await?;
        outcome.map_err(|code| {
            let reason = match code {
                Code::NoNode => "there is no such znode",
                Code::NoAuth => "its ACL does not permit it; log in with --server=zookeeper://USER:PASSWORD@HOST",
                Code::SessionClosedRequireSasl => "the server needs a login; use --server=zookeeper://USER:PASSWORD@HOST",
                Code::BadArguments => "not a valid znode path",
                _ => return Error::General(format!("{path}: {code:?}")),
            };
            Error::General(format!("{path}: {reason}"))
        })
    }

    async fn children(&mut self, path: &str) -> Result<Vec<String>, Error> {
        let full = self.absolute(path);
        let read = Read::GetChildren { path: &full, watch: false, has_stat: false };
        let Response::Children { names, .. } = self.read(read, path).await? else {
            return Err(unexpected(path));
        };
        let mut names: Vec<String> = names.iter().map(str::to_owned).collect();
        names.sort_unstable();
        Ok(names)
    }

    async fn ls(
        &mut self,
        path: &str,
        is_long: bool,
        is_json: bool,
        out: &mut dyn Write,
    ) -> Result<(), Error> {
        let names = self.children(path).await?;
        if !is_long && !is_json {
            for name in names {
                writeln!(out, "{}", readable(name.as_bytes()))?;
            }
            return Ok(());
        }
        let directory = self.absolute(path);
        let mut rows = Vec::new();
        for names in names.chunks(STATS) {
            let path = |name| format!("{}/{name}", directory.trim_end_matches('/'));
            let paths: Vec<String> = names.iter().map(path).collect();
            for path in &paths {
                self.connection.queue(&Request::Read(Read::Exists { path, watch: false }));
            }
            // Znodes that were deleted meanwhile, or that may not be read, have no Stat.
            let stats = self.connection.flush().await?.into_iter().map(|outcome| match outcome {
                Ok(Response::Stat(stat)) => Some(stat),
                _ => None,
            });
            rows.extend(names.iter().cloned().zip(stats));
        }
        if is_json {
            let described = |(name, stat): &(String, Option<Stat>)| {
                let mut value = stat.as_ref().map_or_else(|| json!({}), stat_json);
                value["name"] = json!(name);
                value
            };
            let all: Vec<Value> = rows.iter().map(described).collect();
            return Ok(writeln!(out, "{}", Value::Array(all))?);
        }
        table(&rows, out)
    }

    async fn node(&mut self, path: &str) -> Result<(Option<Vec<u8>>, Stat), Error> {
        let full = self.absolute(path);
        match self.read(Read::GetData { path: &full, watch: false }, path).await? {
            Response::Data { data, stat } => Ok((data.map(|data| data.into_owned()), stat)),
            _ => Err(unexpected(path)),
        }
    }

    async fn get(&mut self, path: &str, is_json: bool, out: &mut dyn Write) -> Result<(), Error> {
        let (data, stat) = self.node(path).await?;
        if is_json {
            let mut value = stat_json(&stat);
            value["path"] = json!(path);
            value["data"] = json!(data.map(|data| STANDARD.encode(data)));
            return Ok(writeln!(out, "{value}")?);
        }
        let data = data.unwrap_or_default();
        // Escape only on a terminal, so that scripts get the exact bytes.
        let is_terminal = std::io::stdout().is_terminal();
        out.write_all(&if is_terminal { harmless(&data).into_bytes() } else { data })?;
        Ok(writeln!(out)?)
    }

    async fn stat(&mut self, path: &str, is_json: bool, out: &mut dyn Write) -> Result<(), Error> {
        let full = self.absolute(path);
        let (acl, stat) = match self.read(Read::GetAcl { path: &full }, path).await? {
            Response::Acl { acl, stat } => (acl, stat),
            _ => return Err(unexpected(path)),
        };
        if is_json {
            let mut value = stat_json(&stat);
            value["path"] = json!(path);
            value["acl"] = acl.iter().map(|acl| json!(entry(acl))).collect();
            return Ok(writeln!(out, "{}", harmless_json(&value))?);
        }
        let owner = if stat.ephemeral_owner == 0 { "none" } else { &hex(stat.ephemeral_owner) };
        let times = [stat.ctime_ms, stat.mtime_ms].map(time);
        let entries: Vec<String> = acl.iter().map(|acl| readable(entry(acl).as_bytes())).collect();
        writeln!(out, "created:   {} at zxid {}", times[0], hex(stat.czxid))?;
        writeln!(out, "modified:  {} at zxid {}", times[1], hex(stat.mzxid))?;
        writeln!(out, "version:   {}", stat.version)?;
        writeln!(
            out,
            "data:      {}",
            go::format_bytes(u64::from(stat.data_length.unsigned_abs()))
        )?;
        writeln!(
            out,
            "children:  {}, last changed at zxid {}",
            stat.num_children,
            hex(stat.pzxid)
        )?;
        writeln!(out, "session:   {owner}")?;
        Ok(writeln!(out, "ACL:       {} (version {})", entries.join(", "), stat.aversion)?)
    }
}

fn unexpected(path: &str) -> Error {
    Error::General(format!("{path}: the reply is not a valid ZooKeeper message"))
}

fn table(rows: &[(String, Option<Stat>)], out: &mut dyn Write) -> Result<(), Error> {
    let row = |(name, stat): &(String, Option<Stat>)| {
        let mut row = vec![String::new(); 5];
        if let Some(stat) = stat {
            let owner = stat.ephemeral_owner;
            row = vec![
                stat.num_children.to_string(),
                stat.version.to_string(),
                go::format_bytes(u64::from(stat.data_length.unsigned_abs())),
                time(stat.mtime_ms),
                if owner == 0 { String::new() } else { hex(owner) },
            ];
        }
        row.push(readable(name.as_bytes()));
        row
    };
    let rows: Vec<Vec<String>> = rows.iter().map(row).collect();
    print_rows(
        &["CHILDREN", "VERSION", "SIZE", "MODIFIED", "SESSION", "NAME"],
        &rows,
        &[3, 4, 5],
        out,
    )
}

fn time(unix_ms: i64) -> String {
    let since = std::time::Duration::from_millis(u64::try_from(unix_ms).unwrap_or(0));
    calendar::format(std::time::UNIX_EPOCH + since)
}

/// An entry of an ACL in the notation of zkCli.
fn entry(acl: &Acl) -> String {
    let letters = [
        (permission::CREATE, 'c'),
        (permission::DELETE, 'd'),
        (permission::READ, 'r'),
        (permission::WRITE, 'w'),
        (permission::ADMIN, 'a'),
    ];
    let has = |(bit, letter)| (acl.permissions & bit != 0).then_some(letter);
    let letters: String = letters.into_iter().filter_map(has).collect();
    format!("{}:{}:{letters}", acl.id.scheme, acl.id.id)
}

fn stat_json(stat: &Stat) -> Value {
    json!({
        "czxid": stat.czxid,
        "mzxid": stat.mzxid,
        "pzxid": stat.pzxid,
        "ctime": stat.ctime_ms,
        "mtime": stat.mtime_ms,
        "version": stat.version,
        "cversion": stat.cversion,
        "aversion": stat.aversion,
        "ephemeral_owner": hex(stat.ephemeral_owner),
        "data_length": stat.data_length,
        "num_children": stat.num_children,
    })
}
