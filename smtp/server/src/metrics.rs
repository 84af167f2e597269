//! SMTP server metrics.

pub(crate) use mailrook_hooks::smtp_filter::{add, count};

mailrook_hooks::counters! {
    /// Counters of the SMTP server since the start of the process. They never decrease.
    pub struct SmtpServerMetrics {
        /// Sessions that were started.
        sessions_started,
        /// Sessions that ended.
        sessions_ended,
        /// Messages accepted; with LMTP, for at least one recipient.
        messages_accepted,
        /// Total time that accepted messages took from the end of data to the reply.
        accept_microseconds,
        /// Messages rejected with 5yz after the end of data.
        messages_refused,
        /// Messages deferred with 4yz after the end of data.
        messages_deferred,
        /// Octets of all messages that were received completely.
        octets_received,
        /// Message copies delivered to mailboxes.
        copies_delivered,
        /// Duplicate copies suppressed because the transmission was a retry.
        copies_suppressed,
        /// Recipients accepted with 250.
        recipients_accepted,
        /// Recipients rejected with 5yz.
        recipients_refused,
        /// Recipients deferred with 4yz.
        recipients_deferred,
        /// MAIL and RCPT deferred because the client exceeds its rate limit.
        clients_over_rate,
        /// Relay attempts rejected.
        relays_refused,
        /// Inbound messages that were not forwarded because they claim a local domain in `From`
        /// without authentication.
        spoofed_rejected,
        /// Inbound messages rejected or held as spam because they would have been forwarded.
        spam_not_forwarded,
        /// Forwarded messages without an ARC seal, because the keys could not be read.
        forwards_unsealed,
        /// Successful AUTH attempts.
        logins_succeeded,
        /// Failed AUTH attempts.
        logins_failed,
        /// Sessions whose mail was accepted unfiltered because the filter panicked or timed out.
        filter_errors,
        /// Undeliverable recipients that a filter added to messages.
        additions_missed,
        /// Copies delivered to Junk mailboxes.
        copies_junk,
        /// Sessions that timed out.
        timeouts,
    }
}
