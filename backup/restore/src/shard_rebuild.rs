//! Rebuild of a shard whose records are damaged in every usable snapshot.
//!
//! A shard's records depend on each other through reference counts, digests and queues, so a subset
//! is not a valid state. Instead, each account is salvaged separately, and its mail is written to
//! an empty shard through commands.

use mailrook_cluster::GroupImport;
use mailrook_limits::quota::finite;
use mailrook_store_api::{
    meta::AccountRecord,
    shard::{
        AccountAdminOperation, AccountOperation, AccountOperationReply, AccountSieve,
        AdoptionChange, AdoptionOperation, AppendBatch, ContactsOperation, MailboxInfo, MailboxRef,
        NewMailbox, NewMessage, QuotaLimit, ReplacementMessage, RestoredNumbers, Retention,
        ScriptRef, ScriptText, SieveChange, SieveOperation,
        limits::{KEPT_MESSAGES_MAX, SCRIPTS_MAX},
        retention_call,
    },
};
use mailrook_types::{MailboxId, Uid, UidSet};

use super::{
    account_state::{AccountState, PastMailbox},
    cluster_import::{Progress, write_error},
    contacts::past_cards,
    error::{RestoreError, failed},
    kept_mail::kept_target,
    losses::Losses,
    offline_commands::{OfflineOperations, execute},
    removed_mail::RemovedBodies,
    sieve::{SIEVE_SUBJECT, past_sieve},
    source::GroupSource,
};

/// Maximum number of messages in one command.
const COMMAND_MESSAGES: usize = 500;
/// Total message size in bytes at which a command takes no more messages.
const COMMAND_BYTES: u64 = 8 << 20;
/// ID of a new account's INBOX, which is created first.
const NEW_INBOX: MailboxId = MailboxId(1);

/// Fills an empty group with the intact data of its `accounts`.
pub(super) fn rebuild_shard(
    group: &GroupImport,
    source: &dyn GroupSource,
    accounts: &[&AccountRecord],
    losses: &mut Losses,
    progress: Progress<'_>,
) -> Result<(), RestoreError> {
    let shard = group.shard();
    let position = source.position(shard)?;
    losses.add(
        format!("shard {shard}"),
        "its records are damaged, so it is rebuilt from its accounts, without its queued mail, \
         shares, annotations, sessions and filter data, and its part of the cluster-wide records, \
         such as those of migrations; if a migration was running, check `mailrook migrate status` \
         and keep the old server's mail",
    );
    let mut operations = OfflineOperations::new(position.time_ms);
    for record in accounts {
        progress(&format!("shard {shard}: rebuilding {}", record.address));
        let mut writer = AccountWriter {
            group,
            time_ms: position.time_ms,
            operations: &mut operations,
            record,
            losses: &mut *losses,
        };
        let salvaged = AccountState::salvage(source, (shard, record.id), None, |state| {
            let contents = state.contents()?;
            let kept = (state.retention()?.retention, state.removed_bodies()?, state.kept()?);
            // A write error aborts the restore.
            Ok(writer.write_account(state, &contents, kept))
        });
        match salvaged {
            Err(RestoreError::Damaged(why)) => {
                losses.add(&record.address, format!("all mail: {why}"))
            }
            written => written??,
        }
    }
    group.finish_records(position).map_err(write_error)
}

/// Writes one account's salvaged data to the rebuilt shard.
struct AccountWriter<'a> {
    group: &'a GroupImport,
    time_ms: i64,
    operations: &'a mut OfflineOperations,
    record: &'a AccountRecord,
    losses: &'a mut Losses,
}

impl AccountWriter<'_> {
    fn write_account(
        &mut self,
        state: &AccountState<'_>,
        contents: &[PastMailbox],
        (retention, removed, kept): (Retention, RemovedBodies, Vec<PastMailbox>),
    ) -> Result<(), RestoreError> {
        self.losses.add_all(&self.record.address, &state.replay.problems);
        // The server creates an account in its shard when it is first used.
        if contents.is_empty() {
            return Ok(());
        }
        let new = |mailbox: &PastMailbox| NewMailbox {
            name: mailbox.info.name.clone(),
            special_use: mailbox.info.special_use,
            subscribed: mailbox.subscribed,
        };
        // The account may have exceeded its quota.
        let mailboxes = contents.iter().map(new).collect();
        let create = AccountAdminOperation::create(mailboxes, QuotaLimit::default(), retention);
        self.operate("mailboxes", AccountOperation::Account(create))?;
        for mailbox in contents {
            self.write_mailbox(state, mailbox)?;
        }
        for some in Vec::from_iter(removed).chunks(KEPT_MESSAGES_MAX) {
            self.operate("removals", retention_call::mark_removed(some.to_vec()).request)?;
        }
        for mailbox in &kept {
            self.write_messages(state, mailbox, &kept_target(&mailbox.info))?;
        }
        self.write_contacts(state)?;
        self.write_sieve(state)?;
        // The quota sweep adds the defaults once the server runs.
        let quota = AccountAdminOperation::SetQuota(QuotaLimit {
            storage_bytes: finite(self.record.quota_storage_bytes),
            messages: finite(self.record.quota_messages),
        });
        self.operate("quota", AccountOperation::Account(quota))
    }

    fn write_contacts(&mut self, state: &AccountState<'_>) -> Result<(), RestoreError> {
        let (batches, loss) = past_cards(state)?;
        self.losses.add_all(&self.record.address, loss.as_slice());
        for writes in batches {
            let operation = ContactsOperation { if_in_state: None, writes };
            self.operate("contacts", AccountOperation::Contacts(operation))?;
        }
        Ok(())
    }

    fn write_sieve(&mut self, state: &AccountState<'_>) -> Result<(), RestoreError> {
        let (past, loss) = past_sieve(state)?;
        self.losses.add_all(&self.record.address, loss.as_slice());
        if past.sieve == AccountSieve::default() {
            return Ok(());
        }
        let scripts = past.sieve.scripts.iter().filter_map(|info| {
            Some(SieveChange::Put {
                name: info.name.clone(),
                text: ScriptText::Inline(past.text(info.id)?.to_vec()),
                may_replace: false,
                scripts_max: SCRIPTS_MAX,
            })
        });
        let active = past.sieve.active_script();
        let settings = [
            SieveChange::Activate(active.map(|info| ScriptRef::Name(info.name.clone()))),
            SieveChange::SetVacation(past.sieve.vacation.clone()),
            SieveChange::SetForwarding(past.sieve.forwarding.clone()),
        ];
        for change in scripts.chain(settings) {
            let operation = SieveOperation { if_in_state: None, change };
            self.operate(SIEVE_SUBJECT, AccountOperation::Sieve(operation))?;
        }
        Ok(())
    }

    fn write_mailbox(
        &mut self,
        state: &AccountState<'_>,
        mailbox: &PastMailbox,
    ) -> Result<(), RestoreError> {
        let (info, status) = (&mailbox.info, &mailbox.info.status);
        let begin = RestoredNumbers::Begin {
            uid_validity: status.uid_validity,
            highest_modseq: status.highest_modseq,
        };
        self.restore_numbers(info, begin)?;
        self.write_messages(state, mailbox, &MailboxRef::Name(info.name.clone()))?;
        if info.name.is_inbox() {
            state.visit_uidls(status.id, &mut |page| {
                let change = AdoptionChange::SetUidls(NEW_INBOX, page.to_vec());
                let operation = AdoptionOperation { token: None, change };
                self.operate("POP3 UIDLs", AccountOperation::Adopt(operation))
            })?;
        }
        self.restore_numbers(info, RestoredNumbers::End { uid_next: status.uid_next })
    }

    fn write_messages(
        &mut self,
        state: &AccountState<'_>,
        PastMailbox { info, messages, .. }: &PastMailbox,
        to: &MailboxRef,
    ) -> Result<(), RestoreError> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        let lost = state.visit_stored(info, &Vec::from_iter(messages), |message, stored| {
            bytes += u64::from(message.entry.size);
            batch.push((message.entry.uid, stored));
            if batch.len() >= COMMAND_MESSAGES || bytes >= COMMAND_BYTES {
                self.append(info, to, std::mem::take(&mut batch))?;
                bytes = 0;
            }
            Ok(())
        })?;
        self.losses.add_all(&self.record.address, &lost);
        self.append(info, to, batch)
    }

    fn restore_numbers(
        &mut self,
        info: &MailboxInfo,
        numbers: RestoredNumbers,
    ) -> Result<(), RestoreError> {
        let mailbox = MailboxRef::Name(info.name.clone());
        let subject = format!("UIDs of {}", info.name);
        self.operate(&subject, AccountOperation::RestoreNumbers { mailbox, numbers })
    }

    fn append(
        &mut self,
        info: &MailboxInfo,
        to: &MailboxRef,
        batch: Vec<(Uid, NewMessage)>,
    ) -> Result<(), RestoreError> {
        if batch.is_empty() {
            return Ok(());
        }
        let uids: UidSet = batch.iter().map(|(uid, _)| *uid).collect();
        let subject = format!("messages in {}, UIDs {uids}", info.name);
        let messages = ReplacementMessage::Carried(AppendBatch {
            mailbox: to.clone(),
            messages: batch.into_iter().map(|(_, message)| message).collect(),
        });
        self.operate(&subject, AccountOperation::RestoreMessages { messages, uids })
    }

    /// Applies an operation. If it is refused, its `subject` is reported as lost.
    fn operate(&mut self, subject: &str, operation: AccountOperation) -> Result<(), RestoreError> {
        let call = self.operations.command(self.record.id, operation);
        let command = call.request.encode();
        let executed = self.group.read(|view| execute(view, self.time_ms, &command));
        let (reply, writes) = executed.map_err(write_error)?.map_err(failed)?;
        let refusal = match call.decoder.decode(reply)? {
            Err(refusal) => Some(refusal.to_string()),
            Ok(AccountOperationReply::Sieve(Err(refusal))) => Some(format!("{refusal:?}")),
            Ok(_) => None,
        };
        if let Some(refusal) = refusal {
            self.losses.add(&self.record.address, format!("{subject}: {refusal}"));
        }
        self.group.write(writes).map_err(write_error)
    }
}
