//! Exclusive maildrop lock (RFC 1939 §4). It has two levels: a cheap in-process lock, and a
//! cluster-wide lock in the account's shard.
//!
//! The shard's lock is a lease that is renewed for the lifetime of the session. An unavailable
//! store does not end the session: the renewal is retried, and the lock remains held unless another
//! session has taken it in the meantime. The shard verifies the lock at QUIT.

use std::{mem, sync::Arc, time::Duration};

use mailrook_imap_proto::pop3::Pop3ResponseCode;
use mailrook_pacing::Backoff;
use mailrook_store_api::{
    MaildropLockOutcome, Mailstore, StoreError,
    shard::{MaildropLockAction, MaildropLockCommand, MaildropLockHolder},
};
use mailrook_types::AccountId;
use tokio::{
    runtime::Handle,
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};

use super::ErrorReply;
use crate::{MailAccessContext, MailAccessSettings};

/// Initial delay between attempts to lock a maildrop held by another session. Short, because a
/// session that is ending releases it soon.
const WAIT_MIN: Duration = Duration::from_millis(250);
/// Maximum delay between lock attempts, each of which is an entry in the shard's Raft log. A
/// login's last attempt comes after the full grace period.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(1);

/// Retry interval for renewals while the store is unavailable.
const RENEWAL_PAUSE: Duration = Duration::from_secs(1);

/// Time that a closing session waits for its lock to be released. After that, the release continues
/// in the background.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// Lock of one session on a maildrop.
pub(super) struct MaildropGuard {
    /// Cluster-wide lock. Declared first, so that it is dropped before the next session in this
    /// process can request it.
    cluster_lock: ClusterLock,
    _process_lock: ProcessLock,
}

/// Lock within this process.
struct ProcessLock {
    context: Arc<MailAccessContext>,
    account: AccountId,
}

/// Lock in the account's shard. It is released when dropped, if the store can be reached.
struct ClusterLock {
    store: Arc<dyn Mailstore>,
    account: AccountId,
    holder: MaildropLockHolder,
    /// True if the shard may hold the lock for this session.
    is_ours: bool,
    renewals: Option<JoinHandle<()>>,
}

impl MaildropGuard {
    /// Locks the maildrop, waiting for a limited time if another session holds the lock.
    pub(super) async fn acquire(
        context: &Arc<MailAccessContext>,
        account: AccountId,
    ) -> Result<MaildropGuard, ErrorReply> {
        let deadline = Instant::now() + context.settings.maildrop_lock_timeout;
        let mut backoff = Backoff::new(WAIT_MIN, WAIT_MAX);
        loop {
            if let Some(lock) = MaildropGuard::try_acquire(context, account).await? {
                return Ok(lock);
            }
            let wait = backoff.next_delay();
            if Instant::now() + wait > deadline {
                return Err(ErrorReply::with_code(
                    Pop3ResponseCode::InUse,
                    "the mailbox is locked by another session",
                ));
            }
            sleep(wait).await;
        }
    }

    /// Tries to lock the maildrop; `None` if another session holds the lock.
    async fn try_acquire(
        context: &Arc<MailAccessContext>,
        account: AccountId,
    ) -> Result<Option<MaildropGuard>, ErrorReply> {
        let Some(process_lock) = ProcessLock::try_acquire(context, account) else {
            return Ok(None);
        };
        let store = &context.store;
        // Open the sequence while holding the local lock, so that a later session in this process
        // gets a higher operation sequence.
        let sequence = store.open_operation_sequence().await;
        let holder =
            sequence.map_err(|error| ErrorReply::from_store_error(&error))?.maildrop_lock_holder();
        let mut cluster_lock = ClusterLock {
            store: Arc::clone(store),
            account,
            holder,
            is_ours: true,
            renewals: None,
        };
        let take = cluster_lock
            .command(MaildropLockAction::Take { lease_ms: lease_ms(&context.settings) });
        match store.update_maildrop_lock(take).await {
            Ok(Ok(MaildropLockOutcome::Done)) => cluster_lock.start_renewals(&context.settings),
            Ok(Ok(MaildropLockOutcome::InUse)) => {
                cluster_lock.is_ours = false;
                return Ok(None);
            }
            Ok(Err(refusal)) => {
                cluster_lock.is_ours = false;
                tracing::info!(%refusal, "cannot lock the maildrop");
                return Err(ErrorReply::with_code(
                    Pop3ResponseCode::SysTemp,
                    "the mailbox is temporarily unavailable",
                ));
            }
            // The lock may have been acquired despite the error; dropping the guard releases it.
            Err(error) => return Err(ErrorReply::from_store_error(&error)),
        }
        Ok(Some(MaildropGuard { cluster_lock, _process_lock: process_lock }))
    }

    /// Holder of the cluster-wide lock.
    pub(super) fn holder(&self) -> MaildropLockHolder {
        self.cluster_lock.holder
    }

    /// Records that the shard has released the lock.
    pub(super) fn mark_released(&mut self) {
        self.cluster_lock.is_ours = false;
    }

    /// Releases the lock.
    pub(super) async fn release(mut self) {
        if let Some(release) = self.cluster_lock.release() {
            let _ = timeout(RELEASE_TIMEOUT, release).await;
        }
    }
}

impl ProcessLock {
    fn try_acquire(context: &Arc<MailAccessContext>, account: AccountId) -> Option<ProcessLock> {
        let taken = context.locked_maildrops.lock().insert(account);
        taken.then(|| ProcessLock { context: Arc::clone(context), account })
    }
}

impl Drop for ProcessLock {
    fn drop(&mut self) {
        self.context.locked_maildrops.lock().remove(&self.account);
    }
}

impl ClusterLock {
    fn command(&self, step: MaildropLockAction) -> MaildropLockCommand {
        MaildropLockCommand { account: self.account, holder: self.holder, step }
    }

    /// Starts renewing the lock.
    fn start_renewals(&mut self, settings: &MailAccessSettings) {
        let store = Arc::clone(&self.store);
        let renewal = self.command(MaildropLockAction::Renew { lease_ms: lease_ms(settings) });
        let every = settings.maildrop_renewal;
        self.renewals = Some(tokio::spawn(async move {
            let mut pause = every;
            loop {
                sleep(pause).await;
                pause = match store.update_maildrop_lock(renewal).await {
                    Ok(Ok(_)) => every,
                    Ok(Err(refusal)) => {
                        tracing::info!(%refusal, account = %renewal.account, "lost the maildrop lock");
                        return;
                    }
                    Err(error) => {
                        tracing::debug!(%error, "cannot renew the maildrop lock");
                        RENEWAL_PAUSE.min(every)
                    }
                };
            }
        }));
    }

    /// Releases the lock at most once. Runs in a separate task, because the session may be dropped
    /// at any moment.
    fn release(&mut self) -> Option<JoinHandle<()>> {
        if let Some(renewals) = self.renewals.take() {
            renewals.abort();
        }
        if !mem::take(&mut self.is_ours) {
            return None;
        }
        let store = Arc::clone(&self.store);
        let command = self.command(MaildropLockAction::Release);
        // Without a runtime the process is exiting, and the lease will expire shortly.
        let release = Handle::try_current().ok()?.spawn(async move {
            let released: Result<_, StoreError> = store.update_maildrop_lock(command).await;
            if let Err(error) = released {
                tracing::debug!(%error, "cannot release the maildrop lock; it will expire");
            }
        });
        Some(release)
    }
}

impl Drop for ClusterLock {
    fn drop(&mut self) {
        // The release task runs detached.
        drop(self.release());
    }
}

fn lease_ms(settings: &MailAccessSettings) -> u32 {
    u32::try_from(settings.maildrop_lease.as_millis()).unwrap_or(u32::MAX)
}
