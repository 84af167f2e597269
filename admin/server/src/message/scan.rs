//! One page of a message search: accounts in order, their mailboxes by ID, and messages by UID. An
//! account's kept mail comes last.

use std::{collections::HashSet, ops::ControlFlow, sync::Arc, time::Duration};

use mailrook_admin_api::{
    FoundMessage, KeptMessageInfo, MailboxLocation, MessageCursor, MessagePage, UnsearchedMail,
};
use mailrook_limits::retention::complete_purge;
use mailrook_message_scan::{
    MessageScan, ScanCandidate, ScanError, ScanLimits, ScanSource, Verdict,
};
use mailrook_mime::decode_header;
use mailrook_store_api::call_context::with_busy_wait_limit;
use mailrook_store_api::{StoreError, meta::AccountRecord, shard::KEPT_MAILBOX_ID};
use mailrook_types::{
    AccountId, BatchSize, Envelope, MailboxId, SystemFlags, Timestamp, Uid, UidSet, UidValidity,
};
use tokio::time::Instant;

use super::{
    criteria::{Criteria, message_id},
    kept::kept_info,
};
use crate::request_handler::{PAGE, RequestHandler};

/// Time limit for one page of results. It leaves room for the store's timeout of 20 seconds, so
/// that an unreachable shard is reported within the request's deadline.
const PAGE_TIME: Duration = Duration::from_secs(15);

/// Number of index entries, signatures or details that are read at once.
const BATCH: BatchSize = BatchSize::new(1024);

/// Maximum length of a sender or a subject in the results, in characters.
const TEXT_CHARS_MAX: usize = 300;

/// Search in progress.
pub(super) struct Scan<'a> {
    handler: &'a RequestHandler,
    has_site_role: bool,
    criteria: Arc<Criteria>,
    cursor: MessageCursor,
    page: MessagePage,
    deadline: Instant,
}

/// Message to search, in a mailbox or in the kept mail.
struct Entry {
    uid: Uid,
    internal_date: Timestamp,
    flags: SystemFlags,
    size: u32,
    kept: Option<KeptMessageInfo>,
}

impl<'a> Scan<'a> {
    pub(super) fn new(
        handler: &'a RequestHandler,
        has_site_role: bool,
        criteria: Criteria,
        cursor: MessageCursor,
    ) -> Scan<'a> {
        Scan {
            handler,
            has_site_role,
            criteria: Arc::new(criteria),
            cursor,
            page: MessagePage::default(),
            deadline: Instant::now() + PAGE_TIME,
        }
    }

    /// Searches the accounts that follow the cursor, until the page is full.
    pub(super) async fn run(
        mut self,
        accounts: &[AccountRecord],
        denied: &HashSet<AccountId>,
    ) -> MessagePage {
        for record in accounts {
            let searched = match denied.contains(&record.id) {
                true => Err("only the site role can search this account".to_owned()),
                false => self.search_if_possible(record).await,
            };
            match searched {
                Ok(true) => self.page.searched_accounts += 1,
                Ok(false) => break,
                Err(reason) => self
                    .page
                    .unsearched
                    .push(UnsearchedMail { account: record.address.to_string(), reason }),
            }
            self.cursor.account = Some(record.address.clone());
            if self.is_full() {
                break;
            }
        }
        MessagePage { next: (!accounts.is_empty()).then_some(self.cursor), ..self.page }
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
        let result = with_busy_wait_limit(PAGE_TIME, self.search_account(record)).await;
        if matches!(result, Err(StoreError::Unavailable(_))) {
            self.cursor.unreachable_shards.push(shard);
        }
        result.map_err(|error| format!("cannot read shard {shard}: {error}"))
    }

    /// Searches an account. Returns false if the result page filled up before the account's end.
    async fn search_account(&mut self, record: &AccountRecord) -> Result<bool, StoreError> {
        let resumed = self.cursor.message.filter(|(id, ..)| *id == record.id);
        let list = self.handler.mailstore.mailboxes(record.id).await?;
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
        let after = resumed.filter(|(_, mailbox, _)| *mailbox == MailboxLocation::KEPT_ID);
        self.search_kept(record, after.map(|(.., uid)| uid)).await
    }

    /// Like [`Scan::search_mailbox`], for the kept mail that the caller may see.
    async fn search_kept(
        &mut self,
        record: &AccountRecord,
        after: Option<Uid>,
    ) -> Result<bool, StoreError> {
        let location = MailboxLocation {
            account: record.address.clone(),
            account_id: record.id,
            mailbox: "kept mail".to_owned(),
            mailbox_id: MailboxLocation::KEPT_ID,
            uid_validity: UidValidity::MIN,
        };
        let mailstore = &*self.handler.mailstore;
        if after.is_none() {
            complete_purge(mailstore, record.id).await?;
        }
        let mut next = after.map_or(Some(Uid::MIN), Uid::next);
        while let Some(first) = next {
            let rest = UidSet::from_range(first..=Uid::MAX);
            let page = self.handler.kept_page(self.has_site_role, record, rest).await?;
            let Some((mut page, end)) = page else {
                break;
            };
            page.retain(|message| self.criteria.covers_mailbox(&message.folder.name));
            let entries = Vec::from_iter(page.into_iter().map(|message| Entry {
                uid: message.uid,
                internal_date: message.internal_date,
                flags: message.flags.system,
                size: message.size,
                kept: Some(kept_info(&message)),
            }));
            let last = self.search_batch(&location, KEPT_MAILBOX_ID, &entries).await?;
            if self.is_full() {
                self.cursor.message = Some((record.id, location.mailbox_id, last.unwrap_or(end)));
                return Ok(false);
            }
            next = end.next();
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
            let index =
                self.handler.mailstore.index(account, mailbox, rest, BATCH.get_u32()).await?;
            let entries = Vec::from_iter(index.into_iter().flatten().map(|entry| Entry {
                uid: entry.uid,
                internal_date: entry.internal_date,
                flags: entry.flags.system,
                size: entry.size,
                kept: None,
            }));
            let Some(end) = entries.last().map(|entry| entry.uid) else {
                break;
            };
            let last = self.search_batch(location, mailbox, &entries).await?.unwrap_or(end);
            if self.is_full() {
                self.cursor.message = Some((account, mailbox, last));
                return Ok(false);
            }
            next = end.next().filter(|_| entries.len() == BATCH.get());
        }
        Ok(true)
    }

    /// Searches a batch of messages. Returns the last one searched if the page filled up first.
    async fn search_batch(
        &mut self,
        location: &MailboxLocation,
        mailbox: MailboxId,
        entries: &[Entry],
    ) -> Result<Option<Uid>, StoreError> {
        let mut candidates = Vec::new();
        for (at, entry) in entries.iter().enumerate() {
            if self.criteria.covers_date(entry.internal_date) {
                candidates.push(ScanCandidate {
                    at,
                    mailbox,
                    uid: entry.uid,
                    results: self.criteria.unknown_results(),
                });
            }
        }
        let handler = self.handler;
        let scan = MessageScan {
            store: &*handler.mailstore,
            account: location.account_id,
            source: ScanSource::Mailbox(mailbox),
            query: self.criteria.clone(),
            limits: ScanLimits {
                signature_page: BATCH.get_u32(),
                detail_page: BATCH.get_u32(),
                // A page of results can end after any message, so verdicts must be in order.
                in_flight: 1,
                reads_header_first: false,
            },
        };
        let mut last = None;
        let mut report = |verdict: Verdict| {
            let entry = &entries[verdict.at];
            self.record(location, entry, verdict)?;
            if !self.is_full() {
                return Ok(ControlFlow::Continue(()));
            }
            last = Some(entry.uid);
            Ok(ControlFlow::Break(()))
        };
        match scan.run(candidates, &mut report).await {
            Ok(()) | Err(ScanError::MailboxGone) => Ok(last),
            Err(error) => Err(error.into()),
        }
    }

    /// Adds a match to the page. A damaged message is reported, and does not end the search.
    fn record(
        &mut self,
        location: &MailboxLocation,
        entry: &Entry,
        verdict: Verdict,
    ) -> Result<(), ScanError> {
        match verdict.is_match {
            Ok(false) => {}
            Ok(true) => {
                let envelope =
                    verdict.envelope.expect("the criteria decode the details of every match");
                self.page.messages.push(found(location, entry, &envelope));
            }
            Err(ScanError::Store(error @ (StoreError::Damaged(_) | StoreError::Internal(_)))) => {
                self.page.unsearched.push(UnsearchedMail {
                    account: location.account.to_string(),
                    reason: format!("{}, UID {}: {error}", location.mailbox, entry.uid),
                });
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

fn found(location: &MailboxLocation, entry: &Entry, envelope: &Envelope) -> FoundMessage {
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
        message_id: message_id(envelope),
        read: entry.flags.contains(SystemFlags::SEEN),
        bytes: entry.size,
        kept: entry.kept.clone(),
    }
}
