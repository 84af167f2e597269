//! Fencing between the attempts of one submission, so that a refusal guarantees that no attempt
//! sends the message.
//!
//! An attempt may stall in a filter while the client retries on another node and is refused there.
//! Each attempt therefore updates one table entry by compare-and-set, either before it stores the
//! message or before it reports a refusal, and the first update wins. On a full disk no entry can
//! be created, and attempts proceed without the fence.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::FutureExt;
use mailrook_shared_state::{Codec, Swap, Table, table_ids::HELD_SUBMISSIONS};
use mailrook_smtp_server::SubmissionFence;
use mailrook_store_api::{SharedTables, StoreError, StoreFuture, shard::DeduplicationKey};
use mailrook_types::Timestamp;
use serde::{Deserialize, Serialize};

/// States of submissions, by [`KEY_PREFIX`] and idempotency key.
const STATES: Table<SubmissionState> = Table::new(HELD_SUBMISSIONS, Codec::POSTCARD);

/// Key prefix of the fencing entries in the table. Keys of held submissions start with an account
/// id, and no account id is large enough to collide with this prefix.
const KEY_PREFIX: &[u8; 8] = b"attempt/";

/// Maximum time that a submission attempt may spend storing the message: the store's delivery
/// timeout. A retry cannot be refused until then.
const STORING_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// Retention of a submission's outcome: as long as the store recognizes its idempotency key.
const OUTCOME_RETENTION: Duration = Duration::from_secs(7 * 86_400);

/// State of a submission. It is stored, so variants are only appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SubmissionState {
    /// One attempt has passed the fencing check and is storing the message.
    Storing,
    /// Several attempts have passed the fencing check and are storing the message.
    StoringConcurrently,
    /// The message is sent or queued.
    Stored,
    /// The submission was refused; no attempt may store the message.
    Refused,
}

/// Fencing state of one submission attempt.
pub(crate) struct AttemptFence {
    tables: Arc<dyn SharedTables>,
    key: Vec<u8>,
    /// True if this attempt has set [`SubmissionState::Storing`].
    is_first: AtomicBool,
}

impl AttemptFence {
    pub(crate) fn new(tables: Arc<dyn SharedTables>, key: &DeduplicationKey) -> AttemptFence {
        AttemptFence {
            tables,
            key: [&KEY_PREFIX[..], &key.0].concat(),
            is_first: AtomicBool::new(false),
        }
    }

    /// Refuses the submission, unless another attempt has passed the fence. Returns the resulting state.
    pub(crate) async fn refuse(&self) -> Result<SubmissionState, StoreError> {
        let mut state = STATES.get(&*self.tables, &self.key).await?;
        // States only advance, so this ends after a few rounds.
        loop {
            match state {
                None => {}
                Some(SubmissionState::Storing) if self.is_first.load(Ordering::Relaxed) => {}
                Some(state) => return Ok(state),
            }
            match self.replace(state, SubmissionState::Refused).await? {
                Ok(()) => return Ok(SubmissionState::Refused),
                Err(found) => state = found,
            }
        }
    }

    /// Records that the message is stored.
    pub(crate) async fn mark_stored(&self) {
        let expires = Some(Timestamp::now().saturating_add(OUTCOME_RETENTION));
        let put = STATES.put(&self.key, &SubmissionState::Stored, expires);
        if let Err(error) = put.apply(&*self.tables).await {
            tracing::debug!(%error, "cannot record that a submission is stored");
        }
    }

    /// Compare-and-set. The inner error is the state that was found instead of `expected`.
    async fn replace(
        &self,
        expected: Option<SubmissionState>,
        new: SubmissionState,
    ) -> Result<Result<(), Option<SubmissionState>>, StoreError> {
        let lifetime = match new {
            SubmissionState::Storing | SubmissionState::StoringConcurrently => STORING_TIMEOUT,
            SubmissionState::Stored | SubmissionState::Refused => OUTCOME_RETENTION,
        };
        let expected = expected.map(|state| STATES.encode(&state));
        let expires = Some(Timestamp::now().saturating_add(lifetime));
        let change = STATES.compare_and_put(&self.key, expected, &new, expires);
        match change.apply(&*self.tables).await {
            Ok(Swap::Conflict(found)) => Ok(Err(STATES.decode(found.as_deref())?)),
            Ok(Swap::Written) | Err(StoreError::Full(_)) => Ok(Ok(())),
            Err(error) => Err(error),
        }
    }
}

impl SubmissionFence for AttemptFence {
    fn pass(&self) -> StoreFuture<'_, bool> {
        async move {
            let mut state = None;
            loop {
                let new = match state {
                    None => SubmissionState::Storing,
                    Some(SubmissionState::Storing) => SubmissionState::StoringConcurrently,
                    Some(state) => return Ok(state != SubmissionState::Refused),
                };
                match self.replace(state, new).await? {
                    Ok(()) => {
                        self.is_first.store(state.is_none(), Ordering::Relaxed);
                        return Ok(true);
                    }
                    Err(found) => state = found,
                }
            }
        }
        .boxed()
    }
}

impl fmt::Debug for AttemptFence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AttemptFence").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::{STATES, SubmissionState::*};

    #[test]
    fn stored_states_stay_readable() {
        for (byte, state) in [(0, Storing), (1, StoringConcurrently), (2, Stored), (3, Refused)] {
            assert_eq!(STATES.decode(Some(&[byte])).unwrap(), Some(state));
        }
    }
}
