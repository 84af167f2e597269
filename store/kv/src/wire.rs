//! Encoding of messages between nodes and of log entries.
//!
//! The first byte is the version of the whole message. Within a version, enum variants are only
//! ever appended.

use serde::{Deserialize, Serialize};

/// Version envelope of a message. Postcard writes the variant as the first byte.
#[derive(Serialize, Deserialize)]
#[doc(hidden)]
pub enum Versioned<T> {
    /// Version 1, in use since the first release.
    V1(T),
}

/// Adds `encode` and `decode` to a type.
#[macro_export]
macro_rules! wire_format {
    ($name:ident, $description:literal) => {
        impl $name {
            #[doc = concat!("Encodes this ", $description, ".")]
            pub fn encode(&self) -> Vec<u8> {
                $crate::encode_exact(&$crate::Versioned::V1(self))
            }

            #[doc = concat!("Decodes a ", $description, " of any version that this build knows.")]
            pub fn decode(bytes: &[u8]) -> Result<$name, $crate::RecordError> {
                let $crate::Versioned::V1(value) = $crate::decode(bytes)?;
                Ok(value)
            }
        }
    };
}
