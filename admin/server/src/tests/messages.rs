//! Search and removal of messages across accounts, and the administration of journals.

use bytes::Bytes;
use mailrook_admin_api::{FoundMessage, MessagePage, MessageReply, MessageRequest, MessageSearch};
use mailrook_store_api::{
    DeliveryRequest, MailboxRecipient, MailstoreCalls, PreparedMessage, shard::shard_query,
};
use mailrook_types::{Flags, MailboxName, Timestamp, Uid, UidSet, UidValidity};

use super::*;

mod addresses;
mod kept;
mod lost_bodies;

const ANN: &str = "ann@a.test";
const BOB: &str = "bob@b.test";

async fn site() -> Server {
    let server = start();
    for (domain, address) in [("a.test", ANN), ("b.test", BOB)] {
        let add = json!({"command": "domain-add", "domain": domain, "without_keys": true});
        server.ask(add).await;
        (server.ask(json!({"command": "account-add", "address": address}))).await;
    }
    server
}

/// Delivers a message that arrived at second `at`, with the header fields `prefix` added.
async fn deliver(server: &Server, place: (&str, &str), at: i64, prefix: &str, text: &str) {
    let message = Arc::new(PreparedMessage::new(text.as_bytes()).unwrap());
    deliver_prepared(server, place, at, prefix, message).await;
}

async fn deliver_prepared(
    server: &Server,
    (to, mailbox): (&str, &str),
    at: i64,
    prefix: &str,
    message: Arc<PreparedMessage>,
) {
    let address = Address::parse(to).unwrap();
    let record = server.twin.account_by_address(&address).await;
    let delivery = DeliveryRequest {
        message,
        received: Timestamp::from_secs(at),
        key: None,
        begun: None,
        recipients: vec![MailboxRecipient {
            account: record.unwrap().unwrap().id,
            mailbox: Some(MailboxName::parse(mailbox).unwrap()),
            instead_of: None,
            prefix: Bytes::from(prefix.to_owned()),
            flags: Flags::default(),
        }],
        confirmed_acks: Vec::new(),
    };
    let mut sequence = server.twin.open_operation_sequence().await.unwrap();
    server.twin.deliver(&mut sequence, delivery).await.unwrap();
}

async fn call(server: &Server, request: MessageRequest) -> Result<MessageReply, String> {
    match server.client.call(&AdminRequest::Message(request)).await {
        Ok(AdminReply::Message { message_reply }) => Ok(*message_reply),
        Ok(other) => panic!("{other:?}"),
        Err(error) => Err(error.to_string()),
    }
}

async fn pages(server: &Server, search: Value) -> Result<Vec<MessagePage>, String> {
    let mut search: Box<MessageSearch> = serde_json::from_value(search).unwrap();
    let mut pages = Vec::new();
    loop {
        let reply = call(server, MessageRequest::Search(search.clone())).await?;
        let MessageReply::Found(page) = reply else {
            panic!("{reply:?}");
        };
        search.after.clone_from(&page.next);
        pages.push(page);
        if search.after.is_none() {
            return Ok(pages);
        }
    }
}

async fn found(server: &Server, search: Value) -> Vec<FoundMessage> {
    let pages = pages(server, search).await.unwrap();
    pages.into_iter().flat_map(|page| page.messages).collect()
}

#[tokio::test]
async fn each_criterion_selects_its_messages() {
    let server = site().await;
    let one = "From: Eve <eve@xn--bcher-kva.test>\r\nCc: team@a.test\r\nMessage-ID: <1@x.test>\r\n\
               Subject: =?utf-8?Q?Gr=C3=BC=C3=9Fe?=\r\nContent-Transfer-Encoding: base64\r\n\r\n\
               cmVzZXQgeW91ciBwYXNzd29yZA==\r\n";
    deliver(&server, (ANN, "INBOX"), 100, "", one).await;
    let two = "From: joe@c.test\r\nTo: bob@b.test\r\nSubject: two\r\n\r\nhello eve\r\n";
    let added = "Message-ID: <11@x.test>\r\n";
    deliver(&server, (BOB, "Junk"), 200, added, two).await;
    for (search, expected) in [
        (json!({}), &["Grüße", "two"][..]),
        (json!({"from": "EVE"}), &["Grüße"]),
        (json!({"from": " <eve@Bücher.test.> "}), &["Grüße"]),
        (json!({"from": "@bücher.test"}), &["Grüße"]),
        (json!({"from": "bücher.test"}), &["Grüße"]),
        (json!({"to": "team@a.test"}), &["Grüße"]),
        (json!({"subject": "GRÜ"}), &["Grüße"]),
        (json!({"text": "your Password"}), &["Grüße"]),
        (json!({"text": "eve"}), &["Grüße", "two"]),
        (json!({"text": "hello", "from": "eve"}), &[]),
        (json!({"message_id": "1@x.test"}), &["Grüße"]),
        (json!({"message_id": "<11@x.test>"}), &["two"]),
        (json!({"since": 200_000}), &["two"]),
        (json!({"before": 200_000}), &["Grüße"]),
        (json!({"mailbox": "junk"}), &["two"]),
        (json!({"domain": "b.test"}), &["two"]),
        (json!({"accounts": ["Ann@a.test", ANN]}), &["Grüße"]),
    ] {
        let messages = found(&server, search.clone()).await;
        let subjects: Vec<&str> = messages.iter().map(|one| &*one.subject).collect();
        assert_eq!(subjects, expected, "{search}");
    }
    for (search, cause) in [
        (json!({"from": " <> "}), "--sender is empty"),
        (json!({"since": 2, "before": 1}), "earlier than"),
        (json!({"domain": "c.test"}), "c.test"),
        (json!({"accounts": ["joe@a.test"]}), "joe@a.test"),
    ] {
        let refusal = pages(&server, search).await.unwrap_err();
        assert!(refusal.contains(cause), "{refusal}");
    }
}

#[tokio::test]
async fn visible_text_is_literal_and_ignores_markup() {
    let server = site().await;
    let raw = "DKIM-Signature: x\r\nFrom: eve@c.test\r\nContent-Type: text/html\r\n\r\n\
               <blockquote>Your <b>invoice</b>, Jos&eacute;</blockquote>\r\n";
    deliver(&server, (ANN, "INBOX"), 1, "Received: by relay\r\n", raw).await;
    for (text, visible, anywhere) in [
        ("your INVOICE, josé", 1, 1),
        ("eve@c.test", 1, 1),
        ("quote", 0, 1),
        ("signature", 0, 1),
        ("relay", 0, 1),
        ("jose", 0, 1),
        ("invoices", 0, 0),
    ] {
        for (field, count) in [("visible_text", visible), ("text", anywhere)] {
            let messages = found(&server, json!({field: text})).await;
            assert_eq!(messages.len(), count, "{field} {text}");
        }
    }
}

#[tokio::test]
async fn pages_cover_each_message_once() {
    let server = site().await;
    let text = "Subject: x\r\n\r\ntext\r\n";
    for (place, count) in [((ANN, "INBOX"), 1100), ((ANN, "Junk"), 2), ((BOB, "INBOX"), 3)] {
        for _ in 0..count {
            deliver(&server, place, 100, "", text).await;
        }
    }
    let pages = pages(&server, json!({"subject": "x"})).await.unwrap();
    let sizes: Vec<usize> = pages.iter().map(|page| page.messages.len()).collect();
    assert_eq!(sizes, [1000, 105]);
    let messages = pages.iter().flat_map(|page| &page.messages);
    let distinct: std::collections::BTreeSet<_> =
        messages.map(|one| (&one.location, one.uid)).collect();
    assert_eq!(distinct.len(), 1105);
    let accounts: u64 = pages.iter().map(|page| page.searched_accounts).sum();
    assert_eq!(accounts, 2);
}

#[tokio::test]
async fn accounts_on_an_unreachable_shard_are_named() {
    let server = site().await;
    let store = server.twin.connect_process();
    store.set_reachable(false);
    let handler = RequestHandler {
        sieve: sieve_store(&server.twin),
        directory: Arc::new(server.twin.clone()),
        mailstore: Arc::new(store.clone()),
        tables: Arc::new(store.clone()),
        queue: Arc::new(store.clone()),
        display_names: Arc::default(),
        dkim_lock: Arc::default(),
        drafts: Arc::default(),
        hashing: BlockingPool::new(1, 1),
        bayes: mailrook_bayes::JunkClassifier::new(Arc::new(store)),
        host: Arc::new(StillHost),
    };
    let request = MessageRequest::Search(Box::default());
    let reply = serde_json::to_value(handler.handle(AdminRequest::Message(request)).await.unwrap())
        .unwrap();
    let page = &reply["message_reply"]["found"];
    assert_eq!(page["searched_accounts"], 0);
    assert_eq!(page["unsearched"][0]["account"], ANN);
    assert_eq!(page["unsearched"][1], json!({"account": BOB, "reason": "shard 1 is unreachable"}));
}

#[tokio::test]
async fn a_found_message_is_read_in_chunks() {
    use base64::{Engine, engine::general_purpose::STANDARD};

    let server = site().await;
    let text = format!("Subject: big\r\n\r\n{}", "a line\r\n".repeat(140_000));
    deliver(&server, (ANN, "INBOX"), 100, "X-Added: 1\r\n", &text).await;
    let FoundMessage { mut location, uid, .. } = found(&server, json!({})).await.remove(0);
    let read = |location, offset| MessageRequest::Read { location, uid, offset };
    let (mut chunks, mut next) = (Vec::new(), Some(0));
    while let Some(offset) = next {
        let reply = call(&server, read(location.clone(), offset)).await;
        let Ok(MessageReply::Chunk(chunk)) = reply else {
            panic!("{reply:?}");
        };
        chunks.push(STANDARD.decode(chunk.octets).unwrap());
        next = chunk.next;
    }
    assert_eq!(chunks.len(), 2);
    assert!(chunks.concat() == format!("X-Added: 1\r\n{text}").as_bytes());
    let beyond = call(&server, read(location.clone(), u32::MAX)).await;
    assert!(beyond.unwrap_err().contains("offset must be at most"));
    // The audit log names the address, so the IDs must belong to it.
    location.account = Address::parse(BOB).unwrap();
    let mislabelled = call(&server, read(location, 0)).await;
    assert!(mislabelled.unwrap_err().contains("account has changed"));
}

#[tokio::test]
async fn removal_takes_only_the_messages_that_were_found() {
    let server = site().await;
    let text = "Subject: phish\r\n\r\ntext\r\n";
    deliver(&server, (ANN, "INBOX"), 100, "", text).await;
    let message = found(&server, json!({})).await.remove(0);
    deliver(&server, (ANN, "INBOX"), 200, "", text).await;
    let remove =
        |location| MessageRequest::Remove { location, uids: [message.uid].into_iter().collect() };
    let mut stale = message.location.clone();
    stale.uid_validity = UidValidity::MAX;
    let refusal = call(&server, remove(stale)).await.unwrap_err();
    assert!(refusal.contains("mailbox has changed"), "{refusal}");
    for expected in [1, 0] {
        let reply = call(&server, remove(message.location.clone())).await;
        assert!(matches!(reply, Ok(MessageReply::Removed(uids)) if uids.len() == expected));
    }
    let left = found(&server, json!({})).await;
    assert!(left.len() == 1 && left[0].uid > message.uid, "{left:?}");
}

#[tokio::test]
async fn a_journal_follows_its_account_and_keeps_it_from_removal() {
    let server = site().await;
    let journal = async |operation: &str, to: &str| {
        let request =
            json!({"command": "journal", "operation": operation, "to": to, "domain": "a.test"});
        server.ask(request).await
    };
    assert_eq!(journal("add", BOB).await["journal_reply"]["changed"], true);
    assert_eq!(journal("add", "BOB@b.test").await["journal_reply"]["changed"], false);
    assert!(journal("add", "typo@b.test").await["refused"].is_string());
    assert!(journal("remove", "in@archive.test").await["refused"].is_string());

    let new = "archive@b.test";
    (server.ask(
        json!({"command": "lifecycle", "operation": "account-rename", "from": BOB, "to": new}),
    ))
    .await;
    let list = server.ask(json!({"command": "journal", "operation": "list"})).await;
    assert_eq!(
        list["journal_reply"]["journals"],
        json!([{"to": new, "domain": "a.test", "account": null}])
    );
    let remove = json!({"command": "account-remove", "address": new});
    let refusal = server.ask(remove.clone()).await["refused"].to_string();
    assert!(refusal.contains("receives the journal of a.test"), "{refusal}");
    assert_eq!(journal("remove", new).await["journal_reply"]["changed"], true);
    assert!(server.ask(remove).await["refused"].is_null());
}

#[tokio::test]
async fn text_is_found_at_the_end_of_a_body_that_needs_several_reads() {
    let server = site().await;
    let filler = "just another line of text\r\n".repeat(200_000);
    let text = format!("Subject: long\r\n\r\n{filler}the needle\r\n");
    deliver(&server, (ANN, "INBOX"), 1, "", &text).await;
    assert_eq!(found(&server, json!({"text": "the needle"})).await.len(), 1);
}

#[tokio::test]
async fn message_is_found_beyond_the_signatures_that_fit_in_one_answer() {
    let server = site().await;
    // Varied text in the header and in the body gives a signature its maximum size.
    let mut noise = String::new();
    for line in 0..400_u32 {
        noise += &format!("X-Noise: {}\r\n", blake3::hash(&line.to_le_bytes()));
    }
    let text = format!("Subject: filler\r\n{noise}\r\n{noise}");
    let filler = Arc::new(PreparedMessage::new(text.as_bytes()).unwrap());
    for _ in 0..520 {
        deliver_prepared(&server, (ANN, "INBOX"), 1, "", Arc::clone(&filler)).await;
    }
    let last = "Subject: needle\r\n\r\ntext\r\n";
    deliver(&server, (ANN, "INBOX"), 2, "", last).await;

    let messages = found(&server, json!({"subject": "needle"})).await;
    assert_eq!(messages.len(), 1);
    let store: &dyn Mailstore = &server.twin;
    let location = &messages[0].location;
    let all = UidSet::from_range(Uid::MIN..=Uid::MAX);
    let query = shard_query::signatures(location.account_id, location.mailbox_id, all, 1024);
    let answer = store.read_account(location.account_id, query);
    let count = answer.await.unwrap().unwrap().len();
    assert!(count < 520, "the answer was not cut short: {count}");
}
