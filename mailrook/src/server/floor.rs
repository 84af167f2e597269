//! Last step of opening the store: waits until the site is at a feature level at which this version
//! serves. No listener, job or admin handler runs before that, so none of them knows older levels.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use mailrook_admin_cluster::ScrubService;
use mailrook_config::Config;
use tokio::time::sleep;
use tracing::warn;

use super::{
    startup_status::{OPENING, StartupStatus},
    store::StoreServices,
};
use crate::process;

/// Pause between two attempts to raise the level.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Interval between log lines. The first waits too, so that a normal upgrade logs none.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

impl StoreServices {
    /// Raises the feature level if necessary. While that fails, `starting` has the reason, and lost
    /// members can be removed.
    pub(super) async fn reach_floor(&self, config: &Config, starting: &StartupStatus) {
        let upgrade = self.upgrade();
        let Err(mut obstacle) = upgrade.raise_to_floor().await else {
            return;
        };
        let administration = self.administration(ScrubService::new(&self.local(), config));
        if let Some(administration) = &administration {
            starting.set_administration(Arc::downgrade(administration));
        }
        let retries = async {
            let (mut logged, floor) = (Instant::now(), upgrade.floor());
            loop {
                let why = format!(
                    "mail is deferred until the feature level rises to {floor}: {obstacle}"
                );
                if logged.elapsed() >= LOG_INTERVAL {
                    logged = Instant::now();
                    warn!("{why}");
                }
                starting.waits_for(why);
                process::notify_systemd("EXTEND_TIMEOUT_USEC=60000000");
                sleep(RETRY_INTERVAL).await;
                match upgrade.raise_to_floor().await {
                    Ok(()) => return,
                    Err(error) => obstacle = error,
                }
            }
        };
        // The follow-up removes the members that `mailrook recover` has declared lost.
        tokio::select! {
            () = retries => {}
            () = self.recovery.follow_up(&self.client) => {}
        }
        starting.waits_for(OPENING);
    }
}
