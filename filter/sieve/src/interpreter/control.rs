//! Blocks, conditionals, loops (RFC 5703 §3) and includes (RFC 6609 §3).

use super::Interpreter;
use crate::budget::{Fallible, OPERATION_STEPS};
use crate::bytes::quoted;
use crate::limits::{INCLUDE_DEPTH_MAX, INCLUDES_MAX};
use crate::program::{Block, Command, CommandKind, Test, Text};
use crate::{Need, Script, ScriptRef};

/// Control flow after a command.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Flow {
    Next,
    /// Breaks out of the innermost loop and this number of enclosing loops.
    Break(usize),
    Return,
    Stop,
}

impl<'r> Interpreter<'_, 'r> {
    pub(super) fn block(&mut self, block: &'r [Command]) -> Fallible<Flow> {
        for command in block {
            self.line = command.line;
            self.budget.charge(OPERATION_STEPS)?;
            let flow = match &command.kind {
                CommandKind::If(branches) => self.conditional(branches),
                CommandKind::ForEveryPart(block) => self.for_every_part(block),
                CommandKind::Include { script, once, optional } => {
                    self.include(script, *once, *optional)
                }
                CommandKind::Break(outer) => Ok(Flow::Break(*outer)),
                CommandKind::Return => Ok(Flow::Return),
                CommandKind::Stop => {
                    self.trace(None, || "stop".into());
                    Ok(Flow::Stop)
                }
                CommandKind::Error(message) => self.fail(message),
                CommandKind::Change(change) => self.change(change).map(|()| Flow::Next),
                CommandKind::Action(action) => self.act(action).map(|()| Flow::Next),
            }?;
            if flow != Flow::Next {
                return Ok(flow);
            }
        }
        Ok(Flow::Next)
    }

    fn conditional(&mut self, branches: &'r [(Test, Block)]) -> Fallible<Flow> {
        for (test, block) in branches {
            if self.test(test)? {
                return self.block(block);
            }
        }
        Ok(Flow::Next)
    }

    fn fail(&self, message: &Text) -> Fallible<Flow> {
        Err(format!("the script reports the error {}", quoted(&self.expand(message)?)))
    }

    /// Iterates over all parts of the message or, in a nested loop, over the descendants of the
    /// current part.
    fn for_every_part(&mut self, block: &'r [Command]) -> Fallible<Flow> {
        let (outer, parts) = (self.part, self.round.input.message.parts());
        let mut flow = Flow::Next;
        for index in outer.map_or(0..parts.len(), |outer| outer + 1..parts[outer].end) {
            self.budget.charge(OPERATION_STEPS)?;
            self.part = Some(index);
            flow = self.block(block)?;
            if flow != Flow::Next {
                break;
            }
        }
        self.part = outer;
        Ok(match flow {
            Flow::Break(0) => Flow::Next,
            Flow::Break(outer) => Flow::Break(outer - 1),
            flow => flow,
        })
    }

    fn include(&mut self, reference: &'r ScriptRef, once: bool, optional: bool) -> Fallible<Flow> {
        let Some(script) = self.script_to_include(reference, once, optional)? else {
            return Ok(Flow::Next);
        };
        self.trace(None, || format!("include {:?}", reference.name));
        self.included.insert(reference);
        self.include_stack.push(reference);
        let scope = std::mem::take(&mut self.variables.scope);
        let outer = (self.script, self.script_name, self.line);
        (self.script, self.script_name) = (script, &reference.name);
        let flow = self.block(&script.commands)?;
        (self.script, self.script_name, self.line) = outer;
        self.variables.scope = scope;
        self.include_stack.pop();
        Ok(if flow == Flow::Stop { flow } else { Flow::Next })
    }

    /// Returns `None` if the `include` is to be skipped.
    fn script_to_include(
        &mut self,
        reference: &ScriptRef,
        once: bool,
        optional: bool,
    ) -> Fallible<Option<&'r Script>> {
        if once && self.included.contains(reference) {
            return Ok(None);
        }
        self.include_count += 1;
        if self.include_count > INCLUDES_MAX {
            return Err(format!("more than {INCLUDES_MAX} includes"));
        }
        let location = if reference.global { "global" } else { "personal" };
        let failure = |cause: &str| {
            Err(format!("the included {location} script {:?} {cause}", reference.name))
        };
        let script = match self.round.facts.scripts.get(reference) {
            None => return self.request(Need::Script(reference.clone())).map(|()| None),
            Some(None) if optional => return Ok(None),
            Some(None) => return failure("does not exist"),
            Some(Some(Err(errors))) => {
                let first = errors.0.first().map(ToString::to_string).unwrap_or_default();
                return failure(&format!("has an error: {first}"));
            }
            Some(Some(Ok(script))) => script,
        };
        let is_running = script.fingerprint == self.top_level.fingerprint
            || self.include_stack.contains(&reference);
        match is_running {
            true if once => Ok(None),
            true => failure("includes itself"),
            false if self.include_stack.len() == INCLUDE_DEPTH_MAX => {
                failure(&format!("is nested more than {INCLUDE_DEPTH_MAX} deep"))
            }
            false => Ok(Some(script)),
        }
    }
}
