//! A backup and a restore through a proxy that fails a fifth of the requests, and is away in the middle of the restore.
//!
//! | variable | meaning |
//! |---|---|
//! | `QUORATE_RESTORE_MIB` | the size of the store |
//! | `QUORATE_OUTAGE_SECONDS` | for how long the bucket is away |
//!
//! `tests/long.sh restore` sets them to 1 GiB and two minutes.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::Instant;

use parking_lot::Mutex;
use support::client::hash;
use support::skip::oracle;
use support::{number, seed};

use super::programs::with_bucket;
use super::*;

/// The proxy cuts every response after this many bytes, so that a large download consists of many requests.
const RESPONSE_BYTES_MAX: u64 = 8 << 20;

struct Faults {
    random: fastrand::Rng,
    /// The outage begins once responses of this size have passed.
    bytes_left: u64,
    outage: Duration,
    back_at: Option<Instant>,
}

/// Handles one request.
fn forward(mut client: &TcpStream, target: &str, faults: &Mutex<Faults>) -> io::Result<()> {
    let (mut request, mut head) = (BufReader::new(client), String::new());
    while request.read_line(&mut head)? > 2 {}
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    request.read_exact(&mut body)?;
    let is_away = faults.lock().back_at.is_some_and(|at| clock::now() < at);
    let choice = faults.lock().random.u8(..15);
    let bytes_max = match choice {
        _ if is_away => return Ok(()),
        0 => return Ok(()),
        1 => {
            return client.write_all(
                b"HTTP/1.1 503 Slow Down\r\nconnection: close\r\ncontent-length: 0\r\n\r\n",
            );
        }
        2 => 700,
        _ => RESPONSE_BYTES_MAX,
    };
    let mut server = TcpStream::connect(target)?;
    write!(server, "{}\r\nconnection: close\r\n\r\n", head.trim_end())?;
    server.write_all(&body)?;
    let bytes = io::copy(&mut server.take(bytes_max), &mut client)?;
    let faults = &mut *faults.lock();
    faults.bytes_left = faults.bytes_left.saturating_sub(bytes);
    if faults.bytes_left == 0 {
        faults.back_at.get_or_insert(clock::now() + faults.outage);
    }
    Ok(())
}

/// Returns the URL of the proxy, which runs until the process exits.
fn start_proxy(url: &str, faults: Arc<Mutex<Faults>>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, target) = (listener.local_addr().unwrap(), url.replace("http://", ""));
    let serve = move || {
        for client in listener.incoming().flatten() {
            let (target, faults) = (target.clone(), Arc::clone(&faults));
            thread::Builder::new().spawn(move || forward(&client, &target, &faults)).unwrap();
        }
    };
    thread::Builder::new().spawn(serve).unwrap();
    format!("http://{address}")
}

#[tokio::test]
#[ignore = "slow"]
async fn a_restore_outlasts_a_failing_bucket() {
    let Some(minio) = oracle("MINIO") else { return };
    let (mebibytes, mut random) =
        (number("QUORATE_RESTORE_MIB", 20), fastrand::Rng::with_seed(seed()));
    let outage = Duration::from_secs(number("QUORATE_OUTAGE_SECONDS", 3));
    let faults = Arc::new(Mutex::new(Faults {
        random: random.fork(),
        bytes_left: u64::MAX,
        outage,
        back_at: None,
    }));
    let (mut operator, _minio, url) = with_bucket(&minio).await;
    operator.environment[0].1 = start_proxy(&url, Arc::clone(&faults));
    let (member, endpoints) =
        start_alone(&[&format!("--quota-backend-bytes={}", (mebibytes + 100) << 21)]).await;
    let (mut keys, mut value) = (kv(channel(member.endpoint(), DEADLINE)), vec![0; 1 << 20]);
    random.fill(&mut value);
    for number in 0..mebibytes {
        keys.put(put(format!("large/{number}"), value.clone())).await.unwrap();
    }
    let uploader = operator.upload(&endpoints, "");
    let deadline = clock::now() + DEADLINE + Duration::from_secs(mebibytes);
    while !operator.log().contains("Saved ") {
        assert!(clock::now() < deadline, "no base: {}", operator.log());
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let last = write_round(&member, 1).await;
    operator.until_covered(&member).await;
    let expected = hash(member.endpoint(), last).await;
    drop((uploader, member));

    faults.lock().bytes_left = mebibytes << 19;
    let (dir, begun) = (operator.dir.path().to_owned(), clock::now());
    let (stop, stopped) = std::sync::mpsc::channel::<()>();
    let measure = move || {
        let (before, mut peak) = (disk_bytes(&dir), 0);
        while stopped.recv_timeout(Duration::from_millis(200))
            == Err(std::sync::mpsc::RecvTimeoutError::Timeout)
        {
            peak = peak.max(disk_bytes(&dir).saturating_sub(before));
        }
        peak >> 20
    };
    let peak = thread::Builder::new().spawn(measure).unwrap();
    let (restored, _) = operator.restore("--keep-revision --listing-lag=0").await;
    drop(stop);
    let peak = peak.join().unwrap();
    eprintln!(
        "restored {mebibytes} MiB in {:.0?}, with at most {peak} MiB on disk",
        clock::now() - begun
    );
    assert!(faults.lock().back_at.is_some() && peak <= 3 * mebibytes);
    assert_round(&restored, 1).await;
    assert_eq!(hash(restored.endpoint(), last).await, expected);
}
