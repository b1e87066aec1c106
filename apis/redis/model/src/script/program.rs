//! Compiled scripts, with the libraries that they use.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mlua::{Function, Lua, LuaOptions, StdLib};
use sha1::{Digest, Sha1};

use super::errors::SETUP_WORKS;
use super::header::{self, Flags};
use super::portable::make_portable;
use crate::Rules;

/// The maximum length of a script in bytes. The limit is needed because compiling may take quadratic time.
pub(super) const SOURCE_BYTES_MAX: usize = 128 * 1024;

/// The maximum number of cached programs: as many as there can be stored scripts.
const PROGRAMS_MAX: usize = 10_000;

/// The libraries that a script gets. Unused libraries are left out, because creating their functions takes as long as
/// running a small script.
#[derive(Debug, Clone, Copy)]
pub(super) struct Libraries {
    pub(super) json: bool,
    pub(super) msgpack: bool,
    pub(super) structs: bool,
    pub(super) os: bool,
    pub(super) bits: bool,
    pub(super) math: bool,
}

impl Libraries {
    /// The libraries that `source` mentions. A script that can generate code or reach globals indirectly gets all of
    /// them.
    pub(super) fn of(source: &[u8]) -> Libraries {
        let mentions = |word: &str| source.windows(word.len()).any(|part| part == word.as_bytes());
        let may_name_all = ["load", "_G", "fenv"].iter().any(|word| mentions(word));
        let uses = |word: &str| may_name_all || mentions(word);
        Libraries {
            json: uses("cjson"),
            msgpack: uses("cmsgpack"),
            structs: uses("struct"),
            os: uses("os"),
            bits: uses("bit"),
            math: uses("math"),
        }
    }
}

/// A compiled script.
#[derive(Debug)]
pub(super) struct Program {
    code: Vec<u8>,
    rules: Rules,
    pub(super) libraries: Libraries,
    /// `None` if the script has no header.
    pub(super) flags: Option<Flags>,
    was_executed: AtomicBool,
}

impl Program {
    /// Compiles `source` in a separate interpreter. That way, the state of the interpreter that runs the script does
    /// not depend on whether the compiled script was cached.
    fn new(source: &[u8], rules: Rules) -> mlua::Result<Program> {
        let lua = Lua::new_with(StdLib::NONE, LuaOptions::default()).expect(SETUP_WORKS);
        make_portable(&lua, rules).expect(SETUP_WORKS);
        let (flags, body) = header::split(source)?;
        let code = compiled(&lua, body)?.dump(false);
        let was_executed = AtomicBool::new(false);
        Ok(Program { code, rules, libraries: Libraries::of(source), flags, was_executed })
    }

    /// Records an execution, and returns whether there was an earlier one. The result differs between members.
    pub(super) fn record_execution(&self) -> bool {
        self.was_executed.swap(true, Ordering::Relaxed)
    }

    pub(super) fn function(&self, lua: &Lua) -> mlua::Result<Function> {
        lua.load(&self.code[..]).set_mode(mlua::chunk::ChunkMode::Binary).into_function()
    }
}

/// A cache of compiled scripts by checksum. It does not affect results.
#[derive(Debug, Default)]
pub(crate) struct Programs {
    all: HashMap<String, Arc<Program>>,
    bytes: usize,
}

impl Programs {
    /// The compiled script with this checksum and source. The cache is cleared if it exceeds `bytes_max` or
    /// [`PROGRAMS_MAX`].
    pub(super) fn get(
        &mut self,
        checksum: &str,
        source: &[u8],
        rules: Rules,
        bytes_max: usize,
    ) -> mlua::Result<Arc<Program>> {
        if let Some(program) = self.all.get(checksum).filter(|it| it.rules == rules) {
            return Ok(Arc::clone(program));
        }
        let program = Arc::new(Program::new(source, rules)?);
        self.bytes += program.code.len() + 200;
        if self.bytes > bytes_max || self.all.len() >= PROGRAMS_MAX {
            self.all.clear();
            self.bytes = program.code.len() + 200;
        }
        self.all.insert(checksum.to_owned(), Arc::clone(&program));
        Ok(program)
    }
}

/// The checksum that identifies a script.
pub(super) fn checksum(script: &[u8]) -> String {
    Sha1::digest(script).iter().map(|byte| format!("{byte:02x}")).collect()
}

pub(super) fn compiled(lua: &Lua, source: &[u8]) -> mlua::Result<Function> {
    if source.len() > SOURCE_BYTES_MAX {
        return Err(mlua::Error::runtime("the script is too long"));
    }
    lua.load(source).set_name("@user_script").set_mode(mlua::chunk::ChunkMode::Text).into_function()
}
