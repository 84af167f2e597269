//! Restore of one page of kept mail.
//!
//! The store moves the messages without a delivery or a change of flags, so no Sieve script runs and
//! no spam filter learns from it. A message that is skipped stays kept.

use std::{
    collections::{BTreeMap, HashMap},
    iter,
};

use mailrook_restore_plan::{Folder, LiveMail, Message, Rules, Verdict, plan};
use mailrook_sharing::MailboxRecreation;
use mailrook_store_api::{
    MailstoreCalls, OperationTracker, StoreError,
    shard::{
        CommandRefusal, KeptMessage, MailboxRef, NewMailbox, QuotaUsage, account_operation,
        retention_call,
    },
};
use mailrook_types::{
    BatchSize, BlobHash, MailboxId, MailboxName, MessageId, SystemFlags, Timestamp,
};

use crate::{KeptMail, Page, Selection, listing::Order};

/// Number of messages that one command restores. It rewrites their details, of up to 300 KiB each.
const MESSAGES_PER_COMMAND: BatchSize = BatchSize::new(100);

/// Numbers of the selected messages of one folder, by outcome.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestoreCounts {
    /// Messages that were restored or, in a dry run, would be.
    pub restored: u64,
    /// Messages that the account still has.
    pub present: u64,
    /// Those of the restored messages that went below `Recovered`, because the folder has gained readers.
    pub diverted: u64,
    /// Messages that do not fit in the quota.
    pub over_quota: u64,
    /// Messages that the store has refused for another reason.
    pub failed: u64,
    /// That reason.
    pub failure: Option<String>,
}

impl KeptMail<'_> {
    /// Restores the selected messages of one page. Repeating a call creates no duplicates.
    ///
    /// # Errors
    /// Fails if the store is unavailable.
    pub async fn restore(
        &self,
        selection: &Selection,
        cursor: Option<MessageId>,
        dry_run: bool,
    ) -> Result<Page<BTreeMap<MailboxName, RestoreCounts>>, StoreError> {
        let page = self.page(selection, cursor, Order::OldestFirst, usize::MAX).await?;
        let twins = self.with_bodies(page.items.iter().map(|(_, of)| of.hash).collect()).await?;
        let latest = self.latest_deletions(selection, &page, &twins).await?;
        let live = self.live_copies(&twins).await?;
        let mut usage = self.services.mailstore.quota(self.owner.id).await?.unwrap_or_default();
        let mut by_folder: BTreeMap<MailboxName, Vec<KeptMessage>> = BTreeMap::new();
        for (folder, kept) in page.items {
            by_folder.entry(folder).or_default().push(kept);
        }
        let mut items = BTreeMap::new();
        for (folder, mut messages) in by_folder {
            let readers = self.readers(&folder).await?;
            messages.sort_by_key(|kept| kept.message);
            let all = messages.len();
            messages.retain(|kept| latest[&(folder.clone(), kept.hash)] == kept.message);
            let present = (all - messages.len()) as u64;
            let mut counts = RestoreCounts { present, ..RestoreCounts::default() };
            let (mut missing, mut diverted) = (Vec::new(), Vec::new());
            let copies = messages.iter().map(|kept| message(kept.message, kept.hash, false));
            let source =
                Folder { name: folder.clone(), is_trash: false, messages: copies.collect() };
            let verdicts = plan(&[source], &live, Rules::Undelete).concat();
            for (kept, verdict) in messages.into_iter().zip(verdicts) {
                if verdict != Verdict::Missing {
                    counts.present += 1;
                } else if !charge(&mut usage, kept.size) {
                    counts.over_quota += 1;
                } else {
                    match readers.iter().all(|reader| reader.could_read(&kept.folder.acl)) {
                        true => missing.push(kept.message),
                        false => diverted.push(kept.message),
                    }
                }
            }
            if dry_run {
                counts.diverted = diverted.len() as u64;
                counts.restored = counts.diverted + missing.len() as u64;
            } else {
                if !diverted.is_empty() {
                    let private = self.private_folder(&folder).await?;
                    self.move_to(private, &diverted, &mut counts).await?;
                    counts.diverted = counts.restored;
                }
                if !missing.is_empty() {
                    self.move_to(Ok(folder.clone()), &missing, &mut counts).await?;
                }
            }
            items.insert(folder, counts);
        }
        Ok(Page { items, next: page.next })
    }

    /// Finds the account's live and kept messages that have one of these bodies.
    async fn with_bodies(
        &self,
        bodies: Vec<BlobHash>,
    ) -> Result<BTreeMap<MessageId, BlobHash>, StoreError> {
        let (store, account) = (self.services.mailstore, self.owner.id);
        let (mut found, mut next) = (BTreeMap::new(), (!bodies.is_empty()).then_some(MessageId(0)));
        while let Some(first) = next {
            let call = retention_call::with_bodies(account, bodies.clone(), first);
            let page = store.read_account(account, call).await?.unwrap_or_default();
            found.extend(page.found);
            next = page.next;
        }
        Ok(found)
    }

    /// Finds the last deleted copy of each folder and body of a page, because it has the latest flags.
    /// Of the later pages, only the `twins` are read.
    async fn latest_deletions(
        &self,
        selection: &Selection,
        page: &Page<Vec<(MailboxName, KeptMessage)>>,
        twins: &BTreeMap<MessageId, BlobHash>,
    ) -> Result<HashMap<(MailboxName, BlobHash), MessageId>, StoreError> {
        let own = page.items.iter().map(|(folder, of)| ((folder.clone(), of.hash), of.message));
        let (mut latest, mut next) = (HashMap::from_iter(own), page.next);
        let messages = match &selection.messages {
            Some(named) => named.iter().copied().filter(|id| twins.contains_key(id)).collect(),
            None => twins.keys().copied().collect(),
        };
        let selection = &Selection { messages: Some(messages), ..selection.clone() };
        while next.is_some() {
            let later = self.page(selection, next, Order::OldestFirst, usize::MAX).await?;
            for (folder, kept) in later.items {
                latest.entry((folder, kept.hash)).and_modify(|id| *id = kept.message);
            }
            next = later.next;
        }
        Ok(latest)
    }

    /// Finds the copies of these messages in the account's folders.
    async fn live_copies(
        &self,
        bodies: &BTreeMap<MessageId, BlobHash>,
    ) -> Result<LiveMail, StoreError> {
        let (store, account) = (self.services.mailstore, self.owner.id);
        let mut by_folder: BTreeMap<&MailboxName, Vec<Message>> = BTreeMap::new();
        let emails = store.emails(account, bodies.keys().copied().collect(), false);
        for email in emails.await?.unwrap_or_default() {
            for copy in &email.locations {
                let name = self.destinations.names.get(&copy.mailbox);
                if let Some((name, body)) = name.zip(bodies.get(&email.message)) {
                    let is_marked = copy.flags.system.contains(SystemFlags::DELETED);
                    let copy = message(email.message, *body, is_marked);
                    by_folder.entry(name).or_default().push(copy);
                }
            }
        }
        let folder = |(name, messages): (&MailboxName, _)| Folder {
            name: name.clone(),
            is_trash: self.destinations.is_in_trash(name),
            messages,
        };
        Ok(LiveMail { folders: by_folder.into_iter().map(folder).collect(), ..LiveMail::default() })
    }

    async fn move_to(
        &self,
        folder: Result<MailboxName, CommandRefusal>,
        messages: &[MessageId],
        counts: &mut RestoreCounts,
    ) -> Result<(), StoreError> {
        let store = self.services.mailstore;
        let mut sequence = store.open_operation_sequence().await?;
        let mailbox = match folder {
            Ok(name) => self.find_or_create(&mut sequence, &name).await?,
            Err(refusal) => Err(refusal),
        };
        for chunk in messages.chunks(MESSAGES_PER_COMMAND.get()) {
            let moved = match mailbox.clone() {
                Ok(to) => {
                    let call = retention_call::restore(chunk.to_vec(), to);
                    store.write_account(&mut sequence, self.owner.id, call).await?
                }
                Err(refusal) => Err(refusal),
            };
            match moved {
                Ok(restored) => counts.restored += restored,
                // Mail has arrived since the quota was read.
                Err(CommandRefusal::OverQuota) => counts.over_quota += chunk.len() as u64,
                Err(refusal) => {
                    counts.failed += chunk.len() as u64;
                    counts.failure = Some(refusal.to_string());
                }
            }
        }
        Ok(())
    }

    async fn find_or_create(
        &self,
        sequence: &mut OperationTracker,
        name: &MailboxName,
    ) -> Result<Result<MailboxId, CommandRefusal>, StoreError> {
        let (store, account, ids) =
            (self.services.mailstore, self.owner.id, &self.destinations.ids);
        if let Some(id) = ids.get(name) {
            return Ok(Ok(*id));
        }
        // Subscriptions come first, because a repeated restore leaves an existing mailbox alone.
        let levels = iter::successors(Some(name.clone()), MailboxName::parent);
        for missing in Vec::from_iter(levels.filter(|level| !ids.contains_key(level))) {
            let subscribe = account_operation::subscribe(missing, true);
            // The mail matters more than a subscription beyond the limit.
            let _ = store.write_account(sequence, account, subscribe).await?;
        }
        let top = name.top_level();
        if top.default_use().is_some() && !ids.contains_key(&top) {
            // Only CREATE gives it its special use, and the top level inherits no rights. A refusal
            // that matters is repeated below.
            let new = NewMailbox { name: top, special_use: None, subscribed: false };
            let _ = store
                .write_account(sequence, account, account_operation::create_mailbox(new))
                .await?;
        }
        let recreation =
            MailboxRecreation { store, account, token: None, name, special_use: None, acl: &[] };
        if let Err(refusal) = Box::pin(recreation.run(sequence)).await? {
            return Ok(Err(refusal));
        }
        let status = store.status(account, MailboxRef::Name(name.clone())).await?;
        Ok(status.map(|status| status.id).ok_or(CommandRefusal::NoSuchMailbox))
    }
}

/// Describes a copy for [`Rules::Undelete`], which ignore its date.
fn message(id: MessageId, body: BlobHash, is_marked_deleted: bool) -> Message {
    Message { id, body, date: Timestamp::default(), is_marked_deleted }
}

/// Adds a message to the usage, unless it would exceed the quota.
fn charge(usage: &mut QuotaUsage, size: u32) -> bool {
    let (bytes, messages) = (usage.storage_bytes + u64::from(size), usage.messages + 1);
    let fits = usage.limit.storage_bytes.is_none_or(|max| bytes <= max)
        && usage.limit.messages.is_none_or(|max| messages <= max);
    if fits {
        (usage.storage_bytes, usage.messages) = (bytes, messages);
    }
    fits
}
