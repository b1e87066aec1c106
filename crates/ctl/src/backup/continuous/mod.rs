//! `backup run --continuous`: uploads the committed log every `--upload-interval`, and a base at longer intervals.
//!
//! Three loops run independently, so that a slow bucket or a large base does not make the reader miss entries:
//!
//! ```text
//! members ── ReadLog ──► follow ──► queue ──► upload_log ──► segments
//!         ── ReadState ───────────► maintain_bases ────────► bases; checks the backup, and deletes what has expired
//! ```
//! The uploader keeps nothing on its own disk. After a restart, it continues after its cluster's newest segment. If no
//! member can continue there, it starts a new chain, and the time until that chain's first base is a gap.
//!
//! - [`bases`]: when bases are uploaded, and how
//! - [`check`]: whether the backup still has what was uploaded
//! - [`retention`]: which objects have expired
//!
//! **Invariant:** segments are uploaded in order, and pages leave the queue only when their segment is durable.

mod bases;
mod check;
mod retention;

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::convert::Infallible;
use std::io::{self, Write};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::select_ok;
use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::operate::operate_client::OperateClient;
use quorate_proto::quorate::operate::{LogCursor, LogEntry, LogPage, ReadLogRequest};
use quorate_zookeeper::Command as TreeCommand;
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};
use tonic::Code;
use tonic::transport::Channel;

use super::args::RunArgs;
use super::catalog::{self, Catalog, Owner, Point};
use super::entry;
use super::frames::Writer;
use super::listing::Listing;
use super::metrics::{self, Metrics};
use super::owner::{self, CLOCK_SKEW_MS_MAX, Cluster};
use super::record;
use super::store::{Store, blocking};
use super::transfer::Uploaded;
use crate::client::{Client, Session};
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::keys::time::Time;
use crate::terminal::signals::Signals;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Without writes, segments only show that nothing is missing. The interval between them doubles within these bounds.
const IDLE_MS_MIN: u64 = 700;
const IDLE_MS_MAX: u64 = 10_000;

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
    has_writes: bool,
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
        let has_writes = !page.entries.iter().all(is_heartbeat);
        Queued { page, bytes, has_writes, end }
    }
}

/// Whether `entry` only advances the clock, records a backup, or renews leases and sessions, as a restore does.
fn is_heartbeat(entry: &LogEntry) -> bool {
    entry::decode(entry.index, entry.proposal.clone()).is_ok_and(|proposal| {
        proposal.groups.iter().flat_map(|group| &group.commands).all(|command| {
            match &command.body {
                Some(Body::LeaseRenew(_) | Body::RecordBackup(_)) => true,
                Some(Body::Zookeeper(bytes)) => {
                    matches!(TreeCommand::decode(bytes), Some(TreeCommand::RenewSessions(_)))
                }
                _ => false,
            }
        })
    })
}

struct Uploader<'a> {
    args: &'a RunArgs,
    store: Store,
    client: Client,
    /// Whether the cluster has sent a page.
    has_read: Cell<bool>,
    /// `None` until the cluster's history has been found, at the start and after each gap.
    owner: Cell<Option<Owner>>,
    /// The position after which no member could continue.
    refused: Cell<Option<LogCursor>>,
    /// The end of what was read from the cluster; `None` if the next page starts a chain.
    read: RefCell<Option<Place>>,
    /// The lowest time for the next page. It keeps the backup in order if a clock is set back.
    earliest_ms: Cell<u64>,
    /// The end of what this process has uploaded.
    uploaded: RefCell<Option<Place>>,
    /// The recent objects, as they were uploaded or first listed.
    expected: RefCell<Listing>,
    /// Starts an upload before its interval is over.
    flush: Notify,
    /// The current interval between segments without writes.
    idle_ms: Cell<u64>,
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
    let metrics = Metrics { gaps: Some(0), histories: 0, ..Metrics::read(metrics_dir) };
    match metrics.write(metrics_dir) {
        // The backup's own directory may be full, and only a running uploader deletes what has expired.
        Err(error) if args.metrics_dir.is_none() => eprintln!("Warning: {error}"),
        written => written?,
    }
    let uploader = Uploader {
        args,
        store,
        client: Client::new(flags)?,
        expected: RefCell::default(),
        flush: Notify::new(),
        has_read: Cell::default(),
        owner: Cell::default(),
        refused: Cell::default(),
        read: RefCell::default(),
        earliest_ms: Cell::default(),
        idle_ms: Cell::default(),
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
    let recorder = Client::new(flags)?;
    let recording = record::keep_recorded(&recorder, &location, || uploader.current_chain());
    tokio::select! {
        never = Box::pin(recording) => match never {},
        error = Box::pin(uploader.follow()) => return Err(error),
        never = uploader.upload_log() => match never {},
        never = Box::pin(metrics::serve(listener, &uploader.metrics)) => match never {},
        error = Box::pin(uploader.maintain_bases(out)) => return Err(error),
        () = signals.next() => {}
    }
    let last_upload = async {
        // Limit the final read, so that the queue is uploaded even if the cluster is down.
        let read = async { while uploader.read_page().await.is_ok_and(|has_more| has_more) {} };
        timeout(RETRY_DELAY, read).await.ok();
        uploader.upload_queue(true).await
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
        (RETRY_DELAY * (1 << self.count.min(10)) / 2).min(RETRY_DELAY_MAX)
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
            self.update_metrics(|it| {
                *it = Metrics { last_success, failures: 0, has_progress: true, ..*it }
            });
        }
    }

    /// The chain in which the present can be restored; `None` if the backup is behind.
    fn current_chain(&self) -> Option<Rc<str>> {
        self.restorable.borrow().clone().filter(|_| self.metrics.get().is_ready())
    }

    fn report_gap(&self, from: Time, cause: &str) {
        eprintln!("Warning: the backup has a gap from {from} until the next base: {cause}");
        self.update_metrics(|metrics| {
            metrics.gaps = metrics.gaps.map(|gaps| gaps + 1);
            metrics.last_gap = Time::now().unix_ms / 1000;
        });
    }

    /// Finds the cluster's history, and the segment after which it continues.
    async fn resume(&self) -> Result<(), Error> {
        // Do not list the bucket again and again while the cluster is down.
        owner::read_log(&self.client, None).await?;
        let store = self.store.clone();
        let catalog = blocking(move || Catalog::read_newest(&store)).await?;
        catalog.check_encryption(&self.store)?;
        // Ask after the listing, so that the cluster is past all that another uploader has saved.
        let cluster = Cluster::ask(&self.client).await?;
        let owner = cluster.claim_history(self.args, &self.store, &catalog).await?;
        let own = catalog.only(|id| id == owner.history());
        let ends = own.chains().filter_map(|chain| {
            let last = own.last_segment(chain)?;
            let current_ms = last.end.unix_ms.min(Time::now().unix_ms);
            Some(Place { chain: chain.into(), cursor: last.cursor, point: last.end, current_ms })
        });
        let end = ends.max_by_key(|end| (end.point.unix_ms, end.point.index));
        let is_refused = |end: &Place| self.refused.get().is_some_and(|it| it == end.cursor);
        self.read.replace(end.filter(|end| !is_refused(end)));
        // A new chain must count as the newer one.
        self.earliest_ms.set(own.spans().last().map_or(0, |span| span.end.unix_ms + 1));
        self.owner.set(Some(owner));
        Ok(())
    }

    /// Ends the current chain. The history is looked up again once the queue is uploaded.
    fn end_chain(&self, cause: &str) {
        self.owner.set(None);
        if let Some(end) = self.read.take() {
            self.refused.set(Some(end.cursor));
            self.report_gap(end.point.time(), cause);
        }
        self.flush.notify_one();
    }

    /// Reads the log into the queue. Returns only with an error that the user has to correct.
    async fn follow(&self) -> Error {
        let mut failures = Failures::of("read the log");
        let mut bucket_failures = Failures::of("read the backup");
        loop {
            let queued_bytes: usize = self.queue.borrow().iter().map(|it| it.bytes).sum();
            if queued_bytes >= SEGMENT_BYTES {
                self.flush.notify_one();
            }
            if queued_bytes < QUEUE_BYTES_MAX {
                match self.read_page().await {
                    Ok(has_more) => {
                        failures.end();
                        bucket_failures.end();
                        if has_more {
                            continue;
                        }
                    }
                    Err(error @ Error::Permanent(_)) => return error,
                    Err(error) => match (self.has_read.get(), code_of(&error)) {
                        (false, Some(Code::Unimplemented)) => {
                            return Error::General(
                                "--continuous needs Quorate; this server is etcd".to_owned(),
                            );
                        }
                        (false, Some(Code::PermissionDenied | Code::InvalidArgument)) => {
                            return error;
                        }
                        // The bucket has failed.
                        _ if self.owner.get().is_none() && matches!(error, Error::General(_)) => {
                            self.report(&mut bucket_failures, &error);
                            sleep(bucket_failures.delay()).await;
                        }
                        _ => self.report(&mut failures, &error),
                    },
                }
            }
            sleep(POLL_INTERVAL.min(self.args.upload_interval)).await;
        }
    }

    /// Adds the next page to the queue. Returns whether more can be read at once.
    async fn read_page(&self) -> Result<bool, Error> {
        let Some(owner) = self.owner.get() else {
            let is_uploaded = self.queue.borrow().is_empty();
            if is_uploaded {
                Box::pin(self.resume()).await?;
            }
            return Ok(is_uploaded);
        };
        let before = self.read.borrow().clone();
        let page = match self.request_page(before.as_ref().map(|place| place.cursor)).await {
            Err(Error::Rpc(status)) if status.code() == Code::OutOfRange => {
                self.end_chain(status.message());
                return Ok(true);
            }
            page => page?,
        };
        let (cursor, has_more) = (page.end.unwrap_or_default(), page.digest.is_none());
        let known = before.as_ref().map(|place| place.point).unwrap_or_default();
        let point = page.digest.as_ref().map_or(Point { index: cursor.index, ..known }, Point::of);
        let is_set_back = !has_more && point.unix_ms + CLOCK_SKEW_MS_MAX < self.earliest_ms.get();
        if is_set_back || cursor.incarnation != owner.incarnation {
            self.end_chain("the cluster's clock was set back");
            return Ok(false);
        }
        self.earliest_ms.update(|unix_ms| unix_ms.max(point.unix_ms));
        let point = Point { unix_ms: self.earliest_ms.get(), ..point };
        let current_ms = match &page.digest {
            Some(digest) => digest.time_unix_ms.min(Time::now().unix_ms),
            None => before.as_ref().map_or(0, |place| place.current_ms),
        };
        let new_chain = || catalog::new_chain_name(point.unix_ms, owner).into();
        let chain = before.map_or_else(new_chain, |it| it.chain);
        let end = Place { chain, cursor, point, current_ms };
        self.has_read.set(true);
        if self.uploaded.borrow().as_ref().is_none_or(|it| it.chain != end.chain) {
            // The base waits for the first segment.
            self.flush.notify_one();
        }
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

    /// Reads a page from the current member, or from any other if that member no longer has the entries.
    async fn request_page(&self, after: Option<LogCursor>) -> Result<LogPage, Error> {
        let error = match owner::read_log(&self.client, after).await {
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
        let mut ticks = interval(self.args.upload_interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = ticks.tick() => {}
                () = self.flush.notified() => {}
            }
            while let Err(error) = self.upload_queue(self.owner.get().is_none()).await {
                self.report(&mut failures, &error);
                sleep(RETRY_DELAY).await;
            }
            failures.end();
        }
    }

    /// Uploads the pages that are in the queue now. Pages without writes may wait, unless they are the last ones.
    async fn upload_queue(&self, is_last: bool) -> Result<(), Error> {
        let has_writes = self.queue.borrow().iter().any(|queued| queued.has_writes);
        if !has_writes && !is_last && self.is_upload_recent() {
            return Ok(());
        }
        let mut left = self.queue.borrow().len();
        while left > 0 {
            let (pages, end) = self.next_segment();
            let first = pages.iter().flat_map(|page| &page.entries).next();
            let after = first.map_or(end.cursor.index, |entry| entry.index - 1);
            let name = catalog::segment_name(&end.chain, after, end.point, end.cursor);
            let (store, count) = (self.store.clone(), pages.len());
            let written = move || {
                write_segment(&store, &name, &pages).map_err(|error| store.failure(&name, &error))
            };
            self.expect(&blocking(written).await?);
            self.uploaded.replace(Some(end));
            self.publish_progress();
            self.queue.borrow_mut().drain(..count);
            left = left.saturating_sub(count);
        }
        self.idle_ms.update(|idle_ms| {
            if has_writes { 0 } else { 2 * idle_ms }.clamp(IDLE_MS_MIN, IDLE_MS_MAX)
        });
        Ok(())
    }

    /// Whether the cluster was last read within the idle interval of the last segment.
    fn is_upload_recent(&self) -> bool {
        let (read, uploaded) = (self.read.borrow(), self.uploaded.borrow());
        let Some((read, uploaded)) = read.as_ref().zip(uploaded.as_ref()) else { return false };
        let queued_bytes: usize = self.queue.borrow().iter().map(|it| it.bytes).sum();
        uploaded.chain == read.chain
            && queued_bytes < SEGMENT_BYTES
            && read.point.unix_ms <= uploaded.point.unix_ms + self.idle_ms.get()
            && read.current_ms.abs_diff(uploaded.current_ms) <= self.idle_ms.get()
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

fn write_segment(store: &Store, name: &str, pages: &[LogPage]) -> io::Result<Uploaded> {
    let mut writer = Writer::create(store, name)?;
    pages.iter().try_for_each(|page| writer.write(page))?;
    writer.finish()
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

    #[test]
    fn renewals_are_no_writes() {
        use prost::Message;
        use quorate_proto::etcdserverpb::PutRequest;
        use quorate_proto::quorate::command::{Group, LeaseRenew, Proposal};
        let of = |bodies: Vec<Body>| {
            let group = Group {
                commands: bodies.into_iter().map(Into::into).collect(),
                ..Group::default()
            };
            let proposal =
                Proposal { groups: vec![group], ..Proposal::default() }.encode_to_vec().into();
            is_heartbeat(&LogEntry { proposal, ..LogEntry::default() })
        };
        let renewal = || Body::LeaseRenew(LeaseRenew::default());
        assert!(of(vec![]) && of(vec![renewal()]));
        assert!(!of(vec![renewal(), Body::Put(PutRequest::default())]));
    }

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
