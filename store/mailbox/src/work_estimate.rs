//! Estimates a command's work in messages. Its size says little: `COPY 1:*` is a few bytes.
//!
//! A record that is missing or unreadable counts as no work, because the command will fail on it.

use mailrook_kv::{KeySpace, ReadView, WorkEstimate};
use mailrook_types::{AccountId, MailboxId, MailboxName, OperationId, UidSet};

use crate::{
    AccountCommand, AccountOperation, AdoptionChange, RetentionOperation, ShardCommand,
    key::{self, account_table},
    limits::{MESSAGES_PER_COMMAND_MAX, PURGED_MESSAGES_PER_TICK},
    mailbox_names,
    record::{AccountRecord, MailboxRecord, ReplyCacheRecord, ShardRecord},
};

/// Number of messages up to which a better estimate is not worth a lookup.
const FEW_MESSAGES: u64 = 16;

/// Messages in one chunk of an uploaded batch, at 1 KiB each.
const MESSAGES_PER_CHUNK: u64 = 256;

pub(crate) fn estimate(view: &dyn ReadView, command: &ShardCommand) -> WorkEstimate {
    match command {
        ShardCommand::Account(command) => estimate_account_command(view, command),
        // Incoming mail never waits for its recipient's turn. A command has few recipients.
        ShardCommand::Deliver(delivery)
        | ShardCommand::DeliverTransmission { delivery, .. }
        | ShardCommand::DeliverWithSieve { delivery, .. } => WorkEstimate {
            account: delivery.recipients.first().map(|first| first.account.0),
            kind: "delivery",
            items: 1,
        },
        ShardCommand::Tick
            if ShardRecord::read(view).is_ok_and(|shard| shard.mailboxes_to_purge > 0) =>
        {
            WorkEstimate { items: PURGED_MESSAGES_PER_TICK.into(), ..WorkEstimate::default() }
        }
        // The server sends these in bounded batches.
        _ => WorkEstimate::default(),
    }
}

fn estimate_account_command(view: &dyn ReadView, command: &AccountCommand) -> WorkEstimate {
    let estimator = Estimator { view, account: command.account };
    let (kind, items) = estimator.operation(&command.operation);
    let is_retry = items > FEW_MESSAGES && estimator.has_cached_reply(&command.op);
    WorkEstimate {
        account: Some(command.account.0),
        kind,
        items: if is_retry { 1 } else { items.min(MESSAGES_PER_COMMAND_MAX) },
    }
}

struct Estimator<'a> {
    view: &'a dyn ReadView,
    account: AccountId,
}

impl Estimator<'_> {
    fn operation(&self, operation: &AccountOperation) -> (&'static str, u64) {
        use AccountOperation as Op;
        match operation {
            Op::Copy { mailbox, uids, remove_originals: true, .. } => {
                ("MOVE", self.selected(*mailbox, uids))
            }
            Op::Copy { mailbox, uids, .. }
            | Op::CopyWithTrashRoom { mailbox, uids, .. }
            | Op::CopyWithAnyTrashRoom { mailbox, uids, .. } => {
                ("COPY", self.selected(*mailbox, uids))
            }
            Op::StoreFlags { mailbox, uids, .. }
            | Op::StoreFlagsWithUndelete { mailbox, uids, .. } => {
                ("STORE", self.selected(*mailbox, uids))
            }
            Op::ReclaimKeywords => ("STORE", self.account().messages),
            Op::Expunge { mailbox, uids } => {
                let deleted = self.mailbox(*mailbox).map_or(0, |record| record.deleted);
                ("EXPUNGE", uids.as_ref().map_or(deleted, |uids| uids.len().min(deleted)))
            }
            Op::Remove { mailbox, uids } => ("EXPUNGE", self.selected(*mailbox, uids)),
            Op::CloseMaildrop { mailbox, uids, .. } => ("POP3 QUIT", self.selected(*mailbox, uids)),
            Op::RenameMailbox { from, .. } | Op::RenameMailboxWithUses { from, .. } => {
                ("RENAME", self.renamed(from))
            }
            Op::Append(batch) => ("APPEND", batch.messages.len() as u64),
            Op::AppendUploaded { digests, .. } => {
                ("APPEND", digests.len() as u64 * MESSAGES_PER_CHUNK)
            }
            Op::Replace { .. } => ("REPLACE", 1),
            Op::RestoreMessages { uids, .. } => ("restore", uids.len()),
            Op::UpdateEmails(updates) | Op::UpdateEmailsWithTrashRoom(updates) => {
                let steps = updates.iter().map(|update| update.steps().max(1) as u64);
                ("Email/set", steps.sum())
            }
            Op::IndexEmails(emails) => ("indexing", emails.len() as u64),
            Op::Contacts(operation) => ("ContactCard/set", operation.writes.len() as u64),
            Op::Retention(
                RetentionOperation::Restore { messages, .. } | RetentionOperation::End(messages),
            ) => ("kept mail", messages.len() as u64),
            Op::Adopt(operation) => ("import", self.adopted(&operation.change)),
            // The messages are purged later.
            Op::DeleteMailbox(_) | Op::DestroyMailbox { .. } => ("DELETE", 1),
            Op::CreateMailbox(_) | Op::CreateMailboxWithUses(_) => ("CREATE", 1),
            Op::Account(_)
            | Op::Subscribe { .. }
            | Op::SetAcl { .. }
            | Op::Annotate { .. }
            | Op::RestoreNumbers { .. }
            | Op::SetSpecialUse { .. }
            | Op::Retention(_)
            | Op::Sieve(_) => ("settings", 1),
        }
    }

    fn adopted(&self, change: &AdoptionChange) -> u64 {
        match change {
            AdoptionChange::AddMessages { uids, .. } => uids.len() as u64,
            AdoptionChange::SetFlags(_, changes) => {
                changes.iter().map(|(uids, _)| uids.len()).sum()
            }
            AdoptionChange::Expunge(mailbox, uids) => self.selected(*mailbox, uids),
            AdoptionChange::SetUidls(_, uidls) => uidls.len() as u64,
            AdoptionChange::RenameMailbox(from, _) => self.renamed(from),
            _ => 1,
        }
    }

    fn selected(&self, mailbox: MailboxId, uids: &UidSet) -> u64 {
        match uids.len() {
            few @ ..=FEW_MESSAGES => few,
            many => self.mailbox(mailbox).map_or(0, |record| record.messages.min(many)),
        }
    }

    /// Renaming INBOX moves its messages (RFC 9051 §6.3.6). Other mailboxes take their children along.
    fn renamed(&self, from: &MailboxName) -> u64 {
        if !from.is_inbox() {
            return self.account().mailboxes.into();
        }
        let inbox = mailbox_names::find(self.view, self.account, from).ok().flatten();
        inbox.and_then(|id| self.mailbox(id)).map_or(0, |record| record.messages)
    }

    fn has_cached_reply(&self, op: &OperationId) -> bool {
        self.get(&key::cached_replies(self.account, op.client, op.sequence))
            .and_then(|bytes| ReplyCacheRecord::decode(&bytes).ok())
            .is_some_and(|cache| cache.kept.iter().any(|(number, _)| *number == op.number))
    }

    fn account(&self) -> AccountRecord {
        self.get(&key::account(self.account))
            .and_then(|bytes| AccountRecord::decode(&bytes).ok())
            .unwrap_or_default()
    }

    fn mailbox(&self, id: MailboxId) -> Option<MailboxRecord> {
        let key = key::mailbox_entry(self.account, account_table::MAILBOX, id);
        MailboxRecord::decode(&self.get(&key)?).ok()
    }

    fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.view.get(KeySpace::Index, key).ok()?
    }
}

#[cfg(test)]
mod tests {
    use mailrook_kv::{KvStore, StateMachine};
    use mailrook_types::SystemFlags;

    use crate::{
        AccountCommand, AccountOperation, MailboxRef, ShardCommand, ShardStateMachine, testing::*,
    };

    #[test]
    fn work_is_counted_in_existing_messages_and_a_retry_is_small() {
        let mut world = World::new();
        world.append(50);
        world.flag("1:20", SystemFlags::DELETED);
        let expunge = AccountOperation::Expunge { mailbox: INBOX, uids: None };
        let copy = AccountOperation::Copy {
            mailbox: INBOX,
            uids: set("1:9000"),
            to: MailboxRef::Id(INBOX),
            remove_originals: false,
        };
        let rename = AccountOperation::RenameMailbox { from: name("INBOX"), to: name("old") };
        // Before the first attempt, and before a retry. Only COPY leaves its messages in place.
        for (operation, kind, items) in
            [(expunge, "EXPUNGE", [20, 0]), (copy, "COPY", [30, 1]), (rename, "RENAME", [60, 0])]
        {
            let command = ShardCommand::Account(AccountCommand {
                account: ACCOUNT,
                op: world.op(),
                operation,
            });
            for items in items {
                let work =
                    ShardStateMachine.estimate_work(&world.store.snapshot(), &command.encode());
                assert_eq!((work.account, work.kind, work.items), (Some(ACCOUNT.0), kind, items));
                world.apply(&command);
            }
        }
    }
}
