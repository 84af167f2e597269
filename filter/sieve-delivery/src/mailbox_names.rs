//! Resolves the mailbox names in scripts. The mailboxes that exist at delivery choose among personal
//! ones, but never make a personal name a shared one.

use futures::future::try_join_all;
use mailrook_sieve_store::RuleFolder;
use mailrook_store_api::{
    StoreError, guest_access::is_reserved_name, meta::PolicySubject, shard::MailboxRef,
};
use mailrook_types::{MailboxId, MailboxName};

use crate::{delivery::Attempt, scripts::Chain};

impl Attempt<'_> {
    /// Translates a name in the script at `index`, or in any script of the chain, to an internal one.
    /// `None` if it stands for a mailbox that no longer exists.
    pub(crate) async fn internal_name(
        &self,
        name: &str,
        chain: &Chain,
        index: Option<usize>,
    ) -> Result<Option<String>, StoreError> {
        let Ok(literal) = MailboxName::parse(name) else {
            return Ok(Some(name.to_owned()));
        };
        if let Some(folder) = index.and_then(|index| chain.rule_folder(index, &literal)) {
            return Ok(self.follow(folder).await?.map(String::from));
        }
        let directory = &*self.service.dependencies.directory;
        let view = self
            .service
            .namespaces
            .view(directory, self.copy.account)
            .await?;
        let Some(view) = view.filter(|_| !is_reserved_name(&literal)) else {
            return Ok(Some(name.to_owned()));
        };
        let names = if view.layout.has_shared_prefix(name)
            && Box::pin(self.means_shared(name, chain, index)).await?
        {
            let internal = view.script_to_internal(name);
            let Some(Ok(internal)) = internal.map(|it| MailboxName::parse(&it)) else {
                return Ok(None);
            };
            if is_reserved_name(&internal) {
                return Ok(Some(internal.into()));
            }
            // The recipient owns the mailbox, and may create it.
            let usable = view.layout.usable_name(&internal);
            vec![internal, usable]
        } else {
            view.layout.personal_names(&literal)
        };
        let Some((last, others)) = names.split_last() else {
            return Ok(None);
        };
        let mut reads = Vec::new();
        for name in others {
            reads.push(self.mailbox_id(name));
        }
        let existing = try_join_all(reads).await?.iter().position(Option::is_some);
        Ok(Some(existing.map_or(last, |at| &others[at]).to_string()))
    }

    /// True if a name with a shared prefix meant a shared mailbox when its script was saved, and no
    /// personal mailbox has it.
    async fn means_shared(
        &self,
        name: &str,
        chain: &Chain,
        index: Option<usize>,
    ) -> Result<bool, StoreError> {
        let (dependencies, namespaces) = (&self.service.dependencies, &self.service.namespaces);
        let (directory, account) = (&*dependencies.directory, self.copy.account);
        let recipient = PolicySubject::Account(account);
        let mut owners = Vec::new();
        for index in index.map_or(0..chain.scripts.len(), |index| index..index + 1) {
            owners.extend(chain.owners(index, account, &self.recipient.owner.domain));
        }
        for owner in owners {
            let names = match namespaces.recorded_names(directory, &owner).await? {
                Some(names) => names,
                None => namespaces.inherited_names(directory, &recipient).await?,
            };
            if !names.is_shared(name) {
                continue;
            }
            if let Ok(literal) = MailboxName::parse(name)
                && self.mailbox_id(&literal).await?.is_some()
            {
                if owner == recipient {
                    // The name must stay personal without that mailbox. The next delivery retries.
                    let _ = dependencies.store.record_names(owner, b"").await;
                }
                return Ok(false);
            }
            return Ok(true);
        }
        Ok(false)
    }

    /// Returns the current name of a webmail rule's folder.
    async fn follow(&self, folder: &RuleFolder) -> Result<Option<MailboxName>, StoreError> {
        let (mailstore, account) = (&self.service.dependencies.mailstore, self.copy.account);
        let is_bound = folder.account == Some(account);
        let at_path = self.mailbox_id(&folder.path).await?;
        if at_path.is_some_and(|id| id == folder.id || !is_bound) {
            return Ok(Some(folder.path.clone()));
        }
        if !is_bound {
            // The ID may be from before a restore, so it must not lead to a shared folder.
            let acl = mailstore
                .access_list(account, MailboxRef::Id(folder.id))
                .await?;
            if folder.account.is_some() || acl.is_some_and(|entries| !entries.is_empty()) {
                return Ok(None);
            }
        }
        let list = mailstore.mailboxes(account).await?.unwrap_or_default();
        let found = list
            .mailboxes
            .into_iter()
            .find(|it| it.status.id == folder.id);
        Ok(found.map(|it| it.name))
    }

    async fn mailbox_id(&self, name: &MailboxName) -> Result<Option<MailboxId>, StoreError> {
        let mailstore = &self.service.dependencies.mailstore;
        let status = mailstore.status(self.copy.account, MailboxRef::Name(name.clone()));
        Ok(status.await?.map(|status| status.id))
    }
}
