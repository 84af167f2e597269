//! Cluster-wide rate limits for clients on port 25.
//!
//! A client is an address as defined by [`mailrook_net::client_prefix_of`]. The check runs in
//! memory, without I/O: local messages are deducted from the client's token buckets immediately,
//! and messages at other front ends when those report them (see
//! [`ClientUsageSync`](crate::ClientUsageSync)). The limits keep one client from monopolizing the
//! front ends; they are not a spam filter. Mail over the limit is deferred, never rejected.

mod buckets;

use std::{
    net::IpAddr,
    time::{Duration, Instant},
};

use mailrook_config::SmtpConfig;
use mailrook_smtp_proto::{EnhancedCode, ReplyCode, SmtpReply};
use parking_lot::Mutex;
use tokio::sync::Notify;

use buckets::TokenBuckets;

/// Usage per client since the last sync: tokens consumed, and tokens left in the bucket.
pub(crate) type ClientUsage = Vec<(IpAddr, u32, i32)>;

/// Token buckets of all clients.
#[derive(Debug)]
pub(crate) struct RateLimiter {
    messages: Option<Mutex<TokenBuckets>>,
    recipients: Option<Mutex<TokenBuckets>>,
    changed: Notify,
}

impl RateLimiter {
    /// Creates a limiter whose limits per minute are also the burst sizes. Zero is unlimited.
    pub(crate) fn new(smtp: &SmtpConfig) -> RateLimiter {
        let buckets = |per_minute: u64| {
            let per_minute = u32::try_from(per_minute).unwrap_or(u32::MAX);
            (per_minute > 0).then(|| Mutex::new(TokenBuckets::new(per_minute)))
        };
        RateLimiter {
            messages: buckets(smtp.client_messages_per_minute),
            recipients: buckets(smtp.client_recipients_per_minute),
            changed: Notify::new(),
        }
    }

    /// Takes a token for a message. A client without an address, or an exempt one, has no limit.
    pub(crate) fn check_message(&self, client: Option<IpAddr>) -> Result<(), SmtpReply> {
        if take_token(self.messages.as_ref(), client) {
            return Ok(());
        }
        Err(SmtpReply::new(
            ReplyCode::MailboxBusy450,
            EnhancedCode::SECURITY,
            "too many messages from your address, try again later",
        ))
    }

    /// Takes a token for a recipient.
    pub(crate) fn check_recipient(&self, client: Option<IpAddr>) -> Result<(), SmtpReply> {
        if take_token(self.recipients.as_ref(), client) {
            return Ok(());
        }
        Err(SmtpReply::new(
            ReplyCode::MailboxBusy450,
            EnhancedCode::SECURITY,
            "too many recipients from your address, try again later",
        ))
    }

    /// Notifies the usage sync task that a client has connected.
    pub(crate) fn notify_activity(&self) {
        self.changed.notify_one();
    }

    /// Waits until a client has connected since the last call.
    pub(crate) async fn wait_for_activity(&self) {
        self.changed.notified().await;
    }

    /// Returns the usage to share with other front ends, and marks it as shared.
    pub(crate) fn take_unshared_usage(&self) -> [ClientUsage; 2] {
        let now = Instant::now();
        [&self.messages, &self.recipients].map(|buckets| {
            let changes = buckets.as_ref().map(|buckets| buckets.lock().take_unshared_usage(now));
            changes.unwrap_or_default()
        })
    }

    /// Applies usage that another front end reported some time ago.
    pub(crate) fn apply_remote_usage(&self, taken: [ClientUsage; 2], ago: Duration) {
        let now = Instant::now();
        for (buckets, taken) in [&self.messages, &self.recipients].into_iter().zip(taken) {
            if let Some(buckets) = buckets {
                buckets.lock().apply_remote_usage(taken, ago, now);
            }
        }
    }
}

fn take_token(buckets: Option<&Mutex<TokenBuckets>>, client: Option<IpAddr>) -> bool {
    match (buckets, client) {
        (Some(buckets), Some(client)) => buckets.lock().take(client, Instant::now()),
        _ => true,
    }
}
