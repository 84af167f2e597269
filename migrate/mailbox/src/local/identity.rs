//! Identities by which an import finds the grantees of an export, whatever their addresses are now.
//!
//! An identity is `ID-CREATED-DOMAIN_CREATED`, in decimal. The creation times of the account and of
//! its domain tell this site from another, in which only the address has a meaning.

use std::collections::BTreeMap;

use mailrook_directory::restored::current_account;
use mailrook_types::{AccountId, Address, Timestamp};

use super::LocalAccount;
use crate::MailError;

impl LocalAccount {
    pub(super) async fn identify(&self, address: &Address) -> Result<Option<String>, MailError> {
        let directory = &*self.stores.directory;
        let account = directory.account_by_address(address).await?;
        let domain = directory.domain_record(&address.domain).await?;
        Ok(account.zip(domain).map(|(account, domain)| {
            format!("{}-{}-{}", account.id.0, account.created.0, domain.created.0)
        }))
    }

    pub(super) async fn locate(
        &self,
        identities: BTreeMap<Address, String>,
    ) -> Result<BTreeMap<Address, Option<Address>>, MailError> {
        let directory = &*self.stores.directory;
        let (mut located, mut is_same_site) = (BTreeMap::new(), false);
        for (address, identity) in identities {
            let (id, created, domain_created) = parse(&identity).ok_or_else(|| {
                MailError::Refused(format!("the export has an invalid identity for {address}"))
            })?;
            // A restored account has another ID. After a rollback, a stranger may have this one.
            let account = current_account(directory, id).await?;
            let account = account.filter(|it| it.id != id || it.created == created);
            let domain = directory.domain_record(&address.domain).await?;
            is_same_site |= account.as_ref().is_some_and(|it| it.id == id)
                || domain.is_some_and(|it| it.created == domain_created);
            located.insert(address, account.map(|it| it.address.to_lowercase()));
        }
        if !is_same_site {
            located.clear();
        }
        Ok(located)
    }
}

fn parse(identity: &str) -> Option<(AccountId, Timestamp, Timestamp)> {
    let (id, times) = identity.split_once('-')?;
    let (account, domain) = times.split_once('-')?;
    let time = |text: &str| text.parse().ok().map(Timestamp);
    Some((AccountId(id.parse().ok()?), time(account)?, time(domain)?))
}
