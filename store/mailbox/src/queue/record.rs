//! Formats of the queue's stored values: postcard with an enum of versions, as in
//! [`crate::record`].

use mailrook_kv::{RecordError, decode, encode};
use mailrook_types::{BlobHash, Domain, StoreClientId};
use serde::{Deserialize, Serialize};

use crate::{
    JobClaimId, QueuedEnvelope, QueuedRecipient, limits::TRANSMISSION_RECIPIENTS_MAX,
    record::versioned, transmission::AcceptedTransmission,
};

versioned!(
    QueueCountersRecord,
    QueuedMessageRecord,
    DeliveryJobRecord,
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
}

/// True if delivery to a recipient has succeeded or failed permanently.
pub(crate) type IsDone = bool;

impl DeliveryJobRecord {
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

/// Transmissions of messages with one deduplication key: the value of a table entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TransmissionsRecord(pub Vec<Transmission>);

/// Stored form of [`TransmissionsRecord`]. The second version adds times, and is written only if some
/// are known.
#[derive(Serialize, Deserialize)]
enum StoredTransmissions {
    V1(Vec<Transmission>),
    V2(Vec<(Transmission, Option<AcceptedTransmission>)>),
}

impl TransmissionsRecord {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let all = self.0.clone();
        encode(&match all.iter().all(|one| one.accepted.is_none()) {
            true => StoredTransmissions::V1(all),
            false => {
                let with_times = all.into_iter().map(|one| {
                    let accepted = one.accepted;
                    (one, accepted)
                });
                StoredTransmissions::V2(with_times.collect())
            }
        })
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<TransmissionsRecord, RecordError> {
        Ok(TransmissionsRecord(match decode(bytes)? {
            StoredTransmissions::V1(all) => all,
            StoredTransmissions::V2(all) => {
                let with_times = all.into_iter();
                with_times
                    .map(|(one, accepted)| Transmission { accepted, ..one })
                    .collect()
            }
        }))
    }

    /// True if the sender of any transmission may not have seen the acknowledgement.
    pub(crate) fn has_unconfirmed(&self) -> bool {
        let is_confirmed = |one: &Transmission| one.accepted.is_some_and(|one| one.is_confirmed);
        !self.0.iter().all(is_confirmed)
    }

    /// Adds a transmission, replacing confirmed transmissions to the same recipients. The oldest
    /// are dropped if there are too many recipients.
    pub(crate) fn push(&mut self, transmission: Transmission) {
        for earlier in &mut self.0 {
            let is_replaced = |digest: &_| transmission.recipients.binary_search(digest).is_ok();
            earlier.recipients.retain(|digest| !is_replaced(digest));
        }
        self.0.retain(|earlier| !earlier.recipients.is_empty());
        self.0.push(transmission);
        let mut recipients: usize = self.0.iter().map(|one| one.recipients.len()).sum();
        let mut oldest = 0;
        while oldest + 1 < self.0.len() && recipients > TRANSMISSION_RECIPIENTS_MAX {
            recipients -= self.0[oldest].recipients.len();
            oldest += 1;
        }
        self.0.drain(..oldest);
    }
}

/// Recipients of one transmission.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Transmission {
    pub id: u128,
    /// Truncated digests of the recipients' addresses, ascending.
    pub recipients: Vec<[u8; 16]>,
    #[serde(skip)]
    pub accepted: Option<AcceptedTransmission>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transmissions_are_forgotten_before_there_are_too_many() {
        let transmission = |id, recipients| Transmission {
            id,
            recipients: vec![[id as u8; 16]; recipients],
            accepted: None,
        };
        let mut record = TransmissionsRecord::default();
        (0..12).for_each(|id| record.push(transmission(id, 1_000)));
        let ids: Vec<u128> = record.0.iter().map(|one| one.id).collect();
        assert_eq!(ids, (2..12).collect::<Vec<_>>());
        record.push(transmission(12, TRANSMISSION_RECIPIENTS_MAX + 1));
        assert_eq!(record.0.len(), 1);
    }
}
