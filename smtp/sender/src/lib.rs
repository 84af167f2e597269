//! Runner of the queue for outgoing mail: it claims messages from the replicated queue and delivers them.
//!
//! Each shard has a [`ShardQueueWorker`](shard_worker), which claims jobs, renews their leases and stores the results. The
//! [`Dispatcher`](dispatcher) assigns the jobs of one destination to few connections. A [`MailTransport`] opens the
//! connections and sends the messages: by SMTP to another system, or directly to a local mailbox.
//! [`attempt_evaluation`] decides, without I/O, what a result means for the recipients and the sender.
//!
//! All state here may be lost at any time: the queue in the store is authoritative, and another front end takes over
//! the claims once their leases have expired.
//!
//! *Architecture Invariant:* the final dot of a message is sent only under a lease that [`JobLease::ensure_valid`] has
//! checked before. The acceptance by a remote is reported until the store has it, whoever holds the claim by then.

mod active_job;
pub mod attempt_evaluation;
mod attempt_log;
mod body;
mod commit;
mod delay_report;
mod delivery_confirmation;
mod delivery_result;
mod disclosed_recipient;
mod dispatcher;
mod dsn;
mod dsn_generator;
mod dsn_signer;
mod explanation;
mod final_replies;
mod forwarder;
mod give_up;
mod job_batches;
mod lease;
mod local_transport;
mod message_jobs;
mod metrics;
mod recovery;
mod report_text;
mod routing_transport;
mod runner;
mod schedule;
mod settings;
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
mod text_encoding;
mod transport;

pub use body::{BodyReadError, QueuedBodyReader};
pub use delivery_result::{AttemptResults, DeliveryDiagnostic, DeliveryResult};
pub use dsn_generator::DsnGenerator;
pub use dsn_signer::DsnSigner;
pub use final_replies::AwaitedReply;
pub use give_up::{GiveUpResult, give_up_jobs};
pub use job_batches::batch_jobs;
pub use lease::{JobLease, LeaseLostError};
pub use local_transport::LocalTransport;
pub use metrics::QueueRunnerMetrics;
pub use report_text::report_subject;
pub use routing_transport::RoutingTransport;
pub use runner::{QueueRunner, QueueRunnerHandle};
pub use schedule::RetrySchedule;
pub use settings::QueueRunnerSettings;
pub use smtp_connection::{ByteStream, SmtpConnection, TlsHandshake};
pub use smtp_transport::{
    SmtpRoute, SmtpTransport, SmtpTransportDependencies, SmtpTransportSettings, TlsReportCollector,
};
pub use srs_rewriter::SrsRewriter;
pub use system_users::{
    is_program_account, is_system_user, program_account, resolve_system_mail_reader,
};
pub use text_encoding::header_text;
pub use transport::{DeliveryAttempt, MailTransport, TransportConnection, UnreachableDestination};
