//! The name that an identity has until the user changes it.

use std::collections::HashSet;

use mailrook_directory::display_name::DisplayName;
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, StoreError,
    meta::{LoginAccount, meta_query},
};
use mailrook_types::Address;

/// The account's display name, and the addresses that carry it. An address that was granted to the
/// user is somebody else's, and has no default name.
#[derive(Default)]
pub(crate) struct DefaultName {
    name: String,
    /// The account's address and its own aliases, also in alias domains, in lower case.
    addresses: HashSet<Address>,
}

impl DefaultName {
    pub(crate) async fn read(
        directory: &dyn AccountDirectory,
        user: &LoginAccount,
    ) -> Result<DefaultName, StoreError> {
        let record = &user.record;
        let Some(named) = DisplayName::read(directory, record.id).await? else {
            return Ok(DefaultName::default());
        };
        let mut own = vec![record.address.clone()];
        if user.senders.len() > 1 {
            let aliases = directory.read(meta_query::account_aliases(record.id));
            own.extend(aliases.await?.unwrap_or_default().own);
            let primary = &record.address.domain;
            let domain = directory.domain_record(primary).await?;
            let alias_domains = domain.map(|of| of.alias_domains).unwrap_or_default();
            let is_equivalent = |sender: &&Address| {
                let is_same = |own: &Address| own.domain == *primary && own.local == sender.local;
                alias_domains.contains(&sender.domain) && own.iter().any(is_same)
            };
            let equivalents = Vec::from_iter(user.senders.iter().filter(is_equivalent).cloned());
            own.extend(equivalents);
        }
        Ok(DefaultName {
            name: named.name.to_string(),
            addresses: own.iter().map(Address::to_lowercase).collect(),
        })
    }

    /// Returns the name for an address; empty if it has none.
    pub(crate) fn of(&self, address: &Address) -> &str {
        match self.addresses.contains(&address.to_lowercase()) {
            true => &self.name,
            false => "",
        }
    }
}
