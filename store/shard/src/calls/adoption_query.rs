//! Typed call for each [`AdoptionQuery`]. Like those of [`shard_query`](crate::shard_query), they
//! return `None` if the account or the mailbox does not exist.

use mailrook_types::{AccountId, MailboxId, ModSeq, Uid, calls};

use crate::{
    AclEntry, AdoptionAnswer, AdoptionQuery, MailboxStatus, MessageOrigin, MigrationFence,
    ShardAnswer, ShardQuery, StoredUidl,
};

calls! {
    ShardQuery => ShardAnswer;

    /// Reads the account's last claim, if there was one.
    pub fn fence(account: AccountId) -> Option<Option<MigrationFence>> {
        ShardQuery::Adoption { account, query: AdoptionQuery::Fence };
        ShardAnswer::Adoption(AdoptionAnswer::Fence(fence)) => Some(fence),
        ShardAnswer::NoSuchAccount => None,
    }

    /// Reads the counters of INBOX, and the MODSEQ of the last change of a stored UIDL.
    pub fn maildrop(account: AccountId) -> Option<(MailboxStatus, ModSeq)> {
        ShardQuery::Adoption { account, query: AdoptionQuery::Maildrop };
        ShardAnswer::Adoption(AdoptionAnswer::Maildrop { status, uidls_modseq }) => {
            Some((status, uidls_modseq))
        },
        ShardAnswer::NoSuchAccount | ShardAnswer::NoSuchMailbox => None,
    }

    /// Reads a page of stored UIDLs.
    pub fn uidls(
        account: AccountId,
        mailbox: MailboxId,
        after: Option<Uid>,
    ) -> Option<Vec<StoredUidl>> {
        ShardQuery::Adoption { account, query: AdoptionQuery::Uidls(mailbox, after) };
        ShardAnswer::Adoption(AdoptionAnswer::Uidls(page)) => Some(page),
        ShardAnswer::NoSuchAccount | ShardAnswer::NoSuchMailbox => None,
    }

    /// Looks up the UID of each origin.
    pub fn origins(
        account: AccountId,
        mailbox: MailboxId,
        origins: Vec<MessageOrigin>,
    ) -> Option<Vec<Option<Uid>>> {
        ShardQuery::Adoption { account, query: AdoptionQuery::Origins(mailbox, origins) };
        ShardAnswer::Adoption(AdoptionAnswer::Origins(uids)) => Some(uids),
        ShardAnswer::NoSuchAccount | ShardAnswer::NoSuchMailbox => None,
    }

    /// Reads the ACL of a mailbox, even under an exclusive fence.
    pub fn acl(account: AccountId, mailbox: MailboxId) -> Option<Vec<AclEntry>> {
        ShardQuery::Adoption { account, query: AdoptionQuery::Acl(mailbox) };
        ShardAnswer::Adoption(AdoptionAnswer::Acl(entries)) => Some(entries),
        ShardAnswer::NoSuchAccount | ShardAnswer::NoSuchMailbox => None,
    }
}
