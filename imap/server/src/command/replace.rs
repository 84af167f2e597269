//! Removal of the message that REPLACE (RFC 8508) replaces.
//!
//! Within an account, the store appends and removes atomically. Between accounts the new message is
//! appended first, so that a failure cannot lose both. If the old message then cannot be removed,
//! the client gets a temporary failure, and its retry does not append a duplicate.

use std::{sync::Arc, time::Duration};

use mailrook_imap_proto::{command::ReplacedMessage, response::ImapResponseCode};
use mailrook_store_api::{
    AppendRequest, Mailstore, MessageLocation,
    shard::{AppendResult, MailboxRef, account_operation},
};
use mailrook_types::{AccountId, BlobHash, Flags, MailboxName, ModSeq, UidSet};
use tokio::time::Instant;

use super::{expunge::read_only_reply, uid_required};
use crate::{
    command_result::{CommandError, MAILBOX_GONE, TaggedResponse},
    session::ImapSession,
    shared_mailboxes::{MailboxTarget, REMOVAL_RIGHTS, require_rights},
};

/// Time for which a REPLACE whose old message could not be removed can be resumed. Clients retry
/// soon after a temporary failure.
const UNFINISHED_KEPT: Duration = Duration::from_secs(600);

/// REPLACE whose new message was appended, but whose old one still exists.
pub(crate) struct UnfinishedReplacement {
    request: ReplacementRequest,
    appended: AppendResult,
    since: Instant,
}

/// Identifies a REPLACE, so that a retry can be recognised.
#[derive(PartialEq, Eq)]
pub(super) struct ReplacementRequest {
    replaced: (AccountId, MessageLocation),
    to: (AccountId, MailboxName),
    messages: Vec<(BlobHash, Flags)>,
}

/// Finds the message to be replaced.
pub(super) fn locate_replaced(
    session: &mut ImapSession,
    replaced: &ReplacedMessage,
) -> Result<MessageLocation, TaggedResponse> {
    let uid_only = session.enabled.uid_only;
    let selected = session.selected()?;
    if selected.read_only {
        return Err(read_only_reply());
    }
    require_rights(selected.rights, REMOVAL_RIGHTS)?;
    if uid_only && !replaced.by_uid {
        return Err(uid_required());
    }
    let uids = selected.resolve(&replaced.set, replaced.by_uid)?;
    match uids.difference(&selected.unreported_expunges).first() {
        Some(uid) => Ok(MessageLocation { mailbox: selected.id, uid }),
        None => Err(message_gone()),
    }
}

/// Response for a message that has been expunged (RFC 5530 §3).
fn message_gone() -> TaggedResponse {
    TaggedResponse::no("the message has been expunged").with_code(ImapResponseCode::ExpungeIssued)
}

/// Appends a message, then removes the one that it replaces. The returned MODSEQ is that of the
/// removal; the flag is false if an earlier attempt had appended the message.
pub(super) async fn append_then_remove(
    session: &mut ImapSession,
    replaced: MessageLocation,
    to: &MailboxTarget,
    append: AppendRequest,
) -> Result<(AppendResult, bool), CommandError> {
    let store = Arc::clone(&session.context.store);
    let from = session.selected()?.account;
    let request = ReplacementRequest {
        replaced: (from, replaced),
        to: (to.owner, to.name.clone()),
        messages: append
            .messages
            .iter()
            .map(|(message, flags, _)| (message.hash(), flags.clone()))
            .collect(),
    };
    let uids = UidSet::from_range(replaced.uid..=replaced.uid);
    let (appended, is_new) = match appended_before(session, &*store, &request).await? {
        Some(appended) => (appended, false),
        None => {
            let existing = store.index(from, replaced.mailbox, uids.clone(), 1).await?;
            if existing.ok_or(MAILBOX_GONE)?.is_empty() {
                return Err(message_gone().into());
            }
            let append = session.account()?.append_to(&*store, to.owner, None, append);
            (append.await?, true)
        }
    };
    match remove(session, replaced, uids).await {
        Ok(modseq) => Ok((AppendResult { modseq, ..appended }, is_new)),
        Err(failure) => {
            session.account()?.unfinished_replacement =
                Some(Box::new(UnfinishedReplacement { request, appended, since: Instant::now() }));
            Err(failure)
        }
    }
}

async fn remove(
    session: &mut ImapSession,
    replaced: MessageLocation,
    uids: UidSet,
) -> Result<ModSeq, CommandError> {
    let mailbox = replaced.mailbox;
    let removal = account_operation::remove(mailbox, uids);
    Ok(session.apply_to_selected(removal).await?.modseq)
}

/// Finds the message appended by an earlier attempt, if it still exists in the same mailbox.
async fn appended_before(
    session: &mut ImapSession,
    store: &dyn Mailstore,
    request: &ReplacementRequest,
) -> Result<Option<AppendResult>, CommandError> {
    let account = session.account()?;
    let known = account
        .unfinished_replacement
        .take_if(|known| known.request == *request || known.since.elapsed() >= UNFINISHED_KEPT);
    let Some(known) = known.filter(|known| known.since.elapsed() < UNFINISHED_KEPT) else {
        return Ok(None);
    };
    let (owner, name) = &request.to;
    let found = store
        .status(*owner, MailboxRef::Name(name.clone()))
        .await?
        .filter(|status| status.id == known.appended.mailbox);
    let Some(status) = found else {
        return Ok(None);
    };
    let uids = store.uids(*owner, status.id).await?.unwrap_or_default();
    let is_there = known.appended.uids.difference(&uids).is_empty();
    Ok(is_there.then_some(known.appended))
}
