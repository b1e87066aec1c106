//! Iterating over keys and elements: KEYS, SCAN, HSCAN, SSCAN and ZSCAN.
//!
//! A cursor is a hash value; see `keyspace/table`. Cursors never expire, and are valid on every member of the
//! cluster.

use super::args::is;
use crate::keyspace::View;
use crate::keyspace::dict::{Dict, Part};
use crate::keyspace::sorted::Sorted;
use crate::keyspace::table::Named as _;
use crate::keyspace::value::Set;
use crate::meter::{self, Metering as _};
use crate::number::{integer, shortest};
use crate::reply::{Answer, Data, Error, Reply};
use crate::rules::Rules;
use crate::spec::Run::Read;
use crate::spec::{Args, Spec, table};

pub(crate) const TABLE: &[Spec] = table! {
    "keys", 2, Read(keys), [], (0 0 0), Reads, Key(100), Never, Level1, "Returns all keys that match a pattern. SCAN does so in steps.";
    "scan", -2, Read(scan), [], (0 0 0), Reads, Page(60), Never, Level1, "Iterates over the keys.";
    "hscan", -3, Read(hscan), [], (1 1 1), Reads, Page(60), Never, Level1, "Iterates over the fields of a hash.";
    "sscan", -3, Read(sscan), [], (1 1 1), Reads, Page(60), Never, Level1, "Iterates over the members of a set.";
    "zscan", -3, Read(zscan), [], (1 1 1), Reads, Page(60), Never, Level1, "Iterates over the members of a sorted set.";
};

fn keys(view: &View<'_>, args: Args<'_>) -> Answer {
    let mut found = Vec::new();
    for item in view.database().table.iter() {
        if view.fits(&args[1], item.it.name())? && view.is_there(&item.it) {
            found.push(Reply::text(item.it.name()));
        }
    }
    Ok(Reply::Array(found))
}

/// The options of an iteration besides its cursor.
struct ScanArgs<'a> {
    count: usize,
    pattern: Option<&'a [u8]>,
    type_name: Option<&'a [u8]>,
}

impl<'a> ScanArgs<'a> {
    /// Parses the options. TYPE is accepted only if `type_rules` is set. In that case, `type_rules` determines whether
    /// an unknown type name is refused.
    fn read(args: Args<'a>, type_rules: Option<Rules>) -> Result<Self, Error> {
        let mut options = ScanArgs { count: 10, pattern: None, type_name: None };
        let (pairs, rest) = args.as_chunks::<2>();
        for [option, value] in pairs {
            if is(option, "COUNT") {
                let count = integer(value)?;
                options.count =
                    usize::try_from(count).ok().filter(|it| *it > 0).ok_or(Error::SYNTAX)?;
            } else if is(option, "MATCH") {
                options.pattern = Some(value);
            } else if let Some(rules) = type_rules
                && is(option, "TYPE")
            {
                // As in Redis, an unknown type matches no key. At feature level 1, it is refused.
                let types = ["string", "list", "set", "zset", "hash", "stream"];
                if rules < Rules::Level2 && !types.iter().any(|name| is(value, name)) {
                    let value = value.escape_ascii();
                    return Err(Error(format!("ERR unknown type name '{value}'").into()));
                }
                options.type_name = Some(value);
            } else {
                return Err(Error::SYNTAX);
            }
        }
        if rest.is_empty() { Ok(options) } else { Err(Error::SYNTAX) }
    }

    fn fits(&self, view: &View<'_>, name: &[u8]) -> Result<bool, Error> {
        self.pattern.map_or(Ok(true), |pattern| view.fits(pattern, name))
    }
}

fn cursor(text: &[u8]) -> Result<u64, Error> {
    let text = std::str::from_utf8(text).ok();
    text.and_then(|text| text.parse().ok()).ok_or(Error::new("ERR invalid cursor"))
}

fn page(next: u64, found: Vec<Reply>) -> Reply {
    Reply::Array(vec![Reply::text(next.to_string()), Reply::Array(found)])
}

fn scan(view: &View<'_>, args: Args<'_>) -> Answer {
    let cursor = cursor(&args[1])?;
    let options = ScanArgs::read(&args[2..], Some(view.space.rules))?;
    let (found, next) = view.database().table.scan(cursor, options.count);
    let mut names = Vec::new();
    for item in found {
        let is_type = |wanted: &[u8]| is(wanted, item.it.type_name());
        if options.fits(view, item.it.name())?
            && options.type_name.is_none_or(is_type)
            && view.is_there(&item.it)
        {
            names.push(Reply::text(item.it.name()));
        }
    }
    Ok(page(next, names))
}

/// Returns a page of a collection. `add` adds the replies for an element.
fn walk<V: Part>(
    view: &View<'_>,
    dict: Option<&Dict<V>>,
    args: Args<'_>,
    mut add: impl FnMut(&mut Vec<Reply>, &Data, &V),
) -> Answer {
    let cursor = cursor(&args[2])?;
    // As in Redis, the options are not validated if the key does not exist.
    let Some(dict) = dict else { return Ok(page(0, Vec::new())) };
    let options = ScanArgs::read(&args[3..], None)?;
    let (found, next) = dict.scan(cursor, options.count);
    let mut replies = Vec::new();
    for (name, value) in found.into_iter().metered(40, 2 * meter::ELEMENT_BYTES) {
        if options.fits(view, name)? {
            add(&mut replies, name, value);
        }
    }
    Ok(page(next, replies))
}

fn hscan(view: &View<'_>, args: Args<'_>) -> Answer {
    let fields = view.fields(&args[1])?;
    // NOVALUES is the only option without a value.
    let knows_option = !view.is_replicated || view.space.rules >= Rules::Level4;
    let mut others = args[..3].to_vec();
    for argument in &args[3..] {
        if !(knows_option && others.len() % 2 == 1 && is(argument, "NOVALUES")) {
            others.push(argument.clone());
        }
    }
    let parts = if others.len() < args.len() { 1 } else { 2 };
    walk(view, fields.map(|fields| fields.hash().stored()), &others, |replies, field, value| {
        if !fields.is_some_and(|fields| fields.has_expired(field)) {
            replies.extend(
                [field, value].into_iter().take(parts).map(|data| Reply::Bulk(Data::clone(data))),
            );
        }
    })
}

fn sscan(view: &View<'_>, args: Args<'_>) -> Answer {
    walk(view, view.get::<Set>(&args[1])?, args, |replies, member, ()| {
        replies.push(Reply::Bulk(Data::clone(member)));
    })
}

fn zscan(view: &View<'_>, args: Args<'_>) -> Answer {
    let sorted = view.get::<Sorted>(&args[1])?;
    if let Some(sorted) = sorted.filter(|sorted| !sorted.is_large()) {
        // As in Redis, a small sorted set is returned in a single page, in order of scores.
        let _ = cursor(&args[2])?;
        let options = ScanArgs::read(&args[3..], None)?;
        let mut replies = Vec::new();
        for (score, member) in sorted.ranks().from(0) {
            if options.fits(view, member)? {
                replies.extend([Reply::Bulk(Data::clone(member)), Reply::text(shortest(score))]);
            }
        }
        return Ok(page(0, replies));
    }
    walk(view, sorted.map(Sorted::scores), args, |replies, member, score| {
        replies.extend([Reply::Bulk(Data::clone(member)), Reply::text(shortest(*score))]);
    })
}
