//! The reverse sync: applies the changes since the cutover to the old server.
//!
//! Both sides have assigned UIDs since the cutover, under the same UIDVALIDITY, and
//! clients have cached ours. So the old server must end up with no message in that range:
//!
//! 1. Its stragglers (mail delivered there after the cutover) are fetched, which completes the
//!    local account.
//! 2. Its UIDNEXT is raised to ours.
//! 3. Every message that it lacks is appended, the stragglers too.
//! 4. Only then are the stragglers' originals, and the messages deleted locally, expunged.
//! 5. Step 3 is repeated: an expunge in a virtual folder also removes the original.
//!
//! Before each APPEND, the checkpoint records the messages' fingerprints. After a crash, step 1
//! recognises those that arrived.

use std::collections::{BTreeMap, HashSet};

use mailrook_imap_client::{ClientError, FetchItems, InternalDate, NewMessage, StoreMode};
use mailrook_migrate_mailbox::{Folder, StoredMessage};
use mailrook_types::{Flags, Timestamp, Uid, UidSet, UidValidity};

use crate::{
    SyncError, SyncItem, SyncReport,
    checkpoint::Link,
    error::Fault,
    pass::{Pass, message_item},
    plan::{Plan, folder_item},
    remote::{Access, Attempts, Listing, imap, validity_changed},
    rollback_rescue::Digests,
    rollback_views::{is_view, is_virtual},
    uid_ranges::{WINDOW, below, take_first},
};

/// Messages that are appended between two checkpoints.
const APPENDS_MAX: u64 = 200;

/// Maximum attempts to raise UIDNEXT while the old server keeps receiving mail.
const ADVANCES_MAX: u32 = 10;

/// Outcome of an APPEND: the new UID, or the reason for the refusal.
pub(crate) type Appended = Result<(UidValidity, Uid), String>;

impl Pass<'_> {
    pub async fn sync_back(&mut self) -> Result<(), SyncError> {
        self.remote.close().await?;
        let client = self.remote.client().await?;
        if !client.has_capability("UIDPLUS") && !client.has_capability("IMAP4rev2") {
            return Err(SyncError::Refused(NO_UIDPLUS.to_owned()));
        }
        // A message that cannot be fetched is on the old server anyway.
        let plan = self.fetch_stragglers().await?;
        // But mail that could not be diverted would be fetched into a shared folder below.
        if let Some(reason) = self.failed_diversion.take() {
            return Err(SyncError::Refused(reason));
        }
        let mut notes = std::mem::take(&mut self.report.notes);
        notes.retain(|note| self.diversions.contains(note));
        self.report = SyncReport { notes, ..SyncReport::default() };
        self.lower_baselines(&plan).await?;
        self.return_folders(&plan).await?;

        let folders = self.mail.folders().await?.folders;
        let (mut live, mut retired) = (Vec::new(), Vec::new());
        for (at, link) in self.checkpoint.links.iter().enumerate() {
            match folders.iter().find(|folder| Some(folder.id) == link.mailbox) {
                Some(folder) => live.push((at, folder)),
                None => retired.push(at),
            }
        }
        for &at in &retired {
            let result = self.drain(&plan, at).await;
            self.settle(self.item(at), result)?;
        }
        // Dates of the messages that the old server refused.
        let mut refused = HashSet::new();
        let mut can_remove = self.report.is_complete();
        for &(at, folder) in &live {
            let result = match self.return_revocations(at, folder).await {
                Ok(()) => self.return_messages(&plan, at, folder, &mut refused).await,
                Err(fault) => Err(fault),
            };
            can_remove &= self.settle(self.item(at), result)?.is_some();
        }
        let (mut survivors, mut cleaned) = (None, HashSet::new());
        if can_remove {
            survivors = Box::pin(self.survivors(&live)).await?;
            // Number of folders that were checked before the last expunge.
            let mut stale = 0;
            for (index, &(at, folder)) in live.iter().enumerate() {
                if self.report.removed > 0 {
                    let result = self.restore_missing(&plan, at, folder, &mut refused).await;
                    self.settle(self.item(at), result)?;
                }
                let removed = self.report.removed;
                let result =
                    self.remove_obsolete(&plan, at, folder, &refused, survivors.as_ref()).await;
                if self.settle(self.item(at), result)? == Some(true) {
                    cleaned.insert(folder.id);
                }
                if self.report.removed > removed {
                    stale = index;
                }
            }
            for &(at, folder) in &live[..stale] {
                let result = self.restore_missing(&plan, at, folder, &mut refused).await;
                self.settle(self.item(at), result)?;
            }
        }
        if can_remove && self.report.is_complete() {
            for &at in retired.iter().rev() {
                let item = self.item(at);
                if survivors.is_some() {
                    let reason =
                        "the folder is missing here, but stays there: a restore may have lost it";
                    self.report.note(item, reason);
                    continue;
                }
                let result = self.delete_retired(at).await;
                self.settle(item, result)?;
            }
        }
        self.report.messages = live.iter().map(|(_, folder)| folder.messages).sum();
        let result = self.return_subscriptions(&plan).await;
        self.settle(SyncItem::Subscriptions, result)?;
        self.return_acls(&cleaned).await?;
        let result = self.return_scripts(&plan).await;
        self.settle(SyncItem::Sieve, result).map(drop)
    }

    /// Lowers each folder's count for the removal guard to the messages that will stay on the old
    /// server, so that a resumed rollback does not take its own expunges for a loss.
    async fn lower_baselines(&mut self, plan: &Plan) -> Result<(), SyncError> {
        let folders = self.mail.folders().await?.folders;
        for link in &mut self.checkpoint.links {
            let staying = match folders.iter().find(|folder| Some(folder.id) == link.mailbox) {
                Some(folder) if !is_virtual(plan, link) => {
                    shared_uids(link, &self.mail.uids(folder).await?).len()
                }
                _ => 0,
            };
            if let Some(marks) = &mut link.marks {
                marks.messages = marks.messages.min(u32::try_from(staying).unwrap_or(u32::MAX));
            }
        }
        Ok(())
    }

    pub fn item(&self, at: usize) -> SyncItem {
        folder_item(&self.checkpoint.links[at].source)
    }

    /// Opens the link's folder and fetches the mail that arrived after the cutover. Messages that
    /// fail are not reported: the caller finds them among the unaccounted UIDs if they matter.
    pub async fn drain(&mut self, plan: &Plan, at: usize) -> Result<Listing, Fault> {
        let source = self.checkpoint.links[at].source.clone();
        let listing = self.remote.open(&source, Access::Write).await?;
        self.fetch_quietly(plan, at, &listing).await?;
        Ok(listing)
    }

    async fn fetch_quietly(
        &mut self,
        plan: &Plan,
        at: usize,
        listing: &Listing,
    ) -> Result<(), Fault> {
        let report = std::mem::take(&mut self.report);
        // A folder that is created now would not be copied back, while the originals are expunged.
        let result = self.fetch_unaccounted(plan, at, listing, false).await;
        self.report = report;
        result
    }

    /// Reads the current counters of a local folder.
    async fn current(&mut self, folder: &Folder) -> Result<Folder, Fault> {
        Ok(self.mail.open_folder(&folder.name, None, None).await?.folder)
    }

    /// Raises the old server's UIDNEXT for one folder, and sends it the changed flags and missing
    /// messages (steps 2 and 3).
    async fn return_messages(
        &mut self,
        plan: &Plan,
        at: usize,
        folder: &Folder,
        refused: &mut HashSet<i64>,
    ) -> Result<(), Fault> {
        let (listing, folder) = self.clear_cached_uids(plan, at, folder).await?;
        let here = self.mail.uids(&folder).await?;
        let link = &mut self.checkpoint.links[at];
        // After an aborted rollback, the local folder may have assigned the UIDs that the copies
        // got on the old server.
        let floor = floor(plan, link, &folder);
        link.returned.retain(|local, there| {
            there >= floor && here.contains(local) && listing.uids.contains(there)
        });
        let shared = shared_uids(link, &here).intersection(&listing.uids);
        let returned: UidSet = link.returned.iter().map(|(local, _)| local).collect();
        let mut unsent = here.difference(&shared).difference(&returned);
        let has_changed = folder.highest_modseq != link.local_modseq;
        if !unsent.is_empty() && is_view(plan, link) {
            let copies = Box::pin(self.copies_in_view(plan, &folder)).await?;
            unsent = unsent.difference(&copies);
        }
        if has_changed {
            self.return_flags(at, &folder, shared.union(&returned)).await?;
        }
        while let Some(mut batch) = take_first(&mut unsent, APPENDS_MAX) {
            while !batch.is_empty() {
                let page = self.mail.read_messages(&folder, batch.clone()).await?;
                let last = page.last().map_or(Uid::MAX, |last| last.entry.uid);
                batch = batch.difference(&UidSet::from_range(Uid::MIN..=last));
                self.return_batch(at, &folder, page, refused).await?;
            }
        }
        Ok(self.save().await?)
    }

    /// Appends the messages that an expunge in another folder has removed from this one, because
    /// either is virtual (step 5).
    async fn restore_missing(
        &mut self,
        plan: &Plan,
        at: usize,
        folder: &Folder,
        refused: &mut HashSet<i64>,
    ) -> Result<(), Fault> {
        let link = self.checkpoint.links[at].clone();
        let listing = self.remote.open(&link.source, Access::Write).await?;
        let here = self.mail.uids(folder).await?;
        match expected_uids(&link, &here).difference(&listing.uids).is_empty() {
            true => Ok(()),
            false => self.return_messages(plan, at, folder, refused).await,
        }
    }

    /// Raises the old server's UIDNEXT to the local value, and fetches all late mail with lower
    /// UIDs. Leaves the folder open for writing.
    async fn clear_cached_uids(
        &mut self,
        plan: &Plan,
        at: usize,
        folder: &Folder,
    ) -> Result<(Listing, Folder), Fault> {
        let source = self.checkpoint.links[at].source.clone();
        let mut in_the_way = UidSet::new();
        for _ in 0..ADVANCES_MAX {
            let listing = self.remote.open(&source, Access::Write).await?;
            let folder = self.current(folder).await?;
            let link = &self.checkpoint.links[at];
            let floor = floor(plan, link, &folder);
            let unaccounted = listing.uids.difference(&link.accounted);
            let before =
                std::mem::replace(&mut in_the_way, unaccounted.intersection(&below(floor)));
            in_the_way = in_the_way.difference(&below(link.shared_below));
            let is_in_doubt = !link.sending.is_empty() && !unaccounted.is_empty();
            if link.validity != listing.validity
                || is_in_doubt
                || in_the_way != before && !in_the_way.is_empty()
            {
                self.fetch_quietly(plan, at, &listing).await?;
                self.checkpoint.links[at].sending.clear();
            } else if listing.uid_next < floor {
                self.advance_uid_next(at, listing.uid_next, floor, !plan.is_gmail).await?;
            } else {
                for uid in in_the_way.iter() {
                    let reason = "it cannot be fetched from the old server, and clients know its UID for another message";
                    self.report.fail(message_item(folder.name.to_string(), uid), reason);
                }
                return Ok((listing, folder));
            }
        }
        Err(Fault::Item("the old server keeps receiving mail for this folder".to_owned()))
    }

    async fn return_flags(
        &mut self,
        at: usize,
        folder: &Folder,
        mut uids: UidSet,
    ) -> Result<(), Fault> {
        while let Some(window) = take_first(&mut uids, WINDOW) {
            let entries = self.index(folder, window).await?;
            let link = &self.checkpoint.links[at];
            let mut groups: BTreeMap<Vec<String>, UidSet> = BTreeMap::new();
            for entry in entries.values().filter(|entry| entry.modseq > link.local_modseq) {
                let there = link.returned.get(entry.uid).unwrap_or(entry.uid);
                groups.entry(flag_names(&entry.flags)).or_default().insert(there);
            }
            for (flags, uids) in &groups {
                imap!(self.remote, client => client.store(uids, StoreMode::Replace, flags))?;
                self.report.flags_changed += uids.len();
            }
        }
        Ok(())
    }

    async fn return_batch(
        &mut self,
        at: usize,
        folder: &Folder,
        mut page: Vec<StoredMessage>,
        refused: &mut HashSet<i64>,
    ) -> Result<(), Fault> {
        let mut fail = |report: &mut SyncReport, message: &StoredMessage, reason: &str| {
            refused.insert(message.entry.internal_date.as_secs());
            report.fail(message_item(folder.name.to_string(), message.entry.uid), reason);
        };
        for message in &page {
            if let Some(damage) = &message.damage {
                fail(&mut self.report, message, damage);
            }
        }
        page.retain(|message| message.damage.is_none());
        page.iter_mut().for_each(StoredMessage::encode_binary_parts);
        let link = &mut self.checkpoint.links[at];
        let intent = |message: &StoredMessage| {
            (message.entry.uid, fingerprint(&message.content, message.entry.internal_date))
        };
        link.sending = page.iter().map(intent).collect();
        let (source, validity) = (link.source.clone(), link.validity);
        self.save().await?;

        let flags: Vec<_> = page.iter().map(|message| flag_names(&message.entry.flags)).collect();
        let messages: Vec<_> = (page.iter().zip(&flags))
            .map(|(message, flags)| NewMessage {
                body: &message.content,
                flags,
                date: Some(InternalDate { time: message.entry.internal_date, zone_minutes: 0 }),
            })
            .collect();
        let results = self.append(&source, &messages).await?;
        let link = &mut self.checkpoint.links[at];
        for (message, result) in page.iter().zip(results) {
            match result {
                Ok((reported, _)) if reported != validity => return Err(validity_changed()),
                Ok((_, uid)) => {
                    link.returned.push(message.entry.uid, uid);
                    link.accounted.insert(uid);
                    self.report.copied += 1;
                    self.report.copied_bytes += message.content.len() as u64;
                }
                Err(reason) => fail(&mut self.report, message, &reason),
            }
        }
        link.sending.clear();
        Ok(())
    }

    /// Appends messages, and retries those that were throttled. After an error, any of them may
    /// have been stored.
    pub async fn append(
        &mut self,
        source: &[u8],
        messages: &[NewMessage<'_>],
    ) -> Result<Vec<Appended>, Fault> {
        let results = imap!(once self.remote, client => client.append_all(source, messages))?;
        let mut appended = Vec::new();
        for (message, mut result) in messages.iter().zip(results) {
            if let Err(throttled @ ClientError::Throttled { .. }) = &result {
                // One pause covers the whole batch; the commands below pause as they need to.
                if !appended.iter().any(|(was_throttled, _)| *was_throttled) {
                    Attempts::new(0).retry(throttled.clone()).await?;
                }
                result = match imap!(once self.remote, client => client.append(source, *message)) {
                    Ok(uid) => Ok(uid),
                    Err(Fault::Remote(error @ ClientError::Refused { .. })) => Err(error),
                    Err(fault) => return Err(fault),
                };
                appended.push((true, result));
            } else {
                appended.push((false, result));
            }
        }
        let outcome = |(_, result): (bool, Result<Option<_>, ClientError>)| match result {
            Ok(Some(uid)) => Ok(Ok(uid)),
            Ok(None) => Err(Fault::Item(
                "the old server does not report the UID of an appended message".to_owned(),
            )),
            Err(error) => Ok(Err(error.to_string())),
        };
        appended.into_iter().map(outcome).collect()
    }

    /// Expunges a folder's obsolete messages on the old server (step 4), and verifies the result.
    /// Returns false if some must stay.
    async fn remove_obsolete(
        &mut self,
        plan: &Plan,
        at: usize,
        folder: &Folder,
        refused: &HashSet<i64>,
        survivors: Option<&Digests>,
    ) -> Result<bool, Fault> {
        let here = self.mail.uids(folder).await?;
        let link = self.checkpoint.links[at].clone();
        let listing = self.remote.open(&link.source, Access::Write).await?;
        if listing.validity != link.validity {
            return Err(validity_changed());
        }
        let kept = expected_uids(&link, &here).intersection(&listing.uids);
        if refused.is_empty() && !is_view(plan, &link) && kept.len() < here.len() {
            let (there, here) = (kept.len(), here.len());
            return Err(Fault::Item(format!(
                "the old server has only {there} of the folder's {here} messages"
            )));
        }
        let mut rest = listing.uids.intersection(&link.accounted).difference(&kept);
        // Expunging from a virtual folder, such as Gmail's All Mail, deletes the originals.
        if is_virtual(plan, &link) {
            if !rest.is_empty() {
                // A view's duplicates were never copied, so they are not deletions.
                let reason = match is_view(plan, &link) {
                    true => "messages that it lacks here stay there: the folder seems virtual",
                    false => "messages that were deleted here stay there: the folder seems virtual",
                };
                self.report.note(folder_item(&link.source), reason);
            }
            return Ok(rest.is_empty());
        }
        let (obsolete, mut removed) = (rest.len(), UidSet::new());
        // A rescue downloads its messages, and needs quota for their copies.
        let step = survivors.map_or(WINDOW, |_| APPENDS_MAX);
        while let Some(mut window) = take_first(&mut rest, step) {
            // A refused message may have been moved from this folder. A move keeps its date.
            if !refused.is_empty() {
                let messages =
                    imap!(self.remote, client => client.fetch_all(&window, FetchItems::METADATA))?;
                let is_safe = |date: InternalDate| !refused.contains(&date.time.as_secs());
                let safe = messages.iter().filter(|message| message.date.is_some_and(is_safe));
                window = safe.map(|message| message.uid).collect();
            }
            if let Some(survivors) = survivors {
                Box::pin(self.rescue(plan, &link, &window, survivors)).await?;
            }
            // Counted first: a failed command may have removed some.
            self.report.removed += window.len();
            imap!(self.remote, client => client.expunge(&window))?;
            removed = removed.union(&window);
        }
        if !removed.is_empty() {
            let left = imap!(self.remote, client => client.uids())?.intersection(&removed).len();
            if left > 0 {
                return Err(Fault::Item(format!(
                    "the old server failed to expunge {left} messages"
                )));
            }
        }
        Ok(removed.len() == obsolete)
    }
}

/// Reason why a rollback is impossible.
pub(crate) const NO_UIDPLUS: &str =
    "a rollback is impossible: the old server lacks the IMAP extension UIDPLUS";

/// Returns the lowest UID that the old server may assign in this folder. Clients may have cached
/// lower ones for local messages, under the same UIDVALIDITY.
fn floor(plan: &Plan, link: &Link, folder: &Folder) -> Uid {
    let is_all_mail = plan.folder(&link.source).is_some_and(|planned| planned.is_all_mail);
    match link.validity == folder.uid_validity && !is_all_mail {
        true => folder.uid_next,
        false => Uid::MIN,
    }
}

/// Returns the local messages that have the same UID on the old server, if it still has them.
fn shared_uids(link: &Link, here: &UidSet) -> UidSet {
    here.intersection(&below(link.shared_below))
}

/// Returns the old server's UIDs of the local messages that it already had or that were copied back
/// to it.
fn expected_uids(link: &Link, here: &UidSet) -> UidSet {
    let returned: UidSet = link.returned.iter().map(|(_, there)| there).collect();
    shared_uids(link, here).union(&returned)
}

fn flag_names(flags: &Flags) -> Vec<String> {
    let system = flags.system.names().map(str::to_owned);
    system.chain(flags.keywords.iter().map(ToString::to_string)).collect()
}

/// Identifies an appended message. It ignores the bytes that servers change: CR, and NUL, which
/// Dovecot serves as 0x80.
pub(crate) fn fingerprint(content: &[u8], date: Timestamp) -> [u8; 16] {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&date.as_secs().to_be_bytes());
    for piece in content.split(|byte| matches!(byte, b'\r' | 0 | 0x80)) {
        hasher.update(piece);
    }
    let mut print = [0; 16];
    hasher.finalize_xof().fill(&mut print);
    print
}
