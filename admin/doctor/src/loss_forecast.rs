//! Single points of failure: nodes and zones whose loss would stop mail.

use mailrook_admin_api::{ClusterStatus, Severity, list_shards};
use mailrook_types::ShardId;

use super::findings_builder::FindingsBuilder;

/// Minimum number of replicas with which a Raft group survives a node failure.
pub(super) const REDUNDANT_REPLICAS_MIN: usize = 3;

/// Describes which mail is affected if these Raft groups lose their quorum or run out of disk
/// space, such as `all mail`; `None` if no mail is.
pub fn stopped_mail(
    cluster: &ClusterStatus,
    without_quorum: &[u32],
    without_room: &[u32],
) -> Option<String> {
    // Mail delivery only reads the account directory, so the meta group needs no free disk space.
    let stopped = without_quorum.iter().chain(without_room);
    let mut shards: Vec<ShardId> = stopped.copied().map(ShardId).collect();
    shards.retain(|shard| *shard != ShardId::META);
    shards.sort();
    let mut all = cluster.groups.iter().map(|group| ShardId(group.shard));
    if without_quorum.contains(&ShardId::META.0) {
        Some("all mail".to_owned())
    } else if shards.is_empty() {
        None
    } else if all.all(|shard| shard == ShardId::META || shards.contains(&shard)) {
        Some("all new mail".to_owned())
    } else {
        Some(format!("mail for {}", list_shards(&shards)))
    }
}

/// Reports the nodes and zones whose loss would stop mail. That is a problem only in a cluster that is set up to
/// survive a failure.
pub(super) fn judge(notes: &mut FindingsBuilder, cluster: &ClusterStatus) {
    let stores = cluster.stores().count();
    judge_preferred_zone(notes, cluster);
    if stores < 2 {
        return;
    }
    let is_redundant = stores.min(usize::from(cluster.copies)) >= REDUNDANT_REPLICAS_MIN;
    let (severity, advice) = match is_redundant {
        true => (
            Severity::Warning,
            "Do not stop the nodes named until every replica can write and every link works again: `mailrook status` shows the cause.",
        ),
        false if cluster.pair.is_some() => (
            Severity::Advice,
            "The standby takes over only when you run `mailrook recover --lost PRIMARY` on it. Three nodes fail over by themselves.",
        ),
        false if cluster.copies == 1 => (
            Severity::Advice,
            "Mail is not replicated. Once three or more nodes have room, run `mailrook cluster set --replicas 3`.",
        ),
        false => (
            Severity::Advice,
            "Surviving a failure requires three nodes and three replicas; the third node may be a \
             witness: see docs/guides/cluster/two-sites.md. With two, `mailrook cluster set \
             --primary NODE` makes the other a standby that can take over.",
        ),
    };
    let mut nodes_by_mail: Vec<(String, Vec<&str>)> = Vec::new();
    for impact in &cluster.losing {
        let Some(mail) = stopped_mail(cluster, &impact.without_quorum, &impact.without_room) else {
            continue;
        };
        match nodes_by_mail.iter_mut().find(|(known, _)| *known == mail) {
            Some((_, nodes)) => nodes.push(&impact.node),
            None => nodes_by_mail.push((mail, vec![&impact.node])),
        }
    }
    for (mail, nodes) in &mut nodes_by_mail {
        nodes.sort_unstable();
        let found = format!("Losing {} stops {mail}.", nodes.join(" or "));
        notes.add(severity, found, advice);
    }
    if is_redundant {
        judge_last_replicas(notes, cluster);
    }
    for impact in &cluster.losing_zones {
        let Some(mail) = stopped_mail(cluster, &impact.without_quorum, &impact.without_room) else {
            continue;
        };
        let mut in_zone = cluster.nodes.iter().filter(|node| node.zone == impact.zone);
        let is_said = in_zone.any(|node| {
            let mut said = nodes_by_mail.iter();
            said.any(|(known, nodes)| *known == mail && nodes.contains(&node.name.as_str()))
        });
        if !is_said {
            notes.add(
                severity,
                format!("Losing {} stops {mail}.", impact.in_words()),
                "No zone may hold a majority of a shard's working replicas. Add a node or a witness in a third zone, or disk space to those there: see docs/guides/cluster/two-sites.md.",
            );
        }
    }
}

fn judge_last_replicas(notes: &mut FindingsBuilder, cluster: &ClusterStatus) {
    for impact in (cluster.losing.iter()).filter(|impact| !impact.without_copy.is_empty()) {
        let shards: Vec<ShardId> = impact.without_copy.iter().copied().map(ShardId).collect();
        let (node, shards) = (&impact.node, list_shards(&shards));
        notes.add(
            Severity::Warning,
            format!("The node {node} has the only usable replica of {shards}."),
            format!("Do not replace {node} or delete its data: the other replicas depend on it."),
        );
    }
}

fn judge_preferred_zone(notes: &mut FindingsBuilder, cluster: &ClusterStatus) {
    if let Some(zone) = &cluster.preferred_zone
        && !cluster.zones_for_leaders().contains(&zone.as_str())
    {
        notes.add(
            Severity::Warning,
            format!("No node in the preferred zone, {zone}, can become a leader."),
            "Choose another zone with `mailrook cluster set --preferred-zone`, or none.",
        );
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn cluster(zones: &[&str], losing: Value, losing_zones: Value) -> ClusterStatus {
        let node = |(id, zone): (u64, &&str)| {
            json!({"id": id, "name": format!("n{id}"), "address": "", "zone": zone, "state": "active", "reachable": true,
                   "disk_full": false, "copies": 3, "leads": 1, "lag": 0})
        };
        let group = |shard: u32| json!({"shard": shard, "leader": "n1", "term": 1, "voters": [], "learners": [], "changing": false, "last_index": 1});
        let mut cluster = json!({
            "copies": 3, "heal_after_ms": 1, "feature_level": 13, "healing": [], "under_replicated": [],
            "nodes": (1..).zip(zones).map(node).collect::<Vec<_>>(), "groups": (0..3).map(group).collect::<Vec<_>>(),
        });
        cluster["losing"] = losing;
        cluster["losing_zones"] = losing_zones;
        serde_json::from_value(cluster).unwrap()
    }

    fn loss(key: &str, name: &str, without_quorum: &[u32], without_room: &[u32]) -> Value {
        json!({key: name, "without_quorum": without_quorum, "without_room": without_room, "without_copy": [], "elections": 0})
    }

    fn warnings(cluster: &ClusterStatus) -> Vec<String> {
        let mut notes = FindingsBuilder::new("node", &"n1");
        judge(&mut notes, cluster);
        let findings = notes.into_findings().into_iter();
        let trouble = findings.filter(|finding| finding.severity.is_trouble());
        trouble.map(|finding| finding.found).collect()
    }

    #[test]
    fn a_zone_with_a_majority_is_a_problem() {
        let zones = json!([loss("zone", "east", &[0, 1, 2], &[]), loss("zone", "west", &[], &[])]);
        let cluster = cluster(&["east", "east", "west"], json!([]), zones);
        assert_eq!(warnings(&cluster), ["Losing zone east stops all mail."]);
    }

    #[test]
    fn a_full_disk_makes_the_other_nodes_single_points_of_failure() {
        let nodes = json!([
            loss("node", "n1", &[], &[0, 1, 2]),
            loss("node", "n2", &[], &[0, 1, 2]),
            loss("node", "n3", &[2], &[])
        ]);
        let zones = json!([loss("zone", "a", &[], &[0, 1, 2])]);
        assert_eq!(
            warnings(&cluster(&["a", "b", "c"], nodes, zones)),
            ["Losing n1 or n2 stops all new mail.", "Losing n3 stops mail for shard 2."]
        );
    }

    #[test]
    fn node_with_the_last_usable_replica_is_named() {
        let mut last = loss("node", "n2", &[], &[]);
        last["without_copy"] = json!([1]);
        assert_eq!(
            warnings(&cluster(&["", "", ""], json!([last]), json!([]))),
            ["The node n2 has the only usable replica of shard 1."]
        );
    }

    #[test]
    fn a_cluster_without_redundancy_raises_no_alarm() {
        let first = || json!([loss("node", "n1", &[0, 1, 2], &[])]);
        assert!(warnings(&cluster(&[""], first(), json!([]))).is_empty());
        assert!(warnings(&cluster(&["", ""], first(), json!([]))).is_empty());
        let mut unreplicated = cluster(&["", "", ""], first(), json!([]));
        unreplicated.copies = 1;
        assert!(warnings(&unreplicated).is_empty());
    }

    #[test]
    fn a_preferred_zone_without_nodes_is_a_problem() {
        let mut cluster = cluster(&["a", "b", "c"], json!([]), json!([]));
        cluster.preferred_zone = Some("c".to_owned());
        assert!(warnings(&cluster).is_empty());
        cluster.nodes[2].witness = true;
        assert_eq!(warnings(&cluster), ["No node in the preferred zone, c, can become a leader."]);
    }
}
