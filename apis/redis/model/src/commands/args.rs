//! Parses arguments that commands of several groups have in common.

use bytes::Bytes;

use crate::number::integer;
use crate::reply::Error;
use crate::rules::Rules;
use crate::spec::Args;

/// Whether an argument equals this word, ignoring case.
pub(crate) fn is(arg: &[u8], word: &str) -> bool {
    arg.eq_ignore_ascii_case(word.as_bytes())
}

/// Parses `args`, which may only contain the option `word`, and returns its value. As in Redis, the last value of a
/// repeated option applies. At feature level 1, repeated options are refused.
pub(crate) fn option_value<T>(
    args: Args<'_>,
    word: &str,
    rules: Rules,
    parse: impl Fn(&Bytes) -> Result<T, Error>,
) -> Result<Option<T>, Error> {
    if args.len() > 2 && rules < Rules::Level2 {
        return Err(Error::SYNTAX);
    }
    let (options, rest) = args.as_chunks::<2>();
    let mut last = None;
    for [option, value] in options {
        if !is(option, word) {
            return Err(Error::SYNTAX);
        }
        last = Some(parse(value)?);
    }
    if rest.is_empty() { Ok(last) } else { Err(Error::SYNTAX) }
}

/// Redis's error for an unknown subcommand or a wrong number of arguments.
pub(crate) fn unknown_subcommand(command: &str, part: &str) -> Error {
    let text = "unknown subcommand or wrong number of arguments for";
    Error(format!("ERR {text} '{part}'. Try {command} HELP.").into())
}

/// The number of elements that the command `name` asks for, if its arguments give a count.
pub(crate) fn count_of(name: &str, args: Args<'_>) -> Option<i64> {
    let count = match args {
        [.., word, count] if name.ends_with("mpop") => is(word, "COUNT").then_some(count),
        _ => args.get(2),
    };
    integer(count?).ok()
}
