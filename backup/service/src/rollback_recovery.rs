//! Recovery from a rollback, on the coordinator of the configured repository.
//!
//! Numbers are skipped at once, which harms nobody. But a rolled-back cluster looks like a clone of
//! one that still runs, so it starts its timeline only if its [`Claim`] meets no objection.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use futures::future::join_all;
use mailrook_backup::{BackupWriter, Claim, SkipCounts, recovery_count};
use mailrook_recovery_state::{AbandonedHistory, Fork, mark_clone};
use mailrook_store_api::{DirectoryCalls, meta::meta_list};
use mailrook_types::{ShardId, Timestamp};
use tracing::warn;

use crate::{
    error::{ServiceError, TaskError},
    peers,
    replicas::{BackedUpGroup, Replicas},
    rollback_guard::RollbackGuard,
    rollback_record::{RollbackRecord, RollbackStage},
    rollback_step::{Mailboxes, RollbackStep, StepReport},
};

/// Time for which a claim must stand: over two archiving rounds of the original.
const OBJECTION_PERIOD: Duration = Duration::from_secs(40);

/// Time for which a claimant counts as the repository's writer after its last archiving round.
const WRITER_TIMEOUT: Duration = Duration::from_secs(120);

/// This coordinator's part in a recovery. A new coordinator claims again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RollbackRecovery {
    /// First and last time at which this coordinator has archived, in Unix milliseconds.
    archived_ms: Option<(i64, i64)>,
    /// Time of its claim, and the end of the repository's history at that time.
    claimed: Option<(Instant, i64)>,
}

impl RollbackRecovery {
    /// Records a successful archiving round.
    pub fn note_archived(&mut self, time: Timestamp) {
        let first_ms = self.archived_ms.map_or(time.0, |(first_ms, _)| first_ms);
        self.archived_ms = Some((first_ms, time.0));
        self.claimed = None;
    }

    /// Objects to a clone's claim, if there is one and this cluster continues the history.
    pub async fn answer_claim(&self, guard: &mut RollbackGuard<'_>) -> Result<(), TaskError> {
        if !guard.with_writer(BackupWriter::is_diverged).await? {
            return Ok(());
        }
        let groups = guard.replicas.each_group().await?;
        let groups = Vec::from_iter(groups.into_iter().flatten());
        guard.check_all(&groups).await?;
        let claim = guard.with_writer(BackupWriter::claim).await?;
        if let Some(claim) = claim.filter(|claim| claim.detected_ms != guard.record.detected_ms) {
            // A former primary that still runs is no original.
            let former = Fork::unmerged_nodes(&guard.replicas.directory)
                .await
                .map_err(ServiceError::from)?;
            if former.is_empty() && self.yields_to(claim, Timestamp::now()) {
                return yield_repository(guard).await;
            }
            warn!("another copy of this server is running, and was refused the backup repository");
        }
        guard.with_writer(BackupWriter::clear_diverged).await
    }

    /// Continues the recovery from a detected rollback, and succeeds once backups can resume.
    /// `started` is the start time of this process.
    pub async fn advance(
        &mut self,
        guard: &mut RollbackGuard<'_>,
        started: Timestamp,
    ) -> Result<(), TaskError> {
        let end_ms = guard.with_writer(BackupWriter::history_end_ms).await?;
        // First, because it makes unknown recipients temporary. A failure must not delay the skip.
        let recorded = Box::pin(record_history(guard, end_ms)).await;
        let is_uncontested = self.claim(guard, end_ms).await?;
        self.skip(guard, started).await?;
        recorded?;
        if !is_uncontested {
            let text = "backups resume within a minute, unless the original is still running";
            return Err(TaskError::RolledBack(text.to_owned()));
        }
        let groups = guard.replicas.groups().await?;
        start_timeline(guard, &groups, end_ms).await
    }

    /// Skips the numbers that the repository's history may have used. A cluster that is refused the
    /// repository needs this too, because it may be the copy that is kept.
    pub async fn skip(
        &self,
        guard: &mut RollbackGuard<'_>,
        started: Timestamp,
    ) -> Result<(), TaskError> {
        let replicas = guard.replicas;
        let end_ms = guard.with_writer(BackupWriter::history_end_ms).await?;
        // The clock of a VM that is reverted with its memory can be behind the abandoned history.
        let since_ms = end_ms.min(self.archived_ms.map_or(started.0, |(_, last_ms)| last_ms));
        let groups = replicas.groups().await?;
        choose_skips(guard, &groups, since_ms).await?;
        skip_numbers(guard, &groups).await
    }

    /// Claims the repository. Returns true once the claim has stood for long enough.
    async fn claim(
        &mut self,
        guard: &mut RollbackGuard<'_>,
        end_ms: i64,
    ) -> Result<bool, TaskError> {
        let own = Claim { detected_ms: guard.record.detected_ms, archived_ms: self.archived_ms };
        let stored = guard.with_writer(BackupWriter::claim).await?;
        let is_lost = match stored {
            Some(other) => {
                other.detected_ms != own.detected_ms && self.yields_to(other, Timestamp::now())
            }
            None => self.claimed.is_some() && !guard.with_writer(BackupWriter::is_diverged).await?,
        };
        if is_lost {
            yield_repository(guard).await?;
        }
        // An original that has failed to object still extends its history.
        if let Some((at, claimed_end_ms)) = self.claimed
            && stored == Some(own)
            && claimed_end_ms == end_ms
        {
            return Ok(at.elapsed() >= OBJECTION_PERIOD);
        }
        guard.with_writer(move |writer| writer.record_claim(own)).await?;
        self.claimed = Some((Instant::now(), end_ms));
        Ok(false)
    }

    /// True if the claimant was the repository's writer before this process, and until just now. The
    /// clone of an idle server can write first, and make the original look rolled back.
    fn yields_to(&self, claim: Claim, now: Timestamp) -> bool {
        claim.archived_ms.is_some_and(|(first_ms, last_ms)| {
            now.distance(Timestamp(last_ms)) < WRITER_TIMEOUT
                && self.archived_ms.is_none_or(|(own_ms, _)| first_ms < own_ms)
        })
    }
}

/// Records the abandoned history for `mailrook recover`, once for each end.
async fn record_history(guard: &mut RollbackGuard<'_>, end_ms: i64) -> Result<(), TaskError> {
    if guard.record.history_end_ms != Some(end_ms) {
        forget_history(guard).await?;
        let replace = move |record: &mut RollbackRecord| {
            record.history_end_ms = Some(end_ms);
            record.is_history_recorded = false;
        };
        guard.update_record(replace).await?;
    }
    if guard.record.is_history_recorded {
        return Ok(());
    }
    let replicas = guard.replicas;
    let mut history = AbandonedHistory { end_ms, forks: BTreeMap::new() };
    for group in replicas.groups().await? {
        let found = run_step(replicas, &group, RollbackStep::FindFork { end_ms }).await;
        let candidates = found.map(|report| report.candidates).unwrap_or_else(|error| {
            warn!(shard = %group.shard, %error, "cannot tell to which point the data was rolled back");
            Vec::new()
        });
        history.forks.insert(group.shard, candidates);
    }
    Fork::Backup(history).record(&replicas.directory).await.map_err(ServiceError::from)?;
    guard.update_record(|record| record.is_history_recorded = true).await
}

/// Forgets the history of a rollback whose claim has not yet succeeded.
async fn forget_history(guard: &RollbackGuard<'_>) -> Result<(), ServiceError> {
    let RollbackRecord { stage, history_end_ms, .. } = guard.record;
    if stage == RollbackStage::Detected && history_end_ms.is_some() {
        Fork::forget_backup(&guard.replicas.directory, history_end_ms).await?;
    }
    Ok(())
}

/// Records that this cluster is a clone, and fails with that error.
async fn yield_repository(guard: &mut RollbackGuard<'_>) -> Result<(), TaskError> {
    // The stage is last, because nothing is retried after it.
    mark_clone(&guard.replicas.directory).await.map_err(ServiceError::from)?;
    forget_history(guard).await?;
    guard.update_record(|record| record.stage = RollbackStage::Cloned).await?;
    guard.check_stage()
}

/// Chooses a skip count that no other history has reached, unless the record has one.
async fn choose_skips(
    guard: &mut RollbackGuard<'_>,
    groups: &[BackedUpGroup],
    since_ms: i64,
) -> Result<(), TaskError> {
    let counts = guard.with_writer(BackupWriter::skip_counts).await?;
    if guard.record.skips > counts.current {
        return Ok(());
    }
    let mut reserved = counts.reserved;
    for group in groups {
        let own = run_step(guard.replicas, group, RollbackStep::CountSkips).await?;
        // Each quorum recovery in the abandoned history has skipped too.
        let abandoned = guard.backup_end(group.shard).await?.timeline().unwrap_or(0);
        let lost = recovery_count(abandoned).saturating_sub(recovery_count(group.timeline));
        reserved = reserved.max(own.skips.max(counts.reserved) + lost as u32 + 1);
    }
    let counts = SkipCounts { reserved, ..counts };
    guard.with_writer(move |writer| writer.record_skip_counts(counts)).await?;
    let choose = move |record: &mut RollbackRecord| {
        record.skips = reserved;
        record.since_ms = since_ms;
        record.skipped.clear();
        record.is_skip_complete = false;
    };
    guard.update_record(choose).await
}

/// Skips the numbers of each group that has not done so.
async fn skip_numbers(
    guard: &mut RollbackGuard<'_>,
    groups: &[BackedUpGroup],
) -> Result<(), TaskError> {
    if guard.record.is_skip_complete {
        return Ok(());
    }
    let RollbackRecord { skips, since_ms, mut skipped, mut unrenewed, .. } = guard.record.clone();
    let (mut shards, mut steps) = (Vec::new(), Vec::new());
    for group in groups {
        if !skipped.contains(&group.shard.0) {
            shards.push(group.shard.0);
            steps.push(run_step(guard.replicas, group, RollbackStep::Skip { skips, since_ms }));
        }
    }
    let results = join_all(steps).await;
    for (shard, result) in shards.into_iter().zip(&results) {
        if let Ok(report) = result {
            unrenewed.extend(report.unrenewed.iter().copied());
            skipped.insert(shard);
        }
    }
    guard
        .update_record(move |record| {
            record.skipped = skipped;
            record.unrenewed = unrenewed;
        })
        .await?;
    results.into_iter().try_for_each(|result| result.map(drop))?;
    let moved = find_moved(guard.replicas, groups, since_ms).await?;
    let complete = move |record: &mut RollbackRecord| {
        record.unrenewed.extend(moved);
        record.is_skip_complete = true;
    };
    guard.update_record(complete).await
}

/// Lists the mailboxes of moved accounts that may have reused UIDs. Neither shard has seen them if
/// the target skipped before the move, and the source after it.
async fn find_moved(
    replicas: &Replicas,
    groups: &[BackedUpGroup],
    since_ms: i64,
) -> Result<Mailboxes, TaskError> {
    let moves = replicas.directory.list(meta_list::account_moves(false));
    let mut moves = moves.all().await.map_err(ServiceError::from)?;
    moves.retain(|moved| moved.state_changed_at.0 > since_ms);
    let accounts = BTreeSet::from_iter(moves.iter().map(|moved| moved.account));
    let mut found = Mailboxes::new();
    for group in groups {
        if moves.iter().any(|moved| moved.to == group.shard) {
            let accounts = accounts.clone();
            let step = RollbackStep::Find { accounts, since_ms };
            found.extend(run_step(replicas, group, step).await?.unrenewed);
        }
    }
    Ok(found)
}

/// Renews the mailboxes that were being moved during a skip, wherever they are now served, and even
/// if backups have since changed to another repository.
pub async fn renew_moved(replicas: &Replicas) -> Result<(), TaskError> {
    let directory = &replicas.directory;
    for (repository, mut record) in RollbackRecord::read_all(directory).await? {
        if record.unrenewed.is_empty() {
            continue;
        }
        for group in replicas.groups().await? {
            if group.shard == ShardId::META {
                continue;
            }
            let step = RollbackStep::Renew(record.unrenewed.clone());
            let unrenewed = run_step(replicas, &group, step).await?.unrenewed;
            if unrenewed != record.unrenewed {
                let next = RollbackRecord { unrenewed, ..record.clone() };
                record.replace(directory, &repository, &next).await?;
                record = next;
            }
        }
    }
    Ok(())
}

/// Moves every backed-up group to a new timeline.
async fn start_timeline(
    guard: &mut RollbackGuard<'_>,
    groups: &[BackedUpGroup],
    end_ms: i64,
) -> Result<(), TaskError> {
    for group in groups {
        let abandoned = guard.backup_end(group.shard).await?.timeline();
        // The generation refers to the meta group's timeline, even before the first backup.
        if let Some(abandoned) = abandoned.or((group.shard == ShardId::META).then_some(0)) {
            run_step(guard.replicas, group, RollbackStep::LeaveTimeline(abandoned)).await?;
        }
    }
    let current = guard.record.skips;
    let abandon = move |writer: &BackupWriter| {
        if !writer.snapshots()?.is_empty() {
            writer.hold_abandoned(end_ms)?;
        }
        let reserved = writer.skip_counts()?.reserved.max(current);
        writer.record_skip_counts(SkipCounts { reserved, current })
    };
    guard.with_writer(abandon).await?;
    // A merge may have ended before there was a hold to release.
    let listed = Fork::in_backup(&guard.replicas.directory).await;
    if listed.map_err(ServiceError::from)?.iter().all(|history| history.end_ms != end_ms) {
        guard.with_writer(move |writer| writer.release_abandoned(end_ms)).await?;
    }
    let stage = RollbackStage::Resumed(Timestamp::now().0);
    guard.update_record(move |record| record.stage = stage).await?;
    warn!("backups resume on a new timeline; `mailrook recover` restores the lost mail");
    Ok(())
}

async fn run_step(
    replicas: &Replicas,
    group: &BackedUpGroup,
    step: RollbackStep,
) -> Result<StepReport, TaskError> {
    if group.leader == replicas.node.node_id() {
        return step.run(&replicas.node, group.shard).await;
    }
    let call = peers::run_rollback_step(group.shard, step);
    Ok(peers::send(&replicas.network, group.leader, call).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writer_yields_only_to_the_original_that_it_displaced() {
        let mut writer = RollbackRecovery::default();
        writer.note_archived(Timestamp(900_000));
        writer.note_archived(Timestamp(915_000));
        for (claimant, archived_ms, yields) in [
            ("the original", Some((0, 890_000)), true),
            ("a booted clone", None, false),
            ("a clone with this memory", Some((900_000, 915_000)), false),
            ("a clone with old memory", Some((0, 15_000)), false),
        ] {
            let claim = Claim { detected_ms: 1, archived_ms };
            assert_eq!(writer.yields_to(claim, Timestamp(930_000)), yields, "{claimant}");
        }
    }
}
