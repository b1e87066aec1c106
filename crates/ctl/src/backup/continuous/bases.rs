//! Uploads the bases of a continuous backup, and runs the retention after each.

use std::io::{self, Write};
use std::rc::Rc;
use std::time::{Duration, Instant};

use prost::Message;
use quorate_proto::quorate::operate::{ReadStateRequest, StatePart};
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tonic::{Request, Streaming};

use super::super::catalog::{self, Point};
use super::super::frames::Writer;
use super::super::metrics::Metrics;
use super::super::store::{Store, blocking};
use super::super::transfer::Uploaded;
use super::retention::Retention;
use super::{Failures, POLL_INTERVAL, Place, RETRY_DELAY, RETRY_DELAY_MAX, Uploader};
use crate::client::{Repeat, Session, now};
use crate::error::Error;
use crate::go;
use crate::terminal::progress::StatusLine;

/// The longest delay between two bases that replace lost ones.
const REPLACEMENT_DELAY_MAX: Duration = Duration::from_mins(10);

/// Spaces out the bases that replace lost ones. Otherwise, a bucket that keeps losing objects would make the members
/// send their whole state without a pause.
struct Replacements {
    /// The chain of the last base that this process has uploaded.
    chain: Option<Rc<str>>,
    /// Doubles with each replacement, until a base lasts for `--every`.
    delay: Duration,
    allowed_at: Instant,
}

impl Uploader<'_> {
    /// Uploads a base for each new chain, and another after every `--every`. Returns only if writing to `out` fails,
    /// or with an error that the user has to correct.
    pub(super) async fn maintain_bases(&self, out: &mut dyn Write) -> Error {
        let mut failures = Failures::of("upload a base");
        let mut retention = Retention::new(self.args.retain, self.args.every);
        // Schedule by the monotonic clock, so that a jump of the cluster's time neither adds bases nor stops them.
        let (mut base, mut due) = (None, now());
        let mut deleted_at = None;
        let mut replacements =
            Replacements { chain: None, delay: Duration::ZERO, allowed_at: now() };
        // The first checks follow each other quickly, because most mistakes show at the start.
        let (mut check_at, mut check_interval) = (now(), RETRY_DELAY);
        loop {
            sleep(POLL_INTERVAL).await;
            // Wait until the cluster has confirmed the chain that was resumed.
            let place = self.read.borrow().clone().filter(|_| self.has_read.get());
            let Some(place) = place else { continue };
            // Uploads may be failing for lack of space, so do not wait for the next base.
            let Metrics { failures: failed, base_failures, .. } = self.metrics.get();
            if failed + base_failures > 0
                && deleted_at.is_none_or(|at| now() >= at + RETRY_DELAY_MAX.min(self.args.every))
            {
                self.delete_expired(&mut retention, &place).await;
                deleted_at = Some(now());
            }
            // Wait for the chain's first segment: a restarted uploader can continue only after a segment.
            let uploaded = self.uploaded.borrow().clone().filter(|it| it.chain == place.chain);
            let Some(uploaded) = uploaded else { continue };
            let has_base = self.restorable.borrow().as_ref() == Some(&place.chain);
            let begun = now();
            if has_base && begun < due.min(check_at) {
                continue;
            }
            let is_recent = |at: &Point| match Some(*at) == base {
                true => begun < due,
                false => !self.time_left(*at, &place).is_zero(),
            };
            match Box::pin(self.renew_base(&uploaded, is_recent, &mut replacements, out)).await {
                Ok(at) => {
                    check_interval = self.args.check_interval.min(2 * check_interval);
                    check_at = now() + check_interval;
                    failures.end();
                    self.update_metrics(|metrics| metrics.base_failures = 0);
                    if Some(at) != base || begun >= due {
                        // Check at once that the new base is listed.
                        (base, due, check_at) =
                            (Some(at), begun + self.time_left(at, &place), begun);
                        self.delete_expired(&mut retention, &place).await;
                    }
                }
                Err(error @ Error::Permanent(_)) => return error,
                Err(error) => {
                    self.report(&mut failures, &error);
                    self.update_metrics(|metrics| metrics.base_failures += 1);
                    sleep(failures.delay()).await;
                }
            }
            if let Err(error) = out.flush() {
                return error.into();
            }
        }
    }

    /// The time from `place` until the base after `base` is due.
    fn time_left(&self, base: Point, place: &Place) -> Duration {
        let age = Duration::from_millis(place.point.unix_ms.saturating_sub(base.unix_ms));
        self.args.every.saturating_sub(age)
    }

    /// Uploads a base, unless the chain has an intact one that `is_recent`. Returns the position of the base.
    async fn renew_base(
        &self,
        place: &Place,
        is_recent: impl Fn(&Point) -> bool,
        replacements: &mut Replacements,
        out: &mut dyn Write,
    ) -> Result<Point, Error> {
        let intact = self.check(place).await?;
        let is_lost = intact.is_none() && replacements.chain.as_ref() == Some(&place.chain);
        if is_lost && now() < replacements.allowed_at {
            return Err(Error::General(
                "objects were lost repeatedly, so the next base is delayed".to_owned(),
            ));
        }
        let base = match intact.filter(is_recent) {
            Some(at) => {
                if self.restorable.borrow().is_none() {
                    let chain = format!("{}/{}", self.store.location, place.chain);
                    match self.args.is_json {
                        true => {
                            writeln!(out, "{}", json!({ "changed": false, "continuing": chain }))?
                        }
                        false => writeln!(out, "Continuing {chain}")?,
                    }
                }
                at
            }
            None => {
                let (name, at) = self.upload_base(&place.chain).await?;
                let delay = match is_lost {
                    true => (2 * replacements.delay).clamp(2 * RETRY_DELAY, REPLACEMENT_DELAY_MAX),
                    false => Duration::ZERO,
                };
                let allowed_at = now() + delay.min(self.args.every);
                *replacements =
                    Replacements { chain: Some(Rc::clone(&place.chain)), delay, allowed_at };
                let saved = format!("{}/{name}", self.store.location);
                if self.args.is_json {
                    let line = json!({ "changed": true, "saved": saved, "revision": at.revision });
                    writeln!(out, "{line}")?;
                } else {
                    writeln!(out, "Saved {saved}: revision {}", at.revision)?;
                }
                at
            }
        };
        self.restorable.replace(Some(Rc::clone(&place.chain)));
        self.publish_progress();
        Ok(base)
    }

    /// Deletes what is not needed for the last `--retain`. A failure is only a warning.
    async fn delete_expired(&self, retention: &mut Retention, place: &Place) {
        let deleted = retention.prune(&self.client, &self.store, &place.chain);
        let deleted = Box::pin(deleted).await;
        if let Err(error) = &deleted {
            eprintln!("Warning: old objects are kept: {error}");
        }
        self.update_metrics(|it| {
            it.delete_failures = if deleted.is_ok() { 0 } else { it.delete_failures + 1 }
        });
    }

    /// Requests the state of a member. After a failed base, the endpoints take turns, because the member that the client
    /// prefers may be unable to read its state.
    async fn open_state(&self, request: &ReadStateRequest) -> Result<Streaming<StatePart>, Error> {
        let open = |session: Session, request: Request<ReadStateRequest>| {
            let mut operate = self.operate(&session);
            // Remove the deadline, or the member would end the stream after `--command-timeout`.
            let request = session.request(request.into_inner());
            async move { operate.read_state(request).await }
        };
        if let Ok(turn @ 1..) = usize::try_from(self.metrics.get().base_failures) {
            let opened = self.client.within_timeout(async {
                let session = self.client.session_at(turn).await?;
                Ok::<_, Error>(open(session, Request::new(*request)).await?)
            });
            if let Ok(response) = Box::pin(opened).await {
                return Ok(response.into_inner());
            }
        }
        self.client.call(Repeat::Safe, request, open).await
    }

    /// Streams the state of a member into a new base of `chain`.
    async fn upload_base(&self, chain: &str) -> Result<(String, Point), Error> {
        let place = self.read.borrow().clone().filter(|place| &*place.chain == chain);
        let after = place.ok_or_else(|| Error::General("the chain has ended".to_owned()))?;
        let request = ReadStateRequest { after: Some(after.cursor) };
        let mut parts = self.open_state(&request).await?;
        let first = parts.message().await?.unwrap_or_default();
        let at = first.digest.as_ref().map(Point::of);
        let at = at.ok_or_else(|| Error::General("the member has sent no state".to_owned()))?;
        // Keep the times in order if the clock was set back. Otherwise the base would be due again at once, and pruning
        // would mistake it for an old base.
        let at = Point { unix_ms: at.unix_ms.max(after.point.unix_ms), ..at };
        let (store, name) = (self.store.clone(), catalog::base_name(chain, at));
        let (sender, received) = mpsc::channel(2);
        let written = blocking(move || {
            write_base(&store, &name, received).map_err(|error| store.failure(&name, &error))
        });
        let read = async move {
            let (progress, mut bytes) = (StatusLine::new(), 0);
            let mut next = Some(first);
            while let Some(part) = next {
                bytes += part.encoded_len() as u64;
                progress.report(|| format!("Saving a base: {}", go::format_bytes(bytes)));
                // Ignore the send error: it means that the writer has failed, and `written` returns the cause.
                if sender.send(Some(part)).await.is_err() {
                    break;
                }
                next = parts.message().await?;
            }
            progress.clear();
            sender.send(None).await.ok();
            Ok(())
        };
        let ((), object) = tokio::try_join!(read, written)?;
        self.expect(&object);
        Ok((object.name, at))
    }
}

/// Writes the parts up to a `None`. If the channel closes before that, the base is incomplete and is discarded.
fn write_base(
    store: &Store,
    name: &str,
    mut parts: mpsc::Receiver<Option<StatePart>>,
) -> io::Result<Uploaded> {
    let mut writer = Writer::create(store, name)?;
    while let Some(part) = parts.blocking_recv().ok_or(io::ErrorKind::Interrupted)? {
        writer.write(&part)?;
    }
    writer.finish()
}
