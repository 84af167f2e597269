//! SETACL, DELETEACL, GETACL, LISTRIGHTS and MYRIGHTS (RFC 4314 §3).
//!
//! The owner always has all rights. `anyone` means all users in the owner's domain. As in Dovecot,
//! only the administrator can grant rights to `anyone`; otherwise one user could add mailboxes to
//! everyone's list.

use std::sync::Arc;

use mailrook_imap_proto::response::ImapResponseCode;
use mailrook_store_api::{
    ShareAudience, SharingOwners,
    shard::{AccountOperation, AclGrantee, MailboxRef},
};
use mailrook_types::{Address, Rights, RightsUpdate};

use crate::{
    command_result::{CommandError, CommandResult, TaggedResponse},
    session::ImapSession,
    shared_mailboxes::{MailboxTarget, VISIBILITY_RIGHTS, no_such_mailbox},
};

/// Identifiers that mean all users: `anyone` from RFC 4314 §2, and Dovecot's `authenticated`.
const ANYONE: [&str; 2] = ["anyone", "authenticated"];

/// User or group that an ACL identifier refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AclIdentifier {
    Owner,
    Other(AclGrantee),
}

pub(crate) async fn set(
    session: &mut ImapSession,
    mailbox: &str,
    identifier: &str,
    update: RightsUpdate,
    rights: Rights,
) -> CommandResult {
    let target = find_administered_mailbox(session, mailbox).await?;
    let subject = match resolve_identifier(session, &target, identifier).await? {
        AclIdentifier::Other(subject) => subject,
        // RFC 4314 §3.4: rights that a user always has are implied in every change.
        AclIdentifier::Owner if Rights::ALL.with_update(update, rights) == Rights::ALL => {
            return Ok(TaggedResponse::ok("SETACL completed"));
        }
        AclIdentifier::Owner => {
            let reply = TaggedResponse::no("the owner of a mailbox always has all rights");
            return Err(reply.with_code(ImapResponseCode::Cannot).into());
        }
    };
    let gives = update != RightsUpdate::Remove && !rights.is_empty();
    match subject {
        AclGrantee::Anyone if gives => {
            let reply =
                TaggedResponse::no("only the administrator can share a mailbox with all users");
            return Err(reply.with_code(ImapResponseCode::NoPerm).into());
        }
        AclGrantee::Account(user) if gives => {
            let context = Arc::clone(&session.context);
            let tables = context.shared_tables().ok_or_else(sharing_unavailable)?;
            if !SharingOwners::record_owner(tables, &ShareAudience::Account(user), target.owner)
                .await?
            {
                let reply =
                    TaggedResponse::no("too many accounts already share mailboxes with this user");
                return Err(reply.with_code(ImapResponseCode::Limit).into());
            }
        }
        _ => {}
    }
    change(session, target, subject, update, rights).await?;
    Ok(TaggedResponse::ok("SETACL completed"))
}

pub(crate) async fn delete(
    session: &mut ImapSession,
    mailbox: &str,
    identifier: &str,
) -> CommandResult {
    let target = find_administered_mailbox(session, mailbox).await?;
    match resolve_identifier(session, &target, identifier).await? {
        AclIdentifier::Owner => {
            let reply = TaggedResponse::no("the owner of a mailbox always has all rights");
            return Err(reply.with_code(ImapResponseCode::Cannot).into());
        }
        AclIdentifier::Other(subject) => {
            change(
                session,
                target,
                subject,
                RightsUpdate::Replace,
                Rights::NONE,
            )
            .await?;
        }
    }
    Ok(TaggedResponse::ok("DELETEACL completed"))
}

pub(crate) async fn get(session: &mut ImapSession, mailbox: &str) -> CommandResult {
    let target = find_administered_mailbox(session, mailbox).await?;
    let context = Arc::clone(&session.context);
    let list = context
        .store
        .access_list(target.owner, MailboxRef::Name(target.name.clone()));
    let list = list.await?.ok_or_else(no_such_mailbox)?;
    let mut entries = Vec::with_capacity(list.len() + 1);
    if let Some(owner) = context.directory.account_by_id(target.owner).await? {
        entries.push((owner.address.to_string(), Rights::ALL));
    }
    for entry in list {
        let name = match entry.grantee {
            AclGrantee::Anyone => Some(ANYONE[0].to_owned()),
            AclGrantee::Account(id) => {
                let account = context.directory.account_by_id(id).await?;
                account.map(|account| account.address.to_string())
            }
        };
        // Skip removed accounts, which have no name and cannot use their rights.
        entries.extend(name.map(|name| (name, entry.rights)));
    }
    let shown = target.client_name()?;
    let entries = entries
        .iter()
        .map(|(name, rights)| (name.as_str(), *rights));
    session.writer().acl(shown.as_str(), entries);
    Ok(TaggedResponse::ok("GETACL completed"))
}

pub(crate) async fn list_rights(
    session: &mut ImapSession,
    mailbox: &str,
    identifier: &str,
) -> CommandResult {
    let target = find_administered_mailbox(session, mailbox).await?;
    let (required, optional) = match resolve_identifier(session, &target, identifier).await? {
        AclIdentifier::Owner => (Rights::ALL, Rights::NONE),
        // Only the administrator can change the rights of `anyone`.
        AclIdentifier::Other(AclGrantee::Anyone) => (Rights::NONE, Rights::NONE),
        AclIdentifier::Other(AclGrantee::Account(_)) => (Rights::NONE, Rights::ALL),
    };
    let shown = target.client_name()?;
    let mut writer = session.writer();
    writer.list_rights(shown.as_str(), identifier, required, optional);
    Ok(TaggedResponse::ok("LISTRIGHTS completed"))
}

pub(crate) async fn my_rights(session: &mut ImapSession, mailbox: &str) -> CommandResult {
    let target = find_existing_mailbox(session, mailbox).await?;
    let store = Arc::clone(&session.context.store);
    let rights = target.rights(&*store).await?;
    if !rights.has_any(VISIBILITY_RIGHTS) {
        return Err(no_such_mailbox().into());
    }
    let shown = target.client_name()?;
    session.writer().my_rights(shown.as_str(), rights);
    Ok(TaggedResponse::ok("MYRIGHTS completed"))
}

/// Finds a mailbox whose ACL the user may read and change.
async fn find_administered_mailbox(
    session: &mut ImapSession,
    mailbox: &str,
) -> Result<MailboxTarget, CommandError> {
    let target = find_existing_mailbox(session, mailbox).await?;
    let store = Arc::clone(&session.context.store);
    target.require_rights(&*store, Rights::ADMINISTER).await?;
    Ok(target)
}

async fn find_existing_mailbox(
    session: &mut ImapSession,
    mailbox: &str,
) -> Result<MailboxTarget, CommandError> {
    session.require_sharing()?;
    match session.find_target(mailbox).await? {
        (target, Some(_)) => Ok(target),
        (_, None) => Err(no_such_mailbox().into()),
    }
}

async fn change(
    session: &mut ImapSession,
    target: MailboxTarget,
    subject: AclGrantee,
    update: RightsUpdate,
    rights: Rights,
) -> Result<(), CommandError> {
    let change = AccountOperation::SetAcl {
        mailbox: MailboxRef::Name(target.name),
        grantee: subject,
        update,
        rights,
    };
    let store = Arc::clone(&session.context.store);
    let account = session.account()?;
    account
        .apply_operation_to(&*store, target.owner, change)
        .await?;
    Ok(())
}

/// Resolves an ACL identifier: a full address, or a local part in the user's own domain.
async fn resolve_identifier(
    session: &mut ImapSession,
    target: &MailboxTarget,
    identifier: &str,
) -> Result<AclIdentifier, CommandError> {
    if ANYONE
        .iter()
        .any(|name| name.eq_ignore_ascii_case(identifier))
    {
        return Ok(AclIdentifier::Other(AclGrantee::Anyone));
    }
    if identifier.starts_with('-') {
        // RFC 4314 §2: negative rights are optional.
        let reply = TaggedResponse::no(
            "negative rights are not supported: remove the '-' from the identifier",
        );
        return Err(reply.with_code(ImapResponseCode::Cannot).into());
    }
    let address = match identifier.contains('@') {
        true => Address::parse(identifier),
        false => Address::parse(&format!("{identifier}@{}", session.account()?.domain())),
    };
    let directory = Arc::clone(&session.context.directory);
    let account = match address {
        Ok(address) => directory.account_by_address(&address).await?,
        Err(_) => None,
    };
    match account {
        Some(account) if account.id == target.owner => Ok(AclIdentifier::Owner),
        Some(account) => Ok(AclIdentifier::Other(AclGrantee::Account(account.id))),
        None => Err(TaggedResponse::no("no such user")
            .with_code(ImapResponseCode::NonExistent)
            .into()),
    }
}

fn sharing_unavailable() -> TaggedResponse {
    TaggedResponse::no("mailbox sharing is not available").with_code(ImapResponseCode::Cannot)
}
