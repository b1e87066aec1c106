//! Leader election with three candidates, and a check that there are never two leaders at a time.
//!
//!     leader_election http://HOST:PORT[,...] [ROUNDS]
//!
//! Each candidate campaigns with the stock `etcd-client` crate. The leader writes to a ledger in a transaction. The
//! transaction succeeds only if the leader's key still exists and has the same create revision as when the leader was
//! elected. That revision is the fencing token. It is larger for every later leader, so a write from a leader that has
//! lost its lease without noticing is always refused.
//!
//! In each round the leader is killed without a chance to resign or to revoke its lease. The next leader must take over
//! when the lease expires, within the TTL plus a second. The whole history of the ledger is then read to verify that
//! the tokens never decrease from one write to the next.

use std::error::Error;
use std::time::{Duration, Instant};

use etcd_client::{Client, Compare, CompareOp, EventType, PutOptions, Txn, TxnOp, WatchOptions};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::timeout;

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

/// Time to live of a candidate's lease, in seconds.
const TTL_SECONDS: i64 = 2;

/// The maximum time between the expiry of the leader's lease and the election of the next leader.
const TAKEOVER_EXTRA: Duration = Duration::from_secs(1);

/// Writes of a leader before it is killed.
const WRITES: usize = 20;

/// Sent to the main program by a candidate that was elected.
struct Elected {
    candidate: usize,
    token: i64,
}

/// The keys that this run uses.
#[derive(Clone)]
struct Names {
    election: String,
    ledger: String,
}

/// Campaigns and, once elected, writes to the ledger until a write is refused.
async fn candidate(
    endpoints: Vec<String>,
    names: Names,
    number: usize,
    elected: mpsc::Sender<Elected>,
    progress: mpsc::Sender<i64>,
) -> Result<()> {
    let mut client = Client::connect(endpoints, None).await?;
    let lease = client.lease_grant(TTL_SECONDS, None).await?.id();
    let (mut keeper, mut renewals) = client.lease_keep_alive(lease).await?;
    let renew = async {
        loop {
            keeper.keep_alive().await?;
            match renewals.message().await? {
                Some(renewal) if renewal.ttl() > 0 => {}
                _ => return Err("the lease is gone".into()),
            }
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    };
    let lead = async {
        let campaign = client.campaign(names.election, number.to_string(), lease).await?;
        let leader = campaign.leader().ok_or("elected without a key")?;
        let key = leader.key().to_vec();
        let token = leader.rev();
        elected.send(Elected { candidate: number, token }).await?;
        loop {
            let still_leader = Compare::create_revision(key.clone(), CompareOp::Equal, token);
            let write = TxnOp::put(names.ledger.clone(), token.to_string(), None);
            let txn = Txn::new().when([still_leader]).and_then([write]);
            if !client.txn(txn).await?.succeeded() {
                return Err("no longer the leader".into());
            }
            progress.send(token).await?;
        }
    };
    tokio::select! {
        ended = renew => ended,
        ended = lead => ended,
    }
}

/// Reads the ledger's history from `revision` on and verifies the tokens; returns the number of leaders.
async fn verify(client: &mut Client, ledger: &str, revision: i64) -> Result<usize> {
    let last = client.get(ledger, None).await?;
    let last = last.kvs().first().ok_or("the ledger was never written")?.mod_revision();
    let options = WatchOptions::new().with_start_revision(revision);
    let mut stream = client.watch(ledger, Some(options)).await?;
    let mut token = 0;
    let mut leaders = 0;
    let mut writes = 0;
    while let Some(response) = stream.message().await? {
        for event in response.events() {
            let kv = event.kv().ok_or("an event without a pair")?;
            if event.event_type() != EventType::Put {
                return Err("the ledger was deleted".into());
            }
            let next: i64 = kv.value_str()?.parse()?;
            if next < token {
                return Err(format!("two leaders: {next} wrote after {token}").into());
            }
            leaders += usize::from(next > token);
            writes += 1;
            token = next;
            if kv.mod_revision() == last {
                println!("verified: {writes} writes by {leaders} leaders, never two at once");
                return Ok(leaders);
            }
        }
    }
    Err("the watch has ended".into())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let mut arguments = std::env::args().skip(1);
    let endpoints = arguments.next().ok_or("usage: leader_election ENDPOINT[,...] [ROUNDS]")?;
    let endpoints: Vec<String> = endpoints.split(',').map(str::to_owned).collect();
    let rounds: usize = arguments.next().map_or(Ok(3), |text| text.parse())?;
    let run = std::process::id();
    let names = Names {
        election: format!("example/election/{run}"),
        ledger: format!("example/ledger/{run}"),
    };
    let mut client = Client::connect(endpoints.clone(), None).await?;
    let put = client.put("example/start", "", Some(PutOptions::new())).await?;
    let first = put.header().ok_or("no header")?.revision() + 1;

    let (elected, mut elections) = mpsc::channel(8);
    // The leader waits after each write until the main program has counted it, so that a killed leader leaves no
    // uncounted write in the channel.
    let (progress, mut writes) = mpsc::channel(1);
    let start = |number| {
        let work =
            candidate(endpoints.clone(), names.clone(), number, elected.clone(), progress.clone());
        tokio::spawn(async move {
            // Only a candidate that was not killed gets here.
            let ended = work.await;
            if let Err(error) = &ended {
                println!("candidate {number} gave up: {error}");
            }
            ended
        })
    };
    let mut candidates: Vec<JoinHandle<Result<()>>> = (0..3).map(start).collect();
    let mut killed: Option<Instant> = None;
    for round in 0..=rounds {
        let limit = Duration::from_secs(TTL_SECONDS.unsigned_abs()) + TAKEOVER_EXTRA;
        let limit = if killed.is_some() { limit } else { Duration::from_secs(30) };
        let leader = timeout(limit, elections.recv()).await;
        let leader =
            leader.map_err(|_| "no candidate took over in time")?.ok_or("no candidates")?;
        let took = killed.map_or(Duration::ZERO, |killed| killed.elapsed());
        println!(
            "round {round}: candidate {} leads, token {}, after {took:?}",
            leader.candidate, leader.token
        );
        let mut seen = 0;
        while seen < WRITES {
            let token = timeout(Duration::from_secs(30), writes.recv()).await?;
            seen += usize::from(token == Some(leader.token));
        }
        // Aborting drops the connection without resigning or revoking the lease.
        candidates[leader.candidate].abort();
        killed = Some(Instant::now());
        candidates[leader.candidate] = start(leader.candidate);
    }
    candidates.iter().for_each(JoinHandle::abort);
    let leaders = verify(&mut client, &names.ledger, first).await?;
    client.delete(names.ledger, None).await?;
    match leaders == rounds + 1 {
        true => Ok(()),
        false => Err(format!("{leaders} leaders in {} rounds", rounds + 1).into()),
    }
}
