//! Keywords that no message has any more do not count against a mailbox's limit.

use std::ops::Range;

use mailrook_mailbox::{AccountOperation, MailboxRef, limits::KEYWORDS_MAX};
use mailrook_store_api::{AppendRequest, Mailstore};
use mailrook_store_client::StoreClientOptions;
use mailrook_types::{FlagUpdate, Flags, Keyword, MailboxName, SystemFlags, Timestamp};

use crate::client::rig::{add_account, client_of, message, open};

fn flags(numbers: Range<usize>) -> Flags {
    let keyword = |number| Keyword::parse(&format!("k{number}")).unwrap();
    Flags { system: SystemFlags::NONE, keywords: numbers.map(keyword).collect() }
}

#[tokio::test]
async fn unused_keywords_are_reclaimed() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path()).await;
    let groups = node.groups().map(|group| (group.shard(), group)).collect();
    let client = client_of(groups, StoreClientOptions::default()).await;
    let account = add_account(&client, "a").await;
    let append = async |numbers: Range<usize>| {
        let request = AppendRequest {
            mailbox: MailboxRef::Name(MailboxName::inbox()),
            messages: vec![(message("text"), flags(numbers), Timestamp(5))],
        };
        let mut sequence = client.open_operation_sequence().await.unwrap();
        let appended = client.append(&mut sequence, account, request).await;
        appended.unwrap()
    };
    let first = append(0..KEYWORDS_MAX).await.unwrap();
    let label = async |numbers: Range<usize>| {
        let store = AccountOperation::StoreFlags {
            mailbox: first.mailbox,
            uids: first.uids.clone(),
            unchanged_since: None,
            update: FlagUpdate::Replace,
            flags: flags(numbers),
        };
        let mut sequence = client.open_operation_sequence().await.unwrap();
        let stored = client.execute_operation(&mut sequence, account, store);
        stored.await.unwrap()
    };
    label(0..1).await.unwrap();
    let many = 1000..1000 + KEYWORDS_MAX - 1;
    label(many).await.unwrap();
    append(2000..2001).await.unwrap();
    // Now all are in use.
    assert!(append(3000..3001).await.unwrap_err().is_keyword_limit());
}
