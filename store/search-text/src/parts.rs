//! Lists the parts of a message, and classifies them by how their text is read.

use mailrook_mime::decode_header;
use mailrook_types::{BodyPart, PartContent};

/// Part that is not a multipart.
pub(crate) struct ListedPart<'m> {
    /// IMAP part number (RFC 9051 §6.4.5).
    pub(crate) section: Vec<u32>,
    pub(crate) part: &'m BodyPart,
    /// True inside an attached message.
    pub(crate) is_nested: bool,
}

/// Format of a part whose text needs no extractor.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum TextFormat {
    Plain,
    Html,
    Calendar,
    /// Message or header that the structure does not describe, such as a `.eml` file.
    Message,
}

/// Returns the parts that may be documents, also those in attached messages, with their IMAP part numbers.
pub fn binary_parts(structure: &BodyPart) -> Vec<(Vec<u32>, &BodyPart)> {
    let may_be_document = |part: &BodyPart| match part.content {
        PartContent::Basic => true,
        // Scripts label any file as text.
        PartContent::Text(_) => {
            text_format(part).is_none()
                || file_name(part).is_some_and(|name| format_by_name(&name).is_none())
        }
        PartContent::Message { .. } | PartContent::Multipart(_) => false,
    };
    let parts = list_parts(structure).into_iter();
    parts
        .filter(|listed| may_be_document(listed.part))
        .map(|listed| (listed.section, listed.part))
        .collect()
}

/// Divides the parts, also those in attached messages, into those whose bytes a search, a snippet or
/// a preview may read, and the others.
pub fn text_and_binary_parts(structure: &BodyPart) -> (Vec<&BodyPart>, Vec<&BodyPart>) {
    let parts = list_parts(structure).into_iter().map(|listed| listed.part);
    parts.partition(|part| part.content != PartContent::Basic || text_format(part).is_some())
}

/// Returns the decoded file name of a part.
pub fn file_name(part: &BodyPart) -> Option<String> {
    let disposition = part.fields.disposition.as_ref();
    let name = disposition.and_then(|(_, parameters)| parameter(parameters, "filename"));
    name.or_else(|| parameter(&part.fields.parameters, "name"))
}

/// Returns a decoded parameter, preferring its extended form (RFC 6266 §4.3).
pub(crate) fn parameter(parameters: &[(Box<str>, Box<[u8]>)], name: &str) -> Option<String> {
    let named = (parameters.iter()).filter(|(key, value)| {
        key.trim_end_matches('*').eq_ignore_ascii_case(name) && !value.is_empty()
    });
    named.min_by_key(|(key, _)| !key.ends_with('*')).map(|(_, value)| decode_header(value))
}

/// Lists the parts in order. An attached message is followed by its own parts.
pub(crate) fn list_parts(structure: &BodyPart) -> Vec<ListedPart<'_>> {
    let mut parts = Vec::new();
    add_children(structure, &[], false, &mut parts);
    parts
}

/// Adds the parts of a multipart, or the only part of a message. The MIME parser bounds the depth.
fn add_children<'m>(
    parent: &'m BodyPart,
    section: &[u32],
    is_nested: bool,
    parts: &mut Vec<ListedPart<'m>>,
) {
    let children = match &parent.content {
        PartContent::Multipart(multipart) => &multipart.parts[..],
        _ => std::slice::from_ref(parent),
    };
    for (number, part) in (1..).zip(children) {
        let section = [section, &[number]].concat();
        match part.content {
            PartContent::Multipart(_) => add_children(part, &section, is_nested, parts),
            _ => parts.push(ListedPart { section: section.clone(), part, is_nested }),
        }
        if let PartContent::Message { body, .. } = &part.content {
            add_children(body, &section, true, parts);
        }
    }
}

impl ListedPart<'_> {
    /// True if the part is displayed as the message's text (RFC 8621 §4.1.4).
    pub(crate) fn is_body(&self) -> bool {
        let fields = &self.part.fields;
        let is_attached = (fields.disposition.as_ref())
            .is_some_and(|(kind, _)| kind.eq_ignore_ascii_case("attachment"));
        let is_displayed = ["plain", "html", "markdown"]
            .iter()
            .any(|subtype| fields.media_subtype.eq_ignore_ascii_case(subtype));
        is_displayed
            && !is_attached
            && !self.is_nested
            && (self.section.ends_with(&[1]) || file_name(self.part).is_none())
    }
}

/// Returns the format of a part if its type or name suggests text.
pub(crate) fn text_format(part: &BodyPart) -> Option<TextFormat> {
    if !matches!(part.content, PartContent::Text(_) | PartContent::Basic) {
        return None;
    }
    let media_type = part.fields.media_type.to_ascii_lowercase();
    match (&*media_type, &*part.fields.media_subtype.to_ascii_lowercase()) {
        (_, "rtf") => None,
        (_, "html" | "x-amp-html" | "watch-html" | "xhtml+xml") => Some(TextFormat::Html),
        (_, "calendar" | "ics") => Some(TextFormat::Calendar),
        (_, "rfc822" | "rfc822-headers" | "global" | "global-headers") => Some(TextFormat::Message),
        // Windows labels CSV files as Excel.
        ("text" | "message", _) | (_, "csv" | "json" | "xml" | "vnd.ms-excel") => {
            Some(TextFormat::Plain)
        }
        _ => format_by_name(&file_name(part)?),
    }
}

fn format_by_name(name: &str) -> Option<TextFormat> {
    match &*name.rsplit_once('.')?.1.to_ascii_lowercase() {
        "csv" | "tsv" | "txt" | "log" | "md" | "json" | "xml" | "vcf" | "diff" | "patch" => {
            Some(TextFormat::Plain)
        }
        "htm" | "html" => Some(TextFormat::Html),
        "ics" => Some(TextFormat::Calendar),
        "eml" => Some(TextFormat::Message),
        _ => None,
    }
}
