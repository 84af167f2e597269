//! Feature that each command and query requires.
//!
//! Every table lists all variants, so that a new one does not compile until it names its feature.

use mailrook_types::{Feature, FeatureDisabled, required_features};

use crate::{
    AccountAdminOperation, AccountMoveStep, AccountOperation, AdoptionChange, AdoptionQuery,
    CardWrite, CommandRefusal, ContactsQuery, DeliveryJobAction, MaildropLockAction, QueueCommand,
    QueueQuery, ShardCommand, ShardQuery, SharedTableOp, SieveChange, SlotMoveStep, UidChoice,
};

required_features! {
    ShardCommand {
        Deliver Upload Confirm Tick SkipNumbers FreeBodies DeliverTransmission RewindTime
        DeliverWithSieve IndexTables RenewUidValidity Cold;
        Self::Account(command) => command.operation.required_feature(),
        Self::Table(command) => {
            Feature::newest(command.ops.iter().map(|(_, _, op)| op.required_feature()))
        },
        Self::MoveSlots(command) => command.step.required_feature(),
        Self::MoveAccount(command) => command.step.required_feature(),
        Self::MaildropLock(command) => command.step.required_feature(),
        Self::Queue(command) => command.required_feature(),
    }
    AccountOperation {
        CreateMailbox DeleteMailbox RenameMailbox Subscribe Append StoreFlags Copy Expunge Remove
        AppendUploaded CloseMaildrop CopyWithTrashRoom SetAcl Replace Annotate RestoreMessages
        Retention CreateMailboxWithUses RenameMailboxWithUses CopyWithAnyTrashRoom
        UpdateEmailsWithTrashRoom RestoreNumbers UpdateEmails IndexEmails DestroyMailbox
        SetSpecialUse StoreFlagsWithUndelete ReclaimKeywords;
        Self::Account(operation) => operation.required_feature(),
        Self::Sieve(operation) => operation.change.required_feature(),
        Self::Adopt(operation) => operation.change.required_feature(),
        Self::Contacts(operation) => {
            Feature::newest(operation.writes.iter().map(CardWrite::required_feature))
        },
    }
    QueueCommand {
        Report ReportJointly Enqueue Claim Renew Release Confirm EnqueueTransmission Recall Hold
        Expire Edit;
        Self::Change { change, .. } => change.required_feature(),
    }
    ShardQuery {
        Mailboxes Status Uids Index Changes Details Signatures Chunks Quota TableGet TableScan Flags
        TableScanSlots SlotEntries MovedKeyValues AccountMoveProgress BodiesMissing Bodies
        AccessList SharedMailboxes Annotations AccountChanges UidsByFlags MailboxesByPrefix Emails
        Threads EmailChanges MailboxListChanges ThreadIds UnindexedEmails Sieve KeywordCandidates
        TableRange TableGetMany BodyRange HasDelivery CheckChunks Retention;
        Self::Queue(query) => query.required_feature(),
        Self::Adoption { query, .. } => query.required_feature(),
        Self::Contacts { query, .. } => query.required_feature(),
    }
    QueueQuery { NextClaimTime Summary List Message LogIds MessagesByLogId Undeliverable; }
    SieveChange { Put Update Activate Delete SetVacation SetForwarding; }
    AccountAdminOperation { Create Delete SetQuota CreateWithRetention; }
    SharedTableOp { Put CompareAndPut Add Delete; }
    SlotMoveStep { Begin Fence Install Open Drop; }
    MaildropLockAction { Take Renew Release; }
    DeliveryJobAction { Hold Unhold Retry Delete; }
    AdoptionChange {
        Claim OpenMailbox FinishMailbox ResetMailbox DeleteMailbox RenameMailbox Subscribe SetAcl
        SetFlags Expunge SetUidls;
        Self::AddMessages { uids, .. } => {
            Feature::newest(uids.iter().map(UidChoice::required_feature))
        },
    }
    UidChoice {
        Keep Prefer New;
        Self::Once(..) => Feature::ImportOnce,
    }
    AdoptionQuery { Fence Maildrop Uidls Origins Acl; }
    CardWrite { Create Update Destroy; }
    ContactsQuery { Cards Changes; }
    AccountMoveStep {
        Begin StartCopyRound Install InstallUploaded Fence Complete Open Drop Return Discard;
    }
}

impl From<FeatureDisabled> for CommandRefusal {
    fn from(disabled: FeatureDisabled) -> CommandRefusal {
        CommandRefusal::Limit(disabled.to_string())
    }
}
