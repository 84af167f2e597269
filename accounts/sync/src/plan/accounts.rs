//! Steps for accounts: creation, disabled state, passwords, quota and names.

use mailrook_directory::disablement::{DisabledBy, Disablement, disable_edits, enable_edits};
use mailrook_ldap::User;
use mailrook_limits::quota::UNLIMITED;
use mailrook_shared_state::policies::Policy;
use mailrook_store_api::meta::{
    AccountHome, AccountRecord, AliasTarget, Credential, DirectoryEdit, ExternalHome, NewAccount,
    PolicySubject,
};
use mailrook_types::Address;

use super::{Planner, Step, clean_name, entries::Entry};
use crate::{ChangeKind, Link, Problem, state::Account};

/// Maximum number of login names stored in an account's LDAP link.
const LOGINS_MAX: usize = 16;

impl<'a> Planner<'a> {
    /// Plans all changes to an entry's accounts except addresses and quotas. Those are changed in
    /// separate steps, so that neither a conflict nor a domain's limit can keep an account enabled.
    pub(super) fn update_accounts(&mut self, entry: &Entry<'a>) {
        if let (Some(_), Some(account)) = (entry.user, entry.account) {
            let id = entry.id.to_owned();
            self.plan.account_ids.insert(id, account.record.id);
        }
        for account in entry.account.iter().chain(&entry.duplicates) {
            self.update_account(entry, account);
        }
        for duplicate in &entry.duplicates {
            let address = &duplicate.record.address;
            let text = format!(
                "is a duplicate account for {}; remove it, or run `mailrook account unlink \
                 {address}`",
                entry.subject()
            );
            self.plan.problems.push(Problem::new(address, text));
        }
    }

    fn update_account(&mut self, entry: &Entry<'a>, account: &Account) {
        let record = &account.record;
        let stored = account.link.as_ref().map(|link| &link.value);
        // The account of a vanished entry, which a recreated user adopts.
        let is_relinked = account.entry_id().is_some_and(|id| id != entry.id);
        let before = stored.filter(|link| is_relinked || link.id == entry.id);
        let mut link = Link { id: entry.id.to_owned(), ..before.cloned().unwrap_or_default() };
        let mut step = Step::of(entry);
        let owner = PolicySubject::Account(record.id);
        step.expect_link(owner.clone(), account.link.as_ref());

        // An offboarded account gets its LDAP password back only if `--adopt` names it.
        let has_password = record.ldap_id().is_some();
        let is_named = entry.user.is_some() && self.adoption.names(&record.address);
        let adopts = is_relinked || (!has_password && (stored.is_none() || is_named));
        let stays_disabled = entry.stays_disabled && link.disabled && !record.enabled;
        let is_active = entry.user.is_some_and(|user| !user.disabled) && !stays_disabled;
        let may_enable = link.disabled && !self.state.is_disabled_by_administrator(record.id);
        let enables = is_active && may_enable && !record.enabled && has_password;
        if adopts || enables {
            step.edits.push(DirectoryEdit::ExpectAccount {
                account: record.id,
                credentials_version: record.credentials_version,
            });
        }
        link.disabled = !is_active && (link.disabled || record.enabled);
        if !is_active {
            lock_out(entry, record, &mut step);
        }
        if adopts {
            step.edits.push(DirectoryEdit::PutCredential {
                account: record.id,
                credential: Credential::ldap(entry.id),
            });
            step.note(ChangeKind::AccountAdopted, &record.address, entry.dn);
        }
        if enables {
            step.edits.push(DirectoryEdit::ExpectPolicy {
                key: Disablement::key(record.id),
                value: self.state.disablements.get(&record.id).cloned(),
            });
            step.edits.extend(enable_edits(record.id));
            step.note(ChangeKind::AccountEnabled, &record.address, "");
        }
        let mut updates = match entry.user {
            Some(user) => update_link(entry, user, record, &mut link),
            None => Vec::new(),
        };
        if stored != Some(&link) {
            step.put_link(owner, &link);
            self.new_links.insert(record.id, link);
            if updates.is_empty() && step.changes.is_empty() {
                updates.push("link to the entry".to_owned());
            }
        }
        if !updates.is_empty() {
            let detail = updates.join(", ");
            step.note(ChangeKind::AccountUpdated, &record.address, detail);
        }
        step.finish(&mut self.plan.accounts);
    }

    /// Plans the address change and the alias updates for the account of a user listed in LDAP.
    pub(super) fn readdress_account(&mut self, at: usize, account: &Account) {
        let entries = self.entries;
        let (entry, record) = (&entries[at], &account.record);
        let mut step = Step::of(entry);
        self.expect_account(account, &mut step);
        if let Some(to) = &entry.wanted
            && self.mains[at].as_ref() != Some(to)
        {
            self.make_room(to, at, &mut step);
            step.edits.push(DirectoryEdit::RenameAccount { account: record.id, to: to.clone() });
            self.set_main(at, Some(to.clone()));
            let mut detail = format!("was {}", record.address);
            if to.domain != record.address.domain {
                self.plan.leaving_domain.push(record.id);
                detail += "; shares with `anyone` in the old domain are revoked";
            }
            step.note(ChangeKind::AccountRenamed, to, detail);
        }
        self.update_aliases(at, &AliasTarget::Account(record.id), &mut step);
        step.finish(&mut self.plan.accounts);
    }

    /// Plans the storage quota of an entry's accounts. A locally set quota is kept unless the LDAP
    /// entry has one.
    pub(super) fn update_quotas(&mut self, entry: &Entry<'a>) {
        let Some(user) = entry.user else { return };
        for account in entry.account.iter().chain(&entry.duplicates) {
            let record = &account.record;
            let stored = account.link.as_ref().map(|link| &link.value);
            let link = self.new_links.get(&record.id).or(stored);
            let Some(link) = link.filter(|link| changes_quota(user, record, link)) else {
                continue;
            };
            let link = Link { has_quota: user.quota_bytes.is_some(), ..link.clone() };
            let mut step = Step::of(entry);
            self.expect_account(account, &mut step);
            let (account, bytes) = (record.id, quota_of(user));
            step.edits.push(DirectoryEdit::SetStorageQuota { account, bytes });
            step.put_link(PolicySubject::Account(account), &link);
            let detail = match bytes {
                None => "default quota".to_owned(),
                Some(UNLIMITED) => "unlimited quota".to_owned(),
                Some(bytes) => format!("quota of {bytes} bytes"),
            };
            step.note(ChangeKind::AccountUpdated, &record.address, detail);
            self.new_links.insert(account, link);
            step.finish(&mut self.plan.accounts);
        }
    }

    pub(super) fn add_account(&mut self, at: usize, user: &User, address: &Address) {
        let mut step = Step::of(&self.entries[at]);
        self.make_room(address, at, &mut step);
        // Until now this was an unknown user, whose mail is on the domain's back end and must stay
        // reachable. But if another account had the address, that mail belongs to the other
        // account.
        let is_reused = self.state.account_at(&address.to_lowercase()).is_some();
        let domain = self.state.domains.get(&address.domain);
        let backend = domain.filter(|_| !is_reused);
        let backend = backend.and_then(|domain| domain.backend.clone());
        let mut details = Vec::from_iter(user.disabled.then(|| "disabled".to_owned()));
        details.extend(backend.as_ref().map(|name| format!("at back end {name}")));
        let login = None;
        let home = backend.map(|backend| AccountHome::Backend(ExternalHome { backend, login }));
        let link = Link { disabled: user.disabled, ..link_of(user) };
        let mut policies = vec![(Link::KIND, link.encode())];
        if user.disabled {
            policies.push(Disablement::initial_policy(DisabledBy::Ldap));
        }
        step.edits.push(DirectoryEdit::AddAccount {
            account: NewAccount {
                address: address.clone(),
                credential: Some(Credential::ldap(&user.id.0)),
                quota_storage_bytes: quota_of(user),
                quota_messages: None,
            },
            home: home.unwrap_or_default(),
            enabled: !user.disabled,
            policies,
        });
        self.set_main(at, Some(address.clone()));
        step.note(ChangeKind::AccountAdded, address, details.join(", "));
        self.update_aliases(at, &AliasTarget::Address(address.clone()), &mut step);
        step.finish(&mut self.plan.accounts);
    }

    /// Adds the precondition that the account's link matches the result of the earlier steps.
    pub(super) fn expect_account(&self, account: &Account, step: &mut Step) {
        let planned = self.new_links.get(&account.record.id).map(Link::encode);
        step.edits.push(DirectoryEdit::ExpectPolicy {
            key: Link::key(PolicySubject::Account(account.record.id)),
            value: planned.or_else(|| account.link.as_ref().map(|link| link.bytes.clone())),
        });
    }
}

/// Disables an account, which suspends its remote forwarding, and removes every password that LDAP
/// does not check.
fn lock_out(entry: &Entry<'_>, record: &AccountRecord, step: &mut Step) {
    let (account, mut details) = (record.id, Vec::new());
    if record.enabled {
        step.edits.extend(disable_edits(account, DisabledBy::Ldap));
        details.push(match (entry.has_vanished(), entry.dn) {
            (false, _) => "disabled in LDAP".to_owned(),
            (true, "") => "no longer in LDAP".to_owned(),
            (true, _) => "its entry has no local address".to_owned(),
        });
        details.push("any remote forwarding suspended".to_owned());
    }
    let passwords = record.credentials.iter();
    let local = Vec::from_iter(passwords.filter(|password| password.ldap_id().is_none()));
    for password in &local {
        let name = password.name.clone();
        step.edits.push(DirectoryEdit::RemoveCredential { account, name });
    }
    if !local.is_empty() {
        details.push(format!("app passwords removed: {}", local.len()));
    }
    if !details.is_empty() {
        let kind = match record.enabled {
            true => ChangeKind::AccountDisabled,
            false => ChangeKind::AccountUpdated,
        };
        step.note(kind, &record.address, details.join(", "));
        step.locks_out = Some(account);
    }
}

/// Updates the link, and describes the changes. `has_quota` changes together with the quota.
fn update_link(
    entry: &Entry<'_>,
    user: &User,
    record: &AccountRecord,
    link: &mut Link,
) -> Vec<String> {
    let mut wanted = link_of(user);
    if entry.keeps_logins {
        // The next sync must find the same loss.
        wanted.logins.clone_from(&link.logins);
    }
    let mut updates = Vec::new();
    if wanted.name != link.name {
        updates.push("name".to_owned());
    }
    if wanted.logins != link.logins {
        updates.push("login names".to_owned());
    }
    if changes_quota(user, record, link) {
        wanted.has_quota = link.has_quota;
    }
    wanted.disabled = link.disabled;
    *link = wanted;
    updates
}

fn changes_quota(user: &User, record: &AccountRecord, link: &Link) -> bool {
    (user.quota_bytes.is_some() || link.has_quota) && quota_of(user) != record.quota_storage_bytes
}

fn link_of(user: &User) -> Link {
    let mut logins = Vec::from_iter(user.logins.iter().map(|login| clean_name(login)));
    logins.sort_unstable();
    logins.truncate(LOGINS_MAX);
    Link {
        name: user.name.as_deref().map(clean_name),
        logins,
        has_quota: user.quota_bytes.is_some(),
        ..Link::to(&user.id.0)
    }
}

/// Returns the entry's quota, in which 0 means unlimited, as it does in Dovecot.
fn quota_of(user: &User) -> Option<u64> {
    (user.quota_bytes).map(|bytes| if bytes == 0 { UNLIMITED } else { bytes })
}
