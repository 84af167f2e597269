//! JMAP ids and states. They match those that IMAP exposes, as RFC 8621 §1.5 requires.

use mailrook_jmap::{Id, MethodError, MethodErrorType};
use mailrook_types::{AccountId, MailboxId, MessageId, ModSeq, ThreadId};

pub(crate) fn account_id(account: AccountId) -> Id {
    displayed(&account)
}

pub(crate) fn email_id(message: MessageId) -> Id {
    displayed(&message)
}

pub(crate) fn thread_id(thread: ThreadId) -> Id {
    displayed(&thread)
}

pub(crate) fn mailbox_id(mailbox: MailboxId) -> Id {
    displayed(&mailbox)
}

fn displayed(id: &dyn std::fmt::Display) -> Id {
    Id::parse(&id.to_string()).expect("a formatted id is a letter followed by a number")
}

/// Parses a state string, which is the account's MODSEQ.
///
/// # Errors
/// `cannotCalculateChanges` for any other string, as RFC 8620 §5.2 requires.
pub(crate) fn parse_state(state: &str) -> Result<ModSeq, MethodError> {
    let is_plain = state.bytes().all(|byte| byte.is_ascii_digit());
    let modseq = state.parse().ok().filter(|_| is_plain);
    match modseq.map(ModSeq) {
        Some(modseq) if modseq <= ModSeq::MAX => Ok(modseq),
        _ => Err(MethodErrorType::CannotCalculateChanges.into()),
    }
}
