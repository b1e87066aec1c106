//! Encodes and decodes large groups on another thread.
//!
//! Encoding and decoding a command with millions of arguments takes about a second. On the raft thread, that would
//! delay heartbeats and cause an election.

use bytes::Bytes;
use prost::Message;
use quorate_proto::quorate::command::{Group, Proposal};
use quorate_state::level::Level;
use quorate_tasks as tasks;
use tonic::Status;

use crate::WriteError;
use crate::proposal::EncodedGroups;

/// Messages up to this size are encoded and decoded on the raft thread.
pub(crate) const INLINE_BYTES_MAX: usize = 4 << 20;

/// Encodes the first group of `proposal` for forwarding. `bytes` is the approximate size.
pub async fn encode_first_group(
    proposal: &mut Proposal,
    bytes: usize,
) -> Result<Option<Bytes>, WriteError> {
    let encode = |proposal: &mut Proposal| Some(proposal.groups.first()?.encode_to_vec().into());
    if bytes <= INLINE_BYTES_MAX {
        return Ok(encode(proposal));
    }
    // Boxed, because this path is rare.
    Box::pin(on_other_thread(proposal, encode)).await
}

/// Encodes the groups of `proposal` in advance if their size, `bytes`, is too large to encode them on the raft thread.
pub async fn encode_if_large(
    level: Level,
    proposal: &mut Proposal,
    bytes: usize,
) -> Result<Option<EncodedGroups>, WriteError> {
    if bytes <= INLINE_BYTES_MAX {
        return Ok(None);
    }
    let encode = move |proposal: &mut Proposal| Some(EncodedGroups::new(level, proposal));
    Box::pin(on_other_thread(proposal, encode)).await
}

/// Decodes a group that a follower has forwarded.
pub(crate) async fn decode_group(encoded: Bytes) -> Result<Group, Status> {
    let decoded = match encoded.len() {
        0 => return Err(Status::invalid_argument("no group")),
        1..=INLINE_BYTES_MAX => Group::decode(encoded),
        _ => Box::pin(tasks::spawn_blocking(move || Group::decode(encoded)))
            .await
            .map_err(|_| Status::unavailable("the member is stopping"))?,
    };
    decoded.map_err(|error| Status::invalid_argument(error.to_string()))
}

/// Lends `proposal` to another thread. Not cancel-safe: cancellation would leave `proposal` empty.
async fn on_other_thread<T: Send + 'static>(
    proposal: &mut Proposal,
    work: impl FnOnce(&mut Proposal) -> T + Send + 'static,
) -> Result<T, WriteError> {
    let mut lent = std::mem::take(proposal);
    let done = tasks::spawn_blocking(move || (work(&mut lent), lent)).await;
    // The task can fail only when the member is stopping. It cannot fail by a panic, because a panic exits the process.
    let (result, returned) = done.map_err(|_| WriteError::Stopped)?;
    *proposal = returned;
    Ok(result)
}
