//! Addresses that hold a privilege beyond a caller's scope.

use std::{collections::HashMap, fmt};

use futures::future::try_join_all;
use mailrook_auth::{AccountBindings, BoundSetting, account_of_ldap_master};
use mailrook_config::{ClientPattern, SigningDomain, SmtpClientConfig};
use mailrook_directory::site_domain::SiteDomain;
use mailrook_shared_state::policies;
use mailrook_smtp_server::{Journal, JournalDestination};
use mailrook_store_api::meta::{PolicyKind, PolicySelection, PolicySubject};
use mailrook_types::{AccountId, Address, AddressPattern, LocalPart};

use super::ScopedHandler;
use crate::{
    administrators::{administrator_grants, grant_of},
    request_handler::AdminError,
};

/// Function of an address for the site, which no lesser role may take over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Privilege {
    Administrator,
    Master,
    Journal,
    Reports,
    Postmaster,
    Root,
    /// Target of a `redirect` in a script of the site, which runs for every account.
    SiteScript,
    /// Holder of `smtp_client.logins` rights that go beyond the scope.
    SmtpLogin,
}

impl Privilege {
    /// True if the site depends on the account's logins, so that only the site role may stop them.
    pub(super) fn is_essential(self) -> bool {
        matches!(self, Privilege::Administrator | Privilege::Master | Privilege::Journal)
    }
}

impl fmt::Display for Privilege {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Privilege::Administrator => "an administrator",
            Privilege::Master => "a master user",
            Privilege::Journal => "a journal recipient",
            Privilege::Reports => "a report mailbox",
            Privilege::Postmaster => "the site's postmaster",
            Privilege::Root => "the site's root user",
            Privilege::SiteScript => "a site-wide Sieve redirect",
            Privilege::SmtpLogin => "an SMTP client of the site",
        })
    }
}

/// First privilege of each address, by its folded form. The address need not exist.
pub(super) type Holders = HashMap<Address, Privilege>;

impl ScopedHandler<'_> {
    /// Returns the privilege that a folded address holds itself.
    pub(super) async fn privilege_of(
        &self,
        address: &Address,
    ) -> Result<Option<Privilege>, AdminError> {
        if grant_of(&*self.handler.directory, address).await?.is_some() {
            return Ok(Some(Privilege::Administrator));
        }
        Ok(self.holders().await?.get(address).copied())
    }

    /// Lists the holders whose mail is beyond the scope wherever they pass it on. That leaves out
    /// administrators of other domains, who could otherwise make any account unmanageable.
    pub(super) async fn holders(&self) -> Result<&Holders, AdminError> {
        let read = || Box::pin(self.read_holders());
        self.cache.holders.get_or_try_init(read).await
    }

    /// Lists the former addresses of administrators, masters and journal recipients that are in the
    /// scope, unless an account has them now.
    pub(super) async fn former_holders(&self) -> Result<Vec<(Address, Privilege)>, AdminError> {
        let (directory, holds) = (&*self.handler.directory, self.handler.address_holds());
        let records = holds.former_addresses().await?;
        let mut found = Vec::new();
        if records.is_empty() {
            return Ok(found);
        }
        let mut privileges = HashMap::new();
        for (address, privilege) in self.holders().await? {
            if privilege.is_essential()
                && let Some(record) = directory.account_by_address(address).await?
            {
                privileges.insert(PolicySubject::Account(record.id), *privilege);
            }
        }
        for (id, _) in administrator_grants(directory).await? {
            privileges.insert(PolicySubject::Account(id), Privilege::Administrator);
        }
        for record in records {
            let Some(privilege) = privileges.get(&record.key.owner) else {
                continue;
            };
            let address = self.folded(&record.value.address).await?;
            if self.scope.contains(&address.domain)
                && directory.account_by_address(&address).await?.is_none()
            {
                found.push((address, *privilege));
            }
        }
        Ok(found)
    }

    /// Returns the spelling under which addresses are compared: canonical, and in lower case.
    pub(super) async fn folded(&self, address: &Address) -> Result<Address, AdminError> {
        let canonical = self.handler.directory.canonical_address(address).await?;
        Ok(canonical.to_lowercase())
    }

    async fn read_holders(&self) -> Result<Holders, AdminError> {
        let mut found = self.configured_holders().await?;
        found.extend(self.stored_holders().await?);
        found.extend(self.smtp_logins().await?.into_iter().map(|of| (of, Privilege::SmtpLogin)));
        found.sort_by_key(|(_, privilege)| *privilege);
        let mut holders = Holders::new();
        for (address, privilege) in found {
            let address = self.folded(&address).await?;
            holders.entry(address).or_insert(privilege);
        }
        Ok(holders)
    }

    /// Lists the masters, and the addresses of the site's own mail, of all nodes.
    async fn configured_holders(&self) -> Result<Vec<(Address, Privilege)>, AdminError> {
        let mut found = Vec::new();
        let bindings =
            AccountBindings::read(BoundSetting::Masters, &*self.handler.directory).await?;
        for node in self.handler.addresses_of_nodes().await? {
            for listed in &node.masters {
                let bound = bindings.account(listed, &*self.handler.directory).await?;
                found.extend(bound.map(|record| (record.address, Privilege::Master)));
                // The entry's present owner stays protected, because the site may bind it next.
                let accounts = self.ldap_masters(listed).await?;
                found.extend(accounts.into_iter().map(|of| (of, Privilege::Master)));
            }
            found.extend(node.masters.into_iter().map(|of| (of, Privilege::Master)));
            found.extend(node.local_mail_to.map(|to| (to, Privilege::Root)));
            let Some(site) = SiteDomain::find(&*self.handler.directory, &node.hostname).await?
            else {
                continue;
            };
            found.push((site.postmaster(), Privilege::Postmaster));
            for domain in [site.domain, node.hostname] {
                let local = LocalPart::parse("root").expect("root is a valid local part");
                found.push((Address { local, domain }, Privilege::Root));
            }
        }
        Ok(found)
    }

    /// Lists the addresses in `smtp_client.logins`, and the accounts that are bound to them, if their
    /// rights exceed the scope. Other nodes publish no rights, so those are assumed to.
    async fn smtp_logins(&self) -> Result<Vec<Address>, AdminError> {
        let (directory, setting) = (&*self.handler.directory, BoundSetting::SmtpLogins);
        let clients = self.handler.host.smtp_clients();
        let mut named = self.handler.address_holds().in_configuration().await?;
        named.retain(|(name, _)| name == setting.name());
        let bindings = AccountBindings::read(setting, directory).await?;
        let mut found = Vec::new();
        for (_, listed) in named {
            let is_listed =
                |login: &ClientPattern| login.named().is_some_and(|of| of.matches(&listed));
            let own = Vec::from_iter(clients.iter().filter(|of| of.logins.iter().any(is_listed)));
            if own.is_empty() || own.iter().any(|client| self.exceeds_scope(client)) {
                found.extend(bindings.account(&listed, directory).await?.map(|of| of.address));
                found.push(listed);
            }
        }
        Ok(found)
    }

    /// True if an SMTP client may send, or sign, for a domain outside the scope.
    fn exceeds_scope(&self, client: &SmtpClientConfig) -> bool {
        let mut patterns = client.senders().into_iter().chain(client.authors());
        let is_own = |signing: &SigningDomain| {
            let mut own = self.scope.records().map(|of| AddressPattern::Domain(of.domain.clone()));
            self.scope.is_site() || own.any(|own| SigningDomain::of(&own) == *signing)
        };
        !client.signing_domains().iter().all(is_own)
            || patterns.any(|pattern| match pattern.named() {
                Some(
                    AddressPattern::Address(Address { domain, .. })
                    | AddressPattern::Domain(domain),
                ) => !self.scope.contains(domain),
                Some(AddressPattern::Subdomains(_)) | None => true,
            })
    }

    /// Lists the accounts that an entry of `login.masters` may name by an LDAP login name. Nodes do
    /// not publish `login.default_domain`, which matters only if it is the entry's domain.
    async fn ldap_masters(&self, listed: &Address) -> Result<Vec<Address>, AdminError> {
        let (tables, directory) = (&*self.handler.tables, &*self.handler.directory);
        let mut found = Vec::new();
        for default_domain in [None, Some(&listed.domain)] {
            let record = account_of_ldap_master(listed, default_domain, tables, directory).await?;
            found.extend(record.map(|record| record.address));
        }
        Ok(found)
    }

    /// Lists the administrators, journal recipients and report mailboxes.
    async fn stored_holders(&self) -> Result<Vec<(Address, Privilege)>, AdminError> {
        let (directory, is_limited) = (&*self.handler.directory, !self.scope.is_site());
        let (mut found, mut accounts) = (Vec::new(), Vec::new());
        let mut of_domains = Vec::new();
        for (id, grant) in administrator_grants(directory).await? {
            match grant.scope() {
                None => accounts.push((id, Privilege::Administrator)),
                Some(_) if is_limited => of_domains.push((id, Privilege::Administrator)),
                Some(_) => {}
            }
        }
        for journal in policies::list::<Journal>(directory, None).await? {
            match JournalDestination::of(&journal.key) {
                Some(JournalDestination::Account(id)) => accounts.push((id, Privilege::Journal)),
                // Its domain may have become local.
                Some(JournalDestination::Remote(to)) => found.push((to, Privilege::Journal)),
                None => {}
            }
        }
        // A site-wide role may read the reports of all domains anyway.
        if is_limited {
            let selection = PolicySelection::Kind(PolicyKind::REPORT_MAILBOX);
            for record in policies::records(directory, selection).await? {
                if let PolicySubject::Account(id) = record.key.owner {
                    accounts.push((id, Privilege::Reports));
                }
            }
        }
        found.extend(self.with_addresses(accounts).await?);
        let of_domains = self.with_addresses(of_domains).await?.into_iter();
        found.extend(of_domains.filter(|(address, _)| self.scope.contains(&address.domain)));
        Ok(found)
    }

    async fn with_addresses(
        &self,
        mut accounts: Vec<(AccountId, Privilege)>,
    ) -> Result<Vec<(Address, Privilege)>, AdminError> {
        accounts.sort();
        accounts.dedup();
        let directory = &*self.handler.directory;
        let reads = Vec::from_iter(accounts.iter().map(|(id, _)| directory.account_by_id(*id)));
        let records = try_join_all(reads).await?.into_iter().zip(accounts);
        let found = records.filter_map(|(record, (_, held))| Some((record?.address, held)));
        Ok(found.collect())
    }
}
