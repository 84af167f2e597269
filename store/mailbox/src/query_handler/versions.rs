//! Reads of a [`MailboxVersion`]. A missing version only costs its reader a call, so errors are left
//! for the query itself to report.

use mailrook_kv::ReadView;
use mailrook_types::{AccountId, MailboxId};

use super::{require_mailbox, shard_skips, status_from_record};
use crate::{MailboxRef, MailboxVersion, ShardAnswer, ShardQuery};

/// Returns the version of a mailbox; `None` if the shard does not serve it.
pub fn mailbox_version(
    view: &dyn ReadView,
    account: AccountId,
    mailbox: MailboxId,
) -> Option<MailboxVersion> {
    let (_, mut record) = require_mailbox(view, account, mailbox).ok()?;
    record.apply_skips(shard_skips(view).ok()?);
    let status = status_from_record(mailbox, &record).ok()?;
    Some(MailboxVersion::new(account, &status))
}

/// Returns the version of the mailbox that an answer from `view` is about, if there is one.
pub fn answered_version(
    view: &dyn ReadView,
    query: &ShardQuery,
    answer: &ShardAnswer,
) -> Option<MailboxVersion> {
    match (query, answer) {
        (ShardQuery::Status { account, .. }, ShardAnswer::Status(status)) => {
            Some(MailboxVersion::new(*account, status))
        }
        (ShardQuery::Changes { account, .. }, ShardAnswer::Changes(changes)) => {
            Some(MailboxVersion::new(*account, &changes.status))
        }
        (ShardQuery::AccessList { account, mailbox: MailboxRef::Id(mailbox) }, _) => {
            mailbox_version(view, *account, *mailbox)
        }
        _ => {
            let (account, mailbox) = query.message_source()?;
            mailbox_version(view, account, mailbox)
        }
    }
}
