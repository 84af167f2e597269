//! Reads the reports in the report mailboxes' new mail. Messages and their flags are never modified.
//!
//! The table of cursors has an entry per account, with the first unread UID of each mailbox. A cursor
//! advances only after its reports are stored. If it is lost or overwritten, mail is read again, and
//! the archive ignores the duplicates.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use mailrook_admin_types::ReportMailbox;
use mailrook_directory::sweep::SweepError;
use mailrook_shared_state::{
    Codec, Table,
    policies::{self, Policy},
    table_ids::REPORT_CURSORS,
};
use mailrook_store_api::{
    BODY_READ_MAX, DirectoryCalls, Mailstore, ParsedMessageDetail, StoreError,
    meta::{LocalRecipient, PolicyKind, PolicySubject, RecipientResolution, meta_list},
    shard::{MailboxStatus, MessageDetail},
};
use mailrook_types::{
    AccountId, Address, MailboxId, SpecialUse, Timestamp, Uid, UidSet, UidValidity,
};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{
    archive::{ArchiveOutcome, RETENTION, ReportArchive, UnreadableReport},
    message::{Resemblance, author, resemblance, subject},
    read_reports,
    report::{ReportError, bounded_line},
};

/// Interval between two passes over the report mailboxes.
pub const REPORT_COLLECTION_TICK: Duration = Duration::from_secs(5 * 60);
/// Time after which a request stops reading mail, well before its deadline.
const CATCH_UP_TIME: Duration = Duration::from_secs(10);
/// Maximum size of a message with reports.
const MESSAGE_BYTES_MAX: u32 = 16 << 20;
/// Maximum number of reports in a message. Each rewrites a day's entry, and an attacker can pack a
/// thousand into a few kilobytes.
const REPORTS_PER_MESSAGE_MAX: usize = 50;
/// Number of messages whose metadata is read at once.
const PAGE: u32 = 200;

/// Reads the DMARC and TLS reports that arrive in accounts' mailboxes.
#[derive(Clone)]
pub struct ReportMailboxReader {
    /// Store from which the accounts' messages are read.
    pub mailstore: Arc<dyn Mailstore>,
    /// Archive to which the parsed reports are added.
    pub archive: ReportArchive,
}

/// Policy record that marks an account as a mailbox to scan for incoming DMARC and TLS reports.
#[derive(Serialize, Deserialize)]
pub struct AddedReportMailbox {}

impl Policy for AddedReportMailbox {
    const KIND: PolicyKind = PolicyKind::REPORT_MAILBOX;
}

/// Lowest UID in each mailbox that has not been scanned for reports yet.
type Cursors = BTreeMap<(MailboxId, UidValidity), Uid>;

const CURSORS: Table<StoredCursors> =
    Table::new(REPORT_CURSORS, Codec::POSTCARD).discarding_undecodable();

#[derive(Serialize, Deserialize)]
enum StoredCursors {
    V1(Cursors),
}

impl ReportMailboxReader {
    /// Reads all new mail of the report mailboxes. An account that cannot be read does not stop the
    /// others.
    ///
    /// # Errors
    /// Returns the first failure.
    pub fn collect_reports(&self) -> BoxFuture<'_, Result<(), SweepError>> {
        Box::pin(async move {
            let (mut from, mut first_error) = (Some(0), None);
            while let Some(position) = from {
                let errors;
                (from, errors) = self.read_report_mailboxes(position).await?;
                first_error = first_error.or(errors.into_iter().next());
            }
            first_error.map_or(Ok(()), |error| Err(SweepError::Unavailable(error)))
        })
    }

    /// Reads the report mailboxes, starting at account ID `from`. Returns the ID to continue with,
    /// and the errors.
    pub async fn read_report_mailboxes(
        &self,
        from: u64,
    ) -> Result<(Option<u64>, Vec<String>), StoreError> {
        let mailboxes = self.report_mailboxes().await?.split_off(&AccountId(from));
        let deadline = Instant::now() + CATCH_UP_TIME;
        let mut errors = Vec::new();
        for (id, mailbox) in mailboxes {
            if Instant::now() >= deadline {
                return Ok((Some(id.0), errors));
            }
            match self.read_new_mail(id, deadline).await {
                Ok(true) => {}
                Ok(false) => return Ok((Some(id.0), errors)),
                Err(error) => {
                    errors.push(format!("cannot read the mail of {}: {error}", mailbox.account));
                }
            }
        }
        Ok((None, errors))
    }

    /// Lists the accounts added as report mailboxes, and those that receive mail for the address in
    /// the suggested DMARC and TLSRPT records.
    pub async fn report_mailboxes(&self) -> Result<BTreeMap<AccountId, ReportMailbox>, StoreError> {
        let mailbox = |account, added| ReportMailbox { account, added, postmaster_of: Vec::new() };
        let mut found = BTreeMap::new();
        for record in policies::list::<AddedReportMailbox>(&*self.archive.directory, None).await? {
            if let PolicySubject::Account(id) = record.key.owner
                && let Some(account) = self.archive.directory.account_by_id(id).await?
            {
                found.insert(id, mailbox(account.address, true));
            }
        }
        let mut domains = self.archive.directory.list(meta_list::domains());
        while let Some(record) = domains.next_record().await? {
            let domain = record.domain;
            let Ok(postmaster) = Address::parse(&format!("postmaster@{domain}")) else {
                continue;
            };
            for LocalRecipient { account, address, .. } in self.recipients_of(&postmaster).await? {
                let entry = found.entry(account).or_insert_with(|| mailbox(address, false));
                entry.postmaster_of.push(domain.clone());
            }
        }
        Ok(found)
    }

    /// Lists the accounts that receive mail for an address.
    pub async fn recipients_of(
        &self,
        address: &Address,
    ) -> Result<Vec<LocalRecipient>, StoreError> {
        Ok(match self.archive.directory.resolve(address).await? {
            RecipientResolution::Local { accounts, .. } => accounts,
            _ => Vec::new(),
        })
    }

    /// Reads the new mail in all mailboxes but Sent and Drafts. Returns false if it stopped at
    /// `deadline` with mail left; every call makes progress.
    pub async fn read_new_mail(
        &self,
        account: AccountId,
        deadline: Instant,
    ) -> Result<bool, StoreError> {
        let known = self.load_cursors(account).await?;
        let list = self.mailstore.mailboxes(account).await?.unwrap_or_default();
        let mut cursors = Cursors::new();
        let mut mailboxes = Vec::new();
        for mailbox in list.mailboxes {
            if matches!(
                mailbox.special_use,
                Some(SpecialUse::Sent | SpecialUse::Drafts | SpecialUse::Scheduled)
            ) {
                continue;
            }
            let status = mailbox.status;
            let key = (status.id, status.uid_validity);
            // A recovery can take UIDs back.
            let next = known.get(&key).filter(|next| **next <= status.uid_next);
            let next = next.copied().unwrap_or(Uid::MIN);
            cursors.insert(key, next);
            mailboxes.push((status, next));
        }
        for (status, mut next) in mailboxes {
            while next < status.uid_next {
                next = self.read_page(account, &status, next, deadline).await?;
                cursors.insert((status.id, status.uid_validity), next);
                self.save_cursors(account, &cursors).await?;
                if Instant::now() >= deadline {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Scans one batch of messages, starting at UID `first`. Returns the next UID to scan.
    async fn read_page(
        &self,
        account: AccountId,
        mailbox: &MailboxStatus,
        first: Uid,
        deadline: Instant,
    ) -> Result<Uid, StoreError> {
        let after = |uid: Uid| uid.next().unwrap_or(Uid::MAX);
        let uids = UidSet::from_range(first..=Uid::MAX);
        let index = self.mailstore.index(account, mailbox.id, uids, PAGE);
        let index = index.await?.unwrap_or_default();
        let Some(last) = index.last().map(|entry| entry.uid) else {
            return Ok(mailbox.uid_next);
        };
        let now = Timestamp::now();
        let (mut uids, mut received) = (UidSet::new(), BTreeMap::new());
        for entry in index {
            if now.saturating_since(entry.internal_date) < RETENTION {
                uids.insert(entry.uid);
                received.insert(entry.uid, entry.internal_date.min(now));
            }
        }
        if uids.is_empty() {
            return Ok(after(last));
        }
        let details = self.mailstore.details(account, mailbox.id, uids, PAGE);
        // The details may end before the page does.
        let mut next = after(last);
        for detail in details.await?.unwrap_or_default() {
            let received = received.get(&detail.uid).copied().unwrap_or(now);
            self.read_message(account, &detail, received).await?;
            next = after(detail.uid);
            if Instant::now() >= deadline {
                break;
            }
        }
        Ok(next)
    }

    async fn read_message(
        &self,
        account: AccountId,
        detail: &MessageDetail,
        received: Timestamp,
    ) -> Result<(), StoreError> {
        // The scrub reports damaged records; they must not stop the reading of other mail.
        let Ok(parsed) = ParsedMessageDetail::decode(&detail.detail) else {
            return Ok(());
        };
        let resemblance = resemblance(&parsed.envelope, &parsed.structure);
        if resemblance == Resemblance::None {
            return Ok(());
        }
        let mut reports = match self.read_body(account, detail).await? {
            Ok(raw) => tokio::task::spawn_blocking(move || read_reports(&raw))
                .await
                .unwrap_or_else(|error| vec![Err(unreadable_message(&error))]),
            Err(error) => vec![Err(error)],
        };
        let mut cause = None;
        if reports.iter().flatten().count() > REPORTS_PER_MESSAGE_MAX {
            cause = Some(format!(
                "more than {REPORTS_PER_MESSAGE_MAX} reports in one message; use `mailrook domain report import`"
            ));
            reports.clear();
        }
        for report in reports {
            match report {
                Ok(report) => {
                    let outcome = self.archive.add(&report, Timestamp::now()).await?;
                    if let ArchiveOutcome::Refused(why) = outcome {
                        cause.get_or_insert(why);
                    }
                }
                Err(error) if resemblance == Resemblance::Declared => {
                    cause.get_or_insert(error.to_string());
                }
                Err(_) => {}
            }
        }
        let Some(cause) = cause else { return Ok(()) };
        let unreadable = UnreadableReport {
            hash: detail.hash.0,
            received,
            from: author(&parsed.envelope),
            subject: subject(&parsed.envelope),
            cause: bounded_line(&cause, 320),
        };
        self.archive.add_unreadable(unreadable).await
    }

    /// Reads a message. The inner error is permanent, so the message is not tried again.
    async fn read_body(
        &self,
        account: AccountId,
        detail: &MessageDetail,
    ) -> Result<Result<Vec<u8>, ReportError>, StoreError> {
        if detail.body_size > MESSAGE_BYTES_MAX {
            let mebibytes = MESSAGE_BYTES_MAX as usize >> 20;
            return Ok(Err(ReportError::TooLarge(mebibytes, "MiB of mail")));
        }
        let mut raw = Vec::with_capacity(detail.body_size as usize);
        for start in (0..detail.body_size).step_by(BODY_READ_MAX as usize) {
            let end = detail.body_size.min(start + BODY_READ_MAX);
            match self.mailstore.read_body(account, detail.hash, start, end).await {
                Ok(bytes) => raw.extend_from_slice(&bytes),
                Err(error @ StoreError::Damaged(_)) => return Ok(Err(unreadable_message(&error))),
                Err(error) => return Err(error),
            }
        }
        Ok(Ok(raw))
    }

    async fn load_cursors(&self, account: AccountId) -> Result<Cursors, StoreError> {
        let key = account.0.to_be_bytes();
        let stored = CURSORS.get(&*self.archive.tables, &key).await?;
        Ok(stored.map_or_else(Cursors::new, |StoredCursors::V1(cursors)| cursors))
    }

    async fn save_cursors(&self, account: AccountId, cursors: &Cursors) -> Result<(), StoreError> {
        let stored = StoredCursors::V1(cursors.clone());
        let expires = Some(Timestamp::now().saturating_add(RETENTION));
        let put = CURSORS.put(&account.0.to_be_bytes(), &stored, expires);
        put.apply(&*self.archive.tables).await
    }
}

fn unreadable_message(cause: &dyn std::fmt::Display) -> ReportError {
    ReportError::Malformed("message", cause.to_string())
}
