//! Former addresses of the accounts that a recipient resolves to.

use std::collections::HashMap;

use mailrook_directory::former_addresses::{FormerAddress, FormerIndex, FormerName};
use mailrook_shared_state::policies::PolicyCache;
use mailrook_store_api::{AccountDirectory, StoreError};
use mailrook_types::{AccountId, Address};

use crate::{MailboxPattern, RuleIndex};

/// For each account among the destinations of one recipient, its former addresses that rules name.
#[derive(Debug, Default)]
pub struct FormerRecipients(HashMap<AccountId, Vec<FormerName>>);

impl FormerRecipients {
    /// Looks up the addresses. Reads nothing unless a rule has an address as its recipient.
    ///
    /// # Errors
    /// The directory cannot be reached.
    pub async fn find(
        index: &RuleIndex,
        cache: &PolicyCache<FormerAddress, FormerIndex>,
        directory: &dyn AccountDirectory,
        recipient: &Address,
        destinations: &[(&Address, Option<AccountId>)],
    ) -> Result<FormerRecipients, StoreError> {
        let mut found = FormerRecipients::default();
        if index.named_recipients.is_empty() {
            return Ok(found);
        }
        let former = cache.get(directory).await?;
        let is_named =
            |name: &Address| index.named_recipients.get(&MailboxPattern::exactly(name)).is_some();
        for &(address, account) in destinations {
            let Some(account) = account else { continue };
            let names =
                former.of_account(directory, account, address, recipient, &is_named).await?;
            if !names.is_empty() {
                found.0.insert(account, names);
            }
        }
        Ok(found)
    }

    /// Former addresses of one destination.
    pub fn of(&self, account: Option<AccountId>) -> &[FormerName] {
        account.and_then(|account| self.0.get(&account)).map_or(&[], Vec::as_slice)
    }
}
