//! Union, intersection and difference of sorted sets.

use std::collections::{HashMap, HashSet};

use super::args::is;
use super::sets::{is_shorter, limit};
use super::sorted::with_scores;
use crate::keyspace::sorted::Sorted;
use crate::keyspace::value::{Set, Value};
use crate::keyspace::{View, Work};
use crate::meter::{self, Metering as _};
use crate::number::{float_by, integer};
use crate::reply::{Answer, Data, Error, Reply};
use crate::rules::Rules;
use crate::spec::Run::{Read, Write};
use crate::spec::{Args, Spec, table};

pub(crate) const TABLE: &[Spec] = table! {
    "zunion", -3, Read(zunion), [], (0 0 0, Counted(1)), Reads, Element(600), Never, Level1, "Returns the union of sorted sets.";
    "zinter", -3, Read(zinter), [], (0 0 0, Counted(1)), Reads, Element(600), Never, Level1, "Returns the intersection of sorted sets.";
    "zdiff", -3, Read(zdiff), [], (0 0 0, Counted(1)), Reads, Element(600), Never, Level1, "Returns the difference of sorted sets.";
    "zintercard", -3, Read(zintercard), [], (0 0 0, Counted(1)), Reads, Element(60), Never, Level1, "Returns the number of members in the intersection of sorted sets.";
    "zunionstore", -4, Write(zunionstore), [DENYOOM], (1 1 1, Counted(2)), StoresInFirst, Element(600), Never, Level1, "Stores the union of sorted sets.";
    "zinterstore", -4, Write(zinterstore), [DENYOOM], (1 1 1, Counted(2)), StoresInFirst, Element(600), Never, Level1, "Stores the intersection of sorted sets.";
    "zdiffstore", -4, Write(zdiffstore), [DENYOOM], (1 1 1, Counted(2)), StoresInFirst, Element(600), Never, Level1, "Stores the difference of sorted sets.";
};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Join {
    Union,
    Inter,
    Diff,
}

/// How the scores of a member are combined.
#[derive(Clone, Copy)]
enum Aggregate {
    Sum,
    Min,
    Max,
}

impl Aggregate {
    fn of(self, one: f64, other: f64, rules: Rules) -> f64 {
        match self {
            // As in Redis, the sum of infinity and minus infinity is 0.
            Aggregate::Sum => Some(one + other).filter(|sum| !sum.is_nan()).unwrap_or(0.0),
            // Whether `min` and `max` choose 0 or -0 depends on the processor.
            _ if one == other && rules >= Rules::Level4 => one,
            Aggregate::Min => one.min(other),
            Aggregate::Max => one.max(other),
        }
    }
}

/// A sorted set, or a set whose members all have the score 1.
#[derive(Clone, Copy)]
enum Source<'a> {
    Nothing,
    Set(&'a Set),
    Sorted(&'a Sorted),
}

impl<'a> Source<'a> {
    fn find(view: &View<'a>, key: &[u8]) -> Result<Source<'a>, Error> {
        match view.collection(key)? {
            None => Ok(Source::Nothing),
            Some(Value::Set(set)) => Ok(Source::Set(&set.it)),
            Some(Value::Sorted(sorted)) => Ok(Source::Sorted(&sorted.it)),
            Some(_) => Err(Error::WRONG_TYPE),
        }
    }

    fn len(self) -> usize {
        match self {
            Source::Nothing => 0,
            Source::Set(set) => set.len(),
            Source::Sorted(sorted) => sorted.len(),
        }
    }

    fn score(self, member: &[u8]) -> Option<f64> {
        match self {
            Source::Nothing => None,
            Source::Set(set) => set.get(member).map(|()| 1.0),
            Source::Sorted(sorted) => sorted.score(member),
        }
    }

    fn members(self) -> Vec<(f64, Data)> {
        match self {
            Source::Nothing => Vec::new(),
            Source::Set(set) => set.iter().map(|(member, ())| (1.0, Data::clone(member))).collect(),
            Source::Sorted(sorted) => {
                sorted.ranks().from(0).map(|(score, member)| (score, Data::clone(member))).collect()
            }
        }
    }
}

/// The parsed arguments.
struct CombineArgs<'a> {
    sources: Vec<Source<'a>>,
    weights: Vec<f64>,
    aggregate: Aggregate,
    with_scores: bool,
    rules: Rules,
}

fn keys<'a>(args: Args<'a>, command: &str) -> Result<(Args<'a>, Args<'a>), Error> {
    let count = integer(&args[0])?;
    let count = usize::try_from(count).ok().filter(|count| *count > 0);
    let refusal =
        || Error(format!("ERR at least 1 input key is needed for '{command}' command").into());
    args[1..].split_at_checked(count.ok_or_else(refusal)?).ok_or(Error::SYNTAX)
}

impl<'a> CombineArgs<'a> {
    fn read(
        view: &View<'a>,
        args: Args<'_>,
        command: &str,
        stores: bool,
    ) -> Result<CombineArgs<'a>, Error> {
        let (keys, mut rest) = keys(args, command)?;
        let sources: Result<Vec<_>, Error> =
            keys.iter().map(|key| Source::find(view, key)).collect();
        let has_scores = !command.starts_with("zdiff");
        let mut options = CombineArgs {
            sources: sources?,
            weights: vec![1.0; keys.len()],
            aggregate: Aggregate::Sum,
            with_scores: false,
            rules: view.space.rules,
        };
        while let [option, behind @ ..] = rest {
            if is(option, "WEIGHTS") && has_scores && behind.len() >= keys.len() {
                let (weights, left) = behind.split_at(keys.len());
                let refusal = |_| Error::new("ERR weight value is not a float");
                let weights = weights
                    .iter()
                    .map(|weight| float_by(view.space.rules, weight).map_err(refusal));
                options.weights = weights.collect::<Result<_, _>>()?;
                rest = left;
            } else if is(option, "AGGREGATE") && has_scores && !behind.is_empty() {
                options.aggregate = match &behind[0] {
                    word if is(word, "SUM") => Aggregate::Sum,
                    word if is(word, "MIN") => Aggregate::Min,
                    word if is(word, "MAX") => Aggregate::Max,
                    _ => return Err(Error::SYNTAX),
                };
                rest = &behind[1..];
            } else if is(option, "WITHSCORES") && !stores {
                options.with_scores = true;
                rest = behind;
            } else {
                return Err(Error::SYNTAX);
            }
        }
        Ok(options)
    }

    /// The resulting members with their scores, in order.
    fn members(&self, join: Join) -> Vec<(f64, Data)> {
        let sources = &self.sources;
        let weighed = |score: f64, weight: f64| {
            Some(score * weight).filter(|score| !score.is_nan()).unwrap_or(0.0)
        };
        let mut order: Vec<usize> = (0..sources.len()).collect();
        if join != Join::Diff {
            order.sort_by_key(|at| sources[*at].len());
        }
        let mut members: Vec<(f64, Data)> = Vec::new();
        match join {
            Join::Diff => {
                members = sources[0].members();
                let others = &sources[1..];
                let names = members.iter().map(|(_, member)| member);
                if is_shorter(names, others.iter().map(|other| other.len())) {
                    members.retain(|(_, member)| {
                        meter::charge(5 * others.len(), 0)
                            && !others.iter().any(|other| other.score(member).is_some())
                    });
                } else {
                    let others = others.iter().flat_map(|other| other.members());
                    let others: HashSet<Data> =
                        others.metered(150, 24).map(|(_, member)| member).collect();
                    members.retain(|(_, member)| !others.contains(member));
                }
            }
            Join::Inter => {
                for (score, member) in sources[order[0]].members() {
                    let first = weighed(score, self.weights[order[0]]);
                    let all = order[1..].iter().try_fold(first, |sum, at| {
                        // As in Redis, an infinite score times a weight of 0 gives NaN here, not 0. With
                        // `Aggregate::Sum`, the sum then becomes 0.
                        let score = sources[*at].score(&member)? * self.weights[*at];
                        Some(self.aggregate.of(sum, score, self.rules))
                    });
                    members.extend(all.map(|score| (score, member)));
                }
            }
            Join::Union => {
                let mut places: HashMap<Data, usize> = HashMap::new();
                for at in order {
                    for (score, member) in sources[at].members().into_iter().metered(100, 0) {
                        let score = weighed(score, self.weights[at]);
                        if let Some(place) = places.get(&member) {
                            members[*place].0 =
                                self.aggregate.of(members[*place].0, score, self.rules);
                        } else if meter::charge(200, 96) {
                            places.insert(Data::clone(&member), members.len());
                            members.push((score, member));
                        }
                    }
                }
            }
        }
        if meter::require_sort(&members, |(_, member)| member.len()).is_err() {
            return Vec::new();
        }
        members.sort_by(|(one, member), (other, second)| {
            one.partial_cmp(other).expect("no score is NaN").then_with(|| member.cmp(second))
        });
        members
    }
}

fn answer(view: &View<'_>, args: Args<'_>, join: Join, command: &str) -> Answer {
    let options = CombineArgs::read(view, &args[1..], command, false)?;
    let found = options.members(join);
    if options.with_scores {
        let found = found.iter().map(|(score, member)| (*score, member));
        return Ok(Reply::Pairs(with_scores(found)));
    }
    Ok(Reply::bulks(found.iter().map(|(_, member)| member)))
}

fn zunion(view: &View<'_>, args: Args<'_>) -> Answer {
    answer(view, args, Join::Union, "zunion")
}

fn zinter(view: &View<'_>, args: Args<'_>) -> Answer {
    answer(view, args, Join::Inter, "zinter")
}

fn zdiff(view: &View<'_>, args: Args<'_>) -> Answer {
    answer(view, args, Join::Diff, "zdiff")
}

fn zintercard(view: &View<'_>, args: Args<'_>) -> Answer {
    let (keys, rest) = keys(&args[1..], "zintercard")?;
    let sources: Result<Vec<_>, Error> = keys.iter().map(|key| Source::find(view, key)).collect();
    let weights = vec![1.0; keys.len()];
    let aggregate = Aggregate::Sum;
    let options = CombineArgs {
        sources: sources?,
        weights,
        aggregate,
        with_scores: false,
        rules: view.space.rules,
    };
    let limit = limit(rest, view.space.rules)?;
    Ok(Reply::count(options.members(Join::Inter).len().min(limit)))
}

fn store(work: &mut Work<'_>, args: Args<'_>, join: Join, command: &str) -> Answer {
    let found = CombineArgs::read(&work.view(), &args[2..], command, true)?.members(join);
    super::ranges::store(work, &args[1], found, command)
}

fn zunionstore(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    store(work, args, Join::Union, "zunionstore")
}

fn zinterstore(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    store(work, args, Join::Inter, "zinterstore")
}

fn zdiffstore(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    store(work, args, Join::Diff, "zdiffstore")
}
