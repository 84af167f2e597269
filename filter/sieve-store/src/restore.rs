//! Restore of an account's data from a backup. The data was valid when it was saved, so it is not
//! checked against the current configuration and addresses; delivery enforces those.

use mailrook_store_api::{
    meta::PolicySubject,
    shard::{ScriptText, SieveChange, limits::SCRIPTS_MAX},
};
use mailrook_types::AccountId;

use crate::{Forwarding, SieveError, SieveStore, check_script_name};

impl SieveStore {
    /// Adds an inactive script. An existing one is never replaced.
    pub async fn restore_script(
        &self,
        account: AccountId,
        name: &str,
        text: Vec<u8>,
    ) -> Result<(), SieveError> {
        check_script_name(name)?;
        let saved_len = text.len();
        let text = self.drop_stale_folder_ids(account, text).await?;
        let is_edited = text.len() != saved_len;
        let lease = Box::pin(self.record_restored_names(account, &text)).await?;
        let change = SieveChange::Put {
            name: name.to_owned(),
            text: ScriptText::Inline(text),
            may_replace: false,
            scripts_max: SCRIPTS_MAX,
        };
        let stored = self.change(account, change, None).await;
        let owner = PolicySubject::Account(account);
        Box::pin(self.end_lease(owner, lease, stored.as_ref().err())).await;
        match stored {
            // A repeated restore does not recognise the edited script by its digest.
            Err(SieveError::AlreadyExists(_)) if is_edited => Ok(()),
            stored => stored.map(drop),
        }
    }

    /// Restores the forwarding settings, unless the account has ever had any. A target is bound to the
    /// account that has its address, and stays an address if that account is restored later.
    pub async fn restore_forwarding(
        &self,
        account: AccountId,
        forwarding: Forwarding,
    ) -> Result<(), SieveError> {
        let change = SieveChange::SetForwarding(self.with_bindings(forwarding).await?);
        self.change(account, change, Some(0)).await.map(drop)
    }
}
