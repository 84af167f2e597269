//! NOTIFY (RFC 5465): sets the notifications that are sent in IDLE and between commands.

use mailrook_imap_proto::command::NotifySetCommand;

use crate::{
    command_result::{CommandResult, TaggedResponse},
    session::ImapSession,
};

pub(crate) async fn run(
    session: &mut ImapSession,
    set: Option<&NotifySetCommand>,
) -> CommandResult {
    session.account()?;
    session.set_notifications(set).await?;
    if let Some(selected) = &mut session.selected {
        // From now on, the session waits on the watch, which a read takes to the account's shard.
        selected.has_unreported_changes = true;
    }
    Ok(TaggedResponse::ok("NOTIFY completed"))
}
