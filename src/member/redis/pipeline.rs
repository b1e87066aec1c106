//! Splits pipelines, because a member does nothing else while it applies a log entry.

use quorate_redis::cost::Cost;
use quorate_redis::reply::{Error as Refusal, Reply};

use super::super::Member;
use crate::pb::quorate::command::RedisCommand;
use crate::raft::Store;

/// Commands of a pipeline share a log entry or a read until their estimated total duration reaches this.
const PART_MICROS: u64 = 10_000;
/// The assumed duration of a script. Typical job-queue scripts take less, and the run time of each script is limited.
const SCRIPT_MICROS: u64 = 100;

impl Member {
    /// Splits a pipeline into parts that are short enough not to delay other clients.
    pub fn split_pipeline(&self, commands: Vec<RedisCommand>) -> Vec<Vec<RedisCommand>> {
        if commands.is_empty() {
            return Vec::new();
        }
        // While a long script is applied, the sizes of the keys are unknown. Each command that depends on them then
        // becomes a part of its own.
        let costs = fixed_costs(&commands, SCRIPT_MICROS).unwrap_or_else(|| {
            let state = self.node.replica().state.try_read_briefly();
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

    /// Returns errors for all of `commands` if they would block every member for so long that followers could start an
    /// election.
    pub(super) async fn refuse_expensive(&self, commands: &[RedisCommand]) -> Option<Vec<Reply>> {
        let costs = match fixed_costs(commands, 0) {
            Some(costs) => costs,
            None => {
                let state = self.read_state().await;
                commands.iter().filter_map(|it| cost_of(it, Some(&state), 0)).collect()
            }
        };
        let micros_max = self.options.election_timeout.as_micros() as u64 / 2;
        if costs.iter().sum::<u64>() <= micros_max {
            return None;
        }
        let refusal = Refusal::new(
            "ERR too expensive: the command would block all members; use smaller keys or fewer commands",
        );
        Some(vec![Reply::Error(refusal); commands.len()])
    }
}

/// The estimated duration of each command in microseconds; `None` if one of them depends on the sizes of its keys.
fn fixed_costs(commands: &[RedisCommand], script_micros: u64) -> Option<Vec<u64>> {
    commands.iter().map(|command| cost_of(command, None, script_micros)).collect()
}

/// The estimated duration of `command` in microseconds; `None` if it depends on the sizes of its keys and there is no
/// `state`.
fn cost_of(command: &RedisCommand, state: Option<&Store>, script_micros: u64) -> Option<u64> {
    let RedisCommand { database, arguments } = command;
    let of_keys = |state: &Store| state.redis(0, 0, 0).cost(*database as usize, arguments);
    let cost = Cost::fixed(arguments).or_else(|| state.map(of_keys))?;
    Some(if cost.is_script { script_micros } else { cost.micros })
}
