//! Remembers across a restart with which files the command has last succeeded, for `--max-parallel`.
//!
//! The file `proof` has their hash. During a *trial*, in which a turn has brought other files, the name of the generation
//! that still has them follows. The file is empty in a trial that no success has preceded.
//!
//! A success is not flushed. A power loss restarts the service, too, and a lost proof only makes the command run. A trial
//! is flushed, because its files may be what stops the machine.

use std::ffi::OsStr;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use sha2::{Digest, Sha256};

use super::disk::fsync;
use super::files::Files;
use crate::error::at;

/// The name in the hidden directory.
const FILE: &str = "proof";

/// A hash of the paths and the contents of some files.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Proof(pub(super) [u8; 32]);

impl Proof {
    pub(super) fn of(files: &Files) -> Proof {
        let mut hash = Sha256::new();
        for (path, content) in files.iter() {
            for part in [path.as_bytes(), content] {
                hash.update((part.len() as u64).to_be_bytes());
                hash.update(part);
            }
        }
        Proof(hash.finalize().into())
    }
}

/// What is known about the published files.
pub(super) enum Standing {
    Unknown,
    /// The command has last succeeded with these files.
    Succeeded(Proof),
    /// It has not succeeded since a turn has changed the files.
    OnTrial(Option<Fallback>),
}

/// Where the files of the last success are during a trial.
pub(super) struct Fallback {
    pub(super) proof: Proof,
    pub(super) generation: PathBuf,
}

impl Standing {
    pub(super) fn read(store: &Path) -> Standing {
        let Ok(stored) = fs::read(store.join(FILE)) else { return Standing::Unknown };
        match stored.split_first_chunk() {
            None => Standing::OnTrial(None),
            Some((hash, [])) => Standing::Succeeded(Proof(*hash)),
            Some((hash, name)) => {
                let name = Path::new(OsStr::from_bytes(name)).file_name();
                let fallback =
                    |name| Fallback { proof: Proof(*hash), generation: store.join(name) };
                Standing::OnTrial(name.map(fallback))
            }
        }
    }

    /// The hash of the files of the last success.
    pub(super) fn last_success(&self) -> Option<Proof> {
        match self {
            Standing::Succeeded(proof) | Standing::OnTrial(Some(Fallback { proof, .. })) => {
                Some(*proof)
            }
            Standing::Unknown | Standing::OnTrial(None) => None,
        }
    }

    /// The generation that a trial keeps.
    pub(super) fn kept(&self) -> Option<&Path> {
        match self {
            Standing::OnTrial(Some(fallback)) => Some(&fallback.generation),
            _ => None,
        }
    }

    pub(super) fn write(&self, store: &Path) -> io::Result<()> {
        let path = store.join(FILE);
        let hash = self.last_success().map(|proof| proof.0.to_vec()).unwrap_or_default();
        let name = self.kept().and_then(Path::file_name).unwrap_or_default();
        let written = match self {
            Standing::Unknown => fs::remove_file(&path),
            _ => fs::write(&path, [&hash, name.as_bytes()].concat()),
        };
        match written {
            // The command has deleted the directory, which the next repair restores.
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            Ok(()) if matches!(self, Standing::OnTrial(_)) => fsync(&path),
            written => written.map_err(at(&path)),
        }
    }
}

/// Call this before the service may see other files, because it then needs the command even to return to these.
pub(super) fn revoke(store: &Path) -> io::Result<()> {
    match Standing::read(store) {
        Standing::Succeeded(_) => Standing::Unknown.write(store),
        Standing::Unknown | Standing::OnTrial(_) => Ok(()),
    }
}
