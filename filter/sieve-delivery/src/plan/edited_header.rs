//! Separates the fields that delivery added from a header that a script has edited.

use mailrook_mime::parse_header_fields;
use mailrook_sieve_mail::split_delivery_fields;

/// Splits an edited header into the fields of `added` that the script has kept, and the rest. They
/// are found by content, because `addheader` inserts above them (RFC 5293 §4).
pub(super) fn extract_fields(header: &[u8], added: &[u8]) -> (Vec<u8>, Vec<u8>) {
    let mut wanted: Vec<&[u8]> = parse_header_fields(added).map(|field| field.raw).collect();
    let (mut extracted, mut rest) = (Vec::new(), Vec::with_capacity(header.len()));
    for field in parse_header_fields(header) {
        match wanted.iter().position(|raw| *raw == field.raw) {
            Some(at) => extracted.extend_from_slice(wanted.swap_remove(at)),
            None => rest.extend_from_slice(field.raw),
        }
    }
    let end = extracted.len() + rest.len();
    rest.extend_from_slice(&header[end..]);
    (extracted, rest)
}

/// Removes the delivery fields of `prefix` from an edited header, for a message that is passed on.
pub(super) fn without_delivery_fields(header: &[u8], prefix: &[u8]) -> Vec<u8> {
    extract_fields(header, split_delivery_fields(prefix).0).1
}
