//! Limits each user's share of the site model's training.
//!
//! Without a limit, a user could get other people's mail classified as spam by training on a
//! thousand messages containing their words. The site therefore counts each user's contributions,
//! separately for spam, ham and inferred ham. Withdrawing one's own label is always allowed, and
//! refunded. Within the limit, [`regression`](crate::regression) cross-checks each user's reports.
//!
//! The counters restart each period and when the site model is reset. Otherwise the site would
//! eventually stop learning from everyone.

use std::{sync::Arc, time::Duration};

use mailrook_shared_state::Change;
use mailrook_store_api::StoreError;
use mailrook_types::{AccountId, Timestamp, TrainingLabel};

use crate::{
    model_copy::ModelCopy,
    rows::{USER_COUNTERS, expiry},
    scope::ModelScope,
    training::{TrainingSample, deduplicate},
};

/// Messages per label that a user may always contribute, so that a new site learns from its first
/// users.
const USER_MESSAGES_MIN: i64 = 100;

/// Limits a user's share of the site model: beyond the base allowance, at most one in this many
/// messages.
const USER_SHARE_DIVISOR: i64 = 5;

/// Messages per label up to which a user may supply half of the model, because a small site has too
/// few users for a smaller share.
const SMALL_SITE_MESSAGES_MAX: i64 = 1_000;

/// Maximum tokens of a message that is charged once; more than most newsletters have.
const ORDINARY_TOKENS_MAX: usize = 1_000;

/// Tokens of a longer message that are charged as one message. Otherwise a user could flood the site
/// model with rare words and evict the others.
const TOKENS_PER_MESSAGE: usize = 200;

/// Period after which the per-user training counters restart: half a year. A busy user labels a few
/// thousand messages a year, and the site model retains tens of thousands.
const COUNTER_PERIOD: Duration = Duration::from_secs(180 * 24 * 3600);

/// Key bytes of the counters for spam, ham and inferred ham; see [`counter_index`].
const COUNTER_KINDS: [u8; 3] = *b"jgi";

/// Contributions of one user, beside the size of the site model.
struct Allowance {
    used: [i64; 3],
    /// Messages in the site model with each counter's label.
    known: [i64; 3],
    /// False while the counts classify mail, because they have no cross-check.
    is_relaxed: bool,
}

impl Allowance {
    /// Charges a message to a counter. Returns false if the allowance is used up.
    fn charge(&mut self, counter: usize, cost: i64) -> bool {
        let (used, known) = (self.used[counter], self.known[counter]);
        let has_room = used < USER_MESSAGES_MIN.max(known / USER_SHARE_DIVISOR)
            || (self.is_relaxed && used <= SMALL_SITE_MESSAGES_MAX.min(known / 2));
        if has_room {
            self.used[counter] += cost;
            self.known[counter] += 1;
        }
        has_room
    }
}

impl ModelCopy {
    /// Trains the site model on a user's messages, as far as their share allows. `own` is their
    /// model, not yet trained on `samples`. Returns the number of messages whose label changed.
    pub(crate) async fn learn_from_user(
        self: &Arc<ModelCopy>,
        account: AccountId,
        own: &ModelCopy,
        samples: &[TrainingSample],
    ) -> Result<usize, StoreError> {
        let era = {
            let mut position = self.position.lock().await;
            self.catch_up(&mut position).await?;
            position.root.reset_count
        };
        let keys = COUNTER_KINDS.map(|kind| counter_key(account, kind, era));
        let mut before = [0_i64; 3];
        for (used, key) in before.iter_mut().zip(&keys) {
            *used = USER_COUNTERS.get(&*self.shared, key).await?.unwrap_or(0);
        }
        let (junk, good) = self.counts.read().messages();
        let mut allowance = Allowance {
            used: before,
            known: [junk, good, good].map(i64::from),
            is_relaxed: !self.needs_counts(),
        };
        let mut admitted = Vec::new();
        for sample in deduplicate(samples) {
            let sample = self.admit(account, own, sample, &mut allowance).await?;
            admitted.extend(sample);
        }
        let learnt = self.learn_as(Some(account), &admitted).await?;
        let mut counted = Vec::new();
        for ((key, before), after) in keys.iter().zip(before).zip(allowance.used) {
            if after != before {
                counted.push(USER_COUNTERS.add(key, after - before, expiry(COUNTER_PERIOD)));
            }
        }
        if !counted.is_empty() {
            Change::apply_all(&*self.shared, counted).await?;
        }
        Ok(learnt)
    }

    /// Returns what the site learns from a user's label: all of it, only the removal of their
    /// earlier label, or nothing.
    async fn admit(
        &self,
        account: AccountId,
        own: &ModelCopy,
        sample: TrainingSample,
        allowance: &mut Allowance,
    ) -> Result<Option<TrainingSample>, StoreError> {
        let held = self.samples.read().get(sample.message).cloned();
        let is_needless = match &held {
            Some(held) => sample.is_guess || held.label == sample.label,
            None => sample.is_guess && !self.counts.read().wants_guesses(),
        };
        if is_needless {
            return Ok(None);
        }
        let cost = cost(&sample);
        if let Some(held) = &held
            && held.contributor == Some(account)
            && let Some(label) = held.label
        {
            allowance.used[counter_index(label, held.is_guess)] -= cost;
        }
        if let Some(label) = sample.label
            && allowance.charge(counter_index(label, sample.is_guess), cost)
        {
            return Ok(Some(sample));
        }
        let is_undo = match held {
            Some(held) => held.contributor == Some(account),
            None if sample.is_guess => false,
            // Without a sample, the contributor is unknown.
            None => {
                let earlier = own.learnt_label(sample.message).await?;
                earlier.is_some()
                    && earlier != sample.label
                    && earlier == self.learnt_label(sample.message).await?
            }
        };
        Ok(is_undo.then_some(TrainingSample { label: None, ..sample }))
    }
}

fn counter_index(label: TrainingLabel, is_guess: bool) -> usize {
    match label {
        TrainingLabel::Junk => 0,
        TrainingLabel::Good => 1 + usize::from(is_guess),
    }
}

/// Number of messages that a sample is charged as.
fn cost(sample: &TrainingSample) -> i64 {
    match sample.tokens.training_tokens().len() {
        0..=ORDINARY_TOKENS_MAX => 1,
        tokens => tokens.div_ceil(TOKENS_PER_MESSAGE) as i64,
    }
}

fn counter_key(account: AccountId, kind: u8, era: u32) -> Vec<u8> {
    let span = Timestamp::now().0 / COUNTER_PERIOD.as_millis() as i64;
    let of = [&[kind][..], &era.to_be_bytes(), &span.to_be_bytes()].concat();
    ModelScope::User(account).user_limit_key(&of)
}
