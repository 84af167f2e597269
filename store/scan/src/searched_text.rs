//! Reads the [`SearchedText`] of a stored message. Binary attachments are not read.

use std::ops::Range;

use mailrook_mime::slice_range;
use mailrook_read_ahead::BodyReadAhead;
use mailrook_search_text::{PART_TEXT_BYTES_MAX, SearchedText, binary_parts};
use mailrook_shard::EmailDetail;
use mailrook_store_api::{Mailstore, ParsedMessageDetail, StoreError};
use mailrook_types::{AccountId, BlobHash, BodyPart, MessageId};

use crate::reserve_search_memory;

/// Copies of a text that are in memory at once: encoded, decoded and rendered.
const TEXT_COPIES: usize = 3;

/// Maximum gap between ranges that are read together: the header of a part.
const GAP_MAX: u32 = 1 << 10;

/// Runs `job` in the bulk pool on the searched text and the structure of an email that was read
/// with its details. The text includes the body and attachments only if `needs_body`. Returns `None`
/// if the email was destroyed meanwhile; otherwise the result, and true if the text of its documents
/// was unavailable.
///
/// # Errors
/// [`StoreError::Internal`] if the email is damaged.
pub async fn with_searched_text<T: Send + 'static>(
    store: &dyn Mailstore,
    account: AccountId,
    (message, stored): (MessageId, Option<EmailDetail>),
    needs_body: bool,
    job: impl FnOnce(&SearchedText, &BodyPart) -> T + Send + 'static,
) -> Result<Option<(T, bool)>, StoreError> {
    let Some(stored) = stored else {
        return Ok(None);
    };
    let structure = ParsedMessageDetail::decode(&stored.detail)
        .map_err(|error| {
            StoreError::Internal(format!(
                "cannot read the details of message {}: {error}",
                stored.hash
            ))
        })?
        .structure;
    let mut ranges = SearchedText::ranges(&structure);
    if !needs_body {
        ranges.truncate(1);
    }
    let has_documents = needs_body && !binary_parts(&structure).is_empty();
    let mut len: usize = ranges.iter().map(|range| range.len()).sum();
    if has_documents {
        // An estimate of the extracted text.
        len += PART_TEXT_BYTES_MAX.min(stored.body_size as usize);
    }
    let memory = reserve_search_memory(store, account, TEXT_COPIES * len).await?;
    let bytes = read_ranges(store, account, stored.hash, stored.body_size, ranges).await;
    if matches!(bytes, Err(StoreError::Internal(_))) {
        let emails = store.emails(account, vec![message], false).await?;
        if emails.unwrap_or_default().is_empty() {
            return Ok(None);
        }
    }
    let bytes = bytes?;
    let documents = match has_documents {
        true => store.attachment_texts(account, message).await,
        false => Some(Vec::new()),
    };
    let lacks_documents = documents.is_none();
    let search = move || {
        let _memory = memory;
        let mut text = SearchedText::read(&structure, &bytes);
        text.add_header(&stored.prefix);
        for (part, document) in documents.unwrap_or_default() {
            text.add_attachment(part, document);
        }
        Some((job(&text, &structure), lacks_documents))
    };
    let pool = store.bulk_pool();
    pool.run(account, len, search).await
}

/// Reads ascending ranges of a body. Neighbours share a read, which decompresses their chunk once.
async fn read_ranges(
    store: &dyn Mailstore,
    account: AccountId,
    hash: BlobHash,
    body_size: u32,
    ranges: Vec<Range<u32>>,
) -> Result<Vec<Vec<u8>>, StoreError> {
    let mut contents = Vec::with_capacity(ranges.len());
    let groups: Vec<&[Range<u32>]> =
        ranges.chunk_by(|one, next| next.start.saturating_sub(one.end) <= GAP_MAX).collect();
    for group in groups {
        let start = group[0].start.min(body_size);
        let end = group[group.len() - 1].end.clamp(start, body_size);
        let (read_ahead, mut bytes) = (BodyReadAhead::default(), Vec::new());
        read_ahead.plan(hash, body_size, start..end);
        read_ahead.read_into(store, account, hash, start..end, &mut bytes).await?;
        let offset = |at: u32| at.saturating_sub(start) as usize;
        for range in group {
            contents.push(slice_range(&bytes, offset(range.start)..offset(range.end)).to_vec());
        }
    }
    Ok(contents)
}
