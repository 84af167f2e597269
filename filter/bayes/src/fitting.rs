//! Keeps a cached model's regression in step with its samples. It is fitted on demand, so bulk
//! training costs one fit.

use std::{sync::Arc, time::Duration};

use parking_lot::{Mutex, RwLock};
use tokio::time::{Instant, timeout_at};

use crate::{model_copy::ModelCopy, regression::Regression, samples::SampleSet, scope::ModelScope};

/// Each fit adds to a *debt*, which time pays off: a microsecond per byte of samples, which is over
/// ten times its duration, up to this limit.
const FIT_DEBT_MAX: Duration = Duration::from_secs(4);

/// Debt above which no fit starts.
const DEBT_MAX: Duration = Duration::from_secs(2);

/// Debt that shows constant training. Messages then use the previous fit instead of waiting.
const BACKGROUND_DEBT_MIN: Duration = Duration::from_millis(1_500);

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
    /// Time at which the debt is paid off.
    paid_at: Option<Instant>,
    /// True while a fit runs for which no message waits.
    is_in_background: bool,
}

impl FittingState {
    fn debt(&self) -> Duration {
        (self.paid_at).map_or(Duration::ZERO, |at| at.saturating_duration_since(Instant::now()))
    }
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
        self.state.read().changed_at.is_some_and(|at| at.elapsed() < span)
    }

    fn is_due(&self) -> bool {
        self.is_outdated() && self.state.read().debt() <= DEBT_MAX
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
        if samples.memory() == 0 {
            // A reset takes effect at once.
            state.paid_at = None;
        }
    }

    /// Fits the regression if that is due. The fit continues after `deadline`.
    pub(crate) async fn fit_if_due(self: &Arc<ModelCopy>, deadline: Instant) {
        let fitting = &self.fitting;
        if !fitting.is_due() {
            return;
        }
        let is_in_background = {
            let mut state = fitting.state.write();
            if state.is_in_background {
                return;
            }
            state.is_in_background = state.debt() > BACKGROUND_DEBT_MIN;
            state.is_in_background
        };
        let fitted = tokio::spawn(Arc::clone(self).fit());
        if is_in_background {
            return;
        }
        if timeout_at(deadline, fitted).await.is_err() {
            tracing::debug!(scope = ?self.scope, "fitting the spam model is slow; classifying without the latest changes");
        }
    }

    async fn fit(self: Arc<ModelCopy>) {
        let _running = self.fitting.running.lock().await;
        if !self.fitting.is_due() {
            self.fitting.state.write().is_in_background = false;
            return;
        }
        // Read first: a change in between causes another fit.
        let version = self.fitting.state.read().version;
        let samples = self.samples.read().clone();
        let cost = Duration::from_micros(samples.memory() as u64).min(FIT_DEBT_MAX);
        let is_personal = self.scope != ModelScope::Site;
        let fitted = tokio::task::spawn_blocking(move || {
            let _turn = is_personal.then(|| PERSONAL_FIT.lock());
            mailrook_supervisor::meter_blocking("spam-model", || Regression::fit(&samples))
        })
        .await;
        let mut state = self.fitting.state.write();
        state.fitted_version = version;
        state.paid_at = Some(Instant::now() + state.debt() + cost);
        state.is_in_background = false;
        match fitted {
            Ok(regression) => state.regression = Arc::new(regression),
            Err(error) => {
                tracing::warn!(%error, scope = ?self.scope, "cannot fit the spam model; using the previous one")
            }
        }
    }
}
