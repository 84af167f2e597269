//! Summary of a server's health, for frequent polling.

use serde::{Deserialize, Serialize};

use crate::{Finding, ServerStatus, Severity};

/// Health of the site, as one node sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Overview {
    /// One-sentence summary of whether mail is being delivered and is protected against loss.
    pub verdict: String,
    /// `broken` if some mail has stopped, `warning` if there are other problems, `advice` if only
    /// redundancy or backups are missing, `unknown` while the state is being checked, or `good`.
    pub severity: Severity,
    /// The problems that `mailrook status` lists, the worst first.
    pub problems: Vec<Finding>,
    /// Suggested improvements, such as setting up backups.
    pub advice: Vec<Finding>,
    /// Server status that the verdict is based on, including backups, certificates and the cluster.
    pub status: ServerStatus,
    /// Time since the status was collected. The queue and backup parts may be older.
    pub age_ms: u64,
}
