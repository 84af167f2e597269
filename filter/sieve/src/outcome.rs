//! Results of a run.

use serde::Serialize;
use thiserror::Error;

use crate::{Action, Need};

/// Result of [`run`](crate::run).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Run {
    /// The chain has ended.
    Done(Outcome),
    /// The chain must run again after these lookups; never empty.
    Needs(Vec<Need>),
}

/// Decision of a chain. It is complete even after an error: carry out `actions` in any case.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// Actions in script order, with the implicit keep if it applies.
    pub actions: Vec<Action>,
    /// Ids to record once the delivery has succeeded (RFC 7352 §3).
    pub duplicates: Vec<DuplicateRecord>,
    /// Error that ended the chain. The failed script has no effect, the effects of earlier scripts
    /// remain, and `actions` has a keep (RFC 5228 §2.10.6).
    pub error: Option<RuntimeError>,
    /// Tests and actions in the order of evaluation, if [`Input::trace`](crate::Input::trace).
    pub trace: Vec<TraceEntry>,
    /// Work done, in the unit of [`Limits::steps_max`](crate::Limits::steps_max).
    pub steps: u64,
}

/// Identity of a message for the `duplicate` test, within one account. May be long: hash it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DuplicateId {
    /// `:handle`; empty by default.
    pub handle: String,
    /// Message-ID, or the value from `:header` or `:uniqueid`.
    pub id: String,
}

/// Request to remember an id: a new one, or a known one whose expiry `:last` renews.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DuplicateRecord {
    /// Id to remember.
    pub id: DuplicateId,
    /// Lifetime from now: 12 hours by default, 2 days at most.
    pub seconds: u64,
}

/// Failure of a script. Displays as `script "name", line 3: cause`.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("script {script:?}, line {line}: {message}")]
pub struct RuntimeError {
    /// Index in the chain of the script that failed, directly or in an `include`.
    pub chain_index: usize,
    /// Name of the script that `line` refers to, which may be an included one.
    pub script: String,
    /// Line, from 1.
    pub line: u32,
    /// Cause, on one line.
    pub message: String,
}

/// Test or action that a run evaluated. `mailrook sieve test --json` prints it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TraceEntry {
    /// Script name.
    pub script: String,
    /// Line, from 1.
    pub line: u32,
    /// Result of a test; `None` for a command.
    pub matched: Option<bool>,
    /// Explanation, such as `header: "Re: lunch" contains "lunch"`.
    pub text: String,
}
