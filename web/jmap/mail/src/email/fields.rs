//! Requested properties of emails and body parts (RFC 8621 §4.2).

use mailrook_jmap::{Arguments, MethodError};

use crate::header::HeaderProperty;

/// Default email properties.
const DEFAULT_PROPERTIES: [&str; 24] = [
    "id",
    "blobId",
    "threadId",
    "mailboxIds",
    "keywords",
    "size",
    "receivedAt",
    "messageId",
    "inReplyTo",
    "references",
    "sender",
    "from",
    "to",
    "cc",
    "bcc",
    "replyTo",
    "subject",
    "sentAt",
    "hasAttachment",
    "preview",
    "bodyValues",
    "textBody",
    "htmlBody",
    "attachments",
];

/// Number of default email properties that are metadata, and so apply only to stored emails.
const METADATA_COUNT: usize = 7;

/// Default body part properties.
const DEFAULT_BODY_PROPERTIES: [&str; 10] = [
    "partId",
    "blobId",
    "size",
    "name",
    "type",
    "charset",
    "disposition",
    "cid",
    "language",
    "location",
];

/// Maximum properties per call. Each may require a scan of every email's header.
const PROPERTIES_MAX: usize = 100;

/// Maximum size of a body value, regardless of the client's limit. A longer value is marked as
/// truncated.
pub(crate) const VALUE_BYTES_MAX: usize = 16 << 20;

/// Property of an email.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum EmailProperty {
    Id,
    BlobId,
    ThreadId,
    MailboxIds,
    Keywords,
    Size,
    ReceivedAt,
    Headers,
    Header(HeaderProperty),
    MessageId,
    InReplyTo,
    References,
    Sender,
    From,
    To,
    Cc,
    Bcc,
    ReplyTo,
    Subject,
    SentAt,
    BodyStructure,
    BodyValues,
    TextBody,
    HtmlBody,
    Attachments,
    HasAttachment,
    Preview,
}

/// Property of a part.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum BodyProperty {
    PartId,
    BlobId,
    Size,
    Headers,
    Header(HeaderProperty),
    Name,
    Type,
    Charset,
    Disposition,
    Cid,
    Language,
    Location,
    SubParts,
}

/// The email data that a client requested.
#[derive(Clone, Debug)]
pub(crate) struct EmailFields {
    /// Requested email properties, each with its name as the client spelled it.
    pub(crate) properties: Vec<(String, EmailProperty)>,
    /// Requested properties of body parts.
    pub(crate) body_properties: Vec<(String, BodyProperty)>,
    /// True to return the values of the parts in `textBody`.
    pub(crate) fetch_text_values: bool,
    /// True to return the values of the parts in `htmlBody`.
    pub(crate) fetch_html_values: bool,
    /// True to return the values of all `text/*` parts.
    pub(crate) fetch_all_values: bool,
    /// Maximum size of a body value, in bytes.
    pub(crate) value_bytes_max: usize,
}

impl EmailFields {
    /// Takes the arguments specific to `Email/get`.
    pub(crate) fn take_for_get(
        arguments: &mut Arguments,
        properties: Option<Vec<String>>,
    ) -> Result<EmailFields, MethodError> {
        EmailFields::take(arguments, properties, &DEFAULT_PROPERTIES)
    }

    /// Takes the arguments of `Email/parse`.
    pub(crate) fn take_for_parse(arguments: &mut Arguments) -> Result<EmailFields, MethodError> {
        let properties = arguments.take_optional("properties")?;
        EmailFields::take(arguments, properties, &DEFAULT_PROPERTIES[METADATA_COUNT..])
    }

    fn take(
        arguments: &mut Arguments,
        properties: Option<Vec<String>>,
        defaults: &[&str],
    ) -> Result<EmailFields, MethodError> {
        let body_properties = arguments.take_optional("bodyProperties")?;
        let value_bytes_max = match arguments.take_or("maxBodyValueBytes", 0_u64)? {
            0 => VALUE_BYTES_MAX,
            bytes_max => usize::try_from(bytes_max).unwrap_or(usize::MAX).min(VALUE_BYTES_MAX),
        };
        Ok(EmailFields {
            properties: parse_properties(properties, defaults, EmailProperty::parse)?,
            body_properties: parse_properties(
                body_properties,
                &DEFAULT_BODY_PROPERTIES,
                BodyProperty::parse,
            )?,
            fetch_text_values: arguments.take_or("fetchTextBodyValues", false)?,
            fetch_html_values: arguments.take_or("fetchHTMLBodyValues", false)?,
            fetch_all_values: arguments.take_or("fetchAllBodyValues", false)?,
            value_bytes_max,
        })
    }

    /// True if any of `wanted` is requested.
    pub(crate) fn has_any(&self, wanted: &[EmailProperty]) -> bool {
        let mut properties = self.properties.iter();
        properties.any(|(_, property)| wanted.contains(property))
    }

    /// True if message content is requested, not only mailboxes and keywords.
    pub(crate) fn needs_detail(&self) -> bool {
        let mut properties = self.properties.iter();
        properties.any(|(_, property)| !property.is_metadata())
    }

    /// True if raw header fields of the message are requested.
    pub(crate) fn needs_header(&self) -> bool {
        let is_header = |property: &EmailProperty| {
            matches!(property, EmailProperty::Headers | EmailProperty::Header(_))
        };
        self.properties.iter().any(|(_, property)| is_header(property))
    }
}

/// Parses property names. Unknown ones are ignored, as in every `/get`; an invalid `header:`
/// property is an error.
fn parse_properties<P>(
    names: Option<Vec<String>>,
    defaults: &[&str],
    parse: impl Fn(&str) -> Result<P, String>,
) -> Result<Vec<(String, P)>, MethodError> {
    let names = names.unwrap_or_else(|| defaults.iter().map(|name| (*name).to_owned()).collect());
    if names.len() > PROPERTIES_MAX {
        return Err(MethodError::invalid_arguments(format_args!(
            "too many properties: {}; the limit is {PROPERTIES_MAX}",
            names.len()
        )));
    }
    let named = |name: String| match parse(&name) {
        Ok(property) => Some(Ok((name, property))),
        Err(problem) if name.starts_with("header:") => {
            Some(Err(MethodError::invalid_arguments(problem)))
        }
        Err(_) => None,
    };
    names.into_iter().filter_map(named).collect()
}

impl EmailProperty {
    pub(crate) fn parse(name: &str) -> Result<EmailProperty, String> {
        if let Some(header) = HeaderProperty::parse(name) {
            return header.map(EmailProperty::Header);
        }
        Ok(match name {
            "id" => EmailProperty::Id,
            "blobId" => EmailProperty::BlobId,
            "threadId" => EmailProperty::ThreadId,
            "mailboxIds" => EmailProperty::MailboxIds,
            "keywords" => EmailProperty::Keywords,
            "size" => EmailProperty::Size,
            "receivedAt" => EmailProperty::ReceivedAt,
            "headers" => EmailProperty::Headers,
            "messageId" => EmailProperty::MessageId,
            "inReplyTo" => EmailProperty::InReplyTo,
            "references" => EmailProperty::References,
            "sender" => EmailProperty::Sender,
            "from" => EmailProperty::From,
            "to" => EmailProperty::To,
            "cc" => EmailProperty::Cc,
            "bcc" => EmailProperty::Bcc,
            "replyTo" => EmailProperty::ReplyTo,
            "subject" => EmailProperty::Subject,
            "sentAt" => EmailProperty::SentAt,
            "bodyStructure" => EmailProperty::BodyStructure,
            "bodyValues" => EmailProperty::BodyValues,
            "textBody" => EmailProperty::TextBody,
            "htmlBody" => EmailProperty::HtmlBody,
            "attachments" => EmailProperty::Attachments,
            "hasAttachment" => EmailProperty::HasAttachment,
            "preview" => EmailProperty::Preview,
            _ => return Err(format!("an email has no property \"{name}\"")),
        })
    }

    fn is_metadata(&self) -> bool {
        matches!(
            self,
            EmailProperty::Id
                | EmailProperty::BlobId
                | EmailProperty::ThreadId
                | EmailProperty::MailboxIds
                | EmailProperty::Keywords
                | EmailProperty::Size
                | EmailProperty::ReceivedAt
        )
    }
}

impl BodyProperty {
    pub(crate) fn parse(name: &str) -> Result<BodyProperty, String> {
        if let Some(header) = HeaderProperty::parse(name) {
            return header.map(BodyProperty::Header);
        }
        Ok(match name {
            "partId" => BodyProperty::PartId,
            "blobId" => BodyProperty::BlobId,
            "size" => BodyProperty::Size,
            "headers" => BodyProperty::Headers,
            "name" => BodyProperty::Name,
            "type" => BodyProperty::Type,
            "charset" => BodyProperty::Charset,
            "disposition" => BodyProperty::Disposition,
            "cid" => BodyProperty::Cid,
            "language" => BodyProperty::Language,
            "location" => BodyProperty::Location,
            "subParts" => BodyProperty::SubParts,
            _ => return Err(format!("a part of an email has no property \"{name}\"")),
        })
    }
}
