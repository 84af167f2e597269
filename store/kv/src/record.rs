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

/// Initial size of the buffer for a record. An account's record fits, as do most others.
const RECORD_CAPACITY_BYTES: usize = 256;

/// Encodes `record`.
pub fn encode<T: Serialize>(record: &T) -> Vec<u8> {
    encode_with_capacity(record, RECORD_CAPACITY_BYTES)
}

/// Encodes like [`encode`], but computes the length first. Use it for messages that carry bodies,
/// which a growing buffer would copy, and for results that stay in memory, where spare capacity is
/// wasted.
pub fn encode_exact<T: Serialize>(message: &T) -> Vec<u8> {
    encode_with_capacity(message, encoded_len(message))
}

/// Returns the length that [`encode`] would produce, without copying anything.
pub fn encoded_len<T: Serialize>(record: &T) -> usize {
    postcard::serialized_size(record).expect("a record of plain values is always encodable")
}

fn encode_with_capacity<T: Serialize>(record: &T, capacity: usize) -> Vec<u8> {
    // postcard fails only for a full fixed buffer or a sequence of unknown length; a Vec grows and records have neither.
    postcard::serialize_with_flavor(record, Vec::with_capacity(capacity))
        .expect("a record of plain values is always encodable")
}

/// Decodes a record and rejects trailing bytes.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, RecordError> {
    match decode_prefix(bytes)? {
        (record, []) => Ok(record),
        (_, rest) => {
            Err(error_of::<T>(bytes, format!("{} trailing bytes after the record", rest.len())))
        }
    }
}

/// Decodes the leading fields of a record. Also returns the remaining bytes.
pub fn decode_prefix<'a, T: Deserialize<'a>>(
    bytes: &'a [u8],
) -> Result<(T, &'a [u8]), RecordError> {
    postcard::take_from_bytes(bytes).map_err(|error| error_of::<T>(bytes, error.to_string()))
}

fn error_of<T>(bytes: &[u8], cause: String) -> RecordError {
    RecordError { type_name: std::any::type_name::<T>(), len: bytes.len(), cause }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capacity_does_not_change_the_encoding() {
        for len in [0, RECORD_CAPACITY_BYTES, 100_000] {
            let record = (u64::MAX, "x".repeat(len), Some(-1_i64));
            let expected = postcard::to_vec(&record).unwrap();
            assert_eq!(encode(&record), expected);
            let exact = encode_exact(&record);
            assert_eq!(exact.capacity(), expected.len());
            assert_eq!(exact, expected);
        }
    }
}
