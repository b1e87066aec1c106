//! COMMAND: describes all commands to clients.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_redis::command::{self, Group, Spec, flag};
use quorate_redis::reply::{Error, Reply};
use quorate_redis::{find_subcommand, glob, subcommands_of, syntax};

/// COMMAND with or without a subcommand.
pub(crate) fn command(arguments: &[Bytes]) -> Reply {
    if arguments.len() == 1 {
        return Reply::Array(command::all().map(|(spec, group)| info(spec, group)).collect());
    }
    subcommand(arguments).unwrap_or_else(Reply::Error)
}

fn subcommand(arguments: &[Bytes]) -> Result<Reply, Error> {
    let part = find_subcommand("command", subcommands_of("command"), arguments)?;
    let named = &arguments[2..];
    Ok(match part {
        "count" => Reply::count(command::all().count()),
        "info" if named.is_empty() => command(&arguments[..1]),
        "info" => {
            let one = |name: &Bytes| {
                command::find(name).map_or(Reply::Null, |(spec, group)| info(spec, group))
            };
            Reply::Array(named.iter().map(one).collect())
        }
        "docs" => {
            let all: Vec<(&Spec, Group)> = if named.is_empty() {
                command::all().collect()
            } else {
                named.iter().filter_map(|name| command::find(name)).collect()
            };
            Reply::Map(all.into_iter().flat_map(|(spec, group)| docs(spec, group)).collect())
        }
        "getkeys" | "getkeysandflags" => keys(named, part == "getkeysandflags")?,
        "list" => list(named)?,
        _ => {
            let names = subcommands_of("command").iter();
            Reply::Array(names.map(|(name, _)| Reply::Status(name.to_uppercase().into())).collect())
        }
    })
}

fn list(filter: &[Bytes]) -> Result<Reply, Error> {
    let is = |word: &Bytes, wanted: &str| word.eq_ignore_ascii_case(wanted.as_bytes());
    let (by, wanted) = match filter {
        [] => ("all", &b""[..]),
        [by, how, wanted] if is(by, "filterby") && is(how, "pattern") => ("pattern", &wanted[..]),
        [by, how, wanted] if is(by, "filterby") && is(how, "aclcat") => ("category", &wanted[..]),
        [by, how, _] if is(by, "filterby") && is(how, "module") => ("module", &b""[..]),
        _ => return Err(Error::SYNTAX),
    };
    let wanted = wanted.strip_prefix(b"@").unwrap_or(wanted).to_ascii_lowercase();
    let mut meter = quorate_redis::cost::MatchMeter::default();
    let mut found = Vec::new();
    for (spec, group) in command::all() {
        let fits = match by {
            "all" => true,
            "pattern" => glob::fits_name(&wanted, spec.name.as_bytes(), &mut meter)?,
            "category" => {
                categories(spec, group).iter().any(|name| name.as_bytes()[1..] == *wanted)
            }
            _ => false,
        };
        found.extend(fits.then(|| Reply::text(spec.name)));
    }
    Ok(Reply::Array(found))
}

/// ACL CAT: all categories, or the commands of one category.
pub(super) fn category(wanted: Option<&Bytes>) -> Result<Reply, Error> {
    let all = command::all().flat_map(|(spec, group)| {
        categories(spec, group).into_iter().map(|name| (name, spec.name))
    });
    let Some(wanted) = wanted else {
        let names: BTreeSet<String> = all.map(|(name, _)| name[1..].to_owned()).collect();
        return Ok(Reply::Array(names.into_iter().map(Reply::text).collect()));
    };
    let of_it = all.filter(|(name, _)| name.as_bytes()[1..].eq_ignore_ascii_case(wanted));
    let found: Vec<Reply> = of_it.map(|(_, command)| Reply::text(command)).collect();
    if found.is_empty() {
        let wanted = wanted.escape_ascii();
        return Err(Error(format!("ERR Unknown category '{wanted}'").into()));
    }
    Ok(Reply::Array(found))
}

fn keys(arguments: &[Bytes], with_flags: bool) -> Result<Reply, Error> {
    let found = arguments.first().and_then(|name| command::find(name));
    let (spec, _) = found.ok_or(Error::new("ERR Invalid command specified"))?;
    if !spec.takes(arguments.len()) {
        return Err(Error::new("ERR Invalid number of arguments specified for command"));
    }
    let keys = spec.keys_of(arguments);
    // An empty list of keys is an error, except for scripts, which need not have keys.
    if keys.is_empty() && !spec.name.starts_with("eval") {
        return Err(Error::new(if spec.is(flag::MOVABLEKEYS) {
            "ERR Invalid arguments specified for command"
        } else {
            "ERR The command has no key arguments"
        }));
    }
    let flags =
        if spec.is(flag::WRITE) { ["RW", "access", "update"] } else { ["RO", "access", ""] };
    let one = |key: &Bytes| {
        if !with_flags {
            return Reply::text(key);
        }
        let flags = flags.iter().filter(|flag| !flag.is_empty());
        let flags = flags.map(|flag| Reply::Status((*flag).into())).collect();
        Reply::Array(vec![Reply::text(key), Reply::Set(flags)])
    };
    Ok(Reply::Array(keys.into_iter().map(one).collect()))
}

/// The ACL categories of a command.
fn categories(spec: &Spec, group: Group) -> Vec<String> {
    let group = match group {
        Group::Generic => "keyspace",
        Group::SortedSet => "sortedset",
        Group::Server => "dangerous",
        Group::Transactions => "transaction",
        other => other.name(),
    };
    let mut all = vec![format!("@{group}")];
    let marks = [
        (flag::WRITE, "@write"),
        (flag::READONLY, "@read"),
        (flag::ADMIN, "@admin"),
        (flag::BLOCKING, "@blocking"),
    ];
    all.extend(marks.iter().filter(|(mark, _)| spec.is(*mark)).map(|(_, name)| (*name).to_owned()));
    all.push(if spec.is(flag::FAST) { "@fast" } else { "@slow" }.to_owned());
    all
}

fn info(spec: &Spec, group: Group) -> Reply {
    let names = flag::NAMES.iter().enumerate().filter(|(bit, _)| spec.is(1 << bit));
    let flags = names.map(|(_, name)| Reply::Status((*name).into())).collect();
    let categories = categories(spec, group).into_iter().map(|name| Reply::Status(name.into()));
    let number = |number: i32| Reply::Integer(number.into());
    Reply::Array(vec![
        Reply::text(spec.name),
        number(spec.arity),
        Reply::Set(flags),
        number(spec.keys.first),
        number(spec.keys.last),
        number(spec.keys.step),
        Reply::Set(categories.collect()),
        Reply::Array(Vec::new()),
        Reply::Array(Vec::new()),
        Reply::Array(Vec::new()),
    ])
}

fn docs(spec: &Spec, group: Group) -> [Reply; 2] {
    let mut fields = vec![
        Reply::text("summary"),
        Reply::text(spec.about),
        Reply::text("since"),
        Reply::text("1.0.0"),
        Reply::text("group"),
        Reply::text(group.name()),
    ];
    let arguments = syntax::arguments(spec.name);
    if !arguments.is_empty() {
        fields.extend([Reply::text("arguments"), Reply::Array(arguments)]);
    }
    [Reply::text(spec.name), Reply::Map(fields)]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: patterns in capitals matched nothing.
    #[test]
    fn commands_are_listed_in_any_case() {
        let found = |line: &'static str| {
            let words: Vec<Bytes> = line.split(' ').map(Bytes::from).collect();
            command(&words)
        };
        let all = Reply::Array(["zrank", "zrevrank", "zremrangebyrank"].map(Reply::text).to_vec());
        assert_eq!(found("COMMAND LIST FILTERBY PATTERN Z*RANK"), all);
        let category = found("command list filterby aclcat transaction");
        assert_eq!(found("COMMAND LIST FILTERBY ACLCAT TRANSACTION"), category);
        assert_ne!(category, Reply::Array(Vec::new()));
        assert_eq!(found("command info nothing"), Reply::Array(vec![Reply::Null]));
    }

    /// Regression: redis-cli had no hints while typing, and `HELP GET` showed "(null)".
    #[test]
    fn docs_describe_the_arguments() {
        let words = ["command", "docs", "get"].map(Bytes::from);
        let docs = format!("{:?}", command(&words));
        assert!(docs.contains(&format!("{:?}", Reply::Array(syntax::arguments("get")))), "{docs}");
    }
}
