//! Stream entries in commands: parses their ids, and converts them to replies.

use crate::keyspace::stream::Entry;
use crate::keyspace::stream_id::Id;
use crate::meter::{self, Metering as _};
use crate::number::c_unsigned;
use crate::reply::{Error, Reply};
use crate::rules::Rules;

const INVALID_ID: Error = Error::new("ERR Invalid stream ID specified as stream command argument");

/// Parses the time or the sequence number of an id. At feature level 1, it must not have a sign.
pub(super) fn number(rules: Rules, text: &[u8]) -> Result<u64, Error> {
    if rules >= Rules::Level2 {
        return c_unsigned(text).ok_or(INVALID_ID);
    }
    let text = std::str::from_utf8(text).ok().filter(|text| !text.starts_with('+'));
    text.and_then(|text| text.parse().ok()).ok_or(INVALID_ID)
}

/// Parses an id. `missing` is its sequence number if the argument contains only the time.
pub(super) fn id(rules: Rules, text: &[u8], missing: u64) -> Result<Id, Error> {
    match text.iter().position(|byte| *byte == b'-') {
        Some(at) => {
            Ok(Id { ms: number(rules, &text[..at])?, number: number(rules, &text[at + 1..])? })
        }
        None => Ok(Id { ms: number(rules, text)?, number: missing }),
    }
}

/// Parses `text` as the start of a range, and returns the first id in the range.
pub(super) fn first(rules: Rules, text: &[u8]) -> Result<Id, Error> {
    match text {
        b"-" => Ok(Id::default()),
        b"+" => Ok(Id::MAX),
        [b'(', rest @ ..] => {
            let refusal = Error::new("ERR invalid start ID for the interval");
            id(rules, rest, 0)?.next().ok_or(refusal)
        }
        _ => id(rules, text, 0),
    }
}

/// Parses `text` as the end of a range, and returns the last id in the range.
pub(super) fn last(rules: Rules, text: &[u8]) -> Result<Id, Error> {
    match text {
        b"-" => Ok(Id::default()),
        b"+" => Ok(Id::MAX),
        [b'(', rest @ ..] => {
            let refusal = Error::new("ERR invalid end ID for the interval");
            id(rules, rest, u64::MAX)?.previous().ok_or(refusal)
        }
        _ => id(rules, text, u64::MAX),
    }
}

pub(super) fn entry_reply(entry: Entry<'_>) -> Reply {
    meter::charge_accesses(3);
    let parts = entry.parts().metered(0, 0).map(Reply::text).collect();
    Reply::Array(vec![Reply::text(entry.id().to_string()), Reply::Array(parts)])
}
