//! Backups with a real S3 server, and with the reference implementation of age.
//!
//! | variable | meaning |
//! |---|---|
//! | `MINIO` | MinIO's server, which the test starts; it also needs curl |
//! | `AGE` | the program age |

use std::process::Stdio;

use support::server::MemberAddresses;
use support::skip::oracle;

use super::*;

const ACCESS_KEY: &str = "test-access-key";
const SECRET_KEY: &str = "test-secret-key";

/// Sends signed PUT requests without a body. `url` may contain curl's ranges.
fn put_empty(url: &str) -> bool {
    let mut curl = Command::new("curl");
    curl.args(["-q", "--silent", "--fail", "--fail-early", "--noproxy", "*", "--request", "PUT"]);
    curl.args([
        "--aws-sigv4",
        "aws:amz:us-east-1:s3",
        "--user",
        &format!("{ACCESS_KEY}:{SECRET_KEY}"),
    ]);
    curl.args(["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]);
    curl.args(["--header", "Content-Length: 0", url]).status().unwrap().success()
}

fn start_minio(program: &str, dir: &Path, url: &str) -> Process {
    let mut minio = Command::new(program);
    minio.env_clear().env("HOME", dir).envs([("MINIO_UPDATE", "off"), ("MINIO_BROWSER", "off")]);
    minio.envs([("MINIO_ROOT_USER", ACCESS_KEY), ("MINIO_ROOT_PASSWORD", SECRET_KEY)]);
    minio.args(["server", "--quiet", "--address", url.trim_start_matches("http://")]);
    Process(minio.arg(dir.join("objects")).stdout(Stdio::null()).spawn().unwrap())
}

/// Starts MinIO with an empty bucket. Also returns its URL, which is the first variable of the operator.
pub(super) async fn with_bucket(program: &str) -> (Operator, Process, String) {
    let mut operator = Operator::new("s3://bucket/a/b");
    let url = MemberAddresses::free("minio").client_url;
    operator.environment = vec![
        ("AWS_ENDPOINT_URL", url.clone()),
        ("AWS_ACCESS_KEY_ID", ACCESS_KEY.to_owned()),
        ("AWS_SECRET_ACCESS_KEY", SECRET_KEY.to_owned()),
    ];
    let minio = start_minio(program, operator.dir.path(), &url);
    operator.until("bucket", async || put_empty(&format!("{url}/bucket"))).await;
    (operator, minio, url)
}

#[tokio::test]
#[ignore = "slow"]
async fn a_bucket_with_an_outage_has_every_write() {
    let Some(program) = oracle("MINIO") else { return };
    let (mut operator, minio, url) = with_bucket(&program).await;
    // Fill the first page of every listing with other objects.
    assert!(put_empty(&format!("{url}/bucket/a/b/continuous/0/[1-1001]")));
    let (member, endpoints) = start_alone(&[]).await;
    write_round(&member, 1).await;
    // Make the snapshots large enough for an upload in parts.
    for number in 0..17 {
        let request = put(format!("large/{number}"), vec![number; 1 << 20]);
        kv(channel(member.endpoint(), DEADLINE)).put(request).await.unwrap();
    }
    for _ in 0..2 {
        operator
            .run(&format!("run --once --keep=1 --dir=URL --endpoints={} {ENCRYPT}", endpoints[0]));
    }
    assert_eq!(operator.run("list URL").matches("\nsnapshot ").count(), 1);
    assert!(operator.run("verify URL --identity=key").contains("18 keys"));

    let plain = format!("run --continuous --dir=URL --endpoints={}", endpoints[0]);
    assert!(operator.error(&plain).contains("without --encrypt-to"));
    let uploader = operator.upload(&endpoints, &format!("--metrics-dir=metrics {ENCRYPT}"));
    operator.until_covered(&member).await;
    drop(minio);
    write_round(&member, 2).await;
    operator.until("warning", async || operator.log().contains("cannot upload the log")).await;
    write_round(&member, 3).await;
    let _minio = start_minio(&program, operator.dir.path(), &url);
    operator.until_covered(&member).await;
    drop((uploader, member));
    let listed = operator.run("list URL");
    assert!(!listed.contains("gap"), "{listed}");
    assert_round(&operator.restore("--identity=key").await.0, 3).await;
    assert!(operator.path("metrics/quorate_backup.prom").exists());

    operator.environment[2].1 = "wrong".to_owned();
    assert!(operator.error("list URL").contains("SignatureDoesNotMatch"));
    assert!(operator.error("verify URL").contains("SignatureDoesNotMatch"));
}

#[tokio::test]
async fn age_decrypts_a_snapshot() {
    let Some(age) = oracle("AGE") else { return };
    let operator = Operator::new("backup");
    let (member, [endpoint]) = start_alone(&[]).await;
    let large = put("large", "v".repeat(200_000));
    kv(channel(member.endpoint(), DEADLINE)).put(large).await.unwrap();
    let printed = operator.run(&format!("run --once --dir=URL --endpoints={endpoint} {ENCRYPT}"));
    let file = printed.split([' ', ':']).nth(1).unwrap();
    let decrypt = ["--decrypt", "--identity=key", "--output=plain.db", file];
    output(Command::new(age).current_dir(&operator.dir).args(decrypt));
    let status = ["snapshot", "status", "plain.db"];
    let status = output(Command::new(quoratectl()).current_dir(&operator.dir).args(status));
    assert!(String::from_utf8(status.stdout).unwrap().contains(", 2, 1, "));
}
