//! The old server's virtual folders in a rollback. Their local counterparts may hold copies, which stay
//! when the originals are moved or deleted.

use mailrook_migrate_mailbox::Folder;
use mailrook_types::{Uid, UidSet};

use crate::{
    checkpoint::Link,
    error::Fault,
    pass::Pass,
    plan::{Plan, PlannedFolder},
};

impl Pass<'_> {
    /// Returns the messages of `view` that go back with an ordinary folder.
    pub async fn copies_in_view(&mut self, plan: &Plan, view: &Folder) -> Result<UidSet, Fault> {
        let ordinary = self.ordinary_folders(plan).await?;
        // Not cached: stragglers add originals during the rollback.
        let originals = self.digests_in(&Vec::from_iter(&ordinary)).await?;
        let mut copies = self.body_digests(view, Uid::MIN).await?;
        copies.retain(|_, digest| originals.contains(digest));
        Ok(copies.into_keys().collect())
    }

    /// Returns the local folders that are linked to anything but a view.
    pub async fn ordinary_folders(&mut self, plan: &Plan) -> Result<Vec<Folder>, Fault> {
        let mut linked = self.linked_folders().await?;
        linked.retain(|(at, _)| !is_view(plan, &self.checkpoint.links[*at]));
        Ok(linked.into_iter().map(|(_, folder)| folder).collect())
    }
}

pub(crate) fn is_virtual(plan: &Plan, link: &Link) -> bool {
    let planned = plan.folder(&link.source);
    planned.is_some_and(|planned| planned.is_virtual)
}

/// True for a virtual folder without mail of its own, unlike Gmail's All Mail.
pub(crate) fn is_view(plan: &Plan, link: &Link) -> bool {
    plan.folder(&link.source).is_some_and(PlannedFolder::is_view)
}
