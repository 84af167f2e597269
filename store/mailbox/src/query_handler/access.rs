//! Queries about shared mailboxes.

use std::{collections::BTreeMap, ops::ControlFlow};

use mailrook_kv::{KeySpace, ReadView};
use mailrook_types::{AccountId, MailboxId};

use super::{QueryFailure, mailboxes, require_mailbox, shard_skips};
use crate::{
    AclEntry, AclGrantee, MailboxInfo, MailboxRef, SharedMailbox, access, effective_rights,
    field_reader::Damage,
    key::{self, account_table},
    mailbox_names,
    record::AclRecord,
    scan::scan_prefix,
};

/// Returns the access control list of a mailbox.
pub(super) fn list(
    view: &dyn ReadView,
    account: AccountId,
    mailbox: &MailboxRef,
) -> Result<Vec<AclEntry>, QueryFailure> {
    let id = match mailbox {
        MailboxRef::Id(id) => *id,
        MailboxRef::Name(name) => {
            mailbox_names::find(view, account, name)?.ok_or(QueryFailure::Mailbox)?
        }
        MailboxRef::Kept { .. } => return Err(QueryFailure::Mailbox),
    };
    require_mailbox(view, account, id)?;
    Ok(access::list(view, account, id)?)
}

/// Lists the mailboxes on which one of `subjects` has a right, ascending by name.
pub(super) fn shared(
    view: &dyn ReadView,
    account: AccountId,
    subjects: &[AclGrantee],
) -> Result<Vec<SharedMailbox>, QueryFailure> {
    let mut rights = BTreeMap::new();
    let prefix = key::account_table_prefix(account, account_table::ACCESS);
    scan_prefix(view, KeySpace::Index, &prefix, |key, stored| {
        let id = key.last_chunk().ok_or(Damage("a key is truncated"))?;
        let own = effective_rights(&AclRecord::decode(stored)?.0, subjects);
        if !own.is_empty() {
            rights.insert(MailboxId(u64::from_be_bytes(*id)), own);
        }
        Ok(ControlFlow::Continue(()))
    })?;
    let mut found = Vec::with_capacity(rights.len());
    if rights.is_empty() {
        return Ok(found);
    }
    let skips = shard_skips(view)?;
    for (name, id) in mailbox_names::all(view, account)? {
        let Some(rights) = rights.get(&id) else {
            continue;
        };
        let (_, mut record) = require_mailbox(view, account, id)?;
        record.apply_skips(skips);
        let info = MailboxInfo {
            name,
            special_use: record.special_use,
            status: mailboxes::status_from_record(id, &record)?,
        };
        found.push(SharedMailbox { info, rights: *rights });
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use crate::{MailboxRef, ShardAnswer, ShardQuery, testing::*};

    #[test]
    fn what_is_not_there_is_said_to_be_gone() {
        let world = World::new();
        let query = |text| ShardQuery::AccessList {
            account: ACCOUNT,
            mailbox: MailboxRef::Name(name(text)),
        };
        assert_eq!(world.ask(&query("none")), ShardAnswer::NoSuchMailbox);
        assert_eq!(world.ask(&query("INBOX")), ShardAnswer::AccessList(Vec::new()));
    }
}
