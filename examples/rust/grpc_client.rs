//! gRPC calls through `quorate-client`: increments a counter with a compare-and-swap.
//!
//!     cargo run --example grpc_client
//!
//! The client adds deadlines and failover, and repeats a call only if that is safe. `quorate_client::raw` has the
//! generated stubs of all services. QUORATE_ENDPOINTS=HOST:PORT,... selects other members.

use std::error::Error;
use std::process::ExitCode;

use quorate_client::{Client, Compare, Op};

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let Err(error) = run().await else { return ExitCode::SUCCESS };
    eprintln!("{error}");
    ExitCode::FAILURE
}

async fn run() -> Result<(), Box<dyn Error>> {
    let endpoints = std::env::var("QUORATE_ENDPOINTS").unwrap_or("127.0.0.1:2379".to_owned());
    let client = Client::connect([endpoints]).await?;
    println!("visits: {}", increment(&client, "/counters/visits").await?);
    Ok(())
}

async fn increment(client: &Client, key: &str) -> Result<i64, Box<dyn Error>> {
    loop {
        let (count, unchanged) = match client.get(key).await? {
            Some(kv) => {
                let count = kv.value_str()?.parse::<i64>();
                let count =
                    count.map_err(|error| format!("the counter is not a number: {error}"))?;
                (count, Compare::mod_revision(key).equals(kv.mod_revision))
            }
            None => (0, Compare::absent(key)),
        };
        let put = Op::put(key, (count + 1).to_string());
        match client.txn().when(unchanged).then(put).commit().await {
            Ok(result) if result.succeeded => return Ok(count + 1),
            // Another client was faster and nothing was written, so it is safe to start over.
            Ok(_) => {}
            // After a timeout or a lost connection, the write may have succeeded, so a retry could increment twice.
            Err(error) if error.is_outcome_unknown() => {
                return Err(format!("the increment may or may not have happened: {error}").into());
            }
            Err(error) => return Err(error.into()),
        }
    }
}
