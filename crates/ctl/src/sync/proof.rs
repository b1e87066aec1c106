//! Remembers across a restart with which files the command has last succeeded, for `--max-parallel`.
//!
//! A proof is not flushed. A power loss restarts the service, too, and a lost proof only makes the command run. An empty
//! file in its place says that a turn has brought files with which the command has not succeeded. That is flushed, because
//! they may be what stops the machine.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use sha2::{Digest, Sha256};

use super::disk::fsync;
use super::files::Files;
use crate::error::at;

/// The name in the hidden directory.
const FILE: &str = "proof";

/// A hash of the paths and the contents of some files.
#[derive(PartialEq, Eq)]
pub(super) struct Proof(Vec<u8>);

impl Proof {
    pub(super) fn of(files: &Files) -> Proof {
        let mut hash = Sha256::new();
        for (path, content) in files.iter() {
            for part in [path.as_bytes(), content] {
                hash.update((part.len() as u64).to_be_bytes());
                hash.update(part);
            }
        }
        Proof(hash.finalize().to_vec())
    }

    pub(super) fn read(store: &Path) -> Option<Proof> {
        fs::read(store.join(FILE)).ok().filter(|hash| !hash.is_empty()).map(Proof)
    }

    pub(super) fn write(&self, store: &Path) -> io::Result<()> {
        let path = store.join(FILE);
        match fs::write(&path, &self.0) {
            // The command has deleted the directory, which the next repair restores.
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            result => result.map_err(at(&path)),
        }
    }

    /// Call this before the service may see other files, because it then needs the command even to return to these.
    pub(super) fn revoke(store: &Path) -> io::Result<()> {
        let path = store.join(FILE);
        Proof::read(store).map_or(Ok(()), |_| fs::remove_file(&path).map_err(at(&path)))
    }
}

/// Records that the files are about to change in a turn. That lasts until the next proof.
pub(super) fn begin_trial(store: &Path) -> io::Result<()> {
    let path = store.join(FILE);
    fs::write(&path, "").map_err(at(&path))?;
    fsync(&path)
}

/// Whether the command has not succeeded since [`begin_trial`].
pub(super) fn is_on_trial(store: &Path) -> bool {
    fs::read(store.join(FILE)).is_ok_and(|hash| hash.is_empty())
}
