//! Ordering of an import's concurrent requests.
//!
//! The server receives and parses a batch while it commits the previous one. A message keeps its
//! UID only if no higher one has been assigned, so a batch is committed only after all earlier
//! batches of its pipeline have succeeded.

use std::{collections::BTreeMap, time::Duration};

use mailrook_types::Timestamp;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use crate::MailError;

/// Maximum wait for the previous batch: the timeout of the request that carries it.
const TURN_TIMEOUT: Duration = Duration::from_secs(600);

/// Time after which an unused pipeline is forgotten. An administrator may suspend the command.
const IDLE_MAX: Duration = Duration::from_secs(86_400);

/// Position of a batch in a pipeline.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct PipelinePosition {
    pipeline: u64,
    batch: u64,
}

impl PipelinePosition {
    /// Returns this position, and moves on to the next.
    pub fn advance(&mut self) -> PipelinePosition {
        let current = *self;
        self.batch += 1;
        current
    }
}

/// Open pipelines of one server process.
#[derive(Default)]
pub struct Pipelines(Mutex<BTreeMap<u64, Pipeline>>);

struct Pipeline {
    used: Instant,
    /// Number of the batch that may commit; `None` once a batch has failed.
    next: watch::Sender<Option<u64>>,
}

impl Pipelines {
    /// Opens a pipeline, and returns its first position.
    pub(crate) fn open(&self) -> PipelinePosition {
        let mut all = self.0.lock();
        // IDs follow the clock, so that a restarted server does not reuse one.
        let last = all.last_key_value().map_or(0, |(id, _)| *id);
        let pipeline = Timestamp::now().0.unsigned_abs().max(last + 1);
        all.retain(|_, pipeline| pipeline.used.elapsed() < IDLE_MAX);
        let (used, next) = (Instant::now(), watch::Sender::new(Some(0)));
        all.insert(pipeline, Pipeline { used, next });
        PipelinePosition { pipeline, batch: 0 }
    }

    pub(crate) fn turn(&self, position: PipelinePosition) -> Result<Turn, MailError> {
        let mut all = self.0.lock();
        let pipeline = all.get_mut(&position.pipeline).ok_or_else(|| {
            MailError::Unavailable(
                "the server has restarted, or the import was idle for a day".to_owned(),
            )
        })?;
        pipeline.used = Instant::now();
        Ok(Turn { batch: position.batch, next: pipeline.next.clone() })
    }
}

/// A batch's place in its pipeline. Dropping it unfinished fails the batches that still wait.
pub(crate) struct Turn {
    batch: u64,
    next: watch::Sender<Option<u64>>,
}

impl Turn {
    /// Waits until all earlier batches are committed.
    pub(crate) async fn wait(&self) -> Result<(), MailError> {
        let mut next = self.next.subscribe();
        let is_decided = |next: &Option<u64>| next.is_none_or(|next| next >= self.batch);
        drop(timeout(TURN_TIMEOUT, next.wait_for(is_decided)).await);
        if *self.next.borrow() == Some(self.batch) {
            return Ok(());
        }
        let text = "an earlier batch of messages was not stored";
        Err(MailError::Unavailable(text.to_owned()))
    }

    /// Lets the next batch commit.
    pub(crate) fn finish(self) {
        self.next.send_modify(|next| *next = next.map(|next| next + 1));
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.next.send_modify(|next| *next = next.filter(|next| *next > self.batch));
    }
}
