//! The command line as etcdctl parses it: global flags, environment variables, error texts.
//!
//! clap does the parsing. This file makes clap behave like Go's pflag wherever scripts depend on that behaviour:
//! `--flag=false`, values that begin with a dash, `ETCDCTL_*` variables, and the error texts.

use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::time::Duration;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};

use crate::duration;
use crate::error::Error;
use crate::{go, hints};

/// Flags of every command.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Global options")]
pub(crate) struct GlobalFlags {
    /// Members to connect to, as host:port or URLs, separated by commas
    #[arg(long, global = true, value_delimiter = ',', default_value = "127.0.0.1:2379")]
    pub(crate) endpoints: Vec<String>,
    /// Output format: simple, fields, json, protobuf or table
    #[arg(short = 'w', long, global = true, default_value = "simple")]
    pub(crate) write_out: String,
    /// Print keys and values in hexadecimal
    #[arg(long, global = true)]
    pub(crate) hex: bool,
    /// Log connections and failed attempts to standard error
    #[arg(long, global = true)]
    pub(crate) debug: bool,
    /// Timeout for connecting to a member
    #[arg(long, global = true, default_value = "2s", value_parser = duration::parse_with_unit)]
    pub(crate) dial_timeout: Duration,
    /// Timeout for a command, after connecting
    #[arg(long, global = true, default_value = "5s", value_parser = duration::parse_with_unit)]
    pub(crate) command_timeout: Duration,
    /// Interval of keepalive pings on idle connections
    #[arg(long, global = true, default_value = "2s", value_parser = duration::parse_with_unit)]
    pub(crate) keepalive_time: Duration,
    /// Close a connection whose ping is not answered within this time
    #[arg(long, global = true, default_value = "6s", value_parser = duration::parse_with_unit)]
    pub(crate) keepalive_timeout: Duration,
    /// Maximum size of a request in bytes; 0 is 2 MiB
    #[arg(long, global = true, default_value = "0", value_parser = parse_int)]
    pub(crate) max_request_bytes: i64,
    /// Maximum size of a response in bytes; 0 is unlimited
    #[arg(long, global = true, default_value = "0", value_parser = parse_int)]
    pub(crate) max_recv_bytes: i64,
    /// Log in as NAME or NAME:PASSWORD; prompts for a missing password
    #[arg(long, global = true, default_value = "")]
    pub(crate) user: String,
    /// Password for --user=NAME
    #[arg(long, global = true, default_value = "", hide_env_values = true)]
    pub(crate) password: String,
    /// JSON Web Token to authenticate with instead of --user
    #[arg(long, global = true, default_value = "")]
    pub(crate) auth_jwt_token: String,
    /// Connect without TLS
    #[arg(long, global = true, default_value = "true")]
    pub(crate) insecure_transport: bool,
    /// Skip verification of server certificates; for tests only
    #[arg(long, global = true)]
    pub(crate) insecure_skip_tls_verify: bool,
    /// Directory with ca.crt, tls.crt and tls.key, the defaults of --cacert, --cert and --key
    #[arg(long, global = true, value_name = "DIR")]
    pub(crate) tls_dir: Option<String>,
    /// Verify server certificates with the CA certificates in this file
    #[arg(long, global = true)]
    pub(crate) cacert: Option<String>,
    /// Client certificate file
    #[arg(long, global = true)]
    pub(crate) cert: Option<String>,
    /// Private key file of --cert
    #[arg(long, global = true)]
    pub(crate) key: Option<String>,
    /// Discover members by the SRV records of this domain
    #[arg(short = 'd', long, global = true, default_value = "")]
    pub(crate) discovery_srv: String,
    /// Suffix of the service name in the SRV records
    #[arg(long, global = true, default_value = "")]
    pub(crate) discovery_srv_name: String,
    /// Accept SRV records of members without TLS
    #[arg(long, global = true, default_value = "true")]
    pub(crate) insecure_discovery: bool,
    /// The `--message` of a command that writes keys; empty if there is none.
    #[arg(skip)]
    pub(crate) message: String,
}

impl GlobalFlags {
    /// Replaces `--tls-dir` by the flags that it stands for, unless they are set already. An empty value selects no
    /// directory, so that a command can override the variable.
    pub(crate) fn expand_tls_dir(mut self) -> GlobalFlags {
        let Some(dir) = self.tls_dir.take().filter(|dir| !dir.is_empty()) else { return self };
        let [ca, cert, key] =
            ["ca.crt", "tls.crt", "tls.key"].map(|name| Path::new(&dir).join(name));
        self.cacert.get_or_insert_with(|| ca.display().to_string());
        // A client that logs in with a password may have only the CA.
        if cert.exists() || key.exists() {
            self.cert.get_or_insert_with(|| cert.display().to_string());
            self.key.get_or_insert_with(|| key.display().to_string());
        }
        self
    }
}

/// Returns the argument if there is exactly one, otherwise an error with `text`.
pub(crate) fn only<'a, T>(arguments: &'a [T], text: &str) -> Result<&'a T, Error> {
    match arguments {
        [argument] => Ok(argument),
        _ => Err(Error::BadArgs(text.to_owned())),
    }
}

/// Parses an integer in any radix that Go accepts.
pub(crate) fn parse_int(text: &str) -> Result<i64, String> {
    go::parse_int(text, 0)
}

/// Parses an integer that is not negative.
pub(crate) fn parse_uint(text: &str) -> Result<u64, String> {
    go::parse_uint(text, 10)
}

/// Parses an integer above zero.
pub(crate) fn parse_positive(text: &str) -> Result<usize, String> {
    let number = parse_int(text)?;
    usize::try_from(number)
        .ok()
        .filter(|number| *number > 0)
        .ok_or_else(|| format!("want a number above zero, got {number}"))
}

/// Help for the flags of every command.
pub(crate) fn help(command: &Command) -> String {
    let flags = command.get_arguments().filter(|flag| flag.is_global_set());
    let flags = flags.map(|flag| flag.clone().hide(false));
    let command = Command::new("options").disable_help_flag(true).args(flags);
    command.help_template("{options}\n").render_help().to_string()
}

/// Makes all commands parse their flags as pflag does. The help of a command does not repeat the global flags.
pub(crate) fn with_pflag_syntax(command: Command) -> Command {
    let more = "`quoratectl options` lists the flags that every command takes.";
    let command = with_go_flags(command).mut_subcommands(|inner| inner.after_help(more));
    command.mut_args(|arg| {
        let is_hidden = arg.is_hide_set() || arg.is_global_set();
        arg.hide(is_hidden)
    })
}

fn with_go_flags(command: Command) -> Command {
    command.args_override_self(true).mut_args(arg_with_go_habits).mut_subcommands(with_go_flags)
}

fn arg_with_go_habits(arg: Arg) -> Arg {
    if arg.is_positional() {
        return arg;
    }
    match arg.get_action() {
        // Accept `--prefix`, `--prefix=true` and `--prefix=false`, but not `--prefix true`.
        ArgAction::SetTrue => {
            let arg =
                if arg.get_default_values().is_empty() { arg.default_value("false") } else { arg };
            arg.action(ArgAction::Set)
                .num_args(0..=1)
                .require_equals(true)
                .default_missing_value("true")
                .hide_default_value(true)
                .value_parser(go::parse_bool)
        }
        ArgAction::Set | ArgAction::Append => arg.allow_hyphen_values(true),
        _ => arg,
    }
}

/// The commands of etcdctl. etcdctl accepts any unambiguous prefix of a command.
const ETCDCTL_COMMANDS: [&str; 25] = [
    "alarm",
    "auth",
    "check",
    "compaction",
    "completion",
    "defrag",
    "del",
    "downgrade",
    "elect",
    "endpoint",
    "get",
    "help",
    "lease",
    "lock",
    "make-mirror",
    "member",
    "move-leader",
    "options",
    "put",
    "role",
    "snapshot",
    "txn",
    "user",
    "version",
    "watch",
];

/// Expands an abbreviated command as etcdctl does. Only etcdctl's commands are considered, so that our additional
/// commands do not make an abbreviation ambiguous.
fn unabbreviated(command: &Command, word: OsString) -> OsString {
    let Some(text) = word.to_str().filter(|text| !text.is_empty()) else { return word };
    let mut matches = ETCDCTL_COMMANDS.iter().filter(|name| name.starts_with(text));
    match (command.find_subcommand(text), matches.next(), matches.next()) {
        (None, Some(name), None) => name.into(),
        _ => word,
    }
}

/// Reorders the arguments so that the command comes first. etcdctl accepts flags before the command: `--rev=1 get k`
/// reads at revision 1.
///
/// As in etcdctl, a non-global flag without `=` takes the next word as its value, even if the flag is boolean: in
/// `--prefix get k`, `get` is the value of `--prefix`.
pub(crate) fn verb_first(command: &Command, arguments: Vec<OsString>) -> Vec<OsString> {
    let mut words = arguments.into_iter().peekable();
    let mut result: Vec<OsString> = words.by_ref().take(1).collect();
    let mut moved = Vec::new();
    while let Some(word) = words.next_if(|word| is_flag(word)) {
        let (is_global, takes_next) = flag_before_verb(command, &word.to_string_lossy());
        let flags = if is_global { &mut result } else { &mut moved };
        flags.push(word);
        if takes_next {
            flags.extend(words.next());
        }
    }
    if let Some(word) = words.next_if(|word| !is_flag(word)) {
        let verb = unabbreviated(command, word);
        words = std::iter::once(verb).chain(words).collect::<Vec<_>>().into_iter().peekable();
    }
    let mut command = Some(command);
    while let Some(inner) = command.filter(|command| command.has_subcommands()) {
        let Some(verb) = words.next_if(|word| !is_flag(word)) else { break };
        command = inner.find_subcommand(&verb);
        result.push(verb);
    }
    result.into_iter().chain(moved).chain(words).collect()
}

/// Finds the command in `arguments`, which [`verb_first`] must have reordered. Returns `None` if the command is missing
/// or unknown.
pub(crate) fn verb<'a>(command: &'a Command, arguments: &[OsString]) -> Option<&'a Command> {
    let mut words = arguments.iter().skip(1);
    while let Some(word) = words.next() {
        if !is_flag(word) {
            return command.find_subcommand(word);
        }
        let (_, takes_next) = flag_before_verb(command, &word.to_string_lossy());
        if takes_next {
            words.next();
        }
    }
    None
}

/// Parses the global flags from the environment and from `words`, which need not be a complete command line. Returns
/// `None` if a value is invalid.
pub(crate) fn global_flags_in(command: Command, words: &[String]) -> Option<GlobalFlags> {
    let mut given = vec!["quoratectl".to_owned()];
    let mut words = words.iter();
    while let Some(word) = words.next() {
        let (is_global, takes_next) = flag_before_verb(&command, word);
        if is_flag(OsStr::new(word)) && is_global {
            given.push(word.clone());
            if takes_next {
                given.extend(words.next().cloned());
            }
        }
    }
    given.push("options".to_owned());
    let given = given.into_iter().map(OsString::from).collect();
    let given = arguments_with_environment(&command, given, &environment()).ok()?;
    let matches = command.try_get_matches_from(given).ok()?;
    GlobalFlags::from_arg_matches(&matches).ok().map(GlobalFlags::expand_tls_dir)
}

/// Whether a word is a flag. `-` is a value, and `--` ends the flags.
fn is_flag(word: &OsStr) -> bool {
    let word = word.as_encoded_bytes();
    word.len() > 1 && word[0] == b'-' && word != b"--"
}

/// Whether `word` is a global flag, and whether its value is the next word.
fn flag_before_verb(command: &Command, word: &str) -> (bool, bool) {
    let is_help = word == "--help" || word == "-h";
    let takes_next = !word.contains('=') && (word.starts_with("--") || word.len() == 2);
    let global = match word.strip_prefix("--") {
        Some(long) => {
            let name = long.split('=').next();
            command.get_arguments().find(|arg| arg.get_long() == name)
        }
        None => command.get_arguments().find(|arg| arg.get_short() == word.chars().nth(1)),
    };
    let is_switch = global.is_some_and(Arg::is_require_equals_set);
    (is_help || global.is_some(), takes_next && !is_help && !is_switch)
}

/// Prefixes of environment variables, in order of precedence.
const ENVIRONMENT_PREFIXES: [&str; 2] = ["QUORATECTL_", "ETCDCTL_"];

/// Variables that set no global flag, but cause no warning about an unknown variable. The names omit the prefix.
const ENVIRONMENT_IGNORED: [&str; 5] = ["API", "BIN", "SETTINGS", "WATCH_KEY", "WATCH_RANGE_END"];

/// Environment variables that are valid UTF-8.
pub(crate) fn environment() -> Vec<(String, String)> {
    let text = |(name, value): (OsString, OsString)| {
        Some((name.into_string().ok()?, value.into_string().ok()?))
    };
    std::env::vars_os().filter_map(text).collect()
}

/// Adds flags from the environment to the command line.
///
/// As in etcdctl, an empty variable counts as unset, an invalid value is ignored with a warning, and `version` reads no
/// variables. A flag takes precedence over its variable, whereas etcdctl refuses to run if both are set.
pub(crate) fn arguments_with_environment(
    command: &Command,
    arguments: Vec<OsString>,
    variables: &[(String, String)],
) -> Result<Vec<OsString>, Error> {
    let matches =
        command.clone().try_get_matches_from(&arguments).map_err(|error| usage(&error))?;
    if matches.subcommand_name() == Some("version") {
        return Ok(arguments);
    }
    let flags: Vec<&Arg> = command.get_arguments().filter(|arg| arg.is_global_set()).collect();
    warn_of_unknown(&flags, variables);
    let mut result = vec![arguments[0].clone()];
    for flag in flags {
        let Some((name, value)) = variable_of(flag, variables) else { continue };
        if leaf(&matches).value_source(flag.get_id().as_str()) == Some(ValueSource::CommandLine) {
            continue;
        }
        let argument = OsString::from(format!("--{}={value}", long_name(flag)));
        let trial = [OsString::new(), argument.clone(), OsString::from("version")];
        match command.clone().try_get_matches_from(trial) {
            Ok(_) => result.push(argument),
            Err(_) => eprintln!("Warning: ignoring invalid value {value:?} for {name}"),
        }
    }
    result.extend(arguments.into_iter().skip(1));
    Ok(result)
}

/// The matches of the innermost command, which contain all global flags.
fn leaf(matches: &ArgMatches) -> &ArgMatches {
    matches.subcommand().map_or(matches, |(_, inner)| leaf(inner))
}

fn long_name(flag: &Arg) -> &str {
    flag.get_long().expect("every global flag has a long name")
}

fn variable_of<'a>(flag: &Arg, variables: &'a [(String, String)]) -> Option<(&'a str, &'a str)> {
    let suffix = long_name(flag).to_uppercase().replace('-', "_");
    ENVIRONMENT_PREFIXES.iter().find_map(|prefix| {
        let found = variables.iter().find(|(name, value)| {
            name.strip_prefix(prefix) == Some(suffix.as_str()) && !value.is_empty()
        });
        found.map(|(name, value)| (name.as_str(), value.as_str()))
    })
}

fn warn_of_unknown(flags: &[&Arg], variables: &[(String, String)]) {
    for (name, _) in variables {
        let Some(suffix) = ENVIRONMENT_PREFIXES.iter().find_map(|prefix| name.strip_prefix(prefix))
        else {
            continue;
        };
        let long = suffix.to_lowercase().replace('_', "-");
        let known = flags.iter().any(|flag| long_name(flag) == long);
        // The subcommands of `migrate` read these themselves.
        let is_for_source = long == "from" || long.starts_with("from-");
        if !known && !is_for_source && !ENVIRONMENT_IGNORED.contains(&suffix) {
            eprintln!("Warning: unrecognized environment variable {name}");
        }
    }
}

/// Describes an invalid command line in etcdctl's words, with a suggestion if there is one.
///
/// Help requests are not errors; the caller must handle them first.
pub(crate) fn usage(error: &clap::Error) -> Error {
    let context = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => text.clone(),
        _ => String::new(),
    };
    let argument = context(ContextKind::InvalidArg);
    let flag = argument.split([' ', '=', '[']).next().unwrap_or_default().trim_end_matches("...");
    let value = context(ContextKind::InvalidValue);
    let text = match error.kind() {
        ErrorKind::UnknownArgument if flag.starts_with("--") => format!("unknown flag: {flag}"),
        ErrorKind::UnknownArgument if flag.starts_with('-') => match flag.chars().nth(1) {
            Some(letter) => format!("unknown shorthand flag: '{letter}' in {flag}"),
            None => "unknown argument -".to_owned(),
        },
        ErrorKind::InvalidSubcommand => {
            let name = context(ContextKind::InvalidSubcommand);
            format!("unknown command {name:?} for \"quoratectl\"")
        }
        ErrorKind::ValueValidation => {
            let cause = std::error::Error::source(error).map(ToString::to_string);
            let cause = cause.unwrap_or_default();
            format!("invalid argument {} for \"{flag}\" flag: {cause}", go::quote(value.as_bytes()))
        }
        ErrorKind::InvalidValue | ErrorKind::WrongNumberOfValues if value.is_empty() => {
            format!("flag needs an argument: {flag}")
        }
        _ => error.render().to_string().trim_start_matches("error: ").trim_end().to_owned(),
    };
    Error::Usage { text, hint: hints::for_command_line(error) }
}

/// If `error` is about an unknown subcommand of `group`, returns the error to report. This deliberately differs from
/// etcdctl, which prints help and exits with 0. With etcdctl's behaviour, a script would mistake `auth enabel` for a
/// success.
pub(crate) fn unknown_subcommand(error: &clap::Error, group: &Command) -> Option<Error> {
    let ContextValue::String(name) = error.get(ContextKind::InvalidSubcommand)? else {
        return None;
    };
    let text = format!("unknown command {name:?} for \"quoratectl {}\"", group.get_name());
    Some(Error::Usage { text, hint: Some(hints::for_subcommand(error, group)) })
}

/// The global flags of `words`, for tests.
#[cfg(test)]
pub(crate) fn of_words(words: &[String]) -> Option<GlobalFlags> {
    global_flags_in(crate::command(), words)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::Cli;

    fn command() -> Command {
        with_pflag_syntax(Cli::command())
    }

    fn parse(line: &[&str]) -> Result<Cli, String> {
        let matches = command()
            .try_get_matches_from(["quoratectl"].iter().chain(line))
            .map_err(|error| usage(&error).to_string())?;
        Cli::from_arg_matches(&matches).map_err(|error| error.to_string())
    }

    #[test]
    fn booleans_accept_a_value_only_after_an_equals_sign() {
        assert!(parse(&["get", "k", "--hex"]).unwrap().flags.hex);
        assert!(!parse(&["get", "k", "--hex=0"]).unwrap().flags.hex);
        assert!(
            !parse(&["get", "k", "--insecure-transport=false"]).unwrap().flags.insecure_transport
        );
        assert_eq!(
            parse(&["get", "k", "--prefix=maybe"]).unwrap_err(),
            r#"invalid argument "maybe" for "--prefix" flag: strconv.ParseBool: parsing "maybe": invalid syntax"#
        );
    }

    #[test]
    fn the_last_of_repeated_flags_wins_and_endpoints_add_up() {
        let cli = parse(&["-w", "json", "get", "k", "-w=fields"]).unwrap();
        assert_eq!(cli.flags.write_out, "fields");
        let cli = parse(&["get", "k", "--endpoints=a:1,b:2", "--endpoints", "c:3"]).unwrap();
        assert_eq!(cli.flags.endpoints, ["a:1", "b:2", "c:3"]);
    }

    #[test]
    fn flags_can_precede_the_command() {
        let first = |line: &str| {
            let words = line.split(' ').map(OsString::from).collect();
            let words = verb_first(&command(), words).into_iter();
            words.map(|word| word.into_string().unwrap()).collect::<Vec<_>>().join(" ")
        };
        for (line, expected) in [
            ("q --rev=1 get k", "q get --rev=1 k"),
            ("q --consistency s -w json get a b", "q -w json get --consistency s a b"),
            ("q --hex --limit=2 get a", "q --hex get --limit=2 a"),
            ("q --endpoints a:1 lease grant 5", "q --endpoints a:1 lease grant 5"),
            ("q --cluster=true endpoint health", "q endpoint health --cluster=true"),
            ("q --prefix get k", "q k --prefix get"),
            ("q get k --rev=1", "q get k --rev=1"),
            ("q -- get k", "q -- get k"),
            ("q --help get", "q --help get"),
            ("q -wjson --rev", "q -wjson --rev"),
            ("q - get", "q - get"),
            ("q --hex lo name", "q --hex lock name"),
            ("q t", "q txn"),
            ("q lock lo", "q lock lo"),
        ] {
            assert_eq!(first(line), expected, "of {line}");
        }
    }

    #[test]
    fn later_words_are_not_the_command() {
        for (line, expected) in [
            ("q role x", Some("role")),
            ("q --endpoints user -w=json role x", Some("role")),
            ("q --hex lease x", Some("lease")),
            ("q remove role x", None),
            ("q foo member", None),
            ("q --endpoints role", None),
        ] {
            let words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
            let command = command();
            assert_eq!(verb(&command, &words).map(Command::get_name), expected, "{line}");
        }
    }

    #[test]
    fn errors_equal_etcdctls() {
        for (line, text) in [
            (&["get", "k", "--bogus"][..], "unknown flag: --bogus"),
            (&["put", "k", "-1"], "unknown shorthand flag: '1' in -1"),
            (&["bogus"], "unknown command \"bogus\" for \"quoratectl\""),
            (&["get", "k", "--limit"], "flag needs an argument: --limit"),
            (
                &["get", "k", "--limit", "x"],
                r#"invalid argument "x" for "--limit" flag: strconv.ParseInt: parsing "x": invalid syntax"#,
            ),
            (
                &["get", "k", "--command-timeout=5"],
                r#"invalid argument "5" for "--command-timeout" flag: time: missing unit in duration "5""#,
            ),
        ] {
            assert_eq!(parse(line).unwrap_err(), text);
        }
    }

    fn with_environment(line: &[&str], variables: &[(&str, &str)]) -> Result<Vec<String>, String> {
        let variables: Vec<_> =
            variables.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        let line = ["quoratectl"].iter().chain(line).map(OsString::from).collect();
        let arguments = arguments_with_environment(&command(), line, &variables)
            .map_err(|error| error.to_string())?;
        Ok(arguments.into_iter().map(|argument| argument.into_string().unwrap()).collect())
    }

    #[test]
    fn variables_set_missing_flags() {
        let both = [("ETCDCTL_WRITE_OUT", "json"), ("QUORATECTL_WRITE_OUT", "fields")];
        assert_eq!(
            with_environment(&["get", "k"], &both).unwrap(),
            ["quoratectl", "--write-out=fields", "get", "k"]
        );
        let ignored = [("ETCDCTL_DIAL_TIMEOUT", "x"), ("ETCDCTL_HEX", ""), ("ETCDCTL_LIMIT", "1")];
        assert_eq!(with_environment(&["get", "k"], &ignored).unwrap(), ["quoratectl", "get", "k"]);
        assert!(with_environment(&["version", "-w", "json"], &both).is_ok());
        for variable in both {
            let line = with_environment(&["get", "k", "-w", "json"], &[variable]).unwrap();
            assert_eq!(line, ["quoratectl", "get", "k", "-w", "json"], "flags take precedence");
        }
    }
}
