//! Check of an account's records against their stored digests.

use std::collections::BTreeMap;

use mailrook_kv::{KeySpace, KvError, ReadView};
use mailrook_types::AccountId;

use crate::{
    digest::PairHashSum,
    field_reader::Damage,
    key::{self, account_table, detail_table},
    message::content_digest,
    record::{AccountRecord, DetailRecord, MessageRecord, ShardRecord},
    scan::all_key_values,
};

/// Maximum number of reported violations: enough for a diagnosis without flooding the log.
pub(crate) const VIOLATIONS_MAX: usize = 100;

/// Describes mismatches between an account's records and their stored digests: at most 100, and
/// none if all is well. Reads no other accounts and no bodies.
pub fn check_account_digests(view: &dyn ReadView, id: AccountId) -> Result<Vec<String>, KvError> {
    // No account can be used if its shard's record is unreadable.
    ShardRecord::read(view)?;
    let mut found = Vec::new();
    if let Some(stored) = view.get(KeySpace::Index, &key::account(id))? {
        found.extend(digest_mismatch(view, id, &AccountRecord::decode(&stored)?)?);
        found.extend(detail_mismatches(view, id, &mut |_, _| {})?);
    } else if !all_key_values(view, KeySpace::Index, &key::account_prefix(id))?.is_empty() {
        // An account that was never used has no records at all.
        found.push(format!("{id} has data but no account record"));
    }
    found.truncate(VIOLATIONS_MAX);
    Ok(found)
}

/// Compares the account's index with the digest in `record`.
pub(crate) fn digest_mismatch(
    view: &dyn ReadView,
    id: AccountId,
    record: &AccountRecord,
) -> Result<Option<String>, KvError> {
    let own = key::account(id);
    let mut sum = PairHashSum::default();
    for (key, value) in all_key_values(view, KeySpace::Index, &key::account_prefix(id))? {
        if key != own {
            sum.add(KeySpace::Index, &key, &value);
        }
    }
    Ok((sum != record.sum).then(|| format!("{id} has a wrong digest in its record")))
}

/// Compares details and signatures with the message records, each of which is passed to `visit`.
pub(crate) fn detail_mismatches(
    view: &dyn ReadView,
    id: AccountId,
    visit: &mut dyn FnMut(u64, &MessageRecord),
) -> Result<Vec<String>, KvError> {
    let mut found = Vec::new();
    let details = all_key_values(view, KeySpace::Detail, &key::account_prefix(id))?;
    let mut details: BTreeMap<_, _> = details.into_iter().collect();
    let prefix = key::account_table_prefix(id, account_table::MESSAGE);
    for (key, value) in all_key_values(view, KeySpace::Index, &prefix)? {
        let number = key.last_chunk().ok_or(Damage("a key is truncated"))?;
        let number = u64::from_be_bytes(*number);
        let message = MessageRecord::decode(&value)?;
        visit(number, &message);
        let detail = details.remove(&key::message_entry(id, detail_table::DETAIL, number));
        let signature = details.remove(&key::message_entry(id, detail_table::SIGNATURE, number));
        let (Some(detail), Some(signature)) = (detail, signature) else {
            found.push(format!("{id} e{number} has no detail or signature"));
            continue;
        };
        if DetailRecord::decode(&detail)?.hash != message.hash
            || content_digest(&detail, &signature) != message.content
        {
            found.push(format!("{id} e{number} has details of another message"));
        }
    }
    if !details.is_empty() {
        let count = details.len();
        found.push(format!("{id} has {count} details without a message"));
    }
    Ok(found)
}
