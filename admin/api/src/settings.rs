//! Requests and replies of `mailrook config`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{Secret, operation::operations};

operations! {
    command: "settings" => Settings;

    /// Request about the site settings. Values are TOML text.
    pub enum SettingsRequest {
        /// Lists the settings that the cluster stores, without the keys of blocklists.
        List => {
            operation: read "list" in Server;
            call: list -> MaskedSettings;
            reply: SiteSettings { site_settings } => site_settings;
        }

        /// Returns the site settings unmasked, for editing. Only on a node's Unix socket.
        Export => {
            operation: read "export" in Server;
            call: export -> SettingsExport;
            reply: SettingsExport { settings_export } => *settings_export;
        }

        /// Replaces all site settings, and has the nodes apply them. Only on a node's Unix socket.
        Replace {
            /// Revision from `settings/export`. The request is refused if it is outdated.
            revision: u64,
            values: SettingValues,
            #[serde(default)]
            dry_run: bool,
        } => {
            operation: write "replace" in Server;
            call: replace -> SettingsOutcome;
            reply: SettingsOutcome { settings_outcome } => *settings_outcome;
            audit: !dry_run;
            subject: Some(if *dry_run { "dry run" } else { "site settings" }.to_owned());
            log_name: "config-set";
        }
    }
}

/// Site settings by name, as TOML text, without the keys of blocklists.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MaskedSettings(pub BTreeMap<String, String>);

/// Site settings by name, as TOML text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SettingValues(pub BTreeMap<String, Secret>);

impl<'a> FromIterator<(&'a str, &'a str)> for SettingValues {
    fn from_iter<I: IntoIterator<Item = (&'a str, &'a str)>>(values: I) -> SettingValues {
        let secret = |(name, value): (&str, &str)| (name.to_owned(), Secret::new(value.to_owned()));
        SettingValues(values.into_iter().map(secret).collect())
    }
}

/// Sources of the server's configuration, besides its file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SettingsExport {
    pub revision: u64,
    pub values: BTreeMap<String, Secret>,
    /// The server's environment variables that set settings.
    pub variables: BTreeMap<String, Secret>,
}

/// Result of a change of the site settings, or of its dry run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SettingsOutcome {
    pub dry_run: bool,
    pub changes: Vec<SettingChange>,
    /// Effects on queued mail and accounts; only in a dry run.
    pub warnings: Vec<String>,
    pub nodes: Vec<NodeSettingsInfo>,
}

/// Change of one setting, without the keys of blocklists. `None` stands for unset.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SettingChange {
    pub name: String,
    pub old: Option<String>,
    pub new: Option<String>,
}

/// Response of a node to the site settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NodeSettingsInfo {
    pub node: String,
    pub result: NodeSettingsResult,
    /// The reason, or the settings that need a restart.
    pub detail: String,
    pub overrides: Vec<SettingOverrideInfo>,
}

/// State of the site settings on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum NodeSettingsResult {
    Applied,
    NeedsRestart,
    Refused,
    Unreachable,
}

/// A site setting that a node sets itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SettingOverrideInfo {
    pub name: String,
    /// Path of the file, or name of the variable.
    pub origin: String,
    /// True if the node lists the setting in `cluster.may_differ`.
    pub may_differ: bool,
}

impl SettingsOutcome {
    /// Returns the old and new values. A long one continues in the next audit entry.
    pub(crate) fn audit_details(&self) -> Vec<String> {
        /// An entry takes 600 bytes, of which the name needs some.
        const PART_BYTES_MAX: usize = 500;
        let mut details = Vec::new();
        for SettingChange { name, old, new } in &self.changes {
            let [old, new] = [old, new].map(|value| value.as_deref().unwrap_or("unset"));
            let text = format!("{old} -> {new}");
            let (mut rest, mut continued) = (text.as_str(), "");
            while !rest.is_empty() {
                let (part, later) = rest.split_at(rest.floor_char_boundary(PART_BYTES_MAX));
                details.push(format!("{name}{continued}: {part}"));
                (rest, continued) = (later, ", continued");
            }
        }
        details
    }
}
