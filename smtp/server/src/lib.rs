//! SMTP server for mail from remote hosts (port 25), from users (587 and 465) and from a local MTA
//! (LMTP).
//!
//! [`SmtpServer::serve`] runs a listener. Each connection is one session: `driver` does its I/O and
//! handles the events of [`mailrook_smtp_proto::SmtpSession`]; `policy` holds the rules for the
//! replies, one per file; `delivery` commits the message to every recipient's mailbox before the
//! client gets `250`.
//!
//! A front end holds no durable state. When a session dies, either it has acknowledged a committed
//! message, or it has not and the client retries. Copies that were already delivered are
//! deduplicated by their [key](mailrook_store_api::shard::DeduplicationKey).
//!
//! An [`SmtpFilter`](mailrook_hooks::smtp_filter::SmtpFilter), if configured, filters the mail; this crate
//! does not know how.
//!
//! *Architecture Invariant:* this crate accesses the store only through the traits of `mailrook_store_api`, and decides
//! nothing about syntax or order of commands, which is the job of `mailrook_smtp_proto`.

mod access_rules;
mod acknowledgements;
mod auth;
mod client_rights;
mod client_table;
mod client_usage_sync;
mod delivery;
mod direct_submission;
mod driver;
mod envelope_changes;
mod forwarder_watch;
mod guarded_filter;
mod header_addresses;
mod input_buffer;
mod journal;
mod mail_log;
mod message_buffer;
mod message_preparation;
mod message_trace;
mod metrics;
mod outgoing;
mod policy;
mod read_deadlines;
mod relay_permission;
mod reply_reader;
mod report_delivery;
mod server;
mod settings;
mod success_dsn;
mod trace;
mod transaction;

#[cfg(test)]
mod tests;

pub use access_rules::header_authors;
pub use client_rights::Right;
pub use client_usage_sync::ClientUsageSync;
pub use direct_submission::{DirectSubmission, SubmissionFence, SubmissionRefusal};
pub use forwarder_watch::ForwarderWatch;
pub use journal::{Journal, JournalDestination, QueuedMailJournal};
pub use metrics::SmtpServerMetrics;
pub use outgoing::{
    DomainSigner, DomainSigners, OutgoingMailDependencies, SendingLimits, SieveOutbound,
    SignerLookup, separate_body, withheld_signatures,
};
pub use policy::local_domain;
pub use relay_permission::RelayPermission;
pub use reply_reader::read_reply;
pub use server::{SmtpEndpoint, SmtpServer, SmtpServerDependencies, connection_refusal_reply};
pub use settings::{SmtpServerSettings, SmtpSessionTimeouts};

pub use mailrook_smtp_proto::SmtpServiceKind;
