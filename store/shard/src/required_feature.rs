//! Feature that each command and query requires.
//!
//! Every match lists all variants, so that a new one does not compile until it names its feature.

#![deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]

use mailrook_types::{Feature, FeatureDisabled, SpecialUse};

use crate::{
    AccountAdminOperation, AccountMoveStep, AccountOperation, AdoptionChange, AdoptionQuery,
    CardWrite, CommandRefusal, ContactsQuery, DeliveryJobAction, MailboxRef, MaildropLockAction,
    QueueCommand, QueueQuery, ReplacementMessage, ShardCommand, ShardQuery, SharedTableOp,
    SieveChange, SlotMoveStep,
};

impl ShardCommand {
    /// Feature that the cluster must have before this command is sent.
    pub fn required_feature(&self) -> Feature {
        match self {
            Self::Account(command) => command.operation.required_feature(),
            Self::Deliver(..) | Self::Upload(..) | Self::Confirm(..) | Self::Tick => Feature::Base,
            Self::Table(command) => {
                let features = command.ops.iter().map(|(_, _, op)| op.required_feature());
                features.fold(Feature::Base, Feature::max)
            }
            Self::MoveSlots(command) => command.step.required_feature(),
            Self::SkipNumbers => Feature::Recovery,
            Self::MoveAccount(command) => command.step.required_feature(),
            Self::MaildropLock(command) => command.step.required_feature(),
            Self::Queue(command) => command.required_feature(),
            Self::FreeBodies(..) => Feature::EarlyBodyRemoval,
            Self::DeliverTransmission { .. } => Feature::LateTransmissions,
            Self::RewindTime { .. } => Feature::TimeRewind,
            Self::DeliverWithSieve { .. } => Feature::Sieve,
            Self::IndexTables => Feature::TableIndex,
            Self::RenewUidValidity { .. } => Feature::Rollbacks,
            Self::Cold(..) => Feature::ColdTier,
        }
    }
}

impl AccountOperation {
    /// Feature that the cluster must have before this operation is sent.
    pub fn required_feature(&self) -> Feature {
        let feature = match self {
            Self::Account(operation) => operation.required_feature(),
            Self::CreateMailbox(new) => SpecialUse::required_feature(new.special_use),
            Self::DeleteMailbox(..)
            | Self::RenameMailbox { .. }
            | Self::Subscribe { .. }
            | Self::Append(..)
            | Self::StoreFlags { .. }
            | Self::Copy { .. }
            | Self::Expunge { .. }
            | Self::Remove { .. }
            | Self::AppendUploaded { .. } => Feature::Base,
            Self::CloseMaildrop { .. } => Feature::MaildropLocks,
            Self::CopyWithTrashRoom { .. } => Feature::TrashRoom,
            Self::SetAcl { .. } => Feature::Sharing,
            Self::Replace { .. } => Feature::Replace,
            Self::Annotate { .. } => Feature::Annotations,
            Self::RestoreMessages { messages: ReplacementMessage::Carried(batch), .. }
                if matches!(batch.mailbox, MailboxRef::Kept { .. }) =>
            {
                Feature::KeptMail
            }
            Self::Retention(..) => Feature::KeptMail,
            Self::CreateMailboxWithUses(..)
            | Self::RenameMailboxWithUses { .. }
            | Self::CopyWithAnyTrashRoom { .. }
            | Self::UpdateEmailsWithTrashRoom(..) => Feature::TrashHabits,
            Self::RestoreMessages { .. } | Self::RestoreNumbers { .. } => Feature::RestoredUids,
            Self::UpdateEmails(..) | Self::IndexEmails(..) | Self::DestroyMailbox { .. } => {
                Feature::Emails
            }
            Self::SetSpecialUse { special_use, .. } => {
                SpecialUse::required_feature(*special_use).max(Feature::SpecialUse)
            }
            Self::StoreFlagsWithUndelete { .. } => Feature::Undelete,
            Self::ReclaimKeywords => Feature::KeywordReclaim,
            Self::Sieve(operation) => operation.change.required_feature(),
            Self::Adopt(operation) => operation.change.required_feature(),
            Self::Contacts(operation) => {
                let features = operation.writes.iter().map(CardWrite::required_feature);
                features.fold(Feature::Contacts, Feature::max)
            }
        };
        match self.has_wildcard_names() {
            true => feature.max(Feature::WildcardNames),
            false => feature,
        }
    }
}

impl QueueCommand {
    /// Feature that the cluster must have before this command is sent.
    pub fn required_feature(&self) -> Feature {
        match self {
            Self::Report(..) | Self::ReportJointly { .. } if self.requires_custody() => {
                Feature::Custody
            }
            Self::Enqueue(..)
            | Self::Claim(..)
            | Self::Renew { .. }
            | Self::Report(..)
            | Self::Release(..)
            | Self::Confirm(..) => Feature::Queue,
            Self::Change { change, .. } => change.required_feature(),
            Self::ReportJointly { .. } => Feature::JointReports,
            Self::EnqueueTransmission { .. } => Feature::LateTransmissions,
            Self::Recall(..) => Feature::UndoSend,
            Self::Hold { .. } | Self::Expire { .. } => Feature::Custody,
            Self::Edit { .. } => Feature::JobEdits,
        }
    }
}

impl SieveChange {
    /// Feature that the cluster must have before this operation is sent.
    pub fn required_feature(&self) -> Feature {
        match self {
            Self::Put { .. }
            | Self::Update { .. }
            | Self::Activate(..)
            | Self::Delete(..)
            | Self::SetVacation(..)
            | Self::SetForwarding(..) => Feature::Sieve,
        }
    }
}

impl ShardQuery {
    /// Feature that the cluster must have before this query is sent.
    pub fn required_feature(&self) -> Feature {
        match self {
            Self::Mailboxes { .. }
            | Self::Status { .. }
            | Self::Uids { .. }
            | Self::Index { .. }
            | Self::Changes { .. }
            | Self::Details { .. }
            | Self::Signatures { .. }
            | Self::Chunks { .. }
            | Self::Quota { .. }
            | Self::TableGet { .. }
            | Self::TableScan { .. }
            | Self::Flags { .. } => Feature::Base,
            Self::TableScanSlots { .. } | Self::SlotEntries { .. } => Feature::SlotMoves,
            Self::MovedKeyValues { .. }
            | Self::AccountMoveProgress { .. }
            | Self::BodiesMissing(..)
            | Self::Bodies(..) => Feature::AccountMoves,
            Self::Queue(query) => query.required_feature(),
            Self::AccessList { .. } | Self::SharedMailboxes { .. } => Feature::Sharing,
            Self::Annotations { .. } => Feature::Annotations,
            Self::AccountChanges { .. } => Feature::AccountChanges,
            Self::UidsByFlags { .. } | Self::MailboxesByPrefix { .. } => Feature::ShortReads,
            Self::Emails { .. }
            | Self::Threads { .. }
            | Self::EmailChanges { .. }
            | Self::MailboxListChanges { .. }
            | Self::ThreadIds { .. }
            | Self::UnindexedEmails { .. } => Feature::Emails,
            Self::Sieve { .. } => Feature::Sieve,
            Self::Adoption { query, .. } => query.required_feature(),
            Self::Contacts { query, .. } => query.required_feature(),
            Self::KeywordCandidates { .. } => Feature::KeywordSearch,
            Self::TableRange { .. } => Feature::TableRanges,
            Self::TableGetMany { .. } => Feature::TableBatchReads,
            Self::BodyRange { .. } => Feature::BodyRanges,
            Self::HasDelivery { .. } => Feature::DeliveryLookup,
            Self::CheckChunks { .. } => Feature::ColdTier,
            Self::Retention { .. } => Feature::KeptMail,
        }
    }
}

impl QueueQuery {
    /// Feature that the cluster must have before this query is sent.
    pub fn required_feature(&self) -> Feature {
        match self {
            Self::NextClaimTime | Self::Summary | Self::List { .. } | Self::Message(..) => {
                Feature::Queue
            }
            Self::LogIds(..) | Self::MessagesByLogId { .. } => Feature::QueueLogIds,
            Self::Undeliverable { .. } => Feature::Custody,
        }
    }
}

impl AccountAdminOperation {
    fn required_feature(&self) -> Feature {
        match self {
            Self::Create { .. } | Self::Delete | Self::SetQuota(..) => Feature::Base,
            Self::CreateWithRetention { .. } => Feature::KeptMail,
        }
    }
}

impl SharedTableOp {
    fn required_feature(&self) -> Feature {
        match self {
            Self::Put { .. } | Self::CompareAndPut { .. } | Self::Add { .. } | Self::Delete => {
                Feature::Base
            }
        }
    }
}

impl SlotMoveStep {
    fn required_feature(&self) -> Feature {
        match self {
            Self::Begin | Self::Fence | Self::Install(..) | Self::Open | Self::Drop => {
                Feature::SlotMoves
            }
        }
    }
}

impl MaildropLockAction {
    fn required_feature(&self) -> Feature {
        match self {
            Self::Take { .. } | Self::Renew { .. } | Self::Release => Feature::MaildropLocks,
        }
    }
}

impl DeliveryJobAction {
    fn required_feature(&self) -> Feature {
        match self {
            Self::Hold | Self::Unhold | Self::Retry | Self::Delete => Feature::Queue,
        }
    }
}

impl AdoptionChange {
    fn required_feature(&self) -> Feature {
        match self {
            Self::Claim { .. }
            | Self::OpenMailbox { .. }
            | Self::FinishMailbox(..)
            | Self::ResetMailbox(..)
            | Self::DeleteMailbox(..)
            | Self::RenameMailbox(..)
            | Self::Subscribe(..)
            | Self::SetAcl(..)
            | Self::AddMessages { .. }
            | Self::SetFlags(..)
            | Self::Expunge(..)
            | Self::SetUidls(..) => Feature::Adoption,
        }
    }
}

impl AdoptionQuery {
    fn required_feature(&self) -> Feature {
        match self {
            Self::Fence | Self::Maildrop | Self::Uidls(..) | Self::Origins(..) | Self::Acl(..) => {
                Feature::Adoption
            }
        }
    }
}

impl CardWrite {
    fn required_feature(&self) -> Feature {
        match self {
            Self::Create { .. } | Self::Update(..) | Self::Destroy(..) => Feature::Contacts,
        }
    }
}

impl ContactsQuery {
    fn required_feature(&self) -> Feature {
        match self {
            Self::Cards(..) | Self::Changes { .. } => Feature::Contacts,
        }
    }
}

impl AccountMoveStep {
    fn required_feature(&self) -> Feature {
        match self {
            Self::Begin
            | Self::StartCopyRound { .. }
            | Self::Install(..)
            | Self::InstallUploaded { .. }
            | Self::Fence
            | Self::Complete { .. }
            | Self::Open
            | Self::Drop
            | Self::Return
            | Self::Discard => Feature::AccountMoves,
        }
    }
}

impl From<FeatureDisabled> for CommandRefusal {
    fn from(disabled: FeatureDisabled) -> CommandRefusal {
        CommandRefusal::Limit(disabled.to_string())
    }
}
