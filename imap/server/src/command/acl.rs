//! SETACL, DELETEACL, GETACL, LISTRIGHTS and MYRIGHTS (RFC 4314 §3).
//!
//! The owner always has all rights. `anyone` means all users in the owner's domain. As in Dovecot,
//! only the administrator can grant rights to `anyone`; otherwise one user could add mailboxes to
//! everyone's list. The same holds for groups, whose identifier is the address of their alias.
//!
//! A share of the whole account appears in the ACL of every mailbox, as rights that the grantee
//! always has.

use std::sync::Arc;

use mailrook_imap_proto::response::ImapResponseCode;
use mailrook_sharing::{
    ShareAudience, SharingOwners,
    delegation::{AccountShares, address_of},
};
use mailrook_store_api::{
    meta::PolicySubject,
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
    Other {
        /// `None` for a group that is in none of the account's ACLs.
        grantee: Option<AclGrantee>,
        /// Rights from a share of the whole account.
        always: Rights,
    },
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
        AclIdentifier::Other { always, .. }
            if !always.with_update(update, rights).contains(always) =>
        {
            return Err(granted_for_the_account(always).into());
        }
        AclIdentifier::Other { grantee, .. } => grantee,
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
        Some(AclGrantee::Anyone) if gives => {
            let reply =
                TaggedResponse::no("only the administrator can share a mailbox with all users");
            return Err(reply.with_code(ImapResponseCode::NoPerm).into());
        }
        Some(AclGrantee::Group(_)) | None if gives => {
            let reply =
                TaggedResponse::no("only the administrator can share a mailbox with a group");
            return Err(reply.with_code(ImapResponseCode::NoPerm).into());
        }
        Some(AclGrantee::Account(user)) if gives => {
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
    if let Some(subject) = subject {
        change(session, target, subject, update, rights).await?;
    }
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
        AclIdentifier::Other { always, .. } if !always.is_empty() => {
            return Err(granted_for_the_account(always).into());
        }
        AclIdentifier::Other { grantee: None, .. } => {}
        AclIdentifier::Other { grantee: Some(subject), .. } => {
            change(session, target, subject, RightsUpdate::Replace, Rights::NONE).await?;
        }
    }
    Ok(TaggedResponse::ok("DELETEACL completed"))
}

pub(crate) async fn get(session: &mut ImapSession, mailbox: &str) -> CommandResult {
    let target = find_administered_mailbox(session, mailbox).await?;
    let context = Arc::clone(&session.context);
    let list = context.store.access_list(target.owner, MailboxRef::Name(target.name.clone()));
    let list = list.await?.ok_or_else(no_such_mailbox)?;
    let mut entries = Vec::with_capacity(list.len() + 1);
    if let Some(owner) = context.directory.account_by_id(target.owner).await? {
        entries.push((owner.address.to_string(), Rights::ALL));
    }
    let shares = AccountShares::read(&*context.directory, target.owner).await?;
    let mut granted = shares.whole.clone();
    let mut anyone = None;
    for entry in list {
        if entry.grantee == AclGrantee::Anyone {
            anyone = Some((ANYONE[0].to_owned(), entry.rights));
        }
        // Removed groups and accounts are skipped: they have no name and cannot use their rights.
        let Some(subject) = shares.subject_of(entry.grantee) else {
            continue;
        };
        match granted.iter_mut().find(|(known, _)| *known == subject) {
            Some((_, rights)) => *rights |= entry.rights,
            None => granted.push((subject, entry.rights)),
        }
    }
    for (subject, rights) in granted {
        let address = address_of(&*context.directory, &subject).await?;
        entries.extend(address.map(|address| (address.to_string(), rights)));
    }
    entries.extend(anyone);
    let shown = target.internal_name()?;
    let entries = entries.iter().map(|(name, rights)| (name.as_str(), *rights));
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
        AclIdentifier::Other { grantee: Some(AclGrantee::Account(_)), always } => {
            (always, Rights::ALL.with_update(RightsUpdate::Remove, always))
        }
        // Only the administrator can grant rights to `anyone` and to groups.
        AclIdentifier::Other { always, .. } => (always, Rights::NONE),
    };
    let shown = target.internal_name()?;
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
    let shown = target.internal_name()?;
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
    account.apply_operation_to(&*store, target.owner, change).await?;
    Ok(())
}

/// Resolves an ACL identifier: a full address, or a local part in the user's own domain. Only groups
/// with which the account has been shared are known, so that users cannot probe for aliases.
async fn resolve_identifier(
    session: &mut ImapSession,
    target: &MailboxTarget,
    identifier: &str,
) -> Result<AclIdentifier, CommandError> {
    if ANYONE.iter().any(|name| name.eq_ignore_ascii_case(identifier)) {
        return Ok(AclIdentifier::Other {
            grantee: Some(AclGrantee::Anyone),
            always: Rights::NONE,
        });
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
        false => {
            let user = session.own_record().await?;
            Address::parse(&format!("{identifier}@{}", user.address.domain))
        }
    };
    let directory = Arc::clone(&session.context.directory);
    let address = address.map_err(|_| no_such_user())?.to_lowercase();
    let address = directory.canonical_address(&address).await?;
    let account = directory.account_by_address(&address).await?;
    let account = account.map(|account| account.id);
    if account == Some(target.owner) {
        return Ok(AclIdentifier::Owner);
    }
    let shares = AccountShares::read(&*directory, target.owner).await?;
    let always = shares.whole.iter().find_map(|(subject, rights)| {
        let is_meant = match subject {
            PolicySubject::Account(id) => account == Some(*id),
            PolicySubject::Alias(group) => group.to_lowercase() == address,
            PolicySubject::Site | PolicySubject::Domain(_) => false,
        };
        is_meant.then_some(*rights)
    });
    let group = shares.groups.iter().find_map(|(id, group)| {
        (group.to_lowercase() == address).then_some(AclGrantee::Group(*id))
    });
    match (account.map(AclGrantee::Account).or(group), always) {
        (None, None) => Err(no_such_user().into()),
        (grantee, always) => {
            Ok(AclIdentifier::Other { grantee, always: always.unwrap_or_default() })
        }
    }
}

fn no_such_user() -> TaggedResponse {
    TaggedResponse::no("no such user").with_code(ImapResponseCode::NonExistent)
}

fn granted_for_the_account(always: Rights) -> TaggedResponse {
    TaggedResponse::no(format!(
        "the administrator has granted the rights {always} to all mailboxes of this account; they \
         cannot be removed here"
    ))
    .with_code(ImapResponseCode::Cannot)
}

fn sharing_unavailable() -> TaggedResponse {
    TaggedResponse::no("mailbox sharing is not available").with_code(ImapResponseCode::Cannot)
}
