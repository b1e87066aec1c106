//! Records the commit for `--version`. The server and `quoratectl` share this script.
//!
//! Only the profiles `release` and `dist` and `cargo install --git` record it, because a package is compiled again
//! whenever the commit changes. `QUORATE_GIT_SHA` takes precedence, for sources without a repository.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-env-changed=QUORATE_GIT_SHA");
    if env::var_os("QUORATE_GIT_SHA").is_none()
        && let Some(commit) = commit()
    {
        println!("cargo::rustc-env=QUORATE_GIT_SHA={commit}");
    }
}

fn commit() -> Option<String> {
    let package = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR")?);
    let root = package.ancestors().find(|directory| directory.join("Cargo.lock").exists())?;
    // Unpacked sources may be inside the repository of another project.
    if !root.join(".git").exists() {
        return None;
    }
    let head = || git(root, &["rev-parse", "--short=12", "HEAD"]);
    if root.join(".cargo-ok").exists() {
        // Cargo needs no git program. Its checkouts never change, and are named after their commits.
        return head().or_else(|| Some(root.file_name()?.to_str()?.to_owned()));
    }
    // `PROFILE` is also "release" for the long tests, so take the profile from `TARGET/PROFILE/build/PACKAGE/HASH/out`.
    let out = PathBuf::from(env::var_os("OUT_DIR")?);
    let profile = out.ancestors().nth(4)?;
    if !profile.ends_with("release") && !profile.ends_with("dist") {
        return None;
    }
    for name in ["HEAD", "refs/heads", "reftable"] {
        let path = root.join(git(root, &["rev-parse", "--git-path", name])?);
        // Cargo would take a missing file as changed in every build.
        if path.exists() {
            println!("cargo::rerun-if-changed={}", path.display());
        }
    }
    head()
}

fn git(root: &Path, arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).current_dir(root).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}
