//! Encodes replies into a connection's output, and first waits for memory if necessary.
//!
//! A reply shares most of its data with the stored values, so it needs little memory until it is encoded. Reads reserve
//! the memory for the encoding before they return (see `batch`). For all other commands, this module waits for the
//! memory after the command has run.

use std::sync::Arc;

use quorate_redis::reply::{Data, Error, Reply};

use super::connection::Connection;
use super::session::Session;
use crate::memory::{Charge, SMALL_BYTES_MAX};

/// The error that is sent instead of a reply for which this member has no memory.
pub(super) const OMITTED: Error = Error::new(
    "OOM the reply does not fit into the memory of this member; request less at a time. If the command writes, it was \
     executed",
);

/// The memory that `replies` take together with their encoding.
pub(super) fn memory_bytes(replies: &[Reply]) -> usize {
    replies.iter().map(|reply| reply.bytes() + own_bytes(reply)).sum()
}

/// The memory that dropping `reply` would free. Shared data is not counted.
pub(super) fn own_bytes(reply: &Reply) -> usize {
    let unshared = |data: &Data| if Arc::strong_count(data) == 1 { data.len() } else { 0 };
    let more = match reply {
        Reply::Bulk(data) => unshared(data),
        Reply::Chunks(chunks) => chunks.iter().map(unshared).sum(),
        Reply::Array(all)
        | Reply::Map(all)
        | Reply::Set(all)
        | Reply::Pairs(all)
        | Reply::Named(all)
        | Reply::Push(all) => all.iter().map(own_bytes).sum(),
        other => return other.bytes(),
    };
    size_of::<Reply>() + more
}

impl Session {
    /// Appends `replies` to the output, and returns their encoded size.
    pub(super) async fn write_replies(
        &mut self,
        mut replies: Vec<Reply>,
        connection: &mut Connection,
    ) -> usize {
        let reserved = self.reply_memory.take();
        if replies.is_empty() {
            return 0;
        }
        let mut memory = reserved.unwrap_or_else(|| Charge::new(self.memory.consumer()));
        if !memory.try_reserve(memory_bytes(&replies)) {
            let own: usize = replies.iter().map(own_bytes).sum();
            memory.hold(own);
            let encoded = replies.iter().map(Reply::bytes).sum();
            // Box this rarely used future, so that it does not enlarge the future of every call.
            if Box::pin(connection.send_during(memory.reserve(encoded))).await.is_err() {
                self.omit_large(&mut replies);
            }
        }
        let before = connection.unsent_bytes();
        connection.write(self.version, replies, memory).await;
        connection.unsent_bytes() - before
    }

    /// Replaces the large replies by errors.
    fn omit_large(&mut self, replies: &mut [Reply]) {
        for reply in replies.iter_mut().filter(|reply| reply.bytes() > SMALL_BYTES_MAX / 16) {
            // If the omitted reply is a pub/sub message, the subscriber has missed it and must be disconnected.
            self.is_closing |= matches!(reply, Reply::Push(_));
            *reply = Reply::Error(OMITTED);
        }
    }
}
