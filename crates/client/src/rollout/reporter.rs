//! [`Reporter`], and the task that keeps its two keys in the store.
//!
//! The task writes when the record or the lease changes. In between it only reads, to notice keys that a restore or
//! another client has changed. So an idle reporter adds no revision.

use std::convert::Infallible;
use std::fmt::Display;
use std::future::pending;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::watch::{Receiver, Sender};
use tokio::time::sleep;

use super::record::{Keys, ROOT, Record, Version};
use crate::client::Client;
use crate::coordination::task::Task;
use crate::coordination::{LeaseSession, lease};
use crate::error::Error;
use crate::transport::settings::Notice;
use crate::txn::{Compare, Op, Txn};
use crate::view::snapshot::Snapshot;

/// A reporter that has died counts as gone after this time.
pub(super) const TTL: Duration = Duration::from_secs(10);

/// The interval at which the stored keys are compared with the record.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The pause after a failure, and the minimum time between two writes.
pub(super) const RETRY_PAUSE: Duration = Duration::from_secs(1);
const WRITE_PAUSE: Duration = Duration::from_millis(100);

const NAME_BYTES_MAX: usize = 255;

/// Tells the cluster which version of its settings this program runs. It counts as gone once it is dropped, unless it
/// has [left](Reporter::leave).
///
/// A background task does the writing, so no report waits for the cluster. The task retries after every failure, and
/// passes it to the client's observer as [`Notice::ReportFailed`]. It needs the permission to read and write the keys
/// that begin with `quorate-reports:PREFIX#NAME`.
///
/// A report holds only for the cluster's current history. After a restore, the reporter is behind until its next
/// report. A [`View`](crate::View) yields a new snapshot then.
#[derive(Debug)]
#[must_use = "dropping the reporter ends its reports"]
pub struct Reporter {
    client: Client,
    prefix: Bytes,
    /// The present name, with its suffix.
    listed_as: Arc<Mutex<String>>,
    lease: Receiver<Option<i64>>,
    latest: Sender<Latest>,
    ending: Arc<OnceLock<Ending>>,
    task: Task,
}

/// Who a reporter is.
pub(super) struct Identity {
    pub(super) client: Client,
    pub(super) prefix: Bytes,
    listed_as: Arc<Mutex<String>>,
    /// Its lease, while it has one.
    pub(super) lease: Receiver<Option<i64>>,
    latest: Sender<Latest>,
}

impl Identity {
    /// The name under which it is listed now.
    pub(super) fn name(&self) -> String {
        self.listed_as.lock().clone()
    }

    /// Lets the reporter leave despite a rejection, because its turn remains and has that. So it is no longer listed once
    /// the turn is freed.
    pub(super) fn leave_rejection_to_turn(&self) {
        self.latest.send_if_modified(|latest| {
            latest.is_kept_in_turn = true;
            false
        });
    }
}

/// How the program has ended its reporter in order. A drop does not count, because a panic causes one, too.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    Close,
    Leave,
}

/// The last report of the program.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Latest {
    record: Record,
    /// The incarnation whose revisions the record names; `None` if it was unknown.
    incarnation: Option<u64>,
    /// Whether a turn that outlasts the reporter has its rejection.
    is_kept_in_turn: bool,
}

/// What the program has done with a version.
pub(crate) enum Outcome {
    Applied,
    Retrying(String),
    Rejected(String),
    Reverted(String),
}

impl Reporter {
    /// Starts to report as `name`. It is listed as behind until its first report. If a later reporter of `prefix` takes
    /// the name, this one continues as `NAME~SUFFIX`.
    ///
    /// Fails if the name is empty, exceeds 255 bytes or contains `#`, `/` or a control character, or if the prefix
    /// would include the reports themselves.
    pub fn new(client: &Client, prefix: impl AsRef<[u8]>, name: &str) -> Result<Self, Error> {
        Self::fed_by(client, prefix.as_ref(), name, |_| pending())
    }

    /// Like [`Reporter::new`], and runs `feed` beside the task to update the record.
    pub(crate) fn fed_by<F: Future<Output = ()> + Send + 'static>(
        client: &Client,
        prefix: &[u8],
        name: &str,
        feed: impl FnOnce(Sender<Latest>) -> F,
    ) -> Result<Self, Error> {
        check(prefix, name)?;
        let latest = Sender::new(Latest {
            record: Record::blank(),
            incarnation: None,
            is_kept_in_turn: false,
        });
        let feed = feed(latest.clone());
        let ending = Arc::new(OnceLock::new());
        let listed_as = Arc::new(Mutex::new(name.to_owned()));
        let mut writer = Writer {
            client: client.clone(),
            prefix: prefix.to_vec(),
            name: name.to_owned(),
            listed_as: Arc::clone(&listed_as),
            lease: Sender::new(None),
            keys: Keys::of(prefix, name),
            has_suffix: false,
            latest: latest.subscribe(),
            first_incarnation: None,
            written_at: None,
            ending: Arc::clone(&ending),
        };
        let lease = writer.lease.subscribe();
        let task = Task::spawn(|stop| async move {
            let mut session = None;
            tokio::select! {
                biased;
                _ = stop => {}
                () = feed => {}
                never = writer.run(&mut session) => match never {},
            }
            writer.finish(session).await
        });
        let prefix = Bytes::copy_from_slice(prefix);
        Ok(Self { client: client.clone(), prefix, listed_as, lease, latest, ending, task })
    }

    /// Notes in all reports that this reporter takes turns.
    pub(super) fn join_turns(&self) -> Identity {
        self.latest.send_modify(|latest| latest.record.takes_turns = true);
        let listed_as = Arc::clone(&self.listed_as);
        Identity {
            client: self.client.clone(),
            prefix: self.prefix.clone(),
            listed_as,
            lease: self.lease.clone(),
            latest: self.latest.clone(),
        }
    }

    /// Reports that the program now runs with `snapshot`, or why it cannot. Unlike a [`Version`], a snapshot knows its
    /// history, so the report is right even if the cluster was restored while the program applied it.
    pub fn report<T>(&self, snapshot: &Snapshot<T>, result: Result<(), impl Display>) {
        let outcome = result
            .map_or_else(|reason| Outcome::Rejected(reason.to_string()), |()| Outcome::Applied);
        update(&self.latest, snapshot.version(), snapshot.incarnation, outcome);
    }

    /// Reports that the program now runs with `version`.
    pub fn applied(&self, version: Version) {
        self.update(version, Outcome::Applied);
    }

    /// Reports that the program cannot use `version`. Only the first KiB of `reason` is stored.
    pub fn rejected(&self, version: Version, reason: impl Display) {
        self.update(version, Outcome::Rejected(reason.to_string()));
    }

    /// Like [`Reporter::rejected`], if the program will try again shortly. `--wait` then waits for the next report.
    pub fn retrying(&self, version: Version, reason: impl Display) {
        self.update(version, Outcome::Retrying(reason.to_string()));
    }

    /// Like [`Reporter::rejected`], if the program has gone back to its earlier settings, and
    /// [waits for a retry](super::Turns::take_again).
    pub fn reverted(&self, version: Version, reason: impl Display) {
        self.update(version, Outcome::Reverted(reason.to_string()));
    }

    fn update(&self, version: Version, outcome: Outcome) {
        update(&self.latest, version, incarnation(&self.client), outcome);
    }

    /// Stores the last report, and waits until the reporter counts as gone. One that has got a suffix
    /// [leaves](Reporter::leave) instead, because its name has a successor.
    pub async fn close(self) -> Result<(), Error> {
        self.ending.get_or_init(|| Ending::Close);
        self.task.finish().await
    }

    /// Deletes the report, so that nothing waits for this reporter any more. Call it when the program stops in order
    /// and will not return under its name. If the last report is a rejection, this acts like [`Reporter::close`],
    /// unless a failed turn keeps that: a change that drives its programs away must not count as applied.
    ///
    /// After an error, the report may remain, and then counts as gone.
    pub async fn leave(self) -> Result<(), Error> {
        self.ending.get_or_init(|| Ending::Leave);
        self.task.finish().await
    }
}

/// Records the outcome of the version `seen`, which was read from `incarnation`.
pub(crate) fn update(
    latest: &Sender<Latest>,
    seen: Version,
    incarnation: Option<u64>,
    outcome: Outcome,
) {
    let is_retrying = matches!(outcome, Outcome::Retrying(_));
    let is_reverted = matches!(outcome, Outcome::Reverted(_));
    let error = match outcome {
        Outcome::Applied => None,
        Outcome::Retrying(error) | Outcome::Rejected(error) | Outcome::Reverted(error) => {
            Some(error)
        }
    };
    latest.send_if_modified(|latest| {
        let revision = match error {
            None => seen.revision,
            // The revision that was applied belongs to another history.
            Some(_) if differ(latest.incarnation, incarnation) => 0,
            Some(_) => latest.record.revision,
        };
        let record = Record { revision, seen, error, is_retrying, is_reverted, ..latest.record };
        std::mem::replace(latest, Latest { record, incarnation, is_kept_in_turn: false }) != *latest
    });
}

/// The incarnation of the cluster that `client` uses.
pub(crate) fn incarnation(client: &Client) -> Option<u64> {
    client.cluster()?.incarnation
}

/// Whether two incarnations are known to differ.
pub(super) fn differ(one: Option<u64>, other: Option<u64>) -> bool {
    one.zip(other).is_some_and(|(one, other)| one != other)
}

fn check(prefix: &[u8], name: &str) -> Result<(), Error> {
    let is_reserved = |c: char| c == '#' || c == '/' || c.is_control();
    if !(1..=NAME_BYTES_MAX).contains(&name.len()) || name.contains(is_reserved) {
        return Err(Error::Config(format!(
            "the name of a reporter needs 1 to {NAME_BYTES_MAX} bytes, without #, / and control characters"
        )));
    }
    // Each report would be a change of the settings, and cause the next.
    if ROOT.starts_with(prefix) || prefix.starts_with(ROOT) {
        let text =
            "a reporter cannot follow a prefix that includes the keys of reports, quorate-reports:";
        return Err(Error::Config(text.to_owned()));
    }
    Ok(())
}

struct Writer {
    client: Client,
    prefix: Vec<u8>,
    /// The name without a suffix.
    name: String,
    listed_as: Arc<Mutex<String>>,
    lease: Sender<Option<i64>>,
    keys: Keys,
    has_suffix: bool,
    latest: Receiver<Latest>,
    /// Stands in for the incarnation of a report that was made before the client knew any.
    first_incarnation: Option<u64>,
    /// The revision of the last write of `keys` that is known to have succeeded.
    written_at: Option<i64>,
    ending: Arc<OnceLock<Ending>>,
}

impl Writer {
    /// Keeps a lease in `session`, and the keys in the store.
    async fn run(&mut self, session: &mut Option<LeaseSession>) -> Infallible {
        loop {
            if let Err(error) = self.report(session).await {
                self.client.settings().notify(&Notice::ReportFailed(&error));
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// Reports until the lease is lost or a write fails.
    async fn report(&mut self, session: &mut Option<LeaseSession>) -> Result<(), Error> {
        if session.take_if(|session| session.is_lost()).is_some() {
            self.lease.send_replace(None);
        }
        let session = match session {
            Some(session) => session,
            None => session.insert(LeaseSession::new(&self.client, TTL).await?),
        };
        let lease = session.id();
        self.lease.send_if_modified(|known| known.replace(lease) != Some(lease));
        // The first write takes the name over, because the lease of a killed predecessor may still have it.
        self.written_at = Some(self.write(lease).commit().await?.revision);
        loop {
            sleep(WRITE_PAUSE).await;
            let mut changes = self.latest.clone();
            tokio::select! {
                _ = changes.changed() => {}
                () = self.until_altered(lease) => {}
                _ = session.lost() => return Ok(()),
            }
            let write = self.write(lease).when(Compare::lease(&self.keys.alive).equals(lease));
            let result = write.otherwise(Op::get(&self.keys.alive)).commit().await?;
            if result.kvs().any(|alive| alive.lease != 0) {
                self.give_way(lease).await?;
            }
            if !result.succeeded {
                return Ok(());
            }
            self.written_at = Some(result.revision);
        }
    }

    /// The record as it should be stored. One from before a restore is withheld, because its revisions may name writes
    /// that were lost.
    fn value(&mut self) -> String {
        let cluster = self.client.cluster();
        let current = cluster.and_then(|cluster| cluster.incarnation);
        self.first_incarnation = self.first_incarnation.or(current);
        let latest = self.latest.borrow();
        if differ(latest.incarnation.or(self.first_incarnation), current) {
            return Record { takes_turns: latest.record.takes_turns, ..Record::blank() }
                .encode(cluster);
        }
        latest.record.encode(cluster)
    }

    /// The transaction that writes both keys.
    fn write(&mut self, lease: i64) -> Txn {
        self.latest.mark_unchanged();
        let record = self.value();
        let alive = Op::put_with_lease(&self.keys.alive, "", lease);
        self.client.txn().then(alive).then(Op::put(&self.keys.record, record))
    }

    /// Moves to a name with a suffix after another lease has taken the present one. Otherwise two reporters would
    /// overwrite each other's rejections.
    async fn give_way(&mut self, lease: i64) -> Result<(), Error> {
        // After a restore, the other lease is an earlier one of this reporter, and the present one is gone.
        lease::renew(&self.client, lease).await?.ok_or(Error::LeaseExpired)?;
        // The first suffix is fixed, so that two reporters use the same two records however often they restart. Later
        // ones are random, or many reporters would displace each other one name at a time.
        let name = match std::mem::replace(&mut self.has_suffix, true) {
            false => format!("{}~2", self.name),
            true => format!("{}~{:04x}", self.name, fastrand::u16(..)),
        };
        self.keys = Keys::of(&self.prefix, &name);
        *self.listed_as.lock() = name;
        self.written_at = None;
        let error = Error::Config(
            "another reporter has the same name, so this one adds a suffix".to_owned(),
        );
        self.client.settings().notify(&Notice::ReportFailed(&error));
        Ok(())
    }

    /// Completes when the stored keys differ from what [`Writer::write`] would store.
    async fn until_altered(&mut self, lease: i64) {
        loop {
            sleep(CHECK_INTERVAL).await;
            let read =
                self.client.txn().then(Op::get(&self.keys.alive)).then(Op::get(&self.keys.record));
            // An outage ends the lease, if it lasts.
            let Ok(found) = read.commit().await else { continue };
            let [alive, record] = Vec::from_iter(found.kvs())[..] else { return };
            if alive.lease != lease || record.value != self.value() {
                return;
            }
        }
    }

    /// Stores or deletes the last record, unless another reporter has the name by now, and revokes the lease.
    async fn finish(mut self, session: Option<LeaseSession>) -> Result<(), Error> {
        let lease = session.as_ref().map(LeaseSession::id);
        let has_rejected = {
            let latest = self.latest.borrow();
            latest.record.error.is_some() && !latest.is_kept_in_turn
        };
        let is_leaving = match self.ending.get() {
            Some(Ending::Leave) => true,
            Some(Ending::Close) => self.has_suffix,
            None => false,
        };
        let written = match lease {
            _ if is_leaving && !has_rejected => self.delete(lease).await,
            Some(lease) => {
                let is_own = Compare::lease(&self.keys.alive).equals(lease);
                self.write(lease).when(is_own).commit().await.map(drop)
            }
            None => Ok(()),
        };
        let Some(session) = session else { return written };
        written.and(session.revoke().await)
    }

    /// Deletes both keys at once, so that the reporter never counts as gone.
    async fn delete(&self, lease: Option<i64>) -> Result<(), Error> {
        let has_lease = lease.map(|lease| Compare::lease(&self.keys.alive).equals(lease));
        // The lease may have expired during an outage. An unchanged record is still this reporter's.
        let is_untouched =
            self.written_at.map(|at| Compare::mod_revision(&self.keys.record).equals(at));
        for is_own in [has_lease, is_untouched].into_iter().flatten() {
            let txn = self.client.txn().when(is_own);
            let txn = txn.then(Op::delete(&self.keys.alive)).then(Op::delete(&self.keys.record));
            if txn.commit().await?.succeeded {
                break;
            }
        }
        Ok(())
    }
}
