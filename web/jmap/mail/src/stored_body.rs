//! Reading of message bodies.

use std::ops::Range;

use mailrook_read_ahead::BodyReadAhead;
use mailrook_store_api::{Mailstore, StoreError};
use mailrook_types::{AccountId, BlobHash};

/// Reads a range of a body.
///
/// # Errors
/// [`StoreError::Internal`] if the body is too short, or was deleted with its message.
pub async fn read_range(
    store: &dyn Mailstore,
    account: AccountId,
    hash: BlobHash,
    range: Range<u32>,
) -> Result<Vec<u8>, StoreError> {
    let read_ahead = BodyReadAhead::default();
    // The body is at least as long as the range's end.
    read_ahead.plan(hash, range.end, range.clone());
    let mut bytes = Vec::new();
    read_ahead.read_into(store, account, hash, range, &mut bytes).await?;
    Ok(bytes)
}
