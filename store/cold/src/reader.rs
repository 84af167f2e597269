//! Reads that a client waits for. They have their own threads, so a hung tier delays nothing else.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::future::try_join_all;
use mailrook_mailbox::{ColdPart, LoadedChunk, PackId};
use mailrook_pacing::FairQueue;
use mailrook_types::{AccountId, Timestamp};
use parking_lot::Mutex;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep, timeout},
};

use crate::{PackStore, TierError, pack::RangeRequest};

/// Maximum number of requests in flight. With one chunk each, that is 300 MB/s at 50 ms.
pub(crate) const SLOTS: usize = 64;

/// Maximum size of a request, and so of a slot's buffer.
const REQUEST_BYTES_MAX: u64 = 1 << 20;

/// Time for a read, including its wait for slots. Mail clients give up after a minute or more.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Time without a response to any request after which the tier counts as stalled.
const STALLED_AFTER: Duration = Duration::from_secs(3);

/// Time for which reads fail at once after one has failed on a stalled tier. Otherwise a command would
/// wait again for each of its messages. A late response ends the pause.
pub(crate) const PAUSE: Duration = Duration::from_secs(5);

/// Typical duration of a request, by which accounts take turns.
const REQUEST_TIME: Duration = Duration::from_millis(50);

/// Maximum number of packs that are remembered for the scrub, which also finds them by itself.
const SUSPECTS_MAX: usize = 64;

/// Access of one process to the cold tier. Clones share their slots.
#[derive(Clone)]
pub struct ColdReader {
    slots: FairQueue<Option<AccountId>>,
    state: Arc<Mutex<ReaderState>>,
    is_unconfirmed: bool,
}

/// Counters of a [`ColdReader`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReadTotals {
    /// Requests that were sent.
    pub requests: u64,
    /// Bytes that they asked for.
    pub bytes: u64,
    /// Reads that have failed.
    pub failures: u64,
}

/// Most recent failed read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadFailure {
    /// Time of the failure.
    pub at: Timestamp,
    /// Its cause.
    pub error: TierError,
}

#[derive(Default)]
struct ReaderState {
    store: Option<Arc<dyn PackStore>>,
    totals: ReadTotals,
    failure: Option<ReadFailure>,
    suspects: BTreeSet<PackId>,
    /// Number of requests that the storage has answered, rightly or not.
    responses: u64,
    paused_until: Option<Instant>,
}

impl Default for ColdReader {
    fn default() -> ColdReader {
        ColdReader { slots: FairQueue::new(SLOTS), state: Arc::default(), is_unconfirmed: false }
    }
}

impl ColdReader {
    /// Returns a clone for locations that may be stale. It does not report a missing or wrong pack, so
    /// its caller must then read again with the leader's location.
    pub fn for_unconfirmed_locations(&self) -> ColdReader {
        ColdReader { is_unconfirmed: true, ..self.clone() }
    }

    /// Sets the storage for later reads.
    pub fn set_store(&self, store: Option<Arc<dyn PackStore>>) {
        self.state.lock().store = store;
    }

    /// Returns the storage, for background work that blocks.
    ///
    /// # Errors
    /// None is set.
    pub fn store(&self) -> Result<Arc<dyn PackStore>, TierError> {
        self.state.lock().store.clone().ok_or(TierError::NotConfigured)
    }

    /// Counters since the process started.
    pub fn totals(&self) -> ReadTotals {
        self.state.lock().totals
    }

    /// Most recent failed read, even if later ones have succeeded.
    pub fn last_failure(&self) -> Option<ReadFailure> {
        self.state.lock().failure.clone()
    }

    /// Returns and forgets the packs that reads have found missing or wrong.
    pub fn take_suspects(&self) -> BTreeSet<PackId> {
        std::mem::take(&mut self.state.lock().suspects)
    }

    /// Reads the cold parts of these chunks into them, all at once or none.
    ///
    /// # Errors
    /// Same as [`ColdReader::read`].
    pub async fn fill(
        &self,
        account: Option<AccountId>,
        chunks: Vec<&mut LoadedChunk>,
    ) -> Result<(), TierError> {
        let parts: Vec<ColdPart> =
            chunks.iter().flat_map(|chunk| &chunk.cold).map(|(_, part)| *part).collect();
        let mut values = self.read(account, &parts).await?.into_iter();
        for chunk in chunks {
            for ((at, _), value) in chunk.cold.drain(..).zip(&mut values) {
                // The decoder reports a part that stays empty.
                if let Some(slot) = chunk.parts.as_mut().and_then(|parts| parts.get_mut(at)) {
                    *slot = value;
                }
            }
        }
        Ok(())
    }

    /// Reads parts concurrently, in turns with other accounts. `None` stands for the server itself.
    ///
    /// # Errors
    /// The tier fails or times out, or a part is missing or wrong.
    pub async fn read(
        &self,
        account: Option<AccountId>,
        parts: &[ColdPart],
    ) -> Result<Vec<Vec<u8>>, TierError> {
        if parts.is_empty() {
            return Ok(Vec::new());
        }
        let (begun, seen) = (Instant::now(), self.state.lock().responses);
        if self.state.lock().paused_until.is_some_and(|until| begun < until) {
            self.state.lock().totals.failures += 1;
            return Err(stalled_error());
        }
        let requests = RangeRequest::plan(parts, REQUEST_BYTES_MAX).into_iter();
        let all = try_join_all(requests.map(|request| self.send(account, request)));
        let responses = timeout(TIMEOUT, all).await.unwrap_or_else(|_| {
            Err(TierError::Unavailable(format!("no response within {} s", TIMEOUT.as_secs())))
        });
        if begun.elapsed() >= STALLED_AFTER && self.state.lock().responses == seen {
            self.state.lock().paused_until = Some(Instant::now() + PAUSE);
        }
        let mut values = vec![Vec::new(); parts.len()];
        let responses = responses.inspect_err(|error| self.record(error))?;
        for (index, value) in responses.into_iter().flatten() {
            values[index] = value;
        }
        Ok(values)
    }

    /// Completes once the storage has been silent for a few seconds. An optional read races against it.
    pub async fn stalled(&self) -> TierError {
        loop {
            let seen = self.state.lock().responses;
            sleep(STALLED_AFTER).await;
            if self.state.lock().responses == seen {
                return stalled_error();
            }
        }
    }

    /// The thread keeps its slot after a timeout, so the number of hung threads is bounded.
    async fn send(
        &self,
        account: Option<AccountId>,
        request: RangeRequest,
    ) -> Result<Vec<(usize, Vec<u8>)>, TierError> {
        let store = self.store()?;
        let slot = self.slots.turn(account, REQUEST_TIME).await;
        {
            let totals = &mut self.state.lock().totals;
            totals.requests += 1;
            totals.bytes += request.range.end - request.range.start;
        }
        let (sender, response) = oneshot::channel();
        let state = Arc::clone(&self.state);
        // Not tokio's blocking pool, for which a shutdown would wait.
        let thread = std::thread::Builder::new().name("cold-read".to_owned()).spawn(move || {
            let _slot = slot;
            let result = request.send(&*store);
            if !matches!(result, Err(TierError::Unavailable(_))) {
                let state = &mut *state.lock();
                state.responses += 1;
                state.paused_until = None;
            }
            let _cancelled = sender.send(result);
        });
        thread.map_err(|error| TierError::Unavailable(format!("cannot start a read: {error}")))?;
        response.await.map_err(|_| TierError::Unavailable("a read has panicked".to_owned()))?
    }

    fn record(&self, error: &TierError) {
        if self.is_unconfirmed && error.pack().is_some() {
            return;
        }
        let state = &mut *self.state.lock();
        if state.failure.as_ref().is_none_or(|last| last.at.0 + 60_000 < Timestamp::now().0) {
            tracing::warn!(%error, "cannot read from the cold tier");
        }
        state.totals.failures += 1;
        state.failure = Some(ReadFailure { at: Timestamp::now(), error: error.clone() });
        if state.suspects.len() < SUSPECTS_MAX {
            state.suspects.extend(error.pack());
        }
    }
}

fn stalled_error() -> TierError {
    TierError::Unavailable("the storage is not responding".to_owned())
}
