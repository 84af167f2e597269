//! Reads one page of a mailbox's emails.

use std::collections::{HashMap, HashSet};

use futures::{StreamExt, TryStreamExt, stream};
use mailrook_jmap_mail::read_range;
use mailrook_store_api::{
    Mailstore, ParsedMessageDetail, StoreError,
    shard::{EmailDetail, EmailRecord},
};
use mailrook_types::{AccountId, MailboxId, MessageId, SystemFlags, Uid, UidSet};

/// Total message size at which a page ends. The email that reaches this size is still included.
const PAGE_BYTES_MAX: u64 = 16 << 20;

/// Maximum concurrent reads of messages.
const READS_MAX: usize = 16;

/// Email at one UID of the mailbox.
pub(super) struct PageEntry {
    pub(super) uid: Uid,
    /// The email, or `None` if there is nothing to do: the email is gone, is marked as deleted and
    /// thus hidden (RFC 8621 §4.1.1), or occurs earlier in the page.
    pub(super) email: Option<PageEmail>,
}

/// Email with its content.
pub(super) struct PageEmail {
    pub(super) record: EmailRecord,
    /// Header fields that delivery prepended.
    pub(super) prefix: Vec<u8>,
    /// Message or only its header, or the reason why it cannot be read.
    pub(super) raw: Result<Vec<u8>, String>,
}

impl PageEntry {
    pub(super) fn bytes_read(&self) -> usize {
        let raw = self.email.as_ref().and_then(|email| email.raw.as_ref().ok());
        raw.map_or(0, Vec::len)
    }
}

/// Reads at most `limit` of the emails with these UIDs, in ascending order.
pub(super) async fn read(
    store: &dyn Mailstore,
    account: AccountId,
    mailbox: MailboxId,
    uids: &UidSet,
    limit: u32,
    with_body: bool,
) -> Result<Vec<PageEntry>, StoreError> {
    let Some((first, last)) = uids.first().zip(uids.last()) else {
        return Ok(Vec::new());
    };
    let range = UidSet::from_range(first..=last);
    let index = store.index(account, mailbox, range, limit).await?;
    let index = index.unwrap_or_default();
    let messages: HashSet<MessageId> = index.iter().map(|entry| entry.message).collect();
    let emails = store.emails(account, messages.into_iter().collect(), true).await?;
    let mut emails: HashMap<MessageId, EmailRecord> =
        (emails.into_iter().flatten()).map(|email| (email.message, email)).collect();
    let (mut reads, mut bytes) = (Vec::new(), 0);
    for entry in index {
        let mut email = None;
        if !entry.flags.system.contains(SystemFlags::DELETED)
            && let Some(mut record) = emails.remove(&entry.message)
            && let Some(detail) = record.detail.take()
        {
            let end = if with_body { detail.body_size } else { header_end(&detail) };
            bytes += u64::from(end);
            email = Some((record, detail, end));
        }
        reads.push(read_entry(store, account, entry.uid, email));
        if bytes >= PAGE_BYTES_MAX {
            break;
        }
    }
    stream::iter(reads).buffered(READS_MAX).try_collect().await
}

fn header_end(detail: &EmailDetail) -> u32 {
    let parsed = ParsedMessageDetail::decode(&detail.detail);
    parsed.map_or(detail.body_size, |parsed| parsed.structure.body_start)
}

async fn read_entry(
    store: &dyn Mailstore,
    account: AccountId,
    uid: Uid,
    email: Option<(EmailRecord, EmailDetail, u32)>,
) -> Result<PageEntry, StoreError> {
    let Some((record, detail, end)) = email else {
        return Ok(PageEntry { uid, email: None });
    };
    let raw = match read_range(store, account, detail.hash, 0..end).await {
        Err(error @ StoreError::Unavailable(_)) => return Err(error),
        // One damaged message must not stop the run.
        read => read.map_err(|error| error.to_string()),
    };
    let email = Some(PageEmail { record, prefix: detail.prefix, raw });
    Ok(PageEntry { uid, email })
}
