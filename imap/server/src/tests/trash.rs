//! Clients' habits with the trash and the other default mailboxes.

use mailrook_limits::special_use::SpecialUseChange;
use mailrook_store_api::{
    Mailstore,
    shard::{AccountAdminOperation, AccountOperation, MailboxRef, QuotaLimit},
};
use mailrook_types::{MailboxName, SpecialUse};

use super::rig::{Rig, Wire};

async fn run(client: &mut Wire, commands: &[&str]) {
    for command in commands {
        client.play(&format!("C: a {command}\nS~ a OK ...")).await;
    }
}

/// Names of the mailboxes that are Archive, Drafts, Junk, Sent and Trash; empty for none.
async fn holders(rig: &Rig) -> [String; 5] {
    let store: &dyn Mailstore = &rig.twin;
    let list = store.mailboxes(rig.account).await.unwrap().unwrap().mailboxes;
    SpecialUse::ALL.map(|(special_use, _)| {
        let holder = list.iter().find(|it| it.special_use == Some(special_use));
        holder.map_or_else(String::new, |it| it.name.to_string())
    })
}

#[tokio::test]
async fn account_far_above_its_quota_deletes_into_every_trash() {
    let rig = Rig::new().await;
    rig.add_numbered(3).await;
    let mut client = rig.selected().await;
    // Two messages get 512 more copies each, which is beyond the extra room.
    run(&mut client, &["COPY 1:2 Archive", "SELECT Archive"]).await;
    run(&mut client, &["COPY 1:* Archive", "NOOP"].repeat(9)).await;
    let quota =
        AccountAdminOperation::SetQuota(QuotaLimit { storage_bytes: None, messages: Some(1) });
    let mut sequence = rig.twin.open_operation_sequence().await.unwrap();
    let lowered =
        rig.twin.execute_operation(&mut sequence, rig.account, AccountOperation::Account(quota));
    lowered.await.unwrap().unwrap();
    run(&mut client, &["RENAME Trash Bin", "CREATE Bin/Old", "CREATE Papierkorb", "SELECT INBOX"])
        .await;
    client.play("C: a COPY 3 Sent\nS~ a NO [OVERQUOTA] ...").await;
    run(&mut client, &["COPY 3 Bin", "COPY 3 Bin/Old", "COPY 3 Papierkorb"]).await;
    client.play("C: a COPY 1 Bin\nS~ a NO [OVERQUOTA] ...").await;
    let others =
        [r"STORE 3 +FLAGS (\Deleted)", "EXPUNGE", "MOVE 1 Bin", "RENAME Drafts Bin/Drafts"];
    run(&mut client, &others).await;
    run(&mut client, &["DELETE Archive"]).await;
}

#[tokio::test]
async fn folder_loses_its_special_use_below_a_trash() {
    let rig = Rig::new().await;
    let mut client = rig.logged_in().await;
    run(&mut client, &["RENAME Sent Work/Sent", "RENAME Trash Bin"]).await;
    assert_eq!(holders(&rig).await, ["Archive", "Drafts", "Junk", "Work/Sent", "Bin"]);
    run(&mut client, &["RENAME Junk Bin/Junk", "RENAME Work Bin/Work"]).await;
    assert_eq!(holders(&rig).await, ["Archive", "Drafts", "", "", "Bin"]);
    run(&mut client, &["RENAME Bin \"Deleted Items/Bin\""]).await;
    assert_eq!(holders(&rig).await, ["Archive", "Drafts", "", "", ""]);
}

#[tokio::test]
async fn default_name_brings_its_special_use_if_that_is_free() {
    let rig = Rig::new().await;
    let mut client = rig.logged_in().await;
    run(&mut client, &["DELETE Trash", "DELETE Archive", "DELETE Drafts", "CREATE Old/Drafts"])
        .await;
    run(&mut client, &["CREATE TRASH", "CREATE Archive/2026", "CREATE sent"]).await;
    assert_eq!(holders(&rig).await, ["Archive", "", "Junk", "Sent", "TRASH"]);

    run(&mut client, &["RENAME Junk TRASH/Junk", "RENAME TRASH/Junk Junk"]).await;
    assert_eq!(holders(&rig).await[2], "Junk");
    let store: &dyn Mailstore = &rig.twin;
    let junk = store.status(rig.account, MailboxRef::Name(MailboxName::parse("Junk").unwrap()));
    let change =
        SpecialUseChange { account: rig.account, mailbox: junk.await.unwrap().unwrap().id };
    assert!(change.is_marked(&rig.twin).await.unwrap(), "its old mail would expire at once");
}
