//! Machine-readable causes of refusals, an extension of `SetError`.

use serde::Serialize;

/// Cause of a refusal that its error type does not identify. Clients choose their own text by it, so
/// the serialized names never change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "reason", rename_all = "camelCase")]
pub enum RefusalReason {
    /// A limit other than the account's quota is reached.
    LimitReached,
    /// The account is over its quota.
    OverQuota,
    /// The server is at fault.
    InternalError,
    /// A script files into a mailbox that does not exist.
    MailboxNotFound {
        /// Name of the mailbox in the script.
        name: String,
    },
    /// The site allows no forwarding.
    ForwardingDisabled,
    /// The site allows forwarding only to local addresses.
    RemoteForwardingDisabled,
    /// A forwarding target is the account itself.
    OwnAddress,
    /// A forwarding target is in a local domain, but does not exist.
    UnknownAddress {
        /// The target.
        address: String,
    },
    /// The domain of a forwarding target has a single label.
    IncompleteDomain {
        /// The target.
        address: String,
    },
    /// A submitted message does not fit into the mailbox of its only recipient.
    RecipientFull {
        /// The recipient.
        address: String,
    },
}
