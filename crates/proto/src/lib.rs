//! The messages of etcd's API and Quorate's own, generated from the `.proto` files in `proto/`.
//!
//! The types are checked in under `generated/`, so that a build needs no protobuf compiler. After changing a `.proto`
//! file, run `QUORATE_BLESS=1 cargo test -p quorate-proto-generator` to regenerate them. `.ci/run` fails as long as
//! they are out of date. Every `bytes` field is a shared [`bytes::Bytes`].
#![allow(
    missing_docs,
    unreachable_pub,
    unused_qualifications,
    clippy::all,
    clippy::allow_attributes_without_reason,
    reason = "generated from proto/, documented there"
)]

pub mod describe;
pub mod descriptors;
pub mod reason;
mod unary;

/// The maximum size of the message that says why a revision was written.
pub const MESSAGE_BYTES_MAX: usize = 256;

/// Stored key-value pairs and watch events.
pub mod mvccpb {
    include!("generated/mvccpb.rs");
}

/// Users, roles, permissions.
pub mod authpb {
    include!("generated/authpb.rs");
}

/// The client API.
pub mod etcdserverpb {
    include!("generated/etcdserverpb.rs");
}

/// Server-side locks.
pub mod v3lockpb {
    include!("generated/v3lockpb.rs");
}

/// Server-side elections.
pub mod v3electionpb {
    include!("generated/v3electionpb.rs");
}

/// gRPC's server reflection.
pub mod reflection {
    include!("generated/grpc.reflection.v1.rs");
}

/// Our own messages.
pub mod quorate {
    /// The content of log entries.
    pub mod command {
        include!("generated/quorate.command.rs");
    }
    /// Operator calls that have no counterpart in etcd's API.
    pub mod operate {
        include!("generated/quorate.operate.rs");
    }
    /// Calls between members.
    pub mod peer {
        include!("generated/quorate.peer.rs");
    }
}

impl From<quorate::command::command::Body> for quorate::command::Command {
    /// A command without a user.
    fn from(body: quorate::command::command::Body) -> Self {
        quorate::command::Command { body: Some(body), ..Default::default() }
    }
}

impl quorate::operate::ListWithMessagesResponse {
    /// The message of `revision`, if it is listed and has one.
    pub fn message_of(&self, revision: i64) -> Option<&str> {
        self.messages.iter().find(|it| it.revision == revision).map(|it| &it.text[..])
    }
}
