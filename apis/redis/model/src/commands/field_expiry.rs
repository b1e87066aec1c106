//! Times to live of the fields of hashes: HEXPIRE, HTTL, HGETEX and related commands. They exist from feature level 3
//! on.

use bytes::Bytes;

use super::args::is;
use super::keys::Condition;
use super::strings::invalid_expire;
use crate::keyspace::events::class;
use crate::keyspace::hash::Hash;
use crate::keyspace::{View, Work};
use crate::number::integer;
use crate::reply::{Answer, Data, Error, Reply};
use crate::spec::Run::{Read, Write};
use crate::spec::{Args, Spec, table};

pub(crate) const TABLE: &[Spec] = table! {
    "hexpire", -6, Write(hexpire), [DENYOOM FAST], (1 1 1), Writes, Field(1000), Never, Level3, "Sets the time to live of fields in seconds.";
    "hpexpire", -6, Write(hpexpire), [DENYOOM FAST], (1 1 1), Writes, Field(1000), Never, Level3, "Sets the time to live of fields in milliseconds.";
    "hexpireat", -6, Write(hexpireat), [DENYOOM FAST], (1 1 1), Writes, Field(1000), Never, Level3, "Sets the expiry of fields as a Unix time in seconds.";
    "hpexpireat", -6, Write(hpexpireat), [DENYOOM FAST], (1 1 1), Writes, Field(1000), Never, Level3, "Sets the expiry of fields as a Unix time in milliseconds.";
    "httl", -5, Read(httl), [FAST], (1 1 1), Reads, Arguments, Never, Level3, "Returns the remaining time to live of fields in seconds.";
    "hpttl", -5, Read(hpttl), [FAST], (1 1 1), Reads, Arguments, Never, Level3, "Returns the remaining time to live of fields in milliseconds.";
    "hexpiretime", -5, Read(hexpiretime), [FAST], (1 1 1), Reads, Arguments, Never, Level3, "Returns the expiry of fields as a Unix time in seconds.";
    "hpexpiretime", -5, Read(hpexpiretime), [FAST], (1 1 1), Reads, Arguments, Never, Level3, "Returns the expiry of fields as a Unix time in milliseconds.";
    "hpersist", -5, Write(hpersist), [FAST], (1 1 1), Writes, Field(1000), Never, Level3, "Removes the expiry of fields.";
    "hgetex", -5, Write(hgetex), [DENYOOM FAST], (1 1 1), Updates, Field(1000), Never, Level3, "Returns fields of a hash, and changes their expiry.";
    "hsetex", -6, Write(hsetex), [DENYOOM FAST], (1 1 1), Writes, Field(1000), Never, Level3, "Sets fields of a hash, and their expiry.";
    "hgetdel", -5, Write(hgetdel), [FAST], (1 1 1), Updates, Field(1000), Never, Level3, "Returns fields of a hash, and deletes them.";
};

/// The latest expiry that Redis accepts for a field, in milliseconds of Unix time. It is in the year 4199.
const UNIX_MS_MAX: i64 = (1 << 46) - 1;

/// The reply for a field that does not exist.
const NO_FIELD: Reply = Reply::Integer(-2);
/// The reply for a field that does not expire.
const NO_EXPIRY: Reply = Reply::Integer(-1);

/// Redis's errors for an invalid number of fields. HEXPIRE and its variants have their own.
const BAD_COUNT: &str = "ERR Number of fields must be a positive integer";
const BAD_COUNT_OF_HEXPIRE: &str = "ERR Parameter `numFields` should be greater than 0";

/// The unit of an expiry argument, and whether it is relative or a Unix time.
#[derive(Clone, Copy)]
struct TimeFormat {
    unit_ms: i64,
    is_relative: bool,
}

const EX: TimeFormat = TimeFormat { unit_ms: 1000, is_relative: true };
const PX: TimeFormat = TimeFormat { unit_ms: 1, is_relative: true };
const EXAT: TimeFormat = TimeFormat { unit_ms: 1000, is_relative: false };
const PXAT: TimeFormat = TimeFormat { unit_ms: 1, is_relative: false };

impl TimeFormat {
    fn of_option(option: &[u8]) -> Option<TimeFormat> {
        let all = [("EX", EX), ("PX", PX), ("EXAT", EXAT), ("PXAT", PXAT)];
        all.into_iter().find_map(|(word, format)| is(option, word).then_some(format))
    }

    /// Parses an argument of `command` as a deadline on the keys' clock. The deadline may be in the past.
    fn deadline_ms(self, work: &Work<'_>, text: &[u8], command: &str) -> Result<i64, Error> {
        let amount = integer(text)?;
        if amount < 0 {
            return Err(Error::new("ERR invalid expire time, must be >= 0"));
        }
        let base_ms = if self.is_relative { work.unix_ms().cast_signed() } else { 0 };
        let unix_ms = amount.saturating_mul(self.unit_ms).saturating_add(base_ms);
        if unix_ms > UNIX_MS_MAX {
            return Err(invalid_expire(command));
        }
        Ok(work.space.clock_of(unix_ms))
    }
}

/// Parses `FIELDS numfields field...`, and returns the fields.
fn field_list<'a>(args: Args<'a>, bad_count: &'static str) -> Result<Args<'a>, Error> {
    let (count, fields) = match args {
        [word, count, fields @ ..] if is(word, "FIELDS") => (count, fields),
        _ => {
            let text = "ERR Mandatory argument FIELDS is missing or not at the right position";
            return Err(Error::new(text));
        }
    };
    let count = integer(count).ok().filter(|count| *count > 0).ok_or(Error::new(bad_count))?;
    if usize::try_from(count) != Ok(fields.len()) {
        return Err(Error::new("ERR The `numfields` parameter must match the number of arguments"));
    }
    Ok(fields)
}

/// What a command does to an existing field.
#[derive(Clone, Copy)]
enum Action {
    Keep,
    Persist,
    /// Sets this deadline.
    Expire(u64),
    Delete,
}

impl Action {
    /// Sets a deadline, or deletes the field if the deadline has been reached.
    fn expire_at(work: &Work<'_>, deadline_ms: i64) -> Action {
        match u64::try_from(deadline_ms) {
            Ok(deadline_ms) if deadline_ms > work.now_ms() => Action::Expire(deadline_ms),
            _ => Action::Delete,
        }
    }

    /// Returns whether the field has changed.
    fn apply(self, hash: &mut Hash, field: &[u8]) -> bool {
        match self {
            Action::Keep => false,
            Action::Persist => hash.persist(field),
            Action::Expire(deadline_ms) => {
                hash.set_deadline(field.into(), deadline_ms);
                true
            }
            Action::Delete => hash.remove(field).is_some(),
        }
    }

    /// Publishes the event for changed fields.
    fn notify(self, work: &mut Work<'_>, key: &[u8]) {
        match self {
            Action::Keep => {}
            Action::Persist => work.notify(class::HASH, "hpersist", key),
            Action::Expire(_) => work.notify(class::HASH, "hexpire", key),
            Action::Delete => work.notify_removal(class::HASH, "hdel", key),
        }
    }

    /// Applies the action to each of `fields` that exists and whose deadline passes `is_selected`. `reply` is called
    /// for every field, with its previous value and whether it has changed.
    fn apply_all(
        self,
        work: &mut Work<'_>,
        (key, fields): (&[u8], Args<'_>),
        is_selected: impl Fn(u64) -> bool,
        reply: impl Fn(Option<&Data>, bool) -> Reply,
    ) -> Answer {
        let mut has_changes = false;
        let replies = work.change_fields(key, fields, |hash| {
            let one = |field: &Bytes| {
                let value = hash.stored().get(field).cloned();
                let is_changed = value.is_some()
                    && is_selected(hash.deadline_ms(field))
                    && self.apply(hash, field);
                has_changes |= is_changed;
                reply(value.as_ref(), is_changed)
            };
            let replies = fields.iter().map(one).collect();
            (replies, has_changes)
        })?;
        if has_changes {
            self.notify(work, key);
        }
        Ok(Reply::Array(replies))
    }
}

/// Fails if `key` holds another type. Redis reports this before errors in the other arguments.
fn check_type(work: &Work<'_>, key: &[u8]) -> Result<(), Error> {
    work.view().get::<Hash>(key).map(drop)
}

fn hexpire(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    expire(work, args, "hexpire", EX)
}

fn hpexpire(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    expire(work, args, "hpexpire", PX)
}

fn hexpireat(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    expire(work, args, "hexpireat", EXAT)
}

fn hpexpireat(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    expire(work, args, "hpexpireat", PXAT)
}

/// The reply for an existing field is 0 if the condition does not hold, 1 if the expiry was set, and 2 if the field was
/// deleted.
fn expire(work: &mut Work<'_>, args: Args<'_>, command: &str, format: TimeFormat) -> Answer {
    check_type(work, &args[1])?;
    let deadline_ms = format.deadline_ms(work, &args[2], command)?;
    let (condition, rest) = match Condition::read(&args[3..4]) {
        Ok(condition) => (condition, &args[4..]),
        Err(_) => (Condition::default(), &args[3..]),
    };
    let fields = field_list(rest, BAD_COUNT_OF_HEXPIRE)?;
    let action = Action::expire_at(work, deadline_ms);
    let holds = |before_ms| condition.holds(before_ms, deadline_ms);
    action.apply_all(work, (&args[1], fields), holds, |value, is_changed| match action {
        _ if value.is_none() => NO_FIELD,
        Action::Delete if is_changed => Reply::Integer(2),
        _ => is_changed.into(),
    })
}

fn httl(view: &View<'_>, args: Args<'_>) -> Answer {
    expiries(view, args, |at| at.saturating_sub(view.clock_ms).div_ceil(1000))
}

fn hpttl(view: &View<'_>, args: Args<'_>) -> Answer {
    expiries(view, args, |at| at.saturating_sub(view.clock_ms))
}

fn hexpiretime(view: &View<'_>, args: Args<'_>) -> Answer {
    expiries(view, args, |at| view.space.day_of(at).div_ceil(1000))
}

fn hpexpiretime(view: &View<'_>, args: Args<'_>) -> Answer {
    expiries(view, args, |at| view.space.day_of(at))
}

/// Replies with the converted deadline of each field.
fn expiries(view: &View<'_>, args: Args<'_>, convert: impl Fn(u64) -> u64) -> Answer {
    let hash = view.fields(&args[1])?;
    let one = |field: &Bytes| match hash.and_then(|hash| hash.deadline_ms(field)) {
        None => NO_FIELD,
        Some(0) => NO_EXPIRY,
        Some(at) => Reply::Integer(convert(at).cast_signed()),
    };
    Ok(Reply::Array(field_list(&args[2..], BAD_COUNT)?.iter().map(one).collect()))
}

fn hpersist(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    check_type(work, &args[1])?;
    let fields = field_list(&args[2..], BAD_COUNT)?;
    let reply = |value: Option<&Data>, is_changed| match value {
        None => NO_FIELD,
        Some(_) if is_changed => Reply::Integer(1),
        Some(_) => NO_EXPIRY,
    };
    Action::Persist.apply_all(work, (&args[1], fields), |_| true, reply)
}

fn hgetex(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    check_type(work, &args[1])?;
    let (action, rest) = match TimeFormat::of_option(&args[2]) {
        Some(format) => {
            (Action::expire_at(work, format.deadline_ms(work, &args[3], "hgetex")?), &args[4..])
        }
        None if is(&args[2], "PERSIST") => (Action::Persist, &args[3..]),
        None => (Action::Keep, &args[2..]),
    };
    let fields = field_list(rest, BAD_COUNT)?;
    action.apply_all(work, (&args[1], fields), |_| true, |value, _| Reply::maybe(value))
}

fn hgetdel(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    check_type(work, &args[1])?;
    let fields = field_list(&args[2..], BAD_COUNT)?;
    Action::Delete.apply_all(work, (&args[1], fields), |_| true, |value, _| Reply::maybe(value))
}

/// The arguments of HSETEX after its key.
struct SetArgs<'a> {
    /// True if all fields have to exist (FXX), and false if none may exist (FNX).
    must_exist: Option<bool>,
    /// What happens to the fields after they are set. Without an option, they lose their expiry.
    action: Option<Action>,
    pairs: &'a [[Bytes; 2]],
}

impl<'a> SetArgs<'a> {
    fn read(work: &Work<'_>, mut args: Args<'a>) -> Result<SetArgs<'a>, Error> {
        let wrong_number = || Error::wrong_number("hsetex");
        let (mut must_exist, mut action) = (None, None);
        loop {
            let (option, rest) = args.split_first().ok_or_else(wrong_number)?;
            args = rest;
            let format = TimeFormat::of_option(option);
            if is(option, "FIELDS") {
                break;
            } else if is(option, "FXX") || is(option, "FNX") {
                if must_exist.replace(is(option, "FXX")).is_some() {
                    return Err(Error::new(
                        "ERR Only one of FXX or FNX arguments can be specified",
                    ));
                }
            } else if format.is_none() && !is(option, "KEEPTTL") {
                let shown = option[..option.len().min(128)].escape_ascii();
                return Err(Error(format!("ERR unknown argument: {shown}").into()));
            } else if action.is_some() {
                return Err(Error::new(
                    "ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified",
                ));
            } else if let Some(format) = format {
                let (time, rest) =
                    args.split_first().ok_or(Error::new("ERR missing expire time"))?;
                action = Some(Action::expire_at(work, format.deadline_ms(work, time, "hsetex")?));
                args = rest;
            } else {
                action = Some(Action::Keep);
            }
        }
        let (count, rest) =
            args.split_first().filter(|_| args.len() > 2).ok_or_else(wrong_number)?;
        let count = integer(count).ok().filter(|count| (1..=i32::MAX.into()).contains(count));
        let count = count.ok_or(Error::new("ERR invalid number of fields"))?;
        match rest.as_chunks() {
            (pairs, []) if usize::try_from(count) == Ok(pairs.len()) => {
                Ok(SetArgs { must_exist, action, pairs })
            }
            _ => Err(wrong_number()),
        }
    }
}

fn hsetex(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let key = &args[1];
    let SetArgs { must_exist, action, pairs } = SetArgs::read(work, &args[2..])?;
    let fields = || pairs.iter().map(|[field, _]| field);
    let is_set = work.change_fields(key, fields(), |hash| {
        let exists = |field: &Bytes| hash.stored().get(field).is_some();
        if must_exist.is_some_and(|must_exist| fields().any(|field| exists(field) != must_exist)) {
            return (false, false);
        }
        for [field, value] in pairs {
            if action.is_none() {
                hash.persist(field);
            }
            hash.update(Data::from(&field[..]), Data::from(&value[..]));
        }
        (true, true)
    })?;
    if !is_set {
        return Ok(false.into());
    }
    work.notify(class::HASH, "hset", key);
    if let Some(action @ (Action::Expire(_) | Action::Delete)) = action {
        work.change(key, |hash: &mut Hash| {
            for field in fields() {
                action.apply(hash, field);
            }
            ((), true)
        })?;
        action.notify(work, key);
    }
    Ok(true.into())
}
