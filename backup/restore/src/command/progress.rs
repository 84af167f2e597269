//! Progress line for a restore.

use std::{
    cell::Cell,
    io::{self, IsTerminal, Write},
    time::{Duration, Instant},
};

use mailrook_admin_cli::{Context, Output};

use crate::observer::RestoreObserver;

/// Minimum interval between updates, unless a new phase starts.
const INTERVAL: Duration = Duration::from_millis(100);

/// Progress line on standard error, shown only on a terminal.
pub struct Progress {
    output: Output,
    is_shown: bool,
    shown: Cell<Option<Instant>>,
}

impl Progress {
    /// Creates a progress line for the output settings of `context`.
    pub fn new(context: &Context) -> Progress {
        Progress {
            output: context.output,
            is_shown: !context.output.is_json() && io::stderr().is_terminal(),
            shown: Cell::new(None),
        }
    }

    /// Overwrites the progress line with new text.
    pub fn show(&self, text: &str) {
        let is_due = self.shown.get().is_none_or(|at| at.elapsed() >= INTERVAL);
        if self.is_shown && is_due {
            self.shown.set(Some(Instant::now()));
            // A failure to show progress is harmless.
            let _ = write!(io::stderr(), "\r\x1b[K{text}");
        }
    }

    /// Erases the line, to make room for other output.
    pub fn clear(&self) {
        if self.shown.take().is_some() {
            let _ = write!(io::stderr(), "\r\x1b[K");
        }
    }
}

impl RestoreObserver for Progress {
    fn progress(&self, text: &str) {
        self.show(text);
    }

    fn warn(&self, text: &str) {
        self.clear();
        self.output.warn(text);
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.clear();
    }
}
