//! Hints on what to do about an error, including suggestions for mistyped commands and for commands of other tools.
//!
//! The error itself keeps etcdctl's text. A hint follows it on a line of its own.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use quorate_client::raw::Refusal;

/// All commands by topic, in the order in which new users need them.
pub(crate) const TOPICS: [(&str, &[&str]); 8] = [
    ("Keys", &["get", "put", "del", "txn", "watch", "ls", "tree", "edit", "copy"]),
    ("History", &["history", "diff", "undo", "rollback", "retention", "compaction"]),
    ("Files", &["export", "import", "sync", "rollout"]),
    ("Coordination", &["lock", "locks", "elect", "lease"]),
    ("Cluster", &["endpoint", "top", "member", "move-leader", "alarm", "defrag", "downgrade"]),
    ("Access", &["auth", "user", "role", "cert", "dynamodb"]),
    ("Backup", &["snapshot", "backup", "migrate", "make-mirror", "hashkv"]),
    (
        "Other",
        &["zookeeper", "debug", "check", "bench", "completion", "options", "version", "help"],
    ),
];

/// Commands of other tools (redis-cli, consul, kubectl, git, zkCli, etcd's v2 API), each with its equivalent in
/// `quoratectl`.
const OTHER_TOOLS: [(&str, &str); 42] = [
    ("add", "put"),
    ("apply", "import"),
    ("blame", "history"),
    ("cat", "get"),
    ("cluster-health", "endpoint health --cluster"),
    ("count", "get --prefix '' --count-only -w fields"),
    ("cp", "copy"),
    ("create", "put"),
    ("delete", "del"),
    ("dump", "export"),
    ("find", "ls"),
    ("health", "endpoint health"),
    ("getacl", "zookeeper stat"),
    ("info", "endpoint status"),
    ("keys", "ls"),
    ("leader", "endpoint status --cluster"),
    ("leases", "lease list"),
    ("list", "ls"),
    ("load", "import"),
    ("log", "history"),
    ("login", "--user=NAME COMMAND"),
    ("members", "member list"),
    ("mk", "put"),
    ("monitor", "top"),
    ("mutex", "lock"),
    ("read", "get"),
    ("remove", "del"),
    ("restore", "snapshot restore"),
    ("revert", "rollback"),
    ("rm", "del"),
    ("roles", "role list"),
    ("save", "snapshot save"),
    ("scan", "ls"),
    ("sessions", "zookeeper sessions"),
    ("set", "put"),
    ("stat", "zookeeper stat"),
    ("stats", "top"),
    ("status", "endpoint status"),
    ("subscribe", "watch"),
    ("update", "put"),
    ("users", "user list"),
    ("watches", "zookeeper watches"),
];

/// The error of `dynamodb` for a user without permission.
pub(crate) const NO_ROLE_FOR_TABLE: &str = "no role of the user permits the request";

/// A suggestion for a command line that cannot be parsed.
pub(crate) fn for_command_line(error: &clap::Error) -> Option<String> {
    let best = |kind| best(error, kind);
    let suggestion = match error.kind() {
        ErrorKind::InvalidSubcommand => {
            let word = best(ContextKind::InvalidSubcommand)?.to_lowercase();
            if word == "redis" {
                return Some(
                    "Use redis-cli, or any other Redis client, for Redis data.".to_owned(),
                );
            }
            let known = OTHER_TOOLS.iter().find(|(name, _)| *name == word);
            let similar = || find_anagram(&word).or_else(|| best(ContextKind::SuggestedSubcommand));
            let command = known.map(|(_, ours)| (*ours).to_owned()).or_else(similar)?;
            format!("quoratectl {command}")
        }
        ErrorKind::UnknownArgument => best(ContextKind::SuggestedArg)?,
        _ => return None,
    };
    Some(format!("Did you mean `{suggestion}`?"))
}

/// A suggestion for an unknown subcommand of `group`.
pub(crate) fn for_subcommand(error: &clap::Error, group: &clap::Command) -> String {
    if let Some(similar) = best(error, ContextKind::SuggestedSubcommand) {
        return format!("Did you mean `quoratectl {} {similar}`?", group.get_name());
    }
    let names: Vec<&str> = group.get_subcommands().map(clap::Command::get_name).collect();
    format!("Its commands are: {}.", names.join(", "))
}

/// A suggestion for a flag that `group` does not accept but one of its subcommands does, as in `backup --dir`.
/// `arguments` is the command line.
pub(crate) fn for_missing_subcommand(
    error: &clap::Error,
    group: &clap::Command,
    arguments: &[OsString],
) -> Option<String> {
    let flag = best(error, ContextKind::InvalidArg)?;
    if arguments.iter().any(|word| group.find_subcommand(word).is_some()) {
        return None;
    }
    let long = flag.strip_prefix("--")?.split('=').next();
    let mut subcommands = group.get_subcommands();
    let inner =
        subcommands.find(|inner| inner.get_arguments().any(|arg| arg.get_long() == long))?;
    Some(format!("Did you mean `quoratectl {} {} {flag}`?", group.get_name(), inner.get_name()))
}

/// The value of `kind` in `error`. If there are several suggestions, returns the last, which clap ranks highest.
fn best(error: &clap::Error, kind: ContextKind) -> Option<String> {
    match error.get(kind)? {
        ContextValue::String(text) => Some(text.clone()),
        ContextValue::Strings(all) => all.last().cloned(),
        _ => None,
    }
}

/// Finds the command that is an anagram of `word`. This is needed because clap ranks such typos too low in its
/// suggestions.
fn find_anagram(word: &str) -> Option<String> {
    let letters = |text: &str| {
        let mut letters: Vec<char> = text.chars().collect();
        letters.sort_unstable();
        letters
    };
    let mut names = TOPICS.iter().flat_map(|(_, names)| names.iter());
    names.find(|name| letters(name) == letters(word)).map(|name| (*name).to_owned())
}

/// What to do about an error of the server, by its text.
pub(crate) fn for_server_error(text: &str) -> Option<&'static str> {
    Some(match text {
        _ if Refusal::NoUser.matches(text) => {
            "Authentication is enabled: log in with --user=NAME or the variable ETCDCTL_USER."
        }
        _ if Refusal::PermissionDenied.matches(text) => {
            "`quoratectl user get NAME --detail` shows what a user may read and write."
        }
        _ if Refusal::NoSpace.matches(text) => {
            "Delete keys, then run `compaction`, `defrag` and `alarm disarm`, in this order."
        }
        NO_ROLE_FOR_TABLE => {
            "Log in with --user=NAME, as a user who may read and write the key dynamodb/TABLE."
        }
        _ if Refusal::NoRootUser.matches(text) => "Create it with `quoratectl user add root`.",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::{Cli, flags};

    fn hint(line: &[&str]) -> Option<String> {
        let command = flags::with_pflag_syntax(Cli::command());
        let error = command.try_get_matches_from(["quoratectl"].iter().chain(line)).unwrap_err();
        for_command_line(&error)
    }

    #[test]
    fn typos_and_commands_of_other_tools_get_a_hint() {
        for (line, command) in [
            (&["gte", "a"][..], "quoratectl get"),
            (&["status"], "quoratectl endpoint status"),
            (&["rm", "a"], "quoratectl del"),
            (&["revert"], "quoratectl rollback"),
            (&["SET", "a", "b"], "quoratectl put"),
            (&["get", "a", "--prefx"], "--prefix"),
        ] {
            assert_eq!(hint(line), Some(format!("Did you mean `{command}`?")), "{line:?}");
        }
        assert_eq!(hint(&["xyzzy"]), None);
        assert!(hint(&["redis"]).unwrap().contains("redis-cli"));
    }

    #[test]
    fn flag_without_its_subcommand_suggests_the_subcommand() {
        let command = flags::with_pflag_syntax(Cli::command());
        let hint = |line: &str| {
            let words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
            let error = command.clone().try_get_matches_from(&words).unwrap_err();
            for_missing_subcommand(&error, command.find_subcommand(&words[1]).unwrap(), &words)
        };
        assert_eq!(
            hint("q backup --dir=b").unwrap(),
            "Did you mean `quoratectl backup run --dir`?"
        );
        assert_eq!(hint("q member list --no-wait"), None);
    }

    /// Regression: unknown subcommands printed help and exited with 0.
    #[test]
    fn unknown_subcommands_of_every_command_are_errors() {
        let command = flags::with_pflag_syntax(Cli::command());
        let error = |group: &clap::Command, word| {
            let parsed =
                command.clone().try_get_matches_from(["quoratectl", group.get_name(), word]);
            flags::unknown_subcommand(&parsed.unwrap_err(), group).unwrap()
        };
        for group in command.get_subcommands().filter(|group| group.has_subcommands()) {
            assert!(error(group, "xyzzy").hint().unwrap().starts_with("Its commands are: "));
        }
        let error = error(command.find_subcommand("auth").unwrap(), "enabel");
        assert_eq!(error.to_string(), r#"unknown command "enabel" for "quoratectl auth""#);
        assert_eq!(error.hint().unwrap(), "Did you mean `quoratectl auth enable`?");
    }

    #[test]
    fn suggested_commands_exist() {
        let command = flags::with_pflag_syntax(Cli::command());
        for (other, ours) in OTHER_TOOLS {
            assert!(command.find_subcommand(other).is_none(), "{other} is a command");
            let mut words = ours.split(' ').filter(|word| !word.starts_with('-'));
            let found = command.find_subcommand(words.next().unwrap());
            assert!(found.is_some() || ours.starts_with('-'), "{ours}");
        }
    }
}
