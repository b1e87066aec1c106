//! New connections between members fail, at any distance that the election timeout permits.

use std::sync::Arc;

use fastrand::Rng;
use tokio::time::sleep;

use crate::sim::machines::host::{Crash, Host, World};
use crate::sim::machines::net::{Dialing, Link};

pub(crate) const ELECTS: &str =
    "a majority with open connections elects a leader (crates/raft/src/peers/link.rs)";
pub(crate) const REPORTS: &str =
    "each member serves or reports a problem (crates/raft/src/health/probes.rs)";

/// What the members must do during the fault.
pub(crate) enum Expected {
    /// All serve, except for this former leader.
    Serve { except: usize },
    /// Each serves or is out of service.
    ServeOrReport,
}

/// All ordered pairs of `count` members.
pub(crate) fn routes(count: usize) -> impl Iterator<Item = (usize, usize)> {
    (0..count).flat_map(move |from| (0..count).map(move |to| (from, to))).filter(|it| it.0 != it.1)
}

/// Breaks dialing. Then either the leader fails, or some connections do.
pub(crate) async fn inject(world: &World, hosts: &[Arc<Host>]) -> Expected {
    let mut rng = Rng::with_seed(world.plan.seed ^ 0xd1a1_fa11);
    let link = Link::default();
    let distance_max = world.plan.election_timeout / 8 - link.delay_max;
    let distance = distance_max * rng.u32(0..=2) / 2;
    world.net.set_distance(distance);
    // Without the noise of the plan, whose delays would exceed the permitted round trip.
    for (from, to) in routes(hosts.len()) {
        world.net.change(from, to, |old| *old = link);
    }
    // Members that have just started must connect first.
    sleep(std::time::Duration::from_secs(3)).await;
    for (from, to) in routes(hosts.len()) {
        let dialing = if rng.bool() { Dialing::Fails } else { Dialing::Hangs };
        world.net.change(from, to, |link| link.dialing = dialing);
    }
    world.log.record("nemesis", format_args!("breaks dialing at a distance of {distance:?}"));
    if let Some(leader) = spare_leader(hosts).filter(|_| rng.bool()) {
        match rng.u8(..4) {
            0 => leader.stop().await,
            1 => leader.crash(Crash::Kill).await,
            2 => leader.crash(Crash::PowerLoss).await,
            _ => leader.pause(true),
        }
        return Expected::Serve { except: leader.number };
    }
    for (from, to) in routes(hosts.len()) {
        let tenths = [0, 0, 5, 10][rng.usize(..4)];
        world.log.record("nemesis", format_args!("resets {tenths}0 % from m{from} to m{to}"));
        world.net.reset_dialed(from, to, |_| rng.u8(..10) < tenths);
    }
    Expected::ServeOrReport
}

/// Ends the fault.
pub(crate) fn heal(world: &World, hosts: &[Arc<Host>]) {
    world.log.record("nemesis", "repairs dialing");
    world.net.set_distance(world.plan.distance);
    world.net.heal();
    hosts.iter().for_each(|host| host.pause(false));
}

/// The leader, if the other running voters are a majority.
fn spare_leader(hosts: &[Arc<Host>]) -> Option<&Arc<Host>> {
    let leader = hosts.iter().find(|host| host.leads())?;
    let mut voters = leader.with(|member, _| member.node().members())?;
    voters.retain(|member| member.is_voter);
    let runs = |id| hosts.iter().any(|host| host.is_up() && host.id() == Some(id));
    let running = voters.iter().filter(|voter| runs(voter.id)).count();
    (running > voters.len() / 2 + 1).then_some(leader)
}
