//! Text of the generated messages, and recognition of them and of the mail that they cause.
//! Imports nothing of Mailrook.

use std::fmt;

use super::history::{AccountNumber, Message};

/// Recognised piece of mail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mail {
    /// Number of the generated message that it is, or that caused it.
    pub message: usize,
    pub kind: Kind,
    /// Recipients that a bounce or a journal report lists.
    pub listed: Vec<String>,
    /// True for a journal report; `kind` then describes its attachment.
    pub is_report: bool,
    /// Domains of its DKIM signatures.
    pub signers: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The generated message, whole.
    Original,
    Bounce,
    DelayNotice,
    Vacation(AccountNumber),
    /// Notice to the sender that a script rejected the message.
    Rejection,
    /// Notice to an account that its forward failed.
    ForwardNotice,
    /// Anything else that quotes the message, such as the notice of a script error.
    Other,
}

/// Message number of the postmaster's digests, which no generated message has.
pub const DIGEST: usize = 0;

/// Name of the script of every account that has one.
pub const SCRIPT_NAME: &str = "own-rules";

pub fn message_id(number: usize) -> String {
    format!("tag-{number}-@model.test")
}

pub fn message_text(message: &Message) -> String {
    let Message { number, topic, .. } = message;
    format!(
        "From: <{}>\r\nTo: {}\r\nSubject: tag-{number}-\r\nDate: Fri, 18 Dec 2026 12:00:00 +0000\r\n\
         Message-ID: <{}>\r\nX-Topic: topic{topic}\r\n\r\nbody-{number}-\r\n",
        message.sender.author(),
        message.recipients.join(", "),
        message_id(*number),
    )
}

pub fn vacation_text(account: AccountNumber) -> String {
    format!("away-{account}-")
}

/// Finds the number of the generated message that a text quotes.
pub fn quoted_message(text: &str) -> Option<usize> {
    number_after("tag-", text)
}

impl Mail {
    /// Recognises mail by its text; `None` if it quotes neither a generated message nor a digest.
    pub fn recognise(text: &str) -> Option<Mail> {
        let is_digest = || text.contains("Held mail: ") || text.contains("<digest.");
        let message = quoted_message(text).or_else(|| is_digest().then_some(DIGEST))?;
        let (header, body) = text.split_once("\r\n\r\n")?;
        if header.contains("\nX-MS-Journal-Report:") {
            let (envelope, part) = body.split_once("Content-Type: message/")?;
            let (_, attached) = part.split_once("\r\n\r\n")?;
            return Some(Mail {
                listed: addresses(envelope, &["Recipient:", "To:", "Cc:", "Bcc:"]),
                is_report: true,
                ..Mail::recognise(attached)?
            });
        }
        let is_dsn = header.contains("report-type=delivery-status");
        let kind = if header.contains("\nX-Topic:") && number_after("body-", body) == Some(message)
        {
            Kind::Original
        } else if is_dsn && body.contains("\nAction: failed") {
            Kind::Bounce
        } else if is_dsn {
            Kind::DelayNotice
        } else if header.contains("disposition-notification") {
            Kind::Rejection
        } else if let Some(account) = number_after("away-", body) {
            Kind::Vacation(account)
        } else if header.contains("Subject: Not forwarded") || header.contains("Subject: Not filed")
        {
            Kind::ForwardNotice
        } else {
            Kind::Other
        };
        let listed = addresses(body, &["Final-Recipient: rfc822;", "Original-Recipient: rfc822;"]);
        Some(Mail { message, kind, listed, is_report: false, signers: signers(header) })
    }

    /// True if this is the given kind of mail, and not a journal report of it.
    pub fn is(&self, message: usize, kind: Kind) -> bool {
        self.message == message && self.kind == kind && !self.is_report
    }
}

impl fmt::Display for Mail {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let report = if self.is_report { "journal report of " } else { "" };
        write!(f, "{report}{:?} of message {}", self.kind, self.message)?;
        match self.listed.is_empty() {
            true => Ok(()),
            false => write!(f, " listing {:?}", self.listed),
        }
    }
}

fn signers(header: &str) -> Vec<String> {
    let header = format!("\n{header}");
    let domain = |field: &str| {
        let mut tags = field.split(';');
        tags.find_map(|tag| tag.trim().strip_prefix("d=")).map(str::to_owned)
    };
    header.split("\nDKIM-Signature:").skip(1).filter_map(domain).collect()
}

fn number_after(marker: &str, text: &str) -> Option<usize> {
    let mut marked = text.split(marker).skip(1);
    marked.find_map(|rest| rest.split_once('-')?.0.parse().ok())
}

/// Returns the first address of each line that begins with one of the labels.
fn addresses(text: &str, labels: &[&str]) -> Vec<String> {
    let value = |line: &str| {
        let value = labels.iter().find_map(|label| line.strip_prefix(label))?;
        Some(value.split(',').next()?.trim().to_owned())
    };
    text.lines().filter_map(value).collect()
}
