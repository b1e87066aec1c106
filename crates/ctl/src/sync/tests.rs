//! Tests of the directory of `sync` on a real file system, without a cluster.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::mem::MaybeUninit;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};

use super::directory::{Directory, Layout};
use super::disk::Access;
use super::files::Files;
use super::generation::{self, Generation, Label};
use super::volume::{RESERVED, Volume};

/// The part of `sync` under test: it turns changes into files, without a cluster or a command to run.
struct Subject {
    files: Files,
    directory: Directory,
}

impl Subject {
    fn open(path: &Path, mode: u32) -> Self {
        Self::with_layout(path, Layout::Link, mode)
    }

    fn volume(path: &Path) -> Self {
        Self::with_layout(path, Layout::Volume, 0o644)
    }

    fn with_layout(path: &Path, layout: Layout, mode: u32) -> Self {
        let directory = Directory::open(path, layout, mode, Access::Open).unwrap();
        Self { files: Files::new(b"", layout.reserved()), directory }
    }

    /// Publishes one revision. An empty value deletes its key.
    fn write(&mut self, changes: &[(&str, &str)]) {
        if let Some(staged) = self.stage(changes) {
            self.directory.switch(staged, &mut self.files).unwrap();
        }
    }

    fn stage(&mut self, changes: &[(&str, &str)]) -> Option<Generation> {
        let bytes = |text: &str| Bytes::copy_from_slice(text.as_bytes());
        let changes = changes
            .iter()
            .map(|(key, value)| (bytes(key), (!value.is_empty()).then(|| bytes(value))));
        self.files.apply(changes);
        self.directory.stage(Label::default(), &self.files).unwrap()
    }

    fn expire(&mut self) {
        self.directory.expire(&self.files).unwrap();
    }
}

/// The files below `root` with their content. Fails on empty subdirectories.
fn contents(root: &Path) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(root).unwrap().map(Result::unwrap) {
        let name = entry.file_name().into_string().unwrap();
        if RESERVED.contains(&name.as_str()) {
            continue;
        }
        if entry.file_type().unwrap().is_dir() {
            let inner = contents(&entry.path());
            assert!(!inner.is_empty(), "{name} is empty");
            found.extend(inner.into_iter().map(|(path, text)| (format!("{name}/{path}"), text)));
        } else {
            found.insert(name, fs::read_to_string(entry.path()).unwrap());
        }
    }
    found
}

fn listing(root: &Path) -> String {
    let files: Vec<String> =
        contents(root).iter().map(|(path, text)| format!("{path}={text}")).collect();
    files.join(" ")
}

fn scratch() -> (tempfile::TempDir, PathBuf) {
    let parent = tempfile::tempdir().unwrap();
    let path = parent.path().join("config");
    (parent, path)
}

fn refusal(path: &Path) -> String {
    Directory::open(path, Layout::Link, 0o644, Access::Open)
        .err()
        .expect("the path is refused")
        .to_string()
}

#[test]
fn random_revisions_are_exact_and_replaced_ones_stay_intact() {
    check_random_revisions(Layout::Link, "");
}

#[test]
fn random_revisions_of_a_volume_are_exact() {
    check_random_revisions(Layout::Volume, "..data");
}

/// `link` is the relative path of the link that switches.
fn check_random_revisions(layout: Layout, link: &str) {
    let seed =
        std::env::var("QUORATE_SEED").map_or_else(|_| fastrand::u64(..), |it| it.parse().unwrap());
    eprintln!("QUORATE_SEED={seed}");
    let mut random = fastrand::Rng::with_seed(seed);
    let (_parent, path) = scratch();
    let mut subject = Subject::with_layout(&path, layout, 0o644);
    let mut keys = BTreeMap::new();
    let mut readers: Vec<(PathBuf, BTreeMap<String, String>)> = Vec::new();
    let names = ["a", "a.b", "a/b", "a/b/c", "a/b/d", "a/c", "b", "b/a/a", "../x", "a//b"];
    for _ in 0..100 {
        let count = random.usize(1..4);
        let change =
            |_| (names[random.usize(..names.len())], ["", "", "1", "2"][random.usize(..4)]);
        let changes: Vec<_> = (0..count).map(change).collect();
        keys.extend(changes.iter().copied());
        // A check rejects some revisions.
        if random.usize(..4) == 0 {
            if let Some(staged) = subject.stage(&changes) {
                generation::delete(&staged.path).unwrap();
            }
            subject.expire();
            continue;
        }
        subject.write(&changes);
        keys.retain(|key, value| !value.is_empty() && !["../x", "a//b"].contains(key));
        let is_file = |key: &str| !keys.keys().any(|other| other.starts_with(&format!("{key}/")));
        let files = keys.iter().filter(|(key, _)| is_file(key));
        let expected: BTreeMap<_, _> =
            files.map(|(key, value)| (key.to_string(), value.to_string())).collect();
        assert_eq!(contents(&path), expected);
        readers.push((path.join(link).canonicalize().unwrap(), expected));
        // A path that was resolved earlier still shows the revision of that time, or is gone.
        readers.retain(|(resolved, _)| resolved.exists());
        for (resolved, expected) in &readers {
            assert_eq!(contents(resolved), *expected);
        }
        (0..random.usize(..3)).for_each(|_| subject.expire());
    }
}

#[test]
fn change_touches_only_its_file_when_there_is_a_spare() {
    let (_parent, path) = scratch();
    let mut subject = Subject::open(&path, 0o644);
    subject.write(&[("same/a", "1"), ("changed", "1")]);
    subject.directory.add_spare(&subject.files).unwrap();
    // Compare the ctime, too, because it changes whenever a hard link to the file is created.
    let status = || {
        let file = fs::metadata(path.join("same/a")).unwrap();
        (file.ino(), file.ctime(), file.ctime_nsec(), file.nlink())
    };
    let before = status();
    for value in ["2", "3", "4"] {
        subject.write(&[("changed", value)]);
        assert_eq!(status(), before);
        subject.expire();
    }
    assert_eq!(listing(&path), "changed=4 same/a=1");
}

#[test]
fn old_values_disappear_after_the_grace_period() {
    let (parent, path) = scratch();
    let mut subject = Subject::open(&path, 0o644);
    (0..10).for_each(|number| subject.write(&[("secret", &format!("value {number}"))]));
    let store = parent.path().join(".config.sync");
    assert_eq!(contents(&store).len(), 11, "ten generations and the lock");
    while subject.directory.next_expiry().is_some() {
        subject.expire();
    }
    let mut left = contents(&store);
    left.remove("lock");
    assert!(left.len() <= 5 && left.values().all(|text| text == "value 9"), "{left:?}");
}

#[test]
fn restart_repairs_files_and_keeps_equal_ones() {
    let (parent, path) = scratch();
    let mut subject = Subject::open(&path, 0o644);
    subject.write(&[("same", "1"), ("edited", "1"), ("deleted", "1")]);
    assert!(refusal(&path).contains("another sync"));
    let inode = fs::metadata(path.join("same")).unwrap().ino();
    drop(subject);
    fs::write(path.join("edited"), "2").unwrap();
    let store = parent.path().join(".config.sync");
    fs::create_dir_all(store.join("rev-spare-0/half")).unwrap();
    symlink("nowhere", store.join("next")).unwrap();
    let mut subject = Subject::open(&path, 0o644);
    assert_eq!(listing(&path), "deleted=1 edited=2 same=1", "nothing changes before a revision");
    subject.write(&[("same", "1"), ("edited", "1")]);
    assert_eq!(listing(&path), "edited=1 same=1");
    assert_eq!(fs::metadata(path.join("same")).unwrap().ino(), inode);
    subject.expire();
    assert_eq!(fs::read_dir(store).unwrap().count(), 2, "one generation and the lock");
}

#[test]
fn foreign_files_are_never_replaced() {
    let (parent, path) = scratch();
    fs::create_dir(&path).unwrap();
    fs::write(path.join("mine"), "1").unwrap();
    symlink(&path, parent.path().join("link")).unwrap();
    assert!(refusal(&path).contains("contains files that sync did not write"));
    assert!(refusal(&path.join("mine")).contains("is not a directory"));
    assert!(refusal(&parent.path().join("link/")).contains("is a symbolic link"));
    assert!(refusal(&path.join("..")).contains("cannot be replaced"));
    assert_eq!(fs::read_dir(&parent).unwrap().count(), 2, "a refusal creates nothing");
    Subject::open(&path.join("new/current/"), 0o644).write(&[("a", "2")]);
    assert_eq!(listing(&path.join("new/current")), "a=2");
    assert_eq!(fs::read(path.join("mine")).unwrap(), b"1");
}

#[test]
fn links_in_the_directory_are_not_followed() {
    let (_parent, path) = scratch();
    let outside = tempfile::tempdir().unwrap();
    fs::write(outside.path().join("a"), "mine").unwrap();
    let mut subject = Subject::open(&path, 0o644);
    subject.write(&[("x", "1")]);
    symlink(outside.path(), path.join("link")).unwrap();
    subject.write(&[("x", "2")]);
    subject.expire();
    subject.write(&[("link/a", "1"), ("link/b", "1")]);
    assert_eq!(listing(&path), "link/a=1 link/b=1 x=2");
    assert_eq!(listing(outside.path()), "a=mine");
}

#[test]
fn generation_that_was_tampered_with_is_not_reused() {
    let (_parent, path) = scratch();
    let mut subject = Subject::open(&path, 0o644);
    subject.write(&[("a/b", "1"), ("x", "1")]);
    fs::remove_file(path.join("a/b")).unwrap();
    // Set the mtime explicitly: the clock of the file system may not have ticked since the update.
    fs::File::open(path.join("a")).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    for value in ["2", "3"] {
        subject.write(&[("x", value)]);
        assert_eq!(listing(&path), format!("a/b=1 x={value}"));
        subject.expire();
    }
}

#[test]
fn modes_protect_files_and_directories() {
    let (parent, path) = scratch();
    let mode = |path: PathBuf| fs::metadata(path).unwrap().mode() & 0o777;
    fs::create_dir(&path).unwrap();
    fs::set_permissions(&path, Permissions::from_mode(0o750)).unwrap();
    for (file, directory) in [(0o644, 0o755), (0o640, 0o750), (0o400, 0o700)] {
        Subject::open(&path, file).write(&[("a/b", "1")]);
        assert_eq!(
            [path.join("a/b"), path.join("a"), path.clone()].map(mode),
            [file, directory, directory]
        );
        assert_eq!(mode(parent.path().join(".config.sync")), 0o750, "that of the empty directory");
    }
}

/// Viper watches the file's directory. It reloads when the file's name appears there, and stops at `IN_DELETE`.
#[test]
fn volume_reports_each_change_in_the_directory_of_its_file() {
    let (_parent, path) = scratch();
    let mut subject = Subject::volume(&path);
    subject.write(&[("top", "1"), ("a/b/nested", "1"), ("a/b/same", "1")]);
    let watcher = inotify::init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC).unwrap();
    let kinds = WatchFlags::MOVED_TO | WatchFlags::MOVED_FROM | WatchFlags::DELETE;
    for directory in ["", "a/b"] {
        inotify::add_watch(&watcher, path.join(directory), kinds).unwrap();
    }
    let mut buffer = [MaybeUninit::uninit(); 4096];
    let mut reader = inotify::Reader::new(&watcher, &mut buffer);
    for (value, expected) in [
        ("2", "+..data +nested +top"),
        ("3", "+..data +nested +top"),
        ("", "+..data -nested -top"),
        ("4", "+nested +top +..data +nested +top"),
    ] {
        subject.write(&[("top", value), ("a/b/nested", value)]);
        subject.expire();
        let mut events = Vec::new();
        while let Ok(event) = reader.next() {
            assert!(!event.events().contains(ReadFlags::DELETE));
            let sign = if event.events().contains(ReadFlags::MOVED_TO) { '+' } else { '-' };
            events.push(format!("{sign}{}", event.file_name().unwrap().to_str().unwrap()));
        }
        assert_eq!(events.join(" "), expected);
    }
    assert_eq!(
        fs::read_link(path.join("a/b/nested")).unwrap(),
        Path::new("../../..data/a/b/nested")
    );
}

#[test]
fn volume_is_repaired_after_a_crash_on_either_side_of_the_switch() {
    for (has_switched, expected) in [(false, "a=1 b/c=1 old/x=1"), (true, "a/x=2 b=2 new/x=2")] {
        let (_parent, path) = scratch();
        let mut subject = Subject::volume(&path);
        subject.write(&[("a", "1"), ("b/c", "1"), ("old/x", "1")]);
        let changes = [("a/x", "2"), ("b/c", ""), ("b", "2"), ("old/x", ""), ("new/x", "2")];
        let staged = subject.stage(&changes).unwrap().path;
        let volume = Volume { root: path.clone(), mode: 0o755 };
        volume.prepare(&staged, &subject.files.changed()).unwrap();
        if has_switched {
            fs::remove_file(path.join("..data")).unwrap();
            symlink(staged.strip_prefix(&path).unwrap(), path.join("..data")).unwrap();
        }
        assert_eq!(path.join("new/x").exists(), has_switched);
        drop(subject);
        let mut subject = Subject::volume(&path);
        assert_eq!(listing(&path), expected);
        subject.write(&[("z", "3")]);
        assert_eq!(listing(&path), "z=3");
    }
}

#[test]
fn link_becomes_a_volume_with_the_same_files_and_protection() {
    let (parent, path) = scratch();
    fs::create_dir(&path).unwrap();
    fs::set_permissions(&path, Permissions::from_mode(0o750)).unwrap();
    let mut subject = Subject::open(&path, 0o644);
    subject.write(&[("lock", "1"), ("a/b", "2"), ("..data", "3")]);
    assert!(Directory::open(&path, Layout::Volume, 0o644, Access::Open).is_err(), "it is locked");
    drop(subject);
    fs::create_dir_all(parent.path().join(".config.sync/volume/half")).unwrap();
    let _subject = Subject::volume(&path.join(""));
    assert_eq!(listing(&path), "a/b=2 lock=1");
    assert_eq!(fs::symlink_metadata(&path).unwrap().mode() & 0o777, 0o750);
    assert_eq!(fs::read_dir(&parent).unwrap().count(), 1);
    assert!(refusal(&path).contains("was written with --layout=volume"));
}

#[test]
fn closed_directory_stays_closed_if_it_is_deleted_or_converted() {
    let mode = |path: &Path| fs::metadata(path).unwrap().mode() & 0o777;
    let (parent, path) = scratch();
    let store = parent.path().join(".config.sync");
    for (layout, outermost) in [(Layout::Link, &store), (Layout::Volume, &path)] {
        let directory = Directory::open(&path, layout, 0o644, Access::Closed).unwrap();
        let mut subject = Subject { files: Files::new(b"", layout.reserved()), directory };
        subject.write(&[("a", "1")]);
        assert_eq!(mode(outermost), 0o750);
        fs::remove_dir_all(outermost).unwrap();
        subject.directory.repair(&subject.files).unwrap();
        assert_eq!(mode(outermost), 0o750);
        assert_eq!(mode(&path.join("a")), 0o644);
    }
}

#[test]
fn volume_writes_neither_outside_itself_nor_to_its_own_names() {
    let (_parent, path) = scratch();
    let outside = tempfile::tempdir().unwrap();
    fs::write(outside.path().join("a"), "mine").unwrap();
    assert!(Directory::open(outside.path(), Layout::Volume, 0o644, Access::Open).is_err());
    fs::create_dir_all(path.join("lost+found")).unwrap();
    let mut subject = Subject::volume(&path);
    symlink(outside.path(), path.join("link")).unwrap();
    subject.write(&[("link/a", "1"), ("link/b", "1"), ("..data", "1"), ("..sync/lock", "1")]);
    assert_eq!(listing(&path), "link/a=1 link/b=1");
    assert_eq!(listing(outside.path()), "a=mine");
    assert!(Directory::open(&path, Layout::Volume, 0o644, Access::Open).is_err(), "it is locked");
}

/// Regression: a file that was changed by hand stayed in all later revisions.
#[test]
fn outside_changes_are_repaired_in_both_layouts() {
    let changes: [fn(&Path) -> std::io::Result<()>; 7] = [
        |root| fs::remove_dir_all(root.parent().unwrap()),
        |root| fs::write(root.join("a"), "9"),
        |root| fs::remove_file(root.join("a")),
        |root| {
            fs::write(root.join("new"), "9")
                .and_then(|()| fs::rename(root.join("new"), root.join("a")))
        },
        |root| fs::set_permissions(root.join("a"), Permissions::from_mode(0o666)),
        |root| fs::remove_dir_all(root.join("d")),
        |root| fs::remove_file(root.join("..data")).or_else(|_| fs::remove_file(root)),
    ];
    for layout in [Layout::Link, Layout::Volume] {
        for change in changes {
            let parent = tempfile::tempdir().unwrap();
            let root = parent.path().join("app");
            let mut subject = Subject::with_layout(&root, layout, 0o644);
            subject.write(&[("a", "1"), ("d/b", "2")]);
            subject.directory.add_spare(&subject.files).unwrap();
            let mut expected = contents(&root);
            // A refused revision must not get in through the repair.
            subject.files.apply([("c".into(), Some("refused".into()))]);
            change(&root).unwrap();
            let mut repair = || subject.directory.repair(&subject.files.as_published()).unwrap();
            assert!(!repair().changed.is_empty());
            assert!(repair().changed.is_empty());
            assert_eq!(contents(&root), expected);
            subject.write(&[("c", "3")]);
            expected.insert("c".to_owned(), "3".to_owned());
            assert_eq!(contents(&root), expected);
        }
    }
}

#[test]
fn added_files_and_narrowed_permissions_stay() {
    let parent = tempfile::tempdir().unwrap();
    let root = parent.path().join("app");
    let mut subject = Subject::open(&root, 0o644);
    subject.write(&[("key", "secret")]);
    fs::set_permissions(root.join("key"), Permissions::from_mode(0o600)).unwrap();
    fs::write(root.join("rendered"), "").unwrap();
    let found = subject.directory.repair(&subject.files).unwrap();
    assert!(found.changed.is_empty() && found.added.contains("rendered"));
    assert_eq!(contents(&root).len(), 2);
}
