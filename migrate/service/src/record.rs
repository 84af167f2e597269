//! Stored state of one account's migration.
//!
//! Invariant: the account is hosted on the server that the [`Phase`] implies, except that it may be
//! *switching* while there is a [`Request`]. A request is cleared only after the account's final
//! server is set, so whoever finds a request also finds every unfinished switch.

use std::time::Duration;

use mailrook_admin_api::{MigrationInfo, MigrationState};
use mailrook_store_api::meta::{BackendSecret, ExternalHome};
use mailrook_types::{AccountId, Address, Timestamp};
use serde::{Deserialize, Serialize};

/// Migration of one account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Migration {
    pub account: AccountId,
    /// Address of the account when a job last claimed the record.
    pub user: Address,
    pub home: ExternalHome,
    /// The user's own password at the back end. Erased when the migration ends.
    pub password: Option<BackendSecret>,
    pub phase: Phase,
    pub request: Option<Request>,
    /// Number of requests so far. A running job stops when this number changes.
    pub request_number: u64,
    /// Number of jobs that have claimed the current request.
    pub attempts: u32,
    /// Fencing token of the last job: a version (home epoch) of the account's back end assignment.
    pub token: u64,
    /// Write counter, which orders the versions of the record.
    pub revision: u64,
    pub started: Timestamp,
    /// End time of the last pass without an error.
    pub synced: Option<Timestamp>,
    pub pause_ms: Option<u64>,
    pub progress: Counts,
    /// Number of items that the last pass could not copy.
    pub failed: u64,
    /// True if [`Findings`] are stored for the account.
    pub has_findings: bool,
    /// Error that ended the last pass.
    pub error: Option<String>,
    /// Reason why the last request was aborted.
    pub aborted: Option<String>,
}

/// Committed stage of a migration. Persisted, so new variants must be added at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Phase {
    Copying,
    Following,
    CutOver { at: Timestamp, until: Timestamp },
    RolledBack,
    Cancelled,
    Finished,
}

/// Work that an administrator has requested. Persisted, so new variants must be added at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Runs a sync pass now.
    Sync,
    Cutover {
        period: Duration,
        force: bool,
    },
    Rollback {
        force: bool,
    },
    Cancel,
    Finish {
        force: bool,
    },
}

/// Progress of the copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Counts {
    pub messages: u64,
    pub messages_total: u64,
    pub bytes: u64,
    pub seconds_left: Option<u64>,
}

/// Descriptions of failed items, and notes. They are kept apart from the record, which must stay
/// small.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Findings {
    /// Failures of the last pass.
    pub failures: Vec<String>,
    /// Notes of all passes.
    pub notes: Vec<String>,
}

impl Phase {
    /// True if this cluster hosts the account in this phase.
    pub fn lives_here(self) -> bool {
        matches!(self, Phase::CutOver { .. } | Phase::Finished)
    }

    pub fn is_final(self) -> bool {
        matches!(self, Phase::RolledBack | Phase::Cancelled | Phase::Finished)
    }
}

impl Migration {
    pub fn new(account: AccountId, user: Address, home: ExternalHome, now: Timestamp) -> Migration {
        Migration {
            account,
            user,
            home,
            password: None,
            phase: Phase::Copying,
            request: None,
            request_number: 0,
            attempts: 0,
            token: 0,
            revision: 0,
            started: now,
            synced: None,
            pause_ms: None,
            progress: Counts::default(),
            failed: 0,
            has_findings: false,
            error: None,
            aborted: None,
        }
    }

    /// True if the migration has ended and no work remains.
    pub fn has_ended(&self) -> bool {
        self.phase.is_final() && self.request.is_none()
    }

    /// True if a forced rollback has left items that may exist only in this cluster.
    pub fn has_leftovers(&self) -> bool {
        self.phase == Phase::RolledBack && self.failed > 0
    }

    /// Describes the items that a forced rollback has left, prefixed with the account's address.
    pub fn leftovers_problem(&self) -> Option<String> {
        let (user, failed) = (&self.user, self.failed);
        let noun = if failed == 1 { "item" } else { "items" };
        self.has_leftovers().then(|| {
            format!(
                "{user}: a forced rollback left {failed} {noun} only in this cluster; save the mail \
                 with `mailrook export --local-copy`, then run `mailrook migrate finish --force \
                 {user}`"
            )
        })
    }

    /// True if a pending request may leave the account in the *switching* state, or may have to end
    /// that state.
    pub fn is_changing(&self) -> bool {
        self.request.is_some_and(|request| request != Request::Sync)
    }

    /// Replaces the pending request with a new one.
    pub fn submit(&mut self, request: Request) {
        self.request = Some(request);
        self.request_number += 1;
        self.attempts = 0;
        self.aborted = None;
    }

    /// State as administrators see it. A cutover or rollback is shown as running until the account is
    /// no longer *switching*.
    pub fn state(&self) -> MigrationState {
        match (self.request, self.phase) {
            (Some(Request::Cutover { .. }), _) => MigrationState::CuttingOver,
            (Some(Request::Rollback { .. }), _) => MigrationState::RollingBack,
            (_, Phase::Copying) => MigrationState::Copying,
            (_, Phase::Following) => MigrationState::Following,
            (_, Phase::CutOver { .. }) => MigrationState::CutOver,
            (_, Phase::RolledBack) => MigrationState::RolledBack,
            (_, Phase::Cancelled) => MigrationState::Cancelled,
            (_, Phase::Finished) => MigrationState::Finished,
        }
    }

    /// Describes the most urgent problem, if there is one.
    pub fn problem(&self) -> Option<String> {
        let failed = (self.failed > 0).then(|| not_copied(self.failed));
        self.aborted.clone().or(self.error.clone()).or(failed)
    }

    pub fn info(&self, findings: Findings) -> MigrationInfo {
        let mut info = MigrationInfo {
            user: self.user.clone(),
            backend: self.home.backend.clone(),
            state: self.state(),
            pending: self.request.is_some(),
            messages: self.progress.messages,
            messages_total: self.progress.messages_total,
            bytes: self.progress.bytes,
            seconds_left: self.progress.seconds_left,
            started: self.started.rfc3339(),
            synced: self.synced.map(Timestamp::rfc3339),
            rollback_until: match self.phase {
                Phase::CutOver { until, .. } => Some(until.rfc3339()),
                _ => None,
            },
            pause_ms: self.pause_ms,
            error: self.error.clone(),
            aborted: self.aborted.clone(),
            failed: self.failed,
            needs_attention: false,
            failures: match self.failed {
                0 => Vec::new(),
                _ => findings.failures,
            },
            notes: findings.notes,
        };
        info.needs_attention = info.has_problem();
        info
    }
}

/// Formats the number of items that could not be copied.
pub(crate) fn not_copied(failed: u64) -> String {
    let noun = if failed == 1 { "item" } else { "items" };
    format!("{failed} {noun} could not be copied")
}
