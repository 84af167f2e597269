//! Decides when a node starts the next scheduled LDAP sync.
//!
//! The node that ran the last sync is due first, so it keeps the job, and syncs do not alternate
//! between LDAP servers whose data may differ. Nodes whose settings differ from those of the last
//! completed sync wait longer, or the nodes would undo each other's changes. The cluster's
//! site settings take precedence: see [`SettingsOrigin`].

use std::time::Duration;

use mailrook_admin_types::AccountSyncOutcome;
use mailrook_config::LdapConfig;
use mailrook_types::{Domain, Timestamp};
use serde_json::json;

use super::state::{State, Success};

/// Reason for which a node with [`SettingsOrigin::Outdated`] does not sync.
pub(super) const OUTDATED: &str =
    "this node has not applied the current site settings: see `mailrook status`";

/// Extra delay for the nodes that did not run the last sync.
const STEP_IN_DELAY: Duration = Duration::from_secs(30);

/// Retry delay after a failed sync. Other nodes, which may still reach LDAP, wait only half as
/// long.
const RETRY_PAUSE: Duration = Duration::from_secs(120);

/// Number of missed intervals after which the sync is stale, and nodes with different settings may
/// take over.
const OVERDUE_INTERVALS: u32 = 3;

/// Minimum time before the sync counts as stale; longer than a restart.
const OVERDUE_MIN: Duration = Duration::from_secs(60);

/// Relation of a node's `[ldap]` to the site settings that the cluster stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettingsOrigin {
    /// The site settings alone decide which accounts exist. The node takes over at once from one
    /// that has synced with other settings.
    Site,
    /// The node has settings of its own, which override no site setting unintentionally.
    Node,
    /// The node overrides a site setting. It never takes over from a node with other settings.
    Override,
    /// The node has not applied the current site settings, and does not sync.
    Outdated,
}

/// The parts of `[ldap]` that concern the sync.
#[derive(Clone, Debug)]
pub struct SyncSettings {
    pub(super) interval: Duration,
    /// Digest of the settings that decide which accounts, aliases and groups exist.
    pub(super) digest: String,
    pub(super) disable_percent_max: u64,
    pub(super) group_domain: Option<Domain>,
    pub(super) report_missing_members: bool,
    /// True if these settings replace others in a running node, which then repeats its last sync.
    pub is_changed: bool,
    /// Fault injection for tests: true if each sync hangs after its first write.
    pub hang_after_first_write: bool,
}

impl From<&LdapConfig> for SyncSettings {
    fn from(config: &LdapConfig) -> SyncSettings {
        let mut deciding = json!([
            config.preset.name(),
            [&config.base_dn, &config.group_base_dn],
            [&config.user_filter, &config.group_filter],
            [&config.disabled_filter, &config.id_attribute],
            [&config.address_attribute, &config.quota_attribute],
            [&config.login_attributes, &config.alias_attributes],
            [&config.name_attributes, &config.member_attributes],
            config.group_domain,
        ]);
        // Without these keys, the digest equals that of a node whose release lacks them.
        if !config.contact_filter.is_empty() || !config.sender_attributes.is_empty() {
            deciding = json!([deciding, config.contact_filter, config.sender_attributes]);
        }
        SyncSettings {
            interval: config.sync_interval.0,
            digest: blake3::hash(deciding.to_string().as_bytes()).to_string(),
            disable_percent_max: config.disable_percent_max,
            group_domain: config.group_domain.clone(),
            report_missing_members: config.report_missing_members,
            is_changed: false,
            hang_after_first_write: false,
        }
    }
}

impl SyncSettings {
    /// True for a setting, such as `ldap.user_filter`, that is part of the digest.
    pub fn decides_accounts(name: &str) -> bool {
        let ends = ["preset", "base_dn", "_filter", "_attribute", "_attributes", "group_domain"];
        name.starts_with("ldap.") && ends.iter().any(|end| name.ends_with(end))
    }

    /// Gives the reason if `node` must not sync.
    pub(super) fn obstacle(
        &self,
        origin: SettingsOrigin,
        state: &State,
        node: &str,
    ) -> Option<&'static str> {
        let is_foreign = |last: &Success| last.digest != self.digest && last.node != node;
        match origin {
            SettingsOrigin::Outdated => Some(OUTDATED),
            SettingsOrigin::Override if state.last_success.as_ref().is_some_and(is_foreign) => {
                Some(
                    "this node overrides the cluster's [ldap] settings: remove the override that \
                 `mailrook status` names, or sync on another node",
                )
            }
            _ => None,
        }
    }

    /// True if new settings call for a sync now. `idle` is the time since the last one with them on
    /// `node`.
    pub(super) fn is_urgent(
        &self,
        origin: SettingsOrigin,
        state: &State,
        node: &str,
        idle: Option<Duration>,
    ) -> bool {
        let ran_last = state.last_run.as_ref().is_some_and(|last| last.node == node);
        let differs = state.last_success.as_ref().is_some_and(|last| last.digest != self.digest);
        let takes_over = origin == SettingsOrigin::Site && differs;
        match idle {
            None => takes_over || self.is_changed && ran_last,
            Some(idle) => takes_over && idle >= self.interval,
        }
    }

    /// Time without a completed sync after which the accounts count as stale.
    pub(super) fn overdue_after(&self) -> Duration {
        (self.interval * OVERDUE_INTERVALS).max(OVERDUE_MIN)
    }

    /// Returns the time until the next sync is due on `node`, which has been running for `uptime`.
    pub(super) fn due_in(
        &self,
        state: &State,
        node: &str,
        now: Timestamp,
        uptime: Duration,
    ) -> Duration {
        let pause = match (&state.last_run, &state.holder) {
            (Some(last), None) => match (last.report.outcome, last.node == node) {
                (AccountSyncOutcome::Failed, true) => self.interval.min(RETRY_PAUSE),
                (AccountSyncOutcome::Failed, false) => self.interval.min(RETRY_PAUSE) / 2,
                (_, true) => self.interval,
                (_, false) => self.interval + STEP_IN_DELAY.min(self.interval / 2),
            },
            // A sync that was interrupted is repeated as soon as its lease has expired.
            _ => Duration::ZERO,
        };
        // Use the absolute difference, so that a timestamp in the future does not stall the
        // schedule.
        let regular = pause.saturating_sub(now.distance(state.written));
        match &state.last_success {
            // A node's own new settings replace its old ones.
            Some(success) if success.digest != self.digest && success.node != node => {
                // After a restart of the cluster, the nodes with those settings go first.
                let unused_for = now.distance(success.digest_used).min(uptime);
                regular.max(self.overdue_after().saturating_sub(unused_for))
            }
            _ => regular,
        }
    }
}
