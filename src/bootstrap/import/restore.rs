//! A backup that `quoratectl snapshot restore` or `backup restore` has put into the data directory.
//!
//! ```text
//! <data-dir>/restore/db             the snapshot file, verified
//!                   /state/         or else a state that was rebuilt from a continuous backup
//!                   /restore.json   the member and cluster that it was restored for
//!           /restore.part/          the same while the command runs, or after it was killed; empty after a failure
//! ```
//!
//! All members of the cluster import the same file and therefore start with equal states. A member without the file
//! receives the state from the others.

use std::fs;
use std::io;

use quorate_base::config::{Config, InitialCluster, Url};
use quorate_base::data_dir::names::{
    DATABASE, RESTORE, RESTORE_OPTIONS, STATE, UNFINISHED_RESTORE,
};
use quorate_raft::{BaseSnapshot, Moment, Restore};
use quorate_state::revision;
use quorate_tasks::clock;
use serde::Deserialize;
use sha2::{Digest, Sha256};

use super::data::{Cleanup, DataImport};
use super::error::DataImportError;
use crate::bootstrap::settings::check_restored;
use crate::bootstrap::{Backup, InitialMembership, LogTail};

/// The contents of `restore.json`, which correspond to the command's flags.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct RestoreOptions {
    name: String,
    initial_cluster: String,
    initial_cluster_token: String,
    /// Whether the command was given no list. The three fields above then describe a single member, which counts only if
    /// the settings describe no cluster.
    #[serde(default)]
    members_from_settings: bool,
    /// Missing for a copy, which keeps its revisions.
    #[serde(default)]
    bump_revision: i64,
    /// The resulting revision, if it was derived from the clock. Another member's amount is then as good.
    skips_to: Option<u64>,
    mark_compacted: bool,
    #[serde(default)]
    copy: bool,
    /// Identifies the data. For a snapshot file, it is the checksum.
    sha256: String,
    /// The term and the index of the last entry in `state/`; `None` for a snapshot file.
    position: Option<(u64, u64)>,
    /// The id of the history that `backup restore` has chosen.
    history: Option<u32>,
    /// The time of the last write in that history's chosen moment.
    #[serde(default)]
    last_write_ms: u64,
}

impl RestoreOptions {
    /// The number of revisions to skip now. Another recovery may have used those that were unused when the restore ran.
    fn current_bump(&self) -> i64 {
        let clock = revision::of_clock(clock::unix_ms());
        let passed = self.skips_to.map_or(0, |skips_to| clock.saturating_sub(skips_to));
        self.bump_revision.saturating_add_unsigned(passed)
    }
}

/// Whether a restore into the data directory has begun, and has not succeeded.
pub(crate) fn is_unfinished(config: &Config) -> bool {
    config.data_dir.join(UNFINISHED_RESTORE).exists()
}

/// Whether [`find`] would find a backup.
pub(crate) fn is_finished(config: &Config) -> bool {
    config.data_dir.join(RESTORE).join(RESTORE_OPTIONS).exists()
}

/// Keeps the member from forming an empty cluster, as a failed restore does.
pub(crate) fn mark_unfinished(config: &Config) -> Result<(), DataImportError> {
    let part = config.data_dir.join(UNFINISHED_RESTORE);
    fs::create_dir_all(&part).map_err(|error| DataImportError::new(&part, error))
}

/// Removes the remains of a restore, once the member belongs to a cluster.
pub(crate) fn discard_unfinished(config: &Config) {
    // A failure only wastes space, because a member with data ignores the directory.
    fs::remove_dir_all(config.data_dir.join(UNFINISHED_RESTORE)).ok();
}

/// Looks for a backup in the data directory.
pub(crate) fn find(config: &Config) -> Result<Option<DataImport>, DataImportError> {
    let dir = config.data_dir.join(RESTORE);
    // If the data directory is not a directory, or may not be read, opening it later reports a better error.
    if fs::metadata(&dir).is_err() {
        return Ok(None);
    }
    let path = dir.join(RESTORE_OPTIONS);
    let text = match fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(DataImportError::new(&path, error)),
    };
    let options: RestoreOptions =
        serde_json::from_str(&text).map_err(|error| DataImportError::new(&path, error))?;
    let (cluster, token, name) =
        members_of(&options, config).map_err(|reason| DataImportError::new(&path, reason))?;
    let Some(membership) = InitialMembership::from_flags(&cluster, token, name) else {
        let reason = format!("the member {name} is not in the initial cluster");
        return Err(DataImportError::new(&path, reason));
    };
    check_restored(config, &membership.members)
        .map_err(|error| DataImportError::new(&dir, error))?;
    // Skip the check for a member without peers, which works with any peer URL.
    if membership.members.len() > 1 && !config.force_new_cluster {
        let restored = cluster.peer_urls(name).unwrap_or_default();
        check_schemes(restored, config).map_err(|reason| DataImportError::new(&path, reason))?;
    }
    let last_write_ms = options.last_write_ms;
    let bump = options.skips_to.map_or(options.bump_revision.to_string(), |_| "clock".to_owned());
    let bump_revision = options.current_bump();
    let RestoreOptions { mark_compacted, copy, sha256, position, history, .. } = options;
    let file = dir.join(if position.is_some() { STATE } else { DATABASE });
    let ((term, index), incarnation) = match position {
        Some(position) => (position, 0),
        None => {
            let backup = Backup::open(&file).map_err(|error| DataImportError::new(&file, error))?;
            (backup.applied(), backup.incarnation)
        }
    };
    let cluster_id = membership.identity.cluster_id;
    let kind = if copy { " copy" } else { "" };
    let all = format!("{sha256} {cluster_id} {bump} {mark_compacted}{kind}");
    let hash = Sha256::digest(all.as_bytes());
    let hash = u32::from_be_bytes(*hash.first_chunk().expect("it is longer"));
    // The lower half of an incarnation names the cluster's history in backups, and the upper half names its parent.
    // Avoid the id 0, which means that there is no data.
    let parent = history.map_or(incarnation, u64::from) << 32;
    let id = parent | u64::from(fastrand::u32(1..));
    let digest = parent | u64::from(hash.max(1));
    let restore = Some(Restore { digest, bump_revision: bump_revision.cast_unsigned() });
    let moment = history.map(|history| Moment { history, index, last_write_ms });
    Ok(Some(DataImport {
        membership,
        initial_data: BaseSnapshot { term, index, id, restore, moment },
        file,
        bump_revision,
        mark_compacted,
        is_copy: copy,
        tail: LogTail::default(),
        cleanup: Cleanup::Delete(dir),
    }))
}

/// The members of the restored cluster, its token, and the name of this member.
fn members_of<'a>(
    options: &'a RestoreOptions,
    config: &'a Config,
) -> Result<(InitialCluster, &'a str, &'a str), String> {
    let token = &config.initial_cluster_token;
    let lists_several =
        config.initial_cluster.members(token).len() > 1 && !config.force_new_cluster;
    if !options.members_from_settings || !(lists_several || config.members.is_some()) {
        let cluster =
            InitialCluster::parse(&options.initial_cluster).map_err(|error| error.to_string())?;
        return Ok((cluster, &options.initial_cluster_token, &options.name));
    }
    if config.is_unlisted() {
        return Err("the restored cluster gets the members of --quorate-members, which lacks this machine. Correct the \
                    list, and start the member again"
            .to_owned());
    }
    Ok((config.initial_cluster.clone(), token, &config.name))
}

/// Refuses the `restored` peer URLs if they and this member's listeners disagree on TLS, so that no peer could connect.
/// Otherwise the members would wait for each other forever.
fn check_schemes(restored: &[Url], config: &Config) -> Result<(), String> {
    let listened = &config.listen_peer_urls;
    let advertised = &config.initial_advertise_peer_urls;
    // A proxy may add TLS in front of the member. So `https://` is wrong only if the member advertises the same address
    // without TLS.
    let is_wrong = |url: &Url| {
        let mut own = advertised.iter().filter(|it| it.has_address_of(url)).peekable();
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
