//! `check perf` and `check datascale`: the performance of a cluster, and the memory that its keys use.
//!
//! The workloads, thresholds and messages are the same as in etcdctl.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io::Write;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use futures_util::future;
use futures_util::stream::{FuturesUnordered, StreamExt};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_proto::etcdserverpb::{
    CompactionRequest, DefragmentRequest, DeleteRangeRequest, PutRequest, RangeRequest,
};
use tokio::time::{sleep_until, timeout};

use crate::client::range::{key_range, range};
use crate::client::{Client, Repeat, Session, client_and_format, now};
use crate::duration;
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::go;
use crate::terminal::signals::Signals;

/// Timeout for deleting the keys, for compacting their history and for defragmenting an endpoint.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(30);

/// The metric with a member's resident memory.
const MEMORY: &str = "process_resident_memory_bytes";

/// `check` and its subcommand.
#[derive(Args, Clone, Debug)]
pub(crate) struct CheckArgs {
    #[command(subcommand)]
    verb: CheckVerb,
}

/// Subcommands of `check`.
#[derive(Clone, Debug, Subcommand)]
enum CheckVerb {
    /// Check whether the cluster sustains a rate of writes
    Perf {
        /// s for 150 writes per second, m for 1000, l for 8000, xl for 15000
        #[arg(long, default_value = "s")]
        load: String,
        /// Prefix of the written keys; it must not contain keys
        #[arg(long, default_value = "/etcdctl-check-perf/")]
        prefix: String,
        /// Duration of the check
        #[arg(long, default_value = "60s", value_parser = duration::parse)]
        duration: Duration,
        #[command(flatten)]
        after: After,
    },
    /// Measure the memory that a number of keys takes on the first endpoint
    Datascale {
        /// s for 10000 keys, m for 100000, l for 1000000, xl for 3000000
        #[arg(long, default_value = "s")]
        load: String,
        /// Prefix of the written keys; it must not contain keys
        #[arg(long, default_value = "/etcdctl-check-datascale/")]
        prefix: String,
        #[command(flatten)]
        after: After,
    },
}

/// Flags for the cleanup after the check.
#[derive(Args, Clone, Copy, Debug)]
struct After {
    /// Compact the history of the written keys
    #[arg(long)]
    auto_compact: bool,
    /// Defragment the endpoint
    #[arg(long)]
    auto_defrag: bool,
}

/// Runs `check`.
pub(crate) async fn run(
    args: &CheckArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    match &args.verb {
        CheckVerb::Perf { load, prefix, duration, after } => {
            let (rate, clients) = match size(load)? {
                Size::Small => (150, 50),
                Size::Medium => (1000, 200),
                Size::Large => (8000, 500),
                Size::Huge => (15_000, 1000),
            };
            let (client, _) = client_and_format(flags)?;
            let load = Load {
                prefix,
                key_bytes: 256,
                value_bytes: 1024,
                clients,
                writes: usize::MAX,
                rate: Some(rate),
                duration: *duration,
            };
            performance(&client, &load, *after, flags, out).await
        }
        CheckVerb::Datascale { load, prefix, after } => {
            let (writes, clients) = match size(load)? {
                Size::Small => (10_000, 50),
                Size::Medium => (100_000, 200),
                Size::Large => (1_000_000, 500),
                Size::Huge => (3_000_000, 1000),
            };
            let (client, _) = client_and_format(flags)?;
            let load = Load {
                prefix,
                key_bytes: 512,
                value_bytes: 512,
                clients,
                writes,
                rate: None,
                duration: Duration::MAX,
            };
            memory(&client, &load, *after, flags, out).await
        }
    }
}

enum Size {
    Small,
    Medium,
    Large,
    Huge,
}

fn size(name: &str) -> Result<Size, Error> {
    match name {
        "s" | "small" => Ok(Size::Small),
        "m" | "medium" => Ok(Size::Medium),
        "l" | "large" => Ok(Size::Large),
        "xl" | "xLarge" => Ok(Size::Huge),
        _ => Err(Error::BadFeature(format!("unknown load option {name}"))),
    }
}

/// The writes that a check sends.
struct Load<'a> {
    prefix: &'a str,
    /// Length of a key without its prefix.
    key_bytes: usize,
    value_bytes: usize,
    /// Number of clients, each with its own connection and one write in flight.
    clients: usize,
    /// Total number of writes.
    writes: usize,
    /// Maximum writes per second.
    rate: Option<u32>,
    /// How long clients send writes.
    duration: Duration,
}

/// What a check measured.
#[derive(Default)]
struct Outcome {
    /// Latencies of successful writes in seconds.
    latencies: Vec<f64>,
    errors: BTreeMap<String, u64>,
    elapsed: Duration,
}

async fn performance(
    client: &Client,
    load: &Load<'_>,
    after: After,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    refuse_keys(client, load.prefix, "'quoratectl del --prefix", "'").await?;
    let outcome = write(client, load, flags, progress(load.duration.as_secs())).await?;
    match clean(client, load.prefix).await {
        Ok(revision) if after.auto_compact => compact(client, revision, out).await?,
        Ok(_) => {}
        Err(error) => {
            writeln!(out, "FAIL: Cleanup failed during key deletion: ERROR({error})")?;
        }
    }
    if after.auto_defrag {
        defragment(client, flags, out).await?;
    }
    let mut is_good = outcome.errors.is_empty();
    write_errors(&outcome, out)?;
    let count = outcome.latencies.len() as f64;
    let rate = count / outcome.elapsed.as_secs_f64();
    let slowest = outcome.latencies.iter().copied().fold(0.0, f64::max);
    let mean = outcome.latencies.iter().sum::<f64>() / count;
    let squares = outcome.latencies.iter().map(|latency| (latency - mean).powi(2)).sum::<f64>();
    let deviation = (squares / count).sqrt();
    let mut tell = |passed: bool, good: String, bad: String| {
        is_good &= passed;
        writeln!(out, "{}", if passed { good } else { bad })
    };
    let writes = rate as u64 + 1;
    tell(
        rate > f64::from(load.rate.unwrap_or_default()) * 0.9,
        format!("PASS: Throughput is {writes} writes/s"),
        format!("FAIL: Throughput too low: {writes} writes/s"),
    )?;
    tell(
        slowest <= 0.5,
        format!("PASS: Slowest request took {slowest:.6}s"),
        format!("Slowest request took too long: {slowest:.6}s"),
    )?;
    tell(
        // The deviation is NaN if nothing was written.
        deviation.is_nan() || deviation <= 0.1,
        format!("PASS: Stddev is {deviation:.6}s"),
        format!("Stddev too high: {deviation:.6}s"),
    )?;
    writeln!(out, "{}", if is_good { "PASS" } else { "FAIL" })?;
    if is_good { Ok(()) } else { Err(Error::Reported) }
}

async fn memory(
    client: &Client,
    load: &Load<'_>,
    after: After,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    refuse_keys(client, load.prefix, "quoratectl del --prefix", "").await?;
    let before = resident_bytes(client, "before", out).await?;
    let writes = load.writes;
    let clients = load.clients;
    let bytes = load.key_bytes + load.value_bytes;
    writeln!(
        out,
        "Start data scale check for work load [{writes} key-value pairs, {bytes} bytes per \
         key-value, {clients} concurrent clients]."
    )?;
    out.flush()?;
    let outcome = write(client, load, flags, progress(writes as u64)).await?;
    let behind = resident_bytes(client, "after", out).await?;
    let revision = clean(client, load.prefix).await?;
    if after.auto_compact {
        compact(client, revision, out).await?;
    }
    if after.auto_defrag {
        defragment(client, flags, out).await?;
    }
    if !outcome.errors.is_empty() {
        write_errors(&outcome, out)?;
        return Err(Error::Reported);
    }
    let used = (behind - before) / (1024.0 * 1024.0);
    writeln!(out, "PASS: Approximate system memory used : {used:.2} MB.")?;
    Ok(())
}

fn write_errors(outcome: &Outcome, out: &mut dyn Write) -> Result<(), Error> {
    if !outcome.errors.is_empty() {
        writeln!(out, "FAIL: too many errors")?;
    }
    for (text, count) in &outcome.errors {
        writeln!(out, "FAIL: ERROR({text}) -> {count}")?;
    }
    Ok(())
}

/// Refuses a prefix that already has keys, because the check deletes all keys with the prefix when it ends.
async fn refuse_keys(client: &Client, prefix: &str, command: &str, end: &str) -> Result<(), Error> {
    let (key, range_end) = key_range(&prefix.into(), None, true, false);
    let request = RangeRequest { key, range_end, limit: 1, ..RangeRequest::default() };
    if range(client, &request, false).await?.kvs.is_empty() {
        return Ok(());
    }
    let quoted = go::quote(prefix.as_bytes());
    let text = format!("prefix {quoted} has keys. Delete with {command} {prefix}{end} first");
    Err(Error::InvalidInput(text))
}

/// Reads the resident memory of the first endpoint, in bytes.
async fn resident_bytes(client: &Client, when: &str, out: &mut dyn Write) -> Result<f64, Error> {
    let found = match client.page("/metrics").await {
        Ok(page) => {
            let mut lines = page.lines().filter_map(|line| line.strip_prefix(MEMORY));
            let number = lines.find_map(|number| number.trim().parse::<f64>().ok());
            number.ok_or_else(|| format!("could not find: {MEMORY}"))
        }
        Err(error) => Err(format!("fetch error: {error}")),
    };
    match found {
        Ok(bytes) if bytes > 0.0 => return Ok(bytes),
        Ok(_) => {}
        Err(text) => writeln!(out, "{text}")?,
    }
    writeln!(out, "FAIL: Could not read {MEMORY} {when} the put operations.")?;
    Err(Error::Reported)
}

/// Creates a progress bar on standard error. The bar is hidden unless standard error is a terminal.
fn progress(length: u64) -> ProgressBar {
    let target = ProgressDrawTarget::stderr_with_hz(5);
    let bar = ProgressBar::with_draw_target(Some(length), target);
    match ProgressStyle::with_template("{bar:40} {pos}/{len} {eta}") {
        Ok(style) => bar.with_style(style),
        Err(_) => bar,
    }
}

/// Runs the load until it is complete or the user presses Ctrl-C.
async fn write(
    client: &Client,
    load: &Load<'_>,
    flags: &GlobalFlags,
    bar: ProgressBar,
) -> Result<Outcome, Error> {
    // As in etcdctl, the load is spread over all endpoints that can be reached.
    let probes = (0..client.endpoints().count()).map(|at| client.session_at(at));
    let probes = probes.map(|session| timeout(flags.dial_timeout, session));
    let reached = future::join_all(probes).await.into_iter().flatten().flatten();
    let reached: Vec<usize> = reached.map(|session| session.endpoint).collect();
    let mut sessions = Vec::with_capacity(load.clients);
    for number in 0..load.clients {
        // If no endpoint was reached, connect anyway, to get an error that gives the reason.
        let endpoint = reached.get(number % reached.len().max(1)).copied().unwrap_or(number);
        let session = timeout(flags.command_timeout, client.session_at(endpoint)).await;
        sessions.push(session.unwrap_or(Err(Error::Deadline))?);
    }
    let mut signals = Signals::install()?;
    let start = now();
    let writer = Writer {
        load,
        start,
        left: Cell::new(load.writes),
        turn: Cell::new(start),
        is_over: Cell::new(false),
        outcome: RefCell::default(),
        bar,
    };
    let clients: FuturesUnordered<_> =
        sessions.iter().map(|session| writer.client(session)).collect();
    let all = clients.collect::<()>();
    tokio::pin!(all);
    // After the signal, requests in flight are still awaited.
    if let future::Either::Left((_, all)) = future::select(Box::pin(signals.next()), all).await {
        writer.is_over.set(true);
        all.await;
    }
    writer.bar.finish_and_clear();
    let mut outcome = writer.outcome.take();
    outcome.elapsed = start.elapsed();
    Ok(outcome)
}

/// State that all clients share. They run on one thread.
struct Writer<'a> {
    load: &'a Load<'a>,
    start: Instant,
    /// Writes that are not sent yet.
    left: Cell<usize>,
    /// When the next write may be sent.
    turn: Cell<Instant>,
    /// Whether clients stop before their next write.
    is_over: Cell<bool>,
    outcome: RefCell<Outcome>,
    bar: ProgressBar,
}

impl Writer<'_> {
    async fn client(&self, session: &Session) {
        let mut kv = KvClient::new(session.channel.clone());
        while self.next_turn().await {
            // As in etcdctl, the key is the prefix and a random number, padded with zeros.
            let mut key = self.load.prefix.as_bytes().to_vec();
            key.extend(fastrand::u64(..).to_be_bytes());
            key.resize(self.load.prefix.len() + self.load.key_bytes, 0);
            let value = vec![0; self.load.value_bytes].into();
            let put = PutRequest { key: key.into(), value, ..PutRequest::default() };
            let sent = now();
            let answer = kv.put(session.request(put)).await;
            let mut outcome = self.outcome.borrow_mut();
            match answer {
                Ok(_) => outcome.latencies.push(sent.elapsed().as_secs_f64()),
                Err(status) => {
                    *outcome.errors.entry(Error::from(status).to_string()).or_default() += 1;
                }
            }
            match self.load.rate {
                Some(_) => self.bar.set_position(self.start.elapsed().as_secs()),
                None => self.bar.inc(1),
            }
        }
    }

    /// Waits until the next write is due; returns false at the end.
    async fn next_turn(&self) -> bool {
        let Some(left) = self.left.get().checked_sub(1) else { return false };
        self.left.set(left);
        if let Some(rate) = self.load.rate {
            let step = Duration::from_secs(1) / rate;
            // After a stall, catch up by at most one write per client. Skip the other writes that were due during the
            // stall.
            let late = now().checked_sub(step * self.load.clients as u32).unwrap_or(self.start);
            let turn = self.turn.get().max(late);
            self.turn.set(turn + step);
            if turn.duration_since(self.start) >= self.load.duration {
                return false;
            }
            sleep_until(turn.into()).await;
        }
        !self.is_over.get()
    }
}

/// Deletes the written keys; returns the revision of the deletion.
async fn clean(client: &Client, prefix: &str) -> Result<i64, Error> {
    let (key, range_end) = key_range(&prefix.into(), None, true, false);
    let request = DeleteRangeRequest { key, range_end, prev_kv: false };
    let session = client.session(None).await?;
    let mut kv = KvClient::new(session.channel.clone());
    let answer = timeout(CLEANUP_TIMEOUT, kv.delete_range(session.request(request))).await;
    let response = answer.map_err(|_| Error::Deadline)??.into_inner();
    Ok(response.header.map_or(0, |header| header.revision))
}

async fn compact(client: &Client, revision: i64, out: &mut dyn Write) -> Result<(), Error> {
    writeln!(out, "Compacting with revision {revision}")?;
    let session = client.session(None).await?;
    let mut kv = KvClient::new(session.channel.clone());
    let request = CompactionRequest { revision, physical: true };
    let answer = timeout(CLEANUP_TIMEOUT, kv.compact(session.request(request))).await;
    answer.map_err(|_| Error::Deadline)??;
    writeln!(out, "Compacted with revision {revision}")?;
    Ok(())
}

async fn defragment(
    client: &Client,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    for endpoint in &flags.endpoints {
        let quoted = go::quote(endpoint.as_bytes());
        writeln!(out, "Defragmenting {quoted}")?;
        let flags = GlobalFlags {
            endpoints: vec![endpoint.clone()],
            command_timeout: CLEANUP_TIMEOUT,
            ..flags.clone()
        };
        let client = client.like(&flags)?;
        let call = |session: Session, request| async move {
            MaintenanceClient::new(session.channel).defragment(request).await
        };
        client.call(Repeat::Never, &DefragmentRequest {}, call).await?;
        writeln!(out, "Defragmented {quoted}")?;
    }
    Ok(())
}
