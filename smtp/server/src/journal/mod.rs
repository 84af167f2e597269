//! Journaling: sends an archive a report of each message in a journal's scope.
//!
//! The reports are queued before any recipient gets the message, so no mail is delivered without
//! them. The queue deduplicates them like other mail, by a key of their own. They have the null
//! sender and no account, so no bounce, sending limit or sending hold applies to them. A hook's
//! quarantine does, because they contain the message. This file journals a message when it is
//! accepted, and [`queued`] the mail that is created later.

mod envelope;
mod index;
mod queued;
mod report;
mod writer;

use std::sync::Arc;

use bytes::Bytes;
use futures::future::try_join_all;
use mailrook_sieve_delivery::offload;
use mailrook_smtp_proto::{EnhancedCode, ReplyCode, SmtpReply};
use mailrook_store_api::{
    StoreError, Transmission,
    shard::{DeduplicationKey, EnqueueAckConfirmation, JobHold, NewDeliveryJob},
};
use mailrook_types::BlobHash;

pub(crate) use self::index::{JournalCache, JournalIndex};
use self::{
    envelope::JournalEnvelope,
    report::ReportSource,
    writer::{DueReport, ReportWriter, due_reports, note_queued},
};
pub use self::{
    index::{Journal, JournalDestination},
    queued::QueuedMailJournal,
};
use crate::{
    delivery::{
        DeliveryContext,
        deduplication_key::{has_message_id, random_key},
    },
    outgoing::OutgoingQueue,
    policy,
    server::SmtpServerState,
    transaction::{AcceptedRecipient, MailTransaction},
};

/// Maximum nesting of reports. Two levels occur if an archive keeps a journal itself.
const DEPTH_MAX: u32 = 3;

/// Number of reports that are built at once. Each holds a copy of the message.
const CONCURRENT_REPORTS_MAX: usize = 4;

/// Size above which a message's reports are built one at a time. Its reservation covers one.
const CONCURRENT_LEN_MAX: usize = 256 << 10;

/// Message as it was received, before any filter or rule has changed it or its recipients.
pub(crate) struct JournalEntry {
    index: Arc<JournalIndex>,
    envelope: JournalEnvelope,
    original: Bytes,
}

impl JournalEntry {
    /// Keeps the envelope and the message of a transaction; `None` if the site has no journal.
    ///
    /// An archive address may forward back to this site, and a report hides the `Received` fields
    /// that would reveal the loop. Looping mail is rejected rather than exempted from journaling,
    /// because anyone can forge the nesting depth field.
    pub(crate) fn capture(
        transaction: &MailTransaction,
        octets: &Bytes,
    ) -> Result<Option<Box<JournalEntry>>, SmtpReply> {
        let index = transaction.journals.as_ref();
        let Some(index) = index.filter(|index| !index.is_empty()) else {
            return Ok(None);
        };
        if report::depth(octets) >= DEPTH_MAX {
            return Err(SmtpReply::new(
                ReplyCode::TransactionFailed554,
                EnhancedCode::ROUTING_LOOP,
                "mail loop detected: too many hops",
            ));
        }
        Ok(Some(Box::new(JournalEntry {
            index: Arc::clone(index),
            envelope: JournalEnvelope::new(transaction),
            original: octets.clone(),
        })))
    }

    async fn write(
        &self,
        context: &DeliveryContext<'_>,
        added_fields: &[u8],
        hold: Option<&JobHold>,
    ) -> Result<Vec<EnqueueAckConfirmation>, StoreError> {
        let directory = &*context.shared.dependencies.directory;
        let senders = self.envelope.sender_subjects(context, &self.original);
        let senders = senders.await?;
        let due = due_reports(&self.index, &senders, &self.envelope, directory).await?;
        if due.is_empty() {
            return Ok(Vec::new());
        }
        let no_queue = || {
            StoreError::Unavailable(
                "cannot journal the message: this server has no queue".to_owned(),
            )
        };
        let outgoing = context.shared.outgoing.as_deref().ok_or_else(no_queue)?;
        let original = self.original.clone();
        let hash = offload(original.len(), move || *blake3::hash(&original).as_bytes());
        let hash = BlobHash(hash.await?);
        let key = match hold {
            // A held report is released by its log ID, so it cannot stand in for that of a retry.
            Some(_) => random_key()?,
            None => self.key(context, &hash)?,
        };
        let closing = &context.shared.closing_sessions;
        closing.wait_until_decided(&key).await;
        let trace = &context.trace;
        let writer = ReportWriter {
            source: ReportSource {
                hostname: trace.hostname,
                id: trace.id,
                event: b"",
                at: trace.at,
                user: context.logged_in().map(|user| &user.record.address),
                client: trace.ip,
            },
            signers: outgoing.dependencies.signers.as_deref(),
            envelope: &self.envelope,
            original: &self.original,
            is_submitted: context.user.is_some(),
            added_fields,
            hash,
        };
        let transmission = Transmission { key, begun: context.begun };
        let mut confirmations = Vec::new();
        let at_once = match self.original.len() <= CONCURRENT_LEN_MAX {
            true => CONCURRENT_REPORTS_MAX,
            false => 1,
        };
        for some in due.chunks(at_once) {
            let mut queued = Vec::new();
            for report in some {
                queued.push(enqueue(outgoing, &writer, report, transmission, hold));
            }
            confirmations.extend(try_join_all(queued).await?.into_iter().flatten());
        }
        Ok(confirmations)
    }

    /// Deduplication key of the reports. It covers the recipients, because a client may send the
    /// same bytes to other recipients in another transaction, whose envelope must not be lost.
    fn key(
        &self,
        context: &DeliveryContext<'_>,
        hash: &BlobHash,
    ) -> Result<DeduplicationKey, StoreError> {
        let of = match context.direct {
            Some(direct) => direct.key,
            None if has_message_id(&self.original) => {
                DeduplicationKey::from_transmission(&self.envelope.sender, hash)
            }
            None => return random_key(),
        };
        let mut hasher = blake3::Hasher::new_derive_key("mailrook journal report 1");
        hasher.update(&of.0);
        for address in &self.envelope.named {
            hasher.update(address.to_string().as_bytes());
            hasher.update(b"\0");
        }
        Ok(DeduplicationKey(*hasher.finalize().as_bytes()))
    }
}

/// Loads the site's journals into a transaction, unless they are already loaded.
pub(crate) async fn load(
    shared: &SmtpServerState,
    transaction: &mut MailTransaction,
) -> Result<(), SmtpReply> {
    if transaction.journals.is_none() {
        let journals = Box::pin(shared.journals.get(&*shared.dependencies.directory)).await;
        transaction.journals = Some(journals.map_err(|error| policy::store_unreachable(&error))?);
    }
    Ok(())
}

/// Queues the journal reports of a message, or returns the reply that defers it. `rcpts` and
/// `added_fields` are the recipients and the added header fields after filtering. The reports
/// start under `hold`, if given.
pub(crate) async fn write(
    context: &DeliveryContext<'_>,
    entry: Option<Box<JournalEntry>>,
    rcpts: &[AcceptedRecipient],
    added_fields: &[u8],
    hold: Option<&JobHold>,
) -> Result<Vec<EnqueueAckConfirmation>, SmtpReply> {
    let Some(mut entry) = entry else {
        return Ok(Vec::new());
    };
    entry.envelope.add_recipients(rcpts);
    let written = Box::pin(entry.write(context, added_fields, hold)).await;
    // The reply must not reveal the journal.
    written.map_err(|error| {
        mailrook_trace::note("journal", format_args!("cannot queue a report: {error}"));
        policy::store_unreachable(&error)
    })
}

async fn enqueue(
    outgoing: &OutgoingQueue,
    writer: &ReportWriter<'_>,
    due: &DueReport,
    transmission: Transmission,
    hold: Option<&JobHold>,
) -> Result<Vec<EnqueueAckConfirmation>, StoreError> {
    let mut mail = writer.report(due).await?;
    if let Some(hold) = hold {
        for job in &mut mail.jobs {
            (job.due, job.hold) = (Some(NewDeliveryJob::ON_HOLD), Some(hold.clone()));
        }
    }
    let queued = outgoing.enqueue(vec![mail], transmission).await?;
    note_queued(due, queued.has_new_message);
    Ok(queued.confirmations)
}
