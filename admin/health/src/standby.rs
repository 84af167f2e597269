//! Reports a primary that acknowledges mail which its standby may lack.

use mailrook_admin_api::{Finding, FindingKind, Severity, Subsystem, list_shards};
use mailrook_cluster::PairState;
use mailrook_transport::NodeName;

/// Words by which a 0.5.0 node marks and recognises [`FindingKind::PrimaryAlone`].
const PRIMARY_ALONE: &str = "is alone: a failover may lose new mail";

/// Decodes the kind of a finding from another node. Without it, `status` on an upgraded standby
/// would offer a takeover that loses mail.
pub(crate) fn received_kind(finding: &Finding) -> Option<FindingKind> {
    let is_alone = finding.found.contains(PRIMARY_ALONE);
    finding.kind.or(is_alone.then_some(FindingKind::PrimaryAlone))
}

/// Returns a finding if the node `name` is a primary that does not wait for its standby.
pub fn standby_problem(name: &str, pair: &PairState) -> Option<Finding> {
    if pair.unprotected.is_empty() {
        return None;
    }
    let shards = list_shards(&pair.unprotected);
    let found = format!("The primary {name} {PRIMARY_ALONE} of {shards}.");
    let advice = match pair.partner.map(NodeName) {
        Some(standby) => format!(
            "The primary waits for {standby} again once that runs and has caught up. If it \
             is lost for good, run `mailrook node replace {standby}`, and join a new node."
        ),
        None => {
            "Join a standby with `mailrook node token`, or run `mailrook cluster set --primary \
                 none`."
                .to_owned()
        }
    };
    let kind = Some(FindingKind::PrimaryAlone);
    let finding = Finding { kind, ..Finding::new(Severity::Warning, "node", &name, found) };
    Some(finding.with_advice(advice).in_subsystem(Subsystem::Replica))
}

#[cfg(test)]
mod tests {
    use mailrook_types::ShardId;

    use super::*;

    #[test]
    fn only_unprotected_shards_are_a_problem() {
        let mut pair = PairState { partner: None, awaits_standby: false, unprotected: Vec::new() };
        assert!(standby_problem("n1", &pair).is_none());
        pair.unprotected.push(ShardId(3));
        let found = standby_problem("n1", &pair).unwrap().found;
        assert!(found.contains("n1 is alone") && found.contains("shard 3"), "{found}");
    }

    #[test]
    fn lone_primary_of_0_5_0_is_recognised() {
        let found = "The primary n1 is alone: a failover may lose new mail of shard 3.";
        let finding = Finding::new(Severity::Warning, "node", &"n1", found);
        assert_eq!(received_kind(&finding), Some(FindingKind::PrimaryAlone));
    }
}
