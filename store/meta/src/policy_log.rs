//! Log of changes to policy records, from which front ends update their caches.
//!
//! The log of a kind is a ring of changed keys. Each entry has the version that the kind had before
//! it, so a reader walks back to its own version. A reader that does not find it reloads the kind.

use serde::{Deserialize, Serialize};

use crate::{PolicyKey, PolicyKind, PolicyRecord};

/// Size of a ring: more than two of the largest commands write, at two entries per replaced record.
pub const POLICY_LOG_ENTRIES: u64 = 4_096;

/// Changes to the records of one kind since an earlier version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyDelta {
    /// Current value of [`PolicyKind::version_setting`].
    pub version: Vec<u8>,
    /// Each changed key once, with its current record; `None` if that was deleted.
    pub records: Vec<(PolicyKey, Option<PolicyRecord>)>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct PolicyLogEntry {
    /// Version of the kind before this entry, as a big-endian number; empty if it had none.
    pub(crate) version_before: Vec<u8>,
    pub(crate) key: PolicyKey,
}

impl PolicyKind {
    /// True if changes of this kind are logged. Adding a kind needs a feature level.
    pub(crate) fn is_logged(self) -> bool {
        self == PolicyKind::RULE
    }
}
