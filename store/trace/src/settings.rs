//! Cluster-wide settings for message tracing.

use std::time::Duration;

use mailrook_shared_state::policies::Policy;
use mailrook_store_api::meta::{PolicyKey, PolicyKind, PolicySubject};
use serde::{Deserialize, Serialize};

/// Longest retention of trace events.
pub const RETENTION_DAYS_MAX: u32 = 90;

/// Retention of trace events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceSettings {
    /// Days for which new events are kept; 0 turns tracing off.
    pub retention_days: u32,
}

impl TraceSettings {
    /// Key of the only record.
    pub fn key() -> PolicyKey {
        PolicyKey::of(TraceSettings::KIND, PolicySubject::Site)
    }

    pub(crate) fn retention(self) -> Duration {
        Duration::from_secs(u64::from(self.retention_days) * 86_400)
    }
}

impl Default for TraceSettings {
    /// Keeps events for a week, which is longer than a message stays in the queue.
    fn default() -> TraceSettings {
        TraceSettings { retention_days: 7 }
    }
}

impl Policy for TraceSettings {
    const KIND: PolicyKind = PolicyKind::TRACE_SETTINGS;
}
