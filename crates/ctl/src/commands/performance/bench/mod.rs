//! `bench`: a closed-loop load generator for etcd and Quorate.
//!
//! Each client (see `--clients`) sends a request, waits for the response, and sends the next request. All clients share
//! `--conns` HTTP/2 connections and one thread, so the generator leaves most of the CPU to a server on the same
//! machine. Latency is the time from sending a request to receiving its response. With `--rate`, the wait before
//! sending is not included.
//!
//! The same seed produces the same keys and values, in the same order per client.
//!
//! - [`args`]: subcommands and flags
//! - [`mod@connect`]: opens the connections
//! - [`keys`]: names the keys, and deletes them at the end
//! - [`workload`]: generates the requests
//! - [`report`]: latencies, throughput and errors
//! - [`watch`]: `bench watch`
//! - [`lease`]: `bench lease`
//! - [`kubernetes`]: `bench kubernetes`

mod args;
mod connect;
mod keys;
mod kubernetes;
mod lease;
mod report;
mod watch;
mod workload;

use std::cell::RefCell;
use std::io::Write;
use std::time::{Duration, Instant};

use clap::Args;
use futures_util::stream::{FuturesUnordered, StreamExt};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use quorate_proto::etcdserverpb::kv_client::KvClient;
use tokio::time::{sleep_until, timeout};
use tonic::transport::Channel;

use self::args::{LoadArgs, Workload};
use self::connect::connect;
use self::report::Report;
use self::workload::{Operation, Script};
use crate::client::{Session, client_and_format, now};
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::print::Format;
use crate::terminal::signals::Signals;

/// `bench` and its subcommand.
#[derive(Args, Clone, Debug)]
pub(crate) struct BenchArgs {
    #[command(subcommand)]
    workload: Workload,
}

/// Runs `bench`.
pub(crate) async fn run(
    args: &BenchArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let (client, format) = client_and_format(flags)?;
    if !matches!(format, Format::Simple | Format::Json) {
        return Err(Error::BadFeature("bench supports only -w simple and -w json".to_owned()));
    }
    let (name, load) = match &args.workload {
        Workload::Put(load) => ("put", load),
        Workload::Get(load) => ("get", load),
        Workload::Mixed(load) => ("mixed", load),
        Workload::Txn(load) => ("txn", load),
        Workload::Range(args) => ("range", &args.load),
        Workload::Watch(args) => return watch::run(args, &client, flags, format, out).await,
        Workload::Lease(args) => return lease::run(args, &client, flags, format, out).await,
        Workload::Kubernetes(args) => {
            return kubernetes::run(args, &client, flags, format, out).await;
        }
    };
    let script = Script::new(&args.workload, load)?;
    let sessions = connect(&client, load.conns, flags.command_timeout).await?;
    if load.prefill {
        prefill(&sessions, &script, load, flags.command_timeout).await?;
    }
    let start = now();
    let run = Run {
        script: &script,
        load,
        start,
        end: load.duration.map(|duration| start + duration),
        timeout: flags.command_timeout,
        progress: progress(load),
        shared: RefCell::new(Shared { started: 0, report: Report::new() }),
    };
    {
        let clients: FuturesUnordered<_> = (0..load.clients)
            .map(|number| run.client(number, &sessions[number % sessions.len()]))
            .collect();
        let mut signals = Signals::install()?;
        // After Ctrl-C the keys are deleted, and the results so far are reported.
        tokio::select! {
            () = clients.collect::<()>() => {}
            () = signals.next() => {}
        }
    }
    let elapsed = start.elapsed();
    run.progress.finish_and_clear();
    let report = run.shared.into_inner().report;
    let deleted = delete_keys(load, &script, &sessions[0], flags.command_timeout).await;
    let settings = report::Settings {
        workload: name,
        clients: load.clients,
        connections: load.conns,
        key_size: load.key_size,
        value_size: load.val_size,
        key_space_size: load.key_space_size,
        seed: script.seed,
    };
    match format {
        Format::Json => writeln!(out, "{}", report.to_json(&settings, elapsed))?,
        _ => report.write_text(out, &settings, elapsed)?,
    }
    // The results are printed even if keys could not be deleted.
    deleted?;
    report.check()
}

/// Deletes the keys that a run has written, unless `--keep` is given.
async fn delete_keys(
    load: &LoadArgs,
    script: &Script,
    session: &Session,
    deadline: Duration,
) -> Result<(), Error> {
    if !load.prefill && !script.writes() {
        return Ok(());
    }
    load.keys.delete(session, load.key_space_size, load.key_size, deadline).await
}

async fn prefill(
    sessions: &[Session],
    script: &Script,
    load: &LoadArgs,
    deadline: Duration,
) -> Result<(), Error> {
    const IN_FLIGHT: usize = 64;

    let mut rng = fastrand::Rng::with_seed(script.seed);
    let puts = (0..load.key_space_size).map(|index| {
        let session = &sessions[index % sessions.len()];
        let request = session.request(script.put(index, &mut rng));
        let mut kv = KvClient::new(session.channel.clone());
        async move { timeout(deadline, kv.put(request)).await }
    });
    let mut answers = futures_util::stream::iter(puts).buffer_unordered(IN_FLIGHT);
    while let Some(answer) = answers.next().await {
        answer.map_err(|_| Error::Deadline)??;
    }
    Ok(())
}

/// Creates a progress bar on standard error. The bar is hidden unless standard error is a terminal.
fn progress(load: &LoadArgs) -> ProgressBar {
    const REDRAWS_PER_SECOND: u8 = 5;

    let length = if load.duration.is_none() { Some(load.total as u64) } else { None };
    let target = ProgressDrawTarget::stderr_with_hz(REDRAWS_PER_SECOND);
    let bar = ProgressBar::with_draw_target(length, target);
    let template = match length {
        Some(_) => "{bar:40} {pos}/{len} {per_sec} {eta}",
        None => "{spinner} {elapsed} {pos} {per_sec}",
    };
    match ProgressStyle::with_template(template) {
        Ok(style) => bar.with_style(style),
        Err(_) => bar,
    }
}

/// One measurement.
struct Run<'a> {
    script: &'a Script,
    load: &'a LoadArgs,
    start: Instant,
    /// When clients stop; `None` if the number of requests is limited instead.
    end: Option<Instant>,
    /// A request that takes longer counts as failed.
    timeout: Duration,
    progress: ProgressBar,
    /// All clients run on one thread, and never hold a borrow across an await.
    shared: RefCell<Shared>,
}

struct Shared {
    /// The number of requests sent so far, which is also the index of the next request.
    started: usize,
    report: Report,
}

impl Run<'_> {
    /// The loop of one client.
    async fn client(&self, number: usize, session: &Session) {
        let mut rng = fastrand::Rng::with_seed(self.script.seed.wrapping_add(number as u64));
        let mut kv =
            KvClient::new(session.channel.clone()).max_decoding_message_size(i32::MAX as usize);
        while let Some(sequence) = self.next_turn().await {
            let operation = self.script.operation(sequence, &mut rng);
            let is_read = operation.is_read();
            let sent = now();
            let answer = timeout(self.timeout, send(&mut kv, session, operation)).await;
            let latency = sent.elapsed();
            let report = &mut self.shared.borrow_mut().report;
            match answer {
                Ok(Ok(keys)) if is_read => report.read(keys, latency),
                Ok(Ok(_)) => report.written(latency),
                Ok(Err(status)) => report.failed(Error::from(status).to_string()),
                Err(_) => report.failed(Error::Deadline.to_string()),
            }
            self.progress.inc(1);
        }
    }

    /// Waits until the next request is due, and returns its index; `None` at the end.
    async fn next_turn(&self) -> Option<usize> {
        let sequence = {
            let mut shared = self.shared.borrow_mut();
            if self.end.is_none() && shared.started >= self.load.total {
                return None;
            }
            shared.started += 1;
            shared.started - 1
        };
        if self.load.rate > 0 {
            let turn =
                self.start + Duration::from_secs_f64(sequence as f64 / self.load.rate as f64);
            if self.end.is_some_and(|end| turn >= end) {
                return None;
            }
            sleep_until(turn.into()).await;
        }
        match self.end {
            Some(end) if now() >= end => None,
            _ => Some(sequence),
        }
    }
}

/// Sends one request; returns the number of keys that a read found.
async fn send(
    kv: &mut KvClient<Channel>,
    session: &Session,
    operation: Operation,
) -> Result<usize, tonic::Status> {
    match operation {
        Operation::Put(request) => kv.put(session.request(request)).await.map(|_| 0),
        Operation::Get(request) => {
            let count_only = request.count_only;
            let response = kv.range(session.request(request)).await?.into_inner();
            match count_only {
                true => Ok(usize::try_from(response.count).unwrap_or_default()),
                false => Ok(response.kvs.len()),
            }
        }
        Operation::Txn(request) => kv.txn(session.request(request)).await.map(|_| 0),
    }
}
