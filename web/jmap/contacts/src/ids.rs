//! Ids of cards, and state strings.

use mailrook_jmap::Id;
use mailrook_store_api::shard::{CardId, ContactsState};

/// Returns the key under which the card with this `uid` is stored. The result must never change.
/// Among 50,000 cards, two share a key with a probability below 10⁻¹⁰; the second is then refused.
pub(crate) fn card_key(uid: &str) -> u64 {
    leading_u64(blake3::hash(uid.as_bytes()).as_bytes())
}

/// Returns the first eight bytes of a digest as a number.
pub(crate) fn leading_u64(digest: &[u8; 32]) -> u64 {
    let [a, b, c, d, e, f, g, h, ..] = *digest;
    u64::from_be_bytes([a, b, c, d, e, f, g, h])
}

/// Returns the JMAP id of a card.
pub(crate) fn card_id(card: CardId) -> Id {
    let text = format!("c{:016x}{:x}", card.key, card.created);
    Id::parse(&text).expect("a letter and hexadecimal digits form a valid id")
}

/// Parses the canonical form of a card's id.
pub(crate) fn parse_card_id(id: &Id) -> Option<CardId> {
    let (key, created) = id.as_str().strip_prefix('c')?.split_at_checked(16)?;
    let card = CardId {
        key: u64::from_str_radix(key, 16).ok()?,
        created: u64::from_str_radix(created, 16).ok()?,
    };
    (card_id(card) == *id).then_some(card)
}

/// Returns the state string of an account's cards.
pub(crate) fn state_string(state: ContactsState) -> String {
    format!("{}-{}", state.epoch, state.version)
}

/// Parses a state string.
pub(crate) fn parse_state(text: &str) -> Option<ContactsState> {
    let (epoch, version) = text.split_once('-')?;
    Some(ContactsState { epoch: epoch.parse().ok()?, version: version.parse().ok()? })
}
