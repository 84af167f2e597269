//! Custody of queued mail: whom it is for, who may be told of a failure, and why it is held.

use mailrook_types::{AccountId, Domain, Flags, MailboxName, ReversePath, Timestamp};
use serde::{Deserialize, Serialize};

use crate::{DeliveryJobId, DeliveryJobInfo, limits::LAST_TEXT_MAX};

/// Facts that decide what happens to a queued message if it cannot be delivered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Custody {
    /// Trust in the envelope sender, which decides if it may get a bounce.
    pub sender_trust: SenderTrust,
    /// The one local account that the reverse path named at acceptance. Bounces go to this ID.
    /// For a DSN, which has no reverse path, the account whose route it takes.
    pub sender_account: Option<AccountId>,
    /// Account whose forwarding or script sent this copy on, and which gets it if that fails.
    pub forwarded_by: Option<ForwardOwner>,
    /// Account whose script wrote this message: a vacation reply, notification or rejection notice.
    pub generated_by: Option<AccountId>,
    /// True if the message was created after acceptance, so that the queue runner journals it.
    pub is_journal_due: bool,
    /// True for a bounce that keeps its original, which is held as undeliverable if the bounce
    /// fails. Only the shard sets this: a producer's value is ignored.
    pub keeps_original: bool,
    /// True if the sender asked for a later release. Such mail is sent only while the account that
    /// submitted it may log in.
    pub is_scheduled: bool,
}

/// Degree to which the envelope sender of a queued message is authenticated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SenderTrust {
    /// The sender may get a bounce.
    #[default]
    Trusted,
    /// A bounce could be backscatter, so none is sent.
    Unverified,
    /// Like `Unverified`, and neither SPF nor DKIM passed: the message may expire early.
    Unauthenticated,
}

/// Account that forwarded a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForwardOwner {
    /// The account.
    pub account: AccountId,
    /// Envelope sender before SRS rewriting.
    pub sender: ReversePath,
    /// True if the account also stored the message.
    pub has_copy: bool,
}

/// Local account for which a queued copy is meant, whatever becomes of its address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalTarget {
    /// The account.
    pub account: AccountId,
    /// `None` for an ordinary delivery: scripts run, and the recipient's subaddress names the
    /// mailbox.
    pub filing: Option<DirectFiling>,
}

/// Mailbox in which a message is stored without running the account's scripts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectFiling {
    /// The mailbox; `None` for INBOX.
    pub mailbox: Option<MailboxName>,
    /// Initial flags.
    pub flags: Flags,
}

/// Owner and reason of the hold on a delivery job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobHold {
    /// Kind of hold.
    pub reason: HoldReason,
    /// Role that may review and release the job.
    pub owner: HoldOwner,
    /// The rule, the administrator's name, the limit or the last error. The shard stores at most
    /// [`LAST_TEXT_MAX`] bytes of it. It also encodes the [`HoldKind`](crate::HoldKind).
    pub detail: String,
    /// Start of the hold.
    pub since: Timestamp,
}

/// Reason for a hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HoldReason {
    /// A mail rule or filter.
    Rule,
    /// An administrator's command.
    Administrator,
    /// The sender exceeded a sending limit.
    SendingLimit,
    /// The queue was restored from a backup, so the message may have been sent already.
    Restore,
    /// The message could be neither delivered nor bounced.
    Undeliverable,
}

/// Owner of a hold.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HoldOwner {
    /// The site's administrators.
    Site,
    /// The domain whose role or rule placed the hold.
    Domain(Domain),
}

impl JobHold {
    /// True if this hold takes the place of `earlier` on a job that is already held.
    ///
    /// The site overrides a domain, and its administrators can keep undeliverable mail from
    /// expiring. A restore overrides nothing, because its holds are released in bulk.
    pub fn replaces(&self, earlier: &JobHold) -> bool {
        match (&self.owner, self.reason) {
            (HoldOwner::Domain(_), _) | (_, HoldReason::Restore | HoldReason::Undeliverable) => {
                false
            }
            (_, HoldReason::Administrator) if earlier.reason == HoldReason::Undeliverable => true,
            _ => earlier.owner != HoldOwner::Site,
        }
    }

    /// Returns the hold with its detail truncated to [`LAST_TEXT_MAX`] bytes.
    #[must_use]
    pub fn truncated(mut self) -> JobHold {
        let len = self.detail.floor_char_boundary(LAST_TEXT_MAX);
        self.detail.truncate(len);
        self
    }
}

/// Position in a shard's undeliverable mail: the start of a hold, and its job.
pub type UndeliverableCursor = (Timestamp, DeliveryJobId);

/// Page of a shard's undeliverable mail, oldest hold first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UndeliverablePage {
    /// The jobs.
    pub jobs: Vec<UndeliverableJob>,
    /// Start of the next page, if there may be one.
    pub next: Option<UndeliverableCursor>,
    /// Totals of the whole shard.
    pub totals: UndeliverableTotals,
}

/// Job that is held as undeliverable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UndeliverableJob {
    /// The job.
    pub job: DeliveryJobInfo,
    /// Start of the hold.
    pub since: Timestamp,
    /// Authentication of the message's sender.
    pub sender_trust: SenderTrust,
    /// ID of the message in the mail log.
    pub log_id: String,
}

/// Amount of undeliverable mail.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UndeliverableTotals {
    /// Number of jobs.
    pub jobs: u64,
    /// Sum of [`DeliveryJobInfo::size`] over the jobs.
    pub bytes: u64,
}
