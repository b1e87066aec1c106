//! Fault tests: real member processes under injected faults of processes, network, disks and clocks.
//!
//! ```text
//!              clients of the test
//!                      │
//!   ═══════════════════╧═══════════════════  a Linux bridge
//!     │                │                │
//!   ┌─┴──────┐     ┌───┴────┐     ┌─────┴──┐  one network namespace per member, with links that go down,
//!   │ member │     │ member │     │ member │  routes that reject or drop packets, and unreliable links
//!   └─┬──────┘     └───┬────┘     └─────┬──┘
//!   page, disk       page, disk       page, disk   the page shifts the clock and slows flushes; the disk can be filled
//! ```
//!
//! | file | contents |
//! |---|---|
//! | `machine.rs` | commands, C programs, and the cleanup after killed runs |
//! | `network.rs` | the bridge, the namespaces, and the network faults between members |
//! | `disk.rs` | small disks that can be filled |
//! | `page.rs`, `interpose.c` | the wall clock and the flush delays of one process |
//! | `wire.c` | delay, loss, duplication and reordering, which the test machine's kernel may not support |
//! | `fleet.rs` | the member processes, their restarts and the exits that are allowed |
//! | `schedule.rs` | the fault schedule, drawn from a seed, and its execution |
//! | `connection.rs` | the connections of the workload's clients to the members |
//! | `report.rs` | the summary of a run |
//!
//! Without root there are no namespaces and no small disks. Then the members use the loopback address, and the faults
//! are limited to kills, pauses, restarts, clock jumps and slow flushes.

pub mod connection;
pub mod disk;
pub mod fleet;
pub mod machine;
pub mod network;
pub mod page;
pub mod report;
pub mod schedule;
