//! [`View`], and the task that keeps it current. The task reads the prefix, watches it from the next revision, and
//! starts again if the watch ends. Whenever the watch breaks, the task compares its keys with those that the cluster
//! has at the same revision, because the cluster may have been restored from a backup.

use std::collections::HashMap;
use std::convert::Infallible;
use std::fmt::Display;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_proto::etcdserverpb::RangeRequest;
use serde::de::DeserializeOwned;
use tokio::sync::watch::{Receiver, Sender, channel};
use tokio::time::sleep;

use crate::client::Client;
use crate::clock::now;
use crate::error::Error;
use crate::key_value::{bytes, from_json};
use crate::pages::Pages;
use crate::position::fingerprint;
use crate::range::prefix_range;
use crate::rollout::Reporter;
use crate::rollout::reporter::{self, Outcome};
use crate::transport::connector::RETRY_PAUSE;
use crate::transport::settings::Notice;
use crate::view::snapshot::{Decoded, Snapshot};
use crate::watch::{Event, Watch};

/// Pause before the prefix is read again after a failure.
const RELOAD_PAUSE: Duration = Duration::from_secs(1);

/// A decoded copy of the keys with a prefix. A background task keeps the copy current until the last clone of the view
/// is dropped.
///
/// The view survives failovers, compactions and restores; after a restore, its revision may be lower than before. It
/// lags slightly behind the cluster. While no member is available, it keeps its last snapshot and is
/// [stale](View::stale_for).
#[derive(Debug)]
pub struct View<T> {
    client: Client,
    state: Receiver<State<T>>,
    stale_since: Receiver<Option<Instant>>,
}

#[derive(Debug)]
struct State<T> {
    snapshot: Arc<Snapshot<T>>,
    /// The error with which the cluster currently refuses the view's requests, if any.
    refusal: Option<Error>,
}

type Decoder<T> = Box<dyn Fn(&[u8]) -> Result<T, String> + Send + Sync>;

/// Reads and decodes a prefix.
struct Source<T> {
    client: Client,
    prefix: Bytes,
    decode: Decoder<T>,
    /// The [`fingerprint`] of each key in the snapshot.
    fingerprints: HashMap<Vec<u8>, u64>,
    /// The incarnation of the snapshot.
    incarnation: Option<u64>,
    stale_since: Sender<Option<Instant>>,
}

impl Client {
    /// Creates a live view of the keys that begin with `prefix`. Each value is a `T` in JSON.
    pub async fn view<T>(&self, prefix: impl AsRef<[u8]>) -> Result<View<T>, Error>
    where
        T: DeserializeOwned + Send + Sync + 'static,
    {
        self.view_with(prefix, from_json::<T>).await
    }

    /// Creates a live view of keys whose values are plain text. [`Snapshot::deserialize`] combines these values into
    /// one struct.
    pub async fn view_text(&self, prefix: impl AsRef<[u8]>) -> Result<View<String>, Error> {
        self.view_with(prefix, |value| str::from_utf8(value).map(str::to_owned)).await
    }

    /// Creates a live view whose values are decoded by `decode`, which may also validate them.
    pub async fn view_with<T, E>(
        &self,
        prefix: impl AsRef<[u8]>,
        decode: impl Fn(&[u8]) -> Result<T, E> + Send + Sync + 'static,
    ) -> Result<View<T>, Error>
    where
        T: Send + Sync + 'static,
        E: Display,
    {
        let decode = Box::new(move |value: &[u8]| decode(value).map_err(|error| error.to_string()));
        let mut source = Source {
            client: self.clone(),
            prefix: bytes(prefix),
            decode,
            fingerprints: HashMap::new(),
            incarnation: None,
            stale_since: Sender::new(None),
        };
        let stale_since = source.stale_since.subscribe();
        let (snapshot, watch) = source.load().await?;
        let (sender, state) = channel(State { snapshot, refusal: None });
        #[expect(
            clippy::disallowed_methods,
            reason = "the task belongs to the application's runtime"
        )]
        tokio::spawn(async move {
            tokio::select! {
                () = sender.closed() => {}
                never = source.run(watch, &sender) => match never {},
            }
        });
        Ok(View { client: self.clone(), state, stale_since })
    }
}

impl<T> View<T> {
    /// The latest snapshot. This is cheap, and does not contact the cluster.
    pub fn current(&self) -> Arc<Snapshot<T>> {
        Arc::clone(&self.state.borrow().snapshot)
    }

    /// How long the view has known that it does not follow the cluster; `None` while it does. It notices a broken
    /// connection at once, and a member that hangs or is cut off within four
    /// [probe timeouts](crate::Builder::probe_timeout).
    pub fn stale_for(&self) -> Option<Duration> {
        self.stale_since.borrow().map(|since| since.elapsed())
    }

    /// Waits until the view is [stale](View::stale_for), which may already be the case. Cancel-safe.
    pub async fn stale(&self) {
        self.stale_since.clone().wait_for(Option::is_some).await.ok();
    }

    /// Waits for a snapshot that is newer than the last one this method returned. The first call waits for a snapshot
    /// newer than the initial one. If revisions arrive in quick succession, this may skip to the snapshot of the last
    /// one. Cancel-safe.
    ///
    /// Fails if the cluster starts to refuse the view's requests, for example because a permission was revoked. The
    /// view keeps retrying, so a later call returns a snapshot once access is restored.
    pub async fn changed(&mut self) -> Result<Arc<Snapshot<T>>, Error> {
        self.state.changed().await.map_err(|_| stopped())?;
        let state = self.state.borrow_and_update();
        state.refusal.clone().map_or_else(|| Ok(Arc::clone(&state.snapshot)), Err)
    }

    /// Waits until the snapshot meets `condition`, which may already be the case. To see a write to the prefix, wait
    /// until the snapshot has reached the write's revision. Fails while the cluster refuses the view's requests.
    /// Cancel-safe.
    pub async fn wait_for(
        &mut self,
        mut condition: impl FnMut(&Snapshot<T>) -> bool,
    ) -> Result<Arc<Snapshot<T>>, Error> {
        self.state.mark_changed();
        loop {
            let snapshot = self.changed().await?;
            if condition(&snapshot) {
                return Ok(snapshot);
            }
        }
    }
}

impl<T: Send + Sync + 'static> View<T> {
    /// Reports each snapshot under `name`, for `quoratectl rollout` and `--wait`, until the result is dropped. A snapshot
    /// with [errors](Snapshot::errors) counts as rejected, and any other as applied.
    ///
    /// If the program checks or applies its settings in a later step, let it use a [`Reporter`] directly. See there for
    /// the errors.
    pub fn report(&self, name: &str) -> Result<Reporter, Error> {
        let mut state = self.state.clone();
        state.mark_changed();
        Reporter::fed_by(&self.client, &self.current().prefix, name, |latest| async move {
            while state.changed().await.is_ok() {
                let State { snapshot, refusal } = &*state.borrow_and_update();
                let undecodable = || snapshot.errors().next().map(ToString::to_string);
                let error = refusal.as_ref().map(Error::to_string).or_else(undecodable);
                let outcome = error.map_or(Outcome::Applied, Outcome::Rejected);
                reporter::update(&latest, snapshot.version(), snapshot.incarnation, outcome);
            }
        })
    }
}

impl<T> Clone for View<T> {
    fn clone(&self) -> Self {
        Self {
            client: self.client.clone(),
            state: self.state.clone(),
            stale_since: self.stale_since.clone(),
        }
    }
}

fn stopped() -> Error {
    Error::WatchCanceled(
        "the decoder of the view has panicked, or its runtime has ended".to_owned(),
    )
}

impl<T> Drop for Source<T> {
    fn drop(&mut self) {
        self.set_stale(true);
    }
}

impl<T> Source<T> {
    fn set_stale(&self, is_stale: bool) {
        self.stale_since.send_modify(|since| *since = is_stale.then(|| since.unwrap_or_else(now)));
    }

    /// Reads the prefix, and watches it from the next revision.
    async fn load(&mut self) -> Result<(Arc<Snapshot<T>>, Watch), Error> {
        let listing = self.client.get_prefix(&self.prefix).await?;
        self.incarnation = reporter::incarnation(&self.client);
        let next = listing.revision + 1;
        let watch = self.client.watch_prefix(&self.prefix).from_revision(next).start(true).await?;
        let mut snapshot = Snapshot::new(self.prefix.clone(), listing.revision);
        snapshot.incarnation = self.incarnation;
        self.fingerprints.clear();
        for kv in listing.kvs {
            self.fingerprints.insert(kv.key.to_vec(), fingerprint(kv.mod_revision, &kv.value));
            snapshot.changed_at = snapshot.changed_at.max(kv.mod_revision);
            snapshot.set(&kv.key, Some((self.decode)(&kv.value)));
        }
        Ok((Arc::new(snapshot), watch))
    }

    async fn run(&mut self, mut watch: Watch, state: &Sender<State<T>>) -> Infallible {
        loop {
            let ended = self.follow(watch, state).await;
            self.set_stale(true);
            sleep(if is_gap(&ended) { RETRY_PAUSE } else { RELOAD_PAUSE }).await;
            watch = self.reload(state).await;
        }
    }

    /// Applies changes until the watch ends.
    async fn follow(&mut self, mut watch: Watch, state: &Sender<State<T>>) -> Error {
        loop {
            let first = match watch.next_or_break().await {
                Ok(Some(changes)) => changes,
                Ok(None) => match self.resume(&mut watch).await {
                    Ok(()) => continue,
                    Err(error) => return error,
                },
                Err(error) => return error,
            };
            let revisions = std::iter::successors(Some(first), |_| watch.next_received());
            let events = revisions.flat_map(|changes| changes.events);
            // Decode before taking the lock, because holding the lock blocks readers.
            let decoded: Vec<_> = events.map(|event| self.decoded(event)).collect();
            state.send_modify(|state| {
                // Copy-on-write: the snapshot is cloned only if a reader still holds it.
                let snapshot = Arc::make_mut(&mut state.snapshot);
                snapshot.revision = watch.revision();
                snapshot.changed_at = watch.revision();
                for (key, value) in decoded {
                    snapshot.set(&key, value);
                }
            });
        }
    }

    /// Resumes a broken watch, and checks that the snapshot is part of the cluster's history. The watch comes first, so
    /// that a restore between the two steps breaks it again.
    async fn resume(&self, watch: &mut Watch) -> Result<(), Error> {
        self.set_stale(true);
        watch.resume().await?;
        // Even if a restore has lost nothing, reporters need a snapshot of the new incarnation.
        if reporter::incarnation(&self.client) != self.incarnation {
            return Err(Error::HistoryChanged);
        }
        let (key, range_end) = prefix_range(&self.prefix);
        let request =
            RangeRequest { key, range_end, revision: watch.revision(), ..Default::default() };
        let (mut pages, mut count) = (Pages::new(&self.client, request), 0);
        while let Some(page) = pages.next().await? {
            count += page.len();
            for kv in page {
                if self.fingerprints.get(&kv.key[..])
                    != Some(&fingerprint(kv.mod_revision, &kv.value))
                {
                    return Err(Error::HistoryChanged);
                }
            }
        }
        if count != self.fingerprints.len() {
            return Err(Error::HistoryChanged);
        }
        self.set_stale(false);
        Ok(())
    }

    fn decoded(&mut self, event: Event) -> (Bytes, Decoded<T>) {
        match event {
            Event::Put { kv, .. } => {
                self.fingerprints.insert(kv.key.to_vec(), fingerprint(kv.mod_revision, &kv.value));
                (kv.key, Some((self.decode)(&kv.value)))
            }
            Event::Delete { key, .. } => {
                self.fingerprints.remove(&key[..]);
                (key, None)
            }
        }
    }

    /// Retries loading the prefix until it succeeds. If the cluster refuses several attempts, waiters are notified only
    /// of the first refusal.
    async fn reload(&mut self, state: &Sender<State<T>>) -> Watch {
        loop {
            match self.load().await {
                Ok((snapshot, watch)) => {
                    state.send_replace(State { snapshot, refusal: None });
                    self.set_stale(false);
                    return watch;
                }
                Err(error) if error.is_temporary() || is_gap(&error) => {
                    self.client.settings().notify(&Notice::Retrying(&error));
                }
                Err(error) => {
                    state.send_if_modified(|state| state.refusal.replace(error).is_none());
                }
            }
            sleep(RELOAD_PAUSE).await;
        }
    }
}

/// Whether reading the prefix again is all that `error` calls for.
fn is_gap(error: &Error) -> bool {
    error.is_compacted() || matches!(error, Error::HistoryChanged)
}
