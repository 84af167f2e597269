//! Reports replicas whose tables have failed, and maintenance that has stalled.

use std::time::Duration;

use mailrook_admin_api::{Finding, Severity, Subsystem, list_shards};
use mailrook_cluster::{RepairStage, ReplicaRepair};

/// Duration from which a round of maintenance is a problem. A flush usually takes under a second.
const MAINTENANCE_STALLED_AFTER: Duration = Duration::from_secs(60);

/// Describes a repair on the node `name`, and what it is waiting for.
pub fn repair_problem(name: &str, repair: &ReplicaRepair) -> Finding {
    let ReplicaRepair { cause, stage, .. } = repair;
    let shard = list_shards(&[repair.shard]);
    let found =
        format!("The replica of {shard} on {name} has failed, and {stage}. Cause: {cause}.");
    let advice = match stage {
        RepairStage::Reopening => {
            "Check the disk (dmesg, smartctl). The replica returns once the disk works."
        }
        RepairStage::Rebuilding => {
            "The replica is rebuilt automatically. Check the disk (dmesg, smartctl)."
        }
        RepairStage::NoSpace => "Free up enough disk space for a second copy of the replica.",
        RepairStage::NoSource => {
            "If the shard has other replicas, start their nodes, and upgrade any that run an older \
             version. If no replica is intact, run `mailrook recover --key backup.key`."
        }
    };
    let finding = Finding::new(Severity::Warning, "node", &name, found);
    finding.with_advice(advice).in_subsystem(Subsystem::Disk)
}

/// Returns a finding if the node's current round of flushes and log purges has run for too long.
pub fn stalled_maintenance(name: &str, running_for: Duration) -> Option<Finding> {
    (running_for >= MAINTENANCE_STALLED_AFTER).then(|| {
        let minutes = running_for.as_secs() / 60;
        let found = format!(
            "Maintenance on {name} has stalled for {minutes} min: the Raft log is not purged."
        );
        Finding::new(Severity::Warning, "node", &name, found)
            .with_advice("Check the disk (dmesg, iostat -x). If it works, restart the node.")
            .in_subsystem(Subsystem::Disk)
    })
}

#[cfg(test)]
mod tests {
    use mailrook_types::ShardId;

    use super::*;

    #[test]
    fn blocked_repair_is_not_called_automatic() {
        let is_automatic = |stage| {
            let repair = ReplicaRepair {
                shard: ShardId(2),
                cause: "checksum mismatch".to_owned(),
                is_log_only: true,
                stage,
            };
            let advice = repair_problem("n1", &repair).advice.unwrap();
            advice.contains("automatically")
        };
        let stages = [RepairStage::Rebuilding, RepairStage::NoSpace, RepairStage::NoSource];
        assert_eq!(stages.map(is_automatic), [true, false, false]);
    }

    #[test]
    fn maintenance_is_stalled_after_a_minute() {
        let after = |seconds| stalled_maintenance("n1", Duration::from_secs(seconds));
        assert_eq!(after(59), None);
        assert!(after(130).unwrap().found.contains("for 2 min"));
    }
}
