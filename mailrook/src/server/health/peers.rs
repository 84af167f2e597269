//! Health reports between nodes, as JSON. Fields may only be added.

use std::{
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use futures::future::join_all;
use mailrook_admin_api::{Finding, ReplicaCatchUp, ServerStatus, Severity, Subsystem};
use mailrook_config::Config;
use mailrook_control::{PeerCallError, call_peer};
use mailrook_transport::LinkState;
use serde::{Deserialize, Serialize};

use super::settings::{self, SettingDigests};
use crate::server::{running_server::RunningServer, store::StoreServices};

/// Timeout of a report, which is made from memory.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// Request for a node's [`HealthReport`].
#[derive(Serialize, Deserialize)]
#[serde(tag = "ask", rename_all = "kebab-case")]
pub enum HealthRequest {
    /// The only request.
    Health,
}

/// Local health of one node.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct HealthReport {
    problems: Vec<Finding>,
    settings: SettingDigests,
    #[serde(default)]
    pub(super) catch_ups: Vec<ReplicaCatchUp>,
}

impl HealthReport {
    /// Makes the report from a node's local status.
    pub fn of(local: &ServerStatus, config: &Config) -> HealthReport {
        HealthReport {
            problems: mailrook_doctor::problems(local),
            catch_ups: local.catch_ups.clone(),
            settings: settings::digests(config),
        }
    }
}

/// Answers other nodes, once the server runs.
#[derive(Clone, Default)]
pub struct HealthService(Arc<OnceLock<Weak<RunningServer>>>);

impl HealthService {
    /// Starts to answer for this server.
    pub fn attach(&self, running: &Arc<RunningServer>) {
        self.0.get_or_init(|| Arc::downgrade(running));
    }

    /// Encodes this node's report.
    ///
    /// # Errors
    /// The server starts or stops.
    pub fn answer(&self) -> Result<Vec<u8>, String> {
        let running = self.0.get().and_then(Weak::upgrade);
        let running = running.ok_or("this node is starting or stopping")?;
        let status = running.local_status();
        let report = HealthReport::of(&status, &running.config.read());
        serde_json::to_vec(&report).map_err(|error| error.to_string())
    }
}

/// Fetches the reports of the other nodes, with their names. Nodes of older versions have none, and
/// the cluster's status names those that are not connected.
pub async fn fetch_reports(store: Option<&StoreServices>) -> Vec<(String, HealthReport)> {
    let Some((network, others)) =
        store.and_then(|store| Some((&store.network, store.others.as_ref()?)))
    else {
        return Vec::new();
    };
    let members = others.neighbours.members().into_iter();
    let reports = members.map(|(node, name)| async move {
        if network.link_state(node) == LinkState::Silent {
            return None;
        }
        let request = serde_json::to_vec(&HealthRequest::Health).ok()?;
        let answer = call_peer(network, node, request, REPORT_TIMEOUT).await;
        let report = read_report(&name, answer, network.link_state(node))?;
        Some((name, report))
    });
    join_all(reports).await.into_iter().flatten().collect()
}

/// A connected node that does not answer may have problems: an unknown state must not read as a good one.
fn read_report(
    name: &str,
    answer: Result<Vec<u8>, PeerCallError>,
    link: LinkState,
) -> Option<HealthReport> {
    match answer {
        Ok(answer) => serde_json::from_slice(&answer).ok(),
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

/// Problems that the other nodes' reports add to this node's own.
pub fn merge(
    own_name: &str,
    own: &HealthReport,
    others: &[(String, HealthReport)],
) -> Vec<Finding> {
    let mut merged = Vec::new();
    for (name, report) in others {
        let is_shared =
            |problem: &Finding| own.problems.iter().any(|own| own.found == problem.found);
        for problem in report.problems.iter().filter(|problem| !is_shared(problem)) {
            merged.push(Finding {
                // Broken there, but the other nodes go on serving.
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
        let older = Err(PeerCallError::Refused("unknown variant".to_owned()));
        assert!(read_report("n2", older, LinkState::Up).is_none());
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
        let merged = merge("n1", &report(rewrite, &["Shared."]), &others);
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
