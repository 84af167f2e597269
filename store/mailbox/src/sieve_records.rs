//! Storage of an account's Sieve data: one record with the script list, vacation and forwarding,
//! one record for each script's text, and a small record with the state number that every delivery
//! checks.

use mailrook_kv::{KeySpace, KvError, ReadView};
use mailrook_types::AccountId;
use serde::{Deserialize, Serialize};

use crate::{
    AccountSieve, ScriptId, ScriptInfo, ScriptSelection, SieveSnapshot,
    field_reader::Damage,
    key::{self, account_table},
    record::versioned,
    scan::all_key_values,
    transaction::AccountEdit,
};

/// Copy of [`AccountSieve::delivery_state`]. Missing while that is zero.
#[derive(Serialize, Deserialize)]
struct DeliveryStateRecord(u64);

/// Text of a script.
#[derive(Serialize, Deserialize)]
struct ScriptRecord(#[serde(with = "serde_bytes")] Vec<u8>);

versioned!(DeliveryStateRecord, ScriptRecord);

/// Returns [`AccountSieve::delivery_state`] without reading the scripts or settings.
pub(crate) fn delivery_state(view: &dyn ReadView, account: AccountId) -> Result<u64, KvError> {
    let key = key::account_table_prefix(account, account_table::SIEVE_STATE);
    match view.get(KeySpace::Index, &key)? {
        Some(stored) => Ok(DeliveryStateRecord::decode(&stored)?.0),
        None => Ok(0),
    }
}

/// Returns the script list, vacation and forwarding.
pub(crate) fn read(view: &dyn ReadView, account: AccountId) -> Result<AccountSieve, KvError> {
    let key = key::account_table_prefix(account, account_table::SIEVE);
    match view.get(KeySpace::Index, &key)? {
        Some(stored) => Ok(AccountSieve::decode(&stored)?),
        None => Ok(AccountSieve::default()),
    }
}

/// Returns the account's Sieve data with the selected texts.
pub(crate) fn snapshot(
    view: &dyn ReadView,
    account: AccountId,
    selection: &ScriptSelection,
) -> Result<SieveSnapshot, KvError> {
    let sieve = read(view, account)?;
    let selected: &[ScriptInfo] = match selection {
        ScriptSelection::None => &[],
        ScriptSelection::ForDelivery if sieve.active.is_none() => &[],
        ScriptSelection::One(script) => match sieve.script(script) {
            Some(info) => std::slice::from_ref(info),
            None => &[],
        },
        ScriptSelection::All | ScriptSelection::ForDelivery => sieve.scripts.as_slice(),
    };
    let mut texts = Vec::with_capacity(selected.len());
    for info in selected {
        let text = read_text(view, account, info.id)?;
        texts.push((info.id, text.ok_or(Damage("a Sieve script has no text"))?));
    }
    Ok(SieveSnapshot { sieve, texts })
}

/// Returns the text of a script.
pub(crate) fn read_text(
    view: &dyn ReadView,
    account: AccountId,
    script: ScriptId,
) -> Result<Option<Vec<u8>>, KvError> {
    match view.get(KeySpace::Index, &key::sieve_script(account, script))? {
        Some(stored) => Ok(Some(ScriptRecord::decode(&stored)?.0)),
        None => Ok(None),
    }
}

/// Writes the script list, vacation and forwarding.
pub(crate) fn write(account: &mut AccountEdit<'_>, sieve: &AccountSieve) -> Result<(), KvError> {
    let key = key::account_table_prefix(account.id, account_table::SIEVE);
    account.set(key, Some(sieve.encode()))?;
    let state = sieve.delivery_state();
    let record = (state != 0).then(|| DeliveryStateRecord(state).encode());
    let key = key::account_table_prefix(account.id, account_table::SIEVE_STATE);
    account.set(key, record)
}

/// Writes or deletes the text of a script.
pub(crate) fn write_text(
    account: &mut AccountEdit<'_>,
    script: ScriptId,
    text: Option<Vec<u8>>,
) -> Result<(), KvError> {
    let key = key::sieve_script(account.id, script);
    account.set(key, text.map(|text| ScriptRecord(text).encode()))
}

/// Deletes all Sieve data of an account that is being removed.
pub(crate) fn delete_all(account: &mut AccountEdit<'_>) -> Result<(), KvError> {
    for table in [account_table::SIEVE_STATE, account_table::SIEVE, account_table::SIEVE_SCRIPT] {
        let prefix = key::account_table_prefix(account.id, table);
        for (key, old) in all_key_values(account.view.as_read_view(), KeySpace::Index, &prefix)? {
            account.delete(key, &old);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use mailrook_types::{Address, Timestamp};

    use super::*;
    use crate::{
        AccountOperation, Forwarding, ScriptText, SieveChange, SieveOperation, TargetBinding,
        Vacation,
    };

    #[test]
    fn forwarding_with_account_ids_keeps_its_format() {
        let target = Address::parse("x@y.test").unwrap();
        let sieve = AccountSieve {
            forwarding: Forwarding {
                targets: vec![target.clone()],
                keep_copy: true,
                bindings: vec![TargetBinding { target, account: AccountId(7), subaddress: None }],
            },
            ..AccountSieve::default()
        };
        let stored = sieve.encode();
        assert!(stored.ends_with(b"\x01\x08x@y.test\x02\x01\x01\x08x@y.test\x07\0"));
        assert_eq!(AccountSieve::decode(&stored), Ok(sieve));
    }

    #[test]
    fn stored_formats_never_change() {
        let sieve = AccountSieve {
            scripts_state: 5,
            scripts: vec![ScriptInfo {
                id: ScriptId(3),
                name: "a".to_owned(),
                size: 4,
                digest: [9; 32],
            }],
            active: Some(ScriptId(3)),
            vacation_state: 6,
            vacation: Vacation {
                is_enabled: true,
                from: Some(Timestamp(1)),
                until: Some(Timestamp(2)),
                subject: Some("s".to_owned()),
                text_body: Some("t".to_owned()),
                html_body: None,
            },
            forwarding_state: 7,
            forwarding: Forwarding {
                targets: vec![Address::parse("x@y.test").unwrap()],
                keep_copy: true,
                bindings: Vec::new(),
            },
        };
        let stored = [
            &b"\0\x05\x01\x03\x01a\x04"[..],
            &[9; 32],
            b"\x01\x03\x06\x01\x01\x02\x01\x04\x01\x01s\x01\x01t\0\x07\x01\x08x@y.test\x01",
        ]
        .concat();
        assert_eq!(sieve.encode(), stored);
        assert_eq!(AccountSieve::decode(&stored), Ok(sieve));
        assert_eq!(DeliveryStateRecord(7).encode(), [0, 7]);
        assert_eq!(ScriptRecord(b"keep;".to_vec()).encode(), b"\0\x05keep;");

        let put = AccountOperation::Sieve(SieveOperation {
            if_in_state: Some(5),
            change: SieveChange::Put {
                name: "a".to_owned(),
                text: ScriptText::Inline(b"k".to_vec()),
                may_replace: true,
                scripts_max: 100,
            },
        });
        assert_eq!(mailrook_kv::encode(&put), b"\x18\x01\x05\0\x01a\0\x01k\x01\x64");
    }
}
