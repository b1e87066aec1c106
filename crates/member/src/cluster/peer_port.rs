//! Finds the members whose peer port admits every host, and so would be a way around a login.

use futures_util::future::join_all;

use crate::Cluster;

/// The HTTP path on the peer port at which a member reports whether that port is open.
pub const PEER_PORT_PATH: &str = "/peer-port";

/// The response body if it is.
pub const PEER_PORT_OPEN: &str = "open\n";

impl Cluster {
    /// The names of the members with an open peer port. One that does not respond is left out: if its port is open, it
    /// exits once it learns that authentication is enabled.
    pub async fn with_open_peer_port(&self) -> Vec<String> {
        let peers = self.node.peers();
        let is_open = async |id| {
            if id == self.identity.member_id.0 {
                return self.options.has_open_peer_port;
            }
            let page = peers.page(id, PEER_PORT_PATH, peers.timeouts().query()).await;
            page.is_ok_and(|page| page == PEER_PORT_OPEN)
        };
        let members = self.members();
        let results = join_all(members.iter().map(|member| is_open(member.id))).await;
        let open = members.into_iter().zip(results).filter(|(_, is_open)| *is_open);
        open.map(|(member, _)| member.name).collect()
    }
}
