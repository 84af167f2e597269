//! Formats of the queue's stored values: postcard with an enum of versions, as in
//! [`crate::record`].

use mailrook_kv::RecordError;
use mailrook_types::{BlobHash, Domain, StoreClientId, Timestamp};
use serde::{Deserialize, Serialize};

use crate::{HoldReason, JobClaimId, JobHold, QueuedEnvelope, QueuedRecipient, record::versioned};

versioned!(
    QueueCountersRecord,
    QueuedMessageRecord,
    OriginalRecord,
    QueueDestinationRecord,
    JobClaimRecord
);

/// Counters of the whole queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct QueueCountersRecord {
    /// ID of the next message.
    pub next_message: u64,
    /// ID of the next claim.
    pub next_claim: u64,
    /// Number of shard restores for which IDs have already been skipped.
    pub skips: u32,
    pub messages: u64,
    pub jobs: u64,
    pub held: u64,
    pub bytes: u64,
}

/// A queued message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct QueuedMessageRecord {
    pub envelope: QueuedEnvelope,
    pub hash: BlobHash,
    pub size: u32,
    /// Number of unfinished jobs.
    pub jobs: u32,
}

/// Bounced recipients of a message, kept until the bounce is delivered. Has one reference on the
/// message's body.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OriginalRecord {
    pub message: QueuedMessageRecord,
    /// Jobs to queue if the bounce fails, each with its hold unless that is "undeliverable".
    pub jobs: Vec<(DeliveryJobRecord, Option<JobHold>)>,
}

/// Delivery job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DeliveryJobRecord {
    pub destination: Domain,
    /// All recipients. Finished ones stay until the job is done, so that indexes do not change.
    pub recipients: Vec<(QueuedRecipient, IsDone)>,
    pub due_ms: i64,
    pub attempts: u32,
    pub delay_dsn_sent: bool,
    pub held: bool,
    pub claim: Option<JobClaimId>,
    /// Owner and reason, if the job is held and they are known. Stored by [`StoredJob::V2`].
    #[serde(skip)]
    pub hold: Option<JobHold>,
    /// Time by which holds have postponed the job's expiry. Stored by [`StoredJob::V3`].
    #[serde(skip)]
    pub extension_ms: i64,
}

/// Stored form of a job. Each job is written in the first version that can express it.
#[derive(Serialize, Deserialize)]
enum StoredJob<Job, Hold> {
    V1(Job),
    V2(Job, Hold),
    V3(Job, Option<Hold>, i64),
}

/// True if delivery to a recipient has succeeded or failed permanently.
pub(crate) type IsDone = bool;

impl DeliveryJobRecord {
    pub(crate) fn encode(&self) -> Vec<u8> {
        mailrook_kv::encode(&match &self.hold {
            hold if self.extension_ms != 0 => StoredJob::V3(self, hold.as_ref(), self.extension_ms),
            None => StoredJob::V1(self),
            Some(hold) => StoredJob::V2(self, hold),
        })
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<DeliveryJobRecord, RecordError> {
        let stored: StoredJob<DeliveryJobRecord, JobHold> = mailrook_kv::decode(bytes)?;
        Ok(match stored {
            StoredJob::V1(job) => job,
            StoredJob::V2(job, hold) => DeliveryJobRecord { hold: Some(hold), ..job },
            StoredJob::V3(job, hold, extension_ms) => {
                DeliveryJobRecord { hold, extension_ms, ..job }
            }
        })
    }

    /// Time at which attempts of this job stop.
    pub(crate) fn expires(&self, envelope: &QueuedEnvelope) -> Timestamp {
        Timestamp(envelope.expires.0.saturating_add(self.extension_ms))
    }

    /// Start of the hold, if the job is held as undeliverable.
    pub(crate) fn undeliverable_since(&self) -> Option<Timestamp> {
        let hold = self.hold.as_ref()?;
        (hold.reason == HoldReason::Undeliverable).then_some(hold.since)
    }

    /// Marks the recipients with these indexes as done.
    pub(crate) fn mark_done(&mut self, places: &[u32]) {
        for place in places {
            if let Some((_, is_done)) = self.recipients.get_mut(*place as usize) {
                *is_done = true;
            }
        }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.recipients.iter().all(|(_, is_done)| *is_done)
    }

    /// True if the job is still waiting for the release time that its sender chose (RFC 4865), so
    /// that no runner has claimed it. A dead runner's attempt is not counted, but its job stays due
    /// even if the log time is rewound.
    pub(crate) fn was_never_due(&self, now: i64) -> bool {
        self.attempts == 0 && self.due_ms > now
    }

    /// True if the job can be claimed when it is due.
    pub(crate) fn is_waiting(&self) -> bool {
        !self.held && self.claim.is_none()
    }
}

/// State of a destination that has jobs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct QueueDestinationRecord {
    pub jobs: u64,
    pub claimed: u64,
    pub backoff_until_ms: Option<i64>,
    /// True if the destination has the maximum number of claimed jobs. It becomes ready again when
    /// one of them is released.
    pub is_full: bool,
    /// Time under which the destination is listed in the index of ready destinations.
    pub ready_ms: Option<i64>,
}

/// Claim of jobs by a runner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct JobClaimRecord {
    pub runner: StoreClientId,
    pub expires_ms: i64,
    /// Time at which the lease was found to have expired.
    pub expiry_found_ms: Option<i64>,
    /// Time under which the claim is listed in the claim expiry index.
    pub next_check_ms: i64,
    pub jobs: u32,
}

#[cfg(test)]
mod tests {
    use mailrook_kv::Versioned;
    use mailrook_types::ReversePath;

    use super::*;
    use crate::{
        Custody, HoldOwner, QueuedMessageOrigin, TransportRequirements, UndeliverableTotals,
    };

    fn job() -> DeliveryJobRecord {
        DeliveryJobRecord {
            destination: Domain::parse("b.test").unwrap(),
            recipients: Vec::new(),
            due_ms: 1,
            attempts: 3,
            delay_dsn_sent: false,
            held: true,
            claim: None,
            hold: None,
            extension_ms: 0,
        }
    }

    fn hold() -> JobHold {
        JobHold {
            reason: HoldReason::Restore,
            owner: HoldOwner::Site,
            detail: "x".to_owned(),
            since: Timestamp(2),
        }
    }

    #[test]
    fn original_of_a_bounce_keeps_its_format() {
        let envelope = QueuedEnvelope {
            reverse_path: ReversePath::Null,
            prefix: Vec::new(),
            envid: None,
            return_full: None,
            requirements: TransportRequirements::default(),
            account: None,
            origin: QueuedMessageOrigin::Forward,
            log_id: "id".to_owned(),
            received: Timestamp(1),
            expires: Timestamp(2),
            custody: Custody::default(),
        };
        let parts: [&[u8]; 5] = [
            b"\x00",
            &mailrook_kv::encode(&envelope),
            &[7; 32],
            b"\x09\x02",
            b"\x01\x06b.test\x00\x02\x03\x00\x01\x00\x01\x03\x00\x01x\x04",
        ];
        let message = QueuedMessageRecord { envelope, hash: BlobHash([7; 32]), size: 9, jobs: 2 };
        let original = OriginalRecord { message, jobs: vec![(job(), Some(hold()))] };
        assert_eq!(original.encode(), parts.concat());
        assert_eq!(OriginalRecord::decode(&parts.concat()), Ok(original));
    }

    #[test]
    fn undeliverable_totals_keep_their_format() {
        let totals = Versioned::V1(UndeliverableTotals { jobs: 2, bytes: 9 });
        assert_eq!(mailrook_kv::encode(&totals), b"\x00\x02\x09");
    }

    #[test]
    fn extended_job_keeps_its_format() {
        let job = DeliveryJobRecord { extension_ms: 4, ..job() };
        let bytes = b"\x02\x06b.test\x00\x02\x03\x00\x01\x00\x00\x08";
        assert_eq!(job.encode(), bytes);
        assert_eq!(DeliveryJobRecord::decode(bytes), Ok(job));
    }

    #[test]
    fn job_keeps_its_first_version_without_a_hold() {
        let mut job = job();
        assert_eq!(job.encode(), b"\x00\x06b.test\x00\x02\x03\x00\x01\x00");
        job.hold = Some(hold());
        let bytes = b"\x01\x06b.test\x00\x02\x03\x00\x01\x00\x03\x00\x01x\x04";
        assert_eq!(job.encode(), bytes);
        assert_eq!(DeliveryJobRecord::decode(bytes), Ok(job));
    }
}
