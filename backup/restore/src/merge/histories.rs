//! Abandoned histories that wait for a merge, as the directory and the repository record them.

use std::{
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use mailrook_admin_api::{AdminRequest, RestoreStep, restore_calls};
use mailrook_backup::{BackupCatalog, BackupError, BackupTarget};
use mailrook_recovery_state::AbandonedHistory;
use mailrook_types::ShardId;

use crate::{
    admin_connection::AdminConnection,
    error::{RestoreError, failed},
    live_directory::site_subject,
    observer::RestoreObserver,
};

/// Time for which [`pending`] waits for the repository, whose client retries for minutes.
const REPOSITORY_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum wait for the skip of UIDs, which the coordinator attempts in each archiving round.
const SKIP_TIMEOUT: Duration = Duration::from_secs(120);
const SKIP_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Lists the histories that wait for a merge, oldest first. Those that only an unreachable
/// repository records are left out.
pub(crate) fn pending(
    server: &AdminConnection,
    target: Option<&BackupTarget>,
) -> Result<Vec<AbandonedHistory>, RestoreError> {
    let (mut histories, _) = recorded(server)?;
    if let Some(target) = target.cloned() {
        let (sender, read) = mpsc::channel();
        thread::spawn(move || drop(sender.send(held(&target))));
        histories.extend(read.recv_timeout(REPOSITORY_TIMEOUT).into_iter().flatten().flatten());
    }
    // The sort is stable, so the directory's record stays.
    histories.sort_by_key(|history| history.end_ms);
    histories.dedup_by_key(|history| history.end_ms);
    Ok(histories)
}

/// Forgets the directory's records without a merge, and returns their ends.
pub(crate) fn forget_all(server: &AdminConnection) -> Result<Vec<i64>, RestoreError> {
    let (histories, _) = recorded(server)?;
    if !histories.is_empty() {
        server.execute(&forget_request(None))?;
    }
    Ok(histories.iter().map(|history| history.end_ms).collect())
}

pub(super) fn is_pending(
    server: &AdminConnection,
    target: &BackupTarget,
    end_ms: i64,
) -> Result<bool, RestoreError> {
    Ok(recorded(server)?.0.iter().chain(&held(target)?).any(|history| history.end_ms == end_ms))
}

/// Forgets a merged history, and lets it expire from the repository.
pub(super) fn forget(
    server: &AdminConnection,
    target: &BackupTarget,
    end_ms: i64,
) -> Result<(), RestoreError> {
    let catalog = BackupCatalog::open(target)?;
    // A hold without its record would be merged again, with an unknown fork. The server may place
    // the hold until it sees that the record is gone.
    catalog.release_abandoned(end_ms)?;
    server.execute(&forget_request(Some(end_ms)))?;
    Ok(catalog.release_abandoned(end_ms)?)
}

/// Waits until new messages get UIDs that no abandoned history has used.
pub(super) fn wait_for_skip(
    server: &AdminConnection,
    observer: &dyn RestoreObserver,
) -> Result<(), RestoreError> {
    let started = Instant::now();
    while recorded(server)?.1 {
        if started.elapsed() > SKIP_TIMEOUT {
            return Err(RestoreError::Unavailable(
                "the revocations are applied, but the server cannot take the mail yet: see \
                 `mailrook status`, and repeat the command"
                    .to_owned(),
            ));
        }
        observer.progress("waiting for the server to skip the UIDs of the lost mail");
        thread::sleep(SKIP_POLL_INTERVAL);
    }
    Ok(())
}

/// Returns the directory's records, and true while UIDs are not yet skipped.
fn recorded(server: &AdminConnection) -> Result<(Vec<AbandonedHistory>, bool), RestoreError> {
    let (text, awaits_skip) = server.send(restore_calls::histories(site_subject()))?;
    Ok((serde_json::from_str(&text).map_err(failed)?, awaits_skip))
}

/// Lists the histories that the repository keeps from pruning. It does not know their forks.
fn held(target: &BackupTarget) -> Result<Vec<AbandonedHistory>, BackupError> {
    let catalog = BackupCatalog::open(target)?;
    let mut histories = Vec::new();
    for end_ms in catalog.abandoned_ends()? {
        let groups = catalog.snapshots()?.into_iter().flat_map(|snapshot| snapshot.groups);
        let forks = groups.map(|group| (ShardId(group.group), Vec::new())).collect();
        histories.push(AbandonedHistory { end_ms, forks });
    }
    Ok(histories)
}

fn forget_request(end_ms: Option<i64>) -> AdminRequest {
    AdminRequest::Restore { user: site_subject(), step: RestoreStep::ForgetHistory { end_ms } }
}
