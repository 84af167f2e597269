//! Raw message data: the prefix, which holds the header fields added at delivery (Return-Path and
//! Received), followed by the body as it was received.
//!
//! Offsets in the stored structure are relative to the start of the body. Sections that include the
//! top-level header start with the prefix; MIME parts do not.

use std::{cell::OnceCell, num::NonZeroU32, ops::Range, time::Duration};

use crate::detail_head::DetailHead;
use bytes::Bytes;
use mailrook_imap_proto::command::{BodySection, ByteRange, FetchItem, SectionText};
use mailrook_mime::{
    PREVIEW_BODY_BYTES_MAX, PartRef, body_range, part_preview, preview_candidates,
};
use mailrook_read_ahead::BodyReadAhead;
use mailrook_store_api::{
    ATTACHMENT_LEN_MIN, BODY_READ_MAX, DetailSummary, ParsedMessageDetail, StoreError,
    shard::MessageDetail,
};
use mailrook_types::AccountId;

use super::item::cut;
use crate::{
    MailAccessContext,
    attachment_ranges::{attachment_ranges, exclude_attachments},
    command_result::CommandError,
    stored_body::{CHUNK_LEN, StoredBody},
};

/// Maximum number of header bytes to read for HEADER.FIELDS. A header may be longer than
/// [`mailrook_mime::limits::HEADER_BYTES_MAX`].
const HEADER_READ_MAX: u32 = BODY_READ_MAX;

/// Message that is being fetched.
pub(in crate::command) struct FetchedMessage<'s> {
    body: StoredBody<'s>,
    prefix: &'s [u8],
    stored_detail: &'s [u8],
    /// `stored_detail`, decoded lazily because most fetches need only the raw data.
    detail: OnceCell<Box<ParsedMessageDetail>>,
    /// Start of `stored_detail`, after [`FetchedMessage::decode_head`].
    head: Option<DetailHead<'s>>,
    /// Number of body bytes that hold the header, if no item needs more; otherwise zero.
    header_len: u32,
    /// Attachments that no item needs.
    skipped: Vec<Range<u32>>,
    /// Offset and bytes of the chunk that was read last.
    last_read: Option<(u32, Bytes)>,
}

/// Content of a section.
pub(in crate::command) enum SectionBytes {
    /// Range of the message's bytes.
    Stored(Span),
    /// Selected header fields.
    Generated(Vec<u8>),
}

/// Range of a message's bytes, counted from the first byte of its prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::command) struct Span {
    start: u64,
    end: u64,
}

impl Span {
    pub(in crate::command) fn len(self) -> u64 {
        self.end.saturating_sub(self.start)
    }

    /// Narrows the range to the partial range `<start.length>`.
    pub(super) fn cut(self, partial: ByteRange) -> Span {
        let start = self.start.saturating_add(partial.start).min(self.end);
        Span { start, end: start.saturating_add(partial.length).min(self.end) }
    }
}

impl<'s> FetchedMessage<'s> {
    pub(in crate::command) fn new(
        context: &'s MailAccessContext,
        read_ahead: &'s BodyReadAhead,
        account: AccountId,
        stored: &'s MessageDetail,
    ) -> FetchedMessage<'s> {
        FetchedMessage {
            body: StoredBody {
                context,
                read_ahead,
                account,
                hash: stored.hash,
                size: stored.body_size,
            },
            prefix: &stored.prefix,
            stored_detail: &stored.detail,
            detail: OnceCell::new(),
            head: None,
            header_len: 0,
            skipped: Vec::new(),
            last_read: None,
        }
    }

    /// Makes reads within the header stop at its end, instead of at the end of the chunk.
    pub(super) fn read_header_only(&mut self) {
        // An error recurs when the item is written.
        let body_start = self.head().map_or(0, |head| head.body_start);
        self.header_len = body_start.min(self.body.size);
    }

    /// Makes reads stop at the attachments that none of the items needs.
    pub(super) fn skip_other_attachments(&mut self, items: &[FetchItem]) {
        if (self.body.size as usize) < ATTACHMENT_LEN_MIN {
            return;
        }
        let needed = self.item_ranges(items);
        if needed.contains(&(0..self.body.size)) {
            return;
        }
        // An error recurs if an item needs the structure.
        let Ok(detail) = self.detail() else {
            return;
        };
        let mut skipped = attachment_ranges(&detail.structure);
        skipped.retain(|part| {
            let is_apart = |range: &Range<u32>| range.end <= part.start || part.end <= range.start;
            needed.iter().all(is_apart)
        });
        self.skipped = skipped;
    }

    /// Registers the reads that the items of a FETCH will need, for read-ahead.
    pub(super) fn plan_items(&self, items: &[FetchItem]) {
        if self.body.size <= CHUNK_LEN && self.header_len == 0 && self.skipped.is_empty() {
            return self.plan_range(0..self.body.size);
        }
        let needed = self.item_ranges(items).into_iter();
        let mut ranges: Vec<_> = needed.map(|range| self.widen(range)).collect();
        // Such items share one read.
        ranges.dedup();
        ranges.into_iter().for_each(|range| self.body.plan(range));
    }

    /// Non-empty ranges of the body that the items read.
    fn item_ranges(&self, items: &[FetchItem]) -> Vec<Range<u32>> {
        // Ignore errors here; they recur when the item is written.
        let spans = items.iter().filter_map(|item| self.item_span(item).ok()?);
        let ranges = spans.map(|span| self.in_body(span));
        ranges.filter(|range| !range.is_empty()).collect()
    }

    /// Registers a range for read-ahead.
    pub(in crate::command) fn plan_span(&self, span: Span) {
        self.plan_range(self.in_body(span));
    }

    fn in_body(&self, span: Span) -> Range<u32> {
        // Offsets lie within a body, whose size fits in 32 bits.
        let in_body = |at: u64| at.saturating_sub(self.prefix.len() as u64) as u32;
        in_body(span.start)..in_body(span.end)
    }

    fn plan_range(&self, range: Range<u32>) {
        if !range.is_empty() {
            self.body.plan(self.widen(range));
        }
    }

    /// Widens a non-empty range of the body to whole chunks, or to the header, so that the reads
    /// that follow can share the result. Stops at skipped attachments.
    fn widen(&self, range: Range<u32>) -> Range<u32> {
        let limit = match range.end <= self.header_len {
            true => self.header_len,
            false => self.body.size,
        };
        let end = range.end.div_ceil(CHUNK_LEN).saturating_mul(CHUNK_LEN);
        let wide = range.start - range.start % CHUNK_LEN..end.min(limit);
        exclude_attachments(wide, &range, &self.skipped)
    }

    /// Range of the bytes that an item reads, if any.
    fn item_span(&self, item: &FetchItem) -> Result<Option<Span>, CommandError> {
        Ok(match item {
            FetchItem::Rfc822 => Some(self.whole()),
            FetchItem::Rfc822Header => Some(self.header()?),
            FetchItem::Rfc822Text => Some(self.text()?),
            FetchItem::Section { section, .. } if self.summarized_header(section).is_some() => None,
            FetchItem::Section { section, partial, .. } => {
                let partial = partial.filter(|_| FetchedMessage::fields_of(section).is_none());
                let span = self.section(section)?;
                span.map(|span| partial.map_or(span, |partial| span.cut(partial)))
            }
            FetchItem::BinarySize { part } if self.stored_size(part).is_some() => None,
            FetchItem::Binary { part, .. } | FetchItem::BinarySize { part } => {
                match part.is_empty() {
                    true => Some(self.whole()),
                    false => self.part(part)?.map(|part| self.range(part.body())),
                }
            }
            _ => None,
        })
    }

    /// Decodes envelope and structure.
    pub(super) fn detail(&self) -> Result<&ParsedMessageDetail, CommandError> {
        if let Some(detail) = self.detail.get() {
            return Ok(detail);
        }
        let detail = ParsedMessageDetail::decode_copy(self.prefix, self.stored_detail)
            .map_err(|error| StoreError::Internal(error.to_string()))?;
        Ok(self.detail.get_or_init(|| Box::new(detail)))
    }

    /// Decodes the envelope and the length of the header, and keeps them.
    pub(super) fn decode_head(&mut self) -> Result<(), CommandError> {
        self.head = Some(self.head()?);
        Ok(())
    }

    /// Envelope and length of the header.
    pub(super) fn head(&self) -> Result<DetailHead<'s>, CommandError> {
        match &self.head {
            Some(head) => Ok(head.clone()),
            None => Ok(DetailHead::decode(self.stored_detail)
                .map_err(|error| StoreError::Internal(error.to_string()))?),
        }
    }

    /// Reads the preview. Older messages have no stored preview, so one is generated from their
    /// text, unless only a stored preview was requested, in which case the result is `None`.
    pub(super) async fn preview(
        &mut self,
        only_kept: bool,
    ) -> Result<Option<String>, CommandError> {
        let detail = self.detail()?;
        if only_kept || detail.preview.is_some() {
            return Ok(detail.preview.clone());
        }
        let parts = preview_candidates(&detail.structure).into_iter().cloned();
        for part in parts.collect::<Vec<_>>() {
            let span = self
                .range(body_range(&part))
                .cut(ByteRange { start: 0, length: PREVIEW_BODY_BYTES_MAX as u64 });
            let preview = part_preview(&self.bytes(span).await?, &part);
            if !preview.is_empty() {
                return Ok(Some(preview));
            }
        }
        Ok(Some(String::new()))
    }

    /// `BODY[]`
    pub(super) fn whole(&self) -> Span {
        Span { start: 0, end: self.prefix.len() as u64 + u64::from(self.body.size) }
    }

    /// `BODY[HEADER]`
    pub(super) fn header(&self) -> Result<Span, CommandError> {
        Ok(Span { start: 0, end: self.text_start()? })
    }

    /// `BODY[TEXT]`
    pub(super) fn text(&self) -> Result<Span, CommandError> {
        Ok(Span { start: self.text_start()?, end: self.whole().end })
    }

    fn text_start(&self) -> Result<u64, CommandError> {
        Ok(self.of_body(self.head()?.body_start as usize))
    }

    /// Converts a body offset to a message offset, clamped to the message even if the stored record
    /// is corrupt.
    fn of_body(&self, at: usize) -> u64 {
        self.prefix.len() as u64 + (at as u64).min(u64::from(self.body.size))
    }

    /// Finds the MIME part with this part number.
    pub(super) fn part(&self, part: &[NonZeroU32]) -> Result<Option<PartRef<'_>>, CommandError> {
        let path: Vec<u32> = part.iter().map(|number| number.get()).collect();
        Ok(mailrook_mime::find_part(&self.detail()?.structure, &path))
    }

    /// Decoded size of a base64 part, if the details have it.
    pub(super) fn stored_size(&self, part: &[NonZeroU32]) -> Option<u64> {
        let start = self.part(part).ok()?.filter(|_| !part.is_empty())?.body().start;
        let summary = DetailSummary::of(self.stored_detail);
        summary.part_sizes().find(|(at, _)| *at as usize == start).map(|(_, size)| size)
    }

    /// Converts a range from the stored structure to a message range.
    pub(super) fn range(&self, range: Range<usize>) -> Span {
        Span { start: self.of_body(range.start), end: self.of_body(range.end) }
    }

    /// Byte range of a section, ignoring any header field selection; `None` if the part does not
    /// exist.
    pub(super) fn section(&self, section: &BodySection) -> Result<Option<Span>, CommandError> {
        if section.part.is_empty() {
            let span = match section.text {
                SectionText::Full => self.whole(),
                SectionText::Text => self.text()?,
                // The grammar does not allow MIME for the top-level message.
                _ => self.header()?,
            };
            return Ok(Some(span));
        }
        let Some(part) = self.part(&section.part)? else {
            return Ok(None);
        };
        let range = match section.text {
            SectionText::Full => Some(part.body()),
            SectionText::Mime => part.mime(),
            SectionText::Text => part.text(),
            _ => part.header(),
        };
        Ok(range.map(|range| self.range(range)))
    }

    /// Content of `BODY[section]<partial>`; `None` if there is no such part.
    pub(in crate::command) async fn octets(
        &mut self,
        section: &BodySection,
        partial: Option<ByteRange>,
    ) -> Result<Option<SectionBytes>, CommandError> {
        if let Some((names, not)) = FetchedMessage::fields_of(section) {
            let fields = self.header_fields(section, names, not).await?;
            return Ok(fields.map(|fields| SectionBytes::Generated(cut(&fields, partial).to_vec())));
        }
        let span = self.section(section)?;
        Ok(span.map(|span| SectionBytes::Stored(partial.map_or(span, |partial| span.cut(partial)))))
    }

    /// Names of the header fields that the section selects; the flag is true for
    /// `HEADER.FIELDS.NOT`.
    pub(super) fn fields_of(section: &BodySection) -> Option<(&[String], bool)> {
        match &section.text {
            SectionText::HeaderFields(names) => Some((names, false)),
            SectionText::HeaderFieldsNot(names) => Some((names, true)),
            _ => None,
        }
    }

    /// Stored substitute for the body's header, if it has all fields that the section selects.
    fn summarized_header(&self, section: &BodySection) -> Option<&'s [u8]> {
        match &section.text {
            SectionText::HeaderFields(names) if section.part.is_empty() => {
                DetailSummary::of(self.stored_detail).header_with(names.as_slice())
            }
            _ => None,
        }
    }

    /// Reads the selected header fields, followed by an empty line; `None` if the part does not
    /// exist.
    pub(super) async fn header_fields(
        &mut self,
        section: &BodySection,
        names: &[String],
        not: bool,
    ) -> Result<Option<Vec<u8>>, CommandError> {
        let Some(span) = self.section(section)? else {
            return Ok(None);
        };
        let span = span.cut(ByteRange { start: 0, length: u64::from(HEADER_READ_MAX) });
        let header = match self.summarized_header(section) {
            Some(fields) => [self.prefix, fields].concat(),
            None => self.bytes(span).await?,
        };
        Ok(Some(mailrook_mime::select_header_fields(&header, names, not)))
    }

    /// Reads all bytes of a range that is short enough to be held in memory.
    async fn bytes(&mut self, span: Span) -> Result<Vec<u8>, CommandError> {
        let mut bytes = Vec::with_capacity(usize::try_from(span.len()).unwrap_or(0));
        while (bytes.len() as u64) < span.len() {
            let piece = self.piece(span, bytes.len() as u64).await?;
            bytes.extend_from_slice(&piece);
        }
        Ok(bytes)
    }

    /// Checks that a byte range is readable by reading the first body chunk in it.
    pub(super) async fn check_readable(&mut self, span: Span) -> Result<(), CommandError> {
        let body_start = self.prefix.len() as u64;
        if span.len() > 0 && span.end > body_start {
            let at = body_start.saturating_sub(span.start);
            self.piece(span, at).await?;
        }
        Ok(())
    }

    /// Reads bytes of `span` starting at `at`. Returns at least one byte unless `at` is the end.
    pub(in crate::command) async fn piece(
        &mut self,
        span: Span,
        at: u64,
    ) -> Result<Bytes, CommandError> {
        Ok(self.read(span, at, Duration::ZERO).await?)
    }

    /// Reads a chunk within a literal that has already been started, when a temporary failure can
    /// no longer be returned to the client.
    pub(super) async fn read_literal_piece(
        &mut self,
        span: Span,
        at: u64,
    ) -> Result<Bytes, CommandError> {
        let retry_timeout = self.body.context.settings.literal_retry_timeout;
        self.read(span, at, retry_timeout).await.map_err(|error| {
            tracing::warn!(%error, "cannot read the rest of a message; closing the connection");
            CommandError::Connection(std::io::Error::other(error))
        })
    }

    async fn read(
        &mut self,
        span: Span,
        at: u64,
        retry_timeout: Duration,
    ) -> Result<Bytes, StoreError> {
        let start = span.start + at;
        let body_start = self.prefix.len() as u64;
        if start < body_start {
            let end = span.end.min(body_start);
            // Both offsets are within the prefix.
            let bytes = &self.prefix[start as usize..end as usize];
            return Ok(Bytes::copy_from_slice(bytes));
        }
        // Offsets lie within a body, whose size fits in 32 bits.
        let (from, to) = ((start - body_start) as u32, (span.end - body_start) as u32);
        if from >= to {
            return Ok(Bytes::new());
        }
        let chunk_start = from - from % CHUNK_LEN;
        let to = to.min(chunk_start.saturating_add(CHUNK_LEN));
        // Release an earlier chunk before the next is read.
        let last_read = self.last_read.take();
        let usable =
            last_read.filter(|(at, bytes)| *at <= from && (to - *at) as usize <= bytes.len());
        let (offset, chunk) = match usable {
            Some(read) => read,
            None => {
                let range = self.widen(from..to);
                (range.start, self.body.read_all(range, retry_timeout).await?)
            }
        };
        let piece = chunk.slice((from - offset) as usize..(to - offset) as usize);
        self.last_read = Some((offset, chunk));
        Ok(piece)
    }
}
