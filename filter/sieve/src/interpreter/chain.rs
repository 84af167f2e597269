//! Runs the scripts of a chain in turn, and combines their actions.

use std::collections::BTreeSet;

use super::actions::{INBOX, PendingAction, is_same_target};
use super::header::Header;
use super::variables::Variables;
use super::{Interpreter, Round};
use crate::budget::Budget;
use crate::field::Field;
use crate::limits::ROUNDS_MAX;
use crate::{
    Action, ActionKind, ChainEntry, Facts, Input, Outcome, Run, RuntimeError, Store, flags,
};

/// Runs a chain of scripts for one recipient. An empty chain yields the implicit keep.
///
/// The same arguments give the same result. After at most
/// [`ROUNDS_MAX`] calls with one `facts`, it is [`Run::Done`].
pub fn run(chain: &[ChainEntry<'_>], input: &Input<'_>, facts: &mut Facts) -> Run {
    facts.rounds = facts.rounds.saturating_add(1);
    let prefix = Field::parse_all(input.prefix);
    let mut round = Round {
        input,
        facts,
        is_last: facts.rounds >= ROUNDS_MAX || facts.steps > input.limits.steps_max,
        needs: Vec::new(),
        header: Header::new(&prefix, input.message),
        trace: Vec::new(),
    };
    let mut outcome = Chain::default().run(chain, &mut round);
    outcome.trace = round.trace;
    let needs = round.needs;
    facts.steps = facts.steps.saturating_add(outcome.steps);
    if needs.is_empty() { Run::Done(outcome) } else { Run::Needs(needs) }
}

/// Effects of the scripts that have ended without an error.
#[derive(Default)]
struct Chain {
    outcome: Outcome,
    /// Internal flags variable, which each script inherits.
    flags: Vec<u8>,
    /// Flags of explicit keeps that were left to a later script.
    deferred_flags: Vec<u8>,
    header: Option<std::sync::Arc<[u8]>>,
    is_keep_cancelled: bool,
    chain_index: usize,
    /// Index of the first of the scripts that are joined to the running one.
    joined_from: usize,
}

impl Chain {
    fn run<'r>(mut self, entries: &[ChainEntry<'r>], round: &mut Round<'r>) -> Outcome {
        for (index, entry) in entries.iter().enumerate() {
            self.chain_index = index;
            if let Err(error) = self.run_script(entry, round) {
                self.outcome.error = Some(error);
                self.is_keep_cancelled = false;
                break;
            }
            if index + 1 < entries.len() && !entry.joins_next && !self.defer_keep() {
                break;
            }
            if !entry.joins_next {
                self.joined_from = index + 1;
            }
        }
        self.finish()
    }

    fn run_script<'r>(
        &mut self,
        entry: &ChainEntry<'r>,
        round: &mut Round<'r>,
    ) -> Result<(), RuntimeError> {
        let budget = Budget::new(round.input.limits.steps_max);
        let mut interpreter = Interpreter {
            round,
            budget: &budget,
            chain_index: self.chain_index,
            top_level: entry.script,
            script: entry.script,
            script_name: entry.name,
            line: 1,
            variables: Variables::new(self.flags.clone()),
            include_stack: Vec::new(),
            included: BTreeSet::new(),
            include_count: 0,
            part: None,
            actions: Vec::new(),
            cancels_implicit_keep: false,
            duplicates: Vec::new(),
        };
        let ended = interpreter.block(&entry.script.commands);
        let header = ended.and_then(|_| interpreter.round.header.edited(&budget));
        self.outcome.steps = self.outcome.steps.saturating_add(budget.used());
        self.header = header.map_err(|message| RuntimeError {
            chain_index: self.chain_index,
            script: interpreter.script_name.into(),
            line: interpreter.line,
            message,
        })?;
        self.flags = interpreter.variables.flags;
        self.is_keep_cancelled |= interpreter.cancels_implicit_keep;
        if drops_message(&interpreter.actions) {
            self.withdraw_joined_mail();
        }
        self.outcome.actions.extend(interpreter.actions.into_iter().map(|pending| pending.action));
        for record in interpreter.duplicates {
            if !self.outcome.duplicates.iter().any(|other| other.id == record.id) {
                self.outcome.duplicates.push(record);
            }
        }
        Ok(())
    }

    /// Removes the redirects and replies of the earlier scripts that are joined to the running one.
    fn withdraw_joined_mail(&mut self) {
        self.outcome.actions.retain(|action| {
            action.chain_index < self.joined_from
                || !matches!(action.kind, ActionKind::Redirect { .. } | ActionKind::Vacation(_))
        });
    }

    /// Leaves the keep to the next script. Returns false if there is no keep.
    fn defer_keep(&mut self) -> bool {
        self.outcome.actions.retain(|action| match &action.kind {
            ActionKind::Store(store) if store.keep => {
                self.deferred_flags.extend(format!(" {}", store.flags.join(" ")).bytes());
                self.is_keep_cancelled = false;
                false
            }
            _ => true,
        });
        !self.is_keep_cancelled
    }

    /// Adds the implicit keep, and resolves repetitions and conflicts between scripts.
    fn finish(mut self) -> Outcome {
        let mut all = std::mem::take(&mut self.outcome.actions);
        if !self.is_keep_cancelled {
            all.push(self.implicit_keep());
        }
        // A message that was stored cannot be refused, and one that is refused gets no reply.
        let is_stored = all.iter().any(|action| matches!(action.kind, ActionKind::Store(_)));
        let is_rejected =
            !is_stored && all.iter().any(|action| matches!(action.kind, ActionKind::Reject { .. }));
        let actions = &mut self.outcome.actions;
        for action in all {
            match action.kind {
                ActionKind::Reject { .. } if is_stored => continue,
                ActionKind::Vacation(_) if is_rejected => continue,
                _ => {}
            }
            let first = actions.iter_mut().find(|first| is_same_target(&first.kind, &action.kind));
            match (first.map(|first| &mut first.kind), &action.kind) {
                // `fileinto "INBOX"` names its mailbox, so it wins over a keep.
                (Some(ActionKind::Store(first)), ActionKind::Store(store)) => {
                    first.keep &= store.keep
                }
                (Some(_), _) => {}
                (None, _) => actions.push(action),
            }
        }
        self.outcome
    }

    fn implicit_keep(&self) -> Action {
        let flags = flags::normalize(&[&self.flags[..], &self.deferred_flags].concat(), b"");
        Action {
            kind: ActionKind::Store(Store {
                mailbox: INBOX.into(),
                keep: true,
                flags: flags::to_names(&flags),
                ..Store::default()
            }),
            chain_index: self.chain_index,
            line: 0,
            header: self.header.clone(),
        }
    }
}

/// True if a script discards or rejects the message, and stores no copy.
fn drops_message(actions: &[PendingAction]) -> bool {
    let kinds = || actions.iter().map(|pending| &pending.action.kind);
    kinds().any(|kind| matches!(kind, ActionKind::Discard | ActionKind::Reject { .. }))
        && !kinds().any(|kind| matches!(kind, ActionKind::Store(_)))
}
