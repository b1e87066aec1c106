//! The parameters of a run, derived from its seed: members, their settings, the workload and the faults.

use std::time::Duration;

use fastrand::Rng;
use quorate::level::{self, Level};
use support::workload::Mix;

use crate::sim::machines::net::{Dialing, Link};
use crate::sim::minority;

/// Seeds at or above this value select short runs with fewer calls, for quick tests.
pub(crate) const FIRST_SHORT_SEED: u64 = 1 << 32;

/// Links drop large packets only from this seed on.
const FIRST_MTU_SEED: u64 = 10_000_000;

/// The parameters of one seed.
#[derive(Debug, Clone)]
pub(crate) struct Plan {
    pub(crate) seed: u64,
    pub(crate) members: usize,
    /// Machines in addition to those of the initial members.
    pub(crate) spares: usize,
    pub(crate) election_timeout: Duration,
    pub(crate) heartbeat_interval: Duration,
    pub(crate) snapshot_count: u64,
    pub(crate) catchup_entries: u64,
    pub(crate) log_retained_bytes_max: u64,
    pub(crate) segment_bytes: u64,
    pub(crate) ring_bytes: usize,
    pub(crate) value_cache_bytes: usize,
    pub(crate) response_bytes_max: usize,
    /// How long faults are injected.
    pub(crate) fault_duration: Duration,
    /// The longest pause between two faults.
    pub(crate) fault_pause_max: Duration,
    pub(crate) faults: Faults,
    /// The highest feature level of the release that is installed on the members when the run begins.
    pub(crate) release: Level,
    /// The longest flush of a healthy disk.
    pub(crate) flush_max: Duration,
    pub(crate) blocking_max: Duration,
    pub(crate) link: Link,
    /// A steady one-way delay between members, but not to their clients. Members do not count jitter as distance.
    pub(crate) distance: Duration,
    /// The member that `--quorate-preferred-leaders` names.
    pub(crate) preferred_leader: Option<usize>,
    pub(crate) mix: Mix,
    /// The number of Redis clients.
    pub(crate) redis: usize,
    /// The number of DynamoDB clients.
    pub(crate) dynamodb: usize,
    /// The number of ZooKeeper clients.
    pub(crate) zookeeper: usize,
    /// Timeout of a client's call.
    pub(crate) call_timeout: Duration,
}

/// The enabled kinds of faults.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Faults {
    pub(crate) process: bool,
    pub(crate) power: bool,
    pub(crate) pauses: bool,
    pub(crate) clocks: bool,
    pub(crate) network: bool,
    pub(crate) noise: bool,
    pub(crate) slow_disks: bool,
    pub(crate) full_disks: bool,
    pub(crate) bad_disks: bool,
    /// Disks are lost or restored from older copies.
    pub(crate) restored_disks: bool,
    /// Members are upgraded and downgraded.
    pub(crate) releases: bool,
    /// Machines are removed permanently and replaced by new ones.
    pub(crate) members: bool,
    /// Two operators change the membership concurrently, see `operators`. No disk is damaged, lost or restored in such
    /// a run.
    pub(crate) operators: bool,
    /// The cluster grows from one member. At the end, that member's disk is restored from a copy; see the module
    /// `restoration`. No other disk is damaged, lost or restored in such a run.
    pub(crate) restoration: bool,
    /// After the other faults, a minority stays impaired; see the module `minority`.
    pub(crate) minority: bool,
    /// At the end, new connections fail; see the module `dialing`.
    pub(crate) dialing: bool,
    /// Links drop large packets.
    pub(crate) mtu: bool,
}

impl Plan {
    /// Three members and no faults, for scenarios that inject their own.
    pub(crate) fn without_faults(seed: u64) -> Plan {
        Plan {
            members: 3,
            spares: 0,
            election_timeout: Duration::from_secs(1),
            heartbeat_interval: Duration::from_millis(100),
            flush_max: Duration::from_micros(300),
            blocking_max: Duration::from_micros(500),
            link: healthy_link(seed),
            distance: Duration::ZERO,
            preferred_leader: None,
            call_timeout: Duration::from_secs(2),
            release: level::LATEST,
            redis: 0,
            dynamodb: 0,
            zookeeper: 0,
            snapshot_count: 10,
            catchup_entries: 5,
            log_retained_bytes_max: 1 << 20,
            segment_bytes: 16 * 1024,
            ring_bytes: 1024,
            ..Plan::of(seed)
        }
    }

    /// The plan of `seed`.
    pub(crate) fn of(seed: u64) -> Plan {
        let mut rng = Rng::with_seed(seed ^ 0x51ed_270b);
        let rng = &mut rng;
        // These choices use separate random generators, so that they do not change the other choices of existing seeds.
        let mut later = Rng::with_seed(seed ^ 0x0ddc_0a57);
        let operators = Rng::with_seed(seed ^ 0x5708_a11d).u8(..10) < 3;
        let restoration = !operators && Rng::with_seed(seed ^ 0x0143_d15c).u8(..10) < 1;
        let clients = |salt, tenths| {
            let mut rng = Rng::with_seed(seed ^ salt);
            if rng.u8(..10) < tenths { rng.usize(2..6) } else { 0 }
        };
        let redis = clients(0x4ed1_5eed, 4);
        // Short runs have no DynamoDB and ZooKeeper clients, for lack of time.
        let other_apis = if seed < FIRST_SHORT_SEED { 2 } else { 0 };
        let dynamodb = clients(0x0d1a_a0db, other_apis);
        let zookeeper = clients(0x2007_ee9e, other_apis);
        let election_timeout = Duration::from_millis(rng.u64(3..=10) * 100);
        let mut faults = Faults {
            process: rng.u8(..10) < 7,
            power: rng.u8(..10) < 6,
            pauses: rng.u8(..10) < 5,
            clocks: rng.u8(..10) < 4,
            network: rng.u8(..10) < 7,
            noise: rng.u8(..10) < 5,
            slow_disks: rng.u8(..10) < 4,
            full_disks: rng.u8(..10) < 2,
            bad_disks: rng.u8(..10) < 2,
            restored_disks: later.u8(..10) < 3,
            releases: later.u8(..10) < 3,
            // Short runs replace no machines, for lack of time.
            members: later.u8(..10) < 4 && seed < FIRST_SHORT_SEED,
            operators,
            restoration,
            minority: later.u8(..10) < 4,
            dialing: Rng::with_seed(seed ^ 0xd1a1_1269).u8(..10) < 3,
            // Earlier seeds keep their faults, because some of them are regression tests.
            mtu: seed >= FIRST_MTU_SEED && Rng::with_seed(seed ^ 0x1400).u8(..10) < 3,
        };
        if operators || restoration {
            // Turn these faults off, because an operator's change may leave a single disk with the last intact copy of
            // the data.
            faults.bad_disks = false;
            faults.restored_disks = false;
            faults.releases = false;
            faults.members = false;
        }
        let small_snapshots = rng.u8(..10) < 7;
        // This choice uses a separate random generator, so that it does not change the other choices of existing seeds.
        let retained = Rng::with_seed(seed ^ 0x7e7a_19ed).usize(..3);
        let is_short = seed >= FIRST_SHORT_SEED;
        let members = if rng.u8(..10) < 7 { 3 } else { 5 };
        let members = if restoration { 1 } else { members };
        let plan = Plan {
            seed,
            members,
            spares: if operators || restoration { 2 } else { 0 },
            election_timeout,
            heartbeat_interval: election_timeout / 10,
            snapshot_count: if small_snapshots { rng.u64(5..100) } else { 10_000 },
            catchup_entries: if small_snapshots { rng.u64(1..50) } else { 5_000 },
            log_retained_bytes_max: [64 << 10, 1 << 20, 256 << 20][retained],
            segment_bytes: [16, 32, 64, 256][rng.usize(..4)] * 1024,
            ring_bytes: if rng.bool() { rng.usize(0..16_384) } else { 1 << 20 },
            value_cache_bytes: if rng.bool() { 0 } else { 1 << 20 },
            response_bytes_max: quorate::state::range::RESPONSE_BYTES_MAX,
            fault_duration: Duration::from_secs(rng.u64(if is_short { 6..12 } else { 15..60 })),
            fault_pause_max: Duration::from_millis([300, 1_000, 3_000, 6_000][rng.usize(..4)]),
            faults,
            release: if faults.releases { level::FLOOR } else { level::LATEST },
            flush_max: Duration::from_micros([300, 1_000, 5_000, 20_000][rng.usize(..4)]),
            blocking_max: Duration::from_micros([0, 500, 5_000][rng.usize(..3)]),
            link: link(rng, faults.noise),
            distance: Duration::ZERO,
            preferred_leader: (later.u8(..10) < 1).then_some(0),
            mix: mix(rng, members, is_short),
            redis,
            dynamodb,
            zookeeper,
            call_timeout: Duration::from_millis(rng.u64(1_000..8_000)),
        };
        plan.adjusted(&mut later)
    }

    /// Fits the links and the duration to the faults.
    fn adjusted(mut self, rng: &mut Rng) -> Plan {
        if self.faults.minority {
            self.fault_duration -= minority::ONSET;
        }
        if self.faults.restoration {
            // The other members must reach the restored first member as soon as it listens.
            self.link = healthy_link(self.seed);
        } else if rng.u8(..10) < 3 {
            self.distance = Duration::from_millis(rng.u64(3..=20));
            self.link.delay_max = self.link.delay_max.min(self.distance / 4);
        }
        self
    }
}

/// Draws the time that each flush of a slow disk takes.
pub(crate) fn slow_flush(rng: &mut Rng) -> Duration {
    Duration::from_millis(rng.u64(100..=1300))
}

fn healthy_link(seed: u64) -> Link {
    let delay_max = Duration::from_micros(500);
    Link { delay_max, ..link(&mut Rng::with_seed(seed), false) }
}

fn mix(rng: &mut Rng, members: usize, is_short: bool) -> Mix {
    let pauses = if is_short { [100, 200, 400] } else { [20, 100, 400] };
    Mix {
        members,
        registers: rng.usize(1..=4),
        txns: rng.usize(..=2),
        appenders: rng.usize(..=3),
        readers: rng.usize(1..=2),
        leases: rng.usize(..=3),
        locks: rng.usize(..=2),
        watchers: rng.usize(..=3),
        compacts: rng.bool(),
        pause_max: Duration::from_millis(pauses[rng.usize(..3)]),
        ..Mix::default()
    }
}

fn link(rng: &mut Rng, noise: bool) -> Link {
    let delay_max = Duration::from_micros([500, 2_000, 10_000, 40_000][rng.usize(..4)]);
    let ppm = |rng: &mut Rng| if noise { [0, 200, 2_000, 10_000][rng.usize(..4)] } else { 0 };
    Link {
        is_blocked: false,
        dialing: Dialing::Works,
        frame_bytes_max: None,
        delay_min: Duration::from_micros(rng.u64(20..=500)),
        delay_max,
        breaks_ppm: ppm(rng),
        stragglers_ppm: ppm(rng),
        duplicates_ppm: ppm(rng) * 10,
        bytes_per_second: None,
    }
}
