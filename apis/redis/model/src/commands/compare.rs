//! Conditions on the current value of a string, with which clients renew and release locks.

use twox_hash::XxHash3_64;

use super::args::is;
use crate::keyspace::entry::Text;
use crate::keyspace::{View, Work};
use crate::reply::{Answer, Error, Reply};
use crate::spec::Run::{Read, Write};
use crate::spec::{Args, Spec, table};

pub(crate) const TABLE: &[Spec] = table! {
    "delex", -2, Write(delex), [FAST], (1 1 1), Updates, Arguments, Never, Level4, "Deletes a key, optionally depending on its value.";
    "delifeq", 3, Write(delifeq), [FAST], (1 1 1), Updates, Plain, Never, Level4, "Deletes a key if it has a value.";
    "digest", 2, Read(digest), [FAST], (1 1 1), Reads, KibiByte(500), Never, Level4, "Returns the XXH3 hash of a string.";
};

/// IFEQ, IFNE, IFDEQ or IFDNE.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Comparison {
    wants_equal: bool,
    is_of_digest: bool,
}

impl Comparison {
    const EQUAL: Comparison = Comparison { wants_equal: true, is_of_digest: false };

    pub(crate) fn named(option: &[u8]) -> Option<Comparison> {
        let at = ["IFEQ", "IFNE", "IFDEQ", "IFDNE"].iter().position(|word| is(option, word))?;
        Some(Comparison { wants_equal: at % 2 == 0, is_of_digest: at >= 2 })
    }

    /// Compares `text` with `operand`. A missing key differs from everything.
    pub(super) fn holds(self, text: Option<Text<'_>>, operand: &[u8]) -> Result<bool, Error> {
        let is_equal = match text {
            None => false,
            Some(text) if !self.is_of_digest => {
                text.len() == operand.len() && *text.bytes() == *operand
            }
            Some(text) if operand.len() == 16 => is(operand, &digest_of(text)),
            Some(_) => return Err(Error::new("ERR must be exactly 16 hexadecimal characters")),
        };
        Ok(is_equal == self.wants_equal)
    }
}

fn digest_of(text: Text<'_>) -> String {
    format!("{:016x}", XxHash3_64::oneshot(&text.bytes()))
}

fn digest(view: &View<'_>, args: Args<'_>) -> Answer {
    Ok(view.string(&args[1])?.map(digest_of).map_or(Reply::Null, Reply::text))
}

fn delex(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let (key, option, operand) = match args {
        [_, key] => return Ok(work.delete(key).into()),
        [_, key, option, operand] => (key, option, operand),
        _ => return Err(Error::wrong_number("delex")),
    };
    let wrong_type = |_| Error::new("ERR Key should be of string type if conditions are specified");
    let Some(text) = work.view().string(key).map_err(wrong_type)? else { return Ok(false.into()) };
    let invalid = Error::new("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE");
    let holds = Comparison::named(option).ok_or(invalid)?.holds(Some(text), operand)?;
    Ok((holds && work.delete(key)).into())
}

fn delifeq(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let holds = Comparison::EQUAL.holds(work.view().string(&args[1])?, &args[2])?;
    Ok((holds && work.delete(&args[1])).into())
}
