//! Connections to the members of a cluster.
//!
//! - [`settings`]: what the builder has configured
//! - [`tls`]: trusted CAs and the client certificate
//! - [`dial`]: TCP, unix and TLS sockets to one endpoint
//! - [`session`]: an authenticated connection to one member, and its health
//! - [`affinity`]: keeps the client with one cluster
//! - [`connector`]: chooses a member and logs in
//! - [`current`]: the session that all calls share, and its replacement
//! - [`refusal`]: recognizes errors by their text
//! - [`status`]: what a gRPC status says about a request

pub(crate) mod affinity;
pub(crate) mod connector;
pub(crate) mod current;
pub(crate) mod dial;
pub(crate) mod refusal;
pub(crate) mod session;
pub(crate) mod settings;
pub(crate) mod status;
pub(crate) mod tls;
