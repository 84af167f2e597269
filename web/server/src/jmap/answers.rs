//! Idempotency for JMAP requests, so that a retry creates nothing twice.
//!
//! A request that may create something runs under a
//! [key](mailrook_jmap::CallContext::creation_key), by which the store recognizes objects that it
//! has already created. A retry on any node gets the same key or the stored response.
//!
//! - With an `Idempotency-Key`, the same account, key and bytes are always a retry.
//! - Without one, the same account and bytes are a retry only until a response is sent. The table entry is removed
//!   *before* that: if the node dies in between, the result is a duplicate and not a loss.

use std::{sync::Arc, time::Duration};

use mailrook_jmap::Invocation;
use mailrook_shared_state::{Change, Codec, Swap, Table, table_ids::JMAP_ANSWERS};
use mailrook_store_api::{SharedTables, StoreError, shard::limits::TABLE_ENTRY_BYTES_MAX};
use mailrook_types::{AccountId, Timestamp};
use serde::{Deserialize, Serialize};

use super::account_row::random_bytes;

/// Encoded [`StoredRequest`]s, by digest. An attempt keeps the bytes for its next compare-and-swap.
const REQUESTS: Table<Vec<u8>> = Table::new(JMAP_ANSWERS, Codec::BYTES);

/// Responses to method calls, by call key.
const CALLS: Table<StoredCall> = Table::new(JMAP_ANSWERS, Codec::POSTCARD);

/// Retention of the record of a request with an `Idempotency-Key`: as long as the store
/// deduplicates its deliveries.
const RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);

/// Retention of the record of an unanswered request without an `Idempotency-Key`. Clients retry
/// within minutes; an identical request the next day is more likely a daily report.
const UNANSWERED_RETENTION: Duration = Duration::from_secs(3600);

/// Maximum size of a stored response. A larger one is recomputed, without creating anything again.
const ANSWER_BYTES_MAX: usize = TABLE_ENTRY_BYTES_MAX - 1024;

/// Versioned table record of a JMAP request, kept to recognize retries.
#[derive(Serialize, Deserialize)]
enum StoredRequest {
    V1 {
        key: [u8; 32],
        #[serde(with = "serde_bytes")]
        response: Option<Vec<u8>>,
    },
}

/// Versioned table record of the responses to one method call.
#[derive(Serialize, Deserialize)]
enum StoredCall {
    /// Version 1: JSON with the name and the arguments of each response.
    V1(#[serde(with = "serde_bytes")] Vec<u8>),
}

/// Stored responses for retries.
#[derive(Clone)]
pub(super) struct AnswerStore {
    tables: Arc<dyn SharedTables>,
}

/// Identity of a request, which its retries share.
#[derive(Clone, Copy, Debug)]
pub(super) struct RequestIdentity {
    digest: [u8; 32],
    pub(super) has_idempotency_key: bool,
    /// Expiry of the entries that this attempt writes.
    expires: Timestamp,
}

/// One attempt of a request.
pub(super) struct RequestAttempt {
    identity: RequestIdentity,
    /// Idempotency key for the objects that the request creates.
    pub(super) key: [u8; 32],
    /// Response of an earlier attempt.
    pub(super) response: Option<Vec<u8>>,
    /// Last observed value of the table entry.
    entry: Option<Vec<u8>>,
}

impl RequestIdentity {
    pub(super) fn new(
        account: AccountId,
        idempotency_key: Option<&[u8]>,
        body: &[u8],
    ) -> RequestIdentity {
        let mut hasher = blake3::Hasher::new_derive_key("mailrook JMAP request 2");
        hasher.update(&account.0.to_be_bytes());
        hasher.update(blake3::hash(idempotency_key.unwrap_or_default()).as_bytes());
        hasher.update(body);
        let retention = if idempotency_key.is_some() { RETENTION } else { UNANSWERED_RETENTION };
        RequestIdentity {
            expires: Timestamp::now().saturating_add(retention),
            digest: *hasher.finalize().as_bytes(),
            has_idempotency_key: idempotency_key.is_some(),
        }
    }
}

impl RequestAttempt {
    fn from_entry(identity: RequestIdentity, entry: Vec<u8>) -> Result<RequestAttempt, StoreError> {
        let StoredRequest::V1 { key, response } =
            mailrook_kv::decode(&entry).map_err(|error| StoreError::Internal(error.to_string()))?;
        Ok(RequestAttempt { identity, key, response, entry: Some(entry) })
    }

    fn encode(&self, response: Option<&[u8]>) -> Vec<u8> {
        let response = response.filter(|response| response.len() <= ANSWER_BYTES_MAX);
        mailrook_kv::encode(&StoredRequest::V1 {
            key: self.key,
            response: response.map(<[u8]>::to_vec),
        })
    }
}

impl AnswerStore {
    pub(super) fn new(tables: Arc<dyn SharedTables>) -> AnswerStore {
        AnswerStore { tables }
    }

    /// Starts a new request, or joins the request that this one retries.
    pub(super) async fn begin(
        &self,
        identity: RequestIdentity,
    ) -> Result<RequestAttempt, StoreError> {
        let mut attempt =
            RequestAttempt { identity, key: identity.digest, response: None, entry: None };
        let earlier = if identity.has_idempotency_key {
            REQUESTS.get(&*self.tables, &identity.digest).await?
        } else {
            attempt.key = random_bytes()?;
            match Self::replacement(&attempt, None).apply(&*self.tables).await {
                Ok(Swap::Conflict(earlier)) => earlier,
                Ok(Swap::Written) => Some(attempt.encode(None)),
                // Run the request anyway: it may free space, or else must report the full disk to
                // the client.
                Err(StoreError::Full(_)) => None,
                Err(error) => return Err(error),
            }
        };
        earlier.map_or(Ok(attempt), |entry| RequestAttempt::from_entry(identity, entry))
    }

    /// Stores the response for a retry, unless another attempt has changed the entry.
    pub(super) async fn keep(
        &self,
        attempt: &RequestAttempt,
        response: &[u8],
    ) -> Result<(), StoreError> {
        let change = Self::replacement(attempt, Some(response));
        self.update(change.ignore_result()).await
    }

    /// Ends a request just before its response is sent, so that identical bytes count as a new
    /// request from now on. Returns false if another attempt ended it first, which means that two
    /// clients were waiting and this was not a retry.
    pub(super) async fn end(&self, attempt: &mut RequestAttempt) -> Result<bool, StoreError> {
        // A request that started on a full disk has no entry.
        while let Some(entry) = attempt.entry.clone() {
            let delete = REQUESTS.compare_and_delete(&attempt.identity.digest, entry);
            let result = delete.apply(&*self.tables).await;
            if let Ok(Swap::Conflict(found)) = result {
                let found = found.map(|entry| RequestAttempt::from_entry(attempt.identity, entry));
                match found.transpose()? {
                    // An attempt whose client disconnected has stored its response.
                    Some(found) if found.key == attempt.key => attempt.entry = found.entry,
                    Some(_) => return Ok(false),
                    None => return self.expires_at_once(attempt).await,
                }
                continue;
            }
            attempt.entry = None;
            if let Err(StoreError::Full(_)) = result {
                self.update(REQUESTS.delete(&attempt.identity.digest)).await?;
            } else {
                result.map(drop)?;
            }
        }
        Ok(true)
    }

    /// True if the log time is so far ahead that the attempt's entry expires as it is written. Its
    /// absence is then no sign of another attempt. One commit writes and deletes it.
    async fn expires_at_once(&self, attempt: &mut RequestAttempt) -> Result<bool, StoreError> {
        attempt.entry = None;
        let delete = REQUESTS.compare_and_delete(&attempt.identity.digest, attempt.encode(None));
        let swaps = vec![Self::replacement(attempt, None), delete];
        let swaps = Change::apply_all(&*self.tables, swaps).await?;
        Ok(matches!(swaps[..], [Swap::Written, Swap::Conflict(None)]))
    }

    /// Builds a compare-and-swap on the request's entry, against the value that the attempt last saw.
    fn replacement(attempt: &RequestAttempt, response: Option<&[u8]>) -> Change<Swap> {
        let (identity, expected) = (attempt.identity, attempt.entry.clone());
        let entry = attempt.encode(response);
        REQUESTS.compare_and_put(&identity.digest, expected, &entry, Some(identity.expires))
    }

    /// Returns the stored responses of a method call from an earlier run of its request. `key` is
    /// its [`call_key`](mailrook_jmap::CallContext::call_key).
    pub(super) async fn find_call(
        &self,
        key: [u8; 32],
    ) -> Result<Option<Vec<Invocation>>, StoreError> {
        let Some(StoredCall::V1(json)) = CALLS.get(&*self.tables, &key).await? else {
            return Ok(None);
        };
        let responses: Vec<(String, _)> = serde_json::from_slice(&json)
            .map_err(|error| StoreError::Internal(error.to_string()))?;
        let response = |(name, arguments)| Invocation { name, arguments, call_id: String::new() };
        Ok(Some(responses.into_iter().map(response).collect()))
    }

    /// Stores a call's responses for a rerun of its request, unless they are too large.
    pub(super) async fn keep_call(
        &self,
        key: [u8; 32],
        responses: &[Invocation],
    ) -> Result<(), StoreError> {
        let pairs: Vec<_> = responses.iter().map(|of| (&of.name, &of.arguments)).collect();
        // Cannot fail: all map keys are strings.
        let json = serde_json::to_vec(&pairs).unwrap_or_default();
        if json.len() > ANSWER_BYTES_MAX {
            return Ok(());
        }
        let expires = Some(Timestamp::now().saturating_add(RETENTION));
        self.update(CALLS.put(&key, &StoredCall::V1(json), expires)).await
    }

    async fn update(&self, change: Change<()>) -> Result<(), StoreError> {
        match change.apply(&*self.tables).await {
            // On a full disk the response is recomputed, like an oversized one. The client must
            // learn of the full disk.
            Ok(()) | Err(StoreError::Full(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use mailrook_store_memory::MemoryCluster;

    use super::*;

    #[tokio::test]
    async fn request_runs_once_although_the_log_time_is_ahead() {
        let store = Arc::new(MemoryCluster::new());
        let answers = AnswerStore::new(store.clone());
        // The time jumps during the first request, and is ahead before the second.
        for _ in 0..2 {
            let identity = RequestIdentity::new(AccountId(1), None, b"");
            let mut attempt = answers.begin(identity).await.unwrap();
            store.advance_log_time(2 * UNANSWERED_RETENTION);
            assert!(answers.end(&mut attempt).await.unwrap());
        }
    }

    #[test]
    fn stored_request_v1_stays_readable() {
        let sample = [&[0][..], &[7; 32], &[1, 2], b"{}"].concat();
        let identity = RequestIdentity::new(AccountId(1), None, b"");
        let attempt = RequestAttempt::from_entry(identity, sample.clone()).unwrap();
        assert_eq!(attempt.key, [7; 32]);
        assert_eq!(attempt.response.as_deref(), Some(&b"{}"[..]));
        assert_eq!(attempt.encode(Some(b"{}")), sample);
    }
}
