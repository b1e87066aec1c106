//! Writes values that are full of forged log records. If recovery trusted those records, any client with write
//! permission could keep a member from restarting.
//!
//! | variable | meaning |
//! |---|---|
//! | `QUORATE_KILLS` | number of kills (default: 12) |
//! | `QUORATE_SEED` | the seed that a failed run printed |
//! | `QUORATE_TEST_SERVER` | the binary to test instead of our own |

use std::fs;
use std::time::Duration;

use quorate_proto::etcdserverpb::ResponseHeader;
use support::client::{self, channel, get, put};
use support::files::files_below;
use support::server::{Launch, Server, program_under_test};
use support::{number, seed};

const TIMEOUT: Duration = Duration::from_secs(30);

/// The log is purged immediately, so that its files are soon reused.
const FLAGS: [&str; 3] =
    ["--quorate-wal-segment-bytes=1048576", "--snapshot-count=1", "--snapshot-catchup-entries=1"];

/// A forged record has no payload. It is a 32-byte header and a checksum, padded to a multiple of eight bytes.
const RECORD_BYTES: usize = 40;

/// The sequence numbers of the segments.
fn segments(server: &Server) -> Vec<u64> {
    let files = files_below(&server.launched().data_dir);
    let names = files.iter().filter_map(|path| path.file_name()?.to_str()?.strip_suffix(".wal"));
    names.map(|name| u64::from_str_radix(name, 16).expect("segments have numbers")).collect()
}

/// Writes small values until the log has dropped all segments except the segments that the next round reuses.
async fn until_dropped(server: &Server) {
    let mut kv = client::kv(channel(server.endpoint(), TIMEOUT));
    let dropped = async {
        while segments(server).len() > 4 {
            kv.put(put("little", "")).await.unwrap();
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, dropped).await.expect("the log is dropped");
}

fn newest(server: &Server) -> u64 {
    segments(server).into_iter().max().expect("a log has segments")
}

/// The approximate number of records written so far, which a client could estimate by counting its writes.
fn records(server: &Server) -> u64 {
    let name = format!("{:016x}.wal", newest(server));
    let files = files_below(&server.launched().data_dir);
    let file = files.into_iter().find(|path| path.ends_with(&name)).expect("it is there");
    let header = fs::read(file).expect("it can be read");
    u64::from_le_bytes(header[40..48].try_into().expect("eight bytes were cut"))
}

/// Forges records as they would appear in the next segments of `member`. Each forged record claims that some missing
/// records were durable, so a recovery that trusted it would consider the log damaged.
fn forgeries(member: &ResponseHeader, newest: u64, lsn: u64, bytes: usize) -> Vec<u8> {
    let mut out = vec![0; 4];
    for number in 0.. {
        if out.len() + RECORD_BYTES > bytes {
            return out;
        }
        let sequence = newest + 1 + number % 8;
        let seed = crc32c::crc32c(&sequence.to_le_bytes());
        let seed = crc32c::crc32c_append(seed, &member.cluster_id.to_le_bytes());
        let seed = crc32c::crc32c_append(seed, &member.member_id.to_le_bytes());
        let previous = u32::from_le_bytes(*out.last_chunk().unwrap());
        let an_entry = 1_u64 << 32;
        let index = 0_u64;
        let mut body = Vec::with_capacity(RECORD_BYTES);
        for word in [an_entry, lsn, lsn - 1, index] {
            body.extend_from_slice(&word.to_le_bytes());
        }
        body.resize(RECORD_BYTES - 4, 0);
        let checksum = crc32c::crc32c_append(seed ^ previous, &body);
        out.extend_from_slice(&body);
        out.extend_from_slice(&checksum.to_le_bytes());
        if number % 8 == 7 {
            // Records are aligned to eight bytes. A client cannot know the alignment of its value, so shift the
            // forgeries by one byte to cover all eight alignments.
            out.push(0);
        }
    }
    out
}

mod long {
    use super::*;

    #[tokio::test]
    #[ignore = "slow"]
    async fn forged_records_in_values_do_not_prevent_a_start() {
        let scratch = tempfile::tempdir().unwrap();
        let mut server = Server::launch(Launch::alone(
            &program_under_test(),
            &scratch.path().join("data"),
            &FLAGS,
        ));
        server.until_ready().await;
        let mut random = fastrand::Rng::with_seed(seed());
        let rounds = number("QUORATE_KILLS", 12);
        for round in 0..rounds {
            let mut kv = client::kv(channel(server.endpoint(), TIMEOUT));
            let member = kv.range(get("x")).await.unwrap().into_inner().header.unwrap();
            for _ in 0..random.u32(2..7) {
                let forged = forgeries(&member, newest(&server), records(&server) + 1000, 900_000);
                kv.put(put("forged", forged)).await.unwrap();
                if random.bool() {
                    until_dropped(&server).await;
                }
            }
            // This put starts a new segment in a reused file, and leaves most of the file's old contents in place.
            kv.put(put("forged", round.to_string().repeat(150_000))).await.unwrap();
            server.kill().await;
            server.restart();
            server.until_ready().await;
            let mut kv = client::kv(channel(server.endpoint(), TIMEOUT));
            let read = kv.range(get("forged")).await.unwrap();
            assert!(read.into_inner().kvs[0].value.starts_with(round.to_string().as_bytes()));
        }
        assert!(newest(&server) >= 2 * rounds, "the files were used again");
    }
}
