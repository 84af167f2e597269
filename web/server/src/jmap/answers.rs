//! Answers that clients may not have seen, so that a request that is sent again creates nothing twice.
//!
//! A request that may create something is known by its account and its bytes. Its answer is kept in a cluster-wide table
//! before it is sent: the same request gets the same answer then, from any node. If a node dies before that, the request
//! is carried out again under the same [key](mailrook_jmap::CallContext::creation_key), by which the store knows what it
//! has created already. Once the client has shown that it saw the answer, the same bytes are a new request, with another
//! key.

use std::{sync::Arc, time::Duration};

use mailrook_jmap::Invocation;
use mailrook_store_api::{
    SharedTables, StoreError,
    shard::{SharedTableOp, limits::TABLE_ENTRY_BYTES_MAX},
    table_ids::JMAP_ANSWERS,
};
use mailrook_types::{AccountId, Timestamp};
use serde::{Deserialize, Serialize};

/// Time for which a request is known: as long as the store knows the deliveries that it made.
const RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);

/// Largest answer that is kept. A larger one is made again, without creating anything again.
const ANSWER_BYTES_MAX: usize = TABLE_ENTRY_BYTES_MAX - 1024;

/// Versions of a stored answer.
#[derive(Serialize, Deserialize)]
enum StoredAnswer {
    V1 {
        /// Number of earlier requests of the same bytes whose answers were seen.
        generation: u32,
        /// The answer; `None` once the client has seen it.
        #[serde(with = "serde_bytes")]
        response: Option<Vec<u8>>,
    },
}

/// Versions of the stored responses to one call.
#[derive(Serialize, Deserialize)]
enum StoredCall {
    /// JSON: for each response its name and its arguments.
    V1(#[serde(with = "serde_bytes")] Vec<u8>),
}

/// Kept answers of all requests.
#[derive(Clone)]
pub(crate) struct AnswerStore {
    tables: Arc<dyn SharedTables>,
}

/// Request that is carried out, or was.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RequestAttempt {
    /// Digest of account and bytes.
    digest: [u8; 32],
    generation: u32,
    /// Entry that was there before.
    earlier: Option<Vec<u8>>,
}

/// A request as the store knows it.
pub(super) enum KnownRequest {
    /// It has to be carried out.
    New(RequestAttempt),
    /// It was answered, and the client may not know.
    Answered(RequestAttempt, Vec<u8>),
}

impl RequestAttempt {
    /// Key for what the request creates.
    pub(super) fn key(&self) -> [u8; 32] {
        let mut hasher = blake3::Hasher::new_keyed(&self.digest);
        hasher.update(&self.generation.to_be_bytes());
        *hasher.finalize().as_bytes()
    }

    fn entry(&self, response: Option<Vec<u8>>) -> Vec<u8> {
        mailrook_kv::encode(&StoredAnswer::V1 {
            generation: self.generation,
            response,
        })
    }

    /// True if this is the digest of the request.
    pub(super) fn has_digest(&self, digest: &[u8; 32]) -> bool {
        self.digest == *digest
    }
}

impl AnswerStore {
    pub(super) fn new(tables: Arc<dyn SharedTables>) -> AnswerStore {
        AnswerStore { tables }
    }

    /// Digest under which a request is known.
    pub(super) fn digest(account: AccountId, body: &[u8]) -> [u8; 32] {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&account.0.to_be_bytes());
        hasher.update(body);
        *hasher.finalize().as_bytes()
    }

    /// Looks a request up that may create something.
    pub(super) async fn find(&self, digest: [u8; 32]) -> Result<KnownRequest, StoreError> {
        let stored = self.tables.get(JMAP_ANSWERS, digest.to_vec()).await?;
        let known = stored.as_deref().map(mailrook_kv::decode).transpose();
        let known = known.map_err(|error| StoreError::Internal(error.to_string()))?;
        let attempt = |generation| RequestAttempt {
            digest,
            generation,
            earlier: stored,
        };
        Ok(match known {
            None => KnownRequest::New(attempt(0)),
            Some(StoredAnswer::V1 {
                generation,
                response: Some(response),
            }) => KnownRequest::Answered(attempt(generation), response),
            Some(StoredAnswer::V1 {
                generation,
                response: None,
            }) => KnownRequest::New(attempt(generation.saturating_add(1))),
        })
    }

    /// Keeps the answer to a request until the client has seen it. If the same request was answered elsewhere
    /// meanwhile, that answer stays: the client may have seen it already.
    pub(super) async fn keep(
        &self,
        attempt: &RequestAttempt,
        response: &[u8],
    ) -> Result<(), StoreError> {
        if response.len() > ANSWER_BYTES_MAX {
            return Ok(());
        }
        let change = SharedTableOp::CompareAndPut {
            expected: attempt.earlier.clone(),
            value: attempt.entry(Some(response.to_vec())),
            expires: Some(Timestamp::now().saturating_add(RETENTION)),
        };
        self.update(attempt.digest, change).await
    }

    /// Responses that a call had in an earlier run of its request. `key` is its
    /// [`call_key`](mailrook_jmap::CallContext::call_key).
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

    /// Keeps the responses to a call for another run of its request, unless they are too long.
    pub(super) async fn keep_call(
        &self,
        key: [u8; 32],
        responses: &[Invocation],
    ) -> Result<(), StoreError> {
        let pairs: Vec<_> = responses
            .iter()
            .map(|of| (&of.name, &of.arguments))
            .collect();
        // Maps with text as keys, and nothing that could fail.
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

    /// Records that the client has seen the answer.
    pub(crate) async fn confirm(&self, attempt: &RequestAttempt) -> Result<(), StoreError> {
        let change = SharedTableOp::Put {
            value: attempt.entry(None),
            expires: Some(Timestamp::now().saturating_add(RETENTION)),
        };
        self.update(attempt.digest, change).await
    }

    async fn update(&self, key: [u8; 32], change: SharedTableOp) -> Result<(), StoreError> {
        let change = (JMAP_ANSWERS, key.to_vec(), change);
        match self.tables.update(vec![change]).await {
            // An answer without room is made again, as one that is too long: the client has to hear of the full disk.
            Ok(_) | Err(StoreError::Full(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
