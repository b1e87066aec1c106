//! The error codes of replies.

/// Why a request failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(i32)]
pub enum Code {
    /// The operation was skipped because an earlier one in its `multi` failed.
    RuntimeInconsistency = -2,
    /// The connection to the leader was lost.
    ConnectionLoss = -4,
    /// The request could not be decoded.
    MarshallingError = -5,
    /// The operation is unknown or switched off.
    Unimplemented = -6,
    /// The operation took too long.
    OperationTimeout = -7,
    /// Invalid arguments, for example a malformed path.
    BadArguments = -8,
    /// The node does not exist.
    NoNode = -101,
    /// The ACL does not permit the operation.
    NoAuth = -102,
    /// The node's version is not the expected one.
    BadVersion = -103,
    /// Ephemeral nodes may not have children.
    NoChildrenForEphemerals = -108,
    /// The node exists already.
    NodeExists = -110,
    /// The node has children.
    NotEmpty = -111,
    /// The session has expired.
    SessionExpired = -112,
    /// The list is not a valid ACL.
    InvalidAcl = -114,
    /// The client could not be authenticated.
    AuthFailed = -115,
    /// The session has moved to another connection.
    SessionMoved = -118,
    /// A write was sent to a read-only server.
    NotReadOnly = -119,
    /// The connection has no such watch.
    NoWatcher = -121,
    /// `reconfig` is switched off.
    ReconfigDisabled = -123,
    /// The server requires SASL authentication.
    SessionClosedRequireSasl = -124,
    /// A hard limit of a quota would be exceeded.
    QuotaExceeded = -125,
    /// The server is overloaded.
    Throttled = -127,
}

const ALL: [Code; 22] = [
    Code::RuntimeInconsistency,
    Code::ConnectionLoss,
    Code::MarshallingError,
    Code::Unimplemented,
    Code::OperationTimeout,
    Code::BadArguments,
    Code::NoNode,
    Code::NoAuth,
    Code::BadVersion,
    Code::NoChildrenForEphemerals,
    Code::NodeExists,
    Code::NotEmpty,
    Code::SessionExpired,
    Code::InvalidAcl,
    Code::AuthFailed,
    Code::SessionMoved,
    Code::NotReadOnly,
    Code::NoWatcher,
    Code::ReconfigDisabled,
    Code::SessionClosedRequireSasl,
    Code::QuotaExceeded,
    Code::Throttled,
];

impl Code {
    /// The number on the wire.
    pub fn number(self) -> i32 {
        self as i32
    }

    /// The code with this number, as a client interprets it. An unknown number counts as a lost connection.
    pub fn from_number(number: i32) -> Code {
        let known = ALL.into_iter().find(|code| code.number() == number);
        known.unwrap_or(Code::ConnectionLoss)
    }
}
