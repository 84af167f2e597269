//! Protects the old server's copies of mail that a restore may have lost. To a rollback, such mail
//! looks as if its user had deleted it.

use std::collections::HashSet;

use mailrook_migrate_mailbox::Folder;
use mailrook_store_api::shard::limits::SKIPPED_UIDS;
use mailrook_types::{MailboxName, Uid, UidSet};
use tokio::sync::mpsc;

use crate::{
    checkpoint::Link,
    download::{Batch, download},
    error::Fault,
    filler::is_filler,
    pass::Pass,
    plan::{Plan, folder_item},
    remote::{Access, imap, validity_changed},
};

/// Private folder on the old server. The mail's own folder may have gained readers.
const RESCUED: &str = "Missing after restore";

/// Digests of the contents of messages.
pub(crate) type Digests = HashSet<[u8; 32]>;

impl Pass<'_> {
    /// Lists the mail in the linked folders, if a restore or recovery has skipped their UIDs since
    /// the cutover.
    pub async fn survivors(&mut self, live: &[(usize, &Folder)]) -> Result<Option<Digests>, Fault> {
        let is_restored = live.iter().any(|&(at, folder)| {
            let link = &self.checkpoint.links[at];
            let at_cutover = link.marks.map_or(link.shared_below, |marks| marks.uid_next).get();
            // The skip may have started below the cutover's UIDNEXT.
            folder.uid_next.get().saturating_sub(at_cutover) >= SKIPPED_UIDS / 2
        });
        if !is_restored {
            return Ok(None);
        }
        let folders: Vec<_> = live.iter().map(|&(_, folder)| folder).collect();
        self.digests_in(&folders).await.map(Some)
    }

    /// Returns the digests of all messages in `folders`.
    pub async fn digests_in(&mut self, folders: &[&Folder]) -> Result<Digests, Fault> {
        let mut digests = Digests::new();
        for folder in folders {
            digests.extend(self.body_digests(folder, Uid::MIN).await?.into_values());
        }
        Ok(digests)
    }

    /// Copies those of `uids` in the link's open folder that are not `survivors` to [`RESCUED`].
    pub async fn rescue(
        &mut self,
        plan: &Plan,
        link: &Link,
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
            let name = MailboxName::parse(RESCUED).expect("letters and spaces are a valid name");
            let target = plan.source_name(&name);
            let exists = self.exists(&target).await?;
            if !exists {
                imap!(once self.remote, client => client.create(&target, None))?;
            }
            self.revoke_inherited_acl(&target, exists).await?;
            // STATUS has closed the folder.
            let listing = self.remote.open(&link.source, Access::Write).await?;
            if listing.validity != link.validity {
                return Err(validity_changed());
            }
            imap!(once self.remote, client => client.copy(&missing, &target))?;
            let reason = format!("mail that a restore may have lost is in {RESCUED:?} there");
            self.report.note(folder_item(&link.source), reason);
        }
        Ok(())
    }
}
