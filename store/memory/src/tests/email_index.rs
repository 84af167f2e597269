//! Indexing of emails that were stored without thread keys.

use std::sync::Arc;

use mailrook_mailbox::{EmailRecord, MailboxRef};
use mailrook_meta::{MetaCommand, MetaReply, NewAccount};
use mailrook_store_api::{AccountDirectory, AppendRequest, Mailstore, PreparedMessage};
use mailrook_types::{
    AccountId, Address, Domain, Flags, MailboxName, MessageId, ThreadId, Timestamp,
};

use crate::{DetailFormat, MemoryCluster};

async fn account(cluster: &MemoryCluster) -> AccountId {
    let domain = Domain::parse("example.test").unwrap();
    let new = NewAccount {
        address: Address::parse("alice@example.test").unwrap(),
        credential: None,
        quota_storage_bytes: None,
        quota_messages: None,
    };
    let directory: &dyn AccountDirectory = cluster;
    directory.command(MetaCommand::AddDomain(domain)).await.unwrap();
    match directory.command(MetaCommand::AddAccount(new)).await {
        Ok(MetaReply::Account(record)) => record.id,
        other => panic!("{other:?}"),
    }
}

async fn append(store: &dyn Mailstore, account: AccountId, header: &str) {
    let raw = format!("{header}\r\n\r\ntext\r\n");
    let message = Arc::new(PreparedMessage::new(raw.as_bytes()).unwrap());
    let append = AppendRequest {
        mailbox: MailboxRef::Name(MailboxName::inbox()),
        messages: vec![(message, Flags::default(), Timestamp(1))],
    };
    let mut sequence = store.open_operation_sequence().await.unwrap();
    let appended = store.append(&mut sequence, account, append).await;
    appended.unwrap().unwrap();
}

const QUESTION: &str = "Message-ID: <a@x>\r\nSubject: Lunch?";
const ANSWER: &str = "Message-ID: <b@x>\r\nIn-Reply-To: <a@x>\r\nSubject: Re: Lunch?";
const OTHER: &str = "Message-ID: <c@x>\r\nIn-Reply-To: <a@x>\r\nSubject: Dinner?";

#[tokio::test]
async fn old_mail_is_in_the_same_threads_as_new_mail() {
    for old in 0..=3 {
        let cluster = MemoryCluster::new();
        let store: &dyn Mailstore = &cluster;
        let account = account(&cluster).await;
        cluster.set_detail_format(DetailFormat::WithoutThreadKeys);
        for (number, header) in [QUESTION, ANSWER, OTHER].iter().enumerate() {
            if number == old {
                cluster.set_detail_format(DetailFormat::Current);
            }
            append(store, account, header).await;
        }
        let ids = vec![MessageId(2), MessageId(9), MessageId(1), MessageId(3)];
        let emails = store.emails(account, ids, true).await.unwrap().unwrap();
        let thread = |email: &EmailRecord| (email.message.0, email.thread.0);
        let threads: Vec<_> = emails.iter().map(thread).collect();
        assert_eq!(threads, [(2, 1), (1, 1), (3, 3)], "{old} are old");
        let lunch = store.threads(account, vec![ThreadId(1)]).await.unwrap();
        let expected = (ThreadId(1), vec![MessageId(1), MessageId(2)]);
        assert_eq!(lunch, Some(vec![expected]));
    }
}
