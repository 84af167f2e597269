//! Tells a user about a scheduled message that was canceled without an explicit request. A sync
//! program, a colleague or an administrator may have caused that.

use mailrook_mime::{decode_header, parse_header_fields};
use mailrook_store_api::{StoreError, decompress_chunk, shard::MailboxRef};
use mailrook_types::{MailboxName, SystemFlags, Timestamp};

use super::{ScheduledEmail, ScheduledMail};
use crate::{envelope::Envelope, held_jobs::HeldJobs};

/// Keeps the subject's line under 998 bytes (RFC 5322 §2.1.1).
const SUBJECT_CHARS_MAX: usize = 200;

impl ScheduledMail<'_> {
    /// `envelope` is `None` if the submission's record has expired during a long outage.
    pub(super) async fn notify(
        &self,
        row: &ScheduledEmail,
        jobs: &HeldJobs<'_>,
        envelope: Option<&Envelope>,
    ) -> Result<(), StoreError> {
        let sender = envelope.and_then(|envelope| envelope.mail_from.email.rsplit_once('@'));
        let domain = sender.map_or("localhost", |(_, domain)| domain);
        let (now, due) = (Timestamp::now().rfc5322_date(), row.send_at.rfc5322_date());
        let id = &row.log_id;
        let mut text = format!(
            "From: MAILER-DAEMON@{domain}\r\n\
             Date: {now}\r\n\
             Message-ID: <{id}.cancelled@{domain}>\r\n\
             Subject: Scheduled message cancelled\r\n\
             Auto-Submitted: auto-generated\r\n\
             MIME-Version: 1.0\r\n\
             Content-Type: text/plain; charset=utf-8\r\n\
             Content-Transfer-Encoding: 8bit\r\n\r\n\
             Your scheduled message will not be sent. It was moved, replaced or deleted\r\n\
             in a mail program, or removed from the server's queue.\r\n\r\n\
             To send it, open it in Drafts or in the folder that it was moved to.\r\n\
             Moving it back to Scheduled does not schedule it again.\r\n\r\n\
             Scheduled for: {due}\r\n"
        );
        if let Some(subject) = self.queued_subject(jobs).await {
            text.extend(["Subject: ", subject.as_str(), "\r\n"]);
        }
        for to in envelope.into_iter().flat_map(|envelope| &envelope.rcpt_to) {
            text.extend(["Recipient: ", to.email.as_str(), "\r\n"]);
        }
        let inbox = MailboxRef::Name(MailboxName::inbox());
        self.store_once(row, "notice", inbox, text.into_bytes(), SystemFlags::NONE).await
    }

    /// Reads the queue's copy, because the email may be gone. A failure must not stop the notice.
    async fn queued_subject(&self, jobs: &HeldJobs<'_>) -> Option<String> {
        let (shard, hash, _) = jobs.body?;
        let chunks = self.queue.read_body_chunks(shard, hash, 0, 1).await.ok()?;
        let start = decompress_chunk(chunks?.pop()?).ok()?;
        let field = parse_header_fields(&start).find(|field| field.has_name("Subject"))?;
        let subject = decode_header(field.value).replace(char::is_control, " ");
        Some(subject.chars().take(SUBJECT_CHARS_MAX).collect())
    }
}
