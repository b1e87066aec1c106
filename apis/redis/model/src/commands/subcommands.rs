//! Subcommands, as in `CLIENT LIST`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use super::args::is;
use crate::reply::Error;
use crate::spec::Args;

/// The commands that have subcommands, with the name and the arity of each subcommand.
const SUBCOMMANDS: &[(&str, &[(&str, i32)])] = &[
    (
        "acl",
        &[
            ("whoami", 2),
            ("users", 2),
            ("list", 2),
            ("cat", -2),
            ("genpass", -2),
            ("log", -2),
            ("help", 2),
        ],
    ),
    (
        "client",
        &[
            ("getname", 2),
            ("getredir", 2),
            ("help", 2),
            ("id", 2),
            ("info", 2),
            ("kill", -3),
            ("list", -2),
            ("no-evict", 3),
            ("no-touch", 3),
            ("pause", -3),
            ("reply", 3),
            ("setinfo", 4),
            ("setname", 3),
            ("trackinginfo", 2),
            ("unblock", -3),
            ("unpause", 2),
            ("capa", -3),
            ("caching", 3),
            ("tracking", -3),
        ],
    ),
    (
        "command",
        &[
            ("count", 2),
            ("docs", -2),
            ("getkeys", -3),
            ("getkeysandflags", -3),
            ("help", 2),
            ("info", -2),
            ("list", -2),
        ],
    ),
    ("config", &[("get", -3), ("set", -4), ("resetstat", 2), ("rewrite", 2), ("help", 2)]),
    (
        "latency",
        &[
            ("doctor", 2),
            ("graph", 3),
            ("help", 2),
            ("histogram", -2),
            ("history", 3),
            ("latest", 2),
            ("reset", -2),
        ],
    ),
    (
        "memory",
        &[
            ("usage", -3),
            ("stats", 2),
            ("malloc-stats", 2),
            ("doctor", 2),
            ("purge", 2),
            ("help", 2),
        ],
    ),
    ("object", &[("encoding", 3), ("freq", 3), ("help", 2), ("idletime", 3), ("refcount", 3)]),
    (
        "pubsub",
        &[
            ("channels", -2),
            ("numsub", -2),
            ("numpat", 2),
            ("shardchannels", -2),
            ("shardnumsub", -2),
            ("help", 2),
        ],
    ),
    (
        "script",
        &[("load", 3), ("exists", -3), ("flush", -2), ("kill", 2), ("debug", 3), ("help", 2)],
    ),
    ("slowlog", &[("get", -2), ("len", 2), ("reset", 2), ("help", 2)]),
    (
        "xgroup",
        &[
            ("create", -5),
            ("setid", -5),
            ("destroy", 4),
            ("createconsumer", 5),
            ("delconsumer", 5),
            ("help", 2),
        ],
    ),
    ("xinfo", &[("stream", -3), ("groups", 3), ("consumers", 4), ("help", 2)]),
];

/// The subcommands of `command` with their arities; none if it has no subcommands.
pub fn subcommands_of(command: &str) -> &'static [(&'static str, i32)] {
    SUBCOMMANDS
        .iter()
        .find(|(name, _)| *name == command)
        .map_or(&[], |(_, subcommands)| subcommands)
}

/// The subcommand that `args` call. `subcommands` contains the names and arities of the subcommands.
///
/// # Errors
/// If the subcommand is unknown or has the wrong number of arguments, with the same text as in Redis.
pub fn find_subcommand(
    command: &str,
    subcommands: &[(&'static str, i32)],
    args: Args<'_>,
) -> Result<&'static str, Error> {
    let wanted = args.get(1).map_or(&[][..], |wanted| wanted);
    let Some((name, arity)) = subcommands.iter().find(|(name, _)| is(wanted, name)) else {
        let wanted = wanted.escape_ascii();
        let command = command.to_ascii_uppercase();
        return Err(Error(
            format!("ERR unknown subcommand '{wanted}'. Try {command} HELP.").into(),
        ));
    };
    let count = i32::try_from(args.len()).unwrap_or(i32::MAX);
    let takes = if *arity < 0 { count >= -arity } else { count == *arity };
    if takes { Ok(name) } else { Err(Error::wrong_number(&format!("{command}|{name}"))) }
}

/// The full names of the subcommands of each command, in the order of [`subcommands_of`].
static FULL_NAMES: LazyLock<BTreeMap<&'static str, Vec<String>>> = LazyLock::new(|| {
    let full = |command: &str| {
        subcommands_of(command)
            .iter()
            .map(|(subcommand, _)| format!("{command}|{subcommand}"))
            .collect()
    };
    SUBCOMMANDS.iter().map(|(command, _)| (*command, full(command))).collect()
});

/// The full names of all subcommands, such as `client|list`.
pub fn full_names() -> impl Iterator<Item = &'static str> {
    FULL_NAMES.values().flatten().map(|name| &name[..])
}

/// The name that Redis's statistics use for a call of `command` with `args`: `client|list`, or `get` if there is no
/// subcommand.
pub fn full_name(command: &'static str, args: Args<'_>) -> &'static str {
    let wanted = args.get(1).map_or(&[][..], |wanted| wanted);
    let Some(at) =
        subcommands_of(command).iter().position(|(subcommand, _)| is(wanted, subcommand))
    else {
        return command;
    };
    FULL_NAMES.get(command).and_then(|names| names.get(at)).map_or(command, |name| name)
}

/// Checks the subcommand that `args` call, if `command` has any.
///
/// # Errors
/// As [`find_subcommand`].
pub fn check_subcommand(command: &str, args: Args<'_>) -> Result<(), Error> {
    let subcommands = subcommands_of(command);
    // COMMAND can be called without a subcommand.
    if subcommands.is_empty() || args.len() == 1 {
        Ok(())
    } else {
        find_subcommand(command, subcommands, args).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn subcommands_are_checked() {
        let check = |line: &'static str| {
            let words: Vec<Bytes> = line.split(' ').map(Bytes::from).collect();
            check_subcommand(&line[..line.find(' ').unwrap_or(line.len())], &words)
        };
        for valid in ["command", "command COUNT", "client list", "get nothing", "object freq k"] {
            assert_eq!(check(valid), Ok(()), "{valid}");
        }
        let name = |command, line: &'static str| {
            full_name(command, &line.split(' ').map(Bytes::from).collect::<Vec<_>>())
        };
        assert_eq!(name("client", "CLIENT List type normal"), "client|list");
        assert_eq!(name("command", "command"), "command");
        assert_eq!(name("client", "client nothing"), "client");
        assert_eq!(name("get", "get list"), "get");
        for wrong in ["client nothing", "client id 1", "xgroup create s", "config get"] {
            assert!(check(wrong).is_err(), "{wrong}");
        }
    }
}
