//! Scripts: Lua 5.1, executed by every member when it applies the log entry that contains them.
//!
//! A script is therefore atomic and needs no replication of its own. But it has to behave identically on all members.
//! The time and the seed for random numbers come from the log entry. Results that depend on memory addresses are
//! refused or hidden. Scripts are aborted after a number of steps (`budget`), never by a timeout. An interpreter is
//! reused only as long as scripts leave no state behind in it (`interpreter`), because leftover state could differ
//! between members.
//!
//! A script that reaches a limit has no effect: it fails with an error that it cannot catch, and its changes are
//! undone (`keyspace/undo.rs`).
//!
//! Below feature level 4, the last bit of `^` depends on the C library, and the sign of a NaN on the processor.
//!
//! - `program`: compiled scripts. `machine`: the interpreter with its libraries. `interpreter`: reusable interpreters.
//!   `host`: one execution of a script, with the commands that it calls. `header`: the flags of a script.
//! - `prelude.lua`: the environment of scripts. `limits.lua`: keeps a script from catching the error that is raised at
//!   its memory limit. `level_3.lua`: the functions that change at feature level 3.
//! - `bytecode`: these three files, compiled. `context`: the state of the functions in Rust. `errors`: error texts.
//! - `portable`: numbers that are the same on every machine. `legacy`: scripts at feature level 1.
//! - `convert`: replies. `text`, `pattern`: strings. `json`: `cjson`. `msgpack`: `cmsgpack`. `packed`: `struct`.

mod budget;
mod bytecode;
mod context;
mod convert;
mod errors;
mod header;
mod host;
mod interpreter;
mod json;
mod legacy;
mod library;
mod machine;
mod msgpack;
mod order;
mod packed;
mod pattern;
mod portable;
mod program;
mod text;

use std::sync::Arc;

use bytes::Bytes;

use crate::Rules;
use crate::commands::subcommands::{find_subcommand, subcommands_of};
use crate::keyspace::Work;
use crate::keyspace::metadata::SCRIPTS;
use crate::keyspace::sorted::Sorted;
use crate::keyspace::table::Named as _;
use crate::keyspace::task::Exceeded;
use crate::number::integer;
use crate::reply::{Answer, Data, Error, Reply};
use crate::spec::{Args, Find};
use budget::Reached;
use errors::{is_memory_error, message};
use host::{Host, Script};
use interpreter::Interpreter;
use program::{Program, SOURCE_BYTES_MAX, checksum};

pub(crate) use budget::ScriptLimits;
pub use interpreter::has_patched_lua;
pub(crate) use program::Programs;

/// The stack size that a thread needs to execute scripts. Lua nests up to 225 calls from C, and a library function may
/// recurse further from the innermost call. Together, these calls take a little over 2 MiB in an unoptimized build.
pub const SCRIPT_STACK_BYTES: usize = 8 << 20;

/// The fixed number of steps that a log entry is charged for starting a script. Each byte of the script's source costs
/// another eighth of a step.
const START_STEPS: u64 = 5000;
/// The maximum number of stored scripts. Scripts are evicted when this limit or [`STORE_BYTES_MAX`] is exceeded.
const SCRIPTS_MAX: usize = 10_000;
/// The maximum memory of all stored scripts together.
const STORE_BYTES_MAX: usize = 32 << 20;
/// The key of a sorted set of script checksums, oldest first. It lists the scripts that EVAL has stored and that were
/// never loaded with SCRIPT LOAD. The set is stored in the same database as the scripts. No checksum can collide with
/// this name.
const EVALUATED: &[u8] = b"evaluated";

/// Splits the arguments of EVAL or EVALSHA into the script's keys and its other arguments. `args[2]` is the number of
/// keys.
fn split(args: Args<'_>) -> Result<(Args<'_>, Args<'_>), Error> {
    let count = integer(&args[2])?;
    let count =
        usize::try_from(count).map_err(|_| Error::new("ERR Number of keys can't be negative"))?;
    let rest = args[3..].split_at_checked(count);
    rest.ok_or(Error::new("ERR Number of keys can't be greater than number of args"))
}

/// EVAL and EVAL_RO. `find` looks up the commands that the script calls.
pub(crate) fn eval(work: &mut Work<'_>, args: Args<'_>, find: Find) -> Answer {
    let (keys, arguments) = split(args)?;
    let checksum = checksum(&args[1]);
    count_compiling(work, &checksum, &args[1])?;
    // Do not store text that does not compile: it would only take memory.
    let is_script = work.space.rules < Rules::Level2 || program(work, &checksum, &args[1]).is_ok();
    // If there is no room, the script is executed without being stored. The client then keeps using EVAL.
    if is_script
        && work.space.has_room_for(args[1].len())
        && work.space.is_far_from_limits(args[1].len())
    {
        remember(work, &checksum, &args[1], Origin::Eval);
    }
    let only_reads = args[0].eq_ignore_ascii_case(b"eval_ro");
    run(work, &Script { source: &args[1], checksum, keys, arguments, only_reads, find })
}

/// EVALSHA and EVALSHA_RO. `find` looks up the commands that the script calls.
pub(crate) fn evalsha(work: &mut Work<'_>, args: Args<'_>, find: Find) -> Answer {
    let (keys, arguments) = split(args)?;
    let missing = || Error::new("NOSCRIPT No matching script. Please use EVAL.");
    let checksum = String::from_utf8(args[1].to_ascii_lowercase()).map_err(|_| missing())?;
    let source = work.view().script(checksum.as_bytes()).ok_or_else(missing)?;
    let only_reads = args[0].eq_ignore_ascii_case(b"evalsha_ro");
    run(work, &Script { source: &source, checksum, keys, arguments, only_reads, find })
}

/// Charges the log entry for the worst-case cost of compiling a script that is not stored yet. Nothing is charged for a
/// stored script. A member may have to compile that one too, but this depends on its cache, and the charge must be the
/// same on all members.
fn count_compiling(work: &mut Work<'_>, checksum: &str, source: &[u8]) -> Result<(), Error> {
    if work.view().script(checksum.as_bytes()).is_none() {
        let len = source.len().min(SOURCE_BYTES_MAX) as u64;
        work.space.count_preparation(START_STEPS + len * len / 250);
    }
    check_task(work)
}

/// Fails if the script's task has exceeded a limit.
fn check_task(work: &Work<'_>) -> Result<(), Error> {
    work.space.exceeded().map_or(Ok(()), |limit| Err(limit.error("script")))
}

/// The memory for each of the two caches, of compiled scripts and of idle interpreters.
fn cache_bytes_max(work: &Work<'_>) -> usize {
    let scratch_bytes = work.space.limits.map_or(u64::MAX, |limits| limits.scratch_bytes);
    (scratch_bytes / 16).clamp(2 << 20, 32 << 20) as usize
}

/// The compiled script with this checksum and source.
fn program(work: &mut Work<'_>, checksum: &str, source: &[u8]) -> mlua::Result<Arc<Program>> {
    let bytes_max = cache_bytes_max(work);
    work.space.programs.get(checksum, source, work.space.rules, bytes_max)
}

/// The command that stores a script.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    /// EVAL. A client that uses EVAL sends the script again if EVALSHA does not find it.
    Eval,
    /// SCRIPT LOAD. A client that has loaded a script expects EVALSHA to find it.
    Load,
}

/// Stores a script, so that every member can execute it by its checksum. If the store is full, the scripts that EVAL
/// has stored are deleted first, as in Redis.
fn remember(work: &mut Work<'_>, checksum: &str, source: &[u8], origin: Origin) {
    let is_known = work.view().script(checksum.as_bytes()).is_some();
    if work.space.rules < Rules::Level2 {
        if !is_known {
            legacy::remember(work, checksum, source, SCRIPTS_MAX);
        }
        return;
    }
    let mut scripts = work.of(SCRIPTS);
    if !is_known {
        while is_full(&scripts, source.len()) && forget_one(&mut scripts) {}
        scripts.put_string(checksum.as_bytes(), source, Some(0));
    }
    let order = scripts.space.journal.next_slot as f64;
    let listed = scripts.change(EVALUATED, |evaluated: &mut Sorted| match origin {
        Origin::Eval if is_known => ((), false),
        Origin::Eval => ((), evaluated.set(checksum.as_bytes().into(), order).is_none()),
        Origin::Load => ((), evaluated.remove(checksum.as_bytes()).is_some()),
    });
    listed.expect("only this function uses the name");
}

fn is_full(scripts: &Work<'_>, more_bytes: usize) -> bool {
    let view = scripts.view();
    let database = view.database();
    database.table.len() >= SCRIPTS_MAX || database.bytes + more_bytes > STORE_BYTES_MAX
}

/// Deletes the oldest script stored by EVAL or, if there is none, any other script. Returns false if the store is
/// empty.
fn forget_one(scripts: &mut Work<'_>) -> bool {
    let random = scripts.random();
    let view = scripts.view();
    let evaluated = view.get::<Sorted>(EVALUATED).ok().flatten();
    let first = evaluated.and_then(|all| all.ranks().from(0).next());
    let first = first.map(|(_, checksum)| Data::clone(checksum));
    let any = || view.database().table.near(random).map(|item| Data::from(item.it.name()));
    let Some(checksum) = first.or_else(any) else { return false };
    let listed = scripts
        .change(EVALUATED, |evaluated: &mut Sorted| ((), evaluated.remove(&checksum).is_some()));
    listed.expect("only this function uses the name");
    scripts.delete(&checksum)
}

/// SCRIPT: loads scripts, deletes them, and reports which ones exist.
pub(crate) fn script(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    match find_subcommand("script", subcommands_of("script"), args)? {
        "load" => {
            let checksum = checksum(&args[2]);
            count_compiling(work, &checksum, &args[2])?;
            work.space.note_purpose(|purpose| purpose.loads_script = true);
            let read = if work.space.rules >= Rules::Level2 {
                program(work, &checksum, &args[2]).map(drop)
            } else {
                legacy::check(&args[2])
            };
            read.map_err(|error| not_read(&error))?;
            remember(work, &checksum, &args[2], Origin::Load);
            Ok(Reply::text(checksum))
        }
        "exists" => {
            let view = work.view();
            let is_known = |name: &Bytes| view.script(&name.to_ascii_lowercase()).is_some().into();
            Ok(Reply::Array(args[2..].iter().map(is_known).collect()))
        }
        "flush" => {
            let is_sound = match &args[2..] {
                [] => true,
                [how] => how.eq_ignore_ascii_case(b"sync") || how.eq_ignore_ascii_case(b"async"),
                _ => false,
            };
            if !is_sound {
                return Err(Error::new("ERR SCRIPT FLUSH only support SYNC|ASYNC option"));
            }
            work.of(SCRIPTS).flush();
            Ok(Reply::OK)
        }
        "kill" => Err(Error::new("NOTBUSY No scripts in execution right now.")),
        "debug" => Err(Error::new("ERR SCRIPT DEBUG is not supported")),
        _ => Ok(Reply::Array(vec![Reply::Status("LOAD, EXISTS, FLUSH, KILL".into())])),
    }
}

fn not_read(error: &mlua::Error) -> Error {
    let text = match error {
        mlua::Error::SyntaxError { .. } => "Error compiling script (new function): ",
        _ => "",
    };
    Error(format!("ERR {text}{}", message(error)).into())
}

fn run(work: &mut Work<'_>, script: &Script<'_>) -> Answer {
    let answer = execute(work, script);
    let calls = work.space.trace.end(&answer);
    if calls.is_empty() { answer } else { Ok(Reply::Traced(Box::new(answer.into()), calls)) }
}

fn execute(work: &mut Work<'_>, script: &Script<'_>) -> Answer {
    if work.space.rules < Rules::Level2 {
        return legacy::execute(work, script).map_err(|error| not_read(&error));
    }
    work.space.count_preparation(START_STEPS + script.source.len() as u64 / 8);
    // Lua copies the arguments before it begins to count.
    let copied =
        || script.keys.iter().chain(script.arguments).map(|it| 64 + it.len() as u64).sum::<u64>();
    if work.space.task_room().is_some_and(|room| copied() > room.bytes / 2) {
        work.space.exceed(Exceeded::Scratch);
    }
    check_task(work)?;
    let program = program(work, &script.checksum, script.source);
    let program = program.map_err(|error| not_read(&error))?;
    check_flags(work, script, &program)?;
    let interpreter = Interpreter::of(&script.checksum, &program, work.space.rules);
    let interpreter = interpreter.map_err(|error| not_read(&error))?;
    let budget = &interpreter.context.budget;
    budget.reset(work.space.script_limits());
    let before = work.space.changes();
    let counted = work.space.command_steps();
    let host = Host::new(work, &interpreter.context, script.only_reads, program.flags, script.find);
    let result = host.run(&interpreter, script);
    let line = host.line.get();
    if let Err(error) = &result
        && is_memory_error(error)
    {
        budget.end(Reached::Memory);
    }
    let uncounted = result.as_ref().map_or(0, |(_, ended)| ended.uncounted_steps);
    work.space.count_script(budget.used_with(uncounted), work.space.command_steps() - counted);
    let Some(reached) = budget.reached() else {
        let (reply, ended) = result.map_err(|error| not_read(&error))?;
        if ended.is_unchanged {
            interpreter.keep(cache_bytes_max(work));
        }
        return Ok(reply);
    };
    if reached == Reached::Memory && budget.is_short_of_memory() {
        work.space.exceed(Exceeded::Scratch);
    }
    work.space.is_torn = work.space.changes() != before;
    if reached == Reached::Room {
        work.space.refuse_transaction(Error::NO_ROOM);
    }
    let text = match reached {
        Reached::Steps => "ERR the script takes too many steps",
        Reached::Memory => "ERR the script needs too much memory",
        Reached::Room => {
            "OOM the members have no room on their disks or in memory for what the script stores"
        }
        Reached::Keys => "OOM the script needs more than 'maxmemory'",
    };
    let text = format!("{text}, and its changes were undone");
    Err(Error(format!("{text} script: {}, on @user_script:{line}.", script.checksum).into()))
}

/// Whether a script declares with the flag `no-writes` that it only reads.
pub fn declares_reads_only(source: &[u8]) -> bool {
    header::split(source).is_ok_and(|(flags, _)| flags.is_some_and(|flags| flags.only_reads))
}

/// Refuses a script whose flags say that it cannot be executed now. A script without flags runs until one of its
/// commands is refused.
fn check_flags(work: &mut Work<'_>, script: &Script<'_>, program: &Program) -> Result<(), Error> {
    let Some(flags) = program.flags.filter(|flags| !flags.only_reads) else { return Ok(()) };
    if work.space.is_out_of_memory && !flags.allows_oom {
        work.space.refuse_transaction(Error::OUT_OF_MEMORY);
        return Err(Error::OUT_OF_MEMORY);
    }
    if script.only_reads {
        return Err(Error::new("ERR Can not execute a script with write flag using *_ro command."));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Keyspace;
    use crate::entry::BeginEntry as _;

    /// Regression: scripts could take 1.3 GB, and EVAL evicted the scripts of SCRIPT LOAD.
    #[test]
    fn full_store_forgets_evaluated_scripts_first() {
        let mut space = Keyspace::default();
        space.begin_entry(1000, 7, false);
        let mut work = space.work(0);
        let source = vec![b'x'; SOURCE_BYTES_MAX];
        remember(&mut work, "loaded", b"return 1", Origin::Load);
        remember(&mut work, "both", b"return 2", Origin::Eval);
        remember(&mut work, "both", b"return 2", Origin::Load);
        for number in 0..400 {
            remember(&mut work, &number.to_string(), &source, Origin::Eval);
        }
        let known = ["loaded", "both", "399", "0", "100"]
            .map(|name| work.view().script(name.as_bytes()).is_some());
        assert_eq!(known, [true, true, true, false, false]);
        for number in 400..800 {
            remember(&mut work, &number.to_string(), &source, Origin::Load);
        }
        assert!(work.view().script(b"799").is_some() && work.view().script(b"399").is_none());
        assert!(space.bytes() <= STORE_BYTES_MAX, "{} bytes", space.bytes());
    }
}
