//! Delayed submissions: their records in a cluster-wide table, and cancellation (undo send).

use std::{collections::BTreeMap, time::Duration};

use mailrook_jmap::Id;
use mailrook_store_api::{
    MailQueue, SharedTables, StoreError,
    shard::{SharedTableOp, SharedTableReply},
    table_ids::HELD_SUBMISSIONS,
};
use mailrook_types::{AccountId, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::held_jobs::HeldJobs;

/// Retention of a delayed message's record after the message was sent.
const RETENTION: Duration = Duration::from_secs(86_400);

/// Maximum number of delayed messages listed.
const LISTED_MAX: u32 = 1_000;

/// Versioned table record of a delayed submission.
#[derive(Serialize, Deserialize)]
enum StoredSubmission {
    V1(HeldSubmission),
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct HeldSubmission {
    /// Properties that never change, as JSON.
    pub(crate) properties: String,
    /// Id under which the queued message appears in the mail log.
    pub(crate) log_id: String,
    pub(crate) send_at: Timestamp,
    pub(crate) is_canceled: bool,
}

impl StoredSubmission {
    /// Decodes a record. Returns `None` for one written by a newer version.
    fn decode(value: &[u8]) -> Option<StoredSubmission> {
        mailrook_kv::decode(value).ok()
    }

    fn held(&self) -> &HeldSubmission {
        let StoredSubmission::V1(held) = self;
        held
    }

    fn expires(&self) -> Option<Timestamp> {
        Some(self.held().send_at.saturating_add(RETENTION))
    }
}

impl HeldSubmission {
    pub(crate) fn undo_status(&self) -> &'static str {
        match self.is_canceled {
            true => "canceled",
            false if Timestamp::now() < self.send_at => "pending",
            false => "final",
        }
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
        let prefix = self.account.0.to_be_bytes().to_vec();
        let found = self.tables.scan(HELD_SUBMISSIONS, prefix, LISTED_MAX);
        let read = |(key, value): (Vec<u8>, Vec<u8>)| {
            let id = std::str::from_utf8(key.get(8..)?).ok()?;
            let stored = StoredSubmission::decode(&value)?;
            Some((Id::parse(id).ok()?, stored.held().clone()))
        };
        Ok(found.await?.into_iter().filter_map(read).collect())
    }

    pub(crate) async fn get(&self, id: &Id) -> Result<Option<HeldSubmission>, StoreError> {
        let value = self.tables.get(HELD_SUBMISSIONS, self.key(id)).await?;
        let stored = value.as_deref().and_then(StoredSubmission::decode);
        Ok(stored.map(|stored| stored.held().clone()))
    }

    /// Records a submission before it is queued. Returns the record of an earlier attempt if there
    /// is one, so that all attempts use the same release time.
    pub(crate) async fn add(
        &self,
        id: &Id,
        held: HeldSubmission,
    ) -> Result<HeldSubmission, StoreError> {
        let new = StoredSubmission::V1(held);
        let put = SharedTableOp::CompareAndPut {
            expected: None,
            value: mailrook_kv::encode(&new),
            expires: new.expires(),
        };
        let earlier = match self.update(id, put).await? {
            Some(SharedTableReply::Mismatch(Some(earlier))) => StoredSubmission::decode(&earlier),
            _ => None,
        };
        Ok(earlier.unwrap_or(new).held().clone())
    }

    pub(crate) async fn remove(&self, id: &Id) -> Result<(), StoreError> {
        if self.get(id).await?.is_some() {
            self.update(id, SharedTableOp::Delete).await?;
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
        jobs.delete().await?;
        Ok(true)
    }

    /// Marks the record as canceled. A conflict is ignored, because the only other writer is
    /// another cancellation.
    async fn mark_canceled(&self, id: &Id, held: HeldSubmission) -> Result<(), StoreError> {
        let canceled = StoredSubmission::V1(HeldSubmission {
            is_canceled: true,
            ..held.clone()
        });
        let put = SharedTableOp::CompareAndPut {
            expected: Some(mailrook_kv::encode(&StoredSubmission::V1(held))),
            value: mailrook_kv::encode(&canceled),
            expires: canceled.expires(),
        };
        self.update(id, put).await.map(drop)
    }

    fn key(&self, id: &Id) -> Vec<u8> {
        [&self.account.0.to_be_bytes(), id.as_str().as_bytes()].concat()
    }

    async fn update(
        &self,
        id: &Id,
        change: SharedTableOp,
    ) -> Result<Option<SharedTableReply>, StoreError> {
        let changes = vec![(HELD_SUBMISSIONS, self.key(id), change)];
        Ok(self.tables.update(changes).await?.pop())
    }
}
