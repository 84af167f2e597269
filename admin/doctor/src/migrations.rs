//! Health check of migrations from external back ends.

use mailrook_admin_api::{MigrationSummary, Severity};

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
