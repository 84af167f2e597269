//! The old server's virtual folders in a mirror. Their attributes do not prove that they have no mail
//! of their own, so a message is left out only while an ordinary folder has the same content.

use std::collections::HashSet;

use mailrook_imap_client::{FetchItems, all_uids};
use mailrook_migrate_mailbox::Folder;
use mailrook_types::UidSet;
use tokio::sync::mpsc;

use crate::{
    download::{Batch, download},
    error::Fault,
    pass::Pass,
    plan::Plan,
    remote::imap,
    uid_ranges::{WINDOW, span, take_first},
};

impl Pass<'_> {
    /// True if this pass has removed messages or will remove a folder, so that a message that was
    /// left out of a view may now be only there.
    pub fn may_lack_originals(&self, plan: &Plan) -> bool {
        let listed: HashSet<_> = plan.sources().into_iter().collect();
        self.has_retained
            || self.checkpoint.links.iter().any(|link| !listed.contains(&link.source[..]))
    }

    /// Returns those `uids` of the open view that an ordinary folder has too. An earlier pass has
    /// found that to be true of `known`, which is checked again only with `rechecks`.
    pub async fn find_duplicates(
        &mut self,
        plan: &Plan,
        uids: &UidSet,
        mut known: UidSet,
        rechecks: bool,
    ) -> Result<UidSet, Fault> {
        let mut folders = self.mail.folders().await?.folders;
        folders.retain(|it| plan.folders.iter().any(|of| !of.is_virtual && of.name == it.name));
        if rechecks && !known.is_empty() {
            known = self.with_originals(known, &folders).await?;
        }
        let unknown = uids.difference(&known);
        if unknown.is_empty() {
            return Ok(known);
        }
        let originals = self.digests_in(&Vec::from_iter(&folders)).await?;
        let (sender, mut receiver) = mpsc::channel::<Batch>(1);
        let comparing = async {
            while let Some(batch) = receiver.recv().await {
                for message in batch.messages {
                    let body = message.body.as_deref().unwrap_or_default();
                    if originals.contains(blake3::hash(body).as_bytes()) {
                        known.insert(message.uid);
                    }
                }
            }
        };
        let downloading = download(self.remote, unknown, &self.rate, sender);
        let (downloaded, ()) = tokio::join!(downloading, comparing);
        downloaded.map(|()| known)
    }

    /// Returns those `uids` whose date and size a message in `folders` still has. That spares another
    /// download of the whole view.
    pub async fn with_originals(
        &mut self,
        mut uids: UidSet,
        folders: &[Folder],
    ) -> Result<UidSet, Fault> {
        let mut originals = HashSet::new();
        for folder in folders {
            for entry in self.index(folder, all_uids()).await?.into_values() {
                originals.insert((entry.internal_date.as_secs(), u64::from(entry.size)));
            }
        }
        let items = FetchItems { date: true, size: true, ..FetchItems::UID };
        let mut found = UidSet::new();
        while let Some(window) = take_first(&mut uids, WINDOW) {
            let range = span(&window);
            for message in imap!(self.remote, client => client.fetch_all(&range, items))? {
                let key = message.date.map(|date| date.time.as_secs()).zip(message.size);
                if window.contains(message.uid) && key.is_some_and(|key| originals.contains(&key)) {
                    found.insert(message.uid);
                }
            }
        }
        Ok(found)
    }
}
