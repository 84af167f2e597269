//! Rule for the header fields that every message needs (RFC 5322 §3.6): author and date.

use mailrook_mime::parse_header_fields;

use crate::{SpamScore, spam_report::SpamReport};

/// Score if `From` is missing, has no valid domain, or occurs more than once, in which case mail
/// clients differ in which one they show.
const FROM_NOT_ONE: SpamScore = SpamScore(25);

/// Score for a missing `Date`, a common mistake of programs that rarely send mail.
const NO_DATE: SpamScore = SpamScore(10);

/// Scores the header. `has_author` is true if `From` has a domain.
pub(crate) fn score_header(octets: &[u8], has_author: bool, report: &mut SpamReport) {
    let (mut authors, mut dates) = (0, 0);
    for field in parse_header_fields(octets) {
        authors += usize::from(field.has_name("From"));
        dates += usize::from(field.has_name("Date"));
    }
    if authors != 1 || !has_author {
        report.add_match("FROM_NOT_ONE", FROM_NOT_ONE);
    }
    if dates == 0 {
        report.add_match("NO_DATE", NO_DATE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_author_and_a_date() {
        for (message, has_author, points) in [
            ("From: a\r\nDate: b\r\n\r\n", true, 0),
            ("From: a\r\nDate: b\r\n\r\n", false, 25),
            ("From: a\r\n\r\nDate: b\r\n", true, 10),
            ("From: a\r\nFrom: a\r\nDate: b\r\n\r\n", true, 25),
            ("", false, 35),
        ] {
            let mut report = SpamReport::default();
            score_header(message.as_bytes(), has_author, &mut report);
            assert_eq!(report.score(), SpamScore(points), "{message:?}");
        }
    }
}
