//! The lease that lets one node at a time sync.
//!
//! The holder rewrites the state regularly. Another node takes over once it has seen the same value
//! for [`LEASE`] on its own clock, so clocks are never compared. The lease only saves duplicate
//! work: the directory itself refuses the writes of a sync that another sync has superseded.

use std::time::Duration;

use mailrook_admin_api::{AccountSyncOutcome, AccountSyncRun};
use mailrook_store_api::{
    StoreError,
    shard::{SharedTableOp, SharedTableReply},
    table_ids::LDAP_SYNC,
    unexpected_reply,
};
use tokio::time::{Instant, sleep};

use super::{
    SyncService,
    state::{STATE_KEY, State, Success, encode, store_run},
};

/// Time without a renewal after which another node may take the lease.
pub(super) const LEASE: Duration = Duration::from_secs(10);

/// Interval between lease renewals.
const RENEW_INTERVAL: Duration = Duration::from_secs(2);

/// One node's view of the lease.
pub(super) struct Lease<'a> {
    service: &'a SyncService,
    /// Serialized sync state that this node last read or wrote.
    stored: Option<Vec<u8>>,
    /// Time at which `stored` was first seen.
    seen_at: Instant,
    /// Decoded form of `stored`.
    pub state: State,
}

impl<'a> Lease<'a> {
    pub fn new(service: &'a SyncService) -> Lease<'a> {
        Lease {
            service,
            stored: None,
            seen_at: Instant::now(),
            state: State::default(),
        }
    }

    /// Re-reads the replicated sync state.
    pub async fn refresh(&mut self) -> Result<(), StoreError> {
        let stored = self.service.tables.get(LDAP_SYNC, STATE_KEY.to_vec());
        self.observe(stored.await?);
        Ok(())
    }

    /// True if a sync has ever been started.
    pub fn exists(&self) -> bool {
        self.stored.is_some()
    }

    /// Acquires the lease if it is free and the state is unchanged since the last read.
    pub async fn acquire(&mut self) -> Result<bool, StoreError> {
        // A node runs one sync at a time, so a lease in its own name is from an interrupted one.
        if self.state.holder.is_some() && !self.is_own() && self.seen_at.elapsed() < LEASE {
            return Ok(false);
        }
        self.write(State {
            holder: Some(self.service.node.clone()),
            ..self.state.clone()
        })
        .await
    }

    /// Renews the lease until another node takes it over.
    pub async fn renew_until_lost(&mut self) {
        while self.is_own() {
            sleep(RENEW_INTERVAL).await;
            // While the store is unreachable, the sync cannot write either.
            let _ = self.write(self.state.clone()).await;
        }
    }

    /// Records the result and frees the lease, unless another node has taken it.
    pub async fn release(&mut self, run: &AccountSyncRun) -> Result<(), StoreError> {
        if !self.is_own() {
            return Ok(());
        }
        store_run(&*self.service.tables, run.clone()).await?;
        let mut summary = run.clone();
        summary.report.changes.clear();
        summary.report.problems.truncate(1);
        let (settings, now) = (&self.service.settings, self.service.now());
        let success = (run.report.outcome == AccountSyncOutcome::Completed).then(|| Success {
            node: run.node.clone(),
            finished: now,
            stale_after_seconds: settings.overdue_after().as_secs(),
            digest: settings.digest.clone(),
            digest_used: now,
        });
        // A renewal that was still under way causes a mismatch, and one more attempt.
        while self.is_own() {
            let state = State {
                holder: None,
                last_run: Some(summary.clone()),
                last_success: success.clone().or(self.state.last_success.clone()),
                ..self.state.clone()
            };
            self.write(state).await?;
        }
        Ok(())
    }

    fn is_own(&self) -> bool {
        self.state.holder.as_ref() == Some(&self.service.node)
    }

    /// Replaces the replicated sync state if it is unchanged since the last read.
    async fn write(&mut self, mut state: State) -> Result<bool, StoreError> {
        state.revision = state.revision.wrapping_add(1);
        state.written = self.service.now();
        if let Some(success) = &mut state.last_success
            && success.digest == self.service.settings.digest
        {
            success.digest_used = state.written;
        }
        let value = encode(&state);
        let swap = SharedTableOp::CompareAndPut {
            expected: self.stored.clone(),
            value: value.clone(),
            expires: None,
        };
        let change = (LDAP_SYNC, STATE_KEY.to_vec(), swap);
        let (current, is_written) = match self.service.tables.update(vec![change]).await?.pop() {
            Some(SharedTableReply::Done(_)) => (Some(value), true),
            Some(SharedTableReply::Mismatch(found)) => (found, false),
            other => return Err(unexpected_reply(&other)),
        };
        self.observe(current);
        Ok(is_written)
    }

    fn observe(&mut self, stored: Option<Vec<u8>>) {
        if stored != self.stored {
            self.state = State::decode(stored.as_deref());
            (self.stored, self.seen_at) = (stored, Instant::now());
        }
    }
}
