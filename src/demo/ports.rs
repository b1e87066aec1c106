//! Chooses the ports of the demo's members.

use std::io;
use std::net::{Ipv4Addr, TcpListener};

pub(super) const MEMBERS: usize = 3;

/// The ports of one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Ports {
    pub(super) client: u16,
    pub(super) peer: u16,
    pub(super) redis: u16,
    pub(super) zookeeper: u16,
    pub(super) dynamodb: u16,
}

/// The first member has the ports that client programs use by default.
pub(super) const DEFAULTS: [Ports; MEMBERS] = [
    Ports { client: 2379, peer: 2380, redis: 6379, zookeeper: 2181, dynamodb: 8000 },
    Ports { client: 22379, peer: 22380, redis: 6380, zookeeper: 2182, dynamodb: 8001 },
    Ports { client: 32379, peer: 32380, redis: 6381, zookeeper: 2183, dynamodb: 8002 },
];

/// Returns the default ports. Each port that another program is using is replaced by a free one.
pub(super) fn choose() -> io::Result<[Ports; MEMBERS]> {
    let bind = |port: u16| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    let mut all = DEFAULTS;
    // All sockets stay open until the last port is found, so that the ports differ.
    let mut held = Vec::new();
    for Ports { client, peer, redis, zookeeper, dynamodb } in &mut all {
        for port in [client, peer, redis, zookeeper, dynamodb] {
            let socket = bind(*port).or_else(|_| bind(0))?;
            *port = socket.local_addr()?.port();
            held.push(socket);
        }
    }
    Ok(all)
}
