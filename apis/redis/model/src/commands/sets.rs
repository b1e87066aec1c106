//! Sets, with their unions, intersections and differences.

use std::collections::HashSet;

use bytes::Bytes;

use super::args::option_value;
use super::hashes::{RandomCount, chosen, random_count};
use super::lists::counted_keys;
use crate::keyspace::events::class;
use crate::keyspace::value::{Set, Typed};
use crate::keyspace::view::next_random;
use crate::keyspace::{View, Work};
use crate::meter;
use crate::number::integer;
use crate::reply::{Answer, Data, Error, Reply};
use crate::rules::Rules;
use crate::spec::Run::{Read, Write};
use crate::spec::{Args, Spec, table};

pub(crate) const TABLE: &[Spec] = table! {
    "sadd", -3, Write(sadd), [DENYOOM FAST], (1 1 1), Writes, Arguments, Never, Level1, "Adds members to a set.";
    "srem", -3, Write(srem), [FAST], (1 1 1), Writes, Arguments, Never, Level1, "Removes members of a set.";
    "smembers", 2, Read(smembers), [], (1 1 1), Reads, Element(60), Never, Level1, "Returns all members of a set.";
    "sismember", 3, Read(sismember), [FAST], (1 1 1), Reads, Arguments, Never, Level1, "Returns whether a set contains a member.";
    "smismember", -3, Read(smismember), [FAST], (1 1 1), Reads, Arguments, Never, Level1, "Returns for each member whether a set contains it.";
    "scard", 2, Read(scard), [FAST], (1 1 1), Reads, Arguments, Never, Level1, "Counts the members of a set.";
    "smove", 4, Write(smove), [FAST], (1 2 1), Updates, Arguments, Never, Level1, "Moves a member from one set to another.";
    "spop", -2, Write(spop), [FAST], (1 1 1), Updates, Popped(1200), Never, Level1, "Removes and returns random members of a set.";
    "srandmember", -2, Read(srandmember), [], (1 1 1), Reads, Chosen(60), Never, Level1, "Returns random members of a set.";
    "sinter", -2, Read(sinter), [], (1 -1 1), Reads, Element(60), Never, Level1, "Returns the intersection of sets.";
    "sunion", -2, Read(sunion), [], (1 -1 1), Reads, Element(600), Never, Level1, "Returns the union of sets.";
    "sdiff", -2, Read(sdiff), [], (1 -1 1), Reads, Element(60), Never, Level1, "Returns the difference of sets.";
    "sintercard", -3, Read(sintercard), [], (0 0 0, Counted(1)), Reads, Element(60), Never, Level1, "Returns the number of members in the intersection of sets.";
    "sinterstore", -3, Write(sinterstore), [DENYOOM], (1 -1 1), StoresInFirst, Element(600), Never, Level1, "Stores the intersection of sets.";
    "sunionstore", -3, Write(sunionstore), [DENYOOM], (1 -1 1), StoresInFirst, Element(600), Never, Level1, "Stores the union of sets.";
    "sdiffstore", -3, Write(sdiffstore), [DENYOOM], (1 -1 1), StoresInFirst, Element(600), Never, Level1, "Stores the difference of sets.";
};

fn sadd(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let added = work.change(&args[1], |set: &mut Set| {
        let is_new = |member: &&Bytes| {
            set.get(member).is_none() && set.set(Data::from(&member[..]), ()).is_none()
        };
        let added = args[2..].iter().filter(is_new).count();
        (added, added > 0)
    })?;
    if added > 0 {
        work.notify(class::SET, "sadd", &args[1]);
    }
    Ok(Reply::count(added))
}

fn srem(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let gone = work.change(&args[1], |set: &mut Set| {
        let gone = args[2..].iter().filter(|member| set.remove(member).is_some()).count();
        (gone, gone > 0)
    })?;
    if gone > 0 {
        work.notify_removal(class::SET, "srem", &args[1]);
    }
    Ok(Reply::count(gone))
}

fn members(members: impl IntoIterator<Item = Data>) -> Reply {
    Reply::Set(Reply::elements(members))
}

fn smembers(view: &View<'_>, args: Args<'_>) -> Answer {
    let set = view.get::<Set>(&args[1])?;
    Ok(members(set.into_iter().flat_map(Set::iter).map(|(member, ())| Data::clone(member))))
}

fn sismember(view: &View<'_>, args: Args<'_>) -> Answer {
    Ok(view.get::<Set>(&args[1])?.is_some_and(|set| set.get(&args[2]).is_some()).into())
}

fn smismember(view: &View<'_>, args: Args<'_>) -> Answer {
    let set = view.get::<Set>(&args[1])?;
    let one = |member: &Bytes| set.is_some_and(|set| set.get(member).is_some()).into();
    Ok(Reply::Array(args[2..].iter().map(one).collect()))
}

fn scard(view: &View<'_>, args: Args<'_>) -> Answer {
    Ok(Reply::count(view.get::<Set>(&args[1])?.map_or(0, Set::len)))
}

fn smove(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let from = &args[1];
    let to = &args[2];
    let member = &args[3];
    let view = work.view();
    let source = view.get::<Set>(from)?;
    if source.is_none() {
        return Ok(false.into());
    }
    let is_there = source.is_some_and(|set| set.get(member).is_some());
    let is_known = view.get::<Set>(to)?.is_some_and(|set| set.get(member).is_some());
    if !is_there || from == to {
        return Ok(is_there.into());
    }
    work.change(from, |set: &mut Set| ((), set.remove(member).is_some()))?;
    work.notify_removal(class::SET, "srem", from);
    // Do not touch the target set if it already contains the element. Feature level 1 lacks this check: there, a part
    // of the set is marked as unsaved, but no record is written. A restart clears that mark, so a cluster member that
    // has restarted differs from one that has not.
    if is_known && work.space.rules >= Rules::Level2 {
        return Ok(true.into());
    }
    work.change(to, |set: &mut Set| ((), set.set(Data::from(&member[..]), ()).is_none()))?;
    work.notify(class::SET, "sadd", to);
    Ok(true.into())
}

fn spop(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let count = match args.get(2..) {
        None | Some([]) => None,
        Some([count]) => Some(super::lists::pop_count(count)?),
        Some(_) => return Err(Error::SYNTAX),
    };
    let random = work.random();
    let view = work.view();
    let Some(set) = view.get::<Set>(&args[1])? else {
        return Ok(if count.is_some() { members([]) } else { Reply::Null });
    };
    let taken: Vec<Data> = match count {
        None => set.any(random).into_iter().map(|(member, ())| Data::clone(member)).collect(),
        Some(count) if count < set.len() && work.space.rules >= Rules::Level2 => {
            return pop_some(work, &args[1], count, random);
        }
        Some(count) => {
            let all = set.iter().map(|(member, ())| Data::clone(member));
            chosen(&view, RandomCount { count, may_repeat: false }, 0, all, |_| None)
        }
    };
    work.change(&args[1], |set: &mut Set| {
        for member in taken.iter() {
            set.remove(member);
        }
        ((), !taken.is_empty())
    })?;
    if !taken.is_empty() {
        work.notify_removal(class::SET, "spop", &args[1]);
    }
    Ok(match count {
        None => Reply::maybe(taken.first()),
        Some(_) => members(taken),
    })
}

/// Removes `count` random members one by one. The set must have more than `count` members.
fn pop_some(work: &mut Work<'_>, key: &[u8], count: usize, mut random: u64) -> Answer {
    let taken = work.change(key, |set: &mut Set| {
        let mut taken = Vec::new();
        for _ in 0..count {
            let (state, number) = next_random(random);
            random = state;
            taken.extend(set.any(number).map(|(member, ())| Data::clone(member)));
            taken.last().map(|member| set.remove(member));
        }
        (taken, count > 0)
    })?;
    if count > 0 {
        work.notify_removal(class::SET, "spop", key);
    }
    Ok(members(taken))
}

fn srandmember(view: &View<'_>, args: Args<'_>) -> Answer {
    let wanted = match args.get(2..) {
        None | Some([]) => None,
        Some([count]) => Some(random_count(view, count, false)?),
        Some(_) => return Err(Error::SYNTAX),
    };
    let set = view.get::<Set>(&args[1])?;
    let any = |random| set.and_then(|set| set.any(random)).map(|(member, ())| member);
    let Some(wanted) = wanted else { return Ok(Reply::maybe(any(view.random()))) };
    let all = set.into_iter().flat_map(Set::iter).map(|(member, ())| member);
    Ok(Reply::bulks(chosen(view, wanted, set.map_or(0, Set::len), all, any)))
}

/// How sets are combined.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Join {
    Inter,
    Union,
    Diff,
}

/// Whether looking up `members` in each of the other collections is faster than collecting all members of those
/// collections. `others` yields the size of each of those collections.
pub(super) fn is_shorter<'m>(
    members: impl Iterator<Item = &'m Data>,
    others: impl ExactSizeIterator<Item = usize>,
) -> bool {
    // A long member is weighted like several short members, because each lookup has to hash it.
    let count: usize = members.map(|member| 1 + member.len() / 200).sum();
    count.saturating_mul(others.len()) <= others.sum()
}

/// Combines the sets at `keys`, and returns at most `max` members.
fn joined(view: &View<'_>, join: Join, keys: Args<'_>, max: usize) -> Result<Vec<Data>, Error> {
    let sets: Result<Vec<Option<&Set>>, Error> =
        keys.iter().map(|key| view.get::<Set>(key)).collect();
    let sets = sets?;
    let all = |set: Option<&Set>| -> Vec<Data> {
        set.into_iter().flat_map(Set::iter).map(|(member, ())| Data::clone(member)).collect()
    };
    let has = |set: &Option<&Set>, member: &Data| {
        meter::charge(5, 0) && set.is_some_and(|set| set.get(member).is_some())
    };
    Ok(match join {
        Join::Union => {
            // Keep the members in the order of their first occurrence.
            let mut known: HashSet<&Data> = HashSet::new();
            let members = sets.iter().flatten().flat_map(|set| set.iter());
            let new =
                members.filter(|(member, ())| known.insert(*member) && meter::charge(150, 24));
            new.map(|(member, ())| Data::clone(member)).collect()
        }
        Join::Diff => {
            let mut members = all(sets[0]);
            let others = &sets[1..];
            if is_shorter(members.iter(), others.iter().map(|set| set.map_or(0, Set::len))) {
                members.retain(|member| {
                    !meter::is_spent() && !others.iter().any(|other| has(other, member))
                });
            } else {
                let others = others.iter().flatten().flat_map(|set| set.iter());
                let others: HashSet<&Data> = others.map(|(member, ())| member).collect();
                members.retain(|member| !others.contains(member));
            }
            members
        }
        Join::Inter => {
            let smallest = sets.iter().min_by_key(|set| set.map_or(0, Set::len));
            let members = smallest.copied().flatten().into_iter().flat_map(Set::iter);
            let in_all = members.filter(|(member, ())| sets.iter().all(|set| has(set, member)));
            in_all.take(max).map(|(member, ())| Data::clone(member)).collect()
        }
    })
}

fn sinter(view: &View<'_>, args: Args<'_>) -> Answer {
    Ok(members(joined(view, Join::Inter, &args[1..], usize::MAX)?))
}

fn sunion(view: &View<'_>, args: Args<'_>) -> Answer {
    Ok(members(joined(view, Join::Union, &args[1..], usize::MAX)?))
}

fn sdiff(view: &View<'_>, args: Args<'_>) -> Answer {
    Ok(members(joined(view, Join::Diff, &args[1..], usize::MAX)?))
}

/// Parses the LIMIT of a command that counts common members; 0 means no limit.
pub(super) fn limit(args: Args<'_>, rules: Rules) -> Result<usize, Error> {
    let parse = |limit: &Bytes| {
        let limit = integer(limit).ok().and_then(|limit| usize::try_from(limit).ok());
        limit.ok_or(Error::new("ERR LIMIT can't be negative"))
    };
    let limit = option_value(args, "LIMIT", rules, parse)?;
    Ok(limit.filter(|limit| *limit > 0).unwrap_or(usize::MAX))
}

fn sintercard(view: &View<'_>, args: Args<'_>) -> Answer {
    let (keys, rest) = counted_keys(&args[1..]).map_err(too_many_keys)?;
    let limit = limit(rest, view.space.rules)?;
    Ok(Reply::count(joined(view, Join::Inter, keys, limit)?.len()))
}

/// Converts the syntax error of [`counted_keys`] to the error that SINTERCARD returns if there are fewer keys than
/// `numkeys` says.
pub(super) fn too_many_keys(error: Error) -> Error {
    if error == Error::SYNTAX {
        return Error::new("ERR Number of keys can't be greater than number of args");
    }
    error
}

fn store(work: &mut Work<'_>, args: Args<'_>, join: Join, event: &str) -> Answer {
    let found = joined(&work.view(), join, &args[2..], usize::MAX)?;
    let owner = work.space.journal.reserve();
    let seed = work.space.metadata.seed;
    let count = found.len();
    if found.is_empty() {
        work.delete(&args[1]);
        return Ok(Reply::Integer(0));
    }
    let mut value = Set::fresh(owner, seed);
    let set = Set::of_mut(&mut value).expect("it was made as a set");
    for member in found.into_iter() {
        set.set(member, ());
    }
    work.put(&args[1], value, 0);
    work.notify(class::SET, event, &args[1]);
    Ok(Reply::count(count))
}

fn sinterstore(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    store(work, args, Join::Inter, "sinterstore")
}

fn sunionstore(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    store(work, args, Join::Union, "sunionstore")
}

fn sdiffstore(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    store(work, args, Join::Diff, "sdiffstore")
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use crate::Keyspace;
    use crate::entry::BeginEntry as _;
    use crate::reply::{Data, Reply};

    fn members(reply: Reply) -> Vec<Data> {
        let (Reply::Set(all) | Reply::Array(all)) = reply else { panic!("{reply:?}") };
        let data = |one| if let Reply::Bulk(data) = one { data } else { panic!("{one:?}") };
        all.into_iter().map(data).collect()
    }

    /// Regression: computing the union or the difference of many sets took quadratic time, and blocked all cluster
    /// members.
    #[test]
    fn many_sets_are_combined_in_the_order_of_their_members() {
        const SETS: usize = 4000;
        let mut space = Keyspace::default();
        space.begin_entry(1000, 7, false);
        let mut call = |words: &[String]| {
            let words: Vec<Bytes> = words.iter().cloned().map(Bytes::from).collect();
            space.work(0).call(&words)
        };
        let owned = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect();
        let mut keys: Vec<String> = Vec::new();
        let mut expected = Vec::new();
        for number in 0..SETS {
            let key = format!("key{number}");
            let own = format!("{number}");
            let next = format!("{}", number + 1);
            let add: Vec<String> = owned(&["sadd", &key, &own, &next, "all"]);
            call(&add);
            for member in members(call(&owned(&["smembers", &key]))) {
                if number < 50 && !expected.contains(&member) {
                    expected.push(member);
                }
            }
            keys.push(key);
        }
        let with = |command: &str, keys: &[String]| [&[command.to_owned()], keys].concat();
        assert_eq!(members(call(&with("sunion", &keys[..50]))), expected);
        assert_eq!(members(call(&with("sunion", &keys))).len(), SETS + 2);
        // The first set has one member that no other set has.
        for count in [2, 50, SETS] {
            assert_eq!(members(call(&with("sdiff", &keys[..count]))), [Data::from(&b"0"[..])]);
        }
        let mut large: Vec<String> = owned(&["sadd", "large"]);
        large.extend((0..SETS).map(|number| format!("{number}")));
        call(&large);
        keys.insert(0, "large".to_owned());
        assert_eq!(members(call(&with("sdiff", &keys))), []);
        call(&with(
            "zdiffstore",
            &[&["sorted".to_owned(), keys.len().to_string()], &keys[..]].concat(),
        ));
        assert_eq!(call(&owned(&["exists", "sorted"])), Reply::Integer(0));
    }
}
