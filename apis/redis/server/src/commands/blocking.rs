//! Blocking commands: BLPOP and others that wait until a key has data.
//!
//! A blocking command is executed through the log, and is retried whenever one of its keys is written. No element is
//! lost if the member fails while a client waits. Clients of the same member are served in the order in which they
//! started to wait.

use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_member::Error;
use quorate_redis::reply::{Data, Error as Refusal, Reply};
use quorate_redis::{command, consumer_group, known_ids};
use quorate_tasks::clock;

use crate::batch::to_redis_error;
use crate::connection::Connection;
use crate::service::{AwaitedKeys, Message};
use crate::session::{Call, Incoming, Session};

/// Why a wait has ended.
enum Wakeup {
    /// A key was written; the command can be tried again.
    Ready {
        /// Whether all clients that are blocked on the key were woken, not just this one.
        is_for_all: bool,
    },
    Timeout,
    /// CLIENT UNBLOCK with ERROR.
    Unblocked,
    Disconnected,
}

fn is_wrong_type(reply: Option<&Reply>) -> bool {
    matches!(reply, Some(Reply::Error(error)) if *error == Refusal::WRONG_TYPE)
}

impl Session {
    /// Executes a blocking command. Returns `None` if the client disconnects meanwhile.
    pub(crate) async fn run_blocking(
        &mut self,
        mut call: Call,
        connection: &mut Connection,
    ) -> Option<Reply> {
        let (keys, seconds): (Vec<Data>, f64) = match call.spec.awaited_keys(&call.arguments) {
            Ok(Some((keys, seconds))) => (keys.iter().map(|key| key[..].into()).collect(), seconds),
            Ok(None) => {
                let began = clock::now();
                let reply = self.try_execute(vec![(call.clone(), self.database)]).await.pop();
                self.record(&call, clock::now() - began, reply.as_ref());
                return reply;
            }
            Err(error) => return Some(Reply::Error(error)),
        };
        let until =
            (seconds > 0.0).then(|| clock::now() + Duration::from_secs_f64(seconds.min(1e9)));
        let pubsub = std::sync::Arc::clone(self.api.service.pubsub());
        let number = self.database;
        pubsub.yield_to_woken(|| keys.iter().map(|key| (number, Data::clone(key))).collect()).await;
        let group = consumer_group(&call.arguments).map(|group| Data::from(&group[..]));
        let keys = std::sync::Arc::new(AwaitedKeys { database: number, keys, group });
        // Store the keys in the session, so that its `Drop` can end the wait if the client is evicted.
        self.awaited = Some(std::sync::Arc::clone(&keys));
        self.charge();
        if self.memory.consumer().is_evicted() {
            self.awaited = None;
            return None;
        }
        // Register before the first attempt, so that a write right after the attempt is not missed.
        pubsub.block_on(self.subscriber(), &keys).await;
        self.entry.info.lock().may_block = true;
        // Clear any CLIENT UNBLOCK that arrived while the previous command was being served.
        self.entry.unblock_reason.store(0, Relaxed);
        let reply = match self.resolve_ids(&mut call).await {
            Ok(()) => self.retry_until(&call, &keys, until, connection).await,
            Err(error) => Some(Reply::Error(to_redis_error(&error))),
        };
        {
            let mut info = self.entry.info.lock();
            (info.may_block, info.is_blocked) = (false, false);
        }
        pubsub.unblock(self.subscriber(), &keys).await;
        self.awaited = None;
        reply
    }

    /// Replaces `$` in XREAD with the stream's current last id. Otherwise each retry would resolve `$` again, although
    /// it must mean the last id at the time the command arrived.
    async fn resolve_ids(&self, call: &mut Call) -> Result<(), Error> {
        if call.spec.name == "xread" {
            let resolve = |view: &quorate_redis::View<'_>| known_ids(view, &call.arguments);
            call.arguments =
                self.api.service.read(&self.client, self.database, false, resolve).await?;
        }
        Ok(())
    }

    /// Executes `call` until it returns data. Returns `None` if the client disconnects meanwhile.
    async fn retry_until(
        &mut self,
        call: &Call,
        keys: &AwaitedKeys,
        until: Option<Instant>,
        connection: &mut Connection,
    ) -> Option<Reply> {
        let number = self.database;
        let mut took = Duration::ZERO;
        let mut is_first = true;
        let mut passes_on = false;
        let reply = loop {
            let began = clock::now();
            let mut reply = self.try_execute(vec![(call.clone(), number)]).await.pop();
            let mut waits_for_other_type = false;
            if !is_first && is_wrong_type(reply.as_ref()) && call.spec.name != "xreadgroup" {
                (reply, waits_for_other_type) = self.retry_with_types(call, &keys.keys).await;
            }
            took += clock::now().saturating_duration_since(began);
            let is_empty = matches!(reply, Some(Reply::Null | Reply::NullArray));
            if !is_empty && !waits_for_other_type {
                break reply;
            }
            if let Some(subscriber) = self.subscriber.as_ref().filter(|_| !is_first) {
                let pubsub = self.api.service.pubsub();
                if waits_for_other_type && passes_on {
                    pubsub.pass_on(subscriber, keys).await;
                }
                pubsub.mark_retried(subscriber);
            }
            is_first = false;
            self.entry.info.lock().is_blocked = true;
            match self.wait_for_wakeup(until, connection).await {
                Wakeup::Ready { is_for_all } => passes_on = !is_for_all,
                // As in Redis, every blocking command replies to a timeout with a null array.
                Wakeup::Timeout => break Some(Reply::NullArray),
                Wakeup::Unblocked => {
                    break Some(Reply::Error(Refusal::new(
                        "UNBLOCKED client unblocked via CLIENT UNBLOCK",
                    )));
                }
                Wakeup::Disconnected => break None,
            }
        };
        self.record(call, took, reply.as_ref());
        reply
    }

    /// Retries a `call` that has failed with WRONGTYPE. Returns its reply and whether to keep waiting. If the error
    /// persists, the client keeps waiting as long as none of `keys` has the type that the command expects. If one of
    /// them does have that type, the client gets the error, as in Redis. That happens, for example, when only the
    /// destination of BLMOVE has the wrong type.
    async fn retry_with_types(&mut self, call: &Call, keys: &[Data]) -> (Option<Reply>, bool) {
        let awaited = match call.spec.name {
            "xread" => "stream",
            name if name.starts_with("bz") => "zset",
            _ => "list",
        };
        let Some((spec, _)) = command::find(b"type") else { return (None, false) };
        let type_of = |key: &Data| {
            let arguments = vec![Bytes::from_static(b"type"), Bytes::copy_from_slice(key)];
            (Call { spec, full_name: spec.name, arguments }, self.database)
        };
        let calls = std::iter::once((call.clone(), self.database)).chain(keys.iter().map(type_of));
        let mut replies = self.try_execute(calls.collect()).await.into_iter();
        let reply = replies.next();
        let waits = is_wrong_type(reply.as_ref())
            && !replies.any(|it| matches!(it, Reply::Status(name) if name == awaited));
        (reply, waits)
    }

    /// Records statistics. `took` excludes the time spent waiting.
    fn record(&self, call: &Call, took: Duration, reply: Option<&Reply>) {
        self.api.registry.stats.ran(call.spec.name, took, reply);
        self.api.registry.record_duration(Some(&self.entry), took, || call.arguments.clone());
    }

    /// Waits until the command can be tried again, or has to end.
    async fn wait_for_wakeup(
        &mut self,
        until: Option<Instant>,
        connection: &mut Connection,
    ) -> Wakeup {
        loop {
            let entry = std::sync::Arc::clone(&self.entry);
            tokio::select! {
                // Check the connection first, so that no element is removed for a client that has disconnected.
                biased;
                // Any further commands that arrive stay in the input buffer until the wait is over.
                is_open = connection.receive() => {
                    if !matches!(is_open, Ok(true)) {
                        return Wakeup::Disconnected;
                    }
                }
                message = self.next_message() => match message {
                    Some(Incoming::Message(Message::KeyReady)) => {
                        return Wakeup::Ready { is_for_all: false };
                    }
                    Some(Incoming::Message(Message::KeyReadyForAll)) => {
                        return Wakeup::Ready { is_for_all: true };
                    }
                    Some(message) => {
                        if !matches!(self.push_message(message, connection).await, Ok(true)) {
                            return Wakeup::Disconnected;
                        }
                    }
                    None => return Wakeup::Disconnected,
                },
                () = entry.wake.notified() => {
                    if entry.is_killed.load(Relaxed) {
                        return Wakeup::Disconnected;
                    }
                    match entry.unblock_reason.swap(0, Relaxed) {
                        1 => return Wakeup::Timeout,
                        2 => return Wakeup::Unblocked,
                        _ => {}
                    }
                }
                () = sleep_until(until) => return Wakeup::Timeout,
            }
        }
    }
}

/// Waits until `until`; forever if that is `None`.
pub(crate) async fn sleep_until(until: Option<Instant>) {
    match until {
        Some(until) => tokio::time::sleep_until(until.into()).await,
        None => std::future::pending().await,
    }
}
