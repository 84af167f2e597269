//! Wait for the log archive, which lags behind the server by up to a minute.

use std::{
    thread,
    time::{Duration, Instant},
};

use mailrook_admin_api::AdminRequest;
use mailrook_admin_cli::Context;
use mailrook_types::Timestamp;

use super::{SourceArguments, progress::Progress};

/// Maximum wait; a healthy archive lags by less.
const TIMEOUT: Duration = Duration::from_secs(60);

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Waits until the server has archived the changes before `until`, or warns. Does nothing unless a
/// running server archives to this repository.
pub(super) fn wait_for_archive(source: &SourceArguments, until: Timestamp, context: &Context) {
    let (progress, started) = (Progress::new(context), Instant::now());
    let site = source.target(context).ok();
    loop {
        // Durations are compared, because a remote server has another clock.
        let age = Timestamp::now().saturating_since(until);
        let status = context.send(AdminRequest::status()).ok();
        let Some(backup) = status.and_then(|status| status.backup) else {
            return;
        };
        let is_other = site.as_ref().is_some_and(|site| !site.is_at(&backup.to));
        if is_other || backup.lag_seconds.is_none_or(|lag| lag < age.as_secs()) {
            return;
        }
        if started.elapsed() > TIMEOUT {
            progress.clear();
            let text = "the log archive lags, and may lack recent deletions: see `mailrook status`";
            return context.output.warn(text);
        }
        progress.show("waiting for the log archive");
        thread::sleep(POLL_INTERVAL);
    }
}
