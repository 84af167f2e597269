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
use mailrook_store_api::{
    SharedTables, StoreError,
    shard::{SharedTableOp, SharedTableReply, limits::TABLE_ENTRY_BYTES_MAX},
    table_ids::JMAP_ANSWERS,
};
use mailrook_types::{AccountId, Timestamp};
use serde::{Deserialize, Serialize};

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
        RequestIdentity {
            digest: *hasher.finalize().as_bytes(),
            has_idempotency_key: idempotency_key.is_some(),
        }
    }

    fn expires(self) -> Timestamp {
        Timestamp::now().saturating_add(match self.has_idempotency_key {
            true => RETENTION,
            false => UNANSWERED_RETENTION,
        })
    }
}

impl RequestAttempt {
    fn from_entry(identity: RequestIdentity, entry: Vec<u8>) -> Result<RequestAttempt, StoreError> {
        let StoredRequest::V1 { key, response } =
            mailrook_kv::decode(&entry).map_err(|error| StoreError::Internal(error.to_string()))?;
        Ok(RequestAttempt {
            identity,
            key,
            response,
            entry: Some(entry),
        })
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
        let mut attempt = RequestAttempt {
            identity,
            key: identity.digest,
            response: None,
            entry: None,
        };
        let earlier = if identity.has_idempotency_key {
            self.tables
                .get(JMAP_ANSWERS, identity.digest.to_vec())
                .await?
        } else {
            getrandom::fill(&mut attempt.key).map_err(|error| {
                StoreError::Internal(format!("the random number generator failed: {error}"))
            })?;
            let entry = attempt.encode(None);
            match self
                .replace(&attempt, entry.clone(), identity.expires())
                .await
            {
                Ok(SharedTableReply::Mismatch(earlier)) => earlier,
                Ok(_) => Some(entry),
                // Run the request anyway: it may free space, or else must report the full disk to
                // the client.
                Err(StoreError::Full(_)) => None,
                Err(error) => return Err(error),
            }
        };
        earlier.map_or(Ok(attempt), |entry| {
            RequestAttempt::from_entry(identity, entry)
        })
    }

    /// Stores the response for a retry, unless another attempt has changed the entry.
    pub(super) async fn keep(
        &self,
        attempt: &RequestAttempt,
        response: &[u8],
    ) -> Result<(), StoreError> {
        let entry = attempt.encode(Some(response));
        match self
            .replace(attempt, entry, attempt.identity.expires())
            .await
        {
            Ok(_) | Err(StoreError::Full(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Ends a request just before its response is sent, so that identical bytes count as a new
    /// request from now on. Returns false if another attempt ended it first, which means that two
    /// clients were waiting and this was not a retry.
    pub(super) async fn end(&self, attempt: &mut RequestAttempt) -> Result<bool, StoreError> {
        // A request that started on a full disk has no entry.
        while attempt.entry.is_some() {
            // An already expired entry is not written, so this is a conditional delete.
            let result = self.replace(attempt, Vec::new(), Timestamp(0)).await;
            if let Ok(SharedTableReply::Mismatch(found)) = result {
                let found = found.map(|entry| RequestAttempt::from_entry(attempt.identity, entry));
                match found.transpose()? {
                    // An attempt whose client disconnected has stored its response.
                    Some(found) if found.key == attempt.key => attempt.entry = found.entry,
                    _ => return Ok(false),
                }
                continue;
            }
            attempt.entry = None;
            if let Err(StoreError::Full(_)) = result {
                self.update(attempt.identity.digest, SharedTableOp::Delete)
                    .await?;
            } else {
                result?;
            }
        }
        Ok(true)
    }

    /// Compare-and-swap on the request's entry, against the value that the attempt last saw.
    async fn replace(
        &self,
        attempt: &RequestAttempt,
        value: Vec<u8>,
        expires: Timestamp,
    ) -> Result<SharedTableReply, StoreError> {
        let change = SharedTableOp::CompareAndPut {
            expected: attempt.entry.clone(),
            value,
            expires: Some(expires),
        };
        let changes = vec![(JMAP_ANSWERS, attempt.identity.digest.to_vec(), change)];
        let reply = self.tables.update(changes).await?.pop();
        reply.ok_or_else(|| {
            StoreError::Internal(
                "the store returned no result for a cluster-wide table update".to_owned(),
            )
        })
    }

    /// Returns the stored responses of a method call from an earlier run of its request. `key` is
    /// its [`call_key`](mailrook_jmap::CallContext::call_key).
    pub(super) async fn find_call(
        &self,
        key: [u8; 32],
    ) -> Result<Option<Vec<Invocation>>, StoreError> {
        let Some(stored) = self.tables.get(JMAP_ANSWERS, key.to_vec()).await? else {
            return Ok(None);
        };
        let damaged = |error: &dyn std::fmt::Display| StoreError::Internal(error.to_string());
        let StoredCall::V1(json) = mailrook_kv::decode(&stored).map_err(|error| damaged(&error))?;
        let responses: Vec<(String, _)> =
            serde_json::from_slice(&json).map_err(|error| damaged(&error))?;
        let response = |(name, arguments)| Invocation {
            name,
            arguments,
            call_id: String::new(),
        };
        Ok(Some(responses.into_iter().map(response).collect()))
    }

    /// Stores a call's responses for a rerun of its request, unless they are too large.
    pub(super) async fn keep_call(
        &self,
        key: [u8; 32],
        responses: &[Invocation],
    ) -> Result<(), StoreError> {
        let pairs: Vec<_> = responses
            .iter()
            .map(|of| (&of.name, &of.arguments))
            .collect();
        // Cannot fail: all map keys are strings.
        let json = serde_json::to_vec(&pairs).unwrap_or_default();
        if json.len() > ANSWER_BYTES_MAX {
            return Ok(());
        }
        let change = SharedTableOp::Put {
            value: mailrook_kv::encode(&StoredCall::V1(json)),
            expires: Some(Timestamp::now().saturating_add(RETENTION)),
        };
        self.update(key, change).await
    }

    async fn update(&self, key: [u8; 32], change: SharedTableOp) -> Result<(), StoreError> {
        let change = (JMAP_ANSWERS, key.to_vec(), change);
        match self.tables.update(vec![change]).await {
            // On a full disk the response is recomputed, like an oversized one. The client must
            // learn of the full disk.
            Ok(_) | Err(StoreError::Full(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
