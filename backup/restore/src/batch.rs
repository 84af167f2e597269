//! Batches of restored messages to send to the server.

use std::sync::mpsc;

use mailrook_admin_api::{RestoreBatch, restore_calls};
use mailrook_store_api::shard::{AppendBatch, MailboxRef, NewMessage};
use mailrook_types::{Address, BatchSize, MailboxName, SystemFlags, Uid, UidSet};

use super::{admin_connection::AdminConnection, error::RestoreError};

/// Maximum stored size of the messages in one request, unless a single message is larger. The
/// buffers of both sides must stay below 8 MiB, the size from which jemalloc stops reusing
/// allocations.
const BATCH_BYTES: usize = 3 << 20;
/// Maximum number of messages in one request.
pub(super) const BATCH_MESSAGES: BatchSize = BatchSize::new(2_000);

/// Number of queued batches; enough to keep the server busy while the next bodies are read.
pub(super) const BATCHES_AHEAD: usize = 10;

/// Queue of message batches. `None` entries fill the extra slots that an oversized batch occupies.
pub(super) type BatchQueue = mpsc::SyncSender<Option<EncodedBatch>>;

/// Queues a batch, and blocks while the queue is full. Returns false if the queue is closed.
pub(super) fn enqueue(queue: &BatchQueue, batch: EncodedBatch) -> bool {
    let padding = batch.excess_batches().min(BATCHES_AHEAD);
    queue.send(Some(batch)).is_ok() && (0..padding).all(|_| queue.send(None).is_ok())
}

/// Batch of messages to send to the server in one request.
pub(super) struct MessageBatch {
    head: RestoreBatch,
    /// [`MailboxRef::Kept`], if the messages are for no mailbox.
    kept: Option<MailboxRef>,
    messages: Vec<NewMessage>,
    /// Total stored size of the messages.
    bytes: usize,
}

impl MessageBatch {
    /// Starts a batch for a mailbox.
    pub(super) fn new(user: &Address, mailbox: &str) -> MessageBatch {
        MessageBatch {
            head: RestoreBatch {
                user: user.clone(),
                mailbox: mailbox.to_owned(),
                uids: Vec::new(),
                repair: false,
                queue: false,
            },
            kept: None,
            messages: Vec::new(),
            bytes: 0,
        }
    }

    /// Starts a batch that only repairs bodies.
    pub(super) fn for_repair(user: &Address) -> MessageBatch {
        let mut batch = MessageBatch::new(user, MailboxName::inbox().as_str());
        batch.head.repair = true;
        batch
    }

    /// Starts a batch of kept mail.
    pub(super) fn for_kept(user: &Address, target: MailboxRef) -> MessageBatch {
        MessageBatch {
            kept: Some(target),
            ..MessageBatch::new(user, MailboxName::inbox().as_str())
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// True if `message` does not fit into this batch.
    pub(super) fn is_full_with(&self, message: &NewMessage) -> bool {
        let count = self.messages.len();
        count >= BATCH_MESSAGES.get()
            || count > 0 && self.bytes + message.inline_len() > BATCH_BYTES
    }

    /// Adds a message. Its UID must be higher than all previous ones.
    pub(super) fn push(&mut self, uid: Uid, mut message: NewMessage) {
        // Clear `\Deleted`, or the next EXPUNGE would remove the message again.
        message.flags.system = message.flags.system - SystemFlags::DELETED;
        self.bytes += message.inline_len();
        self.head.uids.push(uid.get());
        self.messages.push(message);
    }

    /// Encodes the batch for sending. Runs while the previous batch is in flight.
    pub(super) fn encode(self) -> Result<EncodedBatch, RestoreError> {
        let head = self.head;
        let mailbox = MailboxName::parse(&head.mailbox)
            .map_err(|error| RestoreError::Refused(format!("{:?}: {error}", head.mailbox)))?;
        let mailbox = self.kept.unwrap_or(MailboxRef::Name(mailbox));
        let messages = AppendBatch { mailbox, messages: self.messages };
        Ok(EncodedBatch { body: head.request_body(&messages.encode()), uids: head.uids })
    }
}

/// Request with messages, ready to be sent.
pub(super) struct EncodedBatch {
    body: Vec<u8>,
    /// Original UIDs of the messages.
    uids: Vec<u32>,
}

impl EncodedBatch {
    /// Number of extra queue slots that this batch occupies because it contains a large message.
    fn excess_batches(&self) -> usize {
        (self.body.len() / BATCH_BYTES).saturating_sub(1)
    }

    /// Sends the messages, and returns how many got new UIDs.
    pub(super) fn send(self, server: &AdminConnection) -> Result<usize, RestoreError> {
        let EncodedBatch { body, uids: original } = self;
        let sent = server.send_messages(body)?;
        let uids = restore_calls::ADDED.decode(sent)?;
        let kept = uids == sequence_set(&original);
        Ok(if kept { 0 } else { original.len() })
    }
}

/// Formats ascending UIDs as a sequence set, such as `4:7,9`.
fn sequence_set(uids: &[u32]) -> String {
    let uids: UidSet = (uids.iter()).filter_map(|uid| Uid::new(*uid)).collect();
    uids.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_batch_takes_several_slots_of_the_queue() {
        for (bytes, slots) in [(1, 1), (BATCH_BYTES + 1_000, 1), (3 * BATCH_BYTES, 3)] {
            let (queue, queued) = mpsc::sync_channel(BATCHES_AHEAD);
            let (body, uids) = (vec![0; bytes], Vec::new());
            assert!(enqueue(&queue, EncodedBatch { body, uids }));
            assert_eq!(queued.try_iter().count(), slots);
        }
    }
}
