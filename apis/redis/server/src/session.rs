//! The state of a connection: protocol version, database, user, transaction, subscriptions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_base::memory::{Charge, Consumer};
use quorate_member::Client;
use quorate_proto::quorate::command::RedisVersion;
use quorate_redis::command::Spec;
use quorate_redis::reply::{Data, Reply};
use quorate_redis::resp::{Version, command_bytes};
use quorate_state::Caller;
use quorate_tasks::{self as tasks, clock};

use super::connection::Connection;
use super::registry::{ClientEntry, RedisApi, is_public};
use super::service::{
    AwaitedKeys, Invalidation, Message, PubSub, REDIS_PUBSUB_BYTES_MAX, Subscriber, Subscription,
};
use super::subscriptions::Subscriptions;

/// How long a client may take to log in while authentication is enabled, like PostgreSQL's `authentication_timeout`.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(60);
/// The memory overhead of a queued command or a watched key, on top of its arguments.
const ENTRY_OVERHEAD_BYTES: usize = 64;
/// The number of subscriptions that are changed before the task yields to other clients. This many changes take about a
/// millisecond.
pub(super) const SUBSCRIPTIONS_AT_ONCE: usize = 1000;

/// A command with a valid name and number of arguments.
#[derive(Debug, Clone)]
pub(super) struct Call {
    pub(super) spec: &'static Spec,
    /// The name with the subcommand, such as `client|list`.
    pub(super) full_name: &'static str,
    pub(super) arguments: Vec<Bytes>,
}

impl Call {
    /// The arguments for MONITOR, without passwords.
    pub(super) fn shown_arguments(&self) -> &[Bytes] {
        let is_secret = matches!(self.spec.name, "auth" | "hello");
        if is_secret { &self.arguments[..1] } else { &self.arguments }
    }
}

/// The mode set by CLIENT REPLY.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReplyMode {
    On,
    /// The reply to the next command is skipped.
    SkipNext,
    /// The reply to the current command is skipped.
    Skip,
    Off,
}

impl ReplyMode {
    /// The mode for the next command.
    pub(super) fn next(self) -> ReplyMode {
        match self {
            ReplyMode::SkipNext => ReplyMode::Skip,
            ReplyMode::Skip => ReplyMode::On,
            other => other,
        }
    }
}

/// The commands queued since MULTI.
#[derive(Debug, Default)]
pub(super) struct Transaction {
    /// The database that a queued SELECT has chosen.
    pub(super) database: Option<usize>,
    /// Whether any queued command can increase memory usage.
    pub(super) needs_memory: bool,
    pub(super) calls: Vec<Call>,
    /// Approximate memory of the commands that were received.
    pub(super) bytes: usize,
    /// Whether a command was refused. EXEC then fails.
    pub(super) is_aborted: bool,
}

impl Transaction {
    /// Makes EXEC fail, and drops the queued commands, which are no longer needed.
    pub(super) fn abort(&mut self) {
        self.is_aborted = true;
        self.calls = Vec::new();
    }

    /// Adds a received command to the transaction's memory usage. A command that is not queued counts too, because
    /// queued commands may share its receive buffer and keep that buffer alive.
    pub(super) fn count(&mut self, arguments: &[Bytes]) {
        self.bytes += command_bytes(arguments) + ENTRY_OVERHEAD_BYTES;
    }
}

/// A key at the time of WATCH.
#[derive(Debug, Clone, Copy)]
pub(super) struct SeenKey {
    /// The key's version; 0 if it did not exist.
    pub(super) version: u64,
    /// If the key changes after WATCH, it gets this version or a higher one.
    pub(super) next_version: u64,
}

/// The keys of WATCH.
#[derive(Debug, Default)]
pub(super) struct Watched {
    /// The state of each key when it was first watched, indexed by database and name.
    keys: BTreeMap<(u32, Bytes), SeenKey>,
    /// Approximate memory of the keys.
    pub(super) bytes: usize,
}

impl Watched {
    /// The memory of a key.
    pub(super) fn bytes_of(key: &Bytes) -> usize {
        key.len() + ENTRY_OVERHEAD_BYTES
    }

    pub(super) fn add(&mut self, database: u32, key: &Bytes, seen: SeenKey) {
        if self.keys.contains_key(&(database, Bytes::clone(key))) {
            return;
        }
        self.bytes += Watched::bytes_of(key);
        // Copy the key, because `key` would keep the whole receive buffer alive.
        self.keys.insert((database, Bytes::copy_from_slice(key)), seen);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// The keys that did not exist at the time of WATCH, each with its database and its `SeenKey::next_version`.
    pub(super) fn missing(&self) -> impl Iterator<Item = (usize, &Bytes, u64)> {
        let missing = self.keys.iter().filter(|(_, seen)| seen.version == 0);
        missing.map(|((database, key), seen)| (*database as usize, key, seen.next_version))
    }

    pub(super) fn into_vec(self) -> Vec<RedisVersion> {
        let one = |((database, key), seen): (_, SeenKey)| RedisVersion {
            database,
            key,
            version: seen.version,
        };
        self.keys.into_iter().map(one).collect()
    }
}

/// The kind of Redis server that a connection sees.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ServerMode {
    Standalone,
    Cluster,
    Sentinel,
}

impl ServerMode {
    /// The name in INFO and HELLO.
    pub(super) fn name(self) -> &'static str {
        match self {
            ServerMode::Standalone => "standalone",
            ServerMode::Cluster => "cluster",
            ServerMode::Sentinel => "sentinel",
        }
    }
}

/// Which keys CLIENT TRACKING reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TrackingMode {
    /// All keys that the client has read.
    Default,
    /// The keys that the client has read right after CLIENT CACHING YES.
    OptIn,
    /// The keys that the client has read, except right after CLIENT CACHING NO.
    OptOut,
    /// All keys with one of the client's prefixes.
    Broadcast,
}

/// The state of CLIENT TRACKING.
pub(super) struct Tracking {
    /// The connection's id in the member's tracking table.
    pub(super) id: u64,
    pub(super) mode: TrackingMode,
    pub(super) skips_own_writes: bool,
    pub(super) prefixes: BTreeSet<Data>,
    /// Whether CLIENT CACHING applies to the next command.
    pub(super) is_next_marked: bool,
}

/// What a connection receives from other connections.
pub(super) enum Incoming {
    /// For the subscriptions and blocking commands of the client.
    Message(Message),
    /// For MONITOR.
    Monitored(Message),
    /// For CLIENT TRACKING.
    Invalidation(Invalidation),
}

/// A client connection.
pub(super) struct Session {
    pub(super) api: Arc<RedisApi>,
    pub(super) entry: Arc<ClientEntry>,
    pub(super) client: Client,
    pub(super) mode: ServerMode,
    /// Whether the connection uses TLS.
    pub(super) is_secure: bool,
    /// Whether protected mode refuses this client while auth is disabled.
    pub(super) is_protected: bool,
    /// The user named by the client's certificate.
    pub(super) certificate_user: Option<Arc<str>>,
    pub(super) version: Version,
    pub(super) database: usize,
    pub(super) reply_mode: ReplyMode,
    /// Set by READONLY: reads return this member's state, which can be stale.
    pub(super) allows_stale: bool,
    pub(super) transaction: Option<Transaction>,
    pub(super) watched: Watched,
    /// When the connection was made or last logged out.
    anonymous_since: Instant,
    /// Receives pub/sub messages and notifications for blocking commands.
    pub(super) subscriber: Option<Subscriber>,
    /// The [version](quorate_member::AccessControl::permissions_version) of the permissions at the time of the last
    /// check.
    permissions_version: u64,
    pub(super) subscriptions: Subscriptions,
    /// The subscriptions of a transaction that is being executed. They receive messages, but are not confirmed yet.
    pub(super) early_subscriptions: Subscriptions,
    /// The number of times that a subscription was added or removed.
    pub(super) changed_subscriptions: usize,
    /// Receives the output of MONITOR.
    pub(super) monitor: Option<Subscriber>,
    pub(super) tracking: Option<Box<Tracking>>,
    /// The version of the permissions when the client's cache was last known to be empty.
    pub(super) cache_permissions_version: u64,
    /// Whether the connection is closed after the pending replies.
    pub(super) is_closing: bool,
    /// The keys of the blocking command in progress.
    pub(super) awaited: Option<Arc<AwaitedKeys>>,
    /// The charge for the commands in progress and for the session's state.
    pub(super) memory: Charge,
    /// The size of the commands in progress.
    request_bytes: usize,
    /// The memory that reads have reserved for their replies. It is kept here until the replies are written to the
    /// output.
    pub(super) reply_memory: Option<Charge>,
}

impl Session {
    pub(super) fn new(
        api: Arc<RedisApi>,
        entry: Arc<ClientEntry>,
        certificate_user: Option<Arc<str>>,
        memory: &Consumer,
    ) -> Session {
        let client = api.anonymous_client();
        entry.invalidations.open(memory);
        let mut session = Session {
            api,
            entry,
            client,
            mode: ServerMode::Standalone,
            is_secure: false,
            is_protected: false,
            certificate_user,
            version: Version::default(),
            database: 0,
            reply_mode: ReplyMode::On,
            allows_stale: false,
            transaction: None,
            watched: Watched::default(),
            anonymous_since: clock::now(),
            subscriber: None,
            permissions_version: 0,
            subscriptions: Subscriptions::default(),
            early_subscriptions: Subscriptions::default(),
            changed_subscriptions: 0,
            monitor: None,
            tracking: None,
            cache_permissions_version: 0,
            is_closing: false,
            awaited: None,
            memory: Charge::new(memory),
            request_bytes: 0,
            reply_memory: None,
        };
        session.log_out();
        session
    }

    /// Sets the size of the commands in progress, and updates the memory charge.
    pub(super) fn charge_requests(&mut self, bytes: usize) {
        self.request_bytes = bytes;
        self.charge();
    }

    /// Updates the memory charge after the session has changed.
    pub(super) fn charge(&mut self) {
        let names = {
            let info = self.entry.info.lock();
            info.name.len() + info.library.len() + info.library_version.len()
        };
        let queued = self.transaction.as_ref().filter(|it| !it.is_aborted).map_or(0, |it| it.bytes);
        let subscribed = self.subscriptions.bytes() + self.early_subscriptions.bytes();
        let awaited = self.awaited.as_ref().map_or(0, |keys| keys.bytes());
        let kept = names + queued + self.watched.bytes + subscribed + awaited;
        self.memory.hold(self.request_bytes + kept);
    }

    /// Reverts to the user of the client's certificate, if there is one.
    pub(super) fn log_out(&mut self) {
        self.anonymous_since = clock::now();
        let caller = match &self.certificate_user {
            Some(name) => Caller::User {
                name: Arc::clone(name),
                credential: quorate_state::Credential::Certificate,
            },
            None => Caller::Anonymous,
        };
        self.client = self.client.with_caller(caller);
        self.entry.info.lock().user =
            self.certificate_user.as_ref().map_or(String::new(), |name| name.to_string());
    }

    /// Whether authentication is required before other commands.
    pub(super) fn is_unauthenticated(&self) -> bool {
        *self.client.caller() == Caller::Anonymous && self.api.member.access.is_auth_enabled()
    }

    /// Whether the client uses RESP2 and has subscriptions. Only a few other commands are allowed then.
    pub(super) fn is_in_pubsub_mode(&self) -> bool {
        self.version == Version::Resp2 && !self.subscriptions.is_empty()
    }

    /// The broker that has the connection's subscriptions.
    pub(super) fn broker(&self) -> Arc<PubSub> {
        Arc::clone(if self.mode == ServerMode::Sentinel {
            self.api.service.sentinel_events()
        } else {
            self.api.service.pubsub()
        })
    }

    /// The subscriber, created when first used.
    pub(super) fn subscriber(&mut self) -> &mut Subscriber {
        let pubsub = self.broker();
        self.subscriber.get_or_insert_with(|| pubsub.subscriber(self.memory.consumer()))
    }

    /// Waits for the next message. Cancel-safe.
    pub(super) async fn next_message(&mut self) -> Option<Incoming> {
        tokio::select! {
            biased;
            message = self.entry.invalidations.next() => Some(Incoming::Invalidation(message)),
            message = next_of(&mut self.subscriber) => message.map(Incoming::Message),
            message = next_of(&mut self.monitor) => message.map(Incoming::Monitored),
        }
    }

    /// The next message, if one has arrived.
    fn arrived_message(&mut self) -> Option<Incoming> {
        let try_next = |it: &mut Option<Subscriber>| it.as_mut().and_then(Subscriber::try_next);
        let message = try_next(&mut self.subscriber).map(Incoming::Message);
        message.or_else(|| try_next(&mut self.monitor).map(Incoming::Monitored))
    }

    /// Whether the client reads its messages too slowly.
    fn is_slow(&self, connection: &Connection) -> bool {
        let unsent_bytes = connection.unsent_message_bytes();
        let mut subscribers = self.subscriber.iter().chain(&self.monitor);
        unsent_bytes > REDIS_PUBSUB_BYTES_MAX
            || subscribers.any(|subscriber| subscriber.is_slow(unsent_bytes))
    }

    /// If the permissions have changed, checks the client's subscriptions and its use of MONITOR again. Marks the
    /// connection for closing if any of them is no longer allowed.
    pub(super) async fn recheck_permissions(&mut self) {
        let mark = self.api.member.access.permissions_version();
        if std::mem::replace(&mut self.permissions_version, mark) == mark
            || self.mode == ServerMode::Sentinel
        {
            return;
        }
        let may_monitor = self.monitor.is_none() || self.needs_root().await.is_ok();
        let state = self.api.member.reads.state().await;
        let is_allowed = |subscription: &Subscription| {
            if matches!(subscription, Subscription::Channel(name) if is_public(name)) {
                return true;
            }
            let is_pattern = matches!(subscription, Subscription::Pattern(_));
            let word = if is_pattern { "psubscribe" } else { "subscribe" };
            let command =
                [Bytes::from_static(word.as_bytes()), subscription.name().to_vec().into()];
            state.permits_redis(self.client.caller(), 0, &command).is_ok()
        };
        self.is_closing |= !may_monitor || !self.subscriptions.iter().all(is_allowed);
    }

    /// The time at which the connection is closed if the client has not logged in or stays idle. `None` if there is no
    /// time limit.
    pub(super) fn deadline(&self, connection: &Connection) -> Option<Instant> {
        if self.is_unauthenticated() {
            return Some(self.anonymous_since + LOGIN_TIMEOUT);
        }
        let is_subscriber = self.monitor.is_some() || !self.subscriptions.is_empty();
        let timeout = self.api.registry.idle_timeout().filter(|_| !is_subscriber)?;
        Some(connection.last_active + timeout)
    }

    /// Sends a message, unless the client is no longer subscribed to the message's channel. Returns false if the client
    /// reads messages too slowly, in which case the caller has to close the connection.
    pub(super) async fn push_message(
        &mut self,
        message: Incoming,
        connection: &mut Connection,
    ) -> std::io::Result<bool> {
        let reply = match message {
            Incoming::Invalidation(message) => self.invalidation_reply(message).await,
            message => self.message_reply(message).await,
        };
        if let Some(reply) = reply {
            let bytes = self.write_replies(vec![reply], connection).await;
            connection.count_message(bytes);
        }
        if self.is_slow(connection) {
            // Try to send before giving up: messages that have just arrived count as unsent, even if the client is
            // reading.
            connection.try_send().await?;
        }
        Ok(!self.is_slow(connection))
    }

    /// Sends the messages that have arrived. Returns false if the connection has to be closed.
    pub(super) async fn push_arrived(
        &mut self,
        connection: &mut Connection,
    ) -> std::io::Result<bool> {
        while let Some(message) = self.arrived_message() {
            if !self.push_message(message, connection).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Encodes a message. `None` if the client is no longer subscribed to its channel.
    async fn message_reply(&mut self, message: Incoming) -> Option<Reply> {
        self.recheck_permissions().await;
        if self.is_closing {
            return None;
        }
        let (subscription, channel, payload) = match message {
            Incoming::Message(Message::Published { subscription, channel, payload }) => {
                (subscription, channel, payload)
            }
            Incoming::Monitored(Message::Published { payload, .. }) => {
                let line = String::from_utf8(payload.to_vec()).ok()?;
                return Some(Reply::Status(line.into()));
            }
            _ => return None,
        };
        let is_wanted = self.subscriptions.contains(&subscription);
        let mut parts = match subscription {
            Subscription::Channel(_) => vec![Reply::text("message")],
            Subscription::Shard(_) => vec![Reply::text("smessage")],
            Subscription::Pattern(pattern) => vec![Reply::text("pmessage"), Reply::Bulk(pattern)],
        };
        parts.extend([Reply::Bulk(channel), Reply::Bulk(payload)]);
        is_wanted.then_some(Reply::Push(parts))
    }

    /// Updates the information about this connection that CLIENT LIST shows.
    pub(super) fn update_info(&self) {
        let mut info = self.entry.info.lock();
        info.database = self.database;
        info.version = self.version;
        info.queued = self.transaction.as_ref().map(|transaction| transaction.calls.len());
        info.subscriptions = self.subscriptions.counts();
        info.is_monitor = self.monitor.is_some();
    }

    pub(super) fn quit(&mut self) -> Reply {
        self.is_closing = true;
        Reply::OK
    }

    pub(super) fn reset(&mut self) -> Reply {
        self.unsubscribe_all();
        self.disable_tracking();
        self.transaction = None;
        self.database = 0;
        self.version = Version::default();
        self.watched = Watched::default();
        self.set_allows_stale(false);
        self.reply_mode = ReplyMode::On;
        {
            let mut info = self.entry.info.lock();
            info.name.clear();
            info.is_no_touch = false;
            info.is_no_evict = false;
        }
        self.log_out();
        self.update_info();
        Reply::Status("RESET".into())
    }

    pub(super) fn set_allows_stale(&mut self, allows_stale: bool) -> Reply {
        self.allows_stale = allows_stale;
        self.entry.info.lock().allows_stale = allows_stale;
        Reply::OK
    }

    /// Ends all subscriptions, including MONITOR.
    pub(super) fn unsubscribe_all(&mut self) {
        if let Some(monitor) = self.monitor.take() {
            self.api.registry.stop_monitoring(&monitor);
        }
        let Some(mut subscriber) = self.subscriber.take() else { return };
        subscriber.close();
        let pubsub = self.broker();
        let sets = [&mut self.subscriptions, &mut self.early_subscriptions].map(std::mem::take);
        let is_long = sets.iter().any(|set| set.len() > SUBSCRIPTIONS_AT_ONCE);
        let unsubscribe = move || {
            sets.iter()
                .flat_map(Subscriptions::iter)
                .for_each(|it| pubsub.unsubscribe(&subscriber, it));
        };
        // Unsubscribe on a blocking thread if there are many subscriptions. Without a runtime (the process is exiting),
        // unsubscribe inline.
        if is_long && tokio::runtime::Handle::try_current().is_ok() {
            tasks::spawn_blocking(unsubscribe);
        } else {
            unsubscribe();
        }
    }
}

/// The next message for `subscriber`. Never completes if `subscriber` is `None`.
async fn next_of(subscriber: &mut Option<Subscriber>) -> Option<Message> {
    match subscriber {
        Some(subscriber) => subscriber.next().await,
        None => std::future::pending().await,
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        if let (Some(keys), Some(subscriber)) = (self.awaited.take(), &self.subscriber) {
            self.api.service.pubsub().unblock_closed(subscriber, keys);
        }
        self.unsubscribe_all();
        self.disable_tracking();
        self.entry.invalidations.close();
        self.api.registry.unregister(self.entry.id);
    }
}
