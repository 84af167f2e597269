//! The old server's virtual folders in a rollback. Their local counterparts hold copies, which stay
//! when the originals are moved or deleted.

use mailrook_migrate_mailbox::Folder;
use mailrook_types::{Uid, UidSet};

use crate::{checkpoint::Link, error::Fault, pass::Pass, plan::Plan, rollback_rescue::Digests};

impl Pass<'_> {
    /// Returns the messages of `view` that go back with an ordinary folder.
    pub async fn copies_in_view(&mut self, plan: &Plan, view: &Folder) -> Result<UidSet, Fault> {
        let mut originals = Digests::new();
        for (at, folder) in self.linked_folders().await? {
            if !is_view(plan, &self.checkpoint.links[at]) {
                originals.extend(self.body_digests(&folder, Uid::MIN).await?.into_values());
            }
        }
        let mut copies = self.body_digests(view, Uid::MIN).await?;
        copies.retain(|_, digest| originals.contains(digest));
        Ok(copies.into_keys().collect())
    }
}

pub(crate) fn is_virtual(plan: &Plan, link: &Link) -> bool {
    let planned = plan.folder(&link.source);
    planned.is_some_and(|planned| planned.is_virtual)
}

/// True for a virtual folder without mail of its own, unlike Gmail's All Mail.
pub(crate) fn is_view(plan: &Plan, link: &Link) -> bool {
    let planned = plan.folder(&link.source);
    planned.is_some_and(|planned| planned.is_virtual && !planned.is_all_mail)
}
