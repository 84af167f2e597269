//! Evaluates compiled scripts. An [`Interpreter`] runs one script of the chain, with its includes.

mod actions;
mod chain;
mod changes;
mod comparisons;
mod conditions;
mod control;
mod header;
mod notify;
mod variables;

pub use chain::run;

use std::collections::BTreeSet;

use crate::budget::{Budget, Fallible};
use crate::limits::{QUESTIONS_MAX, TRACE_ENTRIES_MAX};
use crate::{DuplicateRecord, Facts, Input, Need, Question, Script, ScriptRef, TraceEntry};
use actions::PendingAction;
use header::Header;
use variables::Variables;

/// State that passes from one script of the chain to the next.
struct Round<'r> {
    input: &'r Input<'r>,
    facts: &'r Facts,
    /// True in the last round, after which the caller performs no more lookups.
    is_last: bool,
    needs: Vec<Need>,
    header: Header<'r>,
    trace: Vec<TraceEntry>,
}

struct Interpreter<'i, 'r> {
    round: &'i mut Round<'r>,
    budget: &'i Budget,
    chain_index: usize,
    /// Script at the start of the chain entry.
    top_level: &'r Script,
    /// Script and line being evaluated. After an error, they identify its location.
    script: &'r Script,
    script_name: &'r str,
    line: u32,
    variables: Variables,
    /// Scripts whose `include` has not ended, outermost first.
    include_stack: Vec<&'r ScriptRef>,
    included: BTreeSet<&'r ScriptRef>,
    include_count: usize,
    /// Index of the part that the innermost `foreverypart` is at.
    part: Option<usize>,
    actions: Vec<PendingAction>,
    cancels_implicit_keep: bool,
    duplicates: Vec<DuplicateRecord>,
}

impl Interpreter<'_, '_> {
    /// Returns the answer to a question, or "no" until the caller has fetched it.
    fn ask(&mut self, question: Question) -> Fallible<bool> {
        match self.round.facts.answers.get(&question) {
            Some(answer) => Ok(*answer),
            None => self.request(Need::Answer(question)).map(|()| false),
        }
    }

    fn request(&mut self, need: Need) -> Fallible<()> {
        let round = &mut *self.round;
        if round.is_last {
            return Err(
                "too many lookups in a dependency chain of mailboxes, duplicates or includes"
                    .into(),
            );
        }
        self.budget.charge_parsing(round.needs.len())?;
        if round.needs.contains(&need) {
            return Ok(());
        }
        let is_question = |need: &&Need| matches!(need, Need::Answer(_));
        let asked = round.facts.answers.len() + round.needs.iter().filter(is_question).count();
        if is_question(&&need) && asked >= QUESTIONS_MAX {
            return Err(format!("more than {QUESTIONS_MAX} lookups of mailboxes and duplicates"));
        }
        round.needs.push(need);
        Ok(())
    }

    fn is_tracing(&self) -> bool {
        self.round.input.trace && self.round.trace.len() < TRACE_ENTRIES_MAX
    }

    fn trace(&mut self, matched: Option<bool>, text: impl FnOnce() -> String) {
        if self.is_tracing() {
            self.round.trace.push(TraceEntry {
                script: self.script_name.into(),
                line: self.line,
                matched,
                text: text(),
            });
        }
    }
}
