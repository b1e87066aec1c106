//! Downloads a snapshot from a member, and verifies its checksum.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

use quorate_etcd_files::packed::Writer;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_proto::etcdserverpb::{RangeRequest, ResponseHeader, SnapshotRequest, StatusRequest};
use sha2::{Digest, Sha256};

use super::file::{PIECE_BYTES, SUM_BYTES, Status, read_status};
use crate::client::{Client, Repeat, Session};
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::local::{Part, create_private};
use crate::terminal::progress::byte_bar;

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
pub(crate) async fn save(client: &Client, file: File) -> Result<(File, String), Error> {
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
            assert!(std::fs::read_dir(dir.path()).unwrap().next().is_none(), "{endpoint}");
        }
    }
}
