//! Tests of the account.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use futures_util::FutureExt;

use super::*;
use crate::metrics::ClientMemory;

const MIB: usize = 1024 * 1024;

/// An account of 60 MiB and 80 file descriptors.
struct Fixture {
    account: Arc<Account>,
    metrics: Arc<ClientMemory>,
}

impl Fixture {
    fn new() -> Fixture {
        Fixture::within(ProcessMemory::fixed(1 << 40, 0))
    }

    fn within(process: Arc<ProcessMemory>) -> Fixture {
        let metrics = Arc::<ClientMemory>::default();
        Fixture {
            account: Account::new(Some(60 * MIB), process, 80, Arc::clone(&metrics)),
            metrics,
        }
    }

    fn admit(&self, kind: ClientKind) -> Option<Consumer> {
        Consumer::admit(&self.account, kind, SocketAddr::from(([127, 0, 0, 1], 1)))
    }

    /// The charge of a new consumer.
    fn charge(&self) -> Charge {
        Charge::new(&self.admit(ClientKind::Etcd).unwrap())
    }

    fn response(&self, bytes: usize) -> Charge {
        let mut charge = self.charge();
        assert!(charge.try_reserve(bytes));
        charge.fill(bytes);
        charge
    }

    fn check_readers(&self) {
        self.account.ledger.lock().check_readers();
    }
}

#[test]
fn small_requests_take_no_lock() {
    let fixture = Fixture::new();
    let mut charge = fixture.charge();
    let consumer = charge.consumer().clone();
    let ledger = fixture.account.ledger.lock();
    assert!(charge.try_hold_more(4000) && charge.try_reserve(4000));
    drop(charge.attach(vec![0; 4000].into()));
    drop(ledger);
    drop(consumer);
    assert_eq!(fixture.metrics.bytes.load(Relaxed), 0);
}

#[test]
fn largest_consumer_is_evicted() {
    let fixture = Fixture::new();
    let [mut large, mut medium, mut small] = [(); 3].map(|()| fixture.charge());
    large.hold(40 * MIB);
    medium.hold(19 * MIB);
    assert!(!large.try_hold_more(2 * MIB), "a request of the largest consumer is refused");
    assert!(large.consumer().evicted().now_or_never().is_none());
    assert!(small.try_hold_more(2 * MIB));
    assert!(large.consumer().evicted().now_or_never().is_some());
    medium.hold(20 * MIB);
    assert!(!medium.consumer().is_evicted() && !small.consumer().is_evicted());
    assert!(!small.try_hold_more(MIB), "the memory is not free yet");
    drop(large);
    assert!(small.try_hold_more(MIB));
}

#[test]
fn responses_wait_and_the_smallest_goes_first() {
    let fixture = Fixture::new();
    let [first, second] = [15 * MIB; 2].map(|bytes| fixture.response(bytes));
    let [mut large, mut medium, mut small] = [(); 3].map(|()| fixture.charge());
    assert!(small.try_reserve(SMALL_BYTES_MAX));
    let mut large = pin!(large.reserve(14 * MIB));
    let mut medium = pin!(medium.reserve(2 * MIB));
    assert!(large.as_mut().now_or_never().is_none() && medium.as_mut().now_or_never().is_none());
    drop(first);
    assert!(large.as_mut().now_or_never().is_none());
    assert_eq!(medium.now_or_never(), Some(Ok(())));
    drop(second);
    assert_eq!(large.now_or_never(), Some(Ok(())));
}

#[test]
fn one_response_may_exceed_the_limit_if_the_process_has_room() {
    let fixture = Fixture::new();
    let oversized = fixture.response(500 * MIB);
    let mut other = fixture.charge();
    assert!(other.try_reserve(5 * MIB) && !other.try_reserve(100 * MIB));
    assert!(!oversized.consumer().is_evicted());
    drop(oversized);
    assert_eq!(other.reserve(100 * MIB).now_or_never(), Some(Ok(())));
    assert_eq!(other.reserve(1 << 40).now_or_never(), Some(Err(OutOfMemory)));
}

#[test]
fn clients_of_a_full_process_get_only_what_is_left() {
    let fixture = Fixture::within(ProcessMemory::fixed(256 << 20, 228 << 20));
    let [mut first, mut second] = [(); 2].map(|()| fixture.charge());
    assert_eq!(first.reserve(18 * MIB).now_or_never(), Some(Err(OutOfMemory)));
    assert!(first.try_reserve(8 * MIB) && !second.try_reserve(8 * MIB));
    assert!(second.try_hold_more(2 * MIB) && !second.try_hold_more(4 * MIB));
    second.hold(20 * MIB);
    assert!(second.consumer().is_evicted() && !first.consumer().is_evicted());
}

#[test]
fn clients_that_do_not_read_are_evicted() {
    let fixture = Fixture::new();
    let [reading, stalled, smaller] = [15, 10, 5].map(|mib| fixture.response(mib * MIB));
    let check = |times| {
        for _ in 0..times {
            reading.consumer().sent(MIB);
            fixture.check_readers();
        }
        [&reading, &stalled, &smaller].map(|charge| charge.consumer().is_evicted())
    };
    assert_eq!(check(10), [false; 3], "no response needs their memory");
    let mut waiting = fixture.charge();
    let mut waiting = Box::pin(waiting.reserve(MIB));
    assert!(waiting.as_mut().now_or_never().is_none());
    assert_eq!(check(1), [false, true, false]);
    drop(waiting);
    assert_eq!(check(48), [false, true, false]);
    assert_eq!(check(1), [false, true, true], "after a minute");
}

#[test]
fn no_api_takes_all_connections() {
    let fixture = Fixture::new();
    let fill = |kind| std::iter::from_fn(|| fixture.admit(kind)).collect::<Vec<_>>();
    let kinds = [ClientKind::ZooKeeper, ClientKind::DynamoDb, ClientKind::Redis, ClientKind::Etcd];
    let all = kinds.map(fill);
    let places = 40 * MIB / ClientKind::Etcd.connection_bytes();
    assert_eq!(all.each_ref().map(Vec::len), [40, 10, 10, places - 35]);
    assert_eq!(fill(ClientKind::Metrics).len(), 10);
}

#[test]
fn everything_is_released() {
    let seed = fastrand::u64(..);
    eprintln!("seed {seed}");
    let mut random = fastrand::Rng::with_seed(seed);
    let fixture = Fixture::new();
    let mut charges: Vec<Charge> = (0..8).map(|_| fixture.charge()).collect();
    for _ in 0..5000 {
        let bits = random.u32(..26);
        let bytes = random.usize(..1 << bits);
        let charge = &mut charges[random.usize(..8)];
        match random.u8(..7) {
            0 => charge.hold(bytes),
            1 => _ = charge.try_hold_more(bytes),
            2 => _ = charge.reserve(bytes).now_or_never(),
            3 => charge.fill(bytes),
            4 => {
                let mut other = Charge::new(charge.consumer());
                _ = other.try_reserve(bytes);
                charge.append(other, bytes);
            }
            5 => fixture.check_readers(),
            _ => *charge = fixture.charge(),
        }
    }
    drop(charges);
    assert_eq!(fixture.metrics.bytes.load(Relaxed), 0);
}
