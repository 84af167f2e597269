//! Content of the notice that tells an account that its forward has failed.

use mailrook_mime::encode_quoted_printable;
use mailrook_store_api::shard::{DirectFiling, ForwardOwner};
use mailrook_types::{Address, Domain, MailboxName, ReversePath, Timestamp};

use crate::{
    attempt_evaluation::DsnRecipient,
    report_text::{format_duration, report_subject, subject_text, wrap_text},
};

/// Input for a notice.
pub(crate) struct ForwardNotice<'a> {
    pub(crate) hostname: &'a Domain,
    /// Current address of the owner.
    pub(crate) to: &'a Address,
    pub(crate) owner: &'a ForwardOwner,
    /// Start of the forwarded message.
    pub(crate) header: &'a [u8],
    pub(crate) received: Timestamp,
    pub(crate) failed: &'a [DsnRecipient],
    /// Unique part of the `Message-ID`.
    pub(crate) id: &'a str,
    pub(crate) now: Timestamp,
}

impl ForwardNotice<'_> {
    /// Generates the message.
    pub(crate) fn write(&self) -> Vec<u8> {
        let ForwardNotice { hostname, to, id, .. } = self;
        let (prefix, verb) = match self.failed.iter().all(|line| filing(line).is_some()) {
            true => ("Not filed", "filed in"),
            false => ("Not forwarded", "forwarded to"),
        };
        let header = format!(
            "From: Mail Delivery System <postmaster@{hostname}>\r\nTo: <{to}>\r\nSubject: {}\r\n\
             Date: {}\r\nMessage-ID: <{id}@{hostname}>\r\nAuto-Submitted: auto-generated\r\n\
             MIME-Version: 1.0\r\nContent-Type: text/plain; charset=utf-8\r\n\
             Content-Transfer-Encoding: quoted-printable\r\n\r\n",
            report_subject(prefix, self.header),
            self.now.rfc5322_date(),
        );
        let text = encode_quoted_printable(self.text(verb).as_bytes());
        [header.as_bytes(), &text[..]].concat()
    }

    fn text(&self, verb: &str) -> String {
        let mut message = "The message".to_owned();
        if let Some(subject) = subject_text(self.header) {
            message += &format!(" \"{subject}\"");
        }
        if let ReversePath::Address(sender) = &self.owner.sender {
            message += &format!(" from {sender}");
        }
        let date = self.received.rfc5322_date();
        let mut out = format!("This is the mail system at {}.\r\n\r\n", self.hostname);
        out += &wrap_text(&format!("{message} of {date} could not be {verb}:"), "");
        for line in self.failed {
            out += "\r\n";
            out += &wrap_text(&target(line), "  ");
            let mut reason = line.status.to_string();
            if let Some(time) = line.tried_for {
                reason += &format!(" Delivery was retried for {}.", format_duration(time));
            }
            out += &wrap_text(&reason, "    ");
        }
        let copy = match self.owner.has_copy {
            true => "Your account already has a copy of the message.",
            false => {
                "The message is being delivered to your INBOX instead. If your mailbox is full, \
                 make room, or the message will be returned to its sender."
            }
        };
        let advice = "The sender has not been told. If this happens again, check your forwarding \
                      and your mail filter.";
        out + "\r\n" + wrap_text(&format!("{copy} {advice}"), "").as_str()
    }
}

fn filing(line: &DsnRecipient) -> Option<&DirectFiling> {
    line.recipient.target.as_ref()?.filing.as_ref()
}

/// Names the address or the shared mailbox that failed.
fn target(line: &DsnRecipient) -> String {
    let address = &line.recipient.address;
    match filing(line) {
        None => address.to_string(),
        Some(filing) => {
            let mailbox = filing.mailbox.clone().unwrap_or_else(MailboxName::inbox);
            format!("the mailbox {mailbox} of {address}")
        }
    }
}
