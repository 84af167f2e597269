//! Generates DSNs as messages that are ready to be queued.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use mailrook_sieve_delivery::without_spam_status;
use mailrook_store_api::{
    OutgoingMessage, PreparedMessage, StoreError,
    shard::{ClaimedDeliveryJob, LocalTarget},
};
use mailrook_types::{Domain, Timestamp};

use crate::{
    DsnSigner, QueuedBodyReader, ReturnPaths,
    attempt_evaluation::{DsnAction, PendingDsn},
    dsn::{self, DsnWriter},
    dsn_message::{HEADER_LEN_MAX, ReturnedContent, bounded_header},
    dsn_signer, is_program_account,
    sender_policies::causing_account,
};

/// Generates DSNs.
#[derive(Clone, Debug)]
pub struct DsnGenerator {
    /// Name of this server.
    pub hostname: Domain,
    /// Queue lifetime of a DSN.
    pub lifetime: Duration,
    /// DKIM signer. Without one, DSNs are unsigned.
    pub signer: Option<Arc<dyn DsnSigner>>,
    /// Lookups of the owners of forwards, and of the senders behind SRS addresses.
    pub return_paths: Option<Arc<ReturnPaths>>,
}

/// Result of generating a DSN.
pub(crate) struct GeneratedDsn {
    pub(crate) mail: Option<OutgoingMessage>,
    /// Number of attempts that failed because of an internal error.
    pub(crate) faults: u64,
}

impl DsnGenerator {
    /// Generates a DSN for a job. `body` reads the original message.
    pub(crate) async fn generate(
        &self,
        dsn: &PendingDsn,
        job: &ClaimedDeliveryJob,
        body: &QueuedBodyReader,
        now: Timestamp,
    ) -> GeneratedDsn {
        let whole = dsn::returned_message_len(dsn, job);
        let limit = whole.map_or(HEADER_LEN_MAX, |size| size as usize + body.prefix().len());
        let head = match body.read_head(limit).await {
            Ok(head) => {
                let (added, message) = head.split_at(body.prefix().len().min(head.len()));
                Some([without_spam_status(added).as_slice(), message].concat())
            }
            Err(error) => {
                tracing::warn!(%error, id = job.envelope.log_id, "cannot read the original message to include in a DSN");
                None
            }
        };
        let original_sender = match &self.return_paths {
            Some(paths) => paths.original_sender(&dsn.to, job.envelope.received).await,
            None => None,
        };
        let to = original_sender.as_ref().unwrap_or(&dsn.to);
        let mut written = Vec::new();
        let write = |head: Option<&[u8]>| {
            let returned = head.map(|head| match whole {
                Some(_) => ReturnedContent::Whole(head),
                None => ReturnedContent::Header(bounded_header(head)),
            });
            let writer = DsnWriter { hostname: &self.hostname, job, dsn, now, returned };
            let (octets, mut needs) = writer.write();
            needs.smtputf8 |= !to.to_string().is_ascii();
            let message = Arc::new(PreparedMessage::new(&octets)?);
            written = octets;
            let (to, of) = (to.clone(), &job.envelope.log_id);
            Ok(OutgoingMessage::new_dsn(to, message, needs, of, now, self.lifetime))
        };
        let mut generated = generate_with_fallback(head.as_deref(), &job.envelope.log_id, write);
        if let Some(mail) = &mut generated.mail {
            // Local delivery uses the account to recognise a DSN for a local program.
            mail.envelope.account = job.envelope.account.filter(|id| is_program_account(*id));
            mail.envelope.custody.is_journal_due = true;
            let target = job
                .envelope
                .custody
                .sender_account
                .map(|account| LocalTarget { account, filing: None });
            if target.is_none() {
                // A DSN for a remote sender takes the route of the account that caused it.
                let recipient = job.recipients.iter().find_map(|(_, to)| to.target.as_ref());
                mail.envelope.custody.sender_account =
                    causing_account(&job.envelope).or(recipient.map(|to| to.account));
            }
            for recipient in mail.jobs.iter_mut().flat_map(|job| &mut job.recipients) {
                recipient.target.clone_from(&target);
            }
            let is_bounce = dsn.recipients.iter().any(|line| line.action == DsnAction::Failed);
            if let Some(paths) =
                self.return_paths.as_ref().filter(|_| is_bounce && target.is_none())
                && let Some(jobs) = Box::pin(paths.alias_jobs(to)).await
            {
                mail.jobs = jobs;
            }
        }
        if let (Some(signer), Some(mail)) = (&self.signer, &mut generated.mail) {
            dsn_signer::sign(&**signer, &self.hostname, mail, &written).await;
        }
        generated
    }
}

/// Generates a DSN with the returned content, or without it if that fails. The content is
/// untrusted, and an error in processing it must not prevent the DSN. `id` is the message's log id.
fn generate_with_fallback(
    head: Option<&[u8]>,
    id: &str,
    mut write: impl FnMut(Option<&[u8]>) -> Result<OutgoingMessage, StoreError>,
) -> GeneratedDsn {
    let mut faults = 0;
    for head in [head, None] {
        match catch_unwind(AssertUnwindSafe(|| write(head))) {
            Ok(Ok(mail)) => {
                let mail = Some(mail);
                return GeneratedDsn { mail, faults };
            }
            Ok(Err(error)) => {
                tracing::error!(%error, id, "cannot queue a DSN: the generated message is invalid")
            }
            Err(_panic) => tracing::error!(id, "internal error while generating a DSN"),
        }
        faults += 1;
    }
    tracing::error!(id, "cannot generate a DSN for the sender");
    GeneratedDsn { mail: None, faults }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::address;

    #[test]
    fn a_message_that_we_stumble_over_is_left_out() {
        let write = |head: Option<&[u8]>| {
            assert!(head.is_none(), "a fault");
            let message = Arc::new(PreparedMessage::new(b"Subject: report\r\n\r\n")?);
            let (to, hour) = (address("a@remote.test"), Duration::from_secs(3_600));
            let needs = Default::default();
            Ok(OutgoingMessage::new_dsn(to, message, needs, "x", Timestamp(0), hour))
        };
        let written = generate_with_fallback(Some(b"odd"), "x", write);
        assert_eq!((written.mail.is_some(), written.faults), (true, 1));
        let written = generate_with_fallback(None, "x", write);
        assert_eq!((written.mail.is_some(), written.faults), (true, 0));
        let written = generate_with_fallback(Some(b"odd"), "x", |_| panic!("a fault"));
        assert_eq!((written.mail.is_some(), written.faults), (false, 2));
    }
}
