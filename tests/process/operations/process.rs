//! A member as a process: signals, the dynamic loader, Unix sockets.

use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use futures_util::future::join_all;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{WatchCreateRequest, WatchRequest};
use quorate_tasks::clock;
use rustix::process::Signal;
use support::client::{channel, get, kv, put, watch};
use support::redis::{Redis, address};
use support::server::{Launch, Server, program_under_test};
use support::skip::skip;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

const DEADLINE: Duration = Duration::from_secs(20);

/// Regression: each of these signals killed the member immediately, and its clients had to wait for an election. Log
/// rotation and some supervisors send them.
#[tokio::test]
async fn signals_cause_a_graceful_shutdown_or_are_ignored() {
    let mut server = Server::start_alone(&program_under_test());
    for signal in [
        Signal::USR1,
        Signal::USR2,
        Signal::ALARM,
        Signal::VTALARM,
        Signal::PROF,
        Signal::IO,
        Signal::POWER,
        Signal::XCPU,
        Signal::XFSZ,
    ] {
        server.signal(signal);
    }
    kv(channel(server.endpoint(), DEADLINE)).put(put("k", "v")).await.expect("it goes on");
    // Stop the member with SIGHUP. Under `nohup` the member ignores SIGHUP too, so use SIGTERM in that case.
    let (signal, name) =
        if ignores_hang_up() { (Signal::TERM, "SIGTERM") } else { (Signal::HUP, "SIGHUP") };
    server.signal(signal);
    let status = server.until_exit(DEADLINE).await;
    assert_eq!(status.signal(), Some(signal.as_raw()), "{status}");
    server.until_silent().await;
    let line = format!("received {name}; stopping");
    assert!(server.line(&line).is_some(), "{}", server.recent_log());
}

/// Regression: writes in progress were applied, but their clients got an error or no response.
#[tokio::test]
async fn graceful_shutdown_completes_writes_in_progress() {
    const CLIENTS: usize = 16;
    let flag = "--quorate-redis-urls=redis://127.0.0.1:0";
    let mut server = Server::start_alone_with(&program_under_test(), &[flag]);
    let endpoint = server.endpoint().to_owned();
    let redis = address(&server).await;
    // Streaming calls that never end must not delay the shutdown.
    let create = RequestUnion::CreateRequest(WatchCreateRequest::default());
    let requests = futures_util::stream::iter([WatchRequest { request_union: Some(create) }]);
    let requests = futures_util::StreamExt::chain(requests, futures_util::stream::pending());
    let watcher = watch(channel(&endpoint, DEADLINE)).watch(requests).await.expect("it watches");
    let mut blocked = Redis::at(&redis).await.unwrap();
    blocked.send("blpop list 0\r\n").await;

    let is_stopping = Arc::new(AtomicBool::new(false));
    // The number of clients that have received a response.
    let served = AtomicUsize::new(0);
    let served = &served;
    let puts = (0..CLIENTS).map(|client| {
        let mut keys = kv(channel(&endpoint, DEADLINE));
        let is_stopping = Arc::clone(&is_stopping);
        async move {
            for number in 0.. {
                let key = format!("{client}-{number}");
                if keys.put(put(key.clone(), "v")).await.is_err() {
                    assert!(is_stopping.load(Relaxed), "a put failed before the signal");
                    return key;
                }
                served.fetch_add(usize::from(number == 0), Relaxed);
            }
            unreachable!("the member stops")
        }
    });
    let increments = (0..CLIENTS).map(|client| {
        let redis = redis.clone();
        async move {
            let mut connection = Redis::at(&redis).await.unwrap();
            let mut last = 0;
            while let Ok(reply) = connection.try_call(&format!("incr counter{client}")).await
                && let Some(count) = reply.strip_prefix(':')
            {
                served.fetch_add(usize::from(last == 0), Relaxed);
                last = count.parse().unwrap();
            }
            last
        }
    });
    let shutdown = async {
        while served.load(Relaxed) < 2 * CLIENTS {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        is_stopping.store(true, Relaxed);
        server.signal(Signal::TERM);
        let began = clock::now();
        server.until_exit(DEADLINE).await;
        clock::now() - began
    };
    let (unanswered, counts, took) = tokio::join!(join_all(puts), join_all(increments), shutdown);
    assert!(took < Duration::from_secs(3), "{took:?}");
    drop((watcher, blocked));

    server.restart();
    server.until_ready().await;
    let mut keys = kv(channel(server.endpoint(), DEADLINE));
    for key in unanswered {
        let found = keys.range(get(key.clone())).await.unwrap().into_inner();
        assert_eq!(found.count, 0, "the put of {key} failed, but was applied");
    }
    let mut connection = Redis::to(&server).await;
    for (client, count) in counts.into_iter().enumerate() {
        let stored: u64 = connection.call(&format!("get counter{client}")).await.parse().unwrap();
        assert_eq!(stored, count, "an increment was applied without a reply");
    }
}

/// Regression: a signal in the first milliseconds killed the process, partly because the process re-executes itself
/// once at startup.
#[tokio::test]
async fn early_signals_are_ignored() {
    let scratch = tempfile::tempdir().unwrap();
    let launch = Launch::alone(&program_under_test(), &scratch.path().join("data"), &[]);
    let mut server = Server::launch(launch);
    let process = server.process_id().to_string();
    let is_in = |mask| signals(&process, mask) >> (Signal::USR1.as_raw() - 1) & 1 == 1;
    // Waits until the program blocks or catches the signal. Before that, the signal always kills the process.
    while !is_in("SigBlk:") && !is_in("SigCgt:") {
        assert!(server.ended().is_none(), "{}", server.recent_log());
    }
    while server.line("starting Quorate").is_none() {
        server.signal(Signal::USR1);
        assert!(server.ended().is_none(), "{}", server.recent_log());
    }
    server.until_ready().await;
    assert_eq!(signals(&process, "SigBlk:"), 0);
}

/// The signals in a mask of `/proc/PROCESS/status`.
fn signals(process: &str, mask: &str) -> u64 {
    let status = fs::read_to_string(format!("/proc/{process}/status")).unwrap();
    let mask = status.lines().find_map(|line| line.strip_prefix(mask)).unwrap().trim();
    u64::from_str_radix(mask, 16).unwrap()
}

/// Whether this process was started with SIGHUP ignored. Child processes inherit that setting.
fn ignores_hang_up() -> bool {
    signals("self", "SigIgn:") & 1 == 1
}

/// A program that is shipped with its own C library is started through the dynamic loader. Regression: when a member
/// that was started this way re-executed itself, it ran the loader without passing the member's program as an argument.
#[tokio::test]
async fn dynamic_loader_can_start_a_member() {
    let maps = fs::read_to_string("/proc/self/maps").unwrap();
    let is_loader = |path: &&str| {
        let name = Path::new(path).file_name().and_then(|name| name.to_str());
        name.is_some_and(|name| name.starts_with("ld-"))
    };
    let Some(loader) = maps.split_whitespace().find(is_loader) else {
        return skip("this program is linked statically");
    };
    let scratch = tempfile::tempdir().unwrap();
    let mut launch = Launch::alone(&program_under_test(), &scratch.path().join("data"), &[]);
    launch.within = vec![loader.into()];
    Server::launch(launch).until_ready().await;
}

#[tokio::test]
async fn clients_can_use_unix_sockets() {
    let scratch = tempfile::tempdir().unwrap();
    let path = scratch.path().join("member.sock");
    let mut launch = Launch::alone(&program_under_test(), &scratch.path().join("data"), &[]);
    launch.addresses.client_url = format!("unix://{}", path.display());
    let mut server = Server::launch(launch);
    server.until_ready().await;
    let mut keys = kv(channel(server.endpoint(), DEADLINE));
    keys.put(put("k", "v")).await.expect("gRPC");
    let mut stream = UnixStream::connect(&path).await.unwrap();
    let request = b"GET /health HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
    stream.write_all(request).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    assert!(answer.ends_with(r#"{"health":"true","reason":""}"#), "{answer}");

    server.kill().await;
    assert!(path.exists(), "a killed process leaves it behind");
    server.restart();
    server.until_ready().await;
    let found = kv(channel(server.endpoint(), DEADLINE)).range(get("k")).await;
    assert_eq!(found.expect("it listens again").into_inner().count, 1);
    server.signal(Signal::TERM);
    server.until_exit(DEADLINE).await;
    assert!(!path.exists());
}
