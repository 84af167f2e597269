//! Holds that a bulk release leaves in place, because they have another reason than the one it ends.

use std::collections::BTreeMap;

use mailrook_admin_api::{HoldReason, QueueFilter, QueuedHoldInfo, QueuedHoldKind};
use serde::Serialize;

use crate::output::counted;

pub(super) fn is_hook_hold(hold: &QueuedHoldInfo) -> bool {
    hold.kind == QueuedHoldKind::Hook
}

/// Holds that a change leaves in place.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum SparedHolds {
    #[default]
    Nothing,
    /// Quarantine by hooks.
    Hooks,
    /// Quarantine by hooks and access rules.
    Quarantine,
    /// All that an account's ongoing hold or lockout does not place.
    NotOngoing,
}

impl SparedHolds {
    /// Returns the holds that `queue release` spares if it selects jobs with this filter.
    pub(super) fn by_release(filter: &QueueFilter) -> SparedHolds {
        match (filter.reason, &filter.user) {
            (None, Some(_)) => SparedHolds::Quarantine,
            _ => SparedHolds::Hooks,
        }
    }

    pub(super) fn includes(self, hold: &QueuedHoldInfo) -> bool {
        match self {
            SparedHolds::Nothing => false,
            SparedHolds::Hooks => is_hook_hold(hold),
            SparedHolds::Quarantine => hold.reason == HoldReason::Rule,
            SparedHolds::NotOngoing => match hold.reason {
                HoldReason::Administrator => hold.kind == QueuedHoldKind::Individual,
                reason => reason != HoldReason::SendingLimit,
            },
        }
    }
}

/// Number of jobs that stay held, by reason.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct OtherHolds(BTreeMap<String, u64>);

impl OtherHolds {
    pub(super) fn add(&mut self, reason: HoldReason) {
        *self.0.entry(reason.to_string()).or_default() += 1;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns a line for each reason, to append to the result.
    pub(super) fn text(&self) -> String {
        let mut text = String::new();
        for (reason, count) in &self.0 {
            text += &format!(
                "\n{} held for the reason \"{reason}\": review with `mailrook queue list --reason \
                 {reason}`, and release by ID.",
                counted(*count, "job stays", "jobs stay")
            );
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn kind_of_a_hold_counts_whatever_its_detail_says() {
        for (kind, detail) in [("hook", "reworded"), ("ordinary", "hook clamav")] {
            let hold = json!({"reason": "rule", "kind": kind, "detail": detail, "since": ""});
            assert_eq!(is_hook_hold(&serde_json::from_value(hold).unwrap()), kind == "hook");
        }
    }

    #[test]
    fn release_spares_the_holds_that_it_does_not_mean() {
        let holds = [
            (HoldReason::Rule, "hook"),
            (HoldReason::Rule, "ordinary"),
            (HoldReason::Restore, "ordinary"),
            (HoldReason::Undeliverable, "ordinary"),
            (HoldReason::Administrator, "individual"),
            (HoldReason::Administrator, "ordinary"),
            (HoldReason::SendingLimit, "ordinary"),
        ];
        let by = |filter| SparedHolds::by_release(&serde_json::from_value(filter).unwrap());
        for (spared, count) in [
            (by(json!({"reason": "rule", "user": "a@x.test"})), 1),
            (by(json!({"reason": "rule"})), 1),
            (by(json!({"state": "held"})), 1),
            (by(json!({"user": "a@x.test"})), 2),
            (SparedHolds::NotOngoing, 5),
        ] {
            for (at, (reason, kind)) in holds.into_iter().enumerate() {
                let hold = json!({"reason": reason, "kind": kind, "detail": "", "since": ""});
                let hold = serde_json::from_value(hold).unwrap();
                assert_eq!(spared.includes(&hold), at < count, "{spared:?} {hold:?}");
            }
        }
    }
}
