//! Feature that each command and query requires.
//!
//! Every table lists all variants, so that a new one does not compile until it names its feature.

use mailrook_types::{Feature, required_features};

use crate::{AliasTarget, Credential, CredentialScope, DirectoryEdit, MetaCommand, MetaQuery};

required_features! {
    MetaCommand {
        GrantClient SetShards AddDomain RemoveDomain SetCatchAll RemoveAccount RenameAccount
        SetEnabled SetQuota RemoveCredential AddAlias RemoveAlias PutSetting EndRemoval AnnounceNode
        JoinNode SetNodeDraining RemoveNode AddJoinToken SetReplicas AddShards SetCopies
        SetHealAfter RaiseFeatureLevel PutClusterCa RemoveLostNode BeginCaRotation AdvanceCaRotation
        SkipIds BeginSlotMove FinishSlotMove ForgetSlotMove MoveAccounts ClaimMove SaveCopyProgress
        CommitMove AbandonMove EndMove PauseMove AnnounceStorelessNode JoinStorelessNode
        SetSecondFactor UseRecoveryCode RevokeSessions RecheckSessions RewindTime PutSharedScript
        PutBackend RemoveBackend SetHome SetDomainBackend AddAccountWithHome ReplaceVerifier
        ChangePolicies AddDomainAlias RenameDomain RenameAccountWithAlias CompareAndPutSetting
        RenewCredential ReplaceAccount ChangeQuota;
        Self::AddAccount(account) => credential_feature(&account.credential),
        Self::PutCredential { credential, .. } => credential_feature([credential]),
        Self::Transact { transactions, .. } => {
            let edits = transactions.iter().flat_map(|transaction| &transaction.0);
            Feature::newest(edits.map(DirectoryEdit::required_feature))
        },
    }
    MetaQuery {
        Resolve Login Account AccountById Domains Accounts Aliases Shards Setting Removals Nodes
        Node NodeById Placement ClusterSettings SlotMap ClusterCa JoinTokens ClusterTrust
        IsJoinTokenValid SlotMove AccountMoves LastAccountMove SecondFactor Revocations
        SharedScripts Backend Backends NeedsPlaintextPasswords Policies Domain CanonicalAddress
        TraversedAliases AccountAliases PolicyChanges;
    }
    DirectoryEdit {
        ExpectAccount ExpectPolicy RenameAccount SetEnabled SetStorageQuota RemoveCredential
        RenameAlias ChangePolicy;
        Self::AddAccount { account, .. } => credential_feature(&account.credential),
        Self::PutCredential { credential, .. } => credential_feature([credential]),
        Self::AddAlias { targets, .. } | Self::SetTargets { targets, .. } => {
            Feature::newest(targets.iter().map(AliasTarget::required_feature))
        },
        Self::RemoveAlias { successor, .. } => {
            Feature::newest(successor.iter().map(AliasTarget::required_feature))
        },
    }
    AliasTarget { Account Address Remote; }
    CredentialScope { Imap Pop3 Smtp Jmap Browser; }
}

fn credential_feature<'a>(credentials: impl IntoIterator<Item = &'a Credential>) -> Feature {
    let scopes = credentials.into_iter().flat_map(|credential| credential.scopes.iter());
    Feature::newest(scopes.map(CredentialScope::required_feature))
}
