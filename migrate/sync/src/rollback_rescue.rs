//! Protects the old server's copies of mail that a restore may have lost. To a rollback, such mail
//! looks as if its user had deleted it.

use std::collections::HashSet;

use mailrook_migrate_mailbox::Folder;
use mailrook_store_api::shard::limits::SKIPPED_UIDS;
use mailrook_types::{Uid, UidSet};
use tokio::sync::mpsc;

use crate::{
    download::{Batch, download},
    error::Fault,
    filler::is_filler,
    pass::Pass,
    plan::folder_item,
    remote::imap,
};

/// Digests of the contents of messages.
pub(crate) type Digests = HashSet<[u8; 32]>;

impl Pass<'_> {
    /// Lists the mail in the linked folders, if a restore or recovery has skipped their UIDs since
    /// the cutover.
    pub async fn survivors(&mut self, live: &[(usize, &Folder)]) -> Result<Option<Digests>, Fault> {
        let is_restored = live.iter().any(|&(at, folder)| {
            let at_cutover = self.checkpoint.links[at].shared_below.get();
            // The skip may have started below the cutover's UIDNEXT.
            folder.uid_next.get().saturating_sub(at_cutover) >= SKIPPED_UIDS / 2
        });
        if !is_restored {
            return Ok(None);
        }
        let mut digests = Digests::new();
        for (_, folder) in live {
            digests.extend(self.body_digests(folder, Uid::MIN).await?.into_values());
        }
        Ok(Some(digests))
    }

    /// Copies those of `uids` that are not `survivors` within the open folder `source`. They need new
    /// UIDs, because clients may know theirs as expunged, or for other messages.
    pub async fn rescue(
        &mut self,
        source: &[u8],
        uids: &UidSet,
        survivors: &Digests,
    ) -> Result<(), Fault> {
        let (sender, mut receiver) = mpsc::channel::<Batch>(1);
        let comparing = async {
            let mut needless = UidSet::new();
            while let Some(batch) = receiver.recv().await {
                for message in batch.messages {
                    let body = message.body.as_deref().unwrap_or_default();
                    if is_filler(body) || survivors.contains(blake3::hash(body).as_bytes()) {
                        needless.insert(message.uid);
                    }
                }
            }
            uids.difference(&needless)
        };
        let downloading = download(self.remote, uids.clone(), &self.rate, sender);
        let (downloaded, missing) = tokio::join!(downloading, comparing);
        downloaded?;
        if !missing.is_empty() {
            imap!(once self.remote, client => client.copy(&missing, source))?;
            let reason = "messages that are missing here stay there: a restore may have lost them";
            self.report.note(folder_item(source), reason);
        }
        Ok(())
    }
}
