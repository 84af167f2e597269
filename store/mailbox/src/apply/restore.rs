//! Restore of messages, UIDs and MODSEQs from a backup.
//!
//! UIDs only grow (RFC 9051 §2.3.1.1), so a message gets its old UID only in a newly created
//! mailbox. There, a client that has cached the old mailbox finds the same messages under the same
//! UIDs, and downloads nothing.

use mailrook_kv::KvError;
use mailrook_types::{ModSeq, UidSet, UidValidity};

use super::append::{self, FreedQuota};
use crate::{
    AccountOperationReply, AppendResult, CommandRefusal, MailboxRef, ReplacementMessage,
    RestoredNumbers,
    limits::{SKIPPED_MODSEQS, SKIPPED_UIDS},
    mailbox_edit::MailboxEdit,
    mailbox_names,
    transaction::{AccountEdit, HandlerResult},
};

/// Largest HIGHESTMODSEQ that a restored mailbox adopts. Half of the 63-bit range that clients
/// support (RFC 7162 §3.1.1) is left for later changes.
pub(super) const RESTORED_MODSEQ_MAX: u64 = 1 << 62;

/// Largest adopted UIDVALIDITY that the account's later UIDVALIDITY values are made to exceed. Some
/// servers choose UIDVALIDITY at random, and continuing from a value near the end of the range
/// would leave no values for new mailboxes.
const FOLLOWED_UID_VALIDITY_MAX: u32 = u32::MAX - (1 << 24);

pub(crate) fn add_messages(
    account: &mut AccountEdit<'_>,
    messages: &ReplacementMessage,
    uids: &UidSet,
) -> HandlerResult<AccountOperationReply> {
    let freed = FreedQuota::default();
    match messages {
        ReplacementMessage::Carried(append) => {
            append::apply_with_uids(account, append, freed, Some(uids))
        }
        ReplacementMessage::Uploaded { upload, digests } => {
            append::apply_uploaded_with_uids(account, *upload, digests, freed, Some(uids))
        }
    }
}

/// Restores a mailbox's UIDVALIDITY, UIDNEXT or HIGHESTMODSEQ from a backup. The reply is that of
/// an empty APPEND, with the mailbox's new values.
pub(crate) fn take_over_numbers(
    account: &mut AccountEdit<'_>,
    mailbox: &MailboxRef,
    numbers: RestoredNumbers,
) -> HandlerResult<AccountOperationReply> {
    let mut mailbox = mailbox_names::open_mailbox(account, mailbox)?;
    match numbers {
        RestoredNumbers::Begin { highest_modseq, .. } if highest_modseq.0 > RESTORED_MODSEQ_MAX => {
            let text = format!("{RESTORED_MODSEQ_MAX} for a restored HIGHESTMODSEQ");
            return Err(CommandRefusal::Limit(text).into());
        }
        RestoredNumbers::Begin { uid_validity, highest_modseq } => {
            if mailbox.record.uid_next == 1 {
                take_uid_validity(account, &mut mailbox, uid_validity);
                start_above_modseq(account, &mut mailbox, highest_modseq)?;
            }
        }
        RestoredNumbers::End { uid_next } => {
            let later = uid_next.get().saturating_add(SKIPPED_UIDS);
            if mailbox.record.uid_next <= uid_next.get() {
                mailbox.record.uid_next = later;
            }
            // Sessions that have selected the mailbox learn of its UIDNEXT.
            mailbox.record.highest_modseq = account.modseq();
        }
    }
    let reply = AppendResult {
        mailbox: mailbox.id,
        uid_validity: mailbox.record.uid_validity,
        uids: UidSet::new(),
        modseq: mailbox.record.highest_modseq,
    };
    mailbox.commit(account);
    Ok(AccountOperationReply::Appended(reply))
}

/// Gives an unused mailbox a UIDVALIDITY that clients have already cached.
pub(super) fn take_uid_validity(
    account: &mut AccountEdit<'_>,
    mailbox: &mut MailboxEdit,
    uid_validity: UidValidity,
) {
    mailbox.record.uid_validity = uid_validity;
    if uid_validity.get() <= FOLLOWED_UID_VALIDITY_MAX {
        let last = &mut account.record.last_uid_validity;
        *last = (*last).max(uid_validity.get());
    }
}

/// Advances a mailbox's MODSEQs far beyond a value that clients have cached. Such a client requests
/// the changes since that MODSEQ, or since a later MODSEQ of the backed-up server or the migration
/// source, and must be sent all flags and every missing UID.
pub(super) fn start_above_modseq(
    account: &mut AccountEdit<'_>,
    mailbox: &mut MailboxEdit,
    known: ModSeq,
) -> Result<(), KvError> {
    account.end_modseq();
    account.record.modseq = account.record.modseq.max(ModSeq(known.0 + SKIPPED_MODSEQS));
    mailbox.record.highest_modseq = account.modseq();
    mailbox.forget_history(account)
}

#[cfg(test)]
mod tests {
    use mailrook_types::{ModSeq, Uid, UidValidity};

    use crate::{
        AccountOperation, AccountOperationReply, AppendResult, MailboxRef, ReplacementMessage,
        RestoredNumbers, limits::SKIPPED_UIDS, testing::*,
    };

    fn restore(world: &mut World, mailbox: &MailboxRef, uids: &str) -> AppendResult {
        let uids = set(uids);
        let AccountOperation::Append(batch) = append(mailbox.clone(), uids.len() as u32) else {
            unreachable!()
        };
        appended(world.change(AccountOperation::RestoreMessages {
            messages: ReplacementMessage::Carried(batch),
            uids,
        }))
    }

    fn numbers(world: &mut World, mailbox: &MailboxRef, numbers: RestoredNumbers) -> AppendResult {
        let mailbox = mailbox.clone();
        appended(world.change(AccountOperation::RestoreNumbers { mailbox, numbers }))
    }

    fn appended(reply: Result<AccountOperationReply, crate::CommandRefusal>) -> AppendResult {
        match reply {
            Ok(AccountOperationReply::Appended(appended)) => appended,
            other => panic!("{other:?}"),
        }
    }

    fn begin(uid_validity: u32, highest_modseq: u64) -> RestoredNumbers {
        RestoredNumbers::Begin {
            uid_validity: UidValidity::new(uid_validity).unwrap(),
            highest_modseq: ModSeq(highest_modseq),
        }
    }

    #[test]
    fn a_mailbox_that_was_gone_has_its_numbers_again() {
        let mut world = World::new();
        let mailbox = MailboxRef::Id(world.create("Archive").unwrap());
        let begun = numbers(&mut world, &mailbox, begin(77, 5_000));
        assert_eq!(begun.uid_validity.get(), 77);
        assert!(begun.modseq.0 > 5_000);
        assert_eq!(restore(&mut world, &mailbox, "3:5,9").uids, set("3:5,9"));
        assert_eq!(restore(&mut world, &mailbox, "2000,2002").uids, set("2000,2002"));
        let uid_next = Uid::new(2_010).unwrap();
        let end = RestoredNumbers::End { uid_next };
        numbers(&mut world, &mailbox, end);
        let status = world.status(begun.mailbox);
        assert_eq!(status.uid_next.get(), 2_010 + SKIPPED_UIDS);
        assert_eq!((status.messages, status.size_bytes), (6, 600));
        assert_eq!(world.uids(begun.mailbox), "3:5,9,2000,2002");
        // Said again, as after a lost reply, it skips nothing more.
        numbers(&mut world, &mailbox, end);
        let again = world.status(begun.mailbox);
        assert_eq!(again.uid_next, status.uid_next);
        // No later mailbox has the same UIDVALIDITY.
        let other = world.create("other").unwrap();
        assert!(world.status(other).uid_validity.get() > 77);
        // Another one of the same account, which had fewer changes.
        let other = MailboxRef::Id(other);
        assert_eq!(numbers(&mut world, &other, begin(70, 9)).uid_validity.get(), 70);
    }

    #[test]
    fn a_living_mailbox_gives_new_uids() {
        let mut world = World::new();
        world.append(5);
        let inbox = MailboxRef::Id(INBOX);
        world.change(AccountOperation::Remove { mailbox: INBOX, uids: set("2:3") }).unwrap();
        let validity = world.status(INBOX).uid_validity;
        let kept = numbers(&mut world, &inbox, begin(77, 0));
        assert_eq!(kept.uid_validity, validity);
        assert_eq!(restore(&mut world, &inbox, "2:3").uids, set("6:7"));
        assert_eq!(restore(&mut world, &inbox, "7:8").uids, set("8:9"), "one is taken");
        assert_eq!(world.uids(INBOX), "1,4:9");
    }

    #[test]
    fn numbers_without_end_are_refused() {
        let mut world = World::new();
        let mailbox = MailboxRef::Id(INBOX);
        let numbers = begin(1, u64::MAX);
        let refused = world.change(AccountOperation::RestoreNumbers { mailbox, numbers });
        assert!(matches!(refused, Err(crate::CommandRefusal::Limit(_))));
    }
}
