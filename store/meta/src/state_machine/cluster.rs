//! Commands that set the replication factor, the repair delay and the feature level.

use std::time::Duration;

use mailrook_types::Feature;

use super::{CommandHandler, HandlerResult};
use crate::{ClusterSettings, MetaRefusal, MetaReply, key, reply::NAMED_MAX, tables::put};

/// Minimum time before an unreachable node's replicas are replaced: a short network failure must not cause it.
pub const HEAL_AFTER_MIN: Duration = Duration::from_secs(1);
/// Maximum time before an unreachable node's replicas are replaced. More than a month would
/// effectively disable repair.
pub const HEAL_AFTER_MAX: Duration = Duration::from_secs(31 * 24 * 3600);

impl CommandHandler<'_, '_> {
    pub(super) fn set_copies(&mut self, copies: u8) -> HandlerResult {
        ClusterSettings::check_copies(copies)?;
        self.change_settings(|settings| settings.copies = copies)
    }

    pub(super) fn set_heal_after(&mut self, ms: u64) -> HandlerResult {
        ClusterSettings::check_heal_after(ms)?;
        self.change_settings(|settings| settings.heal_after_ms = ms)
    }

    pub(super) fn raise_feature_level(&mut self, to: u32) -> HandlerResult {
        let from = self.feature_level()?;
        if to <= from {
            if let Some(last) = self.tables().postmaster_cursor()? {
                self.upgrade_postmasters(Some(&last))?;
            }
            return Ok(MetaReply::Done);
        }
        // A cluster's first node is not registered yet, and supports the level that it asks for.
        let members = self.tables().members()?;
        let unable: Vec<String> = members
            .into_iter()
            .filter(|node| node.levels.highest < to)
            .map(|node| node.name)
            .collect();
        if !unable.is_empty() {
            return Err(MetaRefusal::LevelUnknown {
                level: to,
                count: u32::try_from(unable.len()).unwrap_or(u32::MAX),
                nodes: unable.into_iter().take(NAMED_MAX).collect(),
            }
            .into());
        }
        if (from + 1..=to).contains(&Feature::PostmasterAliases.level()) {
            self.upgrade_postmasters(None)?;
        }
        self.change_settings(|settings| settings.feature_level = to)
    }

    fn change_settings(&mut self, change: impl FnOnce(&mut ClusterSettings)) -> HandlerResult {
        let mut settings = self.tables().cluster_settings()?;
        change(&mut settings);
        put(self.view, key::cluster(key::SETTINGS), &settings);
        Ok(MetaReply::Done)
    }
}
