//! Mail log: one line for each accepted message, and one for each rejected or deferred recipient.
//!
//! The lines answer "did the mail to Bob arrive?" and "why was it rejected?". Control characters
//! are removed from untrusted text, and lines about rejected recipients are rate-limited against
//! floods of guessed addresses. The same results go to the trace, which has its own limits.

use std::{fmt::Display, net::IpAddr, time::Instant};

use mailrook_pacing::LogLimiter;
use mailrook_smtp_proto::{ForwardPath, SmtpReply};
use mailrook_store_api::meta::LoginAccount;
use mailrook_types::{Address, ReversePath};
use tracing::{info, warn};

use crate::{
    message_trace::{TracedMessage, TracedSession, record_refusal},
    transaction::MailTransaction,
};

/// Maximum number of recipients listed in a message's log line, which is more than most messages
/// have.
const LOGGED_RECIPIENTS_MAX: usize = 50;

/// Maximum logged length of untrusted text, such as a reply or a long message id.
const TEXT_LEN_MAX: usize = 512;

/// Details of a message for the log, captured before delivery.
pub(crate) struct MessageLogEntry {
    from: ReversePath,
    to: Vec<String>,
    /// Total number of recipients, including those not listed.
    rcpts: usize,
    size: u64,
    message_id: String,
    /// Message details for the trace; `None` while tracing is off.
    traced: Option<Box<TracedMessage>>,
}

impl MessageLogEntry {
    fn new(transaction: &MailTransaction, size: u64, is_traced: bool) -> MessageLogEntry {
        let find_id = |octets: &[u8]| {
            let id = mailrook_mime::parse_header_fields(octets)
                .find(|field| field.has_name("Message-ID"))?;
            Some(printable(String::from_utf8_lossy(id.value.trim_ascii())))
        };
        let id = transaction.body.as_ref().and_then(|body| body.inspect(find_id));
        let recipients = &transaction.recipients;
        let named = recipients.iter().take(LOGGED_RECIPIENTS_MAX);
        MessageLogEntry {
            from: transaction.mail.reverse_path.clone(),
            to: named.map(|rcpt| rcpt.resolved.address.to_string()).collect(),
            rcpts: recipients.len(),
            traced: is_traced.then(|| Box::new(TracedMessage::new(transaction, size))),
            size,
            message_id: id.flatten().unwrap_or_default(),
        }
    }
}

/// Log for one client's mail.
pub(crate) struct MailLog<'a> {
    pub(crate) budget: &'a LogLimiter,
    pub(crate) client: Option<IpAddr>,
    pub(crate) user: Option<&'a LoginAccount>,
    pub(crate) session: &'a dyn TracedSession,
}

impl MailLog<'_> {
    /// Captures the details of a received message of `size` octets.
    pub(crate) fn entry(&self, transaction: &MailTransaction, size: u64) -> MessageLogEntry {
        MessageLogEntry::new(transaction, size, self.session.tracer().is_enabled())
    }

    /// Logs the result of a message, given one reply per recipient. `retried` holds the ascending
    /// indices of the recipients that already had the message.
    pub(crate) fn message(
        &self,
        mail: &str,
        mut message: MessageLogEntry,
        replies: &[SmtpReply],
        retried: &[usize],
    ) {
        if let Some(traced) = message.traced.take() {
            traced.record(self.session, mail, replies);
        }
        let MessageLogEntry { from, to, rcpts, size, message_id, traced: _ } = &message;
        for (is_retry, event) in [(false, "message accepted"), (true, "retry not stored again")] {
            let is_taken = |at: &usize| {
                let reply = replies.get(*at);
                reply.is_some_and(|reply| !reply.code.is_failure())
                    && retried.binary_search(at).is_ok() == is_retry
            };
            let taken = (0..*rcpts).filter(is_taken).count();
            if taken == 0 {
                continue;
            }
            let named = (0..to.len()).filter(is_taken).map(|at| to[at].as_str());
            let mut to = named.collect::<Vec<_>>().join(",");
            if *rcpts > LOGGED_RECIPIENTS_MAX {
                to.push_str(",...");
            }
            let (client, user) = (self.client(), self.user());
            info!(mail, %client, user, %from, to, rcpts = taken, size, message_id, "{event}");
        }
        for (to, reply) in to.iter().zip(replies) {
            if reply.code.is_failure() {
                self.refused(mail, Some(from), to, reply);
            }
        }
    }

    /// Logs a message that the session itself rejected.
    pub(crate) fn aborted(&self, message: MessageLogEntry, why: &'static str) {
        if let Some(traced) = message.traced {
            traced.record_aborted(self.session, why);
        }
        if self.has_room() {
            let (client, user) = (self.client(), self.user());
            let (from, to) = (&message.from, message.to.join(","));
            info!(%client, user, %from, to, why, "message rejected");
        }
    }

    /// Logs a recipient that was rejected or deferred at RCPT.
    pub(crate) fn refused_recipient(
        &self,
        from: Option<&ReversePath>,
        to: &ForwardPath,
        reply: &SmtpReply,
    ) {
        let to = match to {
            ForwardPath::Postmaster => "postmaster".to_owned(),
            ForwardPath::Address(address) => address.to_string(),
            ForwardPath::Local(local) => local.to_string(),
        };
        record_refusal(self.session, from, Some(&to), "RCPT", reply);
        self.refused("-", from, &to, reply);
    }

    /// Traces a client that was rejected before the greeting. The filter logs its reason.
    pub(crate) fn refused_client(&self, reply: &SmtpReply) {
        record_refusal(self.session, None, None, "connect", reply);
    }

    /// Logs a sender that was rejected or deferred at MAIL.
    pub(crate) fn refused_sender(&self, from: &ReversePath, reply: &SmtpReply) {
        record_refusal(self.session, Some(from), None, "MAIL", reply);
        if self.has_room() {
            let (client, user, reply) = (self.client(), self.user(), printable(reply));
            info!(%client, user, %from, reply, "sender rejected");
        }
    }

    /// Logs a rejected command line. `from` is the sender in that line or of the open transaction,
    /// and `to` is the recipient in that line.
    pub(crate) fn refused_command(
        &self,
        from: Option<&ReversePath>,
        to: Option<&Address>,
        line: &str,
        reply: &SmtpReply,
    ) {
        let to = to.map(Address::to_string);
        record_refusal(self.session, from, to.as_deref(), &printable(line), reply);
        if self.has_room() {
            let from = from.map_or_else(|| "-".to_owned(), ToString::to_string);
            let (client, user) = (self.client(), self.user());
            let (command, reply) = (printable(line), printable(reply));
            info!(%client, user, %from, command, reply, "command rejected");
        }
    }

    fn refused(&self, mail: &str, from: Option<&ReversePath>, to: &str, reply: &SmtpReply) {
        if !self.has_room() {
            return;
        }
        let from = from.map_or_else(|| "-".to_owned(), ToString::to_string);
        let (client, user, said) = (self.client(), self.user(), printable(reply));
        match reply.code.is_temporary() {
            true => info!(
                mail,
                %client,
                user,
                %from,
                to,
                reply = said,
                "recipient deferred"
            ),
            false => info!(
                mail,
                %client,
                user,
                %from,
                to,
                reply = said,
                "recipient rejected"
            ),
        }
    }

    fn has_room(&self) -> bool {
        match self.budget.try_take(Instant::now()) {
            Some(0) => true,
            Some(left_out) => {
                warn!(left_out, "rate limit reached: some rejections are not logged");
                true
            }
            None => false,
        }
    }

    /// Formats the client address as in the log lines for failed logins.
    fn client(&self) -> String {
        self.client.map_or_else(|| "-".to_owned(), |ip| ip.to_canonical().to_string())
    }

    fn user(&self) -> String {
        self.user.map_or_else(|| "-".to_owned(), |user| user.record.address.to_string())
    }
}

/// Text in one line, of limited length and without control characters.
fn printable(text: impl Display) -> String {
    let text = text.to_string();
    let mut shown = String::with_capacity(text.len().min(TEXT_LEN_MAX));
    for c in text.chars() {
        if shown.len() + c.len_utf8() > TEXT_LEN_MAX {
            break;
        }
        shown.push(if c.is_control() { ' ' } else { c });
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_writes_lines_of_his_own() {
        assert_eq!(printable("a\r\nb\u{1b}[2Jc"), "a  b [2Jc");
        assert_eq!(printable("\u{e9}".repeat(1_000)).len(), TEXT_LEN_MAX);
    }
}
