//! GETQUOTA, GETQUOTAROOT and SETQUOTA (RFC 9208). An account with a limit has one quota root. The
//! user's own has an empty name; another user's is named after that user's mailbox prefix.
//!
//! An account without limits has none, as a QUOTA response must list a resource
//! (<https://www.rfc-editor.org/rfc/rfc9208#section-7>). Thunderbird disconnects after an empty list.

use std::sync::Arc;

use mailrook_imap_proto::response::{ImapResponseCode, QuotaResource};
use mailrook_types::{AccountId, Address, MailboxName, Rights};

use crate::{
    command_result::{CommandError, CommandResult, TaggedResponse},
    session::ImapSession,
    shared_mailboxes::{GuestAccess, OTHER_USERS, no_such_mailbox},
};

/// Name of the user's quota root.
const ROOT: &str = "";

/// Unit of STORAGE: 1,024 bytes (RFC 9208 §5).
const STORAGE_UNIT: u64 = 1024;

pub(crate) async fn get(session: &mut ImapSession, root: &str) -> CommandResult {
    session.account()?;
    let no_root =
        || TaggedResponse::no("no such quota root").with_code(ImapResponseCode::NonExistent);
    let owner = owner_of(session, root).await?.ok_or_else(no_root)?;
    let resources = resources(session, owner).await?.ok_or_else(no_root)?;
    session.writer().quota(root, &resources);
    Ok(TaggedResponse::ok("GETQUOTA completed"))
}

pub(crate) async fn get_root(session: &mut ImapSession, mailbox: &str) -> CommandResult {
    session.account()?;
    MailboxName::parse(mailbox).map_err(|_| no_such_mailbox())?;
    let (target, status) = session.find_target(mailbox).await?;
    status.ok_or_else(no_such_mailbox)?;
    let store = Arc::clone(&session.context.store);
    // RFC 9208 §4.1.3
    target.require_rights(&*store, Rights::READ).await?;
    let root = target.guest.as_ref().map_or(ROOT, GuestAccess::quota_root);
    let shown = target.internal_name()?;
    let resources = resources(session, target.owner).await?;
    session.writer().quota_root(shown.as_str(), resources.is_some().then_some(root).as_slice());
    if let Some(resources) = resources {
        session.writer().quota(root, &resources);
    }
    Ok(TaggedResponse::ok("GETQUOTAROOT completed"))
}

/// Refuses SETQUOTA, as only the administrator sets quotas.
pub(crate) fn set(session: &mut ImapSession) -> CommandResult {
    session.account()?;
    Err(TaggedResponse::no("quotas are set by the administrator")
        .with_code(ImapResponseCode::NoPerm)
        .into())
}

/// Finds the owner of a quota root that the user may query: the user, or an account that
/// shares a mailbox with the user.
async fn owner_of(
    session: &mut ImapSession,
    root: &str,
) -> Result<Option<AccountId>, CommandError> {
    let own = session.account()?.id;
    if root == ROOT {
        return Ok(Some(own));
    }
    let address = root.strip_prefix(OTHER_USERS).map(Address::parse);
    let Some(Ok(address)) = address else {
        return Ok(None);
    };
    let directory = Arc::clone(&session.context.directory);
    let Some(owner) = directory.account_by_address(&address).await? else {
        return Ok(None);
    };
    let shared = session.list_shared_by(&owner).await?;
    let readable = shared.iter().any(|one| one.rights.contains(Rights::READ));
    Ok(readable.then_some(owner.id))
}

/// Returns the resources that have a limit, if there are any.
async fn resources(
    session: &mut ImapSession,
    account: AccountId,
) -> Result<Option<Vec<QuotaResource<'static>>>, CommandError> {
    let store = Arc::clone(&session.context.store);
    let usage = store.quota(account).await?.unwrap_or_default();
    let storage = usage.limit.storage_bytes.map(|limit| QuotaResource {
        name: "STORAGE",
        usage: usage.storage_bytes.div_ceil(STORAGE_UNIT),
        limit: limit / STORAGE_UNIT,
    });
    let messages = usage.limit.messages.map(|limit| QuotaResource {
        name: "MESSAGE",
        usage: usage.messages,
        limit,
    });
    Ok(Some(Vec::from_iter(storage.into_iter().chain(messages))).filter(|it| !it.is_empty()))
}
