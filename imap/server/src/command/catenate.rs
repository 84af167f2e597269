//! CATENATE (RFC 4469): builds a message from parts of stored messages, so that the client need not
//! upload them again.

use std::sync::Arc;

use mailrook_imap_proto::{command::MessageUrl, response::ImapResponseCode};
use mailrook_read_ahead::BodyReadAhead;
use mailrook_types::{AccountId, MailboxId, MailboxName, Rights, UidSet};

use super::{
    append::AppendInProgress,
    fetch::{FetchedMessage, SectionBytes},
};
use crate::{
    command_result::{CommandError, TaggedResponse},
    session::ImapSession,
};

/// Appends the data that a URL refers to, as FETCH would return it.
pub(super) async fn append_url(
    session: &mut ImapSession,
    append: &mut AppendInProgress,
    url: &str,
) -> Result<(), CommandError> {
    let bad_url = || {
        let reply = TaggedResponse::no(
            "the URL does not refer to a message or message part on this server",
        );
        CommandError::from(reply.with_code(ImapResponseCode::BadUrl(url.to_owned())))
    };
    let parsed = MessageUrl::parse(url).ok_or_else(bad_url)?;
    let found = mailbox_of(session, &parsed).await?;
    let (account, mailbox) = found.ok_or_else(bad_url)?;
    let context = Arc::clone(&session.context);
    let uids = UidSet::from_range(parsed.uid..=parsed.uid);
    let found = context.store.details(account, mailbox, uids, 1).await?;
    let detail = found.unwrap_or_default().pop().ok_or_else(bad_url)?;
    let read_ahead = BodyReadAhead::default();
    let mut message = FetchedMessage::new(&context, &read_ahead, account, &detail);
    match message.octets(&parsed.section, parsed.partial).await? {
        None => Err(bad_url()),
        Some(SectionBytes::Generated(bytes)) => {
            append.announce(bytes.len() as u64)?;
            Ok(append.push(&bytes).await?)
        }
        Some(SectionBytes::Stored(span)) => {
            append.announce(span.len())?;
            message.plan_span(span);
            let mut at = 0;
            while at < span.len() {
                let piece = message.piece(span, at).await?;
                at += piece.len() as u64;
                append.push(&piece).await?;
            }
            Ok(())
        }
    }
}

/// Finds the mailbox that a URL refers to, and its owner; `None` if the mailbox does not exist or
/// its UIDVALIDITY differs.
async fn mailbox_of(
    session: &mut ImapSession,
    url: &MessageUrl,
) -> Result<Option<(AccountId, MailboxId)>, CommandError> {
    let (account, id, uid_validity) = match url.mailbox.clone() {
        Some(mut name) => {
            match session.translate_name(&mut name).await {
                Ok(()) if MailboxName::parse(&name).is_ok() => {}
                Err(error @ CommandError::Store(_)) => return Err(error),
                _ => return Ok(None),
            }
            let (target, status) = session.find_target(&name).await?;
            let rights = target.rights(&*session.context.store).await?;
            match status {
                Some(status) if rights.contains(Rights::READ) => {
                    (target.owner, status.id, status.uid_validity)
                }
                _ => return Ok(None),
            }
        }
        // RFC 4469 §3: URLs are relative to the selected mailbox.
        None => {
            // Uploading the earlier pieces may have taken a long time, so recheck the rights.
            session.refresh_rights().await?;
            match &session.selected {
                Some(selected) => (selected.account, selected.id, selected.uid_validity),
                None => return Ok(None),
            }
        }
    };
    let is_match = url.uid_validity.is_none_or(|wanted| wanted.get() == uid_validity.get());
    Ok(is_match.then_some((account, id)))
}
