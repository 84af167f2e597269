//! Health reports between nodes, as JSON. Fields may only be added.

use std::{collections::BTreeMap, time::Duration};

use futures::future::{BoxFuture, join_all};
use mailrook_admin_api::{Finding, NodeMemory, ReplicaCatchUp, ServerStatus, Severity, Subsystem};
use mailrook_admin_cluster::LocalNode;
use mailrook_config::Config;
use mailrook_control::{PeerCallError, PeerService, call_peer};
use mailrook_transport::{LinkRoute, LinkState};
use mailrook_types::NodeId;
use serde::{Deserialize, Serialize};

use super::settings::{self, SettingDigests};

/// Timeout for a health report, which a node builds from memory.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// Time for a peer to connect back to a node that has just started or become reachable.
const REDIAL_GRACE: Duration = Duration::from_secs(1);

/// Request for a node's [`HealthReport`].
#[derive(Serialize, Deserialize)]
#[serde(tag = "ask", rename_all = "kebab-case")]
pub enum HealthRequest {
    /// Requests the node's problems, settings and catch-ups.
    Health,
}

/// Local health of one node.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct HealthReport {
    problems: Vec<Finding>,
    settings: SettingDigests,
    /// Replicas on the reporting node that are catching up.
    #[serde(default)]
    pub catch_ups: Vec<ReplicaCatchUp>,
    /// Memory budget and use of the reporting node.
    #[serde(default)]
    pub memory: Option<NodeMemory>,
    /// Names of the nodes that the reporting node cannot connect to and considers down, with the
    /// address tried.
    #[serde(default)]
    unreached: BTreeMap<String, String>,
    /// Fingerprint of the reporting node's cluster secret, if it has one.
    #[serde(default)]
    pub secret_fingerprint: Option<String>,
    /// Services for which the reporting node takes new clients; empty unless it is ready and healthy.
    #[serde(default)]
    pub ready_services: Vec<String>,
}

impl HealthReport {
    /// Builds the report from a node's local status.
    pub fn of(local: &ServerStatus, config: &Config) -> HealthReport {
        HealthReport {
            problems: mailrook_doctor::problems(local),
            catch_ups: local.catch_ups.clone(),
            memory: local.memory.first().cloned(),
            settings: settings::digests(config),
            unreached: BTreeMap::new(),
            secret_fingerprint: None,
            ready_services: Vec::new(),
        }
    }

    /// Adds the nodes that this node cannot connect to. A node whose cluster port is blocked still
    /// reaches all others, and learns of the fault only from their reports.
    #[must_use]
    pub fn with_unreached(mut self, store: Option<&LocalNode>) -> HealthReport {
        let Some(store) = store else {
            return self;
        };
        self.unreached = (store.peers.iter().flat_map(|peers| peers.others()))
            .filter(|peer| store.network.route(NodeId(peer.id)) == LinkRoute::Unreached)
            .map(|peer| (peer.name, peer.address))
            .collect();
        self
    }
}

/// Fetches the other nodes' health reports, with their names. Disconnected nodes are left out,
/// because they appear in the cluster status.
pub fn fetch_reports(store: Option<&LocalNode>) -> BoxFuture<'_, Vec<(String, HealthReport)>> {
    Box::pin(async move {
        let Some(store) = store else {
            return Vec::new();
        };
        let reports = request_reports(store).await;
        let others = store.other_members();
        let is_own = |name: &String| others.iter().all(|(_, other)| other != name);
        if !(reports.iter()).any(|(_, report)| report.unreached.keys().any(is_own)) {
            return reports;
        }
        tokio::time::sleep(REDIAL_GRACE).await;
        request_reports(store).await
    })
}

/// True if, for each of `services`, another node confirms that it takes new clients.
pub fn has_healthy_substitute(services: &[String], others: &[(String, HealthReport)]) -> bool {
    let offered = Vec::from_iter(others.iter().flat_map(|(_, report)| &report.ready_services));
    services.iter().all(|service| offered.contains(&service))
}

async fn request_reports(store: &LocalNode) -> Vec<(String, HealthReport)> {
    let network = &store.network;
    let members = store.other_members().into_iter();
    let reports = members.map(|(node, name)| async move {
        if network.link_state(node) == LinkState::Silent {
            return None;
        }
        let request = HealthRequest::Health;
        let answer = call_peer(network, node, PeerService::Health, &request, REPORT_TIMEOUT).await;
        let report = read_report(&name, answer, network.link_state(node))?;
        Some((name, report))
    });
    join_all(reports).await.into_iter().flatten().collect()
}

/// Converts a peer's response to a report. A connected node without a readable report is itself a
/// problem, because an unknown state must not look healthy. The exceptions are nodes that are
/// starting or stopping, or already appear as down in the cluster status.
fn read_report(
    name: &str,
    answer: Result<HealthReport, PeerCallError>,
    link: LinkState,
) -> Option<HealthReport> {
    let (cause, hint) = match answer {
        Ok(report) => return Some(report),
        Err(PeerCallError::NotReady(_)) => return None,
        Err(PeerCallError::Unreachable(cause)) => (
            cause,
            "The node may be overloaded, or the link may drop large packets: check its MTU.",
        ),
        Err(error @ (PeerCallError::Refused(_) | PeerCallError::UnsupportedRequest)) => (
            error.to_string(),
            "Its report was refused or unreadable: check that both nodes run the same version.",
        ),
    };
    if link != LinkState::Up {
        return None;
    }
    let found = format!("The node's health is unknown: {cause}.");
    let problem = Finding::new(Severity::Warning, "node", &name, found)
        .with_advice(format!("Run `mailrook status` on that node. {hint}"));
    Some(HealthReport {
        problems: vec![problem.in_subsystem(Subsystem::Replica)],
        ..HealthReport::default()
    })
}

/// Returns the additional problems found in the other nodes' health reports.
pub fn merge_reports(
    own_name: &str,
    own: &HealthReport,
    others: &[(String, HealthReport)],
) -> Vec<Finding> {
    let mut merged = Vec::from_iter(inbound_problem(own_name, others));
    for (name, report) in others {
        // Each node has its own disk, so identical disk findings are not duplicates.
        let is_shared = |problem: &Finding| {
            !matches!(problem.subsystem, Some(Subsystem::Disk | Subsystem::Capacity))
                && own.problems.iter().any(|own| own.found == problem.found)
        };
        for problem in report.problems.iter().filter(|problem| !is_shared(problem)) {
            merged.push(Finding {
                // Only a warning here: one node is broken, but the others keep serving.
                severity: Severity::Warning,
                found: format!("On {name}: {}", problem.found),
                kind: super::standby::received_kind(problem),
                ..problem.clone()
            });
        }
    }
    let reports = others.iter().map(|(name, report)| (name.as_str(), report));
    let reports = reports.chain([(own_name, own)]);
    merged.extend(differing_secrets(&reports.clone().collect()));
    let settings = reports.map(|(name, report)| (name, &report.settings));
    merged.extend(settings::differences(&settings.collect()));
    merged
}

/// Reports the groups of nodes that share a cluster secret, if there are several.
fn differing_secrets(reports: &BTreeMap<&str, &HealthReport>) -> Option<Finding> {
    let mut holders: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (name, report) in reports {
        if let Some(fingerprint) = report.secret_fingerprint.as_deref() {
            holders.entry(fingerprint).or_default().push(*name);
        }
    }
    let mut groups = Vec::from_iter(holders.values().map(|names| names.join(", ")));
    groups.sort();
    let second = groups.get(1)?;
    let found = format!("The cluster secret differs: one is on {}.", groups.join("; another on "));
    let finding = Finding::new(Severity::Warning, "node", second, found).with_advice(
        "Copy the same cluster.secret_file to all nodes, or one that loses its disk may be unable \
         to rejoin. No restart is needed.",
    );
    Some(finding.in_subsystem(Subsystem::Configuration))
}

/// Reports the nodes that respond to this node, but cannot connect to it.
fn inbound_problem(own_name: &str, others: &[(String, HealthReport)]) -> Option<Finding> {
    // The member list has names in lower case.
    let own_name = own_name.to_ascii_lowercase();
    let (names, addresses): (Vec<&str>, Vec<&String>) = (others.iter())
        .filter_map(|(name, report)| Some((name.as_str(), report.unreached.get(&own_name)?)))
        .unzip();
    let (names, address) = (names.join(", "), addresses.first()?);
    let found = format!("{names} cannot connect to {own_name} at {address}.");
    let finding = Finding::new(Severity::Warning, "node", &own_name, found).with_advice(
        "Open the cluster port in this node's firewall, and check `listen` and `advertise` in [cluster].",
    );
    Some(finding.in_subsystem(Subsystem::Replica))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use mailrook_supervisor::{catch_panic, job_statuses};
    use serde_json::json;

    use super::*;
    use crate::job_problem;

    fn config(settings: &str) -> Config {
        let text = format!(
            "hostname = \"m.test\"\n{settings}\n[[tls.certificate]]\nchain = \"a\"\nkey = \"b\"\n"
        );
        Config::parse(&text, Path::new("/etc/m.toml")).unwrap()
    }

    fn report(settings: &str, problems: &[&str]) -> HealthReport {
        let config = config(settings);
        let problem = |found: &&str| Finding::new(Severity::Broken, "node", &"m.test", *found);
        HealthReport {
            problems: problems.iter().map(problem).collect(),
            settings: settings::digests(&config),
            ..HealthReport::default()
        }
    }

    #[test]
    fn node_that_accepts_no_connections_learns_it_from_its_peers() {
        let others = [("n2", "n1"), ("n3", "n1"), ("n4", "n5")].map(|(name, unreached)| {
            let mut report = report("", &[]);
            report.unreached = [(unreached.to_owned(), "10.0.0.1:7424".to_owned())].into();
            (name.to_owned(), report)
        });
        let merged = merge_reports("N1", &report("", &[]), &others);
        assert_eq!(merged[0].found, "n2, n3 cannot connect to n1 at 10.0.0.1:7424.");
        assert_eq!(merge_reports("n6", &report("", &[]), &others), []);
    }

    #[test]
    fn a_connected_node_without_a_readable_report_has_unknown_health() {
        for error in [PeerCallError::Unreachable, PeerCallError::Refused] {
            let answer = || Err(error("the cause".to_owned()));
            let unknown = read_report("n2", answer(), LinkState::Up).unwrap();
            let merged = merge_reports("n1", &report("", &[]), &[("n2".to_owned(), unknown)]);
            let found: Vec<_> = merged.into_iter().map(|problem| problem.found).collect();
            assert_eq!(found, ["On n2: The node's health is unknown: the cause."]);
            for link in [LinkState::Down, LinkState::Refused, LinkState::Silent] {
                assert!(read_report("n2", answer(), link).is_none(), "{link:?}");
            }
        }
    }

    #[test]
    fn starting_or_stopping_node_raises_no_alarm() {
        for cause in [mailrook_transport::NODE_STARTING, mailrook_transport::NODE_STOPPING] {
            for error in [PeerCallError::Unreachable, PeerCallError::Refused] {
                let answer = Err(PeerCallError::decode(cause.to_owned(), error));
                assert!(read_report("n2", answer, LinkState::Up).is_none());
            }
        }
    }

    #[tokio::test]
    async fn job_crash_on_one_node_is_listed_by_another() {
        let crashed: Option<()> = catch_panic("flaky", async { panic!("injected fault") }).await;
        assert_eq!(crashed, None);
        let job = job_statuses().into_iter().find(|job| job.name == "flaky");
        let job = job.unwrap();
        let report_of = |node: &str| {
            let status = json!({"version": "0", "pid": 1, "hostname": "m.test", "uptime_seconds": 1,
                "ready": true, "not_ready_because": [], "listeners": [], "node": null});
            let mut status: ServerStatus = serde_json::from_value(status).unwrap();
            status.reported_problems = Vec::from_iter(job_problem(&status.hostname, node, &job));
            HealthReport::of(&status, &config(""))
        };
        let sent = serde_json::to_vec(&report_of("n2")).unwrap();
        let others = [("n2".to_owned(), serde_json::from_slice(&sent).unwrap())];
        // The same crash on this node must not hide the other node's.
        for own in [report("", &[]), report_of("n1")] {
            let merged = merge_reports("n1", &own, &others);
            let found: Vec<_> = merged.into_iter().map(|problem| problem.found).collect();
            let expected = "On n2: The background job flaky of n2 has crashed.";
            assert!(found.iter().any(|text| text == expected), "{found:?}");
        }
    }

    #[test]
    fn equal_damage_on_another_node_is_listed() {
        let damaged = || {
            let mut report = report("", &["Damaged."]);
            report.problems[0].subsystem = Some(Subsystem::Disk);
            report
        };
        let merged = merge_reports("n1", &damaged(), &[("n2".to_owned(), damaged())]);
        assert_eq!(merged[0].found, "On n2: Damaged.");
    }

    #[test]
    fn other_nodes_add_their_problems_and_differing_settings() {
        let rewrite = "[[rewrite]]\nfrom = \"@old.test\"\nto = \"@new.test\"";
        let store_only = "roles = [\"store\"]\n[cluster]\nlisten = [\"127.0.0.1:7424\"]";
        let others = [
            ("n2", report(rewrite, &["Shared.", "Its own."])),
            ("n3", report("", &[])),
            ("n4", report(store_only, &[])),
        ];
        let others = others.map(|(name, report)| (name.to_owned(), report));
        let merged = merge_reports("n1", &report(rewrite, &["Shared."]), &others);
        let found: Vec<&str> = merged.iter().map(|problem| problem.found.as_str()).collect();
        assert_eq!(found.len(), 2, "{found:?}");
        assert_eq!(found[0], "On n2: Its own.");
        assert!(found[1].contains("n3 differs in rewrite from that of n1, n2"), "{found:?}");
    }

    #[test]
    fn nodes_with_different_cluster_secrets_are_named() {
        let with = |secret: Option<&str>| HealthReport {
            secret_fingerprint: secret.map(str::to_owned),
            ..HealthReport::default()
        };
        let others = [("n2", Some("a")), ("n3", Some("a")), ("n4", None)]
            .map(|(name, secret)| (name.to_owned(), with(secret)));
        assert_eq!(merge_reports("n1", &with(Some("a")), &others), []);
        assert_eq!(
            merge_reports("n1", &with(Some("b")), &others)[0].found,
            "The cluster secret differs: one is on n1; another on n2, n3."
        );
    }

    #[test]
    fn every_service_needs_a_confirmed_substitute() {
        let own = ["smtp", "imaps"].map(str::to_owned);
        let peer = |services: &[String]| {
            let report =
                HealthReport { ready_services: services.to_vec(), ..HealthReport::default() };
            (String::new(), report)
        };
        let others = [peer(&[]), peer(&own[..1]), peer(&own[1..])];
        for answers in 0..=3 {
            assert_eq!(has_healthy_substitute(&own, &others[..answers]), answers == 3);
        }
    }
}
