//! NAMESPACE (RFC 9051 §6.3.10): the personal namespace, and the other users' namespace if sharing
//! is supported.

use crate::{
    command_result::{CommandResult, TaggedResponse},
    session::ImapSession,
    shared_mailboxes::OTHER_USERS,
};

pub(crate) fn run(session: &mut ImapSession) -> CommandResult {
    session.account()?;
    let others: &[&str] = match session.has_sharing {
        true => &[OTHER_USERS],
        false => &[],
    };
    session.writer().namespace(&[""], others, &[]);
    Ok(TaggedResponse::ok("NAMESPACE completed"))
}
