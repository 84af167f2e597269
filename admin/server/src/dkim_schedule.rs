//! Rules of automatic DKIM key rotation, without I/O.
//!
//! The schedule does not store a phase. Each step follows from the keys themselves: an active key is
//! due by its age, and its successor is the newest `next` key of its algorithm. So a new leader, a
//! repeated step and the manual `domain dkim` commands need no special handling. An active key is only ever
//! replaced in the write that activates its successor.

use std::{collections::BTreeMap, time::Duration};

use mailrook_admin_api::DkimRotationStep;
use mailrook_mailauth::{DkimAlgorithm, DkimKeyState, DkimSelectorKey, DomainDkimKeys};
use mailrook_shared_state::policies::Policy;
use mailrook_store_api::meta::PolicyKind;
use mailrook_types::Timestamp;
use serde::{Deserialize, Serialize};

pub(super) const DAY: Duration = Duration::from_secs(86_400);
/// Time for which a record must be visible in DNS before its key signs. It outlasts cached negative
/// responses, and the delay of secondary name servers.
const PROPAGATION: Duration = DAY;
/// Time for which a retired key's record stays published. It outlasts the usual queue lifetime of
/// five days.
const GRACE: Duration = Duration::from_secs(7 * 86_400);
/// Time after which a rotation that still waits for a DNS record is reported as a problem.
const OVERDUE_AFTER: Duration = Duration::from_secs(7 * 86_400);

/// Automatic rotation of one domain's keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DkimSchedule {
    /// Age at which an active key gets a successor.
    pub every_seconds: Option<u64>,
    /// Time at which `--now` requested a rotation. Keys that were active by then are due.
    pub requested: Option<Timestamp>,
    /// Time since which DNS has shown each successor's record, by selector.
    pub visible_since: BTreeMap<String, Timestamp>,
}

impl Policy for DkimSchedule {
    const KIND: PolicyKind = PolicyKind::DKIM_ROTATION;
}

impl DkimSchedule {
    /// Lists the active keys that are to be replaced.
    pub fn due_keys<'a>(
        &self,
        keys: &'a DomainDkimKeys,
        now: Timestamp,
    ) -> Vec<&'a DkimSelectorKey> {
        let is_due = |key: &&DkimSelectorKey| {
            key.state == DkimKeyState::Active && self.due_at(key).is_some_and(|at| at <= now)
        };
        keys.keys().iter().filter(is_due).collect()
    }

    /// Lists the algorithms whose key is due for rotation but has no successor yet.
    pub fn missing_successors(&self, keys: &DomainDkimKeys, now: Timestamp) -> Vec<DkimAlgorithm> {
        let due = self.due_keys(keys, now).into_iter().map(|key| key.algorithm);
        due.filter(|algorithm| newest_next(keys, *algorithm).is_none()).collect()
    }

    /// Lists the successors of the keys that are due for rotation.
    pub fn successors<'a>(
        &self,
        keys: &'a DomainDkimKeys,
        now: Timestamp,
    ) -> Vec<&'a DkimSelectorKey> {
        let due = self.due_keys(keys, now).into_iter();
        due.filter_map(|key| newest_next(keys, key.algorithm)).collect()
    }

    /// Time since which a successor's record has been visible. An observation from before the key
    /// existed was of another key with that selector.
    pub fn seen(&self, key: &DkimSelectorKey) -> Option<Timestamp> {
        let since = self.visible_since.get(&*key.selector).copied();
        since.filter(|since| *since >= key.since)
    }

    /// True if a successor's record has been visible for long enough.
    pub fn has_propagated(&self, key: &DkimSelectorKey, now: Timestamp) -> bool {
        self.seen(key).is_some_and(|since| certain_age(since, now) >= PROPAGATION)
    }

    /// True if the schedule has no rotation step left, now or in the future.
    pub fn is_finished(&self, keys: &DomainDkimKeys, now: Timestamp) -> bool {
        self.every_seconds.is_none()
            && self.due_keys(keys, now).is_empty()
            && keys.keys().iter().all(|key| key.state != DkimKeyState::Retired)
    }

    /// Returns a key's next rotation step; `None` if no step is planned for the key.
    pub fn step(
        &self,
        keys: &DomainDkimKeys,
        key: &DkimSelectorKey,
        now: Timestamp,
    ) -> Option<DkimRotationStep> {
        Some(match key.state {
            DkimKeyState::Active => match self.due_at(key)? {
                at if at <= now => DkimRotationStep::AwaitSuccessor,
                at => DkimRotationStep::Rotate {
                    at: at.rfc3339(),
                    every_seconds: self.every_seconds?,
                },
            },
            DkimKeyState::Next if !self.successors(keys, now).contains(&key) => return None,
            DkimKeyState::Next => match self.seen(key) {
                Some(since) => {
                    DkimRotationStep::Activate { at: since.saturating_add(PROPAGATION).rfc3339() }
                }
                None => DkimRotationStep::Publish { overdue: self.is_overdue(keys, key, now) },
            },
            DkimKeyState::Retired if is_past_grace(key, now) => DkimRotationStep::DeleteRecord,
            DkimKeyState::Retired => {
                DkimRotationStep::KeepRecord { until: key.since.saturating_add(GRACE).rfc3339() }
            }
        })
    }

    /// True if a successor has waited too long: since its creation, or since it was needed.
    pub fn is_overdue(
        &self,
        keys: &DomainDkimKeys,
        successor: &DkimSelectorKey,
        now: Timestamp,
    ) -> bool {
        let mut due = self.due_keys(keys, now).into_iter();
        let replaced = due.find(|key| key.algorithm == successor.algorithm);
        let needed = replaced.and_then(|key| self.due_at(key));
        needed.is_some_and(|needed| certain_age(needed.max(successor.since), now) >= OVERDUE_AFTER)
    }

    fn due_at(&self, active: &DkimSelectorKey) -> Option<Timestamp> {
        let by_age = (self.every_seconds)
            .map(|seconds| active.since.saturating_add(Duration::from_secs(seconds)));
        let by_request = self.requested.filter(|requested| active.since <= *requested);
        by_age.into_iter().chain(by_request).min()
    }
}

/// True for a retired key that no mail in transit can be signed with.
pub(super) fn is_past_grace(key: &DkimSelectorKey, now: Timestamp) -> bool {
    key.state == DkimKeyState::Retired && certain_age(key.since, now) >= GRACE
}

fn newest_next(keys: &DomainDkimKeys, algorithm: DkimAlgorithm) -> Option<&DkimSelectorKey> {
    let mut all = keys.keys().iter();
    all.rfind(|key| key.algorithm == algorithm && key.state == DkimKeyState::Next)
}

/// Time elapsed since `since`, not counting a recent, unconfirmed clock jump.
fn certain_age(since: Timestamp, now: Timestamp) -> Duration {
    now.saturating_since(since).saturating_sub(Timestamp::unconfirmed_jump())
}
