//! Commands and replies of the cluster-wide lock on an account's maildrop, which one POP3 session
//! holds at a time (RFC 1939 §4).

use mailrook_types::{AccountId, StoreClientId};
use serde::{Deserialize, Serialize};

/// Operation on an account's maildrop lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MaildropLockCommand {
    /// Account to lock.
    pub account: AccountId,
    /// Session that sends the command.
    pub holder: MaildropLockHolder,
    /// The step.
    pub step: MaildropLockAction,
}

/// Session that holds a maildrop lock, or requests it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MaildropLockHolder {
    /// Process that runs the session. A process has at most one POP3 session per account at a time,
    /// so a session with a higher number replaces an earlier one immediately.
    pub client: StoreClientId,
    /// Number of the session in its process.
    pub session: u64,
}

/// Action on the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MaildropLockAction {
    /// Acquires the lock.
    Take {
        /// Duration of the lease in log time, at most
        /// [`MAILDROP_LEASE_MAX`](crate::limits::MAILDROP_LEASE_MAX).
        lease_ms: u32,
    },
    /// Renews the lease. If another session has taken the lock, the reply is
    /// [`CommandRefusal::MaildropLost`](crate::CommandRefusal::MaildropLost).
    Renew {
        /// Duration of the new lease, from now on.
        lease_ms: u32,
    },
    /// Releases the lock. Does nothing if another session has it.
    Release,
}

/// Reply to an operation on the maildrop lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MaildropLockReply {
    /// The action was carried out.
    Done,
    /// Another session has the lock.
    InUse,
}
