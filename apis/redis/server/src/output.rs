//! Encodes replies into a connection's output, and first waits for memory if necessary.
//!
//! A reply shares most of its data with the stored values, so it needs little memory until it is encoded. Reads reserve
//! the memory for the encoding before they return (see `batch`). For all other commands, this module waits for the
//! memory after the command has run. If there is none, the reply is sent in pieces, because it cannot be produced
//! again.

use std::sync::Arc;

use quorate_base::memory::Charge;
use quorate_redis::reply::{Data, Reply};
use quorate_redis::resp::pieces::Pieces;

use super::connection::Connection;
use super::session::Session;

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
    /// Appends `replies` to the output, and returns by how much it has grown.
    pub(super) async fn write_replies(
        &mut self,
        mut replies: Vec<Reply>,
        connection: &mut Connection,
    ) -> usize {
        let reserved = self.reply_memory.take();
        if replies.is_empty() {
            return 0;
        }
        replies.iter_mut().for_each(|reply| self.add_remedy(reply));
        let mut memory = reserved.unwrap_or_else(|| Charge::new(self.memory.consumer()));
        if !memory.try_reserve(memory_bytes(&replies)) {
            let own: usize = replies.iter().map(own_bytes).sum();
            // Count at most as much as for an oversized response. Evicting the client would lose popped elements.
            memory.hold(own.min(memory.consumer().buffered_bytes_max()));
            let encoded = replies.iter().map(Reply::bytes).sum();
            // Box this rarely used future, so that it does not enlarge the future of every call.
            if Box::pin(connection.send_during(memory.reserve(encoded))).await.is_err() {
                let pieces = Pieces::new(self.version, replies);
                self.is_closing |= Box::pin(connection.send_pieces(pieces)).await.is_err();
                return 0;
            }
        }
        let before = connection.unsent_bytes();
        connection.write(self.version, replies, memory).await;
        connection.unsent_bytes() - before
    }
}
