//! Reaches a member that has moved, while its name still resolves to its old address or to nothing.
//!
//! The *return address* of a member is the newest address from which it has called. That may be a proxy, a NAT or by now
//! another machine, so it is only a candidate. While a link is down, a *search* calls the member at its URL and then at
//! its return address. The link moves there if the member responds there first, with the certificate for its name and
//! with its id.
//!
//! A clone of the member's machine has that certificate and id, too. If it acknowledged entries, the member would later
//! vote without them. So the URL takes precedence:
//!
//! - A return address is not used if the member has responded at its URL since the process there first called.
//! - A link at a return address goes back to the URL if the member calls from another address, and responds at the URL.
//!
//! Return addresses are never saved: a copy of the data directory would lead to the original's members. So a member that
//! starts finds the others only by their names. Members whose URLs contain IP addresses have no return addresses: they
//! are moved with `member update`.
//!
//! **Invariant:** a link that is up at a URL never moves, and the response of another member at a return address has no
//! effect.

mod search;

use std::net::IpAddr;
use std::time::Instant;

use quorate_tasks::clock;

/// How many addresses of each member are remembered. Behind a NAT, there can be many.
const ADDRESSES_MAX: usize = 16;

/// Request extension: the address that the connection of a call comes from.
#[derive(Debug, Clone, Copy)]
pub struct ReturnAddress(pub IpAddr);

/// The addresses from which a member has called this process.
#[derive(Default)]
pub(super) struct Callers {
    /// Oldest first.
    addresses: Vec<IpAddr>,
    /// When the process at the newest address first called.
    since: Option<Instant>,
}

impl Callers {
    /// The member's return address, and when the process there first called.
    fn return_address(&self) -> Option<(IpAddr, Instant)> {
        self.addresses.last().copied().zip(self.since)
    }

    /// Records a call from `address`. That becomes the return address if the call comes from a new process: from a new
    /// address, or one that `is_starting`.
    fn record(&mut self, address: IpAddr, is_starting: bool) {
        if !is_starting && self.addresses.contains(&address) {
            return;
        }
        self.addresses.retain(|known| *known != address);
        if self.addresses.len() == ADDRESSES_MAX {
            self.addresses.remove(0);
        }
        self.addresses.push(address);
        self.since = Some(clock::now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_address_is_a_new_process_only_when_it_starts() {
        let [first, second] = [1, 2].map(|host| IpAddr::from([10, 0, 0, host]));
        let mut callers = Callers::default();
        let mut address_after = |address, is_starting| {
            callers.record(address, is_starting);
            callers.return_address().unwrap().0
        };
        assert_eq!(address_after(first, false), first);
        assert_eq!(address_after(second, false), second);
        assert_eq!(address_after(first, false), second);
        assert_eq!(address_after(first, true), first);
    }
}
