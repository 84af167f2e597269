//! Health checks on a server's status. `mailrook status`, `mailrook doctor` and the metric
//! `mailrook_problems` all use these checks, so they cannot disagree.

use std::{collections::BTreeMap, time::Duration};

use mailrook_admin_api::{
    BackupStatus, CertificateInfo, ClusterStatus, FailedOrderInfo, Finding, LinkFault,
    LocalClusterView, PeerNodeStatus, ServerStatus, Severity, Subsystem, list_shards,
};
use mailrook_types::{ShardId, feature::PREVIOUS_RELEASE};

use super::{
    certificate::renewed_before, findings_builder::FindingsBuilder, loss_forecast, queue, recovery,
};

/// Warn when free space falls below 1.5 times the disk reserve, which leaves time to act.
const ROOM: (u64, u64) = (3, 2);

/// Clock offset that triggers a warning, because it shows that the clock is not synchronised. At
/// five seconds or more, the cluster uses the majority's time; certificates and DKIM tolerate
/// minutes.
pub const CLOCK_OFF_MS: u64 = 2_000;

/// Archive lag that triggers a warning. The Raft log archive usually lags by less than a minute,
/// and by more while archiving moves to another node.
const ARCHIVE_LAG_SECONDS: u64 = 300;

/// Advice for a node that cannot reach any peer.
pub const SEEDS_ADVICE: &str = "If all nodes have new addresses, list them as `seeds` under [cluster] and restart: see docs/guides/cluster/renumbering.md.";

/// Advice that only points to `mailrook status`. Nodes send it to each other, so it must not change.
pub(super) const STATUS_ADVICE: &str =
    "`mailrook status` shows the state of the nodes and their replicas.";

/// Returns the advice of a finding, unless it only points to `mailrook status`.
pub fn advice_beyond_status(finding: &Finding) -> Option<&str> {
    finding.advice.as_deref().filter(|advice| *advice != STATUS_ADVICE)
}

/// Advice for a node that cannot start because its peers run a release that is too old.
pub fn outdated_release_advice() -> String {
    format!(
        "Either install {PREVIOUS_RELEASE} here and upgrade the other nodes to it first, or stop \
         all nodes and upgrade them together: see docs/guides/operations/upgrades.md."
    )
}

/// Findings that need an administrator; empty if all is well.
pub fn problems(status: &ServerStatus) -> Vec<Finding> {
    let mut findings = judge(status);
    findings.retain(|finding| finding.severity.is_trouble());
    findings
}

/// Checks every subsystem of the node and of its cluster.
pub(super) fn judge(status: &ServerStatus) -> Vec<Finding> {
    let mut notes = FindingsBuilder::new("node", &status.hostname);
    let mut peers = status.cluster_unreached.iter().flat_map(|view| &view.nodes);
    if peers.any(|peer| peer.fault() == Some(LinkFault::Removed)) {
        notes.subsystem(Subsystem::Replica, |notes| {
            notes.add(
                Severity::Broken,
                "This node was removed from the cluster and cannot rejoin with its data.",
                "Stop it. If it was lost, give its data directory to `mailrook recover --merge` on a member. With an empty one, it can join as a new node.",
            );
        });
        // Its other problems are consequences, and their advice would mislead.
        return notes.into_findings();
    }
    notes.subsystem(Subsystem::Server, |notes| {
        for why in &status.not_ready_because {
            notes.add(Severity::Broken, format!("The server is not ready: {why}."), STATUS_ADVICE);
        }
    });
    notes.subsystem(Subsystem::Disk, |notes| judge_disk(notes, status));
    if status.node["disk_full"].as_bool() != Some(true) {
        notes.subsystem(Subsystem::Capacity, |notes| super::capacity::judge_own(notes, status));
    }
    if let Some(unreached) = &status.cluster_unreached {
        notes.subsystem(Subsystem::Replica, |notes| judge_cut_off(notes, unreached));
    }
    if let Some(cluster) = &status.cluster {
        notes.subsystem(Subsystem::Replica, |notes| judge_cluster(notes, cluster));
        notes
            .subsystem(Subsystem::Capacity, |notes| super::capacity::judge_cluster(notes, cluster));
    }
    if let Some(upgrade) = &status.upgrade {
        notes.subsystem(Subsystem::Server, |notes| super::upgrade::judge(notes, status, upgrade));
    }
    if let Some(scrub) = &status.scrub {
        notes.subsystem(Subsystem::Disk, |notes| super::scrub::judge(notes, scrub));
    }
    if let Some(overview) = &status.queue {
        notes.subsystem(Subsystem::Queue, |notes| {
            queue::judge(notes, overview, &status.reported_problems)
        });
    }
    if let Some(backup) = &status.backup {
        let is_cut_off = status.cluster_unreached.is_some();
        notes.subsystem(Subsystem::Backup, |notes| judge_backup(notes, backup, is_cut_off));
    }
    if let Some(summary) = &status.migrations {
        notes.subsystem(Subsystem::Migration, |notes| super::migrations::judge(notes, summary));
    }
    if let Some(sync) = &status.account_sync {
        notes.subsystem(Subsystem::Ldap, |notes| super::account_sync::judge(notes, sync));
    }
    for failed in &status.failed_orders {
        notes.subsystem(Subsystem::Acme, |notes| judge_order(notes, failed));
    }
    for certificate in &status.certificates {
        notes.subsystem(Subsystem::Certificate, |notes| judge_expiry(notes, certificate));
    }
    if status.ready && status.cluster_unreached.is_none() {
        notes.good("The server is ready.");
    }
    let mut findings = super::pair::without_consequences_of_split(
        notes.into_findings(),
        status.reported_problems.clone(),
    );
    findings.extend(status.cold.as_deref().into_iter().flat_map(super::cold_findings));
    findings
}

fn judge_cut_off(notes: &mut FindingsBuilder, view: &LocalClusterView) {
    if let Some(old) = &view.old_copies {
        let found = format!(
            "This node has no quorum. Nodes with an old copy of their data directory are refused: {}.",
            old.nodes.join(", ")
        );
        notes.add(Severity::Broken, found, super::old_copy_advice(old));
        // Refused links are down, so advice about the network would mislead.
        return;
    }
    let lacks_credentials = |node: &PeerNodeStatus| node.fault() == Some(LinkFault::UnknownCa);
    for PeerNodeStatus { name, address, .. } in view.nodes.iter().filter(|of| lacks_credentials(of))
    {
        notes.add(
            Severity::Broken,
            format!(
                "The node {name} responds at {address} with a certificate from an unknown CA: its data \
                 directory may be empty, or it or this node was reverted to before a CA rotation."
            ),
            "Check with `mailrook status` on that node, and mount its disk if that is missing. Otherwise, \
             switch off the empty or reverted node, which cannot rejoin, and treat it as lost on the others.",
        );
    }
    if super::pair::judge_absent_partner(notes, view) {
        return;
    }
    let outdated = view.nodes.iter().filter(|node| node.outdated);
    let outdated = Vec::from_iter(outdated.map(|node| node.name.as_str())).join(", ");
    if !outdated.is_empty() {
        let found =
            format!("These nodes are refused, because their release is too old: {outdated}.");
        let fix = "Stop them, install the release that this node runs, and start them again.";
        notes.add(Severity::Broken, found, fix);
    }
    let is_down = |node: &PeerNodeStatus| node.link != "up" && !node.outdated;
    let down = view.nodes.iter().filter(|node| is_down(node));
    let mut names = Vec::from_iter(down.map(|node| node.name.as_str()));
    names.sort_unstable();
    let last_resort = match names.as_slice() {
        [] => "If this lasts, run `mailrook recover --key backup.key`".to_owned(),
        [name] => format!(
            "If {name} is lost for good, switch it off and run `mailrook recover --lost {name} \
             --key backup.key`"
        ),
        names => format!(
            "If {} are lost for good, switch them off and run `mailrook recover --lost {} --key \
             backup.key`",
            names.join(" and "),
            names.join(",")
        ),
    };
    notes.add(
        Severity::Broken,
        format!("This node has no quorum: {}.", view.error),
        format!(
            "Make sure that a majority of the nodes are running and can reach each other. If they \
             are, the quorum may be too slow to respond: repair any node that is degraded or has \
             stalled. {last_resort}: see docs/guides/operations/emergency.md."
        ),
    );
    let is_absent = |node: &PeerNodeStatus| is_down(node) && !lacks_credentials(node);
    if !view.nodes.is_empty() && view.nodes.iter().all(is_absent) {
        notes.add(Severity::Broken, "No other node can be reached.", SEEDS_ADVICE);
    }
    for node in view.nodes.iter().filter(|node| is_absent(node)) {
        notes.add(
            Severity::Broken,
            format!("The node {} cannot be reached: {}.", node.name, node.in_words()),
            "Start it, or check the network between the nodes.",
        );
    }
}

fn judge_expiry(notes: &mut FindingsBuilder, certificate: &CertificateInfo) {
    let CertificateInfo { name, expires, .. } = certificate;
    let lifetime = Duration::from_secs(certificate.lifetime_seconds);
    let (severity, found) = match u64::try_from(certificate.expires_in_seconds) {
        Err(_) | Ok(0) => (
            Severity::Broken,
            format!("The certificate {name} expired at {expires}: clients will not connect."),
        ),
        Ok(seconds) if seconds <= renewed_before(lifetime).as_secs() => (
            Severity::Warning,
            format!("The certificate {name} expires at {expires}, and has not been renewed."),
        ),
        Ok(_) => return,
    };
    let advice = "Renew it: changed files are loaded automatically.";
    notes.add(severity, found, advice);
}

fn judge_disk(notes: &mut FindingsBuilder, status: &ServerStatus) {
    let number = |name: &str| status.node[name].as_u64();
    let (Some(free), Some(reserve)) = (number("disk_free_bytes"), number("disk_reserve_bytes"))
    else {
        return;
    };
    let (times, of) = ROOM;
    let megabytes = |bytes: u64| format!("{} MB", bytes / 1_000_000);
    if free < reserve || status.node["disk_full"].as_bool() == Some(true) {
        let until = match number("disk_resume_bytes") {
            Some(resume) if free < resume => format!("{} MB are free", resume.div_ceil(1_000_000)),
            _ => "a blocked write succeeds; a disk quota may be exceeded".to_owned(),
        };
        notes.add(
            Severity::Broken,
            format!(
                "The disk is full: {} free. This node stores no new mail until {until}.",
                megabytes(free)
            ),
            "Free up space, enlarge the disk, or lower store.disk_reserve and restart: see \
             docs/guides/operations/disks.md. Meanwhile the oldest kept mail, if any, ends early.",
        );
    } else if free < reserve.saturating_mul(times) / of {
        notes.add(
            Severity::Warning,
            format!(
                "The disk is nearly full: {} free; below {}, no new mail is accepted.",
                megabytes(free),
                megabytes(reserve)
            ),
            "Free up space, enlarge the disk, or lower store.disk_reserve and restart.",
        );
    }
}

fn judge_order(notes: &mut FindingsBuilder, failed: &FailedOrderInfo) {
    let FailedOrderInfo { certificate, reason, next_attempt, .. } = failed;
    if let Some(advice) = &failed.advice {
        let text = format!("Certificate {certificate}: {reason}.");
        notes.add(Severity::Warning, text, advice.clone());
        return;
    }
    let (severity, state) = match &failed.expires {
        Some(expires) => (
            Severity::Warning,
            format!(
                "The certificate for {certificate} has not been renewed, and expires at {expires}"
            ),
        ),
        None => (Severity::Broken, format!("There is no certificate for {certificate}")),
    };
    notes.add(
        severity,
        format!("{state}: {reason}."),
        format!(
            "After fixing the cause, run `mailrook reload` to retry at once; otherwise the next \
         attempt is at {next_attempt}."
        ),
    );
}

fn judge_backup(notes: &mut FindingsBuilder, backup: &BackupStatus, is_cut_off: bool) {
    if recovery::judge_site(notes, backup) {
        return;
    }
    let because = match backup.troubles.first() {
        Some(trouble) => format!(": {trouble}"),
        None => String::new(),
    };
    if backup.diverged {
        notes.add(
            Severity::Warning,
            format!("New mail is not backed up{because}."),
            "After a rollback, run `mailrook recover --key backup.key`. If backups do not resume, \
             set backup.to to a new directory or prefix, and keep the old repository.",
        );
        return;
    }
    let advice = "Run `mailrook backup create` to start a backup now and see any error.";
    let is_running = backup.run.is_some();
    match backup.last_age_seconds {
        // Only the directory knows the last backup.
        None if is_cut_off => {}
        // Do not warn while the first backup is running: it may take a day.
        None if is_running && backup.troubles.is_empty() => {}
        None => notes.add(Severity::Warning, format!("There is no backup yet{because}."), advice),
        Some(age) if age > 2 * backup.every_seconds && !is_running => {
            let age = days_or_hours(age);
            notes.add(Severity::Warning, format!("The last backup is {age} old{because}."), advice);
        }
        Some(_) if backup.lag_seconds.is_some_and(|lag| lag > ARCHIVE_LAG_SECONDS) => {
            notes.add(
                Severity::Warning,
                format!("Recent changes have not been backed up{because}."),
                "Archiving resumes automatically once the backup repository is writable.",
            );
        }
        Some(_) if !backup.troubles.is_empty() => notes.add(
            Severity::Warning,
            format!("Backups have a problem{because}."),
            "`mailrook backup create` starts a backup now; `mailrook backup verify` lists damaged \
             or missing data.",
        ),
        Some(age) => {
            let proof = match &backup.verified {
                Some(time) => format!("all backups were verified at {time}"),
                None => "no backup has been verified yet".to_owned(),
            };
            notes.good(format!("The last backup is {} old; {proof}.", days_or_hours(age)));
        }
    }
    // The first error is already part of the finding above.
    for trouble in backup.troubles.iter().skip(1) {
        notes.add(Severity::Warning, format!("Backup: {trouble}."), advice);
    }
}

/// Formats an age: `5 h`, `3 days`.
fn days_or_hours(seconds: u64) -> String {
    match seconds {
        0..172_800 => format!("{} h", seconds / 3_600),
        _ => days(Duration::from_secs(seconds)),
    }
}

fn judge_cluster(notes: &mut FindingsBuilder, cluster: &ClusterStatus) {
    for node in cluster.nodes.iter().filter(|node| node.state != "removed") {
        let name = &node.name;
        if node.outdated {
            notes.add(
                Severity::Warning,
                format!("The node {name} is refused: its release is too old."),
                "Stop it, install the release that this node runs, and start it again.",
            );
        } else if !node.reachable {
            let advice = match &node.reached_by {
                Some(by) => format!(
                    "The node is running, and {by} can reach it: check the network between the nodes."
                ),
                None => {
                    format!(
                        "Start or restart the node, or check the network and firewalls on the way to {}. \
                         If it is permanently lost: mailrook node replace {name}",
                        node.address
                    )
                }
            };
            notes.add(Severity::Warning, format!("The node {name} cannot be reached."), advice);
        }
        if let Some(ms) = node.clock_ahead_ms
            && ms.unsigned_abs() > CLOCK_OFF_MS
        {
            let off = clock_off(ms);
            let found = format!("The clock of the node {name} is {off} the cluster's time.");
            let advice = "Synchronise the clock with NTP (chrony or systemd-timesyncd).";
            notes.subsystem(Subsystem::Clock, |notes| {
                notes.add(Severity::Warning, found, advice);
            });
        }
    }
    judge_missing_replicas(notes, cluster);
    recovery::judge_replica_count(notes, cluster);
    let leaderless = cluster.groups.iter().filter(|group| group.leader.is_none());
    let leaderless: Vec<ShardId> = leaderless.map(|group| ShardId(group.shard)).collect();
    if !leaderless.is_empty() {
        notes.add(
            Severity::Broken,
            format!("There is no leader for {}.", list_shards(&leaderless)),
            "An election takes seconds. If this persists, fix the nodes, links and replicas that the other problems name, or see docs/guides/operations/emergency.md.",
        );
    }
    loss_forecast::judge(notes, cluster);
    for blocked in &cluster.stuck {
        let is_drained = (cluster.nodes.iter())
            .any(|node| node.name == blocked.node && node.state == "draining");
        notes.add(
            Severity::Warning,
            format!("Replicas cannot be moved off the node {}: {}.", blocked.node, blocked.why),
            match is_drained {
                true => format!(
                    "To cancel the drain instead, run `mailrook node undrain {}`.",
                    blocked.node
                ),
                false => "To add a node, start with `mailrook node token`.".to_owned(),
            },
        );
    }
}

/// Reports the under-replicated shards, with one finding per remedy.
fn judge_missing_replicas(notes: &mut FindingsBuilder, cluster: &ClusterStatus) {
    let mut by_advice: BTreeMap<Option<&str>, Vec<String>> = BTreeMap::new();
    for (at, line) in cluster.few_copies_in_words().into_iter().enumerate() {
        let advice = cluster.few_copies.get(at).and_then(|few| few.advice.as_deref());
        by_advice.entry(advice).or_default().push(line);
    }
    for (advice, lines) in by_advice {
        let found = format!("There are too few replicas: {}.", lines.join("; "));
        notes.add(Severity::Warning, found, advice.unwrap_or("See docs/guides/cluster/repair.md."));
    }
}

/// Formats a clock offset: `3 days ahead of`, `9 s behind`.
pub fn clock_off(ahead_ms: i64) -> String {
    let way = if ahead_ms > 0 { "ahead of" } else { "behind" };
    let seconds = ahead_ms.unsigned_abs() / 1_000;
    let off = match seconds {
        0..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        7_200..172_800 => format!("{} h", seconds / 3_600),
        _ => days(Duration::from_secs(seconds)),
    };
    format!("{off} {way}")
}

/// Formats a duration in days: `1 day`, `12 days`.
pub(super) fn days(time: Duration) -> String {
    match time.as_secs() / 86_400 {
        1 => "1 day".to_owned(),
        days => format!("{days} days"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{super::testing::*, *};

    #[test]
    fn what_the_node_tells_is_judged() {
        let mut status = status();
        let found = |status: &ServerStatus| {
            short(&judge(status)).into_iter().map(|(severity, _)| severity).collect::<Vec<_>>()
        };
        assert_eq!(found(&status), [Severity::Good]);
        status.node = json!({"disk_free_bytes": 700, "disk_reserve_bytes": 512});
        assert_eq!(found(&status), [Severity::Warning, Severity::Good]);
        status.node = json!({"disk_free_bytes": 500, "disk_reserve_bytes": 512});
        (status.ready, status.not_ready_because) =
            (false, vec!["shard 3 has no leader".to_owned()]);
        assert_eq!(found(&status), [Severity::Broken, Severity::Broken]);
        assert!(format!("{:?}", judge(&status)).contains("lower store.disk_reserve"));
    }

    #[test]
    fn full_disk_names_the_free_space_at_which_mail_resumes() {
        for (megabytes, is_full, expected) in [
            (37, true, "until 76 MB are free"),
            (73, true, "until 76 MB are free"),
            (73, false, "nearly full"),
            (900, true, "a blocked write"),
        ] {
            let mut status = status();
            status.node = json!({
                "disk_free_bytes": megabytes * 1_000_000, "disk_full": is_full,
                "disk_reserve_bytes": 64 << 20, "disk_resume_bytes": 72 << 20,
            });
            let found = problems(&status);
            assert_eq!(found.len(), 1, "{found:?}");
            assert!(found[0].found.contains(expected), "{found:?}");
        }
    }

    #[test]
    fn diverged_backup_is_one_problem_that_asks_for_a_new_repository() {
        let backup =
            json!({"to": "/b", "every_seconds": 60, "diverged": true, "troubles": ["a", "b"]});
        let mut status = status();
        status.backup = Some(serde_json::from_value(backup).unwrap());
        let mut found = problems(&status);
        found.retain(|finding| finding.subsystem == Some(Subsystem::Backup));
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(found[0].advice.as_ref().unwrap().contains("backup.to"));
    }

    #[test]
    fn backups_are_missed() {
        let found = |backup: serde_json::Value| {
            let mut status = status();
            status.backup = Some(serde_json::from_value(backup).unwrap());
            let mut found = judge(&status);
            found.retain(|finding| {
                let text = finding.found.to_lowercase();
                text.contains("backup") || text.contains("backed up")
            });
            found.pop().map(|finding| finding.found)
        };
        let good = json!({"to": "/b", "every_seconds": 86_400, "last_age_seconds": 90_000, "lag_seconds": 20});
        let said = found(good.clone()).unwrap();
        assert_eq!(said, "The last backup is 25 h old; no backup has been verified yet.");
        let with = |name: &str, value: serde_json::Value| {
            let mut backup = good.clone();
            backup[name] = value;
            found(backup).unwrap_or_default()
        };
        assert_eq!(with("last_age_seconds", json!(200_000)), "The last backup is 2 days old.");
        assert_eq!(with("last_age_seconds", json!(null)), "There is no backup yet.");
        assert!(with("lag_seconds", json!(900)).starts_with("Recent changes have not"));
        assert!(
            with("verified", json!("2026-12-01T03:00:00Z"))
                .ends_with("verified at 2026-12-01T03:00:00Z.")
        );
        assert!(
            with("troubles", json!(["a pack is damaged"])).ends_with("problem: a pack is damaged.")
        );
        assert_eq!(
            with("troubles", json!(["a pack is damaged", "pruning failed"])),
            "Backup: pruning failed."
        );
        let run = json!({"id": "1", "to": "/b", "started": "", "groups_done": 0, "groups": 3, "read_bytes": 0});
        let mut first = json!({"to": "/b", "every_seconds": 86_400, "run": run});
        assert_eq!(found(first.clone()), None);
        first["troubles"] = json!(["access denied"]);
        assert_eq!(found(first).unwrap(), "There is no backup yet: access denied.");
    }

    #[test]
    fn without_a_majority_those_that_are_away_are_named() {
        let node = |name: &str, link: &str| json!({"id": 1, "name": name, "address": "10.0.0.1:7424", "link": link, "trouble": null});
        let mut status = status();
        status.cluster_unreached = serde_json::from_value(json!({
            "error": "no answer in time", "copies": [], "nodes": [node("n1", "up"), node("n3", "refused"), node("n2", "silent")],
        }))
        .unwrap();
        let found = judge(&status);
        let named = |name: &str| found.iter().any(|finding| finding.found.contains(name));
        assert!(named("The node n2") && named("The node n3") && !named("n1"), "{found:?}");
        assert!(format!("{found:?}").contains("`mailrook recover --lost n2,n3 --key backup.key`"));
        let names_seeds =
            |status: &ServerStatus| format!("{:?}", problems(status)).contains("`seeds`");
        assert!(!names_seeds(&status), "n1 tells where the others are");
        status.cluster_unreached.as_mut().unwrap().nodes.remove(0);
        assert!(names_seeds(&status));
    }

    #[test]
    fn the_cluster_is_judged_node_by_node() {
        let mut cluster: ClusterStatus = serde_json::from_value(json!({
            "copies": 3, "heal_after_ms": 1, "feature_level": 7, "groups": [], "healing": [], "losing": [],
            "under_replicated": ["shard 1 has 2 of 3 replicas: n3 is away"],
            "few_copies": [{"shards": [1], "have": 2, "want": 3, "why": "n3 is away"}],
            "nodes": [
                {"id": 1, "name": "n1", "address": "", "zone": "", "state": "active", "reachable": true, "disk_full": false,
                 "copies": 1, "leads": 1, "lag": 0, "clock_ahead_ms": -9000},
                {"id": 3, "name": "n3", "address": "", "zone": "", "state": "active", "reachable": false, "disk_full": false,
                 "copies": 1, "leads": 1, "lag": 0},
                {"id": 4, "name": "n4", "address": "", "zone": "", "state": "removed", "reachable": false, "disk_full": false,
                 "copies": 0, "leads": 0, "lag": 0},
            ],
        }))
        .unwrap();
        let mut status = status();
        status.cluster = Some(cluster.clone());
        let found = judge(&status);
        let texts: Vec<&str> = found.iter().map(|finding| finding.found.as_str()).collect();
        assert_eq!(texts.len(), 4, "{texts:?}");
        assert_eq!(texts[0], "The clock of the node n1 is 9 s behind the cluster's time.");
        assert_eq!(texts[1], "The node n3 cannot be reached.");
        let advises_replacement =
            |status: &ServerStatus| format!("{:?}", judge(status)).contains("node replace");
        assert!(advises_replacement(&status));
        cluster.nodes[1].reached_by = Some("n1".to_owned());
        status.cluster = Some(cluster.clone());
        assert!(!advises_replacement(&status));
        let few = json!({"shards": [1], "have": 2, "want": 3, "why": "n3 is away", "advice": "Start n3."});
        status.cluster.as_mut().unwrap().few_copies = vec![serde_json::from_value(few).unwrap()];
        assert_eq!(judge(&status)[2].advice.as_deref(), Some("Start n3."));
        (cluster.nodes, cluster.under_replicated) = (Vec::new(), Vec::new());
        cluster.few_copies.clear();
        status.cluster = Some(cluster);
        assert_eq!(judge(&status).len(), 1);
    }

    fn problems_with_link(trouble: &str) -> Vec<Finding> {
        let node = json!({"id": 2, "name": "n2", "address": "n2:7424", "link": "down", "trouble": trouble});
        let view = json!({"error": "no leader", "copies": [], "nodes": [node]});
        let mut status = status();
        status.cluster_unreached = serde_json::from_value(view).unwrap();
        problems(&status)
    }

    #[test]
    fn survivor_among_empty_nodes_is_advised_to_recover() {
        let found = problems_with_link("invalid peer certificate: UnknownIssuer");
        let text = format!("{found:?}");
        assert!(text.contains("may be empty") && text.contains("recover --lost n2 --key"));
        assert!(!text.contains("`seeds`") && !text.contains("check the network"));
    }

    #[test]
    fn node_without_quorum_points_to_the_recovery_procedure() {
        let text = format!("{:?}", problems_with_link("connection refused"));
        assert!(text.contains("operations/emergency.md"), "{text}");
    }

    #[test]
    fn removed_node_reports_only_its_removal() {
        let found = problems_with_link("rejected by the peer: n1 was removed from the cluster");
        assert_eq!(found.len(), 1);
        assert!(found[0].found.starts_with("This node was removed"));
    }

    #[test]
    fn status_of_released_servers_is_decoded() {
        for (trouble, fault) in [
            (
                "rejected by the peer: n1 was removed from the cluster and cannot rejoin",
                Some(LinkFault::Removed),
            ),
            ("TLS: invalid peer certificate: UnknownIssuer", Some(LinkFault::UnknownCa)),
            // This node rejects the peer.
            ("n2 was removed from the cluster and cannot rejoin", None),
        ] {
            let peer =
                json!({"id": 2, "name": "n2", "address": "", "link": "down", "trouble": trouble});
            assert_eq!(serde_json::from_value::<PeerNodeStatus>(peer).unwrap().fault(), fault);
        }

        let few = json!({"shards": [1], "have": 0, "want": 1, "why": "not restored yet"});
        let few: mailrook_admin_api::MissingReplicas = serde_json::from_value(few).unwrap();
        assert!(few.awaits_restore());

        let finding =
            |advice: &str| Finding::new(Severity::Broken, "node", &"n1", "").with_advice(advice);
        let golden = "`mailrook status` shows the state of the nodes and their replicas.";
        assert_eq!(advice_beyond_status(&finding(golden)), None);
        assert_eq!(advice_beyond_status(&finding("Restart it.")), Some("Restart it."));
    }
}
