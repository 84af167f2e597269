//! The path that every verdict takes: to the sinks, into the record of verdicts, then to the model.
//!
//! The record has each account's last label of a message. It makes one verdict of a keyword and a
//! move, and tells the sinks what to undo.

use std::{collections::HashSet, sync::Arc, time::Duration};

use futures::future::join_all;
use mailrook_shared_state::{Change, Codec, Table, table_ids};
use mailrook_store_api::{Mailstore, StoreError};
use mailrook_supervisor::record_result;
use mailrook_types::{AccountId, BlobHash, MailboxId, TrainingLabel, Uid};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::{
    JunkClassifier, TrainingSample, TrainingVerdict, VerdictSink, VerdictSource,
    rows::{RETENTION, expiry},
    stored_message::{find_messages, tokenize},
};

/// Keyed by [`message_key`].
pub(crate) const VERDICTS: Table<RecordedVerdict> =
    Table::new(table_ids::SPAM_VERDICTS, Codec::VERSIONED).discarding_undecodable();

/// Seconds before each retry of background work when the store does not reply.
pub(crate) const RETRY_DELAYS: &[u64] = &[1, 5, 30, 120];

/// Sinks of a process.
pub(crate) type Sinks = Mutex<Vec<Arc<dyn VerdictSink>>>;

/// Last verdict of an account on a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RecordedVerdict {
    /// `None` after a withdrawal.
    pub(crate) label: Option<TrainingLabel>,
}

impl JunkClassifier {
    /// Passes all later verdicts of this process to `sink`.
    pub fn add_sink(&self, sink: Arc<dyn VerdictSink>) {
        self.sinks.lock().push(sink);
    }

    /// Applies an administrator's verdict on a few stored messages. Returns the numbers of messages
    /// that were read, and whose label changed.
    ///
    /// # Errors
    /// Fails like [`JunkClassifier::learn`].
    pub async fn train_on_mailbox(
        &self,
        store: &dyn Mailstore,
        account: AccountId,
        locations: &[(MailboxId, Uid)],
        label: Option<TrainingLabel>,
    ) -> Result<(usize, usize), StoreError> {
        let found = find_messages(store, account, locations).await?;
        let mut verdicts = Vec::new();
        for location in locations {
            if let Some(message) = found.get(location) {
                let read = message.read_verdict(store, account, label, VerdictSource::Command);
                verdicts.extend(read.await?);
            }
        }
        let samples = Vec::from_iter(verdicts.iter().map(TrainingVerdict::to_sample));
        self.publish(Some(account), verdicts, &[]).await?;
        Ok((samples.len(), self.learn(Some(account), &samples).await?))
    }

    /// Applies an administrator's verdicts on files. `contents` has the message of each sample;
    /// without it, only the model learns. Returns the number of messages whose label changed.
    ///
    /// # Errors
    /// Fails like [`JunkClassifier::learn`].
    pub async fn train_on_files(
        &self,
        account: Option<AccountId>,
        samples: &[TrainingSample],
        contents: Vec<Option<Arc<[u8]>>>,
    ) -> Result<usize, StoreError> {
        let mut verdicts = Vec::new();
        for (sample, content) in samples.iter().zip(contents) {
            let Some(content) = content else { continue };
            // The text form of tokens has only what the model needs.
            let tokens = tokenize(Arc::clone(&content)).await?;
            verdicts.push(TrainingVerdict {
                message: sample.message,
                label: sample.label,
                previous: None,
                source: VerdictSource::Command,
                prefix: Vec::new(),
                content,
                tokens,
            });
        }
        self.publish(account, verdicts, &[]).await?;
        self.learn(account, samples).await
    }

    /// Passes verdicts to the sinks, and records them. The caller then trains the model.
    ///
    /// Without `retry_delays`, a sink's error is returned, and the caller's retry reaches the sinks
    /// again. With them, nobody will retry, so a failed sink does not stop the rest.
    pub(crate) async fn publish(
        &self,
        account: Option<AccountId>,
        mut verdicts: Vec<TrainingVerdict>,
        retry_delays: &[u64],
    ) -> Result<(), StoreError> {
        let mut distinct = HashSet::new();
        verdicts.retain(|verdict| distinct.insert(verdict.message));
        let messages = Vec::from_iter(verdicts.iter().map(|verdict| verdict.message));
        let records = retry(retry_delays, || self.recorded_verdicts(account, &messages)).await?;
        for (verdict, record) in verdicts.iter_mut().zip(records) {
            verdict.previous = record.and_then(|record| record.label);
        }
        verdicts.sort_by_key(|verdict| verdict.previous == verdict.label);
        let changed = verdicts.partition_point(|verdict| verdict.previous != verdict.label);
        let (all, changes) = (&verdicts[..], &verdicts[..changed]);

        let sinks = self.sinks.lock().clone();
        let mut calls = Vec::new();
        for sink in &sinks {
            let batch = if sink.wants_repeats() { all } else { changes };
            if !batch.is_empty() {
                calls.push(retry(retry_delays, move || sink.apply(account, batch)));
            }
        }
        let mut results = join_all(calls).await;
        results.push(retry(retry_delays, || self.judge_senders(account, all)).await);
        let applied: Result<(), StoreError> = results.into_iter().collect();
        if retry_delays.is_empty() {
            applied?;
        } else {
            record_result("junk-verdicts", applied);
        }
        retry(retry_delays, || self.record_verdicts(account, changes)).await
    }

    /// Reads the account's last verdict on each message.
    pub(crate) async fn recorded_verdicts(
        &self,
        account: Option<AccountId>,
        messages: &[BlobHash],
    ) -> Result<Vec<Option<RecordedVerdict>>, StoreError> {
        let keys = messages.iter().map(|message| message_key(account, *message)).collect();
        VERDICTS.get_many(&*self.shared, keys).await
    }

    async fn record_verdicts(
        &self,
        account: Option<AccountId>,
        verdicts: &[TrainingVerdict],
    ) -> Result<(), StoreError> {
        let mut puts = Vec::new();
        for verdict in verdicts {
            let (key, label) = (message_key(account, verdict.message), verdict.label);
            puts.push(VERDICTS.put(&key, &RecordedVerdict { label }, expiry(RETENTION)));
        }
        Change::apply_all(&*self.shared, puts).await.map(drop)
    }
}

/// Builds a row's key: the account, if any, then the message.
pub(crate) fn message_key(account: Option<AccountId>, message: BlobHash) -> Vec<u8> {
    let mut key = account.map_or_else(Vec::new, |account| account.0.to_be_bytes().to_vec());
    key.extend(message.0);
    key
}

/// Repeats `attempt` after each of the delays, in seconds, while the store is unavailable.
pub(crate) async fn retry<T, F: Future<Output = Result<T, StoreError>>>(
    delays: &[u64],
    attempt: impl Fn() -> F,
) -> Result<T, StoreError> {
    for seconds in delays {
        match attempt().await {
            Err(StoreError::Unavailable(_)) => {}
            result => return result,
        }
        sleep(Duration::from_secs(*seconds)).await;
    }
    attempt().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recorded_verdict_keeps_its_format() {
        let label = Some(TrainingLabel::Good);
        assert_eq!(VERDICTS.encode(&RecordedVerdict { label }), [0, 1, 1]);
        let key = message_key(Some(AccountId(7)), BlobHash([9; 32]));
        assert_eq!(key[6..10], [0, 7, 9, 9]);
    }
}
