//! Progress indicators on standard error.

use std::io::{self, IsTerminal};

use indicatif::{ProgressBar, ProgressStyle};

use super::paint::harmless;

/// A progress bar that counts bytes, hidden unless standard error is a terminal.
pub(crate) fn byte_bar() -> ProgressBar {
    if !io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let style = ProgressStyle::with_template("{bar:40} {bytes}/{total_bytes} {bytes_per_sec}");
    ProgressBar::new(0).with_style(style.expect("the template is well formed"))
}

/// A line of text that reports progress. It is shown only on a terminal.
pub(crate) struct StatusLine(ProgressBar);

impl StatusLine {
    /// Creates the line.
    pub(crate) fn new() -> StatusLine {
        if !io::stderr().is_terminal() {
            return StatusLine(ProgressBar::hidden());
        }
        let style = ProgressStyle::with_template("{spinner} {msg}");
        let bar = ProgressBar::new_spinner();
        StatusLine(bar.with_style(style.expect("the template is well formed")))
    }

    /// Whether standard error is a terminal.
    pub(crate) fn is_shown(&self) -> bool {
        !self.0.is_hidden()
    }

    /// Replaces the text. `text` is called only if the line is shown.
    pub(crate) fn report(&self, text: impl FnOnce() -> String) {
        if self.is_shown() {
            self.0.set_message(harmless(text().as_bytes()));
            self.0.tick();
        }
    }

    /// Removes the line.
    pub(crate) fn clear(&self) {
        self.0.finish_and_clear();
    }
}
