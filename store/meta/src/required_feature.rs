//! Feature that each command and query requires.
//!
//! Every match lists all variants, so that a new one does not compile until it names its feature.

#![deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]

use mailrook_types::Feature;

use crate::{
    AliasTarget, Credential, CredentialScope, DirectoryEdit, MetaCommand, MetaQuery, NewAccount,
    PolicyChange, PolicyKind,
};

impl MetaCommand {
    /// Feature that the cluster must have before this command is sent.
    pub fn required_feature(&self) -> Feature {
        match self {
            Self::GrantClient { .. }
            | Self::SetShards(..)
            | Self::AddDomain(..)
            | Self::RemoveDomain(..)
            | Self::SetCatchAll { .. }
            | Self::RemoveAccount(..)
            | Self::RenameAccount { .. }
            | Self::SetEnabled { .. }
            | Self::SetQuota { .. }
            | Self::RemoveCredential { .. }
            | Self::AddAlias { .. }
            | Self::RemoveAlias { .. }
            | Self::PutSetting { .. }
            | Self::EndRemoval(..)
            | Self::AnnounceNode(..)
            | Self::JoinNode { .. }
            | Self::SetNodeDraining { .. }
            | Self::RemoveNode(..)
            | Self::AddJoinToken { .. }
            | Self::SetReplicas { .. }
            | Self::AddShards { .. }
            | Self::SetCopies(..)
            | Self::SetHealAfter { .. }
            | Self::RaiseFeatureLevel { .. }
            | Self::PutClusterCa { .. } => Feature::Base,
            Self::AddAccount(account) => account.required_feature(),
            Self::PutCredential { credential, .. } => credential.required_feature(),
            Self::RemoveLostNode(..) => Feature::LostNodes,
            Self::BeginCaRotation { .. } | Self::AdvanceCaRotation { .. } => Feature::CaRotation,
            Self::SkipIds { .. } => Feature::Recovery,
            Self::BeginSlotMove { .. }
            | Self::FinishSlotMove { .. }
            | Self::ForgetSlotMove { .. } => Feature::SlotMoves,
            Self::MoveAccounts { .. }
            | Self::ClaimMove { .. }
            | Self::SaveCopyProgress { .. }
            | Self::CommitMove { .. }
            | Self::AbandonMove { .. }
            | Self::EndMove { .. }
            | Self::PauseMove { .. } => Feature::AccountMoves,
            Self::AnnounceStorelessNode { .. } | Self::JoinStorelessNode { .. } => {
                Feature::StorelessNodes
            }
            Self::SetSecondFactor { .. } | Self::UseRecoveryCode { .. } => Feature::AppPasswords,
            Self::RevokeSessions(..) | Self::RecheckSessions(..) => Feature::Revocations,
            Self::RewindTime => Feature::TimeRewind,
            Self::PutSharedScript { .. } => Feature::Sieve,
            Self::PutBackend { .. }
            | Self::RemoveBackend(..)
            | Self::SetHome { .. }
            | Self::SetDomainBackend { .. }
            | Self::AddAccountWithHome { .. } => Feature::Backends,
            Self::ReplaceVerifier { .. } => Feature::ForeignPasswords,
            Self::ChangePolicies(changes) => {
                newest(changes.iter().map(PolicyChange::required_feature)).max(Feature::Policies)
            }
            Self::AddDomainAlias { .. }
            | Self::RenameDomain { .. }
            | Self::RenameAccountWithAlias { .. } => Feature::DomainAliases,
            Self::Transact { transactions, .. } => {
                let edits = transactions.iter().flat_map(|transaction| &transaction.0);
                newest(edits.map(DirectoryEdit::required_feature)).max(Feature::Transactions)
            }
            Self::CompareAndPutSetting { .. } => Feature::ConditionalSettings,
            Self::RenewCredential { .. } => Feature::PasswordRenewal,
            Self::ReplaceAccount { .. } => Feature::AccountReplacement,
            Self::ChangeQuota { .. } => Feature::QuotaChanges,
        }
    }
}

impl MetaQuery {
    /// Feature that the cluster must have before this query is sent.
    pub fn required_feature(&self) -> Feature {
        match self {
            Self::Resolve(..)
            | Self::Login(..)
            | Self::Account(..)
            | Self::AccountById(..)
            | Self::Domains { .. }
            | Self::Accounts { .. }
            | Self::Aliases { .. }
            | Self::Shards
            | Self::Setting(..)
            | Self::Removals { .. }
            | Self::Nodes { .. }
            | Self::Node(..)
            | Self::NodeById(..)
            | Self::Placement { .. }
            | Self::ClusterSettings
            | Self::SlotMap
            | Self::ClusterCa
            | Self::JoinTokens
            | Self::ClusterTrust
            | Self::IsJoinTokenValid { .. } => Feature::Base,
            Self::SlotMove => Feature::SlotMoves,
            Self::AccountMoves { .. } | Self::LastAccountMove(..) => Feature::AccountMoves,
            Self::SecondFactor(..) => Feature::AppPasswords,
            Self::Revocations { .. } => Feature::Revocations,
            Self::SharedScripts(..) => Feature::Sieve,
            Self::Backend(..) | Self::Backends { .. } => Feature::Backends,
            Self::NeedsPlaintextPasswords => Feature::ForeignPasswords,
            Self::Policies { .. } => Feature::Policies,
            Self::Domain(..) | Self::CanonicalAddress(..) | Self::TraversedAliases(..) => {
                Feature::DomainAliases
            }
            Self::AccountAliases(..) => Feature::AccountAliases,
            Self::PolicyChanges { .. } => Feature::PolicyLog,
        }
    }
}

impl DirectoryEdit {
    fn required_feature(&self) -> Feature {
        match self {
            Self::ExpectAccount { .. }
            | Self::ExpectPolicy { .. }
            | Self::RenameAccount { .. }
            | Self::SetEnabled { .. }
            | Self::SetStorageQuota { .. }
            | Self::RemoveCredential { .. }
            | Self::RenameAlias { .. } => Feature::Transactions,
            Self::ChangePolicy(change) => change.required_feature().max(Feature::Transactions),
            Self::AddAccount { account, .. } => account.required_feature(),
            Self::PutCredential { credential, .. } => credential.required_feature(),
            Self::AddAlias { targets, .. } | Self::SetTargets { targets, .. } => {
                newest(targets.iter().map(AliasTarget::required_feature))
            }
            Self::RemoveAlias { successor, .. } => {
                newest(successor.iter().map(AliasTarget::required_feature))
            }
        }
    }
}

impl PolicyChange {
    fn required_feature(&self) -> Feature {
        // Older nodes would store a legal hold, but not enforce it.
        match self.key.kind == PolicyKind::LEGAL_HOLD {
            true => Feature::KeptMail,
            false => Feature::Policies,
        }
    }
}

impl AliasTarget {
    fn required_feature(&self) -> Feature {
        match self {
            Self::Account(..) | Self::Address(..) => Feature::Transactions,
            Self::Remote(..) => Feature::ExtendedLdapSync,
        }
    }
}

impl NewAccount {
    fn required_feature(&self) -> Feature {
        newest(self.credential.iter().map(Credential::required_feature))
    }
}

impl Credential {
    fn required_feature(&self) -> Feature {
        let of_scopes = newest(self.scopes.iter().map(CredentialScope::required_feature));
        match self.is_inherited() || self.ldap_id().is_some() {
            true => of_scopes.max(Feature::ForeignPasswords),
            false => of_scopes,
        }
    }
}

impl CredentialScope {
    fn required_feature(&self) -> Feature {
        match self {
            Self::Imap | Self::Pop3 | Self::Smtp => Feature::Base,
            Self::Jmap | Self::Browser => Feature::AppPasswords,
        }
    }
}

fn newest(features: impl Iterator<Item = Feature>) -> Feature {
    features.max().unwrap_or(Feature::Base)
}
