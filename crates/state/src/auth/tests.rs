//! Tests access control by applying commands and checking which of them are refused.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::*;
use crate::level::{LATEST, Level, V0_2};
use crate::{KeyRange, Options, Position, RequestError, Response, State};
use quorate_proto::authpb::UserAddOptions;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::*;
use quorate_proto::quorate::command::auth_change::Change;
use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::command::{
    AuthChange, Command, RaiseLevel, RedisCommand, RedisCommands,
};
use quorate_redis::reply::Reply;
use quorate_storage::memory::Memory;

struct Fixture {
    backend: Arc<Memory>,
    state: State,
    index: u64,
}

type Outcome = Result<(), RequestError>;

impl Fixture {
    fn new() -> Fixture {
        Fixture::at_level(LATEST)
    }

    fn at_level(level: Level) -> Fixture {
        let backend: Arc<Memory> = Arc::default();
        let state = State::open(backend.clone(), Options { value_cache_bytes: 0 });
        let mut fixture = Fixture { backend, state: state.unwrap(), index: 0 };
        fixture.raise_to(level);
        fixture
    }

    fn raise_to(&mut self, level: Level) {
        let raise = RaiseLevel { level: level.0, incarnation: 1, ..RaiseLevel::default() };
        self.apply(Command { is_own: true, ..Command::from(Body::RaiseLevel(raise)) }).unwrap();
    }

    fn apply(&mut self, command: Command) -> Outcome {
        self.index += 1;
        let at = Position { index: self.index, term: 1, leader: 1 };
        let mut applied = self.state.run_entry(at, 1, [&command]).unwrap();
        applied.pop().unwrap().outcome.map(drop)
    }

    fn apply_as(&mut self, user: &str, body: Body) -> Outcome {
        self.apply(Command { user: user.to_owned(), ..Command::from(body) })
    }

    fn change(&mut self, change: Change) -> Outcome {
        self.apply(Command {
            is_own: true,
            ..Command::from(Body::Auth(AuthChange { change: Some(change) }))
        })
    }

    /// Adds a user, and a role of the same name with `permissions`.
    fn user(&mut self, name: &str, permissions: &[(permission::Type, &str, &str)]) {
        let options = Some(UserAddOptions { no_password: true });
        let (name, role) = (name.to_owned(), name.to_owned());
        let add = AuthUserAddRequest { name: name.clone(), options, ..Default::default() };
        self.change(Change::UserAdd(add)).unwrap();
        self.change(Change::RoleAdd(AuthRoleAddRequest { name: role.clone() })).unwrap();
        for &(perm_type, key, end) in permissions {
            let key = key.to_owned().into();
            let range_end = end.to_owned().into();
            let perm = Some(Permission { perm_type: perm_type.into(), key, range_end });
            let grant = AuthRoleGrantPermissionRequest { name: role.clone(), perm };
            self.change(Change::RoleGrantPermission(grant)).unwrap();
        }
        self.change(Change::UserGrantRole(AuthUserGrantRoleRequest { user: name, role })).unwrap();
    }

    /// Creates a state with auth enabled and four users: root, a reader of `[a, c)`, a writer of the same keys, and a
    /// user who may both read and write them.
    fn enabled() -> Fixture {
        Fixture::enabled_at(LATEST)
    }

    fn enabled_at(level: Level) -> Fixture {
        use permission::Type::{Read, Readwrite, Write};
        let mut fixture = Fixture::at_level(level);
        fixture.user(ROOT, &[]);
        fixture.user("reader", &[(Read, "a", "b"), (Read, "b", "c")]);
        fixture.user("writer", &[(Write, "a", "c")]);
        fixture.user("both", &[(Readwrite, "a", "c")]);
        fixture.change(Change::Enable(AuthEnableRequest {})).unwrap();
        fixture
    }

    fn may_read(&self, user: &str, key: &str, end: &str) -> bool {
        let caller = Caller::User { name: user.into(), credential: Credential::Certificate };
        let range = KeyRange::new(key.as_bytes(), end.as_bytes());
        self.state.permits(&caller, Access::Read(range)).is_ok()
    }
}

fn put(key: &str) -> PutRequest {
    PutRequest { key: key.to_owned().into(), ..PutRequest::default() }
}

const DENIED: Outcome = Err(RequestError::Auth(AuthError::PermissionDenied));
const UNAUTHENTICATED: Outcome = Err(RequestError::Auth(AuthError::UserEmpty));

#[test]
fn everything_is_permitted_until_auth_is_enabled() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.apply_as("", Body::Put(put("a"))), Ok(()));
    let enable = |fixture: &mut Fixture| fixture.change(Change::Enable(AuthEnableRequest {}));
    assert_eq!(enable(&mut fixture), Err(AuthError::RootUserNotExist.into()));
    fixture.user(ROOT, &[]);
    assert_eq!(enable(&mut fixture), Ok(()));
    assert_eq!(fixture.apply_as("", Body::Put(put("a"))), UNAUTHENTICATED);
    assert_eq!(fixture.apply_as("nobody", Body::Put(put("a"))), DENIED);
    assert_eq!(fixture.apply_as(ROOT, Body::Put(put("a"))), Ok(()));
    fixture.change(Change::Disable(AuthDisableRequest {})).unwrap();
    assert_eq!(fixture.apply_as("", Body::Put(put("a"))), Ok(()));
}

#[test]
fn permissions_are_the_union_of_all_ranges() {
    let fixture = Fixture::enabled();
    assert!(fixture.may_read("reader", "a", "c") && fixture.may_read("reader", "b", ""));
    assert!(!fixture.may_read("reader", "a", "\0"), "an open end (GHSA-xg4h)");
    assert!(!fixture.may_read("reader", "a", "d") && !fixture.may_read("writer", "a", ""));
    assert!(fixture.may_read(ROOT, "\0", "\0"));
}

#[test]
fn write_with_previous_pair_needs_read_permission() {
    let mut fixture = Fixture::enabled();
    let with_previous = PutRequest { prev_kv: true, ..put("a") };
    assert_eq!(fixture.apply_as("writer", Body::Put(put("a"))), Ok(()));
    assert_eq!(fixture.apply_as("writer", Body::Put(with_previous.clone())), DENIED);
    assert_eq!(fixture.apply_as("both", Body::Put(with_previous)), Ok(()));
    let delete = |prev_kv| DeleteRangeRequest { key: "a".into(), range_end: "c".into(), prev_kv };
    assert_eq!(fixture.apply_as("writer", Body::DeleteRange(delete(true))), DENIED);
    assert_eq!(fixture.apply_as("writer", Body::DeleteRange(delete(false))), Ok(()));
}

/// CVE-2026-33343, etcd#21681, #21685.
#[test]
fn txn_is_checked_in_all_branches() {
    let mut fixture = Fixture::enabled();
    let of = |request| TxnRequest {
        failure: vec![RequestOp { request: Some(request) }],
        ..TxnRequest::default()
    };
    let nested = |request| of(Request::RequestTxn(of(request)));
    let read = |key: &str| RangeRequest { key: key.to_owned().into(), ..RangeRequest::default() };
    assert_eq!(
        fixture.apply_as("writer", Body::Txn(nested(Request::RequestPut(put("a"))))),
        Ok(())
    );
    assert_eq!(
        fixture.apply_as("writer", Body::Txn(nested(Request::RequestPut(put("x"))))),
        DENIED
    );
    assert_eq!(
        fixture.apply_as("writer", Body::Txn(nested(Request::RequestRange(read("a"))))),
        DENIED
    );
    let with_previous = PutRequest { prev_kv: true, ..put("a") };
    assert_eq!(
        fixture.apply_as("writer", Body::Txn(nested(Request::RequestPut(with_previous)))),
        DENIED
    );
    let compare = Compare { key: "a".into(), ..Compare::default() };
    let compares = TxnRequest { compare: vec![compare], ..TxnRequest::default() };
    assert_eq!(fixture.apply_as("writer", Body::Txn(compares.clone())), DENIED);
    assert_eq!(fixture.apply_as("reader", Body::Txn(compares)), Ok(()));
}

#[test]
fn revoking_a_lease_needs_write_permission_for_its_keys() {
    let mut fixture = Fixture::enabled();
    let grant = Body::LeaseGrant(LeaseGrantRequest { id: 7, ttl: 60 });
    assert_eq!(fixture.apply_as("", grant.clone()), UNAUTHENTICATED);
    assert_eq!(fixture.apply_as("reader", grant), Ok(()));
    assert_eq!(fixture.apply_as(ROOT, Body::Put(PutRequest { lease: 7, ..put("secret") })), Ok(()));
    assert_eq!(fixture.apply_as("writer", Body::Put(PutRequest { lease: 7, ..put("a") })), DENIED);
    assert_eq!(fixture.apply_as("writer", Body::LeaseRevoke(LeaseRevokeRequest { id: 7 })), DENIED);
    assert_eq!(fixture.apply_as(ROOT, Body::LeaseRevoke(LeaseRevokeRequest { id: 7 })), Ok(()));
}

#[test]
fn only_root_changes_users_and_history() {
    let mut fixture = Fixture::enabled();
    let add = |name: &str| AuthRoleAddRequest { name: name.to_owned() };
    let change = |name| Body::Auth(AuthChange { change: Some(Change::RoleAdd(add(name))) });
    assert_eq!(fixture.apply_as("both", change("new")), DENIED);
    assert_eq!(fixture.apply_as("nobody", change("new")), Err(AuthError::UserNotFound.into()));
    assert_eq!(fixture.apply_as("both", Body::Compact(CompactionRequest::default())), DENIED);
    assert_eq!(fixture.apply_as(ROOT, change("new")), Ok(()));
    let root = AuthUserDeleteRequest { name: ROOT.to_owned() };
    assert_eq!(fixture.change(Change::UserDelete(root)), Err(AuthError::InvalidManagement.into()));
}

/// etcd#15619: a permission on an empty range granted access to other keys.
#[test]
fn permissions_on_empty_ranges_are_refused() {
    let mut fixture = Fixture::enabled();
    for (key, end) in [("", ""), ("", "\0"), ("b", "a"), ("b", "b")] {
        let key = key.to_owned().into();
        let range_end = end.to_owned().into();
        let perm = Some(Permission { perm_type: 0, key, range_end });
        let grant = AuthRoleGrantPermissionRequest { name: "reader".to_owned(), perm };
        let outcome = fixture.change(Change::RoleGrantPermission(grant));
        assert_eq!(outcome, Err(AuthError::InvalidManagement.into()));
    }
}

#[test]
fn outdated_token_is_refused_for_keys() {
    let mut fixture = Fixture::enabled();
    let revision = fixture.state.auth().revision();
    let signed = |auth_revision| Command {
        user: "both".to_owned(),
        auth_revision,
        ..Command::from(Body::Put(put("a")))
    };
    assert_eq!(fixture.apply(signed(revision)), Ok(()));
    assert_eq!(fixture.apply(signed(revision - 1)), Err(AuthError::OldRevision.into()));
    let caller =
        Caller::User { name: "both".into(), credential: Credential::Revision(revision - 1) };
    let range = KeyRange::Key(b"a");
    let may = |access| fixture.state.permits(&caller, access);
    assert_eq!(may(Access::Read(range)), Err(AuthError::OldRevision));
    assert_eq!(may(Access::Watched(range)), Ok(()), "existing watches continue");
}

#[test]
fn all_leases_may_be_listed_by_readers_of_their_keys() {
    let mut fixture = Fixture::enabled();
    let own = |body| Command { is_own: true, ..Command::from(body) };
    for id in [7, 8, 9] {
        fixture.apply(own(Body::LeaseGrant(LeaseGrantRequest { id, ttl: 100 }))).unwrap();
    }
    let may_list = |fixture: &Fixture, user: &str| {
        let caller = Caller::User { name: user.into(), credential: Credential::Certificate };
        fixture.state.permits(&caller, Access::AllLeases).is_ok()
    };
    assert!(["reader", "writer", "nobody"].iter().all(|user| may_list(&fixture, user)));
    fixture.apply(own(Body::Put(PutRequest { lease: 7, ..put("bb") }))).unwrap();
    assert!(may_list(&fixture, "reader") && may_list(&fixture, ROOT));
    assert!(!may_list(&fixture, "writer") && !may_list(&fixture, "nobody"));
    fixture.apply(own(Body::Put(PutRequest { lease: 8, ..put("c") }))).unwrap();
    assert!(!may_list(&fixture, "reader"));
    fixture.apply(own(Body::LeaseRevoke(LeaseRevokeRequest { id: 8 }))).unwrap();
    assert!(may_list(&fixture, "reader"));
}

/// Regression: a client with an outdated token could list the keys of a lease, and delete them by revoking the lease.
#[test]
fn outdated_token_is_refused_for_leases_with_keys() {
    let mut fixture = Fixture::enabled_at(V0_2);
    fixture.raise_to(LATEST);
    let revision = fixture.state.auth().revision() - 1;
    let grant = |id| Body::LeaseGrant(LeaseGrantRequest { id, ttl: 100 });
    let own = |body| Command { is_own: true, ..Command::from(body) };
    fixture.apply(own(grant(7))).unwrap();
    fixture.apply(own(grant(8))).unwrap();
    fixture.apply(own(Body::Put(PutRequest { lease: 7, ..put("a") }))).unwrap();
    let caller = Caller::User { name: "both".into(), credential: Credential::Revision(revision) };
    let may = |access| fixture.state.permits(&caller, access);
    let keys = ["a".into()];
    assert_eq!(may(Access::AllLeases), Err(AuthError::OldRevision));
    assert_eq!(may(Access::Keys(&keys)), Err(AuthError::OldRevision));
    assert_eq!(may(Access::Lease(7)), Ok(()), "it can be renewed");
    let mut revoke = |id| {
        let body = Body::LeaseRevoke(LeaseRevokeRequest { id });
        let user = "both".to_owned();
        fixture.apply(Command { user, auth_revision: revision, ..Command::from(body) })
    };
    assert_eq!(revoke(7), Err(AuthError::OldRevision.into()));
    assert_eq!(revoke(8), Ok(()), "it has no keys");
}

/// The password may change while a read is in flight: after the client has been authenticated, but before the member
/// has caught up with the leader.
#[test]
fn password_credential_ends_with_the_password() {
    let mut fixture = Fixture::enabled();
    let name = || "alice".to_owned();
    let add = AuthUserAddRequest {
        name: name(),
        hashed_password: "aaaa".to_owned(),
        ..Default::default()
    };
    fixture.change(Change::UserAdd(add)).unwrap();
    let grant = AuthUserGrantRoleRequest { user: name(), role: "both".to_owned() };
    fixture.change(Change::UserGrantRole(grant)).unwrap();
    let password_fingerprint = fixture.state.auth().password_fingerprint("alice").unwrap();
    let signed =
        Command { user: name(), password_fingerprint, ..Command::from(Body::Put(put("a"))) };
    let caller = Caller::User {
        name: "alice".into(),
        credential: Credential::Password(password_fingerprint),
    };
    let read = Access::Read(KeyRange::Key(b"a"));
    assert_eq!(fixture.apply(signed.clone()), Ok(()));
    assert_eq!(fixture.state.permits(&caller, read), Ok(()));
    let hashed_password = "bbbb".to_owned();
    let change =
        AuthUserChangePasswordRequest { name: name(), hashed_password, ..Default::default() };
    fixture.change(Change::UserChangePassword(change)).unwrap();
    assert_eq!(fixture.apply(signed), Err(AuthError::InvalidToken.into()));
    assert_eq!(fixture.state.permits(&caller, read), Err(AuthError::InvalidToken));
}

#[test]
fn users_are_restored_when_state_is_opened() {
    let fixture = Fixture::enabled();
    let stored = fixture.state.auth().stored();
    let again = State::open(Arc::clone(fixture.state.backend()), Options { value_cache_bytes: 0 });
    let again = again.unwrap();
    assert_eq!(again.auth().stored(), stored);
    assert!(
        again.auth().is_enabled()
            && again.auth().active_revision() == fixture.state.auth().active_revision()
    );
    let caller = Caller::User { name: "reader".into(), credential: Credential::Certificate };
    assert!(again.permits(&caller, Access::Read(KeyRange::new(b"a", b"c"))).is_ok());
}

#[test]
fn empty_range_is_permitted_at_its_start() {
    let mut fixture = Fixture::enabled_at(V0_2);
    assert!(!fixture.may_read("reader", "a", "a"), "unchanged below feature level 2");
    fixture.raise_to(LATEST);
    for (key, end) in [("a", "a"), ("b", "b"), ("bb", "aa")] {
        assert!(fixture.may_read("reader", key, end), "[{key}, {end})");
    }
    for (key, end) in [("c", "c"), ("0", "0"), ("c", "b"), ("b", "a"), ("b", "0")] {
        assert!(!fixture.may_read("reader", key, end), "[{key}, {end})");
    }
    let delete = |key: &str, end: &str| {
        let key = key.to_owned().into();
        let range_end = end.to_owned().into();
        Body::DeleteRange(DeleteRangeRequest { key, range_end, prev_kv: false })
    };
    assert_eq!(fixture.apply_as("writer", delete("a", "a")), Ok(()));
    assert_eq!(fixture.apply_as("writer", delete("c", "c")), DENIED);
}

fn password(name: &str, hash: &[u8]) -> Change {
    let hashed_password = STANDARD.encode(hash);
    let name = name.to_owned();
    Change::UserChangePassword(AuthUserChangePasswordRequest {
        name,
        hashed_password,
        ..Default::default()
    })
}

/// etcd stores an empty hash for an empty password. If that hash were used as a signing key, anyone could sign tokens.
#[test]
fn empty_hash_allows_no_login_and_no_token() {
    let mut fixture = Fixture::new();
    let add = AuthUserAddRequest { name: "bob".to_owned(), ..Default::default() };
    fixture.change(Change::UserAdd(add)).unwrap();
    let auth = fixture.state.auth();
    assert_eq!(auth.password_hash("bob"), Some(&Bytes::new()));
    assert_eq!((auth.login_hash("bob"), auth.token_key("bob")), (None, None));
    fixture.change(password("bob", b"hash")).unwrap();
    assert_eq!(fixture.state.auth().token_key("bob"), Some("hash".into()));
}

#[test]
fn disabling_auth_ends_logins_from_feature_level_2_on() {
    let mut fixture = Fixture::at_level(V0_2);
    fixture.user(ROOT, &[]);
    let add = AuthUserAddRequest { name: "bob".to_owned(), ..Default::default() };
    fixture.change(Change::UserAdd(add)).unwrap();
    fixture.change(password("bob", b"hash")).unwrap();
    let again = |fixture: &mut Fixture| {
        fixture.change(Change::Disable(AuthDisableRequest {})).unwrap();
        fixture.change(Change::Enable(AuthEnableRequest {})).unwrap();
        let auth = fixture.state.auth();
        (auth.token_key("bob").unwrap(), auth.password_fingerprint("bob").unwrap())
    };
    let before = again(&mut fixture);
    assert_eq!(before, again(&mut fixture), "unchanged below feature level 2");
    let auth = fixture.state.auth();
    assert_eq!(auth.stored().len(), auth.pairs().count(), "nothing else is stored");
    fixture.raise_to(LATEST);
    let first = again(&mut fixture);
    let second = again(&mut fixture);
    assert!(before.0 != first.0 && first.0 != second.0);
    assert!(before.1 != first.1 && first.1 != second.1);
    let backend = Arc::clone(&fixture.backend);
    let reopened = State::open(backend, Options { value_cache_bytes: 0 }).unwrap();
    assert_eq!(reopened.auth().token_key("bob"), Some(second.0));
    assert!(reopened.auth().pairs().all(|(_, key, _)| key != ENABLED_AT), "etcd has no such pair");
}

/// Regression: any user could fill the members' memory with scripts.
#[test]
fn scripts_need_a_permission_for_redis() {
    use permission::Type::Read;
    let mut fixture = Fixture::enabled();
    fixture.user("viewer", &[(Read, "redis/0/a", "")]);
    for (user, is_permitted) in [(ROOT, true), ("viewer", true), ("both", false), ("absent", false)]
    {
        let caller = Caller::User { name: user.into(), credential: Credential::Certificate };
        for line in ["script load return", "eval return 0"] {
            let words: Vec<Bytes> = line.split(' ').map(Bytes::from).collect();
            let permitted = fixture.state.permits_redis(&caller, 0, &words);
            assert_eq!(permitted.is_ok(), is_permitted, "{user}: {line}");
        }
    }
}

/// Regression: a transaction took a job from one list, but was then denied permission to add it to a second list.
#[test]
fn redis_transactions_need_the_permissions_for_all_commands() {
    use permission::Type::Readwrite;
    let mut fixture = Fixture::enabled_at(V0_2);
    fixture.user("worker", &[(Readwrite, "redis/0/jobs:", "redis/0/jobs;")]);
    let execute = |fixture: &mut Fixture, user: &str, lines: &[&str]| {
        let command = |line: &&str| RedisCommand {
            arguments: line.split(' ').map(|word| word.to_owned().into()).collect(),
            ..RedisCommand::default()
        };
        let commands = lines.iter().map(command).collect();
        let redis = RedisCommands { commands, is_transaction: true, ..Default::default() };
        fixture.index += 1;
        let at = Position { index: fixture.index, term: 1, leader: 1 };
        let command = Command { user: user.to_owned(), ..Command::from(Body::Redis(redis)) };
        let applied = fixture.state.run_entry(at, 1, [&command]).unwrap().remove(0);
        let Ok(Response::Redis(Some(replies))) = applied.outcome else { panic!("{applied:?}") };
        let left = fixture.state.redis(0, 0, 0).call(&["llen".into(), "jobs:a".into()]);
        (replies, left)
    };
    let moves = ["lpop jobs:a", "rpush done:a job"];
    execute(&mut fixture, ROOT, &["rpush jobs:a job job"]);
    // Release 0.2.0 executes the first command.
    let (replies, left) = execute(&mut fixture, "worker", &moves);
    assert_eq!((&replies[0], left), (&Reply::text("job"), Reply::Integer(1)));
    fixture.raise_to(LATEST);
    let (replies, left) = execute(&mut fixture, "worker", &moves);
    assert!(
        format!("{:?}", replies[0]).contains("EXECABORT Transaction discarded because of: NOPERM")
    );
    assert_eq!((&replies[0], left), (&replies[1], Reply::Integer(1)));
}
