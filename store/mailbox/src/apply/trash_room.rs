//! Quota for copies into a trash, which is how clients without MOVE delete mail.
//!
//! Such copies first use the extra room above the quota. An account may be beyond that already, if
//! its quota was lowered, so further ones are bounded per message instead. A bound on the size of
//! the trash would not hold, because MOVE takes copies out of it again.

use std::collections::{BTreeMap, BTreeSet};

use mailrook_kv::KvError;
use mailrook_types::{MailboxId, SpecialUse};

use super::{
    append::{require_quota, require_quota_within},
    update_emails::copies_of,
};
use crate::{
    CommandRefusal, emails,
    limits::TRASH_COPIES_MAX,
    mailbox_names,
    record::{EmailIndex, IndexRecord},
    transaction::{AccountEdit, HandlerResult},
};

/// Quota check for the copies of one command.
#[derive(Default)]
pub(crate) struct TrashRoom {
    /// Every trash and the folders below them, once a copy has exceeded the quota.
    folders: Option<BTreeSet<MailboxId>>,
}

impl TrashRoom {
    /// Refuses if the account has no room for more copies in `targets`. `most_copies` returns the
    /// highest number of copies that one of the messages would then have.
    pub(crate) fn require(
        &mut self,
        account: &AccountEdit<'_>,
        targets: impl IntoIterator<Item = MailboxId>,
        (messages, bytes): (u64, u64),
        most_copies: impl FnOnce() -> HandlerResult<usize>,
    ) -> HandlerResult<()> {
        if require_quota(account, messages, bytes).is_ok() {
            return Ok(());
        }
        let folders = match &mut self.folders {
            Some(folders) => folders,
            unknown => unknown.insert(trash_folders(account)?),
        };
        let limit = account.record.limit.with_trash_room();
        let fits = targets.into_iter().all(|target| folders.contains(&target))
            && (require_quota_within(account, limit, messages, bytes).is_ok()
                || most_copies()? <= TRASH_COPIES_MAX);
        if fits { Ok(()) } else { Err(CommandRefusal::OverQuota.into()) }
    }
}

/// Refuses if the account has no room for copies of `entries` in `target`.
pub(crate) fn require_for_copies(
    account: &AccountEdit<'_>,
    target: MailboxId,
    entries: &[IndexRecord],
) -> HandlerResult<()> {
    let added = (entries.len() as u64, entries.iter().map(|entry| u64::from(entry.size)).sum());
    TrashRoom::default().require(account, [target], added, || most_copies(account, entries))
}

/// Counts only the copies in mailboxes, so that the reply does not depend on the progress of purges.
fn most_copies(account: &AccountEdit<'_>, entries: &[IndexRecord]) -> HandlerResult<usize> {
    let mut counts: BTreeMap<u64, usize> = BTreeMap::new();
    for entry in entries {
        *counts.entry(entry.message).or_default() += 1;
    }
    if account.record.emails.as_ref().is_some_and(EmailIndex::has_all_copies) {
        for (message, count) in &mut counts {
            *count += copies_of(account, *message)?.len();
        }
    } else {
        let (view, wanted) = (account.view.as_read_view(), counts.keys().copied().collect());
        for (message, copies) in emails::find_copies(view, account.id, &wanted)? {
            *counts.entry(message).or_default() += copies.len();
        }
    }
    Ok(counts.into_values().max().unwrap_or(0))
}

fn trash_folders(account: &AccountEdit<'_>) -> Result<BTreeSet<MailboxId>, KvError> {
    let all = mailbox_names::all(account.view.as_read_view(), account.id)?;
    let uses = &account.record.special_uses;
    let trash = all.iter().find(|(_, id)| uses.contains(&(SpecialUse::Trash, *id)));
    let trash = trash.map(|(name, _)| name);
    Ok(all.iter().filter(|(name, _)| name.is_in_trash(trash)).map(|(_, id)| *id).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{AccountAdminOperation, AccountOperation, MailboxRef, QuotaLimit, testing::*};

    /// Returns an account that has 1,001 messages more than its quota allows.
    fn far_above_the_quota(has_index: bool) -> World {
        let mut world = World::new();
        let AccountOperation::Append(mut new) = append(MailboxRef::Id(INBOX), 1) else {
            unreachable!()
        };
        if has_index {
            new.messages[0].body.detail = vec![2, 0];
        }
        new.messages = vec![new.messages[0].clone(); 1_002];
        world.change(AccountOperation::Append(new)).unwrap();
        let quota = QuotaLimit { storage_bytes: None, messages: Some(1) };
        world.change(AccountOperation::Account(AccountAdminOperation::SetQuota(quota))).unwrap();
        world
    }

    fn copy(world: &mut World, uids: &str, to: MailboxId) -> Result<(), CommandRefusal> {
        let (uids, to) = (set(uids), MailboxRef::Id(to));
        world.change(AccountOperation::CopyWithAnyTrashRoom { mailbox: INBOX, uids, to }).map(drop)
    }

    #[test]
    fn moving_copies_out_of_the_trash_is_no_way_around_the_quota() {
        for has_index in [false, true] {
            let mut world = far_above_the_quota(has_index);
            let (trash, other) = (world.create("Papierkorb").unwrap(), world.create("a").unwrap());
            assert_eq!(copy(&mut world, "1", other), Err(CommandRefusal::OverQuota));
            for _ in 1..TRASH_COPIES_MAX {
                copy(&mut world, "1", trash).unwrap();
                let (uids, to) = (set("1:99"), MailboxRef::Id(other));
                let out =
                    AccountOperation::Copy { mailbox: trash, uids, to, remove_originals: true };
                world.change(out).unwrap();
            }
            assert_eq!(copy(&mut world, "1", trash), Err(CommandRefusal::OverQuota));
            assert_eq!(copy(&mut world, "2:3", trash), Ok(()));
        }
    }
}
