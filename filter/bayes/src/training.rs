//! Training, which counts each message only once.
//!
//! The message's record is updated first, by compare-and-put, and then the counts. Repeating a
//! label has no effect, and a new label replaces the old one. If the process dies between the two
//! steps, the training is lost; it is never counted twice.
//!
//! An *explicit* label always applies. A *guess*, inferred from a user's action, applies only if
//! the message has no label yet.

use std::{collections::BTreeMap, sync::Arc};

use mailrook_filter_tokens::MessageTokens;
use mailrook_shared_state::Swap;
use mailrook_store_api::StoreError;
use mailrook_types::{AccountId, BlobHash, TrainingLabel};
use rand::random;

use crate::{
    counts::CountsDelta,
    model_copy::ModelCopy,
    rows::{RECORDS, TrainedMessage},
    samples::{Sample, sample_id},
};

/// Maximum tokens per journal entry: 250 KB of counts and samples, which fits in a Raft log entry.
const TOKENS_PER_ENTRY: usize = 25_000;

/// Maximum attempts when the same message is labelled concurrently.
const CONFLICT_RETRIES_MAX: usize = 8;

/// Message with its label, for training.
#[derive(Clone, Debug)]
pub struct TrainingSample {
    /// Digest that identifies the message.
    pub message: BlobHash,
    /// Tokens of the message.
    pub tokens: MessageTokens,
    /// Label; `None` removes an earlier one.
    pub label: Option<TrainingLabel>,
    /// True if the label was inferred from a user action. Such a label applies only to unlabelled
    /// messages.
    pub is_guess: bool,
}

/// Update of the record that holds a message's training label.
struct LabelChange<'a> {
    sample: &'a TrainingSample,
    record: TrainedMessage,
    /// Row to be replaced, as last read.
    current_row: Option<Vec<u8>>,
    previous_label: Option<TrainingLabel>,
}

/// Cause of a failed compare-and-put.
enum RecordConflict<'a> {
    /// An earlier attempt wrote this change, but its response was lost.
    AlreadyWritten(LabelChange<'a>),
    /// The record has a different label, which must be replaced.
    Outdated(LabelChange<'a>),
    /// No update is needed: the message already has this label, or the new label is only inferred.
    Unchanged,
}

impl<'a> LabelChange<'a> {
    fn resolve_conflict(
        mut self,
        present: Option<Vec<u8>>,
    ) -> Result<RecordConflict<'a>, StoreError> {
        let mut before = None;
        if let Some(met) = RECORDS.decode(present.as_deref())? {
            if met.id == self.record.id {
                return Ok(RecordConflict::AlreadyWritten(self));
            }
            if met.reset_count == self.record.reset_count {
                before = met.label;
            }
            if before == self.sample.label || (before.is_some() && self.sample.is_guess) {
                return Ok(RecordConflict::Unchanged);
            }
        }
        (self.current_row, self.previous_label) = (present, before);
        Ok(RecordConflict::Outdated(self))
    }
}

impl ModelCopy {
    /// Trains on messages. Returns the number of messages whose label changed, or that only an
    /// older release had trained.
    pub(crate) async fn learn(
        self: &Arc<ModelCopy>,
        samples: &[TrainingSample],
    ) -> Result<usize, StoreError> {
        self.learn_as(None, &deduplicate(samples)).await
    }

    /// Like [`ModelCopy::learn`], for distinct messages that `contributor` has labelled.
    pub(crate) async fn learn_as(
        self: &Arc<ModelCopy>,
        contributor: Option<AccountId>,
        samples: &[TrainingSample],
    ) -> Result<usize, StoreError> {
        let mut learnt = 0;
        let mut rest = samples;
        while !rest.is_empty() {
            let mut tokens = 0;
            let fits = |sample: &&TrainingSample| {
                tokens += sample.tokens.training_tokens().len();
                tokens <= TOKENS_PER_ENTRY
            };
            let count = rest.iter().take_while(fits).count().max(1);
            let (some, after) = rest.split_at(count);
            learnt += self.learn_batch(contributor, some).await?;
            rest = after;
        }
        Ok(learnt)
    }

    /// Label of a message, if it was trained.
    pub(crate) async fn learnt_label(
        &self,
        message: BlobHash,
    ) -> Result<Option<TrainingLabel>, StoreError> {
        let key = self.scope.record_key(message);
        let Some(record) = RECORDS.get(&*self.shared, &key).await? else {
            return Ok(None);
        };
        let mut position = self.position.lock().await;
        self.catch_up(&mut position).await?;
        Ok(record.label.filter(|_| record.reset_count == position.root.reset_count))
    }

    async fn learn_batch(
        self: &Arc<ModelCopy>,
        contributor: Option<AccountId>,
        samples: &[TrainingSample],
    ) -> Result<usize, StoreError> {
        let era = {
            let mut position = self.position.lock().await;
            self.catch_up(&mut position).await?;
            position.root.reset_count
        };
        let wants_guesses = self.counts.read().wants_guesses();
        // A sample can outlive its message's record.
        let is_new = |message: BlobHash| self.samples.read().get(message).is_none();
        let wanted: Vec<&TrainingSample> = samples
            .iter()
            .filter(|sample| !sample.is_guess || (wants_guesses && is_new(sample.message)))
            .collect();
        let relabelled = self.write_labels(era, wanted.into_iter()).await?;
        let changes = relabelled
            .iter()
            .map(|done| (&done.sample.tokens, done.previous_label, done.sample.label));
        let change = CountsDelta::from_label_changes(changes);
        let samples = self.sample_changes(contributor, samples, &relabelled);
        let supplied = self.count_first_samples(&samples, &relabelled);
        if !change.is_empty() || !samples.is_empty() {
            self.append(change, samples).await?;
        }
        Ok(relabelled.len() + supplied)
    }

    /// Counts the samples of messages that had only counts. In a full class, they cannot be told
    /// from evicted ones.
    fn count_first_samples(&self, samples: &[Sample], relabelled: &[LabelChange<'_>]) -> usize {
        let set = self.samples.read();
        let is_first = |sample: &&Sample| {
            let class = match sample.label {
                Some(TrainingLabel::Junk) => &set.spam,
                Some(TrainingLabel::Good) => &set.ham,
                None => return false,
            };
            class.evicted == 0
                && relabelled.iter().all(|done| sample_id(done.sample.message) != sample.id)
                && set.iter().all(|held| held.id != sample.id)
        };
        samples.iter().filter(is_first).count()
    }

    /// Returns the changes to the stored samples. Repeating an explicit label supplies a missing
    /// sample, and an administrator who repeats a user's label vouches for it.
    fn sample_changes(
        &self,
        contributor: Option<AccountId>,
        samples: &[TrainingSample],
        relabelled: &[LabelChange<'_>],
    ) -> Vec<Sample> {
        let set = self.samples.read();
        let differs = |sample: &TrainingSample| match set.get(sample.message) {
            Some(held) => {
                held.label != sample.label || (contributor.is_none() && held.contributor.is_some())
            }
            None => sample.label.is_some(),
        };
        let changed = samples.iter().filter(|sample| {
            relabelled.iter().any(|done| done.sample.message == sample.message)
                || (!sample.is_guess && differs(sample))
        });
        let stored = |sample: &TrainingSample| Sample {
            id: sample_id(sample.message),
            label: sample.label,
            is_guess: sample.is_guess,
            contributor,
            tokens: match sample.label {
                Some(_) => sample.tokens.training_tokens().collect(),
                None => Arc::default(),
            },
        };
        changed.map(stored).collect()
    }

    /// Writes the labels. Returns the messages whose label has changed.
    async fn write_labels<'a>(
        &self,
        era: u32,
        samples: impl Iterator<Item = &'a TrainingSample>,
    ) -> Result<Vec<LabelChange<'a>>, StoreError> {
        let begin = |sample: &'a TrainingSample| LabelChange {
            sample,
            record: TrainedMessage { reset_count: era, label: sample.label, id: random() },
            current_row: None,
            previous_label: None,
        };
        let mut open: Vec<_> = samples.map(begin).collect();
        let mut done = Vec::new();
        // Not `Table::update`: all records are written in one round trip.
        for _ in 0..CONFLICT_RETRIES_MAX {
            if open.is_empty() {
                break;
            }
            let put = |open: &LabelChange<'_>| {
                let message = open.sample.message;
                self.scope.put_record(message, open.current_row.clone(), &open.record)
            };
            let replies = self.update(|| open.iter().map(put).collect()).await?;
            let tried = std::mem::take(&mut open);
            for (one, reply) in tried.into_iter().zip(replies) {
                match reply {
                    Swap::Written => done.push(one),
                    Swap::Conflict(present) => match one.resolve_conflict(present)? {
                        RecordConflict::AlreadyWritten(one) => done.push(one),
                        RecordConflict::Outdated(one) => open.push(one),
                        RecordConflict::Unchanged => {}
                    },
                }
            }
        }
        done.retain(|done| done.previous_label != done.sample.label);
        Ok(done)
    }
}

/// Keeps one label per message: an explicit one before a guess, and otherwise the last.
pub(crate) fn deduplicate(samples: &[TrainingSample]) -> Vec<TrainingSample> {
    let guesses = samples.iter().filter(|sample| sample.is_guess);
    let explicit = samples.iter().filter(|sample| !sample.is_guess);
    let mut by_message = BTreeMap::new();
    for sample in guesses.chain(explicit) {
        by_message.insert(sample.message, sample);
    }
    by_message.into_values().cloned().collect()
}
