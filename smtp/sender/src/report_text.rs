//! Helpers for the human-readable part of a DSN: message titles, durations and line wrapping.

use std::{fmt, time::Duration};

use mailrook_mime::header_text;
use mailrook_types::Timestamp;

/// Maximum number of characters of the original subject that a DSN quotes.
const SUBJECT_CHARS_MAX: usize = 150;

/// Maximum line width: below the 78 columns of RFC 5322 §2.1.1, and short enough that
/// quoted-printable adds no line breaks.
const LINE_COLUMNS_MAX: usize = 74;

/// Maximum length of an unbroken word, within the line limit of 998 octets.
const WORD_LEN_MAX: usize = 900;

/// Builds the `Subject` value of a DSN from the prefix `what` and the subject in the original
/// `header`.
pub(crate) fn report_subject(what: &str, header: &[u8]) -> String {
    let of = subject_text(header).unwrap_or_else(|| "your message".to_owned());
    header_text(&format!("{what}: {of}"))
}

/// Subject of a message in one line. `None` if it has none.
pub(crate) fn subject_text(header: &[u8]) -> Option<String> {
    let field =
        mailrook_mime::parse_header_fields(header).find(|field| field.has_name("Subject"))?;
    let text = mailrook_mime::decode_header(field.value);
    let words: Vec<&str> = text.split_whitespace().collect();
    let text = words.join(" ");
    let text: String = text.chars().filter(|c| !c.is_control()).collect();
    match text.char_indices().nth(SUBJECT_CHARS_MAX) {
        _ if text.is_empty() => None,
        Some((cut, _)) => Some(format!("{}...", &text[..cut])),
        None => Some(text),
    }
}

/// Title of a message: `Your message "hello" of Tue, 1 Dec 2026 10:00:00 +0000`.
pub(crate) struct MessageTitle {
    subject: Option<String>,
    received: Timestamp,
}

impl MessageTitle {
    /// Title of the message with this header.
    pub(crate) fn new(header: &[u8], received: Timestamp) -> MessageTitle {
        MessageTitle { subject: subject_text(header), received }
    }
}

impl fmt::Display for MessageTitle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Your message")?;
        if let Some(subject) = &self.subject {
            write!(f, " \"{subject}\"")?;
        }
        write!(f, " of {}", self.received.rfc5322_date())
    }
}

/// Formats a duration: `5 days`, `36 hours`, `10 minutes`.
pub(crate) fn format_duration(time: Duration) -> String {
    const MINUTE: u64 = 60;
    const HOUR: u64 = 60 * MINUTE;
    const DAY: u64 = 24 * HOUR;
    let (count, unit) = match time.as_secs() {
        seconds if seconds >= 2 * DAY => (seconds / DAY, "day"),
        seconds if seconds >= 2 * HOUR => (seconds / HOUR, "hour"),
        seconds => ((seconds / MINUTE).max(1), "minute"),
    };
    let plural = if count == 1 { "" } else { "s" };
    format!("{count} {unit}{plural}")
}

/// Wraps text at word boundaries, prefixing each line with `indent`.
pub(crate) fn wrap_text(text: &str, indent: &str) -> String {
    let mut out = String::new();
    let mut columns = 0;
    let mut add = |word: &str| {
        let len = word.chars().count();
        if columns > 0 && indent.len() + columns + 1 + len > LINE_COLUMNS_MAX {
            out.push_str("\r\n");
            columns = 0;
        }
        out.push_str(if columns == 0 { indent } else { " " });
        columns += len + usize::from(columns > 0);
        out.push_str(word);
    };
    for mut word in text.split(|c: char| c.is_whitespace() || c.is_control()) {
        while word.len() > WORD_LEN_MAX {
            let (first, rest) = word.split_at(word.floor_char_boundary(WORD_LEN_MAX));
            add(first);
            word = rest;
        }
        if !word.is_empty() {
            add(word);
        }
    }
    out + "\r\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_is_called_as_its_message() {
        let subject = |header: &str| report_subject("Undelivered", header.as_bytes());
        assert_eq!(subject("A: b\r\nsubject: Hello\r\n you\r\n\r\n"), "Undelivered: Hello you");
        assert_eq!(subject("A: b\r\n\r\n"), "Undelivered: your message");
        assert_eq!(subject("Subject: \r\n\r\n"), "Undelivered: your message");
        let encoded = subject("Subject: =?iso-8859-1?Q?Gr=FC=DFe?=\r\n\r\n");
        assert_eq!(encoded, "=?utf-8?Q?Undelivered=3A_Gr=C3=BC=C3=9Fe?=");
        let long = subject(&format!("Subject: {}\r\n\r\n", "x".repeat(1_000)));
        assert!(long.len() < 200 && long.ends_with("x..."));
    }

    #[test]
    fn lines_fit_a_screen_and_words_stay_whole() {
        let text = "word ".repeat(40) + &"x".repeat(2_000) + "\r\nBcc: y\u{1b}[0m";
        let lines = wrap_text(&text, "  ");
        assert!(lines.ends_with(" Bcc: y [0m\r\n"), "{lines}");
        for line in lines.trim_end().split("\r\n") {
            assert!(line.starts_with("  ") && line.len() <= 2 + WORD_LEN_MAX);
            assert!(line.len() <= LINE_COLUMNS_MAX || !line.trim().contains(' '), "{line}");
        }
    }

    #[test]
    fn a_time_is_told_as_people_tell_it() {
        let told = [30, 90 * 60, 36 * 3_600, 5 * 86_400]
            .map(|secs| format_duration(Duration::from_secs(secs)));
        assert_eq!(told, ["1 minute", "90 minutes", "36 hours", "5 days"]);
    }
}
