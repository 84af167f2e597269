//! `mailrook status`: readiness and problems first, then the tables.

use std::{
    io::{self, IsTerminal},
    time::Duration,
};

use clap::Args;
use mailrook_admin_api::{
    AdminRequest, BackupStatus, ClusterStatus, Finding, ListenerInfo, LocalClusterView,
    LocalReplicaStatus, MigrationSummary, NodeLossImpact, PeerNodeStatus, QueueOverview,
    RaftGroupStatus, ScrubStatus, ServerStatus,
};
use mailrook_config::TimeSpan;
use mailrook_doctor::{UPGRADE_ADVICE, advice_beyond_status, downgrade_window, problems};
use mailrook_types::ShardId;
use serde::Serialize;

use super::{
    CliError, Context,
    catch_up::catch_up_table,
    cluster::node_table,
    memory::memory_lines,
    output::{counted, human_bytes, one_line, shard_name, table},
    queue::{missing, one_line_overview},
    rolling_update,
};

/// Arguments of `mailrook status`.
#[derive(Debug, Args)]
pub struct StatusArguments {
    /// Refresh every second until Ctrl-C
    #[arg(long, conflicts_with = "json")]
    watch: bool,
    /// Exit with status 3 unless the server is ready
    #[arg(long, conflicts_with = "watch")]
    ready: bool,
    /// Exit with status 1 if there is any problem: for cron and monitoring checks
    #[arg(long, conflicts_with = "watch")]
    check: bool,
    /// Clear this node's logged-error warnings before showing the status
    #[arg(long)]
    clear_errors: bool,
    /// Only check that the server is ready and has caught up since it started; else exit with status 3
    #[arg(long, group = "probe", conflicts_with_all = ["watch", "ready", "check"])]
    synced: bool,
    /// Only check that any one node can stop now without an outage; else exit with status 3
    #[arg(long, group = "probe", conflicts_with_all = ["watch", "ready", "check"])]
    safe_to_stop: bool,
    /// Repeat --synced or --safe-to-stop until it passes, for at most this long, such as 10m
    #[arg(long, value_name = "DURATION", value_parser = TimeSpan::parse, requires = "probe")]
    wait: Option<TimeSpan>,
}

/// Output of `--json`.
#[derive(Serialize)]
struct StatusReport<'a> {
    #[serde(flatten)]
    status: &'a ServerStatus,
    problems: &'a [Finding],
}

/// Refresh interval of `--watch`.
const WATCH_EVERY: Duration = Duration::from_secs(1);

/// Maximum displayed length of a finding, which may have a cause and a remedy for each node.
const FOUND_CHARS_MAX: usize = 2_000;

/// Shows the server status.
pub fn run(arguments: &StatusArguments, context: &Context) -> Result<(), CliError> {
    if arguments.clear_errors {
        context.ask(&AdminRequest::ClearErrors)?;
    }
    let wait = arguments.wait.map_or(Duration::ZERO, |wait| wait.0);
    if arguments.synced {
        return rolling_update::synced(wait, context);
    }
    if arguments.safe_to_stop {
        return rolling_update::safe_to_stop(wait, context);
    }
    if arguments.watch {
        return watch(context);
    }
    let status = context.send(AdminRequest::status())?;
    let problems = problems(&status);
    let report = StatusReport { status: &status, problems: &problems };
    context.output.print(&report, || text(&status));
    if arguments.ready && !status.ready {
        return Err(CliError::Unreachable("the server is not ready".to_owned()));
    }
    if arguments.check && !problems.is_empty() {
        let count = counted(problems.len() as u64, "problem", "problems");
        return Err(CliError::Refused(format!("{count} found")));
    }
    Ok(())
}

/// Refreshes the status until a permanent error occurs or standard output is closed.
fn watch(context: &Context) -> Result<(), CliError> {
    let is_terminal = io::stdout().is_terminal();
    while !context.output.has_failed() {
        let shown = match context.send(AdminRequest::status()) {
            Ok(status) => text(&status),
            // The server may come back, so keep polling.
            Err(error @ CliError::Unreachable(_)) => error.to_string(),
            Err(error) => return Err(error),
        };
        context.output.raw(&match is_terminal {
            true => screen(&shown),
            false => format!("{shown}\n\n"),
        });
        std::thread::sleep(WATCH_EVERY);
    }
    Ok(())
}

/// Draws `text` from the top of a terminal of any height without scrolling. Each line is positioned
/// in its own row, excess lines overwrite the last row, and long lines are truncated instead of
/// wrapped (ECMA-48: ED, CUP, EL).
fn screen(text: &str) -> String {
    let mut screen = "\x1b[2J\x1b[?7l".to_owned();
    let last = ["", "Press Ctrl-C to quit; `mailrook status` shows the full output."];
    for (row, line) in text.lines().chain(last).enumerate() {
        screen += &format!("\x1b[{};1H\x1b[K{line}", row + 1);
    }
    screen + "\x1b[?7h"
}

fn text(status: &ServerStatus) -> String {
    let mut parts = vec![headline(status), own(status)];
    match (&status.cluster, &status.cluster_unreached) {
        (Some(seen), _) => parts.extend(cluster(seen, &status.reported_problems)),
        (None, Some(known)) => parts.extend(unreached(known)),
        (None, None) => {}
    }
    parts.extend(catch_up_table(&status.catch_ups));
    parts.push(listeners(status));
    let parts: Vec<&str> = parts.iter().map(|part| part.trim_end()).collect();
    parts.join("\n\n")
}

/// Formats the readiness line, followed by the problems and their fixes.
fn headline(status: &ServerStatus) -> String {
    let lines: Vec<String> = problems(status).iter().map(trouble).collect();
    let host = &status.hostname;
    let refuses = status.refuses.join("; ");
    let state = match (status.ready, refuses.is_empty(), lines.is_empty()) {
        (false, ..) => "not ready.".to_owned(),
        (true, true, true) if status.draining => {
            return format!("{host}: ready, being drained: new clients go to other nodes.");
        }
        (true, true, false) if status.draining => "ready, being drained, with problems:".to_owned(),
        (true, false, _) => format!("ready, but {refuses}."),
        (true, true, true) => return format!("{host}: ready, all is well."),
        (true, true, false) => "ready, with problems:".to_owned(),
    };
    format!("{host}: {state}\n{}", lines.concat())
}

/// Formats a finding and its advice, indented.
pub(crate) fn trouble(finding: &Finding) -> String {
    let mut text = format!("  {}\n", one_line(&finding.found, FOUND_CHARS_MAX));
    // Omit advice that only points to `mailrook status`: its output follows below.
    if let Some(advice) = advice_beyond_status(finding) {
        text += &format!("    -> {}\n", one_line(advice, FOUND_CHARS_MAX));
    }
    text
}

/// Describes this node: its queue, store, scrub, backup, certificates and process.
fn own(status: &ServerStatus) -> String {
    let uptime = TimeSpan(Duration::from_secs(status.uptime_seconds));
    let groups = status.node["groups"].as_array().map_or(0, Vec::len);
    let number = |name: &str| status.node[name].as_u64().map_or("-".to_owned(), human_bytes);
    let attachments = attachments_line(status).unwrap_or_default();
    let cold = status.cold.as_deref().map_or(String::new(), super::cold::status_line);
    let memory = memory_lines(&status.memory);
    let scrub = status.scrub.as_ref().map_or(String::new(), scrub_line);
    let backup = status.backup.as_ref().map_or(String::new(), backup_line);
    let migrations = (status.migrations.as_ref()).map_or(String::new(), migrations_line);
    let sync =
        (status.account_sync.as_ref()).map_or(String::new(), super::account_sync::status_line);
    let level = feature_level_line(status).unwrap_or_default();
    let certificates = status.certificates.iter();
    let certificates: String = certificates
        .map(|certificate| {
            format!("certificate: expires {}, {}\n", certificate.expires, certificate.name)
        })
        .collect();
    format!(
        "{}store: {groups} groups, log {}, free disk {}\n{attachments}{cold}{memory}{scrub}{backup}{migrations}{sync}{certificates}{level}program: mailrook {}, process {}, up {uptime}",
        status.queue.as_ref().map_or(String::new(), queue_lines),
        number("log_bytes"),
        number("disk_free_bytes"),
        status.version,
        status.pid,
    )
}

/// Shows how long a downgrade remains possible. Otherwise, a cluster's level is among its settings.
fn feature_level_line(status: &ServerStatus) -> Option<String> {
    let upgrade = status.upgrade.as_ref()?;
    let level = upgrade.feature_level;
    let notices = mailrook_doctor::upcoming_default_notices(status);
    let mut text = match downgrade_window(upgrade) {
        Some(window) => format!("feature level: {level}; {window}\n  -> {UPGRADE_ADVICE}\n"),
        None if status.cluster.is_none() || !notices.is_empty() => {
            format!("feature level: {level}\n")
        }
        None => return None,
    };
    for (effect, advice) in notices {
        text += &format!("  {effect}\n  -> {advice}\n");
    }
    Some(text)
}

/// Shows the space that decoding, compressing and sharing attachments saves on this node.
fn attachments_line(status: &ServerStatus) -> Option<String> {
    let size = status.node["attachment_bytes"].as_u64()?;
    let stored = status.node["attachment_stored_bytes"].as_u64()?;
    let saved = size.checked_sub(stored).filter(|saved| *saved > 0)?;
    let [size, stored, saved] = [size, stored, saved].map(human_bytes);
    let scope = if status.cold.is_some() { " (local and cold)" } else { "" };
    Some(format!("attachments: {size} stored in {stored}{scope}, {saved} saved\n"))
}

/// Counts the migrations in each state.
fn migrations_line(summary: &MigrationSummary) -> String {
    let states = summary.states.iter();
    let mut parts: Vec<_> =
        states.map(|(state, count)| format!("{count} {}", state.name())).collect();
    if parts.is_empty() {
        parts.push("none running".to_owned());
    }
    parts.extend(summary.node.iter().map(|node| format!("run by {node}")));
    format!("migrations: {}\n", parts.join(", "))
}

/// Describes the last full scrub pass, and the one in progress.
fn scrub_line(scrub: &ScrubStatus) -> String {
    let mut line = match &scrub.last_pass {
        Some(time) => format!("scrub: last full pass at {time}"),
        None => "scrub: no full pass yet".to_owned(),
    };
    if scrub.pending_replicas > 0 {
        line += &format!(", {} of {} replicas pending", scrub.pending_replicas, scrub.replicas);
    }
    if scrub.repaired_chunks > 0 {
        line += &format!(", {} repaired", counted(scrub.repaired_chunks, "chunk", "chunks"));
    }
    line + "\n"
}

/// Describes the age of the last backup, the archive lag, the last verification, and the progress
/// of a running backup.
fn backup_line(backup: &BackupStatus) -> String {
    let span = |seconds: u64| TimeSpan(Duration::from_secs(seconds));
    let last = match backup.last_age_seconds {
        Some(age @ ..60) => format!("latest {} old", span(age)),
        Some(age) => format!("latest {} old", span(age - age % 60)),
        None => "none known".to_owned(),
    };
    let lag = match backup.lag_seconds {
        Some(lag) => format!(", Raft log archived up to {} ago", span(lag)),
        None => ", Raft log archive state unknown".to_owned(),
    };
    let run = backup
        .run
        .as_ref()
        .map(|run| format!(", in progress: {} of {} shards", run.groups_done, run.groups));
    let verified = backup
        .verified
        .as_ref()
        .filter(|_| backup.troubles.is_empty())
        .map(|time| format!(", verified at {time}"));
    format!(
        "backup: {last}{}{}{}, in {}\n",
        lag,
        verified.unwrap_or_default(),
        run.unwrap_or_default(),
        backup.to
    )
}

/// Describes the queue, and lists the shards that could not be counted.
fn queue_lines(queue: &QueueOverview) -> String {
    let missing = missing(&queue.unreached, "\n  not counted:");
    let missing = missing.unwrap_or_default().replace("\n  shard", " shard");
    format!("queue: {}{missing}\n", one_line_overview(queue))
}

fn listeners(status: &ServerStatus) -> String {
    let row = |listener: &ListenerInfo| {
        vec![listener.service.clone(), listener.address.clone(), listener.connections.to_string()]
    };
    let rows: Vec<_> = status.listeners.iter().map(row).collect();
    table(&["SERVICE", "ADDRESS", "CONNECTIONS"], &rows, "no listeners")
}

/// Describes this node's local view while the account directory is unreachable.
fn unreached(known: &LocalClusterView) -> [String; 3] {
    let node = |node: &PeerNodeStatus| {
        let trouble = node.trouble.clone().unwrap_or_default();
        let (name, address, link) = (&node.name, &node.address, &node.link);
        vec![name.clone(), link.clone(), address.clone(), trouble]
    };
    let copy = |copy: &LocalReplicaStatus| {
        let stopped = copy.stopped_because.as_ref();
        vec![
            shard_name(ShardId(copy.shard)),
            stopped.map_or(copy.role.clone(), |cause| format!("{}: {cause}", copy.role)),
            copy.leader.clone().unwrap_or("none".to_owned()),
            copy.term.to_string(),
            copy.last_index.to_string(),
            copy.voters.join(", "),
        ]
    };
    let nodes: Vec<_> = known.nodes.iter().map(node).collect();
    let copies: Vec<_> = known.copies.iter().map(copy).collect();
    [
        format!("Cluster status is unavailable on this node: {}", known.error),
        table(&["OTHER NODE", "LINK", "ADDRESS", ""], &nodes, "This node knows no other nodes."),
        table(
            &["LOCAL REPLICA", "ROLE", "LEADER", "TERM", "ENTRIES", "REPLICAS"],
            &copies,
            "This node has no usable replicas.",
        ),
    ]
}

/// Describes the cluster as this node sees it.
fn cluster(cluster: &ClusterStatus, reported: &[Finding]) -> Vec<String> {
    let mut parts = vec![node_table(&cluster.nodes, false)];
    if let Some(pair) = &cluster.pair {
        parts.push(crate::pair::describe(cluster, pair, reported));
    } else if cluster.copies == 1 {
        let reminder =
            "Mail is NOT replicated. Once the nodes have room: mailrook cluster set --replicas 3";
        parts.push(reminder.to_owned());
    }
    // The same action may be pending for many shards; list it once.
    let mut healing = Vec::new();
    for line in &cluster.healing {
        if !healing.contains(line) {
            healing.push(line.clone());
        }
    }
    for (head, lines) in
        [("Under-replicated:", cluster.few_copies_in_words()), ("Pending actions:", healing)]
    {
        if !lines.is_empty() {
            parts.push(format!("{head}\n  {}", lines.join("\n  ")));
        }
    }
    if !cluster.stuck.is_empty() {
        let stuck = cluster.stuck.iter();
        let lines = stuck.map(|stuck| format!("\n  {}: {}", named(&stuck.shards), stuck.why));
        parts.push(format!("Replicas that cannot be moved:{}", lines.collect::<String>()));
    }
    let besides = match cluster.groups.iter().any(|group| group.leader.is_none()) {
        true => ", in addition to the current outage",
        false => "",
    };
    parts.push(format!("If a node fails now{besides}:{}", losses(&cluster.losing)));
    if !cluster.losing_zones.is_empty() {
        let lines = cluster.losing_zones.iter().map(|zone| {
            let text = consequence(&zone.without_quorum, &zone.without_room, &zone.without_copy);
            format!("\n  {}: {text}", zone.in_words())
        });
        parts.push(format!("If a zone fails now{besides}:{}", lines.collect::<String>()));
    }
    parts.push(upkeep(cluster));
    parts.push(groups(&cluster.groups));
    parts
}

fn groups(groups: &[RaftGroupStatus]) -> String {
    let row = |group: &RaftGroupStatus| {
        let learners = match group.learners.is_empty() {
            true => String::new(),
            false => format!(" (learners: {})", group.learners.join(", ")),
        };
        vec![
            shard_name(ShardId(group.shard)),
            group.leader.clone().unwrap_or("none".to_owned()),
            group.term.to_string(),
            group.last_index.to_string(),
            group.bytes.map_or("-".to_owned(), human_bytes),
            format!("{}{learners}", group.voters.join(", ")),
        ]
    };
    let rows: Vec<_> = groups.iter().map(row).collect();
    let heads = ["SHARD", "LEADER", "TERM", "ENTRIES", "SIZE", "REPLICAS"];
    table(&heads, &rows, "no groups")
}

/// Describes the cluster-wide settings.
fn upkeep(cluster: &ClusterStatus) -> String {
    let mut text = format!("Feature level {}", cluster.feature_level);
    if let Some(zone) = &cluster.preferred_zone {
        text += &format!("\nPreferred zone for leaders: {zone}");
    }
    if let Some(auto) = &cluster.auto_rebalance {
        let rate = human_bytes(auto.bytes_per_second);
        let shards = if auto.adds_shards { " and shards" } else { "" };
        text +=
            &format!("\nAutomatic rebalancing{shards}, up to {rate} per second: {}", auto.activity);
    }
    if let Some(ca) = &cluster.ca {
        text += &format!("\nCA {}", &ca.fingerprint[..16.min(ca.fingerprint.len())]);
        if let Some(rotation) = &ca.rotation {
            text += &format!(", being rotated: {rotation}");
        }
    }
    text
}

fn named(numbers: &[u32]) -> String {
    let numbers: Vec<ShardId> = numbers.iter().copied().map(ShardId).collect();
    mailrook_admin_api::list_shards(&numbers)
}

/// Describes the impact of losing each node, grouping nodes with the same impact.
fn losses(all: &[NodeLossImpact]) -> String {
    let mut lines: Vec<(String, Vec<&str>)> = Vec::new();
    for losing in all {
        let text = consequence(&losing.without_quorum, &losing.without_room, &losing.without_copy);
        match lines.iter_mut().find(|(known, _)| *known == text) {
            Some((_, nodes)) => nodes.push(&losing.node),
            None => lines.push((text, vec![&losing.node])),
        }
    }
    let line = |(text, nodes): &(String, Vec<&str>)| format!("\n  {}: {text}", nodes.join(", "));
    lines.iter().map(line).collect()
}

fn consequence(without_quorum: &[u32], without_room: &[u32], without_copy: &[u32]) -> String {
    let mut parts = Vec::new();
    if !without_quorum.is_empty() {
        parts.push(format!("quorum is lost for {}", named(without_quorum)));
    }
    if !without_room.is_empty() {
        parts.push(format!(
            "{} cannot accept new mail, because too few other replicas have disk space",
            named(without_room)
        ));
    }
    if !without_copy.is_empty() {
        parts.push(format!("no intact replica is left of {}", named(without_copy)));
    }
    if parts.is_empty() {
        parts.push("no data loss, no outage".to_owned());
    }
    parts.join("; ")
}

#[cfg(test)]
mod tests {
    use mailrook_admin_api::CertificateInfo;
    use serde_json::json;

    use super::*;

    #[test]
    fn the_backup_line_claims_only_what_is_known() {
        let backup =
            json!({"to": "/b", "every_seconds": 60, "last_age_seconds": 42, "verified": "noon"});
        let mut backup: BackupStatus = serde_json::from_value(backup).unwrap();
        assert_eq!(
            backup_line(&backup),
            "backup: latest 42s old, Raft log archive state unknown, verified at noon, in /b\n"
        );
        backup.troubles.push("damaged".to_owned());
        assert!(!backup_line(&backup).contains("verified"));
    }

    fn status() -> ServerStatus {
        serde_json::from_value(json!({
            "version": "1", "pid": 7, "hostname": "mail.example.org", "uptime_seconds": 60, "ready": true, "not_ready_because": [],
            "listeners": [{"service": "smtp", "address": "*:25", "connections": 3}], "node": {"groups": [1, 2], "disk_full": false},
        }))
        .unwrap()
    }

    #[test]
    fn what_matters_comes_first() {
        let mut status = status();
        assert!(
            text(&status).starts_with("mail.example.org: ready, all is well.\n\nstore: 2 groups")
        );
        status.certificates = vec![CertificateInfo {
            name: "/etc/a.pem".to_owned(),
            expires: "2026-01-01T00:00:00Z".to_owned(),
            expires_in_seconds: -5,
            lifetime_seconds: u64::MAX,
        }];
        let shown = text(&status);
        let wanted = "mail.example.org: ready, with problems:\n  The certificate /etc/a.pem expired at 2026-01-01T00:00:00Z";
        assert!(shown.starts_with(wanted), "{shown}");
        status.certificates.clear();
        status.refuses = vec!["new mail is refused, as the disk is full".to_owned()];
        status.node = json!({"disk_full": true, "disk_free_bytes": 5, "disk_reserve_bytes": 50});
        let shown = text(&status);
        assert!(
            shown.starts_with(
                "mail.example.org: ready, but new mail is refused, as the disk is full.\n  The disk is full"
            ),
            "{shown}"
        );
    }

    #[test]
    fn a_node_that_is_away_is_in_the_first_lines() {
        let node = |name: &str, reachable: bool| {
            json!({"id": 1, "name": name, "address": "", "zone": "", "state": "active", "reachable": reachable, "disk_full": false,
                   "copies": 9, "leads": 1, "lag": 0})
        };
        let losing = |node: &str| json!({"node": node, "without_quorum": [0, 1, 2, 3, 4], "without_copy": [], "elections": 0});
        let copies =
            |shard: u32| format!("shard {shard} has 2 of 3 replicas: n2 cannot be reached");
        let mut status = status();
        status.cluster = serde_json::from_value(json!({
            "copies": 3, "heal_after_ms": 1, "feature_level": 8, "groups": [], "healing": [],
            "under_replicated": (1..=63).map(copies).collect::<Vec<_>>(),
            "few_copies": [{"shards": (1..=63).collect::<Vec<u32>>(), "have": 2, "want": 3, "why": "n2 cannot be reached"}],
            "losing": [losing("n1"), losing("n3")],
            "nodes": [node("n1", true), node("n2", false), node("n3", true)],
        }))
        .unwrap();
        let shown = text(&status);
        let first: Vec<&str> = shown.lines().take(7).collect();
        assert!(first[1].contains("n2 cannot be reached"), "{shown}");
        assert!(first.contains(&"  Losing n1 or n3 stops all mail."), "{shown}");
        assert!(
            shown.contains("  n1, n3: quorum is lost for the meta group and shards 1 to 4"),
            "{shown}"
        );
        assert!(shown.lines().count() < 35, "{shown}");
    }

    #[test]
    fn removed_nodes_are_shown_to_who_asks_for_them() {
        let node = |name: &str, state: &str| {
            json!({"id": 1, "name": name, "address": "", "zone": "", "state": state, "reachable": false, "disk_full": false,
                   "copies": 0, "leads": 0, "lag": 0})
        };
        let nodes = json!([node("here", "draining"), node("gone", "removed")]);
        let nodes: Vec<_> = serde_json::from_value(nodes).unwrap();
        let shown = |all| {
            let table = node_table(&nodes, all);
            ["here", "gone"].map(|name| table.contains(name))
        };
        assert_eq!(shown(false), [true, false]);
        assert_eq!(shown(true), [true, true]);
    }

    #[test]
    fn a_low_screen_begins_with_the_first_line() {
        assert_eq!(
            screen("a\nb"),
            "\x1b[2J\x1b[?7l\x1b[1;1H\x1b[Ka\x1b[2;1H\x1b[Kb\x1b[3;1H\x1b[K\x1b[4;1H\x1b[KPress Ctrl-C to quit; `mailrook status` shows the full output.\x1b[?7h"
        );
    }
}
