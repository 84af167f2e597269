//! Storage of an account's contact cards: a counters record, one record per card, and two indexes
//! ordered by version, one for existing cards and one for recently destroyed cards.

use mailrook_kv::{KeySpace, KvError, ReadView, prefix_end};
use mailrook_types::AccountId;
use serde::{Deserialize, Serialize};

use crate::{
    CardId,
    field_reader::Damage,
    key::{self, account_table},
    record::versioned,
    scan::first_key_values,
    transaction::AccountEdit,
};

/// Counters of an account's cards. Missing until the first card is created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ContactsRecord {
    /// Version of the last change.
    pub version: u64,
    /// Version up to which the records of destroyed cards have been pruned.
    pub floor: u64,
    pub cards: u32,
    /// Total size of the cards' contents.
    pub bytes: u64,
    /// Number of entries in the index of destroyed cards.
    pub destroyed: u32,
}

/// Card, stored under its key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CardRecord {
    pub created: u64,
    pub version: u64,
    /// Idempotency token of the creation.
    pub token: Option<u64>,
    pub content: String,
}

versioned!(ContactsRecord, CardRecord);

/// Returns the counters of an account's cards.
pub(crate) fn read(view: &dyn ReadView, account: AccountId) -> Result<ContactsRecord, KvError> {
    let key = key::account_table_prefix(account, account_table::CONTACTS);
    match view.get(KeySpace::Index, &key)? {
        Some(stored) => Ok(ContactsRecord::decode(&stored)?),
        None => Ok(ContactsRecord::default()),
    }
}

/// Returns the card with a key.
pub(crate) fn read_card(
    view: &dyn ReadView,
    account: AccountId,
    card: u64,
) -> Result<Option<CardRecord>, KvError> {
    let key = key::card_entry(account, account_table::CARD, card);
    match view.get(KeySpace::Index, &key)? {
        Some(stored) => Ok(Some(CardRecord::decode(&stored)?)),
        None => Ok(None),
    }
}

/// Returns the first `limit` entries after a version from one of the indexes, with their versions.
pub(crate) fn read_index(
    view: &dyn ReadView,
    account: AccountId,
    table: u8,
    since: u64,
    limit: u32,
) -> Result<Vec<(u64, CardId)>, KvError> {
    let start = key::card_entry(account, table, since.saturating_add(1));
    let end = prefix_end(&key::account_table_prefix(account, table));
    let mut entries = Vec::new();
    for (key, stored) in first_key_values(view, &start, &end, limit)? {
        let version = key.last_chunk().ok_or(Damage("a key is truncated"))?;
        entries.push((u64::from_be_bytes(*version), CardId::decode(&stored)?));
    }
    Ok(entries)
}

/// Returns the range of all keys of an account's contacts, whose four tables are adjacent.
pub(crate) fn key_range(account: AccountId) -> (Vec<u8>, Vec<u8>) {
    let first = key::account_table_prefix(account, account_table::CONTACTS);
    let last = key::account_table_prefix(account, account_table::DESTROYED_CARD);
    (first, prefix_end(&last))
}

/// Deletes up to `limit` contact records of a removed account, and returns their number.
pub(crate) fn purge_some(account: &mut AccountEdit<'_>, limit: u32) -> Result<u32, KvError> {
    let (start, end) = key_range(account.id);
    let records = first_key_values(account.view.as_read_view(), &start, &end, limit)?;
    let count = records.len() as u32;
    for (key, stored) in records {
        account.delete(key, &stored);
    }
    Ok(count)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{AccountOperation, CardWrite, ContactsOperation, ContactsState, StoredCard};

    #[test]
    fn stored_formats_never_change() {
        let counters = ContactsRecord { version: 5, floor: 1, cards: 2, bytes: 9, destroyed: 3 };
        assert_eq!(counters.encode(), [0, 5, 1, 2, 9, 3]);
        let card = CardRecord { created: 4, version: 5, token: Some(6), content: "c".to_owned() };
        assert_eq!(card.encode(), [0, 4, 5, 1, 6, 1, b'c']);
        let id = CardId { key: 7, created: 4 };
        assert_eq!(id.encode(), [0, 7, 4]);

        let operation = AccountOperation::Contacts(ContactsOperation {
            if_in_state: Some(ContactsState { epoch: 2, version: 5 }),
            writes: vec![
                CardWrite::Create { key: 8, token: None, content: "a".to_owned() },
                CardWrite::Update(StoredCard { id, version: 5, content: "b".to_owned() }),
                CardWrite::Destroy(id),
            ],
        });
        assert_eq!(
            mailrook_kv::encode(&operation),
            b"\x1a\x01\x02\x05\x03\0\x08\0\x01a\x01\x07\x04\x05\x01b\x02\x07\x04"
        );
    }
}
