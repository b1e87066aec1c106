//! Splits a command that removes or returns many elements into parts, so that other clients are served in between.
//!
//! **Invariant:** a write is split only if it is too long for one log entry. If one of its parts fails or has an
//! unknown outcome, the client gets an error that says so.

use std::time::Duration;

use quorate_base::memory::OutOfMemory;
use quorate_member::Error;
use quorate_proto::quorate::command::{RedisCommand, RedisCommands};
use quorate_redis::reply::Reply;
use quorate_redis::split::{Split, may_split};
use quorate_tasks::clock;

use super::batch::{WriteFailure, is_unknown, to_redis_error, touches_keys};
use super::output::memory_bytes;
use super::session::Session;

/// How long a part of a write that has begun waits for room in the member's queue. After that, the write fails.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);
const QUEUE_POLL: Duration = Duration::from_millis(10);

impl Session {
    /// Splits a long-running command into parts. Returns `None` if the command is short, or has to be executed as a
    /// whole. `is_write` is set if the parts will be executed through the log.
    pub(super) async fn split(
        &self,
        command: &RedisCommand,
        is_write: bool,
    ) -> Result<Option<Split>, Error> {
        if !may_split(&command.arguments) {
            return Ok(None);
        }
        let number = command.database as usize;
        let look = |view: &quorate_redis::View<'_>| {
            if is_write
                && view.fits_entry(&command.arguments, self.api.service.unsplit_micros_max())
            {
                return None;
            }
            view.split(&command.arguments)
        };
        // A possibly stale read is enough to tell whether the command is long.
        let split = self.api.service.read(&self.client, number, true, look).await?;
        if split.is_none() || !is_write {
            return Ok(split);
        }
        // The parts may not cover every key, so check the whole command: it must be refused if any of its keys is not
        // permitted.
        if self.api.service.permits(&self.client, number, &command.arguments).await.is_err() {
            return Ok(None);
        }
        // Split again with a linearizable read: the parts depend on which keys exist, and on their sizes.
        self.api.service.read(&self.client, number, false, look).await
    }

    /// Executes each part through the log. Returns `None` if another client has emptied the key in the meantime. The
    /// caller then executes the original command, which may find data under one of its other keys.
    pub(super) async fn write_split(
        &self,
        database: u32,
        mut split: Split,
    ) -> Result<Option<Reply>, WriteFailure> {
        let mut reply_bytes = 0;
        while let Some(arguments) = split.next_part() {
            let commands = vec![RedisCommand { database, arguments }];
            let part = RedisCommands { commands, ..RedisCommands::default() };
            let written = match split.has_begun() {
                false => self.api.service.write(&self.client, part).await,
                true => self.write_later_part(part).await,
            };
            match written {
                Ok(replies) => {
                    reply_bytes += replies.as_deref().map_or(0, memory_bytes);
                    replies.into_iter().flatten().for_each(|reply| split.add(reply));
                    // Stop at half of the free memory.
                    if !self.memory.consumer().has_room_for(reply_bytes / 3 * 2) {
                        split.stop_growing(to_redis_error(&OutOfMemory.into()));
                    }
                }
                Err(error) if split.has_begun() || is_unknown(&error) => {
                    let error = split.interrupted(&error.to_string(), is_unknown(&error));
                    return Err(WriteFailure::Partial(error));
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(split.into_reply().filter(|reply| !matches!(reply, Reply::Null | Reply::NullArray)))
    }

    /// Executes a part of a command that was admitted with its first part. Neither the rate limit nor a full queue
    /// refuses it. Nor does a lack of memory or disk space, because the commands that are split reserve none.
    async fn write_later_part(&self, part: RedisCommands) -> Result<Option<Vec<Reply>>, Error> {
        let client = self.client.admitted();
        let deadline = clock::now() + QUEUE_TIMEOUT;
        loop {
            match self.api.service.write(&client, part.clone()).await {
                Err(Error::TooManyRequests) if clock::now() < deadline => {
                    tokio::time::sleep(QUEUE_POLL).await;
                }
                written => return written,
            }
        }
    }

    /// Executes each part of a read-only command. Returns `None` if `reserve` refuses the memory for the reply to a
    /// part.
    pub(super) async fn read_split(
        &self,
        database: u32,
        mut split: Split,
        is_no_touch: bool,
        reserve: &mut impl FnMut(&[Reply]) -> bool,
    ) -> Result<Option<Vec<Reply>>, Error> {
        while let Some(arguments) = split.next_part() {
            let part = [RedisCommand { database, arguments }];
            let touches_keys = |_| touches_keys(is_no_touch, &part[0].arguments);
            let replies =
                self.api.service.read_all(&self.client, self.allows_stale, &part, touches_keys);
            let replies = replies.await?;
            if !reserve(&replies) {
                return Ok(None);
            }
            replies.into_iter().for_each(|reply| split.add(reply));
        }
        Ok(Some(split.into_reply().into_iter().collect()))
    }
}
