//! Requests about the site's recipient delimiters.

use mailrook_admin_api::AdminReply;
use mailrook_directory::subaddress::subaddress_owner_with;
use mailrook_store_api::{
    DirectoryCalls,
    meta::{MetaCommand, meta_list},
};
use mailrook_types::{Address, RecipientDelimiters};

use crate::request_handler::{AdminError, AdminResult, DONE, RequestHandler};

impl RequestHandler {
    pub(super) async fn show_delimiters(&self) -> AdminResult {
        let delimiters = self.directory.recipient_delimiters().await?;
        Ok(AdminReply::Delimiters { recipient_delimiters: delimiters.chars().collect() })
    }

    /// Changes the delimiters, unless an alias or a catch-all would lose a recipient.
    pub(super) async fn set_delimiters(&self, text: &str) -> AdminResult {
        let directory = &*self.directory;
        let new = RecipientDelimiters::parse(text).map_err(AdminError::Invalid)?;
        let old = directory.recipient_delimiters().await?;
        if new == old {
            return Ok(DONE);
        }
        for (source, target) in self.alias_and_catch_all_targets().await? {
            let Some(owner) = subaddress_owner_with(directory, &target, old).await? else {
                continue;
            };
            if subaddress_owner_with(directory, &target, new).await?.as_ref() != Some(&owner) {
                return Err(AdminError::Refused(format!(
                    "{source} has the target {target}, which would no longer reach {owner}: keep \
                     its delimiter too, or change the target first"
                )));
            }
        }
        let name = RecipientDelimiters::SETTING.to_owned();
        let value = Some(String::from_iter(new.chars()).into_bytes());
        self.change(MetaCommand::PutSetting { name, value }).await
    }

    /// Lists the targets of all aliases and catch-alls, each after a description of its source.
    async fn alias_and_catch_all_targets(&self) -> Result<Vec<(String, Address)>, AdminError> {
        let mut found = Vec::new();
        for alias in self.directory.list(meta_list::aliases(None)).all().await? {
            for target in alias.targets {
                found.push((format!("the alias {}", alias.address), target));
            }
        }
        for record in self.directory.list(meta_list::domains()).all().await? {
            if let Some(target) = record.catch_all {
                found.push((format!("the catch-all of {}", record.domain), target));
            }
        }
        Ok(found)
    }
}
