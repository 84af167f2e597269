//! Keeps a cached model's regression in step with its samples. It is fitted on demand, so bulk
//! training costs one fit.

use std::{sync::Arc, time::Duration};

use parking_lot::{Mutex, RwLock};
use tokio::time::{Instant, timeout_at};

use crate::{model_copy::ModelCopy, regression::Regression, samples::SampleSet, scope::ModelScope};

/// Size of the samples from which a fit takes tens of milliseconds, and is therefore paced.
const PACED_BYTES_MIN: usize = 1 << 20;

/// Minimum time between paced fits, which keeps them to a few percent of a core.
const FIT_INTERVAL: Duration = Duration::from_secs(4);

/// Held while a personal model is fitted, so that a burst of mail cannot multiply the memory needed.
static PERSONAL_FIT: Mutex<()> = Mutex::new(());

/// Latest regression of a model.
#[derive(Default)]
pub(crate) struct Fitting {
    state: RwLock<FittingState>,
    running: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct FittingState {
    regression: Arc<Regression>,
    /// Number of changes to the samples.
    version: u64,
    /// Version that `regression` was fitted to.
    fitted_version: u64,
    changed_at: Option<Instant>,
    /// End of the last fit, if it was large enough to be paced.
    paced_at: Option<Instant>,
}

impl Fitting {
    pub(crate) fn regression(&self) -> Arc<Regression> {
        Arc::clone(&self.state.read().regression)
    }

    /// True if the samples have changed since the last fit.
    pub(crate) fn is_outdated(&self) -> bool {
        let state = self.state.read();
        state.fitted_version != state.version
    }

    pub(crate) fn has_changed_within(&self, span: Duration) -> bool {
        self.state
            .read()
            .changed_at
            .is_some_and(|at| at.elapsed() < span)
    }

    fn was_paced_within(&self, span: Duration) -> bool {
        self.state
            .read()
            .paced_at
            .is_some_and(|at| at.elapsed() < span)
    }

    fn is_due(&self) -> bool {
        self.is_outdated() && !self.was_paced_within(FIT_INTERVAL)
    }
}

impl ModelCopy {
    /// Changes the samples, which outdates the regression.
    pub(crate) fn edit_samples(&self, edit: impl FnOnce(&mut SampleSet)) {
        let mut samples = self.samples.write();
        edit(&mut samples);
        let mut state = self.fitting.state.write();
        state.version += 1;
        state.changed_at = Some(Instant::now());
        if samples.memory() < PACED_BYTES_MIN {
            state.paced_at = None;
        }
    }

    /// Fits the regression if that is due. The fit continues after `deadline`.
    pub(crate) async fn fit_if_due(self: &Arc<ModelCopy>, deadline: Instant) {
        let fitting = &self.fitting;
        if !fitting.is_due() {
            return;
        }
        // Under constant training, only one message waits for each large fit.
        if fitting.was_paced_within(2 * FIT_INTERVAL) && fitting.running.try_lock().is_err() {
            return;
        }
        let fitted = tokio::spawn(Arc::clone(self).fit());
        if timeout_at(deadline, fitted).await.is_err() {
            tracing::debug!(scope = ?self.scope, "fitting the spam model is slow; classifying without the latest changes");
        }
    }

    async fn fit(self: Arc<ModelCopy>) {
        let _running = self.fitting.running.lock().await;
        if !self.fitting.is_due() {
            return;
        }
        // Read first: a change in between causes another fit.
        let version = self.fitting.state.read().version;
        let samples = self.samples.read().clone();
        let is_paced = samples.memory() >= PACED_BYTES_MIN;
        let is_personal = self.scope != ModelScope::Site;
        let fitted = tokio::task::spawn_blocking(move || {
            let _turn = is_personal.then(|| PERSONAL_FIT.lock());
            Regression::fit(&samples)
        })
        .await;
        let mut state = self.fitting.state.write();
        state.fitted_version = version;
        state.paced_at = is_paced.then(Instant::now);
        match fitted {
            Ok(regression) => state.regression = Arc::new(regression),
            Err(error) => {
                tracing::warn!(%error, scope = ?self.scope, "cannot fit the spam model; using the previous one")
            }
        }
    }
}
