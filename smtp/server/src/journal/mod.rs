//! Journaling: sends an archive a report of each message in a journal's scope.
//!
//! The reports are queued before any recipient gets the message, so no mail is delivered without
//! them. The queue deduplicates them like other mail, by a key of their own. They have the null
//! sender and no account, so no bounce, sending limit or hold applies to them. Mail that the queue
//! delivers bypasses this module, so a report is not journaled itself.

mod envelope;
mod index;
mod report;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::try_join_all;
use mailrook_sieve_delivery::offload;
use mailrook_smtp_proto::{EnhancedCode, ReplyCode, SmtpReply};
use mailrook_store_api::{
    OutgoingMessage, PreparedMessage, StoreError, Transmission, batch_jobs,
    shard::{
        DeduplicationKey, EnqueueAckConfirmation, QueuedEnvelope, QueuedMessageOrigin,
        QueuedRecipient, TransportRequirements,
    },
};
use mailrook_types::{Address, BlobHash, ReversePath};

pub use self::index::{Journal, JournalDestination};
pub(crate) use self::index::{JournalCache, JournalIndex};
use self::{envelope::JournalEnvelope, index::JournalView, report::JournalReport};
use crate::{
    delivery::{
        DeliveryContext,
        deduplication_key::{has_message_id, random_key},
    },
    outgoing::{OutgoingQueue, without_private_fields},
    policy,
    server::SmtpServerState,
    transaction::{AcceptedRecipient, MailTransaction},
};

/// Queue lifetime of a report: a hundred years, so that it never expires.
const REPORT_LIFETIME: Duration = Duration::from_secs(100 * 365 * 86_400);

/// Maximum nesting of reports. Two levels occur if an archive keeps a journal itself.
const DEPTH_MAX: u32 = 3;

/// Number of reports that are built at once. Each holds a copy of the message.
const CONCURRENT_REPORTS_MAX: usize = 4;

/// Message as it was received, before any filter or rule has changed it or its recipients.
pub(crate) struct JournalEntry {
    index: Arc<JournalIndex>,
    envelope: JournalEnvelope,
    original: Bytes,
}

/// Report that is due for one journal address.
struct DueReport {
    to: Address,
    is_remote: bool,
    view: JournalView,
}

/// Parameters that all reports of a message share.
struct ReportWriter<'a> {
    context: &'a DeliveryContext<'a>,
    outgoing: &'a OutgoingQueue,
    entry: &'a JournalEntry,
    added_fields: &'a [u8],
    hash: BlobHash,
    key: DeduplicationKey,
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
    ) -> Result<Vec<EnqueueAckConfirmation>, StoreError> {
        let due = self.due_reports(context).await?;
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
        let key = self.key(context, &hash)?;
        let closing = &context.shared.closing_sessions;
        closing.wait_until_decided(&key).await;
        let writer = ReportWriter {
            context,
            outgoing,
            entry: self,
            added_fields,
            hash,
            key,
        };
        let mut confirmations = Vec::new();
        for some in due.chunks(CONCURRENT_REPORTS_MAX) {
            let queued = try_join_all(some.iter().map(|report| writer.enqueue(report)));
            confirmations.extend(queued.await?.into_iter().flatten());
        }
        Ok(confirmations)
    }

    /// Finds the journal addresses that get a report, each once.
    async fn due_reports(
        &self,
        context: &DeliveryContext<'_>,
    ) -> Result<Vec<DueReport>, StoreError> {
        let directory = &*context.shared.dependencies.directory;
        let senders = self.envelope.sender_subjects(context).await?;
        let recipients = self.envelope.recipient_subjects(directory).await?;
        let mut due: BTreeMap<Address, DueReport> = BTreeMap::new();
        for (destination, view) in self.index.select(&senders, &recipients) {
            let Some(to) = destination.address(directory).await? else {
                continue;
            };
            let report = due.entry(to.to_lowercase()).or_insert(DueReport {
                to,
                is_remote: matches!(destination, JournalDestination::Remote(_)),
                view: JournalView::default(),
            });
            report.view.is_complete |= view.is_complete;
            report.view.recipients.extend(view.recipients);
        }
        Ok(due.into_values().collect())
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
/// `added_fields` are the recipients and the added header fields after filtering.
pub(crate) async fn write(
    context: &DeliveryContext<'_>,
    entry: Option<Box<JournalEntry>>,
    rcpts: &[AcceptedRecipient],
    added_fields: &[u8],
) -> Result<Vec<EnqueueAckConfirmation>, SmtpReply> {
    let Some(mut entry) = entry else {
        return Ok(Vec::new());
    };
    entry.envelope.add_recipients(rcpts);
    let written = Box::pin(entry.write(context, added_fields)).await;
    // The reply must not reveal the journal.
    written.map_err(|error| {
        mailrook_trace::note("journal", format_args!("cannot queue a report: {error}"));
        policy::store_unreachable(&error)
    })
}

impl ReportWriter<'_> {
    async fn enqueue(&self, due: &DueReport) -> Result<Vec<EnqueueAckConfirmation>, StoreError> {
        let trace = &self.context.trace;
        let (message, prefix, eight_bit) = self.build(due).await?;
        let envelope = QueuedEnvelope {
            reverse_path: ReversePath::Null,
            prefix,
            envid: None,
            return_full: None,
            // Without the sender's REQUIRETLS, which would let it keep mail from most archives.
            requirements: TransportRequirements {
                eight_bit,
                ..TransportRequirements::default()
            },
            account: None,
            origin: QueuedMessageOrigin::Journal,
            log_id: format!("{}-j", trace.id),
            received: trace.at,
            expires: trace.at.saturating_add(REPORT_LIFETIME),
        };
        let recipient = QueuedRecipient {
            address: due.to.clone(),
            original_recipient: None,
            notify: None,
            last_diagnostic: None,
        };
        let mail = OutgoingMessage {
            envelope,
            message: Arc::new(message),
            jobs: batch_jobs(vec![recipient]).concat(),
        };
        let transmission = Transmission {
            key: self.key,
            begun: self.context.begun,
        };
        let queued = self.outgoing.enqueue(vec![mail], transmission).await?;
        let state = match queued.has_new_message {
            true => "queued",
            false => "already queued",
        };
        mailrook_trace::note("journal", format_args!("report to {} {state}", due.to));
        Ok(queued.confirmations)
    }

    /// Returns the report, its DKIM signatures, and true if it has 8-bit text.
    async fn build(&self, due: &DueReport) -> Result<(PreparedMessage, Vec<u8>, bool), StoreError> {
        let JournalEntry {
            envelope, original, ..
        } = self.entry;
        let trace = &self.context.trace;
        let signer = match &self.outgoing.dependencies.signers {
            Some(signers) if due.is_remote => signers.signer_for(trace.hostname).await?,
            _ => None,
        };
        let recipients = due
            .view
            .recipients
            .iter()
            .map(|at| &envelope.recipients[*at]);
        let report = JournalReport {
            to: &due.to,
            trace,
            sender: &envelope.sender,
            user: self.context.logged_in().map(|user| &user.record.address),
            recipients: recipients.collect(),
            original,
            added_fields: self.added_fields,
            hash: self.hash,
        };
        let (opening, original) = (report.opening(), original.clone());
        // The Bcc fields of a user's message name recipients outside the journal's scope.
        let hides_bcc = self.context.user.is_some() && !due.view.is_complete;
        offload(original.len(), move || {
            let original = match hides_bcc {
                true => without_private_fields(original, true),
                false => original,
            };
            let octets = opening.attach(&original);
            let signatures = signer.map(|signer| signer.dkim_signature(b"", &octets));
            let message = PreparedMessage::new(&octets)?;
            Ok((message, signatures.unwrap_or_default(), !octets.is_ascii()))
        })
        .await?
    }
}
