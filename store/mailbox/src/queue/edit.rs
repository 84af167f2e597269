//! Modification of the mail queue's records, together with their indexes and counters.
//!
//! Changes to a destination are batched and written once on commit, because one claim may take a
//! hundred of its jobs.

use std::collections::BTreeMap;

use mailrook_kv::{KeySpace, KvError, ReadView, Versioned, decrease_counter, prefix_end};
use mailrook_types::{BlobHash, Domain, Timestamp};

use super::{
    key,
    record::{
        DeliveryJobRecord, JobClaimRecord, OriginalRecord, QueueCountersRecord,
        QueueDestinationRecord, QueuedMessageRecord,
    },
};
use crate::{
    DeliveryJobId, JobClaimId, QueuedMessageId, UndeliverableTotals, body,
    field_reader::Damage,
    limits::{CLAIM_TAKEOVER_DELAY, SKIPPED_IDS, millis},
    record::{PRESENT, Skips},
    scan::first_keys,
    transaction::WriteView,
};

/// Mail queue that a command is modifying.
pub(crate) struct QueueEdit<'a> {
    pub(crate) view: &'a mut dyn WriteView,
    pub(crate) now: i64,
    pub(crate) summary: QueueCountersRecord,
    before: QueueCountersRecord,
    /// Changed destinations, with their old and new records.
    changed_destinations:
        BTreeMap<Domain, (Option<QueueDestinationRecord>, QueueDestinationRecord)>,
}

/// Reads the counters of the queue.
pub(crate) fn summary(view: &dyn ReadView) -> Result<QueueCountersRecord, KvError> {
    match view.get(KeySpace::Index, &key::summary())? {
        Some(bytes) => Ok(QueueCountersRecord::decode(&bytes)?),
        None => Ok(QueueCountersRecord::default()),
    }
}

pub(crate) fn message(
    view: &dyn ReadView,
    id: QueuedMessageId,
) -> Result<Option<QueuedMessageRecord>, KvError> {
    match view.get(KeySpace::Index, &key::message(id))? {
        Some(bytes) => Ok(Some(QueuedMessageRecord::decode(&bytes)?)),
        None => Ok(None),
    }
}

pub(crate) fn job(
    view: &dyn ReadView,
    id: DeliveryJobId,
) -> Result<Option<DeliveryJobRecord>, KvError> {
    match view.get(KeySpace::Index, &key::job(id))? {
        Some(bytes) => Ok(Some(DeliveryJobRecord::decode(&bytes)?)),
        None => Ok(None),
    }
}

pub(crate) fn claim(
    view: &dyn ReadView,
    id: JobClaimId,
) -> Result<Option<JobClaimRecord>, KvError> {
    match view.get(KeySpace::Index, &key::claim(id))? {
        Some(bytes) => Ok(Some(JobClaimRecord::decode(&bytes)?)),
        None => Ok(None),
    }
}

pub(crate) fn undeliverable_totals(view: &dyn ReadView) -> Result<UndeliverableTotals, KvError> {
    let Some(bytes) = view.get(KeySpace::Index, &[key::UNDELIVERABLE_TOTALS])? else {
        return Ok(UndeliverableTotals::default());
    };
    let Versioned::V1(totals) = mailrook_kv::decode(&bytes)?;
    Ok(totals)
}

fn original(
    view: &dyn ReadView,
    bounce: QueuedMessageId,
) -> Result<Option<OriginalRecord>, KvError> {
    match view.get(KeySpace::Index, &key::original(bounce))? {
        Some(bytes) => Ok(Some(OriginalRecord::decode(&bytes)?)),
        None => Ok(None),
    }
}

/// Returns the hash of the original's body, if this queued message is a bounce that keeps one.
///
/// # Errors
/// Reading fails, or the record is damaged.
pub fn kept_original_body(
    view: &dyn ReadView,
    bounce: QueuedMessageId,
) -> Result<Option<BlobHash>, KvError> {
    Ok(original(view, bounce)?.map(|original| original.message.hash))
}

fn destination(
    view: &dyn ReadView,
    name: &Domain,
) -> Result<Option<QueueDestinationRecord>, KvError> {
    match view.get(KeySpace::Index, &key::destination(name))? {
        Some(bytes) => Ok(Some(QueueDestinationRecord::decode(&bytes)?)),
        None => Ok(None),
    }
}

/// Time at which jobs can be claimed: a destination is ready, or a claim expires.
pub(crate) fn next(view: &dyn ReadView) -> Result<Option<i64>, KvError> {
    let mut first: Option<i64> = None;
    for tag in [key::READY, key::CLAIM_EXPIRY] {
        for key in first_keys(view, &[tag], &prefix_end(&[tag]), 1)? {
            let (time_ms, _) = key::parse_time(&key)?;
            first = Some(first.map_or(time_ms, |first| first.min(time_ms)));
        }
    }
    Ok(first)
}

impl<'a> QueueEdit<'a> {
    pub(crate) fn open(
        view: &'a mut dyn WriteView,
        now: i64,
        skips: Skips,
    ) -> Result<QueueEdit<'a>, KvError> {
        let before = summary(view.as_read_view())?;
        let mut summary = before;
        let behind = u64::from(skips.0.saturating_sub(summary.skips));
        let left_out = SKIPPED_IDS.saturating_mul(behind);
        summary.next_message = summary.next_message.saturating_add(left_out);
        summary.next_claim = summary.next_claim.saturating_add(left_out);
        summary.skips = summary.skips.max(skips.0);
        Ok(QueueEdit { view, now, summary, before, changed_destinations: BTreeMap::new() })
    }

    fn put(&mut self, key: Vec<u8>, value: Vec<u8>) {
        self.view.put(KeySpace::Index, key, value);
    }

    fn put_marker(&mut self, key: Vec<u8>) {
        self.put(key, PRESENT.to_vec());
    }

    fn delete(&mut self, key: Vec<u8>) {
        self.view.delete(KeySpace::Index, key);
    }

    pub(crate) fn job(&self, id: DeliveryJobId) -> Result<Option<DeliveryJobRecord>, KvError> {
        job(self.view.as_read_view(), id)
    }

    /// Reads the message of a job that exists.
    pub(crate) fn message(&self, id: QueuedMessageId) -> Result<QueuedMessageRecord, KvError> {
        let message = message(self.view.as_read_view(), id)?;
        Ok(message.ok_or(Damage("a job's message is missing"))?)
    }

    pub(crate) fn claim(&self, id: JobClaimId) -> Result<Option<JobClaimRecord>, KvError> {
        claim(self.view.as_read_view(), id)
    }

    /// Returns a destination's record for modification.
    pub(crate) fn destination(
        &mut self,
        name: &Domain,
    ) -> Result<&mut QueueDestinationRecord, KvError> {
        if !self.changed_destinations.contains_key(name) {
            let stored = destination(self.view.as_read_view(), name)?;
            let record = stored.unwrap_or_default();
            self.changed_destinations.insert(name.clone(), (stored, record));
        }
        match self.changed_destinations.get_mut(name) {
            Some((_, record)) => Ok(record),
            None => Err(Damage("a destination is missing").into()),
        }
    }

    /// Adds a message. Its jobs are [added](QueueEdit::add_job) next.
    pub(crate) fn add_message(&mut self, record: &QueuedMessageRecord) -> QueuedMessageId {
        let id = QueuedMessageId(self.summary.next_message);
        self.summary.next_message += 1;
        self.summary.messages += 1;
        self.summary.bytes += u64::from(record.size);
        self.put_marker(key::message_age(record.envelope.received.0, id));
        self.put(key::message(id), record.encode());
        id
    }

    /// Replaces the record `old` of a message.
    pub(crate) fn change_message(
        &mut self,
        id: QueuedMessageId,
        old: &QueuedMessageRecord,
        new: &QueuedMessageRecord,
    ) {
        self.delete(key::message_age(old.envelope.received.0, id));
        self.put_marker(key::message_age(new.envelope.received.0, id));
        self.put(key::message(id), new.encode());
    }

    /// Stores an original with its queued bounce.
    pub(crate) fn keep_original(
        &mut self,
        bounce: QueuedMessageId,
        original: &OriginalRecord,
    ) -> Result<(), KvError> {
        self.put(key::original(bounce), original.encode());
        self.set_keeps_original(bounce, true)
    }

    /// Removes the original that a queued message keeps, if any. The caller takes over its body
    /// reference.
    pub(crate) fn take_original(
        &mut self,
        bounce: QueuedMessageId,
    ) -> Result<Option<OriginalRecord>, KvError> {
        let original = original(self.view.as_read_view(), bounce)?;
        if original.is_some() {
            self.delete(key::original(bounce));
            self.set_keeps_original(bounce, false)?;
        }
        Ok(original)
    }

    fn set_keeps_original(&mut self, bounce: QueuedMessageId, keeps: bool) -> Result<(), KvError> {
        let mut message = self.message(bounce)?;
        message.envelope.custody.keeps_original = keeps;
        self.put(key::message(bounce), message.encode());
        Ok(())
    }

    /// Updates the index and totals of undeliverable jobs, given the start of a job's hold before
    /// and after a change.
    fn index_undeliverable(
        &mut self,
        id: DeliveryJobId,
        old: Option<Timestamp>,
        new: Option<Timestamp>,
    ) -> Result<(), KvError> {
        if old == new {
            return Ok(());
        }
        let size = u64::from(self.message(id.message)?.size);
        let mut totals = undeliverable_totals(self.view.as_read_view())?;
        if let Some(since) = old {
            self.delete(key::undeliverable(since.0, id));
            totals.jobs = decrease_counter(totals.jobs, 1);
            totals.bytes = decrease_counter(totals.bytes, size);
        }
        if let Some(since) = new {
            self.put_marker(key::undeliverable(since.0, id));
            totals.jobs += 1;
            totals.bytes += size;
        }
        let key = vec![key::UNDELIVERABLE_TOTALS];
        match totals.jobs {
            0 => self.delete(key),
            _ => self.put(key, mailrook_kv::encode(&Versioned::V1(totals))),
        }
        Ok(())
    }

    pub(crate) fn add_job(
        &mut self,
        id: DeliveryJobId,
        record: &DeliveryJobRecord,
    ) -> Result<(), KvError> {
        self.summary.jobs += 1;
        self.destination(&record.destination)?.jobs += 1;
        match record.held {
            true => self.summary.held += 1,
            false => self.put_marker(key::waiting(&record.destination, record.due_ms, id)),
        }
        self.put(key::job(id), record.encode());
        self.index_undeliverable(id, None, record.undeliverable_since())
    }

    /// Replaces the record `old` of a job and updates the indexes.
    pub(crate) fn change_job(
        &mut self,
        id: DeliveryJobId,
        old: &DeliveryJobRecord,
        new: &DeliveryJobRecord,
    ) -> Result<(), KvError> {
        if old.is_waiting() {
            self.delete(key::waiting(&old.destination, old.due_ms, id));
        }
        if new.is_waiting() {
            self.put_marker(key::waiting(&new.destination, new.due_ms, id));
        }
        if old.claim != new.claim {
            if let Some(claim) = old.claim {
                self.release_job(claim, id, &old.destination)?;
            }
            if let Some(claim) = new.claim {
                self.put_marker(key::claimed(claim, id));
                self.destination(&new.destination)?.claimed += 1;
            }
        } else {
            // This updates the destination, which may be ready earlier now.
            self.destination(&new.destination)?;
        }
        self.summary.held =
            decrease_counter(self.summary.held + u64::from(new.held), u64::from(old.held));
        self.put(key::job(id), new.encode());
        self.index_undeliverable(id, old.undeliverable_since(), new.undeliverable_since())
    }

    /// Deletes a delivery job. Deleting a message's last job also deletes the message, and the
    /// original that it keeps.
    pub(crate) fn remove_job(
        &mut self,
        id: DeliveryJobId,
        old: &DeliveryJobRecord,
    ) -> Result<(), KvError> {
        if old.is_waiting() {
            self.delete(key::waiting(&old.destination, old.due_ms, id));
        }
        if let Some(claim) = old.claim {
            self.release_job(claim, id, &old.destination)?;
        }
        self.summary.jobs = decrease_counter(self.summary.jobs, 1);
        self.summary.held = decrease_counter(self.summary.held, u64::from(old.held));
        let destination = self.destination(&old.destination)?;
        destination.jobs = decrease_counter(destination.jobs, 1);
        self.delete(key::job(id));
        self.index_undeliverable(id, old.undeliverable_since(), None)?;
        let of = id.message;
        let mut message = self.message(of)?;
        message.jobs = decrease_counter(message.jobs, 1);
        if message.jobs > 0 {
            self.put(key::message(of), message.encode());
            return Ok(());
        }
        if message.envelope.custody.keeps_original
            && let Some(original) = self.take_original(of)?
        {
            body::release_reference(self.view, self.now, &original.message.hash)?;
        }
        self.summary.messages = decrease_counter(self.summary.messages, 1);
        self.summary.bytes = decrease_counter(self.summary.bytes, u64::from(message.size));
        self.delete(key::message_age(message.envelope.received.0, of));
        self.delete(key::message(of));
        body::release_reference(self.view, self.now, &message.hash).map(drop)
    }

    /// Removes a delivery job from its claim. Removing a claim's last job also deletes the claim.
    fn release_job(
        &mut self,
        id: JobClaimId,
        job: DeliveryJobId,
        destination: &Domain,
    ) -> Result<(), KvError> {
        self.delete(key::claimed(id, job));
        let destination = self.destination(destination)?;
        destination.claimed = decrease_counter(destination.claimed, 1);
        destination.is_full = false;
        let mut claim = self.claim(id)?.ok_or(Damage("a job's claim is missing"))?;
        claim.jobs = decrease_counter(claim.jobs, 1);
        if claim.jobs > 0 {
            self.put(key::claim(id), claim.encode());
        } else {
            self.delete(key::claim_expiry(claim.next_check_ms, id));
            self.delete(key::claim(id));
        }
        Ok(())
    }

    /// Returns the ID of a claim that is about to be [added](QueueEdit::add_claim).
    pub(crate) fn next_claim(&mut self) -> JobClaimId {
        let id = JobClaimId(self.summary.next_claim);
        self.summary.next_claim += 1;
        id
    }

    pub(crate) fn add_claim(&mut self, id: JobClaimId, record: &JobClaimRecord) {
        self.put_marker(key::claim_expiry(record.next_check_ms, id));
        self.put(key::claim(id), record.encode());
    }

    /// Updates a claim whose lease was extended or found to be expired.
    pub(crate) fn change_claim(&mut self, id: JobClaimId, mut record: JobClaimRecord) {
        self.delete(key::claim_expiry(record.next_check_ms, id));
        record.next_check_ms = match record.expiry_found_ms {
            Some(notice_ms) => notice_ms.saturating_add(millis(CLAIM_TAKEOVER_DELAY)),
            None => record.expires_ms,
        };
        self.add_claim(id, &record);
    }

    /// Releases all jobs of a claim, which deletes the claim. The jobs keep their due times.
    pub(crate) fn release_claim(&mut self, id: JobClaimId) -> Result<(), KvError> {
        let prefix = key::claimed_by(id);
        for key in first_keys(self.view.as_read_view(), &prefix, &prefix_end(&prefix), usize::MAX)?
        {
            let job_id = key::parse_job(&key)?;
            let old = self.job(job_id)?.ok_or(Damage("a claimed job is missing"))?;
            let new = DeliveryJobRecord { claim: None, ..old.clone() };
            self.change_job(job_id, &old, &new)?;
        }
        Ok(())
    }

    /// Due time of the first waiting job of a destination.
    fn first_due(&self, name: &Domain) -> Result<Option<i64>, KvError> {
        let prefix = key::waiting_for(name);
        let first = first_keys(self.view.as_read_view(), &prefix, &prefix_end(&prefix), 1)?;
        let Some(due) = first.first().and_then(|key| key.get(prefix.len()..)) else {
            return Ok(None);
        };
        // `parse_time` expects a key with a tag.
        let (due_ms, _) = key::parse_time(&[&[0], due].concat())?;
        Ok(Some(due_ms))
    }

    /// Writes the collected changes.
    pub(crate) fn commit(mut self) -> Result<(), KvError> {
        for (name, (before, mut record)) in std::mem::take(&mut self.changed_destinations) {
            record.backoff_until_ms = record.backoff_until_ms.filter(|until| *until > self.now);
            let due = self.first_due(&name)?;
            let was = record.ready_ms;
            record.ready_ms = due
                .filter(|_| !record.is_full)
                .map(|due| due.max(record.backoff_until_ms.unwrap_or(due)));
            if was != record.ready_ms {
                if let Some(was) = was {
                    self.delete(key::ready(was, &name));
                }
                if let Some(ready) = record.ready_ms {
                    self.put_marker(key::ready(ready, &name));
                }
            }
            if record.jobs == 0 {
                // The backoff is dropped together with the destination's last job.
                if before.is_some() {
                    self.delete(key::destination(&name));
                }
            } else if before != Some(record) {
                self.put(key::destination(&name), record.encode());
            }
        }
        if self.summary != self.before {
            let summary = self.summary;
            self.put(key::summary(), summary.encode());
        }
        Ok(())
    }
}
