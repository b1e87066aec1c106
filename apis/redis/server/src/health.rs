//! Makes clients fail over to other members while this one is out of service: it has stalled, is cut off, or has had
//! no leader for three election timeouts.
//!
//! Client libraries switch to another server only when their connection ends. Subscribers and blocked clients would
//! never notice the outage, because they send no command that could fail. The member therefore closes its existing
//! connections, as Sentinel does in a failover. A new connection is closed at its first command that depends on the
//! cluster.

use std::sync::Arc;

use bytes::Bytes;
use quorate_member::Member;
use quorate_redis::command::{Run, Spec};
use quorate_redis::reply::Error;

use super::registry::ClientRegistry;
use super::session::Session;

const OUT_OF_SERVICE: &str =
    "CLUSTERDOWN this member has no leader or has stalled; the command was not executed";

/// Closes client connections whenever the member goes out of service. Connections that only make stale reads stay open.
/// Never returns.
pub async fn disconnect_when_out_of_service(member: Arc<Member>, registry: Arc<ClientRegistry>) {
    loop {
        member.node().health.wait_out_of_service(true).await;
        for entry in registry.entries() {
            let info = entry.info.lock();
            let awaits_messages = info.subscriptions != [0; 3] || info.tracking.is_some();
            if !info.allows_stale || info.may_block || awaits_messages {
                entry.kill();
            }
        }
        member.node().health.wait_out_of_service(false).await;
    }
}

impl Session {
    /// Refuses a command and closes the connection if the member is out of service. Commands that set up a connection or
    /// inspect the member are permitted, and so are reads after READONLY.
    pub(super) fn check_service(&mut self, spec: &Spec, arguments: &[Bytes]) -> Result<(), Error> {
        if !self.api.member.node().health.is_out_of_service() {
            return Ok(());
        }
        let is_permitted = match spec.name {
            "auth" | "client" | "command" | "config" | "hello" | "info" | "latency" | "quit"
            | "readonly" | "readwrite" | "reset" | "select" | "slowlog" => true,
            "ping" | "multi" | "exec" | "discard" => self.allows_stale,
            _ => self.allows_stale && matches!(spec.run, Run::Read(_)),
        };
        if is_permitted {
            return Ok(());
        }
        self.is_closing = true;
        Err(self.redirection(spec, arguments).unwrap_or(Error::new(OUT_OF_SERVICE)))
    }
}
