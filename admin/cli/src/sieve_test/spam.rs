//! Spam verdict of a saved message.

use mailrook_mime::parse_header_fields;

/// Verdict that the filter gave the message when it arrived.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SpamStatus {
    pub is_spam: bool,
    /// Value of `spamtest :percent`; `None` if the message was not scored.
    pub percent: Option<u8>,
}

impl SpamStatus {
    /// Reads the first `X-Spam-Status` field, such as `No, score=2.5 required=5.0 tests=…`.
    pub(super) fn of(message: &[u8]) -> SpamStatus {
        let field = parse_header_fields(message).find(|field| field.has_name("X-Spam-Status"));
        let text = field.map(|field| String::from_utf8_lossy(field.value).to_ascii_lowercase());
        let text = text.unwrap_or_default();
        let words = || text.split([' ', '\t', '\r', '\n', ',']).filter(|word| !word.is_empty());
        let tenths = |key: &str| -> Option<f64> {
            let value: f64 = words().find_map(|word| word.strip_prefix(key))?.parse().ok()?;
            Some((value * 10.0).round())
        };
        let is_spam = words().next() == Some("yes");
        let percent = match (tenths("score="), tenths("required=")) {
            _ if is_spam => Some(100),
            (Some(score), Some(required)) => {
                Some((score * 100.0 / required.max(1.0)).clamp(0.0, 100.0) as u8)
            }
            _ => None,
        };
        SpamStatus { is_spam, percent }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_score_is_a_percentage_of_the_threshold() {
        for (value, is_spam, percent) in [
            ("Yes, score=1.0 required=5.0 tests=none", true, Some(100)),
            ("No, score=2.9\r\n\trequired=5.0", false, Some(58)),
            ("No, score=-1.0 required=5.0", false, Some(0)),
            ("Unknown, not scored because the filter failed", false, None),
        ] {
            let message = format!("X-Spam-Status: {value}\r\n\r\n");
            assert_eq!(SpamStatus::of(message.as_bytes()), SpamStatus { is_spam, percent });
        }
    }
}
