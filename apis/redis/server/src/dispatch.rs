//! The dispatch table for all commands that the keyspace does not execute: connection, server, pub/sub and blocking
//! commands.
//!
//! Their arity, flags and descriptions are mostly in `apis/redis/model/src/commands/session.rs`.

use bytes::Bytes;
use quorate_base::release;
use quorate_redis::command::{Run, Spec, flag};
use quorate_redis::reply::{Error, Reply};
use quorate_tasks::clock;

use super::commands::catalog;
use super::connection::Connection;
use super::session::{Call, ServerMode, Session};

/// Whether a RESP2 client can send the command while it is subscribed to channels.
pub(super) fn is_allowed_while_subscribed(spec: &Spec) -> bool {
    matches!(
        spec.name,
        "subscribe"
            | "unsubscribe"
            | "psubscribe"
            | "punsubscribe"
            | "ssubscribe"
            | "sunsubscribe"
            | "ping"
            | "quit"
            | "reset"
    )
}

/// Whether the command is executed immediately inside of MULTI, instead of being queued.
pub(super) fn is_immediate_in_multi(call: &Call) -> bool {
    matches!(call.spec.name, "multi" | "exec" | "discard" | "watch" | "quit" | "reset")
}

/// Whether EXEC executes the command atomically, together with the transaction's other keyspace commands. If not, the
/// connection executes the command after the keyspace commands.
pub(super) fn is_in_transaction(call: &Call) -> bool {
    let has_part = |part: &[u8]| call.arguments[1].eq_ignore_ascii_case(part);
    match call.spec.name {
        "config" => has_part(b"set"),
        "memory" => has_part(b"usage"),
        _ => !matches!(call.spec.run, Run::Session),
    }
}

/// Whether the command only reads or writes keys, so that it can be part of a batch. All other commands are handled by
/// [`Session::dispatch`].
pub(super) fn is_on_keys(call: &Call) -> bool {
    let is_dispatched = matches!(call.spec.name, "publish" | "spublish" | "config");
    is_in_transaction(call) && !is_dispatched && !call.spec.is(flag::BLOCKING)
}

impl Session {
    /// Executes a command for which [`is_on_keys`] is false. Usually returns one reply. Returns several replies for a
    /// command with several channels, and no reply if the client has disconnected meanwhile.
    pub(super) async fn dispatch(
        &mut self,
        call: &Call,
        connection: &mut Connection,
    ) -> Vec<Reply> {
        let arguments = &call.arguments;
        let began = clock::now();
        let replies = match call.spec.name {
            _ if call.spec.is(flag::BLOCKING) => {
                let reply = self.run_blocking(call.clone(), connection).await;
                self.is_closing |= reply.is_none();
                return reply.into_iter().collect();
            }
            name @ ("subscribe" | "psubscribe" | "ssubscribe") => {
                self.subscribe(name, arguments).await
            }
            name @ ("unsubscribe" | "punsubscribe" | "sunsubscribe") => {
                self.unsubscribe(name, arguments).await
            }
            _ => vec![self.dispatch_one(call, connection).await],
        };
        let took = clock::now().saturating_duration_since(began);
        self.api.registry.stats.ran(call.full_name, took, replies.first());
        // As in Redis, SLOWLOG shows the commands of a transaction instead of EXEC. WAIT is omitted because it only
        // waits. AUTH and HELLO are omitted because checking a password is slow by design: unauthenticated clients
        // could use them to push all other entries out of SLOWLOG.
        if !matches!(call.spec.name, "auth" | "exec" | "hello" | "wait") {
            self.api.registry.record_duration(Some(&self.entry), took, || arguments.clone());
        }
        replies
    }

    /// The table of commands with exactly one reply.
    async fn dispatch_one(&mut self, call: &Call, connection: &mut Connection) -> Reply {
        let arguments = &call.arguments;
        match call.spec.name {
            "acl" => self.acl(arguments).await.into(),
            "auth" => self.auth(arguments).await,
            "bgrewriteaof" => Reply::Status("Background append only file rewriting started".into()),
            "bgsave" => Reply::Status("Background saving started".into()),
            "client" => self.client_command(arguments).await.into(),
            "cluster" => self.cluster(arguments).await.into(),
            "command" => catalog::command(arguments),
            "config" => self.config(arguments).await,
            "debug" => self.debug(arguments).await.into(),
            "discard" => self.discard(),
            "echo" => Reply::text(&arguments[1]),
            "exec" => self.exec(connection).await,
            "function" => function(arguments),
            "hello" => self.hello(arguments).await,
            "info" if self.mode == ServerMode::Sentinel => self.sentinel_info(arguments).await,
            "info" => self.info(arguments).await,
            "lastsave" => Reply::Integer((clock::unix_ms() / 1000).cast_signed()),
            "latency" => self.api.registry.stats.latency(arguments).into(),
            "lolwut" => lolwut(),
            "memory" => self.memory(arguments).into(),
            "module" if arguments[1].eq_ignore_ascii_case(b"list") => Reply::Array(Vec::new()),
            "module" => Reply::Error(Error::new("ERR modules are not supported")),
            "monitor" => self.monitor().await.into(),
            "multi" => self.multi(),
            "ping" => self.ping(arguments),
            "publish" | "spublish" => self.publish(call).await,
            "pubsub" => self.pubsub(arguments).await,
            "quit" => self.quit(),
            name @ ("readonly" | "readwrite") => self.set_allows_stale(name == "readonly"),
            "replicaof" | "slaveof" => self.replicaof(arguments).await.into(),
            "reset" => self.reset(),
            "role" if self.mode == ServerMode::Sentinel => self.sentinel_role(),
            "role" => self.role(),
            "save" => Reply::OK,
            "select" => self.select(&arguments[1]),
            "sentinel" => self.sentinel(arguments).await.into(),
            "slowlog" => self.slowlog(arguments).await.into(),
            "time" => self.time().await,
            "unwatch" => self.unwatch(),
            "wait" => self.wait(arguments, connection).await.into(),
            "waitaof" => self.waitaof(arguments).into(),
            "watch" => self.watch(&arguments[1..]).await,
            name => Reply::Error(Error(format!("ERR '{name}' is not supported").into())),
        }
    }
}

fn function(arguments: &[Bytes]) -> Reply {
    match arguments.get(1) {
        Some(word) if word.eq_ignore_ascii_case(b"flush") => Reply::OK,
        Some(word) if word.eq_ignore_ascii_case(b"list") => Reply::Array(Vec::new()),
        _ => Reply::Error(Error::new("ERR functions are not supported; use EVAL")),
    }
}

fn lolwut() -> Reply {
    let redis = release::REDIS;
    let own = release::QUORATE_VERSION;
    Reply::Verbatim(format!("Quorate {own}, Redis ver. {redis}\n"))
}
