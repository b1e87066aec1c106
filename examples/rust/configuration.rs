//! Live configuration: prints the settings under /app/ at the start and whenever they change.
//!
//!     cargo run --example configuration
//!
//! Then try `quoratectl put /app/workers 8`. QUORATE_ENDPOINTS=HOST:PORT,... selects other members.

use std::error::Error;
use std::process::ExitCode;

use quorate_client::Client;
use serde::Deserialize;

/// Each field is a key under the prefix. A missing key has its default value.
#[derive(Deserialize)]
#[serde(default)]
struct Settings {
    color: String,
    workers: u32,
}

impl Default for Settings {
    fn default() -> Self {
        Self { color: "blue".to_owned(), workers: 1 }
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let Err(error) = run().await else { return ExitCode::SUCCESS };
    eprintln!("{error}");
    ExitCode::FAILURE
}

async fn run() -> Result<(), Box<dyn Error>> {
    let endpoints = std::env::var("QUORATE_ENDPOINTS").unwrap_or("127.0.0.1:2379".to_owned());
    let client = Client::connect([endpoints]).await?;

    // The view reads all keys under the prefix, and then watches them from the next revision on. It resumes after a
    // lost connection. If the changes that it missed have been compacted, it reads all keys again.
    let mut view = client.view_text("/app/").await?;
    let mut snapshot = view.current();
    loop {
        // A snapshot holds all keys under the prefix at one revision, so it never shows only part of a transaction.
        match snapshot.deserialize::<Settings>() {
            // This is where a service would switch to the new settings.
            Ok(settings) => println!("color={} workers={}", settings.color, settings.workers),
            Err(error) => eprintln!("keeping the previous settings: {error}"),
        }
        snapshot = view.changed().await?;
    }
}
