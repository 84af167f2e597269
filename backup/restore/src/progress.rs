//! Progress line for a restore.

use std::{
    cell::Cell,
    io::{self, IsTerminal, Write},
    time::{Duration, Instant},
};

use mailrook_admin_cli::Context;
use mailrook_admin_server::RestoreMonitor;

/// Minimum interval between updates, unless a new phase starts.
const INTERVAL: Duration = Duration::from_millis(100);

/// Progress line on standard error, shown only on a terminal.
pub(super) struct Progress<'m> {
    monitor: Option<&'m RestoreMonitor>,
    is_shown: bool,
    shown: Cell<Option<Instant>>,
}

impl<'m> Progress<'m> {
    /// Creates a progress line for the output settings of `context`.
    pub(super) fn new(context: &Context) -> Progress<'m> {
        Progress {
            monitor: None,
            is_shown: !context.output.is_json() && io::stderr().is_terminal(),
            shown: Cell::new(None),
        }
    }

    /// Sends the progress to `monitor`, if there is one, instead of standard error.
    pub(super) fn or_monitor(mut self, monitor: Option<&'m RestoreMonitor>) -> Progress<'m> {
        self.monitor = monitor;
        self
    }

    /// Overwrites the progress line with new text.
    pub(super) fn show(&self, text: &str) {
        if let Some(monitor) = self.monitor {
            return monitor.report(text);
        }
        let is_due = self.shown.get().is_none_or(|at| at.elapsed() >= INTERVAL);
        if self.is_shown && is_due {
            self.shown.set(Some(Instant::now()));
            // A failure to show progress is harmless.
            let _ = write!(io::stderr(), "\r\x1b[K{text}");
        }
    }
}

impl Drop for Progress<'_> {
    fn drop(&mut self) {
        if self.shown.get().is_some() {
            let _ = write!(io::stderr(), "\r\x1b[K");
        }
    }
}
