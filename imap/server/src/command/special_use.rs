//! The `/private/specialuse` annotation, which exposes a mailbox's special-use attribute
//! (RFC 6154 §4).

use std::sync::Arc;

use mailrook_imap_proto::response::ImapResponseCode;
use mailrook_limits::special_use::SpecialUseChange;
use mailrook_store_api::shard::{AccountOperation, Annotation, MailboxInfo, SERVER_MAILBOX_ID};
use mailrook_types::{AccountId, MailboxId, MailboxName, ModSeq, SpecialUse};

use crate::{
    command_result::{CommandError, TaggedResponse},
    session::ImapSession,
};

pub(super) const ENTRY: &str = "/private/specialuse";

/// Adds the mailbox's special-use attribute to its annotations.
pub(super) fn set_annotation(annotations: &mut Vec<Annotation>, mailbox: &MailboxInfo) {
    annotations.retain(|annotation| annotation.entry != ENTRY);
    annotations.extend(mailbox.special_use.map(|special_use| Annotation {
        mailbox: mailbox.status.id,
        entry: ENTRY.to_owned(),
        modseq: ModSeq::ZERO,
        value: special_use.attribute().as_bytes().to_vec(),
    }));
}

/// Builds the operation for a SETMETADATA value. All checks happen here, so that a refused command
/// changes no other annotation either.
pub(super) async fn operation(
    session: &mut ImapSession,
    account: AccountId,
    mailbox: MailboxId,
    name: &str,
    value: Option<Vec<u8>>,
) -> Result<AccountOperation, CommandError> {
    let refuse = |text: &'static str| TaggedResponse::no(text).with_code(ImapResponseCode::UseAttr);
    let value = value.unwrap_or_default();
    let special_use = match String::from_utf8_lossy(&value).trim() {
        "" => None,
        attribute => Some(SpecialUse::parse(attribute).ok_or_else(|| {
            refuse("expected a backslash followed by Archive, Drafts, Junk, Sent or Trash")
        })?),
    };
    if mailbox == SERVER_MAILBOX_ID {
        return Err(refuse("only a mailbox can have a special-use attribute").into());
    }
    if special_use.is_some() && name == MailboxName::inbox().as_str() {
        return Err(refuse("INBOX cannot have a special-use attribute").into());
    }
    let store = Arc::clone(&session.context.store);
    if let Some(tables) = session.context.shared_tables() {
        let change = SpecialUseChange { account, mailbox };
        change.mark(&*store, tables, special_use).await?;
    }
    Ok(AccountOperation::SetSpecialUse { mailbox, special_use })
}
