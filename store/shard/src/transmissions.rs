//! Format of the transmissions table, which shards write and queue runners read.

use mailrook_kv::{RecordError, decode, encode};
use serde::{Deserialize, Serialize};

use crate::{SharedTableId, limits::TRANSMISSION_RECIPIENTS_MAX};

/// Table of transmissions by deduplication key.
pub const TRANSMISSIONS_TABLE: SharedTableId = SharedTableId(1);

/// True if a value of the transmissions table contains a transmission whose sender may not have
/// seen the acknowledgement.
///
/// # Errors
/// The value is damaged.
pub fn has_unconfirmed_transmissions(value: &[u8]) -> Result<bool, RecordError> {
    Ok(TransmissionsRecord::decode(value)?.has_unconfirmed())
}

/// Message that was accepted from a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcceptedTransmission {
    /// Log time of the message's last transmission before the confirmation. Clients retry
    /// sequentially, so all earlier attempts started before this time.
    pub accepted_ms: i64,
    /// True once the client has seen the acknowledgement.
    pub is_confirmed: bool,
}

/// Transmissions of messages with one deduplication key: the value of a table entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransmissionsRecord(pub Vec<Transmission>);

/// Stored form of [`TransmissionsRecord`]. The second version adds times, and is written only if some
/// are known.
#[derive(Serialize, Deserialize)]
enum StoredTransmissions {
    V1(Vec<Transmission>),
    V2(Vec<(Transmission, Option<AcceptedTransmission>)>),
}

impl TransmissionsRecord {
    /// Encodes the value of the table entry.
    pub fn encode(&self) -> Vec<u8> {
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

    /// Decodes the value of a table entry.
    ///
    /// # Errors
    /// The value is damaged.
    pub fn decode(bytes: &[u8]) -> Result<TransmissionsRecord, RecordError> {
        Ok(TransmissionsRecord(match decode(bytes)? {
            StoredTransmissions::V1(all) => all,
            StoredTransmissions::V2(all) => {
                let with_times = all.into_iter();
                with_times.map(|(one, accepted)| Transmission { accepted, ..one }).collect()
            }
        }))
    }

    /// True if the sender of any transmission may not have seen the acknowledgement.
    pub fn has_unconfirmed(&self) -> bool {
        let is_confirmed = |one: &Transmission| one.accepted.is_some_and(|one| one.is_confirmed);
        !self.0.iter().all(is_confirmed)
    }

    /// Adds a transmission, replacing confirmed transmissions to the same recipients. The oldest
    /// are dropped if there are too many recipients.
    pub fn push(&mut self, transmission: Transmission) {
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
pub struct Transmission {
    /// ID of the transmission.
    pub id: u128,
    /// Truncated digests of the recipients' addresses, ascending.
    pub recipients: Vec<[u8; 16]>,
    /// Acceptance of the message; `None` if it was stored without times.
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
