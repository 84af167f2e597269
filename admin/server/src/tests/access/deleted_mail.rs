//! The help desk restores deleted mail, and learns only how much.

use std::sync::Arc;

use mailrook_limits::retention::{Autoexpunge, apply_retention};
use mailrook_shared_state::policies;
use mailrook_store_api::{
    AppendRequest, MailstoreCalls, PreparedMessage,
    meta::{PolicyKey, PolicyKind, PolicySubject},
    shard::{MailboxRef, account_operation},
};
use mailrook_types::{Address, Flags, MailboxName, Timestamp};

use super::*;

#[tokio::test(start_paused = true)]
async fn help_desk_restores_deleted_mail_and_sees_only_counts() {
    let caller = Caller::new(&own(Role::HelpDesk)).await;
    let (handler, user) = (&caller.site.handler, "user@own.test");
    let (directory, store) = (&*handler.directory, &*handler.mailstore);
    let account = handler.known_account(&Address::parse(user).unwrap()).await.unwrap().id;
    let ages = Autoexpunge { keep_deleted_days: Some(7), ..Autoexpunge::default() };
    let key = PolicyKey::of(PolicyKind::AUTOEXPUNGE, PolicySubject::Account(account));
    policies::change(directory, vec![policies::put(key, &ages)]).await.unwrap().unwrap();
    apply_retention(directory, store, account).await.unwrap();
    let message = Arc::new(PreparedMessage::new(b"Subject: private\r\n\r\n").unwrap());
    let append = AppendRequest {
        mailbox: MailboxRef::Name(MailboxName::parse("Sent").unwrap()),
        messages: vec![(message, Flags::default(), Timestamp(0))],
    };
    let mut sequence = store.open_operation_sequence().await.unwrap();
    let added = store.append(&mut sequence, account, append).await.unwrap().unwrap();
    let remove = account_operation::remove(added.mailbox, added.uids);
    store.write_account(&mut sequence, account, remove).await.unwrap().unwrap();

    let sent = json!([{
        "name": "Sent", "restored": 1, "present": 0, "diverted": 0, "over_quota": 0, "failed": 0,
        "failure": null,
    }]);
    for (selection, dry_run, folders) in [
        (json!({"address": user, "mailbox": "INBOX"}), false, &json!([])),
        (json!({"address": user, "until": 1}), false, &json!([])),
        (json!({"address": user}), true, &sent),
        (json!({"address": user, "mailbox": "Sent", "since": 1}), false, &sent),
        (json!({"address": user}), true, &json!([])),
    ] {
        let body = json!({"selection": selection, "dry_run": dry_run});
        let expected = json!({"user": user, "keep_days": 7, "folders": folders, "next": null});
        assert_eq!(caller.get("restore-deleted", body).await, json!({"deleted_mail": expected}));
    }
    let reader = Caller::new(&own(Role::ReadOnly)).await;
    reader
        .assert_denied("restore-deleted", json!({"selection": {"address": user}}), "help-desk")
        .await;
}
