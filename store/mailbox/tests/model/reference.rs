//! Reference model of a shard: maps, with every rule written a second time, as simply as possible.

use std::collections::{BTreeMap, BTreeSet};

use mailrook_mailbox::{
    AccountAdminOperation, AccountCommand, AccountOperation, AccountOperationReply, AppendBatch,
    AppendResult, BodySource, CommandRefusal, DeduplicationKey, DeliverCommand,
    DeliveredMessageLocation, DeliveryAckConfirmation, DeliveryOutcome, NewMessage, NewMessageBody,
    QuotaLimit, ShardCommand, ShardReply, SharedTableCommand, SharedTableOp, SharedTableReply,
    UploadChunkCommand, slot_of_table_key,
};
use mailrook_types::{
    AccountId, BlobHash, MailboxId, MailboxName, ModSeq, SpecialUse, SystemFlags, Uid, UidSet,
    UidValidity, UploadId,
};

use crate::{
    account::{Account, KnownDelivery, Outcome},
    reply_caches::{CachedReply, ReplyCaches},
    slots::State,
};

const DAY: i64 = 86_400_000;
const MINUTE: i64 = 60_000;

/// Begin of a transmission, if the command tells it, or `None` for a command that knows none.
type Transmission = Option<Option<i64>>;

/// Value and expiry time.
type Entry = (Vec<u8>, Option<i64>);

#[derive(Default)]
pub struct Reference {
    pub accounts: BTreeMap<u64, Account>,
    pub tables: BTreeMap<(u16, Vec<u8>), Entry>,
    /// State of each slot after its last move, if it ever moved.
    pub slots: BTreeMap<u16, (u64, State)>,
    table_replies: ReplyCaches,
    uploads: BTreeMap<u128, (BTreeMap<u32, [u8; 32]>, i64)>,
    stored: BTreeSet<BlobHash>,
    pub now: i64,
    /// Number of restorations.
    skips: u64,
    /// True if the shard reports a missing body. Accepted where only its cleanup decides.
    real_misses: bool,
}

impl Reference {
    pub fn apply(&mut self, now: i64, command: &ShardCommand, real: &ShardReply) -> ShardReply {
        self.now = now;
        let missing = DeliveryOutcome::Refused(CommandRefusal::BodyMissing);
        self.real_misses = match real {
            ShardReply::Account(reply) => *reply == Err(CommandRefusal::BodyMissing),
            ShardReply::Deliver(outcomes) => outcomes.contains(&missing),
            _ => false,
        };
        match command {
            ShardCommand::Account(command) => ShardReply::Account(self.account_command(command)),
            ShardCommand::Deliver(command) => ShardReply::Deliver(self.deliver(command, None)),
            ShardCommand::DeliverTransmission { delivery, begun } => {
                let begun = begun.map(|begun| begun.0);
                ShardReply::Deliver(self.deliver(delivery, Some(begun)))
            }
            ShardCommand::Upload(chunk) => {
                self.upload(chunk);
                ShardReply::Uploaded(Ok(()))
            }
            ShardCommand::Confirm(confirmations) => {
                self.confirm(confirmations);
                ShardReply::Done
            }
            ShardCommand::Table(command) => ShardReply::Table(self.table(command)),
            ShardCommand::Tick | ShardCommand::IndexTables => ShardReply::Done,
            ShardCommand::MoveSlots(command) => ShardReply::Slots(self.step(command)),
            ShardCommand::MaildropLock(command) => {
                let account = self.accounts.get_mut(&command.account.0);
                ShardReply::Maildrop(match account.filter(|account| account.live) {
                    Some(account) => account.step_maildrop(now, command.holder, command.step),
                    None => Err(CommandRefusal::NoSuchAccount),
                })
            }
            ShardCommand::MoveAccount(_) => panic!("the reference has one shard"),
            ShardCommand::RewindTime { .. } => panic!("the time of the reference never goes back"),
            ShardCommand::DeliverWithSieve { .. } => panic!("the reference runs no scripts"),
            ShardCommand::Queue(_) => panic!("the queue has a model of its own"),
            // Nothing else determines when bodies without references are removed.
            ShardCommand::FreeBodies(_) => real.clone(),
            ShardCommand::RenewUidValidity { .. } | ShardCommand::Cold(_) => {
                unreachable!("not generated")
            }
            ShardCommand::SkipNumbers => {
                self.skips += 1;
                self.accounts.values_mut().for_each(Account::skip_numbers);
                ShardReply::Done
            }
        }
    }

    fn account(&mut self, id: u64) -> &mut Account {
        let skips = self.skips;
        self.accounts.entry(id).or_insert_with(|| {
            let mut account = Account::default();
            (0..skips).for_each(|_| account.skip_numbers());
            account
        })
    }

    fn account_command(
        &mut self,
        command: &AccountCommand,
    ) -> Result<AccountOperationReply, CommandRefusal> {
        let creates = matches!(
            command.operation,
            AccountOperation::Account(AccountAdminOperation::Create { .. })
        );
        let deletes = command.operation == AccountOperation::Account(AccountAdminOperation::Delete);
        let now = self.now;
        let account = self.account(command.account.0);
        if !account.ever && !creates && !deletes {
            return Err(CommandRefusal::NoSuchAccount);
        }
        match account.replies.begin(now, &command.op)? {
            Some(CachedReply::Change(reply)) => return reply,
            Some(_) => return Err(CommandRefusal::StaleOperation),
            None => {}
        }
        if !account.live && deletes {
            account.ever = true;
            return Ok(AccountOperationReply::Done);
        }
        if !account.live && (account.ever || !creates) {
            return Err(CommandRefusal::NoSuchAccount);
        }
        let reply = self.change(command.account, &command.operation);
        let account = self.accounts.get_mut(&command.account.0).unwrap();
        if reply != Err(CommandRefusal::BodyMissing) && (reply.is_ok() || account.live) {
            account.replies.keep(self.now, &command.op, CachedReply::Change(reply.clone()));
            account.ever = true;
        }
        reply
    }

    fn change(
        &mut self,
        id: AccountId,
        change: &AccountOperation,
    ) -> Outcome<AccountOperationReply> {
        let now = self.now;
        if let AccountOperation::Append(append) = change {
            return self.append(id, append);
        }
        let account = self.accounts.get_mut(&id.0).unwrap();
        account.now_modseq = None;
        match change {
            AccountOperation::Account(AccountAdminOperation::Create { mailboxes, quota }) => {
                account.create_account(now, mailboxes, *quota)
            }
            AccountOperation::Account(AccountAdminOperation::Delete) => {
                let names: Vec<_> = account.names.keys().cloned().collect();
                names.iter().for_each(|name| account.delete(name));
                account.subscriptions.clear();
                account.annotations.clear();
                account.live = false;
                account.take_modseq();
                account.limit = QuotaLimit::default();
                Ok(AccountOperationReply::Done)
            }
            AccountOperation::Account(AccountAdminOperation::SetQuota(limit)) => {
                account.limit = *limit;
                Ok(AccountOperationReply::Done)
            }
            AccountOperation::CreateMailbox(new) => account
                .create_mailbox(now, new)
                .map(|id| AccountOperationReply::Created(MailboxId(id))),
            AccountOperation::DeleteMailbox(name) if name.is_inbox() => {
                Err(CommandRefusal::InboxIsFixed)
            }
            AccountOperation::DeleteMailbox(name) => {
                account.id_of(name)?;
                account.take_modseq();
                account.delete(name);
                Ok(AccountOperationReply::Done)
            }
            AccountOperation::RenameMailbox { from, to } => account.rename(now, from, to),
            AccountOperation::Subscribe { name, subscribed } => {
                let changed = if *subscribed {
                    account.subscriptions.insert(name.clone())
                } else {
                    account.subscriptions.remove(name)
                };
                if changed {
                    account.take_modseq();
                }
                Ok(AccountOperationReply::Done)
            }
            AccountOperation::StoreFlags { mailbox, uids, unchanged_since, update, flags } => {
                account.store(mailbox.0, uids, *unchanged_since, *update, flags)
            }
            AccountOperation::Copy { mailbox, uids, to, remove_originals } => {
                if !account.boxes.contains_key(&mailbox.0) {
                    return Err(CommandRefusal::NoSuchMailbox);
                }
                let to = account.resolve(to)?;
                account
                    .copy(now, mailbox.0, |uid| uids.contains(uid), to, *remove_originals)
                    .map(AccountOperationReply::Copied)
            }
            AccountOperation::CreateMailboxWithUses(new) => account.create_with_uses(now, new),
            AccountOperation::RenameMailboxWithUses { from, to } => {
                account.rename_with_uses(now, from, to)
            }
            AccountOperation::CopyWithAnyTrashRoom { mailbox, uids, to } => {
                account.copy_with_trash_room(now, *mailbox, uids, to)
            }
            AccountOperation::CopyWithTrashRoom { .. } => panic!("the model's clients have MOVE"),
            AccountOperation::SetAcl { .. } => panic!("nobody shares in the model"),
            AccountOperation::Expunge { mailbox, uids } => {
                account.expunge(mailbox.0, |uid, message| {
                    message.system.contains(SystemFlags::DELETED)
                        && uids.as_ref().is_none_or(|uids| uids.contains(uid))
                })
            }
            AccountOperation::Remove { mailbox, uids } => {
                account.expunge(mailbox.0, |uid, _| uids.contains(uid))
            }
            AccountOperation::CloseMaildrop { holder, mailbox, uids } => {
                if !account.has_maildrop(now, *holder) {
                    return Err(CommandRefusal::MaildropLost);
                }
                let expunged = account.expunge(mailbox.0, |uid, _| uids.contains(uid))?;
                account.maildrop = None;
                Ok(expunged)
            }
            AccountOperation::Annotate { mailbox, annotations } => {
                account.annotate(mailbox.0, annotations)
            }
            // Not generated. Unit tests check that they have the same effect as the others.
            AccountOperation::Append(_)
            | AccountOperation::AppendUploaded { .. }
            | AccountOperation::Replace { .. }
            | AccountOperation::RestoreMessages { .. }
            | AccountOperation::RestoreNumbers { .. }
            | AccountOperation::UpdateEmails(_)
            | AccountOperation::UpdateEmailsWithTrashRoom(_)
            | AccountOperation::IndexEmails(_)
            | AccountOperation::ReclaimKeywords
            | AccountOperation::Sieve(_)
            | AccountOperation::Adopt(_)
            | AccountOperation::Contacts(_)
            | AccountOperation::Retention(_)
            | AccountOperation::Account(AccountAdminOperation::CreateWithRetention { .. })
            | AccountOperation::SetSpecialUse { .. }
            | AccountOperation::StoreFlagsWithUndelete { .. }
            | AccountOperation::DestroyMailbox { .. } => {
                unreachable!()
            }
        }
    }

    /// True if a body is stored or comes with the command.
    fn has_body(&self, body: &NewMessageBody) -> bool {
        let used = self.accounts.values().flat_map(|account| account.boxes.values());
        let mut used = used.flat_map(|mailbox| mailbox.messages.values());
        if used.any(|message| message.body.hash == body.hash) {
            return true;
        }
        match &body.source {
            BodySource::Inline(_) => true,
            // The cleanup decides how long a stored body stays.
            _ if self.stored.contains(&body.hash) => !self.real_misses,
            BodySource::Uploaded { upload, digests } => {
                let open = self.uploads.get(&upload.0).filter(|(_, expires)| *expires > self.now);
                digests.is_empty()
                    || open.is_some_and(|(chunks, _)| chunks.values().eq(digests.iter()))
            }
        }
    }

    fn take_body(&mut self, body: &NewMessageBody) {
        self.stored.insert(body.hash);
        if let BodySource::Uploaded { upload, .. } = &body.source {
            self.uploads.remove(&upload.0);
        }
    }

    fn append(&mut self, id: AccountId, append: &AppendBatch) -> Outcome<AccountOperationReply> {
        let account = self.accounts.get_mut(&id.0).unwrap();
        account.now_modseq = None;
        let to = account.resolve(&append.mailbox)?;
        let sizes =
            append.messages.iter().map(|new| u64::from(new.body.size) + new.prefix.len() as u64);
        account.check_quota(append.messages.len() as u64, sizes.sum())?;
        if !append.messages.iter().all(|new| self.has_body(&new.body)) {
            return Err(CommandRefusal::BodyMissing);
        }
        let mut uids = UidSet::new();
        for new in &append.messages {
            self.take_body(&new.body);
            let account = self.accounts.get_mut(&id.0).unwrap();
            uids.insert(account.add_new(self.now, to, new));
        }
        let mailbox = &self.accounts[&id.0].boxes[&to];
        Ok(AccountOperationReply::Appended(AppendResult {
            mailbox: MailboxId(to),
            uid_validity: UidValidity::new(mailbox.uid_validity).unwrap(),
            uids,
            modseq: ModSeq(mailbox.highest),
        }))
    }

    fn deliver(&mut self, command: &DeliverCommand, begun: Transmission) -> Vec<DeliveryOutcome> {
        let mut accounts: Vec<u64> =
            command.recipients.iter().map(|recipient| recipient.account.0).collect();
        accounts.sort_unstable();
        accounts.dedup();
        self.confirm(&command.confirmed_acks);
        let mut outcomes = vec![None; command.recipients.len()];
        for id in accounts {
            let places: Vec<usize> =
                (0..outcomes.len()).filter(|at| command.recipients[*at].account.0 == id).collect();
            let of_account = self.deliver_to(command, begun, id, &places);
            for (at, outcome) in places.into_iter().zip(of_account) {
                outcomes[at] = Some(outcome);
            }
        }
        outcomes.into_iter().map(Option::unwrap).collect()
    }

    fn deliver_to(
        &mut self,
        command: &DeliverCommand,
        begun: Transmission,
        id: u64,
        places: &[usize],
    ) -> Vec<DeliveryOutcome> {
        let all = |refusal: CommandRefusal| vec![DeliveryOutcome::Refused(refusal); places.len()];
        let now = self.now;
        let account = self.account(id);
        if !account.ever {
            return all(CommandRefusal::NoSuchAccount);
        }
        match account.replies.begin(now, &command.op) {
            Err(refusal) => return all(refusal),
            Ok(Some(CachedReply::Delivery(outcomes))) if outcomes.len() == places.len() => {
                return outcomes;
            }
            Ok(Some(_)) => return all(CommandRefusal::StaleOperation),
            Ok(None) if !account.live => return all(CommandRefusal::NoSuchAccount),
            Ok(None) => {}
        }
        account.now_modseq = None;
        let mut outcomes = Vec::new();
        for at in places {
            let outcome =
                self.deliver_one(command, begun, id, *at).unwrap_or_else(DeliveryOutcome::Refused);
            outcomes.push(outcome);
        }
        let again = [CommandRefusal::BodyMissing, CommandRefusal::TransmissionTimeNeeded];
        let again = again.map(DeliveryOutcome::Refused);
        if !outcomes.iter().any(|outcome| again.contains(outcome)) {
            let kept = CachedReply::Delivery(outcomes.clone());
            self.accounts.get_mut(&id).unwrap().replies.keep(self.now, &command.op, kept);
        }
        outcomes
    }

    fn deliver_one(
        &mut self,
        command: &DeliverCommand,
        begun: Transmission,
        id: u64,
        at: usize,
    ) -> Outcome<DeliveryOutcome> {
        let recipient = &command.recipients[at];
        let account = &self.accounts[&id];
        let named = |name: Option<&MailboxName>| {
            let named = name.and_then(|name| account.names.get(name));
            *named.unwrap_or(&account.names[&MailboxName::inbox()])
        };
        let to = named(recipient.mailbox.as_ref());
        let place = |mailbox: u64, uid: u32| DeliveredMessageLocation {
            mailbox: MailboxId(mailbox),
            uid: Uid::new(uid).unwrap(),
        };
        if let Some(DeduplicationKey(key)) = command.key {
            let mut places = vec![to];
            let instead_of = recipient.instead_of.as_ref();
            places.extend(instead_of.map(|name| named(Some(name))));
            let junk = account.boxes.iter();
            let junk = junk.filter(|(_, mailbox)| mailbox.special_use == Some(SpecialUse::Junk));
            places.extend(junk.map(|(id, _)| *id));
            for mailbox in places {
                let Some(known) = account.deliveries.get(&(mailbox, key)).copied() else {
                    continue;
                };
                let is_same = match (known.accepted, begun) {
                    _ if known.expires <= self.now => false,
                    (Some(_), None) if known.confirmed => false,
                    (Some(_), Some(None)) if known.confirmed => {
                        return Err(CommandRefusal::TransmissionTimeNeeded);
                    }
                    (Some(accepted), Some(Some(begun))) if known.confirmed => begun < accepted,
                    _ => true,
                };
                if !is_same {
                    continue;
                }
                if begun.is_some() && !known.confirmed {
                    let account = self.accounts.get_mut(&id).unwrap();
                    let known = account.deliveries.get_mut(&(mailbox, key)).unwrap();
                    known.accepted = Some(self.now);
                }
                return Ok(DeliveryOutcome::Duplicate(place(mailbox, known.uid)));
            }
        }
        account.check_quota(1, u64::from(command.body.size) + recipient.prefix.len() as u64)?;
        if !self.has_body(&command.body) {
            return Err(CommandRefusal::BodyMissing);
        }
        self.take_body(&command.body);
        let new = NewMessage {
            body: command.body.clone(),
            prefix: recipient.prefix.clone(),
            internal_date: command.received,
            flags: recipient.flags.clone(),
        };
        let now = self.now;
        let account = self.accounts.get_mut(&id).unwrap();
        let uid = account.add_new(now, to, &new).get();
        if let Some(DeduplicationKey(key)) = command.key {
            let known = KnownDelivery {
                uid,
                expires: now + 7 * DAY,
                accepted: begun.map(|_| now),
                confirmed: false,
            };
            account.deliveries.insert((to, key), known);
        }
        Ok(DeliveryOutcome::Delivered(place(to, uid)))
    }

    fn confirm(&mut self, confirmations: &[DeliveryAckConfirmation]) {
        let now = self.now;
        for confirmation in confirmations {
            let account = self.account(confirmation.account.0);
            let at = (confirmation.mailbox.0, confirmation.key.0);
            let Some(known) = account.deliveries.get_mut(&at) else {
                continue;
            };
            if known.uid != confirmation.uid.get() || known.confirmed || known.expires <= now {
                continue;
            }
            if known.accepted.is_none() {
                account.deliveries.remove(&at);
            } else {
                known.confirmed = true;
                known.expires = now + 2 * MINUTE;
            }
        }
    }

    fn upload(&mut self, sent: &UploadChunkCommand) {
        let UploadId(id) = sent.upload;
        let known = self.uploads.entry(id).or_insert((BTreeMap::new(), 0));
        if known.1 <= self.now {
            known.0.clear();
            known.1 = 0;
        }
        known.0.insert(sent.index, *blake3::hash(&sent.chunk.bytes).as_bytes());
        known.1 = known.1.max(sent.expires.0.clamp(self.now + 1, self.now + DAY));
    }

    fn table(&mut self, command: &SharedTableCommand) -> Outcome<Vec<SharedTableReply>> {
        match self.table_replies.begin(self.now, &command.op)? {
            Some(CachedReply::Table(replies)) => return replies,
            Some(other) => panic!("{other:?} is kept for the tables"),
            None => {}
        }
        let ops = command.ops.iter();
        let elsewhere = ops.filter(|(table, key, _)| !self.is_here(table.0, key));
        let replies = match elsewhere.map(|(table, key, _)| slot_of_table_key(*table, key)).min() {
            Some(slot) => Err(CommandRefusal::SlotNotHere(slot)),
            None => Ok(self.change_tables(command)),
        };
        let kept = CachedReply::Table(replies.clone());
        self.table_replies.keep(self.now, &command.op, kept);
        replies
    }

    fn change_tables(&mut self, command: &SharedTableCommand) -> Vec<SharedTableReply> {
        let now = self.now;
        self.tables.retain(|_, (_, expires)| expires.is_none_or(|at| at > now));
        let mut replies = Vec::new();
        for (table, key, op) in &command.ops {
            let at = (table.0, key.clone());
            let present = self.tables.get(&at).map(|(value, _)| value.clone());
            let mut put = |value: &Vec<u8>, expires: &Option<mailrook_types::Timestamp>| {
                let expires = expires.map(|at| at.0);
                if expires.is_some_and(|at| at <= now) {
                    self.tables.remove(&at);
                } else {
                    self.tables.insert(at.clone(), (value.clone(), expires));
                }
            };
            replies.push(match op {
                SharedTableOp::Put { value, expires } => {
                    put(value, expires);
                    SharedTableReply::Done(None)
                }
                SharedTableOp::CompareAndPut { expected, value, expires }
                    if present == *expected =>
                {
                    put(value, expires);
                    SharedTableReply::Done(None)
                }
                SharedTableOp::CompareAndPut { .. } => SharedTableReply::Mismatch(present),
                SharedTableOp::Add { delta, expires } => {
                    match <[u8; 8]>::try_from(present.unwrap_or(vec![0; 8])) {
                        Ok(bytes) => {
                            let sum = i64::from_le_bytes(bytes).saturating_add(*delta);
                            put(&sum.to_le_bytes().to_vec(), expires);
                            SharedTableReply::Done(Some(sum))
                        }
                        Err(_) => SharedTableReply::NotACounter,
                    }
                }
                SharedTableOp::Delete => {
                    self.tables.remove(&at);
                    SharedTableReply::Done(None)
                }
            });
        }
        replies
    }
}
