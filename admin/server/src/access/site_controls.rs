//! Checks that keep a domain's administrators from undoing or evading what the site has set: its
//! journals, holds, suspensions, enforced rules and quotas.

use std::{collections::BTreeSet, slice};

use mailrook_admin_api::{
    AdminReply, AdminRequest, DelegationRequest, LifecycleRequest, LimitSetting, Permission,
    ScriptOwner,
};
use mailrook_directory::disablement::{DisabledBy, Disablement};
use mailrook_directory::domain_controls::{domain_limits, is_suspended};
use mailrook_directory::former_addresses::FormerIndex;
use mailrook_limits::quota::{QuotaDefaults, UNLIMITED};
use mailrook_rules::{MailboxPattern, Rule};
use mailrook_sender::HoldRecord;
use mailrook_shared_state::policies;
use mailrook_smtp_server::Journal;
use mailrook_store_api::meta::{AccountRecord, PolicySubject};
use mailrook_types::{Address, Domain, Timestamp};

use super::{ScopedHandler, permission::denial};
use crate::request_handler::{AdminError, AdminResult};

type CheckResult = Result<(), AdminError>;

/// Units of the two quota limits.
const UNITS: [&str; 2] = ["bytes", "messages"];

impl ScopedHandler<'_> {
    /// Refuses a removal, a rename or a change of an alias that would free an account, or its
    /// address, from a journal, a hold, a legal hold, a disable, a suspension or an enforced rule of
    /// the site.
    pub(super) async fn check_site_controls(&self, request: &AdminRequest) -> CheckResult {
        let (address, to, verb) = match request {
            AdminRequest::AccountRemove { address, .. } => (address, None, "removing"),
            AdminRequest::Lifecycle(LifecycleRequest::AccountRename { from, to, .. }) => {
                (from, Some(to), "renaming")
            }
            AdminRequest::Lifecycle(LifecycleRequest::AddressRelease { address }) => {
                return self.check_release(address).await;
            }
            AdminRequest::AliasAdd { address, .. } => {
                return self.check_alias(address, vec![address.clone()]).await;
            }
            AdminRequest::AliasRemove { address, .. } => {
                return self.check_alias(address, self.former_addresses_via(address).await?).await;
            }
            _ => return Ok(()),
        };
        let directory = &*self.handler.directory;
        let canonical = directory.canonical_address(address).await?;
        let Some(record) = directory.account_by_address(&canonical).await? else {
            return Ok(());
        };
        let (hold, _) = HoldRecord::fetch(directory, record.id).await?;
        let mut is_controlled = hold.hold.is_some_and(|hold| hold.domain.is_none())
            || self.has_journal(PolicySubject::Account(record.id)).await?
            || self.handler.forbidding_legal_hold(request).await?.is_some()
            || self.is_disabled_by_site(&record).await?;
        // A domain rename moves the journals to the new name before it moves the accounts.
        let domain = directory.canonical_domain(&canonical.domain).await?;
        if to.is_some_and(|to| to.domain != domain) {
            is_controlled |= is_suspended(directory, &domain).await?;
            is_controlled |= self.has_journal(PolicySubject::Domain(domain)).await?;
            let index = FormerIndex::cache().get(directory).await?;
            for former in index.of_address(directory, &canonical).await? {
                is_controlled |= self.changes_enforced_rules(&former, &canonical).await?;
            }
        }
        if let Some(to) = to {
            is_controlled |= self.changes_enforced_rules(&canonical, to).await?;
        }
        match is_controlled {
            // The text does not reveal a journal or a legal hold, which may be part of an investigation.
            true => Err(denial(Permission::Site, &format!("{verb} {address}"))),
            false => Ok(()),
        }
    }

    /// Refuses new access to an account that the site has disabled, unless it is a team mailbox.
    pub(super) async fn check_site_disable(&self, request: &AdminRequest) -> CheckResult {
        let Some(address) = opened_account(request) else {
            return Ok(());
        };
        let directory = &*self.handler.directory;
        let canonical = directory.canonical_address(address).await?;
        if let Some(record) = directory.account_by_address(&canonical).await?
            && self.is_disabled_by_site(&record).await?
            && !self.handler.is_team_mailbox(&record).await?
        {
            let action = format!("changing access to the disabled account {address}");
            return Err(denial(Permission::Site, &action));
        }
        Ok(())
    }

    /// Refuses a quota limit above both the domain's ceiling and the account's current limit.
    pub(super) async fn check_quota(
        &self,
        address: &Address,
        wanted: [Option<u64>; 2],
    ) -> CheckResult {
        let record = self.handler.directory.account_by_address(address).await?;
        let current = record.map_or([None; 2], |of| [of.quota_storage_bytes, of.quota_messages]);
        let ceilings = self.quota_ceilings(&address.domain).await?;
        check_limits(wanted, [0, 1].map(|at| ceilings[at].max(current[at].unwrap_or(0))))
    }

    /// Sets the default quota of one of the caller's domains, up to its ceilings.
    pub(super) async fn set_default_quota(
        &self,
        domain: Domain,
        settings: [Option<LimitSetting>; 2],
    ) -> AdminResult {
        let handler = self.handler;
        let wanted = settings.map(|setting| setting.and_then(LimitSetting::to_stored));
        check_limits(wanted, self.quota_ceilings(&domain).await?)?;
        let reply = handler.set_default_quota(Some(domain), settings, false);
        let quota_reply = Box::new(reply.await?);
        Ok(AdminReply::Quota { quota_reply })
    }

    /// Returns the highest storage and message quotas that the caller may give out: the default
    /// that the site role set. A storage limit replaces the first, as the directory enforces it.
    async fn quota_ceilings(&self, domain: &Domain) -> Result<[u64; 2], AdminError> {
        let directory = &*self.handler.directory;
        let domain = directory.canonical_domain(domain).await?;
        let defaults = QuotaDefaults::read(directory, BTreeSet::from([domain.clone()])).await?;
        let assigned = defaults.of_domain(&domain).assigned_limits();
        let site = defaults.of_site().limits();
        let [bytes, messages] = [0, 1].map(|at| assigned[at].or(site[at]).unwrap_or(UNLIMITED));
        let limits = domain_limits(directory, &domain).await?;
        Ok([limits.storage_bytes.map_or(bytes, |_| UNLIMITED), messages])
    }

    /// Refuses to release an address that a node's configuration names, or a former address through
    /// which an enforced rule may cover an account.
    async fn check_release(&self, address: &Address) -> CheckResult {
        let names = self.handler.address_in_all_domains(address).await?;
        let delimiters = self.handler.directory.recipient_delimiters().await?;
        for (_, named) in self.handler.address_holds().in_configuration().await? {
            if delimiters.users(&named).iter().chain([&named]).any(|of| names.contains(of)) {
                return Err(denial(Permission::Site, &format!("releasing {address}")));
            }
        }
        match self.carries_enforced_rule(address).await? {
            true => Err(denial(Permission::Site, &format!("releasing {address}"))),
            false => Ok(()),
        }
    }

    /// Refuses to change an alias if an enforced rule covers an account through one of the `affected`
    /// addresses. The rule would end once that address led to somebody else.
    async fn check_alias(&self, alias: &Address, affected: Vec<Address>) -> CheckResult {
        for address in &affected {
            if self.carries_enforced_rule(address).await? {
                return Err(denial(Permission::Site, &format!("changing the alias {alias}")));
            }
        }
        Ok(())
    }

    /// Lists the former addresses that lead to their accounts through an alias, or are that alias.
    async fn former_addresses_via(&self, alias: &Address) -> Result<Vec<Address>, AdminError> {
        let (directory, holds) = (&*self.handler.directory, self.handler.address_holds());
        let alias = directory.canonical_address(alias).await?.to_lowercase();
        let reached = holds.recipients(slice::from_ref(&alias)).await?.accounts;
        let mut found = Vec::new();
        for record in holds.former_addresses().await? {
            if matches!(record.key.owner, PolicySubject::Account(id) if reached.contains(&id)) {
                let former = directory.canonical_address(&record.value.address).await?;
                let path = directory.traversed_aliases(&former).await?;
                if path.iter().any(|via| via.to_lowercase() == alias) {
                    found.push(former);
                }
            }
        }
        Ok(found)
    }

    /// True if an enforced rule may cover an account only because this is its former address.
    async fn carries_enforced_rule(&self, address: &Address) -> Result<bool, AdminError> {
        let names = self.handler.address_in_all_domains(address).await?;
        for record in self.handler.address_holds().former_addresses().await? {
            if let PolicySubject::Account(id) = record.key.owner
                && names.contains(&record.value.address)
                && let Some(account) = self.handler.directory.account_by_id(id).await?
                && names.iter().any(|name| name.domain == account.address.domain)
                && self.changes_enforced_rules(address, &account.address).await?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// True if an enforced rule matches only one of two addresses. Gaining a rule counts too,
    /// because it may be an exception to another.
    async fn changes_enforced_rules(
        &self,
        from: &Address,
        to: &Address,
    ) -> Result<bool, AdminError> {
        let old = self.patterns_matching(from).await?;
        let new = self.patterns_matching(to).await?;
        let directory = &*self.handler.directory;
        let rules = policies::list::<Rule>(directory, Some(PolicySubject::Site)).await?;
        let now = Timestamp::now();
        Ok(rules.iter().any(|record| {
            let (rule, conditions) = (&record.value, &record.value.conditions);
            let mut patterns = conditions.sender.iter().chain(&conditions.recipient);
            rule.enforced
                && !rule.has_expired(now)
                && patterns.any(|one| old.contains(one) != new.contains(one))
        }))
    }

    /// Lists the rule patterns that match an address under any name of its domain.
    async fn patterns_matching(
        &self,
        address: &Address,
    ) -> Result<Vec<MailboxPattern>, AdminError> {
        let names = self.handler.address_in_all_domains(address).await?;
        Ok(names.iter().flat_map(MailboxPattern::matching).collect())
    }

    async fn is_disabled_by_site(&self, record: &AccountRecord) -> Result<bool, AdminError> {
        let handler = self.handler;
        if record.enabled {
            return Ok(false);
        }
        let state = handler.disablement(record).await?;
        Ok(state.unwrap_or(Disablement::UNRECORDED).by == DisabledBy::Site)
    }

    async fn has_journal(&self, owner: PolicySubject) -> Result<bool, AdminError> {
        let journals = policies::list::<Journal>(&*self.handler.directory, Some(owner)).await?;
        Ok(!journals.is_empty())
    }
}

/// Returns the account whose mail or address a request makes available without a login.
fn opened_account(request: &AdminRequest) -> Option<&Address> {
    match request {
        AdminRequest::ForwardSet { address, targets, .. } if !targets.is_empty() => Some(address),
        AdminRequest::MailboxShare { owner, rights, .. } if !rights.is_empty() => Some(owner),
        AdminRequest::SievePut { owner: ScriptOwner::Account(address), .. }
        | AdminRequest::SieveActivate { address, name: Some(_) }
        | AdminRequest::Delegation(
            DelegationRequest::SendAsAdd { address, .. }
            | DelegationRequest::Share { owner: address, .. }
            | DelegationRequest::TeamAdd { address, .. },
        ) => Some(address),
        // Without its passwords, the account could pass for a team mailbox.
        AdminRequest::PasswordRemove { address, .. } => Some(address),
        AdminRequest::Lifecycle(LifecycleRequest::AccountOffboard(request)) => {
            Some(&request.address)
        }
        _ => None,
    }
}

fn check_limits(wanted: [Option<u64>; 2], ceilings: [u64; 2]) -> CheckResult {
    for ((wanted, most), unit) in wanted.into_iter().zip(ceilings).zip(UNITS) {
        if wanted.is_some_and(|wanted| wanted > most) {
            let action = format!("a quota above {most} {unit}");
            return Err(denial(Permission::Site, &action));
        }
    }
    Ok(())
}
