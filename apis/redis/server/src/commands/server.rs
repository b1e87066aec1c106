//! Server commands: CONFIG, SLOWLOG, MEMORY, ACL, WAIT and others.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use quorate_grpc::offload;
use quorate_proto::quorate::command::RedisCommand;
use quorate_redis::number::{float, integer};
use quorate_redis::reply::{Error, Reply};
use quorate_redis::resp::command_bytes;
use quorate_redis::{DATABASES, find_subcommand, subcommands_of};
use quorate_tasks::clock;
use ring::rand::{SecureRandom, SystemRandom};

use super::catalog;
use crate::connection::Connection;
use crate::registry::one_word;
use crate::session::Session;

/// Parses the argument of SELECT.
pub(super) fn parse_database(number: &Bytes) -> Result<usize, Error> {
    let number = integer(number).map_err(|_| Error::NOT_AN_INTEGER)?;
    let number = usize::try_from(number).ok().filter(|number| *number < DATABASES);
    number.ok_or(Error::new("ERR DB index is out of range"))
}

fn is(argument: &Bytes, word: &str) -> bool {
    argument.eq_ignore_ascii_case(word.as_bytes())
}

/// Parses the arguments of WAIT: the number of members, and the timeout in milliseconds.
fn parse_wait(arguments: &[Bytes]) -> Result<(i64, u64), Error> {
    let wanted = integer(&arguments[1])?;
    let timeout_ms = integer(&arguments[2])
        .map_err(|_| Error::new("ERR timeout is not an integer or out of range"))?;
    let timeout_ms =
        u64::try_from(timeout_ms).map_err(|_| Error::new("ERR timeout is negative"))?;
    Ok((wanted, timeout_ms))
}

/// The line of ACL LIST while authentication is disabled.
const OPEN_USER: &str = "user default on nopass ~* &* +@all";

/// The line of ACL LIST for a user. It lists the user's roles by name, because Redis's ACL rules cannot express the key
/// ranges of a role.
fn acl_line(name: &str, roles: &[String]) -> String {
    let rules = if roles.iter().any(|role| role == "root") { " ~* &* +@all" } else { "" };
    format!("user {} on{rules} roles={}", one_word(name), one_word(&roles.join(",")))
}

/// ACL GENPASS: a random password in hexadecimal digits.
fn password(bits: Option<&Bytes>) -> Result<Reply, Error> {
    const BITS_MAX: i64 = 4096;
    let refusal = "ERR ACL GENPASS argument must be the number of bits for the output password, a positive number \
                   up to 4096";
    let bits = bits.map_or(Ok(256), |bits| integer(bits))?;
    if !(1..=BITS_MAX).contains(&bits) {
        return Err(Error::new(refusal));
    }
    let digits = usize::try_from(bits).unwrap_or(0).div_ceil(4);
    let mut random = vec![0; digits.div_ceil(2)];
    let drawn = SystemRandom::new().fill(&mut random);
    drawn.map_err(|_| Error::new("ERR the system's random number generator failed"))?;
    let text: String = random.iter().map(|byte| format!("{byte:02x}")).collect();
    Ok(Reply::text(&text[..digits]))
}

impl Session {
    pub(crate) fn ping(&self, arguments: &[Bytes]) -> Reply {
        if arguments.len() > 2 {
            return Reply::Error(Error::wrong_number("ping"));
        }
        let text = arguments.get(1);
        if self.is_in_pubsub_mode() {
            return Reply::Array(vec![
                Reply::text("pong"),
                Reply::text(text.map_or(&b""[..], |it| it)),
            ]);
        }
        text.map_or(Reply::Status("PONG".into()), Reply::text)
    }

    pub(crate) fn role(&self) -> Reply {
        let index = self.api.member.node().applied_index();
        let index = Reply::Integer(index.cast_signed());
        Reply::Array(vec![Reply::text("master"), index, Reply::Array(Vec::new())])
    }

    /// REPLICAOF. To clients, every member is a master.
    pub(crate) async fn replicaof(&self, arguments: &[Bytes]) -> Result<Reply, Error> {
        self.needs_root().await?;
        if is(&arguments[1], "no") && is(&arguments[2], "one") {
            return Ok(Reply::OK);
        }
        Err(Error::new(
            "ERR a member cannot replicate another server; copy its keys with quoratectl migrate",
        ))
    }

    pub(crate) async fn monitor(&mut self) -> Result<Reply, Error> {
        self.recheck_permissions().await;
        self.needs_root().await?;
        if self.monitor.is_none() {
            self.monitor = Some(self.api.registry.monitor(self.memory.consumer()));
            self.update_info();
        }
        Ok(Reply::OK)
    }

    pub(crate) fn select(&mut self, number: &Bytes) -> Reply {
        match parse_database(number) {
            Ok(number) => {
                self.database = number;
                self.update_info();
                Reply::OK
            }
            Err(error) => Reply::Error(error),
        }
    }

    /// TIME. It reads the same clock that is used to expire keys.
    pub(crate) async fn time(&self) -> Reply {
        let now_us = self.api.service.unique_us().await;
        let parts = [now_us / 1_000_000, now_us % 1_000_000];
        Reply::Array(parts.iter().map(|part| Reply::text(part.to_string())).collect())
    }

    /// CONFIG. Settings that can be changed are stored in the keyspace and apply to all members.
    pub(crate) async fn config(&mut self, arguments: &[Bytes]) -> Reply {
        let part = match find_subcommand("config", subcommands_of("config"), arguments) {
            Ok(part) => part,
            Err(error) => return Reply::Error(error),
        };
        // No setting is secret, and libraries such as Spring Session read them when they start.
        if part != "get"
            && let Err(error) = self.needs_root().await
        {
            return Reply::Error(error);
        }
        match part {
            "get" => {
                let patterns = arguments[2..].to_vec();
                let changed: BTreeMap<_, _> = {
                    let state = self.api.member.reads.state().await;
                    let changed = |name| Some((name, state.redis_setting(name)?.to_owned()));
                    quorate_redis::settings::names().filter_map(changed).collect()
                };
                let find = move || {
                    quorate_redis::settings::matching(&patterns, |name| changed.get(name).cloned())
                };
                // Offload large commands, because each pattern is compared with every setting.
                let found = match offload(command_bytes(arguments), find).await {
                    Ok(found) => found,
                    Err(error) => return Reply::Error(error),
                };
                let both = found.into_iter().flat_map(|(name, value)| [name.to_owned(), value]);
                Reply::Map(both.map(Reply::text).collect())
            }
            "set" => {
                let database = u32::try_from(self.database).unwrap_or(0);
                let command = RedisCommand { database, arguments: arguments.to_vec() };
                let written = self.write(vec![command]).await;
                self.api.reload_settings().await;
                match written {
                    Ok(replies) => {
                        let mut reply = replies.unwrap_or_default().pop().unwrap_or(Reply::OK);
                        reply.take_calls();
                        if reply == Reply::OK {
                            self.warn_of_ignored_settings(arguments);
                        }
                        reply
                    }
                    Err(failure) => failure.into_replies(1).remove(0),
                }
            }
            "help" => Reply::Array(vec![Reply::Status("GET, SET, RESETSTAT, REWRITE".into())]),
            "resetstat" => {
                self.reset_stats().await;
                Reply::OK
            }
            // CONFIG REWRITE has nothing to do, because settings are already persistent.
            _ => Reply::OK,
        }
    }

    pub(crate) async fn slowlog(&self, arguments: &[Bytes]) -> Result<Reply, Error> {
        self.needs_root().await?;
        match find_subcommand("slowlog", subcommands_of("slowlog"), arguments)? {
            "len" => Ok(Reply::count(self.api.registry.slowlog_len())),
            "reset" => {
                self.api.registry.clear_slowlog();
                Ok(Reply::OK)
            }
            "help" => Ok(Reply::Array(vec![Reply::Status("GET, LEN, RESET".into())])),
            _ => {
                let refusal = Error::new("ERR count should be greater than or equal to -1");
                let count = arguments.get(2).map_or(Ok(10), |count| integer(count))?;
                let count = if count == -1 { Ok(usize::MAX) } else { usize::try_from(count) };
                let slow = self.api.registry.slowlog(count.map_err(|_| refusal)?).into_iter();
                let one = |slow: crate::registry::SlowlogEntry| {
                    Reply::Array(vec![
                        Reply::Integer(slow.id.cast_signed()),
                        Reply::Integer(slow.at_seconds.cast_signed()),
                        Reply::Integer(i64::try_from(slow.took.as_micros()).unwrap_or(i64::MAX)),
                        Reply::Array(slow.arguments.iter().map(Reply::text).collect()),
                        Reply::text(slow.address),
                        Reply::text(slow.name),
                    ])
                };
                Ok(Reply::Array(slow.map(one).collect()))
            }
        }
    }

    pub(crate) fn memory(&self, arguments: &[Bytes]) -> Result<Reply, Error> {
        Ok(match find_subcommand("memory", subcommands_of("memory"), arguments)? {
            "doctor" => {
                Reply::Verbatim("All keys are in memory, and on the disks of a majority.".into())
            }
            "malloc-stats" => Reply::Verbatim("The allocator keeps no statistics.".into()),
            "purge" => Reply::OK,
            "help" => Reply::Array(vec![Reply::Status("USAGE, STATS, DOCTOR, PURGE".into())]),
            "stats" => crate::stats::memory(&self.api.service.stats()),
            _ => return Err(Error::new("ERR MEMORY USAGE is not supported here")),
        })
    }

    pub(crate) async fn acl(&self, arguments: &[Bytes]) -> Result<Reply, Error> {
        let user = self.entry.info.lock().user.clone();
        let user = if user.is_empty() { "default".to_owned() } else { user };
        Ok(match find_subcommand("acl", subcommands_of("acl"), arguments)? {
            "whoami" => Reply::text(user),
            part @ ("users" | "list") => {
                self.needs_root().await?;
                let Some(users) = self.api.service.users().await else {
                    let line = if part == "list" { OPEN_USER } else { "default" };
                    return Ok(Reply::Array(vec![Reply::text(line)]));
                };
                let line = |(name, roles): (String, Vec<String>)| match part {
                    "list" => Reply::text(acl_line(&name, &roles)),
                    _ => Reply::text(name),
                };
                Reply::Array(users.into_iter().map(line).collect())
            }
            "cat" => catalog::category(arguments.get(2))?,
            "genpass" => password(arguments.get(2))?,
            // ACL LOG is always empty: refused requests go to the member's log instead.
            "log" if arguments.get(2).is_some_and(|word| is(word, "reset")) => Reply::OK,
            "log" => Reply::Array(Vec::new()),
            _ => Reply::Array(vec![Reply::Status("WHOAMI; users are managed with etcdctl".into())]),
        })
    }

    /// WAIT inside a transaction, which returns immediately.
    pub(super) fn wait_in_exec(&self, arguments: &[Bytes]) -> Result<Reply, Error> {
        parse_wait(arguments).map(|_| Reply::count(self.api.service.replicas_in_sync()))
    }

    /// WAIT: counts the other members that have stored the client's writes. A write is acknowledged only after a
    /// majority has stored it, so any member can report at least that majority. Only the leader learns when further
    /// members have stored the write. A follower's count would never grow, so WAIT returns at once there.
    pub(crate) async fn wait(
        &mut self,
        arguments: &[Bytes],
        connection: &mut Connection,
    ) -> Result<Reply, Error> {
        let (wanted, timeout_ms) = parse_wait(arguments)?;
        let until = clock::now()
            + Duration::from_millis(if timeout_ms == 0 { u32::MAX.into() } else { timeout_ms });
        // Capture the index once, so that later writes of other clients do not prolong the wait.
        let last_write = self.api.service.acknowledged_index().await;
        loop {
            let others = self.api.service.replicas_with(last_write);
            let is_enough = i64::try_from(others).unwrap_or(i64::MAX) >= wanted;
            if is_enough || !self.api.member.node().is_leader() || clock::now() >= until {
                return Ok(Reply::count(others));
            }
            tokio::select! {
                () = tokio::time::sleep(Duration::from_millis(10)) => {}
                // Any further commands that arrive stay in the input buffer until the wait is over.
                is_open = connection.receive() => self.is_closing |= !matches!(is_open, Ok(true)),
            }
            if self.is_closing || self.entry.is_killed.load(Relaxed) {
                return Ok(Reply::count(others));
            }
        }
    }

    /// WAITAOF: counts the same members as [`Session::wait`], but never waits.
    pub(crate) fn waitaof(&self, arguments: &[Bytes]) -> Result<Reply, Error> {
        integer(&arguments[1])?;
        parse_wait(&arguments[1..])?;
        let others = self.api.service.replicas_in_sync();
        Ok(Reply::Array(vec![Reply::Integer(1), Reply::count(others)]))
    }

    /// DEBUG. Some subcommands are accepted but do nothing, because the test suites of other servers use them.
    pub(crate) async fn debug(&self, arguments: &[Bytes]) -> Result<Reply, Error> {
        const SECONDS_MAX: f64 = 60.0;
        self.needs_root().await?;
        match &arguments[1..] {
            [word, seconds] if is(word, "sleep") => {
                let seconds = float(seconds)?.clamp(0.0, SECONDS_MAX);
                tokio::time::sleep(Duration::from_secs_f64(seconds)).await;
                Ok(Reply::OK)
            }
            [word, ..]
                if is(word, "set-active-expire") || is(word, "jmap") || is(word, "reload") =>
            {
                Ok(Reply::OK)
            }
            _ => Err(Error::new("ERR only DEBUG SLEEP is supported")),
        }
    }
}
