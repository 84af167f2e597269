//! Delivery of messages: the command, its outcomes, and the confirmation that the sender has seen the
//! acknowledgement. The rules of [`crate::command`] for new variants apply.

use mailrook_types::{
    AccountId, BlobHash, Flags, MailboxId, MailboxName, OperationId, ReversePath, Timestamp, Uid,
};
use serde::{Deserialize, Serialize};

use crate::{CommandRefusal, NewMessageBody};

/// Delivery of one message to accounts of this shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliverCommand {
    /// ID of the operation. The outcome is cached for each recipient separately.
    pub op: OperationId,
    /// Body of the message.
    pub body: NewMessageBody,
    /// Time of receipt.
    pub received: Timestamp,
    /// Key by which a retransmission is recognised; `None` for locally generated mail.
    pub key: Option<DeduplicationKey>,
    /// Recipients on this shard.
    pub recipients: Vec<DeliverCommandRecipient>,
    /// Confirmations of earlier deliveries to this shard.
    pub confirmed_acks: Vec<DeliveryAckConfirmation>,
}

/// Recipient of a [`DeliverCommand`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliverCommandRecipient {
    /// Account that gets the message.
    pub account: AccountId,
    /// Mailbox requested by a subaddress or a filter. The message is delivered to INBOX if this
    /// mailbox does not exist.
    pub mailbox: Option<MailboxName>,
    /// Original target mailbox, before a filter chose another one. An earlier attempt of the same
    /// transmission may have been delivered there.
    pub instead_of: Option<MailboxName>,
    /// Header fields to prepend to this recipient's copy, as in [`NewMessage`](crate::NewMessage).
    #[serde(with = "serde_bytes")]
    pub prefix: Vec<u8>,
    /// Initial flags.
    pub flags: Flags,
}

/// Digest of the reverse-path and the received bytes. Together with the mailbox it identifies a
/// transmission, so that a message that the sender retries is not delivered twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct DeduplicationKey(pub [u8; 32]);

impl DeduplicationKey {
    /// Computes the key of a message from `reverse_path`. `received` is the hash of its bytes
    /// without our own header fields.
    pub fn from_transmission(reverse_path: &ReversePath, received: &BlobHash) -> DeduplicationKey {
        let mut hasher = blake3::Hasher::new_derive_key("mailrook delivery key 1");
        hasher.update(&received.0);
        hasher.update(reverse_path.to_string().as_bytes());
        DeduplicationKey(*hasher.finalize().as_bytes())
    }
}

/// Confirmation that the sender has seen the acknowledgement of a delivery: from then on, the same
/// bytes count as a new message.
///
/// The confirmation identifies the delivered message, which makes it idempotent: a duplicate finds
/// either nothing or a later delivery of the same bytes, which it ignores.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryAckConfirmation {
    /// Account that got the message.
    pub account: AccountId,
    /// Mailbox that got the message.
    pub mailbox: MailboxId,
    /// UID of the message.
    pub uid: Uid,
    /// Deduplication key of the transmission.
    pub key: DeduplicationKey,
}

/// Outcome of a delivery to one recipient.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeliveryOutcome {
    /// The message was delivered.
    Delivered(DeliveredMessageLocation),
    /// The same transmission was delivered before. Nothing was added.
    Duplicate(DeliveredMessageLocation),
    /// The message was not delivered.
    Refused(CommandRefusal),
}

/// Location of a delivered message. If Sieve scripts ran, it is only valid for the confirmation:
/// the mailbox is the one under which the deduplication key is stored, and the UID does not
/// identify a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveredMessageLocation {
    /// Mailbox of the message.
    pub mailbox: MailboxId,
    /// UID of the message.
    pub uid: Uid,
}
