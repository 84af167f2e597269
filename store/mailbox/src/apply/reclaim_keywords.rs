//! Removal of keywords that no message uses any more, so that a mailbox does not reach its keyword
//! limit over the years.
//!
//! Index entries refer to keywords by position, so the remaining keywords are renumbered. No
//! message's flags or MODSEQ change.
//!
//! Expunged messages that await purging keep their old numbers, which are never read. The result
//! must not depend on these messages, because a replay of a single account purges at different
//! times.

use std::{collections::BTreeMap, ops::ControlFlow};

use mailrook_kv::{KeySpace, KvError};
use mailrook_types::MailboxId;

use crate::{
    AccountOperationReply,
    field_reader::Damage,
    key::{self, account_table},
    limits::{KEYWORDS_MAX, MESSAGES_PER_COMMAND_MAX},
    mailbox_edit::MailboxEdit,
    mailbox_reader::{UidSelection, count},
    record::{IndexRecord, MailboxRecord},
    scan::all_key_values,
    transaction::{AccountEdit, HandlerResult},
};

/// Compacts the keywords of each mailbox that has used half of its limit, reading at most as many messages as one
/// STORE may change.
pub(crate) fn apply(account: &mut AccountEdit<'_>) -> HandlerResult<AccountOperationReply> {
    let prefix = key::account_table_prefix(account.id, account_table::MAILBOX);
    let mailboxes = all_key_values(account.view.as_read_view(), KeySpace::Index, &prefix)?;
    let mut budget = MESSAGES_PER_COMMAND_MAX;
    for (key, stored) in mailboxes {
        if usize::from(MailboxRecord::decode(&stored)?.keywords) < KEYWORDS_MAX / 2 {
            continue;
        }
        let id = key.last_chunk().ok_or(Damage("a key is truncated"))?;
        let mut mailbox = MailboxEdit::open(account, MailboxId(u64::from_be_bytes(*id)))?;
        let messages = mailbox.source(account).select(None, |block| block.keyworded)?;
        if let Some(left) = budget.checked_sub(count(&messages)) {
            budget = left;
            compact(account, &mut mailbox, &messages)?;
            mailbox.commit(account);
        }
    }
    Ok(AccountOperationReply::Done)
}

fn compact(
    account: &mut AccountEdit<'_>,
    mailbox: &mut MailboxEdit,
    messages: &UidSelection,
) -> Result<(), KvError> {
    let mut entries: Vec<(u32, Vec<u8>, IndexRecord)> = Vec::new();
    for (block, uids) in messages {
        let source = mailbox.source(account);
        let _ = source.entries(*block, uids, |uid, stored, entry| {
            entries.push((uid, stored.to_vec(), entry));
            ControlFlow::Continue(())
        })?;
    }
    let mut new_numbers: BTreeMap<u16, u16> = BTreeMap::new();
    for (_, _, entry) in &entries {
        new_numbers.extend(entry.keywords.iter().map(|old| (*old, 0)));
    }
    let table = &mut mailbox.keywords(account)?.0;
    let mut kept = Vec::with_capacity(new_numbers.len());
    // In the old order, so that the numbers of each entry stay ascending.
    for (old, new) in &mut new_numbers {
        *new = kept.len() as u16;
        let keyword = table.get(usize::from(*old));
        kept.push(keyword.ok_or(Damage("a message has an unknown keyword"))?.clone());
    }
    *table = kept;
    for (uid, stored, mut entry) in entries {
        for number in &mut entry.keywords {
            *number = new_numbers[&*number];
        }
        let key = key::index(account.id, mailbox.id, uid);
        account.put(key, Some(&stored), entry.encode());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use mailrook_types::{FlagUpdate, Flags, Keyword, SystemFlags};

    use crate::{
        AccountOperation, CommandRefusal,
        limits::{KEYWORDS_MAX, PURGED_MESSAGES_PER_COMMAND},
        testing::*,
    };

    fn keywords(numbers: Range<usize>) -> Vec<Keyword> {
        let keyword = |number| Keyword::parse(&format!("k{number}")).unwrap();
        numbers.map(keyword).collect()
    }

    fn label(world: &mut World, uids: &str, numbers: Range<usize>) -> Result<(), CommandRefusal> {
        let store = AccountOperation::StoreFlags {
            mailbox: INBOX,
            uids: set(uids),
            unchanged_since: None,
            update: FlagUpdate::Replace,
            flags: Flags { system: SystemFlags::NONE, keywords: keywords(numbers) },
        };
        world.change(store).map(drop)
    }

    #[test]
    fn unused_keywords_make_room_and_messages_keep_theirs() {
        let mut world = World::new();
        world.append(3);
        label(&mut world, "1", 0..KEYWORDS_MAX).unwrap();
        label(&mut world, "1", 500..502).unwrap();
        label(&mut world, "3", 7..8).unwrap();
        let refusal = label(&mut world, "2", 600..601).unwrap_err();
        assert!(refusal.is_keyword_limit(), "{refusal}");
        let before = (world.index(INBOX), world.status(INBOX).highest_modseq);
        world.change(AccountOperation::ReclaimKeywords).unwrap();
        let status = world.status(INBOX);
        assert_eq!((world.index(INBOX), status.highest_modseq), before);
        assert_eq!(status.keywords, [keywords(7..8), keywords(500..502)].concat());
        label(&mut world, "2", 600..601).unwrap();
    }

    #[test]
    fn a_mailbox_can_lose_all_its_keywords() {
        let mut world = World::new();
        world.append(1);
        label(&mut world, "1", 0..KEYWORDS_MAX).unwrap();
        label(&mut world, "1", 0..0).unwrap();
        world.change(AccountOperation::ReclaimKeywords).unwrap();
        assert_eq!(world.status(INBOX).keywords, []);
        label(&mut world, "1", 1000..1000 + KEYWORDS_MAX).unwrap();
    }

    #[test]
    fn entries_that_await_their_purge_keep_no_keyword() {
        let mut world = World::new();
        let count = 3 * PURGED_MESSAGES_PER_COMMAND;
        let all = format!("1:{count}");
        world.append(count);
        label(&mut world, "1", 0..KEYWORDS_MAX).unwrap();
        label(&mut world, &all, 500..501).unwrap();
        let (mailbox, uids) = (INBOX, set(&all));
        world.change(AccountOperation::Remove { mailbox, uids }).unwrap();
        world.change(AccountOperation::ReclaimKeywords).unwrap();
        assert_eq!(world.status(INBOX).keywords, []);
    }
}
