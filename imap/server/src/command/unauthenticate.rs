//! UNAUTHENTICATE (RFC 8437): prepares the connection for another login.

use mailrook_imap_proto::command::Tag;

use crate::{
    command_result::{CommandError, CommandResult, TaggedResponse},
    session::{EnabledExtensions, ImapSession},
};

pub(crate) async fn run(session: &mut ImapSession, tag: &Tag) -> CommandResult {
    session.account()?;
    session.await_recent_write().await;
    // No state of the previous user may remain.
    session.set_selected(None);
    session.account = None;
    session.enabled = EnabledExtensions::default();
    session.framer.set_utf8(false);
    session.framer.set_authenticated(false);
    session.client_info.log_out(session.context.settings.login_timeout);
    let done = TaggedResponse::ok("UNAUTHENTICATE completed");
    if !session.stream.is_compressed() {
        return Ok(done);
    }
    // RFC 8437 §4.1: the response is the last one that is compressed.
    session.send_tagged(tag, &done);
    session.stream.flush().await?;
    session.stream.end_deflate();
    Err(CommandError::AlreadyAnswered)
}
