//! Results and progress of an LDAP sync.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
};

use mailrook_store_api::StoreError;
use mailrook_types::Address;

/// Maximum number of changes listed in a report. The totals also count those that are not listed.
pub const CHANGES_LISTED_MAX: usize = 1000;
/// Maximum number of problems listed in a report. The total also counts those that are not listed.
pub const PROBLEMS_LISTED_MAX: usize = 1000;

/// Result of one LDAP sync.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SyncReport {
    /// Outcome of the sync.
    pub outcome: Outcome,
    /// URL of the server that listed the entries.
    pub server: String,
    /// Number of users that the server listed.
    pub users: u64,
    /// Number of groups that the server listed.
    pub groups: u64,
    /// Number of entries without an address in a local domain.
    pub skipped: u64,
    /// Number of changes of each kind.
    pub counts: BTreeMap<ChangeKind, u64>,
    /// The first [`CHANGES_LISTED_MAX`] changes; disabled accounts come first.
    pub changes: Vec<Change>,
    /// Number of changes that a stopped sync applied, or in a dry run would apply.
    pub applied_count: u64,
    /// The first [`CHANGES_LISTED_MAX`] of those changes.
    pub applied: Vec<Change>,
    /// Number of problems.
    pub problem_count: u64,
    /// The first [`PROBLEMS_LISTED_MAX`] problems.
    pub problems: Vec<Problem>,
}

/// Outcome of a sync. The report lists only applied changes, except for a dry run or a stopped
/// sync.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Outcome {
    /// All changes were made, except those reported as problems.
    #[default]
    Completed,
    /// The sync held back changes; holds the reason. The report's `changes` are those that `force`
    /// would make, and `applied` has the others.
    Stopped(String),
    /// The source or the store failed. The changes that were in progress may have been made too.
    Failed(String),
    /// The directory was changed meanwhile, usually by another run. A new run completes the work.
    Superseded,
}

/// Change to an account or an alias.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Change {
    /// Type of the change.
    pub kind: ChangeKind,
    /// Address of the account or alias.
    pub subject: Address,
    /// Human-readable details of the change; may be empty.
    pub detail: String,
}

/// Type of a [`Change`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ChangeKind {
    /// An account was created.
    AccountAdded,
    /// A local account was linked to an LDAP entry.
    AccountAdopted,
    /// An account was renamed to its LDAP entry's new address.
    AccountRenamed,
    /// An account whose entry is no longer in LDAP was renamed, because another entry now has its
    /// address.
    AccountDisplaced,
    /// An account was disabled.
    AccountDisabled,
    /// An account was enabled again.
    AccountEnabled,
    /// An account's name, login names, quota or app passwords changed.
    AccountUpdated,
    /// A secondary address was added.
    AliasAdded,
    /// A local alias was linked to an LDAP entry.
    AliasAdopted,
    /// A secondary address was pointed back at the account or group of its LDAP entry.
    AliasUpdated,
    /// A secondary address was removed.
    AliasRemoved,
    /// The alias of a group was created.
    GroupAdded,
    /// A local alias became the alias of a group.
    GroupAdopted,
    /// A group's alias was renamed to its LDAP entry's new address.
    GroupRenamed,
    /// A group's members, senders or name changed.
    GroupUpdated,
    /// A group lost its last member, and keeps its address.
    GroupEmptied,
    /// The alias of a group that is no longer in LDAP was removed.
    GroupRemoved,
    /// An account or alias was unlinked from LDAP and is now managed locally.
    Unlinked,
}

impl ChangeKind {
    /// Returns the name of the change type, as used in JSON and logs.
    pub fn name(self) -> &'static str {
        match self {
            ChangeKind::AccountAdded => "account_added",
            ChangeKind::AccountAdopted => "account_adopted",
            ChangeKind::AccountRenamed => "account_renamed",
            ChangeKind::AccountDisplaced => "account_displaced",
            ChangeKind::AccountDisabled => "account_disabled",
            ChangeKind::AccountEnabled => "account_enabled",
            ChangeKind::AccountUpdated => "account_updated",
            ChangeKind::AliasAdded => "alias_added",
            ChangeKind::AliasAdopted => "alias_adopted",
            ChangeKind::AliasUpdated => "alias_updated",
            ChangeKind::AliasRemoved => "alias_removed",
            ChangeKind::GroupAdded => "group_added",
            ChangeKind::GroupAdopted => "group_adopted",
            ChangeKind::GroupRenamed => "group_renamed",
            ChangeKind::GroupUpdated => "group_updated",
            ChangeKind::GroupEmptied => "group_emptied",
            ChangeKind::GroupRemoved => "group_removed",
            ChangeKind::Unlinked => "unlinked",
        }
    }
}

/// Conflict, unusable entry or failed change.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    /// Distinguished name or address that the problem concerns, unescaped.
    pub subject: String,
    /// Cause, and the remedy if there is one.
    pub text: String,
}

impl Problem {
    pub(crate) fn new(subject: impl ToString, text: impl Into<String>) -> Problem {
        Problem { subject: subject.to_string(), text: text.into() }
    }
}

impl SyncReport {
    pub(crate) fn add_changes(&mut self, changes: Vec<Change>) {
        for change in changes {
            *self.counts.entry(change.kind).or_default() += 1;
            if self.changes.len() < CHANGES_LISTED_MAX {
                self.changes.push(change);
            }
        }
    }

    /// Moves the changes so far to `applied`, and lists the held-back ones in their place.
    pub(crate) fn hold_back(&mut self, changes: impl IntoIterator<Item = Change>) {
        self.applied_count = std::mem::take(&mut self.counts).into_values().sum();
        self.applied = std::mem::take(&mut self.changes);
        self.add_changes(Vec::from_iter(changes));
    }

    pub(crate) fn add_problem(&mut self, problem: Problem) {
        self.problem_count += 1;
        if self.problems.len() < PROBLEMS_LISTED_MAX {
            self.problems.push(problem);
        }
    }

    /// Records the outcome of a sync that ended early.
    pub(crate) fn ended(mut self, result: Result<(), Outcome>) -> SyncReport {
        self.outcome = result.err().unwrap_or_default();
        self
    }
}

impl From<StoreError> for Outcome {
    fn from(error: StoreError) -> Outcome {
        Outcome::Failed(error.to_string())
    }
}

/// Progress of a run, which other tasks can read.
#[derive(Debug, Default)]
pub struct Progress {
    done: AtomicU64,
    planned: AtomicU64,
}

impl Progress {
    /// Returns the completed and total number of steps. Both are 0 until the plan exists.
    pub fn get(&self) -> (u64, u64) {
        let load = |count: &AtomicU64| count.load(Ordering::Relaxed);
        (load(&self.done), load(&self.planned))
    }

    pub(crate) fn begin(&self, planned: usize) {
        self.done.store(0, Ordering::Relaxed);
        self.planned.store(planned as u64, Ordering::Relaxed);
    }

    pub(crate) fn advance(&self, steps: usize) {
        self.done.fetch_add(steps as u64, Ordering::Relaxed);
    }
}
