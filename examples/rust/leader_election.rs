//! Leader election: of all running copies, only the leader writes reports. Start the example in several terminals:
//!
//!     cargo run --example leader_election
//!
//! Ctrl-C hands the leadership over at once. A leader that loses its lease exits with an error, so that its supervisor
//! restarts it. QUORATE_ENDPOINTS=HOST:PORT,... selects other members.

use std::error::Error;
use std::pin::pin;
use std::process::ExitCode;
use std::time::Duration;

use quorate_client::{Client, Election, Guard, Op};
use tokio::signal::unix::{SignalKind, signal};

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let Err(error) = run().await else { return ExitCode::SUCCESS };
    eprintln!("{error}");
    ExitCode::FAILURE
}

async fn run() -> Result<(), Box<dyn Error>> {
    let endpoints = std::env::var("QUORATE_ENDPOINTS").unwrap_or("127.0.0.1:2379".to_owned());
    let client = Client::connect([endpoints]).await?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupted = pin!(async {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    });

    println!("campaigning");
    let election = Election::new(&client, "/elections/reports").ttl(Duration::from_secs(5));
    let value = format!("rust-{}", std::process::id());
    let Some(guard) = election.campaign_until(value, &mut interrupted).await? else {
        return Ok(());
    };
    // Every later leader has a larger token. Send the token with writes to other systems, and have those systems refuse
    // any token that is smaller than one they have already seen.
    println!("leading with token {}", guard.fencing_token());

    // The first branch to complete cancels the others. `lost` completes before the lease can expire.
    let outcome = tokio::select! {
        biased;
        () = interrupted => Ok(()),
        loss = guard.lost() => Err(format!("stopped: {loss}")),
        () = work(&client, &guard) => Err("stopped: the write was refused".to_owned()),
    };
    if let Err(error) = guard.release().await {
        eprintln!("the next candidate has to wait for the lease to expire: {error}");
    }
    Ok(outcome?)
}

/// Works until it is cancelled or a write is refused.
async fn work(client: &Client, guard: &Guard) {
    for number in 1_u64.. {
        let report = format!("report {number}, token {}", guard.fencing_token());
        let write = Op::put("/reports/latest", report);
        // The process may be paused at any point and lose the leadership meanwhile. So every write is fenced: it
        // succeeds only if this leader's key still exists.
        match client.txn().when(guard.fence()).then(write).commit().await {
            Ok(result) if result.succeeded => println!("wrote report {number}"),
            Ok(_) => return,
            Err(error) => eprintln!("report {number} may not have been written: {error}"),
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
