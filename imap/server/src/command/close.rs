//! CLOSE and UNSELECT (RFC 9051 §6.4.1, §6.4.2).

use mailrook_types::Rights;

use super::expunge::expunge_in_steps;
use crate::{
    command_result::{CommandResult, TaggedResponse},
    session::ImapSession,
};

pub(crate) async fn close(session: &mut ImapSession) -> CommandResult {
    let selected = session.selected()?;
    // RFC 4314 §4: without the right to expunge, CLOSE is the same as UNSELECT.
    if !selected.read_only && selected.rights.contains(Rights::EXPUNGE) {
        expunge_in_steps(session, None).await?;
    }
    session.await_recent_write().await;
    session.set_selected(None);
    Ok(TaggedResponse::ok("CLOSE completed"))
}

pub(crate) async fn unselect(session: &mut ImapSession) -> CommandResult {
    session.selected()?;
    session.await_recent_write().await;
    session.set_selected(None);
    Ok(TaggedResponse::ok("UNSELECT completed"))
}
