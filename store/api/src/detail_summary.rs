//! Header fields and attachment sizes in a message's details, so that a listing reads no body.
//!
//! Version 4 of the details is version 3 with a [`DetailSummary`] after the thread keys.

mod field_names;
#[cfg(test)]
mod tests;

use mailrook_mime::{Base64Counter, body_range, header_range, parse_header_fields, slice_range};
use mailrook_types::{BodyPart, PartContent};
use serde::{Deserialize, Serialize};

use self::field_names::{DKIM_SIGNATURE, LISTED, LISTED_WITH_SIGNATURE, hash_name};

/// First byte of details without a summary.
const V3: u8 = 2;

/// First byte of details with a summary.
const V4: u8 = 3;

/// Longest details that get a summary, so that none outgrows the room for details in a command.
const DETAIL_BYTES_MAX: usize = 128 << 10;

/// Longest header whose fields are stored: enough for a thousand recipients.
const HEADER_BYTES_MAX: usize = 64 << 10;

/// Maximum number of distinct omitted names. Mail that has passed Exchange has under a hundred.
const OMITTED_MAX: usize = 256;

/// Data of a message's body that listings need. The default answers nothing.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct DetailSummary<'a> {
    /// Commonly listed header fields, verbatim and in order; `None` if the header exceeds a limit.
    #[serde(borrow, with = "serde_bytes")]
    fields: Option<&'a [u8]>,
    /// Little-endian hash of the name of each other field. A collision only costs a read.
    #[serde(borrow, with = "serde_bytes")]
    omitted: &'a [u8],
    /// Offset and decoded size of each base64 part's body, as little-endian `u32`s.
    #[serde(borrow, with = "serde_bytes")]
    part_sizes: &'a [u8],
}

impl<'a> DetailSummary<'a> {
    /// Reads the summary in stored details, without allocating. Older details give the default.
    pub fn of(detail: &'a [u8]) -> DetailSummary<'a> {
        split(detail).map_or_else(DetailSummary::default, |(_, summary, _)| summary)
    }

    /// Returns a substitute for the body's header that has all its fields with these names, among
    /// others. Returns `None` if the header must be read.
    pub fn header_with<N: AsRef<[u8]>>(&self, names: &[N]) -> Option<&'a [u8]> {
        let (omitted, _) = self.omitted.as_chunks::<2>();
        let is_omitted = |name: &N| omitted.contains(&hash_name(name.as_ref()).to_le_bytes());
        self.fields.filter(|_| !names.iter().any(is_omitted))
    }

    /// Returns the [`BodyPart::body_start`] and the decoded size of each base64 part, except those
    /// inside attached messages.
    pub fn part_sizes(&self) -> impl Iterator<Item = (u32, u64)> {
        let (numbers, _) = self.part_sizes.as_chunks::<4>();
        let (pairs, _) = numbers.as_chunks::<2>();
        pairs.iter().map(|&[start, size]| {
            let size = u32::from_le_bytes(size);
            (u32::from_le_bytes(start), u64::from(size))
        })
    }
}

/// Adds the summary of the message `raw` to details of version 3. Others are returned unchanged.
pub(crate) fn add_summary(detail: Vec<u8>, raw: &[u8], structure: &BodyPart) -> Vec<u8> {
    if detail.len() > DETAIL_BYTES_MAX {
        return detail;
    }
    let Some((keys, rest)) = split_thread_keys(&detail, V3) else {
        return detail;
    };
    let header = slice_range(raw, header_range(structure));
    let (fields, omitted) = select_listed_fields(header).unzip();
    let mut part_sizes = Vec::new();
    push_part_sizes(raw, structure, &mut part_sizes);
    let summary = mailrook_kv::encode_exact(&DetailSummary {
        fields: fields.as_deref(),
        omitted: omitted.as_deref().unwrap_or_default().as_flattened(),
        part_sizes: &part_sizes,
    });
    [&[V4][..], keys, summary.as_slice(), rest].concat()
}

/// Splits details of version 4 into the encoded thread keys, the summary and the later fields.
pub(crate) fn split(detail: &[u8]) -> Option<(&[u8], DetailSummary<'_>, &[u8])> {
    let (keys, rest) = split_thread_keys(detail, V4)?;
    let (summary, rest) = mailrook_kv::decode_prefix(rest).ok()?;
    Some((keys, summary, rest))
}

/// Splits details of this version into the thread keys, with their length byte, and the rest.
fn split_thread_keys(detail: &[u8], version: u8) -> Option<(&[u8], &[u8])> {
    let rest = detail.strip_prefix(&[version])?;
    rest.split_at_checked(1 + usize::from(*rest.first()?))
}

/// Returns the fields to store, and the hashes of the other names.
///
/// Fields are chosen by hash, so that no omitted name collides with a listed one.
fn select_listed_fields(header: &[u8]) -> Option<(Vec<u8>, Vec<[u8; 2]>)> {
    if header.len() > HEADER_BYTES_MAX {
        return None;
    }
    let (mut fields, mut omitted) = (Vec::with_capacity(header.len()), Vec::new());
    let mut is_signed = None;
    let find_signature = || parse_header_fields(header).any(|field| field.has_name(DKIM_SIGNATURE));
    for field in parse_header_fields(header) {
        let hash = hash_name(field.name);
        // An indented first line continues the last field that was added at delivery.
        let is_indented = matches!(field.raw, [b' ' | b'\t', ..]);
        let is_listed = match LISTED_WITH_SIGNATURE.contains(&hash) {
            true => !*is_signed.get_or_insert_with(find_signature),
            false => LISTED.contains(&hash),
        };
        if is_listed || is_indented {
            fields.extend_from_slice(field.raw);
        } else if !omitted.contains(&hash.to_le_bytes()) {
            if omitted.len() == OMITTED_MAX {
                return None;
            }
            omitted.push(hash.to_le_bytes());
        }
    }
    Some((fields, omitted))
}

/// The parser limits the depth of this recursion.
fn push_part_sizes(raw: &[u8], part: &BodyPart, sizes: &mut Vec<u8>) {
    if let PartContent::Multipart(multipart) = &part.content {
        for child in &multipart.parts {
            push_part_sizes(raw, child, sizes);
        }
    } else if part.fields.encoding.eq_ignore_ascii_case("base64") {
        let mut counter = Base64Counter::default();
        counter.push(slice_range(raw, body_range(part)));
        sizes.extend(part.body_start.to_le_bytes());
        // The size is below that of the message, which fits in 32 bits.
        sizes.extend((counter.size() as u32).to_le_bytes());
    }
}
