//! A minority of the voters stays slow, hung or damaged, while the others must serve.

use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;

use crate::sim::machines::host::{Crash, Host, World};
use crate::sim::plan::slow_flush;

/// How long the faults act before the majority is probed. A member takes three seconds to notice that it has stalled.
pub(crate) const ONSET: Duration = Duration::from_secs(4);

#[derive(Debug, Clone, Copy)]
enum Fault {
    Slow(Duration),
    LogHangs,
    StateHangs,
    Damaged,
}

/// The running voters, split into a bare majority and the rest.
pub(crate) struct Split<'w> {
    pub(crate) healthy: Vec<&'w Arc<Host>>,
    impaired: Vec<&'w Arc<Host>>,
}

impl<'w> Split<'w> {
    /// Impairs as many voters as the cluster can spare, usually including the leader. `None` if it can spare none.
    pub(crate) fn impair(world: &World, hosts: &'w [Arc<Host>]) -> Option<Split<'w>> {
        let mut rng = Rng::with_seed(world.plan.seed ^ 0x3190_7177);
        let leader = hosts.iter().find(|host| host.leads())?;
        let mut voters = leader.with(|member, _| member.node().members())?;
        voters.retain(|member| member.is_voter);
        let votes = |host: &Host| voters.iter().any(|voter| Some(voter.id) == host.id());
        let mut healthy: Vec<_> = hosts.iter().filter(|host| host.is_up() && votes(host)).collect();
        rng.shuffle(&mut healthy);
        if rng.bool() {
            healthy.sort_by_key(|host| host.leads());
        }
        let impaired = healthy.split_off(healthy.len().min(voters.len() / 2 + 1));
        for host in &impaired {
            let slow = Fault::Slow(slow_flush(&mut rng));
            let fault = [slow, Fault::LogHangs, Fault::StateHangs, Fault::Damaged][rng.usize(..4)];
            world.log.record("nemesis", format_args!("impairs {}: {fault:?}", host.name()));
            match fault {
                Fault::Slow(time) => host.set_flush_time(time),
                Fault::LogHangs => host.stall(Duration::from_secs(3600)),
                Fault::StateHangs => host.hang_state(true),
                Fault::Damaged => host.set_damaged(true),
            }
        }
        (!impaired.is_empty()).then_some(Split { healthy, impaired })
    }

    /// Ends the faults. That takes a restart, because a flush that hangs cannot be resumed.
    pub(crate) async fn heal(self) {
        for host in self.impaired {
            host.heal_disk();
            host.crash(Crash::Kill).await;
            host.start().await;
        }
    }
}
