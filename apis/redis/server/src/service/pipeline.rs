//! Splits long pipelines over several log entries, because a member does nothing else while it applies an entry.
//!
//! The split is based on estimated durations. The duration of a script is only known once it runs. So each entry
//! has a time budget. Commands that exceed the budget are *deferred*: they are not executed, and this member proposes
//! them again. A connection has one part of its pipeline in flight at a time, which preserves the order of its commands.

use std::collections::VecDeque;

use quorate_member::{Client, Error};
use quorate_proto::quorate::command::{RedisCommand, RedisCommands};
use quorate_redis::cost::TimeEstimate;
use quorate_redis::is_deferrable;
use quorate_redis::reply::{Error as Refusal, Reply};
use quorate_state::State;

use super::RedisService;

/// Commands of a pipeline are batched into one log entry or one read until their estimated total duration reaches this
/// limit.
const PART_MICROS: u64 = 10_000;
/// The assumed duration of a script. Typical job-queue scripts take less, and the run time of each script is limited.
const SCRIPT_MICROS: u64 = 100;
/// A command is deferred if other clients have used up the time budget of its entry. If that happens this many times in
/// a row, the command fails without having been executed.
const ATTEMPTS_MAX: usize = 100;

/// The result of a part of a pipeline.
#[derive(Debug, Default)]
pub struct WrittenPart {
    /// The replies to the leading commands that were executed. There is at least one reply.
    pub replies: Vec<Reply>,
    /// The remaining commands, which were not executed, split into new parts.
    pub deferred: VecDeque<Vec<RedisCommand>>,
}

impl RedisService {
    /// Executes as many of `commands` as fit into the budget of one log entry.
    ///
    /// # Errors
    /// See [`Writes::propose`](quorate_member::Writes::propose).
    pub async fn write_part(
        &self,
        client: &Client,
        commands: Vec<RedisCommand>,
    ) -> Result<WrittenPart, Error> {
        let commands = RedisCommands { commands, ..RedisCommands::default() };
        Ok(self.write_some(client, commands).await?.expect("no key is watched"))
    }

    /// Proposes `commands` until at least one is executed. `None` if a watched key has changed.
    pub(super) async fn write_some(
        &self,
        client: &Client,
        mut commands: RedisCommands,
    ) -> Result<Option<WrittenPart>, Error> {
        if !commands.commands.iter().any(|it| is_deferrable(&it.arguments)) {
            let replies = self.propose_once(client, commands).await?;
            return Ok(replies.map(|replies| WrittenPart { replies, deferred: VecDeque::new() }));
        }
        for attempt in 0..ATTEMPTS_MAX {
            let admitted = (attempt > 0).then(|| client.admitted());
            let client = admitted.as_ref().unwrap_or(client);
            let Some(replies) = self.propose_once(client, commands.clone()).await? else {
                return Ok(None);
            };
            if !replies.is_empty() {
                let rest = commands.commands.split_off(replies.len());
                let parts = growing_parts(rest, replies.len()).into_iter();
                let deferred = parts.flat_map(|part| self.split_pipeline(part)).collect();
                return Ok(Some(WrittenPart { replies, deferred }));
            }
        }
        Err(Error::TooManyRequests)
    }

    /// Splits a pipeline into parts that are short enough not to delay other clients.
    pub fn split_pipeline(&self, commands: Vec<RedisCommand>) -> Vec<Vec<RedisCommand>> {
        if commands.is_empty() {
            return Vec::new();
        }
        // While a long script is being applied, the state is locked and the sizes of the keys cannot be read. Each
        // command whose cost depends on those sizes then becomes a part of its own.
        let costs = fixed_costs(&commands, SCRIPT_MICROS).unwrap_or_else(|| {
            let state = self.node.state.try_read_briefly();
            let cost = |command| cost_of(command, state.as_deref(), SCRIPT_MICROS);
            commands.iter().map(|command| cost(command).unwrap_or(PART_MICROS)).collect()
        });
        if costs.iter().all(|micros| *micros == 0) {
            return vec![commands];
        }
        let mut parts = vec![Vec::new()];
        let mut micros = 0;
        for (command, cost) in commands.into_iter().zip(costs) {
            if micros + cost >= PART_MICROS && parts.last().is_some_and(|part| !part.is_empty()) {
                parts.push(Vec::new());
                micros = 0;
            }
            micros += cost;
            parts.last_mut().expect("there is always a last part").push(command);
        }
        parts
    }

    /// The longest estimated duration of a command or transaction in one log entry, in microseconds.
    pub fn micros_max(&self) -> u64 {
        self.member.options().election_timeout.as_micros() as u64 / 2
    }

    /// The estimated duration above which a pop or a trim is split. Estimates leave out cache misses and undoing, so
    /// the meter counts up to six times as much against the time limit.
    pub fn unsplit_micros_max(&self) -> u64 {
        let time_limit = self.member.options().command_time_limit;
        self.micros_max().min(time_limit.as_micros() as u64 / 6)
    }

    /// Refuses `commands` if they would block every member for so long that followers could start an election. In that
    /// case, returns one error reply per command.
    pub(super) async fn refuse_expensive(&self, commands: &[RedisCommand]) -> Option<Vec<Reply>> {
        let costs = match fixed_costs(commands, 0) {
            Some(costs) => costs,
            None => {
                let state = self.member.reads.state().await;
                commands.iter().filter_map(|it| cost_of(it, Some(&state), 0)).collect()
            }
        };
        if costs.iter().sum::<u64>() <= self.micros_max() {
            return None;
        }
        Some(vec![Reply::Error(Refusal::TOO_EXPENSIVE); commands.len()])
    }
}

/// Splits deferred commands into parts that double in length. The first part has `executed` commands, the number that
/// the last entry managed to execute. Doubling bounds the cost in both extremes. If all commands are slow, each command
/// is proposed O(log n) times. If the remaining commands are fast, they need only O(log n) entries.
fn growing_parts<T>(commands: Vec<T>, executed: usize) -> Vec<Vec<T>> {
    let mut commands = commands.into_iter();
    let mut parts = Vec::new();
    while commands.len() > 0 {
        parts.push(commands.by_ref().take(executed << parts.len()).collect());
    }
    parts
}

/// The estimated duration of each command in microseconds; `None` if one of them depends on the sizes of its keys.
fn fixed_costs(commands: &[RedisCommand], script_micros: u64) -> Option<Vec<u64>> {
    commands.iter().map(|command| cost_of(command, None, script_micros)).collect()
}

/// The estimated duration of `command` in microseconds. Returns `None` if the duration depends on the sizes of the
/// command's keys and no `state` is given.
fn cost_of(command: &RedisCommand, state: Option<&State>, script_micros: u64) -> Option<u64> {
    let RedisCommand { database, arguments } = command;
    let of_keys = |state: &State| state.redis(0, 0, 0).cost(*database as usize, arguments);
    let cost = TimeEstimate::fixed(arguments).or_else(|| state.map(of_keys))?;
    Some(quorate_base::limits::estimated(
        if cost.is_script { script_micros } else { cost.micros },
        0,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_commands_are_executed_in_order_and_rarely_sent_again() {
        let mut parts = VecDeque::from([(0..1000).collect::<Vec<u32>>()]);
        let mut executed = Vec::new();
        let mut sent = 0;
        while let Some(mut part) = parts.pop_front() {
            sent += part.len();
            executed.push(part.remove(0));
            growing_parts(part, 1).into_iter().rev().for_each(|part| parts.push_front(part));
        }
        assert!(executed.into_iter().eq(0..1000));
        assert!(sent < 10_000, "{sent} commands were sent");
    }
}
