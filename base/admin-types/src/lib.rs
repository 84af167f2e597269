//! Types that services report to administrators: findings, sessions, probes, queue IDs, sync reports and
//! [`metrics`].
//!
//! All but the metrics appear in the admin API's JSON and OpenAPI document, so their doc comments
//! are written for users of the API. Fields are only ever added.
//!
//! *Architecture Invariant:* this crate knows no admin operation, so a change to the admin API does
//! not rebuild the services.
#![allow(
    missing_docs,
    reason = "field names match the JSON; only those that need an explanation are documented"
)]

mod account_sync;
mod backend;
mod finding;
mod kept_mail;
pub mod metrics;
mod queue;
mod report;
mod session;

pub use account_sync::{
    AccountSyncChange, AccountSyncOptions, AccountSyncOutcome, AccountSyncProblem,
    AccountSyncReply, AccountSyncReport, AccountSyncRun, AccountSyncSelection, AccountSyncStatus,
    AccountSyncStep,
};
pub use backend::BackendProbe;
pub use finding::{Finding, FindingKind, Severity, Subsystem};
pub use kept_mail::KeptMailTotals;
pub use mailrook_types::RESTORE_STAGING_PREFIX;
pub use queue::*;
pub use report::ReportMailbox;
pub use session::{
    BrowserSessionInfo, SessionDetail, SessionInfo, SessionPage, SessionProtocol, SessionStall,
    SessionsEnded, UnreachedNode, format_duration_ms,
};
