//! Forms in which a header field can be read and set (RFC 8621 §4.1.2).

/// Form of a header field's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HeaderForm {
    /// The value exactly as in the message.
    Raw,
    /// Decoded text.
    Text,
    /// Addresses without their groups.
    Addresses,
    /// Addresses by group.
    GroupedAddresses,
    /// Message ids without angle brackets.
    MessageIds,
    /// Date and time.
    Date,
    /// URLs of a mailing list.
    Urls,
}

/// Fields of RFC 5322 and RFC 2369, in lower case, with the parsed form that each may have. All
/// other fields may have any form.
const KNOWN_FIELDS: [(&str, Option<HeaderForm>); 29] = {
    use HeaderForm::{Addresses, Date, MessageIds, Text, Urls};
    [
        ("bcc", Some(Addresses)),
        ("cc", Some(Addresses)),
        ("comments", Some(Text)),
        ("date", Some(Date)),
        ("from", Some(Addresses)),
        ("in-reply-to", Some(MessageIds)),
        ("keywords", Some(Text)),
        ("list-archive", Some(Urls)),
        ("list-help", Some(Urls)),
        ("list-owner", Some(Urls)),
        ("list-post", Some(Urls)),
        ("list-subscribe", Some(Urls)),
        ("list-unsubscribe", Some(Urls)),
        ("message-id", Some(MessageIds)),
        ("received", None),
        ("references", Some(MessageIds)),
        ("reply-to", Some(Addresses)),
        ("resent-bcc", Some(Addresses)),
        ("resent-cc", Some(Addresses)),
        ("resent-date", Some(Date)),
        ("resent-from", Some(Addresses)),
        ("resent-message-id", Some(MessageIds)),
        ("resent-reply-to", Some(Addresses)),
        ("resent-sender", Some(Addresses)),
        ("resent-to", Some(Addresses)),
        ("return-path", None),
        ("sender", Some(Addresses)),
        ("subject", Some(Text)),
        ("to", Some(Addresses)),
    ]
};

impl HeaderForm {
    /// Parses the form suffix of a property, such as `asText`.
    pub(crate) fn parse(name: &str) -> Option<HeaderForm> {
        Some(match name {
            "asRaw" => HeaderForm::Raw,
            "asText" => HeaderForm::Text,
            "asAddresses" => HeaderForm::Addresses,
            "asGroupedAddresses" => HeaderForm::GroupedAddresses,
            "asMessageIds" => HeaderForm::MessageIds,
            "asDate" => HeaderForm::Date,
            "asURLs" => HeaderForm::Urls,
            _ => return None,
        })
    }

    /// True if a field may be read and set in this form. Unlike RFC 8621 §4.1.2.2, the text form is
    /// allowed for every field, because Twake Mail requests it for List-Unsubscribe.
    pub(crate) fn is_allowed_for(self, field: &str) -> bool {
        self == HeaderForm::Text || self.is_defined_for(field)
    }

    /// True if RFC 8621 §4.1.2 gives a field this form.
    pub(crate) fn is_defined_for(self, field: &str) -> bool {
        let known = KNOWN_FIELDS.iter().find(|(name, _)| name.eq_ignore_ascii_case(field));
        match (self, known) {
            (HeaderForm::Raw, _) | (_, None) => true,
            (HeaderForm::GroupedAddresses, Some((_, form))) => *form == Some(HeaderForm::Addresses),
            (form, Some((_, allowed))) => *allowed == Some(form),
        }
    }
}
