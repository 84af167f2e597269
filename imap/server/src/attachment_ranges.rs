//! Positions of the attachments that the store keeps apart from a body's text. Each costs disk reads of
//! its own, so a read that does not need one stops short of it.

use std::ops::Range;

use mailrook_store_api::ATTACHMENT_LEN_MIN;
use mailrook_types::{BodyPart, PartContent};

/// Returns the ranges of an entity's attachments in order. The parser limits the depth.
pub(crate) fn attachment_ranges(entity: &BodyPart) -> Vec<Range<u32>> {
    match &entity.content {
        PartContent::Multipart(multipart) => {
            multipart.parts.iter().flat_map(attachment_ranges).collect()
        }
        _ if entity.fields.encoding.eq_ignore_ascii_case("base64") => {
            let range = entity.body_start..entity.body_end;
            Vec::from_iter((range.len() >= ATTACHMENT_LEN_MIN).then_some(range))
        }
        PartContent::Message { body, .. } => attachment_ranges(body),
        PartContent::Text(_) | PartContent::Basic => Vec::new(),
    }
}

/// Shrinks `wide`, which contains `needed`, until it excludes the attachments outside `needed`.
pub(crate) fn exclude_attachments(
    mut wide: Range<u32>,
    needed: &Range<u32>,
    attachments: &[Range<u32>],
) -> Range<u32> {
    for attachment in attachments {
        if attachment.end <= needed.start {
            wide.start = wide.start.max(attachment.end);
        } else if attachment.start >= needed.end {
            wide.end = wide.end.min(attachment.start);
        }
    }
    wide
}
