//! Parts of a message, as `EmailBodyPart` shows them (RFC 8621 §4.1.4).

use mailrook_mime::{HeaderField, parse_header_fields, parse_message_ids};
use mailrook_types::{BodyPart, PartContent};
use serde_json::{Value, json};

use crate::header::{raw_text, text_value};

/// MIME part of a message, with its IMAP part number.
#[derive(Clone, Debug)]
pub(crate) struct NumberedPart<'m> {
    /// The part.
    pub(crate) part: &'m BodyPart,
    /// `partId`: the IMAP part number, such as `2.1`. Empty for a root multipart.
    pub(crate) id: String,
}

impl<'m> NumberedPart<'m> {
    /// The root of a message.
    pub(crate) fn root(part: &'m BodyPart) -> NumberedPart<'m> {
        let id = match part.content {
            PartContent::Multipart(_) => String::new(),
            _ => "1".to_owned(),
        };
        NumberedPart { part, id }
    }

    /// Children of a multipart. An attached message exposes no children.
    pub(crate) fn children(&self) -> Vec<NumberedPart<'m>> {
        let PartContent::Multipart(multipart) = &self.part.content else {
            return Vec::new();
        };
        let separator = if self.id.is_empty() { "" } else { "." };
        let child =
            |(number, part)| NumberedPart { part, id: format!("{}{separator}{number}", self.id) };
        (1..).zip(&multipart.parts).map(child).collect()
    }

    /// The children, with the root of a `multipart/related` first: the part that `start` names
    /// (RFC 2387 §3.2), or else the first one of the root's declared `type` (§3.1).
    pub(crate) fn children_root_first(&self) -> Vec<NumberedPart<'m>> {
        let mut children = self.children();
        if self.media_type() != "multipart/related" {
            return children;
        }
        let parameters = &self.part.fields.parameters;
        let by_id = parameter(parameters, "start").and_then(|start| {
            let start = Some(start.trim_matches(['<', '>', ' ']));
            children.iter().position(|child| child.content_id().as_deref() == start)
        });
        let root = by_id.or_else(|| {
            // Mailers also write `type="text/html"` for a leading `multipart/alternative`.
            let declared = parameter(parameters, "type")?.to_ascii_lowercase();
            children.iter().position(|child| child.is_multipart() || child.media_type() == declared)
        });
        if let Some(root) = root {
            children[..=root].rotate_right(1);
        }
        children
    }

    /// All non-multipart parts at or below this one, in message order.
    pub(crate) fn leaves(&self) -> Vec<NumberedPart<'m>> {
        match self.is_multipart() {
            true => self.children().iter().flat_map(NumberedPart::leaves).collect(),
            false => vec![self.clone()],
        }
    }

    pub(crate) fn is_multipart(&self) -> bool {
        matches!(self.part.content, PartContent::Multipart(_))
    }

    /// Media type in lower case, such as `text/plain`.
    pub(crate) fn media_type(&self) -> String {
        let fields = &self.part.fields;
        format!("{}/{}", fields.media_type, fields.media_subtype).to_ascii_lowercase()
    }

    /// True for `text/*`.
    pub(crate) fn is_text(&self) -> bool {
        self.part.fields.media_type.eq_ignore_ascii_case("text")
    }

    /// Disposition in lower case.
    pub(crate) fn disposition(&self) -> Option<String> {
        let disposition = self.part.fields.disposition.as_ref();
        disposition.map(|(kind, _)| kind.to_ascii_lowercase())
    }

    /// Name of the file.
    pub(crate) fn name(&self) -> Option<String> {
        let fields = &self.part.fields;
        let disposition = fields.disposition.as_ref();
        let file_name = disposition.and_then(|(_, parameters)| parameter(parameters, "filename"));
        file_name.or_else(|| parameter(&fields.parameters, "name"))
    }

    /// Charset of a text part. Other types have one only if it is declared.
    pub(crate) fn charset(&self) -> Option<String> {
        parameter(&self.part.fields.parameters, "charset")
    }

    /// `Content-ID` without angle brackets.
    pub(crate) fn content_id(&self) -> Option<String> {
        let field = self.part.fields.id.as_deref()?;
        let id = parse_message_ids(field).next();
        let text = raw_text(id.as_deref().unwrap_or(field));
        Some(text.trim_matches(['<', '>', ' ']).to_owned()).filter(|id| !id.is_empty())
    }

    /// `Content-Language`.
    pub(crate) fn language(&self) -> Option<&[Box<str>]> {
        let tags = &self.part.fields.language;
        Some(&tags[..]).filter(|tags| !tags.is_empty())
    }

    /// `Content-Location`.
    pub(crate) fn location(&self) -> Option<String> {
        let field = self.part.fields.location.as_deref()?;
        Some(raw_text(field).split_whitespace().collect())
    }
}

/// Decoded value of a parameter, if it is there and not empty.
fn parameter(parameters: &[(Box<str>, Box<[u8]>)], name: &str) -> Option<String> {
    let find = |wanted: &dyn Fn(&str) -> bool| parameters.iter().find(|(key, _)| wanted(key));
    let is_extended = |key: &str| {
        let key = key.strip_suffix('*');
        key.is_some_and(|key| key.eq_ignore_ascii_case(name))
    };
    // RFC 6266 §4.3: clients send the extended parameter along with a fallback for old readers.
    let text = match find(&is_extended) {
        Some((_, value)) => raw_text(value),
        None => text_value(&find(&|key| key.eq_ignore_ascii_case(name))?.1),
    };
    Some(text).filter(|text| !text.is_empty())
}

/// `EmailHeader` objects of a header section.
pub(crate) fn headers_value(header: &[u8]) -> Value {
    let named = parse_header_fields(header).filter(|field| !field.name.is_empty());
    let object = |field: HeaderField<'_>| json!({"name": raw_text(field.name), "value": raw_text(field.value)});
    named.map(object).collect()
}
