//! The files from which a machine with `--max-parallel` has gone back. It tries them again only if an operator asks.
//!
//! They are identified by their contents, so neither a restart of `sync` nor a write of the same values takes the
//! service down again. The file is not flushed: if it is lost, the machine makes one more attempt.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use serde_json::{Value, json};

use super::command::Failure;
use super::proof::Proof;
use crate::error::{Error, at};

/// The name in the hidden directory.
const FILE: &str = "rejection";

/// Some files, and how the command has finally failed with them.
pub(super) struct Rejection {
    pub(super) proof: Proof,
    error: String,
    output: String,
}

impl Rejection {
    pub(super) fn new(proof: Proof, failure: &Failure) -> Rejection {
        Rejection { proof, error: failure.error.to_string(), output: failure.output.clone() }
    }

    pub(super) fn read(store: &Path) -> Option<Rejection> {
        let mut value: Value = serde_json::from_slice(&fs::read(store.join(FILE)).ok()?).ok()?;
        Some(Rejection {
            proof: Proof(serde_json::from_value(value.get_mut("proof")?.take()).ok()?),
            error: value["error"].as_str()?.to_owned(),
            output: value["output"].as_str()?.to_owned(),
        })
    }

    pub(super) fn write(&self, store: &Path) -> io::Result<()> {
        let path = store.join(FILE);
        let value = json!({ "proof": self.proof.0, "error": self.error, "output": self.output });
        // The output may quote a secret.
        let file = File::options().write(true).create(true).truncate(true).mode(0o600).open(&path);
        file.and_then(|file| Ok(serde_json::to_writer(file, &value)?)).map_err(at(&path))
    }

    pub(super) fn delete(store: &Path) -> io::Result<()> {
        let path = store.join(FILE);
        match fs::remove_file(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            result => result.map_err(at(&path)),
        }
    }

    /// The failure of the command.
    pub(super) fn cause(&self) -> Failure {
        Failure { error: Error::General(self.error.clone()), output: self.output.clone() }
    }

    /// What the machine reports, now that it has the files of `revision` again.
    pub(super) fn failure(&self, revision: i64, is_failing: bool) -> Failure {
        let sequel = if is_failing { ", which fails, too" } else { "" };
        let text = format!("{}; it has gone back to revision {revision}{sequel}", self.error);
        Failure { error: Error::General(text), ..self.cause() }
    }
}
