//! COMPRESS DEFLATE (RFC 4978).

use mailrook_imap_proto::{command::Tag, response::ImapResponseCode};

use crate::{
    command_result::{CommandError, CommandResult, TaggedResponse},
    session::ImapSession,
};

pub(crate) async fn run(session: &mut ImapSession, tag: &Tag) -> CommandResult {
    session.account()?;
    if session.stream.is_compressed() {
        let reply = TaggedResponse::no("compression is already active")
            .with_code(ImapResponseCode::CompressionActive);
        return Err(reply.into());
    }
    session.send_tagged(tag, &TaggedResponse::ok("DEFLATE active"));
    session.stream.flush().await?;
    session.stream.start_deflate();
    Err(CommandError::AlreadyAnswered)
}
