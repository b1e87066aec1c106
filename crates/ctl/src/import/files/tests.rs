//! Tests of directories as keys, on a real file system and without a cluster.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use bytes::Bytes;
use tempfile::TempDir;

use super::{read, write};
use crate::error::Error;
use crate::terminal::paint::readable;

/// A directory with `entries`, each `path=contents` or `path->target`. In a target, `$` stands for the directory.
fn scratch(entries: &[&str]) -> TempDir {
    let scratch = tempfile::tempdir().unwrap();
    for entry in entries {
        let (name, rest) = entry.split_once("->").or(entry.split_once('=')).unwrap();
        let path = scratch.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        match entry.contains("->") {
            true => symlink(rest.replace('$', scratch.path().to_str().unwrap()), path).unwrap(),
            false => fs::write(path, rest).unwrap(),
        }
    }
    scratch
}

fn text_of(error: Error) -> String {
    format!("{error}\n{}", error.hint().unwrap_or_default())
}

/// The keys of the `roots` in `scratch` as one line, or the error with its hint.
fn keys(scratch: &TempDir, roots: &[&str], is_overlay: bool) -> Result<String, String> {
    let roots = Vec::from_iter(roots.iter().map(|root| scratch.path().join(root)));
    let keys = read(&roots, b"", is_overlay).map_err(text_of)?;
    let pairs = keys.iter().map(|(key, value)| readable(key) + "=" + &readable(value));
    Ok(Vec::from_iter(pairs).join(" "))
}

#[track_caller]
fn assert_refused(scratch: &TempDir, reason: &str) {
    let error = keys(scratch, &["t"], false).unwrap_err();
    assert!(error.contains(reason), "{error}");
}

#[test]
fn every_file_except_those_of_git_is_a_key() {
    let tree = scratch(&[
        "t/.git/config=token",
        "t/module/.git=gitdir: ../.git/modules/module",
        "t/module/a=1",
        "t/.htpasswd=2",
        "t/.well-known/é b=3\r\n",
        "t/empty=",
        "current->t",
    ]);
    fs::create_dir(tree.path().join("t/conf.d")).unwrap();
    for root in ["t", "t/", "t/module/..", "current"] {
        let expected = r".htpasswd=2 .well-known/é b=3\r\n empty= module/a=1";
        assert_eq!(keys(&tree, &[root], false).unwrap(), expected, "{root}");
    }
}

#[test]
fn links_within_the_directory_are_followed() {
    let tree = scratch(&[
        "t/all/a=1",
        "t/on/relative->../all/a",
        "t/on/absolute->$/t/all/a",
        "t/on/around->../../t/all/a",
        "t/on/chain->./relative",
        "t/on/directory->../all/",
        "t/through->on/directory/../all/a",
    ]);
    assert_eq!(
        keys(&tree, &["t"], false).unwrap(),
        "all/a=1 on/absolute=1 on/around=1 on/chain=1 on/directory/a=1 on/relative=1 through=1"
    );
}

#[test]
fn other_links_are_refused() {
    for (links, reason) in [
        (&["t/l->../secret"][..], "t/l: the link's target ../secret is outside"),
        (&["t/l->$/secret"], "is outside"),
        (&["t/l->.."], "is outside"),
        (&["t/l->$/missing"], "replace the link by a copy"),
        (&["t/l->missing"], "is not among the imported files"),
        (&["t/l->a/b"], "is not among the imported files"),
        (&["t/l->.git/config"], "is not among the imported files"),
        (&["t/l->$/t/.git/config"], "1 link cannot be followed"),
        (&["t/l->l"], "loop"),
        (&["t/l->m", "t/m->l"], "loop"),
        (&["t/l->."], "loop"),
        (&["t/l->$/t"], "loop"),
        (&["t/d/e/l->.."], "loop"),
        (&["t/d/l->../e", "t/e/l->../d"], "loop"),
    ] {
        assert_refused(
            &scratch(&[&["t/a=1", "t/.git/config=2", "secret=3"], links].concat()),
            reason,
        );
    }
}

#[test]
fn refusal_has_the_commands_that_convert_a_copy_of_debians_nginx() {
    let tree = scratch(&[
        "etc/nginx/sites-available/my site=old",
        "usr/share/nginx/modules-available/mod-geoip.conf=module",
        "t/sites-available/my site=new",
        "t/sites-enabled/my site->$/etc/nginx/sites-available/my site",
        "t/modules-enabled/50-mod-geoip.conf->$/usr/share/nginx/modules-available/mod-geoip.conf",
    ]);
    let error = keys(&tree, &["t"], false).unwrap_err();
    let commands = Vec::from_iter(error.lines().filter(|line| line.starts_with("  ")));
    assert!(Command::new("sh").args(["-ec", &commands.join("\n")]).status().unwrap().success());
    assert_eq!(
        keys(&tree, &["t"], false).unwrap(),
        "modules-enabled/50-mod-geoip.conf=module sites-available/my site=new sites-enabled/my site=new"
    );
}

#[test]
fn what_sync_could_not_write_is_refused() {
    assert_refused(&scratch(&["t/..data/a=1"]), "reserved");
    assert_refused(&scratch(&[&format!("t/{}a=1", "d/".repeat(100))]), "too long");
    let deep = "d/".repeat(60);
    let through_a_link = [format!("t/x/{deep}a=1"), format!("t/y/{deep}l->$/t/x")];
    assert_refused(&scratch(&[&through_a_link[0], &through_a_link[1]]), "too long");

    let tree = scratch(&["t/a=1"]);
    let pipe = tree.path().join("t/pipe");
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    assert_refused(&tree, "t/pipe: a FIFO");
    fs::remove_file(pipe).unwrap();
    fs::write(tree.path().join(OsStr::from_bytes(b"t/\x1b\xe9")), "").unwrap();
    assert_refused(&tree, r"t/\x1b\xe9: `sync` would skip this name: it is not UTF-8");
}

#[test]
fn argument_without_files_is_refused() {
    assert_refused(&scratch(&["t=1"]), "needs a directory");
    assert_refused(&scratch(&[]), "No such file");
    let tree = scratch(&["t/.git/config=1", "prod/a=1"]);
    assert_refused(&tree, "has no files");
    assert!(keys(&tree, &["t", "prod"], true).unwrap_err().contains("has no files"));
}

#[test]
fn large_files_and_trees_are_refused_before_they_are_read() {
    let sparse = |tree: &TempDir, name: &str, bytes| {
        File::create(tree.path().join("t").join(name)).unwrap().set_len(bytes).unwrap();
    };
    let tree = scratch(&["t/a=1"]);
    sparse(&tree, "image", 1 << 40);
    assert_refused(&tree, "t/image: the file exceeds 32 MiB");
    sparse(&tree, "image", 30 << 20);
    for number in 0..8 {
        symlink("image", tree.path().join(format!("t/{number}"))).unwrap();
    }
    assert_refused(&tree, "the files exceed 256 MiB");

    // Each level has ten times the entries of the next.
    let links = (0..100).map(|n| format!("t/{}/{}->../{}", n / 10, n % 10, n / 10 + 1));
    let entries = Vec::from_iter(links.chain(["t/10/a=1".to_owned()]));
    assert_refused(&scratch(&Vec::from_iter(entries.iter().map(String::as_str))), "at most 100000");
}

#[test]
fn overlay_replaces_files_and_the_targets_of_links() {
    let tree = scratch(&[
        "base/all/a=base",
        "base/all/b=base",
        "base/on/a->../all/a",
        "base/mirror->all",
        "base/d/x=base",
        "base/d.conf=base",
        "base/f=base",
        "prod/all/a=prod",
        "prod/on/b->../all/b",
        "prod/d=prod",
        "prod/f/x=prod",
        "other/all/c=other",
    ]);
    assert_eq!(
        keys(&tree, &["base", "prod"], true).unwrap(),
        "all/a=prod all/b=base d=prod d.conf=base f/x=prod mirror/a=prod mirror/b=base on/a=prod on/b=base"
    );
    let error = keys(&tree, &["base", "prod"], false).unwrap_err();
    assert!(error.contains("duplicate of") && error.contains("--overlay"), "{error}");
    assert!(keys(&tree, &["base", "other"], false).unwrap().contains("mirror/c=other"));
}

fn export(directory: &Path, names: &[&[u8]]) -> Result<(), String> {
    let pair = |name: &&[u8]| (Bytes::from([b"/p/", *name].concat()), Bytes::from("1"));
    write(directory, b"/p/", &BTreeMap::from_iter(names.iter().map(pair))).map_err(text_of)
}

#[test]
fn export_writes_nothing_if_a_key_cannot_be_a_file() {
    let parent = scratch(&[]);
    let directory = parent.path().join("t");
    let absolute = parent.path().join("escaped");
    for name in [
        &b"../escaped"[..],
        absolute.as_os_str().as_bytes(),
        b"",
        b"b//c",
        b"b/",
        b"\xff",
        b"b\0",
        b".git/hooks/pre-commit",
        b"b/.GIT",
        b"..data",
        b"a/b",
    ] {
        let error = export(&directory, &[b"a", b"a.conf", name]).unwrap_err();
        assert!(error.contains("cannot be a file"), "{error}");
    }
    assert!(export(&directory, &[]).unwrap_err().contains("no key"));
    assert_eq!(fs::read_dir(&parent).unwrap().count(), 0);
}

#[test]
fn export_needs_a_directory_without_files() {
    let tree = scratch(&["t/.git/config=mine"]);
    export(&tree.path().join("t"), &[b"a", b"d/b"]).unwrap();
    assert!(export(&tree.path().join("t"), &[b"c"]).unwrap_err().contains("has files"));
    assert_eq!(keys(&tree, &["t"], false).unwrap(), "a=1 d/b=1");
}

#[test]
fn export_that_fails_leaves_no_files() {
    let parent = scratch(&[]);
    // Each path is short enough, but the system refuses the two together.
    let long = |names| format!("{}/", "x".repeat(250)).repeat(names);
    let directory = parent.path().join(long(10));
    let error = export(&directory, &[b"a", b"d/b", (long(8) + "z").as_bytes()]).unwrap_err();
    assert!(error.contains("too long"), "{error}");
    assert_eq!(fs::read_dir(directory).unwrap().count(), 0);
}
