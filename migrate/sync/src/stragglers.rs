//! Fetching of mail that reaches the old server after the cutover.
//!
//! A straggler is any message whose UID the link has not accounted for. The store remembers its
//! origin in the same commit, so one that is fetched again after a crash is not added again.

use std::collections::{BTreeMap, HashSet};

use mailrook_imap_client::{FetchItems, FetchedMessage};
use mailrook_migrate_mailbox::{Folder, MessageOrigin, UidChoice};
use mailrook_types::{MailboxName, Uid, UidSet, UidValidity};
use tokio::sync::mpsc;

use crate::{
    Finding, SyncError,
    checkpoint::Link,
    download::{Batch, download},
    error::Fault,
    filler::is_filler,
    pass::{Pass, Writer},
    plan::{Plan, PlannedFolder, folder_item},
    remote::{Access, Listing, imap},
    retention::is_retained,
    rollback::fingerprint,
    rollback_rescue::Digests,
    rollback_views::is_view,
    uid_ranges::{WINDOW, below, take_first},
};

/// Number of messages whose details are read from the store per request.
const DETAILS_PAGE: u32 = 1_000;

/// Top-level folder for stragglers whose own folder has more readers here than on the old server.
const LATE_MAIL: &str = "Late mail";

impl Pass<'_> {
    /// Lists the old server's folders, and fetches the mail that reached them after the cutover.
    pub async fn fetch_stragglers(&mut self) -> Result<Plan, SyncError> {
        self.finish_renaming().await?;
        let plan = Plan::read(self.remote, &mut self.report).await?;
        // The notes about the folders were made before the cutover.
        self.report.notes.clear();
        let statuses = self.remote.statuses(&plan.sources()).await?;
        self.check_storage(&plan, &statuses)?;
        for (planned, status) in plan.folders.iter().zip(statuses) {
            let link =
                self.checkpoint.position(&planned.source).map(|at| &self.checkpoint.links[at]);
            let has_news = status.is_none_or(|status| match (link, status.uid_next) {
                (Some(link), Some(uid_next)) => {
                    status.uid_validity != Some(link.validity)
                        || !below(uid_next).difference(&link.accounted).is_empty()
                }
                (Some(_), None) => true,
                (None, _) => status.messages != Some(0),
            });
            if has_news {
                let result = self.fetch_from(&plan, planned).await;
                self.settle(folder_item(&planned.source), result)?;
            }
        }
        let listed: HashSet<_> = plan.sources().into_iter().collect();
        for at in 0..self.checkpoint.links.len() {
            let source = self.checkpoint.links[at].source.clone();
            if !listed.contains(&source[..])
                && !plan.skipped.contains(&source)
                && self.exists(&source).await?
            {
                let reason = "the old server no longer lists the folder, but has not deleted it";
                self.report.fail(folder_item(&source), reason);
            }
        }
        Ok(plan)
    }

    async fn fetch_from(&mut self, plan: &Plan, planned: &PlannedFolder) -> Result<(), Fault> {
        let listing = self.remote.open(&planned.source, Access::Read).await?;
        let at = match self.checkpoint.position(&planned.source) {
            Some(at) => at,
            None => {
                let (folder, acl) =
                    Box::pin(self.open_late_folder(&planned.source, &planned.name)).await?;
                let links = &mut self.checkpoint.links;
                let is_free = links.iter().all(|link| link.mailbox != Some(folder.id));
                let mailbox = is_free.then_some(folder.id);
                links.push(Link {
                    is_renumbered: true,
                    acl,
                    ..Link::new(
                        planned.source.clone(),
                        listing.validity,
                        planned.name.clone(),
                        mailbox,
                    )
                });
                links.len() - 1
            }
        };
        self.fetch_unaccounted(plan, at, &listing, true).await
    }

    /// Fetches the mail that reached the link's folder after the cutover. The folder must be open.
    /// With `may_divert`, mail that would gain readers goes below [`LATE_MAIL`].
    pub async fn fetch_unaccounted(
        &mut self,
        plan: &Plan,
        at: usize,
        listing: &Listing,
        may_divert: bool,
    ) -> Result<(), Fault> {
        // The disk may also fail in the middle of a pass.
        self.check_inbox(&self.checkpoint.links[at], listing.validity)?;
        let link = &mut self.checkpoint.links[at];
        if link.validity != listing.validity {
            link.renumber(listing.validity);
            let reason =
                "its UIDVALIDITY has changed on the old server, so deleted messages may return";
            self.report.note(folder_item(&link.source), reason);
        }
        link.accounted = link.accounted.union(&below(listing.uid_next).difference(&listing.uids));
        let mut new = listing.uids.difference(&link.accounted);
        if plan.folder(&link.source).is_some_and(|planned| planned.is_all_mail) {
            let filed = self.filed_messages(plan, new.clone()).await?;
            new = new.difference(&filed);
            let link = &mut self.checkpoint.links[at];
            link.accounted = link.accounted.union(&filed);
        }
        if !new.is_empty() {
            self.add_stragglers(plan, at, new, may_divert).await?;
        }
        let link = &mut self.checkpoint.links[at];
        if listing.uids.difference(&link.accounted).is_empty() {
            link.is_renumbered = false;
            link.sending.clear();
        }
        Ok(self.save().await?)
    }

    /// Returns the UIDs of the messages in Gmail's All Mail that are also in another folder.
    async fn filed_messages(&mut self, plan: &Plan, mut uids: UidSet) -> Result<UidSet, Fault> {
        let mut filed = UidSet::new();
        while let Some(window) = take_first(&mut uids, WINDOW) {
            let messages =
                imap!(self.remote, client => client.fetch_all(&window, FetchItems::FLAGS))?;
            filed.extend(
                messages
                    .iter()
                    .filter(|message| plan.has_folder(message))
                    .map(|message| message.uid),
            );
        }
        Ok(filed)
    }

    async fn add_stragglers(
        &mut self,
        plan: &Plan,
        at: usize,
        mut uids: UidSet,
        may_divert: bool,
    ) -> Result<(), Fault> {
        let folders = self.mail.folders().await?.folders;
        let folder = folders.iter().find(|of| Some(of.id) == self.checkpoint.links[at].mailbox);
        if folder.is_none() {
            let stored = self.stored_in_any_folder(at, uids.clone(), &folders).await?;
            uids = uids.difference(&stored);
            let link = &mut self.checkpoint.links[at];
            link.accounted = link.accounted.union(&stored);
        }
        let link = &self.checkpoint.links[at];
        // Like a delivery, mail for a deleted folder goes to INBOX.
        let folder = folder
            .or_else(|| folders.iter().find(|folder| Some(&folder.name) == link.name.as_ref()));
        let folder = folder.or_else(|| folders.iter().find(|folder| folder.name.is_inbox()));
        let folder = folder.ok_or_else(|| Fault::Item("the account has no INBOX".to_owned()))?;
        let (source, validity) = (link.source.clone(), link.validity);
        let (is_renumbered, is_view) = (link.is_renumbered, is_view(plan, link));
        let mut diversion = match may_divert {
            true => Box::pin(self.diversion(&source, folder, &folders)).await?,
            false => None,
        };
        let mut present = match is_renumbered {
            true => Box::pin(self.mail_in_other_folders(at, &folders)).await?,
            false => Digests::new(),
        };
        for known in &folders {
            let is_late = matches!(&diversion, Some((name, _)) if *name == known.name);
            if is_view || is_renumbered && (is_late || known.id == folder.id) {
                present.extend(self.body_digests(known, Uid::MIN).await?.into_values());
            }
        }
        let origin = |uid: Uid| UidChoice::New(straggler_origin(&source, validity, uid));
        let (mail, report, progress) = (&self.mail, &mut self.report, self.progress);
        let (mut folder, source) = (folder.clone(), &source[..]);
        let (sender, receiver) = mpsc::channel::<Batch>(1);
        let downloading = download(self.remote, uids, &self.rate, sender);
        let (entry, checkpoint, tables) =
            (&mut self.entry, &mut self.checkpoint, &*self.stores.tables);
        let diversions = &mut self.diversions;
        let writing = async move {
            let mut receiver = receiver;
            while let Some(mut batch) = receiver.recv().await {
                let link = &mut checkpoint.links[at];
                batch.messages.retain(|message| !account_for_own(link, message, &present));
                if !batch.messages.is_empty()
                    && let Some((name, reason)) = diversion.take()
                {
                    folder = mail.open_folder(&name, None, None).await?.folder;
                    let note = Finding::new(folder_item(source), &reason);
                    diversions.push(note.clone());
                    report.add_note(note);
                }
                let mut writer =
                    Writer { mail, folder: &folder, source, report: &mut *report, progress };
                for (uid, reason) in &batch.failures {
                    writer.fail(*uid, reason);
                }
                let written = writer.write(batch.messages, origin).await?;
                link.accounted = link.accounted.union(&written);
                entry.save(tables, checkpoint).await?;
            }
            Ok::<_, Fault>(())
        };
        let (downloaded, written) = tokio::join!(downloading, writing);
        written.and(downloaded)
    }

    /// Returns the stragglers of a deleted folder that an interrupted pass has stored. Origins are
    /// recorded per folder, and the folder that takes such mail may have changed since.
    async fn stored_in_any_folder(
        &self,
        at: usize,
        mut uids: UidSet,
        folders: &[Folder],
    ) -> Result<UidSet, Fault> {
        let Link { source, validity, .. } = &self.checkpoint.links[at];
        // Only one batch can be stored without being accounted for.
        let first = take_first(&mut uids, WINDOW).unwrap_or_default();
        let origins =
            Vec::from_iter(first.iter().map(|uid| straggler_origin(source, *validity, uid)));
        let mut stored = UidSet::new();
        for folder in folders {
            let found = self.mail.find_origins(folder, origins.clone()).await?;
            stored.extend(first.iter().zip(found).filter_map(|(uid, copy)| copy.map(|_| uid)));
        }
        Ok(stored)
    }

    /// Returns the account's mail, if the user may have moved the link's messages since they were
    /// copied: the link dates from the cutover, or a restore has lost all such links.
    async fn mail_in_other_folders(
        &mut self,
        at: usize,
        folders: &[Folder],
    ) -> Result<Digests, Fault> {
        let links = &self.checkpoint.links;
        if links[at].marks.is_none() && links.iter().any(|link| link.marks.is_some()) {
            return Ok(Digests::new());
        }
        if self.account_digests.is_none() {
            // Retained mail is purged when the migration ends.
            let lasting = Vec::from_iter(folders.iter().filter(|it| !is_retained(&it.name)));
            self.account_digests = Some(self.digests_in(&lasting).await?);
        }
        Ok(self.account_digests.clone().unwrap_or_default())
    }

    /// Returns a private folder and a note about it, if `folder` would expose the mail of `source`.
    async fn diversion(
        &mut self,
        source: &[u8],
        folder: &Folder,
        folders: &[Folder],
    ) -> Result<Option<(MailboxName, String)>, Fault> {
        let readers = self.added_readers(source, folder).await?.join(", ");
        if readers.is_empty() {
            return Ok(None);
        }
        // The prefix can make a name too long.
        let name = MailboxName::parse(&format!("{LATE_MAIL}/{}", folder.name))
            .or_else(|_| MailboxName::parse(LATE_MAIL))
            .expect("letters and spaces are a valid name");
        let existing = folders.iter().find(|it| it.name == name);
        if let Some(existing) = existing
            && !self.added_readers(source, existing).await?.is_empty()
        {
            let reason = format!(
                "new mail would gain readers in both {name} and {}: end the shares of the former",
                folder.name
            );
            self.failed_diversion = Some(reason.clone());
            return Err(Fault::Item(reason));
        }
        let reason = format!(
            "mail that arrived after the cutover is in {name}, because {} is shared with {readers} here",
            folder.name
        );
        Ok(Some((name, reason)))
    }

    /// Returns a digest of each message's content in a folder, from a UID on.
    pub async fn body_digests(
        &mut self,
        folder: &Folder,
        from: Uid,
    ) -> Result<BTreeMap<Uid, [u8; 32]>, Fault> {
        let (mut digests, mut first) = (BTreeMap::new(), Some(from));
        while let Some(uid) = first {
            let uids = UidSet::from_range(uid..=Uid::MAX);
            let page = self.stores.mailstore.details(self.account, folder.id, uids, DETAILS_PAGE);
            let page = page.await?.unwrap_or_default();
            first = page.last().and_then(|last| last.uid.next());
            digests.extend(page.iter().map(|detail| (detail.uid, detail.hash.0)));
        }
        Ok(digests)
    }
}

fn straggler_origin(source: &[u8], validity: UidValidity, uid: Uid) -> MessageOrigin {
    let numbers = [validity.get().to_be_bytes(), uid.get().to_be_bytes()];
    MessageOrigin::new(&[numbers.as_flattened(), source].concat())
}

/// Returns true for a filler or a copy of a local message, and records in the link that it need
/// not be fetched.
fn account_for_own(link: &mut Link, message: &FetchedMessage, present: &HashSet<[u8; 32]>) -> bool {
    let body = message.body.as_deref().unwrap_or_default();
    let date = message.date.filter(|_| !link.sending.is_empty());
    let print = date.map(|date| fingerprint(body, date.time));
    if let Some(at) = link.sending.iter().position(|(_, sent)| Some(*sent) == print) {
        link.returned.push(link.sending.remove(at).0, message.uid);
    } else if !is_filler(body)
        && (present.is_empty() || !present.contains(blake3::hash(body).as_bytes()))
    {
        return false;
    }
    link.accounted.insert(message.uid);
    true
}
