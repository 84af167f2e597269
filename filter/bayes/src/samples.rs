//! The newest trained messages of a model, as token hashes. The regression is fitted to them.
//!
//! The set depends only on the journal, so it is the same at every node.

use std::sync::Arc;

use mailrook_filter_tokens::TokenHash;
use mailrook_types::{AccountId, BlobHash, TrainingLabel};
use serde::{Deserialize, Serialize};

/// Size charged for a sample at least, in tokens. It bounds the number of samples.
const SAMPLE_SIZE_MIN: usize = 200;

/// A user who holds more than one part in this many of a full class evicts their own samples.
const EVICTION_SHARE_DIVISOR: usize = 3;

/// First half of a message's digest.
pub(crate) type SampleId = [u8; 16];

/// Trained message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sample {
    pub(crate) id: SampleId,
    /// `None` removes the sample, and occurs only in the journal.
    pub(crate) label: Option<TrainingLabel>,
    /// True if the label was inferred.
    pub(crate) is_guess: bool,
    /// User who gave the label. `None` for an administrator, and in a personal model.
    pub(crate) contributor: Option<AccountId>,
    pub(crate) tokens: Arc<[TokenHash]>,
}

/// Samples of both labels.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SampleSet {
    pub(crate) spam: SampleClass,
    pub(crate) ham: SampleClass,
}

/// Samples of one label.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SampleClass {
    /// Samples, oldest first.
    pub(crate) samples: Vec<Sample>,
    /// Number of samples that have made room for newer ones.
    pub(crate) evicted: u32,
    size: usize,
}

/// Returns the ID of a message's sample.
pub(crate) fn sample_id(message: BlobHash) -> SampleId {
    std::array::from_fn(|at| message.0[at])
}

impl Sample {
    fn size(&self) -> usize {
        self.tokens.len().max(SAMPLE_SIZE_MIN)
    }
}

impl SampleSet {
    /// Adds, relabels or removes a sample. Each class keeps at most `size_max` tokens.
    pub(crate) fn apply(&mut self, sample: &Sample, size_max: usize) {
        // A report can overtake the guess that it replaces, between its record and the journal.
        if sample.is_guess && self.iter().any(|held| held.id == sample.id) {
            return;
        }
        for class in [&mut self.spam, &mut self.ham] {
            if let Some(at) = class.samples.iter().position(|held| held.id == sample.id) {
                class.remove(at);
            }
        }
        self.push(sample.clone());
        for class in [&mut self.spam, &mut self.ham] {
            while class.size > size_max {
                class.evict(sample.contributor);
            }
        }
    }

    /// Appends a sample that is not in the set.
    pub(crate) fn push(&mut self, sample: Sample) {
        let class = match sample.label {
            Some(TrainingLabel::Junk) => &mut self.spam,
            Some(TrainingLabel::Good) => &mut self.ham,
            None => return,
        };
        class.size += sample.size();
        class.samples.push(sample);
    }

    /// Iterates over the spam, then the ham.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Sample> {
        self.spam.samples.iter().chain(&self.ham.samples)
    }

    pub(crate) fn get(&self, message: BlobHash) -> Option<&Sample> {
        let id = sample_id(message);
        self.iter().find(|sample| sample.id == id)
    }

    /// Approximate memory used, in bytes.
    pub(crate) fn memory(&self) -> usize {
        (self.spam.size + self.ham.size) * size_of::<TokenHash>()
    }

    /// True if over a third of a model's spam or ham `messages` never had a sample, because a
    /// release up to 0.3.0 trained them.
    pub(crate) fn lacks_much_of(&self, messages: (i32, i32)) -> bool {
        let lacks = |class: &SampleClass, messages: i32| {
            let sampled = class.samples.len() as i64 + i64::from(class.evicted);
            2 * i64::from(messages) > 3 * sampled
        };
        lacks(&self.spam, messages.0) || lacks(&self.ham, messages.1)
    }
}

impl SampleClass {
    fn remove(&mut self, at: usize) {
        self.size -= self.samples.remove(at).size();
    }

    /// Evicts the oldest sample, or the oldest of `contributor` if they hold more than their share.
    fn evict(&mut self, contributor: Option<AccountId>) {
        let is_theirs =
            |sample: &Sample| contributor.is_some() && sample.contributor == contributor;
        let theirs = self.samples.iter().filter(|sample| is_theirs(sample));
        let held: usize = theirs.map(Sample::size).sum();
        let oldest = match held > self.size / EVICTION_SHARE_DIVISOR {
            true => self.samples.iter().position(is_theirs).unwrap_or(0),
            false => 0,
        };
        self.remove(oldest);
        self.evicted = self.evicted.saturating_add(1);
    }
}
