//! Classifier that combines the site model and the user models.

use std::sync::{Arc, OnceLock};

use mailrook_budget::sizing::{MemoryShare, PERSONAL_MODELS_BYTES_MIN};
use mailrook_cache::Cache;
use mailrook_filter_tokens::MessageTokens;
use mailrook_store_api::{SharedTables, StoreError};
use mailrook_types::{AccountId, BlobHash, TrainingLabel};
use tokio::time::Instant;

use crate::{
    classification::{ClassificationError, JunkClassification, ModelView, classify},
    model_copy::{ModelCopy, PROMPT_REFRESH_INTERVAL, REFRESH_INTERVAL, REFRESH_TIMEOUT},
    scope::ModelScope,
    sender_ham::SenderIdentifier,
    training::TrainingSample,
};

/// Cache weight of an empty user model, in bytes.
const USER_BYTES_MIN: usize = 512;

/// Ham in the site model at which early learning ends, because more improves it little.
const EARLY_HAM_MAX: i32 = 1_000;

/// Bayes classifier. All sessions of a process share one cached copy of each model.
pub struct JunkClassifier {
    pub(crate) shared: Arc<dyn SharedTables>,
    pub(crate) sinks: crate::dispatch::Sinks,
    pub(crate) sender_identifier: OnceLock<SenderIdentifier>,
    site: Arc<ModelCopy>,
    users: Cache<AccountId, Arc<ModelCopy>>,
}

/// Statistics of a model.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ModelStats {
    /// Number of spam messages.
    pub junk: u32,
    /// Number of ham messages.
    pub good: u32,
    /// Known tokens.
    pub tokens: usize,
    /// Memory used by the cached model, in bytes.
    pub memory: usize,
}

impl JunkClassifier {
    /// Creates a classifier backed by the cluster-wide tables. Models are loaded on demand.
    pub fn new(shared: Arc<dyn SharedTables>) -> Arc<JunkClassifier> {
        let weight = |_: &AccountId, copy: &Arc<ModelCopy>| {
            let bytes = copy.memory().max(USER_BYTES_MIN);
            u32::try_from(bytes).unwrap_or(u32::MAX)
        };
        Arc::new(JunkClassifier {
            site: ModelCopy::new(ModelScope::Site, Arc::clone(&shared)),
            shared,
            sinks: Default::default(),
            sender_identifier: OnceLock::new(),
            users: Cache::builder()
                .weigher(weight)
                .max_capacity(MemoryShare::BayesModels.bytes().max(PERSONAL_MODELS_BYTES_MIN))
                .max_entry_weight(
                    MemoryShare::BayesModels.entry_bytes_max().max(PERSONAL_MODELS_BYTES_MIN),
                )
                .build(),
        })
    }

    /// Classifies a message with the site model and, if given, the model of `account`.
    ///
    /// # Errors
    /// Fails if the message cannot be classified. Callers should treat that as neutral.
    pub async fn classify(
        &self,
        account: Option<AccountId>,
        tokens: &MessageTokens,
    ) -> Result<JunkClassification, ClassificationError> {
        let deadline = Instant::now() + REFRESH_TIMEOUT;
        let site_age = self.site.refresh_if_due(PROMPT_REFRESH_INTERVAL, deadline).await;
        let site_age = site_age.ok_or(ClassificationError::Unreachable)?;
        let (mut own, mut own_age) = (None, None);
        if let Some(account) = account {
            // A personal model seldom changes without the site's.
            let interval = match self.site.fitting.has_changed_within(REFRESH_INTERVAL) {
                true => PROMPT_REFRESH_INTERVAL,
                false => REFRESH_INTERVAL,
            };
            let copy = self.user_copy(account);
            own_age = copy.refresh_if_due(interval, deadline).await;
            copy.fit_if_due(deadline).await;
            self.update_cache_weight(account, &copy);
            own = own_age.is_some().then_some(copy);
        }
        self.site.fit_if_due(deadline).await;
        let result = with_view(&self.site, |site| match own.as_deref() {
            Some(own) => with_view(own, |own| classify(site, Some(own), account, tokens)),
            None => classify(site, None, account, tokens),
        });
        let is_loading = || Instant::now() >= deadline && self.site.fitting.is_outdated();
        let mut classification = result.map_err(|error| match is_loading() {
            true => ClassificationError::Unreachable,
            false => error,
        })?;
        classification.is_stale = site_age.max(own_age.unwrap_or_default()) > 2 * REFRESH_INTERVAL;
        Ok(classification)
    }

    /// Trains the site model and, if given, the model of `account`. Returns the number of messages
    /// whose label changed. The training is durable on return.
    ///
    /// # Errors
    /// Fails if the store is unreachable. Some messages may have been trained; a retry does not
    /// count them twice.
    pub async fn learn(
        &self,
        account: Option<AccountId>,
        samples: &[TrainingSample],
    ) -> Result<usize, StoreError> {
        let mut learnt = self.site.learn(samples).await?;
        if let Some(account) = account {
            let own = self.user_copy(account);
            learnt = learnt.max(own.learn(samples).await?);
            self.update_cache_weight(account, &own);
        }
        Ok(learnt)
    }

    /// Trains a user's model on their own mail. Also trains the site model, unless the user has
    /// exceeded their share of it.
    ///
    /// # Errors
    /// Fails like [`JunkClassifier::learn`].
    pub async fn learn_from_user(
        &self,
        account: AccountId,
        samples: &[TrainingSample],
    ) -> Result<usize, StoreError> {
        let by_site = self.site.learn_from_user(account, &self.user_copy(account), samples).await?;
        Ok(self.learn_privately(account, samples).await?.max(by_site))
    }

    /// Trains only a user's model.
    pub(crate) async fn learn_privately(
        &self,
        account: AccountId,
        samples: &[TrainingSample],
    ) -> Result<usize, StoreError> {
        let own = self.user_copy(account);
        let learnt = own.learn(samples).await?;
        self.update_cache_weight(account, &own);
        Ok(learnt)
    }

    /// Label of a message in a user's model, if it was trained.
    pub async fn learnt_label(
        &self,
        account: AccountId,
        message: BlobHash,
    ) -> Result<Option<TrainingLabel>, StoreError> {
        self.user_copy(account).learnt_label(message).await
    }

    /// Statistics of a user's model, or of the site's.
    ///
    /// # Errors
    /// Fails if the store cannot be reached.
    pub async fn stats(&self, account: Option<AccountId>) -> Result<ModelStats, StoreError> {
        let copy = self.model_copy(account);
        copy.catch_up(&mut *copy.position.lock().await).await?;
        let memory = copy.memory();
        let counts = copy.counts.read();
        let (junk, good) = counts.messages();
        let count = |messages: i32| u32::try_from(messages).unwrap_or(0);
        Ok(ModelStats { junk: count(junk), good: count(good), tokens: counts.len(), memory })
    }

    /// True if the mail of `account` is classified, or without one, everybody's.
    ///
    /// # Errors
    /// Fails if the store cannot be reached.
    pub async fn is_active(&self, account: Option<AccountId>) -> Result<bool, StoreError> {
        let copy = self.model_copy(account);
        copy.catch_up(&mut *copy.position.lock().await).await?;
        let result = self.classify(account, &MessageTokens::default()).await;
        Ok(!matches!(result, Err(ClassificationError::TooFewMessages { .. })))
    }

    /// Resets a user model or the site model. Resetting a user model voids the user's reports
    /// against senders, but does not affect the site model.
    ///
    /// # Errors
    /// Fails if the store cannot be reached.
    pub async fn forget(&self, account: Option<AccountId>) -> Result<(), StoreError> {
        self.model_copy(account).forget().await
    }

    /// True if the site or user model needs more ham, so that labels inferred from user actions are
    /// useful.
    pub async fn wants_guesses(&self, account: AccountId) -> bool {
        let own = self.user_copy(account);
        let deadline = Instant::now() + REFRESH_TIMEOUT;
        tokio::join!(
            self.site.refresh_if_due(PROMPT_REFRESH_INTERVAL, deadline),
            own.refresh_if_due(REFRESH_INTERVAL, deadline)
        );
        let wants = |copy: &ModelCopy| copy.counts.read().wants_guesses();
        wants(&self.site) || wants(&own)
    }

    /// True if the cached site model is new, and the account's ham is needed at once: by the site,
    /// or by a user model that has spam. A user whose model is full has given the site enough.
    pub(crate) async fn lacks_ham(&self, account: AccountId) -> bool {
        let is_new = self.site.counts.read().messages().1 < EARLY_HAM_MAX;
        if !is_new || !self.wants_guesses(account).await {
            return false;
        }
        let (own, site_wants) = (self.user_copy(account), self.site.counts.read().wants_guesses());
        let counts = own.counts.read();
        counts.wants_guesses() && (site_wants || counts.messages().0 > 0)
    }

    /// Updates the cached site model, and returns the number of times that it has been reset.
    pub(crate) async fn site_resets(&self) -> Result<u32, StoreError> {
        let mut position = self.site.position.lock().await;
        self.site.catch_up(&mut position).await?;
        Ok(position.root.reset_count)
    }

    fn model_copy(&self, account: Option<AccountId>) -> Arc<ModelCopy> {
        match account {
            Some(account) => self.user_copy(account),
            None => Arc::clone(&self.site),
        }
    }

    fn user_copy(&self, account: AccountId) -> Arc<ModelCopy> {
        let new = || ModelCopy::new(ModelScope::User(account), Arc::clone(&self.shared));
        self.users.get_with(account, new)
    }

    /// Updates the model's size in the cache.
    fn update_cache_weight(&self, account: AccountId, copy: &Arc<ModelCopy>) {
        self.users.insert(account, Arc::clone(copy));
    }
}

fn with_view<R>(copy: &ModelCopy, read: impl FnOnce(ModelView<'_>) -> R) -> R {
    let (needs_counts, regression) = (copy.needs_counts(), copy.fitting.regression());
    let counts = copy.counts.read();
    read(ModelView { counts: &counts, regression: &regression, needs_counts })
}
