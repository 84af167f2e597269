//! Mail for an alias that a disabled member would forward to another member, who has it already.
//!
//! Only a disabled account relies on another's copy, and only on that of an enabled account. Members
//! who forward to each other therefore cannot all drop the message.

use mailrook_store_api::StoreError;
use mailrook_types::RecipientDelimiters;

use super::targets::Target;
use crate::{IncomingRecipient, delivery::Attempt};

impl Attempt<'_> {
    /// True if the target of a redirect needs no second copy.
    pub(super) async fn is_served_by_alias(&self, target: &Target) -> Result<bool, StoreError> {
        let own = self.recipient;
        // The target's scripts must see the message as mail for the same addresses.
        let is_reached_alike = |other: &IncomingRecipient<'_>| {
            other.owner != own.owner
                && !other.is_junk
                && own.envelope_recipients().all(|to| other.envelope_recipients().any(|o| o == to))
        };
        let has_others = self.all_recipients.iter().any(is_reached_alike);
        let Some(account) = target.account.filter(|_| has_others) else {
            return Ok(false);
        };
        let directory = &self.service.dependencies.directory;
        let forwarder = directory.account_by_id(self.copy.account).await?;
        if forwarder.is_none_or(|record| record.enabled) {
            return Ok(false);
        }
        let Some(record) = directory.account_by_id(account).await? else {
            return Ok(false);
        };
        // A subaddress asks for a copy in another mailbox.
        let users = RecipientDelimiters::ALL.users(&target.address.to_lowercase());
        Ok(record.enabled
            && !users.contains(&record.address.to_lowercase())
            && (self.all_recipients.iter())
                .any(|other| *other.owner == record.address && is_reached_alike(other)))
    }
}
