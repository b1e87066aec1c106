//! Keeps sled from running the program `sync`, which it does twice whenever it opens a database.
//!
//! `sync` flushes all file systems of the machine, which can take many seconds, or hang on a network mount. It is not
//! needed, because Quorate's storage syncs sled's files itself.

use std::os::unix::process::CommandExt;
use std::process::Command;
use std::{env, io};

use crate::command_line;

/// A search path without any program.
const NO_PROGRAMS: &str = "/nonexistent";

/// Re-executes the process with a `PATH` that contains no programs, unless it already runs with that `PATH`. The
/// process id stays the same. `configure` can set further variables for the new run.
///
/// A program that opens the storage calls this before it has any effect, because it starts from the beginning.
/// Afterwards, it finds no other program by name either.
pub fn hide_sync_program(configure: impl FnOnce(&mut Command)) {
    if env::var_os("PATH").is_some_and(|path| path == NO_PROGRAMS) {
        return;
    }
    // The program works even if this fails, but `sync` can slow it down.
    drop(execute_again(configure));
}

/// Replaces the process with a new run of the same command line, with a `PATH` that contains no programs. Returns only
/// on failure.
pub fn execute_again(configure: impl FnOnce(&mut Command)) -> io::Error {
    let (program, mut arguments) = match (env::current_exe(), command_line()) {
        (Ok(program), Ok(arguments)) => (program, arguments.into_iter()),
        (Err(error), _) | (_, Err(error)) => return error,
    };
    let name = arguments.next().unwrap_or_default();
    let mut command = Command::new(program);
    configure(&mut command);
    command.arg0(name).args(arguments).env("PATH", NO_PROGRAMS).exec()
}
