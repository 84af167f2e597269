//! Problems of membership: a foreign cluster at a member's address, unreachable seeds, and an
//! unusable cluster secret.

use mailrook_admin_api::{Finding, Severity, Subsystem};
use mailrook_admin_cluster::LocalNode;

/// Reports the members at whose addresses a node of another cluster responds.
pub fn foreign_cluster_problems(store: &LocalNode) -> Vec<Finding> {
    let foreign = store.peers.iter().flat_map(|peers| peers.foreign_clusters());
    let problems = foreign.map(|(name, cluster)| {
        let found = format!("The machine at the address of {name} is in another cluster, {cluster:032x}.");
        let advice = format!(
            "Stop it, because it may reject this site's mail, and set its data directory aside. If \
             {name} has lost its data, run `mailrook node replace {name}`, and join the machine again."
        );
        let finding = Finding::new(Severity::Warning, "node", &name, found);
        finding.with_advice(advice).in_subsystem(Subsystem::Replica)
    });
    problems.collect()
}

/// Reports the seeds at which `node` finds no node while it searches for an unreachable one.
pub fn seed_problem(node: &str, store: &LocalNode) -> Option<Finding> {
    let failed = store.peers.as_ref()?.failed_seeds().into_iter();
    let failed = Vec::from_iter(failed.map(|(seed, cause)| format!("{seed} ({cause})")));
    if failed.is_empty() {
        return None;
    }
    let found = format!("{node} finds no node at these cluster.seeds: {}.", failed.join(", "));
    let advice = "Start those nodes, or correct the addresses and restart.";
    let finding = Finding::new(Severity::Warning, "node", &node, found);
    Some(finding.with_advice(advice).in_subsystem(Subsystem::Replica))
}

/// Reports that `node` cannot admit other nodes by the cluster secret.
pub fn cluster_secret_problem(node: &str, cause: &str) -> Finding {
    let found =
        format!("No node can join by the secret, or return after losing its disk: {cause}.");
    let advice = "Running nodes are not affected, and read the new file without a restart.";
    let finding = Finding::new(Severity::Warning, "node", &node, found);
    finding.with_advice(advice).in_subsystem(Subsystem::Replica)
}
