//! Reminder that the feature level is about to rise.

use std::time::Duration;

use mailrook_admin_api::{Severity, UpgradeStatus};
use mailrook_config::TimeSpan;
use mailrook_types::feature::PREVIOUS_RELEASE;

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

pub(super) fn judge(notes: &mut FindingsBuilder, upgrade: &UpgradeStatus) {
    if let Some(window) = downgrade_window(upgrade) {
        let found = format!("The feature level is {}; {window}.", upgrade.feature_level);
        notes.add(Severity::Advice, found, UPGRADE_ADVICE);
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
            });
            let found = node::judge(&status);
            assert!(found.iter().any(|one| one.found.contains(text)), "{found:?}");
            assert_eq!(node::problems(&status), []);
        }
    }
}
