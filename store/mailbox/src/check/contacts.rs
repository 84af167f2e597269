//! Check of an account's contact cards against their counters and indexes.

use mailrook_kv::{KeySpace, KvError};
use mailrook_types::AccountId;

use super::InvariantCheck;
use crate::{
    SERVER_MAILBOX_ID, contact_records,
    key::{self, account_table},
    record::AccountRecord,
    scan::{all_key_values, first_keys},
};

pub(super) fn check(
    check: &mut InvariantCheck<'_>,
    id: AccountId,
    record: &AccountRecord,
) -> Result<(), KvError> {
    let view = check.view;
    if !record.is_live() {
        let (start, end) = contact_records::key_range(id);
        let is_empty = first_keys(view, &start, &end, 1)?.is_empty();
        let marker = key::mailbox_entry(id, account_table::DELETED_MAILBOX, SERVER_MAILBOX_ID);
        let is_queued = view.get(KeySpace::Index, &marker)?.is_some();
        check.expect(is_empty || is_queued, || {
            format!("the contacts of {id} are not queued for purging")
        });
        return Ok(());
    }
    let counters = contact_records::read(view, id)?;
    let index = |table| contact_records::read_index(view, id, table, 0, u32::MAX);
    let existing = index(account_table::CHANGED_CARD)?;
    let mut bytes = 0;
    for (version, card) in &existing {
        let found = contact_records::read_card(view, id, card.key)?;
        let found = found.filter(|of| (of.created, of.version) == (card.created, *version));
        check.expect(found.is_some() && *version <= counters.version, || {
            format!("{id} has a wrong index entry for {card:?}")
        });
        bytes += found.map_or(0, |of| of.content.len() as u64);
    }
    let prefix = key::account_table_prefix(id, account_table::CARD);
    let cards = all_key_values(view, KeySpace::Index, &prefix)?.len();
    let destroyed = index(account_table::DESTROYED_CARD)?;
    let is_right = cards == existing.len()
        && cards == counters.cards as usize
        && bytes == counters.bytes
        && destroyed.len() == counters.destroyed as usize
        && destroyed.iter().all(|(at, _)| *at > counters.floor);
    check.expect(is_right, || format!("{id} has wrong contact counters"));
    Ok(())
}
