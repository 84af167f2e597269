//! Reads the messages to train on.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use mailrook_store_api::{BODY_READ_MAX, Mailstore, ParsedMessageDetail, StoreError, TierWait};
use mailrook_types::{AccountId, BlobHash, MailboxId, TrainingLabel, Uid, UidSet};

use crate::{MessageTokens, TrainingVerdict, VerdictSource};

/// Messages per read of details.
const DETAILS_PAGE: u32 = 100;

/// Place of a message in its account. EMAILIDs would survive a move, but a lookup by EMAILID makes
/// the store index the whole account.
pub(crate) type Location = (MailboxId, Uid);

/// Message in an account, without its content.
#[derive(Clone, Debug)]
pub(crate) struct StoredMessage {
    /// Digest under which it is trained; see [`reuploads`](crate::reuploads).
    pub(crate) hash: BlobHash,
    /// Digest of its envelope, if it has a Message-ID.
    pub(crate) envelope: Option<BlobHash>,
    body: BlobHash,
    /// Number of bytes that training reads.
    pub(crate) read_size: u32,
    /// Header fields that delivery added.
    pub(crate) prefix: Vec<u8>,
}

impl StoredMessage {
    /// True if the message was appended or imported, not delivered.
    pub(crate) fn is_upload(&self) -> bool {
        self.prefix.is_empty()
    }

    /// True if this site checked the message's authentication.
    pub(crate) fn has_results(&self) -> bool {
        has_field(&self.prefix, "authentication-results:", "")
    }

    /// True if the message was delivered as spam, into whichever mailbox.
    pub(crate) fn is_flagged_as_spam(&self) -> bool {
        has_field(&self.prefix, "x-spam-flag:", "yes")
    }

    /// Reads the content and its tokens. Returns `None` if the message is damaged or gone, or
    /// needs a cold tier that fails, which must not keep others from being trained.
    pub(crate) async fn read(
        &self,
        store: &dyn Mailstore,
        account: AccountId,
    ) -> Result<Option<(Arc<[u8]>, MessageTokens)>, StoreError> {
        match store.read_body_with(account, self.body, 0..self.read_size, TierWait::Brief).await {
            Ok(body) if body.is_empty() => Ok(None),
            Ok(body) => {
                let content = Arc::<[u8]>::from(&body[..]);
                let tokens = tokenize(Arc::clone(&content)).await?;
                Ok(Some((content, tokens)))
            }
            Err(error @ StoreError::Unavailable(_)) if !error.is_tier_failure() => Err(error),
            Err(error) => {
                tracing::debug!(%error, %account, "skipping an unreadable message in training");
                Ok(None)
            }
        }
    }

    /// Reads the message into a verdict, whose `previous` is set when it is published.
    pub(crate) async fn read_verdict(
        &self,
        store: &dyn Mailstore,
        account: AccountId,
        label: Option<TrainingLabel>,
        source: VerdictSource,
    ) -> Result<Option<TrainingVerdict>, StoreError> {
        let read = self.read(store, account).await?;
        Ok(read.map(|(content, tokens)| TrainingVerdict {
            message: self.hash,
            label,
            previous: None,
            source,
            prefix: self.prefix.clone(),
            content,
            tokens,
        }))
    }
}

/// Finds those of the messages that still exist.
pub(crate) async fn find_messages(
    store: &dyn Mailstore,
    account: AccountId,
    locations: &[Location],
) -> Result<HashMap<Location, StoredMessage>, StoreError> {
    let mut found = HashMap::new();
    for (mailbox, mut uids) in by_mailbox(locations) {
        // The store also limits a page by its size.
        while !uids.is_empty() {
            let page = store.details(account, mailbox, uids.clone(), DETAILS_PAGE);
            let page = page.await?.unwrap_or_default();
            let last = page.last().map_or(Uid::MAX, |detail| detail.uid);
            uids = uids.difference(&UidSet::from_range(Uid::MIN..=last));
            for detail in page {
                let message = StoredMessage {
                    hash: detail.hash,
                    envelope: envelope_digest(&detail.detail),
                    body: detail.hash,
                    read_size: detail.body_size.min(BODY_READ_MAX),
                    prefix: detail.prefix,
                };
                found.insert((mailbox, detail.uid), message);
            }
        }
    }
    Ok(found)
}

fn envelope_digest(detail: &[u8]) -> Option<BlobHash> {
    let envelope = ParsedMessageDetail::decode(detail).ok()?.envelope;
    let fields = (envelope.message_id?, envelope.date, envelope.subject, envelope.from);
    let encoded = postcard::to_vec(&fields).ok()?;
    Some(BlobHash(*blake3::hash(&encoded).as_bytes()))
}

pub(crate) fn by_mailbox(locations: &[Location]) -> BTreeMap<MailboxId, UidSet> {
    let mut mailboxes = BTreeMap::<MailboxId, UidSet>::new();
    for (mailbox, uid) in locations {
        mailboxes.entry(*mailbox).or_default().insert(*uid);
    }
    mailboxes
}

pub(crate) async fn tokenize(content: Arc<[u8]>) -> Result<MessageTokens, StoreError> {
    // Tokenising a long message takes milliseconds, so use a blocking thread.
    let tokens =
        mailrook_supervisor::spawn_blocking(move || MessageTokens::from_message(&content)).await;
    tokens.map_err(|error| StoreError::Internal(error.to_string()))
}

/// True for automatic replies and bounces (RFC 3834 §5), which often quote spam.
pub(crate) fn is_automatic_reply(message: &[u8]) -> bool {
    has_field(message, "auto-submitted:", "auto-replied")
}

/// True if a header field's value starts with `value`. Both arguments are in lower case, and
/// `name` includes the colon.
fn has_field(message: &[u8], name: &str, value: &str) -> bool {
    let lines = message.split(|byte| *byte == b'\n');
    let mut header = lines.take_while(|line| !line.trim_ascii().is_empty());
    header.any(|line| {
        let line = line.to_ascii_lowercase();
        let rest = line.strip_prefix(name.as_bytes());
        rest.is_some_and(|rest| rest.trim_ascii().starts_with(value.as_bytes()))
    })
}
