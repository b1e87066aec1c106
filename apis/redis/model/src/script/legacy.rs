//! Scripts at feature level 1: each execution compiles its script in a new interpreter.
//!
//! **Invariant:** the results are those of release 0.2.0, even where they differ from Redis's.

use std::rc::Rc;

use mlua::{Lua, LuaOptions, StdLib};

use super::budget::Budget;
use super::context::Context;
use super::errors::SETUP_WORKS;
use super::host::{Host, Script};
use super::machine;
use super::program::compiled;
use crate::keyspace::Work;
use crate::keyspace::metadata::SCRIPTS;
use crate::keyspace::table::Named as _;
use crate::reply::{Data, Reply};

/// Executes a script in a new interpreter.
pub(super) fn execute(work: &mut Work<'_>, script: &Script<'_>) -> mlua::Result<Reply> {
    let context = Rc::new(Context::new(Budget::new(work.space.script_limits(), work.space.rules)));
    let only_reads = script.only_reads || has_flag(script.source, "no-writes");
    let host = Host::new(work, &context, only_reads, None, script.find);
    let lua = machine::machine(&context.budget).expect(SETUP_WORKS);
    let function = without_header(script.source).and_then(|body| compiled(&lua, body));
    function.and_then(|function| host.run_once(&lua, function, script))
}

/// Checks that a script compiles.
pub(super) fn check(source: &[u8]) -> mlua::Result<()> {
    let lua = Lua::new_with(StdLib::NONE, LuaOptions::default()).expect(SETUP_WORKS);
    without_header(source).and_then(|body| compiled(&lua, body).map(drop))
}

/// Stores a new script. If there are `scripts_max` already, deletes a random one first.
pub(super) fn remember(work: &mut Work<'_>, checksum: &str, source: &[u8], scripts_max: usize) {
    let random = work.random();
    let mut scripts = work.of(SCRIPTS);
    let all = scripts.view();
    if all.database().table.len() >= scripts_max
        && let Some(name) = all.database().table.near(random).map(|item| Data::from(item.it.name()))
    {
        scripts.delete(&name);
    }
    scripts.put_string(checksum.as_bytes(), source, Some(0));
}

/// The script without its header, which is replaced by an empty line.
fn without_header(source: &[u8]) -> mlua::Result<&[u8]> {
    let Some(rest) = source.strip_prefix(b"#!") else { return Ok(source) };
    let end = rest.iter().position(|byte| *byte == b'\n').unwrap_or(rest.len());
    let head = rest[..end].escape_ascii().to_string();
    let mut words = head.split(' ');
    let engine = words.next().unwrap_or_default();
    if engine != "lua" {
        return Err(mlua::Error::runtime(format!("Could not find scripting engine '{engine}'")));
    }
    const FLAGS: [&str; 6] =
        ["no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys", ""];
    for word in words.filter(|word| !word.is_empty()) {
        let flags = word.strip_prefix("flags=").unwrap_or(word);
        if let Some(flag) = flags.split(',').find(|flag| !FLAGS.contains(flag)) {
            let text = format!("Unexpected flag in script shebang: {flag}");
            return Err(mlua::Error::runtime(text));
        }
    }
    Ok(&rest[end..])
}

fn has_flag(source: &[u8], wanted: &str) -> bool {
    let head = source.split(|byte| *byte == b'\n').next().unwrap_or_default();
    head.starts_with(b"#!") && head.escape_ascii().to_string().contains(wanted)
}
