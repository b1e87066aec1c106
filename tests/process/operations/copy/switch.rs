//! The switch to a copy keeps its rules wherever it is interrupted, and both ways out work.

use std::cell::RefCell;

use futures_util::stream;
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::{LeaseGrantRequest, LeaseKeepAliveRequest, PutRequest};
use rustix::process::{Pid, Signal, kill_process};
use support::client::check_ready;
use support::faults::machine::compile;
use support::faults::page::Page;
use support::relay::Relay;
use tonic::Code;

use super::*;

/// The lines that `migrate switch` prints after its steps.
const COMPARED: &str = "Both sides have the hash";
pub(super) const BEGUN: &str = "The switch has begun";
pub(super) const FENCED: &str = "The source is fenced";
const SEALED: &str = "The copy is sealed";
const STOPPED: &str = "The source is stopped";

pub(super) const WAITING: &str = "Stop all members";
pub(super) const OPENED: &str = "that the source stays down";

pub(super) async fn keep_alive(endpoint: &str, id: i64) -> Result<i64, tonic::Status> {
    let mut leases = LeaseClient::new(channel(endpoint, DEADLINE));
    let responses = leases.lease_keep_alive(stream::iter([LeaseKeepAliveRequest { id }])).await?;
    Ok(responses.into_inner().message().await?.unwrap().ttl)
}

async fn put_leased(endpoint: &str, key: &str, id: i64, ttl: i64) {
    let channel = channel(endpoint, DEADLINE);
    LeaseClient::new(channel.clone()).lease_grant(LeaseGrantRequest { id, ttl }).await.unwrap();
    kv(channel).put(PutRequest { lease: id, ..put(key, "v") }).await.unwrap();
}

/// Kills a switch after `step`. Returns with the source running, unless the step was its stop.
async fn kill_switch_after(trial: &mut Trial, step: &str) {
    let switch = trial.start("switch --yes");
    if step == STOPPED {
        switch.until_line(WAITING).await;
        // The command then cannot take its last step, or does not learn its outcome.
        trial.copy.members[0].signal(Signal::STOP);
        trial.source.members[0].kill().await;
    }
    switch.until_line(step).await;
    drop(switch);
    trial.copy.members[0].signal(Signal::CONT);
}

/// Kills a switch after `step` and cancels it, and then kills another one there and finishes it.
async fn switch_is_killed_after(program: &Path, step: &str) {
    let mut trial = Trial::of(Cluster::start(program, 1), &[]);
    let from = trial.from();
    let to = trial.to();
    let acknowledged = RefCell::new(Vec::new());
    let writer = async {
        for number in 0..u64::MAX {
            let key = format!("k{number}");
            let written = try_put(&from, &key).await;
            acknowledged.borrow_mut().extend(written.map(|revision| (key, revision)));
        }
    };
    let operator = async {
        put_leased(&from, "lock", 7, 500).await;
        kill_switch_after(&mut trial, step).await;
        if step == STOPPED && trial.migrate("status").unwrap().contains("has opened") {
            return;
        }
        let mut cancel = trial.start("cancel");
        if step == STOPPED {
            wait::until_true("the copy has decided", async || !cancel.log().is_empty()).await;
            if cancel.log().contains("has opened") {
                return;
            }
            trial.source.members[0].restart();
        }
        assert!(cancel.succeeds().await);
        assert_eq!(try_put(&to, "k").await.unwrap_err().code(), Code::Unavailable);
        // A fence that was in flight at the kill may arrive later, and the same command removes it.
        let is_writable = async || {
            trial.migrate("cancel").unwrap();
            try_put(&from, "back").await.is_ok()
        };
        wait::until_true("the source accepts writes", is_writable).await;

        put_leased(&from, "later", 8, 600).await;
        kill_switch_after(&mut trial, step).await;
        let line = if step == STOPPED { "switch --yes --confirm-fenced" } else { "switch --yes" };
        let mut switch = trial.start(line);
        if step != STOPPED {
            switch.until_line(WAITING).await;
            assert_eq!(try_put(&from, "k").await.unwrap_err().code(), Code::DataLoss);
            switch.until_line("which still runs").await;
            assert_eq!(try_put(&to, "k").await.unwrap_err().code(), Code::Unavailable);
            assert_eq!(hash(&to, 0).await.0, hash(&from, 0).await.0);
            trial.source.members[0].kill().await;
        }
        assert!(switch.succeeds().await);
        assert_eq!(keep_alive(&to, 8).await.unwrap(), 600);
    };
    tokio::select! {
        () = writer => unreachable!("it writes until the operator has finished"),
        () = operator => {}
    }
    let mut kv = kv(channel(&to, DEADLINE));
    for (key, revision) in acknowledged.into_inner() {
        assert_eq!(kv.range(get(key)).await.unwrap().get_ref().kvs[0].mod_revision, revision);
    }
    assert_eq!(keep_alive(&to, 7).await.unwrap(), 500);
    try_put(&to, "k").await.unwrap();
    assert!(trial.migrate("cancel").unwrap_err().contains("To go back, save a snapshot"));
    assert!(trial.migrate("switch").unwrap().contains("The copy has opened"));
    check_ready(to.rsplit(':').next().unwrap().parse().unwrap()).unwrap();
}

async fn switch_is_killed_after_each_step(program: &Path) {
    for step in [COMPARED, BEGUN, FENCED, SEALED, STOPPED] {
        eprintln!("killing the switch after: {step}");
        switch_is_killed_after(program, step).await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn switch_from_etcd_3_7_is_killed_after_each_step() {
    let Some(etcd) = etcd("ETCD_SERVER") else { return };
    switch_is_killed_after_each_step(&etcd).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn switch_from_etcd_3_6_is_killed_after_each_step() {
    let Some(etcd) = etcd("ETCD_3_6_SERVER") else { return };
    switch_is_killed_after_each_step(&etcd).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn switch_from_etcd_3_5_is_killed_after_each_step() {
    let Some(etcd) = etcd("ETCD_3_5_SERVER") else { return };
    switch_is_killed_after_each_step(&etcd).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn switch_from_etcd_3_4_is_killed_after_each_step() {
    let Some(etcd) = etcd("ETCD_3_4_SERVER") else { return };
    switch_is_killed_after_each_step(&etcd).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn switch_from_quorate_is_killed_after_each_step() {
    switch_is_killed_after_each_step(&program_under_test()).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn leases_outlive_the_switch_and_expire_afterwards() {
    let mut trial = Trial::of(Cluster::start(&program_under_test(), 1), &[]);
    let from = trial.from();
    let to = trial.to();
    let mut follower = trial.start("follow");
    assert!(trial.migrate("switch").unwrap_err().contains("--yes is needed"));
    put_leased(&from, "short", 7, 3).await;
    let mut switch = trial.start("switch --yes");
    let is_sealed = async || {
        keep_alive(&from, 7).await.unwrap();
        switch.log().contains(WAITING)
    };
    wait::until_true("the copy is sealed", is_sealed).await;
    let has_run_out = async || ctl(&from, "lease timetolive 7").contains("remaining(0s)");
    wait::until_true("the lease has run out", has_run_out).await;
    switch.until_line("which still runs").await;
    trial.source.members[0].kill().await;
    assert!(switch.succeeds().await && follower.succeeds().await);
    assert!(switch.log().contains("and 1 lease"));
    wait::until_true("the lease has expired", async || ctl(&to, "get short").is_empty()).await;
    assert_eq!(revision_of(&to).await, 3);
}

#[tokio::test]
#[ignore = "slow"]
async fn silent_member_needs_a_confirmation_and_a_running_one_gets_none() {
    let trial = Trial::of(Cluster::start(&program_under_test(), 1), &[]);
    let unknown = trial.migrate("switch --yes --confirm-stopped=other").unwrap_err();
    assert!(unknown.contains("the members of the source are member1"), "{unknown}");
    let switch = trial.start("switch --yes --confirm-stopped=member1");
    switch.until_line("which still runs").await;
    drop(switch);
    trial.source.members[0].signal(Signal::STOP);
    trial.start("switch --confirm-fenced").until_line("--confirm-stopped=member1").await;
    assert_eq!(try_put(&trial.to(), "k").await.unwrap_err().code(), Code::Unavailable);
    trial.migrate("switch --confirm-fenced --confirm-stopped=member1").unwrap();
    try_put(&trial.to(), "k").await.unwrap();
}

/// etcd closes its port at once, and serves open streams for seconds more.
#[tokio::test]
#[ignore = "slow"]
async fn graceful_stop_of_etcd_is_awaited() {
    let Some(etcd) = etcd("ETCD_SERVER") else { return };
    let mut trial = Trial::of(Cluster::start(&etcd, 1), &[]);
    let mut watch = support::watch::Watch::open(&trial.from());
    watch.create(support::watch::create("k", "", 0));
    watch.next().await;
    let stop = format!("--stop-command=kill {}", trial.source.members[0].process_id());
    let mut command = ctl::command_line(&trial.to(), "migrate switch --yes");
    let mut switch = Running::start(command.arg(stop).args(["--from", &trial.from()]));
    assert!(switch.succeeds().await);
    watch.request_progress();
    watch.try_next().await.unwrap_err();
    trial.source.members[0].until_exit(DEADLINE).await;
}

#[tokio::test]
async fn disarmed_fence_cancels_the_switch() {
    let trial = Trial::of(Cluster::start(&program_under_test(), 1), &[]);
    let mut switch = trial.start("switch --yes");
    switch.until_line(WAITING).await;
    ctl(&trial.from(), "alarm disarm");
    assert!(!switch.succeeds().await);
    switch.until_line("was disarmed").await;
    assert!(trial.migrate("status").unwrap().contains("No switch is under way"));
}

/// Regression: a resumed switch took a fence that it could not check for intact, and lost the writes after a disarm.
#[tokio::test]
#[ignore = "slow"]
async fn old_seal_of_a_stopped_source_opens_no_copy() {
    let mut trial = Trial::of(Cluster::start(&program_under_test(), 1), &[]);
    trial.start("switch --yes").until_line(WAITING).await;
    ctl(&trial.from(), "alarm disarm");
    ctl(&trial.from(), "put k acknowledged");
    trial.source.members[0].kill().await;
    let error = trial.migrate("switch --yes --confirm-stopped=member1").unwrap_err();
    assert!(error.contains("unchecked since 2") && error.contains("--confirm-fenced"), "{error}");
    assert!(trial.migrate("status --command-timeout=100ms").unwrap().contains("A switch waits"));

    // The way out that the error names.
    trial.source.members[0].restart();
    trial.source.members[0].until_ready().await;
    assert!(trial.migrate("switch --yes").unwrap_err().contains("was disarmed"));
    let stop =
        format!("--stop-command=kill${{IFS}}-9${{IFS}}{}", trial.source.members[0].process_id());
    trial.start(&format!("switch --yes {stop}")).until_line(OPENED).await;
    assert_eq!(ctl(&trial.to(), "get k"), "k\nacknowledged\n");
}

#[tokio::test]
#[ignore = "slow"]
async fn silent_source_with_an_old_seal_is_stopped_only_after_a_confirmation() {
    let trial = Trial::of(Cluster::start(&program_under_test(), 1), &[]);
    trial.start("switch --yes").until_line(WAITING).await;
    trial.source.members[0].signal(Signal::STOP);
    let witness = trial.dir.path().join("has-run");
    let line =
        format!("switch --yes --confirm-stopped=member1 --stop-command=:>{}", witness.display());
    assert!(trial.migrate(&line).unwrap_err().contains("--confirm-fenced"));
    assert!(!witness.exists());
    let printed = trial.migrate(&format!("{line} --confirm-fenced")).unwrap();
    assert!(printed.contains("unchecked since") && witness.exists(), "{printed}");
}

#[tokio::test]
async fn switch_that_has_begun_to_stop_its_source_is_finished_unasked() {
    let mut trial = Trial::of(Cluster::start(&program_under_test(), 1), &[]);
    let line = "switch --yes --stop-command=true";
    trial.start(line).until_line(WAITING).await;
    trial.source.members[0].kill().await;
    let switch = trial.start(line);
    switch.until_line(OPENED).await;
    assert!(switch.log().contains("an earlier run began to stop the source"));
    try_put(&trial.to(), "k").await.unwrap();
}

/// The machine of the command sleeps for an hour, in which the source is disarmed, written to and stopped.
#[tokio::test]
#[ignore = "slow"]
async fn suspended_switch_opens_no_copy() {
    let mut trial = Trial::of(Cluster::start(&program_under_test(), 1), &[]);
    let source = include_str!("../../../support/faults/interpose.c");
    let library = compile(trial.dir.path(), "interpose.so", source, &["-shared", "-fPIC"]);
    let page = Page::new(trial.dir.path());
    let within = page.within(&library);
    let plain =
        ctl::command_line(&trial.to(), &format!("migrate switch --yes --from={}", trial.from()));
    let mut command = Command::new(&within[0]);
    let mut switch =
        Running::start(command.args(&within[1..]).arg(plain.get_program()).args(plain.get_args()));
    switch.until_line(WAITING).await;
    kill_process(Pid::from_child(&switch.child), Signal::STOP).unwrap();
    ctl(&trial.from(), "alarm disarm");
    ctl(&trial.from(), "put k acknowledged");
    trial.source.members[0].kill().await;
    page.shift_clock(3_600_000);
    kill_process(Pid::from_child(&switch.child), Signal::CONT).unwrap();
    assert!(!switch.succeeds().await);
    assert_eq!(try_put(&trial.to(), "k").await.unwrap_err().code(), Code::Unavailable);
    switch.until_line("unchecked since").await;
}

#[tokio::test]
#[ignore = "slow"]
async fn changed_users_stop_a_switch() {
    for program in sources() {
        let source = Cluster::start(&program, 1);
        let from = source.members[0].endpoint().to_owned();
        for line in
            ["user add root:secret", "user add ana:old", "user grant-role root root", "auth enable"]
        {
            ctl(&from, line);
        }
        let mut trial = Trial::with_login(source, "root:secret", &[]);
        let with_logins = |line: &str| format!("{line} --user=root:secret --from-user=root:secret");
        assert!(trial.migrate(&with_logins("compare")).unwrap().contains("the same users"));

        // The fence does not stop changes of users.
        let mut switch = trial.start(&with_logins("switch --yes"));
        switch.until_line(WAITING).await;
        let mut passwd =
            ctl::command_line(&from, "--user=root:secret user passwd ana --interactive=false");
        std::fs::write(trial.dir.path().join("password"), "new\n").unwrap();
        ctl::stdout(passwd.stdin(std::fs::File::open(trial.dir.path().join("password")).unwrap()));
        assert!(!switch.succeeds().await);
        switch.until_line("a password was changed").await;
        ctl(&from, "--user=root:secret user add bob:x");
        let error = trial.migrate(&with_logins("compare")).unwrap_err();
        assert!(error.contains(r#"user "bob" was added"#), "{error}");

        trial.source.members[0].kill().await;
        let error = trial.migrate(&with_logins("switch")).unwrap_err();
        assert!(error.contains("--ignore-user-changes"), "{error}");
        trial.migrate(&with_logins("switch --ignore-user-changes --confirm-fenced")).unwrap();
        ctl(&trial.to(), "--user=root:secret put k v");
    }
}

#[tokio::test]
async fn watch_of_the_client_library_continues_on_the_copy() {
    let mut trial = Trial::of(Cluster::start(&program_under_test(), 1), &[]);
    // The watch begins at the source, because it cannot reach the copy yet.
    let (relay, _link) = Relay::with_link(&trial.to());
    relay.set_refusing(true);
    let client = quorate_client::Client::builder([trial.from(), relay.url()]).build().unwrap();
    let mut watch = client.watch("k").await.unwrap();
    let first = try_put(&trial.from(), "k").await.unwrap();
    assert_eq!(watch.next().await.unwrap().revision, first);

    let switch = trial.start("switch --yes");
    switch.until_line(WAITING).await;
    trial.source.members[0].kill().await;
    switch.until_line(OPENED).await;
    relay.set_refusing(false);
    let second = try_put(&trial.to(), "k").await.unwrap();
    assert_eq!((watch.next().await.unwrap().revision, second), (first + 1, first + 1));
}

/// Regression: a login that failed was mistaken for the stop of the source, and a write after a disarm was lost.
#[tokio::test]
#[ignore = "slow"]
async fn fence_that_cannot_be_checked_opens_no_copy() {
    let source = Cluster::start(&program_under_test(), 1);
    let from = source.members[0].endpoint().to_owned();
    for line in [
        "user add root:a",
        "user add ana:b",
        "user grant-role root root",
        "user grant-role ana root",
        "auth enable",
    ] {
        ctl(&from, line);
    }
    let trial = Trial::with_login(source, "root:a", &[]);
    let line = "switch --yes --ignore-user-changes --user=root:a";
    trial.start(&format!("{line} --from-user=ana:b")).until_line(WAITING).await;
    let without_login = trial.migrate(line).unwrap_err();
    assert!(without_login.contains("user name is empty") && !without_login.contains(WAITING));

    let mut switch = trial.start(&format!("{line} --from-user=ana:b"));
    switch.until_line(WAITING).await;
    ctl(&from, "--user=root:a user delete ana");
    assert!(!switch.succeeds().await);
    switch.until_line("can no longer be checked").await;
    trial.migrate("cancel --user=root:a --from-user=root:a").unwrap();
    ctl(&from, "--user=root:a put k v");
}

/// Regression: with the port of a container, the advertised URL refused connections, and the running member counted as
/// stopped.
#[tokio::test]
#[ignore = "slow"]
async fn url_that_never_led_to_its_member_proves_nothing() {
    let closed = format!("--advertise-client-urls={}", MemberAddresses::free("").client_url);
    let trial = Trial::of(Cluster::start_with(&program_under_test(), 1, &[&closed]), &[]);
    assert!(trial.migrate("switch --yes").unwrap_err().contains("--confirm-stopped=member1"));
    trial
        .start("switch --yes --confirm-stopped=member1")
        .until_line("still responds at --from")
        .await;
    assert_eq!(try_put(&trial.to(), "k").await.unwrap_err().code(), Code::Unavailable);
}

#[tokio::test]
#[ignore = "slow"]
async fn etcd_3_4_is_not_fenced_close_to_its_quota() {
    let Some(etcd) = etcd("ETCD_3_4_SERVER") else { return };
    let trial = Trial::of(Cluster::start_with(&etcd, 1, &["--quota-backend-bytes=1000000"]), &[]);
    assert!(trial.migrate("switch --yes").unwrap_err().contains("close to its quota"));
    try_put(&trial.from(), "k").await.unwrap();
}
