//! Check of one account: digest, names, totals, messages and cached replies.

use std::collections::{BTreeMap, BTreeSet};

use mailrook_kv::{KeySpace, KvError};
use mailrook_types::{AccountId, MailboxId, StoreClientId};

use super::{InvariantCheck, contacts, emails, kept, mailbox, sieve};
use crate::{
    KEPT_MAILBOX_ID, SERVER_MAILBOX_ID, access,
    account_move_record::AccountMoveRecord,
    annotation,
    digest_check::{detail_mismatches, digest_mismatch},
    field_reader::Damage,
    key::{self, ExpiringEntry, account_table},
    limits::UNANSWERED_OPERATIONS_MAX,
    mailbox_names,
    record::{
        AccountRecord, AccountStatus, AclRecord, AnnotationRecord, DeduplicationRecord,
        MaildropLockRecord, MessageRecord, ReplyCacheRecord,
    },
    scan::all_key_values,
};

/// Totals over the mailboxes of an account.
#[derive(Default)]
pub(super) struct Totals {
    pub messages: u64,
    pub size_bytes: u64,
    /// Mailbox and UID of each message's index entries, ascending.
    pub copies: BTreeMap<u64, Vec<(MailboxId, u32)>>,
}

pub(super) fn check(check: &mut InvariantCheck<'_>, id: AccountId) -> Result<(), KvError> {
    let Some(stored) = check.view.get(KeySpace::Index, &key::account(id))? else {
        check.report_violation(|| format!("{id} has data but no account record"));
        return Ok(());
    };
    let record = AccountRecord::decode(&stored)?;
    if let Some(text) = digest_mismatch(check.view, id, &record)? {
        check.report_violation(|| text);
    }
    if record.is_moved_or_moving() {
        check.on_their_way.insert(id);
    }
    if record.last_move.is_some() {
        check.moved.insert(id);
    }
    if record.last_move.is_some_and(AccountMoveRecord::is_partial) {
        return check_part(check, id, &record);
    }
    let live = check_names(check, id, &record)?;
    let known = known_mailboxes(check, id, &live)?;
    let mut totals = Totals::default();
    for mailbox in &known {
        mailbox::check(check, id, *mailbox, live.contains(mailbox), &record, &mut totals)?;
    }
    kept::check(check, id, &record, &mut totals)?;
    let usage = (record.messages, record.storage_bytes);
    let sums = (totals.messages, totals.size_bytes);
    check.expect(usage == sums, || {
        format!("{id} has {sums:?} messages and bytes, but its record says {usage:?}")
    });
    check_messages(check, id, &record, totals.copies)?;
    check_deliveries(check, id, &known)?;
    check_reply_caches(check, id)?;
    check_annotations(check, id)?;
    check_access(check, id)?;
    sieve::check(check, id, &record)?;
    contacts::check(check, id, &record)?;
    check_maildrop(check, id)
}

/// Checks an account that may be only partly on this shard: all data present must belong to the
/// account.
fn check_part(
    check: &mut InvariantCheck<'_>,
    id: AccountId,
    record: &AccountRecord,
) -> Result<(), KvError> {
    check.expect(record.status == AccountStatus::Absent && record.messages == 0, || {
        format!("{id} is being moved, but its record has counters")
    });
    check_details(check, id, &mut |_, _, _| {})?;
    for (key, value) in all_key_values(check.view, KeySpace::Index, &key::account_prefix(id))? {
        match key::expiring_of(id, &key)? {
            Some(expiring @ ExpiringEntry::CachedReplies(..)) => {
                check_reply_cache(check, &ReplyCacheRecord::decode(&value)?, &expiring)
            }
            Some(expiring @ ExpiringEntry::Maildrop(_)) => {
                check.expect_queued(MaildropLockRecord::decode(&value)?.queued_ms, &expiring);
            }
            Some(expiring) => {
                check.expect_queued(DeduplicationRecord::decode(&value)?.expires_ms, &expiring)
            }
            None => {}
        }
    }
    Ok(())
}

fn check_names(
    check: &mut InvariantCheck<'_>,
    id: AccountId,
    record: &AccountRecord,
) -> Result<BTreeSet<MailboxId>, KvError> {
    let names = mailbox_names::all(check.view, id)?;
    let mut live = BTreeSet::new();
    for (name, mailbox) in &names {
        check.expect(live.insert(*mailbox), || {
            format!("{id} {mailbox} has two names, one is {name}")
        });
        check.expect(mailbox.0 < record.next_mailbox, || {
            format!("{id} {mailbox} has an ID that was not assigned yet")
        });
    }
    let has_inbox = names.iter().any(|(name, _)| name.is_inbox());
    let fits = match record.status {
        AccountStatus::Live => has_inbox,
        AccountStatus::Removed => !has_inbox,
        AccountStatus::Absent => false,
    };
    check.expect(fits, || {
        format!("{id} has an INBOX: {has_inbox}, but its status is {:?}", record.status)
    });
    check.expect(names.len() == record.mailboxes as usize, || {
        format!("{id} has a wrong number of mailboxes in its record")
    });
    let subscriptions = mailbox_names::subscriptions(check.view, id, "")?.len();
    check.expect(subscriptions == record.subscriptions as usize, || {
        format!("{id} has a wrong number of subscriptions in its record")
    });
    let uses: BTreeSet<_> =
        record.special_uses.iter().map(|(special_use, _)| special_use).collect();
    check.expect(uses.len() == record.special_uses.len(), || {
        format!("{id} has a special use twice")
    });
    for (_, mailbox) in &record.special_uses {
        check.expect(live.contains(mailbox), || {
            format!("{id} {mailbox} has a special use but does not exist")
        });
    }
    Ok(live)
}

/// Lists all mailbox IDs that have a record in any table, and reports those that are neither live
/// nor deleted.
fn known_mailboxes(
    check: &mut InvariantCheck<'_>,
    id: AccountId,
    live: &BTreeSet<MailboxId>,
) -> Result<BTreeSet<MailboxId>, KvError> {
    let mut known = live.clone();
    for table in [
        account_table::DELETED_MAILBOX,
        account_table::MAILBOX,
        account_table::KEYWORDS,
        account_table::BLOCK,
        account_table::INDEX,
        account_table::CHANGED,
        account_table::EXPUNGED,
        account_table::PURGE,
        account_table::DELIVERY,
        account_table::ACCESS,
        account_table::ANNOTATION,
        account_table::UIDL,
        account_table::ORIGIN,
        account_table::PURGE_NOTE,
        account_table::FOLDER_NAMES,
        account_table::REMOVED_BODY,
    ] {
        let prefix = key::account_table_prefix(id, table);
        for (key, _) in all_key_values(check.view, KeySpace::Index, &prefix)? {
            let mailbox = key.get(prefix.len()..).and_then(<[u8]>::first_chunk);
            let mailbox =
                MailboxId(u64::from_be_bytes(*mailbox.ok_or(Damage("a key is truncated"))?));
            // Server annotations belong to no mailbox, and the kept mail has its own check.
            let is_deleted = table == account_table::DELETED_MAILBOX;
            if mailbox == SERVER_MAILBOX_ID || mailbox == KEPT_MAILBOX_ID && !is_deleted {
                continue;
            }
            if known.insert(mailbox) && !is_deleted {
                check.report_violation(|| {
                    format!("{id} {mailbox} does not exist but has records in table {table:#x}")
                });
            }
        }
    }
    Ok(known)
}

fn check_messages(
    check: &mut InvariantCheck<'_>,
    id: AccountId,
    record: &AccountRecord,
    mut copies: BTreeMap<u64, Vec<(MailboxId, u32)>>,
) -> Result<(), KvError> {
    let mut known = emails::Emails::new();
    check_details(check, id, &mut |check, number, message| {
        check.expect(number < record.next_message, || {
            format!("{id} e{number} has an ID that was not assigned yet")
        });
        let found = copies.remove(&number).unwrap_or_default();
        check.expect(found.len() as u64 == message.refs, || {
            format!("{id} e{number} has a wrong number of references")
        });
        emails::check_copies(check, id, record, number, message.email.as_ref(), &found);
        known.extend(message.email.clone().map(|email| (number, email)));
    })?;
    check.expect(copies.is_empty(), || {
        format!("{id} has index entries of missing messages: {copies:?}")
    });
    emails::check(check, id, record, &known)
}

/// Checks that all messages, and only messages, have details, and counts the references to bodies.
/// `visit` is called for each message.
fn check_details(
    check: &mut InvariantCheck<'_>,
    id: AccountId,
    visit: &mut dyn FnMut(&mut InvariantCheck<'_>, u64, &MessageRecord),
) -> Result<(), KvError> {
    let view = check.view;
    let found = detail_mismatches(view, id, &mut |number, message| {
        visit(check, number, message);
        *check.body_refs.entry(message.hash).or_default() += 1;
    })?;
    for text in found {
        check.report_violation(|| text);
    }
    Ok(())
}

fn check_deliveries(
    check: &mut InvariantCheck<'_>,
    id: AccountId,
    known: &BTreeSet<MailboxId>,
) -> Result<(), KvError> {
    // Tracking IDs belong to no mailbox.
    for mailbox in known.iter().chain([&SERVER_MAILBOX_ID]) {
        for (key, value) in all_key_values(
            check.view,
            KeySpace::Index,
            &key::mailbox_entry(id, account_table::DELIVERY, *mailbox),
        )? {
            let delivery = key.last_chunk().ok_or(Damage("a key is truncated"))?;
            let expiring =
                ExpiringEntry::Delivery(id, *mailbox, crate::DeduplicationKey(*delivery));
            check.expect_queued(DeduplicationRecord::decode(&value)?.expires_ms, &expiring);
        }
    }
    Ok(())
}

fn check_reply_caches(check: &mut InvariantCheck<'_>, id: AccountId) -> Result<(), KvError> {
    let prefix = key::account_table_prefix(id, account_table::CACHED_REPLIES);
    for (key, value) in all_key_values(check.view, KeySpace::Index, &prefix)? {
        let (client, sequence) = key::two_u64(&key[prefix.len()..])?;
        let expiring = ExpiringEntry::CachedReplies(id, StoreClientId(client), sequence);
        check_reply_cache(check, &ReplyCacheRecord::decode(&value)?, &expiring);
    }
    Ok(())
}

fn check_access(check: &mut InvariantCheck<'_>, id: AccountId) -> Result<(), KvError> {
    let mut count = 0;
    for (_, value) in all_key_values(
        check.view,
        KeySpace::Index,
        &key::account_table_prefix(id, account_table::ACCESS),
    )? {
        count += AclRecord::decode(&value)?.0.len();
    }
    let counted = access::usage(check.view, id)?.0 as usize;
    check.expect(count == counted, || {
        format!("{id} has {count} access list entries, but its record says {counted}")
    });
    Ok(())
}

fn check_annotations(check: &mut InvariantCheck<'_>, id: AccountId) -> Result<(), KvError> {
    let (mut count, mut bytes) = (0, 0);
    let prefix = key::account_table_prefix(id, account_table::ANNOTATION);
    for (key, value) in all_key_values(check.view, KeySpace::Index, &prefix)? {
        let (_, entry) = annotation::parse_key(id, &key)?;
        count += 1;
        bytes += annotation::size(entry, &AnnotationRecord::decode(&value)?.value);
    }
    let usage = annotation::usage(check.view, id)?;
    check.expect((usage.count, usage.bytes) == (count, bytes), || {
        format!("{id} has wrong annotation counters")
    });
    // Server annotations have no mailbox that would be purged with them.
    let dead = key::mailbox_entry(id, account_table::DELETED_MAILBOX, SERVER_MAILBOX_ID);
    if check.view.get(KeySpace::Index, &dead)?.is_some() {
        let is_pending = check.pending.remove(&(id.0, SERVER_MAILBOX_ID.0));
        check.expect(is_pending != check.on_their_way.contains(&id), || {
            format!("the annotations of {id} are not queued for purging")
        });
    }
    Ok(())
}

fn check_maildrop(check: &mut InvariantCheck<'_>, id: AccountId) -> Result<(), KvError> {
    let prefix = key::account_table_prefix(id, account_table::MAILDROP);
    for (key, value) in all_key_values(check.view, KeySpace::Index, &prefix)? {
        check
            .expect(key == prefix, || format!("{id} has an invalid maildrop lock key: {key:02x?}"));
        let record = MaildropLockRecord::decode(&value)?;
        check.expect_queued(record.queued_ms, &ExpiringEntry::Maildrop(id));
    }
    Ok(())
}

/// Checks one reply cache, of an account or of the tables.
pub(super) fn check_reply_cache(
    check: &mut InvariantCheck<'_>,
    record: &ReplyCacheRecord,
    expiring: &ExpiringEntry,
) {
    check.expect_queued(record.queued_ms, expiring);
    let numbers: Vec<_> = record.kept.iter().map(|(n, _)| *n).collect();
    let well_kept = numbers.is_sorted_by(|a, b| a < b)
        && numbers.len() <= UNANSWERED_OPERATIONS_MAX
        && numbers.iter().all(|n| *n >= record.lowest);
    check.expect(well_kept, || {
        format!(
            "{expiring:?} has cached replies {numbers:?}, but the lowest number is {}",
            record.lowest
        )
    });
}
