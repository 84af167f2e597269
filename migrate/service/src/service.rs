//! The migration service of one node.

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;
use mailrook_admin_host::SessionHost;
use mailrook_bayes::JunkClassifier;
use mailrook_migrate_sync::{SyncError, SyncStores};
use mailrook_net::ShutdownSignal;
use mailrook_pacing::BytePacer;
use mailrook_shared_state::{Codec, Setting};
use mailrook_store_api::{AccountDirectory, SharedTables, StoreError};
use mailrook_types::{AccountId, Timestamp};
use murder_proxy_connector::ConnectorCache;
use tokio::sync::Notify;

use crate::{
    engine::{Engine, SyncEngine},
    lease::Runner,
    metrics::Metrics,
    sessions::{ClusterSessionCloser, SessionCloser},
    table::MigrationTable,
};

/// Directory setting that gets a new random value after every admin command. Nodes read it under
/// their lease on the directory, so a cluster without migrations sends no requests to poll for
/// them.
pub(crate) const SETTING_CHANGES: &str = "migration-changes";

/// Directory setting with the rate limit of all migrations, in bytes per second, as decimal digits.
pub(crate) const SETTING_RATE: &str = "migration-rate";

/// Maximum idle time whose unused rate budget may be spent in a burst.
const RATE_BURST: Duration = Duration::from_secs(1);

/// Handles admin requests for migrations, and runs the migrations while this node has the lease.
pub struct MigrationService {
    /// Name of this node.
    pub(crate) node: String,
    pub(crate) directory: Arc<dyn AccountDirectory>,
    pub(crate) table: MigrationTable,
    pub(crate) engine: Box<dyn Engine>,
    pub(crate) sessions: Box<dyn SessionCloser>,
    pub(crate) clock: Box<dyn Fn() -> Timestamp + Send + Sync>,
    pub(crate) rate_limit: Arc<BytePacer>,
    pub(crate) metrics: Metrics,
    /// Signals an admin command on this node, so that the node need not wait for the next poll.
    pub(crate) changed: Notify,
}

impl MigrationService {
    /// Creates the service of the node called `node`.
    pub fn new(
        node: String,
        stores: SyncStores,
        bayes: Arc<JunkClassifier>,
        connectors: Arc<ConnectorCache>,
        sessions: Arc<dyn SessionHost>,
    ) -> Arc<Self> {
        let (directory, tables) = (Arc::clone(&stores.directory), Arc::clone(&stores.tables));
        let engine = Box::new(SyncEngine { stores, bayes, connectors });
        let sessions = Box::new(ClusterSessionCloser(sessions));
        Arc::new(Self::with(node, directory, tables, engine, sessions))
    }

    /// Lists the accounts whose migration has not ended.
    ///
    /// # Errors
    /// The store is unreachable.
    pub async fn migrating(&self) -> Result<Vec<AccountId>, StoreError> {
        let mut all = self.table.all().await?;
        all.retain(|migration| !migration.has_ended());
        Ok(all.iter().map(|migration| migration.account).collect())
    }

    pub(crate) fn with(
        node: String,
        directory: Arc<dyn AccountDirectory>,
        tables: Arc<dyn SharedTables>,
        engine: Box<dyn Engine>,
        sessions: Box<dyn SessionCloser>,
    ) -> MigrationService {
        MigrationService {
            node,
            directory,
            table: MigrationTable(tables),
            engine,
            sessions,
            clock: Box::new(Timestamp::now),
            rate_limit: Arc::new(BytePacer::default().with_burst(RATE_BURST)),
            metrics: Metrics::default(),
            changed: Notify::new(),
        }
    }

    /// Competes for the lease and runs the migrations, until the server stops.
    pub fn run(self: Arc<Self>, mut shutdown: ShutdownSignal) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut runner = Runner::new(self);
            tokio::select! {
                () = runner.run() => {}
                () = shutdown.wait_for_request() => {}
            }
            runner.hand_over().await;
        })
    }

    pub(crate) fn now(&self) -> Timestamp {
        (self.clock)()
    }

    /// Notifies all nodes that the table of migrations has changed.
    pub(crate) async fn announce_change(&self) -> Result<(), StoreError> {
        let value = rand::random::<[u8; 8]>().to_vec();
        self.put_setting(SETTING_CHANGES, Some(value)).await?;
        self.changed.notify_one();
        Ok(())
    }

    pub(crate) async fn put_setting(
        &self,
        name: &str,
        value: Option<Vec<u8>>,
    ) -> Result<(), StoreError> {
        let setting = Setting::new(name, Codec::BYTES);
        setting.put(&*self.directory, value.as_ref()).await
    }

    pub(crate) async fn rate(&self) -> Result<Option<u64>, StoreError> {
        let text = self.directory.text_setting(SETTING_RATE).await?;
        Ok(text.and_then(|text| text.parse().ok()))
    }

    /// Deletes all that is stored about the migration of a removed account.
    pub(crate) async fn erase(&self, account: AccountId) -> Result<(), SyncError> {
        self.engine.forget(account).await?;
        Ok(self.table.remove(account).await?)
    }
}
