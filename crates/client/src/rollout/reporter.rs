//! [`Reporter`], and the task that keeps its two keys in the store.
//!
//! The task writes when the record or the lease changes. In between it only reads, to notice keys that a restore or
//! another client has changed. So an idle reporter adds no revision.

use std::convert::Infallible;
use std::fmt::Display;
use std::future::pending;
use std::time::Duration;

use tokio::sync::watch::{Receiver, Sender};
use tokio::time::sleep;

use super::record::{Keys, ROOT, Record, Version};
use crate::client::Client;
use crate::coordination::task::Task;
use crate::coordination::{LeaseSession, lease};
use crate::error::Error;
use crate::transport::settings::Notice;
use crate::txn::{Compare, Op, Txn};

/// A reporter that has died counts as gone after this time.
const TTL: Duration = Duration::from_secs(10);

/// The interval at which the stored keys are compared with the record.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The pause after a failure, and the minimum time between two writes.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const WRITE_PAUSE: Duration = Duration::from_millis(100);

const NAME_BYTES_MAX: usize = 255;

/// Tells the cluster which version of its settings this program runs. It counts as gone once it is dropped.
///
/// A background task does the writing, so no method waits for the cluster. The task retries after every failure, and
/// passes it to the client's observer as [`Notice::ReportFailed`]. It needs the permission to read and write the keys
/// that begin with `quorate-reports:PREFIX#NAME`.
#[derive(Debug)]
#[must_use = "dropping the reporter ends its reports"]
pub struct Reporter {
    record: Sender<Record>,
    task: Task,
}

impl Reporter {
    /// Starts to report as `name`. It is listed as behind until the first call of [`Reporter::applied`] or
    /// [`Reporter::rejected`]. If a later reporter of `prefix` takes the name, this one continues as `NAME~SUFFIX`.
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
        feed: impl FnOnce(Sender<Record>) -> F,
    ) -> Result<Self, Error> {
        check(prefix, name)?;
        // No version has a negative revision, not even that of an empty prefix.
        let seen = Version { revision: -1, keys: 0 };
        let record = Sender::new(Record { seen, ..Record::default() });
        let feed = feed(record.clone());
        let mut writer = Writer {
            client: client.clone(),
            keys: Keys::of(prefix, name),
            spare_keys: Some(Keys::of(prefix, &format!("{name}~{:04x}", fastrand::u16(..)))),
            record: record.subscribe(),
        };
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
        Ok(Self { record, task })
    }

    /// Reports that the program now runs with `version`.
    pub fn applied(&self, version: Version) {
        update(&self.record, version, None);
    }

    /// Reports that the program cannot use `version`. Only the first KiB of `reason` is stored.
    pub fn rejected(&self, version: Version, reason: impl Display) {
        update(&self.record, version, Some(reason.to_string()));
    }

    /// Stores the last report, and waits until the reporter counts as gone.
    pub async fn close(self) -> Result<(), Error> {
        self.task.finish().await
    }
}

/// Records that the version `seen` was applied, or rejected with `error`.
pub(crate) fn update(record: &Sender<Record>, seen: Version, error: Option<String>) {
    record.send_if_modified(|record| {
        let revision = if error.is_none() { seen.revision } else { record.revision };
        std::mem::replace(record, Record { revision, seen, error }) != *record
    });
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
    keys: Keys,
    /// The keys to use if another reporter takes the name; `None` once they are in use.
    spare_keys: Option<Keys>,
    record: Receiver<Record>,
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
        session.take_if(|session| session.is_lost());
        let session = match session {
            Some(session) => session,
            None => session.insert(LeaseSession::new(&self.client, TTL).await?),
        };
        let lease = session.id();
        // The first write takes the name over, because the lease of a killed predecessor may still have it.
        self.write(lease).commit().await?;
        loop {
            sleep(WRITE_PAUSE).await;
            let mut changes = self.record.clone();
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
        }
    }

    /// The transaction that writes both keys.
    fn write(&mut self, lease: i64) -> Txn {
        let value = self.record.borrow_and_update().encode(self.client.cluster());
        // No process returns under a spare name, so its record must not remain.
        let record_lease = if self.spare_keys.is_some() { 0 } else { lease };
        let alive = Op::put_with_lease(&self.keys.alive, "", lease);
        self.client.txn().then(alive).then(Op::put_with_lease(
            &self.keys.record,
            value,
            record_lease,
        ))
    }

    /// Moves to the spare keys after another lease has taken the name. Otherwise two reporters would overwrite each
    /// other's rejections.
    async fn give_way(&mut self, lease: i64) -> Result<(), Error> {
        // After a restore, the other lease is an earlier one of this reporter, and the present one is gone.
        lease::renew(&self.client, lease).await?.ok_or(Error::LeaseExpired)?;
        if let Some(keys) = self.spare_keys.take() {
            self.keys = keys;
            let error = Error::Config(
                "another reporter has the same name, so this one adds a suffix".to_owned(),
            );
            self.client.settings().notify(&Notice::ReportFailed(&error));
        }
        Ok(())
    }

    /// Completes when the stored keys differ from what [`Writer::write`] would store.
    async fn until_altered(&self, lease: i64) {
        loop {
            sleep(CHECK_INTERVAL).await;
            let read =
                self.client.txn().then(Op::get(&self.keys.alive)).then(Op::get(&self.keys.record));
            // An outage ends the lease, if it lasts.
            let Ok(found) = read.commit().await else { continue };
            let [alive, record] = Vec::from_iter(found.kvs())[..] else { return };
            if alive.lease != lease
                || record.value != self.record.borrow().encode(self.client.cluster())
            {
                return;
            }
        }
    }

    /// Stores the last record, unless another reporter has the name by now, and revokes the lease.
    async fn finish(mut self, session: Option<LeaseSession>) -> Result<(), Error> {
        let Some(session) = session else { return Ok(()) };
        let is_own = Compare::lease(&self.keys.alive).equals(session.id());
        let written = self.write(session.id()).when(is_own).commit().await;
        written.and(session.revoke().await)
    }
}
