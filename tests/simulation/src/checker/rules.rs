//! The rules, their exceptions, and the circumstances by which known failures are recognised.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// Something that must hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Rule {
    /// Acknowledged mail is in the account, unless someone has deleted it.
    MailIsStored,
    /// It is there once, in its folder, with its flags and its content.
    MailIsUnchanged,
    /// An account whose creation was acknowledged exists.
    AccountsLast,
    /// Deleted mail can be restored.
    DeletedMailIsKept,
    /// Submitted and forwarded mail reaches the next hop.
    SubmittedMailIsSent,
    /// Cancelled mail does not.
    CancelledMailIsNotSent,
    /// A UID, UIDL or JMAP ID that a client has seen never names another message.
    NamesAreUnique,
    /// New mail gets a higher UID than any that a client has seen, and shows in open sessions.
    UidsAscend,
    /// Nobody gets mail that is not theirs.
    MailIsPrivate,
    /// A disabled or removed account is not served, and a share or forwarding that has ended stays so.
    RevocationsLast,
    /// A legal hold stays in force, and so does the mail that was deleted under it.
    LegalHoldsLast,
    /// An administrator's search finds the deleted mail under a legal hold, on every node.
    SearchesAreComplete,
    /// An address that exists gets no permanent error.
    AddressesAreNotRejected,
    /// Once the faults have ended, the advice of `status` leads to "all is well".
    AdviceHeals,
    /// After "all is well", every node serves every account.
    HealthySiteServes,
    /// If one node of a healthy cluster fails, clients of the others see no error.
    FailoverIsUnnoticed,
    /// Replicas that have applied the same entries are equal.
    ReplicasAreEqual,
    /// No process panics, and no replica violates an invariant of its state machine.
    InvariantsHold,
}

impl Rule {
    /// False if a violation can show only after later audits, in mail or names that those do not read.
    pub fn is_settled_by_audit(self) -> bool {
        !matches!(
            self,
            Rule::DeletedMailIsKept
                | Rule::SubmittedMailIsSent
                | Rule::CancelledMailIsNotSent
                | Rule::NamesAreUnique
                | Rule::UidsAscend
        )
    }
}

/// Deviation that an event permits. `docs/design/simulation.md` has the same list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Exception {
    /// A request without a positive reply may or may not take effect.
    NoReply,
    /// A change may be undone if as many disks are lost or damaged as were sure to have it, and it is not known to
    /// be in a backup.
    AllCopiesLost,
    /// After a fork of history, earlier changes may be missing until the site has healed.
    UnmergedHistory,
    /// A fork may undo flag changes, moves, deletions, new shares and new forwarding, and a moved message may be in both folders.
    ChangeUndoneByFork,
    /// A fork may leave an account without its password, or disabled.
    LoginLost,
    /// A reverted quorum cannot know which UIDs, UIDLs and JMAP IDs it has given out, unless it has read them
    /// in its backup.
    NamesForgotten,
    /// If both nodes of a pair take over, new mail may get lower UIDs than clients have seen: once the first
    /// runs again, or at once if it was a standby that had not heard from its primary since its start.
    UidsUnordered,
    /// A standalone server whose disk is full erases kept mail.
    KeptMailErased,
    /// Restored and merged mail of a shared account may be in a private subfolder of `Recovered`.
    FiledPrivately,
    /// After a clock was a day or more ahead, queued mail may bounce, or wait for that date.
    QueueMisdated,
    /// `status` reports the scheduled mail of a removed or disabled account until that mail expires.
    ScheduledMailWaits,
    /// A server may abort if its disk fails, or if a pause makes its shutdown time out.
    ServerAborted,
    /// The next hop may get a message twice.
    SentTwice,
}

/// Something that has happened in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Circumstance {
    Standalone,
    Pair,
    Cluster,
    Backup,
    /// The operator has run `mailrook recover`.
    Recovery,
    /// The operator has run it with `--lost`, `--keep` or `--key` twice, without healing in between.
    RepeatedRecovery,
    /// Nodes that it has declared lost have been switched on again.
    LostNodesRun,
    Revert,
    /// Two nodes have been reverted, or one twice, without healing in between.
    RepeatedRevert,
    LostMachine,
    Damage,
    FullDisk,
    FailingDisk,
    FailingBucket,
    ClockJump,
    CaRotation,
    AccountMove,
    LegalHold,
    NewAccount,
    Undelete,
}

/// Breach of a rule.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Violation {
    pub rule: Rule,
    /// Circumstances up to that time.
    pub circumstances: BTreeSet<Circumstance>,
    pub seconds: u64,
    pub description: String,
}
