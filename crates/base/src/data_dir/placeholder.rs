//! The file `member/snap/db`, which takes the place of etcd's database.
//!
//! Start scripts test for that file to learn whether a member has data. If it is missing, some of them remove the member
//! from its cluster. So a member with data keeps a short text there.
//!
//! **Invariant:** the file exists only beside an `IDENTITY` above feature level 0. Without `IDENTITY`, the directory would
//! be mistaken for etcd's, and the layout of level 0 has no such file.

use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};

use super::error::{DataDirError, at};
use super::files::{create_unsynced, replace_file, sync};
use super::names::{DATABASE, SNAP};

/// The content. Later releases recognise the file by it, so it must not change.
const TEXT: &str = "This is not a database, and no backup. Quorate keeps this file for scripts that look for etcd's.\n\
                    To save the data, run: quoratectl snapshot save FILE\n";

/// The path of etcd's database, or of the placeholder, in the directory `member`.
pub fn etcd_database(member: &Path) -> PathBuf {
    member.join(SNAP).join(DATABASE)
}

/// Whether `member` has the placeholder, and not the database of an etcd.
pub(super) fn exists(member: &Path) -> bool {
    let mut start = [0; TEXT.len()];
    let read = File::open(etcd_database(member)).and_then(|mut it| it.read_exact(&mut start));
    read.is_ok() && start == TEXT.as_bytes()
}

/// Removes the placeholder from `member`, which has lost its data.
pub(super) fn remove(member: &Path) -> Result<(), DataDirError> {
    let snap = member.join(SNAP);
    // Rename it first, because an empty `snap` would be mistaken for a remainder of etcd.
    let removed = snap.with_extension("tmp");
    fs::remove_dir_all(&removed).ok();
    fs::rename(&snap, &removed).map_err(at(&snap))?;
    fs::remove_dir_all(&removed).map_err(at(&removed))
}

/// Creates the placeholder in `member`, unless a file of that name exists.
pub(super) fn create(member: &Path) -> Result<(), DataDirError> {
    let snap = member.join(SNAP);
    if snap.join(DATABASE).exists() {
        return Ok(());
    }
    create_unsynced(&snap)?;
    replace_file(&snap, DATABASE, TEXT)?;
    sync(member)
}
