//! Check of an account's Sieve data: the script list against the texts and the state number.

use mailrook_kv::{KeySpace, KvError};
use mailrook_types::AccountId;

use super::InvariantCheck;
use crate::{
    AccountSieve,
    key::{self, account_table},
    record::AccountRecord,
    scan::all_key_values,
    sieve_records,
};

pub(super) fn check(
    check: &mut InvariantCheck<'_>,
    id: AccountId,
    record: &AccountRecord,
) -> Result<(), KvError> {
    let sieve = sieve_records::read(check.view, id)?;
    check.expect(record.is_live() || sieve == AccountSieve::default(), || {
        format!("{id} is removed but has Sieve data")
    });
    let state = sieve_records::delivery_state(check.view, id)?;
    check.expect(state == sieve.delivery_state() && state <= record.modseq.0, || {
        format!("{id} has a wrong Sieve state number")
    });
    check.expect(sieve.active.is_some() == sieve.active_script().is_some(), || {
        format!("the active Sieve script of {id} does not exist")
    });
    check.expect(sieve.scripts.is_sorted_by(|a, b| a.name < b.name), || {
        format!("{id} has unsorted or duplicate Sieve script names")
    });
    for info in &sieve.scripts {
        let text = sieve_records::read_text(check.view, id, info.id)?;
        let matches = text.is_some_and(|text| {
            text.len() == info.size as usize && *blake3::hash(&text).as_bytes() == info.digest
        });
        check.expect(matches, || {
            format!("Sieve script {} of {id} is missing or damaged", info.id.0)
        });
    }
    let prefix = key::account_table_prefix(id, account_table::SIEVE_SCRIPT);
    let texts = all_key_values(check.view, KeySpace::Index, &prefix)?.len();
    check.expect(texts <= sieve.scripts.len(), || {
        format!("{id} has Sieve scripts that are not in its list")
    });
    Ok(())
}
