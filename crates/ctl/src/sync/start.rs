//! Chooses the settings with which `sync --max-parallel` starts. They need no turn, so they must be proven ones.
//!
//! In this order, it takes:
//! 1. the files with which its command has last succeeded, which a trial keeps on disk. `--once` prefers the next if they
//!    are newer, because it never takes a turn;
//! 2. the settings of the last completed rollout, from the cluster, unless it has gone back from these;
//! 3. its files, unless they are those of a turn without a success. They may have killed it, and would do so again before
//!    it could get the remedy.
//!
//! With none of these, it needs a turn for the newest settings. `--once` waits until others have proven them, and takes
//! them unproven only if no machine is left that could.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use quorate_client::rollout::{Report, Turn};
use quorate_proto::mvccpb::KeyValue;
use tokio::time::sleep;

use super::directory::Directory;
use super::files::Files;
use super::inventory::Inventory;
use super::proof::{Proof, Standing};
use super::rejection::Rejection;
use super::source::{Keys, RETRY_PAUSE, Source, Update, is_permanent};
use super::turn::{Request, TurnTaker};
use crate::client::{Client, TURN_PERMISSION, now};
use crate::error::Error;
use crate::keys::path::shell_word;
use crate::terminal::paint::readable;

/// The revision of keys that are made from files. It precedes every real one, so no report takes it for current.
const UNKNOWN_REVISION: i64 = -1;

/// A machine without proven settings looks for them at this interval.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The first settings.
pub(super) struct Start {
    pub(super) update: Update,
    pub(super) origin: Origin,
    /// Whether the directory has these files, and the command has last succeeded with them.
    pub(super) is_proven: bool,
    /// Whether these are the files of the last success, even if the command has run with others since.
    pub(super) is_last_success: bool,
}

impl Start {
    fn unproven(newest: Update) -> Start {
        Start { update: newest, origin: Origin::Newest, is_proven: false, is_last_success: false }
    }
}

/// Where the first settings come from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    Newest,
    History,
    /// The files in the directory. Nothing is known about their keys.
    Directory,
}

/// What the choice depends on.
pub(super) struct Chooser<'a> {
    pub(super) client: &'a Client,
    pub(super) prefix: &'a [u8],
    pub(super) directory: &'a Directory,
    /// Maps keys to paths.
    pub(super) files: &'a Files,
    pub(super) is_once: bool,
}

impl Chooser<'_> {
    /// The first settings of a machine that follows the changes. If they are not the newest, `source` yields those next.
    pub(super) async fn with_turns(
        &self,
        source: &mut Source<'_>,
        turns: &mut TurnTaker,
    ) -> Result<Start, Error> {
        let mut newest = source.start_over(self.files).await?;
        loop {
            if let Some(start) = self.choose(source, &newest).await? {
                if start.origin != Origin::Newest {
                    source.put_back(newest);
                }
                return Ok(start);
            }
            let mut inventory = Inventory::default();
            inventory.apply(&newest);
            turns.request(Request::Change(inventory.version()));
            let update = tokio::select! {
                biased;
                () = turns.granted() => return Ok(Start::unproven(newest)),
                update = source.next(self.files, now() + POLL_INTERVAL) => update?,
            };
            if update.is_some() {
                newest = source.start_over(self.files).await?;
            } else if let Ok(Some(reason)) = self.reason_to_wait().await {
                self.client.warn(&reason);
            }
        }
    }

    /// The settings of `--once`.
    pub(super) async fn without_turns(&self, source: &Source<'_>) -> Result<Start, Error> {
        loop {
            let newest = source.current().await?;
            if let Some(start) = self.choose(source, &newest).await? {
                return Ok(start);
            }
            let Some(reason) = self.reason_to_wait().await? else {
                eprintln!(
                    "Warning: starting with the newest settings, because no running machine can prove them, and neither \
                     the directory nor the history has proven ones"
                );
                return Ok(Start::unproven(newest));
            };
            self.client.warn(&reason);
            sleep(POLL_INTERVAL).await;
        }
    }

    /// `None` if no proven settings are within reach.
    async fn choose(&self, source: &Source<'_>, newest: &Update) -> Result<Option<Start>, Error> {
        let standing = Standing::read(self.directory.store());
        let last_success = standing.last_success();
        let own = self.inherited(standing.kept())?;
        let is_intact = own.as_ref().is_some_and(|own| Some(self.proof_of(own)) == last_success);
        let is_on_trial = matches!(standing, Standing::OnTrial(_));
        let own = own.filter(|_| is_intact || !is_on_trial);
        let newest_proof = self.proof_of(newest);
        let start = |update: &Update, origin| {
            let proof = self.proof_of(update);
            let is_last_success = Some(proof) == last_success;
            let is_proven = is_last_success && is_intact && !is_on_trial;
            let (update, origin) =
                if proof == newest_proof { (newest, Origin::Newest) } else { (update, origin) };
            Some(Start { update: update.clone(), origin, is_proven, is_last_success })
        };
        if last_success == Some(newest_proof) {
            return Ok(start(newest, Origin::Newest));
        }
        if let Some(own) = own.as_ref().filter(|_| is_intact && !self.is_once) {
            return Ok(start(own, Origin::Directory));
        }
        let rejected = Rejection::read(self.directory.store()).map(|rejection| rejection.proof);
        let is_better = |proven: &Update| {
            let is_outdated = own.as_ref().is_some_and(|own| {
                own.label.source == proven.label.source
                    && own.label.revision > proven.label.revision
            });
            !(is_intact && is_outdated) && rejected != Some(self.proof_of(proven))
        };
        Ok(match self.look_up(source, newest, own.is_some()).await?.filter(is_better) {
            Some(proven) => start(&proven, Origin::History),
            None => own.as_ref().and_then(|own| start(own, Origin::Directory)),
        })
    }

    /// Reads the last proven settings. Without an answer, the newest are no way out, so this keeps trying unless the
    /// access is refused and there are files to start with.
    async fn look_up(
        &self,
        source: &Source<'_>,
        newest: &Update,
        has_files: bool,
    ) -> Result<Option<Update>, Error> {
        loop {
            let error = match Box::pin(source.proven(newest)).await {
                Ok(proven) => return Ok(proven),
                Err(error) => error,
            };
            let mut text = format!("cannot find the last proven settings: {error}");
            if is_permanent(&error) {
                text = format!("{text}. {TURN_PERMISSION}");
                if has_files {
                    self.client.warn(&format!("keeping the files: {text}"));
                    return Ok(None);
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

    /// Why a machine without proven settings has to wait for the others; `None` if no other takes turns.
    async fn reason_to_wait(&self) -> Result<Option<String>, Error> {
        let Chooser { client, prefix, .. } = *self;
        let mut reports = client.explained(client.reports([prefix, b"#"].concat())).await?;
        reports.retain(|report| report.prefix == prefix);
        let has_stopped = |report: &&Report| report.turn.as_ref().is_some_and(Turn::has_stopped);
        let takes_part = |report: &Report| {
            let takes_turns = report.record.as_ref().is_some_and(|record| record.takes_turns);
            report.turn.is_some() || report.is_alive && !report.is_given_up && takes_turns
        };
        let state = match reports.iter().find(has_stopped) {
            Some(report) => format!("has stopped at {}", readable(report.name.as_bytes())),
            None if reports.iter().any(takes_part) => "is not complete".to_owned(),
            None => return Ok(None),
        };
        Ok(Some(format!(
            "waiting, because the rollout of the newest settings {state}, and neither the directory nor the history has \
             proven ones. `quoratectl rollout {}` shows it, and --all-at-once overrules it",
            shell_word(prefix)
        )))
    }

    /// The files that an earlier process has left, as keys.
    fn inherited(&self, kept: Option<&Path>) -> Result<Option<Update>, Error> {
        let Some((label, contents)) = self.directory.inherited(kept)? else { return Ok(None) };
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
