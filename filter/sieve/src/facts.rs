//! Stored state that a run depends on, fetched by the caller between runs.
//!
//! If a lookup result is missing, the run records the lookup, assumes "no" and continues, so one
//! round usually finds all the lookups that a script needs. The actions of that run are discarded.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::{CompileErrors, DuplicateId, Script};

/// Lookup that the caller must perform before the next run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Need {
    /// Answered with [`Facts::set_answer`].
    Answer(Question),
    /// Answered with [`Facts::set_script`].
    Script(ScriptRef),
}

/// Yes-or-no question about the recipient's account.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Question {
    /// True if the mailbox exists and accepts messages (RFC 5490 §3.1).
    MailboxExists(String),
    /// True if a mailbox has a special-use attribute (RFC 8579 §3).
    SpecialUseExists {
        /// Mailbox that must have the attribute; any if `None`.
        mailbox: Option<String>,
        /// Attribute such as `\Junk`, to be compared case-insensitively.
        attribute: String,
    },
    /// True if an earlier delivery recorded this id and it has not expired (RFC 7352 §3).
    Duplicate(DuplicateId),
}

/// Script named by `include` (RFC 6609 §3.2).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ScriptRef {
    /// True for `:global`, false for `:personal`.
    pub global: bool,
    /// Script name.
    pub name: String,
}

/// Lookup results for one message and one recipient. Also counts the rounds, so do not reuse it.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    pub(crate) answers: BTreeMap<Question, bool>,
    pub(crate) scripts: BTreeMap<ScriptRef, Option<Result<Arc<Script>, CompileErrors>>>,
    pub(crate) rounds: u32,
    /// Steps used by all rounds so far.
    pub(crate) steps: u64,
}

impl Facts {
    /// Answers a [`Need::Answer`].
    pub fn set_answer(&mut self, question: Question, answer: bool) {
        self.answers.insert(question, answer);
    }

    /// Answers a [`Need::Script`] with the result of compiling it; `None` if it does not exist.
    pub fn set_script(
        &mut self,
        reference: ScriptRef,
        script: Option<Result<Arc<Script>, CompileErrors>>,
    ) {
        self.scripts.insert(reference, script);
    }
}
