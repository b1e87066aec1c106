//! Uploads the bases of a continuous backup, and deletes the objects that have expired.

use std::io::{self, Write};
use std::rc::Rc;
use std::time::Duration;

use prost::Message;
use quorate_proto::quorate::operate::{ReadStateRequest, StatePart};
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::super::catalog::{self, Catalog, Point};
use super::super::frames::Writer;
use super::super::metrics::Metrics;
use super::super::store::{Store, blocking};
use super::{Failures, POLL_INTERVAL, Place, RETRY_DELAY_MAX, Uploader};
use crate::client::{Repeat, now};
use crate::error::Error;
use crate::go;
use crate::terminal::progress::StatusLine;

impl Uploader<'_> {
    /// Uploads a base for each new chain, and another after every `--every`. Returns only if writing to `out` fails.
    pub(super) async fn maintain_bases(&self, out: &mut dyn Write) -> io::Error {
        let mut failures = Failures::of("upload a base");
        let every_ms = millis(self.args.every);
        let resumed_at = self.read.borrow().as_ref().map(|place| place.point);
        // All times are those of the cluster, so the clock of this machine does not matter.
        let mut base_ms: u64 = 0;
        let mut deleted_at = None;
        loop {
            sleep(POLL_INTERVAL).await;
            // Uploads may be failing for lack of space, so do not wait for the next base.
            let Metrics { failures: failed, base_failures, .. } = self.metrics.get();
            if failed + base_failures > 0
                && deleted_at.is_none_or(|at| now() >= at + RETRY_DELAY_MAX)
            {
                self.delete_expired().await;
                deleted_at = Some(now());
            }
            // Wait until the cluster has confirmed the chain that was resumed.
            let place = self.read.borrow().clone().filter(|it| Some(it.point) != resumed_at);
            let Some(place) = place else { continue };
            // Wait for the chain's first segment: a restarted uploader can continue only after a segment.
            if self.uploaded.borrow().as_ref().is_none_or(|it| it.chain != place.chain) {
                continue;
            }
            let has_base = self.restorable.borrow().as_ref() == Some(&place.chain);
            if has_base && place.point.unix_ms < base_ms.saturating_add(every_ms) {
                continue;
            }
            match self.renew_base(&place, out).await {
                Ok(unix_ms) => {
                    base_ms = unix_ms;
                    failures.end();
                    self.update_metrics(|metrics| metrics.base_failures = 0);
                    self.delete_expired().await;
                }
                Err(error) => {
                    self.report(&mut failures, &error);
                    self.update_metrics(|metrics| metrics.base_failures += 1);
                    sleep(failures.delay()).await;
                }
            }
            if let Err(error) = out.flush() {
                return error;
            }
        }
    }

    /// Uploads a base unless the chain has a recent one. Returns the time of the base.
    async fn renew_base(&self, place: &Place, out: &mut dyn Write) -> Result<u64, Error> {
        let catalog = self.newest_objects().await?;
        let spans = catalog.spans();
        let newest = spans.iter().rfind(|span| span.chain == &*place.chain);
        let base_ms = newest.and_then(|span| span.bases.last()).map(|base| base.at.unix_ms);
        drop(spans);
        let age_ms = |unix_ms: u64| place.point.unix_ms.saturating_sub(unix_ms);
        let base_ms = match base_ms.filter(|unix_ms| age_ms(*unix_ms) < millis(self.args.every)) {
            Some(unix_ms) => {
                if self.restorable.borrow().is_none() {
                    writeln!(out, "Continuing {}/{}", self.store.location, place.chain)?;
                }
                unix_ms
            }
            None => {
                let (name, at) = self.upload_base(&place.chain).await?;
                writeln!(out, "Saved {}/{name}: revision {}", self.store.location, at.revision)?;
                at.unix_ms
            }
        };
        self.restorable.replace(Some(Rc::clone(&place.chain)));
        self.publish_progress();
        Ok(base_ms)
    }

    /// Deletes what is not needed for the last `--retain`. A failure is only a warning.
    async fn delete_expired(&self) {
        let deleted = async {
            // Ask the cluster for the time, because the queue does not advance while the bucket is full.
            let now_ms = self.request_page(None).await?.digest.unwrap_or_default().time_unix_ms;
            let cutoff_ms = now_ms.saturating_sub(millis(self.args.retain));
            let store = self.store.clone();
            blocking(move || {
                let catalog = Catalog::read(&store)?;
                store.delete(catalog.expired(cutoff_ms))?;
                catalog.chains().for_each(|chain| store.remove_abandoned(chain));
                Ok(())
            })
            .await
        };
        if let Err(error) = Box::pin(deleted).await {
            eprintln!("Warning: old objects are kept: {error}");
        }
    }

    /// Streams the state of a member into a new base of `chain`.
    async fn upload_base(&self, chain: &str) -> Result<(String, Point), Error> {
        let place = self.read.borrow().clone().filter(|place| &*place.chain == chain);
        let after = place.ok_or_else(|| Error::General("the chain has ended".to_owned()))?;
        let request = ReadStateRequest { after: Some(after.cursor) };
        let opened = self.client.call(Repeat::Safe, &request, |session, request| {
            let mut operate = self.operate(&session);
            // Remove the deadline, or the member would end the stream after `--command-timeout`.
            let request = session.request(request.into_inner());
            async move { operate.read_state(request).await }
        });
        let mut parts = opened.await?;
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
        let ((), name) = tokio::try_join!(read, written)?;
        Ok((name, at))
    }
}

/// Writes the parts up to a `None`. If the channel closes before that, the base is incomplete and is discarded.
fn write_base(
    store: &Store,
    name: &str,
    mut parts: mpsc::Receiver<Option<StatePart>>,
) -> io::Result<String> {
    let mut writer = Writer::create(store, name)?;
    while let Some(part) = parts.blocking_recv().ok_or(io::ErrorKind::Interrupted)? {
        writer.write(&part)?;
    }
    writer.finish()
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
