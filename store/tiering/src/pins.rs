//! Parts that stay local, because some message uses them as text.

use mailrook_kv::{KvError, ReadView};
use mailrook_mailbox::{cold::parts_in_range, stored_messages};
use mailrook_search_text::text_and_binary_parts;
use mailrook_store_api::{ATTACHMENT_LEN_MIN, ParsedMessageDetail};
use mailrook_types::BodyPart;

use crate::walk::Message;

/// Size of the filter: 4 MiB. With a million pins, it also keeps one other part in 6,000 local.
const FILTER_BITS: usize = 1 << 25;

/// Bloom filter of digests.
pub(crate) struct Pins(Vec<u8>);

impl Pins {
    pub(crate) fn new() -> Pins {
        Pins(vec![0; FILTER_BITS / 8])
    }

    pub(crate) fn insert(&mut self, digest: &[u8; 32]) {
        bits(digest).into_iter().for_each(|bit| self.0[bit / 8] |= 1 << (bit % 8));
    }

    pub(crate) fn contains(&self, digest: &[u8; 32]) -> bool {
        bits(digest).into_iter().all(|bit| self.0[bit / 8] & (1 << (bit % 8)) != 0)
    }
}

/// Returns the digests of the parts that a message uses as text; `None` stands for all its parts.
pub(crate) fn text_digests(
    view: &dyn ReadView,
    message: &Message,
) -> Result<Option<Vec<[u8; 32]>>, KvError> {
    let Some(stored) = stored_messages::detail(view, message.account, message.id)? else {
        return Ok(None);
    };
    let structure = ParsedMessageDetail::decode(&stored.detail)?.structure;
    let (text, binary) = text_and_binary_parts(&structure);
    if !binary.into_iter().any(may_have_parts) {
        return Ok(None);
    }
    let mut digests = Vec::new();
    for entity in text.into_iter().filter(|entity| may_have_parts(entity)) {
        digests.extend(parts_in_range(view, &message.hash, &(entity.body_start..entity.body_end))?);
    }
    Ok(Some(digests))
}

fn may_have_parts(entity: &BodyPart) -> bool {
    entity.fields.encoding.eq_ignore_ascii_case("base64")
        && (entity.body_start..entity.body_end).len() >= ATTACHMENT_LEN_MIN
}

fn bits(digest: &[u8; 32]) -> [usize; 4] {
    let word = |at: usize| u32::from_le_bytes(std::array::from_fn(|byte| digest[at + byte]));
    [0, 4, 8, 12].map(|at| word(at) as usize % FILTER_BITS)
}
