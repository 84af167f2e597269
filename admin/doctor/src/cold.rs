//! Health check of the cold tier.

use std::collections::BTreeMap;

use mailrook_admin_api::{ColdStatus, Finding, Severity, Subsystem, counted, list_shards};
use mailrook_types::ShardId;

/// Maximum number of accounts or directories in a finding. `cold status --json` lists more.
const NAMES_MAX: usize = 10;

/// Returns the tier's problems, and advice about files that this cluster does not use.
pub fn cold_findings(cold: &ColdStatus) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut add = |severity, found: String, advice: &str| {
        let found = format!("The cold tier {found}.");
        let finding = Finding::new(severity, "node", &"the cold tier", found);
        findings.push(finding.with_advice(advice).in_subsystem(Subsystem::Cold));
    };
    if cold.lost_packs > 0 {
        let (packs, of) = (counted(cold.lost_packs, "pack", "packs"), names(&cold.lost_accounts));
        let advice = "Check that cold.to is right and mounted. If the packs are gone, run \
                      `mailrook restore account ADDRESS --key backup.key` for each account.";
        add(Severity::Warning, format!("has lost {packs}{of}"), advice);
    }
    let mut failures: BTreeMap<&String, Vec<ShardId>> = BTreeMap::new();
    for (cause, shard) in cold.shards.iter().filter_map(|it| it.failure.as_ref().zip(Some(it))) {
        failures.entry(cause).or_default().push(ShardId(shard.shard));
    }
    for (cause, shards) in failures {
        let advice = "Check that every node can read and write cold.to. The work then resumes.";
        add(Severity::Warning, format!("fails for {}: {cause}", list_shards(&shards)), advice);
    }
    if cold.unknown_packs > 0 {
        let packs = counted(cold.unknown_packs, "unknown pack", "unknown packs");
        let advice =
            "A rollback or a clone leaves them among the packs in use: do not delete them.";
        add(Severity::Advice, format!("has {packs}"), advice);
    }
    if !cold.unknown_directories.is_empty() {
        let found = format!("has unknown directories{}", names(&cold.unknown_directories));
        let advice = "They belong to another cluster, such as the one that this cluster was \
                      restored from. Delete them once that cluster will never run again.";
        add(Severity::Advice, found, advice);
    }
    findings
}

/// Lists names in parentheses, after a space.
fn names(all: &[String]) -> String {
    let first = all[..all.len().min(NAMES_MAX)].join(", ");
    let more = if all.len() > NAMES_MAX { "; more in `mailrook cold status --json`" } else { "" };
    if all.is_empty() { first } else { format!(" ({first}{more})") }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::{problems, testing::status};

    #[test]
    fn lost_packs_and_failures_are_problems_but_unknown_packs_are_not() {
        let shards = [1, 2].map(|shard| json!({"shard": shard, "failure": "access denied"}));
        let cold = json!({
            "lost_packs": 1, "lost_accounts": ["a@b.test"], "shards": shards,
            "unknown_packs": 3, "unknown_directories": ["0000002a-1"],
        });
        let mut status = status();
        status.cold = serde_json::from_value(cold).unwrap();
        assert_eq!(
            Vec::from_iter(problems(&status).into_iter().map(|problem| problem.found)),
            [
                "The cold tier has lost 1 pack (a@b.test).",
                "The cold tier fails for shards 1, 2: access denied."
            ]
        );
    }
}
