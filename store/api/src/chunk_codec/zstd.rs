//! Single zstd frames (RFC 8878) of at most one chunk.

use std::cell::RefCell;

use mailrook_shard::BodyChunk;
use zstd_safe::{CCtx, CParameter, DCtx};

use super::{damaged, reuse, zeroed};
use crate::StoreError;

/// Compression level of bodies. A change needs no feature level, but a part is shared only with
/// parts that compressed to the same bytes.
const ZSTD_LEVEL: i32 = 1;

/// Shortest match, in bytes. Up to 16 KiB the level's default is 5, which takes 5 % more
/// instructions to compress and 12 % more to decompress, for under 2 % of space.
const MATCH_LEN_MIN: u32 = 6;

thread_local! {
    // Reused, because a new context must allocate and clear its tables.
    static COMPRESSOR: RefCell<CCtx<'static>> = RefCell::new(CCtx::create());
    static DECOMPRESSOR: RefCell<DCtx<'static>> = RefCell::new(DCtx::create());
}

/// Returns `None` if the library cannot allocate memory.
pub(super) fn compress(raw: &[u8]) -> Option<Vec<u8>> {
    let mut frame = zeroed(zstd_safe::compress_bound(raw.len()));
    let len = COMPRESSOR.with_borrow_mut(|context| {
        context.set_parameter(CParameter::CompressionLevel(ZSTD_LEVEL))?;
        context.set_parameter(CParameter::MinMatch(MATCH_LEN_MIN))?;
        context.compress2(frame.as_mut_slice(), raw)
    });
    frame.truncate(len.ok()?);
    // Memory budgets count a prepared message by its length.
    frame.shrink_to_fit();
    Some(frame)
}

pub(super) fn decompress(frame: &[u8]) -> Result<Vec<u8>, StoreError> {
    let mut raw = Vec::new();
    decompress_into(frame, &mut raw)?;
    Ok(raw)
}

/// Decompresses to the start of `buffer`, which grows if necessary.
pub(super) fn decompress_into<'b>(
    frame: &[u8],
    buffer: &'b mut Vec<u8>,
) -> Result<&'b [u8], StoreError> {
    let raw = match zstd_safe::get_frame_content_size(frame) {
        Ok(Some(len)) if len <= BodyChunk::RAW_LEN as u64 => reuse(buffer, len as usize),
        _ => return Err(damaged(&"invalid zstd frame header")),
    };
    // The library fails unless the content has the stated size.
    DECOMPRESSOR
        .with_borrow_mut(|context| context.decompress(&mut *raw, frame))
        .map_err(|code| damaged(&zstd_safe::get_error_name(code)))?;
    Ok(&*raw)
}
