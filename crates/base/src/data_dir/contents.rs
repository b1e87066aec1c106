//! What a data directory holds. The server and `quoratectl` both ask here whether a directory has data.
//!
//! Nothing here changes or locks a file, so the member may be running.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::{fs, io};

use super::names::{
    DAMAGED_PREFIX, IDENTITY, LOCK, MEMBER, OLD_PREFIX, RESTORE, SNAP, STATE, TAKEOVER_LOG, WAL,
};
use super::placeholder;

/// What a data directory holds. If several variants apply, the first one counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Contents {
    /// The data of a member, which may be damaged.
    Member,
    /// The files of an etcd, which may be incomplete.
    Etcd,
    /// The log or the placeholder of a member that has lost its identity.
    Remains,
    /// A restore that the member has yet to import.
    Restore,
    /// Files with which a member starts as a new one: the state of an interrupted import, which the start discards, or an
    /// unused `--wal-dir` in the usual place of the log.
    Leftovers,
    /// At most what a waiting member leaves, a restore that is not in place, and files that were set aside.
    Nothing,
}

impl Contents {
    /// Inspects `data_dir`. If that is missing or may not be entered, the result is [`Contents::Nothing`], and the
    /// caller's next operation reports the reason.
    pub fn of(data_dir: &Path) -> Contents {
        let member = data_dir.join(MEMBER);
        let has_snap = member.join(SNAP).exists();
        if member.join(IDENTITY).exists() {
            Contents::Member
        } else if has_snap && !placeholder::exists(&member) {
            Contents::Etcd
        } else if has_snap || has_segments(&member.join(WAL)) {
            Contents::Remains
        } else if data_dir.join(RESTORE).exists() {
            Contents::Restore
        } else if has_content(&member.join(WAL))
            || entries(&member.join(STATE)).any(|path| path.is_dir() && has_content(&path))
        {
            Contents::Leftovers
        } else {
            Contents::Nothing
        }
    }

    /// The entry of the data directory that has data; `None` if a member would start there as a new one.
    pub fn data_entry(self) -> Option<&'static str> {
        match self {
            Contents::Member | Contents::Etcd | Contents::Remains => Some(MEMBER),
            Contents::Restore => Some(RESTORE),
            Contents::Leftovers | Contents::Nothing => None,
        }
    }
}

/// Whether `data_dir` has data, even damaged data. Neither a restore nor a new cluster may then take its place.
pub fn has_data(data_dir: &Path) -> bool {
    Contents::of(data_dir).data_entry().is_some()
}

/// Whether `wal` may have a log. If `--wal-dir` names that directory, it has a lock and an empty log from the first start on.
fn has_segments(wal: &Path) -> bool {
    let is_used = |name: &OsString| name != LOCK && has_content(&wal.join(name));
    names_in(wal).map_or_else(|_| wal.exists(), |names| names.iter().any(is_used))
}

/// Whether the separate log directory `wal_dir` has the log of a member, even a damaged one.
pub fn has_log(wal_dir: &Path) -> bool {
    wal_dir.join(IDENTITY).exists() || has_content(&wal_dir.join(WAL))
}

/// The entries of a separate log directory that a member or an etcd has written, in the order in which to move them.
pub fn log_entries(wal_dir: &Path) -> io::Result<Vec<OsString>> {
    let mut names = names_in(wal_dir)?;
    let has_log = has_log(wal_dir);
    names.retain(|name| {
        let is_etcds = Path::new(name).extension().is_some_and(|extension| extension == "wal");
        is_etcds || name == TAKEOVER_LOG || (has_log && (name == IDENTITY || name == WAL))
    });
    // The identity and the oldest segment come first. Without them, the rest is not mistaken for a whole log.
    names.sort();
    Ok(names)
}

/// Whether `name` is that of a directory with files that self-repair or the operator has set aside.
pub fn is_set_aside(name: &OsStr) -> bool {
    [DAMAGED_PREFIX, OLD_PREFIX].iter().any(|it| name.as_encoded_bytes().starts_with(it.as_bytes()))
}

/// Such a directory in the data directory or log directory `dir`.
pub fn find_set_aside(dir: &Path) -> Option<PathBuf> {
    entries(dir).find(|path| path.file_name().is_some_and(is_set_aside))
}

/// Whether a member has used `data_dir` or waited in it, even if its files have been set aside since.
pub fn has_had_member(data_dir: &Path) -> io::Result<bool> {
    let has_member = |dir: &Path| dir.join(MEMBER).symlink_metadata().is_ok();
    let names = names_in(data_dir)?;
    let mut set_aside = names.iter().filter(|name| is_set_aside(name));
    Ok(has_member(data_dir) || set_aside.any(|name| has_member(&data_dir.join(name))))
}

/// Whether `path` exists, and is not known to be an empty directory.
pub fn has_content(path: &Path) -> bool {
    fs::read_dir(path).map_or_else(|_| path.exists(), |mut entries| entries.next().is_some())
}

/// The names in the directory `dir`; none if it does not exist. The error names the directory.
pub fn names_in(dir: &Path) -> io::Result<Vec<OsString>> {
    match fs::read_dir(dir) {
        Ok(entries) => entries.map(|entry| Ok(entry?.file_name())).collect(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(io::Error::new(error.kind(), format!("{}: {error}", dir.display()))),
    }
}

/// The paths in `dir`, as far as it can be read.
fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    /// A directory with these empty files, and with these directories, whose paths end with a slash.
    fn directory(paths: &str) -> TempDir {
        let dir = TempDir::new().unwrap();
        for path in paths.split_whitespace() {
            let (parent, file) = path.rsplit_once('/').unwrap_or(("", path));
            fs::create_dir_all(dir.path().join(parent)).unwrap();
            if !file.is_empty() {
                fs::write(dir.path().join(path), "").unwrap();
            }
        }
        dir
    }

    #[test]
    fn contents_follow_from_the_files() {
        let waiting = "member/LOCK member/INIT member/DISCOVERED member/wal/ member/state/CURRENT \
                       member/state/state-1/ fixtures/peer/cert.pem";
        let unread = "restore.part/db restore.new/restore/db old-1/member/IDENTITY \
                      damaged-1/member/IDENTITY lost+found/a";
        for (paths, expected, is_data) in [
            ("", Contents::Nothing, false),
            (waiting, Contents::Nothing, false),
            (unread, Contents::Nothing, false),
            ("member/state/state-1/CHECKPOINT", Contents::Leftovers, false),
            ("restore/restore.json member/state/state-1/CHECKPOINT", Contents::Restore, true),
            ("member/wal/LOCK member/wal/wal/", Contents::Leftovers, false),
            ("member/wal/LOCK member/wal/wal/1.wal", Contents::Remains, true),
            ("restore/", Contents::Restore, true),
            ("member/wal/1.wal restore/restore.json", Contents::Remains, true),
            ("member/snap/db member/wal/0-0.wal", Contents::Etcd, true),
            ("member/snap/", Contents::Etcd, true),
            ("member/IDENTITY", Contents::Member, true),
            ("member/IDENTITY member/snap/db restore/restore.json", Contents::Member, true),
        ] {
            let dir = directory(paths);
            assert_eq!(Contents::of(dir.path()), expected, "{paths}");
            assert_eq!(has_data(dir.path()), is_data, "{paths}");
        }
        assert_eq!(Contents::of(&directory("").path().join("missing")), Contents::Nothing);
    }

    #[test]
    fn placeholder_is_not_mistaken_for_an_etcd() {
        let dir = directory("member/");
        placeholder::create(&dir.path().join(MEMBER)).unwrap();
        assert_eq!(Contents::of(dir.path()), Contents::Remains);
    }

    #[test]
    fn log_directory_has_entries_of_members_and_of_etcd() {
        for (paths, is_log, expected) in [
            ("LOCK wal/ old-1/IDENTITY lost+found/a", false, ""),
            ("wal/1.wal", true, "wal"),
            ("LOCK wal/ IDENTITY", true, "IDENTITY wal"),
            ("1-9.wal 0-0.wal quorate.next.log/", false, "0-0.wal 1-9.wal quorate.next.log"),
            // Self-repair leaves the guard behind, which must not keep the member from joining.
            ("quorate.wal damaged-1/IDENTITY", false, "quorate.wal"),
        ] {
            let dir = directory(paths);
            assert_eq!(has_log(dir.path()), is_log, "{paths}");
            assert_eq!(log_entries(dir.path()).unwrap().join(OsStr::new(" ")), expected);
        }
    }

    #[test]
    fn files_that_were_set_aside_are_found() {
        for name in ["old-20261218T170000.123Z", "old-incomplete", "damaged-1"] {
            let dir = directory(&format!("member/ {name}/"));
            assert_eq!(find_set_aside(dir.path()), Some(dir.path().join(name)));
        }
        assert_eq!(find_set_aside(directory("member/ older/").path()), None);
    }
}
