//! Search for the references that would apply to the next owner of an address.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use mailrook_namespaces::{NamespacePolicy, NamespaceView};
use mailrook_rules::{AliasSenders, MailboxPattern, Rule};
use mailrook_sender::{RelayedSender, SenderRelay};
use mailrook_shared_state::policies;
use mailrook_sharing::guest_access::parse_shared_name;
use mailrook_store_api::{
    DirectoryCalls, StoreError,
    meta::{PolicySubject, meta_list},
};
use mailrook_types::{Address, Domain};

use super::{AddressHolds, address_in_all_domains, forwardings::Forwardings};
use crate::NodeAddresses;

/// Named addresses, each with a description of what names it.
type References = Vec<(Address, String)>;

impl AddressHolds {
    /// Describes one reference to each of these addresses that has any. A script that cannot be
    /// read counts for all of them.
    pub(super) async fn find_references(
        &self,
        addresses: &[Address],
    ) -> Result<BTreeMap<Address, String>, StoreError> {
        let (directory, mut found) = (&*self.directory, BTreeMap::new());
        if addresses.is_empty() {
            return Ok(found);
        }
        let mut spellings: HashMap<Address, Address> = HashMap::new();
        for address in addresses {
            for name in address_in_all_domains(directory, address).await? {
                spellings.insert(name, address.clone());
            }
        }
        let delimiters = directory.recipient_delimiters().await?;
        let meant_by = |named: &Address| -> Option<Address> {
            let named = named.to_lowercase();
            let users = delimiters.users(&named);
            let mut names = [named].into_iter().chain(users);
            names.find_map(|name| spellings.get(&name).cloned())
        };
        let mut references = self.in_settings().await?;
        let names = Vec::from_iter(spellings.keys().cloned());
        self.add_folder_owners(&names, &mut references).await?;
        let is_meant = |named: &Address| meant_by(named).is_some();
        self.add_dangling_targets(&meant_by, &mut references).await?;
        let failure = self.add_redirects(&is_meant, &mut references).await?;
        for (named, by) in references {
            if let Some(address) = meant_by(&named) {
                found.entry(address).or_insert_with(|| format!("{by} names it"));
            }
        }
        if let Some(failure) = failure {
            for address in addresses {
                found.entry(address.clone()).or_insert_with(|| failure.clone());
            }
        }
        Ok(found)
    }

    /// Lists the addresses in rules, sender restrictions, relay hosts and configuration files.
    async fn in_settings(&self) -> Result<References, StoreError> {
        let (directory, mut found) = (&*self.directory, References::new());
        for rule in policies::list::<Rule>(directory, None).await? {
            let (id, conditions) = (&rule.value.id, &rule.value.conditions);
            let patterns = conditions.sender.iter().chain(&conditions.recipient);
            for address in patterns.filter_map(MailboxPattern::address) {
                found.push((address, format!("the rule {id}")));
            }
        }
        for senders in policies::list::<AliasSenders>(directory, None).await? {
            if let PolicySubject::Alias(alias) = &senders.key.owner {
                for address in senders.value.patterns.iter().filter_map(MailboxPattern::address) {
                    found.push((address, format!("the sender restriction of {alias}")));
                }
            }
        }
        for relay in policies::list::<SenderRelay>(directory, None).await? {
            if let Some(RelayedSender::Address(address)) = RelayedSender::from_key(&relay.key) {
                found.push((address, "a relay host setting".to_owned()));
            }
        }
        for (name, address) in self.in_configuration().await? {
            found.push((address, format!("the setting {name}")));
        }
        Ok(found)
    }

    /// Lists the addresses in the configuration files in lower case, each after its setting's name.
    pub(crate) async fn in_configuration(&self) -> Result<BTreeSet<(String, Address)>, StoreError> {
        // This node's own record counts too: the LDAP sync does not see a reloaded configuration.
        let published = policies::list::<NodeAddresses>(&*self.directory, None).await?;
        let nodes = published.into_iter().map(|record| record.value).chain([self.node.clone()]);
        Ok(nodes.flat_map(NodeAddresses::into_named).collect())
    }

    /// Adds the targets of aliases and catch-alls that the removal of an alias has left behind.
    async fn add_dangling_targets(
        &self,
        meant_by: &(dyn Fn(&Address) -> Option<Address> + Sync),
        found: &mut References,
    ) -> Result<(), StoreError> {
        let (directory, mut targets) = (&*self.directory, References::new());
        let mut aliases = directory.list(meta_list::aliases(None));
        while let Some(alias) = aliases.next_record().await? {
            for target in alias.targets {
                if meant_by(&target).is_some() {
                    targets.push((target, format!("the alias {}", alias.address)));
                }
            }
        }
        for record in directory.list(meta_list::domains()).all().await? {
            if let Some(target) = record.catch_all {
                targets.push((target, format!("the catch-all of {}", record.domain)));
            }
        }
        for (target, by) in targets {
            // The directory updates a target that still has its owner.
            if let Some(address) = meant_by(&target)
                && !self.is_taken(&address).await?
                && !self.is_taken(&target).await?
            {
                found.push((target, by));
            }
        }
        Ok(())
    }

    /// Adds the owners in names such as `Shared.bob.Sales` in the scripts of the site and its domains.
    /// Their meaning depends on the recipient, so they cannot be bound to an account.
    async fn add_folder_owners(
        &self,
        addresses: &[Address],
        found: &mut References,
    ) -> Result<(), StoreError> {
        let (directory, mut layouts) = (&*self.directory, Vec::new());
        for stored in policies::list::<NamespacePolicy>(directory, None).await? {
            if let NamespacePolicy::Layout(layout) = stored.value
                && !layouts.contains(&layout)
            {
                layouts.push(layout);
            }
        }
        if layouts.is_empty() {
            return Ok(());
        }
        for (domain, by) in self.shared_script_owners().await? {
            let owner = domain.clone().map_or(PolicySubject::Site, PolicySubject::Domain);
            let names = self.sieve.written_names(&owner).await;
            let names = names
                .map_err(|error| StoreError::Internal(format!("cannot read {by}: {error}")))?;
            for address in addresses {
                // Any recipient other than the owner. Reuse never applies to this address.
                let domain = domain.as_ref().unwrap_or(&address.domain);
                let Ok(user) = Address::parse(&format!("abuse@{domain}")) else {
                    continue;
                };
                for layout in &layouts {
                    let view = NamespaceView {
                        layout: layout.clone(),
                        user: user.clone(),
                        public_owner: None,
                    };
                    for name in names.iter().filter_map(|name| view.script_to_internal(name)) {
                        found
                            .extend(parse_shared_name(&name).map(|(named, _)| (named, by.clone())));
                    }
                }
            }
        }
        Ok(())
    }

    /// Lists the site and its primary domains, each with a description of its scripts.
    pub(super) async fn shared_script_owners(
        &self,
    ) -> Result<Vec<(Option<Domain>, String)>, StoreError> {
        let directory = &*self.directory;
        let mut all = vec![(None, "a Sieve script of the site".to_owned())];
        for record in directory.list(meta_list::domains()).all().await? {
            if record.alias_of.is_none() {
                let by = format!("a Sieve script of {}", record.domain);
                all.push((Some(record.domain), by));
            }
        }
        Ok(all)
    }

    /// Adds the redirects of scripts, and the forwarding targets that are not bound to an account.
    /// Returns the description of a failure to read one.
    async fn add_redirects(
        &self,
        selects: &(dyn Fn(&Address) -> bool + Sync),
        found: &mut References,
    ) -> Result<Option<String>, StoreError> {
        let directory = &*self.directory;
        let search = Forwardings::find(directory, &self.sieve, selects).await?;
        for (record, onward) in search.found {
            let user = record.address;
            for (script, target) in onward.redirects {
                found.push((target, format!("the Sieve script {script:?} of {user}")));
            }
            for target in onward.unbound {
                found.push((target, format!("the forwarding of {user}")));
            }
        }
        for (domain, by) in self.shared_script_owners().await? {
            match self.sieve.shared_redirects(domain.as_ref()).await {
                Ok(targets) => found.extend(targets.into_iter().map(|to| (to, by.clone()))),
                Err(error) => return Ok(Some(format!("cannot read {by}: {error}"))),
            }
        }
        Ok(search.failure)
    }
}
