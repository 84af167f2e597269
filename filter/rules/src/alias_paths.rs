//! Aliases between a recipient and its destinations.
//!
//! An enforced rule that names an alias also covers mail that reaches it through another address,
//! which a domain's administrators could otherwise add.

use std::collections::HashMap;

use mailrook_store_api::{AccountDirectory, StoreError, meta::RecipientResolution};
use mailrook_types::{AccountId, Address};

use crate::{MailboxPattern, RuleIndex};

/// For each destination of one recipient, the aliases on the way to it that enforced rules name.
#[derive(Debug, Default)]
pub struct AliasPaths {
    to_accounts: HashMap<AccountId, Vec<Address>>,
    /// Keyed in lower case.
    to_addresses: HashMap<Address, Vec<Address>>,
}

impl AliasPaths {
    /// Looks up the aliases. Reads nothing unless an enforced rule names a recipient.
    ///
    /// # Errors
    /// The directory cannot be reached.
    pub async fn find(
        index: &RuleIndex,
        directory: &dyn AccountDirectory,
        recipient: &Address,
    ) -> Result<AliasPaths, StoreError> {
        let mut paths = AliasPaths::default();
        if index.enforced_recipients.is_empty() {
            return Ok(paths);
        }
        let known = MailboxPattern::matching(recipient);
        let is_new = |pattern: &MailboxPattern| {
            !known.contains(pattern) && index.enforced_recipients.get(pattern).is_some()
        };
        for alias in directory.traversed_aliases(recipient).await? {
            if MailboxPattern::matching(&alias).iter().any(is_new) {
                let resolution = directory.resolve(&alias).await?;
                paths.add(&alias, resolution);
            }
        }
        Ok(paths)
    }

    /// Aliases on the way to an account, or to an address without one.
    pub fn to(&self, address: &Address, account: Option<AccountId>) -> &[Address] {
        let found = match account {
            Some(account) => self.to_accounts.get(&account),
            None => self.to_addresses.get(&address.to_lowercase()),
        };
        found.map_or(&[], Vec::as_slice)
    }

    fn add(&mut self, alias: &Address, resolution: RecipientResolution) {
        let RecipientResolution::Local { accounts, elsewhere, external } = resolution else {
            return;
        };
        let here = accounts.into_iter().map(|to| (to.address, Some(to.account)));
        let external = external.into_iter().map(|to| (to.address, to.account));
        let remote = elsewhere.into_iter().map(|to| (to, None));
        for (address, account) in here.chain(external).chain(remote) {
            let aliases = match account {
                Some(account) => self.to_accounts.entry(account).or_default(),
                None => self.to_addresses.entry(address.to_lowercase()).or_default(),
            };
            aliases.push(alias.clone());
        }
    }
}
