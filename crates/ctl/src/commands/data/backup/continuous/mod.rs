//! `backup run --continuous`: uploads the committed log about every second, and a base at longer intervals.
//!
//! Three loops run independently, so that a slow bucket or a large base does not make the reader miss entries:
//!
//! ```text
//! members ── ReadLog ──► follow ──► queue ──► upload_log ──► segments
//!         ── ReadState ───────────► maintain_bases ────────► bases; deletes what has expired
//! ```
//! The uploader keeps nothing on its own disk. After a restart, it continues after its cluster's newest segment. If no
//! member can continue there, it starts a new chain, and the time until that chain's first base is a gap.
//!
//! - [`bases`]: when bases are uploaded, and how
//! - [`retention`]: which objects have expired
//!
//! **Invariant:** segments are uploaded in order, and pages leave the queue only when their segment is durable.

mod bases;
mod retention;

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::io::{self, Write};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::select_ok;
use quorate_proto::quorate::operate::operate_client::OperateClient;
use quorate_proto::quorate::operate::{LogCursor, LogEntry, LogPage, ReadLogRequest, StateDigest};
use tokio::net::TcpListener;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};
use tonic::Code;
use tonic::transport::Channel;

use super::args::RunArgs;
use super::catalog::{self, Catalog, Owner, Point};
use super::frames::Writer;
use super::history::{self, Relation};
use super::metrics::{self, Metrics};
use super::store::{Store, blocking};
use crate::client::{Client, Session};
use crate::commands::keys::history::Time;
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::terminal::signals::Signals;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const UPLOAD_INTERVAL: Duration = Duration::from_secs(1);

/// While the cluster is idle, an empty segment is uploaded at this interval, to show that nothing is missing.
const IDLE_INTERVAL_MS: u64 = 10_000;

/// A clock that is further behind the backup than this causes a warning.
const CLOCK_SKEW_MS_MAX: u64 = 10_000;

/// The delay after a failure doubles up to this limit.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(60);

/// The timeout for the final upload after a signal.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// A segment ends with the page that reaches this size.
const SEGMENT_BYTES: usize = 8 << 20;

/// Reading pauses while this many bytes of the log are queued for upload.
const QUEUE_BYTES_MAX: usize = 64 << 20;

/// A position in a chain.
#[derive(Clone)]
struct Place {
    chain: Rc<str>,
    cursor: LogCursor,
    point: Point,
    /// When this was the end of the log, by the cluster's clock or this machine's, whichever was behind. Unlike the time
    /// of `point`, it does not stay ahead after a clock has jumped. 0 if unknown.
    current_ms: u64,
}

/// A page that has not been uploaded.
struct Queued {
    page: LogPage,
    /// The memory that it uses.
    bytes: usize,
    end: Place,
}

impl Queued {
    fn new(mut page: LogPage, end: Place) -> Queued {
        let mut bytes = size_of::<Queued>();
        page.entries.shrink_to_fit();
        for entry in &mut page.entries {
            // Copy, or a small entry would keep the whole receive buffer allocated.
            entry.proposal = Bytes::copy_from_slice(&entry.proposal);
            bytes += size_of::<LogEntry>() + entry.proposal.len();
        }
        Queued { page, bytes, end }
    }
}

struct Uploader<'a> {
    args: &'a RunArgs,
    store: Store,
    client: Client,
    /// The ends of the chains that existed at the start, newest first, until one of them is chosen.
    candidates: RefCell<Vec<Place>>,
    /// Whether the cluster has sent a page.
    has_read: Cell<bool>,
    /// The owner of the next chain, unless the incarnation has changed.
    next_owner: Cell<Option<Owner>>,
    /// The end of what was read from the cluster; `None` if the next page starts a chain.
    read: RefCell<Option<Place>>,
    /// The lowest time for the next page. It keeps the backup in order if a clock is set back.
    earliest_ms: Cell<u64>,
    /// Whether the user has been warned that the cluster's time is behind `earliest_ms`.
    is_clock_reported: Cell<bool>,
    /// The end of what is in the backup.
    uploaded: RefCell<Option<Place>>,
    queue: RefCell<VecDeque<Queued>>,
    /// The chain that is known to have a base for its newest entries.
    restorable: RefCell<Option<Rc<str>>>,
    metrics: Cell<Metrics>,
    metrics_dir: Option<&'a Path>,
}

/// Runs until a signal arrives. Failures of the cluster or the bucket are reported and retried.
pub(super) async fn run(
    args: &RunArgs,
    store: Store,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let mut signals = Signals::install()?;
    let location = store.location.clone();
    let metrics_dir = args.metrics_dir.as_deref().or(location.directory());
    let metrics = Metrics { gaps: Some(0), ..Metrics::read(metrics_dir) };
    match metrics.write(metrics_dir) {
        // The backup's own directory may be full, and only a running uploader deletes what has expired.
        Err(error) if args.metrics_dir.is_none() => eprintln!("Warning: {error}"),
        written => written?,
    }
    let uploader = Uploader {
        args,
        store,
        client: Client::new(flags)?,
        candidates: RefCell::default(),
        has_read: Cell::default(),
        next_owner: Cell::default(),
        read: RefCell::default(),
        earliest_ms: Cell::default(),
        is_clock_reported: Cell::default(),
        uploaded: RefCell::default(),
        queue: RefCell::default(),
        restorable: RefCell::default(),
        metrics: Cell::new(metrics),
        metrics_dir,
    };
    let mut listener = None;
    if let Some(address) = args.listen_metrics {
        let failed = |error| Error::General(format!("cannot listen on {address}: {error}"));
        listener = Some(TcpListener::bind(address).await.map_err(failed)?);
    }
    let mut serving = Box::pin(metrics::serve(listener, &uploader.metrics));
    tokio::select! {
        () = uploader.resume() => {}
        never = &mut serving => match never {},
        () = signals.next() => return Ok(()),
    }
    tokio::select! {
        error = Box::pin(uploader.follow()) => return Err(error),
        never = uploader.upload_log() => match never {},
        never = &mut serving => match never {},
        error = Box::pin(uploader.maintain_bases(out)) => return Err(error.into()),
        () = signals.next() => {}
    }
    let last_upload = async {
        // Limit the final read, so that the queue is uploaded even if the cluster is down.
        let read = async { while uploader.read_page().await.is_ok_and(|has_more| has_more) {} };
        timeout(UPLOAD_INTERVAL, read).await.ok();
        uploader.upload_queue(0).await
    };
    timeout(STOP_TIMEOUT, Box::pin(last_upload)).await.map_err(|_| Error::Deadline)?
}

/// The consecutive failures of one activity.
struct Failures {
    activity: &'static str,
    count: u32,
}

impl Failures {
    fn of(activity: &'static str) -> Failures {
        Failures { activity, count: 0 }
    }

    /// A delay that grows with the number of failures.
    fn delay(&self) -> Duration {
        (UPLOAD_INTERVAL * (1 << self.count.min(10)) / 2).min(RETRY_DELAY_MAX)
    }

    fn end(&mut self) {
        if std::mem::take(&mut self.count) > 0 {
            eprintln!("The backup can {} again", self.activity);
        }
    }
}

impl Uploader<'_> {
    /// Counts a failure. Prints it only if the count is a power of two.
    fn report(&self, failures: &mut Failures, error: &Error) {
        failures.count += 1;
        if failures.count.is_power_of_two() {
            eprintln!(
                "Warning: cannot {} (attempt {}): {error}",
                failures.activity, failures.count
            );
        }
        self.update_metrics(|metrics| metrics.failures += 1);
    }

    fn update_metrics(&self, update: impl FnOnce(&mut Metrics)) {
        let mut metrics = self.metrics.get();
        update(&mut metrics);
        // A time in the future would silence the alerts.
        metrics.last_success = metrics.last_success.min(Time::now().unix_ms / 1000);
        self.metrics.set(metrics);
        // Ignore errors: the backup must continue, and a stale metrics file triggers the alert anyway.
        metrics.write(self.metrics_dir).ok();
    }

    /// Records in the metrics how far the backup can be restored.
    fn publish_progress(&self) {
        let Some(uploaded) = self.uploaded.borrow().clone() else { return };
        if self.restorable.borrow().as_ref() == Some(&uploaded.chain) {
            let last_success = uploaded.current_ms / 1000;
            self.update_metrics(|it| *it = Metrics { last_success, failures: 0, ..*it });
        }
    }

    async fn newest_objects(&self) -> Result<Catalog, Error> {
        let store = self.store.clone();
        blocking(move || Catalog::read_newest(&store)).await
    }

    /// Finds the segments after which the backup may continue.
    async fn resume(&self) {
        let mut failures = Failures::of("read the backup");
        let catalog = loop {
            match self.newest_objects().await {
                Ok(catalog) => break catalog,
                Err(error) => self.report(&mut failures, &error),
            }
            sleep(failures.delay()).await;
        };
        failures.end();
        let end = |chain: &str| {
            let last = catalog.last_segment(chain)?;
            let current_ms =
                if last.end.unix_ms <= Time::now().unix_ms { last.end.unix_ms } else { 0 };
            Some(Place { chain: chain.into(), cursor: last.cursor, point: last.end, current_ms })
        };
        let mut ends: Vec<Place> = catalog.chains().filter_map(end).collect();
        ends.sort_unstable_by_key(|end| Reverse((end.point.unix_ms, end.point.index)));
        self.candidates.replace(ends);
        self.earliest_ms.set(catalog.spans().last().map_or(0, |span| span.end.unix_ms));
    }

    /// Continues the chain that is most closely related to the cluster, because the newest may be another cluster's.
    async fn choose_chain(&self) -> Result<(), Error> {
        let candidates = self.candidates.borrow().clone();
        let Some(mut chosen) = candidates.first() else { return Ok(()) };
        let own = history::read_log(&self.client, None).await?.end.unwrap_or_default();
        let (mut closest, mut foreign) = (None, Vec::new());
        for end in candidates.iter().filter(|end| end.cursor.incarnation == own.incarnation) {
            let relation = Relation::of(&self.client, end.cursor).await?;
            match relation {
                Relation::Foreign => foreign.push(Owner::of(&end.chain)),
                Relation::Earlier if foreign.contains(&Owner::of(&end.chain)) => continue,
                _ => {}
            }
            if Some(relation) > closest {
                (closest, chosen) = (Some(relation), end);
            }
            if relation == Relation::Confirmed {
                break;
            }
        }
        self.read.replace(Some(chosen.clone()));
        self.uploaded.replace(Some(chosen.clone()));
        self.candidates.take();
        Ok(())
    }

    /// Reads the log into the queue. Returns only with an error that the user has to correct.
    async fn follow(&self) -> Error {
        let mut failures = Failures::of("read the log");
        loop {
            let queued_bytes: usize = self.queue.borrow().iter().map(|it| it.bytes).sum();
            if queued_bytes < QUEUE_BYTES_MAX {
                match self.read_page().await {
                    Ok(has_more) => {
                        failures.end();
                        if has_more {
                            continue;
                        }
                    }
                    Err(error) => match (self.has_read.get(), code_of(&error)) {
                        (false, Some(Code::Unimplemented)) => {
                            return Error::General(
                                "--continuous needs Quorate 0.4.0 or later".to_owned(),
                            );
                        }
                        (false, Some(Code::PermissionDenied | Code::InvalidArgument)) => {
                            return error;
                        }
                        _ => self.report(&mut failures, &error),
                    },
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Adds the next page to the queue. Returns whether more can be read at once.
    async fn read_page(&self) -> Result<bool, Error> {
        self.choose_chain().await?;
        let before = self.read.borrow().clone();
        let page = match self.request_page(before.as_ref().map(|place| place.cursor)).await {
            Err(Error::Rpc(status)) if status.code() == Code::OutOfRange => {
                let mut owner = before.as_ref().and_then(|place| Owner::of(&place.chain));
                if Relation::of_refusal(&status) == Relation::Foreign {
                    owner = owner.map(|owner| Owner { branch: Some(fastrand::u32(..)), ..owner });
                }
                self.next_owner.set(owner);
                let time = before.map(|place| place.point).unwrap_or_default().time();
                let cause = status.message();
                eprintln!("Warning: the backup has a gap from {time} until the next base: {cause}");
                self.update_metrics(|metrics| {
                    metrics.gaps = metrics.gaps.map(|gaps| gaps + 1);
                    metrics.last_gap = Time::now().unix_ms / 1000;
                });
                self.read.replace(None);
                // The new chain must count as the newer one.
                self.earliest_ms.update(|unix_ms| unix_ms + 1);
                return Ok(true);
            }
            page => page?,
        };
        let (cursor, has_more) = (page.end.unwrap_or_default(), page.digest.is_none());
        let known = before.as_ref().map(|place| place.point).unwrap_or_default();
        let point = page.digest.as_ref().map_or(Point { index: cursor.index, ..known }, Point::of);
        let point = Point { unix_ms: self.advance_time(page.digest.as_ref()), ..point };
        let current_ms = match &page.digest {
            Some(digest) => digest.time_unix_ms.min(Time::now().unix_ms),
            None => before.as_ref().map_or(0, |place| place.current_ms),
        };
        let new_chain = || {
            let owner = self.next_owner.get().filter(|it| it.incarnation == cursor.incarnation);
            let owner = owner.unwrap_or(Owner { incarnation: cursor.incarnation, branch: None });
            catalog::new_chain_name(point.unix_ms, owner).into()
        };
        let chain = before.map_or_else(new_chain, |it| it.chain);
        let end = Place { chain, cursor, point, current_ms };
        self.has_read.set(true);
        self.read.replace(Some(end.clone()));
        let mut queue = self.queue.borrow_mut();
        match queue.back_mut() {
            // A page without entries only advances the time.
            Some(last) if page.entries.is_empty() && last.end.chain == end.chain => {
                (last.page.end, last.page.digest, last.end) = (page.end, page.digest, end);
            }
            _ => queue.push_back(Queued::new(page, end)),
        }
        Ok(has_more)
    }

    /// The time for the end of a page: that of its digest, unless the backup already has a later one.
    fn advance_time(&self, digest: Option<&StateDigest>) -> u64 {
        let earliest_ms = self.earliest_ms.get();
        let Some(unix_ms) = digest.map(|digest| digest.time_unix_ms) else { return earliest_ms };
        let is_behind = unix_ms + CLOCK_SKEW_MS_MAX < earliest_ms;
        if !self.is_clock_reported.replace(is_behind) && is_behind {
            let [now, end] = [unix_ms, earliest_ms].map(|unix_ms| Time { unix_ms });
            eprintln!(
                "Warning: the cluster's time, {now}, is before the end of the backup, {end}. Until then, --time is \
                 unreliable; move the uploader to a new directory or prefix"
            );
        }
        self.earliest_ms.set(unix_ms.max(earliest_ms));
        self.earliest_ms.get()
    }

    /// Reads a page from the current member, or from any other if that member no longer has the entries.
    async fn request_page(&self, after: Option<LogCursor>) -> Result<LogPage, Error> {
        let error = match history::read_log(&self.client, after).await {
            Err(error) if code_of(&error) == Some(Code::OutOfRange) => error,
            page => return page,
        };
        // Ask all at once, because each member that is down takes the whole timeout.
        let pages = (0..self.client.endpoints().count()).map(|number| {
            Box::pin(self.client.within_timeout(async move {
                let session = self.client.session_at(number).await?;
                let request = session.request(ReadLogRequest { after });
                Ok::<_, Error>(self.operate(&session).read_log(request).await?.into_inner())
            }))
        });
        select_ok(pages).await.map(|(page, _)| page).map_err(|_| error)
    }

    fn operate(&self, session: &Session) -> OperateClient<Channel> {
        OperateClient::new(session.channel.clone())
            .max_decoding_message_size(self.client.response_bytes_max())
    }

    async fn upload_log(&self) -> Infallible {
        let mut failures = Failures::of("upload the log");
        let mut ticks = interval(UPLOAD_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            match self.upload_queue(IDLE_INTERVAL_MS).await {
                Ok(()) => failures.end(),
                Err(error) => self.report(&mut failures, &error),
            }
        }
    }

    /// Uploads the pages that are in the queue now. A segment without entries is uploaded only if it advances the time
    /// by more than `idle_ms`.
    async fn upload_queue(&self, idle_ms: u64) -> Result<(), Error> {
        let mut left = self.queue.borrow().len();
        while left > 0 {
            let (pages, end) = self.next_segment();
            let first = pages.iter().flat_map(|page| &page.entries).next();
            let is_recent = |uploaded: &Place| {
                uploaded.chain == end.chain
                    && end.point.unix_ms <= uploaded.point.unix_ms + idle_ms
                    && end.current_ms.abs_diff(uploaded.current_ms) <= idle_ms
            };
            let count = pages.len();
            if first.is_some() || !self.uploaded.borrow().as_ref().is_some_and(is_recent) {
                let after = first.map_or(end.cursor.index, |entry| entry.index - 1);
                let name = catalog::segment_name(&end.chain, after, end.point, end.cursor);
                let store = self.store.clone();
                blocking(move || {
                    write_segment(&store, &name, &pages)
                        .map_err(|error| store.failure(&name, &error))
                })
                .await?;
                self.uploaded.replace(Some(end));
                self.publish_progress();
            }
            self.queue.borrow_mut().drain(..count);
            left = left.saturating_sub(count);
        }
        Ok(())
    }

    /// The first pages of the queue, which must not be empty, and their end.
    fn next_segment(&self) -> (Vec<LogPage>, Place) {
        let queue = self.queue.borrow();
        let (mut pages, mut bytes, mut end) = (Vec::new(), 0, &queue[0].end);
        for queued in queue.iter() {
            if bytes >= SEGMENT_BYTES || queued.end.chain != end.chain {
                break;
            }
            pages.push(queued.page.clone());
            bytes += queued.bytes;
            end = &queued.end;
        }
        (pages, end.clone())
    }
}

fn write_segment(store: &Store, name: &str, pages: &[LogPage]) -> io::Result<()> {
    let mut writer = Writer::create(store, name)?;
    pages.iter().try_for_each(|page| writer.write(page))?;
    writer.finish().map(drop)
}

fn code_of(error: &Error) -> Option<Code> {
    match error {
        Error::Rpc(status) => Some(status.code()),
        Error::Connection(error) => code_of(error),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: under light writes, the queue used several times its limit.
    #[test]
    fn a_queued_page_releases_the_receive_buffer_and_counts_its_overhead() {
        let buffer = Bytes::from(vec![0; 8192]);
        let entry = LogEntry { proposal: buffer.slice(..10), ..LogEntry::default() };
        let page = LogPage { entries: vec![entry], ..LogPage::default() };
        let end = Place {
            chain: "a".into(),
            cursor: LogCursor::default(),
            point: Point::default(),
            current_ms: 0,
        };
        let queued = Queued::new(page, end);
        assert!(buffer.is_unique());
        assert!(queued.bytes > size_of::<Queued>());
    }
}
