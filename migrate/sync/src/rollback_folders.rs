//! Folders in a rollback: renaming, creating and deleting them on the old server.
//!
//! Names may have been swapped or reused, and RENAME takes the children along. So every folder that
//! must be renamed or deleted is first *parked* under a temporary name, children first. The others
//! are then put in place, parents first. A parked folder also receives no mail, so deleting it loses
//! none.

use std::{cmp::Reverse, collections::HashSet};

use mailrook_imap_client::{ClientError, MailboxStatus};
use mailrook_migrate_mailbox::Folder;
use mailrook_namespaces::PUBLIC_FOLDERS;
use mailrook_types::{MailboxName, SpecialUse};

use crate::{
    SyncError, SyncItem,
    checkpoint::{Link, Renaming},
    error::Fault,
    exceptions::is_within,
    pass::Pass,
    plan::{Plan, folder_item},
    remote::{Access, imap},
    retention::returned_name,
    uid_ranges::below,
};

impl Pass<'_> {
    /// Links every local folder to a folder with the same name on the old server.
    pub async fn return_folders(&mut self, plan: &Plan) -> Result<(), SyncError> {
        self.drop_deleted_links(plan).await?;
        let folders = self.mail.folders().await?.folders;
        // Names on the old server that could not be vacated.
        let mut stuck: Vec<Vec<u8>> = Vec::new();
        for at in self.links_to_park(plan, &folders) {
            let source = self.checkpoint.links[at].source.clone();
            if stuck.iter().any(|child| plan.is_below(child, &source)) {
                let item = self.item(at);
                self.report.fail(item, "a subfolder could not be renamed");
                stuck.push(source);
                continue;
            }
            self.checkpoint.parked += 1;
            // Dovecot cannot rename a folder into another namespace.
            let parent = match plan.naming.public_folder(&source) {
                Some(_) => format!("{PUBLIC_FOLDERS}/"),
                None => String::new(),
            };
            let name = format!(
                "{parent}Mailrook-rollback-{}-{}",
                self.checkpoint.shard_token, self.checkpoint.parked
            );
            let name =
                MailboxName::parse(&name).expect("letters, digits and hyphens are a valid name");
            let result = self.rename(at, plan.source_name(&name), None).await;
            let result = result.map_err(|fault| explain_refusal(fault, &name));
            if self.settle(self.item(at), result)?.is_none() {
                stuck.push(source);
            }
        }
        for folder in &folders {
            if self.holds_only_retained(folder).await? {
                continue;
            }
            let result = self.put_in_place(plan, folder, &folders, &stuck).await;
            let result = result.map_err(|fault| explain_refusal(fault, &folder.name));
            self.settle(SyncItem::Folder(folder.name.to_string()), result)?;
        }
        self.save().await
    }

    /// Drops the links of folders that were deleted on the old server, so that they are created
    /// again.
    async fn drop_deleted_links(&mut self, plan: &Plan) -> Result<(), SyncError> {
        let listed: HashSet<_> = plan.sources().into_iter().collect();
        for at in (0..self.checkpoint.links.len()).rev() {
            let source = self.checkpoint.links[at].source.clone();
            if !listed.contains(&source[..]) && !self.exists(&source).await? {
                self.checkpoint.links.remove(at);
            }
        }
        Ok(())
    }

    pub async fn exists(&mut self, source: &[u8]) -> Result<bool, Fault> {
        match self.remote.status(source).await {
            Err(fault) if fault.is_nonexistent() => Ok(false),
            result => result.map(|_| true),
        }
    }

    /// Returns the links whose folder was renamed or deleted locally, and their descendants.
    fn links_to_park(&self, plan: &Plan, folders: &[Folder]) -> Vec<usize> {
        let links = &self.checkpoint.links;
        let is_in_place = |link: &Link| {
            let mut folders = folders.iter();
            folders.any(|folder| {
                Some(folder.id) == link.mailbox && Some(&folder.name) == link.name.as_ref()
            })
        };
        let moving: Vec<_> =
            links.iter().filter(|link| link.name.is_some() && !is_in_place(link)).collect();
        let must_move = |link: &Link| {
            let mut moving = moving.iter();
            moving.any(|other| {
                other.source == link.source || plan.is_below(&link.source, &other.source)
            })
        };
        let mut parked: Vec<_> = (0..links.len()).filter(|at| must_move(&links[*at])).collect();
        parked.sort_by_key(|at| Reverse(links[*at].source.len()));
        parked
    }

    async fn put_in_place(
        &mut self,
        plan: &Plan,
        folder: &Folder,
        folders: &[Folder],
        stuck: &[Vec<u8>],
    ) -> Result<(), Fault> {
        let links = &self.checkpoint.links;
        let at = links.iter().position(|link| link.mailbox == Some(folder.id));
        let is_directory =
            plan.forbids_inferiors && folders.iter().any(|it| it.name.is_below(&folder.name));
        let is_unused = folder.messages == 0
            && (is_directory || self.checkpoint.placeholders.contains(&folder.id));
        if at.map_or(is_unused, |at| links[at].name.is_some()) {
            return Ok(());
        }
        let listed = plan.folders.iter().find(|planned| planned.name == folder.name);
        let mut source = match listed {
            Some(planned) => planned.source.clone(),
            None => plan.source_name(&returned_name(&folder.name)),
        };
        if stuck.contains(&source) {
            let reason =
                "its name is taken on the old server by a folder that could not be renamed";
            return Err(Fault::Item(reason.to_owned()));
        }
        // With mbox, no folder can be below or above another one (RFC 9051 §7.3.1).
        let leaves = || {
            let sources = links.iter().map(|link| &link.source[..]);
            sources.filter(|source| plan.forbids_inferiors && *source != b"INBOX")
        };
        while let Some(leaf) = leaves().find(|leaf| plan.is_below(&source, leaf)) {
            source[leaf.len()] = b'_';
        }
        let is_excluded = plan.skipped.contains(&source);
        while self.checkpoint.position(&source).is_some()
            || plan.skipped.contains(&source)
            || leaves().any(|leaf| plan.is_below(leaf, &source))
        {
            source.push(b'_');
        }
        if is_excluded {
            let reason =
                "'_' was appended to the name, which a skipped folder has on the old server";
            self.report.note(folder_item(&source), reason);
        }
        let exists = self.exists(&source).await?;
        match at {
            Some(at) if !exists => return self.rename(at, source, Some(folder.name.clone())).await,
            // The name was taken on the old server, so the messages are appended there.
            Some(at) => self.checkpoint.links[at].mailbox = None,
            None if exists => {}
            None => {
                let special_use = folder.special_use.map(SpecialUse::attribute);
                imap!(once self.remote, client => client.create(&source, special_use))?;
            }
        }
        let status = self.remote.status(&source).await?;
        // An empty folder may stem from an interrupted rollback.
        let is_new = !exists || status.messages == Some(0);
        if is_new {
            self.revoke_inherited_acl(&source, exists).await?;
        }
        let validity = status
            .uid_validity
            .ok_or_else(|| Fault::Item("the old server reports no UIDVALIDITY".to_owned()))?;
        let link = Link::new(source, validity, folder.name.clone(), Some(folder.id));
        let acl = is_new.then(Vec::new);
        self.checkpoint.links.push(Link { acl, ..link });
        Ok(())
    }

    async fn rename(
        &mut self,
        at: usize,
        to: Vec<u8>,
        name: Option<MailboxName>,
    ) -> Result<(), Fault> {
        let from = self.checkpoint.links[at].source.clone();
        let status = self.remote.status(&from).await?;
        let has_known_uids = status.uid_validity == Some(self.checkpoint.links[at].validity);
        self.checkpoint.renaming = Some(Renaming {
            from: from.clone(),
            to: to.clone(),
            name,
            counters: (status.messages, status.uid_next.filter(|_| has_known_uids)),
        });
        self.save().await?;
        let result = imap!(once self.remote, client => client.rename(&from, &to));
        match self.finish_renaming().await? {
            true => Ok(()),
            false => {
                result.and(Err(Fault::Item("the old server did not rename the folder".to_owned())))
            }
        }
    }

    /// Finds out whether the recorded RENAME has happened, and if so updates its link.
    pub async fn finish_renaming(&mut self) -> Result<bool, SyncError> {
        let Some(renaming) = self.checkpoint.renaming.clone() else {
            return Ok(false);
        };
        let status = match self.remote.status(&renaming.to).await {
            Err(fault) if fault.is_nonexistent() => None,
            result => Some(result?),
        };
        if let Some((status, at)) = status.zip(self.checkpoint.position(&renaming.from)) {
            let link = &mut self.checkpoint.links[at];
            adopt_validity(link, &renaming, status);
            (link.source, link.name) = (renaming.to, renaming.name);
        }
        self.checkpoint.renaming = None;
        self.save().await?;
        Ok(status.is_some())
    }

    /// Deletes a temporarily renamed (parked) folder that has no local counterpart.
    pub async fn delete_retired(&mut self, at: usize) -> Result<(), Fault> {
        let source = self.checkpoint.links[at].source.clone();
        let listing = self.remote.open(&source, Access::Read).await?;
        let link = &self.checkpoint.links[at];
        if listing.validity != link.validity || !listing.uids.difference(&link.accounted).is_empty()
        {
            let reason = "the folder was deleted locally, but has messages on the old server that were \
                 never fetched";
            return Err(Fault::Item(reason.to_owned()));
        }
        self.remote.close().await?;
        imap!(once self.remote, client => client.delete(&source))?;
        self.report.removed += listing.uids.len();
        self.checkpoint.links.remove(at);
        Ok(())
    }
}

/// Names the right that CREATE and RENAME of a public folder need (RFC 4314 §4).
fn explain_refusal(fault: Fault, name: &MailboxName) -> Fault {
    let is_public = is_within(name.as_str(), PUBLIC_FOLDERS, Some(b'/'));
    match fault {
        Fault::Remote(error @ ClientError::Refused { .. }) if is_public => Fault::Item(format!(
            "{error}; check that this account may create folders (right k) in the old server's public \
             root and in the parent folder; Dovecot reads that from their dovecot-acl files"
        )),
        other => other,
    }
}

/// Invalidates the link's UIDs if RENAME has changed the UIDVALIDITY (RFC 9051 §6.3.6).
///
/// If every message was accounted for and none has arrived, the new UIDs are accounted for too, so
/// messages deleted locally do not return. Otherwise the next fetch matches them by content.
fn adopt_validity(link: &mut Link, renaming: &Renaming, status: MailboxStatus) {
    if let (Some(messages), Some(old_uid_next)) = renaming.counters
        && let (Some(validity), Some(uid_next)) = (status.uid_validity, status.uid_next)
        && validity != link.validity
        && status.messages == Some(messages)
        && below(old_uid_next).difference(&link.accounted).is_empty()
    {
        link.renumber(validity);
        link.accounted = below(uid_next);
        link.is_renumbered = false;
    }
}
