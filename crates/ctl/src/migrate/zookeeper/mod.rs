//! `migrate --from=zookeeper://…`: copies a running ZooKeeper ensemble to another one, such as a cluster's ZooKeeper
//! API.
//!
//! | file | content |
//! |---|---|
//! | `side` | one of the two ensembles: reads many znodes at a time |
//! | `changes` | the changes that make a znode of the target equal to that of the source |
//! | `copy` | compares both trees and writes the changes |
//!
//! Reads and writes use the ZooKeeper protocol, in which clients cannot set versions and sequence numbers. Quorate has
//! an additional request that sets them. On other servers, the numbers are incremented by repeated writes.
//!
//! While a migration is unfinished, a znode ([`MARK`]) marks the target. A target that has znodes but no mark is
//! refused.

mod changes;
mod copy;
mod side;
#[cfg(test)]
mod tests;

use std::fs;
use std::path::Path;

use quorate_zookeeper::{Code, Create, Request, Write, anyone, files, flag, op, permission};

use self::copy::{Copy, Kinds, Report};
use self::side::Side;
use super::access;
use super::args::{MigrateArgs, check_source};
use crate::client::zookeeper::Location;
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::terminal::paint::{counted, readable};

/// Marks the target of an unfinished migration. Its data is the path of the target's root.
const MARK: &str = "/zookeeper/quorate-migration";

/// Maximum number of passes over a source that keeps changing.
const PASSES_MAX: usize = 5;

/// Maximum number of skipped znodes that are listed by name.
const NAMES_SHOWN: usize = 20;

/// Copies the tree until a comparison finds no difference.
pub(crate) async fn run(
    args: &MigrateArgs,
    flags: &GlobalFlags,
    out: &mut dyn std::io::Write,
) -> Result<(), Error> {
    // Rejoin `--from`: clap splits it at commas, but in a ZooKeeper URL the commas separate the servers.
    let from = args.from.join(",");
    let to = args.to.clone().unwrap_or_else(|| Location::of_endpoints(flags));
    let source = Location::parse(&from)?;
    let target = Location::parse(&to)?;
    if source.root == target.root && source.servers.iter().any(|it| target.servers.contains(it)) {
        let text = "the source would be copied to itself; name the target with --to".to_owned();
        return Err(Error::BadArgs(text));
    }
    let kinds = args.from_data_dir.as_deref().map(kinds).transpose()?;
    let from = Side::open(&from, flags).await?;
    let mut to = Side::open(&to, flags).await?;
    if !args.allow_open_target
        && from.needs_credentials(flags).await
        && !to.needs_credentials(flags).await
    {
        let hint = "Let the target require one, or pass --allow-open-target. Protected mode admits all clients on \
                    loopback, so name such a target by another address.";
        let text = access::open_target("a login or a certificate").to_string();
        return Err(Error::Hinted { text, hint: hint.to_owned() });
    }
    if kinds.is_none() {
        let text = "container and TTL nodes would become persistent, because only a server's files identify them";
        args.check_left_behind(text.to_owned(), "Name a copy of those files with --from-data-dir")?;
    }
    to.find_raise(flags).await?;
    let mut copy = Copy::new(from, to, kinds.unwrap_or_default());
    mark(&mut copy, args.overwrite).await?;
    let mut copied = 0;
    for pass in 1.. {
        let before = copy.from.connection.zxid();
        let report = copy.pass().await?;
        copied += report.changed.saturating_sub(report.failed.len() as u64);
        // Stop if nothing changed. Also stop if a pass other than the first could not copy a znode, because further
        // passes would only fail again.
        if report.changed == 0 || (pass > 1 && !report.failed.is_empty()) {
            let is_quiet = copy.from.connection.zxid() == before;
            print(&report, copied, out)?;
            return finish(copy, &report, is_quiet, out).await;
        }
        eprintln!(
            "Made {} to {}; comparing both sides.",
            counted(report.changed, "change"),
            counted(report.nodes, "znode")
        );
        if pass == PASSES_MAX {
            break;
        }
    }
    let text = "the source changes faster than it is copied. Stop its clients, and run this again";
    Err(Error::General(text.to_owned()))
}

/// Prints the result, and names the znodes that were left out.
fn print(report: &Report, copied: u64, out: &mut dyn std::io::Write) -> Result<(), Error> {
    let copied = counted(copied, "change");
    let nodes = counted(report.nodes, "znode");
    writeln!(out, "Made {copied}; the source has {nodes}")?;
    let ephemerals = report.ephemerals.len();
    if ephemerals > 0 {
        let left_out = counted(ephemerals, "ephemeral znode");
        writeln!(out, "Left out {left_out}, which their clients create again:")?;
        for path in report.ephemerals.iter().take(NAMES_SHOWN) {
            writeln!(out, "  {}", readable(path.as_bytes()))?;
        }
        if ephemerals > NAMES_SHOWN {
            writeln!(out, "  and {} more", ephemerals - NAMES_SHOWN)?;
        }
    }
    Ok(())
}

/// Ends a migration after the last comparison.
async fn finish(
    mut copy: Copy,
    report: &Report,
    is_quiet: bool,
    out: &mut dyn std::io::Write,
) -> Result<(), Error> {
    for failure in report.failed.iter().take(NAMES_SHOWN) {
        eprintln!("Not copied: {failure}");
    }
    if !report.failed.is_empty() {
        return Err(Error::General(format!(
            "not copied: {}",
            counted(report.failed.len(), "znode")
        )));
    }
    writeln!(out, "Both sides are equal at zxid {:#x} of the source", copy.from.connection.zxid())?;
    if !is_quiet {
        let text = "the source was written to meanwhile. Stop its clients, and run this again";
        return Err(Error::General(text.to_owned()));
    }
    let unmark = Request::Write(Write::Delete { path: MARK, version: -1 });
    let _is_gone = copy.to.connection.call(&unmark).await?;
    writeln!(out, "Let the clients use {} from now on", copy.to.location.servers.join(","))?;
    if copy.to.connection.zxid() < copy.from.connection.zxid() {
        let text = "Restart them: the target's zxid is lower, so it refuses clients that remember the source's";
        writeln!(out, "{text}")?;
    }
    copy.to.connection.close().await?;
    copy.from.connection.close().await
}

/// Marks the target. A target that has znodes but no mark is refused unless `overwrites` is set.
async fn mark(copy: &mut Copy, overwrites: bool) -> Result<(), Error> {
    let root = copy.to.location.absolute("");
    let children = copy.to.children().await?;
    check_source(copy.from.children().await?, children, "znode")?;
    let create = |path, data| {
        let acl = anyone(permission::ALL).to_vec();
        let op = op::CREATE;
        let create = Create { op, path, data, acl, flags: flag::PERSISTENT, ttl_ms: -1 };
        Request::Write(Write::Create(create))
    };
    let delete = Request::Write(Write::Delete { path: MARK, version: -1 });
    let is_marked = copy.is_marked(MARK, root.as_bytes()).await?;
    if children > 0 && !is_marked && !overwrites {
        let text = format!(
            "{root} of {} has {} already, which no migration has put there. --overwrite \
             replaces them, or deletes those that the source does not have",
            copy.to.connection.address(),
            counted(children, "znode")
        );
        return Err(Error::General(text));
    }
    let connection = &mut copy.to.connection;
    // If a killed migration to another root has left its mark, replace that mark.
    if !is_marked {
        connection.queue(&delete);
        connection.queue(&create(MARK, Some(root.as_bytes())));
    }
    // Create the ancestors of `root`, the path in the target's URL. The root itself is copied like any other znode.
    for (end, _) in root.match_indices('/').skip(1) {
        connection.queue(&create(&root[..end], None));
    }
    for outcome in connection.flush().await? {
        match outcome {
            Ok(_) | Err(Code::NoNode | Code::NodeExists) => {}
            Err(code) => {
                let address = connection.address();
                return Err(Error::General(format!("{address} accepts no znodes: {code:?}")));
            }
        }
    }
    Ok(())
}

/// Reads a server's data files to find out which nodes are containers or have a TTL.
fn kinds(data_dir: &Path) -> Result<Kinds, Error> {
    let nested = data_dir.join("version-2");
    let directory = if nested.is_dir() { &nested } else { data_dir };
    let failed = |path: &Path, error: &dyn std::fmt::Display| {
        Error::General(format!("cannot read {}: {error}", path.display()))
    };
    let mut kinds = Kinds::new();
    let mut files = 0;
    for entry in fs::read_dir(directory).map_err(|error| failed(directory, &error))? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if !name.starts_with("snapshot.") && !name.starts_with("log.") {
            continue;
        }
        let file = fs::read(&path).map_err(|error| failed(&path, &error))?;
        // As in ZooKeeper, skip empty files, which a killed server may leave.
        if file.is_empty() {
            continue;
        }
        let nodes = files::idle_nodes(&file)
            .ok_or_else(|| failed(&path, &"it is compressed, or not a ZooKeeper file"))?;
        kinds.extend(nodes.into_iter().map(|node| ((node.path, node.czxid), node.kind)));
        files += 1;
    }
    if files == 0 {
        return Err(failed(directory, &"it has no ZooKeeper snapshots or logs"));
    }
    Ok(kinds)
}
