//! Keeps this node in step with the site settings, and has the other nodes check and apply them.

use std::{sync::Arc, time::Duration};

use futures::future::{BoxFuture, FutureExt, join_all};
use mailrook_admin_cluster::LocalNode;
use mailrook_admin_host::stored_settings::StoredSettings;
use mailrook_admin_host::{AdminError, NodeSettingsReport, NodeSettingsState, SiteSettingsHost};
use mailrook_config::{Config, ConfigSource, SiteSettings};
use mailrook_control::{PeerService, call_peer};
use mailrook_store_api::{AccountDirectory, StoreError};
use mailrook_transport::{LinkState, NODE_STOPPING};
use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{applied_settings::AppliedSettings, reload, running_server::RunningServer};

/// Interval between reads of the cached directory, and between attempts to apply a refused change.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Time for another node to check or apply the settings.
const PEER_TIMEOUT: Duration = Duration::from_secs(10);

/// Request for a node's [`NodeSettingsReport`].
#[derive(Serialize, Deserialize)]
#[serde(tag = "ask", rename_all = "kebab-case")]
pub(super) enum SettingsRequest {
    /// Validates a candidate, and changes nothing.
    Check { candidate: SiteSettings },
    /// Applies what the directory stores.
    Apply,
}

/// Settings of this node, shared by all that change or report them.
pub(super) struct NodeSettings {
    applied: RwLock<Arc<AppliedSettings>>,
    /// Serialises reloads. Readers do not wait for it, because a reload reads files.
    reloading: Mutex<()>,
    /// Held from a read of the directory until it is applied, so that revisions apply in order.
    following: tokio::sync::Mutex<()>,
}

impl NodeSettings {
    pub fn new(applied: AppliedSettings) -> Arc<NodeSettings> {
        let (reloading, following) = Default::default();
        Arc::new(NodeSettings { applied: RwLock::new(Arc::new(applied)), reloading, following })
    }

    /// Returns the state after the last reload.
    pub fn applied(&self) -> Arc<AppliedSettings> {
        Arc::clone(&self.applied.read())
    }

    /// Runs one reload at a time.
    pub fn change<T>(&self, reload: impl FnOnce(&mut AppliedSettings) -> T) -> T {
        let _alone = self.reloading.lock();
        let mut applied = Arc::unwrap_or_clone(self.applied());
        let result = reload(&mut applied);
        *self.applied.write() = Arc::new(applied);
        result
    }

    /// True if this node runs the values that `directory` now stores in `table`.
    pub async fn is_current(
        &self,
        directory: &dyn AccountDirectory,
        table: &str,
    ) -> Result<bool, StoreError> {
        let stored = StoredSettings::read(directory).await?;
        let applied = self.applied();
        let changes = applied.stored.values.changes(&stored.values);
        let mut outdated = changes.into_iter().map(|change| change.name).chain(applied.unapplied());
        Ok(!outdated.any(|name| name.split('.').next() == Some(table)))
    }
}

/// Applies the changes that this node was not asked to apply, and retries refused ones.
pub(super) async fn follow(running: &RunningServer, cached: &dyn AccountDirectory) {
    loop {
        if let Ok(stored) = StoredSettings::read(cached).await
            && !running.settings.applied().is_settled_at(&stored)
        {
            // An unreachable directory is reported by itself.
            let _ = running.apply_stored_settings().await;
        }
        sleep(POLL_INTERVAL).await;
    }
}

impl RunningServer {
    pub(super) async fn answer_settings_request(
        &self,
        request: &SettingsRequest,
    ) -> NodeSettingsReport {
        let applied = match request {
            SettingsRequest::Check { candidate } => {
                let running = self.running_config();
                Ok(Arc::unwrap_or_clone(self.settings.applied()).preview(candidate, |new| {
                    reload::awaiting_restart(&reload::in_force(&running, new, false), new)
                }))
            }
            SettingsRequest::Apply => self.apply_stored_settings().await,
        };
        let config = self.config.read();
        match applied {
            Ok(applied) => applied.report(&config),
            Err(error) => unreachable(config.cluster.name.clone(), &error),
        }
    }

    async fn apply_stored_settings(&self) -> Result<AppliedSettings, StoreError> {
        let _in_order = self.settings.following.lock().await;
        let stored = StoredSettings::read(&self.open_store()?.looking).await?;
        let applied = self.reload_site_settings(stored);
        self.backups.begin_site_check().await;
        Ok(applied)
    }

    fn open_store(&self) -> Result<LocalNode, StoreError> {
        self.local_node().ok_or_else(|| StoreError::Unavailable(NODE_STOPPING.to_owned()))
    }

    async fn ask_all_nodes(
        &self,
        request: SettingsRequest,
    ) -> Result<Vec<NodeSettingsReport>, AdminError> {
        let store = self.open_store()?;
        let (network, request) = (&store.network, &request);
        let others = store.other_members().into_iter().map(|(node, name)| async move {
            if network.link_state(node) == LinkState::Silent {
                return unreachable(name, &"no connection");
            }
            let response = call_peer(network, node, PeerService::Settings, request, PEER_TIMEOUT);
            response.await.unwrap_or_else(|error| unreachable(name, &error))
        });
        let (own, others) = futures::join!(self.answer_settings_request(request), join_all(others));
        Ok([own].into_iter().chain(others).collect())
    }
}

fn unreachable(node: String, why: &dyn ToString) -> NodeSettingsReport {
    let state = NodeSettingsState::Unreachable(why.to_string());
    NodeSettingsReport { node, state, overrides: Vec::new() }
}

impl SiteSettingsHost for RunningServer {
    fn check(
        &self,
        candidate: SiteSettings,
    ) -> BoxFuture<'_, Result<Vec<NodeSettingsReport>, AdminError>> {
        async move {
            StoredSettings::check_size(&candidate)?;
            // A node does not read a value that it overrides.
            candidate.check().map_err(AdminError::Invalid)?;
            self.ask_all_nodes(SettingsRequest::Check { candidate }).await
        }
        .boxed()
    }

    fn apply(&self) -> BoxFuture<'_, Result<Vec<NodeSettingsReport>, AdminError>> {
        self.ask_all_nodes(SettingsRequest::Apply).boxed()
    }

    fn last_read(&self) -> (u64, SiteSettings) {
        let StoredSettings { revision, values } = self.settings.applied().stored.clone();
        (revision, values)
    }

    fn source(&self) -> ConfigSource {
        self.settings.applied().source.clone()
    }

    fn running_config(&self) -> Config {
        self.config.read().clone()
    }
}
