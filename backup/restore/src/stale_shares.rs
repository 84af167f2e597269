//! Revocation of a restored shard's mailbox shares after a gap in its log.
//!
//! After a gap, mail and mailboxes are replayed, but changes of ACLs are not. A share may thus have
//! been revoked before the mail arrived, or be inherited by a mailbox that was private.

use mailrook_admin_api::ShareGrantee;
use mailrook_kv::StateView;
use mailrook_store_api::{
    meta::{AccountRecord, PolicySubject, meta_query},
    shard::{AccountOperation, AclEntry, AclGrantee, MailboxRef},
};
use mailrook_types::{Rights, RightsUpdate};

use super::{
    account_state::{AccountState, DirectoryState},
    error::RestoreError,
    losses::Losses,
    offline_commands::{OfflineOperations, run},
    shares::{past_grants, share_command},
};

/// Revokes the shares of an account's mailboxes, and lists the commands that grant them again.
pub(super) fn revoke_shares(
    view: &mut StateView<'_>,
    time_ms: i64,
    operations: &mut OfflineOperations,
    directory: &DirectoryState<'_>,
    record: &AccountRecord,
    losses: &mut Losses,
) -> Result<(), RestoreError> {
    let grants = past_grants(directory, record.id)?;
    let mailboxes = AccountState::of_view(&*view, record.id).mailboxes()?;
    for info in mailboxes.mailboxes {
        let acl = AccountState::of_view(&*view, record.id).acl(info.status.id)?;
        for AclEntry { grantee, rights } in acl {
            let revoke = AccountOperation::SetAcl {
                mailbox: MailboxRef::Id(info.status.id),
                grantee,
                update: RightsUpdate::Replace,
                rights: Rights::NONE,
            };
            run(view, time_ms, operations.command(record.id, revoke))?
                .map_err(|refusal| RestoreError::Failed(refusal.to_string()))?;
            let named = match grants.subject_of(grantee) {
                Some(PolicySubject::Account(id)) => directory
                    .read(meta_query::account_by_id(id))?
                    .map(|user| ShareGrantee::User(user.address)),
                Some(PolicySubject::Alias(group)) => Some(ShareGrantee::User(group)),
                _ => (grantee == AclGrantee::Anyone).then_some(ShareGrantee::Anyone),
            };
            if let Some(named) = named {
                let command = share_command(&record.address, &named, rights, info.name.as_str());
                let loss = format!("a share that may have been revoked; to grant it: {command}");
                losses.add(&record.address, loss);
            }
        }
    }
    Ok(())
}
