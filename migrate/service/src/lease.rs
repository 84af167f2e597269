//! The lease of the node that runs the migrations.
//!
//! The holder rewrites the lease regularly. Another node takes it when it has seen the same value
//! for [`LEASE`] on its own clock, so clocks are never compared. The value also carries the summary
//! that `mailrook status` shows.

use std::{sync::Arc, time::Duration};

use mailrook_admin_api::{MigrationState, MigrationSummary};
use mailrook_store_api::{AccountDirectory, SharedTables, StoreError, table_ids::MIGRATIONS};
use mailrook_types::Timestamp;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, info, warn};

use crate::{
    MigrationService,
    scheduler::Scheduler,
    service::SETTING_CHANGES,
    table::{decode, encode},
};

/// Time without a renewal after which another node may take the lease. Well below the 30 seconds
/// that a login waits during a cutover or rollback.
pub(crate) const LEASE: Duration = Duration::from_secs(6);

/// Interval at which the holder renews the lease, and other nodes poll it.
const RENEW_INTERVAL: Duration = Duration::from_secs(1);

/// Age of the last renewal at which `status` reports that no node runs the migrations.
const ABANDONED_AFTER: Duration = Duration::from_secs(60);

const KEY: &[u8] = b"l";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lease {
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

/// Counts of the migrations that have not ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tally {
    /// Number of migrations in each state, in the order of [`MigrationState::ACTIVE`].
    pub states: [u64; 5],
    pub failing: u64,
    pub example: Option<String>,
}

/// Reads the summary of the cluster's migrations; `None` if all have ended.
pub async fn fetch_summary(
    directory: &dyn AccountDirectory,
    tables: &dyn SharedTables,
) -> Result<Option<MigrationSummary>, StoreError> {
    let Some(changes) = directory.setting(SETTING_CHANGES).await? else {
        return Ok(None);
    };
    let stored = tables.get(MIGRATIONS, KEY.to_vec()).await?;
    let Some(lease) = stored.as_deref().map(decode::<Lease>).transpose()? else {
        return Ok(None);
    };
    let node = match lease.holder {
        Holder::Idle(handled) if handled == changes => return Ok(None),
        Holder::Node(node) => Some(node),
        Holder::Idle(_) | Holder::Vacant => None,
    };
    let is_abandoned = Timestamp::now().distance(lease.written) > ABANDONED_AFTER;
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
    /// Last lease value that was read or written, and the time at which it was first seen.
    seen: Option<(Vec<u8>, Instant)>,
    /// Value of [`SETTING_CHANGES`] for which no work is left.
    idle_at: Option<Vec<u8>>,
    is_holder: bool,
    tally: Arc<Mutex<Tally>>,
}

impl Runner {
    pub fn new(service: Arc<MigrationService>) -> Runner {
        Runner {
            service,
            seen: None,
            idle_at: None,
            is_holder: false,
            tally: Arc::default(),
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
            let _ = timeout(RENEW_INTERVAL, self.write(Holder::Vacant)).await;
        }
    }

    async fn acquire(&mut self) -> Result<bool, StoreError> {
        let changes = self.service.directory.setting(SETTING_CHANGES).await?;
        if changes.is_none() || changes == self.idle_at {
            return Ok(false);
        }
        let stored = self.service.table.0.get(MIGRATIONS, KEY.to_vec()).await?;
        if stored.as_ref() != self.seen.as_ref().map(|(value, _)| value) {
            self.seen = stored.map(|value| (value, Instant::now()));
        }
        if let Some((value, since)) = &self.seen {
            let lease: Lease = decode(value)?;
            match lease.holder {
                // A lease in this node's name is from before a restart.
                Holder::Node(node) if node != self.service.node && since.elapsed() < LEASE => {
                    return Ok(false);
                }
                Holder::Idle(handled) if Some(&handled) == changes.as_ref() => {
                    self.idle_at = changes;
                    return Ok(false);
                }
                _ => *self.tally.lock() = lease.tally,
            }
        }
        self.write(Holder::Node(self.service.node.clone())).await
    }

    /// Runs the scheduler until all migrations have ended or the lease is lost.
    async fn lead(&mut self) {
        info!("running the cluster's migrations");
        let scheduler = Scheduler::new(Arc::clone(&self.service), Arc::clone(&self.tally));
        self.is_holder = true;
        let handled = tokio::select! {
            handled = scheduler.run() => Some(handled),
            () = self.renew() => None,
        };
        self.is_holder = false;
        match handled {
            // After an error, the next round finds the lease in this node's name, and tries again.
            Some(handled) => drop(self.write(Holder::Idle(handled)).await),
            None => warn!("another node has taken over the cluster's migrations"),
        }
    }

    /// Renews the lease until another node has it. While the store is unreachable, jobs continue:
    /// they cannot write either, and they are fenced if there is a new holder.
    async fn renew(&mut self) {
        loop {
            sleep(RENEW_INTERVAL).await;
            let own = Holder::Node(self.service.node.clone());
            if let Ok(false) = self.write(own.clone()).await {
                // A renewal whose reply was lost also causes a mismatch.
                let found = self.seen.as_ref().map(|(value, _)| decode::<Lease>(value));
                if !matches!(found, Some(Ok(lease)) if lease.holder == own) {
                    return;
                }
            }
        }
    }

    /// Writes the lease by compare-and-swap against the last value seen.
    async fn write(&mut self, holder: Holder) -> Result<bool, StoreError> {
        let value = encode(&Lease {
            holder,
            nonce: rand::random(),
            written: Timestamp::now(),
            tally: self.tally.lock().clone(),
        });
        let expected = self.seen.as_ref().map(|(value, _)| value.clone());
        let table = &self.service.table;
        let swapped = table.swap(KEY, expected, value.clone(), None).await?;
        let is_written = swapped.is_ok();
        let current = swapped.err().unwrap_or(Some(value));
        self.seen = current.map(|value| (value, Instant::now()));
        Ok(is_written)
    }
}
