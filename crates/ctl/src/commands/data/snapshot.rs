//! `snapshot` and `defrag`.
//!
//! Unlike etcdctl, `save` verifies the checksum before it gives the file its final name.

use std::ffi::OsString;
use std::fs;
use std::io::Write;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use quorate_proto::etcdserverpb::DefragmentRequest;
use quorate_proto::etcdserverpb::maintenance_client::MaintenanceClient;

use super::offline;
use crate::client::{Client, Repeat, now};
use crate::commands::cluster::endpoint;
use crate::error::{Error, at};
use crate::flags::{GlobalFlags, parse_int};
use crate::local::{Part, create_private};
use crate::print::Format;
use crate::restore::snapshot as restore;
use crate::snapshot::download::save;
use crate::snapshot::file;
use crate::{go, local};

/// `snapshot` and its subcommand.
#[derive(Args, Clone, Debug)]
pub(crate) struct SnapshotArgs {
    #[command(subcommand)]
    verb: SnapshotVerb,
}

#[derive(Clone, Debug, Subcommand)]
enum SnapshotVerb {
    /// Save all keys and their history to a file, which etcd's tools can restore, too
    Save {
        /// The snapshot file, or - for standard output
        #[arg(value_name = "FILE")]
        arguments: Vec<OsString>,
    },
    /// Verify a snapshot file, and show its revision, number of keys and size
    Status {
        /// The snapshot file
        #[arg(value_name = "FILE")]
        arguments: Vec<OsString>,
    },
    /// Compute the checksum of a file, as `endpoint hashkv` does for a member
    Hashkv(HashkvArgs),
    /// Create the data directory of a member of a new cluster from a file
    Restore(Box<restore::RestoreArgs>),
}

/// Arguments of `hashkv` and `snapshot hashkv`.
#[derive(Args, Clone, Debug)]
pub(crate) struct HashkvArgs {
    /// The snapshot file
    #[arg(value_name = "FILE")]
    arguments: Vec<OsString>,
    /// Include the history up to this revision; 0 is all of it
    #[arg(long, default_value = "0", value_parser = parse_int)]
    rev: i64,
}

/// Arguments of `defrag`.
#[derive(Args, Clone, Debug)]
pub(crate) struct DefragArgs {
    /// Use all members of the cluster instead of --endpoints
    #[arg(long)]
    cluster: bool,
    /// For scripts that call etcdutl: the data directory of a stopped member. Only checks the directory
    #[arg(long)]
    data_dir: Option<PathBuf>,
    /// Ignored, as in etcdctl
    #[arg(hide = true)]
    arguments: Vec<OsString>,
}

/// Runs `snapshot`.
pub(crate) async fn run(
    args: &SnapshotArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let arguments = match &args.verb {
        SnapshotVerb::Save { arguments } => arguments,
        SnapshotVerb::Status { arguments } => {
            let path = one(arguments, "snapshot status requires exactly one argument")?;
            return file::status(&path, Format::parse(&flags.write_out)?, out);
        }
        SnapshotVerb::Hashkv(args) => return hashkv(args, flags, out),
        SnapshotVerb::Restore(args) => return restore::restore(args, out),
    };
    let path = one(arguments, "snapshot save expects one argument")?;
    if flags.endpoints.len() != 1 {
        let text = "snapshot must be requested to one selected node, not multiple";
        return Err(Error::BadArgs(format!("{text} [{}]", flags.endpoints.join(" "))));
    }
    if let Some(output) = local::standard_output(&path)? {
        return save(&Client::for_repair(flags)?, output).await.map(drop);
    }
    let client = Client::for_repair(flags)?;
    let part = Part(path.with_added_extension("part"));
    let (file, version) = save(&client, create_private(&part.0)?).await?;
    file.sync_all()?;
    fs::rename(&part.0, &path).map_err(at(&path))?;
    writeln!(out, "Snapshot saved at {}", path.display())?;
    if !version.is_empty() {
        writeln!(out, "Server version {version}")?;
    }
    Ok(())
}

fn one(arguments: &[OsString], text: &str) -> Result<PathBuf, Error> {
    match arguments {
        [path] => local::check(path).map(|()| PathBuf::from(path)),
        _ => Err(Error::BadArgs(text.to_owned())),
    }
}

/// Runs `hashkv`, which is also `snapshot hashkv`.
pub(crate) fn hashkv(
    args: &HashkvArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let path = one(&args.arguments, "hashkv requires exactly one argument")?;
    file::hashkv(&path, args.rev, Format::parse(&flags.write_out)?, out)
}

/// Runs `defrag`. Quorate responds immediately, because it has nothing to defragment.
pub(crate) async fn defrag(
    args: &DefragArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    if let Some(data_dir) = &args.data_dir {
        return offline::defrag(data_dir, out);
    }
    let mut has_failed = false;
    let all = Client::new(flags)?;
    let endpoints = match args.cluster {
        true => endpoint::cluster_endpoints(&all).await?,
        false => flags.endpoints.clone(),
    };
    for endpoint in endpoints {
        let one = GlobalFlags { endpoints: vec![endpoint.clone()], ..flags.clone() };
        let client = all.like(&one)?;
        let began = now();
        let request = DefragmentRequest {};
        let answer = client.call(Repeat::Never, &request, |session, request| async move {
            MaintenanceClient::new(session.channel).defragment(request).await
        });
        let answer = answer.await;
        let took = go::format_duration(now() - began);
        match answer {
            Ok(_) => {
                writeln!(out, "Finished defragmenting etcd member[{endpoint}]. took {took}")?;
            }
            Err(error) => {
                has_failed = true;
                eprintln!("Failed to defragment etcd member[{endpoint}]. took {took}. ({error})");
            }
        }
    }
    if has_failed { Err(Error::Reported) } else { Ok(()) }
}
