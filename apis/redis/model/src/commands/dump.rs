//! DUMP and RESTORE: serialized keys, with which tools copy data between servers.

use super::args::is;
use crate::keyspace::events::class;
use crate::keyspace::value::Value;
use crate::keyspace::{View, Work};
use crate::meter;
use crate::number::integer;
use crate::rdb::{self, Loaded, Unreadable};
use crate::reply::{Answer, Error, Reply};
use crate::spec::Run::{Read, Write};
use crate::spec::{Args, Spec, table};

pub(crate) const TABLE: &[Spec] = table! {
    "dump", 2, Read(dump), [], (1 1 1), Reads, Element(600), Never, Level2, "Returns a key in the form that RESTORE takes.";
    "restore", -4, Write(restore), [DENYOOM], (1 1 1), Updates, Payload, Never, Level2, "Creates a key from what DUMP returned.";
};

/// The time to restore the deadline of a field. The estimate does not cover it, because it adds only a byte or two to
/// the payload.
const DEADLINE_NANOS: usize = 1000;

fn dump(view: &View<'_>, args: Args<'_>) -> Answer {
    let Some(entry) = view.entry(&args[1]) else { return Ok(Reply::Null) };
    meter::require(3 * entry.bytes(), entry.bytes())?;
    Ok(Reply::text(rdb::dump(view, entry)))
}

fn restore(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let key = &args[1];
    let payload = &args[3];
    let mut replaces = false;
    let mut is_absolute = false;
    let mut options = args[4..].iter();
    while let Some(option) = options.next() {
        if is(option, "REPLACE") {
            replaces = true;
        } else if is(option, "ABSTTL") {
            is_absolute = true;
        } else if (is(option, "IDLETIME") || is(option, "FREQ")) && options.len() > 0 {
            // The value is validated but not stored: access times and frequencies are not replicated.
            check_usage(option, options.next().map_or(&[][..], |value| value))?;
        } else {
            return Err(Error::SYNTAX);
        }
    }
    if !replaces && work.view().entry(key).is_some() {
        return Err(Error::new("BUSYKEY Target key name already exists."));
    }
    let ttl_ms = integer(&args[2])?;
    if ttl_ms < 0 {
        return Err(Error::new("ERR Invalid TTL value, must be >= 0"));
    }
    meter::charge_extra(3 * payload.len());
    meter::require(3 * payload.len(), 0)?;
    let encoded = rdb::checked(payload, work.space.rules)
        .ok_or(Error::new("ERR DUMP payload version or checksum are wrong"))?;
    meter::require_room(rdb::unpacked_bytes(encoded.value, work.space))?;
    let owner = work.space.journal.reserve();
    let (value, expanded_bytes) = rdb::value(encoded, owner, work.space, meter::room_bytes());
    work.space.count_unestimated(expanded_bytes);
    let value = value.map_err(|error| match error {
        Unreadable::Invalid => Error::new("ERR Bad data format"),
        Unreadable::TooLarge => {
            // Spend the meter, so that the whole task is undone or deferred.
            meter::charge(0, usize::MAX);
            Error::new("OOM the restored value does not fit into memory")
        }
    })?;
    if let Loaded::Collection(Value::Stream(stream)) = &value {
        stream.it.groups.check_size(None, work.space.rules)?;
    }
    if let Loaded::Collection(Value::Hash(hash)) = &value {
        work.space.count_unestimated(hash.it.expiring_len() * DEADLINE_NANOS);
    }
    let now_ms = work.now_ms().cast_signed();
    let deadline_ms = match ttl_ms {
        0 => 0,
        _ if is_absolute => work.space.clock_of(ttl_ms),
        _ => now_ms.saturating_add(ttl_ms),
    };
    let has_ended = matches!(&value, Loaded::Collection(it) if it.is_empty_at(work.now_ms()));
    if has_ended || ttl_ms > 0 && deadline_ms <= now_ms {
        work.delete(key);
        return Ok(Reply::OK);
    }
    let deadline_ms = deadline_ms.cast_unsigned();
    work.discard(key);
    match value {
        Loaded::Text(text) => work.put_string(key, &text, Some(deadline_ms)),
        Loaded::Collection(value) => work.put(key, value, deadline_ms),
    }
    work.notify(class::GENERIC, "restore", key);
    Ok(Reply::OK)
}

fn check_usage(option: &[u8], value: &[u8]) -> Result<(), Error> {
    let value = integer(value)?;
    if is(option, "FREQ") && !(0..=255).contains(&value) {
        return Err(Error::new("ERR Invalid FREQ value, must be >= 0 and <= 255"));
    }
    if value < 0 {
        return Err(Error::new("ERR Invalid IDLETIME value, must be >= 0"));
    }
    Ok(())
}
