//! A backup that `quoratectl snapshot restore` has put into the data directory.
//!
//! ```text
//! <data-dir>/restore/db             the snapshot file, verified
//!                   /restore.json   the member and cluster that it was restored for
//!           /restore.part/          the same while the command runs, or after it was killed
//! ```
//!
//! All members of the cluster import the same file and therefore start with equal states. A member without the file
//! receives the state from the others.

use std::fs;
use std::io;

use serde::Deserialize;
use sha2::{Digest, Sha256};

use super::data::{Cleanup, DataImport};
use super::error::DataImportError;
use crate::bootstrap::{Backup, InitialMembership, LogTail};
use crate::config::{Config, InitialCluster, Url};
use crate::raft::BaseSnapshot;

/// The contents of `restore.json`, which correspond to the command's flags.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct RestoreOptions {
    name: String,
    initial_cluster: String,
    initial_cluster_token: String,
    bump_revision: i64,
    mark_compacted: bool,
    /// SHA-256 of the snapshot file.
    sha256: String,
}

/// Looks for a backup in the data directory.
pub(crate) fn find(config: &Config) -> Result<Option<DataImport>, DataImportError> {
    let data_dir = &config.data_dir;
    let dir = data_dir.join("restore");
    let part = data_dir.join("restore.part");
    if part.exists() && !dir.exists() {
        // Refuse to start: without the backup, the member would form an empty cluster.
        let reason = "`quoratectl snapshot restore` was interrupted; run it again";
        return Err(DataImportError::new(&part, reason));
    }
    // If the data directory is not a directory, or may not be read, opening it later reports a better error.
    if fs::metadata(&dir).is_err() {
        return Ok(None);
    }
    let path = dir.join("restore.json");
    let file = dir.join("db");
    let text = match fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(DataImportError::new(&path, error)),
    };
    let options: RestoreOptions =
        serde_json::from_str(&text).map_err(|error| DataImportError::new(&path, error))?;
    let cluster = InitialCluster::parse(&options.initial_cluster);
    let cluster = cluster.map_err(|error| DataImportError::new(&path, error))?;
    let Some(membership) =
        InitialMembership::from_flags(&cluster, &options.initial_cluster_token, &options.name)
    else {
        let reason = format!("the member {} is not in the initial cluster", options.name);
        return Err(DataImportError::new(&path, reason));
    };
    // Skip the check for a member without peers, which works with any peer URL.
    if membership.members.len() > 1 && !config.force_new_cluster {
        let restored = cluster.peer_urls(&options.name).unwrap_or_default();
        check_schemes(restored, config).map_err(|reason| DataImportError::new(&path, reason))?;
    }
    let backup = Backup::open(&file).map_err(|error| DataImportError::new(&file, error))?;
    let (term, index) = backup.applied();
    let RestoreOptions { bump_revision, mark_compacted, sha256, .. } = options;
    let cluster_id = membership.identity.cluster_id;
    let all = format!("{sha256} {cluster_id} {bump_revision} {mark_compacted}");
    let id = Sha256::digest(all.as_bytes());
    let id = u64::from_be_bytes(*id.first_chunk().expect("it is longer"));
    Ok(Some(DataImport {
        membership,
        // Avoid the id 0, which means that there is no data.
        initial_data: BaseSnapshot { term, index, id: id.max(1) },
        file,
        bump_revision,
        mark_compacted,
        tail: LogTail::default(),
        cleanup: Cleanup::Delete(dir),
    }))
}

/// Refuses the `restored` peer URLs if they and this member's listeners disagree on TLS, so that no peer could connect.
/// Otherwise the members would wait for each other forever.
fn check_schemes(restored: &[Url], config: &Config) -> Result<(), String> {
    let (listened, advertised) = (&config.listen_peer_urls, &config.initial_advertise_peer_urls);
    // A proxy may add TLS in front of the member. So `https://` is wrong only if the member advertises the same address
    // without TLS.
    let is_wrong = |url: &Url| {
        let mut own = advertised.iter().filter(|it| it.host_port() == url.host_port()).peekable();
        listened.iter().all(|it| it.is_secure() != url.is_secure())
            && (!url.is_secure() || (own.peek().is_some() && own.all(|it| !it.is_secure())))
    };
    if !restored.iter().all(is_wrong) {
        return Ok(());
    }
    let list = |urls: &[Url]| urls.iter().map(Url::as_str).collect::<Vec<_>>().join(",");
    Err(format!(
        "the backup was restored with the peer URL {}, but the member listens on {}, and only one of them uses TLS. \
         Empty the data directory, and restore again with the member's URLs",
        list(restored),
        list(listened)
    ))
}
