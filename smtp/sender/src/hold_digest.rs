//! The postmaster's digest of held mail. It quotes no content, because much of that mail is hostile.

use std::sync::Arc;

use mailrook_admin_types::{HoldReason, QueuedJobName};
use mailrook_directory::site_domain::SiteDomain;
use mailrook_mime::encode_quoted_printable;
use mailrook_store_api::{
    OutgoingMessage, PreparedMessage, StoreError,
    shard::{self, DeduplicationKey, DeliveryJobInfo, JobHold, TransportRequirements},
};
use mailrook_types::{ShardId, Timestamp};

use crate::{DsnGenerator, HeldMailSweep, postmaster::is_awaited};

/// Number of jobs that a section describes. It counts the others.
const LISTED_MAX: usize = 50;

const ADVICE: &str = "Review it on the console's Held mail page, or with these commands:\r\n\r\n  \
    mailrook queue list --state held\r\n  mailrook queue release ID\r\n  \
    mailrook queue redirect ID ADDRESS\r\n  mailrook queue delete ID\r\n  \
    mailrook queue hold ID    (keeps it from expiring)\r\n";

/// Held mail that the postmaster should know of.
#[derive(Default)]
pub(super) struct Digest {
    pub expiring: DigestSection,
    pub new: DigestSection,
}

/// List of jobs in a digest.
#[derive(Default)]
pub(super) struct DigestSection {
    jobs: usize,
    entries: String,
}

impl HeldMailSweep {
    /// Queues the digest that was `due` at that time. The queue drops another node's duplicate.
    ///
    /// Returns false instead while mail waits for a vacant postmaster: such mail never expires, so
    /// digests would pile up.
    pub(super) async fn send_digest(
        &self,
        reporter: &DsnGenerator,
        digest: &Digest,
        due: Timestamp,
        now: Timestamp,
    ) -> Result<bool, StoreError> {
        let hostname = &reporter.hostname;
        let Some(site) = SiteDomain::find(&*self.directory, hostname).await? else {
            return Ok(true);
        };
        let (to, id) = (site.postmaster(), format!("digest.{}", due.0));
        if is_awaited(&*self.directory, &*self.queue, &to).await? {
            return Ok(false);
        }
        let header = format!(
            "From: Mail Delivery System <postmaster@{hostname}>\r\nTo: <{to}>\r\n\
             Subject: Held mail: {} new, {} expiring\r\nDate: {}\r\n\
             Message-ID: <{id}@{hostname}>\r\nAuto-Submitted: auto-generated\r\n\
             MIME-Version: 1.0\r\nContent-Type: text/plain; charset=utf-8\r\n\
             Content-Transfer-Encoding: quoted-printable\r\n\r\n",
            digest.new.jobs,
            digest.expiring.jobs,
            now.rfc5322_date(),
        );
        let expiring = digest.expiring.text("This held mail will be deleted within a week");
        let new = digest.new.text("This mail was newly put on hold");
        let text = encode_quoted_printable(format!("{expiring}{new}{ADVICE}").as_bytes());
        let octets = [header.into_bytes(), text].concat();
        let message = Arc::new(PreparedMessage::new(&octets)?);
        // Like a DSN, a digest that fails is neither bounced nor held.
        let needs = TransportRequirements::default();
        let mut mail = OutgoingMessage::new_dsn(to, message, needs, &id, now, reporter.lifetime);
        if let Some(signer) = &reporter.signer {
            mail.envelope.prefix = signer.sign_dsn(hostname, &octets).await?;
        }
        let key =
            DeduplicationKey(blake3::derive_key("mailrook held mail digest 1", id.as_bytes()));
        mail.envelope.log_id = id;
        self.queue.enqueue(mail, Some(key), None).await.map(|_| true)
    }
}

impl Digest {
    pub(super) fn is_empty(&self) -> bool {
        self.expiring.jobs + self.new.jobs == 0
    }
}

impl DigestSection {
    pub(super) fn add(
        &mut self,
        shard: ShardId,
        job: &DeliveryJobInfo,
        hold: &JobHold,
        expires: Option<Timestamp>,
    ) {
        self.jobs += 1;
        if self.jobs > LISTED_MAX {
            return;
        }
        let to = Vec::from_iter(job.recipients.iter().map(|to| to.address.to_string()));
        self.entries += &format!(
            "{}\r\n  From:    {}\r\n  To:      {}\r\n  Reason:  {}: {}\r\n  Expires: {}\r\n\r\n",
            QueuedJobName { shard, id: job.id },
            job.reverse_path,
            to.join(", "),
            reason_of(hold.reason),
            hold.description().replace(char::is_control, " "),
            expires.map_or("no".to_owned(), Timestamp::rfc3339),
        );
    }

    fn text(&self, title: &str) -> String {
        let (jobs, entries) = (self.jobs, &self.entries);
        match jobs {
            0 => String::new(),
            1..=LISTED_MAX => format!("{title}:\r\n\r\n{entries}"),
            _ => format!("{title} ({LISTED_MAX} of {jobs} jobs):\r\n\r\n{entries}"),
        }
    }
}

/// Converts the stored reason for a hold to the one that administrators see.
pub fn reason_of(reason: shard::HoldReason) -> HoldReason {
    match reason {
        shard::HoldReason::Rule => HoldReason::Rule,
        shard::HoldReason::Administrator => HoldReason::Administrator,
        shard::HoldReason::SendingLimit => HoldReason::SendingLimit,
        shard::HoldReason::Restore => HoldReason::Restore,
        shard::HoldReason::Undeliverable => HoldReason::Undeliverable,
    }
}
