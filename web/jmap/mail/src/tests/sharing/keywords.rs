//! The keywords that mailboxes report to their owner and to a guest.

use super::*;

async fn keywords(rig: &Rig, user: AccountId, mailbox: &str) -> Value {
    let arguments = json!({"ids": [mailbox], "properties": ["emailKeywords"]});
    let mut response = rig.ask(user, "Mailbox/get", arguments).await;
    response["list"][0]["emailKeywords"].take()
}

#[tokio::test]
async fn mailbox_lists_the_keywords_of_its_readable_emails() {
    let rig = Rig::with_users().await;
    let open = rig.grant_bob("Open", "lr").await;
    let listed = rig.grant_bob("Listed", "li").await;
    let mut emails = Vec::new();
    for (path, mailbox) in [("Open", &open), ("Listed", &listed)] {
        rig.add(path, path).await;
        let mut ids = rig.query(json!({"filter": {"inMailbox": mailbox}})).await;
        let patch = json!({"keywords": {path: true, "work": true, "$seen": true}});
        assert_eq!(rig.patch(ALICE, "Email/set", &ids[0], patch).await, "ok");
        emails.append(&mut ids);
    }
    assert_eq!(keywords(&rig, ALICE, &listed).await, json!(["listed", "work"]));
    assert_eq!(keywords(&rig, BOB, &open).await, json!(["open", "work"]));
    assert_eq!(keywords(&rig, BOB, &listed).await.get(0), None);
    assert_eq!(rig.seen_by(ALICE, &open).await.get("emailKeywords"), None);

    let patch = json!({"keywords/work": null});
    assert_eq!(rig.patch(ALICE, "Email/set", &emails[0], patch).await, "ok");
    assert_eq!(keywords(&rig, ALICE, &open).await, json!(["open"]));
    rig.ask(ALICE, "Email/set", json!({"destroy": emails})).await;
    assert_eq!(keywords(&rig, ALICE, &open).await, json!([]));
}
