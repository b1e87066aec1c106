//! Implements `maxClientCnxns`: limits the number of connections from each client address, across all worker threads.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_tasks::clock;

/// Refused connections are logged at most this often, because clients try again at once.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The number of open connections from each address. Empty if there is no limit.
#[derive(Debug, Default)]
pub(super) struct Admissions(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    open: HashMap<IpAddr, u32>,
    /// The number of connections refused since the last warning, and the time of that warning.
    refused: u64,
    warned_at: Option<Instant>,
}

/// A connection that counts towards the limit until it is dropped.
#[derive(Debug)]
pub struct Admission<'a>(Option<(&'a Admissions, IpAddr)>);

impl Admissions {
    pub(super) fn admit(&self, address: IpAddr, connections_max: u32) -> Option<Admission<'_>> {
        if connections_max == 0 {
            return Some(Admission(None));
        }
        let mut table = self.0.lock();
        let open = table.open.entry(address).or_default();
        if *open < connections_max {
            *open += 1;
            return Some(Admission(Some((self, address))));
        }
        table.refused += 1;
        let now = clock::now();
        if table.warned_at.is_none_or(|at| now - at >= WARNING_INTERVAL) {
            table.warned_at = Some(now);
            let refused = std::mem::take(&mut table.refused);
            tracing::warn!(
                %address,
                refused,
                "refused ZooKeeper connections: this address already has {connections_max} (maxClientCnxns; see \
                 --quorate-zookeeper-settings)"
            );
        }
        None
    }
}

impl Drop for Admission<'_> {
    fn drop(&mut self) {
        let Some((admissions, address)) = self.0 else { return };
        let mut table = admissions.0.lock();
        if let Some(open) = table.open.get_mut(&address) {
            *open -= 1;
            if *open == 0 {
                table.open.remove(&address);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_address_has_its_own_limit() {
        let admissions = Admissions::default();
        let [one, other] = [1, 2].map(|last| IpAddr::from([10, 0, 0, last]));
        let first = admissions.admit(one, 2);
        let _second = admissions.admit(one, 2).unwrap();
        assert!(admissions.admit(one, 2).is_none());
        drop(admissions.admit(other, 2).unwrap());
        drop(first);
        assert!(admissions.admit(one, 2).is_some());
        assert_eq!(admissions.0.lock().open.len(), 1);
        let unlimited = (0..9).map(|_| admissions.admit(one, 0));
        assert!(unlimited.collect::<Vec<_>>().iter().all(Option::is_some));
    }
}
