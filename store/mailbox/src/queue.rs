//! Storage of the queue of outgoing mail: its keys, its records and their updates.

pub(crate) mod edit;
pub(crate) mod key;
pub(crate) mod record;

use mailrook_types::Address;

/// Digest under which a recipient's address is stored.
pub(crate) fn recipient_digest(address: &Address) -> [u8; 16] {
    let mut digest = [0; 16];
    let mut hasher = blake3::Hasher::new();
    hasher.update(address.to_string().as_bytes());
    hasher.finalize_xof().fill(&mut digest);
    digest
}
