//! Display names of an account and of its JMAP identities (RFC 8621 §6), for its vacation replies.

use mailrook_directory::display_name::DisplayName;
use mailrook_store_api::{IDENTITIES_ANNOTATION, StoreError, shard::SERVER_MAILBOX_ID};
use mailrook_types::Address;
use serde_json::{Map, Value};

use crate::delivery::Attempt;

impl Attempt<'_> {
    /// Reads the names for the account's address and for `aliases`; the first name of an address
    /// applies. The account's name goes only with its own local part, because an alias may exist to
    /// hide who reads its mail.
    pub(crate) async fn sender_names(
        &self,
        aliases: &[Address],
    ) -> Result<Vec<(Address, String)>, StoreError> {
        let mut names = self.identity_names().await?;
        let (directory, owner) = (&*self.service.dependencies.directory, self.recipient.owner);
        if let Some(own) = DisplayName::read(directory, self.copy.account).await? {
            let user = owner.local.to_lowercase();
            let addresses = aliases.iter().chain([owner]);
            let named = addresses.filter(|address| address.local.to_lowercase() == user);
            names.extend(named.map(|address| (address.clone(), own.name.to_string())));
        }
        Ok(names)
    }

    /// Reads the address and name of each identity that has a name.
    async fn identity_names(&self) -> Result<Vec<(Address, String)>, StoreError> {
        let mailstore = &self.service.dependencies.mailstore;
        let reading = mailstore.annotations(self.copy.account, Some(SERVER_MAILBOX_ID), true);
        let annotations = reading.await?.unwrap_or_default();
        let mut annotations = annotations.iter();
        let stored = annotations.find(|annotation| annotation.entry == IDENTITIES_ANNOTATION);
        // An IMAP client may have overwritten the annotation.
        let identities: Option<Map<String, Value>> =
            stored.and_then(|annotation| serde_json::from_slice(&annotation.value).ok());
        let named = identities.iter().flatten().filter_map(|(_, identity)| {
            let name = identity["name"].as_str().filter(|name| !name.is_empty())?;
            let address = Address::parse(identity["email"].as_str()?).ok()?;
            Some((address, name.to_owned()))
        });
        Ok(named.collect())
    }
}
