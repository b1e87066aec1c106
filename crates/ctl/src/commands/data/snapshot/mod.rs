//! `snapshot` and `defrag`.
//!
//! Snapshots have etcd's file format, followed by a SHA-256 checksum, so etcd's tools can read and restore them. Unlike
//! etcdctl, `save` verifies the checksum before it gives the file its final name.
//!
//! - [`mod@file`]: reads and verifies snapshot files
//! - [`restore`]: creates a data directory from a snapshot
//! - [`target`]: that directory during a restore, and after a failure
//! - [`members`]: the members that a backup records
//! - [`advertised`]: validates the peer URLs of `restore`

mod advertised;
mod file;
pub(crate) mod members;
pub(crate) mod restore;
pub(crate) mod target;

pub(crate) use file::{PIECE_BYTES, SUM_BYTES, Status, read_status};

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use quorate_etcd_files::packed::Writer;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_proto::etcdserverpb::{
    DefragmentRequest, RangeRequest, ResponseHeader, SnapshotRequest, StatusRequest,
};
use sha2::{Digest, Sha256};

use crate::client::{Client, Repeat, Session, now};
use crate::commands::cluster::endpoint;
use crate::commands::data::offline;
use crate::error::{Error, at};
use crate::flags::{GlobalFlags, parse_int};
use crate::local::{Part, create_private};
use crate::print::Format;
use crate::terminal::progress::byte_bar;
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

/// A snapshot that was saved and read back.
pub(crate) struct Verified {
    pub(crate) file: Part,
    pub(crate) status: Status,
    pub(crate) cluster_id: u64,
    /// A client of the member that sent it.
    pub(crate) source: Client,
}

/// Saves a snapshot to `path`, and verifies it by reading it back. The snapshot contains every write that completed
/// before this call. Tries the endpoints in turn. If all of them fail, no file is left. With `packs`, the file is
/// compressed.
pub(crate) async fn save_verified(
    flags: &GlobalFlags,
    path: &Path,
    packs: bool,
) -> Result<Verified, Error> {
    let all = Client::new(flags)?;
    if all.endpoints().count() == 1 {
        // It may be a load balancer, behind which the client finds a healthy member.
        return save_current(all, path, packs).await;
    }
    let mut endpoints = all.endpoints().peekable();
    while let Some(endpoint) = endpoints.next() {
        let one = GlobalFlags { endpoints: vec![endpoint.to_owned()], ..flags.clone() };
        let client = all.like(&one)?;
        let is_last = endpoints.peek().is_none();
        client.set_explains(is_last);
        match save_current(client, path, packs).await {
            // Try the next endpoint, unless the failure is local, such as a full disk, and would recur.
            Err(error) if !is_last && !matches!(error, Error::Io(_)) => {
                eprintln!("Warning: no backup from {endpoint}: {error}");
            }
            result => return result,
        }
    }
    Err(Error::NoEndpoints)
}

/// Saves a snapshot of one member; `client` must have only that member's endpoint. Fails if that member's state is
/// stale.
async fn save_current(client: Client, path: &Path, packs: bool) -> Result<Verified, Error> {
    let part = Part(path.to_owned());
    let file = Writer::new(create_private(&part.0)?, packs)?;
    // Use a linearizable read to get the revision that the snapshot must include. This detects a stale snapshot:
    // members serve `Snapshot` from their local state, even if they are partitioned or are learners.
    let read = RangeRequest { key: "health".into(), ..RangeRequest::default() };
    let read = client.call(Repeat::Safe, &read, |session, request| async move {
        KvClient::new(session.channel).range(request).await
    });
    let ResponseHeader { revision, cluster_id, .. } = read.await?.header.unwrap_or_default();
    receive(&client, file).await?.0.finish()?;
    let saved = part.0.clone();
    // Verify on another thread, so that signals are handled meanwhile.
    #[expect(clippy::disallowed_methods, reason = "a client is never simulated")]
    let verified = tokio::task::spawn_blocking(move || read_status(&saved));
    let status = verified.await.map_err(io::Error::other)??;
    if status.store_revision < revision {
        return Err(Error::General(format!(
            "the snapshot ends at revision {}, but the cluster was at {revision}",
            status.store_revision
        )));
    }
    Ok(Verified { file: part, status, cluster_id, source: client })
}

/// Saves a snapshot of the selected member to `file`, and returns the version of the server.
async fn save(client: &Client, file: File) -> Result<(File, String), Error> {
    // First check that the member responds within the command timeout. The snapshot itself may take much longer, even
    // before its first byte arrives.
    let status = |session: Session, request| async move {
        MaintenanceClient::new(session.channel).status(request).await
    };
    client.call(Repeat::Safe, &StatusRequest {}, status).await?;
    receive(client, file).await
}

/// Writes a snapshot to `file`, and returns the version of the server. Uses the connection that `client` used for its
/// most recent request.
async fn receive<W: Write + Send + 'static>(
    client: &Client,
    mut file: W,
) -> Result<(W, String), Error> {
    let session = client.session(None).await?;
    let request = session.request(SnapshotRequest {});
    let mut maintenance = MaintenanceClient::new(session.channel)
        .max_decoding_message_size(client.response_bytes_max());
    let mut parts = maintenance.snapshot(request).await?.into_inner();
    let mut version = String::new();
    let mut sum = Sha256::new();
    let mut unwritten = Vec::new();
    let progress = byte_bar();
    while let Some(part) = parts.message().await? {
        if version.is_empty() {
            version = part.version;
            progress.set_length(part.remaining_bytes + part.blob.len() as u64);
        }
        progress.inc(part.blob.len() as u64);
        unwritten.extend_from_slice(&part.blob);
        if unwritten.len() >= PIECE_BYTES + SUM_BYTES {
            // Hold back the last `SUM_BYTES`, because the stream ends with a checksum of all preceding bytes.
            let last = unwritten.split_off(unwritten.len() - SUM_BYTES);
            sum.update(&unwritten);
            file = write(file, std::mem::replace(&mut unwritten, last)).await?;
        }
    }
    progress.finish_and_clear();
    let (content, expected) = unwritten.split_at(unwritten.len().saturating_sub(SUM_BYTES));
    if sum.chain_update(content).finalize().as_slice() != expected {
        let text = "the checksum of the snapshot does not match: it was damaged in transit";
        return Err(Error::General(text.to_owned()));
    }
    Ok((write(file, unwritten).await?, version))
}

/// Writes to the file on another thread. A write to a pipe may block for a long time, and blocking the runtime would
/// make the connection time out.
async fn write<W: Write + Send + 'static>(mut file: W, bytes: Vec<u8>) -> io::Result<W> {
    #[expect(clippy::disallowed_methods, reason = "a client is never simulated")]
    let written = tokio::task::spawn_blocking(move || file.write_all(&bytes).map(|()| file));
    written.await.map_err(io::Error::other)?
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

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;
    use crate::flags::of_words;

    #[tokio::test]
    async fn members_that_do_not_answer_are_not_waited_for() {
        let mute = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = mute.local_addr().unwrap();
        let dir = tempfile::tempdir().unwrap();
        let missing = format!("unix://{}/missing", dir.path().display());
        for endpoint in [format!("http://{address}"), format!("https://{address}"), missing] {
            let words = [format!("--endpoints={endpoint}"), "--command-timeout=200ms".to_owned()];
            let flags = of_words(&words).unwrap();
            let error =
                save_verified(&flags, &dir.path().join("s.db"), false).await.map(drop).unwrap_err();
            assert!(matches!(error, Error::Deadline), "{endpoint}: {error}");
            assert!(fs::read_dir(dir.path()).unwrap().next().is_none(), "{endpoint}");
        }
    }
}
