//! The operator's `--stop-command`. It runs in the background, because it may hang at a machine that is already dead.

use std::cell::{Cell, RefCell};
use std::process::{Child, Command, Stdio};

use super::observers::until;
use crate::error::Error;
use crate::terminal::program;

/// How far the command has come.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// There is no command, or it has not been started.
    Idle,
    Running,
    Succeeded,
    Failed,
}

/// A shell command that is started at most once, and never killed.
pub(super) struct StopCommand<'a> {
    line: Option<&'a str>,
    child: RefCell<Option<Child>>,
    stage: Cell<Stage>,
}

impl<'a> StopCommand<'a> {
    pub(super) fn new(line: Option<&'a str>) -> StopCommand<'a> {
        StopCommand { line, child: RefCell::new(None), stage: Cell::new(Stage::Idle) }
    }

    /// Starts the command, if there is one.
    pub(super) fn start(&self) {
        let Some(line) = self.line else { return };
        match Command::new("sh").args(["-c", line]).stdin(Stdio::null()).spawn() {
            Ok(child) => {
                self.child.replace(Some(child));
                self.stage.set(Stage::Running);
            }
            Err(error) => self.end(Err(program::not_started(&"sh".into(), &error))),
        }
    }

    /// Checks whether the command has ended, and warns once if it has failed.
    pub(super) fn stage(&self) -> Stage {
        let exit = self.child.borrow_mut().as_mut().and_then(|child| child.try_wait().transpose());
        if let Some(exit) = exit {
            self.child.take();
            self.end(exit.map_err(Error::from).and_then(program::exited));
        }
        self.stage.get()
    }

    /// Waits while the command runs.
    pub(super) async fn wait(&self) {
        until(|| self.stage() != Stage::Running).await;
    }

    /// A failure is no error. What counts is whether the members stop, and a repeated command may fail because they are
    /// gone.
    fn end(&self, result: Result<(), Error>) {
        self.stage.set(if result.is_ok() { Stage::Succeeded } else { Stage::Failed });
        if let Err(error) = result {
            eprintln!("Warning: --stop-command has failed: {error}");
        }
    }
}
