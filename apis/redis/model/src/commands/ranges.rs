//! Ranges of sorted sets: by rank, by score, and lexicographically among members with equal scores.

use bytes::Bytes;

use super::args::is;
use super::sorted::with_scores;
use super::strings::span;
use crate::keyspace::events::class;
use crate::keyspace::sorted::Sorted;
use crate::keyspace::value::Typed;
use crate::keyspace::{View, Work};
use crate::number::{bound, integer, shortest};
use crate::reply::{Answer, Data, Error, Reply};
use crate::rules::Rules;
use crate::spec::Run::{Read, Write};
use crate::spec::{Args, Spec, table};

pub(crate) const TABLE: &[Spec] = table! {
    "zrange", -4, Read(zrange), [], (1 1 1), Reads, Returned(60), Never, Level1, "Returns members by rank, by score or by name.";
    "zrangestore", -5, Write(zrangestore), [DENYOOM], (1 2 1), StoresInFirst, Stored(600), Never, Level1, "Stores members by rank, by score or by name.";
    "zrevrange", -4, Read(zrevrange), [], (1 1 1), Reads, Returned(60), Never, Level1, "Returns members by rank, in descending order of scores.";
    "zrangebyscore", -4, Read(zrangebyscore), [], (1 1 1), Reads, Returned(60), Never, Level1, "Returns members by score.";
    "zrevrangebyscore", -4, Read(zrevrangebyscore), [], (1 1 1), Reads, Returned(60), Never, Level1, "Returns members by score, in descending order.";
    "zrangebylex", -4, Read(zrangebylex), [], (1 1 1), Reads, Returned(60), Never, Level1, "Returns members by name.";
    "zrevrangebylex", -4, Read(zrevrangebylex), [], (1 1 1), Reads, Returned(60), Never, Level1, "Returns members by name, in descending order.";
    "zcount", 4, Read(zcount), [FAST], (1 1 1), Reads, Arguments, Never, Level1, "Counts members by score.";
    "zlexcount", 4, Read(zlexcount), [FAST], (1 1 1), Reads, Arguments, Never, Level1, "Counts members by name.";
    "zremrangebyrank", 4, Write(zremrangebyrank), [], (1 1 1), Updates, Removed(600), Never, Level1, "Removes members by rank.";
    "zremrangebyscore", 4, Write(zremrangebyscore), [], (1 1 1), Updates, Removed(600), Never, Level1, "Removes members by score.";
    "zremrangebylex", 4, Write(zremrangebylex), [], (1 1 1), Updates, Removed(600), Never, Level1, "Removes members by name.";
};

/// The order that a range refers to.
#[derive(Clone, Copy, PartialEq, Eq)]
enum By {
    Rank,
    Score,
    Name,
}

/// An end of a range of scores.
struct ScoreEnd {
    score: f64,
    is_open: bool,
}

impl ScoreEnd {
    fn read(rules: Rules, text: &[u8]) -> Result<ScoreEnd, Error> {
        let (is_open, text) = text.strip_prefix(b"(").map_or((false, text), |rest| (true, rest));
        let score = bound(rules, text).ok_or(Error::new("ERR min or max is not a float"))?;
        Ok(ScoreEnd { score, is_open })
    }

    /// Whether `score` is below the range, with `self` as the lower bound of the range.
    fn is_after(&self, score: f64) -> bool {
        score < self.score || self.is_open && score == self.score
    }

    /// Whether `score` satisfies `self` as the upper bound of the range.
    fn reaches(&self, score: f64) -> bool {
        score < self.score || !self.is_open && score == self.score
    }
}

/// An end of a lexicographical range.
enum NameEnd<'a> {
    First,
    Last,
    Closed(&'a [u8]),
    Open(&'a [u8]),
}

impl<'a> NameEnd<'a> {
    fn read(text: &'a [u8]) -> Result<NameEnd<'a>, Error> {
        match text {
            b"-" => Ok(NameEnd::First),
            b"+" => Ok(NameEnd::Last),
            [b'[', name @ ..] => Ok(NameEnd::Closed(name)),
            [b'(', name @ ..] => Ok(NameEnd::Open(name)),
            _ => Err(Error::new("ERR min or max not valid string range item")),
        }
    }

    fn is_after(&self, name: &[u8]) -> bool {
        match self {
            NameEnd::First => false,
            NameEnd::Last => true,
            NameEnd::Closed(from) => name < *from,
            NameEnd::Open(from) => name <= *from,
        }
    }

    fn reaches(&self, name: &[u8]) -> bool {
        match self {
            NameEnd::First => false,
            NameEnd::Last => true,
            NameEnd::Closed(to) => name <= *to,
            NameEnd::Open(to) => name < *to,
        }
    }
}

/// A range of a sorted set. Its lower end comes first.
struct Part<'a> {
    by: By,
    ends: Ends<'a>,
}

enum Ends<'a> {
    Ranks(i64, i64),
    Scores(ScoreEnd, ScoreEnd),
    Names(NameEnd<'a>, NameEnd<'a>),
}

impl<'a> Part<'a> {
    fn read(rules: Rules, by: By, low: &'a [u8], high: &'a [u8]) -> Result<Part<'a>, Error> {
        let ends = match by {
            By::Rank => Ends::Ranks(integer(low)?, integer(high)?),
            By::Score => Ends::Scores(ScoreEnd::read(rules, low)?, ScoreEnd::read(rules, high)?),
            By::Name => Ends::Names(NameEnd::read(low)?, NameEnd::read(high)?),
        };
        Ok(Part { by, ends })
    }

    /// The ranks of the members in the range. If `from_end` is set, a range by rank counts from the highest score.
    fn ranks(&self, sorted: &Sorted, from_end: bool) -> std::ops::Range<usize> {
        let ranks = sorted.ranks();
        let len = sorted.len();
        let (start, end) = match &self.ends {
            Ends::Ranks(start, end) => {
                let found = span(*start, *end, len);
                if from_end {
                    (len - found.end, len - found.start)
                } else {
                    (found.start, found.end)
                }
            }
            Ends::Scores(low, high) => (
                ranks.count_before(|score, _| low.is_after(score)),
                ranks.count_before(|score, _| high.reaches(score)),
            ),
            Ends::Names(low, high) => (
                ranks.count_names_before(|name| low.is_after(name)),
                ranks.count_names_before(|name| high.reaches(name)),
            ),
        };
        start..end.max(start)
    }
}

/// The parsed arguments of a range command.
struct RangeArgs<'a> {
    part: Part<'a>,
    downwards: bool,
    with_scores: bool,
    offset: i64,
    limit: i64,
}

impl<'a> RangeArgs<'a> {
    /// Parses the arguments, starting at the first bound of the range. If the command's name implies the order and the
    /// direction, as ZREVRANGEBYSCORE does, `fixed` contains them.
    fn read(
        rules: Rules,
        args: Args<'a>,
        fixed: Option<(By, bool)>,
        can_score: bool,
    ) -> Result<RangeArgs<'a>, Error> {
        let (mut by, mut downwards) = fixed.unwrap_or((By::Rank, false));
        let mut with_scores = false;
        let mut offset = 0;
        let mut limit = None;
        let mut options = args[2..].iter();
        while let Some(option) = options.next() {
            if is(option, "WITHSCORES") && can_score {
                with_scores = true;
            } else if is(option, "LIMIT") && options.len() >= 2 {
                offset = options.next().map_or(Ok(0), |offset| integer(offset))?;
                limit = options.next().map(|limit| integer(limit)).transpose()?;
            } else if fixed.is_none() && is(option, "BYSCORE") {
                by = By::Score;
            } else if fixed.is_none() && is(option, "BYLEX") {
                by = By::Name;
            } else if fixed.is_none() && is(option, "REV") {
                downwards = true;
            } else {
                return Err(Error::SYNTAX);
            }
        }
        if limit.is_some_and(|limit| limit != -1) && by == By::Rank {
            return Err(Error::new(
                "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
            ));
        }
        if with_scores && by == By::Name {
            return Err(Error::new(
                "ERR syntax error, WITHSCORES not supported in combination with BYLEX",
            ));
        }
        let is_turned = downwards && by != By::Rank;
        let (low, high) = if is_turned { (&args[1], &args[0]) } else { (&args[0], &args[1]) };
        let part = Part::read(rules, by, low, high)?;
        Ok(RangeArgs { part, downwards, with_scores, offset, limit: limit.unwrap_or(-1) })
    }

    /// Returns the ranks of all members in the range. Also returns the offset and the count of the members that LIMIT
    /// selects from the range.
    fn found(&self, sorted: &Sorted) -> (std::ops::Range<usize>, usize, usize) {
        let found = self.part.ranks(sorted, self.downwards);
        let offset = if self.part.by == By::Rank { 0 } else { self.offset };
        let Ok(offset) = usize::try_from(offset) else { return (found, 0, 0) };
        let count = found.len().saturating_sub(offset);
        let count = usize::try_from(self.limit).map_or(count, |limit| limit.min(count));
        (found, offset, count)
    }

    fn members(&self, sorted: &'a Sorted) -> Vec<(f64, &'a Data)> {
        let (found, offset, count) = self.found(sorted);
        if count == 0 {
            return Vec::new();
        }
        if self.downwards {
            sorted.ranks().down_from(found.end - 1 - offset).take(count).collect()
        } else {
            sorted.ranks().from(found.start + offset).take(count).collect()
        }
    }
}

/// The order and the direction that the name of a command implies.
fn fixed(command: &str) -> Option<(By, bool)> {
    Some(match command {
        "zrevrange" => (By::Rank, true),
        "zrangebyscore" => (By::Score, false),
        "zrevrangebyscore" => (By::Score, true),
        "zrangebylex" => (By::Name, false),
        "zrevrangebylex" => (By::Name, true),
        _ => return None,
    })
}

/// The number of members that a range command returns, stores or removes.
pub(super) fn affected(view: &View<'_>, command: &str, args: Args<'_>) -> usize {
    let removed = |by| Part::read(view.space.rules, by, &args[2], &args[3]).ok();
    let (key, part) = match command {
        "zremrangebyrank" => (&args[1], removed(By::Rank)),
        "zremrangebyscore" => (&args[1], removed(By::Score)),
        "zremrangebylex" => (&args[1], removed(By::Name)),
        _ => {
            let key_at = if command == "zrangestore" { 2 } else { 1 };
            let wanted =
                RangeArgs::read(view.space.rules, &args[key_at + 1..], fixed(command), true);
            let sorted = view.get::<Sorted>(&args[key_at]).ok().flatten();
            return wanted.ok().zip(sorted).map_or(0, |(wanted, sorted)| wanted.found(sorted).2);
        }
    };
    let sorted = view.get::<Sorted>(key).ok().flatten();
    part.zip(sorted).map_or(0, |(part, sorted)| part.ranks(sorted, false).len())
}

/// Splits a command that removes a range into several commands, called parts. Each part removes up to `count_max`
/// members. A part may exceed that number, because a range by score cannot separate members with equal scores. Returns
/// `None` if the command cannot be split.
pub(crate) fn removals(
    view: &View<'_>,
    command: &str,
    args: Args<'_>,
    count_max: usize,
) -> Option<Vec<Vec<Bytes>>> {
    let by = match command {
        "zremrangebyrank" => By::Rank,
        "zremrangebyscore" => By::Score,
        _ => By::Name,
    };
    let part = Part::read(view.space.rules, by, &args[2], &args[3]).ok()?;
    let sorted = view.get::<Sorted>(&args[1]).ok().flatten()?;
    let found = part.ranks(sorted, false);
    let count = found.len();
    let parts = (0..count).step_by(count_max);
    let ends: Vec<[Bytes; 2]> = match part.ends {
        // Do not split the command if `start` counts from the highest score and `end` from the lowest. The two
        // positions would move relative to each other if other clients changed the set between two parts.
        Ends::Ranks(start, end) if start < 0 && end >= 0 => return None,
        Ends::Ranks(start, end) => {
            // Each part counts ranks from the same end as the original command, because other clients may add members.
            let ends = |removed: usize| {
                let low = if start < 0 { start + removed as i64 } else { start };
                let high = if removed + count_max >= count {
                    if end < 0 { end } else { end - removed as i64 }
                } else {
                    let last = (found.start + count_max - 1) as i64;
                    if end < 0 { last - (sorted.len() - removed) as i64 } else { last }
                };
                [low, high].map(|rank| rank.to_string().into())
            };
            parts.map(ends).collect()
        }
        Ends::Scores(..) | Ends::Names(..) => {
            let end = |removed| {
                let (score, name) = sorted.ranks().from(found.start + removed).next()?;
                let score = || format!("({}", shortest(score)).into();
                Some(if by == By::Score { score() } else { [b"(", &name[..]].concat().into() })
            };
            let ends = parts.skip(1).filter_map(end).chain([args[3].clone()]);
            let mut ends: Vec<_> = ends.map(|end| [args[2].clone(), end]).collect();
            // Members with equal scores are removed by the same part, so consecutive parts may have the same range.
            // Drop the duplicates, which would remove nothing.
            ends.dedup();
            ends
        }
    };
    Some(ends.iter().map(|ends| [&args[..2], ends].concat()).collect())
}

fn range(view: &View<'_>, args: Args<'_>, fixed: Option<(By, bool)>) -> Answer {
    let wanted = RangeArgs::read(view.space.rules, &args[2..], fixed, true)?;
    let sorted = view.get::<Sorted>(&args[1])?;
    let found = sorted.map_or(Vec::new(), |sorted| wanted.members(sorted));
    if wanted.with_scores {
        return Ok(Reply::Pairs(with_scores(found.into_iter())));
    }
    Ok(Reply::bulks(found.into_iter().map(|(_, member)| member)))
}

fn zrange(view: &View<'_>, args: Args<'_>) -> Answer {
    range(view, args, None)
}

fn zrevrange(view: &View<'_>, args: Args<'_>) -> Answer {
    range(view, args, fixed("zrevrange"))
}

fn zrangebyscore(view: &View<'_>, args: Args<'_>) -> Answer {
    range(view, args, fixed("zrangebyscore"))
}

fn zrevrangebyscore(view: &View<'_>, args: Args<'_>) -> Answer {
    range(view, args, fixed("zrevrangebyscore"))
}

fn zrangebylex(view: &View<'_>, args: Args<'_>) -> Answer {
    range(view, args, fixed("zrangebylex"))
}

fn zrevrangebylex(view: &View<'_>, args: Args<'_>) -> Answer {
    range(view, args, fixed("zrevrangebylex"))
}

fn zrangestore(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let wanted = RangeArgs::read(work.space.rules, &args[3..], None, false)?;
    let view = work.view();
    let sorted = view.get::<Sorted>(&args[2])?;
    let found = sorted.map_or(Vec::new(), |sorted| wanted.members(sorted));
    let found: Vec<_> =
        found.into_iter().map(|(score, member)| (score, Data::clone(member))).collect();
    // The cost estimate depends only on the number of members. Each member is also hashed, so charge extra for long
    // members.
    let long = found.iter().map(|(_, member)| member.len()).filter(|len| *len > 1024);
    work.space.count_unestimated(long.sum());
    store(work, &args[1], found, "zrangestore")
}

/// Stores `members` as a sorted set at `key`, and replies with their number. Without members, the key is deleted.
pub(super) fn store(
    work: &mut Work<'_>,
    key: &[u8],
    members: Vec<(f64, Data)>,
    event: &str,
) -> Answer {
    let owner = work.space.journal.reserve();
    let seed = work.space.metadata.seed;
    let count = members.len();
    if members.is_empty() {
        work.delete(key);
        return Ok(Reply::Integer(0));
    }
    let mut value = Sorted::fresh(owner, seed);
    let sorted = Sorted::of_mut(&mut value).expect("it was made as a sorted set");
    for (score, member) in members.into_iter() {
        sorted.set(member, score);
    }
    work.put(key, value, 0);
    work.notify(class::SORTED, event, key);
    Ok(Reply::count(count))
}

fn count(view: &View<'_>, args: Args<'_>, by: By) -> Answer {
    let part = Part::read(view.space.rules, by, &args[2], &args[3])?;
    let sorted = view.get::<Sorted>(&args[1])?;
    Ok(Reply::count(sorted.map_or(0, |sorted| part.ranks(sorted, false).len())))
}

fn zcount(view: &View<'_>, args: Args<'_>) -> Answer {
    count(view, args, By::Score)
}

fn zlexcount(view: &View<'_>, args: Args<'_>) -> Answer {
    count(view, args, By::Name)
}

fn remove(work: &mut Work<'_>, args: Args<'_>, by: By) -> Answer {
    let part = Part::read(work.space.rules, by, &args[2], &args[3])?;
    let rules = work.space.rules;
    let gone = work.change(&args[1], |sorted: &mut Sorted| {
        let found = part.ranks(sorted, false);
        if rules >= Rules::Level5 {
            sorted.remove_ranks(found.clone());
            return (found.len(), !found.is_empty());
        }
        let members = sorted.ranks().from(found.start).take(found.len());
        let members: Vec<Data> = members.map(|(_, member)| Data::clone(member)).collect();
        for member in members.iter() {
            sorted.remove(member);
        }
        (members.len(), !members.is_empty())
    })?;
    if gone > 0 {
        let event = match part.by {
            By::Rank => "zremrangebyrank",
            By::Score => "zremrangebyscore",
            By::Name => "zremrangebylex",
        };
        work.notify_removal(class::SORTED, event, &args[1]);
    }
    Ok(Reply::count(gone))
}

fn zremrangebyrank(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    remove(work, args, By::Rank)
}

fn zremrangebyscore(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    remove(work, args, By::Score)
}

fn zremrangebylex(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    remove(work, args, By::Name)
}
