//! The conformance corpus: the same scripts get the same responses from Quorate and from a real etcd.
//!
//! The scripts contain the responses of etcd 3.7.1, so a normal run needs no etcd. Environment variables select the
//! servers:
//!
//! | variable | meaning |
//! |---|---|
//! | `QUORATE_ENDPOINT` | a running Quorate without retention rules; without it one is started |
//! | `QUORATE_TEST_SERVER` | the binary to start instead of our own |
//! | `ETCD_ENDPOINT` | a running etcd that may be written to |
//! | `ETCD_SERVER` | an etcd binary to start, if there is no `ETCD_ENDPOINT` |
//! | `QUORATE_BLESS=1` | records the responses of that etcd; has no effect without one |
//! | `QUORATE_TOPIC` | only scripts with this in their paths |

use std::env;
use std::path::PathBuf;

use support::client::http_get;
use support::cluster::Cluster;
use support::conformance::run::{Target, difference};
use support::conformance::script::Topic;
use support::conformance::table::{self, Row};
use support::repository;
use support::server::{Server, program_under_test};
use support::settings;
use support::skip::skip;
use tokio::sync::Mutex;

/// Serializes the tests of this file: a case expects that no other test raises the revision of its server.
static SERIAL: Mutex<()> = Mutex::const_new(());

/// The lowest bcrypt cost, because the corpus hashes hundreds of passwords, and hashing is slow by design.
const CHEAP: &[&str] = &["--bcrypt-cost=4"];

/// etcd cancels every watch from a compacted revision, also one that has missed nothing.
const AS_ETCD: &[&str] = &["--quorate-initial-watch-rule=false"];

/// A server to run scripts against, with its process if this test started it.
struct TargetServer {
    endpoint: String,
    _process: Option<Server>,
}

impl TargetServer {
    /// Returns the server at the URL in the environment variable that `endpoint` names. If that variable is not set,
    /// starts `program`.
    fn find(
        endpoint: &str,
        program: impl FnOnce() -> Option<PathBuf>,
        flags: &[&str],
    ) -> Option<TargetServer> {
        if let Ok(endpoint) = env::var(endpoint) {
            return Some(TargetServer { endpoint, _process: None });
        }
        let process = Server::start_alone_with(&program()?, &[CHEAP, flags].concat());
        Some(TargetServer { endpoint: process.endpoint().to_owned(), _process: Some(process) })
    }

    /// The Quorate under test.
    fn quorate() -> TargetServer {
        TargetServer::find("QUORATE_ENDPOINT", || Some(program_under_test()), AS_ETCD)
            .expect("there is a program")
    }

    /// The real etcd, if the environment names one.
    fn etcd() -> Option<TargetServer> {
        TargetServer::find("ETCD_ENDPOINT", || env::var_os("ETCD_SERVER").map(PathBuf::from), &[])
    }
}

/// All topics, in execution order.
fn topics() -> Vec<Topic> {
    load("tests/scripts/conformance")
}

/// The topics below `folder`, filtered by `QUORATE_TOPIC`.
fn load(folder: &str) -> Vec<Topic> {
    let mut topics = Topic::load_all(&repository().join(folder));
    if let Ok(wanted) = env::var("QUORATE_TOPIC") {
        topics.retain(|topic| topic.path.to_str().is_some_and(|path| path.contains(&wanted)));
    }
    topics
}

/// The topics that test how members parse flags, variables and files. Each of their cases starts its own process.
fn settings_topics() -> Vec<Topic> {
    load("tests/scripts/settings")
}

fn etcd_program() -> PathBuf {
    env::var_os("ETCD_SERVER").expect("settings are those of a program: set ETCD_SERVER").into()
}

/// Whether the scripts are being recorded: `QUORATE_BLESS=1` is set, and the environment names an etcd.
fn is_recording() -> bool {
    let has_etcd = env::var_os("ETCD_ENDPOINT").is_some() || env::var_os("ETCD_SERVER").is_some();
    has_etcd && env::var("QUORATE_BLESS").is_ok_and(|value| value == "1")
}

/// Panics unless the server at `endpoint` is a real etcd. Quorate can be installed under the name `etcd`, and scripts
/// recorded from it would prove nothing.
async fn assert_is_etcd(endpoint: &str) {
    let metrics = http_get(endpoint, "/metrics").await;
    let has_metric = |prefix: &str| metrics.lines().any(|line| line.starts_with(prefix));
    assert!(
        has_metric("etcd_server_") && !has_metric("quorate_"),
        "scripts are recorded only from a real etcd, and {endpoint} is not one"
    );
}

/// Gives all timeouts of etcd's gateway the same message. The gateway and the gRPC server behind it have the same
/// deadline, and the message depends on which of them notices it first.
fn unify_timeouts(output: &[String]) -> Vec<String> {
    let reset = r#""code":4,"message":"stream terminated by RST_STREAM with error code: CANCEL""#;
    let usual = r#""code":4,"message":"context deadline exceeded""#;
    output.iter().map(|line| line.replace(reset, usual)).collect()
}

/// Runs `topics` against `endpoint` and panics with all differences from the recorded responses.
///
/// If the server is a real etcd, it must always give etcd's recorded responses, even in the cases where Quorate differs
/// on purpose.
async fn compare_with_recorded(endpoint: &str, topics: Vec<Topic>, is_etcd: bool) {
    let mut target = Target::connect(endpoint).await;
    let mut cases = 0;
    let mut differences = Vec::new();
    for mut topic in topics {
        for case in topic.cases.iter_mut().filter(|_| is_etcd) {
            case.deviation = None;
        }
        let outcomes = match target.run(&topic).await {
            Ok(outcomes) => outcomes,
            Err(reason) => {
                skip(&format!("{}: {reason}", topic.path.display()));
                continue;
            }
        };
        for (case, outcome) in topic.cases.iter().zip(outcomes) {
            cases += 1;
            let output = if is_etcd { unify_timeouts(&outcome.output) } else { outcome.output };
            let difference = difference(&topic, case, &output);
            if !difference.is_empty() {
                differences.push(difference);
            }
        }
    }
    let different = differences.len();
    assert!(different == 0, "{different} of {cases} differ:\n{}", differences.join("\n"));
}

/// A single member responds to every script as etcd does.
#[tokio::test]
#[ignore = "slow"]
async fn single_member_responds_like_etcd() {
    compare_single_member(topics).await;
}

/// As above, without the scripts that take more than four seconds of CPU, or wait for more than ten.
#[tokio::test]
async fn single_member_responds_to_the_short_scripts_like_etcd() {
    let long = [
        "alarms.script",
        "auth/calls.script",
        "auth/streams.script",
        "auth/txn.script",
        "compact/compact.script",
        "lease/keepalive.script",
        "watch/history.script",
        // These are short, but report the auth revision after the others.
        "auth/off.script",
        "gateway/services.script",
    ];
    let is_short = |topic: &Topic| !long.iter().any(|script| topic.path.ends_with(script));
    compare_single_member(|| topics().into_iter().filter(is_short).collect()).await;
}

async fn compare_single_member(topics: impl Fn() -> Vec<Topic>) {
    if is_recording() {
        return skip("the responses are being recorded");
    }
    if let Ok(endpoint) = env::var("QUORATE_ENDPOINT") {
        let _serial = SERIAL.lock().await;
        return compare_with_recorded(&endpoint, topics(), false).await;
    }
    // The topics about users take longest, so they get a member of their own. Some recorded responses depend on earlier
    // topics: both members run those before the users, and the gateway's services report the auth revision after them.
    let folder = repository().join("tests/scripts/conformance/auth");
    let needs_users = |topic: &Topic| {
        topic.path.starts_with(&folder) || topic.path.ends_with("gateway/services.script")
    };
    let (mut auth, mut others) = (topics(), topics());
    auth.retain(|topic| topic.needs_fresh_store() || topic.path < folder || needs_users(topic));
    others.retain(|topic| !needs_users(topic));
    let compare = async |topics: Vec<Topic>| {
        compare_with_recorded(&TargetServer::quorate().endpoint, topics, false).await;
    };
    tokio::join!(compare(auth), compare(others));
}

/// The recorded responses match those of a real etcd; `QUORATE_BLESS=1` records them again.
#[tokio::test]
async fn recorded_responses_are_those_of_etcd() {
    let _serial = SERIAL.lock().await;
    let Some(etcd) = TargetServer::etcd() else {
        return skip("no ETCD_SERVER and no ETCD_ENDPOINT");
    };
    if !is_recording() {
        return compare_with_recorded(&etcd.endpoint, topics(), true).await;
    }
    assert_is_etcd(&etcd.endpoint).await;
    let mut target = Target::connect(&etcd.endpoint).await;
    for mut topic in topics() {
        let outcomes = target.run(&topic).await.expect("recording begins with a fresh store");
        for (case, outcome) in topic.cases.iter_mut().zip(outcomes) {
            case.recorded = unify_timeouts(&outcome.output);
        }
        topic.save();
    }
}

/// Flags, variables and configuration files are accepted or refused as by etcd, with the same messages.
#[tokio::test]
#[ignore = "slow"]
async fn settings_are_handled_like_etcd() {
    let is_update = is_recording() && env::var_os("ETCD_SERVER").is_some();
    if is_update {
        let etcd = Server::start_alone(&etcd_program());
        assert_is_etcd(etcd.endpoint()).await;
    }
    let mut differences = Vec::new();
    for mut topic in settings_topics() {
        if is_update {
            let outcomes = settings::run(&etcd_program(), &topic).await;
            for (case, outcome) in topic.cases.iter_mut().zip(outcomes) {
                case.recorded = outcome.output;
            }
            topic.save();
            continue;
        }
        let outcomes = settings::run(&program_under_test(), &topic).await;
        let came = topic.cases.iter().zip(&outcomes);
        differences.extend(came.map(|(case, came)| difference(&topic, case, &came.output)));
    }
    differences.retain(|difference| !difference.is_empty());
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// Writes the comparison of both servers into tests/conformance.md.
#[tokio::test]
#[ignore = "it writes a page, and checks nothing"]
async fn manual_write_the_compatibility_table() {
    let _serial = SERIAL.lock().await;
    assert!(
        env::var_os("QUORATE_TEST_SERVER").is_none(),
        "the table is about our own binary: unset QUORATE_TEST_SERVER"
    );
    let etcd =
        TargetServer::etcd().expect("the table needs an etcd: set ETCD_SERVER or ETCD_ENDPOINT");
    let quorate = TargetServer::quorate();
    let mut theirs = Target::connect(&etcd.endpoint).await;
    let mut ours = Target::connect(&quorate.endpoint).await;
    let mut rows = Vec::new();
    for topic in topics() {
        let theirs = theirs.run(&topic).await.expect("the etcd is fresh and serves every method");
        rows.push(match ours.run(&topic).await {
            Ok(ours) => Row::compare(&topic, &theirs, &ours),
            Err(reason) => Row::missing(&topic, &reason),
        });
    }
    for topic in settings_topics() {
        let theirs = settings::run(&etcd_program(), &topic).await;
        let ours = settings::run(&program_under_test(), &topic).await;
        rows.push(Row::compare(&topic, &theirs, &ours));
    }
    table::write(&repository().join("tests/conformance.md"), &rows);
}

mod long {
    use super::*;

    /// A follower in a cluster of three responds to every script as etcd does: forwarding changes nothing.
    #[tokio::test]
    #[ignore = "slow"]
    async fn follower_responds_like_etcd() {
        let _serial = SERIAL.lock().await;
        if is_recording() {
            return skip("the responses are being recorded");
        }
        let cluster = Cluster::start_with(&program_under_test(), 3, &[CHEAP, AS_ETCD].concat());
        compare_with_recorded(&cluster.follower().await, topics(), false).await;
    }
}
