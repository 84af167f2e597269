//! Journals the mail that this site creates after acceptance: redirects, filings in shared
//! mailboxes, automatic replies and bounces. The queue runner calls this before the first delivery
//! attempt.

use std::{collections::BTreeSet, fmt, sync::Arc};

use bytes::Bytes;
use mailrook_directory::restored::current_account;
use mailrook_sender::{BodyReadError, DeliveryAttempt, QueueJournal};
use mailrook_store_api::{
    AccountDirectory, MailQueue, StoreError, StoreFuture,
    budget::{MemoryPool, MemoryUse, ResourceOwner},
    meta::{AccountRecord, PolicySubject, RecipientResolution},
    shard::{ClaimedDeliveryJob, DeduplicationKey, QueuedMessageOrigin, QueuedRecipient},
};
use mailrook_types::{Address, BlobHash, Domain, Timestamp, message_memory::copied_message_peak};

use super::{
    JournalCache, JournalIndex,
    envelope::{FinalRecipient, JournalEnvelope, RecipientKind},
    report::ReportSource,
    writer::{DueReport, ReportWriter, due_reports, note_queued, stems_from_report},
};
use crate::outgoing::SignerLookup;

/// Writer of the journal reports for mail that was created after acceptance.
pub struct QueuedMailJournal {
    directory: Arc<dyn AccountDirectory>,
    queue: Arc<dyn MailQueue>,
    signers: Option<Arc<dyn SignerLookup>>,
    hostname: Domain,
    journals: JournalCache,
    memory: MemoryPool,
}

impl QueuedMailJournal {
    /// Creates the writer. Without `signers`, reports for remote archives are unsigned.
    pub fn new(
        directory: Arc<dyn AccountDirectory>,
        queue: Arc<dyn MailQueue>,
        signers: Option<Arc<dyn SignerLookup>>,
        hostname: Domain,
        memory: MemoryPool,
    ) -> QueuedMailJournal {
        QueuedMailJournal {
            directory,
            queue,
            signers,
            hostname,
            journals: JournalCache::new(JournalIndex::new),
            memory,
        }
    }

    async fn journal(&self, attempt: &DeliveryAttempt) -> Result<(), StoreError> {
        let job = &attempt.job;
        // An archive that forwards or answers its reports would otherwise get reports without end.
        if stems_from_report(&job.envelope.log_id) || is_returned_copy(job) {
            return Ok(());
        }
        let index = self.journals.get(&*self.directory).await?;
        if index.is_empty() {
            return Ok(());
        }
        let custody = &job.envelope.custody;
        let forwarder = custody.forwarded_by.as_ref().map(|owner| owner.account);
        let mut senders = Vec::new();
        let mut owner = None;
        if let Some(id) = forwarder.or(custody.generated_by) {
            owner = current_account(&*self.directory, id).await?;
            let id = owner.as_ref().map_or(id, |record| record.id);
            senders.push(PolicySubject::Account(id));
        }
        let domain = owner.as_ref().map(|record| record.address.domain.clone());
        senders.extend(domain.map(PolicySubject::Domain));
        let forwarder = owner.as_deref().filter(|_| forwarder.is_some());
        let envelope = self.envelope(attempt, forwarder).await?;
        let due = due_reports(&index, &senders, &envelope, &*self.directory).await?;
        match due.is_empty() {
            true => Ok(()),
            false => self.write(attempt, &envelope, &due).await,
        }
    }

    /// Lists the recipients of all jobs of the message. None of them is finished before the reports
    /// are queued, so the report that is kept is complete, whichever job writes it.
    async fn envelope(
        &self,
        attempt: &DeliveryAttempt,
        forwarder: Option<&AccountRecord>,
    ) -> Result<JournalEnvelope, StoreError> {
        let job = &attempt.job;
        let message = self.queue.queued_message(attempt.shard, job.id.message);
        let message = message.await?.ok_or_else(gone)?;
        let mut recipients = Vec::new();
        for queued in message.jobs.iter().flat_map(|job| &job.recipients) {
            for (address, kind) in self.final_recipients(queued).await? {
                let named = match (forwarder, &queued.target) {
                    (Some(owner), _) => owner.address.clone(),
                    (None, Some(_)) => address.clone(),
                    (None, None) => queued.address.clone(),
                };
                recipients.push(FinalRecipient { address, named, kind });
            }
        }
        let before_srs = job.envelope.custody.forwarded_by.as_ref();
        let before_srs = before_srs.map(|owner| &owner.sender);
        Ok(JournalEnvelope {
            sender: before_srs.unwrap_or(&job.envelope.reverse_path).clone(),
            named: BTreeSet::new(),
            recipients,
            is_redirect: forwarder.is_some(),
        })
    }

    /// Resolves a recipient as its delivery will.
    async fn final_recipients(
        &self,
        queued: &QueuedRecipient,
    ) -> Result<Vec<(Address, RecipientKind)>, StoreError> {
        let as_queued = |kind| vec![(queued.address.clone(), kind)];
        if let Some(target) = &queued.target {
            return Ok(match current_account(&*self.directory, target.account).await? {
                Some(record) => vec![(record.address, RecipientKind::Local(Some(record.id)))],
                None => as_queued(RecipientKind::Local(None)),
            });
        }
        Ok(match self.directory.resolve(&queued.address).await? {
            RecipientResolution::Local { accounts, elsewhere, external } => {
                let here = (accounts.into_iter()).map(|to| (to.address, Some(to.account)));
                let users = here.chain(external.into_iter().map(|to| (to.address, to.account)));
                let users = users.map(|(address, id)| (address, RecipientKind::Local(id)));
                let remote = (elsewhere.into_iter()).map(|to| (to, RecipientKind::Forwarded));
                users.chain(remote).collect()
            }
            RecipientResolution::NotLocal => as_queued(RecipientKind::Relayed),
            RecipientResolution::NoSuchUser | RecipientResolution::TooManyTargets => {
                as_queued(RecipientKind::Local(None))
            }
        })
    }

    async fn write(
        &self,
        attempt: &DeliveryAttempt,
        envelope: &JournalEnvelope,
        due: &[DueReport],
    ) -> Result<(), StoreError> {
        let sender = attempt.job.envelope.account;
        let owner = sender.map_or(ResourceOwner::Server, |id| ResourceOwner::Account(id.0));
        let peak = copied_message_peak(attempt.job.size.into());
        let _memory = self.memory.reserve(MemoryUse::Queue, owner, peak).await?;
        let original = match attempt.body.read_head(usize::MAX).await {
            Ok(original) => Bytes::from(original),
            Err(BodyReadError::Store(error)) => return Err(error),
            Err(BodyReadError::Gone) => return Err(gone()),
        };
        let key = key(attempt);
        let writer = ReportWriter {
            source: ReportSource {
                hostname: &self.hostname,
                id: &attempt.job.envelope.log_id,
                event: &key.0,
                at: Timestamp::now(),
                user: None,
                client: None,
            },
            signers: self.signers.as_deref(),
            envelope,
            original: &original,
            is_submitted: false,
            added_fields: b"",
            // The key covers the whole message.
            hash: BlobHash(key.0),
        };
        for report in due {
            let mail = writer.report(report).await?;
            let queued = self.queue.enqueue(mail, Some(key), None).await?;
            note_queued(report, queued.message.is_some());
        }
        Ok(())
    }
}

impl QueueJournal for QueuedMailJournal {
    fn record<'a>(&'a self, attempt: &'a DeliveryAttempt) -> StoreFuture<'a, ()> {
        Box::pin(self.journal(attempt))
    }
}

impl fmt::Debug for QueuedMailJournal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("QueuedMailJournal").finish_non_exhaustive()
    }
}

/// True for the copy that an account gets back when its forward fails. The arrival of the message
/// at that account has been reported.
fn is_returned_copy(job: &ClaimedDeliveryJob) -> bool {
    let is_filing = |(_, to): &(u32, QueuedRecipient)| {
        (to.target.as_ref()).is_some_and(|target| target.filing.is_some())
    };
    matches!(job.envelope.origin, QueuedMessageOrigin::LocalRedirect(_))
        && job.envelope.custody.forwarded_by.is_none()
        && job.recipients.iter().all(is_filing)
}

/// Deduplication key of a message's reports, the same for all its jobs and attempts. It is never
/// confirmed, so the queue keeps it for a week.
fn key(attempt: &DeliveryAttempt) -> DeduplicationKey {
    let (shard, job) = (attempt.shard, &attempt.job);
    let mut hasher = blake3::Hasher::new_derive_key("mailrook journal report of queued mail 1");
    hasher.update(&shard.0.to_be_bytes());
    hasher.update(&job.id.message.0.to_be_bytes());
    // A restored shard may reuse message IDs.
    hasher.update(&job.hash.0);
    hasher.update(&job.envelope.prefix);
    hasher.update(job.envelope.log_id.as_bytes());
    DeduplicationKey(*hasher.finalize().as_bytes())
}

fn gone() -> StoreError {
    StoreError::Unavailable(BodyReadError::Gone.to_string())
}
