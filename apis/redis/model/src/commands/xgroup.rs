//! XGROUP, which creates, changes and deletes the consumer groups of a stream.

use super::args::{is, unknown_subcommand};
use super::entries::id;
use super::subcommands::{find_subcommand, subcommands_of};
use crate::keyspace::Work;
use crate::keyspace::events::{Notice, class};
use crate::keyspace::group::Group;
use crate::keyspace::groups::Groups;
use crate::keyspace::stream::Stream;
use crate::keyspace::stream_id::Id;
use crate::number::integer;
use crate::reply::{Answer, Data, Error, Reply};
use crate::spec::Args;

/// The options of XGROUP after the id.
struct GroupOptions {
    makes_stream: bool,
    read: Option<u64>,
}

impl GroupOptions {
    fn read(args: Args<'_>, name: &str) -> Result<GroupOptions, Error> {
        let mut options = GroupOptions { makes_stream: false, read: None };
        let mut rest = args.get(5..).unwrap_or_default();
        while let Some((option, others)) = rest.split_first() {
            rest = others;
            if name == "create" && is(option, "MKSTREAM") {
                options.makes_stream = true;
            } else if matches!(name, "create" | "setid")
                && is(option, "ENTRIESREAD")
                && let Some((count, others)) = rest.split_first()
            {
                rest = others;
                let count = integer(count)?;
                if count < -1 {
                    return Err(Error::new("ERR value for ENTRIESREAD must be positive or -1"));
                }
                options.read = u64::try_from(count).ok();
            } else {
                return Err(unknown_subcommand("XGROUP", &args[1].escape_ascii().to_string()));
            }
        }
        Ok(options)
    }
}

pub(super) fn xgroup(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let parts = subcommands_of("xgroup");
    let name = find_subcommand("xgroup", parts, args)?;
    if name == "help" {
        let shown = |(name, _): &(&str, i32)| Reply::Status(name.to_ascii_uppercase().into());
        return Ok(Reply::Array(parts.iter().map(shown).collect()));
    }
    let options = GroupOptions::read(args, name)?;
    let key = &args[2];
    let group = &args[3];
    let stream = work.view().get::<Stream>(key)?;
    if stream.is_none() && !options.makes_stream {
        return Err(Error::new(
            "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the \
             MKSTREAM option to create an empty stream automatically.",
        ));
    }
    let is_there = stream.is_some_and(|stream| stream.groups.get(group).is_some());
    if !is_there && !matches!(name, "create" | "destroy") {
        return Err(no_group_of(key, group));
    }
    let top = stream.map_or(Id::default(), |stream| stream.last);
    match name {
        "create" => {
            let last = if args[4] == "$" { top } else { id(work.space.rules, &args[4], 0)? };
            if is_there {
                return Err(Error::new("BUSYGROUP Consumer Group name already exists"));
            }
            let rules = work.space.rules;
            stream.map_or(&Groups::default(), |it| &it.groups).check_size(Some(group), rules)?;
            let seed = work.space.seed();
            let new = Group::new(seed, last, options.read);
            work.change(key, |stream: &mut Stream| ((), stream.groups.add(group, new)))?;
            work.notify(class::STREAM, "xgroup-create", key);
            Ok(Reply::OK)
        }
        "setid" => {
            let last = match &args[4][..] {
                b"$" => top,
                b"-" => Id::default(),
                b"+" => Id::MAX,
                text => id(work.space.rules, text, 0)?,
            };
            change(work, key, group, |_, group| (group.last, group.read) = (last, options.read))?;
            work.notify(class::STREAM, "xgroup-setid", key);
            Ok(Reply::OK)
        }
        "destroy" if is_there => destroy_group(work, key, group),
        "destroy" => Ok(Reply::Integer(0)),
        "createconsumer" => create_consumer(work, key, group, &args[4]),
        _ => {
            let gone = change(work, key, group, |_, group| group.remove_consumer(&args[4]))?;
            if gone.is_some() {
                work.notify(class::STREAM, "xgroup-delconsumer", key);
            }
            Ok(Reply::count(gone.unwrap_or(0)))
        }
    }
}

fn destroy_group(work: &mut Work<'_>, key: &[u8], group: &[u8]) -> Answer {
    work.change(key, |stream: &mut Stream| ((), stream.groups.remove(group)))?;
    work.notify(class::STREAM, "xgroup-destroy", key);
    // Wakes clients that wait for entries of the group. They then receive an error.
    let database = work.number;
    let key = Data::from(key);
    work.space.notices.push(Notice::Ready { database, key, is_for_all: true });
    Ok(Reply::Integer(1))
}

fn create_consumer(work: &mut Work<'_>, key: &[u8], group: &[u8], name: &[u8]) -> Answer {
    let now_ms = work.now_ms();
    let is_known = work.view().get::<Stream>(key)?.is_some_and(|stream| {
        stream.groups.get(group).is_some_and(|group| group.consumer(name).is_some())
    });
    if !is_known {
        change(work, key, group, |_, group| group.touch_consumer(name, now_ms))?;
    }
    notify_consumer_created(work, key, !is_known);
    Ok(Reply::Integer(i64::from(!is_known)))
}

/// The error for a missing group of a stream that exists.
pub(super) fn no_group_of(key: &[u8], group: &[u8]) -> Error {
    let key = key.escape_ascii();
    let group = group.escape_ascii();
    Error(format!("NOGROUP No such consumer group '{group}' for key name '{key}'").into())
}

/// Changes an existing group.
pub(super) fn change<R>(
    work: &mut Work<'_>,
    key: &[u8],
    name: &[u8],
    change: impl FnOnce(&mut Stream, &mut Group) -> R,
) -> Result<R, Error> {
    work.change(key, |stream: &mut Stream| {
        let mut groups = std::mem::take(&mut stream.groups);
        let result = groups.change(name, |group| change(stream, group)).expect("it was looked up");
        stream.groups = groups;
        (result, true)
    })
}

/// Publishes the event for a consumer that was created implicitly.
pub(super) fn notify_consumer_created(work: &mut Work<'_>, key: &[u8], is_new: bool) {
    if is_new {
        work.notify(class::STREAM, "xgroup-createconsumer", key);
    }
}
