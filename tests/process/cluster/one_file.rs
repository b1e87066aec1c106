//! Members with `--quorate-members`, and the commands that form and change their cluster: `member init` and
//! `member apply`. The runbook's tests have the procedures around them.
//!
//! The hosts are addresses on the loopback interface. Each member listens on its own, by which it finds itself.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use quorate_proto::quorate::operate::guarded_change_request::Change;
use quorate_proto::quorate::operate::membership_client::MembershipClient;
use quorate_proto::quorate::operate::{
    DescribeRequest, GuardedChangeRequest, InitRequest, RosterRequest,
};
use rustix::process::Signal;
use serde_json::{Value, json};
use support::certificates::Authority;
use support::client::{channel, http_get, http_request, save};
use support::ctl::{command_line, ctl, stdout, try_ctl};
use support::load::{Clients, Load};
use support::ports::free_port;
use support::program::quoratectl;
use support::seed;
use support::server::{Launch, MemberAddresses, Server, program_under_test};
use support::skip::oracle;
use support::wait::{until, until_true};
use tempfile::TempDir;
use tonic::{Code, Request};

use crate::operations::notices::{until_no_notice, until_notice};

const TIMEOUT: Duration = Duration::from_secs(60);

const WAITS: &str = "this member has no data, and waits";

/// Machines with the numbers 1 to 9. A list of them is a string of digits.
struct Machines {
    dir: TempDir,
    /// The first three octets of their addresses.
    net: String,
    client_port: u16,
    peer_port: u16,
    has_tls: bool,
    members: BTreeMap<char, Server>,
}

impl Machines {
    fn new() -> Machines {
        Machines {
            dir: TempDir::new().unwrap(),
            net: format!("127.{}.{}.", fastrand::u8(1..255), fastrand::u8(..)),
            client_port: free_port(),
            peer_port: free_port(),
            has_tls: false,
            members: BTreeMap::new(),
        }
    }

    /// A running cluster of `list`.
    async fn formed(list: &str) -> Machines {
        let mut machines = Machines::new();
        machines.start(list, list).await;
        ctl(&machines.endpoints(list), "member init");
        machines
    }

    fn hosts(&self, list: &str) -> String {
        Vec::from_iter(list.chars().map(|machine| format!("{}{machine}", self.net))).join(",")
    }

    fn url(&self, machine: char, port: u16) -> String {
        format!("{}://{}{machine}:{port}", if self.has_tls { "https" } else { "http" }, self.net)
    }

    fn endpoints(&self, list: &str) -> String {
        Vec::from_iter(list.chars().map(|machine| self.url(machine, self.client_port))).join(",")
    }

    fn data_dir(&self, machine: char) -> PathBuf {
        self.dir.path().join(machine.to_string())
    }

    fn member(&mut self, machine: char) -> &mut Server {
        self.members.get_mut(&machine).unwrap()
    }

    /// Starts or restarts the member of `machine` with `list`.
    fn launch(&mut self, machine: char, list: &str) {
        self.members.remove(&machine);
        let members = format!("--quorate-members={}", self.hosts(list));
        let mut launch = Launch::alone(&program_under_test(), &self.data_dir(machine), &[&members]);
        // Leave all that the list can derive to it.
        launch.extra.extend(["--name=", "--advertise-client-urls="].map(str::to_owned));
        if self.has_tls {
            launch.extra.push(format!(
                "--quorate-tls-dir={}",
                self.certificates(&self.hosts(&machine.to_string()))
            ));
        }
        let client_url = self.url(machine, self.client_port);
        let addresses = MemberAddresses {
            name: String::new(),
            client_url,
            peer_url: self.url(machine, self.peer_port),
        };
        self.members
            .insert(machine, Server::launch(Launch { addresses, all: Vec::new(), ..launch }));
    }

    /// Starts `machines` without data, and waits until they wait.
    async fn start(&mut self, machines: &str, list: &str) {
        machines.chars().for_each(|machine| self.launch(machine, list));
        for machine in machines.chars() {
            self.members[&machine].until_line(WAITS, TIMEOUT).await;
        }
    }

    /// Like [`Machines::start`], for a member that the others cannot call, because its peer port is closed.
    async fn start_unreachable(&mut self, machine: char, list: &str) {
        self.start(&machine.to_string(), list).await;
        self.member(machine).kill().await;
        let initial =
            list.chars().map(|it| format!("{}{it}={}", self.net, self.url(it, self.peer_port)));
        let closed = [
            format!("--initial-cluster={}", Vec::from_iter(initial).join(",")),
            format!("--initial-advertise-peer-urls={}", self.url(machine, self.peer_port)),
            format!("--listen-peer-urls={}", self.url(machine, free_port())),
        ];
        let flags = [&self.member(machine).launched().extra[..], &closed].concat();
        self.member(machine).restart_with(&flags);
        self.member(machine).until_line(WAITS, TIMEOUT).await;
    }

    /// Stops the member of `machine`, and deletes its data.
    async fn wipe(&mut self, machine: char) {
        self.member(machine).kill().await;
        fs::remove_dir_all(self.data_dir(machine)).unwrap();
    }

    /// Restores `file` on `machine`, for a cluster of `list`.
    fn restore(&self, file: &Path, machine: char, list: &str) {
        let name = |machine: char| self.hosts(&machine.to_string());
        let entry = |machine| format!("{}={}", name(machine), self.url(machine, self.peer_port));
        stdout(Command::new(quoratectl()).args(["snapshot", "restore"]).arg(file).args([
            format!("--data-dir={}", self.data_dir(machine).display()),
            format!("--name={}", name(machine)),
            format!("--initial-cluster={}", Vec::from_iter(list.chars().map(entry)).join(",")),
            format!("--initial-advertise-peer-urls={}", self.url(machine, self.peer_port)),
        ]));
    }

    fn certificates(&self, name: &str) -> String {
        self.dir.path().join("certs").join(name).display().to_string()
    }

    /// Runs `member apply` with `flags` through the machine `through`.
    fn apply(&self, through: &str, list: &str, flags: &str) -> Result<String, String> {
        try_ctl(&self.endpoints(through), &format!("member apply {} {flags}", self.hosts(list)))
    }

    /// The machines whose members are listed under the names of their hosts, as voters.
    fn voters(&self, through: &str) -> String {
        let list = ctl(&self.endpoints(through), "member list");
        let voters =
            list.lines().filter(|line| line.contains(", started, ") && line.ends_with("false"));
        let name = |line: &str| line.split(", ").nth(2).unwrap().replace(&self.net, "");
        let mut names = Vec::from_iter(voters.map(name));
        names.sort();
        names.concat()
    }

    fn assert_init_fails(&self, through: &str, reason: &str) {
        let error =
            try_ctl(&self.endpoints(through), "member init --command-timeout=1s").unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
}

fn json_of(endpoints: &str, line: &str) -> Value {
    serde_json::from_str(&ctl(endpoints, &format!("{line} -w json"))).unwrap()
}

#[tokio::test]
async fn waiting_members_say_why_and_form_a_cluster_once() {
    let mut machines = Machines::new();
    machines.start("12", "123").await;
    let silent = machines.url('3', machines.peer_port);
    let line = machines.member('1').until_line(&silent, TIMEOUT).await;
    assert!(line.contains("Connection refused") && !line.contains("member init"), "{line}");
    machines.start("3", "123").await;
    machines.member('1').until_line("quoratectl member init", TIMEOUT).await;
    let first = machines.endpoints("1");
    for path in ["/health", "/readyz", "/v3/kv/range"] {
        let (head, body) = http_request(&first, "GET", path, "").await;
        assert!(
            head.contains(" 503 ") && body.contains("quoratectl member init"),
            "{path}: {body}"
        );
    }
    assert_eq!(http_get(&first, "/livez").await, "ok\n");
    let status = try_ctl(&first, "endpoint status --command-timeout=2s").unwrap_err();
    assert!(status.contains(WAITS), "{status}");
    until_true("top shows the reason", async || {
        try_ctl(&first, "top").is_ok_and(|top| top.contains(WAITS))
    })
    .await;

    // One endpoint suffices, because it lists the others.
    assert_eq!(json_of(&first, "member init")["changed"], true);
    ctl(&machines.endpoints("3"), "put key value");
    assert_eq!(json_of(&machines.endpoints("123"), "member init")["changed"], false);
    assert_eq!(machines.voters("2"), "123");
    assert_eq!(ctl(&first, "get key --print-value-only"), "value\n");
}

#[tokio::test]
#[ignore = "slow"]
async fn init_refuses_while_any_member_may_have_data() {
    let mut machines = Machines::new();
    machines.start("12", "123").await;
    machines.assert_init_fails("12", &format!("{} does not respond", machines.endpoints("3")));
    machines.start("3", "1234").await;
    machines.assert_init_fails("12", "same list");
    machines.start("3", "12").await;
    machines.assert_init_fails("3", "missing from its own --quorate-members");
    machines.start("3", "123").await;
    for trace in ["old-20270101T000000", "damaged-1", "restore.part", "restore.new"] {
        let path = machines.data_dir('3').join(trace);
        fs::create_dir(&path).unwrap();
        machines.assert_init_fails("1", trace);
        fs::remove_dir(&path).unwrap();
    }

    // A member that serves alone is not displaced by those that list it.
    machines.start("3", "3").await;
    ctl(&machines.endpoints("3"), "member init");
    machines.assert_init_fails("1", "member apply");
    machines.apply("3", "123", "--yes").unwrap();
    assert_eq!(machines.voters("1"), "123");
}

#[tokio::test]
#[ignore = "slow"]
async fn permission_ends_with_its_call() {
    let mut machines = Machines::new();
    machines.start("123", "123").await;
    let client =
        |machine: &str| MembershipClient::new(channel(&machines.endpoints(machine), TIMEOUT));
    let describe = async |machine| {
        client(machine).describe(DescribeRequest {}).await.unwrap().into_inner().waiting
    };
    let request = InitRequest { cluster_id: describe("1").await.unwrap().cluster_id };

    let mut from_page = Request::new(request);
    from_page.metadata_mut().insert("origin", "http://example.com".parse().unwrap());
    assert_eq!(client("1").init(from_page).await.unwrap_err().code(), Code::PermissionDenied);

    // Two permissions would be a majority, if the first outlived its call.
    let has_reason = async |machine, reason| {
        describe(machine).await.is_some_and(|it| it.reason.contains(reason))
    };
    let mut first = client("1");
    tokio::select! {
        result = first.init(request) => panic!("{result:?}"),
        () = until_true("the first member asks the others", async || has_reason("1", "whether it is new").await) => {}
    }
    until_true("its permission has ended", async || {
        has_reason("1", "a restore or `quoratectl member init`").await
    })
    .await;
    assert!(describe("2").await.is_some());

    // The attempt can be repeated.
    assert_eq!(json_of(&machines.endpoints("123"), "member init")["changed"], true);
    assert_eq!(machines.voters("123"), "123");
}

#[tokio::test]
async fn init_with_tls_needs_the_certificate_of_root() {
    let mut machines = Machines { has_tls: true, ..Machines::new() };
    let mut create = Command::new(quoratectl());
    create.args([
        "cert",
        "init",
        &machines.hosts("1"),
        "--client=root",
        "--client=ann",
        "--dir",
        &machines.certificates(""),
    ]);
    stdout(&mut create);
    machines.start("1", "1").await;
    let init = |user| {
        try_ctl(
            &machines.endpoints("1"),
            &format!("member init --tls-dir={}", machines.certificates(user)),
        )
    };
    assert!(init("ann").unwrap_err().contains("certificate of root"));
    init("root").unwrap();
}

/// Regression: the member advised a command that it refused from everybody.
#[tokio::test]
async fn init_needs_no_certificate_where_none_names_a_user() {
    let authority = Authority::new();
    authority.issue("member");
    for (server, client) in
        [("", ""), ("--trusted-ca-file=@ca.pem", "--cert=@member.crt --key=@member.key")]
    {
        let mut addresses = MemberAddresses::free("m1");
        addresses.client_url = addresses.client_url.replace("http:", "https:");
        let flags = authority.flags(&format!(
            "--quorate-self-repair --cert-file=@member.crt --key-file=@member.key {server}"
        ));
        let flags = Vec::from_iter(flags.iter().map(String::as_str));
        let all = [addresses];
        let mut member = Server::spawn(&program_under_test(), &all[0], &all, &flags);
        member.until_line(WAITS, TIMEOUT).await;
        let tls = authority.flags(&format!("--cacert=@ca.pem {client}"));
        stdout(command_line(&all[0].client_url, "member init").args(tls));
        member.until_ready().await;
    }
}

/// Regression: the member hid the error, and advised `member init` or a restore.
#[tokio::test]
async fn waiting_member_names_a_certificate_that_it_cannot_verify() {
    let mut machines = Machines { has_tls: true, ..Machines::new() };
    let [known, foreign] = ["1", "2"].map(|machine| machines.hosts(machine));
    for (host, dir) in [(&known, ""), (&foreign, "other")] {
        stdout(Command::new(quoratectl()).args([
            "cert",
            "init",
            host,
            "--dir",
            &machines.certificates(dir),
        ]));
    }
    fs::rename(machines.certificates(&format!("other/{foreign}")), machines.certificates(&foreign))
        .unwrap();
    machines.start("12", "12").await;
    let error = format!("{}: invalid peer certificate", machines.url('1', machines.peer_port));
    machines.member('2').until_line(&error, TIMEOUT).await;
    for advice in ["member init", "restore a backup"] {
        assert_eq!(machines.member('2').line(advice), None);
    }
}

/// etcd's client spreads its calls over all endpoints that accept them, and does not repeat a refused write.
#[tokio::test]
#[ignore = "slow"]
async fn etcd_clients_avoid_a_waiting_member_or_wait_for_it() {
    let Some(etcdctl) = oracle("ETCDCTL") else { return };
    let put = |endpoints: String| {
        let mut command = Command::new(&etcdctl);
        command.args([
            "--dial-timeout=60s",
            "--command-timeout=60s",
            "put",
            "key",
            "value",
            "--endpoints",
            &endpoints,
        ]);
        command.stdout(Stdio::null());
        command
    };
    let mut machines = Machines::new();
    machines.start("1", "1").await;
    let mut early = put(machines.endpoints("1")).spawn().unwrap();
    machines.start("23", "123").await;
    ctl(&machines.endpoints("1"), "member init");
    assert!(early.wait().unwrap().success());
    for _ in 0..10 {
        assert!(put(machines.endpoints("231")).status().unwrap().success());
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn apply_grows_shrinks_and_replaces_all_machines_under_writes() {
    let mut machines = Machines::formed("123").await;
    let endpoints = Vec::from_iter(machines.endpoints("12345678").split(',').map(str::to_owned));
    let load = Load::new(endpoints, Clients { putters: 4, counters: 2 }, seed());
    // One of the new machines has an outdated list, and the last three list no member at all.
    machines.start("4", "123").await;
    machines.start("5", "12345").await;
    machines.start("678", "678").await;
    let change = async {
        for list in ["12345", "145", "678"] {
            load.until_more(20, TIMEOUT).await;
            let line = format!("member apply {} --yes --allow-removal", machines.hosts(list));
            let applied =
                tokio::process::Command::from(command_line(&machines.endpoints("1"), &line))
                    .output()
                    .await
                    .unwrap();
            assert!(applied.status.success(), "{applied:?}");
            assert_eq!(machines.voters(list), list);
        }
        load.until_more(20, TIMEOUT).await;
        load.stop();
    };
    futures_util::future::join(change, load.run()).await;
    load.check(&machines.endpoints("6")).await;
    for machine in "12345".chars() {
        assert!(machines.member(machine).until_exit(TIMEOUT).await.success());
    }
    // The old endpoints are gone, but the list suffices.
    let repeated =
        json_of(&machines.endpoints("1"), &format!("member apply {}", machines.hosts("678")));
    assert_eq!((&repeated["changed"], &repeated["steps"]), (&json!(false), &json!([])));
}

#[tokio::test]
#[ignore = "slow"]
async fn apply_changes_nothing_that_is_unconfirmed_or_unsafe() {
    let mut machines = Machines::formed("123").await;
    machines.start("4", "1234").await;
    machines.start("5", "5").await;
    ctl(&machines.endpoints("5"), "member init");
    for (list, flags, reason) in [
        ("12346", "--yes --command-timeout=1s", "is no member, and does not respond"),
        ("12345", "--yes", "belong to different clusters"),
        ("1234", "-w simple", "--yes is needed"),
        ("124", "--yes", "--allow-removal"),
    ] {
        let error = machines.apply("1", list, flags).unwrap_err();
        assert!(error.contains(reason), "{list}: {error}");
    }
    let plan = machines.apply("1", "124", "--dry-run").unwrap();
    assert_eq!(plan, format!("1. replace {} with {}\n", machines.hosts("3"), machines.hosts("4")));
    for list in ["1", "14"] {
        let plan = machines.apply("1", list, "--dry-run").unwrap();
        assert!(plan.contains("will tolerate no failure"), "{plan}");
    }
    assert_eq!(machines.voters("1"), "123");

    // Every member passes the expected members on to the leader.
    for machine in ["1", "2", "3"] {
        let mut client = MembershipClient::new(channel(&machines.endpoints(machine), TIMEOUT));
        let members = client.roster(RosterRequest {}).await.unwrap().into_inner().members;
        let expected_members = vec![members[0].id, members[1].id];
        let request =
            GuardedChangeRequest { expected_members, change: Some(Change::Remove(members[0].id)) };
        assert_eq!(client.change(request).await.unwrap_err().code(), Code::Aborted);
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn apply_finishes_a_change_that_was_begun_and_leaves_replicas() {
    let mut machines = Machines::formed("123").await;
    let endpoints = machines.endpoints("1");
    let replaced = machines.hosts("3");
    let at = |machine| machines.url(machine, machines.peer_port);
    let own_url = format!("member replace {replaced} --peer-urls={}", at('3'));
    assert!(try_ctl(&endpoints, &own_url).unwrap_err().contains("stop it first"));
    ctl(&endpoints, &format!("member add replica --replica --peer-urls={}", at('5')));
    machines.launch('5', "1235");
    machines.member('5').until_ready().await;

    machines.member('3').kill().await;
    machines.start("4", "124").await;
    until("the new machine names the dead one", async || {
        machines.member('4').line("quoratectl member replace")
    })
    .await;
    // With this list and this port, it neither finds the cluster nor is called. So it stays a learner, as after an
    // `apply` that was killed.
    machines.launch('4', "4");
    machines.member('4').kill().await;
    let listen = format!("--listen-peer-urls={}", machines.url('4', free_port()));
    let flags = [&machines.member('4').launched().extra[..], &[listen]].concat();
    machines.member('4').restart_with(&flags);
    machines.member('4').until_line(WAITS, TIMEOUT).await;
    let line = format!(
        "member replace {replaced} --no-wait --peer-urls={}",
        machines.url('4', machines.peer_port)
    );
    ctl(&endpoints, &line);
    assert!(machines.apply("1", "124", "--dry-run").unwrap().contains("1. wait until"));
    machines.launch('4', "4");
    machines.apply("1", "124", "--yes").unwrap();
    assert_eq!(machines.voters("1"), "124");
    assert!(machines.apply("1", "1245", "--yes").unwrap().contains("nothing was changed"));
    ctl(&endpoints, &format!("member remove {}", machines.hosts("5")));
    assert_eq!(ctl(&endpoints, "member list").lines().count(), 3);
}

#[tokio::test]
#[ignore = "slow"]
async fn member_that_its_list_lacks_keeps_its_identity() {
    let mut machines = Machines::formed("123").await;
    let before = ctl(&machines.endpoints("1"), "member list");
    machines.launch('3', "124");
    machines.member('3').until_ready().await;
    assert!(machines.member('3').line("is missing from --quorate-members").is_some());
    assert_eq!(ctl(&machines.endpoints("3"), "member list"), before);

    // Any list suffices for self-repair. If none of its hosts is a member, the cluster introduces itself.
    for list in ["1278", "278", "2"] {
        machines.wipe('2').await;
        machines.launch('2', list);
        machines.member('2').until_ready().await;
        until_true("it votes again", async || machines.voters("2") == "123").await;
    }
}

/// Regression: a restore formed a second cluster with retired machines, which were all that its list had.
#[tokio::test]
#[ignore = "slow"]
async fn restore_with_an_outdated_list_forms_no_second_cluster() {
    let mut machines = Machines::formed("123").await;
    let file = machines.dir.path().join("snapshot.db");
    fs::write(&file, save(&machines.endpoints("1")).await).unwrap();
    machines.start("45", "145").await;
    machines.apply("1", "145", "--yes --allow-removal").unwrap();
    ctl(&machines.endpoints("4"), "put key acknowledged");
    for machine in "123".chars() {
        machines.wipe(machine).await;
    }
    machines.start("23", "123").await;

    // The restore waits while the cluster that calls has no majority, and gives up once that has one.
    machines.member('5').kill().await;
    machines.restore(&file, '1', "123");
    machines.launch('1', "123");
    let caller = format!("{}, which calls this member", machines.url('4', machines.peer_port));
    machines.member('1').until_line(&caller, TIMEOUT).await;
    machines.launch('5', "145");
    assert_eq!(machines.member('1').until_exit(TIMEOUT).await.code(), Some(1));
    machines.member('1').until_line("It is set aside", TIMEOUT).await;

    machines.launch('1', "123");
    machines.member('1').until_ready().await;
    assert_eq!(ctl(&machines.endpoints("1"), "get key --print-value-only"), "acknowledged\n");
    for machine in "23".chars() {
        assert_eq!(machines.member(machine).line("ready to serve"), None);
    }
}

/// Regression: the member did not find itself in the cluster, because it was about to be replaced.
#[tokio::test]
#[ignore = "slow"]
async fn abandoned_replacement_does_not_block_self_repair() {
    let mut machines = Machines::formed("123").await;
    machines.wipe('3').await;
    let abandoned = machines.url('4', machines.peer_port);
    let replace =
        format!("member replace {} --no-wait --peer-urls={abandoned}", machines.hosts("3"));
    ctl(&machines.endpoints("1"), &replace);
    machines.launch('3', "123");
    machines.member('3').until_ready().await;
    until_true("it has taken the place of both", async || {
        let list = ctl(&machines.endpoints("3"), "member list");
        list.lines().count() == 3 && !list.contains(&abandoned)
    })
    .await;
    assert_eq!(machines.voters("3"), "123");
}

#[tokio::test]
#[ignore = "slow"]
async fn top_shows_waiting_members_and_an_outdated_list() {
    let mut machines = Machines::new();
    machines.start("123", "123").await;
    let screen = ctl(&machines.endpoints("123"), "top --interval=1ms");
    assert!(screen.contains("3 of 3 members answer") && screen.contains(WAITS), "{screen}");
    assert_eq!(screen.matches(" waiting ").count(), 3, "{screen}");
    assert!(!screen.contains("does not answer") && !screen.contains("--endpoints"), "{screen}");
    ctl(&machines.endpoints("123"), "member init");
    until_no_notice(machines.member('1')).await;

    machines.start("4", "124").await;
    machines.apply("12", "124", "--yes --allow-removal").unwrap();
    let voters = machines.hosts("124");
    assert!(until_notice(machines.member('1'), "outdated_list").await.contains(&voters));
    for machine in ['1', '2'] {
        machines.launch(machine, "124");
        machines.member(machine).until_ready().await;
    }
    until_no_notice(machines.member('1')).await;
}

/// Regression: the command added the member again, and waited a minute for it, although it had exited.
#[tokio::test]
#[ignore = "slow"]
async fn apply_stops_if_another_removes_its_new_member() {
    let mut machines = Machines::formed("123").await;
    machines.start_unreachable('4', "124").await;
    let endpoints = machines.endpoints("1");
    let line = format!("member apply {} --yes --allow-removal", machines.hosts("124"));
    let first = command_line(&endpoints, &line)
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let count = || ctl(&endpoints, "member list").lines().count();
    until_true("the new member is added", async || count() == 4).await;
    machines.apply("1", "123", "--yes --allow-removal").unwrap();
    let error = String::from_utf8(first.wait_with_output().unwrap().stderr).unwrap();
    assert!(error.contains("another command has removed the new member"), "{error}");
    assert_eq!(count(), 3);
}

/// Regression: the command reported a cluster of three, although one of them had no leader.
#[tokio::test]
#[ignore = "slow"]
async fn init_names_a_member_that_the_others_cannot_reach() {
    let mut machines = Machines::new();
    machines.start("12", "123").await;
    machines.start_unreachable('3', "123").await;
    let third = machines.endpoints("3");
    let init = || try_ctl(&machines.endpoints("123"), "member init --command-timeout=10s");
    let error = init().unwrap_err();
    assert!(error.contains(&format!("{third} has not joined")), "{error}");
    let repeated = init().unwrap();
    assert!(repeated.contains(&format!("{third} does not serve")), "{repeated}");
}

/// Regression: the members that were reset advised continuing with the third, which may lack their writes, and `top`
/// failed if it asked one of them for the list.
#[tokio::test]
#[ignore = "slow"]
async fn members_that_were_reset_name_the_way_back_beside_one_with_data() {
    let mut machines = Machines::formed("123").await;
    for machine in ['1', '2', '3'] {
        machines.member(machine).until_ready().await;
    }
    // After a kill, member 3 might not know that its latest entries are committed, and so that it has ever served.
    for machine in ['1', '2', '3'] {
        machines.member(machine).signal(Signal::TERM);
        machines.member(machine).until_exit(TIMEOUT).await;
    }
    for machine in ['1', '2'] {
        let line = format!("member reset --data-dir={}", machines.data_dir(machine).display());
        ctl(&machines.endpoints("1"), &line);
    }
    "123".chars().for_each(|machine| machines.launch(machine, "123"));
    let line = machines.member('1').until_line("the other members have no majority", TIMEOUT).await;
    assert!(line.find("reset --undo").unwrap() < line.find("continue-alone").unwrap(), "{line}");
    machines.member('3').until_line("has had no leader since it started", TIMEOUT).await;
    let screen = ctl(&machines.endpoints("123"), "top --interval=1ms --command-timeout=2s");
    assert!(screen.contains("data was set aside") && screen.contains(" waiting "), "{screen}");
}
