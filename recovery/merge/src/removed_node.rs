//! The history in the data directory of a node that the site has removed.
//!
//! No state at the fork is recorded, but a position up to which the site has a group's log may be known.
//! Older mail and accounts were the site's own, and do not return, except on hold in the queue.
//! Revocations are only listed,
//! because a later grant can look the same.

use std::collections::BTreeMap;

use mailrook_backup::ColdStore;
use mailrook_cluster::{FormerTables, ImportPosition, recovery_count};
use mailrook_cold::{ColdView, TierError, read_parts};
use mailrook_kv::ReadView;
use mailrook_mailbox::ColdPart;
use mailrook_recovery::ReturnedState;
use mailrook_restore::{
    admin_connection::AdminConnection, error::RestoreError, observer::RestoreObserver,
};
use mailrook_types::{ShardId, Timestamp};

use crate::{
    MergeReport,
    history::{ForkPoint, History, Merge},
    tables::Tables,
};

const LIMITS: &str = "Revocations are only listed: repeat them by hand. Flags, moves, deletions, renames, shares, forwarding, \
     aliases and settings are not copied. Mail from just before the node was lost may return, even if it was deleted.";

const UNKNOWN_FORK: &str = "It is unknown when the site lost that node, so mail, accounts and legal holds \
     that were removed since MAY RETURN. If the node on which `mailrook recover --lost` was run is down, start it first.";

/// Merge of a removed node's tables.
pub struct RemovedNodeMerge<'a> {
    /// The running site.
    pub server: &'a AdminConnection,
    /// The node's tables, with its whole log applied.
    pub tables: &'a BTreeMap<ShardId, FormerTables>,
    /// Committed entries of the site's history, latest first.
    pub known: &'a [(ShardId, ImportPosition)],
    /// The site's cold tier.
    pub cold: &'a ColdStore,
    /// Receiver of the progress.
    pub observer: &'a dyn RestoreObserver,
}

/// Part of a group's log on the node that the site is sure to have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shared {
    All,
    /// The entries before this log time.
    Before(Timestamp),
    Unknown,
}

impl RemovedNodeMerge<'_> {
    /// Merges the tables, or with `dry_run` only reports what that would do.
    pub fn run(&self, dry_run: bool) -> Result<MergeReport, RestoreError> {
        let fetch = |part: &ColdPart| -> Result<Vec<u8>, TierError> {
            Ok(read_parts(self.cold, &[*part], 0)?.concat())
        };
        let views = Vec::from_iter(self.tables.iter().filter_map(|(shard, tables)| {
            let (store, at) = tables.opened.as_ref().filter(|(_, at)| at.index > 0)?;
            Some((*shard, ColdView { state: &**store as &dyn ReadView, fetch: &fetch }, *at))
        }));
        let mut report = MergeReport { dry_run, is_of_removed_node: true, ..Default::default() };
        let mut end = Tables(BTreeMap::new());
        for (shard, view, position) in &views {
            end.0.insert(*shard, ReturnedState { view, position: *position });
        }
        let Some(directory) = end.0.get(&ShardId::META) else {
            let why = "that node has no readable account directory, so its mail has no owners: try \
                       another lost node, or `mailrook recover --key`";
            return Err(RestoreError::Refused(why.to_owned()));
        };
        let (mut forks, mut times) = (BTreeMap::new(), BTreeMap::new());
        for (shard, _, position) in &views {
            let time = Timestamp(position.time_ms);
            let known = self.known.iter().filter(|of| of.0 == *shard).map(|of| of.1);
            match shared_part(*position, known) {
                Shared::All => {
                    forks.insert(*shard, ForkPoint::new(&end, time, true));
                    times.insert(*shard, time);
                }
                Shared::Before(time) => times.extend([(*shard, time)]),
                Shared::Unknown => report.notes.extend([UNKNOWN_FORK.to_owned()]),
            }
        }
        report.notes.extend((forks.len() < views.len()).then(|| LIMITS.to_owned()));
        for (shard, _) in self.tables.iter().filter(|(_, tables)| tables.is_damaged) {
            report.problems.insert(format!("The damaged part of group {shard}"));
        }
        let last_change = Timestamp(directory.position.time_ms);
        let history = History {
            end: &end,
            shared_until: Some(times.get(&ShardId::META).copied().unwrap_or(last_change)),
            has_changed: &|of| end.0.contains_key(&of.shard) && !forks.contains_key(&of.shard),
            forks: forks.clone(),
            removed_node: Some(times),
        };
        let merge =
            Merge { server: self.server, observer: self.observer, is_pending: &|| Ok(true) };
        merge.run(&history, &mut report).map(|()| report)
    }
}

/// Compares the `end` of a log with the site's `known` entries. Raft orders two positions only if no
/// recovery lies between them.
fn shared_part(end: ImportPosition, mut known: impl Iterator<Item = ImportPosition>) -> Shared {
    match known.find(|site| recovery_count(site.term) == recovery_count(end.term)) {
        Some(site) if (end.term, end.index) <= (site.term, site.index) => Shared::All,
        // Otherwise the log time was rewound.
        Some(site) if site.time_ms <= end.time_ms => Shared::Before(Timestamp(site.time_ms)),
        _ => Shared::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use mailrook_cluster::recovery_term;

    use super::*;

    #[test]
    fn log_is_compared_only_with_a_position_from_before_the_recovery() {
        let at = |term, index, time_ms| ImportPosition { index, term, time_ms };
        let (fork, now) = (at(3, 50, 500), at(recovery_term(3), 90, 900));
        for (end, expected) in [
            (fork, Shared::All),
            (at(3, 40, 400), Shared::All),
            // A deposed leader's last entries were never committed.
            (at(2, 60, 600), Shared::All),
            (at(3, 51, 500), Shared::Before(Timestamp(500))),
            (at(4, 60, 600), Shared::Before(Timestamp(500))),
            (at(4, 60, 100), Shared::Unknown),
        ] {
            assert_eq!(shared_part(end, [now, fork].into_iter()), expected, "{end:?}");
            assert_eq!(shared_part(end, [now].into_iter()), Shared::Unknown, "{end:?}");
        }
    }
}
