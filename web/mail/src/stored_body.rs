//! Reading of message bodies.

use std::ops::Range;

use mailrook_store_api::{BODY_READ_MAX, Mailstore, StoreError};
use mailrook_types::{AccountId, BlobHash};

/// Reads a range of a body.
///
/// # Errors
/// [`StoreError::Internal`] if the body is shorter, or gone since its message was destroyed.
pub async fn read_range(
    store: &dyn Mailstore,
    account: AccountId,
    hash: BlobHash,
    range: Range<u32>,
) -> Result<Vec<u8>, StoreError> {
    let mut bytes = Vec::with_capacity(range.len());
    let mut start = range.start;
    while start < range.end {
        let end = range.end.min(start.saturating_add(BODY_READ_MAX));
        let read = store.read_body(account, hash, start, end).await?;
        if read.is_empty() {
            let text = format!("the body {hash} ends before its size");
            return Err(StoreError::Internal(text));
        }
        start = start.saturating_add(u32::try_from(read.len()).unwrap_or(u32::MAX));
        bytes.extend_from_slice(&read);
    }
    Ok(bytes)
}
