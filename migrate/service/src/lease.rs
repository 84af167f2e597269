//! The lease of the node that runs the migrations.
//!
//! Its value also carries the summary that `mailrook status` shows.

use std::{sync::Arc, time::Duration};

use mailrook_admin_api::{MigrationState, MigrationSummary};
use mailrook_shared_state::{
    Codec, Expiry, Lease, LeaseFormat, LeaseHolder, LeaseRow, LeaseTerms, Table,
    table_ids::MIGRATIONS,
};
use mailrook_store_api::{AccountDirectory, SharedTables, StoreError};
use mailrook_types::Timestamp;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use tracing::{debug, info, warn};

use crate::{MigrationService, scheduler::Scheduler, service::SETTING_CHANGES};

/// Time without a renewal after which another node may take the lease. Well below the 30 seconds
/// that a login waits during a cutover or rollback.
pub(crate) const LEASE: Duration = Duration::from_secs(6);

/// Interval at which the holder renews the lease, and other nodes poll it.
const RENEW_INTERVAL: Duration = Duration::from_secs(1);

/// Age of the last renewal at which `status` reports that no node runs the migrations.
const ABANDONED_AFTER: Duration = Duration::from_secs(60);

const TERMS: LeaseTerms = LeaseTerms {
    duration: LEASE,
    renew_interval: RENEW_INTERVAL,
    // While the store is unreachable, jobs continue: they cannot write either, and they are fenced
    // if there is a new holder.
    stop_after: None,
    expiry: Expiry::Observed,
};

const KEY: &[u8] = b"l";

pub(crate) const LEASE_ROWS: Table<LeaseRecord> = Table::new(MIGRATIONS, Codec::VERSIONED);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LeaseRecord {
    pub holder: Holder,
    /// Random number that makes each written lease value unique.
    pub nonce: u64,
    pub written: Timestamp,
    pub tally: Tally,
}

/// Lease holder. Persisted, so new variants must be added at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Holder {
    /// The node with this name.
    Node(String),
    /// The last holder has shut down.
    Vacant,
    /// All migrations had ended when [`SETTING_CHANGES`] had this value.
    Idle(Vec<u8>),
}

/// Counts of the migrations that have not ended. `failing` also counts forced rollbacks that have
/// left items.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tally {
    /// Number of migrations in each state, in the order of [`MigrationState::ACTIVE`].
    pub states: [u64; 5],
    pub failing: u64,
    pub example: Option<String>,
}

/// Reads the summary of the cluster's migrations; `None` if all have ended, and no forced rollback
/// has left items.
pub async fn fetch_summary(
    directory: &dyn AccountDirectory,
    tables: &dyn SharedTables,
) -> Result<Option<MigrationSummary>, StoreError> {
    if directory.setting(SETTING_CHANGES).await?.is_none() {
        return Ok(None);
    }
    let Some(lease) = LEASE_ROWS.get(tables, KEY).await? else {
        return Ok(None);
    };
    // Nobody renews an idle lease.
    let is_abandoned = !matches!(lease.holder, Holder::Idle(_))
        && Timestamp::now().distance(lease.written) > ABANDONED_AFTER;
    let node = match lease.holder {
        Holder::Node(node) => Some(node),
        Holder::Idle(_) | Holder::Vacant => None,
    };
    let states = MigrationState::ACTIVE.into_iter().zip(lease.tally.states);
    let is_empty = lease.tally == Tally::default();
    Ok((!is_empty).then(|| MigrationSummary {
        node: node.filter(|_| !is_abandoned),
        is_abandoned,
        states: states.filter(|(_, count)| *count > 0).collect(),
        failing: lease.tally.failing,
        example: lease.tally.example,
    }))
}

/// One node's part in the lease protocol.
pub(crate) struct Runner {
    service: Arc<MigrationService>,
    lease: Lease<LeaseRow, RecordFormat>,
    /// Value of [`SETTING_CHANGES`] for which no work is left.
    idle_at: Option<Vec<u8>>,
    is_holder: bool,
    tally: Arc<Mutex<Tally>>,
}

impl Runner {
    pub fn new(service: Arc<MigrationService>) -> Runner {
        let row = LeaseRow::new(Arc::clone(&service.table.0), MIGRATIONS, KEY);
        let tally = Arc::default();
        let format = RecordFormat { node: service.node.clone(), tally: Arc::clone(&tally) };
        Runner {
            service,
            lease: Lease::new(row, format, TERMS),
            idle_at: None,
            is_holder: false,
            tally,
        }
    }

    /// Runs the migrations whenever this node can get the lease. Never returns.
    pub async fn run(&mut self) {
        loop {
            match self.acquire().await {
                Ok(true) => self.lead().await,
                Ok(false) => {}
                Err(error) => debug!(%error, "cannot read the lease on the migrations"),
            }
            let _ = timeout(RENEW_INTERVAL, self.service.changed.notified()).await;
        }
    }

    /// Gives up the lease, so that another node need not wait for it to expire.
    pub async fn hand_over(&mut self) {
        if self.is_holder {
            let _ = timeout(RENEW_INTERVAL, self.release(Holder::Vacant)).await;
        }
    }

    async fn acquire(&mut self) -> Result<bool, StoreError> {
        let changes = self.service.directory.setting(SETTING_CHANGES).await?;
        if changes.is_none() || changes == self.idle_at {
            return Ok(false);
        }
        self.lease.refresh().await?;
        if let Some(record) = LEASE_ROWS.decode(self.lease.value())? {
            if matches!(&record.holder, Holder::Idle(handled) if Some(handled) == changes.as_ref())
            {
                self.idle_at = changes;
                return Ok(false);
            }
            *self.tally.lock() = record.tally;
        }
        self.lease.try_acquire().await
    }

    /// Runs the scheduler until all migrations have ended or the lease is lost.
    async fn lead(&mut self) {
        info!("running the cluster's migrations");
        let scheduler = Scheduler::new(Arc::clone(&self.service), Arc::clone(&self.tally));
        self.is_holder = true;
        let handled = tokio::select! {
            handled = scheduler.run() => Some(handled),
            () = self.lease.hold() => None,
        };
        self.is_holder = false;
        match handled {
            // After an error, the next round finds the lease in this node's name, and tries again.
            Some(handled) => drop(self.release(Holder::Idle(handled)).await),
            None => warn!("another node has taken over the cluster's migrations"),
        }
    }

    async fn release(&mut self, successor: Holder) -> Result<(), StoreError> {
        let tally = &self.tally;
        (self.lease.release_as(|_| encode(successor.clone(), tally))).await
    }
}

/// Lease format of one node.
struct RecordFormat {
    node: String,
    tally: Arc<Mutex<Tally>>,
}

impl LeaseFormat for RecordFormat {
    fn holder(&self, value: &[u8]) -> LeaseHolder {
        let record = LEASE_ROWS.decode(Some(value)).ok().flatten();
        match record.map(|record| record.holder) {
            // This includes a lease from before a restart.
            Some(Holder::Node(node)) if node == self.node => LeaseHolder::ThisNode,
            Some(Holder::Vacant | Holder::Idle(_)) => LeaseHolder::Nobody,
            Some(Holder::Node(_)) | None => LeaseHolder::Other,
        }
    }

    fn claim(&self, _: Option<&[u8]>) -> Vec<u8> {
        encode(Holder::Node(self.node.clone()), &self.tally)
    }
}

fn encode(holder: Holder, tally: &Mutex<Tally>) -> Vec<u8> {
    LEASE_ROWS.encode(&LeaseRecord {
        holder,
        nonce: rand::random(),
        written: Timestamp::now(),
        tally: tally.lock().clone(),
    })
}
