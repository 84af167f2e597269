//! Chooses the INTERNALDATE of an imported message.

use mailrook_mime::{parse_date, parse_header_fields, unfold};
use mailrook_types::Timestamp;

/// Last second of the year 9999: IMAP's `date-time` has a four-digit year (RFC 9051 §9).
const LATEST: Timestamp = Timestamp::from_secs(253_402_300_799);

/// Returns the date that the source states, if it is plausible. Otherwise falls back to the newest
/// `Received` field with a date, then to `Date`, then to the Unix epoch. Servers that have lost a
/// date report 1899 or the epoch.
pub fn internal_date(stated: Option<Timestamp>, message: &[u8]) -> Timestamp {
    let is_plausible = |date: &Timestamp| date.as_secs() > 0 && *date <= LATEST;
    let from_field = |name: &str| {
        let fields = parse_header_fields(message).filter(|field| field.has_name(name));
        let mut dates = fields.filter_map(|field| {
            // The date of a `Received` field follows its last semicolon (RFC 5322 §3.6.7).
            let value = unfold(field.value);
            Some(parse_date(value.rsplit(|byte| *byte == b';').next()?)?.at)
        });
        dates.find(is_plausible)
    };
    let date = stated.filter(is_plausible);
    let date = date.or_else(|| from_field("Received"));
    date.or_else(|| from_field("Date")).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_date_falls_back_to_received_then_date() {
        let date = "Date: Thu, 1 Jan 1970 00:00:30 +0000\r\n\r\nReceived: x; 1 Jan 2020 00:00:00 +0000\r\n";
        let received = format!(
            "Received: no date\r\nReceived: by a (b; c);\r\n Thu, 1 Jan 1970 00:00:20 +0000\r\n{date}"
        );
        let secs = |stated: Option<i64>, message: &str| {
            internal_date(stated.map(Timestamp::from_secs), message.as_bytes()).as_secs()
        };
        assert_eq!(secs(Some(10), &received), 10);
        for lost in [None, Some(0), Some(-2_209_161_600), Some(1 << 40)] {
            assert_eq!(secs(lost, &received), 20);
            assert_eq!(secs(lost, date), 30);
            assert_eq!(secs(lost, "no header"), 0);
        }
    }
}
