//! Daily check for certificates that were not renewed.

use std::{sync::Arc, time::Duration};

use mailrook_health::log_expiring_certificates;
use mailrook_net::ShutdownSignal;
use tokio::time::sleep;

use super::running_server::RunningServer;

/// Interval between checks for certificates that were not renewed.
const EVERY: Duration = Duration::from_secs(86_400);

/// Checks the certificates daily until the server stops; a reload checks them as well.
pub(super) async fn watch(running: Arc<RunningServer>, mut shutdown: ShutdownSignal) {
    loop {
        log_expiring_certificates(&running.expiries());
        tokio::select! {
            () = shutdown.wait_for_request() => return,
            () = sleep(EVERY) => {}
        }
    }
}
