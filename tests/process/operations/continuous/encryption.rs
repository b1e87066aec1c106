//! No way of running `backup run` adds plain text to an encrypted backup.

use super::*;

const REFUSAL: &str = "without --encrypt-to, new ones would be plain text";

/// All files of the backup, except for the metrics.
fn files(path: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(path) else { return vec![path.to_owned()] };
    let mut all: Vec<_> = entries.flat_map(|entry| files(&entry.unwrap().path())).collect();
    all.retain(|path| !path.ends_with("quorate_backup.prom"));
    all.sort();
    all
}

/// Regression: one run without `--encrypt-to` wrote all values in plain text, and succeeded.
#[tokio::test]
#[ignore = "slow"]
async fn no_mode_and_no_cluster_adds_plain_text() {
    let (member, endpoints) = start_alone(&[]).await;
    let (other, _) = start_alone(&[]).await;
    let [snapshots, continuous, mixed] = ["backup"; 3].map(Operator::new);
    snapshots.save(&member, ENCRYPT);
    let uploader = continuous.upload(&endpoints, ENCRYPT);
    continuous.until_covered(&member).await;
    uploader.stop();
    // The newest object is not encrypted.
    mixed.save(&member, ENCRYPT);
    fs::write(mixed.path("backup/snapshot-29990101T000000Z.db"), "").unwrap();
    for operator in [snapshots, continuous, mixed] {
        let before = files(&operator.path("backup"));
        for endpoint in [member.endpoint(), other.endpoint()] {
            for mode in ["--once", "--every=1h", "--continuous"] {
                let error = operator.error(&format!("run {mode} --dir=URL --endpoints={endpoint}"));
                assert!(error.contains(REFUSAL), "{mode}: {error}");
            }
        }
        assert_eq!(files(&operator.path("backup")), before);
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn running_uploader_stops_once_another_encrypts() {
    let operator = Operator::new("backup");
    let (member, endpoints) = start_alone(&[]).await;
    let mut plain = operator.upload(&endpoints, "--check-interval=1s");
    operator.until_covered(&member).await;
    operator.save(&member, ENCRYPT);
    operator.until("exit", async || plain.0.try_wait().unwrap().is_some()).await;
    assert!(operator.log().contains(REFUSAL), "{}", operator.log());
}
