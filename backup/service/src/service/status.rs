//! The backup status, for administrators and for the metrics.

use std::collections::HashSet;

use futures::future::BoxFuture;
use mailrook_admin_api::BackupStatus;
use mailrook_admin_types::metrics::MetricsPage;
use mailrook_backup::exact_time;
use mailrook_recovery_state::RepositoryCheck;
use mailrook_types::Timestamp;

use super::{BackupService, snapshot_info};
use crate::{archive, job, metrics, peers};

impl BackupService {
    /// Status of backups; `None` if none are configured. The repository is probed first, unless
    /// `cached` is set.
    pub fn status(&self, cached: bool) -> BoxFuture<'_, Option<BackupStatus>> {
        Box::pin(async move {
            let to = self.config.read().to.clone()?;
            if !self.leads_meta_group()
                && let Ok(leader) = self.meta_leader().await
                && leader != self.workers.own_id
            {
                let call = peers::backup_status(cached);
                let problem = match peers::send(&self.workers.network, leader, call).await {
                    Ok(Some(status)) => return Some(*status),
                    Ok(None) => {
                        "the leader of the meta group has no [backup] section in its configuration: \
                         use the same section on all nodes"
                            .to_owned()
                    }
                    Err(cause) => format!("the backup coordinator is not responding: {cause}"),
                };
                let mut status = self.own_status(to);
                status.node = None;
                status.troubles.push(problem);
                return Some(status);
            }
            self.leader_status(cached).await
        })
    }

    /// Returns the backup status as the coordinator. Probes the repository first, unless `cached`.
    pub(super) async fn leader_status(&self, cached: bool) -> Option<BackupStatus> {
        let to = self.config.read().to.clone()?;
        let probed = !cached && self.probe().await;
        Some(BackupStatus { probed, ..self.own_status(to) })
    }

    /// Adds metrics, if backups are configured.
    pub fn add_metrics(&self, page: &mut MetricsPage) {
        let Some(to) = self.config.read().to.clone() else {
            return;
        };
        let records = self.records.lock().clone();
        let verified_ms = records.last_verified_ms();
        let last = records.last.filter(|last| last.to == to);
        let status = self.own_status(to);
        metrics::add_metrics(page, &status, last.map(|last| last.time_ms), verified_ms);
    }

    /// Status based on this node's local state.
    fn own_status(&self, to: String) -> BackupStatus {
        let records = self.records.lock().clone();
        let verified_ms = records.last_verified_ms();
        // Keys that cannot be parsed are reported by the archive.
        let recipients = job::recipients(&self.config.read().recipients).ok();
        let change = recipients.and_then(|recipients| records.unapplied_change(&to, &recipients));
        let last = records.last.filter(|last| last.to == to);
        let archive = self.archive.lock().clone().unwrap_or_default();
        let now = Timestamp::now();
        let since = |time_ms: i64| u64::try_from((now.0 - time_ms) / 1_000).unwrap_or(0);
        let failure = self.failure.lock().clone();
        let archiving_since = *self.archiving_since.lock();
        let stall = archiving_since.and_then(|since| archive::stall(since.elapsed()));
        let omission = last.as_ref().and_then(|last| last.omission.clone());
        let failures = [
            ("the last snapshot failed: ", failure.map(|of| of.cause)),
            ("the Raft log is not archived: ", archive.problem.or(stall)),
            ("old backups cannot be removed: ", records.prune_failure),
            ("the last snapshot is incomplete: ", omission),
        ];
        let failures = failures.into_iter();
        let failures = failures.filter_map(|(work, cause)| Some((work, cause?)));
        let findings = (self.maintenance.lock().problems().into_iter())
            .chain(change)
            .chain(archive.gaps.into_values());
        // An unreachable repository fails every task with the same message, so deduplicate.
        let mut causes = HashSet::new();
        let troubles = (failures.chain(findings.map(|finding| ("", finding))))
            .filter(|(_, cause)| causes.insert(cause.clone()))
            .map(|(work, cause)| format!("{work}{cause}"))
            .collect();
        let site = self.site.lock().clone();
        let runs = self.runs.lock();
        let run = runs.iter().rev().find(|run| run.to() == to && !run.has_ended());
        BackupStatus {
            node: Some(self.name.clone()),
            last_age_seconds: last.as_ref().map(|last| since(last.time_ms)),
            last: last.as_ref().map(snapshot_info),
            archived_until: archive.until.map(|until| until.rfc3339()),
            lag_seconds: archive.until.map(|until| since(until.0)),
            verified: verified_ms.map(|ms| Timestamp(ms).rfc3339()),
            run: run.map(|run| run.to_info()),
            every_seconds: self.config.read().every.0.as_secs(),
            troubles,
            probed: false,
            diverged: archive.is_diverged,
            cloned: site.state.is_clone,
            searching: matches!(site.check(), Some(RepositoryCheck::Pending(_))),
            awaits_recovery: site.check() == Some(RepositoryCheck::AwaitsRecovery),
            occupied: site.check() == Some(RepositoryCheck::Occupied),
            abandoned: archive.abandoned_ms.into_iter().map(exact_time).collect(),
            to,
        }
    }
}
