//! Subscriptions, in both directions.

use std::collections::{BTreeMap, BTreeSet};

use mailrook_imap_client::ListEntry;
use mailrook_migrate_mailbox::{FolderList, NameEncoding};
use mailrook_types::MailboxName;

use crate::{
    error::Fault,
    pass::Pass,
    plan::{Plan, folder_item, readable},
    remote::imap,
};

impl Pass<'_> {
    pub async fn mirror_subscriptions(&mut self, plan: &Plan) -> Result<(), Fault> {
        let there = self.remote_subscriptions(plan).await?;
        let list = self.mail.folders().await?;
        let here = self.local_subscriptions(&list);
        let there: BTreeSet<_> = there.into_values().collect();
        for name in here.symmetric_difference(&there) {
            self.mail.subscribe(name, there.contains(name)).await?;
        }
        Ok(())
    }

    pub async fn return_subscriptions(&mut self, plan: &Plan) -> Result<(), Fault> {
        let there = self.remote_subscriptions(plan).await?;
        let list = self.mail.folders().await?;
        for (source, name) in &there {
            if !list.subscriptions.contains(name) {
                imap!(self.remote, client => client.unsubscribe(source))?;
            }
        }
        for source in &plan.skipped {
            let name = plan.naming.shared_name(&readable(source));
            if name.is_some_and(|name| list.subscriptions.contains(&name))
                && !there.contains_key(source)
            {
                imap!(self.remote, client => client.subscribe(source))?;
            }
        }
        // Dovecot refuses to subscribe to a folder that does not exist.
        for link in self.checkpoint.links.clone() {
            if link.name.is_some_and(|name| list.subscriptions.contains(&name))
                && !there.contains_key(&link.source)
            {
                imap!(self.remote, client => client.subscribe(&link.source))?;
            }
        }
        Ok(())
    }

    /// Returns the user's subscriptions on the old server, with their local names.
    async fn remote_subscriptions(
        &mut self,
        plan: &Plan,
    ) -> Result<BTreeMap<Vec<u8>, MailboxName>, Fault> {
        self.remote.close().await?;
        let entries = imap!(self.remote, client => client.lsub())?;
        let links = self.checkpoint.links.iter();
        let names: BTreeMap<_, _> =
            links.filter_map(|link| Some((&link.source, link.name.as_ref()?))).collect();
        let mut subscriptions = BTreeMap::new();
        // RFC 3501 §6.3.9: `\Noselect` marks the unsubscribed parent of a subscribed folder.
        for entry in entries.into_iter().filter(ListEntry::is_selectable) {
            if let Some(name) = names.get(&entry.name) {
                subscriptions.insert(entry.name, (*name).clone());
            } else if let Some(name) = plan.naming.shared_name(&readable(&entry.name)) {
                subscriptions.insert(entry.name, name);
            } else if !plan.is_personal(&entry.name) {
                let reason = "the subscription is not copied: no account holds the folder";
                self.report.note(folder_item(&entry.name), reason);
            } else if !plan.skipped.contains(&entry.name) {
                let name = plan.local_name(&entry.name, NameEncoding::ModifiedUtf7);
                subscriptions.insert(entry.name, name);
            }
        }
        Ok(subscriptions)
    }

    /// Returns the local subscriptions, except to default folders that the old server lacks: mail
    /// may be filed there, so clients should show them.
    fn local_subscriptions(&self, list: &FolderList) -> BTreeSet<MailboxName> {
        let mut names: BTreeSet<_> = list.subscriptions.iter().cloned().collect();
        for folder in list.folders.iter().filter(|folder| folder.special_use.is_some()) {
            if self.checkpoint.links.iter().all(|link| link.mailbox != Some(folder.id)) {
                names.remove(&folder.name);
            }
        }
        names
    }
}
