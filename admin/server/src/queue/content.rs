//! Decodes the subject and the text of queued mail.

use std::{collections::BTreeSet, time::Duration};

use futures::future::join_all;
use mailrook_admin_api::{
    AdminReply, QueuedHeaderField, QueuedMessageName, QueuedPreview, QueuedSubject, SUBJECTS_MAX,
};
use mailrook_mime::{
    body_range, decode_header, parse_header_fields, parse_structure, preview_candidates,
    read_part_text, render_html, slice_range,
};
use mailrook_sender::with_timeout;
use mailrook_store_api::{StoreError, decompress_chunk, shard::QueuedMessageInfo};
use mailrook_types::ShardId;
use tokio::time::Instant;

use super::CHUNKS_PER_PIECE;
use crate::request_handler::{AdminError, AdminResult, RequestHandler};

/// Number of headers that are read concurrently, each in a chunk of up to 256 KiB.
const HEADERS_AT_ONCE: usize = 20;

/// Time after which no further header is requested.
const SUBJECTS_WITHIN: Duration = Duration::from_secs(4);

/// Maximum length of a decoded header field, and of the encoded text that is decoded for it.
const FIELD_CHARS_MAX: usize = 500;
const FIELD_BYTES_MAX: usize = 8 << 10;

/// Maximum length of a preview's text.
const TEXT_BYTES_MAX: usize = 64 << 10;

/// Maximum length of a decoded part. HTML is mostly markup.
const PART_BYTES_MAX: usize = 512 << 10;

const PREVIEW_FIELDS: [&str; 6] = ["From", "Reply-To", "To", "Cc", "Date", "Subject"];

/// Fails if a request names more messages than [`SUBJECTS_MAX`].
pub(crate) fn check_subject_count(ids: &[QueuedMessageName]) -> Result<(), AdminError> {
    match ids.len() {
        ..=SUBJECTS_MAX => Ok(()),
        count => Err(AdminError::Invalid(format!(
            "too many messages in one request: {count} (the maximum is {SUBJECTS_MAX})"
        ))),
    }
}

impl RequestHandler {
    pub(super) async fn queued_subjects(&self, ids: Vec<QueuedMessageName>) -> AdminResult {
        check_subject_count(&ids)?;
        let ids = Vec::from_iter(BTreeSet::from_iter(ids));
        let deadline = Instant::now() + SUBJECTS_WITHIN;
        let mut queued_subjects = Vec::new();
        for some in ids.chunks(HEADERS_AT_ONCE) {
            if Instant::now() >= deadline {
                break;
            }
            let reads = Vec::from_iter(some.iter().map(|id| self.queued_subject(*id)));
            queued_subjects.extend(join_all(reads).await.into_iter().flatten());
        }
        Ok(AdminReply::QueuedSubjects { queued_subjects })
    }

    async fn queued_subject(&self, id: QueuedMessageName) -> Option<QueuedSubject> {
        let message = with_timeout(self.queue.queued_message(id.shard, id.id)).await;
        let message = message.ok()??;
        let subject = self.subject_of(id.shard, &message).await?;
        Some(QueuedSubject { id, subject })
    }

    /// Reads a message's subject. This is best effort: a listing is still useful without it.
    pub(super) async fn subject_of(
        &self,
        shard: ShardId,
        message: &QueuedMessageInfo,
    ) -> Option<String> {
        let start = with_timeout(self.read_start(shard, message, 1)).await;
        let start = start.ok()??;
        Some(field(&start, "Subject").unwrap_or_default())
    }

    pub(super) async fn preview_queued(&self, id: QueuedMessageName) -> AdminResult {
        let message = self.queued(id).await?;
        let start = self.read_start(id.shard, &message, CHUNKS_PER_PIECE);
        let gone = || AdminError::Refused(format!("{id} left the queue while it was being read"));
        let start = start.await?.ok_or_else(gone)?;
        let mut preview = preview(&start);
        let size = message.envelope.prefix.len() + message.size as usize;
        preview.is_truncated |= preview.text.is_empty() && start.len() < size;
        let queued_preview = Box::new(preview);
        Ok(AdminReply::QueuedPreview { queued_preview })
    }

    /// Reads the prepended header fields and the first chunks of a message.
    async fn read_start(
        &self,
        shard: ShardId,
        message: &QueuedMessageInfo,
        chunks: u32,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        let read = self.queue.read_body_chunks(shard, message.hash, 0, chunks);
        let Some(chunks) = read.await? else {
            return Ok(None);
        };
        let mut octets = message.envelope.prefix.clone();
        for chunk in chunks {
            octets.extend(decompress_chunk(chunk)?);
        }
        Ok(Some(octets))
    }
}

fn field(message: &[u8], name: &str) -> Option<String> {
    let found = parse_header_fields(message).find(|field| field.has_name(name))?;
    let value = decode_header(slice_range(found.value, 0..FIELD_BYTES_MAX));
    Some(value.trim().chars().take(FIELD_CHARS_MAX).collect())
}

/// Decodes the first part that has text. HTML is preferred, because it is what a recipient sees.
fn preview(message: &[u8]) -> QueuedPreview {
    let fields = PREVIEW_FIELDS.into_iter().filter_map(|name| {
        let (name, value) = (name.to_owned(), field(message, name)?);
        Some(QueuedHeaderField { name, value })
    });
    let (_, structure) = parse_structure(message);
    let mut texts = preview_candidates(&structure).into_iter().map(|part| {
        let body = slice_range(message, body_range(part));
        let decoded = read_part_text(body, part, PART_BYTES_MAX);
        match part.fields.media_subtype.eq_ignore_ascii_case("html") {
            true => (render_html(&decoded.text), decoded.is_truncated),
            false => (decoded.text, decoded.is_truncated),
        }
    });
    let found = texts.find(|(text, _)| !text.trim().is_empty());
    let (mut text, is_cut) = found.unwrap_or_default();
    let is_truncated = is_cut || text.len() > TEXT_BYTES_MAX;
    text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
    QueuedPreview { fields: fields.collect(), text, is_truncated }
}
