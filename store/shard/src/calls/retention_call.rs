//! Typed call for each [`RetentionOperation`] and [`RetentionQuery`]. Queries return `None` if the
//! account does not exist.

use mailrook_types::{AccountId, BlobHash, MailboxId, MessageId, UidSet, calls};

use crate::{
    AccountOperation, AccountOperationReply, BodyMatches, KeptMessage, Retention, RetentionAnswer,
    RetentionOperation, RetentionQuery, RetentionState, ShardAnswer, ShardQuery,
};

calls! {
    AccountOperation => AccountOperationReply;

    /// Sets the retention. Returns false if its version has changed.
    pub fn set(retention: Retention, version: u64) -> bool {
        AccountOperation::Retention(RetentionOperation::Set { retention, version });
        AccountOperationReply::Retention(changed) => changed > 0,
    }

    /// Restores kept messages into a mailbox, and returns their number.
    pub fn restore(messages: Vec<MessageId>, to: MailboxId) -> u64 {
        AccountOperation::Retention(RetentionOperation::Restore { messages, to });
        AccountOperationReply::Retention(restored) => restored,
    }

    /// Deletes kept messages for good, and returns their number.
    pub fn end(messages: Vec<MessageId>) -> u64 {
        AccountOperation::Retention(RetentionOperation::End(messages));
        AccountOperationReply::Retention(ended) => ended,
    }

    /// Marks bodies as removed by an administrator, and returns the number of new marks.
    pub fn mark_removed(bodies: Vec<BlobHash>) -> u64 {
        AccountOperation::Retention(RetentionOperation::MarkRemoved(bodies));
        AccountOperationReply::Retention(marked) => marked,
    }
}

calls! {
    ShardQuery => ShardAnswer;

    /// Reads the retention, and the totals of the kept mail.
    pub fn state(account: AccountId) -> Option<RetentionState> {
        ShardQuery::Retention { account, query: RetentionQuery::State };
        ShardAnswer::Retention(RetentionAnswer::State(state)) => Some(state),
        ShardAnswer::NoSuchAccount => None,
    }

    /// Checks whether more kept mail may be about to appear.
    pub fn is_purging(account: AccountId) -> bool {
        ShardQuery::Retention { account, query: RetentionQuery::IsPurging };
        ShardAnswer::Retention(RetentionAnswer::IsPurging(is_purging)) => is_purging,
        ShardAnswer::NoSuchAccount => false,
    }

    /// Reads a page of kept messages, oldest first.
    pub fn messages(account: AccountId, uids: UidSet, limit: u32) -> Option<Vec<KeptMessage>> {
        ShardQuery::Retention { account, query: RetentionQuery::Messages { uids, limit } };
        ShardAnswer::Retention(RetentionAnswer::Messages(page)) => Some(page),
        ShardAnswer::NoSuchAccount => None,
    }

    /// Reads a page of the bodies that were marked as removed.
    pub fn removed(account: AccountId, after: Option<BlobHash>) -> Option<Vec<BlobHash>> {
        ShardQuery::Retention { account, query: RetentionQuery::Removed { after } };
        ShardAnswer::Retention(RetentionAnswer::Removed(page)) => Some(page),
        ShardAnswer::NoSuchAccount => None,
    }

    /// Finds the UIDs of those of the messages that are kept.
    pub fn uids(account: AccountId, messages: Vec<MessageId>) -> Option<UidSet> {
        ShardQuery::Retention { account, query: RetentionQuery::Uids(messages) };
        ShardAnswer::Retention(RetentionAnswer::Uids(uids)) => Some(uids),
        ShardAnswer::NoSuchAccount => None,
    }

    /// Reads a page of the messages that have one of these bodies.
    pub fn with_bodies(
        account: AccountId,
        bodies: Vec<BlobHash>,
        first: MessageId,
    ) -> Option<BodyMatches> {
        ShardQuery::Retention { account, query: RetentionQuery::WithBodies { bodies, first } };
        ShardAnswer::Retention(RetentionAnswer::WithBodies(page)) => Some(page),
        ShardAnswer::NoSuchAccount => None,
    }
}
