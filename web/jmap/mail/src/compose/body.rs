//! Builds the parts of a new message from `bodyStructure`, or from `textBody`, `htmlBody` and
//! `attachments`.

use std::collections::BTreeMap;

use mail_builder::headers::{content_type::ContentType, message_id::MessageId, raw::Raw};
use mailrook_jmap::Id;
use serde_json::{Map, Value};

use super::{
    NewContent, NewPart, WrongProperty,
    header::{HeaderSet, strip_controls},
    media_type::{MediaType, is_token},
};
use crate::header::HeaderProperty;

/// Maximum nesting depth, the same as in the MIME parser.
const DEPTH_MAX: usize = mailrook_mime::limits::DEPTH_MAX;

/// Maximum number of parts, the same as in the MIME parser.
const PARTS_MAX: usize = mailrook_mime::limits::PARTS_MAX;

/// Maximum total text size. A request is smaller, but its parts may all reference the same text.
const TEXT_BYTES_MAX: usize = 32 << 20;

/// Removes and parses the body properties of an email.
pub(super) fn parse_body(email: &mut Map<String, Value>) -> Result<NewPart, WrongProperty> {
    let values = match email.remove("bodyValues") {
        None | Some(Value::Null) => Map::new(),
        Some(Value::Object(values)) => values,
        Some(_) => return Err(WrongProperty::new("bodyValues", "expected an object")),
    };
    let mut parser = BodyParser { values, parts_left: PARTS_MAX, text_bytes: 0 };
    let mut take = |name: &str| email.remove(name).filter(|value| !is_absent(value));
    let structure = take("bodyStructure");
    let lists = ["textBody", "htmlBody", "attachments"].map(|name| (name, take(name)));
    if let Some(structure) = structure {
        if let Some((name, _)) = lists.iter().find(|(_, list)| list.is_some()) {
            let reason = "this property cannot be combined with bodyStructure";
            return Err(WrongProperty::new(*name, reason));
        }
        let part = parser.parse_part(structure, None, 0);
        return part.map_err(|wrong| wrong.within("bodyStructure"));
    }
    let [text, html, attachments] = lists;
    let text = parser.parse_single(text, "text/plain")?;
    let html = parser.parse_single(html, "text/html")?;
    let attachments = parser.parse_list(attachments)?;
    Ok(join_parts(text, html, attachments))
}

/// True for values that clients send instead of omitting a property.
fn is_absent(value: &Value) -> bool {
    value.is_null() || value.as_array().is_some_and(Vec::is_empty)
}

/// Builds the conventional MIME structure: plain text, then HTML with its inline images, then
/// attachments.
fn join_parts(text: Option<NewPart>, html: Option<NewPart>, attachments: Vec<NewPart>) -> NewPart {
    let is_embedded = |part: &NewPart| html.is_some() && part.has_header("Content-ID");
    let (embedded, files): (Vec<_>, Vec<_>) = attachments.into_iter().partition(is_embedded);
    let html = html.map(|html| match embedded.is_empty() {
        true => html,
        false => {
            let parts = std::iter::once(html).chain(embedded).collect();
            NewPart::multipart("multipart/related", parts)
        }
    });
    let body = match (text, html) {
        (Some(text), Some(html)) => NewPart::multipart("multipart/alternative", vec![text, html]),
        (Some(body), None) | (None, Some(body)) => body,
        (None, None) => NewPart::empty_text(),
    };
    match files.is_empty() {
        true => body,
        false => {
            let parts = std::iter::once(body).chain(files).collect();
            NewPart::multipart("multipart/mixed", parts)
        }
    }
}

impl NewPart {
    fn multipart(media_type: &str, parts: Vec<NewPart>) -> NewPart {
        NewPart {
            media_type: media_type.to_owned(),
            headers: vec![(
                "Content-Type".to_owned(),
                ContentType::new(media_type.to_owned()).into(),
            )],
            content: NewContent::Parts(parts),
        }
    }

    fn empty_text() -> NewPart {
        let content_type = ContentType::new("text/plain").attribute("charset", "utf-8");
        NewPart {
            media_type: "text/plain".to_owned(),
            headers: vec![("Content-Type".to_owned(), content_type.into())],
            content: NewContent::Text(String::new()),
        }
    }

    fn has_header(&self, name: &str) -> bool {
        let mut headers = self.headers.iter();
        headers.any(|(known, _)| known.eq_ignore_ascii_case(name))
    }
}

struct BodyParser {
    /// `bodyValues` by `partId`.
    values: Map<String, Value>,
    parts_left: usize,
    text_bytes: usize,
}

impl BodyParser {
    /// Parses `textBody` or `htmlBody`, which must contain one part of a specific type.
    fn parse_single(
        &mut self,
        (name, list): (&str, Option<Value>),
        media_type: &str,
    ) -> Result<Option<NewPart>, WrongProperty> {
        let Some(list) = list else {
            return Ok(None);
        };
        let wrong = || WrongProperty::new(name, format!("expected one part of type {media_type}"));
        let Value::Array(mut parts) = list else {
            return Err(wrong());
        };
        let (Some(part), true) = (parts.pop(), parts.is_empty()) else {
            return Err(wrong());
        };
        let part = self.parse_part(part, Some(media_type), 0);
        let part = part.map_err(|wrong| wrong.within(&format!("{name}/0")))?;
        match part.media_type == media_type {
            true => Ok(Some(part)),
            false => Err(wrong()),
        }
    }

    fn parse_list(
        &mut self,
        (name, list): (&str, Option<Value>),
    ) -> Result<Vec<NewPart>, WrongProperty> {
        let parts = match list {
            None => Vec::new(),
            Some(Value::Array(parts)) => parts,
            Some(_) => return Err(WrongProperty::new(name, "expected an array")),
        };
        let parse = |(index, part)| {
            let part = self.parse_part(part, None, 0);
            part.map_err(|wrong| wrong.within(&format!("{name}/{index}")))
        };
        parts.into_iter().enumerate().map(parse).collect()
    }

    fn parse_part(
        &mut self,
        part: Value,
        default_type: Option<&str>,
        depth: usize,
    ) -> Result<NewPart, WrongProperty> {
        let Value::Object(mut part) = part else {
            return Err(WrongProperty::new("", "expected an object"));
        };
        self.parts_left = self.parts_left.saturating_sub(1);
        if depth > DEPTH_MAX || self.parts_left == 0 {
            let limits =
                format!("more than {PARTS_MAX} parts, or more than {DEPTH_MAX} levels of nesting");
            return Err(WrongProperty::new("subParts", limits));
        }
        part.retain(|_, value| !is_absent(value));
        // The size follows from the content.
        part.remove("size");
        let mut input = PartInput(&mut part);
        let sub_parts = input.take_array("subParts")?;
        let (part_id, blob_id) = (input.take_text("partId")?, input.take_text("blobId")?);
        // A part copied from `Email/get` has both ids, and its `partId` refers to the original
        // message.
        let part_id = part_id.filter(|id| blob_id.is_none() || self.values.contains_key(id));
        let parse_type = |text: String| {
            MediaType::parse(&text).ok_or_else(|| WrongProperty::new("type", "invalid media type"))
        };
        // Browsers report an empty type for unrecognized files.
        let media_type = input.take_text("type")?.filter(|text| !text.is_empty());
        let media_type = media_type.map(parse_type).transpose()?;
        let is_multipart = media_type
            .as_ref()
            .map_or(sub_parts.is_some(), |kind| kind.essence.starts_with("multipart/"));
        let content = match (part_id, blob_id, sub_parts) {
            (None, None, Some(parts)) if is_multipart => {
                let parse = |(index, part)| {
                    let part = self.parse_part(part, None, depth + 1);
                    part.map_err(|wrong| wrong.within(&format!("subParts/{index}")))
                };
                let parts = parts.into_iter().enumerate().map(parse);
                NewContent::Parts(parts.collect::<Result<_, _>>()?)
            }
            (Some(part_id), None, None) if !is_multipart => {
                NewContent::Text(self.take_value(&part_id)?)
            }
            (None, Some(blob_id), None) if !is_multipart => {
                let id = Id::parse(&blob_id);
                NewContent::Blob(
                    id.map_err(|error| WrongProperty::new("blobId", error.to_string()))?,
                )
            }
            _ => {
                let reason = "a part must have either a partId or a blobId, and a multipart must have subParts";
                return Err(WrongProperty::new("partId", reason));
            }
        };
        let default_type = default_type.unwrap_or(match content {
            NewContent::Text(_) => "text/plain",
            NewContent::Blob(_) => "application/octet-stream",
            NewContent::Parts(_) => "multipart/mixed",
        });
        let has_type = media_type.is_some();
        let media_type = media_type.unwrap_or_else(|| MediaType {
            essence: default_type.to_owned(),
            parameters: Vec::new(),
        });
        let headers = parse_headers(part, &media_type, has_type, &content)?;
        Ok(NewPart { media_type: media_type.essence, headers, content })
    }

    /// Looks up a text in `bodyValues`. Two parts may share one.
    fn take_value(&mut self, part_id: &str) -> Result<String, WrongProperty> {
        let Some(Value::Object(value)) = self.values.get(part_id) else {
            return Err(WrongProperty::new("partId", "bodyValues has no such part"));
        };
        let is_set = |name: &str| {
            value.get(name).is_some_and(|set| !matches!(set, Value::Bool(false) | Value::Null))
        };
        if is_set("isEncodingProblem") || is_set("isTruncated") {
            let reason = "its value in bodyValues is truncated or has an encoding problem";
            return Err(WrongProperty::new("partId", reason));
        }
        match value.get("value") {
            Some(Value::String(text)) => {
                self.text_bytes += text.len();
                if self.text_bytes > TEXT_BYTES_MAX {
                    let reason = format!("the parts have more than {TEXT_BYTES_MAX} bytes of text");
                    return Err(WrongProperty::new("partId", reason));
                }
                Ok(text.clone())
            }
            _ => Err(WrongProperty::new("partId", "its value in bodyValues is not a string")),
        }
    }
}

/// Builds a part's header fields from its remaining properties.
fn parse_headers(
    mut part: Map<String, Value>,
    media_type: &MediaType,
    has_type: bool,
    content: &NewContent,
) -> Result<Vec<super::Header>, WrongProperty> {
    let mut input = PartInput(&mut part);
    let mut headers = HeaderSet::default();
    let name = input.take_text("name")?.map(|name| strip_controls(&name));
    let charset = input.take_text("charset")?;
    let disposition = input.take_text("disposition")?;
    let content_id = input.take_text("cid")?;
    let location = input.take_text("location")?;
    let language = input.take_array("language")?;
    let own_type = part.keys().find(|key| {
        let header = HeaderProperty::parse(key);
        header.is_some_and(|header| {
            header.is_ok_and(|header| header.field.eq_ignore_ascii_case("Content-Type"))
        })
    });
    if own_type.is_none() || has_type || name.is_some() || charset.is_some() {
        let mut parameters: BTreeMap<String, String> =
            media_type.parameters.iter().cloned().collect();
        parameters.remove("boundary");
        parameters.extend(charset.map(|charset| ("charset".to_owned(), strip_controls(&charset))));
        parameters.extend(name.clone().map(|name| ("name".to_owned(), name)));
        // Text is always written in UTF-8, regardless of the client's charset.
        let has_charset =
            media_type.essence.starts_with("text/") || parameters.contains_key("charset");
        if has_charset && matches!(content, NewContent::Text(_)) {
            parameters.insert("charset".to_owned(), "utf-8".to_owned());
        }
        let mut content_type = ContentType::new(media_type.essence.clone());
        for (name, value) in parameters {
            content_type = content_type.attribute(name, value);
        }
        headers.add_value("type", "Content-Type", content_type.into())?;
    }
    if disposition.is_some() || name.is_some() {
        let disposition = disposition.unwrap_or_else(|| "attachment".to_owned());
        if !is_token(&disposition) {
            return Err(WrongProperty::new("disposition", "expected \"inline\" or \"attachment\""));
        }
        let mut field = ContentType::new(disposition);
        if let Some(name) = name {
            field = field.attribute("filename", name);
        }
        headers.add_value("disposition", "Content-Disposition", field.into())?;
    }
    if let Some(id) = content_id {
        let id: String = id.chars().filter(|c| !c.is_whitespace() && !"<>".contains(*c)).collect();
        headers.add_value("cid", "Content-ID", MessageId::new(id).into())?;
    }
    if let Some(location) = location {
        let location = Raw::new(strip_controls(&location));
        headers.add_value("location", "Content-Location", location.into())?;
    }
    if let Some(language) = language {
        let tags: Option<Vec<&str>> = language.iter().map(Value::as_str).collect();
        let tags = tags.filter(|tags| tags.iter().all(|tag| is_token(tag)));
        let tags = tags.ok_or_else(|| WrongProperty::new("language", "expected language tags"))?;
        headers.add_value("language", "Content-Language", Raw::new(tags.join(", ")).into())?;
    }
    for (property, value) in part {
        let header = match HeaderProperty::parse(&property) {
            Some(header) => header.map_err(|reason| WrongProperty::new(&*property, reason))?,
            None => {
                let reason = "this property cannot be set, or does not exist";
                return Err(WrongProperty::new(property, reason));
            }
        };
        if header.field.eq_ignore_ascii_case("Content-Transfer-Encoding") {
            return Err(WrongProperty::new(
                property,
                "cannot be set: the server chooses the encoding",
            ));
        }
        headers.add(&property, &header, value)?;
    }
    Ok(headers.into_headers())
}

/// Properties of a part that have not been parsed yet.
struct PartInput<'p>(&'p mut Map<String, Value>);

impl PartInput<'_> {
    fn take_text(&mut self, name: &str) -> Result<Option<String>, WrongProperty> {
        match self.0.remove(name) {
            None | Some(Value::Null) => Ok(None),
            Some(Value::String(text)) => Ok(Some(text)),
            Some(_) => Err(WrongProperty::new(name, "expected a string")),
        }
    }

    fn take_array(&mut self, name: &str) -> Result<Option<Vec<Value>>, WrongProperty> {
        match self.0.remove(name) {
            None | Some(Value::Null) => Ok(None),
            Some(Value::Array(items)) => Ok(Some(items)),
            Some(_) => Err(WrongProperty::new(name, "expected an array")),
        }
    }
}
