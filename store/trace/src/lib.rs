//! Records of what happened to messages (the trace) and of what administrators changed (the audit
//! log). Both are kept in the cluster-wide tables, so they outlive the node that wrote them.
//!
//! Sessions and the queue hand [`TraceEvent`]s to a [`Tracer`], which only buffers them. Code that
//! runs in their tasks adds steps with [`note`]. A [`Recorder`] writes the buffer in bulk, and
//! [`search()`] finds messages through an index. The module `layout` describes the stored form.
//!
//! Trace events are dropped, and counted, rather than delaying mail. Entries of the [`AuditLog`]
//! are written one by one, and retried until they are stored.
//!
//! *Architecture Invariant:* this crate knows no mail protocol and no admin command. Its callers
//! describe what happened, in text; decisions rest only on a step's topic and its [`StepCause`].

mod audit;
mod event;
mod layout;
mod notes;
mod outcome;
mod recorder;
mod search;
mod settings;
mod step_cause;
mod subject;
#[cfg(test)]
mod tests;
mod time_scan;
mod tracer;
mod writer;

pub use audit::{
    AUDIT_RETENTION, Actor, AuditEntry, AuditLog, AuditOutcome, AuditPage, read_audit,
};
pub use event::{Client, TraceEvent, TraceStep};
pub use notes::{note, note_for, take_notes};
pub use outcome::{CopyState, RecipientOutcome};
pub use recorder::Recorder;
pub use search::{
    SearchResult, SubaddressOwners, TraceQuery, TracedMessage, search, search_visible,
};
pub use settings::{RETENTION_DAYS_MAX, TraceSettings};
pub use step_cause::{StepCause, cite_rule};
pub use tracer::{EventClass, Tracer, TracerCounts};
