//! Queue runner for outbound mail: claims messages from the replicated queue and delivers them.
//!
//! Each shard has a [`ShardQueueWorker`](shard_worker), which claims jobs, renews their leases and
//! stores the results. The [`Dispatcher`](dispatcher) assigns each destination's jobs to a small
//! number of connections. A [`MailTransport`] opens the connections and sends the messages, either
//! by SMTP to a remote host, or to a local user: directly, or at a back end ([`BackendTransport`]).
//! [`attempt_evaluation`] decides, without I/O, what a result means for the recipients and the sender.
//! [`failure_rule`] decides where the copy of a failed recipient goes, so that it is never lost.
//! [`SenderPolicies`] hold an account's outbound mail, and choose its [`OutboundRoute`].
//! The [`TrafficShaper`] applies rates, and pauses the mail that providers throttle.
//! [`HeldMailSweep`] announces held mail to the postmaster, and lets it expire.
//!
//! All state here may be lost at any time: the queue in the store is authoritative, and another front end takes over
//! the claims once their leases have expired.
//!
//! *Architecture Invariant:* the final dot of a message is sent only after
//! [`JobLease::ensure_valid`] has checked the lease. Once a remote host has accepted a message, the
//! result is retried until the store has it, regardless of who holds the claim by then.

mod active_job;
mod admission;
pub mod attempt_evaluation;
mod attempt_log;
mod backend_transport;
mod body;
mod commit;
mod deferral_kind;
mod delay_report;
mod delivery_confirmation;
mod delivery_result;
mod disclosed_recipient;
mod dispatcher;
mod dsn;
mod dsn_generator;
mod dsn_message;
mod dsn_signer;
mod explanation;
pub mod failure_rule;
mod fairness;
mod final_replies;
mod forward_notice;
mod forwarder;
mod give_up;
mod hold_digest;
mod hold_review;
mod hourly_counters;
mod journal_retry;
mod junk_mailbox;
mod last_resort;
mod lease;
mod local_transport;
mod message_jobs;
mod metrics;
mod outbound_route;
mod postmaster;
mod quarantine;
mod queue_journal;
mod queue_summaries;
mod queued_provenance;
mod recovery;
mod report_text;
mod return_paths;
mod routing_transport;
mod runner;
mod schedule;
mod sender_policies;
mod settings;
mod shaping;
mod shard_worker;
mod smtp_connection;
mod smtp_transport;
mod srs;
mod srs_rewriter;
mod system_users;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod transport;
mod undeliverable;
mod unfinished_domains;

pub use backend_transport::{
    BackendTransport, RelayDenial, VerifiedResolution, forget_backend_users, record_backend_user,
    seen_backend_users, was_routed_to,
};
pub use body::{BodyReadError, QueuedBodyReader};
pub use deferral_kind::{awaits_postmaster, is_throttled};
pub use delivery_result::{AttemptResults, DeliveryDiagnostic, DeliveryResult};
pub use dsn_generator::DsnGenerator;
pub use dsn_message::{DsnMessage, DsnStatus, ReturnedContent, bounded_header};
pub use dsn_signer::DsnSigner;
pub use final_replies::AwaitedReply;
pub use give_up::{GiveUpResult, give_up_jobs};
pub use hold_digest::reason_of;
pub use hold_review::{
    Grace, HOLD_REVIEW_TICK, expiring_hold_problems, expiry_grace, hold_expiry, hook_hold,
    is_expiry_announced,
};
pub use hourly_counters::{CountedUnit, CounterName, HourlyCounters};
pub use junk_mailbox::junk_mailbox_name;
pub use lease::{JobLease, LeaseLostError};
pub use local_transport::LocalTransport;
pub use metrics::QueueRunnerMetrics;
pub use outbound_route::{NextHop, OutboundRoute};
pub use postmaster::postmaster_problem;
pub use quarantine::{
    QUARANTINE_TICK, is_quarantine_full, is_quarantine_full_for_users, measure_quarantine,
};
pub use queue_journal::{JOURNAL_REPORT_LIFETIME, QueueJournal, is_journal_report};
pub use queue_summaries::{
    ShardQueueSummaries, is_scheduled, job_pages, undeliverable_totals, with_timeout,
};
pub use return_paths::ReturnPaths;
pub use routing_transport::RoutingTransport;
pub use runner::{QueueRunner, QueueRunnerHandle};
pub use schedule::RetrySchedule;
pub use sender_policies::{
    HoldCause, HoldRecord, LimitIndex, LimitOverrides, RelayCredentials, RelayTls, RelayedSender,
    ReleaseCheck, SenderPolicies, SenderRelay, SendingHold, SendingHolds, SendingLimit,
    is_sent_for, retain_outbound, retain_redirected,
};
pub use settings::QueueRunnerSettings;
pub use shaping::{PauseScope, PausedProvider, Provider, TrafficShaper, retry_providers};
pub use smtp_connection::{ByteStream, SmtpConnection, TlsHandshake};
pub use smtp_transport::{
    MtaStsPolicyTable, RouteLogin, SmtpRoute, SmtpTransport, SmtpTransportDependencies,
    SmtpTransportSettings, TlsReportCollector,
};
pub use srs_rewriter::SrsRewriter;
pub use system_users::{
    is_program_account, is_system_user, program_account, resolve_system_mail_reader,
};
pub use transport::{DeliveryAttempt, MailTransport, TransportConnection, UnreachableDestination};
pub use undeliverable::{
    FailingTargets, FullStore, HeldMailSweep, UNDELIVERABLE_EXPIRY_TICK,
    UNDELIVERABLE_JOB_OVERHEAD, UNDELIVERABLE_RETENTION,
};
pub use unfinished_domains::{mark_domains, unfinished_domains};
