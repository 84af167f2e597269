//! Messages that carry a report as an attachment.

use bytes::Bytes;
use mail_builder::{headers::raw::Raw, mime::MimePart};
use mailrook_store_api::{
    MailQueue, OutgoingMessage, PreparedMessage, StoreError, StoreFuture,
    shard::{
        Custody, DeduplicationKey, NewDeliveryJob, QueuedDsnNotify, QueuedEnvelope,
        QueuedMessageOrigin, QueuedRecipient, TransportRequirements,
    },
};
use mailrook_types::{Address, Domain, ReversePath, Timestamp};

use crate::settings::ReportSettings;

/// Signs report messages with DKIM.
pub trait ReportSigner: Send + Sync + 'static {
    /// Returns the `DKIM-Signature` fields of a message, each with its line end; empty if the domain has no key.
    fn signature_fields<'a>(
        &'a self,
        domain: &'a Domain,
        message: Bytes,
    ) -> StoreFuture<'a, Vec<u8>>;
}

/// Report message, independent of its recipient.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ReportMail {
    /// Report ID, unchanged if the report is regenerated.
    pub(crate) id: String,
    pub(crate) subject: String,
    /// Additional header fields, including line endings.
    pub(crate) header_fields: String,
    /// `multipart/mixed`, or a more specific type.
    pub(crate) multipart_type: &'static str,
    /// Human-readable text.
    pub(crate) text: String,
    pub(crate) file: ReportAttachment,
}

/// Attachment with the report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ReportAttachment {
    pub(crate) name: String,
    pub(crate) content_type: &'static str,
    pub(crate) octets: Vec<u8>,
}

impl ReportMail {
    /// Writes the whole message.
    fn render(&self, settings: &ReportSettings, to: &Address, now: Timestamp) -> Vec<u8> {
        let (id, hostname, sender) = (&self.id, &settings.hostname, &settings.sender);
        // The boundary cannot collide with a line of Base64 or of the text.
        let boundary = format!("report-{}", &blake3::hash(id.as_bytes()).to_hex()[..32]);
        let ReportAttachment { name, content_type, .. } = &self.file;
        // Formatted by hand, because mail-builder would fold the subject, which report processors
        // match against a pattern.
        let mut mail = format!(
            "From: <{sender}>\r\nTo: <{to}>\r\nSubject: {}\r\nDate: {}\r\nMessage-ID: <{id}@{hostname}>\r\n\
             Auto-Submitted: auto-generated\r\n{}MIME-Version: 1.0\r\n",
            self.subject,
            now.rfc5322_date(),
            self.header_fields,
        )
        .into_bytes();
        let text = MimePart::new("text/plain", &self.text);
        // Raw, so that a long name is not split (RFC 2231 §3).
        let disposition = Raw::new(format!("attachment; filename=\"{name}\""));
        let file = MimePart::new(*content_type, &self.file.octets[..])
            .header("Content-Disposition", disposition);
        let media_type = format!("{}; boundary=\"{boundary}\"", self.multipart_type);
        MimePart::raw(vec![text, file])
            .header("Content-Type", Raw::new(media_type))
            .write_part(&mut mail);
        mail
    }

    /// Queues the message for a recipient. Does nothing if any front end has already queued it.
    pub(crate) async fn enqueue(
        &self,
        queue: &dyn MailQueue,
        signer: Option<&dyn ReportSigner>,
        settings: &ReportSettings,
        to: &Address,
        now: Timestamp,
    ) -> Result<(), StoreError> {
        let message = Bytes::from(self.render(settings, to, now));
        let prefix = match signer {
            Some(signer) => {
                signer.signature_fields(&settings.sender.domain, message.clone()).await?
            }
            None => Vec::new(),
        };
        let recipient = QueuedRecipient {
            address: to.clone(),
            original_recipient: None,
            // Request no DSNs: an undelivered report needs no bounce.
            notify: Some(QueuedDsnNotify { success: false, failure: false, delay: false }),
            last_diagnostic: None,
            target: None,
        };
        let mail = OutgoingMessage {
            envelope: QueuedEnvelope {
                // RFC 8460 §5.3 and RFC 9990 §3.5 require a sender that passes SPF. A null reverse path passes only by
                // the HELO name.
                reverse_path: ReversePath::Address(settings.sender.clone()),
                prefix,
                envid: None,
                return_full: Some(false),
                requirements: TransportRequirements {
                    // Addresses in the header may have non-ASCII characters.
                    smtputf8: !message.is_ascii(),
                    ..TransportRequirements::default()
                },
                account: None,
                origin: QueuedMessageOrigin::Report,
                log_id: self.id.clone(),
                received: now,
                expires: now.saturating_add(settings.lifetime),
                custody: Custody::default(),
            },
            message: std::sync::Arc::new(PreparedMessage::new(&message)?),
            jobs: vec![NewDeliveryJob {
                destination: to.domain.clone(),
                recipients: vec![recipient],
                due: None,
                hold: None,
            }],
        };
        queue.enqueue(mail, Some(self.delivery_key(to)), None).await?;
        Ok(())
    }

    /// Key that the queue uses for deduplication. It excludes the content, because a front end that
    /// takes over the report may find more counts.
    fn delivery_key(&self, to: &Address) -> DeduplicationKey {
        let mut hasher = blake3::Hasher::new_derive_key("mailrook report 1");
        hasher.update(self.id.as_bytes());
        hasher.update(b"\0");
        hasher.update(to.to_string().as_bytes());
        DeduplicationKey(*hasher.finalize().as_bytes())
    }
}
