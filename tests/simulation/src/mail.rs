//! The messages of a run. A number identifies each, and determines its content.

use std::{collections::BTreeSet, fmt};

use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use mailrook_simulated_os::Chance;

/// Start of each subject.
pub const SUBJECT: &str = "simulated-";

/// Number of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MessageId(pub usize);

impl fmt::Display for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{SUBJECT}{}", self.0)
    }
}

/// Finds the number in a message, its header or its subject. Mail that Mailrook writes has none.
pub fn identify(text: &str) -> Option<MessageId> {
    let subject = text.lines().find_map(|line| line.strip_prefix("Subject: ")).unwrap_or(text);
    subject.trim().strip_prefix(SUBJECT)?.parse().ok().map(MessageId)
}

/// Finds all messages that a text names.
pub fn mentioned_in(text: &str) -> BTreeSet<MessageId> {
    let number = |rest: &str| rest.split(|it: char| !it.is_ascii_digit()).next()?.parse().ok();
    text.split(SUBJECT).skip(1).filter_map(number).map(MessageId).collect()
}

/// Returns a message. `fields` are further lines of its header.
pub fn compose(id: MessageId, from: &str, to: &str, fields: &str) -> String {
    format!(
        "From: <{from}>\r\nTo: <{to}>\r\nSubject: {id}\r\nMessage-ID: <{id}@example.net>\r\n\
         Date: Mon, 1 Jun 2026 00:00:00 +0000\r\n{fields}MIME-Version: 1.0\r\n{}",
        content(id)
    )
}

/// Returns the end of a message, which no server may change. Each 16th has an attachment that is
/// large enough for a chunked upload and for the cold tier.
pub fn content(id: MessageId) -> String {
    let text =
        format!("Content-Type: text/plain\r\n\r\nThis is the text of message number {}.\r\n", id.0);
    if id.0 % 16 != 5 {
        return text;
    }
    let mut file = vec![0; 57 * 2_500];
    Chance::of(id.0 as u64, 0).fill(&mut file);
    let lines = String::from_iter(file.chunks(57).map(|line| BASE64.encode(line) + "\r\n"));
    format!(
        "Content-Type: multipart/mixed; boundary=b\r\n\r\n--b\r\n{text}--b\r\n\
         Content-Type: application/octet-stream\r\nContent-Disposition: attachment; filename=data.bin\r\n\
         Content-Transfer-Encoding: base64\r\n\r\n{lines}--b--\r\n"
    )
}
