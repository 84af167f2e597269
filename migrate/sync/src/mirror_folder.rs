//! Mirrors a single folder. The difference between the UID sets determines which messages to copy
//! and remove.

use std::collections::{BTreeMap, HashMap};

use mailrook_imap_client::{FetchItems, FetchedMessage, MailboxStatus};
use mailrook_migrate_mailbox::{
    Folder, ForeignNumbers, MessageIndexEntry, UidChoice, internal_date,
};
use mailrook_types::{Flags, MailboxId, ModSeq, Uid, UidSet};
use tokio::sync::mpsc;

use crate::{
    checkpoint::Link,
    download::{Batch, download},
    error::Fault,
    mirror::{Depth, is_unchanged_here, marks, mirror_link},
    pass::{Pass, Writer, local_flags, note_dropped},
    plan::{Plan, PlannedFolder, folder_item},
    remote::{Access, Listing, imap, validity_changed},
    uid_ranges::{WINDOW, below, span, take_first},
};

/// Maximum messages in a [`GmailIndex`], about 25 MB. Further ones are downloaded once per label.
const GMAIL_INDEX_MAX: usize = 900_000;

/// Location of a copy of each Gmail message, by X-GM-MSGID. Gmail limits downloads per day.
#[derive(Default)]
pub(crate) struct GmailIndex(HashMap<u64, (MailboxId, Uid)>);

impl GmailIndex {
    fn insert(&mut self, message: &FetchedMessage, mailbox: MailboxId) {
        if let Some(id) = message.gmail_id.filter(|_| self.0.len() < GMAIL_INDEX_MAX) {
            self.0.insert(id, (mailbox, message.uid));
        }
    }
}

/// State of a folder while it is mirrored.
struct Scan<'a> {
    plan: &'a Plan,
    planned: &'a PlannedFolder,
    folder: Folder,
    here: UidSet,
    /// UIDs that the local folder should have.
    wanted: UidSet,
    gmail: &'a mut GmailIndex,
}

impl Pass<'_> {
    /// Mirrors a folder. `status` must have been read before this call.
    pub async fn mirror_folder(
        &mut self,
        plan: &Plan,
        planned: &PlannedFolder,
        (link, local): (Option<Link>, Option<&Folder>),
        status: Option<MailboxStatus>,
        depth: Depth,
        gmail: &mut GmailIndex,
    ) -> Result<(), Fault> {
        let (failed_before, changes_before) = (self.report.failed, self.report.changes());
        let listing = self.remote.open(&planned.source, Access::Read).await?;
        let status = status.filter(|status| status.uid_validity == Some(listing.validity));
        // The store replaces a folder whose UIDVALIDITY has changed.
        if let Some(local) =
            local.filter(|it| it.uid_validity != listing.validity && it.messages > 0)
        {
            // The old server has changed since `check_removal`.
            if planned.name.is_inbox() && link.is_some() && !self.remote.exceptions.accepts_removal
            {
                return Err(validity_changed());
            }
            self.retain_folder(local).await?;
        }
        let known = link.zip(local);
        let numbers = ForeignNumbers {
            uid_validity: listing.validity,
            uid_next: listing.uid_next,
            highest_modseq: listing.modseq.unwrap_or_default(),
        };
        // Avoid reopening an unchanged folder: that costs a Raft commit, and verification visits
        // every folder.
        let current = known.as_ref().filter(|(link, folder)| {
            let last = link.marks.map(|last| (link.validity, last.uid_next, last.modseq));
            is_unchanged_here(planned, link, folder)
                && last == Some((listing.validity, listing.uid_next, listing.modseq))
        });
        let folder = match current {
            Some((_, folder)) => Folder::clone(folder),
            None => self.open_mirror(planned, numbers).await?,
        };
        let link = known.map(|(link, _)| link);
        let mut handled = (link.as_ref())
            .filter(|link| link.mailbox == Some(folder.id) && link.validity == listing.validity)
            .map_or_else(UidSet::new, |link| link.accounted.clone());
        // Counters that went backwards belong to a restored folder, or to another one.
        let last = link.filter(|link| link.mailbox == Some(folder.id) && depth == Depth::Changes);
        let last = last.and_then(|link| link.marks);
        let last =
            last.filter(|last| last.uid_next <= listing.uid_next && last.modseq <= listing.modseq);
        let mut scan = Scan {
            plan,
            planned,
            here: self.mail.uids(&folder).await?,
            folder,
            wanted: listing.uids.clone(),
            gmail,
        };
        let since = last.and_then(|last| last.modseq);
        if !self.compare(&mut scan, &listing, since, last.is_none()).await? {
            let reason = "copied again: a UID names another message than before";
            self.report.note(folder_item(&planned.source), reason);
            self.retain_folder(&scan.folder).await?;
            self.mail.reset_folder(&scan.folder).await?;
            (scan.folder, scan.here) = (self.open_mirror(planned, numbers).await?, UidSet::new());
            self.compare(&mut scan, &listing, None, false).await?;
            handled = UidSet::new();
        }
        let mut missing = scan.wanted.difference(&scan.here);
        if planned.is_view() {
            let rechecks = last.is_none() || self.may_lack_originals(plan);
            let known = handled.intersection(&missing);
            let duplicates =
                Box::pin(self.find_duplicates(plan, &missing, known, rechecks)).await?;
            missing = missing.difference(&duplicates);
        }
        if plan.is_gmail {
            self.copy_known(&mut scan, &mut missing).await?;
        }
        self.copy(&mut scan, &mut missing).await?;
        let gone = scan.here.difference(&scan.wanted);
        if !gone.is_empty() {
            self.report.removed += gone.len();
            self.retain_messages(&scan.folder, gone).await?;
        }
        let folder = match self.report.changes() == changes_before {
            true => scan.folder,
            false => self.open_mirror(planned, numbers).await?,
        };
        let is_complete = missing.is_empty() && self.report.failed == failed_before;
        let marks = status.and_then(marks).filter(|_| is_complete);
        let accounted = below(listing.uid_next).difference(&missing);
        self.put_link(mirror_link(planned, &folder, accounted, marks));
        Ok(())
    }

    /// Opens the local folder with the old server's UIDVALIDITY and UIDNEXT.
    async fn open_mirror(
        &mut self,
        planned: &PlannedFolder,
        numbers: ForeignNumbers,
    ) -> Result<Folder, Fault> {
        for _ in 0..2 {
            let opened =
                self.mail.open_folder(&planned.name, planned.special_use, Some(numbers)).await?;
            if opened.keeps_uids {
                return Ok(opened.folder);
            }
            self.retain_folder(&opened.folder).await?;
            self.mail.reset_folder(&opened.folder).await?;
        }
        Err(Fault::Item("the store does not accept the folder's UIDVALIDITY".to_owned()))
    }

    /// Brings the flags up to date, and for All Mail finds the archived messages. Returns false if
    /// a date shows that the folder is a different one with the same UIDVALIDITY.
    async fn compare(
        &mut self,
        scan: &mut Scan<'_>,
        listing: &Listing,
        changed_since: Option<ModSeq>,
        with_dates: bool,
    ) -> Result<bool, Fault> {
        let items = FetchItems { date: with_dates, changed_since, ..FetchItems::FLAGS };
        let mut rest = listing.uids.clone();
        if !scan.planned.is_all_mail {
            rest = rest.intersection(&scan.here);
        } else if changed_since.is_some() {
            scan.wanted = rest.intersection(&scan.here);
        }
        // Few messages have changed, so a round trip can cover more.
        let size = if changed_since.is_some() { 10 * WINDOW } else { WINDOW };
        while let Some(window) = take_first(&mut rest, size) {
            let range = span(&window);
            let mut fetched = imap!(self.remote, client => client.fetch_all(&range, items))?;
            fetched.retain(|message| window.contains(message.uid));
            if scan.planned.is_all_mail {
                let (filed, archived): (Vec<_>, Vec<_>) =
                    fetched.iter().partition(|message| scan.plan.has_folder(message));
                let uids = |messages: Vec<&FetchedMessage>| {
                    messages.iter().map(|message| message.uid).collect::<UidSet>()
                };
                scan.wanted = scan.wanted.union(&uids(archived)).difference(&uids(filed));
            }
            fetched.retain(|message| scan.here.contains(message.uid));
            let entries = self
                .index(&scan.folder, fetched.iter().map(|message| message.uid).collect())
                .await?;
            let mut changes = Vec::new();
            for message in &fetched {
                let Some(entry) = entries.get(&message.uid) else {
                    continue;
                };
                let date = message.date.map(|date| date.time);
                let date = date
                    .filter(|date| internal_date(Some(*date), b"") == *date && date.as_secs() > 0);
                if date.is_some_and(|date| date.as_secs() != entry.internal_date.as_secs()) {
                    return Ok(false);
                }
                scan.gmail.insert(message, scan.folder.id);
                if let Some(flags) = &message.flags {
                    let flags = local_flags(flags, &scan.planned.source, &mut self.report);
                    if !is_same_flags(&flags, &entry.flags) {
                        changes.push((message.uid, flags));
                    }
                }
            }
            if !changes.is_empty() {
                self.report.flags_changed += changes.len() as u64;
                let dropped = self.mail.set_flags(&scan.folder, changes).await?;
                note_dropped(&dropped, &scan.planned.source, &mut self.report);
            }
        }
        Ok(true)
    }

    /// Reads the index entries of a bounded set of messages.
    pub async fn index(
        &mut self,
        folder: &Folder,
        mut uids: UidSet,
    ) -> Result<BTreeMap<Uid, MessageIndexEntry>, Fault> {
        let mut entries = BTreeMap::new();
        while !uids.is_empty() {
            let page = self.mail.index(folder, uids.clone()).await?;
            let Some(last) = page.last() else {
                break;
            };
            uids = uids.difference(&UidSet::from_range(Uid::MIN..=last.uid));
            entries.extend(page.into_iter().map(|entry| (entry.uid, entry)));
        }
        Ok(entries)
    }

    /// Downloads and stores the messages in `missing`, and removes the stored ones from that set.
    async fn copy(&mut self, scan: &mut Scan<'_>, missing: &mut UidSet) -> Result<(), Fault> {
        let mut writer = Writer {
            mail: &self.mail,
            folder: &scan.folder,
            source: &scan.planned.source,
            report: &mut self.report,
            progress: self.progress,
        };
        let (sender, receiver) = mpsc::channel::<Batch>(1);
        let downloading = download(self.remote, missing.clone(), &self.rate, sender);
        let (gmail, mailbox) = (&mut *scan.gmail, scan.folder.id);
        let writing = async move {
            let mut receiver = receiver;
            while let Some(batch) = receiver.recv().await {
                for (uid, reason) in &batch.failures {
                    writer.fail(*uid, reason);
                }
                for message in &batch.messages {
                    gmail.insert(message, mailbox);
                }
                let written = writer.write(batch.messages, UidChoice::Keep).await?;
                *missing = missing.difference(&written);
            }
            Ok::<_, Fault>(())
        };
        let (downloaded, written) = tokio::join!(downloading, writing);
        written.and(downloaded)
    }

    /// Copies the Gmail messages that are already stored under another label, and removes them from
    /// `missing`.
    async fn copy_known(&mut self, scan: &mut Scan<'_>, missing: &mut UidSet) -> Result<(), Fault> {
        let mut rest = missing.clone();
        while !scan.gmail.0.is_empty()
            && let Some(window) = take_first(&mut rest, WINDOW)
        {
            let mut known: BTreeMap<MailboxId, BTreeMap<Uid, FetchedMessage>> = BTreeMap::new();
            for message in
                imap!(self.remote, client => client.fetch_all(&window, FetchItems::METADATA))?
            {
                if let Some((mailbox, uid)) = message.gmail_id.and_then(|id| scan.gmail.0.get(&id))
                {
                    known.entry(*mailbox).or_default().insert(*uid, message);
                }
            }
            for other in self.mail.folders().await?.folders {
                let mut messages = known.remove(&other.id).unwrap_or_default();
                while !messages.is_empty() {
                    let page =
                        self.mail.read_messages(&other, messages.keys().copied().collect()).await?;
                    if page.is_empty() {
                        break;
                    }
                    let mut batch = Vec::new();
                    for stored in page {
                        if let Some(mut message) = messages.remove(&stored.entry.uid)
                            && stored.damage.is_none()
                        {
                            message.body = Some(stored.content);
                            batch.push(message);
                        }
                    }
                    let mut writer = Writer {
                        mail: &self.mail,
                        folder: &scan.folder,
                        source: &scan.planned.source,
                        report: &mut self.report,
                        progress: self.progress,
                    };
                    *missing = missing.difference(&writer.write(batch, UidChoice::Keep).await?);
                }
            }
        }
        Ok(())
    }
}

pub(crate) fn is_same_flags(a: &Flags, b: &Flags) -> bool {
    a.system == b.system
        && a.keywords.len() == b.keywords.len()
        && a.keywords.iter().all(|keyword| b.keywords.contains(keyword))
}
