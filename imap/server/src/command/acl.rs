//! SETACL, DELETEACL, GETACL, LISTRIGHTS and MYRIGHTS (RFC 4314 §3).
//!
//! The owner always has all rights. `anyone` means all users in the owner's domain, and a group is
//! named by the address of its alias. A grant to either adds mailboxes to many users' lists, so, as
//! in Dovecot, users may make one only if the site allows it, and then only within their domain.
//!
//! A share of the whole account appears in the ACL of every mailbox, as rights that the grantee
//! always has.

use std::sync::Arc;

use mailrook_imap_proto::response::ImapResponseCode;
use mailrook_sharing::{
    ShareAudience, SharingOwners,
    delegation::{AccountShares, address_of, record_acl_group},
};
use mailrook_store_api::{
    meta::PolicySubject,
    shard::{AccountOperation, AclGrantee, MailboxRef},
};
use mailrook_types::{Address, Domain, Rights, RightsUpdate};

use crate::{
    command_result::{CommandError, CommandResult, TaggedResponse},
    session::ImapSession,
    shared_mailboxes::{MailboxTarget, VISIBILITY_RIGHTS, no_such_mailbox},
};

/// Identifiers that mean all users: `anyone` from RFC 4314 §2, and Dovecot's `authenticated`.
const ANYONE: [&str; 2] = ["anyone", "authenticated"];

/// Marks a group's identifier in Dovecot, and by default in SOGo.
const GROUP_PREFIX: &str = "$";

/// User or group that an ACL identifier refers to.
enum AclIdentifier {
    Owner,
    Other {
        /// `None` for a group that is in none of the account's ACLs.
        grantee: Option<AclGrantee>,
        /// Rights from a share of the whole account.
        always: Rights,
        /// `None` if only the administrator can grant it rights.
        grantable: Option<Grantable>,
    },
}

/// Those to whom the user may grant rights.
enum Grantable {
    Users(ShareAudience),
    Group(Address),
}

pub(crate) async fn set(
    session: &mut ImapSession,
    mailbox: &str,
    identifier: &str,
    update: RightsUpdate,
    rights: Rights,
) -> CommandResult {
    let target = find_administered_mailbox(session, mailbox).await?;
    let (mut subject, grantable) = match resolve_identifier(session, &target, identifier).await? {
        AclIdentifier::Other { always, .. }
            if !always.with_update(update, rights).contains(always) =>
        {
            return Err(granted_for_the_account(always).into());
        }
        AclIdentifier::Other { grantee, grantable, .. } => (grantee, grantable),
        // RFC 4314 §3.4: rights that a user always has are implied in every change.
        AclIdentifier::Owner if Rights::ALL.with_update(update, rights) == Rights::ALL => {
            return Ok(TaggedResponse::ok("SETACL completed"));
        }
        AclIdentifier::Owner => {
            let reply = TaggedResponse::no("the owner of a mailbox always has all rights");
            return Err(reply.with_code(ImapResponseCode::Cannot).into());
        }
    };
    let context = Arc::clone(&session.context);
    match grantable {
        _ if update == RightsUpdate::Remove || rights.is_empty() => {}
        None => return Err(administrator_only(session)),
        Some(Grantable::Users(audience)) => {
            let tables = context.shared_tables().ok_or_else(sharing_unavailable)?;
            if !SharingOwners::record_owner(tables, &audience, target.owner).await? {
                let reply = TaggedResponse::no(format!(
                    "too many accounts already share mailboxes with {}",
                    if subject == Some(AclGrantee::Anyone) { "all users" } else { "this user" }
                ));
                return Err(reply.with_code(ImapResponseCode::Limit).into());
            }
        }
        Some(Grantable::Group(_)) if subject.is_some() => {}
        Some(Grantable::Group(group)) => {
            let recorded = record_acl_group(&*context.directory, target.owner, &group).await?;
            subject = Some(recorded.map_err(|refusal| TaggedResponse::no(refusal.to_string()))?);
        }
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
        // SOGo does not find a group's rights without the prefix, and clears them at the next save.
        let is_prefixed =
            matches!(subject, PolicySubject::Alias(_)) && context.reloaded.lock().share_with_groups;
        let prefix = if is_prefixed { GROUP_PREFIX } else { "" };
        entries.extend(address.map(|address| (format!("{prefix}{address}"), rights)));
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
        AclIdentifier::Other { grantable: Some(_), always, .. } => {
            (always, Rights::ALL.with_update(RightsUpdate::Remove, always))
        }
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
    session.account()?;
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

/// Resolves an ACL identifier: a full address, or a local part in the user's own domain. Unless the
/// user may share with a group, it is known only if the account has been shared with it, so that
/// users cannot probe for aliases.
async fn resolve_identifier(
    session: &mut ImapSession,
    target: &MailboxTarget,
    identifier: &str,
) -> Result<AclIdentifier, CommandError> {
    let open_domain = open_domain(session, target).await?;
    if ANYONE.iter().any(|name| name.eq_ignore_ascii_case(identifier)) {
        return Ok(AclIdentifier::Other {
            grantee: Some(AclGrantee::Anyone),
            always: Rights::NONE,
            grantable: open_domain.map(ShareAudience::Domain).map(Grantable::Users),
        });
    }
    if identifier.starts_with('-') {
        // RFC 4314 §2: negative rights are optional.
        let reply = TaggedResponse::no(
            "negative rights are not supported: remove the '-' from the identifier",
        );
        return Err(reply.with_code(ImapResponseCode::Cannot).into());
    }
    let directory = Arc::clone(&session.context.directory);
    // For a group that is already listed, SOGo 5.8 leaves its own mark behind the prefix.
    let unmarked = identifier.strip_prefix("$@").map(|name| format!("{GROUP_PREFIX}{name}"));
    let identifier = unmarked.as_deref().unwrap_or(identifier);
    let mut address = parse_identifier(session, identifier).await?;
    let account = directory.account_by_address(&address).await?;
    let account = account.map(|account| account.id);
    // An account's address can begin with the prefix too.
    let group_name = identifier.strip_prefix(GROUP_PREFIX).filter(|_| account.is_none());
    if let Some(name) = group_name {
        address = parse_identifier(session, name).await?;
    }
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
    let is_open = open_domain.as_ref() == Some(&address.domain);
    let grantable = match account {
        Some(user) => Some(Grantable::Users(ShareAudience::Account(user))),
        None if is_open => {
            let mut aliases = directory.traversed_aliases(&address).await?.into_iter();
            aliases.find(|alias| alias.to_lowercase() == address).map(Grantable::Group)
        }
        None => None,
    };
    match (account.map(AclGrantee::Account).or(group), always, grantable) {
        (None, None, None) if group_name.is_some() && !is_open => Err(administrator_only(session)),
        (None, None, None) => Err(no_such_user().into()),
        (grantee, always, grantable) => {
            Ok(AclIdentifier::Other { grantee, always: always.unwrap_or_default(), grantable })
        }
    }
}

/// Returns the canonical address, in lower case.
async fn parse_identifier(session: &mut ImapSession, name: &str) -> Result<Address, CommandError> {
    let address = match name.contains('@') {
        true => Address::parse(name),
        false => Address::parse(&format!("{name}@{}", session.own_record().await?.address.domain)),
    };
    let address = address.map_err(|_| no_such_user())?.to_lowercase();
    let directory = Arc::clone(&session.context.directory);
    Ok(directory.canonical_address(&address).await?)
}

/// Returns the domain with whose groups, and all of whose users, the user may share the mailbox.
/// It is both the user's and the owner's.
async fn open_domain(
    session: &mut ImapSession,
    target: &MailboxTarget,
) -> Result<Option<Domain>, CommandError> {
    let context = Arc::clone(&session.context);
    let is_enabled = context.reloaded.lock().share_with_groups;
    if !is_enabled {
        return Ok(None);
    }
    let user = session.own_record().await?;
    let owner = context.directory.account_by_id(target.owner).await?;
    Ok(owner.map(|owner| owner.address.domain).filter(|domain| *domain == user.address.domain))
}

fn administrator_only(session: &ImapSession) -> CommandError {
    let whom = match session.context.reloaded.lock().share_with_groups {
        true => "a group, or all users, of another domain",
        false => "a group or with all users",
    };
    let reply =
        TaggedResponse::no(format!("only the administrator can share a mailbox with {whom}"));
    reply.with_code(ImapResponseCode::NoPerm).into()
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
