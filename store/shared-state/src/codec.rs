//! Stored forms of rows and settings.

use mailrook_kv::{RecordError, Versioned};
use mailrook_store_api::StoreError;
use serde::{Serialize, de::DeserializeOwned};
use thiserror::Error;

/// Conversion between a `T` and its stored bytes.
pub struct Codec<T> {
    pub(super) encode: fn(&T) -> Vec<u8>,
    pub(super) decode: fn(&[u8]) -> Result<T, DecodeError>,
}

/// Stored value that is damaged, or from a later version. Does not quote the value, which may be
/// a key.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum DecodeError {
    /// Invalid postcard record.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// Invalid JSON, or JSON of another shape.
    #[error("invalid JSON value at column {column}")]
    Json {
        /// Position of the error.
        column: usize,
    },
    /// Invalid value in a custom format, with the name of that format.
    #[error("invalid {0}")]
    Invalid(&'static str),
}

impl<T> Codec<T> {
    /// Creates a codec for a custom format.
    pub const fn new(
        encode: fn(&T) -> Vec<u8>,
        decode: fn(&[u8]) -> Result<T, DecodeError>,
    ) -> Self {
        Self { encode, decode }
    }
}

impl<T: Serialize + DeserializeOwned> Codec<T> {
    /// Version byte, then postcard: the default. For a second version, declare an enum whose first
    /// variant holds the old type, and use [`Codec::POSTCARD`].
    pub const VERSIONED: Self = Self::new(
        |value| mailrook_kv::encode(&Versioned::V1(value)),
        |stored| {
            let Versioned::V1(value) = mailrook_kv::decode(stored)?;
            Ok(value)
        },
    );

    /// Plain postcard, for a type that is an enum of its versions.
    pub const POSTCARD: Self =
        Self::new(mailrook_kv::encode, |stored| Ok(mailrook_kv::decode(stored)?));

    /// JSON, for a type that gains optional fields. Its maps must have string keys.
    pub const JSON: Self = Self::new(
        |value| serde_json::to_vec(value).expect("stored JSON values have only string keys"),
        |stored| {
            serde_json::from_slice(stored)
                .map_err(|error| DecodeError::Json { column: error.column() })
        },
    );
}

impl Codec<Vec<u8>> {
    /// Uninterpreted bytes.
    pub const BYTES: Self = Self::new(Vec::clone, |stored| Ok(stored.to_vec()));
}

impl Codec<String> {
    /// UTF-8 text.
    pub const TEXT: Self = Self::new(
        |text| text.as_bytes().to_vec(),
        |stored| String::from_utf8(stored.to_vec()).map_err(|_| DecodeError::Invalid("text")),
    );
}

impl Codec<i64> {
    /// Counter that [`Table::add`](super::Table::add) changes: 8 bytes, little-endian.
    pub const COUNTER: Self = Self::new(
        |count| count.to_le_bytes().to_vec(),
        |stored| match stored.try_into() {
            Ok(bytes) => Ok(i64::from_le_bytes(bytes)),
            Err(_) => Err(DecodeError::Invalid("counter")),
        },
    );
}

// Derived implementations would require `T: Copy`.
impl<T> Clone for Codec<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Codec<T> {}

impl From<DecodeError> for StoreError {
    fn from(error: DecodeError) -> StoreError {
        StoreError::Internal(error.to_string())
    }
}
