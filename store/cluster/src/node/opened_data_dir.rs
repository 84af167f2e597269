//! Opens and validates a node's data directory before any group starts.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use mailrook_types::ShardId;

use super::{
    NodeEnvironment, NodeOpenError, NodeOptions, garbage, node_environment::LogStoreOpener,
};
use crate::{
    data_dir::{CleanStop, DataDir, GroupHardState, HardStateGuard, damage_error, io_error},
    disk_reserve::{DiskReserve, FileSystemFreeSpace},
    group::raft::{WallClock, from_saved_vote, log_position, to_saved_vote},
    log::{
        RaftEngineOptions, RaftLogError, RaftLogRecordKey, RaftLogStore, RaftLogWrite, SharedLog,
        WriterOptions, decode_log_id, decode_vote, encode_log_id, encode_vote,
    },
    simulation::TABLE_ENGINE,
    startup_check::{
        GroupEvidence, LogCompaction, LogFilesReport, check_files, check_group, log_group_id,
    },
    state::{AppliedState, GroupStateStore, OpenMode, RocksDbEngine, StateStoreEngine},
};

/// Maximum number of state stores that are opened concurrently.
const OPENERS_MAX: usize = 8;

/// Minimum log size: two log files.
pub(super) const LOG_BYTES_MIN: u64 = 2 << 20;

/// Description of the damage that [`is_behind_log`] detects.
pub(super) const BEHIND_LOG: &str = "the tables have lost entries that they had flushed";

/// Opened state stores, by Raft group.
type OpenedStates = Vec<(ShardId, GroupStateStore)>;

/// Result of opening a group's state.
type StateOpenResult = (ShardId, Result<GroupStateStore, NodeOpenError>);

/// Checked and opened data directory, before any group starts.
pub(super) struct OpenedDataDir {
    pub(super) dir: DataDir,
    pub(super) hard_state: Arc<HardStateGuard>,
    pub(super) log: Arc<SharedLog>,
    pub(super) reserve: Arc<DiskReserve>,
    pub(super) garbage: garbage::GarbagePolicy,
    pub(super) state_engine: Arc<dyn StateStoreEngine>,
    pub(super) wall_clock: WallClock,
    pub(super) states: OpenedStates,
    /// Replicas with damaged data, and the reason.
    pub(super) damaged: BTreeMap<ShardId, String>,
    pub(super) groups: BTreeMap<ShardId, GroupHardState>,
}

/// Opens the directory. See [`separate_damaged`] for tables that do not open.
pub(super) fn open_data_dir(
    options: &NodeOptions,
    environment: NodeEnvironment,
    has_others: bool,
) -> Result<OpenedDataDir, NodeOpenError> {
    let first_groups: Vec<ShardId> = (0..=options.first_shards).map(ShardId).collect();
    let dir = DataDir::open(&options.data_dir, &first_groups)?;
    let hard_state = Arc::new(HardStateGuard::open(dir.hard_state_path())?);
    let space = environment
        .disk_space
        .unwrap_or_else(|| Box::new(FileSystemFreeSpace { path: dir.root().to_owned() }));
    let reserve_bytes = if options.grows_disk_reserve {
        dir.grow_reserve(options.disk_reserve_bytes, &*space)
    } else {
        dir.forget_reserve();
        options.disk_reserve_bytes
    };
    let reserve = DiskReserve::new(space, reserve_bytes)
        .map_err(|source| io_error("querying the free space of", dir.root(), source))?;
    let reserve = Arc::new(reserve);
    let groups = hard_state.content().groups;
    let state_engine = match environment.table_engine {
        Some(given) => given,
        None => default_engine(
            &dir,
            options.block_cache_bytes,
            options.write_buffer_bytes,
            groups.len().max(EXPECTED_GROUPS_MIN),
            environment.table_bytes_per_second,
        )?,
    };
    let opened = open_states(&state_engine, &dir, &groups)?;
    let (mut states, mut damaged) = separate_damaged(opened, has_others)?;
    let engine = RaftEngineOptions {
        bytes_max: options.log_bytes_max.max(LOG_BYTES_MIN),
        file_bytes: environment.log_file_bytes,
    };
    let store =
        open_log(&engine, &dir, environment.log_store_opener, &states, &hard_state, has_others)?;
    for (shard, _) in states.extract_if(.., |(shard, state)| is_behind_log(&*store, *shard, state))
    {
        damaged.insert(shard, BEHIND_LOG.into());
    }
    let last_indexes = states.iter().map(|(shard, state)| {
        let logged = store.entry_bounds(log_group_id(*shard)).map_or(0, |(_, last)| last);
        (*shard, logged.max(state.applied_index()))
    });
    reserve.unfreed.load(dir.root(), &last_indexes.collect());
    states.extend(take_log_only(&mut damaged, &state_engine, &dir, &*store, &groups));
    if !has_others && let Some((shard, cause)) = damaged.pop_first() {
        return Err(damage_error(&dir.group_path(shard), cause));
    }
    states.sort_by_key(|(shard, _)| *shard);
    save_votes(&dir, &*store, &hard_state)?;
    if options.network.is_some() {
        // Ensures that copies of the directory made before this startup can be detected.
        let advanced = hard_state.advance_generation();
        advanced.map_err(|source| io_error("writing", &dir.hard_state_path(), source))?;
    }
    dir.remove_clean_stop().map_err(|source| io_error("writing to", dir.root(), source))?;
    let writer =
        WriterOptions { on_fatal: environment.on_fatal, fault_injection: options.fault_injection };
    let log =
        SharedLog::start(store, Arc::clone(&hard_state), Arc::clone(&reserve), writer, dir.lock())
            .map_err(|source| {
                io_error("starting the writer thread for", &dir.log_path(), source)
            })?;
    Ok(OpenedDataDir {
        dir,
        hard_state,
        log: Arc::new(log),
        reserve,
        garbage: environment.garbage,
        state_engine,
        wall_clock: environment.wall_clock,
        states,
        damaged,
        groups,
    })
}

/// Separates out the replicas with damaged data. A standalone node starts without a damaged shard,
/// but not without the meta group, nor if a database is missing, as after an incomplete copy.
fn separate_damaged(
    opened: Vec<StateOpenResult>,
    has_others: bool,
) -> Result<(OpenedStates, BTreeMap<ShardId, String>), NodeOpenError> {
    let mut states = Vec::new();
    let mut damaged = BTreeMap::new();
    for (shard, opened) in opened {
        let is_present_shard =
            |path: &Path| shard != ShardId::META && path.join("CURRENT").exists();
        let cause = match opened {
            Ok(state) => {
                states.push((shard, state));
                continue;
            }
            Err(NodeOpenError::Damaged { path, what, .. })
                if has_others || is_present_shard(&path) =>
            {
                format!("{} is damaged: {what}", path.display())
            }
            // Errors such as wrong permissions need an operator.
            Err(error) if has_others && error.is_disk_error() => error.to_string(),
            Err(error) => return Err(error),
        };
        tracing::error!(%shard, cause, "cannot open the tables of this node's replica");
        damaged.insert(shard, cause);
    }
    Ok((states, damaged))
}

/// True if the tables lack purged entries. RocksDB opens an earlier state without an error if the
/// end of its manifest is lost.
pub(super) fn is_behind_log(
    log: &dyn RaftLogStore,
    shard: ShardId,
    state: &GroupStateStore,
) -> bool {
    let purged = log.read_record(log_group_id(shard), RaftLogRecordKey::LastPurged);
    let purged = purged.and_then(|bytes| decode_log_id(&bytes).ok());
    purged.is_some_and(|purged| state.applied_index() < purged.index)
}

/// Removes the replicas that can run log-only from `damaged`, and returns their states.
fn take_log_only(
    damaged: &mut BTreeMap<ShardId, String>,
    engine: &Arc<dyn StateStoreEngine>,
    dir: &DataDir,
    log: &dyn RaftLogStore,
    groups: &BTreeMap<ShardId, GroupHardState>,
) -> OpenedStates {
    let mut states = Vec::new();
    damaged.retain(|shard, cause| {
        let hard_state = groups.get(shard).copied().unwrap_or_default();
        let fits_log = |state: &GroupStateStore| {
            let checked = check_state(log, &dir.log_path(), *shard, hard_state, state, true);
            checked.is_ok_and(|writes| writes.is_empty())
        };
        let state = log_only_state(engine, dir, log, *shard, cause.clone());
        let Some(state) = state.filter(fits_log) else {
            return true;
        };
        states.push((*shard, state));
        false
    });
    states
}

/// Returns the state with which a replica runs log-only; `None` if its membership is unknown.
pub(super) fn log_only_state(
    engine: &Arc<dyn StateStoreEngine>,
    dir: &DataDir,
    log: &dyn RaftLogStore,
    shard: ShardId,
    cause: String,
) -> Option<GroupStateStore> {
    let (flushed, path) = (AppliedState::recorded_in(log, shard)?, dir.group_path(shard));
    Some(GroupStateStore::without_tables(engine, &path, shard, flushed, cause))
}

/// Minimum number of groups assumed when dividing up memory and file descriptors, because a node
/// with few replicas may soon get more.
const EXPECTED_GROUPS_MIN: usize = 9;

/// Returns RocksDB, or the engine that replaces it in a simulation.
pub(super) fn default_engine(
    dir: &DataDir,
    block_cache_bytes: usize,
    write_buffer_bytes: usize,
    groups: usize,
    table_bytes_per_second: Option<i64>,
) -> Result<Arc<dyn StateStoreEngine>, NodeOpenError> {
    if let Some(simulated) = TABLE_ENGINE.get() {
        return Ok(Arc::clone(simulated));
    }
    let mut engine = RocksDbEngine::new(block_cache_bytes, write_buffer_bytes, groups, &dir.lock())
        .map_err(|error| NodeOpenError::Options(format!("cannot initialize RocksDB: {error}")))?;
    if let Some(bytes_per_second) = table_bytes_per_second {
        engine.limit_write_rate(bytes_per_second);
    }
    Ok(Arc::new(engine))
}

fn open_states(
    engine: &Arc<dyn StateStoreEngine>,
    dir: &DataDir,
    groups: &BTreeMap<ShardId, GroupHardState>,
) -> Result<Vec<StateOpenResult>, NodeOpenError> {
    let groups: Vec<_> = groups.iter().collect();
    // The first startup syncs a dozen files per group. Opening several groups in parallel hides the
    // disk latency.
    let each = groups.len().div_ceil(OPENERS_MAX).max(1);
    let opened = std::thread::scope(|scope| {
        let openers: Vec<_> = groups
            .chunks(each)
            .map(|chunk| {
                scope.spawn(move || {
                    let open = |(shard, group): &(&ShardId, &GroupHardState)| {
                        // The state is created before the group's first vote.
                        let mode = match group.vote {
                            None => OpenMode::CreateIfMissing,
                            Some(_) => OpenMode::Existing,
                        };
                        (**shard, open_state(engine, dir, **shard, mode))
                    };
                    chunk.iter().map(open).collect::<Vec<_>>()
                })
            })
            .collect();
        openers.into_iter().map(|opener| opener.join()).collect::<Vec<_>>()
    });
    let mut states = Vec::new();
    for chunk in opened {
        let panicked = |panic: Box<dyn std::any::Any + Send>| {
            NodeOpenError::Options(format!(
                "opening a group panicked: {}",
                crate::panic_message(&*panic)
            ))
        };
        states.extend(chunk.map_err(panicked)?);
    }
    Ok(states)
}

/// Opens a replica's state. If it is damaged and there is no other replica, opens the part that is
/// intact.
pub(super) fn open_state(
    engine: &Arc<dyn StateStoreEngine>,
    dir: &DataDir,
    shard: ShardId,
    mode: OpenMode,
) -> Result<GroupStateStore, NodeOpenError> {
    let path = dir.group_path(shard);
    let state = match GroupStateStore::open(engine, &path, shard, mode) {
        Err(error @ NodeOpenError::Damaged { .. }) => {
            let intact = GroupStateStore::open(engine, &path, shard, OpenMode::Damaged);
            let own = dir.identity().node_id;
            let is_sole =
                |state: &GroupStateStore| state.applied().membership.voter_ids().eq([own]);
            let Some(state) = intact.ok().filter(is_sole) else {
                return Err(error);
            };
            tracing::error!(%shard, %error, "the group's only replica is damaged; serving the data that is intact");
            state
        }
        opened => opened?,
    };
    if let Err(error) = quarantine_replaced(dir, shard, &state) {
        tracing::warn!(%shard, %error, "cannot quarantine the damaged tables yet");
    } else if let Err(error) = state.remove_leftovers() {
        tracing::warn!(%shard, %error, "cannot delete the files of earlier snapshots yet");
    }
    Ok(state)
}

/// Moves the tables that a rebuild has replaced to the quarantine.
fn quarantine_replaced(
    dir: &DataDir,
    shard: ShardId,
    state: &GroupStateStore,
) -> std::io::Result<()> {
    let marker = state.rebuilt_marker();
    if !marker.try_exists()? {
        return Ok(());
    }
    for folder in state.replaced_folders()? {
        dir.quarantine_tables(shard, &folder).map_err(std::io::Error::other)?;
    }
    std::fs::remove_file(marker)
}

/// Opens the log after checking it against the state stores and the hard state.
fn open_log(
    engine: &RaftEngineOptions,
    dir: &DataDir,
    open: LogStoreOpener,
    states: &[(ShardId, GroupStateStore)],
    hard_state: &HardStateGuard,
    has_others: bool,
) -> Result<Arc<dyn RaftLogStore>, NodeOpenError> {
    let path = dir.log_path();
    let failed = |error: RaftLogError| match error.is_corruption() {
        true => damage_error(&path, error.to_string()),
        false => io_error("opening", &path, std::io::Error::other(error)),
    };
    let (files, initial_writes) = check_log_files(dir, states, hard_state)?;
    let reads_all = files.damaged_entries.is_some();
    let check = |log: &dyn RaftLogStore| {
        // In a cluster, tables that are behind the log are rebuilt, and the log is kept.
        let states = states
            .iter()
            .filter(|(shard, state)| !has_others || !is_behind_log(log, *shard, state));
        check_groups(log, &path, states, hard_state, reads_all)
    };
    let mut previewed = None;
    if files.torn_bytes > 0 {
        let preview = files.open_preview(&path, engine).map_err(failed)?;
        previewed = Some(check(&preview)?);
        tracing::info!(
            torn_bytes = files.torn_bytes,
            "truncating a torn write that a crash left at the end of the Raft log; it was never acknowledged"
        );
        files.truncate_torn_writes()?;
    }
    let log = open(&path, engine).map_err(failed)?;
    if !initial_writes.is_empty() {
        log.write_synced(&initial_writes).map_err(failed)?;
    }
    let compactions = match previewed {
        Some(compactions) => compactions,
        None => check(&*log)?,
    };
    // Modify the log only now that all checks have passed.
    if !compactions.is_empty() {
        log.write_synced(&compactions).map_err(failed)?;
    }
    Ok(log)
}

/// Checks the log files. If the log is damaged but not needed, discards it and returns the initial
/// writes for a new one.
fn check_log_files(
    dir: &DataDir,
    states: &[(ShardId, GroupStateStore)],
    hard_state: &HardStateGuard,
) -> Result<(LogFilesReport, Vec<RaftLogWrite>), NodeOpenError> {
    let checked = check_files(&dir.log_path());
    let is_intact = matches!(&checked, Ok(report) if report.torn_bytes == 0);
    let initial_writes = match dir.read_clean_stop(hard_state.generation()) {
        Some(CleanStop::Log) if is_intact => None,
        Some(_) => initial_log_writes(states, hard_state),
        None => None,
    };
    let Some(initial_writes) = initial_writes else {
        return Ok((checked?, Vec::new()));
    };
    let cause = checked.err().map(|error| error.to_string());
    tracing::error!(
        cause,
        "the Raft log is damaged, but the databases contain all of its entries; creating a new log"
    );
    dir.discard_log(hard_state.generation())?;
    Ok((LogFilesReport::default(), initial_writes))
}

/// Checks each group's log against its state store and the hard state, and returns the writes
/// needed to compact it.
fn check_groups<'a>(
    log: &dyn RaftLogStore,
    path: &Path,
    states: impl Iterator<Item = &'a (ShardId, GroupStateStore)>,
    hard_state: &HardStateGuard,
    reads_all: bool,
) -> Result<Vec<RaftLogWrite>, NodeOpenError> {
    let groups = hard_state.content().groups;
    let mut compactions = Vec::new();
    for (shard, state) in states {
        let hard_state = groups.get(shard).copied().unwrap_or_default();
        compactions.extend(check_state(log, path, *shard, hard_state, state, reads_all)?);
    }
    Ok(compactions)
}

/// Like [`check_groups`], for one group.
pub(super) fn check_state(
    log: &dyn RaftLogStore,
    path: &Path,
    shard: ShardId,
    hard_state: GroupHardState,
    state: &GroupStateStore,
    reads_all: bool,
) -> Result<Vec<RaftLogWrite>, NodeOpenError> {
    let evidence = GroupEvidence { shard, hard_state, applied: state.applied().log_id };
    let compaction = check_group(log, path, &evidence, reads_all)?;
    Ok(compaction.iter().flat_map(LogCompaction::log_writes).collect())
}

/// Returns the initial writes (votes and applied positions) for a log that starts after the entries
/// in the state stores, such as after a restore or when replacing a damaged log. Returns `None` if
/// the hard state is ahead of the state stores. When replacing a damaged log, the writes are valid
/// only after a clean shutdown.
pub(super) fn initial_log_writes(
    states: &[(ShardId, GroupStateStore)],
    hard_state: &HardStateGuard,
) -> Option<Vec<RaftLogWrite>> {
    let content = hard_state.content();
    if states.len() != content.groups.len() {
        return None;
    }
    let mut writes = Vec::new();
    for (shard, state) in states {
        let group_state = content.groups.get(shard)?;
        let applied = state.applied().log_id;
        if applied.as_ref().map(log_position) < group_state.last_durable {
            return None;
        }
        let records = [
            (
                RaftLogRecordKey::Vote,
                group_state.vote.map(|vote| encode_vote(&from_saved_vote(vote))),
            ),
            (RaftLogRecordKey::LastPurged, applied.as_ref().map(encode_log_id)),
        ];
        let group = log_group_id(*shard);
        writes.extend(records.into_iter().filter_map(|(key, value)| {
            let value = value?;
            Some(RaftLogWrite::PutRecord { group, key, value })
        }));
    }
    Some(writes)
}

/// Copies all votes from the log to the hard state file. A crash may have occurred between the two
/// writes, and the vote is binding from now on, so it must outlive the replica.
fn save_votes(
    dir: &DataDir,
    log: &dyn RaftLogStore,
    hard_state: &HardStateGuard,
) -> Result<(), NodeOpenError> {
    let mut votes = Vec::new();
    for shard in hard_state.content().groups.into_keys() {
        if let Some(bytes) = log.read_record(log_group_id(shard), RaftLogRecordKey::Vote) {
            let vote = decode_vote(&bytes)
                .map_err(|error| damage_error(&dir.log_path(), error.to_string()))?;
            votes.push((shard, to_saved_vote(&vote)));
        }
    }
    let saved = hard_state.raise_votes(&votes);
    saved.map_err(|source| io_error("writing", &dir.hard_state_path(), source))
}
