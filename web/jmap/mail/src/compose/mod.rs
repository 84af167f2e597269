//! Composes new messages from the properties of an `Email` (RFC 8621 §4.6).
//!
//! [`NewMessage::parse`] checks everything that needs no blob, and [`NewMessage::write`] writes the message.

mod body;
mod header;
mod media_type;
mod write;

use std::collections::BTreeMap;

use mail_builder::headers::HeaderType;
use mailrook_jmap::{Id, SetError};
use serde_json::{Map, Value};

use self::{body::parse_body, header::HeaderSet};

/// Properties that the server derives from the message, whatever a client sends for them.
const SERVER_SET: [&str; 5] = ["id", "threadId", "size", "hasAttachment", "preview"];

/// New message composed from a client's `Email` properties, ready to be serialized.
#[derive(Clone, Debug)]
pub(crate) struct NewMessage {
    headers: Vec<Header>,
    body: NewPart,
}

/// Name and value of a header field.
type Header = (String, HeaderType<'static>);

/// MIME part of a new message, ready to be serialized.
#[derive(Clone, Debug)]
struct NewPart {
    /// Media type in lower case.
    media_type: String,
    headers: Vec<Header>,
    content: NewContent,
}

#[derive(Clone, Debug)]
enum NewContent {
    Text(String),
    Blob(Id),
    Parts(Vec<NewPart>),
}

/// An invalid property of a new email, and the reason.
#[derive(Clone, Debug, PartialEq, Eq)]
struct WrongProperty {
    property: String,
    reason: String,
}

impl WrongProperty {
    fn new(property: impl Into<String>, reason: impl Into<String>) -> WrongProperty {
        WrongProperty { property: property.into(), reason: reason.into() }
    }

    /// Prefixes the property path with its parent.
    fn within(self, parent: &str) -> WrongProperty {
        WrongProperty { property: format!("{parent}/{}", self.property), ..self }
    }
}

impl From<WrongProperty> for SetError {
    fn from(wrong: WrongProperty) -> SetError {
        let WrongProperty { property, reason } = wrong;
        let description = format!("{property}: {reason}");
        SetError::invalid_properties([property], description)
    }
}

impl NewMessage {
    /// Parses the properties of an email, except its mailboxes, keywords and receipt date.
    ///
    /// # Errors
    /// `invalidProperties`, naming the first property that the RFC does not allow.
    pub(crate) fn parse(mut properties: Map<String, Value>) -> Result<NewMessage, SetError> {
        properties.retain(|name, _| !SERVER_SET.contains(&name.as_str()));
        let body = parse_body(&mut properties)?;
        let mut headers = HeaderSet::default();
        for (name, value) in properties {
            headers.add_email_property(&name, value)?;
        }
        let headers = headers.into_headers();
        let is_taken =
            |(name, _): &&Header| headers.iter().any(|(known, _)| known.eq_ignore_ascii_case(name));
        if let Some((name, _)) = body.headers.iter().find(is_taken) {
            let reason = format!("the header field {name} is already set on the email");
            return Err(WrongProperty::new("bodyStructure", reason).into());
        }
        Ok(NewMessage { headers, body })
    }

    /// Blobs that the message references, each with the number of parts that use it.
    pub(crate) fn blobs(&self) -> BTreeMap<Id, usize> {
        let mut blobs = BTreeMap::new();
        self.body.add_blobs(&mut blobs);
        blobs
    }
}

impl NewPart {
    fn add_blobs(&self, blobs: &mut BTreeMap<Id, usize>) {
        match &self.content {
            NewContent::Text(_) => {}
            NewContent::Blob(id) => *blobs.entry(id.clone()).or_default() += 1,
            NewContent::Parts(parts) => parts.iter().for_each(|part| part.add_blobs(blobs)),
        }
    }
}

#[cfg(test)]
mod tests;
