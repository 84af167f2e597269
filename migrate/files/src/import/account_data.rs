//! Import of the scripts and contacts in a Mailrook export. They are only ever added. A failure is a
//! warning, because it loses no mail.

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_admin_api::{
    AdminClientError, AdminRequest, RestoredCard, ScriptOwner, restore_calls,
};
use mailrook_migrate_formats::{AccountData, ExportedContact, ExportedScript, GroupShare, Problem};
use mailrook_store_api::{batch_card_writes, shard::CardWrite};

use super::Import;

impl Import<'_> {
    pub(super) async fn import_account_data(&mut self, data: AccountData) {
        for GroupShare { folder, group, rights } in data.group_shares {
            let reason = format!(
                "the share with the group {group} ({rights}) is not imported, because its members \
                 may differ; use `mailrook share add --mailbox`"
            );
            self.report.warn(Problem::new(folder, reason));
        }
        if self.arguments.dry_run {
            return;
        }
        for script in data.scripts {
            let name = &script.name;
            match self.add_script(&script).await {
                // The account may be another user's, whose mail the script would misfile.
                Ok(true) if script.active => self.warn(format!(
                    "the Sieve script {name:?} is imported, but inactive; use `mailrook sieve activate`"
                )),
                Ok(_) => {}
                Err(error) => self.warn(format!("cannot import the Sieve script {name:?}: {error}")),
            }
        }
        match self.add_contacts(data.contacts).await {
            Ok(0) => {}
            Ok(count) => {
                self.warn(format!("the address book has no room for {count} of the contacts"))
            }
            Err(error) => self.warn(format!("cannot import the contacts: {error}")),
        }
    }

    /// Returns false if the account has a script of that name, which is kept.
    async fn add_script(&self, script: &ExportedScript) -> Result<bool, AdminClientError> {
        let owner = ScriptOwner::Account(self.arguments.address.clone());
        let present = self.client.send(AdminRequest::sieve_list(owner.clone())).await?;
        if present.iter().any(|known| known.name == script.name) {
            return Ok(false);
        }
        let text = STANDARD.encode(&script.text);
        self.client.send(AdminRequest::sieve_put(owner, script.name.clone(), text)).await?;
        Ok(true)
    }

    /// Adds the missing contacts. Returns the number of those that did not fit.
    async fn add_contacts(&self, contacts: Vec<ExportedContact>) -> Result<u64, AdminClientError> {
        let create =
            |ExportedContact { key, card }| CardWrite::Create { key, token: None, content: card };
        let mut refused = 0;
        for batch in batch_card_writes(contacts.into_iter().map(create)) {
            let cards = batch.into_iter().filter_map(|write| match write {
                CardWrite::Create { key, content, .. } => Some(RestoredCard { key, content }),
                CardWrite::Update(_) | CardWrite::Destroy(_) => None,
            });
            let call = restore_calls::cards(self.arguments.address.clone(), cards.collect(), true);
            let (_, _, without_space) = self.client.send(call).await?;
            refused += without_space;
        }
        Ok(refused)
    }

    fn warn(&mut self, reason: String) {
        self.report.warn(Problem::new(&self.arguments.address, reason));
    }
}
