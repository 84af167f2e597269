//! URLs of messages (RFC 5092), as used by CATENATE (RFC 4469 §3).

use std::num::NonZeroU32;

use mailrook_types::{Uid, percent_decode};

use super::{BodySection, ByteRange};
use crate::parse;

/// URL of a message or message part on this server that the logged-in user can read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MessageUrl {
    /// Mailbox name; `None` for the selected mailbox.
    pub mailbox: Option<String>,
    /// `;UIDVALIDITY=`: the value that the mailbox must have.
    pub uid_validity: Option<NonZeroU32>,
    /// `;UID=`
    pub uid: Uid,
    /// `;SECTION=`; the whole message if missing.
    pub section: BodySection,
    /// `;PARTIAL=`
    pub partial: Option<ByteRange>,
}

impl MessageUrl {
    /// Parses `/mailbox;UIDVALIDITY=1/;UID=2/;SECTION=3/;PARTIAL=4.5`. Returns `None` for a URL
    /// that names a server or carries its own authorization.
    pub fn parse(text: &str) -> Option<MessageUrl> {
        let (place, message) = split(text, ";UID=")?;
        // `//` or a scheme introduces a server name.
        if place.starts_with("//") || place.contains("://") {
            return None;
        }
        let place = place.strip_suffix('/').unwrap_or(place);
        let place = place.strip_prefix('/').unwrap_or(place);
        let (mailbox, uid_validity) = match split(place, ";UIDVALIDITY=") {
            Some((mailbox, number)) => (mailbox, Some(number.parse().ok()?)),
            None => (place, None),
        };
        let (message, partial) = match split(message, "/;PARTIAL=") {
            Some((message, range)) => (message, Some(partial(range)?)),
            None => (message, None),
        };
        let (uid, section) = match split(message, "/;SECTION=") {
            Some((uid, section)) => (uid, parse::section_of(&percent_decode(section)?)?),
            None => (message, BodySection::default()),
        };
        Some(MessageUrl {
            mailbox: match mailbox {
                "" => None,
                mailbox => Some(percent_decode(mailbox)?),
            },
            uid_validity,
            uid: Uid::new(uid.parse().ok()?)?,
            section,
            partial,
        })
    }
}

/// Splits the text at the first occurrence of `name`, ignoring case.
fn split<'t>(text: &'t str, name: &str) -> Option<(&'t str, &'t str)> {
    let at = text
        .as_bytes()
        .windows(name.len())
        .position(|window| window.eq_ignore_ascii_case(name.as_bytes()))?;
    Some((&text[..at], &text[at + name.len()..]))
}

/// Parses `start` or `start.length`.
fn partial(range: &str) -> Option<ByteRange> {
    let (start, length) = match range.split_once('.') {
        Some((start, length)) => (start, length.parse().ok().filter(|length| *length > 0)?),
        None => (range, u64::MAX),
    };
    Some(ByteRange { start: start.parse().ok()?, length })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::SectionText;

    #[test]
    fn names_a_part_of_a_message_here() {
        let url = MessageUrl::parse("/Drafts;UIDVALIDITY=385759045/;UID=20/;section=1.MIME");
        let one = NonZeroU32::MIN;
        assert_eq!(
            url,
            Some(MessageUrl {
                mailbox: Some("Drafts".to_owned()),
                uid_validity: NonZeroU32::new(385_759_045),
                uid: Uid::new(20).unwrap(),
                section: BodySection { part: vec![one], text: SectionText::Mime },
                partial: None,
            })
        );
        let url = MessageUrl::parse("/a/Entw%C3%BCrfe/;uid=3/;partial=5.7").unwrap();
        let cut = ByteRange { start: 5, length: 7 };
        assert_eq!(
            (url.mailbox.as_deref(), url.section, url.partial),
            (Some("a/Entw\u{fc}rfe"), BodySection::default(), Some(cut))
        );
        assert_eq!(MessageUrl::parse(";UID=3").unwrap().mailbox, None);
    }

    #[test]
    fn others_are_none() {
        for url in [
            "",
            "/Drafts",
            "/Drafts/;UID=0",
            "/Drafts/;UID=1x",
            "/Drafts/;UID=1/;SECTION=1.X",
            "/Drafts/;UID=1/;PARTIAL=1.0",
            "/Drafts/;UID=1;URLAUTH=anonymous:internal:1",
            "/Dr%ffafts/;UID=1",
            "/Dr%4/;UID=1",
            "/Drafts;UIDVALIDITY=0/;UID=1",
            "//example.test/Drafts/;UID=1",
            "imap://ann@example.test/Drafts/;UID=1",
        ] {
            assert_eq!(MessageUrl::parse(url), None, "{url}");
        }
    }
}
