//! Read access to policy records.

use std::collections::HashSet;

use mailrook_kv::{AnswerBudget, KvError};

use super::{Tables, key_after};
use crate::{
    LIST_MAX, POLICY_LOG_ENTRIES, PolicyDelta, PolicyKey, PolicyKind, PolicyRecord,
    PolicySelection, PolicySubject, key, policy_log::PolicyLogEntry,
};

impl Tables<'_> {
    pub(crate) fn policy(&self, of: &PolicyKey) -> Result<Option<PolicyRecord>, KvError> {
        self.get(&key::policy(of))
    }

    /// Lists the selected records that follow `after`, up to the response size limit.
    pub(crate) fn policies(
        &self,
        selection: &PolicySelection,
        after: Option<&PolicyKey>,
    ) -> Result<Vec<PolicyRecord>, KvError> {
        let prefix = match selection {
            PolicySelection::Key(_) if after.is_some() => return Ok(Vec::new()),
            PolicySelection::Key(of) => return Ok(self.policy(of)?.into_iter().collect()),
            PolicySelection::Referring(subject) => return self.policy_references(subject, after),
            PolicySelection::GrantedTo(kind, member) => {
                return self.granted_policies(*kind, member, after);
            }
            PolicySelection::Kind(kind) => key::policies_of(*kind, None),
            PolicySelection::Owned(kind, owner) => key::policies_of(*kind, Some(owner)),
        };
        let start = after.map(|last| key_after(key::policy(last)));
        let (start, room) = (start.unwrap_or_default(), AnswerBudget::default());
        self.list_within(&prefix, &start, LIST_MAX as usize, room)
    }

    /// Returns the changes after the version `since`; `None` if the log does not have that version,
    /// or if they exceed the response size limit.
    pub(crate) fn policy_changes(
        &self,
        kind: PolicyKind,
        since: &[u8],
    ) -> Result<Option<PolicyDelta>, KvError> {
        let version = self.setting(&kind.version_setting())?.unwrap_or_default();
        let last = self.counter(&key::policy_log_count(kind))?;
        let (mut records, mut seen) = (Vec::new(), HashSet::new());
        let (mut reached, mut room) = (version.clone(), AnswerBudget::default());
        for number in (1..=last).rev().take(POLICY_LOG_ENTRIES as usize) {
            if reached.as_slice() <= since {
                break;
            }
            let Some(entry) = self.get::<PolicyLogEntry>(&key::policy_log(kind, number))? else {
                break;
            };
            reached = entry.version_before;
            if seen.insert(entry.key.clone()) {
                let record = self.policy(&entry.key)?;
                let change = (entry.key, record);
                if !room.try_reserve(mailrook_kv::encode(&change).len()) {
                    return Ok(None);
                }
                records.push(change);
            }
        }
        Ok((reached == since).then_some(PolicyDelta { version, records }))
    }

    /// All records whose owner or target is `subject`.
    pub(crate) fn policies_referring_to(
        &self,
        subject: &PolicySubject,
    ) -> Result<Vec<PolicyRecord>, KvError> {
        let keys: Vec<PolicyKey> = self.list(&key::policy_references(subject), &[], usize::MAX)?;
        keys.iter().map(|of| self.known_policy(of)).collect()
    }

    fn policy_references(
        &self,
        subject: &PolicySubject,
        after: Option<&PolicyKey>,
    ) -> Result<Vec<PolicyRecord>, KvError> {
        let start = after.map(|last| key_after(key::policy_reference(subject, last)));
        let (prefix, start) = (key::policy_references(subject), start.unwrap_or_default());
        let mut room = AnswerBudget::default();
        let mut records = Vec::new();
        for of in self.list::<PolicyKey>(&prefix, &start, LIST_MAX as usize)? {
            let record = self.known_policy(&of)?;
            if !room.try_reserve(mailrook_kv::encode(&record).len()) {
                break;
            }
            records.push(record);
        }
        Ok(records)
    }

    fn known_policy(&self, of: &PolicyKey) -> Result<PolicyRecord, KvError> {
        let missing = || KvError::Damaged("a policy record is referenced but missing".to_owned());
        self.policy(of)?.ok_or_else(missing)
    }
}
