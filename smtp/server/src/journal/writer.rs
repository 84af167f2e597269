//! Finds the archives that get a report of a message, and builds the reports for the queue.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use mailrook_sender::JOURNAL_REPORT_LIFETIME;
use mailrook_sieve_delivery::offload;
use mailrook_store_api::{
    AccountDirectory, OutgoingMessage, PreparedMessage, StoreError, batch_jobs,
    meta::PolicySubject,
    shard::{
        Custody, LocalTarget, QueuedEnvelope, QueuedMessageOrigin, QueuedRecipient,
        TransportRequirements,
    },
};
use mailrook_types::{AccountId, Address, BlobHash, ReversePath};

use super::{
    envelope::JournalEnvelope,
    index::{JournalDestination, JournalIndex, JournalView},
    report::{JournalReport, ReportSource},
};
use crate::outgoing::{SignerLookup, without_private_fields};

/// Segment that a report adds to the log ID of its message.
const LOG_ID_SEGMENT: &str = "j";

/// True for the log ID of a report, or of mail that was derived from one, such as its redirect or a
/// reply to it.
pub(super) fn stems_from_report(log_id: &str) -> bool {
    let mut segments = log_id.split('-').skip(1);
    segments.any(|segment| segment == LOG_ID_SEGMENT)
}

/// Report that is due for one journal address.
pub(super) struct DueReport {
    pub(super) to: Address,
    /// `None` for a remote archive.
    account: Option<AccountId>,
    view: JournalView,
}

/// Finds the journal addresses that get a report, each once.
pub(super) async fn due_reports(
    index: &JournalIndex,
    senders: &[PolicySubject],
    envelope: &JournalEnvelope,
    directory: &dyn AccountDirectory,
) -> Result<Vec<DueReport>, StoreError> {
    let recipients = envelope.recipient_subjects(directory).await?;
    let mut due: BTreeMap<Address, DueReport> = BTreeMap::new();
    for (destination, view) in index.select(senders, &recipients) {
        let Some(to) = destination.address(directory).await? else {
            continue;
        };
        let report = due.entry(to.to_lowercase()).or_insert(DueReport {
            to,
            account: match destination {
                JournalDestination::Account(id) => Some(*id),
                JournalDestination::Remote(_) => None,
            },
            view: JournalView::default(),
        });
        report.view.is_complete |= view.is_complete;
        report.view.recipients.extend(view.recipients);
    }
    Ok(due.into_values().collect())
}

/// Parameters that all reports of a message share.
pub(super) struct ReportWriter<'a> {
    pub(super) source: ReportSource<'a>,
    pub(super) signers: Option<&'a dyn SignerLookup>,
    pub(super) envelope: &'a JournalEnvelope,
    pub(super) original: &'a Bytes,
    /// True for a user's message, whose Bcc fields may name recipients outside a journal's scope.
    pub(super) is_submitted: bool,
    /// Fields that this server adds to the message.
    pub(super) added_fields: &'a [u8],
    /// Hash of the original message.
    pub(super) hash: BlobHash,
}

impl ReportWriter<'_> {
    /// Builds a report as a message for the queue.
    pub(super) async fn report(&self, due: &DueReport) -> Result<OutgoingMessage, StoreError> {
        let ReportSource { id, at, .. } = self.source;
        let (message, prefix, eight_bit) = self.content(due).await?;
        let envelope = QueuedEnvelope {
            reverse_path: ReversePath::Null,
            prefix,
            envid: None,
            return_full: None,
            // Without the sender's REQUIRETLS, which would let it keep mail from most archives.
            requirements: TransportRequirements { eight_bit, ..TransportRequirements::default() },
            account: None,
            origin: QueuedMessageOrigin::Journal,
            log_id: format!("{id}-{LOG_ID_SEGMENT}"),
            received: at,
            expires: at.saturating_add(JOURNAL_REPORT_LIFETIME),
            custody: Custody::default(),
        };
        let recipient = QueuedRecipient {
            address: due.to.clone(),
            original_recipient: None,
            notify: None,
            last_diagnostic: None,
            target: due.account.map(|account| LocalTarget { account, filing: None }),
        };
        Ok(OutgoingMessage {
            envelope,
            message: Arc::new(message),
            jobs: batch_jobs(vec![recipient]).concat(),
        })
    }

    /// Returns the report, its DKIM signatures, and true if it has 8-bit text.
    async fn content(
        &self,
        due: &DueReport,
    ) -> Result<(PreparedMessage, Vec<u8>, bool), StoreError> {
        let signer = match self.signers.filter(|_| due.account.is_none()) {
            Some(signers) => signers.signer_for(self.source.hostname).await?,
            None => None,
        };
        let envelope = self.envelope;
        let visible = due.view.recipients.iter();
        let report = JournalReport {
            to: &due.to,
            source: self.source,
            sender: &envelope.sender,
            recipients: visible.map(|at| &envelope.recipients[*at]).collect(),
            is_redirect: envelope.is_redirect,
            original: self.original,
            added_fields: self.added_fields,
            hash: self.hash,
        };
        let (opening, original) = (report.opening(), self.original.clone());
        let hides_bcc = self.is_submitted && !due.view.is_complete;
        offload(original.len(), move || {
            let original = match hides_bcc {
                true => without_private_fields(original, true),
                false => original,
            };
            let octets = opening.attach(&original);
            drop(original);
            let signatures = signer.map(|signer| signer.dkim_signature(b"", &octets));
            let message = PreparedMessage::new(&octets)?;
            Ok((message, signatures.unwrap_or_default(), !octets.is_ascii()))
        })
        .await?
    }
}

/// Records in the trace that a report was queued, or had been queued before.
pub(super) fn note_queued(due: &DueReport, is_new: bool) {
    let state = match is_new {
        true => "queued",
        false => "already queued",
    };
    mailrook_trace::note("journal", format_args!("report to {} {state}", due.to));
}
