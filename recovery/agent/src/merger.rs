//! Interface to the merge of a returned node's mail and revocations into the running cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use mailrook_cluster::ImportPosition;
use mailrook_kv::ReadView;
use mailrook_types::ShardId;

/// Merges the history that this node has given up.
pub trait HistoryMerger: Send + Sync + 'static {
    /// Adds to the cluster what the tables have gained since the fork. The call blocks, and is
    /// repeated after an error or a crash, even one that follows its success. It must return once the
    /// server stops answering, because the open tables keep the data directory locked. `progress` is
    /// an existing private directory, which is deleted after the merge.
    ///
    /// # Errors
    /// Returns the cause, for `status`. Damage is no error: it belongs in the outcome.
    fn merge(
        &self,
        tables: &ReturnedTables<'_>,
        cause: ForkCause,
        progress: &Path,
    ) -> Result<MergeOutcome, String>;
}

/// Reason why the site has gone on without a node's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ForkCause {
    /// Another node took over, so both histories may have run at the same time.
    Takeover,
    /// Reverted nodes have served after its end. No fork is known, and the node has kept the groups that
    /// they have not changed.
    Revert,
}

/// Groups of the history that this node has given up, without those whose tables do not open. That may
/// be the meta group.
pub type ReturnedTables<'a> = BTreeMap<ShardId, ReturnedGroup<'a>>;

/// One group of that history.
#[derive(Clone, Copy)]
pub struct ReturnedGroup<'a> {
    /// Last state that both histories share: all of the meta group, and at least the
    /// [outline](mailrook_mailbox::read_outline) of a shard. `None` for a shard that was created
    /// later, or if the record of the fork is lost.
    pub fork: Option<ReturnedState<'a>>,
    /// State after the whole log, with bodies. A read of a cold part waits for the tier, and may
    /// fail with [`KvError::Engine`](mailrook_kv::KvError::Engine), which is no damage.
    pub end: ReturnedState<'a>,
}

/// State of a group at one entry of its log.
#[derive(Clone, Copy)]
pub struct ReturnedState<'a> {
    /// Its records.
    pub view: &'a dyn ReadView,
    /// The entry, and the log time.
    pub position: ImportPosition,
}

/// Result of a merge that has done all that it can.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MergeOutcome {
    /// One line for each thing that was not merged. `status` shows them until they are dismissed.
    pub left: Vec<String>,
    /// Groups with unreadable records. Their tables are quarantined instead of reused.
    pub damaged: BTreeSet<ShardId>,
}

/// Start of a line in [`MergeOutcome::left`] that reports a repeated revocation.
pub const REVOKED: &str = "Revoked by the merge: ";

/// Words a line of [`MergeOutcome::left`] so that it needs no heading.
pub fn describe_left(line: &str) -> String {
    if line.starts_with(REVOKED) { line.to_owned() } else { format!("Not merged: {line}") }
}
