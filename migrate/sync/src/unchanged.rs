//! Finds the folders that a pass need not open.
//!
//! Without CONDSTORE, STATUS does not show changed flags (RFC 7162 §3.1.7), so all flags are read,
//! for many folders per round trip. In any doubt, a folder counts as changed.

use std::collections::{BTreeMap, HashMap, HashSet};

use mailrook_imap_client::{
    ClientError, FLAG_SCAN_MAILBOXES_MAX, MailboxFlags, MailboxStatus, all_uids,
};
use mailrook_migrate_mailbox::{Folder, map_flags};
use mailrook_types::{MailboxId, MailboxName};

use crate::{
    SyncError,
    checkpoint::Link,
    error::Fault,
    mirror::{is_unchanged_here, marks},
    mirror_folder::is_same_flags,
    pass::Pass,
    plan::Plan,
    remote::{Attempts, imap},
};

/// Maximum messages in one scan, about 15 MB. A larger folder is compared on its own, in windows.
const SCAN_MESSAGES_MAX: u64 = 50_000;

/// Folders whose flags are read in one round trip.
#[derive(Default)]
struct Batch<'a> {
    sources: Vec<&'a [u8]>,
    folders: Vec<&'a Folder>,
    messages: u64,
}

impl Pass<'_> {
    /// Returns the folders that have changed on neither side since a complete pass.
    pub async fn unchanged_folders(
        &mut self,
        plan: &Plan,
        statuses: &[Option<MailboxStatus>],
        links: &HashMap<Vec<u8>, Link>,
        local: &BTreeMap<MailboxName, Folder>,
    ) -> Result<HashSet<MailboxId>, SyncError> {
        let (mut unchanged, mut batches, mut batch) =
            (HashSet::new(), Vec::new(), Batch::default());
        for (planned, status) in plan.folders.iter().zip(statuses) {
            let (Some(link), Some(folder), Some(status)) =
                (links.get(&planned.source), local.get(&planned.name), *status)
            else {
                continue;
            };
            let has_same_counters = is_unchanged_here(planned, link, folder)
                && status.uid_validity == Some(link.validity)
                && link.marks == marks(status);
            let Some(last) = link.marks.filter(|_| has_same_counters) else {
                continue;
            };
            if last.modseq.is_some() || last.messages == 0 {
                unchanged.insert(folder.id);
            } else if !planned.is_all_mail && folder.messages <= SCAN_MESSAGES_MAX {
                if batch.folders.len() == FLAG_SCAN_MAILBOXES_MAX
                    || batch.messages + folder.messages > SCAN_MESSAGES_MAX
                {
                    batches.push(std::mem::take(&mut batch));
                }
                batch.sources.push(&planned.source);
                batch.folders.push(folder);
                batch.messages += folder.messages;
            }
        }
        if !batch.folders.is_empty() {
            batches.push(batch);
        }
        for batch in &batches {
            if let Err(fault) = self.scan_batch(batch, &mut unchanged).await {
                // The remaining folders are opened one by one, which names the one at fault.
                fault.into_reason()?;
                break;
            }
        }
        Ok(unchanged)
    }

    async fn scan_batch(
        &mut self,
        batch: &Batch<'_>,
        unchanged: &mut HashSet<MailboxId>,
    ) -> Result<(), Fault> {
        let results = imap!(self.remote, client => client.scan_flags(&batch.sources))?;
        let mut throttled = None;
        for (at, result) in results.into_iter().enumerate() {
            let folder = batch.folders[at];
            match result {
                Ok(there) => {
                    let is_same = self.has_same_flags(folder, there).await?;
                    unchanged.extend(is_same.then_some(folder.id));
                }
                Err(error @ ClientError::Throttled { .. }) => throttled = Some(error),
                Err(_) => {}
            }
        }
        if let Some(error) = throttled {
            Attempts::new(0).retry(error).await?;
        }
        Ok(())
    }

    async fn has_same_flags(
        &mut self,
        folder: &Folder,
        there: MailboxFlags,
    ) -> Result<bool, Fault> {
        let here = self.index(folder, all_uids()).await?;
        let flags: BTreeMap<_, _> = (there.messages.into_iter())
            .filter_map(|message| Some((message.uid, map_flags(&message.flags?).flags)))
            .collect();
        Ok(there.uid_validity == Some(folder.uid_validity)
            && flags.keys().eq(here.keys())
            && here.iter().all(|(uid, entry)| is_same_flags(&flags[uid], &entry.flags)))
    }
}
