//! Mail that an account gets back from a backup. Whoever restores reads the backup himself, with its secret key, and hands over what the
//! account lacks.

use mailrook_types::Address;
use serde::{Deserialize, Serialize};

use crate::{PasswordScope, Secret};

/// Longest batch of messages, and thus longest message: what the store takes, and a mebibyte for what is said of it.
pub const RESTORE_BYTES_MAX: usize = (1 << 30) + (1 << 20);

/// Step of a restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "step", rename_all = "kebab-case", deny_unknown_fields)]
pub enum RestoreStep {
    /// Lists some messages of a mailbox, ascending by UID.
    List {
        mailbox: String,
        /// Last UID of the page before.
        #[serde(default)]
        after: Option<u32>,
    },
    /// Adds the account, with passwords that only their verifiers are known of.
    Account {
        enabled: bool,
        quota_bytes: Option<u64>,
        quota_messages: Option<u64>,
        passwords: Vec<RestoredPassword>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        second_factor: Option<RestoredSecondFactor>,
    },
    /// Makes a mailbox if it is missing, and has it take over its old numbers if it never had a message.
    Begin {
        mailbox: String,
        /// As in `\Sent`.
        #[serde(default)]
        special_use: Option<String>,
        uid_validity: u32,
        highest_modseq: u64,
    },
    /// Ends the messages of a mailbox that took over its old numbers.
    End {
        mailbox: String,
        uid_next: u32,
        /// Its name from then on.
        #[serde(default)]
        rename_to: Option<String>,
        /// True to subscribe to it.
        #[serde(default)]
        subscribed: bool,
    },
    /// Removes a mailbox that was not finished, or that the account did not have.
    Discard { mailbox: String },
    /// Records that the account replaces a removed one. It has a new id, and only this links the two.
    MarkRestored {
        /// Id and creation time of the removed account.
        origin: String,
    },
    /// Looks up the account that replaced a removed one. The user of the request need not exist.
    FindRestored { origin: String },
}

/// Password of a restored account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredPassword {
    pub name: String,
    pub scopes: Vec<PasswordScope>,
    /// As the store has it, in Base64.
    pub verifier: Secret,
}

/// Second factor of a restored account, as the store has it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredSecondFactor {
    /// In Base64.
    pub totp_key: Secret,
    /// Hashes, in Base64.
    pub recovery_codes: Vec<String>,
}

/// Reply to a step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RestoreReply {
    /// Messages of a mailbox; none if there is no such mailbox.
    Messages(Vec<StoredMessageInfo>),
    /// The mailbox is ready. Its messages keep their UIDs if it has its old UIDVALIDITY and no message.
    Mailbox { uid_validity: u32, keeps_uids: bool },
    /// UIDs of the messages that were added, as in `4:7,9`, in their order.
    Added { uids: String },
    /// The step was taken.
    Done,
    /// Id of the account that replaced a removed one, if it was ever restored.
    RestoredAs { id: Option<String> },
}

/// Message that an account has, as far as it tells whether another one is the same.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredMessageInfo {
    pub uid: u32,
    /// EMAILID, which it keeps in other mailboxes of the account.
    pub id: String,
    /// BLAKE3 of its body, in hexadecimal.
    pub digest: String,
}

/// Messages to add to a mailbox. They follow, as the store has them, so that nothing is parsed or compressed again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreBatch {
    pub user: Address,
    pub mailbox: String,
    /// UID that each message had, ascending.
    pub uids: Vec<u32>,
}
