//! `watch`: prints events, or runs a program for each of them.
//!
//! In interactive mode, the command reads lines. Each line is either a `watch` with its own flags, or `progress`.

use std::cell::RefCell;
use std::ffi::OsString;
use std::io::{self, BufReader, Stdin, Write};
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use clap::{Args, CommandFactory, FromArgMatches, Parser};
use futures_util::stream::{FuturesUnordered, StreamExt};
use quorate_client::raw::Refusal;
use quorate_client::raw::{End, Leader, Watcher};
use quorate_etcd_files::text::Lines;
use quorate_proto::etcdserverpb::{ResponseHeader, WatchCreateRequest, WatchResponse};
use tokio::sync::watch::{Receiver, channel};
use tokio::time::timeout;
use tonic::Status;

use crate::client::range::key_range;
use crate::client::{Client, client_and_format, now};
use crate::commands::keys::txn::split_words;
use crate::commands::printer;
use crate::error::{Error, NO_LEADER};
use crate::flags::{self, GlobalFlags, parse_int};
use crate::go;
use crate::print::{Output, Printer, event_type};
use crate::terminal::program;

/// Long help of `watch`.
pub(crate) const HELP: &str = "\
Prints changes of keys as they happen.

KEY and RANGE_END may also be set by ETCDCTL_WATCH_KEY and ETCDCTL_WATCH_RANGE_END. A program after `--` is \
run for each event, with ETCD_WATCH_REVISION, ETCD_WATCH_EVENT_TYPE, ETCD_WATCH_KEY and ETCD_WATCH_VALUE in its \
environment.

With --interactive, watchers are read from standard input, one per line, each with its own flags:

    watch --prefix config/ -- ./reload
    watch --rev 7 leader
    progress
";

/// Without `--resume`, a watch ends if its members have had no leader for this long. In etcdctl, it ends at once.
const LEADERLESS_MAX: Duration = Duration::from_secs(5);

/// Flags and arguments of `watch`.
#[derive(Args, Clone, Debug)]
pub(crate) struct WatchArgs {
    /// Read `watch` commands from standard input
    #[arg(short = 'i', long)]
    interactive: bool,
    /// Watch all keys that begin with KEY
    #[arg(long)]
    prefix: bool,
    /// Start at this revision; 0 starts with the next change
    #[arg(long, default_value = "0", value_parser = parse_int)]
    rev: i64,
    /// Also print the previous key and value
    #[arg(long)]
    prev_kv: bool,
    /// Request periodic progress notifications
    #[arg(long)]
    progress_notify: bool,
    /// Keep running without a majority, and after a compaction or a restore has caused a gap
    #[arg(long)]
    resume: bool,
    /// A key, or the start and the exclusive end of a range
    #[arg(value_name = "KEY [RANGE_END]")]
    arguments: Vec<OsString>,
    /// Program to run for each event
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

/// A line of the interactive mode.
#[derive(Parser)]
#[command(no_binary_name = true, disable_help_flag = true)]
struct Line {
    #[command(flatten)]
    args: WatchArgs,
}

/// Keys from the environment.
#[derive(Clone, Debug, Default)]
struct Environment {
    key: OsString,
    range_end: OsString,
}

impl Environment {
    fn read() -> Result<Self, Error> {
        let variable = |name: &str| {
            let names =
                ["QUORATECTL_WATCH_", "ETCDCTL_WATCH_"].map(|prefix| prefix.to_owned() + name);
            names.iter().find_map(std::env::var_os).unwrap_or_default()
        };
        let this = Self { key: variable("KEY"), range_end: variable("RANGE_END") };
        if this.key.is_empty() && !this.range_end.is_empty() {
            let range_end = go::quote(this.range_end.as_bytes());
            return Err(Error::BadArgs(format!(
                "ETCDCTL_WATCH_KEY is empty but got ETCDCTL_WATCH_RANGE_END={range_end}"
            )));
        }
        Ok(this)
    }
}

/// Runs `watch`.
pub(crate) async fn watch(
    args: &WatchArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let environment = Environment::read()?;
    if args.interactive {
        let (client, format) = client_and_format(flags)?;
        let screen = RefCell::new(printer(format, flags, out));
        return interact(&client, &environment, &screen).await;
    }
    let separated = std::env::args_os().any(|argument| argument == "--");
    check(args, &environment, separated)?;
    let request = create_request(args, &environment).map_err(Error::BadArgs)?;
    let (client, format) = client_and_format(flags)?;
    let screen = RefCell::new(printer(format, flags, out));
    let (_progress, ticks) = channel(());
    follow(&client, request, args, ticks, &screen).await?;
    Err(Error::Interrupted("watch is canceled by the server".to_owned()))
}

/// Validates the arguments before a request is sent.
fn check(args: &WatchArgs, environment: &Environment, separated: bool) -> Result<(), Error> {
    let cause = if separated && args.command.is_empty() {
        " (found separator --, but no commands)"
    } else if !separated && args.arguments.is_empty() && environment.key.is_empty() {
        ""
    } else if !args.arguments.is_empty() && !environment.key.is_empty() {
        " (found conflicting environment key)"
    } else {
        return Ok(());
    };
    Err(Error::BadArgs(format!("bad number of arguments{cause}")))
}

fn create_request(
    args: &WatchArgs,
    environment: &Environment,
) -> Result<WatchCreateRequest, String> {
    let from_environment = [environment.key.clone(), environment.range_end.clone()];
    let words = match (environment.key.is_empty(), environment.range_end.is_empty()) {
        (true, _) => &args.arguments[..],
        (false, true) => &from_environment[..1],
        (false, false) => &from_environment[..],
    };
    // As in etcdctl, if there are three or more arguments, only the first is used.
    let (key, range_end) = match words {
        [] => return Err("bad number of arguments".to_owned()),
        [_, _] if args.prefix => {
            return Err("`range_end` and `--prefix` are mutually exclusive".to_owned());
        }
        [key, end] => (key, Some(end)),
        [key, ..] => (key, None),
    };
    let (key, range_end) = key_range(key, range_end, args.prefix, false);
    Ok(WatchCreateRequest {
        key,
        range_end,
        start_revision: args.rev,
        progress_notify: args.progress_notify,
        prev_kv: args.prev_kv,
        ..WatchCreateRequest::default()
    })
}

/// Prints the events of a watcher until it ends. Requests a progress notification whenever `ticks` is signaled.
async fn follow(
    client: &Client,
    request: WatchCreateRequest,
    args: &WatchArgs,
    mut ticks: Receiver<()>,
    screen: &RefCell<Printer<'_>>,
) -> Result<(), Error> {
    let watch_from = |start_revision| {
        let request = WatchCreateRequest { start_revision, ..request.clone() };
        Watcher::new(client, request, Leader::Optional)
    };
    let mut watcher = watch_from(request.start_revision);
    loop {
        let next = tokio::select! {
            next = next_response(client, &mut watcher, args) => next,
            Ok(()) = ticks.changed() => {
                watcher.request_progress();
                continue;
            }
        };
        match next {
            Ok(WatchResponse { compact_revision: revision @ 1.., .. }) if args.resume => {
                eprintln!("Warning: skipping to revision {revision}: earlier ones were compacted");
                watcher = watch_from(revision);
            }
            Err(End::Failed(error @ quorate_client::Error::HistoryChanged)) if args.resume => {
                eprintln!("Warning: skipping to the current revision: {error}");
                watcher = watch_from(0);
            }
            Ok(response) => show(&response, &args.command, screen).await?,
            Err(End::Canceled) => return Ok(()),
            Err(End::Failed(error)) => {
                eprintln!("watch was canceled ({})", Error::from(error));
                let header = Some(ResponseHeader::default());
                let last = WatchResponse { header, canceled: true, ..WatchResponse::default() };
                return screen.borrow_mut().print(&Output::Watch(&last));
            }
        }
    }
}

/// Like [`Watcher::next`], but fails after [`LEADERLESS_MAX`]. Cancel-safe.
async fn next_response(
    client: &Client,
    watcher: &mut Watcher,
    args: &WatchArgs,
) -> Result<WatchResponse, End> {
    let mut was_leaderless = false;
    loop {
        let begun = now();
        let Ok(started) = timeout(LEADERLESS_MAX, watcher.start()).await else {
            // Look twice, because the members may just have been restarted.
            let is_leaderless = client
                .failures_since(begun)
                .iter()
                .any(|failure| Refusal::NoLeader.matches(&failure.reason));
            if is_leaderless && was_leaderless && !args.resume {
                return Err(End::Failed(quorate_client::Error::Rpc(Status::unavailable(
                    NO_LEADER,
                ))));
            }
            was_leaderless = is_leaderless;
            continue;
        };
        started.map_err(End::Failed)?;
        was_leaderless = false;
        if let Some(response) = watcher.next_or_break().await? {
            return Ok(response);
        }
    }
}

async fn show(
    response: &WatchResponse,
    command: &[OsString],
    screen: &RefCell<Printer<'_>>,
) -> Result<(), Error> {
    let revision = response.header.map_or(0, |header| header.revision);
    {
        let printer = &mut *screen.borrow_mut();
        if response.canceled {
            eprintln!(
                "watch was canceled (etcdserver: mvcc: required revision has been compacted)"
            );
        } else if response.events.is_empty() {
            writeln!(printer.out, "progress notify: {revision}")?;
        }
        printer.print(&Output::Watch(response))?;
        printer.out.flush()?;
    }
    if command.is_empty() {
        return Ok(());
    }
    for event in &response.events {
        let kv = event.kv.clone().unwrap_or_default();
        let variables = [
            ("ETCD_WATCH_REVISION", revision.to_string()),
            ("ETCD_WATCH_EVENT_TYPE", go::quote(event_type(event).as_bytes())),
            ("ETCD_WATCH_KEY", go::quote(&kv.key)),
            ("ETCD_WATCH_VALUE", go::quote(&kv.value)),
        ]
        .map(|(name, value)| (name, OsString::from(value)));
        if let Err(error) = program::run(command, &variables).await {
            eprintln!("command {} error ({error})", program::quoted(command));
            return Err(Error::Reported);
        }
    }
    Ok(())
}

/// Reads commands line by line while earlier watchers run.
async fn interact(
    client: &Client,
    environment: &Environment,
    screen: &RefCell<Printer<'_>>,
) -> Result<(), Error> {
    let (progress, ticks) = channel(());
    let mut lines = Lines::new(BufReader::new(io::stdin()));
    let mut watchers = FuturesUnordered::new();
    loop {
        #[expect(clippy::disallowed_methods, reason = "a client is never simulated")]
        let mut reading = tokio::task::spawn_blocking(move || (read_line(&mut lines), lines));
        let line;
        (line, lines) = loop {
            tokio::select! {
                read = &mut reading => break read.map_err(io::Error::other)?,
                Some(ended) = watchers.next() => ended?,
            }
        };
        let Some(line) = line? else {
            let text = "error reading watch request line: EOF".to_owned();
            return Err(Error::InvalidInput(text));
        };
        match parse_line(&line, environment)? {
            Entry::Watch(request, args) => {
                let ticks = ticks.clone();
                watchers.push(async move { follow(client, request, &args, ticks, screen).await });
            }
            Entry::Progress => {
                // Watchers from the preceding lines receive this progress request even if they have not started yet.
                let _sent = progress.send(());
            }
            Entry::Invalid(text) => eprintln!("{text}"),
        }
    }
}

/// Reads the next line of standard input. A last line without a newline is ignored.
fn read_line(lines: &mut Lines<BufReader<Stdin>>) -> io::Result<Option<String>> {
    let line = lines.next_line()?;
    Ok(line.and_then(|line| line.strip_suffix('\n').map(str::to_owned)))
}

/// A parsed line.
#[derive(Debug)]
enum Entry {
    /// Start a watcher, with the flags and the program of its line.
    Watch(WatchCreateRequest, WatchArgs),
    /// Request the progress of all watchers.
    Progress,
    /// Invalid, for this reason.
    Invalid(String),
}

/// Parses a line. As in etcdctl, only some errors are fatal.
fn parse_line(line: &str, environment: &Environment) -> Result<Entry, Error> {
    let words = split_words(line)?;
    let Some((verb, words)) = words.split_first() else {
        let text = format!("Invalid command: {line} (watch and progress supported)");
        return Ok(Entry::Invalid(text));
    };
    match verb.to_str() {
        Some("watch") => {}
        Some("progress") => return Ok(Entry::Progress),
        _ => return Ok(Entry::Invalid(format!("Invalid command {line} (only support watch)"))),
    }
    if words.is_empty() && environment.key.is_empty() {
        let text = format!("Invalid command {line} (command type or key is not provided)");
        return Ok(Entry::Invalid(text));
    }
    let command = flags::with_pflag_syntax(Line::command());
    let bad = |error: clap::Error| Error::BadArgs(flags::usage(&error).to_string());
    let matches = command.try_get_matches_from(words).map_err(bad)?;
    let args = Line::from_arg_matches(&matches).map_err(bad)?.args;
    check(&args, environment, words.iter().any(|word| word == "--"))?;
    Ok(match create_request(&args, environment) {
        Ok(request) => Entry::Watch(request, args),
        Err(text) => Entry::Invalid(format!("Invalid command {line} ({text})")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(line: &str) -> Result<Entry, Error> {
        parse_line(line, &Environment::default())
    }

    #[test]
    fn interactive_lines_have_their_own_flags() {
        let line = r#"watch --prefix "a b" --rev 7 --prev-kv -- sh -c 'exit 3'"#;
        let Entry::Watch(request, args) = entry(line).unwrap() else { panic!("no watcher") };
        assert_eq!((request.key.as_ref(), request.range_end.as_ref()), (&b"a b"[..], &b"a c"[..]));
        assert_eq!((request.start_revision, request.prev_kv), (7, true));
        assert_eq!(args.command, ["sh", "-c", "exit 3"]);
        assert!(matches!(entry("progress").unwrap(), Entry::Progress));
    }

    #[test]
    fn only_some_errors_end_the_program() {
        for (line, text) in [
            ("", "Invalid command:  (watch and progress supported)"),
            ("foo k", "Invalid command foo k (only support watch)"),
            ("watch", "Invalid command watch (command type or key is not provided)"),
            (
                "watch a b --prefix",
                "Invalid command watch a b --prefix (`range_end` and `--prefix` are mutually exclusive)",
            ),
        ] {
            let Entry::Invalid(found) = entry(line).unwrap() else { panic!("{line} is valid") };
            assert_eq!(found, text);
        }
        for (line, text) in [
            ("watch --prefix", "bad number of arguments"),
            ("watch k --", "bad number of arguments (found separator --, but no commands)"),
            ("watch k --bogus", "unknown flag: --bogus"),
            ("watch k -w json", "unknown shorthand flag: 'w' in -w"),
        ] {
            let error = entry(line).unwrap_err();
            assert_eq!((error.to_string().as_str(), error.exit_code()), (text, 128), "{line}");
        }
    }

    #[test]
    fn environment_can_set_the_interval() {
        let environment = Environment { key: "a".into(), range_end: "c".into() };
        let Entry::Watch(request, _) = parse_line("watch --rev 3", &environment).unwrap() else {
            panic!("no watcher");
        };
        assert_eq!((request.key.as_ref(), request.range_end.as_ref()), (&b"a"[..], &b"c"[..]));
        assert_eq!(
            parse_line("watch k", &environment).unwrap_err().to_string(),
            "bad number of arguments (found conflicting environment key)"
        );
    }
}
