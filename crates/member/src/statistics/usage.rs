//! Writes by API and by user: their number, their size, and the time that they took to apply.
//!
//! Writes are counted when they are applied, so each member reports the writes of the whole cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use prost::Message;
use quorate_base::metrics::Writes;
use quorate_proto::quorate::command::Proposal;
use quorate_state::{Api, requests_in};

/// The number of users that are counted separately for each API. The first users to write get their own counters.
const USERS_MAX: usize = 100;

/// User names are truncated to this many bytes.
const NAME_BYTES_MAX: usize = 64;

/// The name under which further users are counted.
const OTHERS: &str = "(others)";

/// The name under which the members' own commands are counted, such as renewals and expiries.
const MEMBERS: &str = "(members)";

#[derive(Debug, Clone, Copy, Default)]
struct Totals {
    requests: u64,
    bytes: u64,
    apply_time: Duration,
}

/// Totals since the member started.
#[derive(Debug, Default)]
pub struct Usage(Mutex<BTreeMap<Api, BTreeMap<String, Totals>>>);

impl Usage {
    /// Records that applying an entry took `took`. The time is divided equally among the entry's commands. That is
    /// accurate enough, because once entries become slow, expensive commands get an entry each.
    pub(crate) fn applied(&self, proposal: &Proposal, took: Duration) {
        let count: usize = proposal.groups.iter().map(|group| group.commands.len()).sum();
        let Some(each) = took.checked_div(u32::try_from(count).unwrap_or(u32::MAX)) else { return };
        let mut by_api = self.0.lock();
        for group in &proposal.groups {
            let runs = group.commands.chunk_by(|one, next| {
                (Api::of(one), one.is_own, &one.user) == (Api::of(next), next.is_own, &next.user)
            });
            for run in runs {
                // Epoch 0 marks the groups that a member writes on its own behalf. Groups of clients have a nonzero
                // epoch.
                let is_own = run[0].is_own || group.epoch == 0;
                let user = if is_own { MEMBERS } else { &run[0].user };
                let totals = totals_of(by_api.entry(Api::of(&run[0])).or_default(), user);
                for command in run {
                    totals.requests += command.body.as_ref().map_or(0, requests_in) as u64;
                    totals.bytes += command.encoded_len() as u64;
                    totals.apply_time += each;
                }
            }
        }
    }

    /// The number of writes of all clients, without the members' own commands.
    pub fn client_writes(&self) -> u64 {
        let by_api = self.0.lock();
        let clients = by_api.values().flatten().filter(|(user, _)| *user != MEMBERS);
        clients.map(|(_, totals)| totals.requests).sum()
    }

    /// The totals of each API and user.
    pub fn writes(&self) -> Vec<Writes> {
        let mut all = Vec::new();
        for (api, users) in &*self.0.lock() {
            for (user, &Totals { requests, bytes, apply_time }) in users {
                all.push(Writes {
                    api: api.name(),
                    user: user.clone(),
                    requests,
                    bytes,
                    apply_time,
                });
            }
        }
        all
    }
}

fn totals_of<'u>(users: &'u mut BTreeMap<String, Totals>, name: &str) -> &'u mut Totals {
    let mut name = &name[..name.floor_char_boundary(NAME_BYTES_MAX)];
    if !users.contains_key(name) {
        if users.len() >= USERS_MAX {
            name = OTHERS;
        }
        users.entry(name.to_owned()).or_default();
    }
    users.get_mut(name).expect("it was just inserted")
}

#[cfg(test)]
mod tests {
    use quorate_proto::etcdserverpb::PutRequest;
    use quorate_proto::quorate::command::command::Body;
    use quorate_proto::quorate::command::{Command, Group};

    use super::*;

    #[test]
    fn number_of_labels_is_bounded_and_nothing_is_lost() {
        let put = |number| Command {
            user: format!("{number:03}{}", "é".repeat(100)),
            ..Command::from(Body::Put(PutRequest::default()))
        };
        let commands = (0..500).flat_map(|number| [put(number), put(number)]).collect();
        let groups = vec![Group { epoch: 1, commands, ..Group::default() }];
        let usage = Usage::default();
        usage.applied(&Proposal { groups, ..Proposal::default() }, Duration::from_secs(1));
        let writes = usage.writes();
        assert_eq!(writes.len(), USERS_MAX + 1);
        assert!(writes.iter().all(|writes| writes.user.len() <= NAME_BYTES_MAX));
        let others = writes.iter().find(|writes| writes.user == OTHERS).unwrap();
        assert_eq!((others.requests, others.apply_time), (800, Duration::from_millis(800)));
    }
}
