//! Alarms. While an alarm is active, the cluster refuses some commands until an operator has resolved the cause.
//!
//! Alarms are part of the state, so that all members refuse the same commands. Reads are never refused.

use super::command::properties;
use super::response::Response;
use super::{RequestError, State};
use crate::kv::write::PendingWrites;
use crate::legacy;
use quorate_proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::etcdserverpb::{AlarmMember, AlarmRequest, AlarmType};
use quorate_proto::quorate::command::command::Body;

/// Whether `command` does nothing but expire Redis keys. An alarm must not refuse such a command, because a read of an
/// expired key waits until the command has been applied.
pub(crate) fn only_expires(command: &Body) -> bool {
    matches!(command, Body::Redis(it) if it.commands.is_empty() && it.evicted.is_empty())
}

impl State {
    /// The active alarms, ordered by type and member.
    pub fn alarms(&self) -> &[AlarmMember] {
        &self.cluster.alarms
    }

    fn is_active(&self, alarm: AlarmType) -> bool {
        self.alarms().iter().any(|active| active.alarm == i32::from(alarm))
    }

    /// Whether leases outlive their TTL for now. As in etcd, the CORRUPT alarm stops all new revisions, so that it can
    /// fence the source of a copy.
    pub fn is_expiry_suspended(&self) -> bool {
        self.is_active(AlarmType::Corrupt) && !legacy::expires_leases_when_corrupt(self.level())
    }

    /// Refuses `command` if an active alarm forbids it.
    pub(super) fn check_alarms(&self, command: &Body) -> Result<(), RequestError> {
        if self.alarms().is_empty() {
            return Ok(());
        }
        let properties = properties(command);
        let is_expiry =
            only_expires(command) && !legacy::refuses_redis_expiry_when_corrupt(self.level());
        if properties.changes_data && !is_expiry && self.is_active(AlarmType::Corrupt) {
            return Err(RequestError::Corrupt);
        }
        // Znodes are exempt: they have a quota of their own.
        let is_exempt = matches!(command, Body::Zookeeper(_))
            && !legacy::refuses_znodes_without_space(self.level());
        if properties.adds_data && !is_exempt && self.is_active(AlarmType::Nospace) {
            return Err(RequestError::NoSpace);
        }
        Ok(())
    }

    /// Activates or deactivates an alarm. As in etcd, both operations are idempotent: an alarm is never listed twice,
    /// and deactivating an inactive alarm is not an error.
    pub(super) fn change_alarm(
        &mut self,
        request: &AlarmRequest,
        pending: &mut PendingWrites,
    ) -> Response {
        let AlarmRequest { action, member_id, alarm } = *request;
        let requested = AlarmMember { member_id, alarm };
        let alarms = &mut self.cluster.alarms;
        let found = alarms.binary_search_by_key(&(alarm, member_id), |it| (it.alarm, it.member_id));
        let changed = match (AlarmAction::try_from(action), found) {
            (Ok(AlarmAction::Activate), _) if alarm == i32::from(AlarmType::None) => Vec::new(),
            (Ok(AlarmAction::Activate), Err(at)) => {
                alarms.insert(at, requested);
                vec![requested]
            }
            (Ok(AlarmAction::Activate), Ok(_)) => vec![requested],
            (Ok(AlarmAction::Deactivate), Ok(at)) => vec![alarms.remove(at)],
            _ => Vec::new(),
        };
        self.store_cluster(pending);
        Response::Alarm(changed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::level::Level;
    use crate::testing::own;
    use quorate_proto::quorate::command::{RedisCommand, RedisCommands};

    /// Regression: a read of a Redis key that had just expired was refused.
    #[test]
    fn keys_expire_while_the_corrupt_alarm_is_active() {
        let mut state = State::latest();
        let mut apply = |body: Body| state.run(own(body)).outcome;
        let alarm = AlarmType::Corrupt.into();
        let action = AlarmAction::Activate.into();
        apply(Body::Alarm(AlarmRequest { action, member_id: 1, alarm })).unwrap();
        apply(Body::Redis(RedisCommands::default())).unwrap();
        let arguments = ["SET", "k", "v"].map(Into::into).into();
        let commands = vec![RedisCommand { database: 0, arguments }];
        let set = Body::Redis(RedisCommands { commands, ..RedisCommands::default() });
        assert!(matches!(apply(set), Err(RequestError::Corrupt)));
    }

    #[test]
    fn old_entries_are_refused_as_in_their_release() {
        use quorate_zookeeper::{Caller, Command, Write};
        let writes = vec![Write::SetData { path: "/", data: Some(b"data"), version: -1 }];
        let set_znode = Command::Write { caller: Caller::default(), writes };
        for (alarm, command, last_refusing) in [
            (AlarmType::Corrupt, Body::Redis(RedisCommands::default()), 1),
            (AlarmType::Nospace, Body::Zookeeper(set_znode.encode().into()), 2),
        ] {
            let is_refused = [last_refusing, last_refusing + 1].map(|level| {
                let mut state = State::at_level(Level(level));
                let action = AlarmAction::Activate.into();
                let activate = AlarmRequest { action, member_id: 1, alarm: alarm.into() };
                state.run(own(Body::Alarm(activate)));
                state.run(own(command.clone())).outcome.is_err()
            });
            assert_eq!(is_refused, [true, false], "{alarm:?}");
        }
    }
}
