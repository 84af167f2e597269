//! JMAP Email/set (RFC 8621 §4.6): updates the flags and mailboxes of emails by ID, atomically for
//! each email.

use std::collections::{BTreeMap, BTreeSet, btree_map::Entry};

use mailrook_types::{FlagUpdate, Flags, Keyword, MailboxId, SystemFlags, Uid, UidSet};

use super::{
    append::require_quota,
    copy::{self, CopyQuota},
    store_flags::{self, StoreFlagsRequest},
    trash_room::TrashRoom,
};
use crate::{
    AccountOperationReply, CommandRefusal, EmailUpdate, EmailsUpdated, MailboxesUpdate,
    emails::{self, EmailCopy, EmailReader},
    field_reader::Damage,
    limits::{COPIES_MAX, EMAIL_UPDATE_STEPS_MAX, EMAIL_UPDATES_MAX, KEYWORDS_MAX},
    mailbox_edit::MailboxEdit,
    record::EmailIndex,
    transaction::{AccountEdit, HandlerResult, split_refusal},
};

pub(crate) fn apply(
    account: &mut AccountEdit<'_>,
    updates: &[EmailUpdate],
    mut trash_room: Option<TrashRoom>,
) -> HandlerResult<AccountOperationReply> {
    if updates.len() > EMAIL_UPDATES_MAX {
        let text = format!("{EMAIL_UPDATES_MAX} emails in one update; name fewer at a time");
        return Err(CommandRefusal::Limit(text).into());
    }
    if updates.iter().map(EmailUpdate::steps).sum::<usize>() > EMAIL_UPDATE_STEPS_MAX {
        let text = format!("{EMAIL_UPDATE_STEPS_MAX} flags and mailboxes in one update of emails");
        return Err(CommandRefusal::Limit(text).into());
    }
    let has_index = (account.record.emails.as_ref()).is_some_and(EmailIndex::has_all_copies);
    let mut found = match has_index {
        true => BTreeMap::new(),
        false => {
            let wanted = updates.iter().map(|update| update.message.0).collect();
            emails::find_copies(account.view.as_read_view(), account.id, &wanted)?
        }
    };
    let mut outcomes = Vec::with_capacity(updates.len());
    for update in updates {
        // Each email gets its own MODSEQ, so that readers of changes can stop after any email.
        account.end_modseq();
        let message = update.message.0;
        let copies = match has_index {
            true => copies_of(account, message)?,
            // An email that is named twice is changed once.
            false => found.remove(&message).unwrap_or_default(),
        };
        outcomes.push(split_refusal(update_email(account, &copies, update, trash_room.as_mut()))?);
    }
    Ok(AccountOperationReply::EmailsUpdated(EmailsUpdated {
        modseq: account.record.modseq,
        outcomes,
    }))
}

/// Returns the copies of an email in an account whose index lists them all.
pub(super) fn copies_of(account: &AccountEdit<'_>, message: u64) -> HandlerResult<Vec<EmailCopy>> {
    let mut reader = EmailReader::new(account.view.as_read_view(), account.id);
    Ok(match reader.fields(message)? {
        Some(email) => reader.copies(&email)?,
        None => Vec::new(),
    })
}

/// Updates one email, given its copies in mailboxes. All checks run before the first write.
fn update_email(
    account: &mut AccountEdit<'_>,
    copies: &[EmailCopy],
    update: &EmailUpdate,
    trash_room: Option<&mut TrashRoom>,
) -> HandlerResult<()> {
    // New copies inherit the original's flags, but must not start out marked as deleted.
    let is_deleted = |copy: &&EmailCopy| copy.entry.system.contains(SystemFlags::DELETED);
    let original = copies.iter().min_by_key(is_deleted);
    let original = original.ok_or(CommandRefusal::NoSuchMessage)?;
    let before: BTreeSet<MailboxId> = copies.iter().map(|copy| copy.mailbox).collect();
    let after = match &update.mailboxes {
        None => before.clone(),
        Some(change) => mailboxes_after(&before, change),
    };
    // Two clients have each removed the email from one of its two mailboxes. Neither intended to
    // destroy it.
    if after.is_empty() && matches!(update.mailboxes, Some(MailboxesUpdate::Change { .. })) {
        return Err(CommandRefusal::NoSuchMailbox.into());
    }
    let flags = update.flags.as_deref().unwrap_or_default();
    require_room(account, copies, &before, &after, trash_room)?;
    require_keywords(account, copies, &after, flags)?;

    for mailbox in &before {
        let uids = emails::uids_in(copies, *mailbox);
        for (update, flags) in flags {
            let request = StoreFlagsRequest {
                tracks_undelete: false,
                unchanged_since: None,
                update: *update,
                flags,
            };
            store_flags::apply(account, *mailbox, &uids, &request)?;
        }
    }
    let uid = Uid::new(original.uid).ok_or(Damage("a UID is zero"))?;
    for mailbox in after.difference(&before) {
        let source = MailboxEdit::open(account, original.mailbox)?;
        let one = UidSet::from_range(uid..=uid);
        let selection = source.source(account).existing(Some(&one))?;
        let target = MailboxEdit::open(account, *mailbox)?;
        copy::copy_or_move(account, source, &selection, target, CopyQuota::Checked)?;
    }
    for mailbox in before.difference(&after) {
        let mut source = MailboxEdit::open(account, *mailbox)?;
        let uids = emails::uids_in(copies, *mailbox);
        let gone = source.source(account).existing(Some(&uids))?;
        source.remove(account, &gone)?;
        source.commit(account);
    }
    Ok(())
}

fn mailboxes_after(before: &BTreeSet<MailboxId>, change: &MailboxesUpdate) -> BTreeSet<MailboxId> {
    match change {
        MailboxesUpdate::Set(mailboxes) => mailboxes.iter().copied().collect(),
        MailboxesUpdate::Change { add, remove } => {
            let all = before.iter().chain(add).copied();
            all.filter(|mailbox| !remove.contains(mailbox)).collect()
        }
    }
}

/// Refuses if a new mailbox does not exist or is full, or if there would be more copies than before
/// and the quota does not allow it.
fn require_room(
    account: &AccountEdit<'_>,
    copies: &[EmailCopy],
    before: &BTreeSet<MailboxId>,
    after: &BTreeSet<MailboxId>,
    trash_room: Option<&mut TrashRoom>,
) -> HandlerResult<()> {
    let mut added = 0u64;
    for mailbox in after.difference(before) {
        MailboxEdit::open(account, *mailbox)?.make_room(1)?;
        added += 1;
    }
    if copies.len() as u64 + added > COPIES_MAX {
        let text = format!("{COPIES_MAX} copies of a message");
        return Err(CommandRefusal::Limit(text).into());
    }
    let gone = copies.iter().filter(|copy| !after.contains(&copy.mailbox));
    let more = added.saturating_sub(gone.count() as u64);
    let size = copies.first().map_or(0, |copy| copy.entry.size);
    let bytes = more * u64::from(size);
    let Some(trash_room) = trash_room else {
        return require_quota(account, more, bytes);
    };
    let most_copies = || Ok(copies.len() + more as usize);
    trash_room.require(account, after.difference(before).copied(), (more, bytes), most_copies)
}

/// Refuses if a mailbox that the email will be in cannot hold its keywords.
fn require_keywords(
    account: &AccountEdit<'_>,
    copies: &[EmailCopy],
    after: &BTreeSet<MailboxId>,
    flags: &[(FlagUpdate, Flags)],
) -> HandlerResult<()> {
    let adding = flags.iter().filter(|(update, _)| *update != FlagUpdate::Remove);
    let mut wanted: Vec<&Keyword> = adding.flat_map(|(_, flags)| &flags.keywords).collect();
    let mut tables: BTreeMap<MailboxId, Vec<Keyword>> = BTreeMap::new();
    let has_keywords = copies.iter().any(|copy| !copy.entry.keywords.is_empty());
    if wanted.is_empty() && !has_keywords {
        return Ok(());
    }
    let known = copies.iter().map(|copy| copy.mailbox);
    for mailbox in known.chain(after.iter().copied()) {
        if let Entry::Vacant(missing) = tables.entry(mailbox) {
            let keywords = MailboxEdit::open(account, mailbox)?.keywords(account)?.0.clone();
            missing.insert(keywords);
        }
    }
    for copy in copies {
        let table = tables.get(&copy.mailbox).map_or(&[][..], Vec::as_slice);
        let named = copy.entry.keywords.iter();
        for keyword in named.filter_map(|number| table.get(usize::from(*number))) {
            if !wanted.contains(&keyword) {
                wanted.push(keyword);
            }
        }
    }
    for table in tables.values() {
        let new = wanted.iter().filter(|keyword| !table.contains(keyword));
        if table.len() + new.count() > KEYWORDS_MAX {
            return Err(CommandRefusal::keyword_limit().into());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, collections::BTreeSet, ops::ControlFlow};

    use mailrook_kv::{
        KeySpace, KvError, KvStore, ReadView, ScanDirection, StateMachine, WriteOp, WriteOverlay,
    };
    use mailrook_types::{FlagUpdate, Flags, Keyword, MailboxId, MessageId, SystemFlags};

    use crate::{
        AccountAdminOperation, AccountCommand, AccountOperation, AccountOperationReply,
        CommandRefusal, EmailRecord, EmailUpdate, MailboxRef, MailboxesUpdate, QuotaLimit,
        ShardAnswer, ShardCommand, ShardQuery, ShardStateMachine,
        key::{self, account_table},
        testing::*,
    };

    fn update(world: &mut World, updates: Vec<EmailUpdate>) -> Vec<Result<(), CommandRefusal>> {
        match world.change(AccountOperation::UpdateEmails(updates)) {
            Ok(AccountOperationReply::EmailsUpdated(updated)) => updated.outcomes,
            other => panic!("{other:?}"),
        }
    }

    /// Shard with an account that has an index of its emails.
    fn world(messages: u32) -> World {
        let mut world = World::new();
        let AccountOperation::Append(mut new) = append(MailboxRef::Id(INBOX), messages) else {
            unreachable!()
        };
        for message in &mut new.messages {
            message.body.detail = vec![2, 0];
        }
        world.change(AccountOperation::Append(new)).unwrap();
        world
    }

    fn of(message: u64) -> EmailUpdate {
        EmailUpdate { message: MessageId(message), flags: None, mailboxes: None }
    }

    fn into(message: u64, mailboxes: &[MailboxId]) -> EmailUpdate {
        EmailUpdate { mailboxes: Some(MailboxesUpdate::Set(mailboxes.to_vec())), ..of(message) }
    }

    fn email(world: &World, message: u64) -> Option<EmailRecord> {
        let query = ShardQuery::Emails {
            account: ACCOUNT,
            messages: vec![MessageId(message)],
            with_details: true,
        };
        match world.ask(&query) {
            ShardAnswer::Emails(mut emails) => emails.pop(),
            other => panic!("{other:?}"),
        }
    }

    fn mailboxes(world: &World, message: u64) -> Vec<MailboxId> {
        let locations = email(world, message).map_or(Vec::new(), |email| email.locations);
        locations.iter().map(|location| location.mailbox).collect()
    }

    #[test]
    fn each_email_is_changed_or_left_alone() {
        let mut world = world(3);
        let other = world.create("other").unwrap();
        let keywords = vec![Keyword::parse("$Work").unwrap()];
        let flags = Flags { system: SystemFlags::SEEN, keywords };
        let flagged = EmailUpdate {
            flags: Some(vec![
                (FlagUpdate::Add, flags.clone()),
                (FlagUpdate::Add, Flags::system(SystemFlags::FLAGGED)),
                (FlagUpdate::Remove, Flags::system(SystemFlags::FLAGGED)),
            ]),
            ..into(2, &[INBOX, other])
        };
        let outcomes =
            update(&mut world, vec![flagged, into(3, &[MailboxId(99)]), into(9, &[other])]);
        assert_eq!(
            outcomes,
            [Ok(()), Err(CommandRefusal::NoSuchMailbox), Err(CommandRefusal::NoSuchMessage)]
        );
        let second = email(&world, 2).unwrap();
        assert!(second.locations.iter().all(|copy| copy.flags == flags));
        assert_eq!(mailboxes(&world, 2), [INBOX, other]);
        assert_eq!(mailboxes(&world, 3), [INBOX]);
        assert_eq!((second.size, second.detail.unwrap().detail), (100, vec![2, 0]));
    }

    #[test]
    fn an_email_leaves_its_last_mailbox_only_if_it_is_to_be_destroyed() {
        let mut world = world(2);
        let trash = world.create("Trash").unwrap();
        let change = |add: &[MailboxId], remove: &[MailboxId]| EmailUpdate {
            mailboxes: Some(MailboxesUpdate::Change { add: add.to_vec(), remove: remove.to_vec() }),
            ..of(1)
        };
        assert_eq!(update(&mut world, vec![change(&[trash], &[INBOX])]), [Ok(())]);
        assert_eq!(mailboxes(&world, 1), [trash]);
        let refused = update(&mut world, vec![change(&[], &[trash])]);
        assert_eq!(refused, [Err(CommandRefusal::NoSuchMailbox)]);
        assert_eq!(update(&mut world, vec![into(1, &[])]), [Ok(())]);
        assert_eq!(email(&world, 1), None);
        assert_eq!(world.uids(INBOX), "2");
    }

    /// An IMAP client has moved the email by COPY and a mark, and has not expunged yet.
    #[test]
    fn an_email_is_not_moved_by_a_copy_that_is_marked_as_deleted() {
        let mut world = world(1);
        let [archive, projects] = ["Archive", "Projects"].map(|name| world.create(name).unwrap());
        update(&mut world, vec![into(1, &[INBOX, archive])]);
        world.flag("1", SystemFlags::DELETED);
        assert_eq!(update(&mut world, vec![into(1, &[INBOX, projects])]), [Ok(())]);
        assert_eq!(world.index(projects)[0].flags, Flags::default());
    }

    /// The account has no index, so that the copies are searched for.
    #[test]
    fn only_further_copies_count_against_the_quota() {
        let mut world = World::new();
        world.append(2);
        let other = world.create("other").unwrap();
        let quota = QuotaLimit { storage_bytes: None, messages: Some(2) };
        world.change(AccountOperation::Account(AccountAdminOperation::SetQuota(quota))).unwrap();
        let outcomes = update(&mut world, vec![into(1, &[INBOX, other]), into(2, &[other])]);
        assert_eq!(outcomes, [Err(CommandRefusal::OverQuota), Ok(())]);
    }

    /// View that counts the deleted keys in the ranges of its scans, which RocksDB has to skip.
    struct TombstoneView<'a> {
        view: &'a dyn ReadView,
        deleted: &'a BTreeSet<Vec<u8>>,
        skipped: &'a Cell<usize>,
    }

    impl ReadView for TombstoneView<'_> {
        fn get(&self, space: KeySpace, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
            self.view.get(space, key)
        }

        fn scan(
            &self,
            space: KeySpace,
            start: &[u8],
            end: &[u8],
            direction: ScanDirection,
            visit: &mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>,
        ) -> Result<(), KvError> {
            let in_range = self.deleted.range(start.to_vec()..end.to_vec());
            self.skipped.set(self.skipped.get() + in_range.count());
            self.view.scan(space, start, end, direction, visit)
        }
    }

    #[test]
    fn pruning_history_does_not_rescan_its_tombstones() {
        let mut world = world(100);
        let archive = world.create("Archive").unwrap();
        let histories = [account_table::EXPUNGED, account_table::REMOVED_EMAILS]
            .map(|table| key::account_table_prefix(ACCOUNT, table));
        let (mut deleted, skipped) = (BTreeSet::new(), Cell::new(0));
        for message in 1..=100 {
            let command = ShardCommand::Account(AccountCommand {
                account: ACCOUNT,
                op: world.op(),
                operation: AccountOperation::UpdateEmails(vec![into(message, &[archive])]),
            });
            let snapshot = world.store.snapshot();
            let base = TombstoneView { view: &snapshot, deleted: &deleted, skipped: &skipped };
            let mut view = WriteOverlay::new(&base as &dyn ReadView);
            ShardStateMachine.apply(&mut view, world.now, &command.encode()).unwrap();
            let batch = view.into_batch();
            for (space, key, write) in batch.iter() {
                let is_history = histories.iter().any(|prefix| key.starts_with(prefix));
                if space == KeySpace::Index && is_history && *write == WriteOp::Delete {
                    deleted.insert(key.to_vec());
                }
            }
            world.store.write(batch).unwrap();
        }
        assert!(deleted.len() > 100, "both histories are pruned");
        assert!(skipped.get() <= 2 * deleted.len(), "{}", skipped.get());
    }
}
