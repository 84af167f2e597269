//! Repeats the revocations that `restore cluster --at` has found after its target time.

use std::{io, sync::Arc, time::Duration};

use mailrook_admin_host::AdminError;
use mailrook_admin_server::RequestHandler;
use mailrook_config::Config;
use mailrook_restore::later_revocations::PendingRevocations;
use mailrook_supervisor::{Schedule, Supervisor};
use tracing::{error, warn};

/// Interval between attempts. A restore onto several machines lacks shards until all have joined.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Repeats the revocations. Call this before clients are accepted. Those that need an unavailable shard
/// are retried in the background.
pub(super) async fn repeat(
    config: &Config,
    admin: &RequestHandler,
    jobs: &mut Supervisor,
) -> Result<(), String> {
    let file = PendingRevocations::in_store(&config.store_dir());
    let failed = |error| format!("cannot use {}: {error}", file.path().display());
    if attempt(&file, admin).await.map_err(failed)? {
        return Ok(());
    }
    let (schedule, context) = (Schedule::every(RETRY_INTERVAL), Arc::new((file, admin.clone())));
    jobs.spawn_periodic("restored-revocations", schedule, context, |context| {
        Box::pin(async {
            let waiting =
                || io::Error::other("revocations from after the restored time wait for a shard");
            attempt(&context.0, &context.1).await?.then_some(()).ok_or_else(waiting)
        })
    });
    Ok(())
}

/// Returns true if no revocation is left.
async fn attempt(file: &PendingRevocations, admin: &RequestHandler) -> io::Result<bool> {
    let (pending, mut left) = (file.read()?, Vec::new());
    if pending.is_empty() {
        return Ok(true);
    }
    for revocation in pending {
        let what = &revocation.what;
        match admin.handle(revocation.request.clone()).await {
            Ok(_) => warn!(what, "repeated a revocation from after the time of the restore"),
            Err(AdminError::Unavailable(_)) => left.push(revocation),
            // An error in the log shows in `status`.
            Err(error) => error!(what, %error, "cannot repeat a revocation: revoke it by hand"),
        }
    }
    file.write(&left).map(|()| left.is_empty())
}
