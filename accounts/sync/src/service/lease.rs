//! The lease that lets one node at a time sync. Its value is the [`State`].
//!
//! The lease only saves duplicate work: the directory itself refuses the writes of a sync that
//! another sync has superseded.

use std::{sync::Arc, time::Duration};

use mailrook_admin_types::{AccountSyncOutcome, AccountSyncRun};
use mailrook_shared_state::{
    Expiry, Lease, LeaseFormat, LeaseHolder, LeaseRow, LeaseTerms, table_ids::LDAP_SYNC,
};
use mailrook_store_api::StoreError;

use super::{
    SyncService,
    state::{STATE_KEY, STATES, State, Success, store_run},
};

/// Time without a renewal after which another node may take the lease.
pub(super) const LEASE: Duration = Duration::from_secs(10);

const TERMS: LeaseTerms = LeaseTerms {
    duration: LEASE,
    renew_interval: Duration::from_secs(2),
    stop_after: None,
    expiry: Expiry::Observed,
};

pub(super) type SyncLease<'a> = Lease<LeaseRow, StateFormat<'a>>;

/// Lease format of one node.
pub(super) struct StateFormat<'a>(&'a SyncService);

pub(super) fn new_lease(service: &SyncService) -> SyncLease<'_> {
    let row = LeaseRow::new(Arc::clone(&service.tables), LDAP_SYNC, STATE_KEY);
    Lease::new(row, StateFormat(service), TERMS)
}

/// Records the result and frees the lease, unless another node has taken it.
pub(super) async fn record_and_release(
    service: &SyncService,
    lease: &mut SyncLease<'_>,
    run: &AccountSyncRun,
) -> Result<(), StoreError> {
    if lease.holder() != LeaseHolder::ThisNode {
        return Ok(());
    }
    store_run(&*service.tables, run.clone()).await?;
    let mut summary = run.clone();
    summary.report.changes.clear();
    summary.report.applied.clear();
    summary.report.problems.truncate(1);
    let (settings, now) = (&service.settings, service.now());
    let success = (run.report.outcome == AccountSyncOutcome::Completed).then(|| Success {
        node: run.node.clone(),
        finished: now,
        stale_after_seconds: settings.overdue_after().as_secs(),
        digest: settings.digest.clone(),
        digest_used: now,
    });
    let released = lease.release_as(|current| {
        let mut state = State::decode(current);
        state.holder = None;
        state.last_run = Some(summary.clone());
        state.last_success = success.clone().or(state.last_success);
        next_revision(service, state)
    });
    released.await
}

impl LeaseFormat for StateFormat<'_> {
    fn holder(&self, value: &[u8]) -> LeaseHolder {
        match State::decode(Some(value)).holder {
            None => LeaseHolder::Nobody,
            // A node runs one sync at a time, so it can take over from its own interrupted one.
            Some(node) if node == self.0.node => LeaseHolder::ThisNode,
            Some(_) => LeaseHolder::Other,
        }
    }

    fn claim(&self, current: Option<&[u8]>) -> Vec<u8> {
        let mut state = State::decode(current);
        state.holder = Some(self.0.node.clone());
        next_revision(self.0, state)
    }
}

/// Encodes `state` as written by this node now.
fn next_revision(service: &SyncService, mut state: State) -> Vec<u8> {
    state.revision = state.revision.wrapping_add(1);
    state.written = service.now();
    if let Some(success) = &mut state.last_success
        && success.digest == service.settings.digest
    {
        success.digest_used = state.written;
    }
    STATES.encode(&state)
}
