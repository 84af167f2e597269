//! Submissions that are held back: their records in a cluster-wide table, and how one is taken back.

use std::{collections::BTreeMap, time::Duration};

use mailrook_jmap::Id;
use mailrook_store_api::{
    MailQueue, SharedTables, StoreError,
    shard::{DeliveryJobAction, SharedTableOp, SharedTableReply},
    table_ids::HELD_SUBMISSIONS,
};
use mailrook_types::{AccountId, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::held_jobs::HeldJobs;

/// Time for which a held message is remembered after it was sent.
const RETENTION: Duration = Duration::from_secs(86_400);

/// Held messages that are listed.
const LISTED_MAX: u32 = 1_000;

/// Time before the release in which a message can no longer be taken back: a runner may have it already.
const RELEASE_MARGIN: Duration = Duration::from_secs(1);

/// Versions of a held message in the table.
#[derive(Serialize, Deserialize)]
enum StoredSubmission {
    V1(HeldSubmission),
    /// It is being taken back, and had so many jobs before its time.
    StoppingV1(HeldSubmission, usize),
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct HeldSubmission {
    /// Properties that never change, as JSON.
    pub(crate) properties: String,
    /// Name of the message in the queue.
    pub(crate) log_id: String,
    pub(crate) send_at: Timestamp,
    pub(crate) is_canceled: bool,
}

impl StoredSubmission {
    /// Reads a record; one of a newer program is unknown.
    fn decode(value: &[u8]) -> Option<StoredSubmission> {
        mailrook_kv::decode(value).ok()
    }

    fn held(&self) -> &HeldSubmission {
        let (StoredSubmission::V1(held) | StoredSubmission::StoppingV1(held, _)) = self;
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
            false if self.can_cancel() => "pending",
            false => "final",
        }
    }

    fn can_cancel(&self) -> bool {
        Timestamp::now().saturating_add(RELEASE_MARGIN) < self.send_at
    }

    pub(crate) fn to_object(&self) -> Value {
        let mut object: Value = serde_json::from_str(&self.properties).unwrap_or_default();
        object["undoStatus"] = json!(self.undo_status());
        object
    }
}

/// Held submissions of an account.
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
        Ok(self.read(id).await?.map(|stored| stored.held().clone()))
    }

    /// Records a submission before it is queued. Returns the record of an earlier try if there is one, so that all
    /// tries name the same time.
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
        self.update(id, SharedTableOp::Delete).await.map(drop)
    }

    /// Removes a message from the queue; false if it is too late.
    ///
    /// A try may break off after any step, and the next one come after the message's time. So the jobs are counted
    /// first, then stopped, and deleted only when the record says that all of them were.
    pub(crate) async fn take_back(&self, id: &Id) -> Result<bool, StoreError> {
        let Some(stored) = self.read(id).await? else {
            return Ok(false);
        };
        let mut held = stored.held().clone();
        let jobs = HeldJobs::find(self.queue, self.account, &held.log_id).await?;
        if !held.is_canceled {
            let count = match stored {
                StoredSubmission::StoppingV1(_, count) => count,
                StoredSubmission::V1(_) if held.can_cancel() && jobs.count() > 0 => {
                    let stopping = StoredSubmission::StoppingV1(held.clone(), jobs.count());
                    self.replace(id, &stored, &stopping).await?;
                    jobs.count()
                }
                StoredSubmission::V1(_) => return Ok(false),
            };
            let stopping = StoredSubmission::StoppingV1(held.clone(), count);
            held.is_canceled = jobs.stop().await? == count;
            if !held.is_canceled {
                // Somebody has it, or is about to: so all get it.
                jobs.change(DeliveryJobAction::Unhold).await?;
                // A later try must not take the remaining jobs for all.
                held.send_at = held.send_at.min(Timestamp::now());
            }
            self.replace(id, &stopping, &StoredSubmission::V1(held.clone()))
                .await?;
        }
        if held.is_canceled {
            jobs.change(DeliveryJobAction::Delete).await?;
        }
        Ok(held.is_canceled)
    }

    fn key(&self, id: &Id) -> Vec<u8> {
        [&self.account.0.to_be_bytes(), id.as_str().as_bytes()].concat()
    }

    async fn read(&self, id: &Id) -> Result<Option<StoredSubmission>, StoreError> {
        let value = self.tables.get(HELD_SUBMISSIONS, self.key(id)).await?;
        Ok(value.as_deref().and_then(StoredSubmission::decode))
    }

    /// Changes a record, unless another try has done so meanwhile.
    async fn replace(
        &self,
        id: &Id,
        old: &StoredSubmission,
        new: &StoredSubmission,
    ) -> Result<(), StoreError> {
        let put = SharedTableOp::CompareAndPut {
            expected: Some(mailrook_kv::encode(old)),
            value: mailrook_kv::encode(new),
            expires: new.expires(),
        };
        match self.update(id, put).await? {
            Some(SharedTableReply::Done(_)) => Ok(()),
            _ => Err(StoreError::Unavailable(
                "another request is taking the message back".to_owned(),
            )),
        }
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
