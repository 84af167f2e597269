//! Replays one account's Raft log commands on top of its records from a snapshot.

use std::ops::ControlFlow;

use mailrook_cluster::{ImportPosition, ImportedEntry};
use mailrook_kv::{ApplyError, KvError, ReadView, StateMachine, StateView, WriteOverlay};
use mailrook_mailbox::{AccountReplay, ShardStateMachine, begin_partial_replay, finish_purges};
use mailrook_store_api::{
    default_mailboxes,
    shard::{
        AccountAdminOperation, AccountOperation, QuotaLimit, ShardCommand, ShardReply,
        retention_call,
    },
};
use mailrook_types::{AccountId, ShardId, Timestamp};

use super::{
    deletions::Deletions,
    error::RestoreError,
    log_replay::{LogGap, decode, is_addition, visit_additions, visit_until_gap},
    moving_account::LastMove,
    offline_commands::{self, OfflineOperations},
    shard_view::BackupView,
    source::GroupSource,
};

/// Secondary results of replaying an account's Raft log entries, besides its state.
#[derive(Default)]
pub struct ReplayOutcome {
    /// Descriptions of how the replayed state may differ from the original.
    pub problems: Vec<String>,
    pub(super) deletions: Deletions,
    pub(super) last_move: LastMove,
}

/// Replays an account from the snapshot in `base` to the source's target time.
pub(super) fn replay_account(
    source: &dyn GroupSource,
    base: &BackupView<'_>,
    view: &mut StateView<'_>,
    (shard, account): (ShardId, AccountId),
    deleted_since: Option<Timestamp>,
) -> Result<ReplayOutcome, RestoreError> {
    let start = source.position(shard)?;
    let mut selection = AccountReplay::new(account);
    let (mut concerned, mut last_index) = (false, start.index);
    let mut note = |entry: ImportedEntry| {
        last_index = last_index.max(entry.index);
        concerned |= decode(&entry)?.is_some_and(|command| selection.note(&command));
        Ok(ControlFlow::Continue(()))
    };
    let gap = visit_until_gap(source, shard, start, &mut note)?;
    if let Some(gap) = &gap {
        visit_additions(source, shard, gap, &mut note)?;
    }
    begin_partial_replay(view).map_err(|error| base.explain(error))?;
    // The shard's own record has only cleanup state and counters.
    base.take_damage();
    let mut replay = Replay {
        base,
        account,
        selection,
        deleted_since,
        position: start,
        last_index,
        adds_only: false,
        outcome: ReplayOutcome::default(),
    };
    let mut gap = gap;
    if concerned {
        let second =
            visit_until_gap(source, shard, start, &mut |entry| replay.apply(view, &entry))?;
        gap = second.or(gap);
    }
    if let Some(gap) = &gap {
        replay.enter_gap(view, gap)?;
        if concerned {
            visit_additions(source, shard, gap, &mut |entry| replay.apply(view, &entry))?;
        }
    }
    replay.outcome.last_move = LastMove::unfence(view, account, replay.position.time_ms)?;
    replay.finish_purges(view)?;
    Ok(replay.outcome)
}

/// Second pass over the Raft log, which applies the account's commands.
struct Replay<'a> {
    base: &'a BackupView<'a>,
    account: AccountId,
    selection: AccountReplay,
    deleted_since: Option<Timestamp>,
    position: ImportPosition,
    /// Last Raft log index that the first pass over the log read. The archive may have grown since.
    last_index: u64,
    /// True once a command is missing from the archived log. From then on, only commands that add
    /// data are replayed.
    adds_only: bool,
    outcome: ReplayOutcome,
}

impl Replay<'_> {
    fn apply(
        &mut self,
        view: &mut StateView<'_>,
        entry: &ImportedEntry,
    ) -> Result<ControlFlow<()>, RestoreError> {
        if entry.index > self.last_index {
            return Ok(ControlFlow::Break(()));
        }
        self.position.index = entry.index;
        self.position.time_ms =
            ShardStateMachine.log_time_at(self.position.time_ms, entry.time_ms, &entry.command);
        if let Some(command) = decode(entry)?
            && (!self.adds_only || is_addition(&command))
            && let Some(selected) = self.selection.select(&command, &entry.command)
        {
            let selected = match self.adds_only.then(|| ShardCommand::decode(&selected)) {
                Some(Ok(selected)) => selected.into_salvage().encode().into(),
                _ => selected,
            };
            self.apply_command(view, &command, &selected)?;
        }
        Ok(ControlFlow::Continue(()))
    }

    fn apply_command(
        &mut self,
        view: &mut StateView<'_>,
        command: &ShardCommand,
        encoded: &[u8],
    ) -> Result<(), RestoreError> {
        let time = Timestamp(self.position.time_ms);
        let mut damage = None;
        match offline_commands::execute(&*view, time.0, encoded) {
            Ok((reply, writes)) => {
                let is_watched = self.deleted_since.is_some_and(|since| since <= time);
                match command {
                    ShardCommand::Account(command)
                        if self.deleted_since.is_some()
                            && command.account == self.account
                            && matches!(reply, ShardReply::Account(Ok(_))) =>
                    {
                        self.outcome.deletions.record_rename(&*view, command)?;
                        if is_watched {
                            self.outcome.deletions.record(&*view, command, &writes, time)?;
                        }
                    }
                    ShardCommand::MoveAccount(command)
                        if is_watched
                            && command.account == self.account
                            && self.outcome.problems.is_empty() =>
                    {
                        self.outcome.problems.push(format!(
                            "the account moved between shards at {}; for mail deleted before that, run this again with an earlier --at",
                            time.rfc3339()
                        ));
                    }
                    _ => {}
                }
                offline_commands::commit(view, writes);
            }
            Err(ApplyError::Kv(KvError::Damaged(cause))) => damage = Some(cause),
            Err(error) => return Err(self.base.explain(error)),
        }
        // A command that read a damaged record may have had a different result than on the server.
        match self.base.take_damage().or(damage) {
            Some(cause) => {
                let position = self.position;
                self.enter_gap(view, &LogGap { position, cause })
            }
            None => Ok(()),
        }
    }

    /// Turns the latest deletions into kept mail, which the ticks did on the server.
    fn finish_purges(&mut self, view: &mut StateView<'_>) -> Result<(), RestoreError> {
        let (account, time_ms) = (self.account, self.position.time_ms);
        let state = offline_commands::read_shard(&*view, time_ms, retention_call::state(account));
        if !matches!(state, Ok(Some(state)) if state.version > 0) {
            return Ok(());
        }
        let mut purged = WriteOverlay::new(&*view as &dyn ReadView);
        match finish_purges(&mut purged, time_ms, account).map(|()| purged.into_batch()) {
            Ok(writes) => offline_commands::commit(view, writes),
            Err(KvError::Damaged(cause)) => {
                self.outcome.problems.push(format!("kept mail may be missing: {cause}"));
            }
            Err(error) => return Err(self.base.explain(error)),
        }
        Ok(())
    }

    /// Switches to replaying only commands that add data, after a gap in the log.
    fn enter_gap(&mut self, view: &mut StateView<'_>, gap: &LogGap) -> Result<(), RestoreError> {
        if std::mem::replace(&mut self.adds_only, true) {
            return Ok(());
        }
        self.outcome.problems.push(gap.account_text());
        let time_ms = gap.position.time_ms;
        // The account's records or its creation may be lost. An existing account stays as it is.
        // The shard refuses this only for a removed or moved account, which must not come back.
        let create = AccountOperation::Account(AccountAdminOperation::Create {
            mailboxes: default_mailboxes(),
            quota: QuotaLimit::default(),
        });
        let create = OfflineOperations::new(time_ms).command(self.account, create);
        offline_commands::apply(view, time_ms, &create.request)?;
        // Skip ahead, because clients may have seen the next UIDs on other messages.
        offline_commands::apply(view, time_ms, &ShardCommand::SkipNumbers)?;
        Ok(())
    }
}
