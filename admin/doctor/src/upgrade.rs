//! Reminder that the feature level is about to rise.

use std::time::Duration;

use mailrook_admin_api::{ServerStatus, Severity, UpcomingDefault, UpgradeStatus};
use mailrook_config::TimeSpan;
use mailrook_types::{Feature, feature::PREVIOUS_RELEASE};

use super::findings_builder::FindingsBuilder;

/// Commands that end or extend the time in which a downgrade is possible.
pub const UPGRADE_ADVICE: &str = "`mailrook cluster upgrade` raises the level now; `mailrook cluster set --upgrade-after` changes the delay.";

/// Says how long a downgrade remains possible; `None` unless the level is about to rise.
pub fn downgrade_window(upgrade: &UpgradeStatus) -> Option<String> {
    let to = upgrade.feature_level_possible?;
    Some(match upgrade.remaining_ms? / 60_000 {
        0 => format!(
            "a downgrade to {PREVIOUS_RELEASE} is possible until the level rises to {to}, once all \
             nodes have been healthy for ten minutes"
        ),
        minutes => format!(
            "a downgrade to {PREVIOUS_RELEASE} is possible for another {}, until the level rises \
             to {to}",
            TimeSpan(Duration::from_secs(minutes * 60))
        ),
    })
}

/// Says which defaults begin when the level rises and which stay off, each with the command that
/// changes that.
pub fn upcoming_default_notices(status: &ServerStatus) -> Vec<(String, String)> {
    let Some(upgrade) = &status.upgrade else { return Vec::new() };
    let level = Feature::CommonDefaults.level();
    let groups = status.cluster.iter().flat_map(|cluster| &cluster.groups);
    let shards = match groups.filter(|group| group.shard != 0).count() {
        0 => "NUMBER".to_owned(),
        count => count.to_string(),
    };
    let notice = |default: &UpcomingDefault| {
        let (effect, command) = match default {
            UpcomingDefault::KeptMail => (
                "deleted mail stays on the disk for 14 days, so that users can restore it",
                "autoexpunge set --keep-deleted none".to_owned(),
            ),
            UpcomingDefault::AutoRebalance => (
                "accounts move automatically to balance the shards",
                "cluster set --auto-rebalance off".to_owned(),
            ),
            UpcomingDefault::AutoShards => (
                "shards are added as the cluster grows, and cannot be removed",
                format!("cluster set --shards {shards}"),
            ),
        };
        (
            format!("From feature level {level}, {effect}."),
            format!("To opt out, run `mailrook {command}`."),
        )
    };
    let opt_out = |default: &UpcomingDefault| {
        let (name, command) = match default {
            UpcomingDefault::KeptMail => {
                ("Keeping deleted mail", "autoexpunge set --keep-deleted 14d")
            }
            UpcomingDefault::AutoRebalance => ("Rebalancing", "cluster set --auto-rebalance on"),
            UpcomingDefault::AutoShards => ("Adding shards", "cluster set --shards auto"),
        };
        (
            format!("{name} seems to have been turned off, and stays off at level {level}."),
            format!("To turn it on, run `mailrook {command}`."),
        )
    };
    let notices = upgrade.upcoming_defaults.iter().map(notice);
    notices.chain(upgrade.inferred_opt_outs.iter().map(opt_out)).collect()
}

pub(super) fn judge(notes: &mut FindingsBuilder, status: &ServerStatus, upgrade: &UpgradeStatus) {
    if let Some(window) = downgrade_window(upgrade) {
        let found = format!("The feature level is {}; {window}.", upgrade.feature_level);
        notes.add(Severity::Advice, found, UPGRADE_ADVICE);
    }
    for (found, advice) in upcoming_default_notices(status) {
        notes.add(Severity::Advice, found, advice);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{node, testing::status};

    #[test]
    fn pending_upgrade_is_a_reminder_and_no_problem() {
        for (remaining_ms, text) in [(90_030_000, "another 1d1h, until"), (0, "ten minutes")] {
            let mut status = status();
            status.upgrade = Some(UpgradeStatus {
                feature_level: 14,
                feature_level_possible: Some(15),
                upgrade_after_ms: 259_200_000,
                remaining_ms: Some(remaining_ms),
                upcoming_defaults: vec![UpcomingDefault::KeptMail],
                inferred_opt_outs: vec![UpcomingDefault::AutoShards],
            });
            let found = node::judge(&status);
            assert!(found.iter().any(|one| one.found.contains(text)), "{found:?}");
            assert!(found.iter().any(|one| one.found.contains("14 days")), "{found:?}");
            assert!(found.iter().any(|one| one.found.contains("stays off")), "{found:?}");
            assert!(format!("{found:?}").contains("cluster set --shards auto"), "{found:?}");
            assert_eq!(node::problems(&status), []);
        }
    }
}
