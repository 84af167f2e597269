//! Probes of the LDAP servers from this node, and the metrics of the sync.

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;
use mailrook_admin_types::metrics::{MetricKind, MetricsPage};
use mailrook_admin_types::{AccountSyncOutcome, AccountSyncStatus, Finding, Severity, Subsystem};
use mailrook_ldap::LdapClient;
use mailrook_net::ShutdownSignal;
use mailrook_types::Domain;
use tokio::time::timeout;

use super::{SyncService, report::clipped};

/// Interval between health probes of the LDAP servers, unless the sync interval is shorter.
const PROBE_INTERVAL: Duration = Duration::from_secs(30);

impl SyncService {
    /// Probes all servers periodically until shutdown. Without probes, failover would hide server
    /// failures until the last server fails.
    pub fn probe(
        self: Arc<Self>,
        client: Arc<LdapClient>,
        mut shutdown: ShutdownSignal,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let interval = PROBE_INTERVAL.min(self.settings.interval);
            while !shutdown.is_requested() {
                let round = async {
                    let results = client.probe().await;
                    *self.probes.lock() = results;
                    let _ = timeout(interval, self.probe_now.notified()).await;
                };
                tokio::select! {
                    () = round => {}
                    () = shutdown.wait_for_request() => return,
                }
            }
        })
    }

    /// Reports the servers whose last probe from this node failed.
    pub fn problems(&self, host: &Domain) -> Vec<Finding> {
        let probes = self.probes.lock();
        let advice = match probes.iter().any(|(_, result)| result.is_ok()) {
            true => "The other servers in ldap.urls are used meanwhile.",
            false => {
                "Mail is still delivered, and users log in with their last good password; other \
                 logins fail temporarily. \
                 `mailrook account sync --explain LOGIN` on that node shows the step that fails."
            }
        };
        let failures = probes.iter().filter_map(|(url, result)| {
            let cause = clipped(&result.as_ref().err()?.0).replace(char::is_control, " ");
            let cause = cause.trim_end_matches('.');
            let found = format!("{} cannot use the LDAP server {url}: {cause}.", self.node);
            let finding = Finding::new(Severity::Warning, "node", host, found);
            Some(finding.with_advice(advice).in_subsystem(Subsystem::Ldap))
        });
        failures.collect()
    }

    /// Adds metrics for this node's health probes of the LDAP servers.
    pub fn add_metrics(&self, page: &mut MetricsPage) {
        let probes = self.probes.lock();
        page.add(
            MetricKind::Gauge,
            "ldap_server_up",
            "1 if this node's last probe of the LDAP server succeeded.",
            (probes.iter())
                .map(|(url, result)| (vec![("server", url.clone())], u8::from(result.is_ok()))),
        );
    }
}

/// Adds metrics for the state of the cluster's LDAP sync.
pub fn add_status_metrics(page: &mut MetricsPage, status: &AccountSyncStatus) {
    let report = status.last_run.as_ref().map(|run| &run.report);
    let is_failing = report.is_some_and(|report| report.outcome != AccountSyncOutcome::Completed);
    page.one(
        MetricKind::Gauge,
        "ldap_sync_last_success_timestamp_seconds",
        "Unix time at which the last LDAP sync completed; 0 if none has.",
        status.last_success_timestamp_seconds.unwrap_or(0),
    );
    page.one(
        MetricKind::Gauge,
        "ldap_sync_stale",
        "1 if no LDAP sync has completed for three intervals.",
        u8::from(status.is_stale),
    );
    page.one(
        MetricKind::Gauge,
        "ldap_sync_failing",
        "1 if the last LDAP sync failed, or held back changes because it would lose many entries.",
        u8::from(is_failing),
    );
    page.one(
        MetricKind::Gauge,
        "ldap_sync_problems",
        "Conflicts, unusable entries and failed changes in the last LDAP sync.",
        report.map_or(0, |report| report.problem_count),
    );
}
