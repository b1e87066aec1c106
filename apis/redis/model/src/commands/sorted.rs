//! Sorted sets: commands for individual members and their scores.

use super::args::is;
use super::hashes::{chosen, random_count};
use super::lists::{counted_keys, parse_count_option, pop_count, timeout_seconds};
use crate::keyspace::events::class;
use crate::keyspace::sorted::Sorted;
use crate::keyspace::{View, Work};
use crate::meter::{self, Metering as _};
use crate::number::{float_by, shortest};
use crate::reply::{Answer, Data, Error, Reply};
use crate::spec::Run::{Read, Write};
use crate::spec::{Args, Spec, table};

pub(crate) const TABLE: &[Spec] = table! {
    "zadd", -4, Write(zadd), [DENYOOM FAST], (1 1 1), Writes, Arguments, Never, Level1, "Adds members to a sorted set, or updates their scores.";
    "zincrby", 4, Write(zincrby), [DENYOOM FAST], (1 1 1), Updates, Arguments, Never, Level1, "Increments the score of a member.";
    "zrem", -3, Write(zrem), [FAST], (1 1 1), Writes, Arguments, Never, Level1, "Removes members of a sorted set.";
    "zcard", 2, Read(zcard), [FAST], (1 1 1), Reads, Arguments, Never, Level1, "Counts the members of a sorted set.";
    "zscore", 3, Read(zscore), [FAST], (1 1 1), Reads, Arguments, Never, Level1, "Returns the score of a member.";
    "zmscore", -3, Read(zmscore), [FAST], (1 1 1), Reads, Arguments, Never, Level1, "Returns the scores of several members.";
    "zrank", -3, Read(zrank), [FAST], (1 1 1), Reads, Arguments, Never, Level1, "Returns the rank of a member, in ascending order of scores.";
    "zrevrank", -3, Read(zrevrank), [FAST], (1 1 1), Reads, Arguments, Never, Level1, "Returns the rank of a member, in descending order of scores.";
    "zpopmin", -2, Write(zpopmin), [FAST], (1 1 1), Updates, Popped(1200), Never, Level1, "Removes and returns the members with the lowest scores.";
    "zpopmax", -2, Write(zpopmax), [FAST], (1 1 1), Updates, Popped(1200), Never, Level1, "Removes and returns the members with the highest scores.";
    "bzpopmin", -3, Write(bzpopmin), [FAST NOSCRIPT], (1 -2 1), Updates, Arguments, ForAny, Level1, "Removes and returns the member with the lowest score, or waits for one.";
    "bzpopmax", -3, Write(bzpopmax), [FAST NOSCRIPT], (1 -2 1), Updates, Arguments, ForAny, Level1, "Removes and returns the member with the highest score, or waits for one.";
    "zmpop", -4, Write(zmpop), [], (0 0 0, Counted(1)), Updates, Popped(1200), Never, Level1, "Removes and returns members of the first sorted set that is not empty.";
    "bzmpop", -5, Write(bzmpop), [], (0 0 0, Counted(2)), Updates, Popped(1200), ForCounted, Level1, "Removes and returns members of the first sorted set that is not empty, or waits for one.";
    "zrandmember", -2, Read(zrandmember), [], (1 1 1), Reads, Chosen(60), Never, Level1, "Returns random members of a sorted set.";
};

/// A reply with a score.
pub(super) fn score_reply(score: f64) -> Reply {
    if meter::charge(200, 32) { Reply::Double(shortest(score)) } else { Reply::Null }
}

/// Alternating members and scores.
pub(super) fn with_scores<'a>(found: impl Iterator<Item = (f64, &'a Data)>) -> Vec<Reply> {
    let both = |(score, member)| [Reply::Bulk(Data::clone(member)), score_reply(score)];
    found.metered(20, 2 * meter::ELEMENT_BYTES).flat_map(both).collect()
}

/// The conditions under which ZADD sets a score.
#[derive(Default)]
pub(super) struct Condition {
    if_absent: bool,
    if_present: bool,
    if_greater: bool,
    if_less: bool,
    counts_changed: bool,
    adds: bool,
}

impl Condition {
    /// Parses the options before the first score, and returns their number.
    fn read(args: Args<'_>) -> (Condition, usize) {
        let mut condition = Condition::default();
        let mut count = 0;
        for option in args {
            let options = [
                ("NX", &mut condition.if_absent),
                ("XX", &mut condition.if_present),
                ("GT", &mut condition.if_greater),
                ("LT", &mut condition.if_less),
                ("CH", &mut condition.counts_changed),
                ("INCR", &mut condition.adds),
            ];
            let Some((_, is_on)) = options.into_iter().find(|(word, _)| is(option, word)) else {
                break;
            };
            *is_on = true;
            count += 1;
        }
        (condition, count)
    }

    /// Parses the options of GEOADD, like [`Condition::read`].
    pub(super) fn for_places(args: Args<'_>) -> Result<(Condition, usize), Error> {
        let (condition, count) = Condition::read(args);
        let is_for_scores = condition.if_greater || condition.if_less || condition.adds;
        let is_never = condition.if_absent && condition.if_present;
        if is_for_scores || is_never { Err(Error::SYNTAX) } else { Ok((condition, count)) }
    }

    fn check(&self, pairs: usize) -> Result<(), Error> {
        if self.adds && pairs > 1 {
            return Err(Error::new("ERR INCR option supports a single increment-element pair"));
        }
        if self.if_absent && self.if_present {
            return Err(Error::new("ERR XX and NX options at the same time are not compatible"));
        }
        let bounds = usize::from(self.if_greater) + usize::from(self.if_less);
        if bounds + usize::from(self.if_absent) > 1 {
            return Err(Error::new(
                "ERR GT, LT, and/or NX options at the same time are not compatible",
            ));
        }
        Ok(())
    }

    /// The new score of a member whose score was `before`; `None` if the conditions do not allow the change.
    fn score(&self, before: Option<f64>, score: f64) -> Result<Option<f64>, Error> {
        let Some(before) = before else { return Ok((!self.if_present).then_some(score)) };
        if self.if_absent {
            return Ok(None);
        }
        let score = if self.adds { before + score } else { score };
        if score.is_nan() {
            return Err(Error::new("ERR resulting score is not a number (NaN)"));
        }
        let is_kept = self.if_greater && score <= before || self.if_less && score >= before;
        Ok((!is_kept).then_some(score))
    }
}

fn zadd(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let (condition, options) = Condition::read(&args[2..]);
    let (pairs, rest) = args[2 + options..].as_chunks::<2>();
    if pairs.is_empty() || !rest.is_empty() {
        return Err(Error::SYNTAX);
    }
    condition.check(pairs.len())?;
    let rules = work.space.rules;
    let members: Result<Vec<(f64, &[u8])>, Error> =
        pairs.iter().map(|[score, member]| Ok((float_by(rules, score)?, &member[..]))).collect();
    set_scores(work, &args[1], &condition, &members?)
}

/// Sets the scores of members.
pub(super) fn set_scores(
    work: &mut Work<'_>,
    key: &[u8],
    condition: &Condition,
    members: &[(f64, &[u8])],
) -> Answer {
    let mut added = 0;
    let mut changed = 0;
    let mut last = None;
    let given = work.change(key, |sorted: &mut Sorted| {
        for (score, member) in members {
            let before = sorted.score(member);
            let score = match condition.score(before, *score) {
                Ok(score) => score,
                Err(error) => return (Err(error), added + changed > 0),
            };
            last = score;
            let Some(score) = score else { continue };
            if before != Some(score) {
                sorted.set(Data::from(*member), score);
                added += usize::from(before.is_none());
                changed += usize::from(before.is_some());
            }
        }
        (Ok(()), added + changed > 0)
    })?;
    if added + changed > 0 {
        work.notify(class::SORTED, if condition.adds { "zincr" } else { "zadd" }, key);
    }
    given?;
    if condition.adds {
        return Ok(last.map_or(Reply::Null, score_reply));
    }
    Ok(Reply::count(if condition.counts_changed { added + changed } else { added }))
}

fn zincrby(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let condition = Condition { adds: true, ..Condition::default() };
    let amount = float_by(work.space.rules, &args[2])?;
    set_scores(work, &args[1], &condition, &[(amount, &args[3])])
}

fn zrem(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let gone = work.change(&args[1], |sorted: &mut Sorted| {
        let gone = args[2..].iter().filter(|member| sorted.remove(member).is_some()).count();
        (gone, gone > 0)
    })?;
    if gone > 0 {
        work.notify_removal(class::SORTED, "zrem", &args[1]);
    }
    Ok(Reply::count(gone))
}

fn zcard(view: &View<'_>, args: Args<'_>) -> Answer {
    Ok(Reply::count(view.get::<Sorted>(&args[1])?.map_or(0, Sorted::len)))
}

fn zscore(view: &View<'_>, args: Args<'_>) -> Answer {
    let score = view.get::<Sorted>(&args[1])?.and_then(|sorted| sorted.score(&args[2]));
    Ok(score.map_or(Reply::Null, score_reply))
}

fn zmscore(view: &View<'_>, args: Args<'_>) -> Answer {
    let sorted = view.get::<Sorted>(&args[1])?;
    let score = |member: &bytes::Bytes| sorted.and_then(|sorted| sorted.score(member));
    let replies = args[2..].iter().map(|member| score(member).map_or(Reply::Null, score_reply));
    Ok(Reply::Array(replies.collect()))
}

fn zrank(view: &View<'_>, args: Args<'_>) -> Answer {
    rank(view, args, false, "zrank")
}

fn zrevrank(view: &View<'_>, args: Args<'_>) -> Answer {
    rank(view, args, true, "zrevrank")
}

fn rank(view: &View<'_>, args: Args<'_>, from_end: bool, command: &str) -> Answer {
    let with_score = match &args[3..] {
        [] => false,
        [word] if is(word, "WITHSCORE") => true,
        [_] => return Err(Error::SYNTAX),
        _ => return Err(Error::wrong_number(command)),
    };
    let sorted = view.get::<Sorted>(&args[1])?;
    let found = sorted.and_then(|sorted| {
        let score = sorted.score(&args[2])?;
        let rank = sorted.ranks().rank(score, &args[2]);
        Some((if from_end { sorted.len() - 1 - rank } else { rank }, score))
    });
    Ok(match found {
        None if with_score => Reply::NullArray,
        None => Reply::Null,
        Some((rank, score)) if with_score => {
            Reply::Array(vec![Reply::count(rank), score_reply(score)])
        }
        Some((rank, _)) => Reply::count(rank),
    })
}

/// Removes up to `count` members with the lowest or highest scores.
fn take(
    work: &mut Work<'_>,
    key: &[u8],
    lowest: bool,
    count: usize,
) -> Result<Vec<(f64, Data)>, Error> {
    let taken = work.change(key, |sorted: &mut Sorted| {
        let ranks = sorted.ranks();
        let owned = |(score, member): (f64, &Data)| (score, Data::clone(member));
        let taken: Vec<(f64, Data)> = if lowest {
            ranks.from(0).take(count).map(owned).collect()
        } else {
            ranks.down_from(sorted.len().saturating_sub(1)).take(count).map(owned).collect()
        };
        for (_, member) in taken.iter() {
            sorted.remove(member);
        }
        let is_changed = !taken.is_empty();
        (taken, is_changed)
    })?;
    if !taken.is_empty() {
        work.notify_removal(class::SORTED, if lowest { "zpopmin" } else { "zpopmax" }, key);
    }
    Ok(taken)
}

fn taken_replies(taken: &[(f64, Data)]) -> Vec<Reply> {
    with_scores(taken.iter().map(|(score, member)| (*score, member)))
}

fn pop(work: &mut Work<'_>, args: Args<'_>, lowest: bool) -> Answer {
    match &args[2..] {
        [] => Ok(Reply::Array(taken_replies(&take(work, &args[1], lowest, 1)?))),
        [count] => {
            let count = pop_count(count)?;
            Ok(Reply::Pairs(taken_replies(&take(work, &args[1], lowest, count)?)))
        }
        _ => Err(Error::SYNTAX),
    }
}

fn zpopmin(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    pop(work, args, true)
}

fn zpopmax(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    pop(work, args, false)
}

fn pop_first(work: &mut Work<'_>, args: Args<'_>, lowest: bool) -> Answer {
    let keys = &args[1..args.len() - 1];
    let timeout = &args[args.len() - 1];
    timeout_seconds(timeout)?;
    for key in keys {
        let taken = take(work, key, lowest, 1)?;
        if !taken.is_empty() {
            let mut replies = taken_replies(&taken);
            replies.insert(0, Reply::text(key));
            return Ok(Reply::Array(replies));
        }
    }
    Ok(Reply::NullArray)
}

fn bzpopmin(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    pop_first(work, args, true)
}

fn bzpopmax(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    pop_first(work, args, false)
}

fn zmpop(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let (keys, rest) = counted_keys(&args[1..])?;
    let (end, rest) = rest.split_first().ok_or(Error::SYNTAX)?;
    if !is(end, "MIN") && !is(end, "MAX") {
        return Err(Error::SYNTAX);
    }
    let count = parse_count_option(rest)?;
    for key in keys {
        let taken = take(work, key, is(end, "MIN"), count)?;
        if !taken.is_empty() {
            let pair = |(score, member): &(f64, Data)| {
                Reply::Array(vec![Reply::Bulk(Data::clone(member)), score_reply(*score)])
            };
            let members = Reply::Array(
                taken.iter().metered(60, 3 * meter::ELEMENT_BYTES).map(pair).collect(),
            );
            return Ok(Reply::Array(vec![Reply::text(key), members]));
        }
    }
    Ok(Reply::NullArray)
}

fn bzmpop(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    timeout_seconds(&args[1])?;
    zmpop(work, &args[1..])
}

fn zrandmember(view: &View<'_>, args: Args<'_>) -> Answer {
    let gives_scores = match args.get(3..) {
        None | Some([]) => false,
        Some([word]) if is(word, "WITHSCORES") => true,
        Some(_) => return Err(Error::SYNTAX),
    };
    let wanted = args.get(2).map(|count| random_count(view, count, gives_scores)).transpose()?;
    let sorted = view.get::<Sorted>(&args[1])?;
    let any = |random| sorted.and_then(|sorted| sorted.scores().any(random));
    let Some(wanted) = wanted else {
        return Ok(Reply::maybe(any(view.random()).map(|(member, _)| member)));
    };
    let all = sorted.into_iter().flat_map(|sorted| sorted.scores().iter());
    let found = chosen(view, wanted, sorted.map_or(0, Sorted::len), all, any);
    if gives_scores {
        return Ok(Reply::Pairs(with_scores(
            found.into_iter().map(|(member, score)| (*score, member)),
        )));
    }
    Ok(Reply::bulks(found.into_iter().map(|(member, _)| member)))
}
