//! Import of a cluster's state, or of one machine's part of it, into a new data directory.
//!
//! Each group is replayed to the target time by its own log's timestamps. Leaders' clocks may
//! differ, and one log may be archived further than another, so the groups are not exactly
//! consistent. The requirement is that each account is complete on the shard that the directory
//! assigns it to. An account move has three steps: copy to the target shard, reassign in the
//! directory, drop from the source shard. The shards are therefore replayed first, and the
//! directory stops before the first command that assumes a step which a shard has not reached
//! ([`ShardsReached`]). The controller can repair a directory that lags behind its shards, by
//! scanning the shards for moves that the directory lacks. A directory that is ahead of its shards
//! cannot be repaired: the directory would point to a shard that never received the account.
//!
//! Damage in the backup affects only the data that depends on it. Damaged records are recovered
//! from an older snapshot and the log after it; failing that, the shard is rebuilt
//! ([`super::shard_rebuild`]). For bodies see [`super::lost_bodies`], and for the log
//! [`super::log_replay`].

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
};

use mailrook_cluster::{DataDirImport, GroupImport, ImportPosition, ImportStage, ImportedEntry};
use mailrook_kv::{
    ApplyError, KeySpace, KvError, KvWriteBatch, ScanDirection, StateMachine, StateView,
};
use mailrook_mailbox::{cold::RestoredShardStateMachine, mark_part_lost, visit_chunk_keys};
use mailrook_recovery_state::skip_commands;
use mailrook_store_api::{
    meta::{
        AccountRecord, MachineRecords, MetaCommand, MetaQueryCall, MetaStateMachine,
        SETTING_RESTORED_IN_PARTS, adopt_machines, answer_query, decode_log_command,
        forget_machines, meta_query,
    },
    shard::{
        AccountMoveStage, DeliveryJobAction, DeliveryJobInfo, HoldOwner, HoldReason, JobHold,
        QueueCommand, ShardCommand, ShardQueryCall, SharedTableId, limits::JOBS_LISTED_MAX,
        shard_query,
    },
};
use mailrook_types::{BatchSize, Feature, ShardId, Timestamp};

use super::{
    account_state::DirectoryState,
    archived_moves::ArchivedMoves,
    error::{RestoreError, failed},
    later_legal_holds::later_legal_holds,
    log_replay::{LogGap, visit_additions, visit_until_gap},
    losses::Losses,
    lost_bodies::{LostChunks, PLACEHOLDER, may_carry_lost_body},
    offline_commands::{OfflineOperations, damaged, list_jobs, read_shard},
    shard_rebuild::rebuild_shard,
    source::{GroupSource, newest_readable},
    stale_shares::revoke_shares,
};

/// Range of all keys.
const ALL_KEYS: (&[u8], &[u8]) = (&[], &[0xff; 64]);

/// Size of a write batch.
const WRITE_BYTES: usize = 8 << 20;
/// Number of body chunks read from the backup in one batch: tens of megabytes at most. Small in
/// tests, so that they need several batches.
const BODIES_AT_ONCE: usize = if cfg!(test) { 2 } else { 200 };
/// Number of commands applied in one batch.
const COMMANDS_AT_ONCE: BatchSize = BatchSize::new(512);

/// Outbound message that is held in a restored queue, because it may have been sent since the
/// backup.
pub struct HeldJob {
    /// Shard whose queue has it.
    pub shard: ShardId,
    /// The job.
    pub job: DeliveryJobInfo,
}

/// Callback that reports import progress.
pub type Progress<'a> = &'a dyn Fn(&str);

/// Callback for damage in the backup, called before anything that depends on the damage is stored.
pub(super) type DamageHook<'a> = &'a dyn Fn() -> Result<(), RestoreError>;

/// Last changes to the imported groups.
pub struct Sealing {
    /// Number of times that UIDs and IDs are skipped.
    pub skips: u32,
    /// Cluster that the directory is for.
    pub directory: DirectorySealing,
}

/// Cluster that the imported directory is for.
pub enum DirectorySealing {
    /// One that begins with this machine.
    NewCluster,
    /// Another one, which keeps its nodes and CAs.
    RunningCluster(MachineRecords),
    /// The one that was backed up.
    InPlace,
}

/// Damage encountered while importing a shard.
#[derive(Default)]
struct ShardDamage {
    /// True if the shard's records could not be imported, so that it is still empty and must be
    /// rebuilt.
    needs_rebuild: bool,
    chunks: LostChunks,
    /// True if a move in the log may have brought damaged bodies.
    has_logged_losses: bool,
    gap: Option<LogGap>,
}

/// Restores all groups to the source's target time, and prepares them for startup. Returns the
/// losses.
///
/// An import must not be resumed after `on_damage` was called, because the list of losses is kept
/// only by the run that found them.
pub fn import_cluster(
    import: &DataDirImport,
    source: &dyn GroupSource,
    progress: Progress<'_>,
    on_damage: DamageHook<'_>,
    sealing: &Sealing,
) -> Result<Losses, RestoreError> {
    let shards = || import.groups().filter(|group| group.shard() != ShardId::META);
    let mut damage = BTreeMap::new();
    for group in shards() {
        damage.insert(group.shard(), import_shard(group, source, progress, on_damage)?);
    }
    let meta = import
        .group(ShardId::META)
        .ok_or_else(|| failed("the backup contains no account directory"))?;
    progress("the directory");
    let mut losses = import_directory(import, meta, source, &damage, on_damage)?;
    let accounts = meta.read(|view| DirectoryState::of_view(view).accounts());
    let accounts = accounts.map_err(write_error)??;
    let backed_up = source.shards();
    for record in accounts.iter().filter(|of| backed_up.binary_search(&of.shard).is_err()) {
        let loss = format!("all mail: the backup has no shard {}", record.shard);
        losses.add(&record.address, loss);
    }
    let has_reasons = records_hold_reasons(import)?;
    for group in shards() {
        let shard = group.shard();
        let accounts: Vec<&AccountRecord> =
            accounts.iter().filter(|of| of.shard == shard).collect();
        let mut damage = damage.remove(&shard).unwrap_or_default();
        if damage.needs_rebuild {
            rebuild_shard(group, source, &accounts, &mut losses, progress)?;
        }
        if let Some(gap) = &damage.gap {
            let time = Timestamp(gap.position.time_ms).rfc3339();
            let loss =
                format!("mail queued, and shares, sessions and filter data changed after {time}");
            losses.add(format!("shard {shard}"), loss);
            for record in &accounts {
                losses.add(&record.address, gap.account_text());
            }
        }
        progress(&format!("shard {shard}: holding outgoing mail"));
        seal_shard(group, sealing.skips, has_reasons, |view, time_ms| {
            let operations = &mut OfflineOperations::new(time_ms);
            if damage.has_logged_losses {
                damage.chunks.add_logged(view, source, shard)?;
            }
            damage.chunks.repair(view, source)?;
            damage.chunks.remove_messages(view, time_ms, operations, &accounts, &mut losses)?;
            for record in accounts.iter().filter(|_| damage.gap.is_some()) {
                let revoked = meta.read(|directory| {
                    let directory = DirectoryState::of_view(directory);
                    revoke_shares(view, time_ms, operations, &directory, record, &mut losses)
                });
                if let Err(error) = revoked.map_err(write_error)? {
                    let loss = format!("revoked shares may have returned: {error}");
                    losses.add(&record.address, loss);
                }
            }
            Ok(())
        })?;
    }
    let is_divided = is_part(import, source);
    let imported = import.groups().map(GroupImport::shard).collect();
    let groups = if is_divided { backed_up } else { imported };
    seal_directory(meta, sealing, (groups, is_divided), later_legal_holds(source, &accounts)?.0)?;
    Ok(losses)
}

/// Prepares a shard for startup without any data.
pub fn seal_empty(group: &GroupImport) -> Result<(), RestoreError> {
    if group.stage() == ImportStage::Records {
        // Log time must not begin in 1970, because UIDVALIDITY follows it.
        let start = ImportPosition { time_ms: Timestamp::now().0, ..ImportPosition::default() };
        group.finish_records(start).map_err(write_error)?;
    }
    seal_shard(group, 1, false, |_, _| Ok(()))
}

/// True if other machines import some of the shards.
fn is_part(import: &DataDirImport, source: &dyn GroupSource) -> bool {
    import.groups().count() < source.shards().len()
}

fn import_shard(
    group: &GroupImport,
    source: &dyn GroupSource,
    progress: Progress<'_>,
    on_damage: DamageHook<'_>,
) -> Result<ShardDamage, RestoreError> {
    let shard = group.shard();
    let mut damage = ShardDamage::default();
    if group.stage() == ImportStage::Records {
        progress(&format!("shard {shard}: reading the backup"));
        let newest = source.position(shard)?;
        let (position, _) = newest_readable(source, |source| {
            // Without the log up to the newest snapshot, an older one would roll back accounts that are intact.
            if !log_reaches(source, shard, newest)? {
                return Ok(None);
            }
            fill_records(group, source, on_damage).map(Some)
        })?;
        let Some(position) = position else {
            on_damage()?;
            damage.needs_rebuild = true;
            return Ok(damage);
        };
        damage.chunks = fill_bodies(group, source)?;
        if !damage.chunks.0.is_empty() {
            on_damage()?;
            mark_lost_parts(group, &damage.chunks).map_err(write_error)?;
        }
        group.finish_records(position).map_err(write_error)?;
    }
    progress(&format!("shard {shard}: replaying the archived log"));
    let mut inspect = |entry: &ImportedEntry| -> Result<(), RestoreError> {
        if !damage.has_logged_losses && may_carry_lost_body(entry) {
            damage.has_logged_losses = true;
            on_damage()?;
        }
        Ok(())
    };
    damage.gap = replay(group, source, &RestoredShardStateMachine, None, &mut inspect)?;
    if let Some(gap) = &damage.gap {
        on_damage()?;
        replay_additions(group, source, gap)?;
    }
    Ok(damage)
}

fn import_directory(
    import: &DataDirImport,
    meta: &GroupImport,
    source: &dyn GroupSource,
    damage: &BTreeMap<ShardId, ShardDamage>,
    on_damage: DamageHook<'_>,
) -> Result<Losses, RestoreError> {
    if meta.stage() == ImportStage::Records {
        let (position, _) =
            newest_readable(source, |source| fill_records(meta, source, on_damage))?;
        meta.finish_records(position).map_err(write_error)?;
    }
    let archived = is_part(import, source).then(|| ArchivedMoves::new(source));
    // All parts must reach the same directory, so none may use what only it knows.
    let rebuilt = damage.iter().filter(|(_, damage)| damage.needs_rebuild && archived.is_none());
    let rebuilt = rebuilt.map(|(shard, _)| *shard).collect();
    let reached = ShardsReached {
        import,
        archived,
        rebuilt,
        has_gaps: damage.values().any(|damage| damage.gap.is_some()),
    };
    let mut losses = Losses::default();
    if let Some(gap) = replay(meta, source, &MetaStateMachine, Some(&reached), &mut |_| Ok(()))? {
        on_damage()?;
        gap.report_for_directory(&mut losses)?;
    }
    Ok(losses)
}

/// True if the log is intact from the source's snapshot up to `end`.
fn log_reaches(
    source: &dyn GroupSource,
    shard: ShardId,
    end: ImportPosition,
) -> Result<bool, RestoreError> {
    let start = source.position(shard)?;
    let mut reached = (start.term, start.index) >= (end.term, end.index);
    if !reached {
        visit_until_gap(source, shard, start, &mut |entry| {
            reached = (entry.term, entry.index) >= (end.term, end.index);
            Ok(match reached {
                true => ControlFlow::Break(()),
                false => ControlFlow::Continue(()),
            })
        })?;
    }
    Ok(reached)
}

/// Converts a write error, adding advice if the disk is full.
pub(super) fn write_error(error: KvError) -> RestoreError {
    failed(match error {
        KvError::Full(cause) => format!(
            "there is not enough space for the restored mail ({cause}): free some space or set a \
             larger data_dir, and run this command again; it resumes where it stopped. Or start \
             over on more machines, with --part"
        ),
        other => other.to_string(),
    })
}

/// Writes the records of a Raft group's snapshot, and returns their log position. If they are
/// damaged, the group is left empty.
fn fill_records(
    group: &GroupImport,
    source: &dyn GroupSource,
    on_damage: DamageHook<'_>,
) -> Result<ImportPosition, RestoreError> {
    let shard = group.shard();
    for space in [KeySpace::Index, KeySpace::Detail] {
        let mut batch = KvWriteBatch::default();
        let mut failed = None;
        let read = source.visit_records(shard, space, ALL_KEYS, &mut |key, value| {
            batch.put(space, key.to_vec(), value.to_vec());
            if batch.value_bytes() < WRITE_BYTES {
                return ControlFlow::Continue(());
            }
            match group.write(std::mem::take(&mut batch)) {
                Ok(()) => ControlFlow::Continue(()),
                Err(error) => {
                    failed = Some(error);
                    ControlFlow::Break(())
                }
            }
        });
        if let Err(RestoreError::Damaged(_)) = read {
            // Prevent resuming: after a repair of the backup, a resumed import would mix records
            // from two snapshots.
            on_damage()?;
            clear_records(group).map_err(write_error)?;
        }
        read?;
        let written = failed.map_or_else(|| group.write(batch), Err);
        written.map_err(write_error)?;
    }
    source.position(shard)
}

fn clear_records(group: &GroupImport) -> Result<(), KvError> {
    for space in [KeySpace::Index, KeySpace::Detail] {
        let mut next = Some(Vec::new());
        while let Some(start) = next.take() {
            let (mut batch, mut bytes) = (KvWriteBatch::default(), 0);
            group.read(|view| {
                view.scan(space, &start, ALL_KEYS.1, ScanDirection::Forward, &mut |key, _| {
                    bytes += key.len();
                    if bytes > WRITE_BYTES {
                        next = Some(key.to_vec());
                        return ControlFlow::Break(());
                    }
                    batch.delete(space, key.to_vec());
                    ControlFlow::Continue(())
                })
            })??;
            group.write(batch)?;
        }
    }
    Ok(())
}

/// Writes the bodies that the group's records reference, and a placeholder for each lost chunk.
fn fill_bodies(group: &GroupImport, source: &dyn GroupSource) -> Result<LostChunks, RestoreError> {
    let mut lost = LostChunks::default();
    let mut keys: Vec<Vec<u8>> = Vec::new();
    let mut copied = Ok(());
    let listed = group.read(|view| {
        visit_chunk_keys(view, &mut |key| {
            keys.push(key.to_vec());
            if keys.len() == BODIES_AT_ONCE {
                copied = copy_bodies(group, source, &keys, &mut lost);
                keys.clear();
            }
            match copied.is_ok() {
                true => ControlFlow::Continue(()),
                false => ControlFlow::Break(()),
            }
        })
    });
    copied?;
    listed.flatten().map_err(write_error)?;
    if !keys.is_empty() {
        copy_bodies(group, source, &keys, &mut lost)?;
    }
    Ok(lost)
}

fn copy_bodies(
    group: &GroupImport,
    source: &dyn GroupSource,
    keys: &[Vec<u8>],
    lost: &mut LostChunks,
) -> Result<(), RestoreError> {
    let mut batch = KvWriteBatch::default();
    for (key, value) in keys.iter().zip(source.bodies(group.shard(), keys)?) {
        let value = value.unwrap_or_else(|| {
            lost.0.insert(key.clone());
            PLACEHOLDER.to_vec()
        });
        batch.put(KeySpace::Body, key.clone(), value);
    }
    group.write(batch).map_err(write_error)
}

/// Removes the placeholders of parts, which later messages would otherwise share.
fn mark_lost_parts(group: &GroupImport, lost: &LostChunks) -> Result<(), KvError> {
    let mut batch = KvWriteBatch::default();
    for key in &lost.0 {
        group.read(|view| mark_part_lost(view, key, &mut batch))??;
    }
    group.write(batch)
}

/// Applies the logged commands after the snapshot, up to the first gap. For the directory, stops
/// before an account move step that the `shards` have not completed.
fn replay(
    group: &GroupImport,
    source: &dyn GroupSource,
    machine: &dyn StateMachine,
    shards: Option<&ShardsReached<'_>>,
    inspect: &mut dyn FnMut(&ImportedEntry) -> Result<(), RestoreError>,
) -> Result<Option<LogGap>, RestoreError> {
    let ImportStage::Replay(position) = group.stage() else {
        return Ok(None);
    };
    let mut pending = PendingEntries::new(group, machine);
    let mut stopped = false;
    let gap = visit_until_gap(source, group.shard(), position, &mut |entry| {
        if let Some(shards) = shards
            && let Some(command) = ShardsReached::command_to_check(&entry)?
        {
            // The command is checked against the state after all earlier entries, so apply those
            // first.
            pending.apply()?;
            let is_hidden = |moves: &ArchivedMoves<'_>| moves.take_hidden_step(entry.time_ms);
            if !shards.have_followed(group, &command)?
                && !shards.archived.as_ref().is_some_and(is_hidden)
            {
                stopped = shards.has_gaps
                    || shards.archived.as_ref().is_some_and(ArchivedMoves::has_damage);
                return Ok(ControlFlow::Break(()));
            }
        }
        inspect(&entry)?;
        pending.push(entry)?;
        Ok(ControlFlow::Continue(()))
    })?;
    pending.apply()?;
    Ok(match group.stage() {
        ImportStage::Replay(position) if stopped => Some(LogGap {
            position,
            cause: "a later move between shards is missing from a shard's log".to_owned(),
        }),
        _ => gap,
    })
}

/// Applies the mail-adding commands after a gap, renumbered as if there were no gap.
fn replay_additions(
    group: &GroupImport,
    source: &dyn GroupSource,
    gap: &LogGap,
) -> Result<(), RestoreError> {
    let mut pending = PendingEntries::new(group, &RestoredShardStateMachine);
    let mut index = gap.position.index + 1;
    // Skip ahead, because clients may have seen the next UIDs on other messages.
    pending.push(ImportedEntry {
        index,
        term: gap.position.term,
        time_ms: gap.position.time_ms,
        command: ShardCommand::SkipNumbers.encode().into(),
    })?;
    visit_additions(source, group.shard(), gap, &mut |entry| {
        index += 1;
        pending.push(ImportedEntry { index, ..entry })?;
        Ok(ControlFlow::Continue(()))
    })?;
    pending.apply()
}

/// Batch of entries to apply to a group.
struct PendingEntries<'a> {
    group: &'a GroupImport,
    machine: &'a dyn StateMachine,
    entries: Vec<ImportedEntry>,
    bytes: usize,
}

impl<'a> PendingEntries<'a> {
    fn new(group: &'a GroupImport, machine: &'a dyn StateMachine) -> PendingEntries<'a> {
        PendingEntries { group, machine, entries: Vec::new(), bytes: 0 }
    }

    fn push(&mut self, entry: ImportedEntry) -> Result<(), RestoreError> {
        self.bytes += entry.command.len();
        self.entries.push(entry);
        if self.entries.len() >= COMMANDS_AT_ONCE.get() || self.bytes >= WRITE_BYTES {
            self.apply()?;
        }
        Ok(())
    }

    fn apply(&mut self) -> Result<(), RestoreError> {
        self.bytes = 0;
        let entries = std::mem::take(&mut self.entries);
        self.group.replay(self.machine, &entries).map_err(failed)
    }
}

/// Restored shards, against which the directory's commands are checked.
struct ShardsReached<'a> {
    import: &'a DataDirImport,
    /// Stands in for all shards if only a part of them is imported.
    archived: Option<ArchivedMoves<'a>>,
    /// Shards that are rebuilt after the directory, and are therefore consistent with it.
    rebuilt: BTreeSet<ShardId>,
    /// True if a shard's log has a gap. The shard may then be far behind the directory, so an early
    /// end of the directory's replay must be reported.
    has_gaps: bool,
}

impl ShardsReached<'_> {
    /// Returns the entry's directory command if it depends on a shard having completed a step of an
    /// account move.
    fn command_to_check(entry: &ImportedEntry) -> Result<Option<MetaCommand>, RestoreError> {
        if entry.command.is_empty() {
            return Ok(None);
        }
        let command = decode_log_command(&entry.command).map_err(failed)?;
        let is_checked = matches!(
            command,
            MetaCommand::CommitMove { .. }
                | MetaCommand::EndMove { .. }
                | MetaCommand::FinishSlotMove { .. }
        );
        Ok(is_checked.then_some(command))
    }

    /// True if the shards have completed the account move step that `command` depends on.
    fn have_followed(
        &self,
        meta: &GroupImport,
        command: &MetaCommand,
    ) -> Result<bool, RestoreError> {
        match command {
            MetaCommand::FinishSlotMove { id } => {
                let Some(pending) =
                    read_directory(meta, meta_query::slot_move()).map_err(failed)?
                else {
                    return Ok(true);
                };
                if pending.id != *id || self.rebuilt.contains(&pending.to) {
                    return Ok(true);
                }
                if let Some(archived) = &self.archived
                    && let Some(is_open) = archived.has_opened_slots(pending.to, *id)?
                {
                    return Ok(is_open);
                }
                let slots = pending.slots.clone();
                let call =
                    shard_query::table_scan_slots(SharedTableId(0), Vec::new(), slots, None, 1);
                let scanned = self.read(pending.to, call)?;
                Ok(scanned.is_some_and(|(_, elsewhere)| elsewhere.is_empty()))
            }
            MetaCommand::CommitMove { id, .. } | MetaCommand::EndMove { id, .. } => {
                let next_pending = meta_query::account_moves(true, id.saturating_sub(1), 1);
                let moves = read_directory(meta, next_pending).map_err(failed)?;
                // Without a pending move, the command has no effect.
                let Some(pending) = moves.into_iter().find(|of| of.id == *id) else {
                    return Ok(true);
                };
                let is_end = matches!(command, MetaCommand::EndMove { .. });
                let shard = if is_end { pending.from } else { pending.to };
                if self.rebuilt.contains(&shard) {
                    return Ok(true);
                }
                if let Some(archived) = &self.archived
                    && archived.has_account_step(shard, *id)?
                {
                    return Ok(true);
                }
                let call = shard_query::account_move_progress(pending.account);
                let Some(progress) = self.read(shard, call)?.flatten() else {
                    return Ok(false);
                };
                let is_whole = match progress.stage {
                    AccountMoveStage::Served => true,
                    AccountMoveStage::Complete => !is_end,
                    AccountMoveStage::Gone => is_end,
                    _ => false,
                };
                let reached = progress.token.move_id;
                Ok(reached > *id || reached == *id && is_whole)
            }
            _ => Ok(true),
        }
    }

    /// Queries a shard. Returns `None` if the shard is not in the backup.
    fn read<T>(&self, shard: ShardId, call: ShardQueryCall<T>) -> Result<Option<T>, RestoreError> {
        if let Some(archived) = &self.archived {
            return archived.read_snapshot(shard, call);
        }
        let Some(group) = self.import.group(shard) else {
            return Ok(None);
        };
        let answer = group.read(|view| read_shard(view, 0, call));
        answer.flatten().map(Some).map_err(failed)
    }
}

pub(super) fn read_directory<T>(meta: &GroupImport, call: MetaQueryCall<T>) -> Result<T, KvError> {
    let answer = meta.read(|view| answer_query(view, 0, &call.request))??;
    call.decoder.decode(answer).map_err(damaged)
}

/// Prepares a restored shard for startup, so that UIDs and other IDs assigned after the restore's
/// target time are not reused and no mail is sent twice.
fn seal_shard(
    group: &GroupImport,
    skips: u32,
    has_reasons: bool,
    repair: impl FnOnce(&mut StateView<'_>, i64) -> Result<(), RestoreError>,
) -> Result<(), RestoreError> {
    if group.stage() == ImportStage::Sealed {
        return Ok(());
    }
    let sealed = group.seal(|view, time_ms| {
        repair(view, time_ms).map_err(|error| KvError::Engine(error.to_string()))?;
        let holds = hold_commands(&list_jobs(view, time_ms)?, Timestamp(time_ms), has_reasons);
        for command in skip_commands(group.shard(), skips).into_iter().chain(holds) {
            RestoredShardStateMachine.apply(view, time_ms, &command)?;
        }
        Ok::<(), ApplyError>(())
    });
    sealed.map_err(failed)
}

/// Encodes the commands that hold jobs from a backup. Jobs that are already held keep their reason.
pub fn hold_commands(
    jobs: &[DeliveryJobInfo],
    since: Timestamp,
    has_reasons: bool,
) -> Vec<Vec<u8>> {
    let command = |jobs: &[DeliveryJobInfo]| {
        let detail = "may have been sent since the backup".to_owned();
        let hold = JobHold { reason: HoldReason::Restore, owner: HoldOwner::Site, detail, since };
        let jobs = jobs.iter().map(|job| job.id).collect();
        let hold = match has_reasons {
            true => QueueCommand::Hold { jobs, hold },
            false => QueueCommand::Change { jobs, change: DeliveryJobAction::Hold },
        };
        ShardCommand::Queue(hold).encode()
    };
    jobs.chunks(JOBS_LISTED_MAX as usize).map(command).collect()
}

/// True if the restored cluster's feature level lets a hold record its reason.
pub(super) fn records_hold_reasons(import: &DataDirImport) -> Result<bool, RestoreError> {
    let Some(meta) = import.group(ShardId::META) else {
        return Ok(false);
    };
    let settings = read_directory(meta, meta_query::cluster_settings()).map_err(failed)?;
    Ok(settings.feature_level >= Feature::Custody.level())
}

/// Returns up to `limit` jobs that the restore holds, and their total number. Where holds record no
/// reason, these are all jobs.
pub fn held_jobs(
    import: &DataDirImport,
    limit: usize,
) -> Result<(Vec<HeldJob>, usize), RestoreError> {
    let has_reasons = records_hold_reasons(import)?;
    let is_restored = |job: &DeliveryJobInfo| {
        !has_reasons || (job.hold.as_ref()).is_some_and(|of| of.reason == HoldReason::Restore)
    };
    let (mut held, mut count) = (Vec::new(), 0);
    for group in import.groups().filter(|group| group.shard() != ShardId::META) {
        let mut jobs = group.read(|view| list_jobs(view, 0)).flatten().map_err(failed)?;
        jobs.retain(is_restored);
        count += jobs.len();
        let shown = jobs.into_iter().take(limit - held.len());
        held.extend(shown.map(|job| HeldJob { shard: group.shard(), job }));
    }
    Ok((held, count))
}

/// Prepares the restored account directory for startup. `groups` are those of the whole cluster,
/// which `is_divided` among several machines.
fn seal_directory(
    meta: &GroupImport,
    sealing: &Sealing,
    (mut groups, is_divided): (Vec<ShardId>, bool),
    legal_holds: Vec<MetaCommand>,
) -> Result<(), RestoreError> {
    if meta.stage() == ImportStage::Sealed {
        return Ok(());
    }
    groups.retain(|shard| *shard != ShardId::META);
    let sealed = meta.seal(|view, time_ms| {
        let mut commands = Vec::new();
        match &sealing.directory {
            DirectorySealing::InPlace => {}
            DirectorySealing::RunningCluster(machines) => {
                forget_machines(view)?;
                adopt_machines(view, machines.clone());
                // The new cluster may have more shards than the backup.
                commands.push(MetaCommand::AddShards { to: groups.len() as u32 });
                commands.push(MetaCommand::SetShards(groups));
            }
            DirectorySealing::NewCluster if is_divided => {
                forget_machines(view)?;
                // The planner would create a shard that is not open for accounts, as an empty one.
                commands.push(MetaCommand::SetShards(groups));
                // It would also copy every shard to the first machines that join.
                commands.push(MetaCommand::SetCopies(1));
                let name = SETTING_RESTORED_IN_PARTS.to_owned();
                commands.push(MetaCommand::PutSetting { name, value: Some(vec![1]) });
            }
            DirectorySealing::NewCluster => forget_machines(view)?,
        }
        let encoded = commands.iter().chain(&legal_holds).map(MetaCommand::encode);
        for command in skip_commands(ShardId::META, sealing.skips).into_iter().chain(encoded) {
            MetaStateMachine.apply(view, time_ms, &command)?;
        }
        Ok::<(), ApplyError>(())
    });
    sealed.map_err(failed)
}
