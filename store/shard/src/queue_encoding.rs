//! Encoding of the queue's structs that gained fields at
//! [`Feature::Custody`](mailrook_types::Feature::Custody).
//!
//! Postcard encodes a struct as a tuple of its fields, and an `Option` as an enum of two variants.
//! In each struct, one `Option` field is encoded as [`Extended`], whose third variant carries the
//! new fields. While these have their default values, the bytes are those of level 13.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_bytes::{ByteBuf, Bytes};

use crate::{
    Custody, DeliveryJobInfo, DeliveryJobReport, NewDeliveryJob, QueuedEnvelope, QueuedRecipient,
};

/// An `Option<Old>`, and the new fields unless they have their default values.
#[derive(Serialize, Deserialize)]
enum Extended<Old, New> {
    None,
    Some(Old),
    With(Option<Old>, New),
}

impl<Old, New> Extended<Old, New> {
    fn new(old: Option<Old>, new: Option<New>) -> Self {
        match (old, new) {
            (None, None) => Extended::None,
            (Some(old), None) => Extended::Some(old),
            (old, Some(new)) => Extended::With(old, new),
        }
    }

    fn split(self) -> (Option<Old>, Option<New>) {
        match self {
            Extended::None => (None, None),
            Extended::Some(old) => (Some(old), None),
            Extended::With(old, new) => (old, Some(new)),
        }
    }
}

impl Serialize for QueuedEnvelope {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let custody = (self.custody != Custody::default()).then_some(&self.custody);
        let fields = (
            &self.reverse_path,
            Bytes::new(&self.prefix),
            &self.envid,
            self.return_full,
            self.requirements,
            Extended::new(self.account, custody),
            self.origin,
            &self.log_id,
            self.received,
            self.expires,
        );
        fields.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for QueuedEnvelope {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (
            reverse_path,
            prefix,
            envid,
            return_full,
            requirements,
            extended,
            origin,
            log_id,
            received,
            expires,
        ) = Deserialize::deserialize(deserializer)?;
        let (account, custody) = Extended::<_, Custody>::split(extended);
        Ok(QueuedEnvelope {
            reverse_path,
            prefix: ByteBuf::into_vec(prefix),
            envid,
            return_full,
            requirements,
            account,
            origin,
            log_id,
            received,
            expires,
            custody: custody.unwrap_or_default(),
        })
    }
}

impl Serialize for QueuedRecipient {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let fields = (
            &self.address,
            &self.original_recipient,
            self.notify,
            Extended::new(self.last_diagnostic.as_ref(), self.target.as_ref()),
        );
        fields.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for QueuedRecipient {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (address, original_recipient, notify, extended) =
            Deserialize::deserialize(deserializer)?;
        let (last_diagnostic, target) = Extended::split(extended);
        Ok(QueuedRecipient { address, original_recipient, notify, last_diagnostic, target })
    }
}

impl Serialize for NewDeliveryJob {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let extended = Extended::new(self.due, self.hold.as_ref());
        (&self.destination, &self.recipients, extended).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for NewDeliveryJob {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (destination, recipients, extended) = Deserialize::deserialize(deserializer)?;
        let (due, hold) = Extended::split(extended);
        Ok(NewDeliveryJob { destination, recipients, due, hold })
    }
}

impl Serialize for DeliveryJobInfo {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let fields = (
            self.id,
            &self.destination,
            &self.reverse_path,
            Extended::new(self.account, self.hold.as_ref()),
            &self.recipients,
            self.size,
            self.received,
            self.expires,
            self.due,
            self.attempts,
            self.state,
        );
        fields.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for DeliveryJobInfo {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (
            id,
            destination,
            reverse_path,
            extended,
            recipients,
            size,
            received,
            expires,
            due,
            attempts,
            state,
        ) = Deserialize::deserialize(deserializer)?;
        let (account, hold) = Extended::split(extended);
        Ok(DeliveryJobInfo {
            id,
            destination,
            reverse_path,
            account,
            recipients,
            size,
            received,
            expires,
            due,
            attempts,
            state,
            hold,
        })
    }
}

impl Serialize for DeliveryJobReport {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let keeps_mail = !self.undeliverable.is_empty() || !self.returned.is_empty();
        let kept = keeps_mail.then_some((&self.undeliverable, &self.returned));
        let fields = (
            self.job,
            self.claim,
            &self.delivered,
            &self.failed,
            &self.deferred,
            self.retry_at,
            self.delay_dsn_sent,
            &self.dsn,
            Extended::new(self.destination_backoff_until, kept),
        );
        fields.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for DeliveryJobReport {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (job, claim, delivered, failed, deferred, retry_at, delay_dsn_sent, dsn, extended) =
            Deserialize::deserialize(deserializer)?;
        let (destination_backoff_until, kept) = Extended::<_, (Vec<_>, Vec<_>)>::split(extended);
        let (undeliverable, returned) = kept.unwrap_or_default();
        Ok(DeliveryJobReport {
            job,
            claim,
            delivered,
            failed,
            deferred,
            retry_at,
            delay_dsn_sent,
            dsn,
            destination_backoff_until,
            undeliverable,
            returned,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use mailrook_types::{AccountId, Address, Domain, ReversePath, Timestamp};
    use serde::de::DeserializeOwned;

    use super::*;
    use crate::{
        DeliveryJobId, DeliveryJobState, DirectFiling, ForwardOwner, HoldOwner, HoldReason,
        JobClaimId, JobHold, LocalTarget, QueuedMessageId, QueuedMessageOrigin, SenderTrust,
        TransportRequirements,
    };

    const JOB: DeliveryJobId = DeliveryJobId { message: QueuedMessageId(4), number: 1 };

    /// Asserts the encoding of `value`, and that it decodes again.
    #[track_caller]
    fn assert_bytes<T: Serialize + DeserializeOwned + PartialEq + Debug>(
        value: &T,
        parts: &[&[u8]],
    ) {
        let bytes = parts.concat();
        assert_eq!(mailrook_kv::encode(value), bytes);
        assert_eq!(&mailrook_kv::decode::<T>(&bytes).unwrap(), value);
    }

    fn domain() -> Domain {
        Domain::parse("b.test").unwrap()
    }

    fn hold() -> JobHold {
        JobHold {
            reason: HoldReason::Undeliverable,
            owner: HoldOwner::Domain(domain()),
            detail: "why".to_owned(),
            since: Timestamp(5),
        }
    }

    const HOLD_BYTES: &[u8] = b"\x04\x01\x06b.test\x03why\x0a";

    fn envelope() -> QueuedEnvelope {
        QueuedEnvelope {
            reverse_path: ReversePath::Null,
            prefix: b"P".to_vec(),
            envid: None,
            return_full: Some(true),
            requirements: TransportRequirements::default(),
            account: Some(AccountId(7)),
            origin: QueuedMessageOrigin::Forward,
            log_id: "id".to_owned(),
            received: Timestamp(1),
            expires: Timestamp(2),
            custody: Custody::default(),
        }
    }

    fn recipient() -> QueuedRecipient {
        QueuedRecipient {
            address: Address::parse("a@b.test").unwrap(),
            original_recipient: None,
            notify: None,
            last_diagnostic: Some("no".to_owned()),
            target: None,
        }
    }

    fn job() -> NewDeliveryJob {
        NewDeliveryJob { destination: domain(), recipients: Vec::new(), due: None, hold: None }
    }

    fn report() -> DeliveryJobReport {
        DeliveryJobReport {
            job: JOB,
            claim: JobClaimId(9),
            delivered: vec![0],
            failed: vec![1, 2],
            deferred: Vec::new(),
            retry_at: Timestamp(1),
            delay_dsn_sent: true,
            dsn: None,
            destination_backoff_until: Some(Timestamp(2)),
            undeliverable: Vec::new(),
            returned: Vec::new(),
        }
    }

    #[test]
    fn envelope_keeps_its_level_13_bytes_without_custody() {
        let null = mailrook_kv::encode(&ReversePath::Null);
        let (head, tail) = (b"\x01P\x00\x01\x01\x00\x00\x00", b"\x02\x02id\x02\x04");
        let mut envelope = envelope();
        assert_bytes(&envelope, &[&null, head, b"\x01\x07", tail]);
        envelope.account = None;
        assert_bytes(&envelope, &[&null, head, b"\x00", tail]);
        envelope.custody = Custody {
            sender_trust: SenderTrust::Unauthenticated,
            sender_account: Some(AccountId(3)),
            forwarded_by: Some(ForwardOwner {
                account: AccountId(5),
                sender: ReversePath::Null,
                has_copy: true,
            }),
            generated_by: None,
            is_journal_due: true,
            keeps_original: false,
            is_scheduled: true,
        };
        let custody = [b"\x02\x01\x03\x01\x05", &null[..], b"\x01\x00\x01\x00\x01"].concat();
        assert_bytes(&envelope, &[&null, head, b"\x02\x00", &custody, tail]);
    }

    #[test]
    fn recipient_keeps_its_level_13_bytes_without_a_target() {
        let mut recipient = recipient();
        let address = mailrook_kv::encode(&recipient.address);
        assert_bytes(&recipient, &[&address, b"\x00\x00\x01\x02no"]);
        recipient.target =
            Some(LocalTarget { account: AccountId(7), filing: Some(DirectFiling::default()) });
        let flags = mailrook_kv::encode(&DirectFiling::default().flags);
        let extended = b"\x00\x00\x02\x01\x02no\x07\x01\x00";
        assert_bytes(&recipient, &[&address, extended, &flags]);
    }

    #[test]
    fn jobs_keep_their_level_13_bytes_without_a_hold() {
        let mut job = job();
        assert_bytes(&job, &[b"\x06b.test\x00\x00"]);
        job.hold = Some(hold());
        assert_bytes(&job, &[b"\x06b.test\x00\x02\x00", HOLD_BYTES]);

        let mut info = DeliveryJobInfo {
            id: JOB,
            destination: domain(),
            reverse_path: ReversePath::Null,
            account: Some(AccountId(7)),
            recipients: Vec::new(),
            size: 9,
            received: Timestamp(1),
            expires: Timestamp(2),
            due: Timestamp(3),
            attempts: 8,
            state: DeliveryJobState::Held,
            hold: None,
        };
        let null = mailrook_kv::encode(&ReversePath::Null);
        let (head, tail) = (b"\x04\x01\x06b.test", b"\x00\x09\x02\x04\x06\x08\x02");
        assert_bytes(&info, &[head, &null, b"\x01\x07", tail]);
        info.hold = Some(hold());
        assert_bytes(&info, &[head, &null, b"\x02\x01\x07", HOLD_BYTES, tail]);
    }

    #[test]
    fn report_keeps_its_level_13_bytes_without_kept_recipients() {
        let head = b"\x04\x01\x09\x01\x00\x02\x01\x02\x00\x02\x01\x00";
        let mut report = report();
        assert_bytes(&report, &[head, b"\x01\x04"]);
        report.undeliverable = vec![(1, "u".to_owned())];
        report.returned = vec![(2, "r".to_owned())];
        assert_bytes(&report, &[head, b"\x02\x01\x04\x01\x01\x01u\x01\x02\x01r"]);
    }
}
