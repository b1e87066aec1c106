//! `bench watch`: the time from sending a write to receiving its events, and whether all events arrive.
//!
//! Watchers are spread evenly over the watched keys and the streams. Every value begins with the index of its put, so
//! the receiver of an event can look up when that put was sent. Puts to unwatched keys cause no events.

use std::cell::RefCell;
use std::io::Write;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;
use futures_util::stream::{FuturesUnordered, StreamExt};
use quorate_client::raw::outgoing;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::watch_client::WatchClient;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{PutRequest, WatchCreateRequest, WatchRequest, WatchResponse};
use serde_json::json;
use tokio::sync::{Notify, mpsc};
use tokio::time::{sleep_until, timeout};
use tonic::Streaming;

use super::connect::connect;
use super::keys::KeyArgs;
use super::report::{Errors, Latencies};
use crate::client::{Client, Session, now};
use crate::duration;
use crate::error::Error;
use crate::flags::{GlobalFlags, parse_int, parse_positive};
use crate::print::Format;
use crate::terminal::paint::counted;

/// Bytes of a value that contain the index of its put.
const NUMBER_BYTES: usize = 8;

/// Flags of `bench watch`.
#[derive(Args, Clone, Debug)]
pub(super) struct WatchLoadArgs {
    /// Total number of watchers
    #[arg(long, default_value = "1000", value_parser = parse_positive)]
    watchers: usize,
    /// Number of streams that the watchers share
    #[arg(long, default_value = "10", value_parser = parse_positive)]
    streams: usize,
    /// Number of connections that the streams share; puts use another one
    #[arg(long, default_value = "1", value_parser = parse_positive)]
    conns: usize,
    /// Number of different keys that are watched
    #[arg(long, default_value = "1", value_parser = parse_positive)]
    watched_keys: usize,
    /// Number of different keys that are written (default: those watched)
    #[arg(long, value_parser = parse_positive)]
    key_space_size: Option<usize>,
    /// Number of puts
    #[arg(long, default_value = "1000", value_parser = parse_positive)]
    total: usize,
    /// Puts per second; 0 is unlimited
    #[arg(long, default_value = "0", value_parser = parse_int)]
    rate: i64,
    /// Number of clients that write, each with one request in flight
    #[arg(long, default_value = "1", value_parser = parse_positive)]
    clients: usize,
    /// Digits of the number in a key
    #[arg(long, default_value = "8", value_parser = parse_positive)]
    key_size: usize,
    /// Size of a value in bytes
    #[arg(long, default_value = "256", value_parser = parse_positive)]
    val_size: usize,
    /// Request previous values with the events
    #[arg(long)]
    prev_kv: bool,
    /// How long to wait for events after the last put
    #[arg(long, default_value = "10s", value_parser = duration::parse)]
    drain: Duration,
    #[command(flatten)]
    keys: KeyArgs,
}

/// A running measurement. It uses one thread.
struct Run<'a> {
    args: &'a WatchLoadArgs,
    start: Instant,
    timeout: Duration,
    shared: RefCell<Shared>,
    /// Notified for every response.
    received: Notify,
}

/// How long a measurement took.
struct Elapsed {
    /// Creating the watchers.
    setup: Duration,
    /// Sending the puts, until the last response.
    load: Duration,
}

struct Shared {
    /// When each put was sent, by its index.
    begun: Vec<Instant>,
    puts: Latencies,
    events: Latencies,
    /// Events that the acknowledged puts must cause.
    expected: u64,
    /// Events that a watcher received twice or out of order.
    disordered: u64,
    /// Events of other clients' writes.
    foreign: u64,
    /// The last revision that each watcher received.
    seen: Vec<i64>,
    errors: Errors,
}

/// Runs `bench watch`.
pub(super) async fn run(
    args: &WatchLoadArgs,
    client: &Client,
    flags: &GlobalFlags,
    format: Format,
    out: &mut dyn Write,
) -> Result<(), Error> {
    check(args)?;
    let sessions = connect(client, args.conns + 1, flags.command_timeout).await?;
    let (put_session, stream_sessions) = sessions.split_last().expect("there is one at least");
    let streams = args.streams.min(args.watchers);
    let began = now();
    let mut opened = Vec::with_capacity(streams);
    for number in 0..streams {
        let session = &stream_sessions[number % stream_sessions.len()];
        let watchers: Vec<usize> = (number..args.watchers).step_by(streams).collect();
        opened.push((open(session, args, &watchers).await?, watchers));
    }
    let setup = began.elapsed();
    let run = Run {
        args,
        start: now(),
        timeout: flags.command_timeout,
        shared: RefCell::new(Shared::new(args)),
        received: Notify::new(),
    };
    let mut readers: FuturesUnordered<_> =
        opened.into_iter().map(|(stream, watchers)| run.read(stream, watchers)).collect();
    let load = {
        let mut driver = std::pin::pin!(run.drive(put_session));
        loop {
            tokio::select! {
                load = &mut driver => break load,
                Some(()) = readers.next() => {}
            }
        }
    };
    drop(readers);
    let keys = args.watched_keys.max(args.key_space_size.unwrap_or(0));
    let deleted = args.keys.delete(put_session, keys, args.key_size, flags.command_timeout).await;
    // The results are printed even if keys could not be deleted.
    run.shared.into_inner().write(out, args, format, &Elapsed { setup, load }).and(deleted)
}

fn check(args: &WatchLoadArgs) -> Result<(), Error> {
    let keys = args.watched_keys.max(args.key_space_size.unwrap_or(0));
    let digits = (keys - 1).to_string().len();
    if args.key_size < digits {
        let text = format!("--key-size must be at least {digits} for this --key-space-size");
        return Err(Error::BadArgs(text));
    }
    if args.val_size < NUMBER_BYTES {
        return Err(Error::BadArgs(format!("--val-size wants {NUMBER_BYTES} or more")));
    }
    Ok(())
}

fn key(args: &WatchLoadArgs, index: usize) -> Bytes {
    args.keys.key(index, args.key_size)
}

/// Opens a stream with these watchers and waits until all of them are created.
async fn open(
    session: &Session,
    args: &WatchLoadArgs,
    watchers: &[usize],
) -> Result<Streaming<WatchResponse>, Error> {
    let (requests, queue) = mpsc::channel(watchers.len());
    for (number, watcher) in watchers.iter().enumerate() {
        let request = WatchCreateRequest {
            key: key(args, watcher % args.watched_keys),
            prev_kv: args.prev_kv,
            // Start at 1, because 0 would let the server choose the ID.
            watch_id: i64::try_from(number + 1).unwrap_or(i64::MAX),
            ..WatchCreateRequest::default()
        };
        let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(request)) };
        requests.try_send(request).expect("the queue has room for all of them");
    }
    let mut watch =
        WatchClient::new(session.channel.clone()).max_decoding_message_size(i32::MAX as usize);
    // Never end the request stream, so that the watchers stay open.
    let requests_end = outgoing(queue).chain(futures_util::stream::pending());
    drop(requests);
    let mut stream = watch.watch(session.request(requests_end)).await?.into_inner();
    for _ in watchers {
        let response = stream.message().await?;
        let created = response.is_some_and(|response| response.created && !response.canceled);
        if !created {
            return Err(Error::General("a watcher was not created".to_owned()));
        }
    }
    Ok(stream)
}

impl Run<'_> {
    /// Sends all puts and waits for their events. Returns how long the puts took.
    async fn drive(&self, session: &Session) -> Duration {
        let puts: FuturesUnordered<_> =
            (0..self.args.clients).map(|_| self.put_client(session)).collect();
        puts.collect::<()>().await;
        let elapsed = self.start.elapsed();
        let all = async {
            while !self.shared.borrow().is_complete() {
                self.received.notified().await;
            }
        };
        // Ignore a timeout. Events that have not arrived by the deadline are reported as lost.
        let _in_time = timeout(self.args.drain, all).await;
        elapsed
    }

    async fn put_client(&self, session: &Session) {
        let mut kv = KvClient::new(session.channel.clone());
        let space = self.args.key_space_size.unwrap_or(self.args.watched_keys);
        loop {
            let number = self.shared.borrow().begun.len();
            if number >= self.args.total {
                return;
            }
            // Reserve the index before waiting, so that no other client uses it.
            self.shared.borrow_mut().begun.push(self.start);
            if self.args.rate > 0 {
                let turn = Duration::from_secs_f64(number as f64 / self.args.rate as f64);
                sleep_until((self.start + turn).into()).await;
            }
            let mut value = vec![b'.'; self.args.val_size];
            value[..NUMBER_BYTES].copy_from_slice(&(number as u64).to_be_bytes());
            let index = number % space;
            let request = PutRequest {
                key: key(self.args, index),
                value: value.into(),
                ..PutRequest::default()
            };
            let begun = now();
            self.shared.borrow_mut().begun[number] = begun;
            let answer = timeout(self.timeout, kv.put(session.request(request))).await;
            let shared = &mut *self.shared.borrow_mut();
            match answer {
                Ok(Ok(_)) => {
                    shared.puts.record(begun.elapsed());
                    shared.expected += watchers_of(self.args, index);
                }
                Ok(Err(status)) => shared.errors.count(Error::from(status).to_string()),
                Err(_) => shared.errors.count(Error::Deadline.to_string()),
            }
        }
    }

    async fn read(&self, mut stream: Streaming<WatchResponse>, watchers: Vec<usize>) {
        loop {
            match stream.message().await {
                Ok(Some(response)) => self.shared.borrow_mut().take(&response, &watchers, now()),
                Ok(None) => return self.end("a stream has ended".to_owned()),
                Err(status) => return self.end(Error::from(status).to_string()),
            }
            self.received.notify_one();
        }
    }

    fn end(&self, text: String) {
        self.shared.borrow_mut().errors.count(text);
    }
}

/// Number of watchers of the key with this index.
fn watchers_of(args: &WatchLoadArgs, index: usize) -> u64 {
    if index >= args.watched_keys {
        return 0;
    }
    let extra = usize::from(index < args.watchers % args.watched_keys);
    (args.watchers / args.watched_keys + extra) as u64
}

impl Shared {
    fn new(args: &WatchLoadArgs) -> Self {
        Self {
            begun: Vec::with_capacity(args.total),
            puts: Latencies::new(),
            events: Latencies::new(),
            expected: 0,
            disordered: 0,
            foreign: 0,
            seen: vec![0; args.watchers],
            errors: Errors::default(),
        }
    }

    fn is_complete(&self) -> bool {
        self.events.len() >= self.expected
    }

    /// Counts the events of a response.
    fn take(&mut self, response: &WatchResponse, watchers: &[usize], arrived: Instant) {
        if response.canceled {
            return self.errors.count(format!("canceled: {}", response.cancel_reason));
        }
        let number = usize::try_from(response.watch_id - 1).ok();
        let Some(&watcher) = number.and_then(|number| watchers.get(number)) else {
            return self.errors.count("a response for an unknown watcher".to_owned());
        };
        for kv in response.events.iter().filter_map(|event| event.kv.as_ref()) {
            let number = kv.value.first_chunk().map(|bytes| u64::from_be_bytes(*bytes));
            let number = number.and_then(|number| usize::try_from(number).ok());
            let Some(begun) = number.and_then(|number| self.begun.get(number)) else {
                self.foreign += 1;
                continue;
            };
            if kv.mod_revision <= self.seen[watcher] {
                self.disordered += 1;
                continue;
            }
            self.seen[watcher] = kv.mod_revision;
            self.events.record(arrived.saturating_duration_since(*begun));
        }
    }

    fn write(
        self,
        out: &mut dyn Write,
        args: &WatchLoadArgs,
        format: Format,
        elapsed: &Elapsed,
    ) -> Result<(), Error> {
        let lost = self.expected.saturating_sub(self.events.len());
        let seconds = elapsed.load.as_secs_f64().max(f64::MIN_POSITIVE);
        let streams = args.streams.min(args.watchers);
        if format == Format::Json {
            let report = json!({
                "workload": "watch",
                "watchers": args.watchers,
                "streams": streams,
                "connections": args.conns,
                "watched_keys": args.watched_keys,
                "key_space_size": args.key_space_size.unwrap_or(args.watched_keys),
                "clients": args.clients,
                "value_size": args.val_size,
                "setup_seconds": elapsed.setup.as_secs_f64(),
                "seconds": seconds,
                "puts_per_second": self.puts.len() as f64 / seconds,
                "puts": self.puts.to_json(),
                "events": self.events.to_json(),
                "events_expected": self.expected,
                "events_received": self.events.len(),
                "events_lost": lost,
                "events_disordered": self.disordered,
                "events_foreign": self.foreign,
                "errors": self.errors.to_json(),
            });
            writeln!(out, "{report}")?;
        } else {
            writeln!(
                out,
                "watch: {} of {}, {}, {}, set up in {:.2} s",
                counted(args.watchers, "watcher"),
                counted(args.watched_keys, "key"),
                counted(streams, "stream"),
                counted(args.conns, "connection"),
                elapsed.setup.as_secs_f64(),
            )?;
            writeln!(
                out,
                "events: {} of {} in {seconds:.2} s, {lost} lost, {} disordered, {} foreign",
                self.events.len(),
                self.expected,
                self.disordered,
                self.foreign
            )?;
            self.puts.write_line(out, "puts")?;
            self.events.write_line(out, "events from the put's start")?;
            self.errors.write_lines(out)?;
        }
        match lost + self.disordered {
            0 if self.puts.len() > 0 => Ok(()),
            0 => Err(Error::General("no request succeeded".to_owned())),
            _ => Err(Error::General(format!("{lost} lost, {} disordered", self.disordered))),
        }
    }
}
