//! `--help` prints an overview that fits on a terminal of 24 lines. `help` lists all commands, with one sentence about
//! each.

use std::fmt::Write as _;

use clap::Command;

use crate::error::Error;
use crate::hints::TOPICS;

/// The first and the last lines of the overview.
const BEGIN: &str = "\
quoratectl is the command-line client for Quorate and etcd.

  quoratectl put greeting hello
  quoratectl get greeting

Commands:
";
const END: &str = "
Important flags:
  --endpoints=HOST:PORT,...              members to connect to (127.0.0.1:2379)
  --user=NAME                            log in; asks for the password
  --tls-dir=DIR                          TLS; or --cacert, --cert and --key
  -w json                                output: simple, json, fields or table

quoratectl help             what each command does
quoratectl COMMAND --help   one command and its flags
quoratectl options          all flags that every command takes
";

/// What `--help` prints.
pub(crate) fn overview() -> String {
    let mut text = BEGIN.to_owned();
    for (topic, names) in TOPICS {
        writeln!(text, "  {topic:<13} {}", names.join(" "))
            .expect("writing to a String cannot fail");
    }
    text + END
}

/// Removes clap's notation where it is misleading: `--prefix[=<PREFIX>]` is a switch, and `[KEY [RANGE_END]]...` has
/// two arguments at most.
pub(crate) fn simplified(mut text: String) -> String {
    while let Some((start, length)) =
        text.find("[=<").and_then(|start| Some((start, text[start..].find(">]")? + 2)))
    {
        text.replace_range(start..start + length, "");
    }
    let mut from = 0;
    while let Some(end) = text[from..].find("]...").map(|at| from + at) {
        let mut depth = 1;
        let start = text[..end].char_indices().rev().find(|(_, c)| {
            depth += i32::from(*c == ']') - i32::from(*c == '[');
            depth == 0
        });
        let Some((start, _)) = start else { break };
        text.replace_range(end..end + 4, "");
        text.replace_range(start..=start, "");
        from = end - 1;
    }
    text
}

/// What `help` prints: every command with a sentence, or one command in detail.
pub(crate) fn describe(command: &Command, words: &[String]) -> Result<String, Error> {
    if !words.is_empty() {
        let mut found = command;
        let mut name = command.get_name().to_owned();
        for word in words {
            let unknown = || Error::General(format!("unknown help topic {:?}", words.join(" ")));
            found = found.find_subcommand(word).ok_or_else(unknown)?;
            name = format!("{name} {}", found.get_name());
        }
        return Ok(simplified(found.clone().bin_name(name).render_long_help().to_string()));
    }
    let mut text = String::new();
    for (topic, names) in TOPICS {
        writeln!(text, "{topic}:").expect("writing to a String cannot fail");
        for name in names {
            let about = command.find_subcommand(name).and_then(Command::get_about);
            let about = about.map(ToString::to_string).unwrap_or_default();
            writeln!(text, "  {name:<12} {about}").expect("writing to a String cannot fail");
        }
        text.push('\n');
    }
    text += "quoratectl COMMAND --help describes one command and its flags.\n";
    Ok(text)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::CommandFactory;

    use super::*;
    use crate::Cli;

    #[test]
    fn every_command_has_a_topic_and_the_overview_fits_on_a_terminal() {
        let command = Cli::command();
        let visible = command.get_subcommands().filter(|command| !command.is_hide_set());
        let expected: BTreeSet<&str> = visible.map(Command::get_name).collect();
        let listed: Vec<&str> =
            TOPICS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        assert_eq!(listed.iter().copied().collect::<BTreeSet<_>>(), expected);
        assert_eq!(listed.len(), expected.len(), "no command is listed twice");
        let overview = overview();
        assert!(overview.lines().count() < 26, "{overview}");
        assert!(overview.lines().all(|line| line.len() <= 80), "{overview}");
    }

    #[test]
    fn reference_lists_every_command_and_subcommand() {
        let page = include_str!("../../../docs/quoratectl.md");
        let row = |name: &str| page.lines().find(|line| line.starts_with(&format!("| `{name}` |")));
        for command in Cli::command().get_subcommands().filter(|command| !command.is_hide_set()) {
            let name = command.get_name();
            assert!(command.has_subcommands() || row(name).is_some(), "{name} is missing");
            for inner in command.get_subcommands().map(Command::get_name) {
                let is_in_group = row(name).is_some_and(|row| row.contains(&format!("`{inner}`")));
                assert!(
                    is_in_group || row(&format!("{name} {inner}")).is_some(),
                    "{name} {inner} is missing"
                );
            }
        }
    }

    #[test]
    fn notation_is_simplified() {
        let text = "Usage: get [OPTIONS] [KEY [RANGE_END]]...\n  [KEY [RANGE_END]]...  A key\n  --prefix[=<PREFIX>]  All";
        let expected =
            "Usage: get [OPTIONS] KEY [RANGE_END]\n  KEY [RANGE_END]  A key\n  --prefix  All";
        assert_eq!(simplified(text.to_owned()), expected);
    }

    #[test]
    fn help_describes_one_command_or_all() {
        let command = Cli::command();
        let all = describe(&command, &[]).unwrap();
        assert!(all.contains("  get          Read"), "{all}");
        let one = describe(&command, &["member".to_owned(), "add".to_owned()]).unwrap();
        assert!(one.contains("quoratectl member add"), "{one}");
        assert!(describe(&command, &["nothing".to_owned()]).is_err());
    }
}
