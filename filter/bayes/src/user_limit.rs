//! Limits each user's share of the site model's training.
//!
//! Without a limit, a user could get other people's mail classified as spam by training on a
//! thousand messages containing their words. The site therefore counts each user's contributions,
//! separately for spam and ham. The size of the user's own model cannot serve for this, because its
//! counts are halved periodically.
//!
//! The counters restart each period and when the site model is reset. Otherwise the site would
//! eventually stop learning from everyone.

use std::{sync::Arc, time::Duration};

use mailrook_store_api::{StoreError, shared_state::Change};
use mailrook_types::{AccountId, Timestamp, TrainingLabel};

use crate::{
    model_copy::ModelCopy,
    rows::{USER_COUNTERS, expiry},
    scope::ModelScope,
    training::TrainingSample,
};

/// Messages per label that a user may always contribute, so that a new site learns from its first
/// users. The site model needs twice as many before it is used.
const USER_MESSAGES_MIN: i64 = 100;

/// Limits a user's share of the site model: beyond the base allowance, at most one in this many
/// messages.
const USER_SHARE_DIVISOR: i64 = 5;

/// Number of tokens charged as one message, so that a long message counts as several. Otherwise a
/// user could flood the site model with rare words and evict the others.
const TOKENS_PER_MESSAGE: usize = 200;

/// Period after which the per-user training counters restart: half a year. A busy user labels a few
/// thousand messages a year, and the site model retains tens of thousands.
const COUNTER_PERIOD: Duration = Duration::from_secs(180 * 24 * 3600);

impl ModelCopy {
    /// Trains the site model on a user's messages, unless the user has exceeded their share.
    /// Returns the number of messages whose label changed.
    pub(crate) async fn learn_from_user(
        self: &Arc<ModelCopy>,
        account: AccountId,
        samples: &[TrainingSample],
    ) -> Result<usize, StoreError> {
        let era = {
            let mut position = self.position.lock().await;
            self.catch_up(&mut position).await?;
            position.root.reset_count
        };
        let (junk, good) = self.counts.read().messages();
        let mut counted = Vec::new();
        for (kind, label, known) in [
            (b'j', TrainingLabel::Junk, junk),
            (b'g', TrainingLabel::Good, good),
        ] {
            let size = weighted_message_count(samples, label);
            if size == 0 {
                continue;
            }
            let key = counter_key(account, kind, era);
            let taught = USER_COUNTERS.get(&*self.shared, &key).await?;
            if taught.unwrap_or(0) >= USER_MESSAGES_MIN.max(i64::from(known) / USER_SHARE_DIVISOR) {
                return Ok(0);
            }
            counted.push(USER_COUNTERS.add(&key, size, expiry(COUNTER_PERIOD)));
        }
        let learnt = self.learn(samples).await?;
        if learnt > 0 {
            Change::apply_all(&*self.shared, counted).await?;
        }
        Ok(learnt)
    }
}

/// Number of messages with this label; long ones count as several.
fn weighted_message_count(samples: &[TrainingSample], label: TrainingLabel) -> i64 {
    let those = samples.iter().filter(|sample| sample.label == Some(label));
    let size =
        |sample: &TrainingSample| 1 + sample.tokens.training_tokens().len() / TOKENS_PER_MESSAGE;
    i64::try_from(those.map(size).sum::<usize>()).unwrap_or(i64::MAX)
}

fn counter_key(account: AccountId, kind: u8, era: u32) -> Vec<u8> {
    let span = Timestamp::now().0 / COUNTER_PERIOD.as_millis() as i64;
    let of = [&[kind][..], &era.to_be_bytes(), &span.to_be_bytes()].concat();
    ModelScope::User(account).user_limit_key(&of)
}
