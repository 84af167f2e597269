//! Actions that Sieve scripts chose for one recipient of a delivery.
//!
//! The proposer runs the scripts. The shard verifies the assumptions of that run, and then executes
//! all actions in the write batch that stores the deduplication key, so a retry finds either all of
//! them or none. The rules of [`crate::command`] for new variants apply.

use mailrook_types::{Flags, MailboxName, SpecialUse};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::{NewDeliveryJob, NewMessageBody, QueuedEnvelope};

/// Result of the scripts for one recipient. `Body` is the form in which messages are held.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SieveActions<Body = NewMessageBody> {
    /// The account's Sieve state number at the time that the scripts were read.
    pub state: u64,
    /// Tracking IDs that the run depends on, each with a flag that is true if the run assumed that
    /// the ID was recorded.
    pub assumptions: Vec<(TrackingId, bool)>,
    /// Text with which the message is rejected. Nothing is written, so a retry is evaluated again.
    pub rejection: Option<String>,
    /// Edited and generated messages. The other fields refer to them by index.
    pub bodies: Vec<Body>,
    /// Copies to store; none if the message is discarded or only redirected.
    pub filings: Vec<Filing>,
    /// Index in `bodies` of a notice to the account's owner. It goes to INBOX, even if the account
    /// is over quota.
    pub notice: Option<u32>,
    /// Redirects, replies and notifications to queue on this shard.
    pub outgoing: Vec<SieveMail>,
    /// Tracking IDs to record, each with its lifetime in seconds.
    pub tracked: Vec<(TrackingId, u32)>,
}

/// Digest of an event that an account records for a limited time: a vacation reply to a sender, or
/// a message that the `duplicate` test has seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TrackingId(pub [u8; 32]);

/// Copy of a message for one mailbox.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Filing {
    /// Target mailbox of a `fileinto`; `None` for the mailbox to which the message would go without
    /// scripts.
    pub mailbox: Option<MailboxName>,
    /// If a mailbox has this special use, it is used instead of `mailbox` (RFC 8579 §4).
    pub special_use: Option<SpecialUse>,
    /// True to create and subscribe a missing mailbox (RFC 5490 §3.2).
    pub create: bool,
    /// Initial flags.
    pub flags: Flags,
    /// Index of an edited message, which has no prefix; `None` for the original message.
    pub body: Option<u32>,
}

/// Message that a script sends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SieveMail {
    /// Envelope in the queue.
    pub envelope: QueuedEnvelope,
    /// Recipients by destination.
    pub jobs: Vec<NewDeliveryJob>,
    /// Index of the message in [`SieveActions::bodies`]; `None` for the original message.
    pub body: Option<u32>,
}

/// Reason for not executing [`SieveActions`]. Except after `Rejected`, the proposer corrects its
/// assumption and delivers again, in a new operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum SieveDeliveryRefusal {
    /// The account's Sieve state has changed since the scripts were read.
    #[error("the account's Sieve scripts have changed")]
    StaleState,
    /// The assumptions about these IDs are wrong.
    #[error("the account's vacation or duplicate records have changed")]
    WrongAssumptions(Vec<TrackingId>),
    /// These mailboxes neither exist nor could be created.
    #[error("a mailbox of a fileinto action does not exist")]
    MissingMailboxes(Vec<MailboxName>),
    /// The assumptions hold and the message is not a retry, so the rejection stands.
    #[error("a Sieve script rejects the message: {0}")]
    Rejected(String),
}

/// Results of the checks made when a message arrived, which limit what scripts may do with it
/// later.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MessageProvenance {
    /// Verification status of the envelope sender.
    pub sender: SenderStatus,
    /// True if the client is trusted to use any address in `From`.
    pub is_author_verified: bool,
    /// True if the message must not be forwarded to remote hosts, because it is spam or binary.
    pub is_forwarding_refused: bool,
    /// True if the filter sends the message to Junk.
    pub is_junk: bool,
    /// Spam likelihood from 0 to 100 (RFC 5235 §3.2); `None` if the message was not tested.
    pub spam_percent: Option<u8>,
}

/// Verification status of an envelope sender.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SenderStatus {
    /// The sender has not been verified.
    #[default]
    Unverified,
    /// The sender is probably forged.
    Forged,
    /// SPF or a trusted client vouches for the sender.
    Verified,
    /// A user or program of this site submitted the message.
    Submitted,
}

impl<Body> SieveActions<Body> {
    /// Creates actions that do nothing, for an account in this Sieve state.
    pub fn new(state: u64) -> SieveActions<Body> {
        SieveActions {
            state,
            assumptions: Vec::new(),
            rejection: None,
            bodies: Vec::new(),
            filings: Vec::new(),
            notice: None,
            outgoing: Vec::new(),
            tracked: Vec::new(),
        }
    }

    /// Returns the same actions with the bodies in another form.
    pub fn with_bodies<Other>(&self, bodies: Vec<Other>) -> SieveActions<Other> {
        SieveActions {
            state: self.state,
            assumptions: self.assumptions.clone(),
            rejection: self.rejection.clone(),
            bodies,
            filings: self.filings.clone(),
            notice: self.notice,
            outgoing: self.outgoing.clone(),
            tracked: self.tracked.clone(),
        }
    }

    /// Returns the size in a command, without the bodies.
    pub fn encoded_len(&self) -> usize {
        let fields = (&self.assumptions, &self.filings, &self.outgoing, &self.tracked);
        postcard::serialized_size(&fields).unwrap_or(usize::MAX)
    }
}
