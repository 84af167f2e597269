//! Snapshot of this cluster's addresses, which resolves them in the same order as `store/meta`.

use std::collections::{BTreeMap, BTreeSet};

use mailrook_admin_api::{AdminClient, AdminRequest, DelegationRequest, MigrationState};
use mailrook_migrate_config::Site;
use mailrook_types::{Address, Domain, RecipientDelimiters};

use crate::{CliError, migrate::status};

/// Treatment of a domain's addresses that are neither account nor alias.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Fallback {
    Reject,
    AliasOf(Domain),
    Backend,
    CatchAll(Address),
}

/// Domains, accounts, aliases and grants. Keys are lowercase.
#[derive(Debug, Default)]
pub(super) struct Directory {
    pub domains: BTreeMap<Domain, Fallback>,
    pub delimiters: RecipientDelimiters,
    pub accounts: BTreeSet<Address>,
    pub at_backends: BTreeSet<Address>,
    /// Old mailboxes that a listed migration has cut over.
    pub cut_over: BTreeSet<Address>,
    pub aliases: BTreeMap<Address, Vec<Address>>,
    /// Targets of each account that forwards, with the account itself if it keeps a copy.
    pub forwarding: BTreeMap<Address, Vec<Address>>,
    /// Reasons why forwarding is skipped at delivery.
    pub forwarding_problems: Vec<(Address, String)>,
    /// Accounts and groups that may send as each address.
    pub send_as: BTreeMap<Address, Vec<Address>>,
}

impl Directory {
    /// Reads the directory, and the forwarding of the accounts that the old site has too.
    pub(super) async fn fetch(client: &AdminClient, old: &Site) -> Result<Directory, CliError> {
        let mut here = Directory {
            delimiters: crate::delimiter::fetch(client.clone()).await?,
            ..Directory::default()
        };
        for info in client.collect(AdminRequest::domain_list(None, None)).await? {
            let fallback = match (info.alias_of, info.backend, info.catch_all) {
                (Some(primary), _, _) => Fallback::AliasOf(primary),
                (_, Some(_), _) => Fallback::Backend,
                (_, _, Some(target)) => Fallback::CatchAll(target),
                _ => Fallback::Reject,
            };
            here.domains.insert(info.domain, fallback);
        }
        let aliases = AdminRequest::alias_list(None, None, None, None);
        for info in client.collect(aliases).await? {
            here.aliases.insert(info.alias.to_lowercase(), info.targets);
        }
        let delegation = client.send(DelegationRequest::send_as_list(None)).await?;
        for grant in delegation.grants {
            let grantees = here.send_as.entry(grant.address.to_lowercase());
            grantees.or_default().push(grant.grantee);
        }
        let accounts = AdminRequest::account_list(None, None, None, None);
        for info in client.collect(accounts).await? {
            let user = info.user.to_lowercase();
            if info.home.is_some() {
                here.at_backends.insert(user.clone());
            }
            if old.mailboxes.contains(&user) || old.aliases.contains_key(&user) {
                here.fetch_forwarding(client, &user).await?;
            }
            here.accounts.insert(user);
        }
        let hosted = Vec::from_iter(old.mailboxes.difference(&here.at_backends).cloned());
        for info in status::fetch(client, &hosted).await? {
            if matches!(info.state, MigrationState::CutOver | MigrationState::Finished) {
                here.cut_over.insert(info.user);
            }
        }
        Ok(here)
    }

    async fn fetch_forwarding(
        &mut self,
        client: &AdminClient,
        user: &Address,
    ) -> Result<(), CliError> {
        let (sieve, _) = client.send(AdminRequest::sieve_show(user.clone())).await?;
        let mut targets = sieve.forwarding.targets;
        if !targets.is_empty() {
            targets.extend(sieve.forwarding.keep_copy.then(|| user.clone()));
            self.forwarding.insert(user.clone(), targets);
        }
        for problem in sieve.forwarding_problems {
            self.forwarding_problems.push((user.clone(), problem));
        }
        Ok(())
    }

    /// True for the canonical address of an account or alias.
    pub(super) fn has(&self, address: &Address) -> bool {
        self.accounts.contains(address) || self.aliases.contains_key(address)
    }

    /// Returns the address in lower case, in its primary domain, and without a known user's subaddress.
    pub(super) fn canonical(&self, address: &Address) -> Address {
        let mut address = address.to_lowercase();
        if let Some(Fallback::AliasOf(primary)) = self.domains.get(&address.domain) {
            address.domain.clone_from(primary);
        }
        let has_backend = self.domains.get(&address.domain) == Some(&Fallback::Backend);
        let users = self.delimiters.in_domain(has_backend).users(&address);
        match users.into_iter().find(|user| self.has(user)) {
            Some(user) if !self.has(&address) => user,
            _ => address,
        }
    }

    /// Returns the final recipients of mail for an address; none if it bounces.
    pub(super) fn recipients(&self, address: &Address, old: &Site) -> BTreeSet<Address> {
        self.expand(address, |address| {
            if let Some(targets) = self.forwarding.get(address) {
                return targets.clone();
            }
            let is_final = match self.domains.get(&address.domain) {
                _ if self.accounts.contains(address) => true,
                None => true,
                // LMTP bypasses the old MTA, and so its aliases.
                Some(Fallback::Backend) => {
                    old.mailboxes.contains(address) || old.resolve(address).contains(address)
                }
                _ if matches!(address.local.as_str(), "postmaster" | "abuse") => true,
                Some(Fallback::CatchAll(target)) => return vec![target.clone()],
                Some(Fallback::Reject | Fallback::AliasOf(_)) => false,
            };
            Vec::from_iter(is_final.then(|| address.clone()))
        })
    }

    /// Returns the accounts that may use an address as their sender.
    pub(super) fn senders(&self, address: &Address) -> BTreeSet<Address> {
        let members = |group: &Address| self.expand(group, |member| vec![member.clone()]);
        let mut senders = members(address);
        if senders.len() > 1 {
            senders.clear();
        }
        let grantees = self.send_as.get(&self.canonical(address));
        senders.extend(grantees.into_iter().flatten().flat_map(members));
        senders.retain(|sender| self.accounts.contains(sender));
        senders
    }

    /// Follows aliases, and `step` for other addresses. An address is final if it leads to itself.
    fn expand(
        &self,
        start: &Address,
        step: impl Fn(&Address) -> Vec<Address>,
    ) -> BTreeSet<Address> {
        let (mut seen, mut found) = (BTreeSet::new(), BTreeSet::new());
        let mut pending = vec![self.canonical(start)];
        while let Some(address) = pending.pop() {
            if !seen.insert(address.clone()) {
                continue;
            }
            let targets = self.aliases.get(&address).cloned();
            let targets = targets.unwrap_or_else(|| step(&address));
            pending.extend(targets.iter().map(|target| self.canonical(target)));
            if targets.contains(&address) {
                found.insert(address);
            }
        }
        found
    }
}
