//! Spam filter for inbound mail. Decides whether to reject a message or which mailbox to deliver it
//! to, and explains the decision.
//!
//! [`SpamFilter`] implements the SMTP server's [`SmtpFilter`](mailrook_hooks::smtp_filter::SmtpFilter). It
//! collects evidence about a client and its message, concurrently where possible, and passes it to
//! the rules in `rule`, each of which returns a score without doing I/O. The total score determines
//! the verdict, and a header field lists the rules that matched.
//!
//! - `inbound` collects the evidence and decides; `session` is called by the SMTP server.
//! - `client_lookup` checks the client when it connects: its host name, DNS lists, and reputation.
//! - `original_client` and `upstream` handle mail that comes through a gateway.
//! - [`Greylist`] defers suspicious mail until it is retried.
//! - [`ReputationStore`] counts the results of earlier mail, by domain and network.
//! - `standing` knows each user's reported and trusted senders; `personal` applies that to their copy.
//! - `spam_report` adds up the scores and explains them.
//!
//! The filter fails open: unavailable evidence adds no score and is listed in the header field, so
//! mail is accepted even if DNS or the cluster-wide tables are unreachable.
//!
//! *Architecture Invariant:* this crate delivers nothing and knows no sockets. It accesses the cluster's tables only
//! through [`SharedTables`](mailrook_store_api::SharedTables), and its own state may be lost at any time.

mod assessment;
mod background_task;
mod classification;
mod client_lookup;
mod colleagues;
mod confusable;
mod dmarc_report;
mod exemption;
mod filter;
mod greylist;
mod hook_adapter;
mod inbound;
mod metrics;
mod monitored_resolver;
mod original_client;
mod personal;
mod reputation;
mod reputation_subject;
mod rule;
mod session;
mod spam_report;
mod spam_score;
mod standing;
mod upstream;

#[cfg(test)]
mod tests;

pub use filter::{SpamFilter, SpamFilterDependencies};
pub use greylist::{Greylist, GreylistDecision};
pub use metrics::SpamFilterMetrics;
pub use reputation::{ReputationRecord, ReputationStore};
pub use reputation_subject::ReputationSubject;
pub use spam_score::SpamScore;
pub use standing::{StandingSink, authenticated_sender, forget_reports, remove_sender_history};

/// Entry points for `mailrook-fuzz`: the `Received` fields of a gateway, and recorded results.
#[doc(hidden)]
pub mod fuzzing {
    use std::net::IpAddr;

    use mailrook_net::IpNetwork;

    use crate::original_client::OriginalClient;
    pub use crate::standing::RecordedResults;

    /// Returns the address from which a gateway received a message.
    pub fn original_client(message: &[u8], gateway: &[IpNetwork]) -> Option<IpAddr> {
        OriginalClient::find(message, gateway).map(|client| client.address)
    }
}
