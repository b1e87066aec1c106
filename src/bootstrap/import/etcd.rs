//! Takes over the data directory of a stopped etcd, so that replacing the binary keeps the data.
//!
//! **Invariant:** the data is not taken over while any etcd member of the same cluster still responds, because that
//! member could accept writes that would then be lost. etcd's files are only read, and stay in place until this member
//! can start with data of its own; see [`super::takeover`].

use std::error::Error;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use http::Request;
use quorate_base::config::Config;
use quorate_base::data_dir::names::{MEMBER, SNAP, WAL};
use quorate_base::data_dir::{Contents, etcd_database};
use quorate_base::identity::{ClusterId, Identity, MemberId};
use quorate_base::tls::{self, Socket, Tls};
use quorate_etcd_files::log::Log;
use quorate_raft::{BaseSnapshot, Restore};
use quorate_tasks as tasks;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::data::{Cleanup, DataImport};
use super::error::DataImportError;
use super::takeover::{self, Takeover};
use crate::bootstrap::settings::{check_restored, check_served};
use crate::bootstrap::{Backup, InitialMembership, LogTail};

/// How often to check whether the etcd cluster that is being imported still runs on another host.
const ETCD_POLL: Duration = Duration::from_millis(200);

/// The number of such checks between log messages.
const ETCD_POLLS_PER_LOG_LINE: u32 = 50;

/// The timeout for each of these checks.
const ETCD_TIMEOUT: Duration = Duration::from_secs(1);

/// The term of the files that `etcdutl snapshot restore` writes. etcd elects its first leader in a later one.
const RESTORED_TERM: u64 = 1;

/// Looks for the files of an etcd, and waits until all etcd members of its cluster are stopped.
pub(crate) fn find(config: &Config, tls: &Tls) -> Result<Option<DataImport>, DataImportError> {
    takeover::undo_v0_2(config)?;
    let member = config.data_dir.join(MEMBER);
    if Contents::of(&config.data_dir) != Contents::Etcd || !etcd_database(&member).exists() {
        return Ok(None);
    }
    let takeover = Takeover::begin(config)?;
    let refused = |error: Box<dyn Error>| {
        let reason = format!(
            "{error}. Nothing was changed. As an alternative, use a snapshot: etcdctl snapshot save FILE, then \
             quoratectl snapshot restore FILE"
        );
        DataImportError::new(&member, reason)
    };
    let wal_dir = config.wal_dir.clone().unwrap_or_else(|| member.join(WAL));
    let EtcdFiles { file, backup, log, initial_data } =
        EtcdFiles::read(&member, &wal_dir).map_err(refused)?;
    let identity = Identity { cluster_id: ClusterId(log.cluster), member_id: MemberId(log.member) };
    let (_, index) = backup.applied();
    let read = || {
        let tail = LogTail::decode(log.into_entries(index)?)?;
        let members = backup.members(&tail)?;
        if !members.contains_key(&identity.member_id.0) {
            let member = identity.member_id;
            return Err(format!("member {member} is not a voter of its cluster").into());
        }
        Ok((tail, members))
    };
    let (tail, members) = read().map_err(refused)?;
    let checked = if initial_data.term > RESTORED_TERM {
        check_served(config, identity, &members, false)
    } else {
        check_restored(config, &members)
    };
    checked.map_err(|error| DataImportError::new(&member, error))?;
    if tail.v2_writes() > 0 {
        tracing::warn!(
            writes = tail.v2_writes(),
            "clients of this etcd wrote keys through API v2, which are not taken over"
        );
    }
    let others = members.iter().filter(|(id, _)| **id != identity.member_id.0);
    let urls = others.flat_map(|(_, node)| node.peer_urls.iter().map(String::as_str));
    wait_until_stopped(urls.collect(), tls);
    tracing::info!(
        cluster = %identity.cluster_id,
        member = %identity.member_id,
        term = initial_data.term,
        index = initial_data.index,
        "found the data of an etcd"
    );
    Ok(Some(DataImport {
        membership: InitialMembership {
            identity,
            members,
            joins: false,
            records: None,
            waiting: std::sync::Arc::default(),
        },
        initial_data,
        file,
        bump_revision: 0,
        mark_compacted: false,
        is_copy: false,
        tail,
        cleanup: Cleanup::Takeover(takeover),
    }))
}

/// The files of an etcd.
struct EtcdFiles {
    file: PathBuf,
    backup: Backup,
    log: Log,
    initial_data: BaseSnapshot,
}

impl EtcdFiles {
    fn read(member: &Path, wal_dir: &Path) -> Result<EtcdFiles, Box<dyn Error>> {
        let mut file = etcd_database(member);
        let mut backup = Backup::open(&file)?;
        let log = Log::read(wal_dir, backup.applied().1)?;
        let (_, snapshot) = log.snapshot();
        if snapshot > backup.applied().1 {
            // etcd had recorded a snapshot from the leader in its log, but was stopped before it replaced its database
            // with that snapshot.
            file = member.join(SNAP).join(format!("{snapshot:016x}.snap.db"));
            backup = Backup::open(&file).map_err(|error| {
                format!(
                    "etcd was stopped while it installed {}, which cannot be read: {error}",
                    file.display()
                )
            })?;
            if backup.applied().1 < snapshot {
                return Err(format!("{} lacks entries of its log", file.display()).into());
            }
        }
        // Like etcd, refuse a log that ends before the last entry that was applied to the database. A crash can leave
        // such a log, because a leader may apply committed entries while it is still writing them to its own log.
        if log.last.1 < backup.applied().1 {
            return Err(format!(
                "the log in {} ends at entry {}, but {} includes entry {}: after damage or a crash, writes \
                 are missing; use the data of another member",
                wal_dir.display(),
                log.last.1,
                file.display(),
                backup.applied().1
            )
            .into());
        }
        let (term, index) = log.last.max(backup.applied());
        // The random id breaks ties between members whose last entry is the same. It does not matter which member wins,
        // because their data is equivalent.
        let id = fastrand::u64(1..);
        // Nothing shows whether etcdutl has restored the same file on another member.
        let restore = (term <= RESTORED_TERM).then_some(Restore { digest: id, bump_revision: 0 });
        let initial_data = BaseSnapshot { term, index, id, restore, moment: None };
        Ok(EtcdFiles { file, backup, log, initial_data })
    }
}

/// Returns once no etcd responds at any of `urls`.
fn wait_until_stopped(urls: Vec<&str>, tls: &Tls) {
    let mut attempts = 0;
    while let Some((url, reason)) = urls.iter().find_map(|url| Some((url, running_etcd(url, tls)?)))
    {
        if attempts % ETCD_POLLS_PER_LOG_LINE == 0 {
            tracing::warn!(
                url,
                reason,
                "an etcd of this cluster still runs: stop all etcd members first"
            );
        }
        attempts += 1;
        std::thread::sleep(ETCD_POLL);
    }
}

/// If an etcd seems to run at the peer URL `url`, returns the reason for assuming so. A server also counts as running
/// if it accepts the connection but does not respond, or if the TLS handshake with it fails.
fn running_etcd(url: &str, tls: &Tls) -> Option<String> {
    let (scheme, rest) = url.split_once("://")?;
    let address = rest.trim_end_matches('/');
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return Some(format!("it cannot be asked: {error}")),
    };
    let ask = async |at: SocketAddr| {
        let stream = timeout(ETCD_TIMEOUT, TcpStream::connect(at)).await.ok()?.ok()?;
        match timeout(ETCD_TIMEOUT, is_etcd(stream, scheme, address, tls)).await {
            Ok(Ok(is_etcd)) => is_etcd.then(|| "it responds".to_owned()),
            // Count a TLS failure as running: the certificates of one side may be wrong.
            Ok(Err(error)) if error.kind() == io::ErrorKind::InvalidData => {
                Some(format!("TLS failed: {error}"))
            }
            Ok(Err(_)) => None,
            // Count a timeout as running: the process may be suspended, and continue later.
            Err(_) => Some("it accepts connections".to_owned()),
        }
    };
    address.to_socket_addrs().ok()?.find_map(|at| tasks::block_on(&runtime, ask(at)))
}

/// Part of the response of a running etcd.
const HEALTHY: &[u8] = br#""OK":true"#;

/// Requests the page that etcd's members use as a health check. Quorate does not serve that page, so a response
/// identifies an etcd. `/version` would not do, because Quorate answers it just like etcd.
async fn is_etcd(stream: TcpStream, scheme: &str, address: &str, tls: &Tls) -> io::Result<bool> {
    let socket = match (scheme, &tls.calls) {
        ("https", Some(calls)) => tls::connect_http1(&calls.get(), address, stream).await?,
        ("https", None) => {
            let reason = "this member has no TLS flags for its peers";
            return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
        }
        _ => Socket::Plain(stream),
    };
    let request = Request::get("/raft/probing");
    let page = quorate_http1::send(socket, address, request, Bytes::new()).await?;
    Ok(memchr::memmem::find(page.body(), HEALTHY).is_some())
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;
    use std::sync::Arc;

    use quorate_base::metrics::Metrics;

    use super::*;

    /// Regression: with wrong TLS flags, the data was taken over while other members of etcd still ran.
    #[test]
    fn failed_handshake_counts_as_running() {
        let folder = tempfile::tempdir().unwrap();
        let data = format!("--data-dir={}", folder.path().display());
        let flags = ["--peer-auto-tls".to_owned(), data];
        let config = Config::from_env(flags, [("", ""); 0], |_| unreachable!("no --config-file"));
        let tls = Tls::open(&config.unwrap().config, &Arc::new(Metrics::default())).unwrap();

        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("https://{}", listener.local_addr().unwrap());
        let reason = std::thread::scope(|threads| {
            threads.spawn(|| {
                let (mut stream, _) = listener.accept().unwrap();
                // The alert `unknown_ca`.
                stream.write_all(&[21, 3, 3, 0, 2, 2, 48]).unwrap();
                // Read everything first: closing with unread data would reset the connection.
                stream.read_to_end(&mut Vec::new()).unwrap();
            });
            running_etcd(&url, &tls)
        });
        let reason = reason.expect("the server counts as running");
        assert!(reason.starts_with("TLS failed"), "{reason}");
    }
}
