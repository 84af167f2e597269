//! Moves a scheduled email to Sent, or makes it a draft again.

use std::sync::Arc;

use mailrook_jmap_mail::visible_copies;
use mailrook_store_api::{
    AppendRequest, MailstoreCalls, PreparedMessage, StoreError,
    budget::{MemoryUse, ResourceOwner},
    decompress_chunk,
    shard::{
        BodyChunk, CommandRefusal, EmailRecord, EmailUpdate, MailboxInfo, MailboxRef,
        MailboxesUpdate, account_operation,
    },
};
use mailrook_types::{AccountId, FlagUpdate, Flags, MailboxId, SpecialUse, SystemFlags, Timestamp};

use super::{ScheduledEmail, ScheduledMail};
use crate::{envelope::Envelope, held_jobs::HeldJobs};

impl ScheduledMail<'_> {
    pub(super) async fn file_as_sent(&self, row: &ScheduledEmail) -> Result<(), StoreError> {
        let email = self.email(row).await?;
        if !email.is_some_and(|email| is_in(&email, row.mailbox)) {
            return Ok(());
        }
        let Some(sent) = self.target(row.account, SpecialUse::Sent).await? else {
            return Ok(());
        };
        let flags = vec![(FlagUpdate::Remove, Flags::system(SystemFlags::DRAFT))];
        self.update(row, flags, moving(row.mailbox, sent)).await
    }

    /// An email that the user has moved becomes a draft in its new mailbox, and any other in
    /// Drafts. A client that cancels explicitly may instead dispose of the email itself.
    pub(super) async fn leave_draft(
        &self,
        row: &ScheduledEmail,
        jobs: &HeldJobs<'_>,
        envelope: Option<&Envelope>,
        is_explicit: bool,
    ) -> Result<(), StoreError> {
        let Some(drafts) = self.target(row.account, SpecialUse::Drafts).await? else {
            return Ok(());
        };
        let email = self.email(row).await?;
        let mut flags = vec![(FlagUpdate::Add, Flags::system(SystemFlags::DRAFT))];
        let mailboxes = match &email {
            Some(email) if is_in(email, row.mailbox) => moving(row.mailbox, drafts),
            _ if is_explicit => return Ok(()),
            Some(email) if visible_copies(email).count() > 0 => None,
            Some(_) => {
                flags.push((FlagUpdate::Remove, Flags::system(SystemFlags::DELETED)));
                Some(MailboxesUpdate::Set(vec![drafts]))
            }
            None => {
                return self
                    .append_queued(row.account, jobs, envelope, drafts)
                    .await;
            }
        };
        self.update(row, flags, mailboxes).await
    }

    pub(super) async fn mailboxes(
        &self,
        account: AccountId,
    ) -> Result<Vec<MailboxInfo>, StoreError> {
        let list = self.mailstore.mailboxes(account).await?;
        Ok(list.map(|list| list.mailboxes).unwrap_or_default())
    }

    /// Finds the mailbox with this use, or with its default name, or else INBOX. A removed account
    /// has none.
    async fn target(
        &self,
        account: AccountId,
        special_use: SpecialUse,
    ) -> Result<Option<MailboxId>, StoreError> {
        let all = self.mailboxes(account).await?;
        let name = &special_use.attribute()[1..];
        let named = all.iter().find(|info| info.name.as_str() == name);
        let fallback = named.or_else(|| all.iter().find(|info| info.name.is_inbox()));
        Ok(with_use(&all, special_use).or(fallback.map(|info| info.status.id)))
    }

    async fn update(
        &self,
        row: &ScheduledEmail,
        flags: Vec<(FlagUpdate, Flags)>,
        mailboxes: Option<MailboxesUpdate>,
    ) -> Result<(), StoreError> {
        let call = account_operation::update_emails(vec![EmailUpdate {
            message: row.message,
            flags: Some(flags),
            mailboxes,
        }]);
        let mut sequence = self.mailstore.open_operation_sequence().await?;
        let updated = self
            .mailstore
            .write_account(&mut sequence, row.account, call);
        let mut outcomes = updated.await?.map_err(refused)?.outcomes;
        outcomes.pop().unwrap_or(Ok(())).map_err(refused)
    }

    /// Saves the queue's copy of an expunged email as a draft.
    async fn append_queued(
        &self,
        account: AccountId,
        jobs: &HeldJobs<'_>,
        envelope: Option<&Envelope>,
        drafts: MailboxId,
    ) -> Result<(), StoreError> {
        let Some((shard, hash, size)) = jobs.body else {
            return Ok(());
        };
        let (store, owner) = (self.mailstore, ResourceOwner::Account(account.0));
        let pool = store.memory_pool();
        let _memory = pool.stage(MemoryUse::Jmap, owner, size.into()).await?;
        let mut raw = Vec::with_capacity(size as usize);
        for number in 0..size.div_ceil(BodyChunk::RAW_LEN as u32) {
            let chunks = self.queue.read_body_chunks(shard, hash, number, 1).await?;
            let Some(chunk) = chunks.unwrap_or_default().pop() else {
                // An administrator has deleted the jobs.
                return Ok(());
            };
            raw.extend(decompress_chunk(chunk)?);
        }
        // Submission has removed the Bcc field.
        if let Some(envelope) = envelope {
            raw = [envelope.bcc_field(&raw).as_bytes(), raw.as_slice()].concat();
        }
        let flags = SystemFlags::DRAFT | SystemFlags::SEEN;
        let appended = self.append(account, MailboxRef::Id(drafts), raw, flags);
        match appended.await? {
            // The user has deleted the message, and needs the room.
            Ok(()) | Err(CommandRefusal::OverQuota) => Ok(()),
            Err(refusal) => Err(refused(refusal)),
        }
    }

    pub(super) async fn append(
        &self,
        account: AccountId,
        mailbox: MailboxRef,
        raw: Vec<u8>,
        flags: SystemFlags,
    ) -> Result<Result<(), CommandRefusal>, StoreError> {
        let threads = self.mailstore.bulk_pool();
        let message = threads.run(account, raw.len(), move || PreparedMessage::new(&raw));
        let message = Arc::new(message.await??);
        let append = AppendRequest {
            mailbox,
            messages: vec![(message, Flags::system(flags), Timestamp::now())],
        };
        let mut sequence = self.mailstore.open_operation_sequence().await?;
        let appended = self.mailstore.append(&mut sequence, account, append);
        Ok(appended.await?.map(drop))
    }
}

pub(super) fn is_in(email: &EmailRecord, mailbox: MailboxId) -> bool {
    visible_copies(email).any(|copy| copy.mailbox == mailbox)
}

pub(super) fn with_use(all: &[MailboxInfo], special_use: SpecialUse) -> Option<MailboxId> {
    let found = all
        .iter()
        .find(|info| info.special_use == Some(special_use));
    found.map(|info| info.status.id)
}

fn moving(from: MailboxId, to: MailboxId) -> Option<MailboxesUpdate> {
    (from != to).then(|| MailboxesUpdate::Change {
        add: vec![to],
        remove: vec![from],
    })
}

fn refused(refusal: CommandRefusal) -> StoreError {
    StoreError::Unacceptable(format!("cannot file a scheduled message: {refusal}"))
}
