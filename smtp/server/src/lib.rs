//! SMTP server: mail from other systems (port 25), from users (587 and 465) and from a local mail system (LMTP).
//!
//! [`SmtpServer::serve`] runs a listener. Each connection is one session: `driver` does its I/O and answers the events
//! of [`mailrook_smtp_proto::SmtpSession`]; `policy` has the rules for the answers, one file each; `delivery` commits
//! the message to every recipient's mailbox before the client gets `250`.
//!
//! A front end holds no state that must last. When a session dies, it has either acknowledged a committed message, or
//! not acknowledged it, and then the client sends it again. Copies that were delivered are recognised by their
//! [key](mailrook_store_api::shard::DeduplicationKey).
//!
//! An [`SmtpFilter`](mailrook_mail_filter::SmtpFilter) judges mail, if one is configured; this crate does not know how.
//!
//! *Architecture Invariant:* this crate accesses the store only through the traits of `mailrook_store_api`, and decides
//! nothing about syntax or order of commands, which is the job of `mailrook_smtp_proto`.

mod acknowledgements;
mod auth;
mod client_usage_sync;
mod delivery;
mod direct_submission;
mod driver;
mod envelope_changes;
mod guarded_filter;
mod header_addresses;
mod input_buffer;
mod junk_mailbox;
mod mail_log;
mod memory_budget;
mod message_buffer;
mod message_preparation;
mod metrics;
mod outgoing;
mod policy;
mod read_deadlines;
mod relay_permission;
mod report_delivery;
mod server;
mod settings;
mod success_dsn;
mod trace;
mod transaction;

#[cfg(test)]
mod tests;

pub use client_usage_sync::ClientUsageSync;
pub use direct_submission::{DirectSubmission, SubmissionFence, SubmissionRefusal};
pub use metrics::SmtpServerMetrics;
pub use outgoing::{
    DomainSigner, OutgoingMailDependencies, SendingLimits, SignerLookup, separate_body,
};
pub use policy::{
    AddressRewriteRule, AuthorAddressPolicy, ClientRateLimits, HelloPolicy, local_domain,
};
pub use relay_permission::RelayPermission;
pub use server::{SmtpEndpoint, SmtpServer, SmtpServerDependencies, connection_refusal_reply};
pub use settings::{SmtpServerSettings, SmtpSessionTimeouts};

pub use mailrook_smtp_proto::{BareNewlinePolicy, SmtpServiceKind};
