//! Permission to delete retired packs, which another history of the shard may still need.
//!
//! The backup coordinator gives it: only that node is sure to reach the repository, and may record
//! a rollback that the check finds.

use std::{error::Error, sync::Arc, time::Duration};

use mailrook_backup::BackupWriter;
use mailrook_cluster::PairState;
use mailrook_recovery_state::Permissions;
use mailrook_tiering::Interruption;
use mailrook_types::ShardId;
use tokio::time::timeout;

use super::{
    record::TierRecord,
    tier::{Tier, waiting},
};
use crate::{
    BackupService,
    error::{ServiceError, SettingsError, TaskError},
    job::BackupJob,
    rollback_guard::RollbackGuard,
};

/// Maximum duration of a confirmation, and so its maximum age when it arrives.
pub const CONFIRM_TIMEOUT: Duration = Duration::from_secs(30);

/// Interval at which the coordinator renews the cluster's claim in the tier.
pub const CLAIM_EVERY: Duration = Duration::from_secs(600);

/// Number of recorded claims. After more failed renewals, the last written one counts as a clone's.
const CLAIMS_MAX: usize = 8;

/// Signs of another history.
#[derive(Default)]
struct HistoryFacts {
    has_unmerged_history: bool,
    is_clone: bool,
    pair: Option<PairState>,
}

impl HistoryFacts {
    fn refusal(&self) -> Option<&'static str> {
        let is_alone = |pair: &PairState| {
            pair.partner.is_none() || pair.awaits_standby || !pair.unprotected.is_empty()
        };
        if self.is_clone {
            Some("this cluster is a clone, and its original may need them")
        } else if self.has_unmerged_history {
            Some("a recovery, rollback or failover has left a history that is not merged")
        } else if self.pair.as_ref().is_some_and(is_alone) {
            Some("the primary runs without its standby")
        } else {
            None
        }
    }
}

/// Replaces the cluster's claim with one of a new name, which it records first. Blocks.
pub fn renew_claim(tier: &Arc<Tier>) -> Result<(), Box<dyn Error>> {
    let name = format!("{:016x}", getrandom::u64().map_err(|error| error.to_string())?);
    let record = tier.wait(|tier| async move {
        let add = |record: &mut TierRecord| {
            record.claims.push(name.clone());
            record.claims.drain(..record.claims.len().saturating_sub(CLAIMS_MAX));
        };
        TierRecord::update(tier.directory(), tier.backups.cluster, add).await?;
        TierRecord::read(tier.directory(), tier.backups.cluster).await
    })??;
    Ok(tier.store.claim(tier.backups.cluster, &record.claims)?)
}

/// Fails while a clone or its original may use the packs. Blocks.
pub fn check_claims(tier: &Arc<Tier>) -> Result<(), Interruption> {
    let cluster = tier.backups.cluster;
    let record =
        tier.wait(|tier| async move { TierRecord::read(tier.directory(), cluster).await })?;
    // A claim outlasts several missed renewals.
    let within = tier.config.delete_after.0.max(6 * CLAIM_EVERY);
    match tier.store.has_other_claim(cluster, &record.map_err(waiting)?.claims, within)? {
        true => Err(waiting(
            "unused packs are kept: a clone, or this cluster before a rollback, has used the tier \
             within cold.delete_after",
        )),
        false => Ok(()),
    }
}

/// Confirms that `shard` may delete its retired packs.
pub async fn confirm(tier: &Arc<Tier>, shard: ShardId) -> Result<(), ServiceError> {
    let failed = |cause: &str| ServiceError::Unavailable(cause.to_owned());
    let confirm = async {
        // The task holds the slot, so that a hung repository blocks only one thread.
        let slot = Arc::clone(&tier.confirming).acquire_owned().await;
        let backups = Arc::clone(&tier.backups);
        let task = tokio::spawn(async move {
            let _slot = slot;
            check_directory(&backups).await?;
            Ok::<_, ServiceError>(check_repository(&backups, shard).await?)
        });
        task.await.map_err(TaskError::from)?
    };
    if !tier.backups.leads_meta_group() {
        return Err(failed("the cluster leader has just changed"));
    }
    let confirmed = timeout(CONFIRM_TIMEOUT, confirm).await;
    confirmed.map_err(|_| failed("the backup repository does not respond"))?
}

async fn check_directory(backups: &BackupService) -> Result<(), ServiceError> {
    let may = Permissions::read(&backups.replicas.directory).await?;
    let facts = HistoryFacts {
        has_unmerged_history: !may.delete,
        is_clone: !may.send,
        pair: backups.replicas.node.pair_state(),
    };
    facts.refusal().map_or(Ok(()), |reason| Err(ServiceError::Refused(reason.to_owned())))
}

/// Checks that the repository is the one with the last snapshot, that no other copy of the cluster
/// claims it, and that the shard and the directory continue its history.
async fn check_repository(backups: &BackupService, shard: ShardId) -> Result<(), TaskError> {
    let (config, shared) = (backups.config.read().clone(), backups.shared());
    let job = BackupJob::configured(&config, &shared.secrets().await?)?;
    let job = job.ok_or(SettingsError::NoRepository)?;
    let guard = RollbackGuard::open(&backups.workers, &backups.replicas, &job).await?;
    let refused = |reason: &str| Err(ServiceError::Refused(format!("{} {reason}", job.to)).into());
    let last = shared.records().await?.last.and_then(|last| last.repository);
    if last != Some(guard.repository().to_string()) {
        return refused("lacks this cluster's last snapshot");
    }
    if guard.with_writer(BackupWriter::is_diverged).await? {
        return refused("is claimed by another copy of this cluster");
    }
    let groups = Vec::from_iter(backups.replicas.each_group().await?.into_iter().flatten());
    let group = groups.iter().find(|group| group.shard == shard);
    guard.check_log(group.ok_or(TaskError::NoLeader(shard))?).await?;
    guard.check_generation(&groups).await
}

#[cfg(test)]
mod tests {
    use mailrook_types::NodeId;

    use super::*;

    #[test]
    fn any_sign_of_another_history_forbids_deletion() {
        let pair =
            PairState { partner: Some(NodeId(2)), awaits_standby: false, unprotected: Vec::new() };
        let settled = || HistoryFacts { pair: Some(pair.clone()), ..HistoryFacts::default() };
        assert_eq!((HistoryFacts::default().refusal(), settled().refusal()), (None, None));
        let with_pair = |pair: PairState| HistoryFacts { pair: Some(pair), ..settled() };
        for (facts, reason) in [
            (HistoryFacts { has_unmerged_history: true, ..settled() }, "not merged"),
            (HistoryFacts { is_clone: true, ..settled() }, "clone"),
            (with_pair(PairState { partner: None, ..pair.clone() }), "standby"),
            (with_pair(PairState { awaits_standby: true, ..pair.clone() }), "standby"),
            (with_pair(PairState { unprotected: vec![ShardId(1)], ..pair.clone() }), "standby"),
        ] {
            assert!(facts.refusal().is_some_and(|text| text.contains(reason)), "{reason}");
        }
    }
}
