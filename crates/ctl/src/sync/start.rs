//! Chooses the settings with which `sync --max-parallel` starts. They need no turn, so they must be proven ones.
//!
//! In this order, it takes:
//! 1. its files, if its command has last succeeded with them. `--once` prefers the next if they are newer, because it
//!    never takes a turn;
//! 2. the settings of the last completed rollout, from the cluster's history;
//! 3. its files, unless they are those of a turn without a success. They may have killed it, and would do so again before
//!    it could get the remedy;
//! 4. the newest settings, with a warning.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_proto::mvccpb::KeyValue;
use tokio::time::sleep;

use super::directory::Directory;
use super::files::Files;
use super::proof::{self, Proof};
use super::source::{Keys, RETRY_PAUSE, Source, Update, is_permanent};
use crate::client::{Client, TURN_PERMISSION};
use crate::error::Error;

/// The revision of keys that are made from files. It precedes every real one, so no report takes it for current.
const UNKNOWN_REVISION: i64 = -1;

/// The first settings.
pub(super) struct Start {
    pub(super) update: Update,
    pub(super) origin: Origin,
    /// Whether the directory has these files, and the command has last succeeded with them.
    pub(super) is_proven: bool,
}

/// Where the first settings come from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    Newest,
    History,
    /// The files in the directory. Nothing is known about their keys.
    Directory,
}

/// What the cluster says about the last proven settings.
enum Lookup {
    Found(Update),
    Missing,
    Denied,
}

/// What the choice depends on.
pub(super) struct Chooser<'a> {
    pub(super) client: &'a Client,
    pub(super) source: &'a Source<'a>,
    pub(super) directory: &'a Directory,
    /// Maps keys to paths.
    pub(super) files: &'a Files,
    pub(super) is_once: bool,
}

impl Chooser<'_> {
    pub(super) async fn choose(&self, newest: &Update) -> Result<Start, Error> {
        let own = self.inherited()?;
        let own_proof = own.as_ref().map(|own| self.proof_of(own));
        let stored_proof = Proof::read(self.directory.store());
        let is_intact = own_proof.is_some() && own_proof == stored_proof;
        let newest_proof = Some(self.proof_of(newest));
        let start = |update: &Update, origin| {
            let proof = Some(self.proof_of(update));
            let is_proven = is_intact && proof == own_proof;
            let (update, origin) =
                if proof == newest_proof { (newest, Origin::Newest) } else { (update, origin) };
            Start { update: update.clone(), origin, is_proven }
        };
        if stored_proof == newest_proof {
            return Ok(start(newest, Origin::Newest));
        }
        if let Some(own) = own.as_ref().filter(|_| is_intact && !self.is_once) {
            return Ok(start(own, Origin::Directory));
        }
        let is_outdated = |proven: &Update| {
            own.as_ref().is_some_and(|own| {
                own.label.source == proven.label.source
                    && own.label.revision > proven.label.revision
            })
        };
        let is_on_trial = proof::is_on_trial(self.directory.store());
        Ok(match (self.look_up(newest, own.is_some()).await?, &own) {
            (Lookup::Found(proven), _) if !(is_intact && is_outdated(&proven)) => {
                start(&proven, Origin::History)
            }
            (Lookup::Found(_) | Lookup::Denied, Some(own)) => start(own, Origin::Directory),
            (Lookup::Missing, Some(own)) if !is_on_trial => start(own, Origin::Directory),
            _ => {
                eprintln!(
                    "Warning: starting with the newest settings, which may be unproven, because neither the directory \
                     nor the history has proven ones"
                );
                start(newest, Origin::Newest)
            }
        })
    }

    /// Reads the last proven settings. Without an answer, the newest are no way out, so this keeps trying unless the
    /// access is refused and there are files to start with.
    async fn look_up(&self, newest: &Update, has_files: bool) -> Result<Lookup, Error> {
        loop {
            let error = match Box::pin(self.source.proven(newest)).await {
                Ok(proven) => return Ok(proven.map_or(Lookup::Missing, Lookup::Found)),
                Err(error) => error,
            };
            let mut text = format!("cannot find the last proven settings: {error}");
            if is_permanent(&error) {
                text = format!("{text}. {TURN_PERMISSION}");
                if has_files {
                    self.client.warn(&format!("keeping the files: {text}"));
                    return Ok(Lookup::Denied);
                }
                if self.is_once {
                    return Err(Error::General(text));
                }
            } else if self.is_once {
                return Err(error);
            }
            self.client.warn(&text);
            sleep(RETRY_PAUSE).await;
        }
    }

    /// The files that an earlier process has left, as keys.
    fn inherited(&self) -> Result<Option<Update>, Error> {
        let Some((label, contents)) = self.directory.inherited()? else { return Ok(None) };
        let key_value = |(path, content): (String, Vec<u8>)| {
            let key = self.files.key_of(&path);
            let value = content.into();
            (
                key.clone(),
                KeyValue { key, value, mod_revision: UNKNOWN_REVISION, ..KeyValue::default() },
            )
        };
        let keys: BTreeMap<Bytes, KeyValue> = contents.into_iter().map(key_value).collect();
        Ok(Some(Update { label, keys: Keys::All { keys, incarnation: None } }))
    }

    fn proof_of(&self, update: &Update) -> Proof {
        let Keys::All { keys, .. } = &update.keys else { unreachable!("a start reads all keys") };
        Proof::of(&self.files.of_keys(keys.values()))
    }
}
