//! NAMESPACE (RFC 9051 §6.3.10).

use crate::{
    command_result::{CommandResult, TaggedResponse},
    session::ImapSession,
    shared_mailboxes::OTHER_USERS,
};

pub(crate) fn run(session: &mut ImapSession) -> CommandResult {
    session.account()?;
    let view = session.namespaces().cloned();
    let (personal, others, public) = match &view {
        Some(view) => (&*view.layout.personal, &*view.layout.other_users, view.public_prefix()),
        None => ("", OTHER_USERS, None),
    };
    let mut writer = session.writer();
    writer.namespace(&[personal], &[others], public.as_slice());
    Ok(TaggedResponse::ok("NAMESPACE completed"))
}
