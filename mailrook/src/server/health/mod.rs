//! Gathers the status of this node and of its cluster, for `status`, `doctor` and the metrics.
//!
//! Some problems are visible only on the affected node, such as a certificate file, a filter or a
//! logged error. Each node reports these to the queried node, so that all nodes give the same
//! verdict.

mod local;
mod metrics;
mod monitoring;

use std::time::Duration;

use mailrook_account_sync::service::fetch_status;
use mailrook_admin_api::ServerStatus;
use mailrook_admin_cluster::refused_mail;
use mailrook_admin_server::{
    ServerHost, quarantine_problem, queue_status, sending_problems, unfinished_apply,
    unfinished_renames, unfinished_restores,
};
use mailrook_formation::secret_fingerprint;
use mailrook_health::{HealthReport, fetch_reports, merge_reports};
use mailrook_migrate_service::fetch_summary;
use mailrook_recovery_state::Fork;
use mailrook_sender::{expiring_hold_problems, postmaster_problem};
use mailrook_web::HealthSource;

use super::running_server::RunningServer;

pub use metrics::HealthMetrics;
pub use monitoring::start_monitoring;

/// Age at which deferred mail counts as a problem if delay notifications are disabled: the default
/// of `outgoing.delay_notice_after`.
const LATE_AFTER: Duration = Duration::from_secs(4 * 3_600);

/// Required freshness of the status fields that are expensive to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// Read current values, for an administrator.
    Current,
    /// Use cached values, for metrics scrapes and automatic rebalancing.
    Cached,
}

impl RunningServer {
    /// Status of this node and its cluster. Every request to another node has a timeout.
    pub(super) async fn gather_status(&self, freshness: Freshness) -> ServerStatus {
        let mut status = self.refreshed_local_status().await;
        let store = self.local_node();
        let late_after = match self.config.read().outgoing.delay_notice_after.0 {
            Duration::ZERO => LATE_AFTER,
            configured => configured,
        };
        let own = self.health_report(&status);
        let is_tiered = self.config.read().cold.to.is_some();
        let cold = async { Some(Box::new(self.cold().filter(|_| is_tiered)?.status().await)) };
        let (queue, cluster, remote, unfinished, migrations, sync, upgrade, histories, reports) = futures::join!(
            async {
                let cache = &self.health_metrics.queue;
                if let Some(recent) = cache.recent().filter(|_| freshness == Freshness::Cached) {
                    return Some(recent);
                }
                let client = &store.as_ref()?.looking;
                let (mut overview, journal, undeliverable) = futures::join!(
                    queue_status(client, late_after),
                    mailrook_admin_server::journal_backlog(client, client),
                    mailrook_admin_server::undeliverable_backlog(client, client),
                );
                overview.journal = journal;
                overview.undeliverable = undeliverable;
                cache.update(&overview);
                Some(overview)
            },
            async { Some(self.cluster()?.status().await) },
            futures::future::join(self.backups.status(freshness == Freshness::Cached), cold),
            async {
                let client = &store.as_ref()?.looking;
                let hostname = self.config.read().hostname.clone();
                let (
                    restores,
                    renames,
                    holds,
                    expiring,
                    quarantine,
                    apply,
                    postmaster,
                    held,
                    unreconciled,
                ) = futures::join!(
                    unfinished_restores(client),
                    unfinished_renames(client),
                    sending_problems(client),
                    expiring_hold_problems(client),
                    quarantine_problem(client),
                    unfinished_apply(client),
                    postmaster_problem(client, client, hostname.clone()),
                    mailrook_quota_sweep::held_mail_problem(client, hostname),
                    super::recovery::unreconciled(client),
                );
                Some(
                    [
                        restores,
                        renames,
                        holds,
                        expiring,
                        Vec::from_iter(quarantine),
                        Vec::from_iter(apply),
                        Vec::from_iter(postmaster),
                        Vec::from_iter(held),
                        Vec::from_iter(unreconciled),
                    ]
                    .concat(),
                )
            },
            async {
                // An unreachable store is reported separately.
                let client = &store.as_ref()?.looking;
                fetch_summary(client, client).await.ok().flatten()
            },
            async {
                let client = &store.as_ref()?.looking;
                let status = fetch_status(client, client, self.ldap.sync().is_some());
                status.await.ok().flatten()
            },
            async { self.upgrade()?.status().await.ok() },
            async { Fork::in_backup(&store.as_ref()?.looking).await.ok() },
            fetch_reports(store.as_ref()),
        );
        (status.queue, status.migrations) = (queue, migrations);
        (status.backup, status.cold) = remote;
        (status.account_sync, status.upgrade) = (sync, upgrade);
        match cluster {
            Some(Ok(cluster)) => {
                status.refuses = refused_mail(&cluster);
                status.cluster = Some(cluster);
            }
            Some(Err(unreached)) => status.cluster_unreached = Some(unreached),
            None => status.refuses = self.refuses(),
        }
        let name = self.config.read().cluster.name.clone();
        let catch_ups = reports.iter().flat_map(|(_, report)| &report.catch_ups);
        status.catch_ups.extend(catch_ups.cloned());
        let memory = reports.iter().flat_map(|(_, report)| &report.memory);
        status.memory.extend(memory.cloned());
        (status.reported_problems).extend(merge_reports(&name, &own, &reports));
        (status.reported_problems).extend(unfinished.into_iter().flatten());
        if histories.is_some_and(|histories| !histories.is_empty()) {
            mailrook_doctor::report_abandoned_history(&mut status);
        }
        if freshness == Freshness::Current {
            self.add_attachment_usage(&mut status).await;
        }
        status
    }

    /// Builds the report that is compared with those of the other nodes.
    pub(super) fn health_report(&self, local: &ServerStatus) -> HealthReport {
        let (mut config, settings) = (self.config.read().clone(), self.settings.applied());
        // These differences are reported with their cause.
        let overridden = settings.overrides(&config).into_iter().map(|it| it.name);
        config.cluster.may_differ.extend(overridden.chain(settings.unapplied()));
        let mut report = HealthReport::of(local, &config);
        let secret_file = self.config.read().cluster.secret_file.clone();
        report.secret_fingerprint = secret_file.as_deref().and_then(secret_fingerprint);
        report.ready_services = self.ready_services();
        report
    }

    async fn add_attachment_usage(&self, status: &mut ServerStatus) {
        let (Some(store), Some(node)) = (self.local_node(), self.node_status()) else {
            return;
        };
        let shards = node.groups.iter().map(|group| group.shard).collect();
        if let Some(usage) = store.looking.local_attachment_usage(shards).await
            && status.node.is_object()
        {
            status.node["attachment_bytes"] = usage.base64_bytes.into();
            status.node["attachment_stored_bytes"] = usage.stored_bytes.into();
        }
    }
}
