//! Steps that any code in the task of a session or a delivery attempt adds to the message's trace.

use std::{cell::RefCell, fmt::Display};

use mailrook_types::Address;

use crate::{TraceStep, Tracer};

/// Maximum number of notes waiting to be attached to an event: two for each of the 10,000 accounts
/// that a message can reach, and some for the message.
const NOTES_MAX: usize = 21_000;

tokio::task_local! {
    static NOTES: Notes;
}

struct Notes {
    tracer: Tracer,
    steps: RefCell<Vec<TraceStep>>,
}

/// Adds a step to the trace of the message that the current task handles. It does nothing outside
/// [`Tracer::collect_notes`], or while tracing is off.
pub fn note(topic: &'static str, text: impl Display) {
    add(|| TraceStep::new(topic, text));
}

/// Like [`note`], for one recipient, by whose address the message can then be found.
pub fn note_for(topic: &'static str, address: &Address, text: impl Display) {
    add(|| TraceStep::for_address(topic, address, text));
}

/// Removes and returns the current task's notes.
pub fn take_notes() -> Vec<TraceStep> {
    NOTES.try_with(|notes| notes.steps.take()).unwrap_or_default()
}

fn add(step: impl FnOnce() -> TraceStep) {
    // Outside a scope, there is no message to trace.
    let _ = NOTES.try_with(|notes| {
        if notes.tracer.is_enabled() && notes.steps.borrow().len() < NOTES_MAX {
            let step = step();
            notes.steps.borrow_mut().push(step);
        }
    });
}

impl Tracer {
    /// Runs `work`, which may call [`note`] and [`take_notes`]. Tasks that it spawns may not.
    pub fn collect_notes<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        let notes = Notes { tracer: self.clone(), steps: RefCell::default() };
        NOTES.scope(notes, work)
    }

    /// Runs `work`, and records its notes for the message with this log id.
    pub async fn record_notes<F: Future>(&self, id: &str, work: F) -> F::Output {
        let noted = async {
            let output = work.await;
            self.record_steps(id, take_notes());
            output
        };
        self.collect_notes(noted).await
    }
}
