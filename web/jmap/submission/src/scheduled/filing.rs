//! Moves a scheduled email to Sent, or makes it a draft again.

use std::sync::Arc;

use mailrook_jmap_mail::visible_copies;
use mailrook_store_api::{
    AdoptionRequest, MailstoreCalls, PreparedMessage, RestoredMessage, StoreError,
    budget::{MemoryUse, ResourceOwner},
    decompress_chunk,
    shard::{
        AdoptionOutcome, BodyChunk, CommandRefusal, EmailRecord, EmailUpdate, MailboxInfo,
        MailboxRef, MailboxesUpdate, MessageOrigin, QuotaUsage, UidChoice, account_operation,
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
                return self.append_queued(row, jobs, envelope, drafts).await;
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
        let updated = self.mailstore.write_account(&mut sequence, row.account, call);
        let mut outcomes = updated.await?.map_err(refused)?.outcomes;
        outcomes.pop().unwrap_or(Ok(())).map_err(refused)
    }

    /// Saves the queue's copy of an expunged email as a draft.
    async fn append_queued(
        &self,
        row: &ScheduledEmail,
        jobs: &HeldJobs<'_>,
        envelope: Option<&Envelope>,
        drafts: MailboxId,
    ) -> Result<(), StoreError> {
        let Some((shard, hash, size)) = jobs.body else {
            return Ok(());
        };
        let (store, owner) = (self.mailstore, ResourceOwner::Account(row.account.0));
        if store.quota(row.account).await?.as_ref().is_some_and(is_far_over_quota) {
            return Ok(());
        }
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
        self.store_once(row, "draft", MailboxRef::Id(drafts), raw, flags).await
    }

    /// Stores a row's message of this `kind` like imported mail: once, and regardless of the quota.
    pub(super) async fn store_once(
        &self,
        row: &ScheduledEmail,
        kind: &str,
        mailbox: MailboxRef,
        raw: Vec<u8>,
        flags: SystemFlags,
    ) -> Result<(), StoreError> {
        let status = self.mailstore.status(row.account, mailbox).await?;
        let status = status.ok_or_else(|| refused(CommandRefusal::NoSuchMailbox))?;
        let threads = self.mailstore.bulk_pool();
        let message = threads.run(row.account, raw.len(), move || PreparedMessage::new(&raw));
        let message = Arc::new(message.await??);
        let identity = format!("scheduled-{kind}.{}.{}", row.log_id, row.send_at.0);
        let uid = UidChoice::New(MessageOrigin::new(identity.as_bytes()));
        let request = AdoptionRequest {
            token: None,
            mailbox: MailboxRef::Id(status.id),
            uid_validity: status.uid_validity,
            messages: vec![RestoredMessage::new(
                uid,
                message,
                Flags::system(flags),
                Timestamp::now(),
            )],
        };
        let mut sequence = self.mailstore.open_operation_sequence().await?;
        let adopted = self.mailstore.adopt(&mut sequence, row.account, request);
        let outcomes = adopted.await?.map_err(refused)?.outcomes;
        match outcomes.contains(&AdoptionOutcome::UidUnavailable) {
            true => Err(refused(CommandRefusal::Limit("no UID is left".to_owned()))),
            false => Ok(()),
        }
    }
}

/// Without this bound, scheduling and expunging mail would be a way around the quota.
fn is_far_over_quota(usage: &QuotaUsage) -> bool {
    let limit = usage.limit.with_trash_room().storage_bytes;
    limit.is_some_and(|limit| usage.storage_bytes > limit)
}

pub(super) fn is_in(email: &EmailRecord, mailbox: MailboxId) -> bool {
    visible_copies(email).any(|copy| copy.mailbox == mailbox)
}

pub(super) fn with_use(all: &[MailboxInfo], special_use: SpecialUse) -> Option<MailboxId> {
    let found = all.iter().find(|info| info.special_use == Some(special_use));
    found.map(|info| info.status.id)
}

fn moving(from: MailboxId, to: MailboxId) -> Option<MailboxesUpdate> {
    (from != to).then(|| MailboxesUpdate::Change { add: vec![to], remove: vec![from] })
}

fn refused(refusal: CommandRefusal) -> StoreError {
    StoreError::Unacceptable(format!("cannot file a scheduled message: {refusal}"))
}

#[cfg(test)]
mod tests {
    use mailrook_store_api::shard::QuotaLimit;

    use super::*;

    #[test]
    fn recovered_drafts_have_as_much_room_as_the_trash() {
        let limit = QuotaLimit { storage_bytes: Some(1000 << 20), messages: None };
        for (mib, is_far) in [(1100, false), (1101, true)] {
            let usage = QuotaUsage { limit, storage_bytes: mib << 20, messages: 1 };
            assert_eq!(is_far_over_quota(&usage), is_far);
        }
    }
}
