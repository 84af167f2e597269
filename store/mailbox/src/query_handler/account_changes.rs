//! Changes of a whole account, for clients that watch many mailboxes at once (RFC 5465).

use std::ops::ControlFlow;

use mailrook_kv::{KeySpace, KvError, ReadView};
use mailrook_types::{AccountId, MailboxId, ModSeq};

use super::{mailboxes::status_from_record, shard_skips};
use crate::{
    AccountChanges, annotation,
    field_reader::Damage,
    key::{self, account_table},
    record::{AccountRecord, MailboxRecord, NameRecord},
    scan::scan_prefix,
};

pub(super) fn read(
    view: &dyn ReadView,
    account: AccountId,
    record: &AccountRecord,
    since: ModSeq,
) -> Result<AccountChanges, KvError> {
    let skips = shard_skips(view)?;
    let mut changed = Vec::new();
    if record.modseq > since {
        let prefix = key::account_table_prefix(account, account_table::MAILBOX);
        scan_prefix(view, KeySpace::Index, &prefix, |key, stored| {
            let mut mailbox = MailboxRecord::decode(stored)?;
            mailbox.apply_skips(skips);
            if mailbox.highest_modseq > since {
                let id = key.last_chunk().ok_or(Damage("a key is truncated"))?;
                changed.push(status_from_record(MailboxId(u64::from_be_bytes(*id)), &mailbox)?);
            }
            Ok(ControlFlow::Continue(()))
        })?;
    }
    Ok(AccountChanges {
        modseq: record.modseq,
        changed,
        names_digest: names_digest(view, account)?,
        annotations_modseq: annotation::last_change(view, account)?,
    })
}

/// Digest of all mailbox names with their IDs, and of all subscriptions.
fn names_digest(view: &dyn ReadView, account: AccountId) -> Result<[u8; 32], KvError> {
    let mut hasher = blake3::Hasher::new();
    for table in [account_table::NAME, account_table::SUBSCRIPTION] {
        let prefix = key::account_table_prefix(account, table);
        scan_prefix(view, KeySpace::Index, &prefix, |key, value| {
            // Names are shorter than 2^32 bytes, and all values of a table have the same
            // length.
            hasher.update(&(key.len() as u32).to_le_bytes());
            hasher.update(key);
            if table == account_table::NAME {
                let name = NameRecord { history: None, ..NameRecord::decode(value)? };
                hasher.update(&name.encode());
            } else {
                hasher.update(value);
            }
            Ok(ControlFlow::Continue(()))
        })?;
    }
    Ok(*hasher.finalize().as_bytes())
}
