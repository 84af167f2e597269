//! Commands that change policy records, and the record updates that follow when a subject is
//! renamed or removed.

use std::collections::{BTreeMap, HashSet};

use mailrook_kv::KvError;
use mailrook_types::Feature;

use super::{CommandHandler, HandlerError, HandlerResult, invalid, limit};
use crate::{
    MetaRefusal, MetaReply, POLICIES_MAX, POLICY_BYTES_MAX, POLICY_CHANGES_MAX,
    POLICY_NAME_BYTES_MAX, PolicyChange, PolicyKey, PolicyKind, PolicyRecord, PolicySubject, key,
    policy_log::PolicyLogEntry,
    tables::{delete, put},
};

impl CommandHandler<'_, '_> {
    pub(super) fn change_policies(&mut self, mut changes: Vec<PolicyChange>) -> HandlerResult {
        self.check_policy_changes(&mut changes)?;
        self.check_limit_changes(&changes)?;
        Ok(MetaReply::PoliciesChanged(self.write_policies(changes)?))
    }

    /// Applies checked changes, and reports for each whether it had an effect.
    pub(super) fn write_policies(
        &mut self,
        changes: Vec<PolicyChange>,
    ) -> Result<Vec<bool>, KvError> {
        let mut changed = Vec::with_capacity(changes.len());
        for PolicyChange { key, value, .. } in changes {
            let present = self.tables().policy(&key)?;
            let differs = present.as_ref().map(|record| &record.value) != value.as_ref();
            changed.push(differs);
            if !differs {
                continue;
            }
            if let Some(present) = present {
                self.delete_policy(&present.key)?;
            }
            if let Some(value) = value {
                self.insert_policy(PolicyRecord {
                    key,
                    value,
                    version: self.next_policy_version()?,
                    modified: self.now,
                })?;
            }
        }
        Ok(changed)
    }

    /// Moves the records that refer to `from` to its new name `to`; without `to`, deletes them. A
    /// record that `to` already has takes precedence.
    pub(super) fn replace_policy_subject(
        &mut self,
        from: &PolicySubject,
        to: Option<&PolicySubject>,
    ) -> Result<(), KvError> {
        let records = self.tables().policies_referring_to(from)?;
        self.move_policies(records, from, to)
    }

    /// Like `replace_policy_subject`, for some of the records that refer to `from`.
    pub(super) fn move_policies(
        &mut self,
        records: Vec<PolicyRecord>,
        from: &PolicySubject,
        to: Option<&PolicySubject>,
    ) -> Result<(), KvError> {
        let old = key::policy_subject(from);
        for mut record in records {
            self.delete_policy(&record.key)?;
            let Some(to) = to else { continue };
            let PolicyKey { owner, target, .. } = &mut record.key;
            for subject in [owner].into_iter().chain(target) {
                if key::policy_subject(subject) == old {
                    subject.clone_from(to);
                }
            }
            if self.tables().policy(&record.key)?.is_none() {
                record.version = self.next_policy_version()?;
                self.insert_policy(record)?;
            }
        }
        Ok(())
    }

    /// Checks limits, versions and subjects, and normalises each alias to the spelling in its
    /// record.
    fn check_policy_changes(&self, changes: &mut [PolicyChange]) -> Result<(), HandlerError> {
        if changes.len() > POLICY_CHANGES_MAX {
            return Err(limit(format!(
                "one command changes at most {POLICY_CHANGES_MAX} policy records"
            )));
        }
        let mut seen = HashSet::new();
        let mut added: BTreeMap<PolicyKind, u64> = BTreeMap::new();
        for change in changes {
            if !seen.insert(key::policy(&change.key)) {
                return Err(invalid("one command changes a policy record only once"));
            }
            let now = self.tables().policy(&change.key)?;
            let now = now.map_or(0, |record| record.version);
            if let Some(before) = change.version_before.filter(|before| *before != now) {
                return Err(MetaRefusal::EpochChanged { before, now }.into());
            }
            let Some(value) = &change.value else { continue };
            if change.key.name.len() > POLICY_NAME_BYTES_MAX || value.len() > POLICY_BYTES_MAX {
                return Err(limit(format!(
                    "a policy record has a name of at most {POLICY_NAME_BYTES_MAX} bytes and a \
                     value of at most {POLICY_BYTES_MAX} bytes"
                )));
            }
            let PolicyKey { owner, target, .. } = &mut change.key;
            for subject in [owner].into_iter().chain(target) {
                self.require_policy_subject(subject)?;
            }
            // An alias domain has DKIM keys of its own, and shares all else with its primary domain.
            if let PolicySubject::Domain(domain) = &change.key.owner
                && change.key.kind != PolicyKind::DKIM_ROTATION
            {
                self.require_primary_domain(domain)?;
            }
            if change.key.kind == PolicyKind::LEGAL_HOLD && now == 0 {
                self.check_legal_hold(&change.key.owner)?;
            }
            *added.entry(change.key.kind).or_default() += u64::from(now == 0);
        }
        for (kind, added) in added {
            // These grow with the number of accounts, and front ends read them one at a time.
            let per_account =
                [PolicyKind::LDAP_LINK, PolicyKind::SSO_SUBJECT, PolicyKind::PASSWORD_SETTERS];
            if !per_account.contains(&kind)
                && self.tables().counter(&key::policy_count(kind))? + added > POLICIES_MAX
            {
                return Err(limit(format!(
                    "the cluster has at most {POLICIES_MAX} policy records of one kind"
                )));
            }
        }
        Ok(())
    }

    fn require_policy_subject(&self, subject: &mut PolicySubject) -> Result<(), HandlerError> {
        match subject {
            PolicySubject::Site => {}
            PolicySubject::Domain(domain) => drop(self.require_domain(domain)?),
            PolicySubject::Account(id) => {
                let account = self.tables().account(*id)?;
                account.ok_or(MetaRefusal::AccountRemoved(*id))?;
            }
            PolicySubject::Alias(address) => {
                let alias = self.tables().alias(address)?;
                let alias = alias.ok_or_else(|| MetaRefusal::NoSuchAlias(address.clone()))?;
                *address = alias.address;
            }
        }
        Ok(())
    }

    pub(super) fn insert_policy(&mut self, record: PolicyRecord) -> Result<(), KvError> {
        for subject in record.key.subjects() {
            let reference = key::policy_reference(subject, &record.key);
            put(self.view, reference, &record.key);
        }
        put(self.view, key::policy(&record.key), &record);
        self.follow_limits(&record.key)?;
        // A suspension changes no account record, so nothing else would end its open sessions.
        if record.key.kind == PolicyKind::DOMAIN_SUSPENSION
            && self.feature_level()? >= Feature::DomainSuspension.level()
        {
            self.recheck_all_sessions()?;
        }
        self.log_policy(&record.key)?;
        self.count_policy(record.key.kind, 1)
    }

    fn delete_policy(&mut self, of: &PolicyKey) -> Result<(), KvError> {
        for subject in of.subjects() {
            delete(self.view, key::policy_reference(subject, of));
        }
        delete(self.view, key::policy(of));
        self.follow_limits(of)?;
        self.log_policy(of)?;
        self.count_policy(of.kind, -1)
    }

    /// Appends a key to the log of its kind. Must be called before the kind's version advances.
    fn log_policy(&mut self, of: &PolicyKey) -> Result<(), KvError> {
        if of.kind.is_logged() && self.feature_level()? >= Feature::PolicyLog.level() {
            let version = self.tables().setting(&of.kind.version_setting())?;
            let entry =
                PolicyLogEntry { version_before: version.unwrap_or_default(), key: of.clone() };
            let number = self.next_number(&key::policy_log_count(of.kind))?;
            put(self.view, key::policy_log(of.kind, number), &entry);
        }
        Ok(())
    }

    /// Updates the number of records of a kind, and advances the kind's version.
    fn count_policy(&mut self, kind: PolicyKind, by: i64) -> Result<(), KvError> {
        let counter = key::policy_count(kind);
        let count = self.tables().counter(&counter)?.saturating_add_signed(by);
        put(self.view, key::counter(&counter), &count);
        let version = self.next_policy_version()?.to_be_bytes().to_vec();
        put(self.view, key::setting(&kind.version_setting()), &version);
        Ok(())
    }

    /// The directory's next revision, which does not repeat after a recovery.
    fn next_policy_version(&self) -> Result<u64, KvError> {
        Ok(self.tables().counter(key::REVISION)? + 1)
    }
}
