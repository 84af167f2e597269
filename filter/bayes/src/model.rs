//! Classifier that combines the site model and the user models.

use std::sync::Arc;

use mailrook_cache::Cache;
use mailrook_filter_tokens::MessageTokens;
use mailrook_sizing::MemoryShare;
use mailrook_store_api::{SharedTables, StoreError};
use mailrook_types::{AccountId, BlobHash, TrainingLabel};

use crate::{
    classification::{ClassificationError, JunkClassification, classify},
    model_copy::{ModelCopy, REFRESH_INTERVAL},
    scope::ModelScope,
    training::TrainingSample,
};

/// Cache weight of an empty user model, in bytes.
const USER_BYTES_MIN: usize = 512;

/// Bayes classifier. All sessions of a process share one cached copy of each model.
pub struct JunkClassifier {
    pub(crate) shared: Arc<dyn SharedTables>,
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
            let bytes = copy.counts.read().memory().max(USER_BYTES_MIN);
            u32::try_from(bytes).unwrap_or(u32::MAX)
        };
        Arc::new(JunkClassifier {
            site: ModelCopy::new(ModelScope::Site, Arc::clone(&shared)),
            shared,
            users: Cache::builder()
                .weigher(weight)
                .max_capacity(MemoryShare::BayesModels.bytes())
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
        let own = account.map(|account| self.user_copy(account));
        let (site_age, own_age) = tokio::join!(self.site.refresh_if_due(), async {
            match &own {
                Some(own) => own.refresh_if_due().await,
                None => None,
            }
        });
        if let (Some(account), Some(own)) = (account, &own) {
            self.update_cache_weight(account, own);
        }
        let site_age = site_age.ok_or(ClassificationError::Unreachable)?;
        let own = own.filter(|_| own_age.is_some());
        let own = own.as_ref().map(|own| own.counts.read());
        let mut classification = classify(&self.site.counts.read(), own.as_deref(), tokens)?;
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
    pub(crate) async fn learn_from_user(
        &self,
        account: AccountId,
        samples: &[TrainingSample],
    ) -> Result<usize, StoreError> {
        let by_site = self.site.learn_from_user(account, samples).await?;
        let own = self.user_copy(account);
        let learnt = own.learn(samples).await?;
        self.update_cache_weight(account, &own);
        Ok(learnt.max(by_site))
    }

    /// Label of a message in a user's model, if it was trained.
    pub(crate) async fn learnt_label(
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
        let counts = copy.counts.read();
        let (junk, good) = counts.messages();
        let count = |messages: i32| u32::try_from(messages).unwrap_or(0);
        Ok(ModelStats {
            junk: count(junk),
            good: count(good),
            tokens: counts.len(),
            memory: counts.memory(),
        })
    }

    /// Resets a user model or the site model. Resetting a user model does not affect the site
    /// model.
    ///
    /// # Errors
    /// Fails if the store cannot be reached.
    pub async fn forget(&self, account: Option<AccountId>) -> Result<(), StoreError> {
        self.model_copy(account).forget().await
    }

    /// True if the site or user model needs more ham, so that labels inferred from user actions are
    /// useful.
    pub(crate) async fn wants_guesses(&self, account: AccountId) -> bool {
        let own = self.user_copy(account);
        tokio::join!(self.site.refresh_if_due(), own.refresh_if_due());
        let wants = |copy: &ModelCopy| copy.counts.read().wants_guesses();
        wants(&self.site) || wants(&own)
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
