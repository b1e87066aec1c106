//! Client connections: listeners, TLS handshakes, HTTP.
//!
//! - `bind`: sockets with the options that flags ask for. `listen`: the ports, as configured.
//! - `accept`: accepts connections and assigns them to workers. `peers`: serves the connections of other members.
//! - `handshake`: TLS handshakes, on threads of their own. `connection`: one connection with HTTP/2 or HTTP/1.
//! - `header_timer`: the timeout for the headers of a connection's first HTTP/1 request.
//! - `starting`: health checks while the member starts. `waiting`: the client ports while it waits for a cluster.
//! - `early`: bounds the memory of the connections of both.
//! - `coalesce`: one write for everything that a connection sends at once.
//! - `silent`: connections whose clients have not sent anything yet.
//! - `authority`: accepts gRPC calls whose `:authority` is not a host.

pub(crate) mod accept;
mod authority;
mod bind;
mod coalesce;
pub(crate) mod connection;
mod early;
pub(crate) mod handshake;
mod header_timer;
pub(crate) mod listen;
pub(crate) mod peers;
mod silent;
pub(crate) mod starting;
pub(crate) mod waiting;
