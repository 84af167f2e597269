//! Deduplication key by which the store recognises a retry.
//!
//! Identical bytes alone do not indicate a retry: a device may send the same alarm twice on
//! purpose. Only a `Message-ID` from the sender identifies two transmissions as one message
//! (RFC 5322 §3.6.4). Without it, each transmission gets a random key, which still deduplicates
//! internal retries such as the queue's.

use mailrook_store_api::{StoreError, shard::DeduplicationKey};

use crate::outgoing::header_fields;

/// True if the message, as it was received, has a `Message-ID` that is not empty.
pub(crate) fn has_message_id(octets: &[u8]) -> bool {
    let is_content = |byte: &u8| !byte.is_ascii_whitespace() && !b"<>".contains(byte);
    header_fields(octets)
        .any(|field| field.has_name("Message-ID") && field.value.iter().any(is_content))
}

/// Returns a key that no other transmission has.
pub(crate) fn random_key() -> Result<DeduplicationKey, StoreError> {
    let mut key = [0; 32];
    getrandom::fill(&mut key)
        .map_err(|error| StoreError::Internal(format!("cannot generate random bytes: {error}")))?;
    Ok(DeduplicationKey(key))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_header_field_with_a_value_is_a_message_id() {
        for (message, expected) in [
            ("Subject: x\r\nMessage-Id:\r\n <1@a.test>\r\n\r\ntext\r\n", true),
            ("Message-ID: <>\r\n\r\ntext\r\n", false),
            ("Message-ID: \r\n\r\ntext\r\n", false),
            ("Subject: x\r\n\r\nMessage-ID: <1@a.test>\r\n", false),
            ("Battery low\r\nMessage-ID: <1@a.test>\r\n", false),
        ] {
            assert_eq!(has_message_id(message.as_bytes()), expected, "{message}");
        }
    }
}
