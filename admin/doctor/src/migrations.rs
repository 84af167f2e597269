//! Health check of migrations from external back ends.

use mailrook_admin_api::{MigrationSummary, Severity, UpgradeStatus};
use mailrook_types::Feature;

use super::findings_builder::FindingsBuilder;

/// Reports migrations that have failed, or that no node is running.
pub(super) fn judge(notes: &mut FindingsBuilder, summary: &MigrationSummary) {
    if summary.is_abandoned {
        notes.add(
            Severity::Warning,
            "No node is running the migrations.",
            "Migrations run on a node that serves mail clients. Start one, and check its log.",
        );
    }
    if let Some(example) = &summary.example {
        let found = match summary.failing {
            1 => format!("A migration has a problem: {example}."),
            count => format!("{count} migrations have problems, such as {example}."),
        };
        notes.add(
            Severity::Warning,
            found,
            "`mailrook migrate status` lists them. Fix the cause, and repeat the command that \
             failed; `mailrook migrate start` retries a running migration at once.",
        );
    }
}

/// Reports that a node of 0.2.0, the last release below level 14, could take over the migrations.
pub(super) fn judge_versions(
    notes: &mut FindingsBuilder,
    summary: &MigrationSummary,
    upgrade: &UpgradeStatus,
) {
    let common_level = upgrade.feature_level_possible.unwrap_or(upgrade.feature_level);
    if common_level < Feature::Custody.level() && summary.states.values().any(|count| *count > 0) {
        notes.add(
            Severity::Warning,
            "A node still runs 0.2.0, which can delete the removed mail that migrations keep.",
            "Upgrade that node now. On each node, `mailrook status` shows its version.",
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(summary: &MigrationSummary) -> Vec<String> {
        let mut notes = FindingsBuilder::new("node", &"mail.example.org");
        judge(&mut notes, summary);
        let findings = notes.into_findings().into_iter();
        findings.map(|finding| finding.found).collect()
    }

    #[test]
    fn old_node_is_a_problem_during_a_migration() {
        for (possible, running, problems) in [(None, 1, 1), (None, 0, 0), (Some(14), 1, 0)] {
            let summary = MigrationSummary {
                states: [(mailrook_admin_api::MigrationState::ACTIVE[0], running)].into(),
                ..MigrationSummary::default()
            };
            let upgrade = UpgradeStatus {
                feature_level: 13,
                feature_level_possible: possible,
                upgrade_after_ms: 0,
                remaining_ms: None,
            };
            let mut notes = FindingsBuilder::new("node", &"mail.example.org");
            judge_versions(&mut notes, &summary, &upgrade);
            assert_eq!(notes.into_findings().len(), problems);
        }
    }

    #[test]
    fn failing_and_abandoned_migrations_are_problems() {
        assert!(found(&MigrationSummary::default()).is_empty());
        let summary = MigrationSummary {
            is_abandoned: true,
            failing: 2,
            example: Some("a@example.org: 1 item could not be copied".to_owned()),
            ..MigrationSummary::default()
        };
        let expected = [
            "No node is running the migrations.",
            "2 migrations have problems, such as a@example.org: 1 item could not be copied.",
        ];
        assert_eq!(found(&summary), expected);
    }
}
