//! Decides for each purged copy whether its message is kept.
//!
//! Only the state at the removal counts. The time of the purge, and its order among the copies, differ
//! in a replay of one account.

use mailrook_kv::KvError;
use mailrook_types::MailboxId;

use super::KeptMailEdit;
use crate::{
    KEPT_MAILBOX_ID, key,
    message::MessageEdit,
    record::{IndexRecord, PurgeNote, RemovalRecord, RemovedEmail},
    transaction::AccountEdit,
};

/// One step in the purge of the messages that left a mailbox together.
pub(crate) struct PurgeStep {
    mailbox: MailboxId,
    /// MODSEQ of the removal; zero if a deleted mailbox's tombstone does not say.
    modseq: u64,
    /// Missing if the account kept no mail at the time of the removal.
    note: Option<PurgeNote>,
    kept: KeptMailEdit,
}

impl PurgeStep {
    pub(crate) fn begin(
        account: &AccountEdit<'_>,
        mailbox: MailboxId,
        modseq: u64,
    ) -> Result<Self, KvError> {
        let stored = match account.record.kept.is_used() {
            true => account.get(&key::purge_note(account.id, mailbox, modseq))?,
            false => None,
        };
        let note = stored.map(|stored| PurgeNote::decode(&stored)).transpose()?;
        Ok(PurgeStep { mailbox, modseq, note, kept: KeptMailEdit::default() })
    }

    /// Releases the reference of a copy, or passes it on to the kept mail.
    pub(crate) fn release(
        &mut self,
        account: &mut AccountEdit<'_>,
        uid: u32,
        entry: &IndexRecord,
    ) -> Result<RemovedEmail, KvError> {
        let message = MessageEdit::open(account.view.as_read_view(), account.id, entry.message)?;
        let (removed, place) = (message.as_removed(), (self.mailbox, uid));
        if !account.record.kept.is_used() {
            return message.release(account, place).map(|()| removed);
        }
        let key = key::removal(account.id, entry.message);
        let stored = account.get(&key)?;
        let other = stored.as_deref().map(RemovalRecord::decode).transpose()?;
        let own = RemovalRecord::new(self.note.as_ref(), (self.mailbox, self.modseq), entry);
        let removal = other.into_iter().fold(own, RemovalRecord::merge);
        match (account.record.is_live(), KeptMailEdit::next_uid(account)) {
            (true, _) if message.record.refs > 1 => {
                account.put(key, stored.as_deref(), removal.encode());
            }
            (true, Some(kept_uid)) if is_kept(account, &removal, &message)? => {
                message.relocate(account, place, (KEPT_MAILBOX_ID, kept_uid));
                self.kept.add(account, entry, (removal, stored.as_deref()))?;
                return Ok(removed);
            }
            _ => stored.iter().for_each(|stored| account.delete(key.clone(), stored)),
        }
        message.release(account, place).map(|()| removed)
    }

    pub(crate) fn commit(self, account: &mut AccountEdit<'_>) {
        self.kept.commit(account);
    }
}

fn is_kept(
    account: &AccountEdit<'_>,
    RemovalRecord { last, .. }: &RemovalRecord,
    message: &MessageEdit,
) -> Result<bool, KvError> {
    let (view, of) = (account.view.as_read_view(), (account.id, &account.record));
    let mark = super::removed_body(view, of, &message.record.hash)?;
    let was_marked = mark.is_some_and(|mark| mark.0 < last.modseq);
    Ok(last.has_legal_hold || last.is_noted && !last.is_draft && !was_marked)
}
