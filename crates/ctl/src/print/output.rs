//! What a command prints, independent of the format.

use std::time::Duration;

use quorate_proto::etcdserverpb::{
    AlarmResponse, AuthRoleGetResponse, AuthRoleListResponse, AuthStatusResponse,
    AuthUserGetResponse, AuthUserListResponse, DeleteRangeResponse, DowngradeResponse,
    HashKvResponse, LeaseGrantResponse, LeaseKeepAliveResponse, LeaseLeasesResponse,
    LeaseRevokeResponse, LeaseTimeToLiveResponse, Member, MemberListResponse, PutResponse,
    RangeResponse, ResponseHeader, StatusResponse, TxnResponse, WatchResponse,
};

/// The output of a command.
pub(crate) enum Output<'a> {
    /// Of `get`.
    Get(&'a RangeResponse),
    /// Of `put`.
    Put(&'a PutResponse),
    /// Of `del`.
    Delete(&'a DeleteRangeResponse),
    /// Of `txn`.
    Txn(&'a TxnResponse),
    /// Of `watch`, for each response.
    Watch(&'a WatchResponse),
    /// Of `lease grant`.
    LeaseGrant(&'a LeaseGrantResponse),
    /// Of `lease revoke`, with the lease's ID.
    LeaseRevoke(i64, &'a LeaseRevokeResponse),
    /// Of `lease keep-alive`, for each renewal.
    LeaseKeepAlive(&'a LeaseKeepAliveResponse),
    /// Of `lease timetolive`, and whether keys were requested.
    LeaseTimeToLive(&'a LeaseTimeToLiveResponse, bool),
    /// Of `lease list`.
    Leases(&'a LeaseLeasesResponse),
    /// Of `alarm`.
    Alarm(&'a AlarmResponse),
    /// Of `move-leader`.
    MoveLeader {
        /// The previous leader.
        leader: u64,
        /// The new leader.
        target: u64,
    },
    /// Of `downgrade`, with its subcommand.
    Downgrade(&'static str, &'a DowngradeResponse),
    /// Of `auth`, `user` and `role`.
    Auth(AuthOutput<'a>),
    /// Of `member list`.
    MemberList(&'a MemberListResponse),
    /// Of all other subcommands of `member`.
    MemberChange(&'a MemberChange),
    /// Of `endpoint status`.
    EndpointStatus(&'a [EndpointStatus]),
    /// Of `endpoint health`.
    EndpointHealth(&'a [EndpointHealth]),
    /// Of `endpoint hashkv`.
    EndpointHashKv(&'a [EndpointHash]),
}

/// The output of `user`, `role` and `auth`.
pub(crate) enum AuthOutput<'a> {
    /// A change, described in words.
    Changed(Option<ResponseHeader>, String),
    /// The permissions of the role with this name.
    Role(&'a str, &'a AuthRoleGetResponse),
    /// All roles.
    Roles(&'a AuthRoleListResponse),
    /// The roles of the user with this name.
    User(&'a str, &'a AuthUserGetResponse),
    /// All users.
    Users(&'a AuthUserListResponse),
    /// The status of authentication.
    Status(&'a AuthStatusResponse),
}

/// A member that was added, removed, updated or promoted.
pub(crate) struct MemberChange {
    /// The change in words, such as `removed from`.
    pub(crate) what: &'static str,
    /// The ID of the member.
    pub(crate) id: u64,
    /// The header of the response.
    pub(crate) header: Option<ResponseHeader>,
    /// The name and the description of a new member.
    pub(crate) added: Option<(String, Member)>,
    /// All members after the change.
    pub(crate) members: Vec<Member>,
}

/// The status of an endpoint.
pub(crate) struct EndpointStatus {
    /// The endpoint as given on the command line.
    pub(crate) endpoint: String,
    /// The response.
    pub(crate) status: StatusResponse,
}

/// The result of a health check.
pub(crate) struct EndpointHealth {
    /// The endpoint as given on the command line.
    pub(crate) endpoint: String,
    /// Whether the member responded, no alarm is active and its disk is not full.
    pub(crate) healthy: bool,
    /// Duration of the read, even if it failed; `None` if it was not sent.
    pub(crate) took: Option<Duration>,
    /// Why it is unhealthy; otherwise empty.
    pub(crate) error: String,
}

/// The checksum of an endpoint.
pub(crate) struct EndpointHash {
    /// The endpoint as given on the command line.
    pub(crate) endpoint: String,
    /// The response.
    pub(crate) hash: HashKvResponse,
}
