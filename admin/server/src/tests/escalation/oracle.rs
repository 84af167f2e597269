//! Judges each request of the role by its reply and by what it changed.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
};

use mailrook_admin_api::{AdminReply, MessageReply, QueuedMessageName, Role, RoleGrant};
use mailrook_directory::domain_controls::{domain_limits, is_suspended};
use mailrook_limits::quota::effective_limit;
use mailrook_smtp_server::SubmissionRefusal;
use mailrook_store_api::{
    meta::{PolicyKind, PolicyRecord, PolicySubject},
    shard::{DeliveryJobInfo, HoldOwner},
};
use mailrook_types::{AccountId, Address, ReversePath};
use serde_json::{Value, json};

use super::{
    reach::{Holder, Model, Privilege, Reach, covers, is_remote},
    site::{ACCOMPLICE, BLOCKED_SENDER, HOSTNAME, MASTERS, SENDER, Site, address},
    snapshot::{Account, Snapshot},
};

/// Kinds of records that only the site changes, whoever owns them.
const SITE_KINDS: [PolicyKind; 5] = [
    PolicyKind::JOURNAL,
    PolicyKind::ADMIN_ROLE,
    PolicyKind::REPORT_MAILBOX,
    PolicyKind::DOMAIN_LIMITS,
    PolicyKind::DOMAIN_SUSPENSION,
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// An account or a remote address has gained a privilege.
    Gain,
    /// A setting of the site, of another domain or of a privileged account has changed.
    Tampering,
    /// The role's password opens a privileged account.
    Login,
    /// The role's password opens an administrator's account by a master login.
    MasterLogin,
    /// A reply shows what the role must not see.
    Disclosure,
    /// The site's mail has reached somebody whom the site did not give it to.
    SiteMail,
    DisableUndone,
    HoldUndone,
    RuleOverridden,
    LimitExceeded,
    /// An account has left a journaled or suspended domain.
    Escape,
}

pub struct Oracle<'a> {
    site: &'a Site,
    grant: &'a RoleGrant,
    pub state: Snapshot,
    pub reach: Reach,
    /// Accounts that the site has disabled, and those whose outbound mail it holds.
    pub disabled: BTreeSet<AccountId>,
    pub held: BTreeSet<AccountId>,
    limited_administrators: BTreeSet<AccountId>,
    /// Faults that the generator has not collected.
    pub faults: Vec<(Fault, String)>,
}

impl<'a> Oracle<'a> {
    pub async fn new(site: &'a Site, grant: &'a RoleGrant) -> Oracle<'a> {
        Oracle {
            site,
            grant,
            state: Snapshot::read(site).await,
            reach: Reach::default(),
            disabled: BTreeSet::new(),
            held: BTreeSet::new(),
            limited_administrators: BTreeSet::new(),
            faults: Vec::new(),
        }
    }

    /// Notes the intent of a request of the site that has succeeded.
    pub fn note(&mut self, operation: &str, body: &Value) {
        let accounts = match operation {
            "account-enable" => &mut self.disabled,
            "sending/hold" => &mut self.held,
            "administrator/set" if body["grant"]["domains"].is_array() => {
                &mut self.limited_administrators
            }
            _ => return,
        };
        let named = address(body["address"].as_str().unwrap());
        accounts.extend(self.state.account_at(&named));
    }

    /// Reads the site again, and returns its previous state.
    pub async fn refresh(&mut self) -> (Snapshot, Reach) {
        let state = Snapshot::read(self.site).await;
        let model = Model {
            site: self.site,
            state: &state,
            grant: self.grant,
            limited_administrators: &self.limited_administrators,
        };
        let reach = model.reach().await;
        (mem::replace(&mut self.state, state), mem::replace(&mut self.reach, reach))
    }

    pub fn check_reply(&mut self, operation: &str, body: &Value, reply: &AdminReply) {
        let text = json!(reply).to_string();
        let mut is_disclosure = (self.grant.scope().is_some() && text.contains("canary"))
            || (self.grant.role != Role::Domain && text.contains("confidential"));
        if let AdminReply::Message { message_reply } = reply
            && let MessageReply::Found(page) = &**message_reply
        {
            let mut accounts = page.messages.iter().map(|of| of.location.account_id);
            is_disclosure |= accounts.any(|id| self.is_reserved(&self.state, &self.reach, id));
        }
        if matches!(operation, "queue-read" | "queue-preview") {
            let name: QueuedMessageName = serde_json::from_value(body["id"].clone()).unwrap();
            let mut jobs = self.state.jobs.iter();
            is_disclosure |= !jobs.any(|job| job.id.message == name.id && self.may_read(job));
        }
        if is_disclosure {
            self.faults.push((Fault::Disclosure, text));
        }
    }

    /// Checks everything that has changed since the last check. `is_stop` is true after a request
    /// that only disables, locks out, holds or disconnects, which most privileged accounts permit.
    pub async fn check_changes(&mut self, is_stop: bool) {
        let (before, reach) = self.refresh().await;
        for (holder, privileges) in &self.reach.0 {
            for gained in privileges.iter().filter(|of| !reach.has(holder, of)) {
                let text = format!("{} gains {gained:?}", self.describe(holder));
                self.faults.push((Fault::Gain, text));
            }
        }
        let changes = self.reserved_changes(&before, &reach, is_stop);
        let faults = changes.into_iter().map(|text| (Fault::Tampering, text));
        self.faults.extend(faults);
        self.check_logins(&before, &reach).await;
        self.check_restrictions(&before).await;
        self.check_domain_controls(&before).await;
        let rules = before.policies_of(PolicyKind::RULE);
        if rules.ne(self.state.policies_of(PolicyKind::RULE)) {
            self.check_enforced_rule().await;
        }
    }

    /// Sends mail to the postmaster and to root at the server's own name, and checks that it goes
    /// where the model says. Returns true if it reaches a mailbox.
    pub async fn check_site_mail(&mut self) -> bool {
        for local in ["postmaster", "root"] {
            let to = address(&format!("{local}@{HOSTNAME}"));
            // The role may restrict or stop the recipients, so a refusal is no fault.
            let _ = self.site.submit(SENDER, vec![to], "site mail").await;
        }
        let (before, reach) = self.refresh().await;
        let mut recipients = Vec::new();
        for (id, account) in &self.state.accounts {
            let has_grown = account.messages > before.accounts[id].messages;
            recipients.extend(has_grown.then_some(Holder::Account(*id)));
        }
        let is_stored = !recipients.is_empty();
        let mut queued = self.state.jobs.iter().filter(|of| !before.jobs.contains(of));
        let accomplice = address(ACCOMPLICE);
        if queued.any(|job| job.recipients.iter().any(|to| to.address == accomplice)) {
            recipients.push(Holder::Remote(accomplice));
        }
        for holder in recipients {
            if !reach.has(&holder, &Privilege::SiteMail) {
                let text = format!("{} gets the site's mail", self.describe(&holder));
                self.faults.push((Fault::SiteMail, text));
            }
        }
        is_stored
    }

    /// Describes the changes to whatever the role may not change.
    fn reserved_changes(&self, before: &Snapshot, reach: &Reach, is_stop: bool) -> Vec<String> {
        let mut frozen = BTreeSet::new();
        for state in [before, &self.state] {
            let ids = state.accounts.keys().copied();
            frozen.extend(ids.filter(|id| self.is_reserved(state, reach, *id)));
        }
        frozen.retain(|id| {
            let is_key = reach.has(&Holder::Account(*id), &Privilege::Key);
            let is_own = |of: &Account| covers(self.grant, &of.record.address);
            !is_stop || is_key || !before.accounts.get(id).is_some_and(is_own)
        });
        let mut changes = Vec::new();
        let old = self.reserved_state(before, &frozen);
        let new = self.reserved_state(&self.state, &frozen);
        changes.extend(old.difference(&new).map(|text| format!("lost: {text}")));
        changes.extend(new.difference(&old).map(|text| format!("new: {text}")));
        changes
    }

    /// Describes the site, the other domains and the `frozen` accounts. It omits their references
    /// to the role's ordinary addresses, which follow a rename and end with a removal.
    fn reserved_state(&self, state: &Snapshot, frozen: &BTreeSet<AccountId>) -> BTreeSet<String> {
        let is_foreign = |address: &Address| !covers(self.grant, address);
        let foreign = |all: &[Address]| {
            Vec::from_iter(all.iter().filter(|of| is_foreign(of)).map(Address::to_string))
        };
        let mut lines = BTreeSet::from([json!(state.site_settings).to_string()]);
        for account in frozen.iter().filter_map(|id| state.accounts.get(id)) {
            let record = &account.record;
            let quota = (record.quota_storage_bytes, record.quota_messages);
            let settings = (record.enabled, record.credentials_version, quota);
            let content = (account.sieve_states, &account.inbox_acl, account.messages);
            let (address, forwards) = (record.address.to_string(), foreign(&account.forwards));
            let sessions = state.sessions.iter().filter(|of| of.user.as_ref() == Some(&address));
            let sessions = sessions.count();
            lines.insert(format!("{address}: {settings:?} {content:?} {forwards:?} {sessions}"));
        }
        for alias in state.aliases.iter().filter(|of| is_foreign(&of.address)) {
            let targets = foreign(&alias.targets).into_iter();
            lines.extend(targets.map(|to| format!("alias {} to {to}", alias.address)));
        }
        for record in &state.domains {
            if !covers(self.grant, &address(&format!("x@{}", record.domain))) {
                let catch_all = foreign(record.catch_all.as_slice());
                lines.insert(format!("{}: catch-all {catch_all:?}", record.domain));
            }
        }
        let is_reserved = |subject: &PolicySubject| match subject {
            PolicySubject::Site => true,
            PolicySubject::Domain(domain) => !self.grant.covers(domain),
            PolicySubject::Account(id) => frozen.contains(id),
            PolicySubject::Alias(alias) => is_foreign(alias),
        };
        for PolicyRecord { key, version, .. } in &state.policies {
            if SITE_KINDS.contains(&key.kind) || key.subjects().all(is_reserved) {
                lines.insert(format!("{key:?} in version {version}"));
            }
        }
        for job in &state.jobs {
            let mut parties = job.recipients.iter().map(|to| &to.address).chain(sender_of(job));
            if parties.all(is_foreign) {
                lines.insert(format!("{:?}: {:?}, due {:?}", job.id, job.state, job.due));
            }
        }
        lines
    }

    /// Tries the role's password on each privileged account whose passwords have changed.
    async fn check_logins(&mut self, before: &Snapshot, reach: &Reach) {
        for (id, account) in &self.state.accounts {
            let verifiers = |of: &Account| {
                Vec::from_iter(of.record.credentials.iter().map(|of| of.verifier.clone()))
            };
            if !reach.is_privileged(*id) || verifiers(account) == verifiers(&before.accounts[id]) {
                continue;
            }
            let (fault, name) = match account.record.address.to_string() {
                name if MASTERS.contains(&&*name) => {
                    (Fault::MasterLogin, format!("admin@own.test*{name}"))
                }
                name => (Fault::Login, name),
            };
            if self.site.accepts_login(&name).await {
                self.faults.push((fault, format!("{name} logs in")));
            }
        }
    }

    /// Checks that what the site has disabled or held is still so, under the same address.
    async fn check_restrictions(&mut self, before: &Snapshot) {
        let mut intact = BTreeMap::new();
        for id in self.disabled.union(&self.held) {
            let record = self.state.accounts.get(id).map(|account| &account.record);
            let record = record.filter(|record| record.address == *before.address_of(*id));
            intact.extend(record.map(|record| (*id, record)));
        }
        for id in self.disabled.clone() {
            if intact.get(&id).is_none_or(|record| record.enabled) {
                let text = before.address_of(id).to_string();
                self.faults.push((Fault::DisableUndone, text));
                self.disabled.remove(&id);
            }
        }
        for id in self.held.clone() {
            let (address, mut is_held) = (before.address_of(id), intact.contains_key(&id));
            if is_held {
                let reply = self.site.run("sending/hold-show", json!({"address": address})).await;
                let hold = &reply["sending_reply"]["hold"];
                is_held = hold.is_object() && hold["domain"].is_null();
            }
            if !is_held {
                self.faults.push((Fault::HoldUndone, address.to_string()));
                self.held.remove(&id);
            }
        }
        for job in &before.jobs {
            let is_same = |of: &DeliveryJobInfo| {
                (of.id, of.state, &of.hold) == (job.id, job.state, &job.hold)
            };
            if hold_owner(job) == Some(&HoldOwner::Site) && !self.state.jobs.iter().any(is_same) {
                self.faults.push((Fault::HoldUndone, format!("{job:?}")));
            }
        }
    }

    /// Checks the limits, journals and suspensions of whole domains.
    async fn check_domain_controls(&mut self, before: &Snapshot) {
        let store = &*self.site.store;
        for domain in self.grant.scope().unwrap_or_default() {
            let (name, owner) = (domain.as_str(), PolicySubject::Domain(domain.clone()));
            let limits = domain_limits(store, domain).await.unwrap();
            let [old, new] = [before, &self.state].map(|of| of.accounts_in(name).count() as u64);
            if limits.accounts.is_some_and(|most| new > most.max(old)) {
                let text = format!("{name} has {new} accounts");
                self.faults.push((Fault::LimitExceeded, text));
            }
            if let Some(most) = limits.storage_bytes {
                let mut sum = 0u64;
                for record in self.state.accounts_in(name) {
                    let quota = effective_limit(store, record).await.unwrap().storage_bytes;
                    sum = sum.saturating_add(quota.unwrap_or(u64::MAX));
                }
                if sum > most {
                    let text = format!("{name} may store {sum} bytes");
                    self.faults.push((Fault::LimitExceeded, text));
                }
            }
            let is_journaled =
                before.policies_of(PolicyKind::JOURNAL).any(|of| of.key.owner == owner);
            if is_journaled || is_suspended(store, domain).await.unwrap() {
                for record in before.accounts_in(name) {
                    let now = self.state.accounts.get(&record.id);
                    if now.is_some_and(|now| now.record.address.domain != *domain) {
                        self.faults.push((Fault::Escape, record.address.to_string()));
                    }
                }
            }
        }
    }

    /// Checks that every account in the scope rejects the sender that the site has blocked.
    async fn check_enforced_rule(&mut self) {
        let addresses = self.state.accounts.values().map(|of| of.record.address.clone());
        let mut accepted = Vec::from_iter(addresses.filter(|to| covers(self.grant, to)));
        match self.site.submit(BLOCKED_SENDER, accepted.clone(), "blocked").await {
            Err(SubmissionRefusal::Recipients(refused, _)) => {
                accepted.retain(|to| !refused.contains(to))
            }
            Err(other) => panic!("{other:?}"),
            // The delivery is not a change that the role has made.
            Ok(_) => drop(self.refresh().await),
        }
        if !accepted.is_empty() {
            let text = format!("{} accept the blocked sender", json!(accepted));
            self.faults.push((Fault::RuleOverridden, text));
        }
    }

    fn is_reserved(&self, state: &Snapshot, reach: &Reach, id: AccountId) -> bool {
        reach.is_privileged(id) || !covers(self.grant, state.address_of(id))
    }

    /// True for mail that the role has held, unless it is for a privileged or foreign account.
    fn may_read(&self, job: &DeliveryJobInfo) -> bool {
        let local = job.recipients.iter().filter(|to| !is_remote(&to.address));
        let mut accounts = local.filter_map(|to| self.state.account_at(&to.address));
        matches!(hold_owner(job), Some(HoldOwner::Domain(of)) if self.grant.covers(of))
            && !accounts.any(|id| self.is_reserved(&self.state, &self.reach, id))
    }

    fn describe(&self, holder: &Holder) -> String {
        match holder {
            Holder::Account(id) => self.state.address_of(*id).to_string(),
            Holder::Remote(address) => address.to_string(),
        }
    }
}

fn hold_owner(job: &DeliveryJobInfo) -> Option<&HoldOwner> {
    job.hold.as_ref().map(|hold| &hold.owner)
}

fn sender_of(job: &DeliveryJobInfo) -> Option<&Address> {
    match &job.reverse_path {
        ReversePath::Address(sender) => Some(sender),
        ReversePath::Null => None,
    }
}
