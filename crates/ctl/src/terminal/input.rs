//! Input from the terminal: confirmations, hidden passwords, and single keys.

use std::io::{self, BufRead, IsTerminal, Read, Write};
use std::os::fd::AsFd;

use nix::sys::signal::{SigSet, SigmaskHow, Signal, raise};
use quorate_etcd_files::text::Lines;
use quorate_os::SignalWatch;
use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcsetattr,
};
use tokio::task::JoinHandle;

use crate::error::Error;

/// Asks whether to apply the changes that were shown. Fails unless the user agrees.
pub(crate) fn confirm_changes() -> Result<(), Error> {
    if !io::stdin().is_terminal() {
        let text = "--yes is needed to apply changes without a terminal; nothing was changed";
        return Err(Error::BadArgs(text.to_owned()));
    }
    match agrees("Apply these changes?")? {
        true => Ok(()),
        false => Err(Error::General("nothing was changed".to_owned())),
    }
}

/// Asks `question` on the terminal. Anything but yes means no.
pub(crate) fn agrees(question: &str) -> io::Result<bool> {
    eprint!("{question} [y/N] ");
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    Ok(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"))
}

/// Runs `ask` on another thread, so that the command keeps working while it waits for the answer.
pub(crate) async fn in_background<T: Send + 'static>(
    ask: impl FnOnce() -> T + Send + 'static,
) -> T {
    #[expect(clippy::disallowed_methods, reason = "a client is never simulated")]
    tokio::task::spawn_blocking(ask).await.expect("asking does not panic")
}

/// Prompts on `out`, and reads a line without echoing it.
pub(crate) fn ask_hidden(prompt: &str, out: &mut dyn Write) -> io::Result<String> {
    out.write_all(prompt.as_bytes())?;
    out.flush()?;
    let stdin = io::stdin();
    let answer = read_hidden(&stdin, &mut stdin.lock());
    // Print a newline, because the one that the user typed was not echoed.
    out.write_all(b"\n")?;
    out.flush()?;
    let Some(line) = answer? else {
        raise(Signal::SIGINT)?;
        // This line is reached only if the command has a handler for SIGINT. Otherwise the signal has killed the
        // process.
        return Err(interrupted());
    };
    Ok(line.trim().to_owned())
}

fn interrupted() -> io::Error {
    io::Error::other("interrupted")
}

/// Blocks signals while terminal echo is off. Otherwise a signal could kill the process and leave the terminal without
/// echo.
///
/// Other threads would still receive the signals, so commands ask for passwords before they start threads.
struct BlockedSignals {
    watch: SignalWatch,
    before: SigSet,
}

impl BlockedSignals {
    fn new() -> io::Result<BlockedSignals> {
        let ending = [Signal::SIGHUP, Signal::SIGINT, Signal::SIGQUIT, Signal::SIGTERM];
        let ending: SigSet = ending.into_iter().collect();
        let watch = SignalWatch::new(&ending)?;
        Ok(BlockedSignals { watch, before: ending.thread_swap_mask(SigmaskHow::SIG_BLOCK)? })
    }

    /// Waits until `terminal` has a line. Fails if a signal arrives first.
    fn wait_for_line(&self, terminal: &impl AsFd) -> io::Result<()> {
        if self.watch.wait_for_input(terminal.as_fd())? { Ok(()) } else { Err(interrupted()) }
    }
}

impl Drop for BlockedSignals {
    fn drop(&mut self) {
        // This fails only for invalid arguments.
        self.before.thread_set_mask().ok();
    }
}

/// Reads a line with the echo of `terminal` turned off; `None` if the user pressed Ctrl-C. During the read, Ctrl-C
/// raises no signal, because a signal would kill the process before echo is restored.
fn read_hidden(terminal: &impl AsFd, input: &mut impl BufRead) -> io::Result<Option<String>> {
    let Ok(shown) = tcgetattr(terminal) else {
        // There is no terminal, and therefore no echo.
        return Ok(Some(Lines::new(input).next_line()?.unwrap_or_default()));
    };
    let interrupt = shown.special_codes[SpecialCodeIndex::VINTR];
    let mut hidden = shown.clone();
    hidden.local_modes.remove(LocalModes::ECHO | LocalModes::ISIG);
    // Make Ctrl-C end the line, because the terminal delivers only complete lines.
    hidden.special_codes[SpecialCodeIndex::VEOL] = interrupt;
    let signals = BlockedSignals::new()?;
    tcsetattr(terminal, OptionalActions::Flush, &hidden)?;
    let line =
        signals.wait_for_line(terminal).and_then(|()| read_through(&[b'\n', interrupt], input));
    tcsetattr(terminal, OptionalActions::Flush, &shown)?;
    // Unblock the signals. A signal that arrived during the read takes effect now.
    drop(signals);
    let line = line?;
    if line.last() == Some(&interrupt) {
        return Ok(None);
    }
    String::from_utf8(line).map(Some).map_err(io::Error::other)
}

/// Reads up to and including one of the bytes in `ends`.
fn read_through(ends: &[u8], input: &mut impl BufRead) -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    for byte in input.bytes() {
        line.push(byte?);
        if line.last().is_some_and(|last| ends.contains(last)) {
            break;
        }
    }
    Ok(line)
}

/// Reads single key presses, without waiting for Enter. The terminal is restored on drop.
pub(crate) struct Keys {
    before: Option<Termios>,
    /// The thread that waits for the next key.
    reading: Option<JoinHandle<Option<u8>>>,
    /// Whether standard input has ended.
    has_ended: bool,
}

impl Keys {
    /// Turns off line buffering (canonical mode) and echo.
    pub(crate) fn new() -> Keys {
        let stdin = io::stdin();
        let before = tcgetattr(&stdin).ok();
        if let Some(before) = &before {
            let mut changed = before.clone();
            changed.local_modes.remove(LocalModes::ECHO | LocalModes::ICANON);
            // Ignore a failure: keys then arrive only after Enter.
            tcsetattr(&stdin, OptionalActions::Now, &changed).ok();
        }
        Keys { before, reading: None, has_ended: false }
    }

    /// Waits for a key press. Never completes if standard input has ended. Cancel-safe.
    pub(crate) async fn next(&mut self) -> u8 {
        if self.has_ended {
            return std::future::pending().await;
        }
        #[expect(clippy::disallowed_methods, reason = "a client is never simulated")]
        let reading = self.reading.get_or_insert_with(|| {
            tokio::task::spawn_blocking(|| {
                let mut key = [0];
                io::stdin().read_exact(&mut key).ok().map(|()| key[0])
            })
        });
        let key = reading.await;
        self.reading = None;
        if let Ok(Some(key)) = key {
            return key;
        }
        self.has_ended = true;
        std::future::pending().await
    }
}

impl Drop for Keys {
    fn drop(&mut self) {
        if let Some(before) = &self.before {
            // Ignore errors: a terminal that is gone does not need to be restored.
            tcsetattr(io::stdin(), OptionalActions::Now, before).ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::BufReader;
    use std::thread;

    use futures_util::FutureExt;
    use rustix::pty::{OpenptFlags, ioctl_tiocgptpeer, openpt, unlockpt};

    use super::*;

    /// Regression: `top` without standard input panicked at its second update.
    #[tokio::test]
    async fn no_key_follows_the_end_of_input() {
        #[expect(clippy::disallowed_methods, reason = "a client is never simulated")]
        let reading = tokio::spawn(async { None });
        while !reading.is_finished() {
            tokio::task::yield_now().await;
        }
        let mut keys = Keys { before: None, reading: Some(reading), has_ended: false };
        for _ in 0..2 {
            assert_eq!(keys.next().now_or_never(), None);
        }
    }

    #[test]
    fn ctrl_c_at_a_prompt_restores_the_echo() {
        let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY;
        let mut user = File::from(openpt(flags).unwrap());
        unlockpt(&user).unwrap();
        let terminal = File::from(ioctl_tiocgptpeer(&user, flags).unwrap());
        let echoes = || tcgetattr(&terminal).unwrap().local_modes.contains(LocalModes::ECHO);
        for (typed, answer) in [("secret\n", Some("secret\n")), ("sec\x03", None)] {
            let read = thread::scope(|scope| {
                let prompt = scope.spawn(|| read_hidden(&terminal, &mut BufReader::new(&terminal)));
                while echoes() && !prompt.is_finished() {
                    thread::yield_now();
                }
                user.write_all(typed.as_bytes()).unwrap();
                prompt.join().unwrap().unwrap()
            });
            assert_eq!(read.as_deref(), answer);
            assert!(echoes());
        }
    }
}
