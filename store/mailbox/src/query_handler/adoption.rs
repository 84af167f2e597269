//! Queries about adopted mail.

use mailrook_kv::{KeySpace, KvError, ReadView, prefix_end};
use mailrook_types::{AccountId, MailboxId, MailboxName, Uid};

use super::{QueryFailure, access, mailboxes, require_account, require_mailbox};
use crate::{
    AdoptionAnswer, AdoptionQuery, MailboxRef, StoredUidl,
    field_reader::Damage,
    key::{self, account_table},
    limits::UIDLS_PER_PAGE,
    record::{OriginRecord, UidlRecord},
    scan::first_key_values,
};

pub(super) fn answer(
    view: &dyn ReadView,
    account: AccountId,
    query: &AdoptionQuery,
) -> Result<AdoptionAnswer, QueryFailure> {
    let adoption = require_account(view, account)?.adoption;
    Ok(match query {
        AdoptionQuery::Fence => AdoptionAnswer::Fence(adoption.fence),
        AdoptionQuery::Maildrop => AdoptionAnswer::Maildrop {
            status: mailboxes::status(view, account, &MailboxRef::Name(MailboxName::inbox()))?,
            uidls_modseq: adoption.uidls_modseq,
        },
        AdoptionQuery::Uidls(mailbox, after) => {
            require_mailbox(view, account, *mailbox)?;
            AdoptionAnswer::Uidls(uidls(view, account, *mailbox, *after)?)
        }
        AdoptionQuery::Origins(mailbox, origins) => {
            require_mailbox(view, account, *mailbox)?;
            let mut uids = Vec::with_capacity(origins.len());
            for origin in origins {
                let stored = view.get(KeySpace::Index, &key::origin(account, *mailbox, *origin))?;
                let record = stored.as_deref().map(OriginRecord::decode).transpose()?;
                uids.push(record.map(|record| record.0));
            }
            AdoptionAnswer::Origins(uids)
        }
        AdoptionQuery::Acl(mailbox) => {
            AdoptionAnswer::Acl(access::list(view, account, &MailboxRef::Id(*mailbox))?)
        }
    })
}

fn uidls(
    view: &dyn ReadView,
    account: AccountId,
    mailbox: MailboxId,
    after: Option<Uid>,
) -> Result<Vec<StoredUidl>, KvError> {
    // No message has the largest UID.
    let first = after.map_or(0, Uid::get).saturating_add(1);
    let start = key::uidl(account, mailbox, first);
    let end = prefix_end(&key::mailbox_entry(account, account_table::UIDL, mailbox));
    let mut uidls = Vec::new();
    for (key, stored) in first_key_values(view, &start, &end, UIDLS_PER_PAGE)? {
        let uid = Uid::new(key::last_u32(&key)?).ok_or(Damage("a UID is zero"))?;
        let UidlRecord { order, uidl } = UidlRecord::decode(&stored)?;
        uidls.push(StoredUidl { uid, order, uidl });
    }
    Ok(uidls)
}
