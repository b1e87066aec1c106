//! Client-side caching: CLIENT TRACKING, CLIENT CACHING, and the messages that invalidate a client's cache.
//!
//! A connection sends these messages only between replies. The message about a change therefore always follows the
//! reply that contained the old value.

use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;

use bytes::Bytes;
use quorate_redis::Tracker;
use quorate_redis::number::integer;
use quorate_redis::reply::{Answer, Data, Error, Reply};
use quorate_redis::resp::Version;

use crate::connection::Connection;
use crate::registry::{ClientEntry, INVALIDATE_CHANNEL, TrackingInfo};
use crate::service::{Invalidation, KEYS_AT_ONCE, TrackingOptions};
use crate::session::{Call, Incoming, ServerMode, Session, Tracking, TrackingMode as Mode};

/// The maximum number of prefixes of a connection, and the maximum length of each.
const PREFIXES_MAX: usize = 10_000;
const PREFIX_BYTES_MAX: usize = 1024;

fn is(argument: &Bytes, word: &str) -> bool {
    argument.eq_ignore_ascii_case(word.as_bytes())
}

fn refusal(text: &str) -> Error {
    Error(format!("ERR {text}").into())
}

fn is_subcommand(call: &Call, name: &str) -> bool {
    call.spec.name == "client" && is(&call.arguments[1], name)
}

/// The options of CLIENT TRACKING.
#[derive(Default)]
struct Options {
    redirect: Option<Arc<ClientEntry>>,
    prefixes: Vec<Data>,
    is_broadcast: bool,
    is_opt_in: bool,
    is_opt_out: bool,
    skips_own_writes: bool,
}

impl Options {
    /// The requested mode. `current` is the connection's mode if tracking is already enabled.
    fn mode(&self, current: Option<Mode>) -> Result<Mode, Error> {
        let cannot_switch = |what| {
            refusal(&format!(
                "You can't switch {what} before disabling tracking for this client, and then re-enabling it with a \
                 different mode."
            ))
        };
        if !self.is_broadcast && !self.prefixes.is_empty() {
            return Err(refusal("PREFIX option requires BCAST mode to be enabled"));
        }
        if current.is_some_and(|mode| (mode == Mode::Broadcast) != self.is_broadcast) {
            return Err(cannot_switch("BCAST mode on/off"));
        }
        let mode = match (self.is_broadcast, self.is_opt_in, self.is_opt_out) {
            (false, false, false) => Mode::Default,
            (true, false, false) => Mode::Broadcast,
            (false, true, false) => Mode::OptIn,
            (false, false, true) => Mode::OptOut,
            (true, ..) => return Err(refusal("OPTIN and OPTOUT are not compatible with BCAST")),
            (false, true, true) => return Err(refusal("You can't use both OPTIN and OPTOUT")),
        };
        match (current, mode) {
            (Some(Mode::OptIn), Mode::OptOut) | (Some(Mode::OptOut), Mode::OptIn) => {
                Err(cannot_switch("OPTIN/OPTOUT mode"))
            }
            _ => Ok(mode),
        }
    }
}

/// Returns an element of `known` that overlaps `prefix`, meaning that one of the two starts with the other. The
/// prefixes in `known` do not overlap each other, so only the two neighbours of `prefix` have to be compared.
fn overlapping<'a>(known: &'a BTreeSet<Data>, prefix: &Data) -> Option<&'a Data> {
    let before = known.range::<Data, _>((Unbounded, Included(prefix))).next_back();
    let after = known.range::<Data, _>((Excluded(prefix), Unbounded)).next();
    before.filter(|it| prefix.starts_with(it)).or(after.filter(|it| it.starts_with(prefix)))
}

/// Checks that `added` can join the `existing` prefixes of a connection.
fn check_prefixes(existing: &BTreeSet<Data>, added: &[Data]) -> Result<(), Error> {
    if existing.len() + added.len() > PREFIXES_MAX {
        return Err(refusal(&format!("a client can track at most {PREFIXES_MAX} prefixes")));
    }
    let overlap = |one: &Data, what: &str, other: &Data| {
        let one = one.escape_ascii();
        let other = other.escape_ascii();
        refusal(&format!(
            "Prefix '{one}' overlaps with {what} prefix '{other}'. Prefixes for a single client must not overlap."
        ))
    };
    let mut provided = BTreeSet::new();
    for prefix in added {
        if let Some(other) = overlapping(existing, prefix) {
            return Err(overlap(prefix, "an existing", other));
        }
        if let Some(earlier) = overlapping(&provided, prefix) {
            return Err(overlap(earlier, "another provided", prefix));
        }
        provided.insert(Data::clone(prefix));
    }
    Ok(())
}

impl Session {
    /// CLIENT TRACKING.
    pub(super) async fn set_tracking(&mut self, arguments: &[Bytes]) -> Answer {
        // A sentinel has no keys to track, but rueidis enables tracking on all of its connections.
        if self.mode == ServerMode::Sentinel {
            return Ok(Reply::OK);
        }
        let options = self.parse_tracking_options(&arguments[3..]).await?;
        match &arguments[2] {
            word if is(word, "on") => self.enable_tracking(options).await?,
            word if is(word, "off") => self.disable_tracking(),
            _ => return Err(Error::SYNTAX),
        }
        Ok(Reply::OK)
    }

    async fn parse_tracking_options(&self, mut arguments: &[Bytes]) -> Result<Options, Error> {
        let mut options = Options::default();
        // Stop early if there are too many prefixes. `check_prefixes` then refuses them.
        while let Some(option) = arguments.split_off_first()
            && options.prefixes.len() <= PREFIXES_MAX
        {
            if is(option, "redirect") {
                let id = arguments.split_off_first().ok_or(Error::SYNTAX)?;
                if options.redirect.is_some() {
                    return Err(refusal("A client can only redirect to a single other client"));
                }
                options.redirect = Some(self.redirect_target(integer(id)?).await?);
            } else if is(option, "prefix") {
                let prefix = arguments.split_off_first().ok_or(Error::SYNTAX)?;
                if prefix.len() > PREFIX_BYTES_MAX {
                    return Err(refusal(&format!(
                        "a prefix can have at most {PREFIX_BYTES_MAX} bytes"
                    )));
                }
                options.prefixes.push(Data::from(&prefix[..]));
            } else {
                *match option {
                    word if is(word, "bcast") => &mut options.is_broadcast,
                    word if is(word, "optin") => &mut options.is_opt_in,
                    word if is(word, "optout") => &mut options.is_opt_out,
                    word if is(word, "noloop") => &mut options.skips_own_writes,
                    _ => return Err(Error::SYNTAX),
                } = true;
            }
        }
        Ok(options)
    }

    /// Returns the connection `id`. Fails unless this client may redirect its invalidations to that connection.
    async fn redirect_target(&self, id: i64) -> Result<Arc<ClientEntry>, Error> {
        let target = u64::try_from(id).ok().and_then(|id| self.api.registry.entry(id));
        let target = target.ok_or(refusal("The client ID you want redirect to does not exist"))?;
        let [own, other] = [&self.entry, &target].map(|it| it.info.lock().user.clone());
        if own != other {
            self.needs_root().await?;
        }
        Ok(target)
    }

    async fn enable_tracking(&mut self, mut options: Options) -> Result<(), Error> {
        let mode = options.mode(self.tracking.as_ref().map(|tracking| tracking.mode))?;
        let none = BTreeSet::new();
        check_prefixes(self.tracking.as_ref().map_or(&none, |it| &it.prefixes), &options.prefixes)?;
        if mode == Mode::Broadcast && options.prefixes.is_empty() {
            options.prefixes.push(Data::default());
        }
        // The id is random, because it must differ from the ids that other members use, and from those that this member
        // used before a restart.
        let id = self.tracking.as_ref().map_or_else(|| fastrand::u64(1..), |tracking| tracking.id);
        let redirect = options.redirect.map(|it| (it.id, Arc::clone(&it.invalidations)));
        let delivery = TrackingOptions {
            queue: Arc::clone(&self.entry.invalidations),
            redirect: redirect.clone(),
            skips_own_writes: options.skips_own_writes,
        };
        let memory = self.memory.consumer();
        self.api.service.enable_tracking(id, delivery, &options.prefixes, memory).await;
        if self.tracking.is_none() {
            self.cache_permissions_version = self.api.member.access.permissions_version();
        }
        let mut prefixes = self.tracking.take().map(|it| it.prefixes).unwrap_or_default();
        prefixes.extend(options.prefixes);
        let is_broadcast = mode == Mode::Broadcast;
        self.entry.info.lock().tracking = Some(TrackingInfo { is_broadcast, redirect });
        let skips_own_writes = options.skips_own_writes;
        self.tracking = Some(Box::new(Tracking {
            id,
            mode,
            skips_own_writes,
            prefixes,
            is_next_marked: false,
        }));
        self.mark_next_command(false);
        Ok(())
    }

    pub(crate) fn disable_tracking(&mut self) {
        if let Some(tracking) = self.tracking.take() {
            self.api.service.tracking().disable(tracking.id);
            self.client = self.client.with_tracker(Tracker::default());
            self.entry.info.lock().tracking = None;
        }
    }

    /// CLIENT CACHING.
    pub(super) fn set_caching(&mut self, choice: &Bytes) -> Answer {
        let Some(tracking) = &self.tracking else {
            return Err(refusal(
                "CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode \
                 enabled",
            ));
        };
        let (needed, choice, name) = match choice {
            word if is(word, "yes") => (Mode::OptIn, "YES", "OPTIN"),
            word if is(word, "no") => (Mode::OptOut, "NO", "OPTOUT"),
            _ => return Err(Error::SYNTAX),
        };
        if tracking.mode != needed {
            return Err(refusal(&format!(
                "CLIENT CACHING {choice} is only valid when tracking is enabled in {name} mode."
            )));
        }
        self.mark_next_command(true);
        Ok(Reply::OK)
    }

    /// Whether CLIENT CACHING applies to the next command.
    pub(crate) fn is_next_marked(&self) -> bool {
        self.tracking.as_ref().is_some_and(|tracking| tracking.is_next_marked)
    }

    /// Sets or clears the effect of CLIENT CACHING, and updates whether the reads of later commands are tracked.
    fn mark_next_command(&mut self, is_marked: bool) {
        let Some(tracking) = &mut self.tracking else { return };
        tracking.is_next_marked = is_marked;
        let tracks_reads = match tracking.mode {
            Mode::Default => true,
            Mode::Broadcast => false,
            Mode::OptIn => is_marked,
            Mode::OptOut => !is_marked,
        };
        self.client = self.client.with_tracker(Tracker { id: tracking.id, tracks_reads });
    }

    /// Ends the effect of CLIENT CACHING after a command. As in Redis, the effect covers a whole transaction.
    pub(crate) fn unmark_next_command(&mut self) {
        if self.is_next_marked() && self.transaction.is_none() {
            self.mark_next_command(false);
        }
    }

    /// Prepares for a transaction with `calls`. EXEC runs all commands on keys before any CLIENT command, so a queued
    /// CLIENT CACHING YES has to take effect now. A queued CLIENT TRACKING takes effect too late for the reads that are
    /// queued after it. Returns whether there may be such reads.
    pub(super) fn begin_tracked_transaction(&mut self, calls: &[Call]) -> bool {
        let is_opt_in = self.tracking.as_ref().is_some_and(|it| it.mode == Mode::OptIn);
        if is_opt_in && calls.iter().any(|call| is_subcommand(call, "caching")) {
            self.mark_next_command(true);
        }
        let mut from_tracking = calls.iter().skip_while(|call| !is_subcommand(call, "tracking"));
        from_tracking.any(|call| call.spec.name != "client")
    }

    /// Tells the client to empty its cache, because it may have read keys that are not tracked.
    pub(super) fn invalidate_own_cache(&self) {
        if let Some(tracking) = &self.entry.info.lock().tracking {
            let redirect = tracking.redirect.as_ref().map(|(_, queue)| queue);
            redirect.unwrap_or(&self.entry.invalidations).push(Invalidation::All);
        }
    }

    /// CLIENT TRACKINGINFO.
    pub(super) fn tracking_info(&self) -> Reply {
        let info = self.entry.info.lock();
        let mut flags = vec![if self.tracking.is_some() { "on" } else { "off" }];
        let mut prefixes = Vec::new();
        if let Some(tracking) = &self.tracking {
            flags.extend(match (tracking.mode, tracking.is_next_marked) {
                (Mode::Default, _) => &[][..],
                (Mode::Broadcast, _) => &["bcast"],
                (Mode::OptIn, false) => &["optin"],
                (Mode::OptIn, true) => &["optin", "caching-yes"],
                (Mode::OptOut, false) => &["optout"],
                (Mode::OptOut, true) => &["optout", "caching-no"],
            });
            flags.extend(tracking.skips_own_writes.then_some("noloop"));
            flags.extend(info.is_redirect_broken().then_some("broken_redirect"));
            prefixes.extend(tracking.prefixes.iter().cloned().map(Reply::Bulk));
        }
        Reply::Map(vec![
            Reply::text("flags"),
            Reply::Set(flags.into_iter().map(Reply::text).collect()),
            Reply::text("redirect"),
            Reply::Integer(info.redirect_id()),
            Reply::text("prefixes"),
            Reply::Array(prefixes),
        ])
    }

    /// Encodes an invalidation. Returns `None` if the connection cannot receive it: RESP2 has no push messages, except
    /// for subscribers.
    pub(crate) async fn invalidation_reply(&mut self, message: Invalidation) -> Option<Reply> {
        let keys = match message {
            Invalidation::Key(key) => Reply::Array(vec![Reply::Bulk(key)]),
            Invalidation::Broadcast(keys) => self.broadcast_keys(keys).await?,
            Invalidation::All => Reply::Null,
            Invalidation::RedirectBroken(id) => {
                let parts =
                    [Reply::text("tracking-redir-broken"), Reply::Integer(id.cast_signed())];
                return (self.version == Version::Resp3).then(|| Reply::Push(parts.into()));
            }
        };
        if self.version == Version::Resp3 {
            return Some(Reply::Push(vec![Reply::text("invalidate"), keys]));
        }
        let parts = vec![Reply::text("message"), Reply::text(INVALIDATE_CHANNEL), keys];
        self.is_in_pubsub_mode().then_some(Reply::Push(parts))
    }

    /// The names of the changed `keys` that the user may read, or `None` if there are no such keys.
    ///
    /// The client may have cached a key that it can no longer read. So after each change of permissions, the first
    /// hidden key turns the message into a null, which invalidates all keys. If the login is no longer valid, the
    /// connection is closed.
    async fn broadcast_keys(&mut self, keys: Vec<(Data, usize)>) -> Option<Reply> {
        let member = &self.api.member;
        let mut names = Vec::new();
        for (at, (key, database)) in keys.into_iter().enumerate() {
            if member.access.is_auth_enabled() {
                if (at + 1).is_multiple_of(KEYS_AT_ONCE) {
                    tokio::task::yield_now().await;
                }
                let read = [Bytes::from_static(b"exists"), Bytes::copy_from_slice(&key)];
                if let Err(Error(text)) =
                    self.api.service.permits(&self.client, database, &read).await
                {
                    self.is_closing |= text.starts_with("NOAUTH");
                    let version = member.access.permissions_version();
                    if std::mem::replace(&mut self.cache_permissions_version, version) != version {
                        return Some(Reply::Null);
                    }
                    continue;
                }
            }
            names.push(Reply::Bulk(key));
        }
        // A name occurs several times if keys with that name have changed in several databases.
        names.dedup();
        (!names.is_empty()).then_some(Reply::Array(names))
    }

    /// Sends the invalidations that have arrived. Called between commands, so that a client that never pauses gets them
    /// too.
    pub(crate) async fn push_invalidations(&mut self, connection: &mut Connection) {
        let mut count = 0_usize;
        while let Some(message) = self.entry.invalidations.try_next() {
            count += 1;
            if count.is_multiple_of(KEYS_AT_ONCE) {
                tokio::task::yield_now().await;
            }
            // Boxed, because most clients do not track keys.
            let pushed = Box::pin(self.push_message(Incoming::Invalidation(message), connection));
            if !matches!(pushed.await, Ok(true)) {
                self.is_closing = true;
                return;
            }
        }
    }
}
