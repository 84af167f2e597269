//! Mailbox names in the scripts of a user with configured namespaces.

use mailrook_store_api::{StoreError, shard::MailboxRef};
use mailrook_types::MailboxName;

use crate::delivery::Attempt;

impl Attempt<'_> {
    /// Translates a name in a script to an internal one, unless a mailbox has exactly that name.
    pub(crate) async fn internal_name(&self, name: &str) -> Result<String, StoreError> {
        let (dependencies, account) = (&self.service.dependencies, self.copy.account);
        let view = self
            .service
            .namespaces
            .view(&*dependencies.directory, account)
            .await?;
        let Some(internal) = view.and_then(|view| view.script_to_internal(name)) else {
            return Ok(name.to_owned());
        };
        if let Ok(literal) = MailboxName::parse(name) {
            let status = dependencies
                .mailstore
                .status(account, MailboxRef::Name(literal));
            if status.await?.is_some() {
                return Ok(name.to_owned());
            }
        }
        Ok(internal)
    }
}
