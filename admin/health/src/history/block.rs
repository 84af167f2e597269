//! Stored layout of the metric history.
//!
//! Steps are numbered from the Unix epoch, and grouped into blocks of [`BLOCK_STEPS`]. Each block
//! is one entry that all nodes add to. Its key is `STEP_SECONDS/BLOCK_NUMBER`, and its value is a
//! version byte followed by a [`Block`] in postcard, and then by its spam outcomes. Blocks of
//! release 0.3.0 lack those.

use std::{collections::BTreeMap, mem};

use mailrook_admin_api::{HistoryRange, MetricPoint};
use mailrook_store_api::StoreError;
use mailrook_types::{NodeId, Timestamp};
use serde::{Deserialize, Serialize};

use super::sample::{Sample, SpamOutcomes};

/// Version of the encoding.
const VERSION: u8 = 1;

/// Time steps per block. A stored block stays below a kilobyte, and a query reads at most 16.
const BLOCK_STEPS: i64 = 24;

/// Step length and retention of a history range (day or month).
#[derive(Clone, Copy)]
pub(super) struct Resolution {
    pub step_seconds: u32,
    /// Number of time steps that are retained.
    pub steps: i64,
}

impl Resolution {
    pub const DAY: Resolution = Resolution { step_seconds: 300, steps: 288 };
    pub const MONTH: Resolution = Resolution { step_seconds: 7_200, steps: 360 };

    pub fn of(range: HistoryRange) -> Resolution {
        match range {
            HistoryRange::Day => Resolution::DAY,
            HistoryRange::Month => Resolution::MONTH,
        }
    }

    pub fn step_at(self, time: Timestamp) -> i64 {
        time.as_secs().div_euclid(self.step_seconds.into())
    }

    pub fn start_of(self, step: i64) -> Timestamp {
        Timestamp::from_secs(step * i64::from(self.step_seconds))
    }

    /// Key of the block that contains a step.
    pub fn key(self, step: i64) -> Vec<u8> {
        format!("{}/{}", self.step_seconds, block_number(step)).into_bytes()
    }

    /// Time at which the whole block that contains a step falls out of the retention period.
    pub fn expiry(self, step: i64) -> Timestamp {
        self.start_of((block_number(step) + 1) * BLOCK_STEPS + self.steps)
    }
}

pub(super) fn block_number(step: i64) -> i64 {
    step.div_euclid(BLOCK_STEPS)
}

fn offset(step: i64) -> u8 {
    step.rem_euclid(BLOCK_STEPS) as u8
}

/// Cluster-wide metric samples for a run of consecutive time steps.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Block {
    /// Recorded steps, by offset in the block.
    steps: BTreeMap<u8, Sample>,
    writers: BTreeMap<NodeId, Contribution>,
    #[serde(skip)]
    outcomes: BTreeMap<u8, SpamOutcomes>,
}

/// One node's contribution to a block.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Contribution {
    /// ID of the node's last sample, used to detect a retried write.
    last_sample: Option<i64>,
    /// Bit set of the steps, by offset in the block, that the node has recorded.
    offsets: u32,
}

impl Block {
    /// Decodes an entry. An absent entry is an empty block.
    pub fn decode(stored: Option<&[u8]>) -> Result<Block, StoreError> {
        let block = match stored {
            None => Some(Block::default()),
            Some([VERSION, body @ ..]) => Block::decode_body(body).ok(),
            Some(_) => None,
        };
        block.ok_or_else(|| {
            StoreError::Internal("part of the metric history has an unknown format".to_owned())
        })
    }

    fn decode_body(body: &[u8]) -> Result<Block, Box<dyn std::error::Error>> {
        let (mut block, rest) = postcard::take_from_bytes::<Block>(body)?;
        if !rest.is_empty() {
            block.outcomes = postcard::from_bytes(rest)?;
        }
        Ok(block)
    }

    pub fn encode(&self) -> Vec<u8> {
        postcard::serialize_with_flavor(&(self, &self.outcomes), vec![VERSION])
            .expect("maps of numbers can be encoded")
    }

    /// Adds a node's sample to a step, unless the block already includes that sample.
    pub fn add(&mut self, node: NodeId, id: i64, step: i64, mut sample: Sample) {
        let writer = self.writers.entry(node).or_default();
        if writer.last_sample.replace(id) != Some(id) {
            writer.offsets |= 1 << offset(step);
            let added = mem::take(&mut sample.counters.outcomes);
            let outcomes = self.outcomes.entry(offset(step)).or_default();
            *outcomes = outcomes.zip(added, u64::saturating_add);
            self.steps.entry(offset(step)).or_default().merge(sample);
        }
    }

    pub fn point(&self, resolution: Resolution, step: i64) -> MetricPoint {
        let time = resolution.start_of(step).rfc3339();
        let writers = self.writers.values();
        let nodes = writers.map(|writer| (writer.offsets >> offset(step)) & 1).sum();
        let outcomes = self.outcomes.get(&offset(step)).copied();
        match self.steps.get(&offset(step)) {
            Some(sample) => sample.to_point(time, nodes, outcomes),
            None => MetricPoint { time, ..MetricPoint::default() },
        }
    }
}
