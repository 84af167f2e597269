//! Outline of a shard: the records whose number does not grow with the stored mail.
//!
//! It has each account's record, names, mailboxes, keywords, subscriptions, access lists and Sieve
//! records, and the queue without bodies. It lacks the shard's own record, so the counters of an
//! account read as they were stored, without pending skips.

use std::ops::ControlFlow;

use mailrook_kv::{KeySpace, KvError, ReadView, ScanDirection, ScanStep, prefix_end};
use mailrook_types::AccountId;

use crate::{
    field_reader::Damage,
    key::{self, account_table as table},
    queue_keys,
    scan::{KeyValue, scan, skip_scan},
};

/// Tables of an account that belong to the outline, in ascending order.
const TABLES: [u8; 10] = [
    table::ACCOUNT,
    table::NAME,
    table::MAILBOX,
    table::KEYWORDS,
    table::SUBSCRIPTION,
    table::ACCESS,
    table::ACCESS_USAGE,
    table::SIEVE_STATE,
    table::SIEVE,
    table::SIEVE_SCRIPT,
];

/// Reads the keys and values of the outline, all from [`KeySpace::Index`]. It seeks past all others.
///
/// # Errors
/// The state cannot be read.
pub fn read_outline(view: &dyn ReadView) -> Result<Vec<KeyValue>, KvError> {
    let mut records = Vec::new();
    let accounts = (&[key::ACCOUNT][..], &[key::ACCOUNT + 1][..]);
    skip_scan(view, KeySpace::Index, accounts, ScanDirection::Forward, |stored, value| {
        let Some((id, [table, ..])) = stored[1..].split_first_chunk::<8>() else {
            return Err(Damage("a key of an account is too short").into());
        };
        let account = AccountId(u64::from_be_bytes(*id));
        Ok(match TABLES.into_iter().find(|wanted| wanted >= table) {
            Some(wanted) if wanted == *table => {
                records.push((stored.to_vec(), value.to_vec()));
                ScanStep::Next
            }
            Some(wanted) => ScanStep::Seek(key::account_table_prefix(account, wanted)),
            None => ScanStep::Seek(prefix_end(&key::account_prefix(account))),
        })
    })?;
    let queue = queue_keys();
    scan(view, KeySpace::Index, &queue.start, &queue.end, |stored, value| {
        records.push((stored.to_vec(), value.to_vec()));
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(records)
}

#[cfg(test)]
mod tests {
    use mailrook_kv::{CostLimitedView, KvStore, KvWriteBatch, MemoryStore};

    use super::*;
    use crate::{
        execute_query, shard_query,
        testing::{ACCOUNT, World},
    };

    #[test]
    fn outline_lists_the_mailboxes_at_a_cost_that_ignores_the_mail() {
        let mut world = World::new();
        world.create("other").unwrap();
        let mut cost = |messages| {
            world.append(messages);
            let snapshot = world.store.snapshot();
            let limited = CostLimitedView::new(&snapshot, u32::MAX);
            (read_outline(&limited).unwrap().len(), limited.restart(u32::MAX))
        };
        assert_eq!(cost(5), cost(50));

        let (whole, outline) = (world.store.snapshot(), MemoryStore::new());
        let mut batch = KvWriteBatch::default();
        for (stored, value) in read_outline(&whole).unwrap() {
            batch.put(KeySpace::Index, stored, value);
        }
        outline.write(batch).unwrap();
        let query = shard_query::mailboxes(ACCOUNT).request;
        let list = |view: &dyn ReadView| execute_query(view, 0, &query).unwrap();
        assert_eq!(list(&outline.snapshot()), list(&whole));
    }
}
