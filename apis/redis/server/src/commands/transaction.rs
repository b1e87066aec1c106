//! Transactions: MULTI, EXEC, DISCARD and WATCH.

use bytes::Bytes;
use quorate_base::limits;
use quorate_proto::quorate::command::RedisCommand;
use quorate_redis::command::{self, Run};
use quorate_redis::reply::{Data, Error, Replies, Reply};
use quorate_tasks::clock;

use super::client::no_touch_setting;
use super::pubsub::published_channel;
use crate::batch::{to_redis_error, touches_keys, uses_memory};
use crate::connection::Connection;
use crate::dispatch::is_in_transaction;
use crate::output::memory_bytes;
use crate::service::KEYS_AT_ONCE;
use crate::session::{Call, SeenKey, Session, Transaction, Watched};

/// The maximum memory for the replies to a transaction's commands that are not on keys, such as COMMAND and INFO.
/// Further such commands are refused.
const DISPATCHED_BYTES_MAX: usize = 64 << 20;

impl Session {
    pub(crate) fn multi(&mut self) -> Reply {
        if self.transaction.is_some() {
            return Reply::Error(Error::new("ERR MULTI calls can not be nested"));
        }
        self.transaction = Some(Transaction::default());
        self.update_info();
        Reply::OK
    }

    /// Marks the transaction, if there is one, so that EXEC fails.
    pub(crate) fn abort_transaction(&mut self) {
        if let Some(transaction) = &mut self.transaction {
            transaction.abort();
        }
    }

    pub(crate) fn unwatch(&mut self) -> Reply {
        self.watched = Watched::default();
        Reply::OK
    }

    pub(crate) fn discard(&mut self) -> Reply {
        if self.transaction.take().is_none() {
            return Reply::Error(Error::new("ERR DISCARD without MULTI"));
        }
        self.watched = Watched::default();
        self.update_info();
        Reply::OK
    }

    /// Queues a command until EXEC.
    pub(crate) async fn enqueue(&mut self, call: Call) -> Reply {
        if let Err(refusal) = self.check_queued(&call).await {
            self.abort_transaction();
            return Reply::Error(refusal);
        }
        if let Some(transaction) = &mut self.transaction {
            transaction.count(&call.arguments);
            // Count the watched keys too: they share one log entry with the commands.
            if transaction.bytes + self.watched.bytes > limits::REDIS_REQUEST_BYTES_MAX {
                transaction.abort();
                return Reply::Error(Error::new("ERR the transaction is too large"));
            }
            if !transaction.is_aborted {
                transaction.calls.push(call);
            }
        }
        Reply::Status("QUEUED".into())
    }

    /// Records the current versions of `keys`, for optimistic locking.
    pub(crate) async fn watch(&mut self, keys: &[Bytes]) -> Reply {
        let number = self.database;
        let bytes: usize = keys.iter().map(Watched::bytes_of).sum();
        if self.watched.bytes + bytes > limits::REDIS_REQUEST_BYTES_MAX {
            return Reply::Error(Error::new("ERR too many watched keys"));
        }
        let look = |view: &quorate_redis::View<'_>| {
            let next_version = view.newest();
            let seen = |key: &Bytes| SeenKey { version: view.version(key), next_version };
            keys.iter().map(seen).collect::<Vec<SeenKey>>()
        };
        let seen = self.api.service.read(&self.client, number, false, look).await;
        // Check permissions after the linearizable read, so that they are as up to date as the keys.
        for (at, key) in keys.iter().enumerate() {
            if at.is_multiple_of(KEYS_AT_ONCE) {
                yield_between_parts(at).await;
            }
            let read = [Bytes::from_static(b"exists"), key.clone()];
            if let Err(error) = self.api.service.permits(&self.client, number, &read).await {
                return Reply::Error(error);
            }
        }
        match seen {
            Ok(seen) => {
                let database = u32::try_from(number).unwrap_or(0);
                for (at, (key, seen)) in keys.iter().zip(seen).enumerate() {
                    yield_between_parts(at).await;
                    self.watched.add(database, key, seen);
                }
                Reply::OK
            }
            Err(error) => Reply::Error(to_redis_error(&error)),
        }
    }

    /// Returns the keyspace commands among `calls`, and a flag for each: whether eviction counts the command as an
    /// access to its keys. A queued SELECT or CLIENT NO-TOUCH applies to the commands after it.
    fn commands_on_keys(&self, calls: &[Call]) -> (Vec<RedisCommand>, Vec<bool>) {
        let mut database = self.database;
        let mut is_no_touch = self.entry.info.lock().is_no_touch;
        let mut commands = Vec::new();
        let mut are_uses = Vec::new();
        for call in calls {
            if call.spec.name == "select" {
                database = super::server::parse_database(&call.arguments[1]).unwrap_or(database);
            } else if let Some(is_on) = no_touch_setting(call) {
                is_no_touch = is_on;
            } else if is_in_transaction(call) {
                let database = u32::try_from(database).unwrap_or(0);
                are_uses.push(touches_keys(is_no_touch, &call.arguments));
                commands.push(RedisCommand { database, arguments: call.arguments.clone() });
            }
        }
        (commands, are_uses)
    }

    /// Executes the queued commands atomically, unless a watched key has changed.
    pub(crate) async fn exec(&mut self, connection: &mut Connection) -> Reply {
        let Some(transaction) = self.transaction.take() else {
            return Reply::Error(Error::new("ERR EXEC without MULTI"));
        };
        let watched = std::mem::take(&mut self.watched);
        self.update_info();
        if transaction.is_aborted {
            return Reply::Error(Error::new(
                "EXECABORT Transaction discarded because of previous errors.",
            ));
        }
        self.subscribe_early(&transaction.calls).await;
        let has_settings = transaction.calls.iter().any(is_config_set);
        let has_untracked_reads = self.begin_tracked_transaction(&transaction.calls);
        let reply = self.execute_transaction(transaction, watched, connection).await;
        if has_untracked_reads {
            self.invalidate_own_cache();
        }
        if has_settings {
            self.api.reload_settings().await;
        }
        self.end_early_subscriptions().await;
        reply
    }

    async fn execute_transaction(
        &mut self,
        transaction: Transaction,
        watched: Watched,
        connection: &mut Connection,
    ) -> Reply {
        let (commands, are_uses) = self.commands_on_keys(&transaction.calls);
        let on_keys = || transaction.calls.iter().filter(|call| is_in_transaction(call));
        let only_reads = on_keys().all(|call| !matches!(call.spec.run, Run::Write(_)));
        self.wait_while_paused(on_keys()).await;
        self.api.service.pubsub().yield_to_woken(|| keys_of(&commands)).await;
        self.trace_scripts(transaction.calls.iter().map(|call| call.spec.name)).await;
        let began = clock::now();
        let done = if only_reads && watched.is_empty() {
            let touches_keys = |at: usize| are_uses[at];
            let replies = self
                .api
                .service
                .read_all(&self.client, self.allows_stale, &commands, touches_keys)
                .await;
            replies.map(Some)
        } else {
            self.write_transaction(commands, watched).await
        };
        let mut replies = match done {
            Ok(Some(mut replies)) if !replies.is_empty() && replies.iter().all(is_aborted) => {
                return replies.swap_remove(0);
            }
            Ok(Some(replies)) => replies.into_iter(),
            Ok(None) => return Reply::NullArray,
            Err(error) => return Reply::Error(to_redis_error(&error)),
        };
        let took = clock::now().saturating_duration_since(began);
        let each = took / u32::try_from(transaction.calls.len().max(1)).unwrap_or(u32::MAX);
        let mut all = Vec::with_capacity(transaction.calls.len());
        let mut dispatched = 0;
        for call in transaction.calls {
            self.show_to_monitors(self.database, &call);
            // Commands that do not access keys were not part of the log entry, so they are handled here.
            if let Some(refusal) = refusal_in_exec(call.spec.name) {
                all.push(Reply::Error(Error::new(refusal)));
                continue;
            }
            if call.spec.name == "wait" {
                all.push(self.wait_in_exec(&call.arguments).into());
                continue;
            }
            if !is_in_transaction(&call) {
                all.extend(self.dispatch_queued(&call, &mut dispatched, connection).await);
                continue;
            }
            let mut reply = replies.next().expect("each command has a reply");
            self.show_recorded(&mut reply, false);
            self.count_receivers(&call, &mut reply);
            self.api.registry.stats.ran(call.full_name, each, Some(&reply));
            if is_config_set(&call) && reply == Reply::OK {
                self.warn_of_ignored_settings(&call.arguments);
            }
            all.push(reply);
        }
        all.iter_mut().for_each(|reply| self.add_remedy(reply));
        Reply::Array(all)
    }
}

impl Session {
    /// Executes a queued command that is not on keys. `bytes` is the size of the replies to such commands so far.
    async fn dispatch_queued(
        &mut self,
        call: &Call,
        bytes: &mut usize,
        connection: &mut Connection,
    ) -> Vec<Reply> {
        if *bytes > DISPATCHED_BYTES_MAX {
            return vec![Reply::Error(Replies::REFUSAL)];
        }
        // Let other clients run: a transaction can have a million such commands.
        tokio::task::yield_now().await;
        let replies = Box::pin(self.dispatch(call, connection)).await;
        *bytes += memory_bytes(&replies);
        replies
    }

    /// Checks that a queued command is permitted and that there is memory for it, using only this member's local state.
    /// Every member repeats both checks when it applies the transaction.
    async fn check_queued(&mut self, call: &Call) -> Result<(), Error> {
        let Some(transaction) = &mut self.transaction else { return Ok(()) };
        if call.spec.name == "select" {
            let selected = super::server::parse_database(&call.arguments[1]).ok();
            transaction.database = selected.or(transaction.database);
        }
        if !is_in_transaction(call) {
            return Ok(());
        }
        let number = transaction.database.unwrap_or(self.database);
        self.api.service.permits(&self.client, number, &call.arguments).await?;
        if !uses_memory(call.spec) || std::mem::replace(&mut transaction.needs_memory, true) {
            return Ok(());
        }
        let stats = self.api.service.stats();
        let is_full = stats.bytes > stats.bytes_max;
        if is_full
            && self
                .api
                .service
                .setting("maxmemory-policy")
                .await
                .is_none_or(|policy| policy == "noeviction")
        {
            return Err(Error::OUT_OF_MEMORY);
        }
        Ok(())
    }

    /// Sets the reply of PUBLISH to the number of subscribers on this member. That number is not available while the
    /// log entry is applied. Subscribers on other members are not counted, because asking for them would take a round
    /// trip.
    fn count_receivers(&self, call: &Call, reply: &mut Reply) {
        if *reply == Reply::Integer(0)
            && let Some(channel) = published_channel(call)
        {
            *reply = Reply::count(self.receivers_of(&channel));
        }
    }

    /// Executes the commands through the log, all or nothing. Returns `None` if a key in `watched` has changed.
    async fn write_transaction(
        &self,
        commands: Vec<RedisCommand>,
        watched: Watched,
    ) -> Result<Option<Vec<Reply>>, quorate_member::Error> {
        if self.has_created(&watched).await? {
            return Ok(None);
        }
        let commands = quorate_proto::quorate::command::RedisCommands {
            commands,
            watched: watched.into_vec(),
            is_transaction: true,
            ..Default::default()
        };
        self.api.service.write(&self.client, commands).await
    }

    /// Whether a key that did not exist at WATCH has been created since. When the transaction is applied, only versions
    /// are compared, and a missing key has no version. That comparison therefore overlooks a key that was created and
    /// then deleted again. This member can detect that case, because it has applied all entries since WATCH.
    async fn has_created(&self, watched: &Watched) -> Result<bool, quorate_member::Error> {
        if watched.missing().next().is_none() {
            return Ok(false);
        }
        let look = |view: &quorate_redis::View<'_>| {
            watched.missing().any(|(database, key, next_version)| {
                view.of(database).has_existed_since(key, next_version)
            })
        };
        self.api.service.read(&self.client, self.database, false, look).await
    }
}

/// Yields to other clients after every [`KEYS_AT_ONCE`] keys. `at` is the position of the current key in the command.
async fn yield_between_parts(at: usize) {
    if at > 0 && at.is_multiple_of(KEYS_AT_ONCE) {
        tokio::task::yield_now().await;
    }
}

fn is_config_set(call: &Call) -> bool {
    call.spec.name == "config" && is_in_transaction(call)
}

/// Whether `reply` means that the command's transaction was refused.
fn is_aborted(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(Error(text)) if text.starts_with(quorate_redis::ABORTED))
}

/// The error for a command that, as in Redis, can be queued but not executed in a transaction.
fn refusal_in_exec(command: &str) -> Option<&'static str> {
    match command {
        "monitor" => Some("ERR MONITOR isn't allowed for DENY BLOCKING client"),
        "ssubscribe" => Some("ERR SSUBSCRIBE isn't allowed for a DENY BLOCKING client"),
        _ => None,
    }
}

/// The keys of `commands` with their databases.
fn keys_of(commands: &[RedisCommand]) -> Vec<(usize, Data)> {
    let keys = commands.iter().flat_map(|it| {
        let spec = it.arguments.first().and_then(|name| command::find(name));
        let keys = spec.map_or(Vec::new(), |(spec, _)| spec.keys_of(&it.arguments));
        keys.into_iter().map(|key| (it.database as usize, Data::from(&key[..])))
    });
    keys.collect()
}
