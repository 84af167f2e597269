//! Encoding of stored values: one byte for the version, then postcard.
//!
//! Each record type has an enum of its versions. Postcard writes the variant as the first byte, so
//! variants are only ever appended. This module adds the checks that every decoder needs.

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use thiserror::Error;

/// A stored record cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("a record of type {type_name} with {len} bytes cannot be read: {cause}")]
pub struct RecordError {
    type_name: &'static str,
    len: usize,
    cause: String,
}

/// Encodes `record`.
pub fn encode<T: Serialize>(record: &T) -> Vec<u8> {
    // postcard fails only for a full fixed buffer or a sequence of unknown length; a Vec grows and records have neither.
    postcard::to_stdvec(record).expect("a record of plain values is always encodable")
}

/// Decodes a record and rejects trailing bytes.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, RecordError> {
    match decode_prefix(bytes)? {
        (record, []) => Ok(record),
        (_, rest) => Err(error_of::<T>(
            bytes,
            format!("{} bytes are left over", rest.len()),
        )),
    }
}

/// Decodes the leading fields of a record. Also returns the remaining bytes.
pub fn decode_prefix<'a, T: Deserialize<'a>>(
    bytes: &'a [u8],
) -> Result<(T, &'a [u8]), RecordError> {
    postcard::take_from_bytes(bytes).map_err(|error| error_of::<T>(bytes, error.to_string()))
}

fn error_of<T>(bytes: &[u8], cause: String) -> RecordError {
    RecordError {
        type_name: std::any::type_name::<T>(),
        len: bytes.len(),
        cause,
    }
}
