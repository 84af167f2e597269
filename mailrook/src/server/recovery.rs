//! Connects the recovery agent to the process, the admin socket and `status`.

use std::{sync::Arc, time::Duration};

use mailrook_admin_api::{Finding, FindingKind, Severity, Subsystem};
use mailrook_cluster::{Node, simulation::run_blocking};
use mailrook_config::Config;
use mailrook_merge::TableMerger;
use mailrook_recover::recovery_files;
use mailrook_recovery::{
    HistoryMerger, LocalReplicas, Member, NodeAccess, RecoveryAgent, RecoveryProblem, describe_left,
};
use mailrook_recovery_state::UNRECONCILED;
use mailrook_store_api::AccountDirectory;
use mailrook_types::Timestamp;

use super::{StartOptions, cluster_links::ClusterLinks, early_listeners::EarlyListeners};

/// Maximum number of lines on unmerged changes in `status`.
const LINES_SHOWN: usize = 10;

/// Time after a recovery in which its reconciliation usually ends.
const RECONCILED_WITHIN: Duration = Duration::from_secs(60);

/// Creates the merger of this node's history after a takeover.
pub(super) fn merger(config: &Config) -> Arc<dyn HistoryMerger> {
    Arc::new(TableMerger::new(config.clone()))
}

/// Creates the agent, which restarts the server by way of an ordinary shutdown.
pub(super) fn agent(options: &StartOptions, listeners: &Arc<EarlyListeners>) -> Arc<RecoveryAgent> {
    let (listeners, restart) = (Arc::clone(listeners), Arc::clone(&options.restart));
    Arc::new(RecoveryAgent::new(recovery_files(&options.config), move || {
        restart.request();
        listeners.stop();
    }))
}

/// Applies a decision that has waited for this start. The store must be closed.
pub(super) async fn apply(agent: &RecoveryAgent) -> Result<(), String> {
    let files = agent.files().clone();
    let applied = run_blocking(move || files.apply()).await;
    agent.resume(applied.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?);
    Ok(())
}

/// Lets the agent answer for this node. `node` is `None` if its Raft log is damaged.
pub(super) async fn attach(
    agent: &RecoveryAgent,
    config: &Config,
    links: Option<&ClusterLinks>,
    node: Option<&Arc<Node>>,
) -> Result<(), String> {
    let identity = Node::read_identity(&config.store_dir()).map_err(|error| error.to_string())?;
    let (name, address) = (config.cluster.name.clone(), config.cluster.advertise.clone());
    let running = |node| LocalReplicas::Running(Arc::downgrade(node));
    let access = NodeAccess {
        identity: identity.ok_or("the store has vanished")?,
        member: Member { name, address },
        replicas: node.map_or(LocalReplicas::Unusable, running),
        peers: links.map(|links| (Arc::clone(&links.member_list), Arc::clone(&links.tls))),
    };
    agent.attach(access).await.map_err(|error| error.to_string())
}

/// Lists the agent's problems for `status`.
pub(super) fn problems(agent: &RecoveryAgent) -> Vec<Finding> {
    let finding = |problem: RecoveryProblem| {
        let severity = match problem {
            RecoveryProblem::LeftUnmerged(_) => Severity::Warning,
            _ => Severity::Broken,
        };
        let kind = matches!(problem, RecoveryProblem::Split(_)).then_some(FindingKind::PairSplit);
        let (found, advice) = match problem {
            RecoveryProblem::Unfinished => (
                "A recovery has begun, and is not finished.".to_owned(),
                "Unless it is still running, repeat `mailrook recover`.",
            ),
            RecoveryProblem::Unrecorded(error) => (
                format!("The recovery is not complete yet: {error}."),
                "The node keeps trying. If this lasts, repeat `mailrook recover`.",
            ),
            RecoveryProblem::Returned(name) => (
                format!("{name} was declared lost, but is running, and is refused."),
                "Stop it. Add the mail that only its data directory has with `mailrook recover --merge \
                 DIR`, and join it again with an empty one.",
            ),
            RecoveryProblem::Diverged(name) => (
                format!("{name} was recovered separately, so two sites serve the same accounts."),
                "Switch one of them off now. Add the mail that it has accepted since with `mailrook \
                 recover --merge DIR`, and have its clients download their folders again.",
            ),
            RecoveryProblem::Split(name) => (
                format!("This node and {name} have both gone on alone, and refuse each other."),
                "Run `mailrook recover --keep NODE` with the one that stays the primary. The other \
                 then adds its mail, and becomes the standby.",
            ),
            RecoveryProblem::Unmerged(error) => (
                format!(
                    "The site has gone on without this node, and its mail is not merged yet{}.",
                    error.map(|error| format!(": {error}")).unwrap_or_default()
                ),
                "The node keeps trying, and catches up afterwards. Do not remove it before that.",
            ),
            RecoveryProblem::LeftUnmerged(lines) => (
                format!(
                    "Changes from before this node's return were not merged, or have revoked \
                     access ({} in all).",
                    lines.len()
                ),
                "Repeat the changes that you want. To undo a revocation, run `mailrook account \
                 enable`, or set the password or right again. `mailrook recover` lists all, and \
                 dismisses them.",
            ),
        };
        let finding = Finding { kind, ..Finding::new(severity, "node", &"recovery", found) };
        finding.with_advice(advice).in_subsystem(Subsystem::Replica)
    };
    let mut findings = Vec::new();
    for problem in agent.problems() {
        findings.push(finding(problem.clone()));
        let RecoveryProblem::LeftUnmerged(lines) = problem else { continue };
        findings.extend(lines.iter().take(LINES_SHOWN).map(|line| {
            Finding::new(Severity::Warning, "node", &"recovery", describe_left(line) + ".")
                .in_subsystem(Subsystem::Replica)
        }));
    }
    findings
}

/// Reports a reconciliation that is overdue.
pub(super) async fn unreconciled(directory: &dyn AccountDirectory) -> Option<Finding> {
    let recovered = UNRECONCILED.get(directory).await.ok()??;
    let found = "Since the last recovery, not all accounts have been looked up on all shards. One that \
                 was moved shortly before may show older mail.";
    let advice = "This ends by itself once all shards answer, and all histories are merged.";
    let finding = Finding::new(Severity::Warning, "node", &"recovery", found.to_owned());
    (Timestamp::now().distance(recovered) > RECONCILED_WITHIN)
        .then(|| finding.with_advice(advice).in_subsystem(Subsystem::Replica))
}

#[cfg(test)]
mod tests {
    use mailrook_store_memory::MemoryCluster;

    use super::*;

    #[tokio::test]
    async fn reconciliation_is_a_problem_once_it_is_overdue() {
        let store = MemoryCluster::new();
        for (age_ms, is_problem) in [(None, false), (Some(0), false), (Some(3_600_000), true)] {
            let recovered = age_ms.map(|age_ms| Timestamp(Timestamp::now().0 - age_ms));
            UNRECONCILED.put(&store, recovered.as_ref()).await.unwrap();
            assert_eq!(unreconciled(&store).await.is_some(), is_problem);
        }
    }
}
