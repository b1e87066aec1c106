//! The ZooKeeper protocol: connections and their sessions.
//!
//! The tree, its commands and the wire encoding are in `apis/zookeeper/model`. The member executes writes through the
//! log, serves reads, and queues watch events. A connection takes all requests that have arrived and executes them in
//! order. Consecutive writes share one command in the log.
//!
//! ```text
//! connection ─▶ frames ─▶ session ─┬─ writes ─▶ member: log ───▶ replies ─┐
//!  ▲                               └─ reads ──▶ member: tree ──▶ replies ─┤
//!  └──────── in the order of their zxids ◀── member: watch events ◀───────┘
//! ```
//!
//! - `service/`: everything behind the protocol, including background work.
//! - `connection`: buffered socket. `establish`: the first message, which opens a session. `session`: its requests.
//! - `requests`: requests other than writes and plain reads. `auth`, `sasl`, `jaas`: identities of clients.
//! - `rights`: what users of the cluster may do. `remedies`: the way out of refusals.
//! - `server`: the state that connections share. `sessionless`: the identities with which the console reads.
//! - `status`: the state of the member for monitoring. `words`: the four-letter words (ZooKeeper's monitoring
//!   commands). `admin`: the same information over HTTP.

mod admin;
mod auth;
mod connection;
mod establish;
mod jaas;
mod remedies;
mod requests;
mod rights;
mod sasl;
mod server;
pub mod service;
mod session;
mod sessionless;
mod status;
mod words;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use futures_util::FutureExt;

use connection::Connection;
pub use jaas::check_mechanism;
pub use remedies::REMEDIES;
pub use rights::KEYS;
pub use server::ZooKeeperApi;
use service::ZooKeeperClients;
use session::End;

/// Counts an open connection.
struct OpenConnection<'a>(&'a ZooKeeperClients);

impl Drop for OpenConnection<'_> {
    fn drop(&mut self) {
        self.0.closed.fetch_add(1, Relaxed);
    }
}

/// Serves a connection until it ends, or until the member is stopping and no request is in progress.
pub async fn serve(api: Arc<ZooKeeperApi>, mut connection: Connection, from: SocketAddr) {
    let connections_max = api.config.settings.connections_max;
    let Some(_admission) = api.service.admit_client(from.ip(), connections_max) else {
        return;
    };
    api.metrics.connections.fetch_add(1, Relaxed);
    let _open = OpenConnection(&api.metrics);
    let ended = match establish::open_session(&api, &mut connection, from).await {
        Ok(Some(mut session)) => session.run(&mut connection).await,
        Ok(None) => Ok(()),
        Err(end) => Err(end),
    };
    if let Err(End::TooLong(_) | End::Malformed | End::Disconnected) = ended {
        // Send as many replies to earlier requests as fit into the socket's buffer. Waiting to send the rest could
        // deadlock, because the client might not read until it has sent everything.
        let _sent = connection.send().now_or_never();
    }
    match &ended {
        Err(End::Failed(error)) => remedies::log_error(&api.member, error),
        Err(End::OutOfMemory(_)) => remedies::log_large_response(&api.member),
        _ => {}
    }
    match ended {
        Ok(()) => {}
        Err(End::TooLong(bytes)) => {
            let max = api.config.settings.request_bytes_max;
            tracing::warn!(
                %from,
                "closed a ZooKeeper connection: a request has {bytes} bytes, and jute.maxbuffer allows {max}; \
                 see --quorate-zookeeper-settings"
            );
        }
        Err(end) => tracing::debug!(%from, reason = %end, "a ZooKeeper connection ended"),
    }
}
