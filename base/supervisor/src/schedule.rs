//! Schedule of a periodic job.

use std::{sync::Arc, time::Duration};

use tokio::time::sleep;

/// Interval of a periodic job, and the condition under which this node runs it.
#[derive(Clone)]
pub struct Schedule {
    interval: Duration,
    condition: Arc<dyn Fn() -> bool + Send + Sync>,
}

impl Schedule {
    /// Waits for `interval` before each run, including the first.
    pub fn every(interval: Duration) -> Schedule {
        Schedule { interval, condition: Arc::new(|| true) }
    }

    /// Skips the runs at which `condition` is false, for example because another node leads.
    #[must_use]
    pub fn only_if(self, condition: impl Fn() -> bool + Send + Sync + 'static) -> Schedule {
        Schedule { condition: Arc::new(condition), ..self }
    }

    /// Waits for the next run. Returns false if it is to be skipped.
    pub(crate) async fn tick(&self) -> bool {
        sleep(self.interval).await;
        (self.condition)()
    }
}
