//! Names without a prefix in the scripts of release 0.3.0, which took them for public folders if the
//! public prefix was empty.
//!
//! A name in a user's script is *pinned*, once, if it reaches a public folder and no personal one. It
//! is not if it has a variable or `:create`, or is in a script for many users: it may be meant as
//! personal. `mailrook doctor` lists those.

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use mailrook_namespaces::{NamespacePolicy, PUBLIC_FOLDERS, ScriptNames};
use mailrook_shared_state::policies;
use mailrook_sharing::guest_access::GuestGrants;
use mailrook_store_api::{
    DirectoryCalls,
    meta::{PolicySubject, meta_list},
};
use mailrook_types::{AccountId, MailboxName, Rights};

use crate::{SieveError, SieveStore};

impl SieveStore {
    /// Lists the names that may have reached a public folder and are personal now, each with the
    /// owner of its script.
    pub async fn unpinned_names(&self) -> Result<Vec<(PolicySubject, String)>, SieveError> {
        let (directory, mut found) = (&*self.directory, Vec::new());
        for record in policies::list::<ScriptNames>(directory, None).await? {
            if !record.value.unpinned.is_empty() {
                let written = self.written_names(&record.key.owner).await?;
                for name in &written & &record.value.unpinned {
                    found.push((record.key.owner.clone(), name));
                }
            }
        }
        for record in policies::list::<NamespacePolicy>(directory, None).await? {
            if let Some(PolicySubject::Account(holder)) = record.key.target {
                for entry in self.unpinned_in_scope(&record.key.owner, holder).await? {
                    if !found.contains(&entry) {
                        found.push(entry);
                    }
                }
            }
        }
        Ok(found)
    }

    /// Adds the `written` names that reach public folders to `names`, as pinned or unpinned.
    pub(crate) fn pin_bare_names<'a>(
        &'a self,
        account: AccountId,
        written: &'a BTreeSet<String>,
        personal: &'a BTreeSet<String>,
        names: &'a mut ScriptNames,
    ) -> BoxFuture<'a, Result<(), SieveError>> {
        Box::pin(async move {
            let found = self.namespaces.view_with_owner(&*self.directory, account).await?;
            let Some((view, Some(holder))) = found else {
                return Ok(());
            };
            let public = self.public_folders(account, holder).await?;
            let texts = self.texts_of(&PolicySubject::Account(account)).await?;
            for name in written {
                if !view.is_bare_public(name)
                    || personal.contains(name)
                    || !may_reach(name, view.layout.separator, &public)
                {
                    continue;
                }
                if ScriptNames::before_variable(name).is_some()
                    || personal.contains(&view.swap_separator(name))
                    || texts.iter().any(|text| may_create(text, name))
                {
                    names.unpinned.insert(name.clone());
                } else {
                    names.names.insert(name.clone(), true);
                }
            }
            Ok(())
        })
    }

    /// Examines the site's and the domains' scripts that run under the layout of `scope`.
    async fn unpinned_in_scope(
        &self,
        scope: &PolicySubject,
        holder: AccountId,
    ) -> Result<Vec<(PolicySubject, String)>, SieveError> {
        let (directory, mut found) = (&*self.directory, Vec::new());
        let inherited = self.namespaces.inherited_names(directory, scope).await?;
        let layout = self.namespaces.layout(directory, scope).await?;
        let Some(layout) = layout.filter(|_| inherited.has_bare_public) else {
            return Ok(found);
        };
        let mut owners = vec![PolicySubject::Site];
        match scope {
            PolicySubject::Site => {
                for record in directory.list(meta_list::domains()).all().await? {
                    if record.alias_of.is_none() {
                        owners.push(PolicySubject::Domain(record.domain));
                    }
                }
            }
            PolicySubject::Account(id) => {
                let record = directory.account_by_id(*id).await?;
                owners.extend(record.map(|it| PolicySubject::Domain(it.address.domain)));
            }
            other => owners.push(other.clone()),
        }
        let public = self.public_folders(holder, holder).await?;
        for owner in owners {
            for name in self.written_names(&owner).await? {
                if may_reach(&name, layout.separator, &public) {
                    found.push((owner.clone(), name));
                }
            }
        }
        Ok(found)
    }

    /// Lists the public folders into which `user` may file, without their common parent.
    async fn public_folders(
        &self,
        user: AccountId,
        holder: AccountId,
    ) -> Result<Vec<String>, SieveError> {
        let directory = &*self.directory;
        let mut names: Vec<MailboxName> = Vec::new();
        if user == holder {
            let list = self.mailstore.mailboxes(holder).await?.unwrap_or_default();
            names.extend(list.mailboxes.into_iter().map(|it| it.name));
        } else if let Some(guest) = directory.account_by_id(user).await?
            && let Some(owner) = directory.account_by_id(holder).await?
        {
            let grants = GuestGrants::read(directory, &guest, &owner).await?;
            let mut shared = grants.mailboxes(&*self.mailstore, holder).await?;
            shared.retain(|it| it.rights.has_any(Rights::INSERT.union(Rights::POST)));
            names.extend(shared.into_iter().map(|it| it.info.name));
        }
        let root = format!("{PUBLIC_FOLDERS}/");
        let below = names.iter().filter_map(|name| name.as_str().strip_prefix(root.as_str()));
        Ok(below.map(str::to_owned).collect())
    }
}

/// True if a written name is that of one of the folders, or its variables could make it so.
fn may_reach(name: &str, separator: char, folders: &[String]) -> bool {
    folders.iter().any(|folder| {
        let folder = folder.replace(MailboxName::SEPARATOR, &separator.to_string());
        match ScriptNames::before_variable(name) {
            Some(head) => folder.starts_with(head),
            None => folder == name,
        }
    })
}

/// True if a command has both the name and `:create` (RFC 5490 §3.2), be it in a comment.
fn may_create(script: &[u8], name: &str) -> bool {
    // A name with one of these characters cannot be found whole.
    let head = name.split([';', '"', '\\']).next().unwrap_or(name);
    String::from_utf8_lossy(script)
        .split(';')
        .any(|command| command.contains(head) && command.to_ascii_lowercase().contains(":create"))
}
