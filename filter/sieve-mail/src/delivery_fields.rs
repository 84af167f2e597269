//! Header fields that only the final delivery adds, and that differ between the copies of a message.
//!
//! A copy begins with `Return-Path` (RFC 5321 §4.4), `X-Original-To` and `Delivered-To` (RFC 9228),
//! in Postfix's order. They are in the copy's prefix, so all copies share one body.

use std::io::Write;

use mailrook_mime::parse_header_fields;
use mailrook_types::{Address, ReversePath};

use crate::MARK_FIELD;

/// Last field in the prefix of a copy that is spam for its account, as SpamAssassin writes it.
pub const SPAM_FLAG: &[u8] = b"X-Spam-Flag: YES\r\n";

/// Capacity for the delivery fields, which is enough for common addresses.
const FIELDS_CAPACITY: usize = 192;

/// Builds the prefix of the copy for `account`, which the envelope recipient `original_to` resolved
/// to. `fields` follow the delivery fields.
pub fn delivery_prefix(
    sender: &ReversePath,
    original_to: &Address,
    account: &Address,
    fields: &[&[u8]],
) -> Vec<u8> {
    let len: usize = fields.iter().map(|part| part.len()).sum();
    let mut prefix = Vec::with_capacity(FIELDS_CAPACITY + len);
    // Writing to a vector does not fail.
    let _ = write!(
        prefix,
        "Return-Path: {sender}\r\nX-Original-To: {original_to}\r\n{MARK_FIELD}: {account}\r\n"
    );
    for part in fields {
        prefix.extend_from_slice(part);
    }
    prefix
}

/// Splits the header of a delivered copy after its delivery fields. Any `Delivered-To` in the rest
/// is from an earlier hop.
pub fn split_delivery_fields(header: &[u8]) -> (&[u8], &[u8]) {
    let len: usize = parse_header_fields(header)
        .zip(["Return-Path", "X-Original-To", MARK_FIELD])
        .take_while(|(field, name)| field.has_name(name))
        .map(|(field, _)| field.raw.len())
        .sum();
    header.split_at(len)
}

/// Removes the first `X-Spam-Status` from a header that leaves the site. It shows whether the user
/// has reported the sender, or has them as a contact.
pub fn without_spam_status(header: &[u8]) -> Vec<u8> {
    let mut start = 0;
    for field in parse_header_fields(header) {
        let end = start + field.raw.len();
        if field.has_name("X-Spam-Status") {
            return [&header[..start], &header[end..]].concat();
        }
        start = end;
    }
    header.to_vec()
}
