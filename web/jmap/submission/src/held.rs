//! Delayed submissions: their records in a cluster-wide table, and cancellation (undo send).

use std::{collections::BTreeMap, time::Duration};

use mailrook_jmap::Id;
use mailrook_shared_state::{Codec, Swap, Table, table_ids::HELD_SUBMISSIONS};
use mailrook_store_api::{MailQueue, SharedTables, StoreError, shard::DeliveryJobAction};
use mailrook_types::{AccountId, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{envelope::Envelope, held_jobs::HeldJobs};

/// Retention of a delayed message's record after the message was sent.
const RETENTION: Duration = Duration::from_secs(86_400);

/// Maximum number of delayed messages listed.
const LISTED_MAX: u32 = 1_000;

/// Delayed submissions, by account and id. A record of a later version reads as absent.
const HELD: Table<HeldSubmission> =
    Table::new(HELD_SUBMISSIONS, Codec::VERSIONED).discarding_undecodable();

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct HeldSubmission {
    /// Properties that never change, as JSON.
    pub(crate) properties: String,
    /// Id under which the queued message appears in the mail log.
    pub(crate) log_id: String,
    pub(crate) send_at: Timestamp,
    pub(crate) is_canceled: bool,
}

impl HeldSubmission {
    fn expires(&self) -> Option<Timestamp> {
        Some(self.send_at.saturating_add(RETENTION))
    }

    pub(crate) fn undo_status(&self) -> &'static str {
        match self.is_canceled {
            true => "canceled",
            false if Timestamp::now() < self.send_at => "pending",
            false => "final",
        }
    }

    pub(crate) fn envelope(&self) -> Option<Envelope> {
        serde_json::from_value(self.to_object()["envelope"].take()).ok()
    }

    pub(crate) fn to_object(&self) -> Value {
        let mut object: Value = serde_json::from_str(&self.properties).unwrap_or_default();
        object["undoStatus"] = json!(self.undo_status());
        object
    }
}

/// Delayed submissions of an account, which can still be listed or canceled.
pub(crate) struct HeldSubmissions<'a> {
    pub(crate) tables: &'a dyn SharedTables,
    pub(crate) queue: &'a dyn MailQueue,
    pub(crate) account: AccountId,
}

impl HeldSubmissions<'_> {
    pub(crate) async fn list(&self) -> Result<BTreeMap<Id, HeldSubmission>, StoreError> {
        let prefix = self.account.0.to_be_bytes();
        let found = HELD.scan(self.tables, &prefix, LISTED_MAX).await?;
        let read = |(key, held): (Vec<u8>, HeldSubmission)| {
            let id = std::str::from_utf8(key.get(8..)?).ok()?;
            Some((Id::parse(id).ok()?, held))
        };
        Ok(found.rows.into_iter().filter_map(read).collect())
    }

    pub(crate) async fn get(&self, id: &Id) -> Result<Option<HeldSubmission>, StoreError> {
        HELD.get(self.tables, &self.key(id)).await
    }

    /// Records a submission before it is queued. Returns the record of an earlier attempt if there
    /// is one, so that all attempts use the same release time.
    pub(crate) async fn add(
        &self,
        id: &Id,
        held: HeldSubmission,
    ) -> Result<HeldSubmission, StoreError> {
        let put = HELD.compare_and_put(&self.key(id), None, &held, held.expires());
        Ok(match put.apply(self.tables).await? {
            Swap::Written => held,
            Swap::Conflict(earlier) => HELD.decode(earlier.as_deref())?.unwrap_or(held),
        })
    }

    pub(crate) async fn remove(&self, id: &Id) -> Result<(), StoreError> {
        if self.get(id).await?.is_some() {
            HELD.delete(&self.key(id)).apply(self.tables).await?;
        }
        Ok(())
    }

    /// Removes a delayed message from the queue. Returns false if it is too late to cancel.
    ///
    /// The queue decides atomically, and gives a retry the same result as long as it has the jobs.
    /// The jobs are therefore deleted only after the result is recorded.
    pub(crate) async fn take_back(
        &self,
        id: &Id,
        held: HeldSubmission,
    ) -> Result<bool, StoreError> {
        let jobs = HeldJobs::find(self.queue, self.account, &held.log_id).await?;
        if !held.is_canceled {
            if !jobs.recall().await? {
                // Another attempt may have deleted the jobs in the meantime.
                return Ok(self.get(id).await?.is_some_and(|now| now.is_canceled));
            }
            self.mark_canceled(id, held).await?;
        }
        jobs.change(DeliveryJobAction::Delete).await?;
        Ok(true)
    }

    /// Marks the record as canceled. A conflict is ignored, because the only other writer is
    /// another cancellation.
    pub(crate) async fn mark_canceled(
        &self,
        id: &Id,
        held: HeldSubmission,
    ) -> Result<(), StoreError> {
        let expected = Some(HELD.encode(&held));
        let canceled = HeldSubmission { is_canceled: true, ..held };
        let put = HELD.compare_and_put(&self.key(id), expected, &canceled, canceled.expires());
        put.apply(self.tables).await.map(drop)
    }

    fn key(&self, id: &Id) -> Vec<u8> {
        [&self.account.0.to_be_bytes(), id.as_str().as_bytes()].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_submission_v1_stays_readable() {
        let sample = b"\0\x02{}\x01q\x02\x01";
        let held = HELD.decode(Some(sample)).unwrap().unwrap();
        assert_eq!((&*held.properties, &*held.log_id), ("{}", "q"));
        assert!(held.is_canceled);
        assert_eq!(HELD.encode(&held), sample);
    }
}
