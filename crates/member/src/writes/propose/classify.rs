//! Chooses the lane of a command. A wrong choice only costs latency.

use std::sync::Weak;
use std::sync::atomic::Ordering::Relaxed;

use prost::Message;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{RequestOp, TxnRequest};
use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::command::{Command, Group};
use quorate_state::{Api, ApplyPlan, Preloaded, State, model_command};
use quorate_tasks::clock;

use super::Proposer;
use super::lane::{Lane, SMALL_BYTES_MAX};
use crate::hooks::Hooks;
use crate::time_slice::Connection;

/// Commands above this size are expensive, because replicating them delays the entries behind them. With the default
/// request size limit, no etcd request is this large.
/// Without this limit, `put_follows_at_most_one_huge_value_or_open_ended_txn` fails.
const LARGE_BYTES_MAX: usize = 2 * 1024 * 1024;

impl Proposer {
    /// The lane in which `command` is queued.
    ///
    /// Among distant members, brief commands are pipelined like small ones. Past durations cannot decide that: a script
    /// may turn slow with other arguments, and a whole pipeline of it would be in the log before the first one runs.
    pub(super) fn lane_of(
        &self,
        command: &Command,
        bytes: usize,
        connection: Option<&Connection>,
    ) -> Lane {
        let lane = lane_by_form(command, bytes, &self.hooks);
        // Only a small command that looks expensive can earn a better lane.
        // Without the size limit, `huge_values_are_throttled_but_do_not_time_out` fails.
        if lane != Lane::Heavy || bytes > SMALL_BYTES_MAX {
            return lane;
        }
        let is_light = connection.is_some_and(|connection| connection.probation.load(Relaxed) == 0);
        let lane = if is_light { Lane::Light } else { Lane::Heavy };
        let Some(node) = self.node.get().and_then(Weak::upgrade) else { return lane };
        let may_pipeline = !node.health.pipeline_latency().is_zero()
            && self.queue.lock().trusts_brief(clock::now());
        let is_short = |state: &State| {
            state.plan([(command, true)], &Preloaded::default()) != ApplyPlan::Offload
        };
        let hooks = self.hooks.of(Api::of(command)).zip(command.body.as_ref());
        // The estimate takes time, so skip it if it would make little difference.
        let is_worth_estimating = may_pipeline || !is_light;
        // A command is brief if its front end says so, or else if the estimate does.
        // Without the estimate, `deletions_of_short_ranges_take_one_round_trip` fails.
        let is_brief = hooks.is_some_and(|(hooks, body)| hooks.is_brief(&node, body))
            || (is_worth_estimating && node.state.try_read().as_deref().is_some_and(is_short));
        match (is_brief, may_pipeline) {
            // `Brief` has one entry in flight at a time, so a command that may be pipelined goes to `Small`.
            // Without this, `requests_take_one_round_trip` fails.
            (true, true) => Lane::Small,
            (true, false) => Lane::Brief,
            (false, _) => lane,
        }
    }

    /// The lane that the origin of `group` has chosen, or else the most expensive lane of its commands. The
    /// lessor's groups have none.
    pub(super) fn lane_of_group(&self, group: &Group) -> Lane {
        let lanes = group
            .commands
            .iter()
            .map(|command| lane_by_form(command, command.encoded_len(), &self.hooks));
        Lane::of_sequence(group.sequence).or_else(|| lanes.max()).unwrap_or(Lane::Small)
    }
}

/// The lane that the form of `command` suggests. `bytes` is its encoded size.
fn lane_by_form(command: &Command, bytes: usize, hooks: &Hooks) -> Lane {
    match command.body.as_ref().map_or(Lane::Small, |body| lane_of_body(body, hooks)) {
        Lane::Small if bytes > LARGE_BYTES_MAX => Lane::Heavy,
        Lane::Small if bytes > SMALL_BYTES_MAX => Lane::Large,
        lane => lane,
    }
}

fn lane_of_body(command: &Body, hooks: &Hooks) -> Lane {
    match command {
        model_command!() => {
            hooks.of(Api::of_body(command)).map_or(Lane::Small, |hooks| hooks.lane(command))
        }
        Body::LeaseRenew(_) => Lane::Renewal,
        Body::LeaseRevoke(_) => Lane::Urgent,
        Body::DeleteRange(request) if !request.range_end.is_empty() => Lane::Heavy,
        Body::Txn(request) if is_open_ended(request) => Lane::Heavy,
        Body::Rollback(_) | Body::Import(_) => Lane::Heavy,
        Body::Put(_)
        | Body::DeleteRange(_)
        | Body::Txn(_)
        | Body::Copy(_)
        | Body::QueueCall(_)
        | Body::Retention(_)
        | Body::Compact(_)
        | Body::SkipRevisions(_)
        | Body::LeaseGrant(_)
        | Body::LeaseExpire(_)
        | Body::PublishMember(_)
        | Body::RaiseLevel(_)
        | Body::HoldLevel(_)
        | Body::RecordBackup(_)
        | Body::RateLimit(_)
        | Body::Logout(_)
        | Body::Alarm(_)
        | Body::Auth(_) => Lane::Small,
    }
}

/// Whether a Txn compares, reads or deletes a range of keys, or stores a value that it does not contain.
/// Without this check, `put_follows_at_most_one_huge_value_or_open_ended_txn` fails.
fn is_open_ended(txn: &TxnRequest) -> bool {
    let is_open = |operation: &RequestOp| match &operation.request {
        Some(Request::RequestRange(range)) => !range.range_end.is_empty(),
        Some(Request::RequestDeleteRange(delete)) => !delete.range_end.is_empty(),
        Some(Request::RequestTxn(nested)) => is_open_ended(nested),
        Some(Request::RequestPut(put)) => put.ignore_value,
        None => false,
    };
    txn.compare.iter().any(|compare| !compare.range_end.is_empty())
        || txn.success.iter().chain(&txn.failure).any(is_open)
}
