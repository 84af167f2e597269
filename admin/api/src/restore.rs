//! Restoring an account's mail from a backup. The client reads the backup with its secret key and
//! sends the server the messages that the account is missing.

use std::time::Duration;

use mailrook_types::{AccountId, Address, BlobHash, Domain, Timestamp};
use serde::{Deserialize, Serialize};

use crate::{ForwardingInfo, PasswordScope, Secret, ShareGrantee};

/// Formats the origin of a restored account, under which the directory records the restore. An ID
/// alone is not enough: after a rollback, a backup can have another account with the same ID.
pub fn restore_origin(id: AccountId, created: Timestamp) -> String {
    format!("{id}-{}", created.0)
}

/// Maximum size of a batch, and thus of a message: the store's limit plus 1 MiB for metadata.
pub const RESTORE_BYTES_MAX: usize = (1 << 30) + (1 << 20);

/// Time after a renewal of the restore lease in which a write may begin: longer than a failover. The
/// rest of the lease lets that write end.
pub const RESTORE_WRITE_WINDOW: Duration = Duration::from_secs(20);

/// Step of a restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(tag = "step", rename_all = "kebab-case", deny_unknown_fields)]
pub enum RestoreStep {
    /// Lists a page of the bodies that `message remove` has marked, in ascending order.
    ListRemoved {
        /// Last digest of the previous page.
        #[serde(default)]
        after: Option<BlobHash>,
    },
    /// Reads bodies on the account's shard, to find the damaged ones.
    FindDamaged {
        /// Digests of up to 16 bodies.
        digests: Vec<BlobHash>,
    },
    /// Creates the account, with its passwords given as verifiers (hashes).
    Account {
        enabled: bool,
        quota_bytes: Option<u64>,
        quota_messages: Option<u64>,
        passwords: Vec<RestoredPassword>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        second_factor: Option<RestoredSecondFactor>,
    },
    /// Defers the mail for an address until the staging account `user` is renamed or removed.
    Defer { address: Address },
    /// Records that the account replaces a removed one. The new account has a new ID, so this
    /// record is the only link between them.
    MarkRestored {
        /// Id and creation time of the removed account.
        origin: String,
    },
    /// Looks up the account that was restored in place of a removed one. The request's `user` need
    /// not exist.
    FindRestored { origin: String },
    /// Adds an inactive Sieve script, given in Base64. An existing script is never replaced.
    Script { name: String, script: String },
    /// Compares a backed-up policy record with the live one. The request's `user` need not exist.
    Policy {
        policy: Box<RestoredPolicy>,
        /// True to add the record if it is missing. An existing record is never replaced.
        add: bool,
    },
    /// Reads or changes the mark of an object that a restore has recreated, and has not yet given
    /// all its settings. The request's `user` need not exist.
    Unfinished {
        /// Key of the object, of up to 32 bytes.
        object: String,
        /// New state of the mark; omit to read it.
        #[serde(default)]
        set: Option<bool>,
    },
    /// Gives recreated objects a setting, unless an earlier run of the same restore has done so.
    Setting {
        /// Keys of the objects to which the setting refers; at most two.
        objects: Vec<String>,
        /// Name of the setting, which is the same in each run.
        item: String,
        setting: Box<RestoredSetting>,
    },
    /// Lists the final recipients of mail for an address. The request's `user` need not exist.
    Recipients { address: Address },
    /// Stores the DKIM keys of the domain of `user`, which must not exist yet.
    DkimKeys {
        /// Keys in the store's format, in Base64.
        keys: Secret,
    },
    /// Sets an annotation (RFC 5464) of a recreated mailbox or account.
    Annotation {
        /// Omit for an annotation of the account, such as its webmail identities.
        #[serde(default)]
        mailbox: Option<String>,
        entry: String,
        /// Value, in Base64.
        value: String,
    },
    /// Gives the account a removed account's queued mail, and its rights to other users' mailboxes.
    RebindShares {
        /// Number in the ID of the removed account.
        removed: u64,
    },
    /// Points forwarding at restored accounts instead of removed ones, for one page of all accounts.
    /// The request's `user` need not exist.
    RebindForwarding {
        accounts: Vec<RestoredAccount>,
        /// Value of `next` in the previous reply.
        #[serde(default)]
        after: Option<Address>,
    },
    /// Compares backed-up contact cards with the account's current cards.
    Cards {
        cards: Vec<RestoredCard>,
        /// True to add the cards that are missing. An existing card is never replaced.
        add: bool,
    },
    /// Takes or renews the lease that lets one restore at a time add mail. The request's `user`
    /// need not exist, as in the following steps.
    Lease {
        /// Unique name of the caller, of up to 64 bytes.
        holder: String,
        /// True to release the lease instead.
        #[serde(default)]
        release: bool,
    },
    /// Lists the histories that the cluster has abandoned, and not yet merged.
    Histories {},
    /// Forgets an abandoned history.
    ForgetHistory {
        /// End of the history, in milliseconds since 1970; omit to forget all.
        #[serde(default)]
        end_ms: Option<i64>,
    },
    /// Deletes recipients from the queue, as another history has done. It notifies nobody.
    Dequeue {
        shard: u32,
        /// ID of the queued message on that shard.
        message: u64,
        /// Time of its arrival, in milliseconds since 1970. After a rollback, the ID alone may name another.
        received_ms: i64,
        recipients: Vec<Address>,
    },
    /// Reads a page of the accounts, without their password hashes, or of the grants.
    Access {
        /// Query in the store's format, in Base64.
        query: String,
    },
}

impl RestoreStep {
    /// Maximum number of digests in [`RestoreStep::FindDamaged`]. Reading them takes up to 8 MiB.
    pub const DIGESTS_MAX: usize = 16;

    /// True if the step may change something other than the lease.
    pub(crate) fn is_change(&self) -> bool {
        !matches!(
            self,
            RestoreStep::ListRemoved { .. }
                | RestoreStep::FindDamaged { .. }
                | RestoreStep::FindRestored { .. }
                | RestoreStep::Recipients { .. }
                | RestoreStep::Lease { .. }
                | RestoreStep::Histories {}
                | RestoreStep::Access { .. }
                | RestoreStep::Unfinished { set: None, .. }
                | RestoreStep::Policy { add: false, .. }
                | RestoreStep::Cards { add: false, .. }
        )
    }
}

/// Setting or right that returns with a recreated object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(tag = "kind", rename_all = "kebab-case", deny_unknown_fields)]
pub enum RestoredSetting {
    /// Policy record. An existing one is never replaced.
    Policy { policy: Box<RestoredPolicy> },
    /// Share of one of the user's mailboxes.
    Share { mailbox: String, with: ShareGrantee, rights: String },
    /// Alias that has the user as a target.
    Alias { alias: Address },
    /// Domain whose catch-all is the user.
    CatchAll { domain: Domain },
    /// The user's forwarding.
    Forwarding { forwarding: ForwardingInfo },
    /// The user's active Sieve script.
    ActiveScript { name: String },
}

/// Policy record from a backup, such as a rule or a grant, in the store's format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RestoredPolicy {
    pub kind: u8,
    pub owner: RestoredSubject,
    pub target: Option<RestoredSubject>,
    pub name: String,
    /// JSON text, which may contain a password.
    pub value: Secret,
}

/// Owner or target of a policy record, by its current name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum RestoredSubject {
    Site,
    Domain(Domain),
    Account(Address),
    Alias(Address),
}

/// State of a backed-up policy record in the running cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum PolicyState {
    Unchanged,
    Changed,
    Missing,
    Restored,
}

/// Contact card from a backup, in the store's format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RestoredCard {
    pub key: u64,
    pub content: String,
}

/// Account that was restored in place of a removed one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RestoredAccount {
    /// Number in the ID of the removed account.
    pub removed: u64,
    pub user: Address,
}

/// Password of a restored account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RestoredPassword {
    pub name: String,
    pub scopes: Vec<PasswordScope>,
    /// Password verifier in the store's format, in Base64.
    pub verifier: Secret,
}

/// Second factor of a restored account, in the store's format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RestoredSecondFactor {
    /// TOTP key, in Base64.
    pub totp_key: Secret,
    /// Hashes of the recovery codes, in Base64.
    pub recovery_codes: Vec<String>,
}

/// Reply to a restore step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum RestoreReply {
    /// Digests of the bodies that cannot be read.
    Damaged { digests: Vec<BlobHash> },
    /// The step succeeded.
    Done,
    /// ID of the account that was restored in place of a removed one; `None` if it was never
    /// restored.
    RestoredAs { id: Option<String> },
    /// True if the object is marked as unfinished.
    Unfinished(bool),
    /// Descriptions of the references that now lead to a restored account, and the cursor of the
    /// next page.
    Rebound { references: Vec<String>, next: Option<Address> },
    /// Addresses of accounts, and remote addresses.
    Recipients(Vec<Address>),
    /// Result of comparing or adding a policy record or another setting.
    Policy(PolicyState),
    /// Counts of backed-up contact cards: those that were missing from the account, those whose
    /// content differs, and missing ones for which the account had no space.
    Cards { missing: u64, changed: u64, without_space: u64 },
    /// Name of the restore that holds the lease; `None` if it is free.
    Lease { holder: Option<String> },
    /// Abandoned histories.
    Histories {
        /// The list, as JSON text in the store's format.
        histories: String,
        /// True while the cluster may still assign UIDs that one of them has used.
        awaits_skip: bool,
    },
    /// Answer to a query in the store's format, in Base64.
    Access { answer: String },
    /// Digests of bodies that are marked as removed; empty after the last page.
    Removed(Vec<BlobHash>),
}
