//! Search and removal of kept mail.

use mailrook_admin_api::{KeptMessageKind, LegalHoldRequest, LegalHoldScope, RoleGrant};
use mailrook_limits::retention::{Autoexpunge, apply_retention};
use mailrook_shared_state::policies;
use mailrook_store_api::{
    meta::{PolicyKey, PolicyKind, PolicySubject},
    shard::{account_operation, retention_call},
};
use mailrook_types::BlobHash;

use super::*;

fn ann() -> Address {
    Address::parse(ANN).unwrap()
}

async fn ann_id(server: &Server) -> AccountId {
    server.twin.account_by_address(&ann()).await.unwrap().unwrap().id
}

pub(super) async fn keep_deleted(server: &Server, days: u64) {
    let ages = Autoexpunge { keep_deleted_days: Some(days), ..Autoexpunge::default() };
    let put = policies::put(PolicyKey::of(PolicyKind::AUTOEXPUNGE, PolicySubject::Site), &ages);
    policies::change(&server.twin, vec![put]).await.unwrap().unwrap();
    apply_retention(&server.twin, &server.twin, ann_id(server).await).await.unwrap();
}

async fn hold(server: &Server) {
    let set = LegalHoldRequest::set(LegalHoldScope::Account(ann()), String::new());
    server.handler.handle(set.request).await.unwrap();
}

async fn receive(server: &Server, mailbox: &str, subject: &str) {
    deliver(server, (ANN, mailbox), 1, "", &format!("Subject: {subject}\r\n\r\nneedle\r\n")).await;
}

/// Expunges all mail as its user would.
async fn expunge_all(server: &Server) {
    let store: &dyn Mailstore = &server.twin;
    let account = ann_id(server).await;
    let mut sequence = store.open_operation_sequence().await.unwrap();
    for info in store.mailboxes(account).await.unwrap().unwrap().mailboxes {
        let all = UidSet::from_range(Uid::MIN..=Uid::MAX);
        let remove = account_operation::remove(info.status.id, all);
        store.write_account(&mut sequence, account, remove).await.unwrap().unwrap();
    }
}

async fn remove(server: &Server, grant: &RoleGrant, message: &FoundMessage) -> u64 {
    let uids = UidSet::from_range(message.uid..=message.uid);
    let call = MessageRequest::remove(message.location.clone(), uids);
    let reply = server.handler.handle_as(grant, call.request).await.unwrap();
    call.decoder.decode(reply).unwrap().len()
}

async fn marks(server: &Server) -> Vec<BlobHash> {
    let account = ann_id(server).await;
    let marks = server.twin.read_account(account, retention_call::removed(account, None));
    marks.await.unwrap().unwrap()
}

fn domain_role() -> RoleGrant {
    serde_json::from_value(json!({"role": "domain", "domains": ["a.test"]})).unwrap()
}

#[tokio::test]
async fn kept_mail_is_found_by_its_former_folder_and_can_be_read() {
    let server = site().await;
    keep_deleted(&server, 14).await;
    receive(&server, "INBOX", "one").await;
    receive(&server, "Sent", "two").await;
    expunge_all(&server).await;
    let kept = found(&server, json!({"mailbox": "sent", "text": "needle"})).await;
    let [FoundMessage { location, uid, subject, kept: Some(kept), .. }] = &kept[..] else {
        panic!("{kept:?}");
    };
    assert_eq!((subject.as_str(), kept.folder.as_str()), ("two", "Sent"));
    // The console sends the location back.
    assert!(location.mailbox_id.0 < 1 << 53);
    let read = MessageRequest::Read { location: location.clone(), uid: *uid, offset: 0 };
    assert!(matches!(call(&server, read).await, Ok(MessageReply::Chunk(_))));
}

#[tokio::test]
async fn pages_cover_each_kept_message_once() {
    let server = site().await;
    keep_deleted(&server, 14).await;
    for _ in 0..1005 {
        receive(&server, "INBOX", "x").await;
    }
    expunge_all(&server).await;
    receive(&server, "INBOX", "x").await;
    let pages = pages(&server, json!({})).await.unwrap();
    assert_eq!(Vec::from_iter(pages.iter().map(|page| page.messages.len())), [1000, 6]);
}

#[tokio::test]
async fn removed_mail_is_marked_and_not_kept() {
    for days in [0, 14] {
        let server = site().await;
        keep_deleted(&server, days).await;
        receive(&server, "INBOX", "deleted").await;
        expunge_all(&server).await;
        receive(&server, "INBOX", "live").await;
        let messages = found(&server, json!({})).await;
        assert_eq!(messages.len(), if days == 0 { 1 } else { 2 });
        for message in &messages {
            assert_eq!(remove(&server, &RoleGrant::SITE, message).await, 1);
        }
        expunge_all(&server).await;
        assert!(found(&server, json!({})).await.is_empty());
        assert_eq!(marks(&server).await.len(), messages.len());
    }
}

#[tokio::test]
async fn mail_that_only_a_legal_hold_preserves_is_the_site_roles() {
    let server = site().await;
    keep_deleted(&server, 14).await;
    hold(&server).await;
    // The domain role cannot reach the postmaster's account.
    (server.ask(json!({"command": "alias-add", "address": "postmaster@a.test", "targets": [BOB]})))
        .await;
    for (mailbox, subject) in [("INBOX", "deleted"), ("INBOX", "removed"), ("Drafts", "draft")] {
        receive(&server, mailbox, subject).await;
    }
    expunge_all(&server).await;
    let by_subject = async |subject: &str| found(&server, json!({"subject": subject})).await;
    let (removed, draft) = (by_subject("removed").await, by_subject("draft").await);
    assert_eq!(remove(&server, &domain_role(), &draft[0]).await, 0);
    assert_eq!(remove(&server, &domain_role(), &removed[0]).await, 1);
    assert_eq!(remove(&server, &RoleGrant::SITE, &removed[0]).await, 0);
    let preserved = by_subject("removed").await.remove(0).kept.unwrap();
    assert_eq!(preserved.kind, KeptMessageKind::Removed);

    for (days, expected) in [(14, &["deleted"][..]), (0, &[])] {
        keep_deleted(&server, days).await;
        let call =
            MessageRequest::search(serde_json::from_value(json!({"accounts": [ANN]})).unwrap());
        let reply = server.handler.handle_as(&domain_role(), call.request).await.unwrap();
        let page = call.decoder.decode(reply).unwrap();
        assert_eq!(Vec::from_iter(page.messages.iter().map(|one| &*one.subject)), expected);
        assert_eq!(found(&server, json!({})).await.len(), 3);
    }
}

#[tokio::test]
async fn search_and_restore_find_mail_whose_purge_has_not_ended() {
    let server = site().await;
    keep_deleted(&server, 14).await;
    let delete_many = async |word: &str| {
        for number in 0..200 {
            receive(&server, "Trash", &format!("{word} {number}.")).await;
        }
        expunge_all(&server).await;
    };
    delete_many("note").await;
    assert_eq!(found(&server, json!({"subject": "note 199."})).await.len(), 1);
    delete_many("memo").await;
    let mail = mailrook_migrate_mailbox::AccountMail::connect(server.client.clone(), ann());
    let kept = mail.copies(mailrook_store_api::shard::KEPT_MAILBOX_ID).await.unwrap();
    assert_eq!(kept.len(), 400);
}

#[tokio::test]
async fn marking_bodies_removes_their_live_and_kept_messages() {
    // Another history has removed the message.
    let other = site().await;
    receive(&other, "INBOX", "phish").await;
    remove(&other, &RoleGrant::SITE, &found(&other, json!({})).await[0]).await;
    let bodies = Vec::from_iter(marks(&other).await.iter().map(BlobHash::to_string));

    let server = site().await;
    keep_deleted(&server, 14).await;
    for subject in ["phish", "kept"] {
        receive(&server, "INBOX", subject).await;
    }
    expunge_all(&server).await;
    for subject in ["phish", "live"] {
        receive(&server, "Junk", subject).await;
    }
    let mark = |bodies| MessageRequest::MarkRemoved { account: ann(), bodies };
    assert_eq!(call(&server, mark(bodies)).await, Ok(MessageReply::Marked(1)));
    let left = found(&server, json!({})).await;
    assert_eq!(Vec::from_iter(left.iter().map(|one| &*one.subject)), ["live", "kept"]);
    let refusal = call(&server, mark(vec!["00".to_owned()])).await.unwrap_err();
    assert!(refusal.contains("64 hexadecimal digits"), "{refusal}");
}
