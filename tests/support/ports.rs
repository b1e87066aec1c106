//! Free ports for the servers of tests.
//!
//! A port must stay free until its member starts, and between a kill and the restart. So ports come from below the range
//! of outgoing connections, and each test process reserves them in blocks. It does so by binding the block's first port
//! for UDP, which the kernel releases when the process exits.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::ops::Range;

use parking_lot::Mutex;
use socket2::{Domain, Socket, Type};

/// Shell scripts use the ports from 20000 upwards; see `tests/interop/members.sh`.
const PORTS: Range<u16> = 10_000..20_000;

const BLOCK_PORTS: u16 = 50;

/// A free TCP port on the loopback address that no other running test was given.
pub fn free_port() -> u16 {
    static UNUSED: Mutex<Range<u16>> = Mutex::new(0..0);
    let mut unused = UNUSED.lock();
    loop {
        match unused.find(|&port| is_free(port)) {
            Some(port) => return port,
            None => *unused = reserve_block(),
        }
    }
}

/// Binds without listening. A child that another thread is starting shares this socket until it has executed its program,
/// and a listener would keep the port from its server for that long.
fn is_free(port: u16) -> bool {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    socket.set_reuse_address(true).expect("every socket has that option");
    socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, port)).into()).is_ok()
}

fn reserve_block() -> Range<u16> {
    let mut starts: Vec<u16> = PORTS.step_by(BLOCK_PORTS.into()).collect();
    fastrand::shuffle(&mut starts);
    for start in starts {
        if let Ok(reservation) = UdpSocket::bind((Ipv4Addr::LOCALHOST, start)) {
            std::mem::forget(reservation);
            return start..start + BLOCK_PORTS;
        }
    }
    panic!("other tests have reserved all of the ports {PORTS:?}");
}
