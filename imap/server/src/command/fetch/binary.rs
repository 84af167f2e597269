//! BINARY: parts decoded from their transfer encoding (RFC 3516, RFC 9051 §6.4.5).

use std::num::NonZeroU32;

use bytes::Bytes;
use mailrook_imap_proto::{command::ByteRange, response::ImapResponseCode};
use mailrook_mime::TransferDecoder;

use super::{
    body::{FetchedMessage, Span},
    item::ItemPrinter,
};
use crate::command_result::{CommandError, TaggedResponse};

/// Streaming decoder for a MIME part.
struct PartDecoder {
    span: Span,
    at: u64,
    decoder: Option<TransferDecoder>,
}

/// Tracks whether the literal for the decoded data has been started.
#[derive(Clone, Copy)]
enum LiteralState {
    NotBegun,
    Begun,
}

/// Size and content type of a decoded part, without its bytes.
#[derive(Clone, Copy, Default)]
struct DecodedSize {
    size: u64,
    /// True if the requested bytes contain a NUL, so that they need a literal8.
    nul: bool,
}

pub(super) async fn print(
    printer: &mut ItemPrinter<'_>,
    part: &[NonZeroU32],
    partial: Option<ByteRange>,
) -> Result<(), CommandError> {
    let origin = partial.map(|partial| partial.start);
    let measured = measure(&mut printer.message, part, partial).await;
    let measure = match measured {
        Ok(Some(measure)) => measure,
        Ok(None) => {
            printer.fetch.binary_nil(part, origin);
            return Ok(());
        }
        Err(failure) => {
            printer.record_problem(failure)?;
            printer.fetch.binary_nil(part, origin);
            return Ok(());
        }
    };
    let window = Window::new(partial);
    let length = window.of(0, measure.size).map_or(0, |(from, to)| to - from);
    printer.fetch.binary(part, origin, length, measure.nul);
    // Decode the part a second time: the length must be sent before the data, and the part may be
    // too large to hold in memory.
    let Some(mut decoded) = PartDecoder::new(&printer.message, part)? else {
        return Ok(());
    };
    let mut at = 0;
    while let Some(bytes) = decoded.next(&mut printer.message, LiteralState::Begun).await? {
        if let Some((from, to)) = window.of(at, bytes.len() as u64) {
            printer.bytes(&bytes[from as usize..to as usize]).await?;
        }
        at += bytes.len() as u64;
    }
    Ok(())
}

pub(super) async fn print_size(
    printer: &mut ItemPrinter<'_>,
    part: &[NonZeroU32],
) -> Result<(), CommandError> {
    if let Some(size) = printer.message.stored_size(part) {
        printer.fetch.binary_size(part, size);
        return Ok(());
    }
    let size = match measure(&mut printer.message, part, None).await {
        Ok(measure) => measure.unwrap_or_default().size,
        Err(failure) => {
            printer.record_problem(failure)?;
            0
        }
    };
    printer.fetch.binary_size(part, size);
    Ok(())
}

/// Decodes a part to get its size; `None` if it does not exist.
async fn measure(
    message: &mut FetchedMessage<'_>,
    part: &[NonZeroU32],
    partial: Option<ByteRange>,
) -> Result<Option<DecodedSize>, CommandError> {
    let Some(mut decoded) = PartDecoder::new(message, part)? else {
        return Ok(None);
    };
    let window = Window::new(partial);
    let mut measure = DecodedSize::default();
    while let Some(bytes) = decoded.next(message, LiteralState::NotBegun).await? {
        if let Some((from, to)) = window.of(measure.size, bytes.len() as u64) {
            measure.nul |= bytes[from as usize..to as usize].contains(&0);
        }
        measure.size += bytes.len() as u64;
    }
    Ok(Some(measure))
}

impl PartDecoder {
    fn new(
        message: &FetchedMessage<'_>,
        part: &[NonZeroU32],
    ) -> Result<Option<PartDecoder>, CommandError> {
        if part.is_empty() {
            return Ok(Some(PartDecoder {
                span: message.whole(),
                at: 0,
                decoder: Some(TransferDecoder::identity()),
            }));
        }
        let Some(found) = message.part(part)? else {
            return Ok(None);
        };
        let decoder = TransferDecoder::new(found.encoding()).map_err(|_| {
            TaggedResponse::no("the part has an unknown transfer encoding")
                .with_code(ImapResponseCode::UnknownCte)
        })?;
        Ok(Some(PartDecoder { span: message.range(found.body()), at: 0, decoder: Some(decoder) }))
    }

    /// Decodes the next bytes; `None` at the end.
    async fn next(
        &mut self,
        message: &mut FetchedMessage<'_>,
        literal: LiteralState,
    ) -> Result<Option<Bytes>, CommandError> {
        while self.at < self.span.len() {
            let piece = match literal {
                LiteralState::NotBegun => message.piece(self.span, self.at).await?,
                LiteralState::Begun => message.read_literal_piece(self.span, self.at).await?,
            };
            self.at += piece.len() as u64;
            let Some(decoder) = &mut self.decoder else {
                break;
            };
            if decoder.is_identity() {
                return Ok(Some(piece));
            }
            let mut out = Vec::with_capacity(piece.len());
            decoder.push(&piece, &mut out);
            if !out.is_empty() {
                return Ok(Some(out.into()));
            }
        }
        let mut out = Vec::new();
        if let Some(decoder) = self.decoder.take() {
            decoder.finish(&mut out);
        }
        Ok((!out.is_empty()).then(|| out.into()))
    }
}

/// Requested range of the decoded bytes.
#[derive(Clone, Copy)]
struct Window {
    start: u64,
    end: u64,
}

impl Window {
    fn new(partial: Option<ByteRange>) -> Window {
        match partial {
            Some(partial) => {
                Window { start: partial.start, end: partial.start.saturating_add(partial.length) }
            }
            None => Window { start: 0, end: u64::MAX },
        }
    }

    /// Returns the requested range within a chunk of `len` bytes that starts at offset `at`.
    fn of(self, at: u64, len: u64) -> Option<(u64, u64)> {
        let from = self.start.max(at);
        let to = self.end.min(at + len);
        (from < to).then(|| (from - at, to - at))
    }
}
