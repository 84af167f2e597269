//! Group membership, and the policy records that grant something to a member.
//!
//! A group is an alias. Its members are the accounts and aliases that it lists, directly or through
//! other aliases. Catch-alls and the fallbacks for `postmaster` make nobody a member: a dangling
//! target would otherwise pass a group's rights to an unrelated account.

use std::collections::HashSet;

use mailrook_kv::KvError;
use mailrook_types::Address;

use super::{ReferrerKind, Tables};
use crate::{LIST_MAX, PolicyKey, PolicyKind, PolicyRecord, PolicySubject, key};

/// Maximum number of groups per member, nested ones included. Grants to groups beyond this limit
/// are ignored.
const GROUPS_MAX: usize = 1000;

impl Tables<'_> {
    /// Keys of the records of a kind whose target is `member` or one of its groups; those of `member`
    /// come first. Costs one read if the cluster has no records of the kind.
    pub(crate) fn grants_to(
        &self,
        kind: PolicyKind,
        member: &PolicySubject,
    ) -> Result<Vec<PolicyKey>, KvError> {
        if self.counter(&key::policy_count(kind))? == 0 {
            return Ok(Vec::new());
        }
        let Some(address) = self.subject_address(member)? else {
            return Ok(Vec::new());
        };
        let groups = self.groups_of(address)?.into_iter();
        let mut grants = Vec::new();
        for grantee in [member.clone()].into_iter().chain(groups.map(PolicySubject::Alias)) {
            let prefix = [key::policy_references(&grantee), key::policies_of(kind, None)];
            let referring: Vec<PolicyKey> = self.list(&prefix.concat(), &[], usize::MAX)?;
            let wanted = Some(key::policy_subject(&grantee));
            let is_grant = |of: &PolicyKey| of.target.as_ref().map(key::policy_subject) == wanted;
            grants.extend(referring.into_iter().filter(is_grant));
        }
        Ok(grants)
    }

    /// Lists the records of [`Self::grants_to`] that follow `after`, in key order.
    pub(super) fn granted_policies(
        &self,
        kind: PolicyKind,
        member: &PolicySubject,
        after: Option<&PolicyKey>,
    ) -> Result<Vec<PolicyRecord>, KvError> {
        let after = after.map(key::policy).unwrap_or_default();
        let mut keys: Vec<_> = (self.grants_to(kind, member)?.iter())
            .map(key::policy)
            .filter(|key| *key > after)
            .collect();
        keys.sort_unstable();
        let page = keys.iter().take(LIST_MAX as usize);
        page.filter_map(|key| self.get(key).transpose()).collect()
    }

    /// Current address of an account or alias; `None` for other subjects.
    pub(crate) fn subject_address(
        &self,
        subject: &PolicySubject,
    ) -> Result<Option<Address>, KvError> {
        Ok(match subject {
            PolicySubject::Account(id) => self.account(*id)?.map(|record| record.address),
            PolicySubject::Alias(address) => Some(address.clone()),
            PolicySubject::Site | PolicySubject::Domain(_) => None,
        })
    }

    /// Groups of an account or alias, nearest first.
    pub(crate) fn groups_of(&self, member: Address) -> Result<Vec<Address>, KvError> {
        let mut seen = HashSet::from([key::folded(&member)]);
        let mut found = vec![member];
        let mut next = 0;
        while next < found.len() && found.len() <= GROUPS_MAX {
            for referrer in self.referrers_in_all_domains(&found[next], GROUPS_MAX)? {
                if let ReferrerKind::Alias(group) = referrer.from
                    && seen.insert(key::folded(&group))
                {
                    found.push(group);
                }
            }
            next += 1;
        }
        Ok(found.into_iter().skip(1).take(GROUPS_MAX).collect())
    }
}
