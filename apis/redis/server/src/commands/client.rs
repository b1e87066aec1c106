//! CLIENT: lists, inspects and controls connections.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use quorate_redis::number::integer;
use quorate_redis::reply::{Error, Reply};
use quorate_redis::{find_subcommand, subcommands_of};
use quorate_state::Caller;
use quorate_tasks::clock;

use crate::registry::ClientEntry;
use crate::session::{Call, ReplyMode, Session};

/// Checks a client name. Names cannot contain spaces, because CLIENT LIST uses spaces to separate fields.
pub(super) fn parse_name(name: &Bytes) -> Result<String, Error> {
    if !name.iter().all(|byte| (b'!'..=b'~').contains(byte)) {
        return Err(Error::new(
            "ERR Client names cannot contain spaces, newlines or special characters.",
        ));
    }
    Ok(name.iter().map(|byte| char::from(*byte)).collect())
}

fn is(argument: &Bytes, word: &str) -> bool {
    argument.eq_ignore_ascii_case(word.as_bytes())
}

/// The requested setting, if `call` is CLIENT NO-TOUCH.
pub(super) fn no_touch_setting(call: &Call) -> Option<bool> {
    match &call.arguments[..] {
        [_, part, value] if call.spec.name == "client" && is(part, "no-touch") => {
            [true, false].into_iter().find(|is_on| is(value, if *is_on { "on" } else { "off" }))
        }
        _ => None,
    }
}

/// Selects connections for CLIENT LIST and CLIENT KILL.
#[derive(Default)]
struct Filter {
    ids: Option<Vec<u64>>,
    address: Option<String>,
    local_address: Option<String>,
    user: Option<String>,
    kind: Option<String>,
    skips_own: bool,
    older_than: Option<Duration>,
}

impl Filter {
    fn read(arguments: &[Bytes]) -> Result<Filter, Error> {
        let mut filter = Filter { skips_own: true, ..Filter::default() };
        let mut rest = arguments;
        while let [option, value, behind @ ..] = rest {
            let text = || String::from_utf8(value.to_vec()).map_err(|_| Error::SYNTAX);
            rest = behind;
            if is(option, "ID") {
                let (ids, left) = ids(&tail(arguments, rest, 1))?;
                filter.ids = Some(ids);
                rest = &rest[rest.len() - left..];
            } else if is(option, "ADDR") {
                filter.address = Some(text()?);
            } else if is(option, "LADDR") {
                filter.local_address = Some(text()?);
            } else if is(option, "USER") {
                filter.user = Some(text()?);
            } else if is(option, "TYPE") {
                let kind = text()?.to_lowercase();
                if !["normal", "pubsub", "master", "replica", "slave"].contains(&&kind[..]) {
                    return Err(Error(format!("ERR Unknown client type '{kind}'").into()));
                }
                filter.kind = Some(kind);
            } else if is(option, "SKIPME") && (is(value, "yes") || is(value, "no")) {
                filter.skips_own = is(value, "yes");
            } else if is(option, "MAXAGE") {
                let seconds = integer(value)?;
                filter.older_than = Some(Duration::from_secs(seconds.max(0).cast_unsigned()));
            } else {
                return Err(Error::SYNTAX);
            }
        }
        if rest.is_empty() { Ok(filter) } else { Err(Error::SYNTAX) }
    }

    fn matches(&self, entry: &ClientEntry) -> bool {
        let info = entry.info.lock();
        let user = if info.user.is_empty() { "default" } else { &info.user };
        let is_subscriber = info.subscriptions != [0; 3];
        let is_kind = |kind: &String| match &kind[..] {
            "normal" => !is_subscriber,
            "pubsub" => is_subscriber,
            _ => false,
        };
        self.ids.as_ref().is_none_or(|ids| ids.contains(&entry.id))
            && self.address.as_ref().is_none_or(|address| *address == entry.address)
            && self.local_address.as_ref().is_none_or(|address| *address == entry.local_address)
            && self.user.as_ref().is_none_or(|wanted| wanted == user)
            && self.kind.as_ref().is_none_or(is_kind)
            && self
                .older_than
                .is_none_or(|age| clock::now().saturating_duration_since(entry.since) >= age)
    }
}

/// Parses the ids at the start of `arguments`. Returns them with the number of remaining arguments.
fn ids(arguments: &[Bytes]) -> Result<(Vec<u64>, usize), Error> {
    let number = |argument: &Bytes| integer(argument).ok().and_then(|id| u64::try_from(id).ok());
    let ids: Vec<u64> = arguments.iter().map_while(number).filter(|id| *id > 0).collect();
    if ids.is_empty() {
        return Err(Error::new("ERR Invalid client ID"));
    }
    let left = arguments.len() - ids.len();
    Ok((ids, left))
}

/// Returns the last `rest.len() + more` arguments of `all`. `rest` must be a suffix of `all`.
fn tail(all: &[Bytes], rest: &[Bytes], more: usize) -> Vec<Bytes> {
    all[all.len() - rest.len() - more..].to_vec()
}

impl Session {
    pub(crate) async fn client_command(&mut self, arguments: &[Bytes]) -> Result<Reply, Error> {
        let subcommand = find_subcommand("client", subcommands_of("client"), arguments)?;
        match subcommand {
            "id" => Ok(Reply::Integer(self.entry.id.cast_signed())),
            "getname" => {
                let name = self.entry.info.lock().name.clone();
                Ok(if name.is_empty() { Reply::Null } else { Reply::text(name) })
            }
            "setname" => {
                let name = parse_name(&arguments[2])?;
                self.entry.info.lock().name = name;
                Ok(Reply::OK)
            }
            "setinfo" => self.set_info(&arguments[2], &arguments[3]),
            "info" => Ok(Reply::Verbatim(self.entry.client_list_line(clock::now()) + "\n")),
            "reply" => self.set_reply_mode(&arguments[2]),
            "getredir" => Ok(Reply::Integer(self.entry.info.lock().redirect_id())),
            "no-evict" | "no-touch" => {
                let is_on = is(&arguments[2], "on");
                if !is_on && !is(&arguments[2], "off") {
                    return Err(Error::SYNTAX);
                }
                let mut info = self.entry.info.lock();
                match subcommand {
                    "no-touch" => info.is_no_touch = is_on,
                    // The flag is only displayed; it has no effect on evictions.
                    _ => info.is_no_evict = is_on,
                }
                Ok(Reply::OK)
            }
            "capa" => Ok(Reply::OK),
            "tracking" => self.set_tracking(arguments).await,
            "caching" => self.set_caching(&arguments[2]),
            "trackinginfo" => Ok(self.tracking_info()),
            "help" => {
                let names = subcommands_of("client")
                    .iter()
                    .map(|(name, _)| Reply::Status(name.to_uppercase().into()));
                Ok(Reply::Array(names.collect()))
            }
            _ => self.other_clients(subcommand, arguments).await,
        }
    }

    fn set_info(&self, attribute: &Bytes, value: &Bytes) -> Result<Reply, Error> {
        let mut info = self.entry.info.lock();
        let field = match attribute {
            name if is(name, "lib-name") => &mut info.library,
            name if is(name, "lib-ver") => &mut info.library_version,
            other => {
                let other = other.escape_ascii();
                return Err(Error(format!("ERR Unrecognized option '{other}'").into()));
            }
        };
        let refusal = |_| {
            let attribute = attribute.escape_ascii();
            let text =
                format!("ERR {attribute} cannot contain spaces, newlines or special characters.");
            Error(text.into())
        };
        *field = parse_name(value).map_err(refusal)?;
        Ok(Reply::OK)
    }

    fn set_reply_mode(&mut self, mode: &Bytes) -> Result<Reply, Error> {
        self.reply_mode = match mode {
            word if is(word, "on") => ReplyMode::On,
            word if is(word, "off") => ReplyMode::Off,
            word if is(word, "skip") && self.reply_mode == ReplyMode::Off => ReplyMode::Off,
            word if is(word, "skip") => ReplyMode::SkipNext,
            _ => return Err(Error::SYNTAX),
        };
        Ok(Reply::OK)
    }

    /// Subcommands that concern other connections.
    async fn other_clients(&self, subcommand: &str, arguments: &[Bytes]) -> Result<Reply, Error> {
        let registry = &self.api.registry;
        if !matches!(subcommand, "list" | "unblock") {
            self.needs_root().await?;
        }
        match subcommand {
            "list" => {
                let filter = Filter::read(&arguments[2..])?;
                let is_root = self.needs_root().await.is_ok();
                let now = clock::now();
                let entries = registry.entries().into_iter();
                // Without the role root, clients see only their own connection.
                let visible = entries.filter(|entry| is_root || entry.id == self.entry.id);
                let visible = visible.filter(|entry| filter.matches(entry));
                let lines = visible.map(|entry| entry.client_list_line(now) + "\n");
                Ok(Reply::Verbatim(lines.collect()))
            }
            "kill" if arguments.len() == 3 => {
                let entries = registry.entries();
                let found =
                    entries.iter().find(|entry| entry.address.as_bytes() == &arguments[2][..]);
                found.ok_or(Error::new("ERR No such client"))?.kill();
                Ok(Reply::OK)
            }
            "kill" => {
                let filter = Filter::read(&arguments[2..])?;
                let mut found = registry.entries();
                found.retain(|entry| {
                    filter.matches(entry) && !(filter.skips_own && entry.id == self.entry.id)
                });
                found.iter().for_each(|entry| entry.kill());
                Ok(Reply::count(found.len()))
            }
            "unblock" => self.unblock(arguments).await,
            "pause" => {
                let refusal = Error::new("ERR timeout is not an integer or out of range");
                let time = integer(&arguments[2]).ok().and_then(|time| u64::try_from(time).ok());
                let time = Duration::from_millis(time.ok_or(refusal)?);
                let is_for_writes = match &arguments[3..] {
                    [] => false,
                    [word] if is(word, "write") || is(word, "all") => is(word, "write"),
                    _ => return Err(Error::new("ERR CLIENT PAUSE mode must be WRITE or ALL")),
                };
                registry.pause(time, is_for_writes);
                Ok(Reply::OK)
            }
            _ => {
                registry.resume();
                Ok(Reply::OK)
            }
        }
    }

    async fn unblock(&self, arguments: &[Bytes]) -> Result<Reply, Error> {
        let id = integer(&arguments[2])?;
        let reason = match &arguments[3..] {
            [] => 1,
            [word] if is(word, "timeout") => 1,
            [word] if is(word, "error") => 2,
            _ => {
                return Err(Error::new("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR"));
            }
        };
        let entries = self.api.registry.entries();
        let is_meant = |entry: &&std::sync::Arc<ClientEntry>| entry.id.cast_signed() == id;
        let found = entries.iter().find(is_meant).filter(|entry| entry.info.lock().is_blocked);
        if let Some(entry) = found {
            // Only root can unblock a connection of another user.
            let [own, other] = [&self.entry, entry].map(|it| it.info.lock().user.clone());
            if own != other {
                self.needs_root().await?;
            }
            entry.unblock_reason.store(reason, Relaxed);
            entry.wake.notify_one();
        }
        Ok(found.is_some().into())
    }

    /// Checks that the user has the role root, if authentication is enabled.
    pub(crate) async fn needs_root(&self) -> Result<(), Error> {
        let refusal = || match self.client.caller() {
            Caller::User { name, .. } => {
                Error(format!("NOPERM User {name} has no permissions to run this command").into())
            }
            _ => Error::new("NOAUTH Authentication required."),
        };
        self.api.member.access.is_root(&self.client).await.then_some(()).ok_or_else(refusal)
    }
}
