//! STARTTLS (RFC 9051 §6.2.1).

use mailrook_imap_proto::{command::Tag, framing::ImapFramer};

use super::capability::may_start_tls;
use crate::{
    command_result::{CommandError, CommandResult, TaggedResponse},
    session::ImapSession,
};

pub(crate) async fn run(session: &mut ImapSession, tag: &Tag) -> CommandResult {
    let acceptor = session.client_info.starttls.clone();
    let Some(acceptor) = acceptor.filter(|_| may_start_tls(session)) else {
        return Err(TaggedResponse::bad("STARTTLS is not available now").into());
    };
    session.send_tagged(tag, &TaggedResponse::ok("begin TLS negotiation"));
    session.stream.flush().await?;
    // Plaintext input pipelined after the command is discarded, not executed (CVE-2011-0411).
    session.stream.start_tls(&acceptor).await?;
    session.framer = ImapFramer::new();
    session.client_info.registration.mark_tls();
    Err(CommandError::AlreadyAnswered)
}
