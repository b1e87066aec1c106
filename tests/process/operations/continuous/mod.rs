//! `quoratectl backup`: continuous backups, encryption and buckets, and what is restored from them.
//!
//! - `directory`: disasters, earlier moments, damage, gaps and retention. These tests need no other program.
//! - `encryption`: an encrypted backup gets no plain text.
//! - `retention`: clusters that share a directory, and wrong clocks.
//! - `histories`: drills, empty clusters and copies of disks in the same directory.
//! - `restoring`: joining a restored member, disk space, and lost objects.
//! - `outage`: a restore from a bucket that fails.
//! - `listings`: buckets whose listings are late or cut short, or have foreign names.
//! - `requests`: endpoints, certificates, and servers that are slow or silent.
//! - `units`: the settings of the package's systemd units.
//! - `programs`: the same commands with MinIO, and decrypting our files with the program age.

mod directory;
mod encryption;
mod histories;
mod listings;
mod outage;
mod programs;
mod requests;
mod restoring;
mod retention;
mod units;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

use quorate_proto::quorate::operate::ReadLogRequest;
use quorate_proto::quorate::operate::operate_client::OperateClient;
use quorate_tasks::clock;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use support::client::{channel, get, kv, put, revision, sample};
use support::ctl::ctl;
use support::dynamodb::{DynamoDb, table};
use support::program::{output, quoratectl};
use support::redis::Redis;
use support::server::{Launch, Server, program_under_test};
use support::zookeeper::{self, ZooKeeper};
use tempfile::TempDir;

use crate::compatibility::upgrade_redis::until_raised;

const DEADLINE: Duration = Duration::from_secs(90);

const APIS: [&str; 3] = [
    "--quorate-redis-urls=redis://127.0.0.1:0",
    "--quorate-zookeeper-urls=zookeeper://127.0.0.1:0",
    "--quorate-dynamodb-urls=http://127.0.0.1:0",
];

const SHORT_LOG: [&str; 2] = ["--snapshot-count=100", "--snapshot-catchup-entries=100"];

/// A key pair for these tests, from `age-keygen`. The private key is in the file `key`. Fixtures are encrypted with it.
pub(crate) const ENCRYPT: &str =
    "--encrypt-to=age19uxlekrlfeuzjarkpsgvhsd86scvj6f35lcrhm8lnnv6fe3vca4q2d9qd6";
pub(crate) const SECRET: &str =
    "AGE-SECRET-KEY-1HCY9SA24NA5KMKM00MEUCNVY5QUELHA52AS9TAX46VMTMZDNNZ4Q2ZK303";
const OTHER_SECRET: &str =
    "AGE-SECRET-KEY-1R6HPPDPYHG6WNPQEKFMUL6W9AFDHKUQFQQCAJYDQXKAJMM3K4M3QP79DY2";

/// A process that is killed when the test ends.
pub(crate) struct Process(Child);

impl Process {
    /// Sends SIGTERM, which makes an uploader save the rest of the log.
    pub(crate) fn stop(mut self) {
        kill_process(Pid::from_child(&self.0), Signal::TERM).unwrap();
        assert!(self.0.wait().unwrap().success());
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

/// Runs `quoratectl backup` in a scratch directory.
pub(crate) struct Operator {
    /// The `quoratectl` to run.
    pub(crate) program: PathBuf,
    dir: TempDir,
    /// The location of the backup.
    url: &'static str,
    environment: Vec<(&'static str, String)>,
}

impl Operator {
    pub(crate) fn new(url: &'static str) -> Operator {
        let dir = TempDir::new().unwrap();
        fs::write(dir.path().join("key"), format!("# created on Windows\r\n{SECRET}\r\n")).unwrap();
        fs::write(dir.path().join("other-key"), OTHER_SECRET).unwrap();
        Operator { program: quoratectl().to_owned(), dir, url, environment: Vec::new() }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// The command `backup LINE`. Its environment is empty, so it finds no credentials of this machine.
    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(&self.program);
        command.current_dir(&self.dir).env_clear().envs(self.environment.iter().cloned());
        command.env("AWS_EC2_METADATA_DISABLED", "true");
        command.env("TMPDIR", self.dir.path());
        command.arg("backup").args(line.replace("URL", self.url).split_whitespace());
        command
    }

    pub(crate) fn run(&self, line: &str) -> String {
        String::from_utf8(output(&mut self.command(line)).stdout).unwrap()
    }

    /// The error of a command that must fail.
    pub(crate) fn error(&self, line: &str) -> String {
        let output = self.command(line).output().unwrap();
        assert!(!output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stderr).unwrap()
    }

    /// Starts `backup run --continuous`. Its output is appended to the file `log`.
    pub(crate) fn upload(&self, endpoints: &[String], flags: &str) -> Process {
        let endpoints = endpoints.join(",");
        let log = File::options().create(true).append(true).open(self.path("log")).unwrap();
        let line = format!("run --continuous --dir=URL --endpoints={endpoints} {flags}");
        Process(self.command(&line).stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap())
    }

    fn log(&self) -> String {
        fs::read_to_string(self.path("log")).unwrap_or_default()
    }

    pub(crate) async fn until(&self, what: &str, mut is_done: impl AsyncFnMut() -> bool) {
        let deadline = clock::now() + DEADLINE;
        while !is_done().await {
            assert!(clock::now() < deadline, "no {what}; the uploader wrote:\n{}", self.log());
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Waits until the backup covers the present, and returns that time. Meanwhile it writes a Redis key, because the
    /// backup of an idle cluster advances slowly.
    pub(crate) async fn until_covered(&self, member: &Server) -> String {
        let now = output(Command::new("date").args(["-u", "+%FT%T.%3NZ"])).stdout;
        let now = String::from_utf8(now).unwrap().trim().to_owned();
        let mut redis = Redis::to(member).await;
        self.until("backup of the present", async || {
            redis.call("INCR ticks").await;
            let listed = self.command("list URL").output().unwrap().stdout;
            let listed = String::from_utf8(listed).unwrap();
            let mut spans = listed.lines().filter_map(|line| line.strip_prefix("continuous"));
            spans.any(|span| span.split_whitespace().nth(1) > Some(&now))
        })
        .await;
        now
    }

    /// Restores a single-member cluster with `flags`, and starts it. Also returns the command's output.
    pub(crate) async fn restore(&self, flags: &str) -> (Server, String) {
        let name = format!("data-{}", fastrand::u64(..));
        let launch = Launch::alone(&program_under_test(), &self.path(&name), &APIS);
        let peer = &launch.addresses.peer_url;
        let printed = self.run(&format!(
            "restore URL --data-dir={name} --name=alone --initial-cluster=alone={peer} \
             --initial-advertise-peer-urls={peer} {flags}"
        ));
        let mut member = Server::launch(launch);
        member.until_ready().await;
        (member, printed)
    }

    /// The value of the metric `quorate_backup_<name>` of the uploader.
    fn metric(&self, name: &str) -> Option<u64> {
        let metrics = fs::read_to_string(self.path(self.url).join("quorate_backup.prom")).ok()?;
        sample(&metrics, &format!("quorate_backup_{name}")).map(|value| value as u64)
    }

    /// The histories that an ambiguous restore offers, oldest first.
    pub(crate) fn choices(&self, flags: &str) -> Vec<String> {
        let error = self.error(&format!("restore URL --data-dir=refused {flags}"));
        let ids: Vec<_> =
            error.split("  --history=").skip(1).map(|rest| rest[..8].to_owned()).collect();
        assert!(ids.len() > 1, "{error}");
        ids
    }

    /// Writes until a member with [`SHORT_LOG`] has purged its current entry.
    async fn purge_log(&self, member: &Server) {
        let mut operate = OperateClient::new(channel(member.endpoint(), DEADLINE));
        let after = operate.read_log(ReadLogRequest::default()).await.unwrap().into_inner().end;
        let mut redis = Redis::to(member).await;
        let is_purged = async || {
            for _ in 0..50 {
                redis.call("INCR ticks").await;
            }
            let page = operate.read_log(ReadLogRequest { after }).await;
            page.is_err_and(|status| status.code() == tonic::Code::OutOfRange)
        };
        self.until("purge", is_purged).await;
    }

    /// Saves a snapshot with `--keep=1`, and returns its path.
    fn save(&self, member: &Server, flags: &str) -> PathBuf {
        let line =
            format!("run --once --keep=1 --dir=URL --endpoints={} {flags}", member.endpoint());
        self.path(self.run(&line).split([' ', ':']).nth(1).unwrap())
    }

    /// The files of all chains whose names begin with `kind`, oldest first.
    fn objects(&self, kind: &str) -> Vec<PathBuf> {
        let files = |dir: &Path| {
            let entries = fs::read_dir(dir).into_iter().flatten();
            entries.map(|entry| entry.unwrap().path()).collect::<Vec<_>>()
        };
        let chains = files(&self.path(self.url).join("continuous"));
        let mut all: Vec<_> = chains.iter().flat_map(|chain| files(chain)).collect();
        all.retain(|path| {
            let name = path.file_name().unwrap().to_str().unwrap();
            name.starts_with(kind) && !name.contains('#')
        });
        all.sort();
        all
    }
}

/// A cluster of one member with all APIs, and its endpoint.
async fn start_alone(more: &[&str]) -> (Server, [String; 1]) {
    let member = Server::start_alone_with(&program_under_test(), &[&APIS, more].concat());
    until_raised(&member.launched().data_dir).await;
    let endpoints = [member.endpoint().to_owned()];
    (member, endpoints)
}

/// The bytes of the files below `path`. Files may disappear meanwhile.
fn disk_bytes(path: &Path) -> u64 {
    let below =
        fs::read_dir(path).into_iter().flatten().flatten().map(|entry| disk_bytes(&entry.path()));
    below.sum::<u64>() + path.metadata().map_or(0, |it| it.len())
}

/// Writes `round` through each of the four APIs, and returns the revision. The first round must be 1.
async fn write_round(member: &Server, round: u32) -> i64 {
    let text = round.to_string();
    let mut tables = DynamoDb::to(member).await;
    let mut tree = ZooKeeper::open(&zookeeper::address(member).await).await;
    if round == 1 {
        tables.call("CreateTable", &table("rounds")).await.unwrap();
    }
    let item = json!({"TableName": "rounds", "Item": {"id": {"S": text}}});
    tables.call("PutItem", &item).await.unwrap();
    tree.call(zookeeper::create(&format!("/{round}"), 0)).await.unwrap();
    assert_eq!(Redis::to(member).await.call(&format!("SET round {round}")).await, "+OK");
    let written = kv(channel(member.endpoint(), DEADLINE)).put(put("round", text)).await;
    revision(&written.unwrap().into_inner().header)
}

/// Checks that each API has the rounds up to `round`, and no later one. Returns the revision.
async fn assert_round(member: &Server, round: u32) -> i64 {
    let text = round.to_string();
    let scan = json!({"TableName": "rounds"});
    assert_eq!(DynamoDb::to(member).await.call("Scan", &scan).await.unwrap()["Count"], round);
    let mut tree = ZooKeeper::open(&zookeeper::address(member).await).await;
    assert!(tree.call(zookeeper::exists(&format!("/{round}"), false)).await.is_ok());
    assert!(tree.call(zookeeper::exists(&format!("/{}", round + 1), false)).await.is_err());
    assert_eq!(Redis::to(member).await.call_for_bytes("GET round").await, text.as_bytes());
    let read = kv(channel(member.endpoint(), DEADLINE)).range(get("round")).await.unwrap();
    assert_eq!(read.get_ref().kvs[0].value, text);
    revision(&read.get_ref().header)
}
