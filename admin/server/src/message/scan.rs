//! One page of a message search: accounts in order, their mailboxes by ID, and messages by UID.

use std::{collections::HashMap, sync::Arc, time::Duration};

use mailrook_admin_api::{
    FoundMessage, MailboxLocation, MessageCursor, MessagePage, UnsearchedMail,
};
use mailrook_mime::decode_header;
use mailrook_search::SearchedParts;
use mailrook_store_api::{
    BODY_READ_MAX, Mailstore, ParsedMessageDetail, StoreError,
    meta::AccountRecord,
    shard::{MessageDetail, MessageIndexEntry},
};
use mailrook_types::{AccountId, Envelope, SystemFlags, Uid, UidSet};
use tokio::{task::spawn_blocking, time::Instant};

use super::criteria::{Criteria, message_id};
use crate::request_handler::PAGE;

/// Time limit for one page of results. It leaves room for the store's timeout of 20 seconds, so
/// that an unreachable shard is reported within the request's deadline.
const PAGE_TIME: Duration = Duration::from_secs(15);

/// Number of index entries, signatures or details that are read at once.
const BATCH: u32 = 1024;

/// Maximum length of a sender or a subject in the results, in characters.
const TEXT_CHARS_MAX: usize = 300;

/// Search in progress.
pub(super) struct Scan<'a> {
    store: &'a (dyn Mailstore + 'static),
    criteria: Arc<Criteria>,
    cursor: MessageCursor,
    page: MessagePage,
    deadline: Instant,
}

impl<'a> Scan<'a> {
    pub(super) fn new(
        store: &'a (dyn Mailstore + 'static),
        criteria: Criteria,
        cursor: MessageCursor,
    ) -> Scan<'a> {
        Scan {
            store,
            criteria: Arc::new(criteria),
            cursor,
            page: MessagePage::default(),
            deadline: Instant::now() + PAGE_TIME,
        }
    }

    /// Searches the accounts that follow the cursor, until the page is full.
    pub(super) async fn run(mut self, accounts: &[AccountRecord]) -> MessagePage {
        for record in accounts {
            match self.search_if_possible(record).await {
                Ok(true) => self.page.searched_accounts += 1,
                Ok(false) => break,
                Err(reason) => self.page.unsearched.push(UnsearchedMail {
                    account: record.address.to_string(),
                    reason,
                }),
            }
            self.cursor.account = Some(record.address.clone());
            if self.is_full() {
                break;
            }
        }
        MessagePage {
            next: (!accounts.is_empty()).then_some(self.cursor),
            ..self.page
        }
    }

    fn is_full(&self) -> bool {
        self.page.messages.len() + self.page.unsearched.len() >= PAGE as usize
            || Instant::now() >= self.deadline
    }

    /// Like [`Scan::search_account`], with the reason if the account cannot be searched.
    async fn search_if_possible(&mut self, record: &AccountRecord) -> Result<bool, String> {
        if let Some(home) = record.home.external() {
            return Err(format!("its mail is at the back end {}", home.backend));
        }
        let shard = record.shard.0;
        // Otherwise each account of that shard would wait for a timeout.
        if self.cursor.unreachable_shards.contains(&shard) {
            return Err(format!("shard {shard} is unreachable"));
        }
        let result = self.search_account(record).await;
        if matches!(result, Err(StoreError::Unavailable(_))) {
            self.cursor.unreachable_shards.push(shard);
        }
        result.map_err(|error| format!("cannot read shard {shard}: {error}"))
    }

    /// Searches an account. Returns false if the result page filled up before the account's end.
    async fn search_account(&mut self, record: &AccountRecord) -> Result<bool, StoreError> {
        let resumed = self.cursor.message.filter(|(id, ..)| *id == record.id);
        let list = self.store.mailboxes(record.id).await?;
        let mut mailboxes = list.unwrap_or_default().mailboxes;
        mailboxes.retain(|info| {
            self.criteria.covers_mailbox(&info.name)
                && resumed.is_none_or(|(_, mailbox, _)| info.status.id >= mailbox)
        });
        mailboxes.sort_by_key(|info| info.status.id);
        for info in mailboxes {
            let location = MailboxLocation {
                account: record.address.clone(),
                account_id: record.id,
                mailbox: info.name.to_string(),
                mailbox_id: info.status.id,
                uid_validity: info.status.uid_validity,
            };
            let after = resumed.filter(|(_, mailbox, _)| *mailbox == info.status.id);
            let after = after.map(|(.., uid)| uid);
            self.page.searched_mailboxes += u64::from(after.is_none());
            if info.status.messages > 0 && !self.search_mailbox(&location, after).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Searches a mailbox. Returns false if the result page filled up before the mailbox's end.
    async fn search_mailbox(
        &mut self,
        location: &MailboxLocation,
        after: Option<Uid>,
    ) -> Result<bool, StoreError> {
        let (account, mailbox) = (location.account_id, location.mailbox_id);
        let mut next = after.map_or(Some(Uid::MIN), Uid::next);
        while let Some(first) = next {
            let rest = UidSet::from_range(first..=Uid::MAX);
            let entries = self.store.index(account, mailbox, rest, BATCH).await?;
            let entries = entries.unwrap_or_default();
            let Some(end) = entries.last().map(|entry| entry.uid) else {
                break;
            };
            let last = self.search_batch(location, &entries).await?.unwrap_or(end);
            if self.is_full() {
                self.cursor.message = Some((account, mailbox, last));
                return Ok(false);
            }
            next = end.next().filter(|_| entries.len() == BATCH as usize);
        }
        Ok(true)
    }

    /// Searches a batch of messages. Returns the last one searched if the page filled up first.
    async fn search_batch(
        &mut self,
        location: &MailboxLocation,
        entries: &[MessageIndexEntry],
    ) -> Result<Option<Uid>, StoreError> {
        let (store, account, mailbox) = (self.store, location.account_id, location.mailbox_id);
        let mut uids = UidSet::new();
        for entry in entries {
            if self.criteria.covers_date(entry.internal_date) {
                uids.insert(entry.uid);
            }
        }
        let mut signatures = HashMap::new();
        if self.criteria.has_texts() && !uids.is_empty() {
            let found = store.signatures(account, mailbox, uids.clone(), BATCH);
            signatures.extend(found.await?.unwrap_or_default());
            for (uid, signature) in &signatures {
                if self.criteria.excludes(signature) {
                    uids.remove(*uid);
                }
            }
        }
        while !uids.is_empty() {
            let details = store.details(account, mailbox, uids.clone(), BATCH).await?;
            let details = details.unwrap_or_default();
            let Some(last) = details.last() else { break };
            uids = uids.difference(&UidSet::from_range(Uid::MIN..=last.uid));
            for detail in &details {
                let uid = detail.uid;
                let Ok(at) = entries.binary_search_by_key(&uid, |entry| entry.uid) else {
                    continue;
                };
                let signature = signatures.get(&uid).map(Vec::as_slice);
                match self.test_message(account, detail, signature).await {
                    Ok(None) => {}
                    Ok(Some(envelope)) => {
                        let message = found(location, &entries[at], &detail.prefix, &envelope);
                        self.page.messages.push(message);
                    }
                    Err(error @ (StoreError::Damaged(_) | StoreError::Internal(_))) => {
                        self.page.unsearched.push(UnsearchedMail {
                            account: location.account.to_string(),
                            reason: format!("{}, UID {uid}: {error}", location.mailbox),
                        });
                    }
                    Err(error) => return Err(error),
                }
                if self.is_full() {
                    return Ok(Some(uid));
                }
            }
        }
        Ok(None)
    }

    /// Returns the envelope of a message if it matches.
    async fn test_message(
        &self,
        account: AccountId,
        detail: &MessageDetail,
        signature: Option<&[u8]>,
    ) -> Result<Option<Envelope>, StoreError> {
        let parsed = ParsedMessageDetail::decode(&detail.detail);
        let ParsedMessageDetail {
            envelope,
            mut structure,
            ..
        } = parsed.map_err(|error| StoreError::Damaged(error.to_string()))?;
        let open = (self.criteria).test_metadata(signature, &detail.prefix, &envelope);
        let open = match open {
            None => return Ok(None),
            Some(open) if open.is_empty() => return Ok(Some(envelope)),
            Some(open) => open,
        };
        let parts = SearchedParts::new(&structure, detail.body_size);
        let mut raw = Vec::with_capacity(parts.len());
        for range in parts.ranges() {
            for start in (range.start..range.end).step_by(BODY_READ_MAX as usize) {
                let end = range.end.min(start.saturating_add(BODY_READ_MAX));
                let read = self.store.read_body(account, detail.hash, start, end);
                raw.extend_from_slice(&read.await?);
            }
        }
        if raw.len() != parts.len() {
            return Err(StoreError::Damaged("the body is incomplete".to_owned()));
        }
        parts.rebase(&mut structure);
        let criteria = Arc::clone(&self.criteria);
        let matches = spawn_blocking(move || criteria.matches_content(&open, &raw, &structure));
        match matches.await {
            Ok(matches) => Ok(matches.then_some(envelope)),
            Err(error) => Err(StoreError::Internal(error.to_string())),
        }
    }
}

fn found(
    location: &MailboxLocation,
    entry: &MessageIndexEntry,
    prefix: &[u8],
    envelope: &Envelope,
) -> FoundMessage {
    let shorten = |text: String| -> String { text.chars().take(TEXT_CHARS_MAX).collect() };
    let from = envelope.from.iter().find_map(|address| {
        let parts = [address.mailbox.as_deref()?, address.host.as_deref()?];
        Some(String::from_utf8_lossy(&parts.join(&b'@')).into_owned())
    });
    let subject = envelope.subject.as_deref().map(decode_header);
    FoundMessage {
        location: location.clone(),
        uid: entry.uid,
        date: entry.internal_date.rfc3339(),
        from: shorten(from.unwrap_or_default()),
        subject: shorten(subject.unwrap_or_default()),
        message_id: message_id(prefix, envelope),
        read: entry.flags.system.contains(SystemFlags::SEEN),
        bytes: entry.size,
    }
}
