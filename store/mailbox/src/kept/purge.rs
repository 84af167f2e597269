//! Decides for each purged copy whether its message is kept.

use mailrook_kv::KvError;
use mailrook_types::{Keyword, MailboxId};

use super::KeptMailEdit;
use crate::{
    KEPT_MAILBOX_ID, KeptKind,
    key::{self, account_table},
    message::MessageEdit,
    record::{IndexRecord, KeywordTable, PurgeNote, RemovalRecord, RemovedEmail},
    transaction::AccountEdit,
};

/// One step in the purge of a mailbox.
pub(crate) struct PurgeStep {
    mailbox: MailboxId,
    /// Missing if the account kept no mail at the time of the removal.
    note: Option<PurgeNote>,
    keywords: Vec<Keyword>,
    kept: KeptMailEdit,
}

impl PurgeStep {
    pub(crate) fn begin(account: &AccountEdit<'_>, mailbox: MailboxId) -> Result<Self, KvError> {
        let read = |table| match account.record.kept.is_used() {
            true => account.get(&key::mailbox_entry(account.id, table, mailbox)),
            false => Ok(None),
        };
        let note = read(account_table::PURGE_NOTE)?.map(|stored| PurgeNote::decode(&stored));
        let keywords = read(account_table::KEYWORDS)?.map(|stored| KeywordTable::decode(&stored));
        Ok(PurgeStep {
            mailbox,
            note: note.transpose()?,
            keywords: keywords.transpose()?.unwrap_or_default().0,
            kept: KeptMailEdit::default(),
        })
    }

    /// Releases the reference of a copy that was removed at `modseq`, which is zero if a deleted
    /// mailbox's tombstone does not say.
    pub(crate) fn release(
        &mut self,
        account: &mut AccountEdit<'_>,
        (uid, entry): (u32, &IndexRecord),
        modseq: u64,
    ) -> Result<RemovedEmail, KvError> {
        let message = MessageEdit::open(account.view.as_read_view(), account.id, entry.message)?;
        let (removed, place) = (message.as_removed(), (self.mailbox, uid));
        if !account.record.kept.is_used() {
            return message.release(account, place).map(|()| removed);
        }
        let key = key::removal(account.id, entry.message);
        let stored = account.get(&key)?;
        let earlier = stored.as_deref().map(RemovalRecord::decode).transpose()?;
        let removal = self.merge_removal(earlier, modseq).filter(|_| account.record.is_live());
        match (removal, KeptMailEdit::next_uid(account)) {
            (Some(removal), _) if message.record.refs > 1 => {
                account.put(key, stored.as_deref(), removal.encode());
            }
            (Some(removal), Some(kept_uid)) if is_kept(account, &removal, &message)? => {
                message.relocate(account, place, (KEPT_MAILBOX_ID, kept_uid));
                // A keyword may have been reclaimed since the expunge.
                let known = entry.keywords.iter().filter_map(|at| self.keywords.get(*at as usize));
                let removal = RemovalRecord { keywords: known.cloned().collect(), ..removal };
                return self
                    .kept
                    .add(account, entry, (removal, stored.as_deref()))
                    .map(|()| removed);
            }
            _ => stored.iter().for_each(|stored| account.delete(key.clone(), stored)),
        }
        message.release(account, place).map(|()| removed)
    }

    pub(crate) fn commit(self, account: &mut AccountEdit<'_>) {
        self.kept.commit(account);
    }

    /// Adds this removal to those of the message's other copies. Returns `None` if the latest of
    /// them happened while the account kept no mail.
    fn merge_removal(&self, other: Option<RemovalRecord>, modseq: u64) -> Option<RemovalRecord> {
        let Some(note) = &self.note else {
            return other.filter(|other| other.last_removal.0 >= modseq);
        };
        let own = RemovalRecord::new(note, if modseq == 0 { note.modseq } else { modseq });
        Some(other.into_iter().fold(own, RemovalRecord::merge))
    }
}

fn is_kept(
    account: &AccountEdit<'_>,
    removal: &RemovalRecord,
    message: &MessageEdit,
) -> Result<bool, KvError> {
    let (view, of) = (account.view.as_read_view(), (account.id, &account.record));
    Ok(account.record.kept.retention.has_legal_hold
        || super::kind(view, of, removal, &message.record.hash)? == KeptKind::Deleted)
}
