//! The history in the tables that a node has given up, which its own server merges.

use std::{
    collections::{BTreeMap, HashSet},
    path::Path,
};

use mailrook_admin_api::{AdminClient, AdminRequest};
use mailrook_admin_host::RestoreMonitor;
use mailrook_backup::{BackupCatalog, timeline_of};
use mailrook_cluster::ImportPosition;
use mailrook_config::Config;
use mailrook_kv::{KeySpace, KvError, ScanDirection};
use mailrook_mailbox::{
    account_digest, cold::find_cold_part, serves_account, stored_messages::accounts,
};
use mailrook_recovery::{ForkCause, HistoryMerger, MergeOutcome, ReturnedState, ReturnedTables};
use mailrook_restore::{
    account_state::DirectoryState,
    admin_connection::AdminConnection,
    error::{RestoreError, damaged, failed},
    source::{EntryVisitor, GroupSource, RecordVisitor},
};
use mailrook_store_api::meta::AccountRecord;
use mailrook_types::{ShardId, Timestamp};
use parking_lot::Mutex;

use crate::{
    MergeReport, backup,
    history::{ForkPoint, History, Merge},
};

/// Merges a returned node's tables through its own admin socket.
pub struct TableMerger {
    config: Config,
    /// Result of the attempts so far.
    report: Mutex<MergeReport>,
}

/// Tables, read like a backup whose snapshots are followed by no log.
pub(crate) struct Tables<'a>(pub BTreeMap<ShardId, ReturnedState<'a>>);

impl TableMerger {
    /// Creates the merger of the server with this configuration.
    pub fn new(config: Config) -> TableMerger {
        TableMerger { config, report: Mutex::default() }
    }

    /// Forgets the histories in the backup of which these tables had every entry.
    fn forget_backups(
        &self,
        server: &AdminConnection,
        tables: &Tables<'_>,
    ) -> Result<(), RestoreError> {
        let (histories, _) = server.histories()?;
        let status =
            (!histories.is_empty()).then(|| server.send(AdminRequest::status())).transpose()?;
        let Some(own) = status.and_then(|status| status.backup) else { return Ok(()) };
        let access =
            mailrook_backup_service::configured_access(&self.config.backup).map_err(failed)?;
        let target = mailrook_backup_service::target(&own.to, &access).map_err(failed)?;
        let catalog = BackupCatalog::open(&target)?;
        let (snapshots, held) = (catalog.snapshots()?, catalog.abandoned_ends()?);
        // After a rollback, other entries may have the same positions.
        for history in histories.iter().filter(|history| !held.contains(&history.end_ms)) {
            let mut is_merged = true;
            for shard in history.forks.keys() {
                let ends = catalog.timeline_ends(shard.0, &snapshots)?;
                let Some(own) = tables.0.get(shard).map(|of| of.position) else { return Ok(()) };
                // The history of an earlier takeover is on another timeline.
                let end = ends.iter().rfind(|end| end.time_ms <= history.end_ms);
                is_merged &= end.is_none_or(|end| {
                    end.timeline() == timeline_of(own.term)
                        && (end.term, end.index) <= (own.term, own.index)
                });
            }
            if is_merged {
                backup::forget(server, &target, history.end_ms)?;
            }
        }
        Ok(())
    }
}

impl HistoryMerger for TableMerger {
    fn merge(
        &self,
        groups: &ReturnedTables<'_>,
        cause: ForkCause,
        progress: &Path,
    ) -> Result<MergeOutcome, String> {
        let server = &AdminConnection::new(AdminClient::new(&self.config.admin.socket));
        let end = &Tables(groups.iter().map(|(shard, of)| (*shard, of.end)).collect());
        let state =
            &Tables(groups.iter().filter_map(|(shard, of)| Some((*shard, of.fork?))).collect());
        let forks = state.0.iter().map(|(shard, fork)| {
            let is_end = fork.position == end.0[shard].position;
            let has_only_queue =
                *shard != ShardId::META && accounts(fork.view).is_ok_and(|all| all.is_empty());
            let time = Timestamp(fork.position.time_ms);
            (*shard, ForkPoint { state, time, is_end, has_only_queue })
        });
        // Without a fork, all of the site's grants that these tables lack count as revoked.
        let shared = if state.0.contains_key(&ShardId::META) { state } else { end };
        let history = History {
            end,
            forks: forks.collect(),
            shared_until: shared.0.get(&ShardId::META).map(|of| Timestamp(of.position.time_ms)),
            has_changed: &|account| match end.digest(account) {
                Some(now) => Some(now) != state.digest(account),
                None => cause == ForkCause::Takeover || end.0.contains_key(&account.shard),
            },
            removed_node: None,
        };
        let merge =
            Merge { server, observer: &RestoreMonitor::new("", None), is_pending: &|| Ok(true) };
        let report = &mut *self.report.lock();
        report.progress = Some(progress.to_owned());
        let merged = merge.run(&history, report);
        let is_revert = cause == ForkCause::Revert;
        match merged.and_then(|()| if is_revert { end.report_unowned(report) } else { Ok(()) }) {
            // Without the directory, no mail can be matched to an account.
            Err(RestoreError::Damaged(why)) => {
                report.problems.insert(format!(
                    "mail and revocations, because the directory is damaged: {why}"
                ));
                report.incomplete.extend(groups.keys());
            }
            merged => merged.map_err(|error| error.to_string())?,
        }
        // After a revert, the backup knows the fork, and so has more to give.
        if report.is_complete() && cause == ForkCause::Takeover {
            // After an error, `status` goes on asking for the key.
            drop(self.forget_backups(server, end));
        }
        Ok(MergeOutcome { left: report.lines(), damaged: report.incomplete.clone() })
    }
}

impl Tables<'_> {
    /// Reports the accounts that a shard serves, but the directory places elsewhere or lacks. That may be
    /// older than the shard, whose tables must then stay.
    fn report_unowned(&self, report: &mut MergeReport) -> Result<(), RestoreError> {
        let records = DirectoryState::salvage(self, |directory| directory.accounts())?;
        let owned: HashSet<_> = records.iter().map(|record| (record.shard, record.id)).collect();
        for (shard, state) in self.0.iter().filter(|(shard, _)| **shard != ShardId::META) {
            for id in accounts(state.view).map_err(damaged)? {
                if !owned.contains(&(*shard, id))
                    && serves_account(state.view, id).map_err(damaged)?
                {
                    report
                        .problems
                        .insert(format!("mail of the unknown account {id} on shard {shard}"));
                    report.incomplete.insert(*shard);
                }
            }
        }
        Ok(())
    }

    /// Digest of all of an account's records.
    pub(crate) fn digest(&self, account: &AccountRecord) -> Option<[u8; 32]> {
        account_digest(self.0.get(&account.shard)?.view, account.id).ok()
    }

    fn group(&self, shard: ShardId) -> Result<&ReturnedState<'_>, RestoreError> {
        self.0
            .get(&shard)
            .ok_or_else(|| damaged(format!("the tables of group {shard} do not open")))
    }
}

impl GroupSource for Tables<'_> {
    fn shards(&self) -> Vec<ShardId> {
        self.0.keys().copied().collect()
    }

    fn position(&self, shard: ShardId) -> Result<ImportPosition, RestoreError> {
        Ok(self.group(shard)?.position)
    }

    fn visit_records(
        &self,
        shard: ShardId,
        space: KeySpace,
        (start, end): (&[u8], &[u8]),
        visit: RecordVisitor<'_>,
    ) -> Result<(), RestoreError> {
        self.group(shard)?
            .view
            .scan(space, start, end, ScanDirection::Forward, visit)
            .map_err(damaged)
    }

    fn bodies(
        &self,
        shard: ShardId,
        keys: &[Vec<u8>],
    ) -> Result<Vec<Option<Vec<u8>>>, RestoreError> {
        let view = self.group(shard)?.view;
        let read = |key: &Vec<u8>| match view.get(KeySpace::Body, key) {
            // An outage of the cold tier is no damage.
            Err(KvError::Engine(cause)) if matches!(find_cold_part(view, key), Ok(Some(_))) => {
                Err(RestoreError::Unavailable(cause))
            }
            value => Ok(value.ok().flatten()),
        };
        keys.iter().map(read).collect()
    }

    fn visit_entries(
        &self,
        _: ShardId,
        _: ImportPosition,
        _: EntryVisitor<'_>,
    ) -> Result<(), RestoreError> {
        Ok(())
    }
}
