//! EXPUNGE and UID EXPUNGE (RFC 9051 §6.4.3, §6.4.9). The expunges are reported at the end of the
//! command, together with those of other sessions.

use std::sync::Arc;

use mailrook_imap_proto::{command::SequenceSet, response::ImapResponseCode};
use mailrook_store_api::shard::{ExpungeResult, MailboxRef, account_operation};
use mailrook_types::{BatchSize, Rights, UidSet};

use crate::{
    command_result::{CommandError, CommandResult, TaggedResponse},
    session::ImapSession,
    shared_mailboxes::require_rights,
    uid_pages::uid_pages,
};

/// Messages per step. An expunge writes bitmaps, and at most reads a record per message, so that
/// this costs no more than a step of MOVE.
pub(super) const STEP_MESSAGES: BatchSize = BatchSize::new(if cfg!(test) { 1_000 } else { 16_384 });

pub(crate) async fn run(session: &mut ImapSession, uids: Option<&SequenceSet>) -> CommandResult {
    let selected = session.selected()?;
    if selected.read_only {
        return Err(read_only_reply().into());
    }
    require_rights(selected.rights, Rights::EXPUNGE)?;
    let uids = uids.map(|set| selected.resolve(set, true)).transpose()?;
    let expunged = expunge_in_steps(session, uids).await?;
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

/// Expunges the messages with `\Deleted`, among `uids` if given. If a step fails, the earlier ones
/// stay in effect.
pub(super) async fn expunge_in_steps(
    session: &mut ImapSession,
    uids: Option<UidSet>,
) -> Result<ExpungeResult, CommandError> {
    let store = Arc::clone(&session.context.store);
    let context = Arc::clone(&session.context);
    let selected = session.selected()?;
    let mailbox = selected.id;
    if let Some(trainer) = context.trainer() {
        trainer.before_expunge(selected.account, Some(mailbox)).await;
    }
    let step_len = STEP_MESSAGES.get_u32();
    let is_large = |messages: u64| messages > u64::from(step_len);
    let mut steps: Vec<Option<UidSet>> = Vec::new();
    if let Some(uids) = &uids {
        steps.extend(uid_pages(uids, step_len).map(Some));
    } else if is_large(selected.sequence_map.len().into()) {
        let status = store.status(selected.account, MailboxRef::Id(mailbox)).await?;
        if status.is_some_and(|status| is_large(status.deleted)) {
            // A single range keeps the command small enough for a full disk.
            let span = |page: UidSet| Some(UidSet::from_range(page.first()?..=page.last()?));
            steps.extend(uid_pages(&selected.sequence_map.uids(), step_len).map(span));
        }
    }
    // Without a set, the last step is unrestricted, and covers messages that arrived meanwhile.
    let last = steps.pop().flatten();
    let last = uids.map(|uids| last.unwrap_or(uids));
    let mut earlier = UidSet::new();
    for step in steps {
        let expunge = account_operation::expunge(mailbox, step);
        earlier.extend(session.apply_to_selected(expunge).await?.uids.iter());
    }
    let expunge = account_operation::expunge(mailbox, last);
    let mut expunged = session.apply_to_selected(expunge).await?;
    expunged.uids = earlier.union(&expunged.uids);
    Ok(expunged)
}

/// Response to an attempt to modify a read-only mailbox.
pub(super) fn read_only_reply() -> TaggedResponse {
    TaggedResponse::no("the mailbox is read-only").with_code(ImapResponseCode::ReadOnly)
}
