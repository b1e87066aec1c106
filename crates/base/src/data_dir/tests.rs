//! Which data directories are accepted, and what remains after a crash.

use crate::identity::{ClusterId, MemberId};
use std::os::unix::fs::PermissionsExt;

use tempfile::TempDir;

use super::*;

const ME: Identity = Identity { cluster_id: ClusterId(0xc1), member_id: MemberId(0xa1) };
const OTHER: Identity = Identity { cluster_id: ClusterId(0xc1), member_id: MemberId(0xb2) };

fn open(dir: &TempDir) -> Result<DataDir, DataDirError> {
    DataDir::open(&dir.path().join("data"), None)
}

fn claimed(dir: &TempDir) -> DataDir {
    let mut opened = open(dir).unwrap();
    opened.claim(ME, ClusterVersion::default()).unwrap();
    opened
}

fn text_of<T: std::fmt::Debug>(result: Result<T, DataDirError>) -> String {
    result.unwrap_err().to_string()
}

#[test]
fn new_directory_is_private_and_keeps_its_owner() {
    let dir = TempDir::new().unwrap();
    let first = open(&dir).unwrap();
    assert_eq!(first.identity(), None);
    assert!(first.wal_dir().is_dir());
    assert!(first.current_state_dir().ends_with("data/member/state/state-1"));
    for path in ["data", "data/member", "data/member/wal", "data/member/state/state-1"] {
        let mode = dir.path().join(path).metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o700, "{path}");
    }
    drop(first);
    drop(claimed(&dir));
    let mut again = open(&dir).unwrap();
    assert_eq!(again.identity(), Some(ME));
    again.claim(ME, ClusterVersion::default()).unwrap();
}

#[test]
fn parent_directories_are_created() {
    let dir = TempDir::new().unwrap();
    let deep = dir.path().join("a/b/c");
    let data = DataDir::open(&deep, Some(&deep.join("wal/here"))).unwrap();
    assert!(data.wal_dir().is_dir());
    assert_eq!(dir.path().join("a/b").metadata().unwrap().permissions().mode() & 0o777, 0o700);
}

#[test]
fn locked_directory_is_refused_with_the_pid() {
    let dir = TempDir::new().unwrap();
    let held = open(&dir).unwrap();
    let text = text_of(open(&dir));
    assert!(text.contains("in use by another process"), "{text}");
    assert!(text.contains(&format!("pid {}", std::process::id())), "{text}");
    drop(held);
    open(&dir).unwrap();
}

#[test]
fn directory_of_another_member_is_refused() {
    let dir = TempDir::new().unwrap();
    let text = text_of(claimed(&dir).claim(OTHER, ClusterVersion::default()));
    assert!(text.contains("belongs to member a1 of cluster c1, not to member b2"), "{text}");
}

#[test]
fn directory_of_etcd_without_database_is_refused() {
    let dir = TempDir::new().unwrap();
    fs::create_dir_all(dir.path().join("data/member/snap")).unwrap();
    assert!(text_of(open(&dir)).contains("has files of an etcd, but not its database"));
    assert!(!dir.path().join("data/member/LOCK").exists(), "nothing is written into it");
}

#[test]
fn placeholder_exists_only_beside_an_identity_above_level_0() {
    let dir = TempDir::new().unwrap();
    let data = dir.path().join("data");
    let mut opened = claimed(&dir);
    opened.write_placeholder();
    assert!(!data.join("member/snap").exists());
    opened.record_version(ClusterVersion { level: level::LATEST, incarnation: 7 }).unwrap();
    assert!(placeholder::exists(&data.join(MEMBER)));
    drop(opened);
    fs::remove_file(data.join("member").join(IDENTITY)).unwrap();
    assert_eq!(open(&dir).unwrap().identity(), None);
    assert!(!data.join("member/snap").exists());
}

#[test]
fn placeholder_replaces_no_database() {
    let dir = TempDir::new().unwrap();
    let data = dir.path().join("data");
    let mut opened = claimed(&dir);
    fs::create_dir(data.join("member/snap")).unwrap();
    fs::write(data.join("member/snap/db"), [0; 4096]).unwrap();
    opened.record_version(ClusterVersion { level: level::LATEST, incarnation: 7 }).unwrap();
    assert!(!placeholder::exists(&data.join(MEMBER)));
}

#[test]
fn file_instead_of_a_directory_is_refused() {
    let dir = TempDir::new().unwrap();
    fs::write(dir.path().join("data"), b"").unwrap();
    let text = text_of(open(&dir));
    assert!(text.contains("make it a directory that this user may read and write"), "{text}");
}

#[test]
fn unusable_directory_is_named_with_its_whole_path_and_the_user() {
    let source = io::ErrorKind::PermissionDenied.into();
    let text = at(Path::new("default.etcd"))(source).to_string();
    let path = std::env::current_dir().unwrap().join("default.etcd");
    assert!(text.starts_with(&format!("cannot use {} (", path.display())), "{text}");
    assert!(text.contains(&format!("(uid {}, ", rustix::process::geteuid().as_raw())), "{text}");
}

#[test]
fn newer_format_is_refused() {
    let dir = TempDir::new().unwrap();
    drop(claimed(&dir));
    fs::write(dir.path().join("data/member/IDENTITY"), "quorate-data 3\nsomething new\n").unwrap();
    let text = text_of(open(&dir));
    assert!(text.contains("data format 3") && text.contains("start a newer Quorate"), "{text}");
}

/// A release must not change a directory whose feature level it does not support.
#[test]
fn unsupported_level_is_refused_by_name() {
    let dir = TempDir::new().unwrap();
    drop(claimed(&dir));
    let text = "quorate-data 2\nlevel 99\nrelease 9.1.0\nwhatever comes then\n";
    fs::write(dir.path().join("data/member/IDENTITY"), text).unwrap();
    let text = text_of(open(&dir));
    assert!(text.contains("level 99") && text.contains("release 9.1.0"), "{text}");
    assert!(text.contains(env!("CARGO_PKG_VERSION")) && text.contains("Nothing was changed"));
}

#[test]
fn recorded_version_never_decreases() {
    let dir = TempDir::new().unwrap();
    let level = Level(1);
    let identity = dir.path().join("data/member/IDENTITY");
    let mut opened = claimed(&dir);
    let first = fs::read_to_string(&identity).unwrap();
    assert!(first.starts_with("quorate-data 1\ncluster c1\n"), "level 0 keeps its format: {first}");
    opened.record_version(ClusterVersion { level, incarnation: 0xb }).unwrap();
    assert!(fs::read_to_string(&identity).unwrap().starts_with("quorate-data 2\nlevel 1\n"));
    opened.record_version(ClusterVersion::default()).unwrap();
    drop(opened);
    assert_eq!(open(&dir).unwrap().cluster_version(), ClusterVersion { level, incarnation: 0xb });
    assert_eq!(open(&dir).unwrap().identity(), Some(ME));
}

#[test]
fn every_changed_byte_of_the_identity_is_detected() {
    let dir = TempDir::new().unwrap();
    claimed(&dir).record_version(ClusterVersion { level: Level(1), incarnation: 0xb }).unwrap();
    let path = dir.path().join("data/member/IDENTITY");
    let good = fs::read(&path).unwrap();
    for at in 0..good.len() {
        let mut bad = good.clone();
        bad[at] ^= 1;
        fs::write(&path, &bad).unwrap();
        assert!(open(&dir).is_err(), "byte {at} of {}", good.escape_ascii());
    }
    for len in 0..good.len() {
        fs::write(&path, &good[..len]).unwrap();
        assert!(open(&dir).is_err(), "cut at {len}");
    }
    fs::write(&path, &good).unwrap();
    open(&dir).unwrap();
}

#[test]
fn log_without_identity_and_identity_without_log_are_refused() {
    let dir = TempDir::new().unwrap();
    drop(claimed(&dir));
    let member = dir.path().join("data/member");
    fs::write(member.join("wal/1.wal"), b"data").unwrap();
    drop(open(&dir).unwrap());
    fs::rename(member.join("IDENTITY"), member.join("hidden")).unwrap();
    assert!(text_of(open(&dir)).contains("no IDENTITY file that names its owner"));
    fs::rename(member.join("hidden"), member.join("IDENTITY")).unwrap();
    fs::remove_dir_all(member.join("wal")).unwrap();
    assert!(text_of(open(&dir)).contains("the log is missing"));
}

#[test]
fn log_in_its_own_directory_is_protected() {
    let dir = TempDir::new().unwrap();
    let data = dir.path().join("data");
    let wal = dir.path().join("wal");
    let mut first = DataDir::open(&data, Some(&wal)).unwrap();
    first.claim(ME, ClusterVersion::default()).unwrap();
    assert_eq!(first.wal_dir(), wal.join("wal"));
    drop(first);

    assert!(text_of(DataDir::open(&data, None)).contains("was created with --wal-dir"));
    let elsewhere = dir.path().join("elsewhere");
    let text = text_of(DataDir::open(&data, Some(&elsewhere)));
    assert!(text.contains("has no log of this member"), "{text}");
    let mut intruder = DataDir::open(&dir.path().join("intruder"), Some(&wal)).unwrap();
    assert!(
        text_of(intruder.claim(OTHER, ClusterVersion::default())).contains("belongs to member a1")
    );
    drop(intruder);
    assert_eq!(DataDir::open(&data, Some(&wal)).unwrap().identity(), Some(ME));

    let plain = TempDir::new().unwrap();
    drop(claimed(&plain));
    let text = text_of(DataDir::open(&plain.path().join("data"), Some(&wal)));
    assert!(text.contains("was created without --wal-dir"), "{text}");
}

#[test]
fn switch_keeps_the_old_state_until_removal() {
    let dir = TempDir::new().unwrap();
    let mut data = claimed(&dir);
    let old = data.current_state_dir();
    let first = data.new_staging_dir().unwrap();
    let second = data.new_staging_dir().unwrap();
    assert_ne!(first.path(), second.path(), "each snapshot gets a directory of its own");
    let flipped = second.path().to_owned();
    fs::write(flipped.join("f"), b"second").unwrap();
    data.switch_to(second).unwrap();
    assert_eq!(data.current_state_dir(), flipped);
    assert!(flipped.join("f").exists(), "the files are not moved");
    assert!(old.exists(), "the old state may still be open");
    data.remove_stale_states().unwrap();
    assert!(!old.exists());
    assert!(first.path().exists(), "it can still become the current state");
    drop((data, first));
    assert_eq!(open(&dir).unwrap().current_state_dir(), flipped);
}

#[test]
fn crash_before_the_switch_keeps_the_old_state() {
    let dir = TempDir::new().unwrap();
    let data = claimed(&dir);
    fs::write(data.current_state_dir().join("f"), b"old").unwrap();
    let state = dir.path().join("data/member/state");
    // Create the files that `switch_to` leaves if it crashes before it renames the new CURRENT.
    let staged = ["state-2", "state-3"].map(|name| state.join(name));
    staged.iter().for_each(|path| fs::create_dir(path).unwrap());
    fs::write(state.join("CURRENT.tmp"), "stat").unwrap();
    drop(data);
    let data = open(&dir).unwrap();
    assert_eq!(fs::read(data.current_state_dir().join("f")).unwrap(), b"old");
    assert!(staged.iter().all(|path| !path.exists()));
}

/// Regression: interrupted snapshots kept their directories until the next start, and filled the disk.
#[test]
fn unused_staging_directory_is_removed_when_dropped() {
    let dir = TempDir::new().unwrap();
    let mut data = claimed(&dir);
    let state = dir.path().join("data/member/state");
    let names = || {
        let entries = fs::read_dir(&state).unwrap();
        let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name()).collect();
        names.sort();
        names
    };
    for _ in 0..3 {
        let staging = data.new_staging_dir().unwrap();
        fs::create_dir(staging.path().join("d")).unwrap();
        let file = staging.path().join("d/f");
        fs::write(&file, b"half").unwrap();
        let open = File::open(&file).unwrap();
        drop(staging);
        assert_eq!(names(), ["CURRENT", "state-1"]);
        assert_eq!(open.metadata().unwrap().len(), 0, "a storage that failed uses no space");
    }
    // After an error it is unknown whether CURRENT names the directory.
    let staging = data.new_staging_dir().unwrap();
    fs::create_dir(state.join("CURRENT.tmp")).unwrap();
    data.switch_to(staging).unwrap_err();
    assert_eq!(names(), ["CURRENT", "CURRENT.tmp", "state-1", "state-2"]);
}

#[test]
fn missing_pointer_is_restored_only_without_an_owner() {
    let dir = TempDir::new().unwrap();
    drop(open(&dir).unwrap());
    let current = dir.path().join("data/member/state/CURRENT");
    fs::remove_file(&current).unwrap();
    drop(claimed(&dir));
    fs::remove_file(&current).unwrap();
    assert!(text_of(open(&dir)).contains("CURRENT is damaged (the file is missing)"));
    fs::write(&current, "state-9\n").unwrap();
    assert!(text_of(open(&dir)).contains("the state directory it names is missing"));
}
