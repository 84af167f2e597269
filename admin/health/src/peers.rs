//! Health reports between nodes, as JSON. Fields may only be added.

use std::time::Duration;

use futures::future::join_all;
use mailrook_admin_api::{Finding, ReplicaCatchUp, ServerStatus, Severity, Subsystem};
use mailrook_admin_cluster::LocalNode;
use mailrook_config::Config;
use mailrook_control::{PeerCallError, PeerService, call_peer};
use mailrook_transport::LinkState;
use serde::{Deserialize, Serialize};

use super::settings::{self, SettingDigests};

/// Timeout for a health report, which a node builds from memory.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// Request for a node's [`HealthReport`].
#[derive(Serialize, Deserialize)]
#[serde(tag = "ask", rename_all = "kebab-case")]
pub enum HealthRequest {
    /// Requests the node's broken links and damaged replicas.
    Health,
}

/// Local health of one node.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct HealthReport {
    problems: Vec<Finding>,
    settings: SettingDigests,
    /// Replicas of that node that are catching up.
    #[serde(default)]
    pub catch_ups: Vec<ReplicaCatchUp>,
}

impl HealthReport {
    /// Builds the report from a node's local status.
    pub fn of(local: &ServerStatus, config: &Config) -> HealthReport {
        HealthReport {
            problems: mailrook_doctor::problems(local),
            catch_ups: local.catch_ups.clone(),
            settings: settings::digests(config),
        }
    }
}

/// Fetches the other nodes' health reports, with their names. Older versions send no report, and
/// disconnected nodes already appear in the cluster status.
pub async fn fetch_reports(store: Option<&LocalNode>) -> Vec<(String, HealthReport)> {
    let Some(store) = store else {
        return Vec::new();
    };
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

/// Converts a peer's response to a report. No response from a connected node is itself a problem:
/// an unknown state must not look healthy.
fn read_report(
    name: &str,
    answer: Result<HealthReport, PeerCallError>,
    link: LinkState,
) -> Option<HealthReport> {
    match answer {
        Ok(report) => Some(report),
        Err(PeerCallError::Unreachable(cause)) if link == LinkState::Up => {
            let found = format!("The health report is missing: {cause}.");
            let problem = Finding::new(Severity::Warning, "node", &name, found)
                .with_advice("The node may be overloaded. Run `mailrook status` there.");
            Some(HealthReport {
                problems: vec![problem.in_subsystem(Subsystem::Replica)],
                ..HealthReport::default()
            })
        }
        Err(_) => None,
    }
}

/// Returns the additional problems found in the other nodes' health reports.
pub fn merge_reports(
    own_name: &str,
    own: &HealthReport,
    others: &[(String, HealthReport)],
) -> Vec<Finding> {
    let mut merged = Vec::new();
    for (name, report) in others {
        // Each node has its own disk, so identical disk findings are not duplicates.
        let is_shared = |problem: &Finding| {
            problem.subsystem != Some(Subsystem::Disk)
                && own.problems.iter().any(|own| own.found == problem.found)
        };
        for problem in report.problems.iter().filter(|problem| !is_shared(problem)) {
            merged.push(Finding {
                // Only a warning here: one node is broken, but the others keep serving.
                severity: Severity::Warning,
                found: format!("On {name}: {}", problem.found),
                ..problem.clone()
            });
        }
    }
    let reports = others.iter().map(|(name, report)| (name.as_str(), report));
    let reports = reports.chain([(own_name, own)]);
    let settings = reports.map(|(name, report)| (name, &report.settings));
    merged.extend(settings::differences(&settings.collect()));
    merged
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn report(settings: &str, problems: &[&str]) -> HealthReport {
        let text = format!(
            "hostname = \"m.test\"\n{settings}\n[[tls.certificate]]\nchain = \"a\"\nkey = \"b\"\n"
        );
        let config = Config::parse(&text, Path::new("/etc/m.toml")).unwrap();
        let problem = |found: &&str| Finding::new(Severity::Broken, "node", &"m.test", *found);
        HealthReport {
            problems: problems.iter().map(problem).collect(),
            catch_ups: Vec::new(),
            settings: settings::digests(&config),
        }
    }

    #[test]
    fn a_connected_node_without_a_report_is_a_problem_unless_it_is_older() {
        let timeout = || Err(PeerCallError::Unreachable("timeout".to_owned()));
        let report = read_report("n2", timeout(), LinkState::Up).unwrap();
        assert_eq!(
            report.problems[0].found,
            "The health report is missing: timeout."
        );
        assert!(read_report("n2", timeout(), LinkState::Refused).is_none());
        let older = Err(PeerCallError::UnsupportedRequest);
        assert!(read_report("n2", older, LinkState::Up).is_none());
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
        let found: Vec<&str> = merged
            .iter()
            .map(|problem| problem.found.as_str())
            .collect();
        assert_eq!(found.len(), 2, "{found:?}");
        assert_eq!(found[0], "On n2: Its own.");
        assert!(
            found[1].contains("n3 differs in rewrite from that of n1, n2"),
            "{found:?}"
        );
    }
}
