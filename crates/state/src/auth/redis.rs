//! Permissions for Redis commands.
//!
//! The Redis key K of database N corresponds to the etcd key `redis/N/K`, and the channel NAME corresponds to
//! `redis/channel/NAME`. So the same roles work for both etcd and Redis clients.

use bytes::Bytes;
use quorate_redis::command::{self, KeyUse, Spec, flag};
use quorate_redis::number::float;
use quorate_redis::{Rules, glob};

use super::access::requester;
use super::range_set::RangeSet;
use super::{Auth, AuthError, Caller, Credential};
use crate::KeyRange;
use quorate_proto::quorate::command::Command;

impl Auth {
    /// Checks whether `caller` may execute a Redis command in `database`.
    ///
    /// # Errors
    /// Returns etcd's error if the permission is missing.
    pub fn permits_redis(
        &self,
        caller: &Caller,
        database: usize,
        arguments: &[Bytes],
    ) -> Result<(), AuthError> {
        let user = match caller {
            Caller::Member => return Ok(()),
            Caller::Anonymous => None,
            Caller::User { name, credential } => Some((&**name, *credential)),
        };
        self.permits_redis_user(user, || RequiredAccess::of(Rules::default(), database, arguments))
    }

    /// Like [`Auth::permits_redis`], for the user of `command` and under the given `rules`.
    pub(crate) fn permits_redis_of(
        &self,
        rules: Rules,
        command: &Command,
        database: usize,
        arguments: &[Bytes],
    ) -> Result<(), AuthError> {
        let required = || RequiredAccess::of(rules, database, arguments);
        self.permits_redis_user(requester(command), required)
    }

    fn permits_redis_user(
        &self,
        user: Option<(&str, Credential)>,
        required: impl FnOnce() -> RequiredAccess,
    ) -> Result<(), AuthError> {
        if !self.is_enabled {
            return Ok(());
        }
        let account = self.account_of(user)?;
        if account.is_some_and(|account| account.is_root) {
            return Ok(());
        }
        let required = required();
        let has_any = |ranges: &RangeSet| ranges.overlaps(b"redis/", b"redis0");
        if required.needs_any_key
            && !account.is_some_and(|account| has_any(&account.reads) || has_any(&account.writes))
        {
            return Err(AuthError::PermissionDenied);
        }
        let is_permitted = required.is_granted(
            |range| account.is_some_and(|account| account.reads.contains_range(range)),
            |range| account.is_some_and(|account| account.writes.contains_range(range)),
        );
        if is_permitted { Ok(()) } else { Err(AuthError::PermissionDenied) }
    }
}

/// Whether the option `word` is among the arguments from position `at` on.
fn has_option(arguments: &[Bytes], at: usize, word: &str) -> bool {
    arguments.iter().skip(at).any(|argument| argument.eq_ignore_ascii_case(word.as_bytes()))
}

/// Whether an option makes a command that only writes reveal a value: GET or a comparison in SET, and INCR in
/// ZADD. At feature level 1, a value or member named GET or INCR is mistaken for the option.
fn returns_value(rules: Rules, command: &str, arguments: &[Bytes]) -> bool {
    if rules < Rules::Level2 {
        return has_option(arguments, 2, "GET") || has_option(arguments, 2, "INCR");
    }
    match command {
        "set" => {
            has_option(arguments, 3, "GET")
                || rules >= Rules::Level4 && command::compares_value(arguments)
        }
        "zadd" => {
            // The options are the arguments before the first score.
            let scores_at = arguments.iter().skip(2).position(|argument| float(argument).is_ok());
            has_option(&arguments[..scores_at.map_or(arguments.len(), |at| at + 2)], 2, "INCR")
        }
        _ => false,
    }
}

/// The pattern of KEYS, or the MATCH pattern of SCAN. Keys that do not match the pattern are not returned.
fn pattern_of_keys<'a>(command: &str, arguments: &'a [Bytes]) -> Option<&'a [u8]> {
    if command == "keys" {
        return arguments.get(1).map(|pattern| &pattern[..]);
    }
    // As in SCAN, the last MATCH option applies.
    let options = arguments.get(2..)?.as_chunks::<2>().0.iter();
    let mut patterns = options.filter(|[option, _]| option.eq_ignore_ascii_case(b"MATCH"));
    patterns.next_back().map(|[_, pattern]| &pattern[..])
}

/// The permissions that a command requires.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct RequiredAccess {
    /// Requires the role `root`.
    pub(super) is_for_root: bool,
    /// Requires a permission for at least one Redis key or channel.
    needs_any_key: bool,
    reads: Vec<Vec<u8>>,
    writes: Vec<Vec<u8>>,
    /// Whether `reads` and `writes` hold prefixes. If so, the command accesses all keys that begin with one of them.
    is_prefix: bool,
}

impl RequiredAccess {
    fn root() -> RequiredAccess {
        RequiredAccess { is_for_root: true, ..RequiredAccess::default() }
    }

    /// Requires a permission for at least one key or channel.
    fn to_any_key() -> RequiredAccess {
        RequiredAccess { needs_any_key: true, ..RequiredAccess::default() }
    }

    /// The permissions for a command that reads or writes `keys`.
    fn to_keys(
        rules: Rules,
        spec: &Spec,
        arguments: &[Bytes],
        keys: Vec<Vec<u8>>,
    ) -> RequiredAccess {
        // From level 2 on, the source keys only have to be readable. At level 1, they have to be writable, too.
        if rules >= Rules::Level2
            && let Some([sources, targets]) = spec.sources_and_targets(&keys)
        {
            let reads =
                if spec.key_use == KeyUse::MergesIntoFirst { &keys[..] } else { sources }.to_vec();
            return RequiredAccess { reads, writes: targets.to_vec(), ..RequiredAccess::default() };
        }
        let is_write = spec.is(flag::WRITE);
        let is_write_only =
            spec.key_use == KeyUse::Writes && !returns_value(rules, spec.name, arguments);
        let writes = if is_write { keys.clone() } else { Vec::new() };
        let reads = if is_write && is_write_only { Vec::new() } else { keys };
        RequiredAccess { reads, writes, ..RequiredAccess::default() }
    }

    /// The permissions for a command that reads everything that begins with one of `prefixes`.
    fn to_prefixes(prefixes: Vec<Vec<u8>>) -> RequiredAccess {
        RequiredAccess { reads: prefixes, is_prefix: true, ..RequiredAccess::default() }
    }

    /// The permissions for a command in `database`.
    pub(super) fn of(rules: Rules, database: usize, arguments: &[Bytes]) -> RequiredAccess {
        let found = arguments.first().and_then(|name| command::find(name));
        // Unknown commands are refused elsewhere.
        let Some((spec, _)) = found else { return RequiredAccess::default() };
        let own = |key: &[u8]| [format!("redis/{database}/").as_bytes(), key].concat();
        let channel = |name: &[u8]| [b"redis/channel/", name].concat();
        let option = |word: &str| has_option(arguments, 2, word);
        // At level 1, a destination key named `db` is mistaken for the DB option of COPY.
        let copy_options_at = if rules >= Rules::Level2 { 3 } else { 2 };
        match spec.name {
            "flushall" | "swapdb" | "config" => RequiredAccess::root(),
            "script"
                if arguments.get(1).is_some_and(|part| part.eq_ignore_ascii_case(b"flush")) =>
            {
                RequiredAccess::root()
            }
            // Require root, because these commands access another database.
            "move" => RequiredAccess::root(),
            "copy" if has_option(arguments, copy_options_at, "DB") => RequiredAccess::root(),
            "flushdb" => RequiredAccess {
                writes: vec![own(b"")],
                is_prefix: true,
                ..RequiredAccess::default()
            },
            // From level 2 on, a permission for any one key is enough, since INFO shows the key count to all users.
            "dbsize" if rules >= Rules::Level2 => RequiredAccess::to_any_key(),
            "keys" | "scan" | "randomkey" | "dbsize" => {
                let pattern = pattern_of_keys(spec.name, arguments);
                let pattern = pattern.filter(|_| rules >= Rules::Level2).unwrap_or_default();
                RequiredAccess::to_prefixes(vec![own(glob::literal_prefix(pattern))])
            }
            // Require access to the whole database: BY and GET read keys whose names depend on values.
            "sort" | "sort_ro" if option("BY") || option("GET") => {
                let all = || vec![own(b"")];
                let writes = if spec.name == "sort" { all() } else { Vec::new() };
                RequiredAccess {
                    reads: all(),
                    writes,
                    is_prefix: true,
                    ..RequiredAccess::default()
                }
            }
            // A script requires a permission for at least one key, because it uses time and memory on all members. The
            // commands that it calls are checked separately.
            "eval" | "evalsha" | "eval_ro" | "evalsha_ro" | "script" => RequiredAccess {
                needs_any_key: rules >= Rules::Level2,
                ..RequiredAccess::default()
            },
            "publish" | "spublish" => {
                let channels = arguments.get(1).map(|name| channel(name));
                RequiredAccess {
                    writes: channels.into_iter().collect(),
                    ..RequiredAccess::default()
                }
            }
            "subscribe" | "ssubscribe" => RequiredAccess {
                reads: arguments[1..].iter().map(|name| channel(name)).collect(),
                ..RequiredAccess::default()
            },
            "psubscribe" => {
                let prefixes =
                    arguments[1..].iter().map(|name| channel(glob::literal_prefix(name)));
                RequiredAccess::to_prefixes(prefixes.collect())
            }
            _ => {
                let keys = spec.keys_at(rules, arguments).into_iter().map(|key| own(key)).collect();
                RequiredAccess::to_keys(rules, spec, arguments, keys)
            }
        }
    }

    /// Whether `may_read` and `may_write` permit everything that is required.
    pub(super) fn is_granted(
        &self,
        may_read: impl Fn(KeyRange<'_>) -> bool,
        may_write: impl Fn(KeyRange<'_>) -> bool,
    ) -> bool {
        let all = |keys: &[Vec<u8>], may: &dyn Fn(KeyRange<'_>) -> bool| {
            keys.iter().all(|key| {
                if !self.is_prefix {
                    return may(KeyRange::Key(key));
                }
                // Compute the lowest key that sorts after all keys with the prefix.
                let mut end = key.clone();
                while end.pop_if(|last| *last == u8::MAX).is_some() {}
                *end.last_mut().expect("a prefix begins with \"redis/\"") += 1;
                may(KeyRange::Span { start: key, end: Some(&end) })
            })
        };
        !self.is_for_root && all(&self.reads, &may_read) && all(&self.writes, &may_write)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn required(line: &str) -> RequiredAccess {
        let words: Vec<Bytes> =
            line.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect();
        RequiredAccess::of(Rules::default(), 3, &words)
    }

    /// Regression: users with permissions for a prefix could not iterate over their keys.
    #[test]
    fn patterns_require_access_to_their_prefix() {
        let is_granted = |rules, pattern: &'static [u8]| {
            let words = [&b"scan"[..], b"0", b"match", pattern].map(Bytes::from_static);
            let granted = [b"redis/0/a\xff".to_vec(), b"redis/0/b".to_vec()];
            let may_read = |range: KeyRange<'_>| {
                range == KeyRange::Span { start: &granted[0], end: Some(&granted[1]) }
            };
            RequiredAccess::of(rules, 0, &words).is_granted(may_read, |_| false)
        };
        assert!(is_granted(Rules::Level2, b"a\xff*"));
        assert!(!is_granted(Rules::Level2, b"a*"));
        // Level 1 still refuses the pattern. Scripts can call SCAN, and every member executes them, so all members must
        // make the same decision during an upgrade.
        assert!(!is_granted(Rules::Level1, b"a\xff*"));
    }

    #[test]
    fn georadius_requires_access_to_the_key_that_it_stores() {
        let required = |rules| {
            let line = "georadius from 0 0 1 km store store asc";
            let words: Vec<Bytes> = line.split(' ').map(Bytes::from).collect();
            RequiredAccess::of(rules, 0, &words).writes
        };
        assert_eq!(required(Rules::Level2), [b"redis/0/store".to_vec()]);
        // Level 1 keeps its old result, because all members must agree during an upgrade.
        assert_eq!(required(Rules::Level1), [b"redis/0/from".to_vec(), b"redis/0/asc".to_vec()]);
    }

    #[test]
    fn commands_require_access_to_their_keys() {
        let texts = |keys: &[Vec<u8>]| {
            keys.iter().map(|key| key.escape_ascii().to_string()).collect::<Vec<_>>().join(" ")
        };
        for (line, reads, writes) in [
            ("get a", "redis/3/a", ""),
            ("SET a 1", "", "redis/3/a"),
            ("set a 1 GET", "redis/3/a", "redis/3/a"),
            ("set a get", "", "redis/3/a"),
            ("rpush a get incr", "", "redis/3/a"),
            ("zadd a 1 incr", "", "redis/3/a"),
            ("zadd a xx incr 1 b", "redis/3/a", "redis/3/a"),
            ("copy a db", "redis/3/a", "redis/3/db"),
            ("bitop or to a b", "redis/3/a redis/3/b", "redis/3/to"),
            ("sinterstore to a b", "redis/3/a redis/3/b", "redis/3/to"),
            ("zrangestore to a 0 1", "redis/3/a", "redis/3/to"),
            ("pfmerge to a", "redis/3/to redis/3/a", "redis/3/to"),
            ("sort a", "redis/3/a", ""),
            ("sort a store to", "redis/3/a", "redis/3/to"),
            ("rename a b", "redis/3/a redis/3/b", "redis/3/a redis/3/b"),
            ("incr a", "redis/3/a", "redis/3/a"),
            ("zunionstore to 2 a b", "redis/3/a redis/3/b", "redis/3/to"),
            ("publish news 1", "", "redis/channel/news"),
            ("nothing a", "", ""),
            ("scan 0", "redis/3/", ""),
            ("scan 0 match *:a", "redis/3/", ""),
            ("scan 0 count 9 MATCH a:[bc]*", "redis/3/a:", ""),
            ("scan 0 match a:* match b*", "redis/3/b", ""),
            ("scan 0 count match", "redis/3/", ""),
            ("keys a:b?", "redis/3/a:b", ""),
            ("keys a\\*b", "redis/3/a", ""),
            ("dbsize", "", ""),
            ("randomkey", "redis/3/", ""),
            ("psubscribe a.* b", "redis/channel/a. redis/channel/b", ""),
        ] {
            let required = required(line);
            assert_eq!(
                (texts(&required.reads), texts(&required.writes)),
                (reads.to_owned(), writes.to_owned()),
                "{line}"
            );
        }
        assert!(required("flushall").is_for_root);
        assert!(required("config set maxmemory 1").is_for_root);
        assert!(required("script flush").is_for_root && !required("script load x").is_for_root);
        assert!(required("copy a b db 1").is_for_root);
        assert!(required("dbsize").needs_any_key);
        let words = [Bytes::from_static(b"dbsize")];
        assert_eq!(RequiredAccess::of(Rules::Level1, 3, &words).reads, [b"redis/3/".to_vec()]);
    }
}
