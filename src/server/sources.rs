//! Keeps the addresses from which the other members have last called in the file `member/SOURCES`.
//!
//! Each line has a member id in hexadecimal, a space and an IP address. The addresses are only candidates; see
//! `crates/raft/src/peers/sources/mod.rs`. So the file is not flushed, and a missing or damaged one is ignored.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use quorate_raft::peers::{Peers, Sources};
use quorate_tasks as tasks;

/// The minimum time between two writes. Behind a NAT, the source of a member can change with each call.
const WRITE_INTERVAL: Duration = Duration::from_millis(500);

fn path_in(data_dir: &Path) -> PathBuf {
    data_dir.join("member").join("SOURCES")
}

/// Gives `peers` the sources that are saved in `data_dir`.
pub(super) fn restore(data_dir: &Path, peers: &Peers) {
    peers.restore_sources(parse(&fs::read_to_string(path_in(data_dir)).unwrap_or_default()));
}

/// Saves the sources in `data_dir` whenever they change, from now on.
pub(super) fn keep_saved(data_dir: &Path, peers: &Peers) {
    let path = path_in(data_dir);
    let mut changes = peers.watch_sources();
    tasks::spawn("sources", async move {
        loop {
            let sources = changes.borrow_and_update().clone();
            if !sources.is_empty() {
                let path = path.clone();
                if let Ok(Err(error)) = tasks::spawn_blocking(move || save(&path, &sources)).await {
                    tracing::debug!(%error, "cannot save the addresses of the other members");
                }
                tokio::time::sleep(WRITE_INTERVAL).await;
            }
            if changes.changed().await.is_err() {
                return;
            }
        }
    });
}

fn save(path: &Path, sources: &Sources) -> io::Result<()> {
    let lines: Vec<String> = sources.iter().map(|(id, at)| format!("{id:x} {at}\n")).collect();
    let temporary = path.with_extension("tmp");
    fs::write(&temporary, lines.concat())?;
    fs::rename(&temporary, path)
}

fn parse(text: &str) -> Sources {
    let source = |line: &str| {
        let (id, address) = line.split_once(' ')?;
        Some((u64::from_str_radix(id, 16).ok()?, address.parse().ok()?))
    };
    text.lines().filter_map(source).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damaged_lines_are_ignored() {
        let sources = parse("a1 10.0.0.1\n\0\0\nb2 10.0.\nc3 ::1\n");
        assert_eq!(sources.into_keys().collect::<Vec<_>>(), [0xa1, 0xc3]);
    }
}
