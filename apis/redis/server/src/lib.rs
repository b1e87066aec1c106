//! The Redis protocol: connections, transactions, pub/sub and server commands.
//!
//! Commands on keys are implemented in `apis/redis/model` and executed through the log by the member. A connection
//! reads all commands that have arrived, executes them together (`batch`), and writes the replies in order.
//!
//! ```text
//! connection ──▶ commands ──▶ session: permissions, MULTI ──▶ batch ──▶ member
//!  ▲                            │ connection commands: AUTH, SUBSCRIBE, …  │
//!  └────────────────────────────┴─────────────── replies ◀─────────────────┘
//! ```
//!
//! - `service/`: everything behind the protocol, including background work.
//! - `connection`: buffered socket. `session`: the state of a connection. `registry`: what connections share.
//! - `batch`: commands on keys. `dispatch`: the table of all other commands. `output`: memory for replies.
//! - `health`: sends clients elsewhere while the member is out of service.
//! - `remedies`: the way out of refusals.
//! - `commands/`: the commands of that table. `stats`: their statistics.
//! - `subscriptions`: what a connection is subscribed to.

mod batch;
mod commands;
mod connection;
mod dispatch;
mod health;
mod output;
mod registry;
mod remedies;
pub mod service;
mod session;
mod split;
mod stats;
mod subscriptions;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use quorate_base::limits;
use quorate_base::tls::Socket;
use quorate_redis::command::{self, Spec, flag};
use quorate_redis::reply::{Error, Reply};
use quorate_redis::resp::{Bounds, Reader, Received, command_bytes};
use quorate_tasks::{self as tasks, clock};
use tokio::io::AsyncWriteExt;

use batch::Batch;
use commands::blocking::sleep_until;
use commands::sentinel;
use connection::Connection;
pub use health::disconnect_when_out_of_service;
pub use registry::{ClientRegistry, RedisApi};
pub use remedies::REMEDIES;
use service::RedisPort;
use session::{Call, ReplyMode, ServerMode, Session};

/// The maximum size of an argument of a Redis command, and therefore of a string value.
const REDIS_ARGUMENT_BYTES_MAX: i64 = 64 * 1024 * 1024;

/// The reply to unauthenticated clients on other machines in protected mode.
const DENIED: &[u8] = b"-DENIED Redis clients on other machines are refused while authentication is disabled. \
    Enable auth (etcdctl auth enable), or start all members with --quorate-redis-protected-mode=false.\r\n";

/// The reply to a client above `maxclients`, as in Redis.
pub const TOO_MANY_CLIENTS: &[u8] = b"-ERR max number of clients reached\r\n";

/// Serves a connection until it ends, or until the member is stopping and no command is in progress. `user` is the
/// common name of the client's certificate.
pub async fn serve(
    api: Arc<RedisApi>,
    mut connection: Connection,
    port: RedisPort,
    from: SocketAddr,
    user: Option<Arc<str>>,
) {
    let local_address = connection.local_address();
    let is_secure = connection.is_secure();
    let is_loopback = from.ip().to_canonical().is_loopback();
    let is_protected = api.registry.is_protected && !is_loopback && user.is_none();
    if is_protected && !api.member.access.is_auth_enabled() {
        return refuse(&api, &mut connection, DENIED).await;
    }
    api.reload_settings().await;
    // Start with the first client, so that a member without Redis clients is not woken.
    if !api.registry.follows_settings.swap(true, Relaxed) {
        tasks::spawn("redis-settings", follow_settings(Arc::clone(&api)));
    }
    let local_address = local_address.map_or(String::new(), |address| address.to_string());
    let Some(entry) = api.registry.register(from.to_string(), local_address) else {
        return refuse(&api, &mut connection, TOO_MANY_CLIENTS).await;
    };
    let mut session = Session::new(api, entry, user, connection.consumer());
    session.client = session.client.with_address(Some(from.ip()));
    session.mode = match port {
        RedisPort::Sentinel => ServerMode::Sentinel,
        RedisPort::Commands if session.api.is_cluster => ServerMode::Cluster,
        RedisPort::Commands => ServerMode::Standalone,
    };
    session.is_secure = is_secure;
    session.is_protected = is_protected;
    if let Err(error) = session.run(&mut connection).await {
        tracing::debug!(%error, "a Redis connection ended");
    }
}

/// Applies the settings that were changed through other members. Never returns.
async fn follow_settings(api: Arc<RedisApi>) {
    const INTERVAL: Duration = Duration::from_millis(250);
    loop {
        tokio::time::sleep(INTERVAL).await;
        api.reload_settings().await;
        while api.service.tracking().shrink() {
            tokio::task::yield_now().await;
        }
    }
}

/// Refuses a connection because the member is short of memory or file descriptors.
pub async fn refuse_excess(api: Arc<RedisApi>, mut socket: Socket) {
    api.registry.counts.refused.fetch_add(1, Relaxed);
    // This write does not wait, because a new connection's send buffer is empty. It fails if the client is gone.
    drop(socket.write_all(TOO_MANY_CLIENTS).await);
    drop(socket.flush().await);
}

/// Refuses a connection.
async fn refuse(api: &RedisApi, connection: &mut Connection, reason: &[u8]) {
    api.registry.counts.refused.fetch_add(1, Relaxed);
    connection.output.extend_from_slice(reason);
    // Fails if the client has disconnected already.
    drop(connection.send().await);
}

impl Session {
    /// Executes the client's commands until the connection ends.
    async fn run(&mut self, connection: &mut Connection) -> std::io::Result<()> {
        let mut reader = Reader::default();
        loop {
            let bounds = match self.is_unauthenticated() {
                true => Bounds::UNAUTHENTICATED,
                false => Bounds {
                    command_bytes: limits::REDIS_REQUEST_BYTES_MAX,
                    ..Bounds::of(REDIS_ARGUMENT_BYTES_MAX)
                },
            };
            connection.output_bytes_max = match self.is_unauthenticated() {
                true => limits::REDIS_UNAUTHENTICATED_OUTPUT_BYTES_MAX,
                false => limits::REDIS_OUTPUT_BYTES_MAX,
            };
            let mut commands = Vec::new();
            let mut protocol_error = None;
            while commands.len() < limits::REDIS_PIPELINE_MAX {
                match reader.next(&mut connection.input, bounds) {
                    Ok(Some(command)) => commands.push(command),
                    Ok(None) => break,
                    Err(error) => {
                        protocol_error = Some(error);
                        break;
                    }
                }
                // Until the client has logged in, parse one command at a time. The command may be AUTH, which raises
                // the size limits for the commands after it.
                if bounds.arguments == Bounds::UNAUTHENTICATED.arguments {
                    break;
                }
            }
            connection.charge_input();
            self.charge_requests(reader.pending_bytes() + received_bytes(&commands));
            if self.is_protected && !self.api.member.access.is_auth_enabled() {
                // Deny the client: authentication was disabled after it had connected.
                connection.output.extend_from_slice(DENIED);
                return connection.send().await;
            }
            let has_commands = !commands.is_empty();
            if has_commands {
                self.entry.set_active(clock::now());
                self.push_invalidations(connection).await;
                self.execute_pipeline(commands, connection).await;
                // Reset the idle timer: time in a blocking command does not count as idle.
                connection.last_active = clock::now();
            }
            if let Some(error) = protocol_error {
                self.version.write(&Reply::Error(error), &mut connection.output);
                self.is_closing = true;
            }
            if self.is_closing || self.entry.is_killed.load(Relaxed) {
                return connection.send().await;
            }
            if !has_commands && !self.wait_for_input(connection).await? {
                return Ok(());
            }
        }
    }

    /// Waits for commands, pub/sub messages, CLIENT KILL or the timeout of the connection. Returns false if the
    /// connection has ended.
    async fn wait_for_input(&mut self, connection: &mut Connection) -> std::io::Result<bool> {
        let entry = Arc::clone(&self.entry);
        let deadline = self.deadline(connection);
        if connection.input.is_empty() {
            // Free the buffer, so that an idle connection holds no memory.
            connection.input = bytes::BytesMut::new();
        }
        tokio::select! {
            // Poll `receive` first, so that it sends pending replies before the timeout can end the connection.
            biased;
            is_open = connection.receive() => is_open,
            message = self.next_message() => {
                let Some(message) = message else { return Ok(false) };
                let is_open = self.push_message(message, connection).await? && self.push_arrived(connection).await?;
                self.push_invalidations(connection).await;
                Ok(is_open)
            }
            () = entry.wake.notified() => Ok(!entry.is_killed.load(Relaxed)),
            // Recompute the deadline: the client may have read something meanwhile.
            () = sleep_until(deadline) => {
                Ok(self.deadline(connection).is_none_or(|deadline| deadline > clock::now()))
            }
        }
    }

    /// Executes commands in the order of their arrival.
    async fn execute_pipeline(&mut self, commands: Vec<Received>, connection: &mut Connection) {
        let mut batch = Batch::default();
        for received in commands {
            if self.is_closing {
                break;
            }
            self.reply_mode = self.reply_mode.next();
            let is_wanted = self.reply_mode == ReplyMode::On;
            let checked = match received {
                Received::Command(arguments) if is_http(&arguments) => {
                    self.api.registry.log_http_client(&self.entry);
                    self.is_closing = true;
                    break;
                }
                Received::Command(arguments) => self.check(arguments),
                Received::TooLarge(error) => {
                    self.abort_transaction();
                    self.api.registry.stats.rejected(&[], &error);
                    Err(error)
                }
            };
            let call = match checked {
                Ok(call) => call,
                Err(error) => {
                    batch.push_reply(Reply::Error(error), is_wanted);
                    self.unmark_next_command();
                    continue;
                }
            };
            self.entry.info.lock().last_command = call.full_name;
            if self.transaction.is_some() && !dispatch::is_immediate_in_multi(&call) {
                let reply = self.enqueue(call).await;
                batch.push_reply(reply, is_wanted);
            } else if dispatch::is_on_keys(&call) {
                // While MONITOR is active, end the batch after a script, so that MONITOR shows the script's commands
                // before the client's next command.
                let is_monitored = self.api.registry.monitor_count.load(Relaxed) > 0;
                if !batch.fits(&call)
                    || batch.has_writes() && self.has_waiters(&call)
                    || batch.has_script() && is_monitored
                {
                    self.execute(std::mem::take(&mut batch), connection).await;
                    if self.is_closing {
                        return;
                    }
                }
                batch.push_call(call, self.database, is_wanted);
                if self.is_next_marked() {
                    // CLIENT CACHING applies to this command only, so it cannot share a batch with the next one.
                    self.execute(std::mem::take(&mut batch), connection).await;
                    self.unmark_next_command();
                }
            } else {
                self.execute(std::mem::take(&mut batch), connection).await;
                if self.is_closing {
                    return;
                }
                self.execute_connection_command(&call, connection).await;
            }
        }
        self.execute(batch, connection).await;
    }

    async fn execute_connection_command(&mut self, call: &Call, connection: &mut Connection) {
        // CLIENT and SENTINEL are exempt from CLIENT PAUSE: CLIENT is needed to end the pause, and Sentinel clients
        // must still be able to find a master.
        if !matches!(call.spec.name, "client" | "sentinel") {
            self.wait_while_paused([call].into_iter()).await;
        }
        // In MONITOR's output, EXEC follows the queued commands.
        let is_exec = call.spec.name == "exec";
        if !is_exec {
            self.show_to_monitors(self.database, call);
        }
        if call.spec.name.ends_with("unsubscribe") {
            // Send the messages that have already arrived, before the subscription ends.
            self.is_closing |= !matches!(self.push_arrived(connection).await, Ok(true));
        }
        let mut replies = self.dispatch(call, connection).await;
        if is_exec {
            self.show_to_monitors(self.database, call);
        }
        // Check the reply mode after the command has run, because CLIENT REPLY also applies to its own reply. Push
        // messages are always sent.
        replies.retain(|reply| self.reply_mode == ReplyMode::On || matches!(reply, Reply::Push(_)));
        self.write_replies(replies, connection).await;
        if call.spec.name != "client" {
            self.unmark_next_command();
        }
        self.push_invalidations(connection).await;
        self.wait_sent(connection).await;
    }

    /// Waits until the client has read most of its replies. Closes the connection if the client stops reading.
    async fn wait_sent(&mut self, connection: &mut Connection) {
        self.is_closing |= connection.wait_sent().await.is_err();
    }

    /// Validates a command. If the command is refused, the refusal is counted in the statistics.
    fn check(&mut self, arguments: Vec<Bytes>) -> Result<Call, Error> {
        match self.spec_of(&arguments) {
            Ok(spec) => {
                let full_name = quorate_redis::full_name(spec.name, &arguments);
                Ok(Call { spec, full_name, arguments })
            }
            Err(error) => {
                self.api.registry.stats.rejected(&arguments, &error);
                Err(error)
            }
        }
    }

    /// Checks that a command exists, has the right number of arguments, and is allowed in the connection's state.
    fn spec_of(&mut self, arguments: &[Bytes]) -> Result<&'static Spec, Error> {
        let is_sentinel = arguments[0].eq_ignore_ascii_case(sentinel::SPEC.name.as_bytes());
        let found = match is_sentinel {
            true if sentinel::SPEC.takes(arguments.len()) => Ok(&sentinel::SPEC),
            true => Err(Error::wrong_number(sentinel::SPEC.name)),
            false if self.mode == ServerMode::Sentinel && !sentinel::serves(arguments) => {
                Err(command::unknown(arguments))
            }
            false => command::checked(arguments),
        };
        let found = found
            .and_then(|spec| quorate_redis::check_subcommand(spec.name, arguments).map(|()| spec));
        let is_unauthenticated = self.is_unauthenticated();
        let allowed = found.and_then(|spec| match is_unauthenticated && !spec.is(flag::NO_AUTH) {
            true => Err(Error::new("NOAUTH Authentication required.")),
            false => Ok(spec),
        });
        let allowed = allowed.and_then(|spec| self.check_service(spec, arguments).map(|()| spec));
        let spec = allowed.inspect_err(|_| self.abort_transaction())?;
        if spec.is(flag::NO_MULTI)
            && let Some(transaction) = &mut self.transaction
        {
            // As in Redis, a refused WATCH does not abort the transaction, but any other refused command does.
            match spec.name {
                "watch" => transaction.count(arguments),
                _ => transaction.abort(),
            }
            let name = spec.name.to_uppercase();
            return Err(Error(format!("ERR {name} inside MULTI is not allowed").into()));
        }
        if self.is_in_pubsub_mode() && !dispatch::is_allowed_while_subscribed(spec) {
            let name = quorate_redis::full_name(spec.name, arguments);
            return Err(Error(
                format!(
                    "ERR Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET \
                     are allowed in this context"
                )
                .into(),
            ));
        }
        Ok(spec)
    }

    /// Whether other clients of this member are blocked on a key of `call`. Those clients have to be served before
    /// `call` runs. If any client is blocked and `call` has many arguments, returns true without checking the keys,
    /// because that check would block the thread.
    fn has_waiters(&self, call: &Call) -> bool {
        let pubsub = self.api.service.pubsub();
        let has_blocked = |key: &Bytes| pubsub.has_blocked(self.database, key);
        pubsub.blocked() > 0
            && (call.arguments.len() > service::KEYS_AT_ONCE
                || call.spec.keys_of(&call.arguments).into_iter().any(has_blocked))
    }
}

/// The memory of received commands.
fn received_bytes(commands: &[Received]) -> usize {
    let bytes = |received: &Received| match received {
        Received::Command(arguments) => command_bytes(arguments),
        Received::TooLarge(_) => 0,
    };
    commands.iter().map(bytes).sum()
}

/// Whether the client speaks HTTP. A malicious web page can make a browser send commands in the body of an HTTP
/// request.
fn is_http(arguments: &[Bytes]) -> bool {
    let first = arguments.first().map_or(&[][..], |first| first);
    first.eq_ignore_ascii_case(b"post") || first.eq_ignore_ascii_case(b"host:")
}
