//! Restore of policy records (rules, grants, limits and the like) into a running cluster.
//!
//! A record is deleted with its owner or its target, so it comes back when one of them is
//! recreated. Any other difference may be intentional, and is only reported.

use std::collections::{HashMap, HashSet};

use mailrook_admin_api::{
    PolicyState, RestoredPolicy, RestoredSetting, RestoredSubject, Secret, restore_calls,
};
use mailrook_directory::former_addresses::FormerAddress;
use mailrook_store_api::meta::{
    FormerOwner, PolicyKey, PolicyKind, PolicyRecord, PolicySelection, PolicySubject, meta_list,
    meta_query,
};
use mailrook_types::{AccountId, Address, Domain};

use super::{
    account::AccountRestore,
    counterparts::Counterparts,
    current_names::CurrentNames,
    error::{RestoreError, damaged},
    live_directory::{LiveDirectory, postmaster},
    losses::Losses,
    recreated::{Object, state_note},
};

/// Report lines about restored settings.
#[derive(Default)]
pub(super) struct PolicyReport {
    pub(super) notes: Vec<String>,
    pub(super) losses: Vec<String>,
}

impl PolicyReport {
    /// Notes the state of the setting `what`, or a refusal as its loss.
    pub(super) fn record_state(
        &mut self,
        what: &str,
        state: Result<PolicyState, RestoreError>,
    ) -> Result<(), RestoreError> {
        if let Ok(state) = &state {
            self.notes.extend(state_note(*state, what));
        }
        self.record(what, state.map(|_| Vec::new()))
    }

    /// Notes each restored item, or a refusal as the loss of `what`.
    pub(super) fn record(
        &mut self,
        what: &str,
        restored: Result<Vec<String>, RestoreError>,
    ) -> Result<(), RestoreError> {
        match restored {
            Ok(items) => self.notes.extend(items.iter().map(|item| format!("Restored: {item}."))),
            Err(RestoreError::Refused(why)) => self.losses.push(format!("{what}: {why}")),
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

/// Policy subject from the backup, resolved in the running cluster.
#[derive(Clone)]
struct Located {
    /// Name of the policy subject in the backup.
    name: String,
    /// Current subject; `None` if it does not exist in the running cluster.
    now: Option<RestoredSubject>,
    /// True if the subject did not exist in the running cluster when the restore's first run began.
    was_absent: bool,
    /// Key of the subject as an [`Object`].
    object: Option<String>,
}

struct PolicyTransfer<'a> {
    restore: &'a AccountRestore<'a>,
    /// The directory after accounts and aliases were restored.
    live: &'a LiveDirectory,
    counterparts: Counterparts<'a>,
    names: CurrentNames,
    located: HashMap<PolicySubject, Located>,
    /// Subjects that the restore covers.
    scope: HashSet<&'a PolicySubject>,
    report: PolicyReport,
}

/// Restores the selected policy records that refer to `subjects`. Call it after the subjects have
/// been restored. `user` only names the restore in the audit log.
pub(super) fn restore_policies(
    restore: &AccountRestore<'_>,
    user: &Address,
    subjects: &[PolicySubject],
    is_wanted: fn(&PolicyKey) -> bool,
) -> Result<PolicyReport, RestoreError> {
    let mut records = Vec::new();
    let names = CurrentNames::load(restore.directory, restore.live)?;
    for subject in subjects.iter().flat_map(|now| names.past_subjects(now)) {
        let referring = meta_list::policies(PolicySelection::Referring(subject));
        records.extend(restore.directory.list(referring)?);
    }
    let mut seen = HashSet::new();
    // A rotation returns with its keys, which an alias domain does not share.
    records.retain(|of| of.key.kind != PolicyKind::DKIM_ROTATION && seen.insert(of.key.clone()));
    records.retain(|of| is_wanted(&of.key));
    if records.is_empty() {
        return Ok(PolicyReport::default());
    }
    let live = &LiveDirectory::load(restore.server)?;
    let now = AccountRestore { live, ..*restore };
    let mut transfer = PolicyTransfer {
        restore,
        live,
        counterparts: Counterparts::load(&now)?,
        names,
        located: HashMap::new(),
        scope: subjects.iter().collect(),
        report: PolicyReport::default(),
    };
    for record in records {
        transfer.restore_record(user, record)?;
    }
    Ok(transfer.report)
}

/// Like [`restore_policies`] for a domain, and prints the result.
pub(super) fn restore_domain_policies(
    restore: &AccountRestore<'_>,
    domain: &Domain,
    subjects: &[PolicySubject],
    is_wanted: fn(&PolicyKey) -> bool,
    losses: &mut Losses,
) -> Result<(), RestoreError> {
    let report = restore_policies(restore, &postmaster(domain), subjects, is_wanted)?;
    losses.add_all(domain, &report.losses);
    restore.observer.notes(domain, &report.notes);
    Ok(())
}

/// Restores the records of these kinds that refer only to the subject `past`, which has just been
/// recreated as `now`. Returns a note for each, in which the subject is called `name`.
pub fn restore_own_policies(
    restore: &AccountRestore<'_>,
    user: &Address,
    (past, now): (PolicySubject, RestoredSubject),
    object: Object<'_>,
    name: &str,
    kinds: &[PolicyKind],
) -> Result<Vec<String>, RestoreError> {
    let mut records =
        restore.directory.list(meta_list::policies(PolicySelection::Referring(past)))?;
    records.retain(|of| of.key.target.is_none() && kinds.contains(&of.key.kind));
    let mut notes = Vec::new();
    for PolicyRecord { key, value, .. } in records {
        let what = describe(key.kind, &key.name, &value, &[name]);
        let item = item_name(&key);
        let setting =
            RestoredSetting::Policy { policy: to_restored(&key, &value, now.clone(), None) };
        let state = restore.recreated.restore_once(user, vec![object.key()], item, setting)?;
        if state == PolicyState::Restored {
            notes.push(format!("Restored: {what}."));
        }
    }
    Ok(notes)
}

impl PolicyTransfer<'_> {
    fn restore_record(&mut self, user: &Address, record: PolicyRecord) -> Result<(), RestoreError> {
        let (key, mut parties, mut is_recreated) = (record.key, Vec::new(), false);
        for subject in key.subjects() {
            let subject = &self.names.subject(subject);
            let located = self.locate(subject)?;
            is_recreated |= located.was_absent && self.scope.contains(subject);
            parties.push(located);
        }
        // This record only names a group in the owner's ACLs. Sharing a mailbox creates it anew.
        if key.kind == PolicyKind::ACCOUNT_SHARE
            && !key.name.is_empty()
            && (parties[0].was_absent || !is_recreated)
        {
            return Ok(());
        }
        // The sync keeps the link of an existing account or alias up to date.
        if key.kind == PolicyKind::LDAP_LINK && !is_recreated {
            return Ok(());
        }
        // An existing alias keeps the targets that were chosen, and what the sync derived for it.
        // A former address may have been released.
        if matches!(
            key.kind,
            PolicyKind::DEFAULT_ALIAS | PolicyKind::NESTED_SENDERS | PolicyKind::FORMER_ADDRESS
        ) && !is_recreated
        {
            return Ok(());
        }
        // A role or token may have been revoked since the backup, so it is only reported.
        is_recreated &= !matches!(key.kind, PolicyKind::ADMIN_ROLE | PolicyKind::ADMIN_TOKEN);
        // A journal's recipient can be removed only after the journal has ended. An existing site,
        // domain or account keeps that decision.
        is_recreated &= key.kind != PolicyKind::JOURNAL || parties[0].was_absent;
        let names: Vec<&str> = parties.iter().map(|party| party.name.as_str()).collect();
        let what = describe(key.kind, &key.name, &record.value, &names);
        if is_recreated && let Some(why) = self.lost_address(user, &key, &record.value)? {
            self.report.notes.push(format!("Not restored, because {why}: {what}."));
            return Ok(());
        }
        if is_recreated && self.restore.dry_run {
            self.report.notes.push(format!("Missing: {what}."));
            return Ok(());
        }
        if let Some(gone) = parties.iter().find(|party| party.now.is_none()) {
            let note = format!("Not restored, because {} no longer exists: {what}.", gone.name);
            self.report.notes.push(note);
            return Ok(());
        }
        if is_recreated
            && matches!(key.kind, PolicyKind::SEND_AS | PolicyKind::ACCOUNT_SHARE)
            && let Some(PolicySubject::Alias(group)) = &key.target
            && !self.counterparts.is_same_group(group)?
        {
            let note = format!("Not restored, because {group} has new members: {what}.");
            self.report.notes.push(note);
            return Ok(());
        }
        let objects = Vec::from_iter(parties.iter().filter_map(|party| party.object.clone()));
        let item = item_name(&key);
        let mut subjects = parties.into_iter().filter_map(|party| party.now);
        let owner = subjects.next().ok_or_else(|| damaged(format!("{what} has no owner")))?;
        let policy = to_restored(&key, &record.value, owner, subjects.next());
        let state = if is_recreated {
            let setting = RestoredSetting::Policy { policy };
            self.restore.recreated.restore_once(user, objects, item, setting)
        } else {
            self.restore.server.send(restore_calls::policy(user.clone(), policy, false))
        };
        self.report.record_state(&what, state)
    }

    /// Explains why a record's alias or former address is no longer that of the backup.
    fn lost_address(
        &mut self,
        user: &Address,
        key: &PolicyKey,
        value: &[u8],
    ) -> Result<Option<String>, RestoreError> {
        let owner = self.names.subject(&key.owner);
        let was_absent = self.locate(&owner)?.was_absent;
        let address = match (owner, former_address(key.kind, value)) {
            (PolicySubject::Account(id), Some(former)) => {
                if !self.has_same_last_owner(user, id, &former)? {
                    return Ok(Some(format!("{former} may have been released or reassigned")));
                }
                former
            }
            (PolicySubject::Alias(alias), _) if !was_absent => alias,
            _ => return Ok(None),
        };
        let is_reassigned = self.counterparts.is_reassigned(&address)?;
        Ok(is_reassigned.then(|| format!("{address} has a new owner")))
    }

    /// True if the cluster's [`FormerOwner`] of an address is the backup's, or is `account`. A
    /// release deletes that record, and a later owner replaces it.
    fn has_same_last_owner(
        &self,
        user: &Address,
        account: AccountId,
        address: &Address,
    ) -> Result<bool, RestoreError> {
        let key = FormerOwner::key(address);
        let past = meta_list::policies(PolicySelection::Key(key.clone()));
        let past = self.restore.directory.list(past)?.into_iter().map(|record| record.value);
        let own = FormerOwner { accounts: [account].into(), ..FormerOwner::default() };
        for value in past.chain(serde_json::to_vec(&own).ok()) {
            let policy = to_restored(&key, &value, RestoredSubject::Site, None);
            let comparison = restore_calls::policy(user.clone(), policy, false);
            if self.restore.server.send(comparison)? == PolicyState::Unchanged {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn locate(&mut self, subject: &PolicySubject) -> Result<Located, RestoreError> {
        if let Some(known) = self.located.get(subject) {
            return Ok(known.clone());
        }
        let (before, now, recreated) = (self.restore.live, self.live, self.restore.recreated);
        let located = match subject {
            PolicySubject::Site => Located {
                name: "the site".to_owned(),
                now: Some(RestoredSubject::Site),
                was_absent: false,
                object: None,
            },
            PolicySubject::Domain(domain) => Located {
                name: domain.to_string(),
                now: (now.has_domain(domain)).then(|| RestoredSubject::Domain(domain.clone())),
                was_absent: !before.has_domain(domain)
                    || recreated.contains(Object::Domain(domain)),
                object: Some(Object::Domain(domain).key()),
            },
            PolicySubject::Alias(alias) => Located {
                name: alias.to_string(),
                now: (now.alias(alias)).map(|_| RestoredSubject::Alias(alias.clone())),
                was_absent: before.alias(alias).is_none()
                    || recreated.contains(Object::Alias(alias)),
                object: Some(Object::Alias(alias).key()),
            },
            PolicySubject::Account(id) => self.locate_account(*id)?,
        };
        self.located.insert(subject.clone(), located.clone());
        Ok(located)
    }

    fn locate_account(&self, id: AccountId) -> Result<Located, RestoreError> {
        let Some(record) = self.restore.directory.read(meta_query::account_by_id(id))? else {
            return Ok(Located {
                name: format!("account {id}"),
                now: None,
                was_absent: false,
                object: None,
            });
        };
        // The address may belong to someone else now, who must not inherit a grant.
        let find = |live: &LiveDirectory| match live.locate(&record, self.restore.server) {
            Err(RestoreError::Refused(_)) => Ok(None),
            found => found,
        };
        Ok(Located {
            name: record.address.to_string(),
            now: find(self.live)?.map(RestoredSubject::Account),
            was_absent: self.restore.recreated.contains(Object::Account(&record))
                || find(self.restore.live)?.is_none(),
            object: Some(Object::Account(&record).key()),
        })
    }
}

/// Gives a backed-up record the current names of its owner and its target.
pub(super) fn to_restored(
    key: &PolicyKey,
    value: &[u8],
    owner: RestoredSubject,
    target: Option<RestoredSubject>,
) -> Box<RestoredPolicy> {
    let value = Secret::new(String::from_utf8_lossy(value).into_owned());
    Box::new(RestoredPolicy { kind: key.kind.0, owner, target, name: key.name.clone(), value })
}

/// Name of a backed-up record in each run of a restore.
fn item_name(key: &PolicyKey) -> String {
    format!("{key:?}")
}

/// Returns the address in a [`FormerAddress`] record; `None` for other records.
fn former_address(kind: PolicyKind, value: &[u8]) -> Option<Address> {
    let former = (kind == PolicyKind::FORMER_ADDRESS).then(|| serde_json::from_slice(value))?;
    former.ok().map(|former: FormerAddress| former.address)
}

/// Describes a policy record, such as `send-as grant of info@example.org for ann@example.org`.
pub fn describe(kind: PolicyKind, name: &str, value: &[u8], subjects: &[&str]) -> String {
    // The record of a former address is named by a digest.
    let address = former_address(kind, value).map(|address| address.to_string());
    let name = address.as_deref().unwrap_or(name);
    let kind = match kind {
        PolicyKind::RULE => "rule",
        PolicyKind::ALIAS_SENDERS => "sender restriction",
        PolicyKind::NESTED_SENDERS => "nested sender restriction",
        PolicyKind::DEFAULT_ALIAS => "default status",
        PolicyKind::SENDER_RELAY => "relay host",
        PolicyKind::SEND_AS => "send-as grant",
        PolicyKind::ACCOUNT_SHARE => "share",
        PolicyKind::DEFAULT_QUOTA => "quota setting",
        PolicyKind::AUTOEXPUNGE => "autoexpunge setting",
        PolicyKind::LEGAL_HOLD => "legal hold",
        PolicyKind::SENDING_LIMITS => "sending limits",
        PolicyKind::SENDING_HOLD => "sending hold",
        PolicyKind::DKIM_ROTATION => "DKIM key rotation",
        PolicyKind::JOURNAL => "journal",
        PolicyKind::REPORT_MAILBOX => "report mailbox",
        PolicyKind::LDAP_LINK => "LDAP link",
        PolicyKind::NAMESPACES => "namespace setting",
        PolicyKind::SCRIPT_NAMES => "shared folder names in the scripts",
        PolicyKind::DISPLAY_NAME => "display name",
        PolicyKind::FORMER_ADDRESS => "former address",
        PolicyKind::DISABLEMENT => "disabled state",
        PolicyKind::DOMAIN_LIMITS => "limits",
        PolicyKind::DOMAIN_SUSPENSION => "suspension",
        PolicyKind::SSO_SUBJECT => "single sign-on binding",
        PolicyKind::ADMIN_ROLE => "administrator role",
        PolicyKind::ADMIN_TOKEN => "API token",
        PolicyKind::PASSWORD_SETTERS => "lockout requirement",
        _ => "setting",
    };
    let gap = if name.is_empty() { "" } else { " " };
    format!("{kind}{gap}{name} of {}", subjects.join(" for "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn former_address_is_described_without_its_digest() {
        let address = Address::parse("bob@a.test").unwrap();
        let value = serde_json::to_vec(&serde_json::json!({ "address": address })).unwrap();
        let text = describe(PolicyKind::FORMER_ADDRESS, "4191", &value, &["rob@a.test"]);
        assert_eq!(text, "former address bob@a.test of rob@a.test");
    }
}
