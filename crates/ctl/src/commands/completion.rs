//! `completion`: shell scripts that complete commands, flags and keys.
//!
//! The scripts for bash, zsh and fish call `quoratectl __complete` for each word. These scripts therefore never become
//! outdated, and can complete keys, members, users and leases of the cluster. The script for PowerShell instead
//! contains a fixed list of commands and flags, which clap generates.
//!
//! `__complete` prints one candidate per line, with a description after a tab. The line `:files` makes the shell
//! complete file names.

use std::io::Write;
use std::time::Duration;

use clap::{Arg, Args, Command};
use clap_complete::{Shell, generate};
use quorate_proto::etcdserverpb::auth_client::AuthClient;
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::{AuthRoleListRequest, AuthUserListRequest, LeaseLeasesRequest};

use crate::client::{Client, Repeat, Session, needs_prompt};
use crate::commands::cluster::member;
use crate::commands::keys::browse;
use crate::commands::zookeeper;
use crate::error::Error;
use crate::flags::{self, GlobalFlags};

/// Long help of `completion`.
pub(crate) const HELP: &str = "\
Prints a script with which your shell completes commands, flags, keys, members and users.

bash, now:     source <(quoratectl completion bash)
bash, always:  quoratectl completion bash > /etc/bash_completion.d/quoratectl
zsh, always:   quoratectl completion zsh > \"${fpath[1]}/_quoratectl\"
fish, always:  quoratectl completion fish > ~/.config/fish/completions/quoratectl.fish
PowerShell:    quoratectl completion powershell | Out-String | Invoke-Expression";

/// The maximum time that a user waits for a completion.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The maximum number of candidates from the cluster. With more candidates, shells would ask the user for confirmation
/// before showing them.
const CANDIDATES_MAX: usize = 200;

/// Tells the script to complete file names.
const FILES: &str = ":files";

// Readline cuts words at `=` and `:`, and replaces only the last part.
const BASH: &str = r#"_quoratectl() {
    local line=${COMP_LINE:0:COMP_POINT} current=${COMP_WORDS[COMP_CWORD]} words word candidate cut
    read -ra words <<<"$line"
    [[ $line = *[[:space:]] ]] && words+=("")
    word=${words[-1]}
    [[ $current = [=:] ]] && current=
    cut=$((${#word} - ${#current}))
    COMPREPLY=()
    while IFS=$'\t' read -r candidate _; do
        if [[ $candidate = :files ]]; then
            compopt -o default
            return
        fi
        [[ $candidate = */ || $candidate = *= ]] && compopt -o nospace
        printf -v candidate %q "${candidate:cut}"
        COMPREPLY+=("$candidate")
    done < <("${words[0]}" __complete -- "${words[@]:1}" 2>/dev/null)
}
complete -F _quoratectl quoratectl
"#;

const ZSH: &str = r#"#compdef quoratectl
_quoratectl() {
    local line candidate
    local -a open closed
    for line in "${(@f)$(${words[1]} __complete -- "${(@Q)words[2,CURRENT]}" 2>/dev/null)}"; do
        candidate=${line%%$'\t'*}
        if [[ $candidate = :files ]]; then
            _files
            return
        elif [[ $candidate = */ || $candidate = *= ]]; then
            open+=("$candidate")
        elif [[ -n $candidate ]]; then
            closed+=("$candidate")
        fi
    done
    compadd -S '' -a open
    compadd -a closed
}
if [ "$funcstack[1]" = _quoratectl ]; then
    _quoratectl "$@"
else
    compdef _quoratectl quoratectl
fi
"#;

const FISH: &str = r#"function __quoratectl_complete
    set -l words (commandline -opc)
    set -l candidates ($words[1] __complete -- $words[2..] (commandline -ct) 2>/dev/null)
    if test "$candidates" = :files
        __fish_complete_path (commandline -ct)
    else
        printf '%s\n' $candidates
    end
end
complete -c quoratectl -f -a '(__quoratectl_complete)'
"#;

/// Arguments of `completion`.
#[derive(Args, Clone, Debug)]
pub(crate) struct CompletionArgs {
    /// The shell
    #[arg(value_name = "bash|zsh|fish|powershell")]
    arguments: Vec<String>,
}

/// Runs `completion` for the command line that `command` describes.
pub(crate) fn run(
    args: &CompletionArgs,
    mut command: Command,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let [shell] = &args.arguments[..] else {
        let text = format!("accepts 1 arg(s), received {}", args.arguments.len());
        return Err(Error::General(text));
    };
    match shell.as_str() {
        "bash" => out.write_all(BASH.as_bytes())?,
        "zsh" => out.write_all(ZSH.as_bytes())?,
        "fish" => out.write_all(FISH.as_bytes())?,
        "powershell" => {
            // Generate the script in memory, because `generate` panics if a write fails.
            let mut script = Vec::new();
            generate(Shell::PowerShell, &mut command, "quoratectl", &mut script);
            out.write_all(&script)?;
        }
        _ => {
            let text = format!("invalid argument {shell:?} for \"quoratectl completion\"");
            return Err(Error::General(text));
        }
    }
    Ok(())
}

/// The source of the candidates for a word.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    Words(&'static [&'static str]),
    Files,
    Keys,
    Members,
    Users,
    Roles,
    Leases,
    Znodes,
    Commands,
    Nothing,
}

/// A command line whose last word is to be completed.
#[derive(Debug)]
struct Line {
    /// The innermost command.
    command: Command,
    /// The full name of the command, such as `member add`.
    path: String,
    /// The flag whose value is completed, without its dashes.
    flag: Option<String>,
    /// The number of arguments of the command before the last word.
    arguments: usize,
    /// The `--flag=` in front of the value. It is prepended to every candidate.
    prefix: String,
    /// The part of the word that has been typed so far. All candidates begin with it.
    word: String,
}

/// Runs `__complete`. Errors are not printed, because they would end up in the user's command line.
pub(crate) async fn complete(
    command: Command,
    words: &[String],
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let line = parse(command.clone(), words);
    let source = line.source();
    if source == Source::Files {
        writeln!(out, "{FILES}")?;
        return Ok(());
    }
    let mut flags = GlobalFlags {
        command_timeout: TIMEOUT,
        dial_timeout: TIMEOUT,
        ..flags::global_flags_in(command, words).unwrap_or_else(|| flags.clone())
    };
    if line.flag.as_deref() == Some("user") {
        // Do not log in: the user name is still being typed.
        flags.user.clear();
    }
    for (candidate, description) in line.candidates(source, &flags).await.unwrap_or_default() {
        // Skip candidates with control characters: a newline or a tab is a separator in the output.
        if candidate.starts_with(&line.word) && !candidate.contains(char::is_control) {
            let description = crate::terminal::paint::readable(description.as_bytes());
            writeln!(out, "{}{candidate}\t{description}", line.prefix)?;
        }
    }
    Ok(())
}

fn parse(mut command: Command, words: &[String]) -> Line {
    let (last, before) = words.split_last().map_or(("", words), |(last, before)| (last, before));
    // Adds the global flags to all commands.
    command.build();
    let mut path = Vec::new();
    let mut arguments = 0;
    let mut flag = None;
    for word in before {
        if flag.take().is_some() {
            continue;
        }
        if word.starts_with('-') && word.len() > 1 {
            // The next word is the flag's value, unless this word includes the value, as `--rev=1` and `-wjson` do.
            let is_bare = !word.contains('=') && (word.starts_with("--") || word.len() == 2);
            flag = flag_with_value(&command, word).filter(|_| is_bare);
        } else if let Some(inner) = command.find_subcommand(word).cloned() {
            path.push(inner.get_name().to_owned());
            command = inner;
        } else {
            arguments += 1;
        }
    }
    let mut prefix = String::new();
    let mut word = last.to_owned();
    // Split `--flag=value`, but not a key that contains `=`.
    if flag.is_none()
        && last.starts_with('-')
        && let Some((name, value)) = last.split_once('=')
        && let Some(known) = flag_with_value(&command, name)
    {
        prefix = format!("{name}=");
        word = value.to_owned();
        flag = Some(known);
    }
    Line { command, path: path.join(" "), flag, arguments, prefix, word }
}

/// The long name of the flag `word`. Returns `None` unless the flag can take its value from the next word.
fn flag_with_value(command: &Command, word: &str) -> Option<String> {
    let is_named = |arg: &&Arg| match word.strip_prefix("--") {
        Some(long) => arg.get_long() == long.split('=').next(),
        None => word.chars().nth(1).is_some_and(|letter| arg.get_short() == Some(letter)),
    };
    let flag = command.get_arguments().find(is_named)?;
    let takes_value = flag.get_action().takes_values() && !flag.is_require_equals_set();
    takes_value.then(|| flag.get_long().unwrap_or_default().to_owned())
}

impl Line {
    fn source(&self) -> Source {
        if let Some(flag) = &self.flag {
            return match flag.as_str() {
                "write-out" => Source::Words(&["simple", "json", "fields", "table", "protobuf"]),
                "consistency" => Source::Words(&["l", "s"]),
                "order" => Source::Words(&["ASCEND", "DESCEND"]),
                "sort-by" => Source::Words(&["KEY", "VERSION", "CREATE", "MODIFY", "VALUE"]),
                "format" => Source::Words(&["yaml", "json", "env", "consul"]),
                "user" => Source::Users,
                "lease" => Source::Leases,
                "prune" | "prefix" => Source::Keys,
                "cacert" | "cert" | "key" | "tls-dir" | "data-dir" | "wal-dir" | "settings"
                | "dir" => Source::Files,
                _ => Source::Nothing,
            };
        }
        if self.command.has_subcommands() || self.word.starts_with('-') {
            return Source::Commands;
        }
        match (self.path.as_str(), self.arguments) {
            ("get" | "del" | "watch", 0 | 1) => Source::Keys,
            (
                "put" | "edit" | "ls" | "tree" | "diff" | "export" | "lock" | "locks" | "elect",
                0,
            ) => Source::Keys,
            ("role grant-permission", 2) | ("role revoke-permission", 1) => Source::Keys,
            ("role grant-permission", 1) => Source::Words(&["read", "write", "readwrite"]),
            (
                "member remove" | "member update" | "member promote" | "member replace"
                | "move-leader",
                0,
            ) => Source::Members,
            ("user grant-role" | "user revoke-role", 1) => Source::Roles,
            (
                "user get" | "user delete" | "user passwd" | "user grant-role" | "user revoke-role",
                0,
            ) => Source::Users,
            (
                "role get" | "role delete" | "role grant-permission" | "role revoke-permission",
                0,
            ) => Source::Roles,
            ("lease revoke" | "lease timetolive" | "lease keep-alive", 0) => Source::Leases,
            ("sync" | "history" | "rollback" | "rollout", 0) | ("copy", 0 | 1) => Source::Keys,
            ("import" | "sync", _) | ("export", 1) => Source::Files,
            ("zookeeper ls" | "zookeeper get" | "zookeeper stat", 0) => Source::Znodes,
            (
                "hashkv" | "snapshot save" | "snapshot status" | "snapshot restore"
                | "snapshot hashkv",
                0,
            ) => Source::Files,
            ("completion", 0) => Source::Words(&["bash", "zsh", "fish", "powershell"]),
            _ => Source::Nothing,
        }
    }

    /// Returns the candidates, each with a description that may be empty.
    async fn candidates(
        &self,
        source: Source,
        flags: &GlobalFlags,
    ) -> Result<Vec<(String, String)>, Error> {
        let bare =
            |names: Vec<String>| names.into_iter().map(|name| (name, String::new())).collect();
        match source {
            Source::Files | Source::Nothing => return Ok(Vec::new()),
            Source::Words(words) => {
                return Ok(bare(words.iter().map(ToString::to_string).collect()));
            }
            Source::Commands => return Ok(self.commands_and_flags()),
            _ => {}
        }
        if source == Source::Znodes {
            let paths = zookeeper::complete(flags, &self.word).await?;
            return Ok(bare(paths.into_iter().take(CANDIDATES_MAX).collect()));
        }
        // Offer nothing if the password is missing: a prompt would take over the command line being completed.
        if needs_prompt(flags) {
            return Ok(Vec::new());
        }
        let client = Client::for_repair(flags)?;
        // Suppress warnings, which would garble the command line being completed.
        client.set_explains(false);
        Ok(match source {
            Source::Keys => bare(browse::complete(&client, &self.word, CANDIDATES_MAX).await?),
            Source::Members => {
                let members = member::list(&client, false).await?.members.into_iter();
                members.map(|member| (format!("{:x}", member.id), member.name)).collect()
            }
            Source::Users => bare(users(&client).await?),
            Source::Roles => bare(roles(&client).await?),
            _ => bare(leases(&client).await?),
        })
    }

    /// Returns the subcommands as candidates. Flags are offered only if the word begins with a dash.
    fn commands_and_flags(&self) -> Vec<(String, String)> {
        let first_line = |text: Option<&clap::builder::StyledStr>| {
            let text = text.map(ToString::to_string).unwrap_or_default();
            text.lines().next().unwrap_or_default().to_owned()
        };
        if !self.word.starts_with('-') {
            let commands = self.command.get_subcommands().filter(|command| !command.is_hide_set());
            return commands
                .map(|it| (it.get_name().to_owned(), first_line(it.get_about())))
                .collect();
        }
        let flags =
            self.command.get_arguments().filter(|flag| !flag.is_hide_set() || flag.is_global_set());
        let flags = flags.filter_map(|flag| {
            let name = flag.get_long()?;
            let takes_value = flag.get_action().takes_values() && !flag.is_require_equals_set();
            let end = if takes_value { "=" } else { "" };
            Some((format!("--{name}{end}"), first_line(flag.get_help())))
        });
        flags.collect()
    }
}

async fn users(client: &Client) -> Result<Vec<String>, Error> {
    let call = |session: Session, request| async move {
        AuthClient::new(session.channel).user_list(request).await
    };
    Ok(client.call(Repeat::Safe, &AuthUserListRequest {}, call).await?.users)
}

async fn roles(client: &Client) -> Result<Vec<String>, Error> {
    let call = |session: Session, request| async move {
        AuthClient::new(session.channel).role_list(request).await
    };
    Ok(client.call(Repeat::Safe, &AuthRoleListRequest {}, call).await?.roles)
}

async fn leases(client: &Client) -> Result<Vec<String>, Error> {
    let call = |session: Session, request| async move {
        LeaseClient::new(session.channel).lease_leases(request).await
    };
    let leases = client.call(Repeat::Safe, &LeaseLeasesRequest {}, call).await?.leases;
    Ok(leases.iter().take(CANDIDATES_MAX).map(|lease| format!("{:x}", lease.id)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(text: &str) -> Line {
        parse(crate::command(), &text.split(' ').map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn completion_depends_on_the_position() {
        for (text, source) in [
            ("ge", Source::Commands),
            ("member ", Source::Commands),
            ("get --", Source::Commands),
            ("get /con", Source::Keys),
            ("get --prefix /con", Source::Keys),
            ("--endpoints a:1 get /con", Source::Keys),
            ("-wjson get /con", Source::Keys),
            ("get a=", Source::Keys),
            ("get kw=", Source::Keys),
            ("history --prefix /con", Source::Keys),
            ("rollback --to 3 /con", Source::Keys),
            ("put /a ", Source::Nothing),
            ("get a --sort-by=", Source::Words(&["KEY", "VERSION", "CREATE", "MODIFY", "VALUE"])),
            ("get a --order ", Source::Words(&["ASCEND", "DESCEND"])),
            ("member remove ", Source::Members),
            ("user grant-role ann ", Source::Roles),
            ("--cacert ", Source::Files),
            ("snapshot status ", Source::Files),
        ] {
            assert_eq!(line(text).source(), source, "{text}");
        }
    }

    /// Regression: completion prompted for a password, and the shell hung because the prompt was invisible.
    #[test]
    fn completion_never_prompts_for_a_password() {
        for (words, expected) in [
            (&["--user=root"][..], true),
            (&["--user=root:pw"], false),
            (&["--user=root", "--password=pw"], false),
            (&["--user=root", "--auth-jwt-token=t"], false),
            (&["--user="], false),
        ] {
            let words: Vec<String> = words.iter().map(ToString::to_string).collect();
            assert_eq!(needs_prompt(&flags::of_words(&words).unwrap()), expected, "{words:?}");
        }
    }

    #[test]
    fn subcommands_come_without_flags() {
        let names: Vec<String> =
            line("snapshot ").commands_and_flags().into_iter().map(|(name, _)| name).collect();
        assert_eq!(names, ["save", "status", "hashkv", "restore"]);
        let flags = line("get --").commands_and_flags();
        let has = |name: &str| flags.iter().any(|(flag, _)| flag == name);
        assert!(has("--prefix") && has("--rev=") && has("--endpoints="), "{flags:?}");
        assert_eq!(line("get a --sort-by=K").prefix, "--sort-by=");
    }
}
