//! Interface to the nodes that apply the site settings.

use futures::future::BoxFuture;
use mailrook_admin_api::SettingOverrideInfo;
use mailrook_config::{Config, ConfigSource, SiteSettings};
use serde::{Deserialize, Serialize};

use crate::AdminError;

/// Access to the settings of all nodes. Reports begin with this node's.
pub trait SiteSettingsHost: Send + Sync {
    /// Returns the state that each node would be in if the cluster stored exactly `candidate`.
    /// Fails if it cannot store that.
    fn check(
        &self,
        candidate: SiteSettings,
    ) -> BoxFuture<'_, Result<Vec<NodeSettingsReport>, AdminError>>;
    /// Has each node apply the stored settings, and waits for up to ten seconds.
    fn apply(&self) -> BoxFuture<'_, Result<Vec<NodeSettingsReport>, AdminError>>;
    /// Returns the revision and the values that this node last read from the directory.
    fn last_read(&self) -> (u64, SiteSettings);
    /// Returns this node's file and environment, as last loaded.
    fn source(&self) -> ConfigSource;
    /// Returns the configuration that is in force on this node, unmasked.
    fn running_config(&self) -> Config;
}

/// Response of a node to the site settings, sent as JSON. Fields may only be added.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSettingsReport {
    /// Name of the node.
    pub node: String,
    /// Outcome.
    pub state: NodeSettingsState,
    /// Stored settings that the node sets itself.
    pub overrides: Vec<SettingOverrideInfo>,
}

/// Outcome of applying the site settings on a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum NodeSettingsState {
    /// All are in force, unless they are overridden.
    Applied,
    /// These settings apply at the next start.
    NeedsRestart(Vec<String>),
    /// The node keeps old values, for this reason.
    Refused(String),
    /// The node did not respond, for this reason.
    Unreachable(String),
}
