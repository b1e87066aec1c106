//! State shared by all connections: the list of clients, SLOWLOG, CLIENT PAUSE, MONITOR and statistics.

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_base::config::Config;
use quorate_base::memory::Consumer;
use quorate_base::shutdown::Shutdown;
use quorate_base::tls::Socket;
use quorate_member::{Client, Member, Worker};
use quorate_redis::reply::Data;
use quorate_redis::resp::Version;
use quorate_tasks::clock;
use tokio::sync::Notify;

use super::connection::{Connection, Traffic};
use super::service::{
    InvalidationQueue, PubSub, RedisClients, RedisService, SWITCH_CHANNEL, Subscriber, Subscription,
};
use super::stats::Stats;

/// The Redis API on one worker thread.
pub struct RedisApi {
    pub(super) member: Arc<Member>,
    pub(super) service: Arc<RedisService>,
    pub(super) worker: Arc<Worker>,
    pub(super) registry: Arc<ClientRegistry>,
    /// `--quorate-redis-cluster-mode`.
    pub(super) is_cluster: bool,
}

impl RedisApi {
    /// Creates the server of one worker thread.
    pub fn new(
        config: &Config,
        member: Arc<Member>,
        worker: Arc<Worker>,
        registry: Arc<ClientRegistry>,
    ) -> RedisApi {
        RedisApi {
            service: RedisService::of(&member),
            member,
            worker,
            registry,
            is_cluster: config.redis.is_cluster,
        }
    }

    /// The buffers for a client's socket.
    pub fn connection(&self, socket: Socket, shutdown: Shutdown, memory: &Consumer) -> Connection {
        Connection::new(socket, shutdown, Arc::clone(&self.registry.traffic), memory)
    }

    /// Reloads the settings that concern connections.
    pub(super) async fn reload_settings(&self) {
        let state = self.member.reads.state().await;
        let number = |name, default| {
            let value = state.redis_setting(name).and_then(|text| text.parse().ok());
            value.unwrap_or(default)
        };
        let slow_us = number("slowlog-log-slower-than", SLOW_US);
        self.registry.slow_us.store(slow_us, Relaxed);
        let slow_us = u64::try_from(slow_us).unwrap_or(u64::MAX);
        state.redis(0, 0, 0).record_slow(slow_us, stopwatch);
        self.registry.set_slowlog_len_max(number("slowlog-max-len", SLOW_LEN));
        // Ignore invalid values, which old data can contain.
        let clients_max = usize::try_from(number("maxclients", 0)).unwrap_or(0);
        let clients_max = if clients_max == 0 { CLIENTS_MAX } else { clients_max };
        self.registry.set_clients_max(clients_max);
        self.registry.set_idle_timeout(u32::try_from(number("timeout", 0)).unwrap_or(0).into());
        let keys_max = number("tracking-table-max-keys", TRACKED_KEYS_MAX);
        drop(state);
        self.service.tracking().set_keys_max(usize::try_from(keys_max).unwrap_or(0));
    }

    /// A client that is not authenticated.
    pub(super) fn anonymous_client(&self) -> Client {
        Client::new(Arc::clone(&self.worker))
    }
}

/// The properties of a connection that CLIENT LIST shows and that can change.
#[derive(Default)]
pub(super) struct ClientInfo {
    pub(super) name: String,
    pub(super) library: String,
    pub(super) library_version: String,
    pub(super) user: String,
    pub(super) database: usize,
    pub(super) version: Version,
    /// The name of the last command, with its subcommand.
    pub(super) last_command: &'static str,
    /// Number of commands queued since MULTI; `None` outside of a transaction.
    pub(super) queued: Option<usize>,
    /// Number of subscribed channels, patterns and sharded channels.
    pub(super) subscriptions: [usize; 3],
    /// Whether the connection is executing a blocking command.
    pub(super) may_block: bool,
    /// Whether the blocking command has found no data. It is set only after the command's first attempt is complete. A
    /// write that is sent after that point is therefore ordered after the attempt.
    pub(super) is_blocked: bool,
    pub(super) is_monitor: bool,
    /// CLIENT NO-TOUCH: reads do not count for eviction.
    pub(super) is_no_touch: bool,
    pub(super) is_no_evict: bool,
    /// READONLY: reads may be stale.
    pub(super) allows_stale: bool,
    /// `None` unless CLIENT TRACKING is on.
    pub(super) tracking: Option<TrackingInfo>,
}

/// The options of CLIENT TRACKING that CLIENT LIST shows.
pub(super) struct TrackingInfo {
    pub(super) is_broadcast: bool,
    /// Set by the option REDIRECT: the id and the queue of the connection that receives this client's invalidations.
    pub(super) redirect: Option<(u64, Arc<InvalidationQueue>)>,
}

impl ClientInfo {
    /// The id of the connection to which invalidations are redirected: 0 if there is none, and -1 without tracking.
    pub(super) fn redirect_id(&self) -> i64 {
        let id = |it: &TrackingInfo| it.redirect.as_ref().map_or(0, |(id, _)| id.cast_signed());
        self.tracking.as_ref().map_or(-1, id)
    }

    /// Whether invalidations are redirected to a connection that has ended.
    pub(super) fn is_redirect_broken(&self) -> bool {
        let redirect = self.tracking.as_ref().and_then(|it| it.redirect.as_ref());
        redirect.is_some_and(|(_, queue)| !queue.is_open())
    }
}

/// The registry's entry of a connection.
pub(super) struct ClientEntry {
    pub(super) id: u64,
    /// The client's address.
    pub(super) address: String,
    /// The address that the client has connected to.
    pub(super) local_address: String,
    pub(super) since: Instant,
    /// Time from `since` to the last command, in milliseconds.
    last_command_ms: AtomicU64,
    pub(super) info: Mutex<ClientInfo>,
    pub(super) is_killed: AtomicBool,
    /// Notified to close the connection or to interrupt a blocking command.
    pub(super) wake: Notify,
    /// Set by CLIENT UNBLOCK: 1 for TIMEOUT, 2 for ERROR.
    pub(super) unblock_reason: AtomicUsize,
    pub(super) invalidations: Arc<InvalidationQueue>,
}

impl ClientEntry {
    /// Records the time of a command.
    pub(super) fn set_active(&self, now: Instant) {
        let passed = now.saturating_duration_since(self.since).as_millis();
        self.last_command_ms.store(u64::try_from(passed).unwrap_or(u64::MAX), Relaxed);
    }

    pub(super) fn kill(&self) {
        self.is_killed.store(true, Relaxed);
        self.wake.notify_one();
    }

    /// The connection's line in CLIENT LIST.
    pub(super) fn client_list_line(&self, now: Instant) -> String {
        let info = self.info.lock();
        let age = now.saturating_duration_since(self.since);
        let idle = age.saturating_sub(Duration::from_millis(self.last_command_ms.load(Relaxed)));
        let mut flags = String::new();
        for (is_set, flag) in [
            (info.is_monitor, 'O'),
            (info.subscriptions != [0; 3], 'P'),
            (info.queued.is_some(), 'x'),
            (info.is_blocked, 'b'),
            (info.tracking.is_some(), 't'),
            (info.is_redirect_broken(), 'R'),
            (info.tracking.as_ref().is_some_and(|it| it.is_broadcast), 'B'),
            (info.is_no_evict, 'e'),
            (info.is_no_touch, 'T'),
        ] {
            flags.extend(is_set.then_some(flag));
        }
        let flags = if flags.is_empty() { "N" } else { &flags };
        let queued = info.queued.map_or(-1, |count| i64::try_from(count).unwrap_or(i64::MAX));
        let user = if info.user.is_empty() { "default".into() } else { one_word(&info.user) };
        let resp = if info.version == Version::Resp3 { 3 } else { 2 };
        format!(
            "id={} addr={} laddr={} fd=0 name={} age={} idle={} flags={flags} db={} sub={} psub={} ssub={} \
             multi={queued} qbuf=0 qbuf-free=0 argv-mem=0 multi-mem=0 rbs=0 rbp=0 obl=0 oll=0 omem=0 \
             tot-mem=0 events=r cmd={} user={user} redir={} resp={resp} lib-name={} lib-ver={}",
            self.id,
            self.address,
            self.local_address,
            info.name,
            age.as_secs(),
            idle.as_secs(),
            info.database,
            info.subscriptions[0],
            info.subscriptions[1],
            info.subscriptions[2],
            info.last_command,
            info.redirect_id(),
            info.library,
            info.library_version,
        )
    }
}

/// The time since this function was first called.
fn stopwatch() -> Duration {
    static START: LazyLock<Instant> = LazyLock::new(clock::now);
    clock::now().saturating_duration_since(*START)
}

/// A command that took longer than `slowlog-log-slower-than`.
#[derive(Debug, Clone)]
pub(super) struct SlowlogEntry {
    pub(super) id: u64,
    pub(super) at_seconds: u64,
    pub(super) took: Duration,
    pub(super) arguments: Vec<Bytes>,
    pub(super) address: String,
    pub(super) name: String,
}

/// Quotes an argument as Redis does in the output of MONITOR.
fn quoted(argument: &[u8]) -> String {
    let one = |byte: &u8| match byte {
        b'\'' => "'".to_owned(),
        7 => "\\a".to_owned(),
        8 => "\\b".to_owned(),
        byte => byte.escape_ascii().to_string(),
    };
    format!("\"{}\"", argument.iter().map(one).collect::<String>())
}

/// Escapes whitespace and control characters in a user name. Unlike in Redis, user names may contain such characters.
pub(super) fn one_word(name: &str) -> Cow<'_, str> {
    let is_special = |c: char| c.is_whitespace() || c.is_control();
    if !name.contains(is_special) {
        return name.into();
    }
    let mut word = String::new();
    for c in name.chars() {
        match is_special(c) {
            true => word.extend(c.escape_unicode()),
            false => word.push(c),
        }
    }
    word.into()
}

/// The channel on which RESP2 clients receive the invalidations of CLIENT TRACKING.
pub(super) const INVALIDATE_CHANNEL: &str = "__redis__:invalidate";

/// Whether a channel belongs to Sentinel or to CLIENT TRACKING. Subscribing to such a channel needs no permission.
pub(super) fn is_public(channel: &[u8]) -> bool {
    [SWITCH_CHANNEL, "+replica-reconf-done", INVALIDATE_CHANNEL]
        .iter()
        .any(|it| it.as_bytes() == channel)
}

/// A pause of this member's clients.
#[derive(Debug, Clone, Copy)]
struct Pause {
    until: Instant,
    /// Whether reads continue.
    is_for_writes: bool,
}

/// Default of `maxclients`.
const CLIENTS_MAX: usize = 10_000;
/// Default of `tracking-table-max-keys`.
const TRACKED_KEYS_MAX: i64 = 1_000_000;
/// Default of `slowlog-log-slower-than`.
const SLOW_US: i64 = 10_000;
/// Default of `slowlog-max-len`.
const SLOW_LEN: i64 = 128;
/// SLOWLOG keeps at most this many entries, even if `slowlog-max-len` is higher. An entry takes up to 10 KB.
const SLOW_LEN_MAX: usize = 10_000;
/// How many arguments of a command SLOWLOG keeps, and how many bytes of each.
const SLOW_ARGUMENTS_MAX: usize = 32;
const SLOW_ARGUMENT_BYTES_MAX: usize = 128;
/// How much of a client's name SLOWLOG keeps.
const SLOW_NAME_CHARS_MAX: usize = 1024;

/// Minimum time between two warnings about clients that speak HTTP.
const HTTP_WARNING_PAUSE: Duration = Duration::from_secs(60);

/// State shared by the connections of all worker threads.
#[derive(Default)]
pub struct ClientRegistry {
    entries: Mutex<BTreeMap<u64, Arc<ClientEntry>>>,
    last_id: AtomicU64,
    /// Whether the task that reloads the settings has been started.
    pub(super) follows_settings: AtomicBool,
    /// `maxclients`, for this member.
    pub(super) clients_max: AtomicUsize,
    /// The upper bound of `clients_max`, chosen to leave file descriptors for the clients of other protocols.
    descriptors_max: usize,
    /// `timeout`; 0 disables it.
    idle_timeout_seconds: AtomicU64,
    /// The last CLIENT PAUSE.
    pause: Mutex<Option<Pause>>,
    resumed: Notify,
    /// The newest first.
    slowlog: Mutex<VecDeque<SlowlogEntry>>,
    /// The maximum length of `slowlog`.
    slowlog_len_max: AtomicUsize,
    /// Threshold for `slowlog` in microseconds; negative disables it.
    slow_us: AtomicI64,
    /// Statistics for INFO.
    pub(super) stats: Stats,
    /// Time of the last warning about a client that speaks HTTP.
    last_http_warning: Mutex<Option<Instant>>,
    last_slow: AtomicU64,
    /// Distributes executed commands to clients that use MONITOR.
    pub(super) monitors: PubSub,
    pub(super) monitor_count: AtomicI64,
    /// Whether scripts record their commands.
    pub(super) traces_scripts: AtomicBool,
    /// Protected mode: without authentication, clients on other machines are refused.
    pub(super) is_protected: bool,
    /// Metrics.
    pub(super) counts: Arc<RedisClients>,
    pub(super) traffic: Arc<Traffic>,
}

impl ClientRegistry {
    /// Creates an empty registry. `descriptors` is the number of file descriptors for the clients of all protocols.
    pub fn new(
        is_protected: bool,
        descriptors: u64,
        counts: &Arc<RedisClients>,
    ) -> Arc<ClientRegistry> {
        Arc::new(ClientRegistry {
            is_protected,
            descriptors_max: usize::try_from(descriptors / 2).unwrap_or(usize::MAX),
            counts: Arc::clone(counts),
            ..ClientRegistry::default()
        })
    }

    /// Applies `maxclients`. As in Redis, it is reduced if the process may not open enough files.
    fn set_clients_max(&self, requested: usize) {
        let reduced = requested.min(self.descriptors_max);
        if self.clients_max.swap(reduced, Relaxed) != reduced && reduced < requested {
            tracing::warn!(requested, reduced, "maxclients is reduced; raise ulimit -n");
        }
    }

    /// Adds a connection from the client at `address`, unless there are too many connections.
    pub(super) fn register(
        &self,
        address: String,
        local_address: String,
    ) -> Option<Arc<ClientEntry>> {
        let mut entries = self.entries.lock();
        if entries.len() >= self.clients_max.load(Relaxed) {
            return None;
        }
        self.counts.connections.fetch_add(1, Relaxed);
        let id = self.last_id.fetch_add(1, Relaxed) + 1;
        let entry = Arc::new(ClientEntry {
            id,
            address,
            local_address,
            since: clock::now(),
            last_command_ms: AtomicU64::new(0),
            info: Mutex::default(),
            is_killed: AtomicBool::new(false),
            wake: Notify::new(),
            unblock_reason: AtomicUsize::new(0),
            invalidations: Arc::default(),
        });
        entries.insert(id, Arc::clone(&entry));
        Some(entry)
    }

    /// Removes a connection.
    pub(super) fn unregister(&self, id: u64) {
        self.entries.lock().remove(&id);
        self.counts.closed.fetch_add(1, Relaxed);
    }

    /// The connection `id`, if it is open.
    pub(super) fn entry(&self, id: u64) -> Option<Arc<ClientEntry>> {
        self.entries.lock().get(&id).cloned()
    }

    /// All connections, in the order in which they were made.
    pub(super) fn entries(&self) -> Vec<Arc<ClientEntry>> {
        self.entries.lock().values().map(Arc::clone).collect()
    }

    /// Creates a subscriber that receives all commands that this member executes. It must be separate from the
    /// subscriber for SUBSCRIBE. Otherwise clients could forge MONITOR output, because they choose the channel names
    /// and texts of pub/sub messages.
    pub(super) fn monitor(&self, memory: &Consumer) -> Subscriber {
        let subscriber = self.monitors.subscriber(memory);
        self.monitors.subscribe(&subscriber, Subscription::Channel(Data::default()));
        self.monitor_count.fetch_add(1, Relaxed);
        subscriber
    }

    pub(super) fn stop_monitoring(&self, subscriber: &Subscriber) {
        self.monitors.unsubscribe(subscriber, &Subscription::Channel(Data::default()));
        self.monitor_count.fetch_sub(1, Relaxed);
    }

    /// Sends a command to clients that use MONITOR. `source` is the client's address, or `lua` for a script.
    pub(super) fn show_to_monitors(&self, source: &str, database: usize, arguments: &[Bytes]) {
        if self.monitor_count.load(Relaxed) == 0 {
            return;
        }
        let now_us = clock::unix_ms() * 1000;
        let quoted = arguments.iter().map(|word| format!(" {}", quoted(word)));
        let seconds = now_us / 1_000_000;
        let rest = now_us % 1_000_000;
        let line =
            format!("{seconds}.{rest:06} [{database} {source}]{}", quoted.collect::<String>());
        self.monitors
            .publish(&Subscription::Channel(Data::default()), &Data::from(line.as_bytes()));
    }

    /// Pauses the commands of this member's clients for `time`. If `is_for_writes` is set, pauses only writes. As in
    /// Redis, this does not shorten or relax a pause that is in effect.
    pub(super) fn pause(&self, time: Duration, is_for_writes: bool) {
        let now = clock::now();
        let new = Pause { until: now + time, is_for_writes };
        let mut pause = self.pause.lock();
        let current = pause.filter(|pause| pause.until > now).unwrap_or(new);
        *pause = Some(Pause {
            until: new.until.max(current.until),
            is_for_writes: new.is_for_writes && current.is_for_writes,
        });
    }

    pub(super) fn resume(&self) {
        *self.pause.lock() = None;
        self.resumed.notify_waiters();
    }

    /// Whether CLIENT PAUSE is in effect.
    pub(super) fn is_paused(&self) -> bool {
        self.pause.lock().is_some_and(|pause| pause.until > clock::now())
    }

    /// Waits while CLIENT PAUSE is in effect. If only writes are paused, waits only if `writes` returns true.
    pub(super) async fn wait_while_paused(&self, writes: bool) {
        loop {
            let resumed = self.resumed.notified();
            let pause = *self.pause.lock();
            let pause = pause
                .filter(|pause| pause.until > clock::now() && (!pause.is_for_writes || writes));
            let Some(pause) = pause else { return };
            tokio::select! {
                () = resumed => {}
                () = tokio::time::sleep_until(pause.until.into()) => {}
            }
        }
    }

    /// The idle timeout of clients, or `None` if there is no limit. It does not apply to blocked or subscribed clients.
    pub(super) fn idle_timeout(&self) -> Option<Duration> {
        let seconds = self.idle_timeout_seconds.load(Relaxed);
        (seconds > 0).then(|| Duration::from_secs(seconds))
    }

    fn set_idle_timeout(&self, seconds: u64) {
        if self.idle_timeout_seconds.swap(seconds, Relaxed) != seconds {
            // Makes idle connections compute their deadline again.
            self.entries.lock().values().for_each(|entry| entry.wake.notify_one());
        }
    }

    /// Logs that a client speaks HTTP. Web pages can send such requests to reach servers on their user's machine.
    pub(super) fn log_http_client(&self, entry: &ClientEntry) {
        let mut last = self.last_http_warning.lock();
        let now = clock::now();
        if last.is_none_or(|before| now.saturating_duration_since(before) > HTTP_WARNING_PAUSE) {
            *last = Some(now);
            tracing::warn!(
                from = entry.address,
                "closed a connection to the Redis port because the client speaks HTTP"
            );
        }
    }

    /// Adds a command that took `took` to SLOWLOG, if it was slow. As in Redis, commands called by scripts are logged
    /// without a client.
    pub(super) fn record_duration(
        &self,
        entry: Option<&ClientEntry>,
        took: Duration,
        arguments: impl FnOnce() -> Vec<Bytes>,
    ) {
        let slow_us = u64::try_from(self.slow_us.load(Relaxed));
        if slow_us.is_ok_and(|us| took >= Duration::from_micros(us)) {
            self.add_to_slowlog(entry, &arguments(), took);
        }
    }

    fn add_to_slowlog(&self, entry: Option<&ClientEntry>, arguments: &[Bytes], took: Duration) {
        let cut = |argument: &Bytes| {
            let shown = argument.len().min(SLOW_ARGUMENT_BYTES_MAX);
            let mut shown = argument[..shown].to_vec();
            if argument.len() > SLOW_ARGUMENT_BYTES_MAX {
                let more = argument.len() - SLOW_ARGUMENT_BYTES_MAX;
                shown.extend_from_slice(format!("... ({more} more bytes)").as_bytes());
            }
            Bytes::from(shown)
        };
        // As in Redis, a list that is too long is cut, and its last element says how many arguments were omitted.
        let kept = match arguments.len() {
            count if count > SLOW_ARGUMENTS_MAX => SLOW_ARGUMENTS_MAX - 1,
            count => count,
        };
        let more = arguments.len() - kept;
        let rest = (more > 0).then(|| Bytes::from(format!("... ({more} more arguments)")));
        let slow = SlowlogEntry {
            id: self.last_slow.fetch_add(1, Relaxed),
            at_seconds: clock::unix_ms() / 1000,
            took,
            arguments: arguments[..kept].iter().map(cut).chain(rest).collect(),
            address: entry.map_or(String::new(), |entry| entry.address.clone()),
            name: entry.map_or(String::new(), |entry| {
                // Truncate the name. Its memory is charged to the connection, but the SLOWLOG entry outlives the
                // connection.
                entry.info.lock().name.chars().take(SLOW_NAME_CHARS_MAX).collect()
            }),
        };
        let mut all = self.slowlog.lock();
        all.push_front(slow);
        all.truncate(self.slowlog_len_max.load(Relaxed));
    }

    /// Applies `slowlog-max-len`. A negative value, which old data can contain, stands for the default.
    fn set_slowlog_len_max(&self, requested: i64) {
        let len_max = usize::try_from(requested).unwrap_or(SLOW_LEN as usize).min(SLOW_LEN_MAX);
        self.slowlog_len_max.store(len_max, Relaxed);
        self.slowlog.lock().truncate(len_max);
    }

    /// Up to `count` slow commands, the newest first.
    pub(super) fn slowlog(&self, count: usize) -> Vec<SlowlogEntry> {
        self.slowlog.lock().iter().take(count).cloned().collect()
    }

    pub(super) fn slowlog_len(&self) -> usize {
        self.slowlog.lock().len()
    }

    pub(super) fn clear_slowlog(&self) {
        self.slowlog.lock().clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: a second, shorter CLIENT PAUSE ended the first one.
    #[tokio::test(start_paused = true)]
    async fn pause_is_not_shortened_or_relaxed_by_another() {
        let registry = ClientRegistry::default();
        let began = clock::now();
        let long = Duration::from_millis(800);
        registry.pause(long, false);
        registry.pause(Duration::from_millis(10), true);
        registry.wait_while_paused(false).await;
        assert!(clock::now() - began >= long);
        // An expired pause does not affect later ones.
        registry.pause(long, true);
        let began = clock::now();
        registry.wait_while_paused(false).await;
        assert_eq!(clock::now(), began);
    }

    /// Regression: a user name with a line feed could add lines to CLIENT LIST.
    #[test]
    fn client_list_has_one_line_for_each_connection() {
        let registry = ClientRegistry::new(false, 2, &Arc::default());
        registry.set_clients_max(1);
        let entry = registry.register("127.0.0.1:1".to_owned(), String::new()).unwrap();
        entry.info.lock().user = "é b\nid=7".to_owned();
        let line = entry.client_list_line(clock::now());
        assert!(line.contains(" user=é\\u{20}b\\u{a}id=7 ") && line.lines().count() == 1, "{line}");
    }

    #[test]
    fn monitor_quotes_arguments_like_redis() {
        let text = b"it's \"a\\b\"\t\x07\x08\n\0\xc3\xa9";
        assert_eq!(quoted(text), r#""it's \"a\\b\"\t\a\b\n\x00\xc3\xa9""#);
    }
}
