//! EXPUNGE and UID EXPUNGE (RFC 9051 §6.4.3, §6.4.9). The expunges are reported at the end of the
//! command, together with those of other sessions.

use mailrook_imap_proto::{command::SequenceSet, response::ImapResponseCode};
use mailrook_store_api::shard::account_operation;

use mailrook_types::Rights;

use crate::{
    command_result::{CommandResult, TaggedResponse},
    session::ImapSession,
    shared_mailboxes::require_rights,
};

pub(crate) async fn run(session: &mut ImapSession, uids: Option<&SequenceSet>) -> CommandResult {
    let selected = session.selected()?;
    if selected.read_only {
        return Err(read_only_reply().into());
    }
    require_rights(selected.rights, Rights::EXPUNGE)?;
    let uids = uids.map(|set| selected.resolve(set, true)).transpose()?;
    let expunge = account_operation::expunge(selected.id, uids);
    let expunged = session.apply_to_selected(expunge).await?;
    let done = TaggedResponse::ok("EXPUNGE completed");
    if expunged.uids.is_empty() {
        session.skip_to_own_operation(expunged.modseq, false);
        return Ok(done);
    }
    Ok(match session.enabled.condstore {
        // RFC 7162 §3.2.7, §3.2.8
        true => done.with_code(ImapResponseCode::HighestModSeq(expunged.modseq)),
        false => done,
    })
}

/// Response to an attempt to modify a read-only mailbox.
pub(super) fn read_only_reply() -> TaggedResponse {
    TaggedResponse::no("the mailbox is read-only").with_code(ImapResponseCode::ReadOnly)
}
