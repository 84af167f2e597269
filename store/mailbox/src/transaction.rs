//! Write access for commands: the shard with its log time, and accounts whose digests are kept up
//! to date.

use mailrook_kv::{KeySpace, KvError, ReadView, RecordError, SpaceChange, SpaceCharge, StateView};
use mailrook_types::{AccountId, MailboxId, ModSeq, Timestamp};

use crate::{
    CommandRefusal,
    account_move_record::AccountMoveRecord,
    field_reader::Damage,
    key,
    limits::{UNREFERENCED_BODY_RETENTION, millis},
    record::{AccountRecord, PRESENT, ShardRecord},
};

/// Read view that also supports writes.
pub(crate) trait WriteView: ReadView {
    fn put(&mut self, space: KeySpace, key: Vec<u8>, value: Vec<u8>);
    fn delete(&mut self, space: KeySpace, key: Vec<u8>);
    fn as_read_view(&self) -> &dyn ReadView;
}

impl WriteView for StateView<'_> {
    fn put(&mut self, space: KeySpace, key: Vec<u8>, value: Vec<u8>) {
        StateView::put(self, space, key, value);
    }

    fn delete(&mut self, space: KeySpace, key: Vec<u8>) {
        StateView::delete(self, space, key);
    }

    fn as_read_view(&self) -> &dyn ReadView {
        self
    }
}

/// Reason for ending a command before it has changed anything.
pub(crate) enum HandlerError {
    /// The command is refused; the reply says why.
    Refused(CommandRefusal),
    /// The storage engine failed.
    Engine(KvError),
}

impl From<CommandRefusal> for HandlerError {
    fn from(refusal: CommandRefusal) -> HandlerError {
        HandlerError::Refused(refusal)
    }
}

impl From<KvError> for HandlerError {
    fn from(error: KvError) -> HandlerError {
        HandlerError::Engine(error)
    }
}

impl From<RecordError> for HandlerError {
    fn from(error: RecordError) -> HandlerError {
        HandlerError::Engine(error.into())
    }
}

impl From<Damage> for HandlerError {
    fn from(damage: Damage) -> HandlerError {
        HandlerError::Engine(damage.into())
    }
}

/// Result of a part of a command. A refusal must come before the first write.
pub(crate) type HandlerResult<T> = Result<T, HandlerError>;

/// Separates refusals from failures of the storage engine.
pub(crate) fn split_refusal<T>(
    outcome: HandlerResult<T>,
) -> Result<Result<T, CommandRefusal>, KvError> {
    match outcome {
        Ok(value) => Ok(Ok(value)),
        Err(HandlerError::Refused(refusal)) => Ok(Err(refusal)),
        Err(HandlerError::Engine(error)) => Err(error),
    }
}

/// Changes that one command makes to the shard.
pub(crate) struct ShardTransaction<'a> {
    pub view: &'a mut (dyn WriteView + 'a),
    /// Log time in milliseconds.
    pub now: i64,
    pub shard: ShardRecord,
    /// Changed accounts, with their new MODSEQ.
    pub touched: Vec<(u64, u64)>,
    pub space_changes: Vec<SpaceChange>,
    shard_before: ShardRecord,
}

impl<'a> ShardTransaction<'a> {
    pub(crate) fn begin(
        view: &'a mut (dyn WriteView + 'a),
        now: i64,
    ) -> Result<ShardTransaction<'a>, KvError> {
        let shard = ShardRecord::read(view)?;
        Ok(ShardTransaction {
            view,
            now,
            shard,
            touched: Vec::new(),
            space_changes: Vec::new(),
            shard_before: shard,
        })
    }

    /// Opens an account, even if it was removed. `None` if the shard has never had it.
    pub(crate) fn account(&mut self, id: AccountId) -> Result<Option<AccountEdit<'_>>, KvError> {
        let record = match self.view.get(KeySpace::Index, &key::account(id))? {
            Some(bytes) => AccountRecord::decode(&bytes)?,
            None => return Ok(None),
        };
        Ok(Some(self.account_with(id, record)))
    }

    /// Opens an account, or creates an absent one if the shard has never had it.
    pub(crate) fn account_or_new(&mut self, id: AccountId) -> Result<AccountEdit<'_>, KvError> {
        let record = match self.view.get(KeySpace::Index, &key::account(id))? {
            Some(bytes) => AccountRecord::decode(&bytes)?,
            None => AccountRecord::default(),
        };
        Ok(self.account_with(id, record))
    }

    fn account_with(&mut self, id: AccountId, before: AccountRecord) -> AccountEdit<'_> {
        let mut record = before.clone();
        record.apply_skips(self.shard.skips);
        AccountEdit {
            view: &mut *self.view,
            now: self.now,
            id,
            before,
            record,
            new_modseq: None,
            shard: &mut self.shard,
            touched: &mut self.touched,
            space_changes: &mut self.space_changes,
        }
    }

    /// Writes the shard record. Returns the changed accounts, each once.
    pub(crate) fn commit(mut self) -> Vec<(u64, u64)> {
        if self.shard != self.shard_before {
            self.view.put(KeySpace::Index, key::shard(), self.shard.encode());
        }
        // Descending, so that the highest MODSEQ of each account comes first and is kept.
        self.touched.sort_unstable_by(|a, b| b.cmp(a));
        self.touched.dedup_by_key(|(account, _)| *account);
        self.touched
    }
}

/// Changes that one command makes to an account. Its keys in the index space must be written with
/// [`AccountEdit::put`] and [`AccountEdit::delete`], which update the digest.
pub(crate) struct AccountEdit<'a> {
    pub view: &'a mut (dyn WriteView + 'a),
    pub now: i64,
    pub id: AccountId,
    pub record: AccountRecord,
    before: AccountRecord,
    new_modseq: Option<ModSeq>,
    shard: &'a mut ShardRecord,
    touched: &'a mut Vec<(u64, u64)>,
    space_changes: &'a mut Vec<SpaceChange>,
}

impl AccountEdit<'_> {
    /// Returns the value of a key in the index space.
    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        self.view.get(KeySpace::Index, key)
    }

    /// Sets a key of the account in the index space, whose value was `old`.
    pub(crate) fn put(&mut self, key: Vec<u8>, old: Option<&[u8]>, value: Vec<u8>) {
        if old == Some(&*value) {
            return;
        }
        if let Some(old) = old {
            self.record.sum.remove(KeySpace::Index, &key, old);
        }
        self.record.sum.add(KeySpace::Index, &key, &value);
        self.note_change_for_move(&key);
        self.view.put(KeySpace::Index, key, value);
    }

    /// Deletes a key of the account in the index space, whose value was `old`.
    pub(crate) fn delete(&mut self, key: Vec<u8>, old: &[u8]) {
        self.record.sum.remove(KeySpace::Index, &key, old);
        self.note_change_for_move(&key);
        self.view.delete(KeySpace::Index, key);
    }

    /// Sets or deletes a key of the account in the index space, regardless of its previous value.
    pub(crate) fn set(&mut self, key: Vec<u8>, value: Option<Vec<u8>>) -> Result<(), KvError> {
        match (value, self.get(&key)?) {
            (Some(value), old) => self.put(key, old.as_deref(), value),
            (None, Some(old)) => self.delete(key, &old),
            (None, None) => {}
        }
        Ok(())
    }

    /// Records that a key has changed while the account is being copied to another shard.
    fn note_change_for_move(&mut self, key: &[u8]) {
        if let Some(round) = self.record.last_move.and_then(AccountMoveRecord::copy_round) {
            let note = key::move_change(self.id, round, key);
            self.view.put(KeySpace::Index, note, PRESENT.to_vec());
        }
    }

    /// Reports disk usage of this account to the node, even if the command is then refused.
    pub(crate) fn charge_space(&mut self, change: fn(SpaceCharge) -> SpaceChange, bytes: u32) {
        self.space_changes.push(change(SpaceCharge {
            account: self.id.0,
            bytes: u64::from(bytes),
            expires_ms: self.now.saturating_add(millis(UNREFERENCED_BODY_RETENTION)),
        }));
    }

    /// Notifies watchers of the account although no MODSEQ has changed.
    pub(crate) fn notify_watchers(&mut self) {
        self.new_modseq.get_or_insert(self.record.modseq);
    }

    /// Time up to which expired entries have been removed.
    pub(crate) fn expired_until_ms(&self) -> i64 {
        self.shard.expired_until_ms
    }

    /// Raises the shard's restore count to the account's, if that is higher.
    pub(crate) fn raise_shard_skips(&mut self) {
        self.shard.skips = self.shard.skips.max(self.record.skips);
    }

    /// Returns the MODSEQ of this command's changes. The first call assigns it.
    pub(crate) fn modseq(&mut self) -> ModSeq {
        *self.new_modseq.get_or_insert_with(|| {
            // At a million changes a second, 63 bits last for 290,000 years.
            self.record.modseq.0 += 1;
            self.record.modseq
        })
    }

    /// Records a mailbox's current MODSEQ, which is this command's MODSEQ if the mailbox's messages
    /// have changed.
    pub(crate) fn note_mailbox_change(&mut self, mailbox: MailboxId, highest_modseq: ModSeq) {
        if self.new_modseq == Some(highest_modseq)
            && let Some(emails) = &mut self.record.emails
        {
            emails.note_change(mailbox, highest_modseq);
        }
    }

    /// Ends the current MODSEQ, so that this command's later changes get a new one.
    pub(crate) fn end_modseq(&mut self) {
        if let Some(modseq) = self.new_modseq.take() {
            self.touched.push((self.id.0, modseq.0));
        }
    }

    /// Current log time.
    pub(crate) fn time(&self) -> Timestamp {
        Timestamp(self.now)
    }

    /// Adds a mailbox to the purge queue.
    pub(crate) fn queue_purge(&mut self, mailbox: MailboxId) -> Result<(), KvError> {
        let key = key::purge_queue(self.id, mailbox);
        if self.get(&key)?.is_none() {
            self.view.put(KeySpace::Index, key, PRESENT.to_vec());
            self.shard.mailboxes_to_purge += 1;
        }
        Ok(())
    }

    /// Removes a mailbox from the purge queue, if it is there.
    pub(crate) fn dequeue_purge(&mut self, mailbox: MailboxId) -> Result<(), KvError> {
        if self.get(&key::purge_queue(self.id, mailbox))?.is_some() {
            self.finish_purge(mailbox);
        }
        Ok(())
    }

    /// Removes a mailbox from the purge queue.
    pub(crate) fn finish_purge(&mut self, mailbox: MailboxId) {
        self.view.delete(KeySpace::Index, key::purge_queue(self.id, mailbox));
        self.shard.mailboxes_to_purge = self.shard.mailboxes_to_purge.saturating_sub(1);
    }

    /// Writes the account record and notifies watchers. No change takes effect without this.
    pub(crate) fn commit(self) {
        if self.record != self.before {
            self.view.put(KeySpace::Index, key::account(self.id), self.record.encode());
        }
        if let Some(modseq) = self.new_modseq {
            self.touched.push((self.id.0, modseq.0));
        }
    }
}
