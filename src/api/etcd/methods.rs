//! The table of RPCs, and the handler of each. What the server has to know about an RPC before it calls the handler is
//! a column of the table, so a new RPC gets no default by omission.
//!
//! To add an RPC, add a row to the table, and a branch to `Api::handle_unary` or `Api::handle_stream`.

use bytes::Bytes;
use quorate_base::memory::Charge;
use quorate_base::metrics::{Kind, MethodName, MethodNumber};
use quorate_grpc::{Call, Code, ResponseQueue, Status};

use super::Api;

macro_rules! methods {
    (
        $(
            $method:ident $kind:ident $auth_level:ident $request_id:ident $size:ident $restricted:ident
            $on_learner:literal $service:literal $name:literal [$($path:literal),*],
        )*
    ) => {
        /// An RPC.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(super) enum Method {
            $($method,)*
        }

        /// The names of all RPCs in metrics.
        pub const METHODS: &[MethodName] = &[
            $(MethodName { service: $service, name: $name, kind: Kind::$kind },)*
        ];

        const ALL: &[Method] = &[$(Method::$method,)*];

        const RULES: &[Rules] = &[$(
            Rules {
                auth_level: AuthLevel::$auth_level,
                request_id: RequestId::$request_id,
                size: RequestSize::$size,
                restricted: Restricted::$restricted,
                is_served_by_learner: $on_learner,
            },
        )*];

        /// The paths in the JSON gateway, without `/v3/`.
        pub(super) const GATEWAY_PATHS: &[&[&str]] = &[$(&[$($path),*],)*];
    };
}

// Sorted by call frequency, because a lookup is a linear search. The gateway paths are those of etcd 3.7. Three lease
// RPCs also have the paths of two earlier etcd releases.
methods! {
    // method            kind         permission request id  size   restricted learner service, name and gateway paths
    Range                Unary        PerRequest Ignored     Usual  WithData   true    "etcdserverpb.KV" "Range" ["kv/range"],
    Put                  Unary        PerRequest Put         Usual  Never      false   "etcdserverpb.KV" "Put" ["kv/put"],
    Txn                  Unary        PerRequest Txn         Usual  WithData   false   "etcdserverpb.KV" "Txn" ["kv/txn"],
    DeleteRange          Unary        PerRequest DeleteRange Usual  Never      false   "etcdserverpb.KV" "DeleteRange" ["kv/deleterange"],
    Compact              Unary        Root       Ignored     Usual  Never      false   "etcdserverpb.KV" "Compact" ["kv/compaction"],
    RangeStream          ServerStream PerRequest Ignored     Usual  WithData   false   "etcdserverpb.KV" "RangeStream" [],
    Watch                BidiStream   PerRequest Ignored     Usual  Never      false   "etcdserverpb.Watch" "Watch" ["watch"],
    LeaseGrant           Unary        User       LeaseGrant  Usual  Never      false   "etcdserverpb.Lease" "LeaseGrant" ["lease/grant"],
    LeaseRevoke          Unary        User       LeaseRevoke Usual  Never      false   "etcdserverpb.Lease" "LeaseRevoke" ["lease/revoke", "kv/lease/revoke"],
    LeaseKeepAlive       BidiStream   PerRequest Ignored     Usual  Never      false   "etcdserverpb.Lease" "LeaseKeepAlive" ["lease/keepalive"],
    LeaseTimeToLive      Unary        User       Ignored     Usual  Never      false   "etcdserverpb.Lease" "LeaseTimeToLive" ["lease/timetolive", "kv/lease/timetolive"],
    LeaseLeases          Unary        PerRequest Ignored     Usual  Never      false   "etcdserverpb.Lease" "LeaseLeases" ["lease/leases", "kv/lease/leases"],
    Status               Unary        User       Ignored     Usual  Always     true    "etcdserverpb.Maintenance" "Status" ["maintenance/status"],
    Hash                 Unary        Root       Ignored     Usual  WithData   false   "etcdserverpb.Maintenance" "Hash" ["maintenance/hash"],
    HashKv               Unary        Root       Ignored     Usual  WithData   false   "etcdserverpb.Maintenance" "HashKV" ["maintenance/hashkv"],
    Alarm                Unary        PerRequest Ignored     Usual  Never      false   "etcdserverpb.Maintenance" "Alarm" ["maintenance/alarm"],
    Defragment           Unary        Root       Ignored     Usual  WithData   false   "etcdserverpb.Maintenance" "Defragment" ["maintenance/defragment"],
    Snapshot             ServerStream Root       Ignored     Usual  WithData   true    "etcdserverpb.Maintenance" "Snapshot" ["maintenance/snapshot"],
    MoveLeader           Unary        Root       Ignored     Usual  Never      false   "etcdserverpb.Maintenance" "MoveLeader" ["maintenance/transfer-leadership"],
    Downgrade            Unary        Root       Ignored     Usual  Never      false   "etcdserverpb.Maintenance" "Downgrade" ["maintenance/downgrade"],
    MemberList           Unary        User       Ignored     Usual  Always     false   "etcdserverpb.Cluster" "MemberList" ["cluster/member/list"],
    MemberAdd            Unary        Root       Ignored     Usual  Never      false   "etcdserverpb.Cluster" "MemberAdd" ["cluster/member/add"],
    MemberRemove         Unary        Root       Ignored     Usual  Never      false   "etcdserverpb.Cluster" "MemberRemove" ["cluster/member/remove"],
    MemberUpdate         Unary        Root       Ignored     Usual  Never      false   "etcdserverpb.Cluster" "MemberUpdate" ["cluster/member/update"],
    MemberPromote        Unary        Root       Ignored     Usual  Never      false   "etcdserverpb.Cluster" "MemberPromote" ["cluster/member/promote"],
    ListChanges          Unary        PerRequest Ignored     Usual  Never      false   "quorate.operate.History" "List" ["history/list"],
    ListWithMessages     Unary        PerRequest Ignored     Usual  Never      false   "quorate.operate.History" "ListWithMessages" ["history/list-with-messages"],
    RevisionAt           Unary        User       Ignored     Usual  Never      false   "quorate.operate.History" "RevisionAt" ["history/revision-at"],
    Rollback             Unary        PerRequest Ignored     Usual  Never      false   "quorate.operate.History" "Rollback" ["history/rollback"],
    RetainedRange        Unary        PerRequest Ignored     Usual  Never      false   "quorate.operate.Retention" "Range" ["retention/range"],
    RetainedRevisionAt   Unary        PerRequest Ignored     Usual  Never      false   "quorate.operate.Retention" "RevisionAt" ["retention/revision-at"],
    RollbackUnpurged     Unary        PerRequest Ignored     Usual  Never      false   "quorate.operate.Retention" "RollbackUnpurged" ["retention/rollback-unpurged"],
    SetRetention         Unary        Root       Ignored     Usual  Never      false   "quorate.operate.Retention" "Set" ["retention/set"],
    DeleteRetention      Unary        Root       Ignored     Usual  Never      false   "quorate.operate.Retention" "Delete" ["retention/delete"],
    ListRetention        Unary        Root       Ignored     Usual  Never      false   "quorate.operate.Retention" "List" ["retention/list"],
    Purge                Unary        Root       Ignored     Usual  Never      false   "quorate.operate.Retention" "Purge" ["retention/purge"],
    Import               Unary        User       Import      Import Never      false   "quorate.operate.Bulk" "Import" ["bulk/import"],
    GuardedImport        Unary        User       Import      Import Never      false   "quorate.operate.GuardedBulk" "Import" ["bulk/guarded-import"],
    Features             Unary        Public     Ignored     Usual  Never      false   "quorate.operate.Operate" "Features" [],
    Notices              Unary        Public     Ignored     Usual  Always     true    "quorate.operate.Operate" "Notices" [],
    MemberReplace        Unary        Root       Ignored     Usual  Never      false   "quorate.operate.Operate" "Replace" [],
    AddReplica           Unary        Root       Ignored     Usual  Never      false   "quorate.operate.Operate" "AddReplica" [],
    Outlook              Unary        User       Ignored     Usual  WithData   false   "quorate.operate.Operate" "Outlook" [],
    Flags                Unary        Root       Ignored     Usual  WithData   true    "quorate.operate.Operate" "Flags" [],
    SetRateLimit         Unary        Root       Ignored     Usual  Never      false   "quorate.operate.Operate" "SetRateLimit" [],
    ListRateLimits       Unary        Root       Ignored     Usual  Never      false   "quorate.operate.Operate" "ListRateLimits" [],
    CreateAccessKey      Unary        Root       Ignored     Usual  Never      false   "quorate.operate.Operate" "CreateAccessKey" [],
    ListAccessKeys       Unary        Root       Ignored     Usual  Never      false   "quorate.operate.Operate" "ListAccessKeys" [],
    DeleteAccessKey      Unary        Root       Ignored     Usual  Never      false   "quorate.operate.Operate" "DeleteAccessKey" [],
    CallTables           Unary        PerRequest Ignored     Tables Never      false   "quorate.operate.Operate" "CallTables" [],
    ReadLog              Unary        Root       Ignored     Usual  Never      false   "quorate.operate.Operate" "ReadLog" [],
    ReadState            ServerStream Root       Ignored     Usual  Never      false   "quorate.operate.Operate" "ReadState" [],
    RecordBackup         Unary        Root       Ignored     Usual  Never      false   "quorate.operate.Operate" "RecordBackup" [],
    CopyStatus           Unary        Root       Ignored     Usual  Never      false   "quorate.operate.Operate" "CopyStatus" [],
    ChangeCopy           Unary        Root       Ignored     Import Never      false   "quorate.operate.Operate" "ChangeCopy" [],
    Describe             Unary        Public     Ignored     Usual  Always     true    "quorate.operate.Membership" "Describe" [],
    Init                 Unary        Root       Ignored     Usual  Never      false   "quorate.operate.Membership" "Init" [],
    Introduce            Unary        Root       Ignored     Usual  Never      false   "quorate.operate.Membership" "Introduce" [],
    Roster               Unary        Root       Ignored     Usual  Never      true    "quorate.operate.Membership" "Roster" [],
    GuardedChange        Unary        Root       Ignored     Usual  Never      false   "quorate.operate.Membership" "Change" [],
    ContinueAlone        Unary        Public     Ignored     Usual  Always     true    "quorate.operate.Membership" "ContinueAlone" [],
    Authenticate         Unary        Public     Ignored     Usual  Always     false   "etcdserverpb.Auth" "Authenticate" ["auth/authenticate"],
    AuthStatus           Unary        PerRequest Ignored     Usual  Never      false   "etcdserverpb.Auth" "AuthStatus" ["auth/status"],
    AuthEnable           Unary        PerRequest Ignored     Usual  Never      false   "etcdserverpb.Auth" "AuthEnable" ["auth/enable"],
    AuthDisable          Unary        PerRequest Ignored     Usual  Never      false   "etcdserverpb.Auth" "AuthDisable" ["auth/disable"],
    UserAdd              Unary        PerRequest Ignored     Usual  Never      false   "etcdserverpb.Auth" "UserAdd" ["auth/user/add"],
    UserGet              Unary        PerRequest Ignored     Usual  Never      false   "etcdserverpb.Auth" "UserGet" ["auth/user/get"],
    UserList             Unary        PerRequest Ignored     Usual  Never      false   "etcdserverpb.Auth" "UserList" ["auth/user/list"],
    UserDelete           Unary        PerRequest Ignored     Usual  Never      false   "etcdserverpb.Auth" "UserDelete" ["auth/user/delete"],
    UserChangePassword   Unary        PerRequest Ignored     Usual  Never      false   "etcdserverpb.Auth" "UserChangePassword" ["auth/user/changepw"],
    UserGrantRole        Unary        PerRequest Ignored     Usual  Never      false   "etcdserverpb.Auth" "UserGrantRole" ["auth/user/grant"],
    UserRevokeRole       Unary        PerRequest Ignored     Usual  Never      false   "etcdserverpb.Auth" "UserRevokeRole" ["auth/user/revoke"],
    RoleAdd              Unary        PerRequest Ignored     Usual  Never      false   "etcdserverpb.Auth" "RoleAdd" ["auth/role/add"],
    RoleGet              Unary        PerRequest Ignored     Usual  Never      false   "etcdserverpb.Auth" "RoleGet" ["auth/role/get"],
    RoleList             Unary        PerRequest Ignored     Usual  Never      false   "etcdserverpb.Auth" "RoleList" ["auth/role/list"],
    RoleDelete           Unary        PerRequest Ignored     Usual  Never      false   "etcdserverpb.Auth" "RoleDelete" ["auth/role/delete"],
    RoleGrantPermission  Unary        PerRequest Ignored     Usual  Never      false   "etcdserverpb.Auth" "RoleGrantPermission" ["auth/role/grant"],
    RoleRevokePermission Unary        PerRequest Ignored     Usual  Never      false   "etcdserverpb.Auth" "RoleRevokePermission" ["auth/role/revoke"],
    Lock                 Unary        PerRequest Ignored     Usual  Never      false   "v3lockpb.Lock" "Lock" ["lock/lock"],
    Unlock               Unary        PerRequest Ignored     Usual  Never      false   "v3lockpb.Lock" "Unlock" ["lock/unlock"],
    Campaign             Unary        PerRequest Ignored     Usual  Never      false   "v3electionpb.Election" "Campaign" ["election/campaign"],
    Proclaim             Unary        PerRequest Ignored     Usual  Never      false   "v3electionpb.Election" "Proclaim" ["election/proclaim"],
    Leader               Unary        PerRequest Ignored     Usual  Never      false   "v3electionpb.Election" "Leader" ["election/leader"],
    Observe              ServerStream PerRequest Ignored     Usual  Never      false   "v3electionpb.Election" "Observe" ["election/observe"],
    Resign               Unary        PerRequest Ignored     Usual  Never      false   "v3electionpb.Election" "Resign" ["election/resign"],
    HealthCheck          Unary        Public     Ignored     Usual  Never      false   "grpc.health.v1.Health" "Check" [],
    HealthList           Unary        Public     Ignored     Usual  Never      false   "grpc.health.v1.Health" "List" [],
    HealthWatch          ServerStream Public     Ignored     Usual  Never      false   "grpc.health.v1.Health" "Watch" [],
    Reflection           BidiStream   Public     Ignored     Usual  Always     true    "grpc.reflection.v1.ServerReflection" "ServerReflectionInfo" [],
    ReflectionAlpha      BidiStream   Public     Ignored     Usual  Always     true    "grpc.reflection.v1alpha.ServerReflection" "ServerReflectionInfo" [],
}

/// How the calls of a method are admitted.
#[derive(Debug, Clone, Copy)]
pub(super) struct Rules {
    pub(super) auth_level: AuthLevel,
    pub(super) request_id: RequestId,
    pub(super) size: RequestSize,
    pub(super) restricted: Restricted,
    /// Whether a learner serves the method, unless the request is linearizable. As in etcd, it serves only a few,
    /// because its state can be far behind.
    pub(super) is_served_by_learner: bool,
}

/// The kind of write that a request id makes idempotent. An id only matches an earlier write of the same kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RequestId {
    /// The method ignores the id, so a client can add one to every call.
    Ignored,
    Put,
    DeleteRange,
    Txn,
    LeaseGrant,
    LeaseRevoke,
    Import,
}

/// The limit on the size of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RequestSize {
    /// `--max-request-bytes`.
    Usual,
    /// At least that of a request on the DynamoDB port.
    Tables,
    /// At least that of an import.
    Import,
}

/// Whether a member that cannot become ready serves a method, unless the request is linearizable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Restricted {
    Never,
    /// Only if clients may read the member's data.
    WithData,
    Always,
}

/// The permission that a method requires if authentication is enabled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AuthLevel {
    /// No permission.
    Public,
    /// Any user.
    User,
    /// The role root.
    Root,
    /// The permission depends on the request, and is checked where the request is executed.
    PerRequest,
}

impl Method {
    /// Finds the method of the path `/SERVICE/NAME`.
    pub(super) fn find(path: &str) -> Option<Method> {
        let (service, name) = path.strip_prefix('/')?.rsplit_once('/')?;
        let at = METHODS.iter().position(|row| row.name == name && row.service == service)?;
        Some(ALL[at])
    }

    /// Finds the method with this path in the JSON gateway, without `/v3/`. Returns its service and name.
    pub(super) fn find_in_gateway(path: &str) -> Option<(&'static str, &'static str)> {
        let at = GATEWAY_PATHS.iter().position(|paths| paths.contains(&path))?;
        Some((METHODS[at].service, METHODS[at].name))
    }

    pub(super) fn kind(self) -> Kind {
        METHODS[self as usize].kind
    }

    pub(super) fn rules(self) -> Rules {
        RULES[self as usize]
    }

    /// Whether the client sends a stream of requests, each of which is authorized separately.
    pub(super) fn is_bidi(self) -> bool {
        self.kind() == Kind::BidiStream
    }

    /// Whether a call can last so long that authentication is enabled meanwhile.
    pub(super) fn is_long_lived(self) -> bool {
        self.is_bidi() || matches!(self, Method::Observe | Method::Lock | Method::Campaign)
    }

    /// Whether a call can give the revision that it writes a message.
    pub(super) fn takes_message(self) -> bool {
        use Method::{DeleteRange, GuardedImport, Import, LeaseRevoke, Put, Txn};
        matches!(self, Put | DeleteRange | Txn | LeaseRevoke | Import | GuardedImport)
            || matches!(self, Method::Rollback | Method::RollbackUnpurged)
    }

    pub(super) fn is_unary(self) -> bool {
        self.kind() == Kind::Unary
    }

    /// The method's number in the metrics.
    pub(super) fn number(self) -> MethodNumber {
        MethodNumber::new(self as usize)
    }
}

/// A pattern for the methods that change users, roles or the state of authentication.
macro_rules! auth_change {
    () => {
        Method::AuthEnable
            | Method::AuthDisable
            | Method::UserAdd
            | Method::UserDelete
            | Method::UserChangePassword
            | Method::UserGrantRole
            | Method::UserRevokeRole
            | Method::RoleAdd
            | Method::RoleDelete
            | Method::RoleGrantPermission
            | Method::RoleRevokePermission
    };
}

/// A pattern for the methods of the Retention service.
macro_rules! retention {
    () => {
        Method::RetainedRange
            | Method::RetainedRevisionAt
            | Method::RollbackUnpurged
            | Method::SetRetention
            | Method::DeleteRetention
            | Method::ListRetention
            | Method::Purge
    };
}

/// A pattern for the methods with a stream of requests or responses.
macro_rules! streaming {
    () => {
        Method::Watch
            | Method::LeaseKeepAlive
            | Method::RangeStream
            | Method::Snapshot
            | Method::Observe
            | Method::HealthWatch
            | Method::Reflection
            | Method::ReflectionAlpha
            | Method::ReadState
    };
}

/// A pattern for the methods of the Membership service.
macro_rules! membership {
    () => {
        Method::Describe | Method::Init | Method::Introduce | Method::Roster | Method::GuardedChange
    };
}

impl Api {
    /// Handles a unary call. Returns the response message with its gRPC length prefix.
    ///
    /// The futures of rarely used methods are boxed, so that they do not enlarge the future of every call.
    pub(super) async fn handle_unary(
        &self,
        method: Method,
        message: Bytes,
        memory: &mut Charge,
    ) -> Result<Bytes, Status> {
        match method {
            Method::Range => self.range(message, memory).await,
            Method::Put => self.put(message).await,
            Method::Txn => self.txn(message, memory).await,
            Method::DeleteRange => self.delete_range(message).await,
            Method::Compact => self.compact(message).await,
            Method::Status => self.status(message),
            Method::HashKv => self.hash_kv(message).await,
            Method::Hash => self.hash(message).await,
            Method::MoveLeader => Box::pin(self.move_leader(message)).await,
            Method::Downgrade => Box::pin(self.downgrade(message)).await,
            Method::Alarm => self.alarm(message).await,
            Method::Defragment => Box::pin(self.defragment(message)).await,
            Method::MemberList => self.member_list(message).await,
            Method::MemberAdd => Box::pin(self.member_add(message)).await,
            Method::MemberRemove => Box::pin(self.member_remove(message)).await,
            Method::MemberUpdate => Box::pin(self.member_update(message)).await,
            Method::MemberPromote => Box::pin(self.member_promote(message)).await,
            Method::MemberReplace => Box::pin(self.member_replace(message)).await,
            Method::ListChanges => Box::pin(self.list_changes(message, memory)).await,
            Method::ListWithMessages => Box::pin(self.list_with_messages(message, memory)).await,
            Method::RevisionAt => Box::pin(self.revision_at(message)).await,
            Method::Rollback => Box::pin(self.rollback(message, memory)).await,
            retention!() => Box::pin(self.retention(method, message, memory)).await,
            Method::Import | Method::GuardedImport => Box::pin(self.import(message, memory)).await,
            membership!() => Box::pin(self.membership(method, message)).await,
            Method::ContinueAlone | Method::Notices => unreachable!("it needs its call's headers"),
            Method::RecordBackup => Box::pin(self.record_backup(message)).await,
            Method::Features => self.features(message),
            Method::Outlook => self.fault_tolerance(message),
            Method::AddReplica => Box::pin(self.add_replica(message)).await,
            Method::Flags => self.flags(message),
            Method::SetRateLimit => Box::pin(self.set_rate_limit(message)).await,
            Method::ListRateLimits => Box::pin(self.list_rate_limits(message)).await,
            Method::CreateAccessKey => Box::pin(self.create_access_key(message)).await,
            Method::ListAccessKeys => self.list_access_keys(message).await,
            Method::DeleteAccessKey => Box::pin(self.delete_access_key(message)).await,
            Method::CallTables => Box::pin(self.call_tables(message, memory)).await,
            Method::ReadLog => Box::pin(self.read_log(message, memory)).await,
            Method::CopyStatus => Box::pin(self.copy_status(message)).await,
            Method::ChangeCopy => Box::pin(self.change_copy(message)).await,
            Method::HealthCheck => self.health_check(message),
            Method::HealthList => Ok(self.health_list()),
            Method::Authenticate => self.authenticate(message).await,
            Method::AuthStatus => self.auth_status(message).await,
            Method::UserGet => self.user_get(message).await,
            Method::UserList => self.user_list(message).await,
            Method::RoleGet => self.role_get(message).await,
            Method::RoleList => self.role_list(message).await,
            auth_change!() => Box::pin(self.change_auth(method, message)).await,
            Method::LeaseGrant => self.lease_grant(message).await,
            Method::LeaseRevoke => self.lease_revoke(message).await,
            Method::LeaseTimeToLive => Box::pin(self.lease_time_to_live(message, memory)).await,
            Method::LeaseLeases => Box::pin(self.lease_leases(message, memory)).await,
            streaming!() => unreachable!("{method:?} is handled as a stream"),
            Method::Lock => Box::pin(self.lock(message)).await,
            Method::Unlock => self.unlock(message).await,
            Method::Campaign => Box::pin(self.campaign(message)).await,
            Method::Proclaim => Box::pin(self.proclaim(message)).await,
            Method::Leader => Box::pin(self.leader(message)).await,
            Method::Resign => Box::pin(self.resign(message)).await,
        }
    }

    /// Handles a call with one request and a stream of responses.
    pub(super) async fn handle_stream(
        &self,
        call: &Call,
        method: Method,
        message: Bytes,
    ) -> Result<ResponseQueue, Status> {
        match method {
            Method::RangeStream => self.range_stream(call, message).await,
            Method::Snapshot => self.snapshot(call, message).await,
            Method::ReadState => Box::pin(self.read_state(call, message)).await,
            Method::Observe => self.observe(call, message),
            Method::HealthWatch => self.health_watch(call, message),
            _ => unreachable!("{method:?} has a single response"),
        }
    }
}

/// The error for an unknown method, with grpc-go's texts.
pub(super) fn unimplemented(path: &str) -> Status {
    let text = match path.strip_prefix('/').and_then(|path| path.rsplit_once('/')) {
        Some((service, method)) if METHODS.iter().any(|row| row.service == service) => {
            format!("unknown method {method} for service {service}")
        }
        Some((service, _)) => format!("unknown service {service}"),
        None => format!("malformed method name: \"{path}\""),
    };
    Status::new(Code::Unimplemented, text)
}
