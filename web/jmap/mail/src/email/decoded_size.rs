//! Decoded sizes of parts: the number of octets in their downloads (RFC 8621 §4.1.4).

use std::{collections::BTreeMap, ops::Range};

use mailrook_mime::{Base64Counter, body_range, decoded_size};
use mailrook_store_api::{ATTACHMENT_LEN_MIN, BODY_READ_MAX, Mailstore, StoreError, TierWait};
use mailrook_types::{AccountId, BlobHash, BodyPart, PartContent};

use super::body_ranges::{BodyRanges, RangePlan};

/// Largest base64 part that is held in memory to get its size: one store chunk.
const WHOLE_MAX: usize = 256 << 10;

/// Known sizes of a message's base64 parts, by the offsets of their bodies.
#[derive(Debug, Default)]
pub(crate) struct PartSizes {
    pub(crate) known: BTreeMap<u32, u64>,
    /// True if attachments may be cold. Each is then read by itself, which is slower.
    pub(crate) may_be_cold: bool,
}

impl PartSizes {
    /// True if the part has no stored size, and is large or may be cold. It needs [`count_base64`].
    pub(crate) fn needs_count(&self, part: &BodyPart) -> bool {
        let may_be_cold = self.may_be_cold && part.content == PartContent::Basic;
        self.known(part).is_none()
            && body_range(part).len() > if may_be_cold { ATTACHMENT_LEN_MIN - 1 } else { WHOLE_MAX }
            && part.fields.encoding.eq_ignore_ascii_case("base64")
    }

    /// Adds the range that [`PartSizes::get`] needs.
    pub(crate) fn plan(&self, part: &BodyPart, plan: &mut RangePlan) {
        if self.known(part).is_none() && !self.needs_count(part) {
            plan.add(body_range(part));
        }
    }

    /// Returns the decoded size of a part.
    pub(crate) fn get(&self, part: &BodyPart, body: &BodyRanges) -> u64 {
        let decode = || decoded_size(&part.fields.encoding, body.get(body_range(part))?).ok();
        let size = self.known(part).or_else(decode);
        size.unwrap_or(body_range(part).len() as u64)
    }

    fn known(&self, part: &BodyPart) -> Option<u64> {
        match is_unencoded(part) {
            true => Some(body_range(part).len() as u64),
            false => self.known.get(&part.body_start).copied(),
        }
    }
}

/// Reads a range of base64 piece by piece, and returns its decoded size. The size of a cold
/// attachment is estimated, so that a listing needs no tier.
pub(crate) async fn count_base64(
    store: &dyn Mailstore,
    account: AccountId,
    hash: BlobHash,
    mut range: Range<u32>,
) -> Result<u64, StoreError> {
    // Most programs write lines of 76 characters and CRLF (RFC 2045 §6.8).
    let estimate = (range.len() - range.len() / 78 * 2) as u64 / 4 * 3;
    let mut counter = Base64Counter::default();
    while range.start < range.end {
        // Aligned pieces share no chunk.
        let end = (range.start / BODY_READ_MAX + 1).saturating_mul(BODY_READ_MAX);
        let piece = range.start..end.min(range.end);
        match store.read_body_with(account, hash, piece, TierWait::Never).await {
            Err(error) if error.is_tier_failure() => return Ok(estimate),
            read => counter.push(&read?),
        }
        range.start = end;
    }
    Ok(counter.size())
}

/// True if the part has no transfer encoding to decode.
fn is_unencoded(part: &BodyPart) -> bool {
    let encoding = &part.fields.encoding;
    let has_encoding = matches!(part.content, PartContent::Text(_) | PartContent::Basic);
    !has_encoding
        || ["7bit", "8bit", "binary", ""].iter().any(|plain| encoding.eq_ignore_ascii_case(plain))
}
