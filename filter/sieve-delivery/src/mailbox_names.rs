//! Resolves the mailbox names in scripts. The mailboxes that exist at delivery choose among personal
//! ones, but never make a personal name a shared one.

use futures::future::try_join_all;
use mailrook_directory::restored::bound_account;
use mailrook_namespaces::BindingWindow;
use mailrook_sharing::guest_access::{is_reserved_name, owner_prefix, parse_shared_name};
use mailrook_sieve_store::{RuleFolder, SieveError};
use mailrook_store_api::{StoreError, meta::PolicySubject, shard::MailboxRef};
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
        if is_reserved_name(&literal) {
            return Box::pin(self.follow_owner(name, literal, chain, index)).await;
        }
        let directory = &*self.service.dependencies.directory;
        let view = self.service.namespaces.view(directory, self.copy.account).await?;
        let Some(view) = view else {
            return Ok(Some(name.to_owned()));
        };
        let is_bare = view.is_bare_public(name);
        let names = if (is_bare || view.layout.has_shared_prefix(name))
            && Box::pin(self.means_shared(name, chain, index)).await?
        {
            let internal = match is_bare {
                true => view.to_internal(name),
                false => view.script_to_internal(name),
            };
            let Some(Ok(internal)) = internal.map(|it| MailboxName::parse(&it)) else {
                return Ok(None);
            };
            if is_reserved_name(&internal) {
                return Box::pin(self.follow_owner(name, internal, chain, index)).await;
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

    /// True if a name meant a shared mailbox when its script was saved, and no personal mailbox has it.
    async fn means_shared(
        &self,
        name: &str,
        chain: &Chain,
        index: Option<usize>,
    ) -> Result<bool, StoreError> {
        let (dependencies, namespaces) = (&self.service.dependencies, &self.service.namespaces);
        let (directory, account) = (&*dependencies.directory, self.copy.account);
        let recipient = PolicySubject::Account(account);
        for owner in self.script_owners(chain, index) {
            let mut names = match namespaces.recorded_names(directory, &owner).await? {
                Some(names) if owner == recipient || !names.names.is_empty() => names,
                _ => namespaces.inherited_names(directory, &recipient).await?,
            };
            if names.has_bare_public && owner == recipient {
                // The sweep after the upgrade has not reached this account yet.
                self.record_earlier_names(&owner).await?;
                names = namespaces.recorded_names(directory, &owner).await?.unwrap_or(names);
            }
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

    /// Gives a shared name the current address of the account that `written` meant when it was saved.
    async fn follow_owner(
        &self,
        written: &str,
        internal: MailboxName,
        chain: &Chain,
        index: Option<usize>,
    ) -> Result<Option<String>, StoreError> {
        let (directory, namespaces) =
            (&*self.service.dependencies.directory, &self.service.namespaces);
        let Some((address, mailbox)) = parse_shared_name(internal.as_str()) else {
            return Ok(Some(internal.to_string()));
        };
        let mut is_doubtful = false;
        if let Some(window) = BindingWindow::read(directory).await? {
            let present = directory.account_by_address(&address).await?;
            is_doubtful = window.is_doubtful(present.as_deref());
        }
        let (mut records, mut is_recorded) = (Vec::new(), true);
        for owner in self.script_owners(chain, index) {
            let mut names = namespaces.recorded_names(directory, &owner).await?;
            let is_bound = names.as_ref().is_some_and(|it| it.owners.contains_key(written));
            if is_doubtful && !is_bound {
                // The sweep may not have seen this script yet.
                is_recorded &= self.record_earlier_names(&owner).await?;
                names = namespaces.recorded_names(directory, &owner).await?;
            }
            if let Some(mut names) = names {
                // An entry outlives its name until the next save, and must not divert a computed name.
                names.owners.retain(|name, _| chain.has_written(&owner, name));
                records.push(names);
            }
        }
        let Some(bound) = records.iter().find_map(|it| it.owner(written)) else {
            return Ok(is_recorded.then(|| internal.to_string()));
        };
        let owner = bound_account(directory, bound).await?;
        let owner = owner.map(|it| it.address);
        if owner.as_ref() == Some(&address) || self.mailbox_id(&internal).await?.is_some() {
            return Ok(Some(internal.to_string()));
        }
        Ok(owner.map(|owner| format!("{}{mailbox}", owner_prefix(&owner))))
    }

    /// Returns false if the directory refuses the record. That may last, so it defers no mail.
    async fn record_earlier_names(&self, owner: &PolicySubject) -> Result<bool, StoreError> {
        let store = &self.service.dependencies.store;
        match Box::pin(store.record_earlier_names(owner.clone())).await {
            Ok(()) => Ok(true),
            Err(SieveError::Refused(_)) => Ok(false),
            Err(error) => Err(StoreError::Unavailable(error.to_string())),
        }
    }

    /// Says that a personal mailbox is missing, and how to name a public folder of that name.
    pub(crate) async fn explain_missing(&self, written: &str) -> Result<String, StoreError> {
        let directory = &*self.service.dependencies.directory;
        let view = self.service.namespaces.view(directory, self.copy.account).await?;
        let shared = view.and_then(|view| MailboxName::parse(&view.to_internal(written)?).ok());
        if let Some(shared) = shared
            && self.shared_destination(&shared).await?.is_ok()
        {
            return Ok(format!(
                "does not exist; for the shared folder, write {:?}",
                shared.as_str()
            ));
        }
        Ok("does not exist".to_owned())
    }

    fn script_owners(&self, chain: &Chain, index: Option<usize>) -> Vec<PolicySubject> {
        let (account, domain) = (self.copy.account, &self.recipient.owner.domain);
        let indexes = index.map_or(0..chain.scripts.len(), |index| index..index + 1);
        indexes.flat_map(|index| chain.owners(index, account, domain)).collect()
    }

    /// Returns the current name of a webmail rule's folder.
    async fn follow(&self, folder: &RuleFolder) -> Result<Option<MailboxName>, StoreError> {
        let (mailstore, account) = (&self.service.dependencies.mailstore, self.copy.account);
        let is_bound = folder.account == Some(account);
        let at_path = self.mailbox_id(&folder.path).await?;
        if let Some(id) = at_path.filter(|id| *id == folder.id || !is_bound) {
            // A newer folder is a successor, or comes from a restore. In doubt, mail stays private.
            let is_doubtful = folder.account.is_none() && id > folder.id;
            let exposes = is_doubtful && self.has_shares(id).await?;
            return Ok((!exposes).then(|| folder.path.clone()));
        }
        // The ID may be from before a restore, and then means an unrelated folder.
        if !is_bound {
            return Ok(None);
        }
        let list = mailstore.mailboxes(account).await?.unwrap_or_default();
        let found = list.mailboxes.into_iter().find(|it| it.status.id == folder.id);
        match (found, at_path) {
            (Some(found), _) => Ok(Some(found.name)),
            // The folder was deleted, and then restored or created again.
            (None, Some(id)) => Ok((!self.has_shares(id).await?).then(|| folder.path.clone())),
            (None, None) => Ok(None),
        }
    }

    async fn has_shares(&self, id: MailboxId) -> Result<bool, StoreError> {
        let mailstore = &self.service.dependencies.mailstore;
        let acl = mailstore.access_list(self.copy.account, MailboxRef::Id(id));
        Ok(acl.await?.is_some_and(|entries| !entries.is_empty()))
    }

    async fn mailbox_id(&self, name: &MailboxName) -> Result<Option<MailboxId>, StoreError> {
        let mailstore = &self.service.dependencies.mailstore;
        let status = mailstore.status(self.copy.account, MailboxRef::Name(name.clone()));
        Ok(status.await?.map(|status| status.id))
    }
}
