//! Comparison of an account's kept mail with the reference.

use mailrook_kv::ReadView;
use mailrook_mailbox::{
    AclGrantee, AdoptionAnswer, AdoptionQuery, KEPT_MAILBOX_ID, KeptMessage, MailboxRef,
    RetentionAnswer, RetentionQuery, ShardAnswer, ShardQuery, execute_query,
};
use mailrook_types::{AccountId, ModSeq, SystemFlags, ThreadId, Uid, UidSet};

use super::reference::{Account, Folder, Folders, hash_of};

pub fn all_uids() -> UidSet {
    UidSet::from_range(Uid::MIN..=Uid::MAX)
}

/// An account in one state of its shard.
pub struct AccountView<'a> {
    pub view: &'a dyn ReadView,
    pub account: AccountId,
}

impl AccountView<'_> {
    pub fn ask(&self, query: &ShardQuery) -> ShardAnswer {
        execute_query(self.view, 0, query).unwrap()
    }

    pub fn folders(&self) -> Folders {
        let account = self.account;
        let ShardAnswer::Mailboxes(list) = self.ask(&ShardQuery::Mailboxes { account }) else {
            panic!("{account} is not served");
        };
        let folders = list.mailboxes.into_iter().map(|info| {
            let (mailbox, uids) = (info.status.id, all_uids());
            let index = ShardQuery::Index { account, mailbox, uids, limit: u32::MAX };
            let acl = ShardQuery::Adoption { account, query: AdoptionQuery::Acl(mailbox) };
            match (self.ask(&index), self.ask(&acl)) {
                (ShardAnswer::Index(messages), ShardAnswer::Adoption(AdoptionAnswer::Acl(acl))) => {
                    (mailbox, Folder { info, acl, messages })
                }
                other => panic!("not a mailbox: {other:?}"),
            }
        });
        folders.collect()
    }

    pub fn kept(&self) -> Vec<KeptMessage> {
        match self.retention(RetentionQuery::Messages { uids: all_uids(), limit: u32::MAX }) {
            RetentionAnswer::Messages(messages) => messages,
            other => panic!("not kept mail: {other:?}"),
        }
    }

    /// Checks the kept mail, of which some may still await its purge unless `is_complete`.
    pub fn compare(&self, reference: &Account, is_complete: bool) -> Vec<KeptMessage> {
        let listed = self.kept();
        for real in &listed {
            let Some(kept) = reference.kept.get(&real.message) else {
                panic!("must not be kept: {real:?}");
            };
            let expected = KeptMessage {
                hash: hash_of(kept.size),
                size: kept.size,
                internal_date: kept.internal_date,
                flags: kept.flags.clone(),
                folder: kept.folder.clone(),
                kind: reference.kind(kept),
                ..*real
            };
            assert_eq!(*real, expected);
        }
        assert!(!is_complete || listed.len() == reference.kept.len(), "kept mail is lost");
        let RetentionAnswer::State(state) = self.retention(RetentionQuery::State) else {
            panic!("not a state");
        };
        assert_eq!((state.retention, state.version), (reference.retention, reference.version));
        let bytes = listed.iter().map(|kept| u64::from(kept.size)).sum();
        assert_eq!((state.messages, state.bytes), (listed.len() as u64, bytes));
        let marks = RetentionAnswer::Removed(reference.marks.iter().copied().collect());
        assert_eq!(self.retention(RetentionQuery::Removed { after: None }), marks);
        let ShardAnswer::Quota(usage) = self.ask(&ShardQuery::Quota { account: self.account })
        else {
            panic!("not a quota");
        };
        assert_eq!((usage.messages, usage.storage_bytes), reference.usage());
        listed
    }

    /// Checks that no query of a mail client shows kept mail.
    pub fn assert_hidden(&self, reference: &Account, since: ModSeq) {
        let (account, mailbox, limit) = (self.account, KEPT_MAILBOX_ID, u32::MAX);
        let (with, without) = (SystemFlags::NONE, SystemFlags::NONE);
        for query in [
            ShardQuery::Status { account, mailbox: MailboxRef::Id(mailbox) },
            ShardQuery::AccessList { account, mailbox: MailboxRef::Id(mailbox) },
            ShardQuery::Changes { account, mailbox, since, uids: None, after: None, limit },
            ShardQuery::Flags { account, mailbox, uids: all_uids(), limit },
            ShardQuery::UidsByFlags { account, mailbox, uids: None, with, without },
        ] {
            assert_eq!(self.ask(&query), ShardAnswer::NoSuchMailbox, "{query:?}");
        }
        let ids: Vec<_> = reference.kept.keys().copied().collect();
        let subjects = vec![AclGrantee::Anyone, AclGrantee::Account(AccountId(9))];
        for query in [
            ShardQuery::Mailboxes { account },
            ShardQuery::SharedMailboxes { account, subjects },
            ShardQuery::AccountChanges { account, since },
            ShardQuery::MailboxListChanges { account, since },
        ] {
            let answer = format!("{:?}", self.ask(&query));
            assert!(!answer.contains(&mailbox.0.to_string()), "{answer}");
        }
        for query in [
            ShardQuery::Emails { account, messages: ids.clone(), with_details: false },
            ShardQuery::Threads { account, threads: ids.iter().map(|id| ThreadId(id.0)).collect() },
            ShardQuery::EmailChanges { account, since, limit },
        ] {
            let shown: Vec<_> = match self.ask(&query) {
                ShardAnswer::Emails(emails) => emails.iter().map(|email| email.message).collect(),
                ShardAnswer::Threads(threads) => threads.into_iter().flat_map(|it| it.1).collect(),
                ShardAnswer::EmailChanges(Some(it)) => [it.created, it.updated].concat(),
                ShardAnswer::EmailChanges(None) | ShardAnswer::EmailsNotIndexed => Vec::new(),
                other => panic!("not emails: {other:?}"),
            };
            assert!(shown.iter().all(|id| !reference.kept.contains_key(id)), "{query:?}");
        }
    }

    fn retention(&self, query: RetentionQuery) -> RetentionAnswer {
        match self.ask(&ShardQuery::Retention { account: self.account, query }) {
            ShardAnswer::Retention(answer) => answer,
            other => panic!("not about kept mail: {other:?}"),
        }
    }
}
