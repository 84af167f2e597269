//! Summarizes a server's status in one sentence: whether mail is being delivered, and is protected
//! against loss.

use mailrook_admin_api::{ClusterStatus, Finding, Overview, ServerStatus, Severity, Subsystem};

use super::{loss_forecast::stopped_mail, node, problems, sorted};

/// Builds the overview of a status that was just collected.
pub fn overview(status: ServerStatus) -> Overview {
    let problems = sorted(problems(&status));
    let (severity, verdict) = match outage(&status) {
        Some(outage) => (Severity::Broken, outage),
        None => running_verdict(&status, &problems),
    };
    Overview { verdict, severity, problems, advice: advice(&status), status, age_ms: 0 }
}

/// Describes which mail is affected by an outage, if there is one.
fn outage(status: &ServerStatus) -> Option<String> {
    if status.cluster_unreached.is_some() {
        // The other side of a partition may still have a quorum.
        return Some("Mail is not flowing through this node: it has no quorum.".to_owned());
    }
    if let Some(cluster) = &status.cluster {
        let leaderless = cluster.groups.iter().filter(|group| group.leader.is_none());
        let leaderless: Vec<u32> = leaderless.map(|group| group.shard).collect();
        if let Some(mail) = stopped_mail(cluster, &leaderless, &[]) {
            let mut causes = Vec::from_iter(unreachable_nodes(cluster));
            causes.push("no leader has been elected".to_owned());
            return Some(format!("Delivery of {mail} is paused: {}.", list(&causes)));
        }
    }
    if let Some(why) = status.not_ready_because.first() {
        return Some(format!("This node is not ready for mail: {why}."));
    }
    let refusal = status.refuses.first()?;
    Some(format!("Mail can be read, but {refusal}."))
}

fn running_verdict(status: &ServerStatus, problems: &[Finding]) -> (Severity, String) {
    let cluster = status.cluster.as_ref();
    let count = match problems.len() {
        0 => None,
        1 => Some("1 problem needs attention".to_owned()),
        count => Some(format!("{count} problems need attention")),
    };
    let caveats = [
        cluster.and_then(unreachable_nodes),
        cluster.and_then(degraded_nodes),
        redundancy_risk(cluster).map(str::to_owned),
        backup_risk(status).map(str::to_owned),
        count,
    ];
    let caveats: Vec<String> = caveats.into_iter().flatten().collect();
    if caveats.is_empty() {
        let verdict = "Mail is flowing, is backed up, and would survive the loss of any one node.";
        return (Severity::Good, verdict.to_owned());
    }
    let severity = problems.first().map_or(Severity::Advice, |worst| worst.severity);
    let delays = |problem: &Finding| {
        matches!(
            problem.subsystem,
            Some(Subsystem::Queue | Subsystem::Backend | Subsystem::Filter | Subsystem::Load)
        )
    };
    let flow = match severity {
        Severity::Broken => "Some mail may not be flowing:",
        _ if problems.iter().any(delays) => "Some mail may be delayed:",
        _ => "Mail is flowing, but",
    };
    (severity, format!("{flow} {}.", list(&caveats)))
}

fn unreachable_nodes(cluster: &ClusterStatus) -> Option<String> {
    let members = cluster.nodes.iter().filter(|node| node.state != "removed");
    let down: Vec<_> = members.filter(|node| !node.reachable).collect();
    match down[..] {
        [] => None,
        [node] => Some(format!("{} is unreachable", node.name)),
        _ => Some(format!("{} nodes are unreachable", down.len())),
    }
}

fn degraded_nodes(cluster: &ClusterStatus) -> Option<String> {
    let reachable = cluster.nodes.iter().filter(|node| node.reachable);
    let degraded = reachable.filter_map(|node| Some((&node.name, node.degraded.as_ref()?)));
    match degraded.collect::<Vec<_>>()[..] {
        [] => None,
        [(name, cause)] => Some(format!("{name} is degraded ({cause})")),
        ref all => Some(format!("{} nodes are degraded", all.len())),
    }
}

fn has_several_stores(cluster: &ClusterStatus) -> bool {
    let members = cluster.nodes.iter().filter(|node| node.state != "removed");
    members.filter(|node| node.front.is_none()).count() > 1
}

fn redundancy_risk(cluster: Option<&ClusterStatus>) -> Option<&'static str> {
    let Some(cluster) = cluster.filter(|cluster| has_several_stores(cluster)) else {
        return Some("a single node has no redundancy");
    };
    let losses = || cluster.losing.iter();
    if losses().any(|loss| !loss.without_copy.is_empty()) {
        Some("some mail has only one replica")
    } else if losses()
        .any(|loss| stopped_mail(cluster, &loss.without_quorum, &loss.without_room).is_some())
    {
        Some("the next node failure could stop it")
    } else {
        (!cluster.under_replicated.is_empty()).then_some("some replicas are missing")
    }
}

fn backup_risk(status: &ServerStatus) -> Option<&'static str> {
    match &status.backup {
        None => Some("no backup is scheduled"),
        Some(backup) => backup.last_age_seconds.is_none().then_some("there is no backup yet"),
    }
}

/// Collects the advice of `doctor`, plus remedies for risks that a site may accept deliberately,
/// such as having no backup.
fn advice(status: &ServerStatus) -> Vec<Finding> {
    let mut advice = node::judge(status);
    advice.retain(|finding| finding.severity == Severity::Advice);
    let mut add = |subsystem, found: &str, remedy: &str| {
        let finding = Finding::new(Severity::Advice, "node", &status.hostname, found);
        advice.push(finding.with_advice(remedy).in_subsystem(subsystem));
    };
    if status.cluster_unreached.is_none()
        && !status.cluster.as_ref().is_some_and(has_several_stores)
    {
        add(
            Subsystem::Replica,
            "All mail is stored on one node.",
            "It takes three nodes to survive a failure: see docs/start/three-nodes.md.",
        );
    }
    if status.backup.is_none() {
        add(
            Subsystem::Backup,
            "No backup is scheduled.",
            "Run `mailrook setup --backup DIR` on every node: see docs/guides/operations/backup.md.",
        );
    }
    advice
}

/// Joins clauses: `a, b, and c`.
fn list(clauses: &[String]) -> String {
    match clauses {
        [] | [_] => clauses.concat(),
        [first @ .., last] => format!("{}, and {last}", first.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::testing::status;

    /// Returns the verdict on three healthy nodes with a backup, after `change`.
    fn verdict(change: impl FnOnce(&mut Value)) -> String {
        let nodes = [1, 2, 3].map(|id| {
            json!({"id": id, "name": format!("n{id}"), "address": "", "zone": "", "state": "active",
                   "reachable": true, "disk_full": false, "copies": 3, "leads": 1, "lag": 0})
        });
        let groups = [0, 1, 2].map(|shard| {
            json!({"shard": shard, "leader": "n1", "term": 1, "voters": [], "learners": [],
                   "changing": false, "last_index": 1})
        });
        let mut status = json!(status());
        status["backup"] = json!({"to": "/b", "every_seconds": 60, "last_age_seconds": 1});
        status["cluster"] = json!({"copies": 3, "heal_after_ms": 1, "feature_level": 13, "nodes": nodes,
            "groups": groups, "healing": [], "losing": [], "under_replicated": []});
        change(&mut status);
        let overview = overview(serde_json::from_value(status).unwrap());
        format!("{:?}: {}", overview.severity, overview.verdict)
    }

    #[test]
    fn safe_mail_needs_redundancy_and_a_backup() {
        assert!(verdict(|_| ()).starts_with("Good"));
        assert_eq!(
            verdict(|status| status["backup"] = Value::Null),
            "Advice: Mail is flowing, but no backup is scheduled."
        );
        assert_eq!(
            verdict(|status| status["cluster"] = Value::Null),
            "Advice: Mail is flowing, but a single node has no redundancy."
        );
        assert_eq!(overview(status()).advice.len(), 2);
    }

    #[test]
    fn degraded_cluster_names_the_node_and_the_risk() {
        let degraded = verdict(|status| {
            status["cluster"]["nodes"][2]["reachable"] = json!(false);
            status["cluster"]["losing"] =
                json!([{"node": "n1", "without_quorum": [0], "without_copy": [], "elections": 1}]);
        });
        assert_eq!(
            degraded,
            "Warning: Mail is flowing, but n3 is unreachable, the next node failure could stop it, \
             and 2 problems need attention."
        );
    }

    #[test]
    fn slow_node_is_named_with_its_cause() {
        let said =
            verdict(|status| status["cluster"]["nodes"][2]["degraded"] = json!("slow fsync"));
        assert!(said.ends_with("but n3 is degraded (slow fsync)."), "{said}");
    }

    #[test]
    fn stopped_mail_is_never_called_flowing() {
        assert_eq!(
            verdict(|status| status["cluster"]["groups"][2]["leader"] = Value::Null),
            "Broken: Delivery of mail for shard 2 is paused: no leader has been elected."
        );
        let expired =
            json!([{"name": "a", "expires": "", "expires_in_seconds": -1, "lifetime_seconds": 1}]);
        for (field, value, start) in [
            (
                "cluster_unreached",
                json!({"error": "", "nodes": [], "copies": []}),
                "Mail is not flowing",
            ),
            ("not_ready_because", json!(["stopping"]), "This node is not ready"),
            ("refuses", json!(["new mail is refused"]), "Mail can be read, but new"),
            ("certificates", expired, "Some mail may not be flowing"),
        ] {
            let verdict = verdict(|status| status[field] = value);
            assert!(verdict.starts_with(&format!("Broken: {start}")), "{verdict}");
        }
    }
}
