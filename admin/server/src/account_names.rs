//! Display names of accounts, and the aliases under which an account is also known.

use mailrook_admin_api::{AccountInfo, AdminReply, ImportOutcome, ImportResult, ImportedAccount};
use mailrook_directory::display_name::DisplayName;
use mailrook_directory::domain_controls::is_suspended;
use mailrook_shared_state::policies;
use mailrook_store_api::{
    DirectoryCalls,
    meta::{AccountRecord, meta_query},
};
use mailrook_types::{AccountId, Address};

use crate::request_handler::{AdminError, AdminResult, RequestHandler, account_info};

impl RequestHandler {
    /// Describes an account with its display name, aliases and groups, and any bar to its logins.
    pub(crate) async fn describe_account(
        &self,
        record: &AccountRecord,
    ) -> Result<AccountInfo, AdminError> {
        let name = DisplayName::read(&*self.directory, record.id).await?;
        let aliases = self.directory.read(meta_query::account_aliases(record.id));
        let aliases = *aliases.await?.unwrap_or_default();
        let sorted = |mut addresses: Vec<Address>| {
            addresses.sort_by_cached_key(|address| address.to_lowercase().to_string());
            addresses
        };
        Ok(AccountInfo {
            aliases: sorted(aliases.own),
            groups: sorted(aliases.groups),
            disabled_by: self.disabled_by(record).await?,
            domain_suspended: is_suspended(&*self.directory, &record.address.domain).await?,
            team: self.is_team_mailbox(record).await?,
            ..named_account_info(record, name.as_ref().map(|of| &of.name))
        })
    }

    /// Sets an account's display name, or removes it if `text` is blank.
    pub(crate) async fn set_display_name(&self, address: &Address, text: &str) -> AdminResult {
        let name = DisplayName::parse(text).map_err(|why| AdminError::Invalid(why.to_string()))?;
        let record = self.known_account(address).await?;
        let current = DisplayName::read(&*self.directory, record.id).await?;
        if current.is_some_and(|current| current.is_from_ldap) {
            return Err(AdminError::Refused(format!(
                "{address} is synced from LDAP: change its name in LDAP, or make it local with \
                 `mailrook account unlink`"
            )));
        }
        self.store_display_name(record.id, name.as_ref()).await?;
        Ok(AdminReply::Account {
            account: named_account_info(&record, name.as_ref()),
            usage: None,
            sieve: None,
        })
    }

    /// Sets the display name of an account that has been imported otherwise, and adds the effect to
    /// `outcome`. A name that cannot apply does not fail the account.
    pub(crate) async fn import_display_name(
        &self,
        account: &ImportedAccount,
        dry_run: bool,
        outcome: &mut ImportOutcome,
    ) -> Result<(), AdminError> {
        let text = account.name.as_deref().unwrap_or_default();
        let Some(name) = DisplayName::sanitize(&without_colour_codes(text)) else {
            return Ok(());
        };
        // A dry run has not added the account.
        if let Some(record) = self.directory.account_by_address(&account.address).await? {
            match DisplayName::read(&*self.directory, record.id).await? {
                Some(current) if current.name == name => return Ok(()),
                Some(current) if current.is_from_ldap => {
                    outcome.notes.push("keeps its name from LDAP".to_owned());
                    return Ok(());
                }
                _ if dry_run => {}
                _ => self.store_display_name(record.id, Some(&name)).await?,
            }
        }
        if outcome.result != ImportResult::Added {
            outcome.result = ImportResult::Updated;
            outcome.notes.push("name changed".to_owned());
        }
        if let Err(why) = DisplayName::parse(text) {
            outcome.notes.push(format!("the name was adjusted: {why}"));
        }
        Ok(())
    }

    async fn store_display_name(
        &self,
        account: AccountId,
        name: Option<&DisplayName>,
    ) -> Result<(), AdminError> {
        let change = DisplayName::change(account, name);
        policies::change(&*self.directory, vec![change]).await??;
        Ok(())
    }
}

/// Removes a terminal's colour codes (SGR, ECMA-48 §8.3.117).
fn without_colour_codes(text: &str) -> String {
    let mut parts = text.split('\u{1b}');
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let is_parameter = |c: char| c.is_ascii_digit() || c == ';';
        let code = part.strip_prefix('[');
        match code.and_then(|code| code.trim_start_matches(is_parameter).strip_prefix('m')) {
            Some(rest) => plain.push_str(rest),
            None => plain.extend([" ", part]),
        }
    }
    plain
}

pub(crate) fn named_account_info(
    record: &AccountRecord,
    name: Option<&DisplayName>,
) -> AccountInfo {
    AccountInfo { name: name.map(DisplayName::to_string), ..account_info(record) }
}
