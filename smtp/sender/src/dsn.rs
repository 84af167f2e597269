//! Content of the queue runner's DSNs: a [`PendingDsn`] becomes a [`DsnMessage`].
//!
//! The human-readable part identifies the message, lists the recipients with an explanation for
//! each, and then quotes the remote hosts' replies.

use std::fmt::Write as _;

use mailrook_store_api::shard::{ClaimedDeliveryJob, QueuedMessageOrigin, TransportRequirements};
use mailrook_types::{Address, Domain, Timestamp};

use crate::{
    attempt_evaluation::{DsnAction, DsnRecipient, PendingDsn},
    disclosed_recipient::{DisclosedRecipient, replace_word},
    dsn_message::{DsnMessage, DsnStatus, ReturnedContent},
    explanation::{explain_forward_status, explain_status},
    report_text::{MessageTitle, format_duration, wrap_text},
    settings::{RETURNED_ON_REQUEST_MAX, RETURNED_WHOLE_MAX},
    srs,
};

/// Maximum number of recipients whose remote replies are quoted in the human-readable part. The
/// machine-readable part covers all recipients.
const QUOTED_RECIPIENTS_MAX: usize = 100;

/// Size of the message if the DSN returns it in full, or `None` if it returns only the header
/// (RFC 3461 §4.3).
pub(crate) fn returned_message_len(dsn: &PendingDsn, job: &ClaimedDeliveryJob) -> Option<u32> {
    let failed = dsn.recipients.iter().any(|line| line.action == DsnAction::Failed);
    let most = match job.envelope.return_full {
        // RFC 3461 §6.2: only a failure DSN returns the full message.
        _ if !failed => return None,
        // RFC 8689 §5: the return path may be less protected than the forward path.
        _ if job.envelope.requirements.require_tls => return None,
        Some(false) => return None,
        Some(true) => RETURNED_ON_REQUEST_MAX,
        None => RETURNED_WHOLE_MAX,
    };
    (job.size <= most).then_some(job.size)
}

/// Input for generating a DSN.
pub(crate) struct DsnWriter<'a> {
    pub(crate) hostname: &'a Domain,
    pub(crate) job: &'a ClaimedDeliveryJob,
    pub(crate) dsn: &'a PendingDsn,
    pub(crate) now: Timestamp,
    /// Original message or its header, to be returned in the DSN; `None` if it was unreadable.
    pub(crate) returned: Option<ReturnedContent<'a>>,
}

impl DsnWriter<'_> {
    /// Generates the DSN, and returns it with its transport requirements.
    pub(crate) fn write(&self) -> (Vec<u8>, TransportRequirements) {
        let envelope = &self.job.envelope;
        let message = DsnMessage {
            hostname: self.hostname,
            to: self.sender(),
            subject_prefix: self.worst().subject_prefix(),
            id: format!("{}.{}", envelope.log_id, self.now.0),
            now: self.now,
            envid: envelope.envid.as_deref(),
            arrival: envelope.received,
            is_global: self.needs_smtputf8(),
            text: self.words(),
            recipients: self.dsn.recipients.iter().map(|line| self.status(line)).collect(),
            returned: self.returned,
        };
        message.write(envelope.requirements.require_tls)
    }

    /// True if the DSN contains addresses that require SMTPUTF8 along the entire return path
    /// (RFC 6531). A sender who used such an address supports SMTPUTF8. A sender who used an ASCII
    /// address that forwards to one may not, and would never receive the DSN.
    fn needs_smtputf8(&self) -> bool {
        let ascii = |address: &Address| address.to_string().is_ascii();
        let has_seen = |line: &DsnRecipient| match &line.recipient.original_recipient {
            Some((_, original)) => !original.is_ascii(),
            None => !ascii(&line.recipient.address),
        };
        !ascii(&self.dsn.to) || self.dsn.recipients.iter().any(has_seen)
    }

    fn worst(&self) -> DsnAction {
        let actions = self.dsn.recipients.iter().map(|line| line.action);
        actions.min().unwrap_or(DsnAction::Failed)
    }

    fn known<'l>(&self, line: &'l DsnRecipient) -> DisclosedRecipient<'l> {
        DisclosedRecipient::new(&line.recipient, self.job.envelope.origin)
    }

    /// Original sender of the message, instead of the SRS address of a forwarded one. `None` if it
    /// can only be looked up in the store.
    fn sender(&self) -> Option<Address> {
        match srs::is_srs_address(&self.dsn.to) {
            true => srs::claimed_sender(&self.dsn.to),
            false => Some(self.dsn.to.clone()),
        }
    }

    /// Returns a remote host's reply text, with forwarding targets unknown to the sender redacted.
    fn said(&self, line: &DsnRecipient, text: &str) -> String {
        let told = self.known(line).redact(text);
        match (srs::is_srs_address(&self.dsn.to), self.sender()) {
            (true, Some(sender)) => {
                replace_word(&told, &self.dsn.to.to_string(), &sender.to_string())
            }
            _ => told.into_owned(),
        }
    }

    /// True if the result is that of a forwarding target, not of the address that the DSN names.
    fn is_about_target(&self, line: &DsnRecipient) -> bool {
        let is_forward = matches!(
            self.job.envelope.origin,
            QueuedMessageOrigin::Forward | QueuedMessageOrigin::LocalRedirect(_)
        );
        is_forward && self.known(line).is_forwarded()
    }

    /// The locally generated explanation. It names the remote host, so it is replaced with a
    /// generic one if the recipient's address is hidden.
    fn reason(&self, line: &DsnRecipient) -> String {
        match &line.status.reason {
            Some(_) if self.is_about_target(line) => {
                "Mail to this address is forwarded, and forwarding failed.".to_owned()
            }
            Some(reason) => self.said(line, reason),
            None => String::new(),
        }
    }

    /// Builds the human-readable part of the DSN.
    fn words(&self) -> String {
        let mut out = format!("This is the mail system at {}.\r\n", self.hostname);
        let message = MessageTitle::new(
            self.returned.map_or(&[][..], ReturnedContent::octets),
            self.job.envelope.received,
        );
        let until = self.job.envelope.expires.rfc5322_date();
        for action in
            [DsnAction::Failed, DsnAction::Delayed, DsnAction::Relayed, DsnAction::Delivered]
        {
            let lines = || self.dsn.recipients.iter().filter(|line| line.action == action);
            if lines().next().is_none() {
                continue;
            }
            let words = match action {
                DsnAction::Failed => format!("{message} could not be delivered to:"),
                DsnAction::Delayed => format!(
                    "{message} has not yet been delivered to the recipients below. Delivery will \
                     be retried until {until}. You do not need to resend it."
                ),
                DsnAction::Relayed => {
                    format!(
                        "{message} was relayed to a server that does not send delivery notifications, for:"
                    )
                }
                DsnAction::Delivered => format!("{message} was delivered to:"),
            };
            push(&mut out, format_args!("\r\n{}", wrap_text(&words, "")));
            for line in lines() {
                self.explained(&mut out, line);
            }
        }
        self.quoted(&mut out);
        out
    }

    /// Describes the result for one recipient.
    fn explained(&self, out: &mut String, line: &DsnRecipient) {
        let known = self.known(line);
        push(out, format_args!("\r\n  {}\r\n", known.address()));
        if matches!(line.action, DsnAction::Relayed | DsnAction::Delivered) {
            return;
        }
        let explanation = match self.is_about_target(line) {
            true => explain_forward_status(&line.status),
            false => explain_status(&line.status, known.domain()),
        };
        let mut words = explanation.unwrap_or_else(|| self.reason(line));
        if let Some(tried_for) = line.tried_for {
            words += &format!(
                " Delivery was retried for {} and has been abandoned: the message will not arrive.",
                format_duration(tried_for)
            );
        }
        out.push_str(&wrap_text(&words, "    "));
    }

    /// Appends the technical details for support staff: remote replies and local connection errors.
    fn quoted(&self, out: &mut String) {
        let failed =
            |line: &&DsnRecipient| matches!(line.action, DsnAction::Failed | DsnAction::Delayed);
        let lines = self.dsn.recipients.iter().filter(failed);
        for (n, line) in lines.take(QUOTED_RECIPIENTS_MAX).enumerate() {
            if n == 0 {
                out.push_str("\r\nTechnical details:\r\n");
            }
            let known = self.known(line);
            let told = match (&line.status.reply, known.is_forwarded()) {
                (Some(reply), true) => self.said(line, reply),
                (None, true) => format!("{} ({})", self.reason(line), line.status.status),
                (_, false) => self.said(line, &line.status.to_string()),
            };
            let told = format!("{}: {told}", known.address());
            push(out, format_args!("\r\n{}", wrap_text(&told, "  ")));
        }
    }

    fn status(&self, line: &DsnRecipient) -> DsnStatus {
        let (known, status) = (self.known(line), &line.status);
        let diagnostic = match (&status.reply, &status.reason) {
            (Some(reply), _) => Some(("smtp", self.said(line, reply))),
            (None, Some(_)) => Some(("X-Mailrook", self.reason(line))),
            (None, None) => None,
        };
        DsnStatus {
            original_recipient: line.recipient.original_recipient.clone(),
            final_recipient: known.address().clone(),
            action: match line.action {
                DsnAction::Failed => "failed",
                DsnAction::Delayed => "delayed",
                DsnAction::Relayed => "relayed",
                DsnAction::Delivered => "delivered",
            },
            status: status.status.clone(),
            remote: status.remote.clone().filter(|_| !known.is_forwarded()),
            diagnostic,
            retry_until: (line.action == DsnAction::Delayed).then_some(self.job.envelope.expires),
        }
    }
}

fn push(out: &mut String, text: std::fmt::Arguments<'_>) {
    // Writing to a string never fails.
    let _ = out.write_fmt(text);
}

#[cfg(test)]
mod tests;
