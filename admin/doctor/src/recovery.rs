//! Problems that `mailrook recover` ends, or leaves behind.

use mailrook_admin_api::{BackupStatus, ClusterStatus, ServerStatus, Severity, Subsystem};

use super::findings_builder::FindingsBuilder;

/// Adds the problem of an unmerged history that the directory records, unless the backup's status
/// shows it.
pub fn report_abandoned_history(status: &mut ServerStatus) {
    if status.backup.as_ref().is_none_or(|backup| backup.abandoned.is_empty()) {
        let mut notes = FindingsBuilder::new("node", &status.hostname);
        notes.subsystem(Subsystem::Backup, add_abandoned_history);
        status.reported_problems.extend(notes.into_findings());
    }
}

fn add_abandoned_history(notes: &mut FindingsBuilder) {
    notes.add(
        Severity::Warning,
        "The server's data was rolled back. Mail that it lost is still in the backup. If accounts \
         are affected too, revoked passwords work again, and unknown recipients are deferred.",
        "Run `mailrook recover --key backup.key`. To give that mail up instead, run `mailrook \
         backup dismiss-rollback`.",
    );
}

/// Reports a rollback, and another site in the repository. Returns true if that site stops backups.
pub(super) fn judge_site(notes: &mut FindingsBuilder, backup: &BackupStatus) -> bool {
    if !backup.abandoned.is_empty() {
        add_abandoned_history(notes);
    }
    let to = &backup.to;
    if backup.awaits_recovery {
        notes.add(
            Severity::Broken,
            format!("This server is new, and {to} holds an earlier site. All mail and logins are deferred."),
            "To restore that site, run `mailrook recover --key FILE` with its secret key. To begin \
             without it, run `mailrook recover --start-afresh`.",
        );
    } else if backup.occupied {
        notes.add(
            Severity::Warning,
            format!("New mail is not backed up: {to} holds another site."),
            "If you want its mail, run `mailrook restore domain DOMAIN --by-address --key \
             backup.key` for each domain. Then run `mailrook recover --start-afresh`.",
        );
    } else if backup.cloned {
        notes.add(
            Severity::Broken,
            format!("This server is a clone: another copy writes to {to}. Queued mail is not sent, and new mail is not backed up."),
            "Stop the copy that you do not need. If you keep this one, run `mailrook recover \
             --start-afresh`.",
        );
    }
    backup.awaits_recovery || backup.occupied || backup.cloned
}

/// Reports that the cluster has fewer replicas than before its recovery.
pub(super) fn judge_replica_count(notes: &mut FindingsBuilder, cluster: &ClusterStatus) {
    if let Some(count) = cluster.former_copies.filter(|count| !cluster.has_replicas(*count)) {
        notes.add(
            Severity::Warning,
            format!("Not all mail has the {count} replicas that it had before the recovery."),
            "Add nodes with `mailrook node token`: replicas return once there is room. To accept \
             fewer, run `mailrook cluster set --replicas N`.",
        );
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::{problems, testing::status};

    fn only_advice(status: &ServerStatus) -> String {
        let found = problems(status);
        assert_eq!(found.len(), 1, "{found:?}");
        found[0].advice.clone().unwrap()
    }

    fn with_backup(field: &str, value: Value) -> ServerStatus {
        let mut backup = json!({"to": "/b", "every_seconds": 60, "last_age_seconds": 1});
        backup[field] = value;
        ServerStatus { backup: serde_json::from_value(backup).unwrap(), ..status() }
    }

    #[test]
    fn another_site_in_the_repository_is_one_problem_with_its_command() {
        for (field, command) in [
            ("awaits_recovery", "recover --key FILE"),
            ("occupied", "restore domain DOMAIN --by-address"),
            ("cloned", "recover --start-afresh"),
        ] {
            let mut status = with_backup(field, json!(true));
            status.backup.as_mut().unwrap().troubles.push("another cluster".to_owned());
            assert!(only_advice(&status).contains(command), "{field}");
        }
    }

    #[test]
    fn abandoned_history_is_one_problem_wherever_it_is_recorded() {
        for mut status in [status(), with_backup("abandoned", json!(["2026-12-01T03:00:00Z"]))] {
            report_abandoned_history(&mut status);
            assert!(only_advice(&status).contains("recover --key backup.key"));
        }
    }

    #[test]
    fn former_replica_count_is_a_problem_until_reached() {
        let with_voters = |voters: &[&str]| {
            let node = |name: &&str| {
                json!({"id": 1, "name": name, "address": "", "zone": "", "state": "active",
                "reachable": true, "disk_full": false, "copies": 1, "leads": 1, "lag": 0})
            };
            let group = json!({"shard": 0, "leader": "n1", "term": 1, "voters": voters, "learners": [],
                "changing": false, "last_index": 1});
            let cluster = json!({
                "copies": 3, "former_copies": 3, "heal_after_ms": 1, "feature_level": 15, "healing": [], "losing": [],
                "under_replicated": [], "groups": [group], "nodes": Vec::from_iter(voters.iter().map(node)),
            });
            ServerStatus { cluster: serde_json::from_value(cluster).unwrap(), ..status() }
        };
        assert!(only_advice(&with_voters(&["n1"])).contains("cluster set --replicas"));
        assert!(problems(&with_voters(&["n1", "n2", "n3"])).is_empty());
    }
}
