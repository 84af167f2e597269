//! Sieve (RFC 5228) compiler and interpreter: scripts and a message in, actions out.
//!
//! [`compile`] checks a script and turns it into a [`Script`], which can be cached and shared
//! between threads. [`run`] evaluates a chain of scripts for one recipient and returns the
//! [`Action`]s to carry out. [`CAPABILITIES`] lists the extensions. Where the RFCs leave room, the
//! behaviour is Pigeonhole's.
//!
//! Some commands depend on stored state: mailboxes, duplicates, included scripts. A run that lacks
//! such state returns [`Run::Needs`]; the caller adds the answers to its [`Facts`] and runs again.
//!
//! ```text
//! let mut facts = Facts::default();
//! let outcome = loop {
//!     match run(&chain, &input, &mut facts) {
//!         Run::Done(outcome) => break outcome,
//!         Run::Needs(needs) => { /* facts.set_answer(..) or facts.set_script(..) for each */ }
//!     }
//! };
//! ```
//!
//! *Architecture Invariant:* pure functions with bounded time and memory ([`mod@limits`]). This
//! crate has no clock, storage or network, and sends nothing.

mod action;
mod address;
mod budget;
mod bytes;
mod capability;
mod compiler;
mod date;
mod diagnostic;
mod facts;
mod field;
mod flags;
mod input;
mod interpreter;
pub mod limits;
mod mailto;
mod matching;
mod message;
mod modifier;
mod outcome;
mod part;
mod program;
mod script;
mod set_compiler;
mod syntax;
#[cfg(test)]
mod tests;

pub use action::{Action, ActionKind, Notify, Store, Vacation};
pub use capability::{CAPABILITIES, NOTIFY_METHODS};
pub use compiler::compile;
pub use diagnostic::{CompileErrors, Diagnostic};
pub use facts::{Facts, Need, Question, ScriptRef};
pub use input::{ChainEntry, Envelope, Environment, Input};
pub use interpreter::run;
pub use jiff::tz::TimeZone as Tz;
pub use limits::Limits;
pub use message::Message;
pub use outcome::{DuplicateId, DuplicateRecord, Outcome, Run, RuntimeError, TraceEntry};
pub use script::{CompileOptions, Script};
pub use set_compiler::SetCompiler;
pub use syntax::{filing_targets, locate_mailbox_warnings, rename_mailboxes, written_mailboxes};
