//! COPY and MOVE (RFC 9051 §6.4.7, §6.4.8; RFC 4315, RFC 6851): all messages or none.

use std::{collections::BTreeMap, ops::ControlFlow};

use mailrook_types::{MailboxId, SpecialUse, UidSet};

use crate::{
    AccountOperationReply, CommandRefusal, CopyResult, MailboxRef,
    apply::{append::require_quota_within, trash_room},
    field_reader::Damage,
    limits::COPIES_MAX,
    mailbox_edit::MailboxEdit,
    mailbox_names,
    mailbox_reader::{UidSelection, count, require_bulk_limit, uid_set},
    message,
    record::IndexRecord,
    transaction::{AccountEdit, HandlerResult},
};

/// Quota policy for copied messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CopyQuota {
    /// The originals are expunged, so nothing is charged.
    ReplacesOriginals,
    /// Like `ReplacesOriginals`, for RENAME of INBOX, which must not fail at this point.
    RenamesInbox,
    /// The caller has already checked the quota.
    Checked,
    /// The limit of the account applies.
    WithinLimit,
    /// Like `WithinLimit`, but copies into the trash may exceed the limit, so that a full account
    /// can be cleaned up.
    TrashMayExceedLimit,
    /// Like `WithinLimit`, with the exceptions of [`trash_room`].
    AnyTrashMayExceedLimit,
}

pub(crate) fn apply(
    account: &mut AccountEdit<'_>,
    from: MailboxId,
    uids: &UidSet,
    to: &MailboxRef,
    room: CopyQuota,
) -> HandlerResult<AccountOperationReply> {
    let source = MailboxEdit::open(account, from)?;
    let target = mailbox_names::open_mailbox(account, to)?;
    let wanted = source.source(account).existing(Some(uids))?;
    copy_or_move(account, source, &wanted, target, room).map(AccountOperationReply::Copied)
}

/// Copies messages, and expunges the originals if they are to be moved.
pub(crate) fn copy_or_move(
    account: &mut AccountEdit<'_>,
    source: MailboxEdit,
    wanted: &UidSelection,
    mut target: MailboxEdit,
    room: CopyQuota,
) -> HandlerResult<CopyResult> {
    require_bulk_limit(wanted)?;
    target.make_room(count(wanted))?;
    let mut entries = Vec::with_capacity(count(wanted) as usize);
    for (block, bits) in wanted {
        let _ = source.source(account).entries(*block, bits, |_, _, entry| {
            entries.push(entry);
            ControlFlow::Continue(())
        })?;
    }
    let remove_originals = matches!(room, CopyQuota::ReplacesOriginals | CopyQuota::RenamesInbox);
    if room == CopyQuota::AnyTrashMayExceedLimit {
        trash_room::require_for_copies(account, target.id, &entries)?;
    } else if !remove_originals && room != CopyQuota::Checked {
        let bytes = entries.iter().map(|entry| u64::from(entry.size)).sum();
        let is_trash = target.record.special_use == Some(SpecialUse::Trash);
        let limit = match is_trash && room == CopyQuota::TrashMayExceedLimit {
            true => account.record.limit.with_trash_room(),
            false => account.record.limit,
        };
        require_quota_within(account, limit, entries.len() as u64, bytes)?;
    }
    let may_refuse = !matches!(room, CopyQuota::RenamesInbox | CopyQuota::Checked);
    if account.record.emails.is_some() && may_refuse {
        require_few_copies(account, &entries, remove_originals)?;
    }
    let from = source.id;
    if from != target.id {
        renumber_keywords(account, source, &mut target, &mut entries)?;
    }
    let mut references = Vec::with_capacity(entries.len());
    for (uid, entry) in (target.record.uid_next..).zip(&mut entries) {
        entry.saved_ms = account.now;
        references.push((entry.message, uid));
    }
    // A message's record lists all its copies, so rewriting it for each would take quadratic time.
    references.sort_unstable();
    for of_message in references.chunk_by(|a, b| a.0 == b.0) {
        let places = of_message.iter().map(|(_, uid)| (target.id, *uid));
        message::add_references(account, of_message[0].0, places)?;
    }
    let (to, uid_validity) = (target.id, target.record.uid_validity);
    let copies = target.add(account, entries)?;
    let mut modseq = target.record.highest_modseq;
    target.commit(account);
    if remove_originals && !wanted.is_empty() {
        // Open the source only now, because source and target may be the same mailbox.
        let mut source = MailboxEdit::open(account, from)?;
        source.remove(account, wanted)?;
        modseq = source.record.highest_modseq;
        source.commit(account);
    }
    Ok(CopyResult { mailbox: to, uid_validity, from: uid_set(wanted), to: copies, modseq })
}

/// Refuses if a message would exceed the limit on its copies. Copies that were moved away count
/// until they are purged.
fn require_few_copies(
    account: &AccountEdit<'_>,
    entries: &[IndexRecord],
    remove_originals: bool,
) -> HandlerResult<()> {
    let mut added: BTreeMap<u64, u64> = BTreeMap::new();
    for entry in entries {
        *added.entry(entry.message).or_default() += 1;
    }
    let limit = COPIES_MAX * if remove_originals { 4 } else { 1 };
    for (message, count) in added {
        if message::references(account, message)? + count > limit {
            let text = format!("{COPIES_MAX} copies of a message");
            return Err(CommandRefusal::Limit(text).into());
        }
    }
    Ok(())
}

/// Translates keyword numbers from the source mailbox's numbering to the target mailbox's.
fn renumber_keywords(
    account: &AccountEdit<'_>,
    mut source: MailboxEdit,
    target: &mut MailboxEdit,
    entries: &mut [IndexRecord],
) -> HandlerResult<()> {
    let mut numbers: BTreeMap<u16, u16> = BTreeMap::new();
    for entry in entries {
        for number in &mut entry.keywords {
            let known = match numbers.get(number) {
                Some(known) => *known,
                None => {
                    let table = &source.keywords(account)?.0;
                    let keyword = table
                        .get(usize::from(*number))
                        .ok_or(Damage("a message has a keyword that its mailbox lacks"))?;
                    let interned =
                        target.keyword_numbers(account, std::slice::from_ref(keyword))?;
                    let known = interned
                        .first()
                        .copied()
                        .ok_or(Damage("a keyword was not assigned a number"))?;
                    numbers.insert(*number, known);
                    known
                }
            };
            *number = known;
        }
        entry.keywords.sort_unstable();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use mailrook_types::{FlagUpdate, Flags, Keyword, MailboxId, MailboxName, ModSeq, SpecialUse};

    use crate::{
        AccountAdminOperation, AccountOperation, AccountOperationReply, CommandRefusal, CopyResult,
        MailboxRef, NewMailbox, QuotaLimit, testing::*,
    };

    fn copy(uids: &str, to: MailboxId, remove_originals: bool) -> AccountOperation {
        AccountOperation::Copy {
            mailbox: INBOX,
            uids: set(uids),
            to: MailboxRef::Id(to),
            remove_originals,
        }
    }

    #[test]
    fn a_copy_is_the_same_message_with_its_flags() {
        let mut world = World::new();
        world.append(3);
        let other = world.create("other").unwrap();
        let flags = Flags { keywords: vec![Keyword::parse("Work").unwrap()], ..Flags::default() };
        let update = FlagUpdate::Add;
        world
            .change(AccountOperation::StoreFlags {
                mailbox: INBOX,
                uids: set("3"),
                unchanged_since: None,
                update,
                flags,
            })
            .unwrap();
        let copied = CopyResult {
            mailbox: other,
            uid_validity: world.status(other).uid_validity,
            from: set("2:3"),
            to: set("1:2"),
            modseq: ModSeq(5),
        };
        assert_eq!(
            world.change(copy("2:9", other, false)),
            Ok(AccountOperationReply::Copied(copied))
        );
        let (originals, copies) = (world.index(INBOX), world.index(other));
        assert_eq!(originals[2].message, copies[1].message);
        assert_eq!(originals[2].flags, copies[1].flags);
    }

    #[test]
    fn a_move_takes_the_originals_away_and_needs_no_room() {
        let mut world = World::new();
        world.append(3);
        let other = world.create("other").unwrap();
        let quota = QuotaLimit { storage_bytes: None, messages: Some(3) };
        world.change(AccountOperation::Account(AccountAdminOperation::SetQuota(quota))).unwrap();
        assert_eq!(world.change(copy("1", other, false)), Err(CommandRefusal::OverQuota));
        assert!(world.change(copy("1:2", other, true)).is_ok());
        assert_eq!((world.uids(INBOX), world.uids(other)), ("3".to_owned(), "1:2".to_owned()));
        assert_eq!(world.changes(3).vanished, Some(set("1:2")));
    }

    /// Outlook and others delete this way: COPY to the trash, `\Deleted`, EXPUNGE.
    #[test]
    fn a_full_account_can_be_cleaned_up_without_move() {
        let mut world = World::new();
        world.append(3);
        let other = world.create("other").unwrap();
        let trash = AccountOperation::CreateMailbox(NewMailbox {
            name: MailboxName::parse("Trash").unwrap(),
            special_use: Some(SpecialUse::Trash),
            subscribed: false,
        });
        let Ok(AccountOperationReply::Created(trash)) = world.change(trash) else {
            panic!("no trash")
        };
        let quota = QuotaLimit { storage_bytes: Some(1), messages: Some(3) };
        world.change(AccountOperation::Account(AccountAdminOperation::SetQuota(quota))).unwrap();
        let delete = |to| AccountOperation::CopyWithTrashRoom {
            mailbox: INBOX,
            uids: set("1"),
            to: MailboxRef::Id(to),
        };
        assert_eq!(world.change(delete(other)), Err(CommandRefusal::OverQuota));
        // Logs from below feature level 9 contain this operation.
        assert_eq!(world.change(copy("1", trash, false)), Err(CommandRefusal::OverQuota));
        for _ in 0..1_000 {
            assert!(world.change(delete(trash)).is_ok());
        }
        // The trash is no way around the limit.
        assert_eq!(world.change(delete(trash)), Err(CommandRefusal::OverQuota));
    }

    /// A message that is copied with all its copies has twice as many each time.
    #[test]
    fn a_message_has_a_bounded_number_of_copies() {
        let mut world = World::new();
        let AccountOperation::Append(mut new) = append(MailboxRef::Id(INBOX), 1) else {
            unreachable!()
        };
        new.messages[0].body.detail = vec![2, 0];
        world.change(AccountOperation::Append(new)).unwrap();
        let mut copies = 1;
        while world.change(copy("1:9999", INBOX, false)).is_ok() {
            copies *= 2;
        }
        assert_eq!(copies, 512);
        assert!(world.change(copy("1:400", INBOX, true)).is_ok());
    }

    #[test]
    fn a_move_within_a_mailbox_gives_new_uids() {
        let mut world = World::new();
        world.append(3);
        world.change(copy("1", INBOX, true)).unwrap();
        assert_eq!(world.uids(INBOX), "2:4");
    }

    #[test]
    fn nothing_to_copy_is_no_change() {
        let mut world = World::new();
        let Ok(AccountOperationReply::Copied(copied)) = world.change(copy("1:9", INBOX, true))
        else {
            panic!()
        };
        assert_eq!((copied.from.len(), copied.modseq), (0, ModSeq(1)));
    }
}
