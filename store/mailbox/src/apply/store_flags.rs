//! STORE (RFC 9051 §6.4.6, RFC 7162 §3.1.3).

use std::{collections::BTreeMap, ops::ControlFlow};

use mailrook_kv::decrease_counter;
use mailrook_types::{FlagUpdate, Flags, MailboxId, ModSeq, SystemFlags, Uid, UidSet};

use crate::{
    AccountOperationReply, StoreFlagsResult, emails, key,
    mailbox_edit::{BlockEdit, MailboxEdit, remove_from_changed_index},
    mailbox_reader::require_bulk_limit,
    record::IndexRecord,
    transaction::{AccountEdit, HandlerResult},
    uid_bitmap::UidBitmap,
};

/// Arguments of STORE.
pub(crate) struct StoreFlagsRequest<'a> {
    pub unchanged_since: Option<ModSeq>,
    pub update: FlagUpdate,
    pub flags: &'a Flags,
    /// True if emails that become visible to JMAP again count as created.
    pub tracks_undelete: bool,
}

/// Flag change, with keywords translated to the mailbox's keyword numbers.
struct FlagChange {
    update: FlagUpdate,
    system: SystemFlags,
    keywords: Vec<u16>,
    tracks_undelete: bool,
}

impl FlagChange {
    /// Applies the change to one message. Returns whether its flags have changed.
    fn apply(&self, entry: &mut IndexRecord) -> bool {
        let system = match self.update {
            FlagUpdate::Replace => self.system,
            FlagUpdate::Add => entry.system | self.system,
            FlagUpdate::Remove => entry.system - self.system,
        };
        let mut changed = entry.system != system;
        entry.system = system;
        if self.update == FlagUpdate::Replace {
            if entry.keywords != self.keywords {
                entry.keywords.clone_from(&self.keywords);
                changed = true;
            }
            return changed;
        }
        for number in &self.keywords {
            match (entry.keywords.binary_search(number), self.update) {
                (Ok(at), FlagUpdate::Remove) => {
                    entry.keywords.remove(at);
                    changed = true;
                }
                (Err(at), FlagUpdate::Add) => {
                    entry.keywords.insert(at, *number);
                    changed = true;
                }
                _ => {}
            }
        }
        changed
    }
}

pub(crate) fn apply(
    account: &mut AccountEdit<'_>,
    id: MailboxId,
    uids: &UidSet,
    wanted: &StoreFlagsRequest<'_>,
) -> HandlerResult<AccountOperationReply> {
    let mut mailbox = MailboxEdit::open(account, id)?;
    let source = mailbox.source(account);
    let mut eligible = source.existing(Some(uids))?;
    let mut modified = UidSet::new();
    if let Some(since) = wanted.unchanged_since {
        // RFC 7162 §3.1.3: messages that changed after UNCHANGEDSINCE are not modified.
        let changed: BTreeMap<_, _> =
            source.changed_since(&eligible, since.0)?.into_iter().collect();
        for (block, bits) in &mut eligible {
            if let Some(changed) = changed.get(block) {
                changed.add_to(*block, &mut modified);
                *bits = bits.minus(changed);
            }
        }
        eligible.retain(|(_, bits)| !bits.is_empty());
    }
    require_bulk_limit(&eligible)?;
    let change = number_keywords(account, &mut mailbox, wanted, !eligible.is_empty())?;
    let mut changed = UidSet::new();
    for (block, bits) in &eligible {
        store_block(account, &mut mailbox, *block, bits, &change, &mut changed)?;
    }
    let stored = StoreFlagsResult { changed, modified, modseq: mailbox.record.highest_modseq };
    mailbox.commit(account);
    Ok(AccountOperationReply::FlagsStored(stored))
}

/// Translates keywords to the mailbox's keyword numbers. A new keyword is added to the mailbox only
/// if a message will have it; removing a keyword never adds it.
fn number_keywords(
    account: &AccountEdit<'_>,
    mailbox: &mut MailboxEdit,
    wanted: &StoreFlagsRequest<'_>,
    reaches: bool,
) -> HandlerResult<FlagChange> {
    let named = &wanted.flags.keywords;
    let keywords = if wanted.update == FlagUpdate::Remove || !reaches {
        let known = &mailbox.keywords(account)?.0;
        (0..)
            .zip(known)
            .filter(|(_, keyword)| named.contains(keyword))
            .map(|(number, _)| number)
            .collect()
    } else {
        mailbox.keyword_numbers(account, named)?
    };
    Ok(FlagChange {
        update: wanted.update,
        system: wanted.flags.system,
        keywords,
        tracks_undelete: wanted.tracks_undelete,
    })
}

fn store_block(
    account: &mut AccountEdit<'_>,
    mailbox: &mut MailboxEdit,
    block: u32,
    bits: &UidBitmap,
    change: &FlagChange,
    changed: &mut UidSet,
) -> Result<(), mailrook_kv::KvError> {
    let mut edits: Vec<(u32, Vec<u8>, IndexRecord)> = Vec::new();
    let mut undeleted = Vec::new();
    let _ = mailbox.source(account).entries(block, bits, |uid, stored, mut entry| {
        let was_deleted = entry.system.contains(SystemFlags::DELETED);
        if change.apply(&mut entry) {
            if was_deleted && !entry.system.contains(SystemFlags::DELETED) {
                undeleted.push(entry.message);
            }
            edits.push((uid, stored.to_vec(), entry));
        }
        ControlFlow::Continue(())
    })?;
    if edits.is_empty() {
        return Ok(());
    }
    if change.tracks_undelete {
        emails::mark_undeleted(account, &undeleted)?;
    }
    let modseq = account.modseq();
    let mut edit = BlockEdit::open(account, mailbox.id, block)?;
    let before = (edit.record.unseen.count(), edit.record.deleted.count());
    let mut by_modseq: BTreeMap<u64, UidBitmap> = BTreeMap::new();
    let mut now_changed = UidBitmap::EMPTY;
    for (uid, stored, mut entry) in edits {
        by_modseq.entry(entry.modseq).or_insert(UidBitmap::EMPTY).insert(uid);
        entry.modseq = modseq.0;
        now_changed.insert(uid);
        changed.extend(Uid::new(uid));
        edit.record.set_flags(uid, &entry);
        let key = key::index(account.id, mailbox.id, uid);
        account.put(key, Some(&stored), entry.encode());
    }
    let after = (edit.record.unseen.count(), edit.record.deleted.count());
    edit.commit(account, mailbox.id);
    remove_from_changed_index(account, mailbox.id, block, &by_modseq)?;
    mailbox.add_to_changed_index(account, block, now_changed)?;
    let record = &mut mailbox.record;
    record.unseen = decrease_counter(record.unseen, u64::from(before.0)) + u64::from(after.0);
    record.deleted = decrease_counter(record.deleted, u64::from(before.1)) + u64::from(after.1);
    Ok(())
}

#[cfg(test)]
mod tests {
    use mailrook_types::{FlagUpdate, Flags, Keyword, ModSeq, SystemFlags};

    use crate::{
        AccountOperation, AccountOperationReply, CommandRefusal, StoreFlagsResult,
        limits::KEYWORDS_MAX, testing::*,
    };

    fn store(
        update: FlagUpdate,
        uids: &str,
        words: &[String],
        since: Option<u64>,
    ) -> AccountOperation {
        let keywords = words.iter().map(|word| Keyword::parse(word).unwrap()).collect();
        let flags = Flags { system: SystemFlags::NONE, keywords };
        AccountOperation::StoreFlags {
            mailbox: INBOX,
            uids: set(uids),
            unchanged_since: since.map(ModSeq),
            update,
            flags,
        }
    }

    fn stored(
        changed: &str,
        modified: &str,
        modseq: u64,
    ) -> Result<AccountOperationReply, CommandRefusal> {
        let stored = StoreFlagsResult {
            changed: set(changed),
            modified: set(modified),
            modseq: ModSeq(modseq),
        };
        Ok(AccountOperationReply::FlagsStored(stored))
    }

    #[test]
    fn names_what_changed_and_leaves_the_rest_alone() {
        let mut world = World::new();
        world.append(5);
        let words = ["Work".to_owned()];
        assert_eq!(
            world.change(store(FlagUpdate::Add, "2:3,9", &words, None)),
            stored("2:3", "", 3)
        );
        assert_eq!(world.change(store(FlagUpdate::Add, "1:3", &words, None)), stored("1", "", 4));
        assert_eq!(world.change(store(FlagUpdate::Add, "1:3", &words, None)), stored("", "", 4));
        let shouted = ["WORK".to_owned()];
        assert_eq!(
            world.change(store(FlagUpdate::Remove, "1:5", &shouted, None)),
            stored("1:3", "", 5)
        );
    }

    #[test]
    fn unchangedsince_spares_what_changed_later() {
        let mut world = World::new();
        world.append(4);
        world.flag("2", SystemFlags::SEEN);
        let words = ["Work".to_owned()];
        assert_eq!(
            world.change(store(FlagUpdate::Add, "1:4", &words, Some(2))),
            stored("1,3:4", "2", 4)
        );
        assert_eq!(
            world.change(store(FlagUpdate::Remove, "1:4", &words, Some(0))),
            stored("", "1:4", 4)
        );
        assert_eq!(world.changes(3).changed.len(), 3);
    }

    #[test]
    fn counts_seen_and_deleted() {
        let mut world = World::new();
        world.append(3);
        world.flag("1:2", SystemFlags::SEEN | SystemFlags::DELETED);
        let status = world.status(INBOX);
        assert_eq!(
            (status.unseen, status.deleted, status.first_unseen.map(mailrook_types::Uid::get)),
            (1, 2, Some(3))
        );
    }

    #[test]
    fn keywords_have_a_bound() {
        let mut world = World::new();
        world.append(1);
        let words: Vec<String> = (0..=KEYWORDS_MAX).map(|number| format!("k{number}")).collect();
        assert!(matches!(
            world.change(store(FlagUpdate::Add, "1", &words, None)),
            Err(CommandRefusal::Limit(_))
        ));
        assert_eq!(world.status(INBOX).keywords, []);
        // No keyword is added where no message changes.
        assert_eq!(world.change(store(FlagUpdate::Add, "7", &words, None)), stored("", "", 2));
        assert_eq!(
            world.change(store(FlagUpdate::Add, "1", &words[1..], None)),
            stored("1", "", 3)
        );
        assert_eq!(world.index(INBOX)[0].flags.keywords.len(), KEYWORDS_MAX);
    }
}
