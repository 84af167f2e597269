//! Paths that the mail of privileged addresses takes: through aliases, catch-alls, the postmaster's
//! fallback, `[[rewrite]]` rules, forwarding and Sieve redirects.
//!
//! Forwarding has no index by target, so the paths are followed from their start. They include unused
//! addresses, because whoever creates one receives the mail.

use std::collections::{HashMap, HashSet, hash_map::Entry};

use mailrook_config::{RewriteConfig, RewriteScope};
use mailrook_store_api::{
    DirectoryCalls,
    meta::{RecipientResolution, SETTING_ABUSE, SETTING_POSTMASTER, meta_list, meta_query},
};
use mailrook_types::{AccountId, Address, Domain};

use super::{ScopedHandler, privileges::Privilege};
use crate::request_handler::AdminError;

/// Maximum number of addresses that are followed: as many as one recipient may expand to.
const ADDRESSES_MAX: usize = 10_000;

/// Places that privileged mail passes, each with the privilege of one source.
#[derive(Default)]
pub(super) struct PrivilegedMail {
    /// Folded addresses, with the sources themselves.
    pub(super) addresses: HashMap<Address, Privilege>,
    /// Domains whose catch-all gets such mail, or would if it were set.
    pub(super) catch_alls: HashMap<Domain, Privilege>,
    /// Domains whose oldest account gets such mail, with that account unless the domain has none.
    oldest_accounts: HashMap<Domain, (Option<AccountId>, Privilege)>,
    /// True if there are more than [`ADDRESSES_MAX`] addresses.
    pub(super) is_incomplete: bool,
}

impl PrivilegedMail {
    /// Returns the privilege whose mail an account would get as the oldest account of a domain that it
    /// joins. `None` stands for a new account.
    pub(super) fn gained_in(
        &self,
        domain: &Domain,
        account: Option<AccountId>,
    ) -> Option<Privilege> {
        let (oldest, privilege) = self.oldest_accounts.get(domain)?;
        let is_older = |oldest: AccountId| account.is_some_and(|id| id.0 < oldest.0);
        oldest.is_none_or(is_older).then_some(*privilege)
    }
}

/// State of the search for [`PrivilegedMail`].
struct PathSearch<'a> {
    scoped: &'a ScopedHandler<'a>,
    found: PrivilegedMail,
    /// Domains that were read so far. The directory has no query for a single alias.
    aliases: HashMap<Domain, DomainAliases>,
    /// Domains whose Sieve scripts were followed.
    script_domains: HashSet<Domain>,
    /// Rules that rewrite recipients.
    rewrites: Vec<RewriteConfig>,
}

/// Aliases of one domain, by folded address.
#[derive(Default)]
struct DomainAliases {
    targets: HashMap<Address, Vec<Address>>,
    /// Aliases `user+detail`, which take a part of the mail of `user`.
    subaddresses: HashMap<Address, Vec<Address>>,
}

impl ScopedHandler<'_> {
    /// Follows the mail of all privileged addresses, once per request.
    pub(super) async fn privileged_mail(&self) -> Result<&PrivilegedMail, AdminError> {
        let read = || Box::pin(self.follow_privileged_mail());
        self.cache.mail.get_or_try_init(read).await
    }

    async fn follow_privileged_mail(&self) -> Result<PrivilegedMail, AdminError> {
        let mut sources = Vec::from_iter(self.holders().await?.clone());
        let copied_to = self.handler.sieve.shared_redirects(None).await?;
        sources.extend(copied_to.into_iter().map(|to| (to, Privilege::SiteScript)));
        sources.sort_by_key(|(_, privilege)| *privilege);
        let mut rewrites = self.handler.host.site_addresses().rewrites;
        rewrites.retain(|rule| rule.of.contains(&RewriteScope::Recipients));
        let mut search = PathSearch {
            scoped: self,
            found: PrivilegedMail::default(),
            aliases: HashMap::new(),
            script_domains: HashSet::new(),
            rewrites,
        };
        for (address, privilege) in sources {
            // Only an account can log in, so a master's address without one has no mail to protect.
            let directory = &*self.handler.directory;
            if privilege != Privilege::Master
                || directory.account_by_address(&address).await?.is_some()
            {
                search.follow(address, privilege).await?;
            }
        }
        for (address, privilege) in Box::pin(self.former_holders()).await? {
            search.follow(address, privilege).await?;
        }
        Ok(search.found)
    }
}

impl PathSearch<'_> {
    async fn follow(&mut self, source: Address, privilege: Privilege) -> Result<(), AdminError> {
        let mut pending = vec![source];
        while let Some(address) = pending.pop() {
            if self.found.addresses.len() >= ADDRESSES_MAX {
                self.found.is_incomplete = true;
                break;
            }
            let address = self.scoped.folded(&address).await?;
            if let Entry::Vacant(entry) = self.found.addresses.entry(address.clone()) {
                entry.insert(privilege);
                let subaddresses = &self.aliases_of(&address.domain).await?.subaddresses;
                pending.extend(subaddresses.get(&address).into_iter().flatten().cloned());
                pending.extend(self.rewritten(&address).await?);
                pending.extend(self.next_hops(address, privilege).await?);
            }
        }
        Ok(())
    }

    /// Lists the addresses to which the names of a folded address are rewritten.
    async fn rewritten(&self, address: &Address) -> Result<Vec<Address>, AdminError> {
        if self.rewrites.is_empty() {
            return Ok(Vec::new());
        }
        let names = self.scoped.handler.address_in_all_domains(address).await?;
        let rewrite = |name: &Address| {
            let rule = self.rewrites.iter().find(|rule| rule.from.matches(name))?;
            Some(rule.to.apply_to(name))
        };
        Ok(names.iter().filter_map(rewrite).collect())
    }

    /// Resolves a folded address by one step, in the order that the directory uses.
    async fn next_hops(
        &mut self,
        address: Address,
        privilege: Privilege,
    ) -> Result<Vec<Address>, AdminError> {
        let handler = self.scoped.handler;
        if let Some(record) = handler.directory.account_by_address(&address).await? {
            if !record.home.is_here() {
                return Ok(Vec::new());
            }
            let mut hops = handler.onward_targets(record.id).await?;
            let domain = &record.address.domain;
            if self.script_domains.insert(domain.clone()) {
                hops.extend(handler.sieve.shared_redirects(Some(domain)).await?);
            }
            return Ok(hops);
        }
        let Some(domain) = handler.directory.domain_record(&address.domain).await? else {
            return Ok(Vec::new());
        };
        let aliases = self.aliases_of(&address.domain).await?;
        if let Some(targets) = aliases.targets.get(&address) {
            return Ok(targets.clone());
        }
        let users = handler.directory.recipient_delimiters().await?.users(&address);
        if !users.is_empty() {
            return Ok(users);
        }
        if domain.backend.is_some() {
            return Ok(Vec::new());
        }
        if [SETTING_POSTMASTER, SETTING_ABUSE].contains(&address.local.as_str()) {
            return self.postmaster_fallback(address, privilege).await;
        }
        let catch_alls = &mut self.found.catch_alls;
        catch_alls.entry(address.domain).or_insert(privilege);
        Ok(Vec::from_iter(domain.catch_all))
    }

    /// Returns the recipients of a `postmaster` or `abuse` that is neither account nor alias.
    async fn postmaster_fallback(
        &mut self,
        address: Address,
        privilege: Privilege,
    ) -> Result<Vec<Address>, AdminError> {
        let directory = &*self.scoped.handler.directory;
        let mut hops = directory.traversed_aliases(&address).await?;
        let mut recipients = Vec::new();
        if let RecipientResolution::Local { accounts, external, .. } =
            directory.resolve(&address).await?
        {
            recipients.extend(accounts.into_iter().map(|to| (to.address, Some(to.account))));
            recipients.extend(external.into_iter().map(|to| (to.address, to.account)));
        }
        // Only a site's first account gets the mail without an alias.
        let goes_by_age = directory.read(meta_query::accounts(None, None, 1)).await?.is_empty();
        if address.local.as_str() == SETTING_ABUSE {
            hops.extend(Address::parse(&format!("postmaster@{}", address.domain)).ok());
        } else if goes_by_age {
            let own = (recipients.iter()).find(|(to, _)| to.domain == address.domain);
            let oldest = (own.and_then(|(_, id)| *id), privilege);
            self.found.oldest_accounts.insert(address.domain, oldest);
        }
        hops.extend(recipients.into_iter().map(|(to, _)| to));
        Ok(hops)
    }

    async fn aliases_of(&mut self, domain: &Domain) -> Result<&DomainAliases, AdminError> {
        let entry = match self.aliases.entry(domain.clone()) {
            Entry::Occupied(known) => return Ok(known.into_mut()),
            Entry::Vacant(entry) => entry,
        };
        let listing = meta_list::aliases(Some(domain.clone()));
        let mut found = DomainAliases::default();
        let delimiters = self.scoped.handler.directory.recipient_delimiters().await?;
        for alias in self.scoped.handler.directory.list(listing).all().await? {
            let address = alias.address.to_lowercase();
            for user in delimiters.users(&address) {
                let of_user = found.subaddresses.entry(user);
                of_user.or_default().push(address.clone());
            }
            found.targets.insert(address, alias.targets);
        }
        Ok(entry.insert(found))
    }
}
