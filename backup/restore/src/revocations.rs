//! Revocations in a history that the site does not continue, as requests to the running cluster.
//!
//! A live record that is not newer than the history's end was part of that history. If the end
//! lacks it, or has changed it, it was revoked. This needs no fork, and spares every later grant.

use std::collections::{BTreeMap, HashMap, HashSet};

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_admin_api::{
    AdminCall, AdminRequest, AdministratorRequest, DelegationRequest, HostingRequest, RoleGrant,
    SendingRequest, restore_calls,
};
use mailrook_sharing::delegation::Share;
use mailrook_store_api::meta::{
    AccountRecord, Credential, MetaAnswer, MetaQuery, PolicyKey, PolicyKind, PolicyRecord,
    PolicySelection, PolicySubject, meta_list, meta_query,
};
use mailrook_types::{AccountId, Address, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    account_state::DirectoryState,
    admin_connection::AdminConnection,
    error::{RestoreError, failed},
    live_directory::{is_staging_address, site_subject},
    policies::describe,
};

/// Policies that grant access. Tokens precede roles, whose removal deletes tokens too.
pub const GRANTS: [PolicyKind; 5] = [
    PolicyKind::ADMIN_TOKEN,
    PolicyKind::ADMIN_ROLE,
    PolicyKind::SEND_AS,
    PolicyKind::ACCOUNT_SHARE,
    PolicyKind::SSO_SUBJECT,
];

/// Policies that take access away.
const SUSPENSIONS: [PolicyKind; 2] = [PolicyKind::DOMAIN_SUSPENSION, PolicyKind::SENDING_HOLD];

/// Explains why an account is disabled instead of getting the history's single sign-on binding.
pub const REBIND_ADVICE: &str = "whose single sign-on binding is not copied: run `mailrook \
    account sso rebind`, then `mailrook account enable`";

type Policies = HashMap<PolicyKey, PolicyRecord>;

/// Accounts and grants of the running cluster.
pub struct LiveAccess {
    /// The accounts.
    pub accounts: BTreeMap<AccountId, AccountRecord>,
    policies: Vec<PolicyRecord>,
}

/// Request that takes access away.
#[derive(Serialize, Deserialize)]

pub struct Revocation {
    /// Description of the access.
    pub what: String,
    /// The request.
    pub request: AdminRequest,
    /// Account whose password was replaced by one that is not copied.
    pub needs_password: Option<String>,
}

/// Comparison of the running cluster's access rights with those of an abandoned history.
pub struct AccessComparison<'a> {
    /// Rights of the running cluster.
    pub live: &'a LiveAccess,
    /// Directory at the fork, if that is known.
    pub at_fork: Option<&'a DirectoryState<'a>>,
    /// Directory at the end of the history.
    pub at_end: &'a DirectoryState<'a>,
    /// Log time of the fork.
    pub fork_time: Option<Timestamp>,
    /// Log time of the last change that `at_end` has, or of the fork if both histories ran at once.
    pub end_time: Timestamp,
}

impl LiveAccess {
    /// Reads from a running server.
    pub fn load(server: &AdminConnection) -> Result<LiveAccess, RestoreError> {
        LiveAccess::read(&|query| {
            let call = restore_calls::access(site_subject(), STANDARD.encode(query.encode()));
            let answer = STANDARD.decode(server.send(call)?).map_err(failed)?;
            MetaAnswer::decode(&answer).map_err(failed)
        })
    }

    /// Reads from the directory that answers `ask`.
    pub fn read(
        ask: &dyn Fn(&MetaQuery) -> Result<MetaAnswer, RestoreError>,
    ) -> Result<LiveAccess, RestoreError> {
        let accounts = meta_list::accounts(None).read_all(ask)?.into_iter();
        let mut policies = Vec::new();
        for kind in GRANTS.into_iter().chain(SUSPENSIONS) {
            policies.extend(meta_list::policies(PolicySelection::Kind(kind)).read_all(ask)?);
        }
        Ok(LiveAccess { accounts: accounts.map(|of| (of.id, of)).collect(), policies })
    }

    /// Address of an account or alias.
    pub fn address(&self, subject: &PolicySubject) -> Option<Address> {
        match subject {
            PolicySubject::Account(id) => Some(self.accounts.get(id)?.address.clone()),
            PolicySubject::Alias(alias) => Some(alias.clone()),
            PolicySubject::Site | PolicySubject::Domain(_) => None,
        }
    }
}

impl AccessComparison<'_> {
    /// Lists the requests that repeat the history's revocations.
    pub fn revocations(&self) -> Result<Vec<Revocation>, RestoreError> {
        let (mut found, signed_out) = (Vec::new(), self.signed_out()?);
        for account in self.live.accounts.values() {
            if account.created <= self.end_time && !is_staging_address(&account.address) {
                found.extend(self.of_account(account, signed_out.contains(&account.id))?);
            }
        }
        let at_end = policies(self.at_end)?;
        let at_fork = self.at_fork.map(policies).transpose()?;
        for live in &self.live.policies {
            // The key of an older record that the fork lacks has changed in a rename since.
            let is_renamed = Some(live.modified) <= self.fork_time
                && at_fork.as_ref().is_some_and(|all| !all.contains_key(&live.key));
            if live.modified <= self.end_time && !is_renamed {
                found.extend(self.of_grant(live, &at_end));
            }
        }
        for past in at_end.values().filter(|past| SUSPENSIONS.contains(&past.key.kind)) {
            found.extend(self.of_suspension(past)?);
        }
        Ok(found)
    }

    /// Lists the accounts that have ended a session after the fork.
    fn signed_out(&self) -> Result<HashSet<AccountId>, RestoreError> {
        let Some(at_fork) = self.at_fork else { return Ok(HashSet::new()) };
        let last = at_fork.read(meta_query::revocations(None))?.last;
        let later = self.at_end.read(meta_query::revocations(Some(last)))?;
        Ok(later.accounts.into_iter().flatten().collect())
    }

    fn of_account(
        &self,
        live: &AccountRecord,
        has_signed_out: bool,
    ) -> Result<Vec<Revocation>, RestoreError> {
        let address = || live.address.clone();
        let past = same_account(self.at_end, live)?;
        let mut found = Vec::new();
        let at_fork = self.at_fork.map(|of| same_account(of, live)).transpose()?.flatten();
        let is_disabled = |past: &AccountRecord| !past.enabled;
        // An account that was disabled at the fork has been enabled since.
        if live.enabled
            && past.as_ref().is_none_or(is_disabled)
            && !at_fork.as_ref().is_some_and(is_disabled)
        {
            let why = if past.is_some() { "disabled" } else { "removed; its mail stays" };
            let what = format!("logins of {}, which was {why}", address());
            found.push(revocation(what, AdminRequest::account_enable(address(), false)));
        }
        let Some(past) = past else {
            return Ok(found);
        };
        let mut has_ended_sessions = has_signed_out
            || live.credentials.is_empty()
                && past.credentials_version > live.credentials_version
                && past.credentials.is_empty();
        for password in live.credentials.iter().filter(|of| of.created <= self.end_time) {
            let is_named = |other: &&Credential| other.name == password.name;
            match past.credentials.iter().find(is_named) {
                Some(same) if same.created == password.created => {
                    has_ended_sessions |= same.version > password.version;
                }
                // The server refuses to remove such a password.
                _ if password.ldap_id().is_some() && past.ldap_id() != live.ldap_id() => {
                    let what = format!("logins of {}, which has left its LDAP entry", address());
                    found.push(revocation(what, AdminRequest::account_enable(address(), false)));
                }
                successor => {
                    let what = format!("password {} of {}", password.name, address());
                    let remove = AdminRequest::password_remove(address(), password.name.clone());
                    let needs_password = successor.map(|_| address().to_string());
                    found.push(Revocation { needs_password, ..revocation(what, remove) });
                }
            }
        }
        if has_ended_sessions {
            let end = AdminRequest::session_kill(None, Some(address()), None);
            found.push(revocation(format!("sessions of {}", address()), end));
        }
        Ok(found)
    }

    /// Narrows a live grant to what the history has left of it.
    fn of_grant(&self, live: &PolicyRecord, at_end: &Policies) -> Option<Revocation> {
        let (key, past) = (&live.key, at_end.get(&live.key));
        if past.is_some_and(|past| past.value == live.value) {
            return None;
        }
        let owner = || self.live.address(&key.owner);
        let grantee = || self.live.address(key.target.as_ref()?);
        let request = match key.kind {
            // The other records of a token or role are its domains.
            PolicyKind::ADMIN_TOKEN if key.target.is_none() => {
                AdministratorRequest::token_remove(key.name.clone()).request
            }
            PolicyKind::ADMIN_ROLE if key.target.is_none() => {
                let own = role(live, self.live.policies.iter())?;
                let left = past.and_then(|past| role(past, at_end.values()));
                match left.map(|left| own.intersection(&left)) {
                    Some(left) if left == own => return None,
                    Some(left) if left.validate().is_ok() => {
                        AdministratorRequest::set(owner()?, left).request
                    }
                    _ => AdministratorRequest::remove(owner()?).request,
                }
            }
            PolicyKind::SEND_AS => DelegationRequest::send_as_remove(grantee()?, owner()?).request,
            PolicyKind::ACCOUNT_SHARE => match (share(live)?, past.and_then(share)) {
                (Share::AclGroup(_), _) => return None,
                (Share::Account(own), Some(Share::Account(left))) if left.contains(own) => {
                    return None;
                }
                (_, Some(_)) => DelegationRequest::share(owner()?, grantee()?, true).request,
                (_, None) => DelegationRequest::unshare(owner()?, grantee()?).request,
            },
            PolicyKind::SSO_SUBJECT => {
                let (own, left) = (subjects(live), past.map(subjects).unwrap_or_default());
                let kept = Vec::from_iter(own.iter().filter(|of| left.contains(of)).cloned());
                if kept == own {
                    return None;
                } else if kept.is_empty() {
                    // Without a subject, any new one could bind.
                    let what = format!("logins of {}, {REBIND_ADVICE}", owner()?);
                    return Some(revocation(what, AdminRequest::account_enable(owner()?, false)));
                }
                AdminRequest::sso_rebind(owner()?, kept).request
            }
            _ => return None,
        };
        let name =
            |subject| self.live.address(subject).map_or("the site".into(), |of| of.to_string());
        let names = Vec::from_iter(key.subjects().map(name));
        let names = Vec::from_iter(names.iter().map(String::as_str));
        let what = describe(key.kind, &key.name, &live.value, &names);
        Some(Revocation { what, request, needs_password: None })
    }

    /// Repeats a suspension or hold that began after the fork, unless it has been changed since.
    fn of_suspension(&self, past: &PolicyRecord) -> Result<Option<Revocation>, RestoreError> {
        let live = self.live.policies.iter().find(|live| live.key == past.key);
        let is_settled = |live: &PolicyRecord| {
            live.modified > self.end_time
                || live.value == past.value
                || json(live)["hold"].is_object()
        };
        if Some(past.modified) <= self.fork_time || live.is_some_and(is_settled) {
            return Ok(None);
        }
        let value = json(past);
        Ok(match &past.key.owner {
            PolicySubject::Domain(domain) => {
                let reason = value["reason"].as_str().map(str::to_owned);
                let what = format!("logins and sending of {domain}, which was suspended");
                let mut accounts = self.live.accounts.values();
                let is_used = accounts.any(|account| account.address.domain == *domain);
                is_used.then(|| revocation(what, HostingRequest::suspend(domain.clone(), reason)))
            }
            PolicySubject::Account(id) if value["hold"].is_object() => {
                let Some(live) = self.live.accounts.get(id) else {
                    return Ok(None);
                };
                let what = format!("sending of {}, which was on hold", live.address);
                let reason = value["hold"]["reason"].as_str().unwrap_or_default().to_owned();
                let hold = SendingRequest::hold(live.address.clone(), reason);
                same_account(self.at_end, live)?.map(|_| revocation(what, hold))
            }
            _ => None,
        })
    }
}

/// Finds an account in another state of the directory. After a rollback, its ID alone may name
/// another person.
pub fn same_account(
    directory: &DirectoryState<'_>,
    account: &AccountRecord,
) -> Result<Option<AccountRecord>, RestoreError> {
    let found = directory.read(meta_query::account_by_id(account.id))?;
    Ok(found.map(|found| *found).filter(|found| found.created == account.created))
}

fn revocation<T>(what: String, call: AdminCall<T>) -> Revocation {
    Revocation { what, request: call.request, needs_password: None }
}

fn policies(directory: &DirectoryState<'_>) -> Result<Policies, RestoreError> {
    let mut all = Policies::new();
    for kind in GRANTS.into_iter().chain(SUSPENSIONS) {
        let records = directory.list(meta_list::policies(PolicySelection::Kind(kind)))?;
        all.extend(records.into_iter().map(|record| (record.key.clone(), record)));
    }
    Ok(all)
}

fn json(record: &PolicyRecord) -> Value {
    serde_json::from_slice(&record.value).unwrap_or_default()
}

fn share(record: &PolicyRecord) -> Option<Share> {
    serde_json::from_slice(&record.value).ok()
}

/// Assembles a role from its head record, and from the records whose targets are its domains.
fn role<'a>(head: &PolicyRecord, all: impl Iterator<Item = &'a PolicyRecord>) -> Option<RoleGrant> {
    let own = all.filter(|of| of.key.kind == head.key.kind && of.key.owner == head.key.owner);
    let domains = own.filter_map(|record| match &record.key.target {
        Some(PolicySubject::Domain(domain)) => Some(domain.clone()),
        _ => None,
    });
    let value = json(head);
    Some(RoleGrant {
        role: serde_json::from_value(value["head"]["role"].clone()).ok()?,
        domains: (value["head"]["is_site_wide"] != true).then(|| domains.collect()),
    })
}

/// Lists the subjects that a single sign-on binding lets in.
fn subjects(binding: &PolicyRecord) -> Vec<String> {
    let value = json(binding);
    let bound = [&value["id_token"], &value["access_token"]];
    let admitted = value["admitted"].as_array().into_iter().flatten();
    let all = bound.into_iter().chain(admitted).filter_map(Value::as_str);
    let mut subjects = Vec::from_iter(all.map(str::to_owned));
    subjects.sort_unstable();
    subjects.dedup();
    subjects
}
