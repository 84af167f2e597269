//! A rollback gives no mail an additional reader, even if it fails.

use mailrook_migrate_mailbox::Grantee;
use mailrook_store_api::shard::AccountOperation;
use mailrook_tests::old_server::OldServer as Server;
use mailrook_types::{Address, Rights};

use super::rig::*;

/// Creates the old server's folder `Staff`, with one message and these readers.
async fn with_staff(server: &Server, readers: &[&str]) -> Rig {
    let rig = Rig::imap_only(server, 0).await;
    let mut client = rig.old_client().await;
    client.create(b"Staff", None).await.unwrap();
    append(&mut client, "Staff", [1]).await;
    for reader in readers {
        client.set_acl(b"Staff", reader, "lr").await.unwrap();
    }
    rig
}

async fn cut_over(rig: &mut Rig) {
    let mut worker = rig.worker();
    complete(worker.final_delta().await);
    worker.release().await.unwrap();
}

async fn share_here(rig: &Rig, folder: &str, rights: &str) {
    let acl = vec![(Grantee::Anyone, Rights::parse(rights).unwrap())];
    let folder = rig.folder(folder).await;
    rig.mail().set_acl(&folder, acl).await.unwrap();
}

/// Counts the messages in the old server's `Staff`, and its readers besides the owner.
async fn staff_there(rig: &Rig) -> (usize, usize) {
    let mut acl = rig.old_client().await.acl(b"Staff").await.unwrap();
    acl.retain(|entry| entry.identifier != USER && entry.rights.contains('r'));
    (rig.there().await["Staff"].messages.len(), acl.len())
}

fn refuse_getacl(rig: &Rig) {
    edit(rig, |line| Some(line.replace(" OK Getacl", " NO Getacl")));
}

#[tokio::test]
#[ignore = "needs --system"]
async fn folder_is_shared_only_after_its_removed_mail_is_expunged() {
    let server = Server::dovecot(1).unwrap();
    let mut rig = with_staff(&server, &[]).await;
    let mut client = rig.old_client().await;
    client.set_acl(b"INBOX", "anyone", "lrte").await.unwrap();
    cut_over(&mut rig).await;
    share_here(&rig, "INBOX", "lr").await;
    let (mailbox, uids) = (rig.folder("Staff").await.id, uids(&[1]));
    let remove = AccountOperation::Remove { mailbox, uids };
    rig.execute(remove).await.unwrap();
    share_here(&rig, "Staff", "lr").await;
    let other = name("Other");
    rig.mail().open_folder(&other, None, None).await.unwrap();
    rig.append_here("Other", 2).await.unwrap();

    refuse_getacl(&rig);
    assert!(!rig.worker().sync_back().await.unwrap().is_complete());
    assert_eq!(staff_there(&rig).await, (1, 0));
    let acl = rig.old_client().await.acl(b"INBOX").await.unwrap();
    assert!(acl.iter().any(|entry| entry.rights == "lr"), "{acl:?}");
    *rig.control.edit.lock() = None;
    complete(rig.worker().sync_back().await);
    assert_eq!(staff_there(&rig).await, (0, 1));
}

#[tokio::test]
#[ignore = "needs --system"]
async fn folder_whose_acl_was_never_read_gets_mail_only_once_it_is_private() {
    let server = Server::dovecot(1).unwrap();
    let mut rig = with_staff(&server, &["anyone"]).await;
    refuse_getacl(&rig);
    let mut worker = rig.worker();
    assert!(!worker.final_delta().await.unwrap().is_complete());
    worker.release().await.unwrap();
    rig.append_here("Staff", 2).await.unwrap();

    let failures = rig.worker().sync_back().await.unwrap().failures;
    assert_eq!(failures.len(), 1, "{failures:?}");
    assert_eq!(staff_there(&rig).await, (1, 1));
    *rig.control.edit.lock() = None;
    complete(rig.worker().sync_back().await);
    assert_eq!(staff_there(&rig).await, (2, 0));
}

#[tokio::test]
#[ignore = "needs --system"]
async fn revocation_covers_each_identifier_of_a_grantee() {
    let server = Server::dovecot(1).unwrap();
    let mut rig = with_staff(&server, &["anyone", "authenticated"]).await;
    cut_over(&mut rig).await;
    share_here(&rig, "Staff", "l").await;
    rig.append_here("Staff", 2).await.unwrap();

    complete(rig.worker().sync_back().await);
    assert_eq!(staff_there(&rig).await, (2, 0));
}

#[tokio::test]
#[ignore = "needs --system"]
async fn straggler_without_a_private_folder_stops_the_rollback() {
    let server = Server::dovecot(1).unwrap();
    let mut rig = with_staff(&server, &[]).await;
    cut_over(&mut rig).await;
    let late = name("Late mail/Staff");
    rig.mail().open_folder(&late, None, None).await.unwrap();
    for folder in ["Staff", late.as_str()] {
        share_here(&rig, folder, "lr").await;
    }
    append(&mut rig.old_client().await, "Staff", [2]).await;

    let error = rig.worker().sync_back().await.unwrap_err().to_string();
    assert!(error.contains("would gain readers"), "{error}");
    assert_eq!(staff_there(&rig).await, (2, 0));
    rig.worker().release().await.unwrap();
    assert_eq!(rig.folder("Staff").await.messages, 1);
}

#[tokio::test]
#[ignore = "needs --system"]
async fn rollback_revokes_a_share_before_it_copies_mail() {
    let server = Server::dovecot(2).unwrap();
    let mut rig = with_staff(&server, &[COLLEAGUE]).await;
    cut_over(&mut rig).await;
    let revoked = vec![(Grantee::User(Address::parse(COLLEAGUE).unwrap()), Rights::NONE)];
    let staff = rig.folder("Staff").await;
    rig.mail().set_acl(&staff, revoked).await.unwrap();
    rig.append_here("Staff", 2).await.unwrap();

    rig.control.sent.lock().clear();
    complete(rig.worker().sync_back().await);
    let sent = rig.control.sent.lock();
    assert!(sent.find(COLLEAGUE).unwrap() < sent.find("APPEND").unwrap(), "{sent}");
    assert_eq!(sent.matches(COLLEAGUE).count(), 1, "{sent}");
}

#[tokio::test]
#[ignore = "needs --system"]
async fn rollback_adds_no_reader_to_a_folder_that_both_sides_created() {
    let server = Server::dovecot(2).unwrap();
    let mut rig = Rig::imap_only(&server, 0).await;
    cut_over(&mut rig).await;
    let staff = name("Staff");
    rig.mail().open_folder(&staff, None, None).await.unwrap();
    rig.append_here("Staff", 1).await.unwrap();
    let mut client = rig.old_client().await;
    client.create(b"Staff", None).await.unwrap();
    client.set_acl(b"Staff", COLLEAGUE, "lr").await.unwrap();
    append(&mut client, "Staff", [2]).await;

    complete(rig.worker().sync_back().await);
    assert_eq!(rig.there().await["Staff"].messages.len(), 2);
    let acl = rig.old_client().await.acl(b"Staff").await.unwrap();
    assert!(acl.iter().all(|entry| entry.identifier != COLLEAGUE));
}

#[tokio::test]
#[ignore = "needs --system"]
async fn rollback_keeps_a_subfolder_of_a_shared_folder_private() {
    let server = Server::dovecot(2).unwrap();
    let mut rig = with_staff(&server, &[COLLEAGUE]).await;
    cut_over(&mut rig).await;
    let pay = name("Staff/Pay");
    rig.mail().open_folder(&pay, None, None).await.unwrap();
    rig.append_here("Staff/Pay", 2).await.unwrap();

    complete(rig.worker().sync_back().await);
    let mut client = rig.old_client().await;
    for (folder, is_shared) in [("Staff", true), ("Staff/Pay", false)] {
        let acl = client.acl(folder.as_bytes()).await.unwrap();
        let has_guest = acl.iter().any(|entry| entry.identifier == COLLEAGUE);
        assert_eq!(has_guest, is_shared, "{folder}");
    }
}
