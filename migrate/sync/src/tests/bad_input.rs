//! An old server that answers wrongly, incompletely, or not at all.

use std::{fs, os::unix::fs::PermissionsExt, path::Path, process::Command};

use mailrook_imap_client::StoreMode;
use mailrook_migrate_mailbox::Grantee;
use mailrook_store_api::shard::{AccountOperation, MailboxRef, NewMailbox};
use mailrook_tests::old_server::{OldServer as Server, OldServerOptions, Software};
use mailrook_types::Rights;

use super::rig::*;
use crate::{AccountSync, OldServer, SyncError, SyncItem};

/// Returns a worker that has copied INBOX and the folders `A` and `B`, with two messages each.
async fn synced(server: &Server) -> (Rig, AccountSync) {
    let mut rig = Rig::imap_only(server, 0).await;
    let mut client = rig.old_client().await;
    append(&mut client, "INBOX", 1..=2).await;
    for (folder, first) in [("A", 3), ("B", 5)] {
        client.create(folder.as_bytes(), None).await.unwrap();
        append(&mut client, folder, [first, first + 1]).await;
    }
    let mut worker = rig.worker();
    assert_eq!(complete(worker.sync().await).copied, 6);
    (rig, worker)
}

fn is_list_of(line: &str, folder: &str) -> bool {
    line.starts_with("* LIST") && line.trim_end().ends_with(&format!(" {folder}"))
}

#[tokio::test]
#[ignore = "needs --system"]
async fn exchange_placeholder_is_a_failure_unless_it_was_delivered() {
    let server = Server::dovecot(1).unwrap();
    let mut rig = Rig::imap_only(&server, 0).await;
    let mut imap = server.imap(&server.accounts()[0]).unwrap();
    let notice = "Subject: Retrieval using the IMAP4 protocol failed for 1\r\n\r\ntext\r\n";
    for before in ["", "Received: by mx\r\n", "Subject: quoted\r\n\r\n"] {
        let message = format!("{before}{notice}");
        imap.append("INBOX", "", message.as_bytes()).unwrap();
    }
    let report = rig.worker().sync().await.unwrap();
    assert_eq!((report.copied, report.failed), (2, 1));
    assert!(!rig.here().await["INBOX"].messages.contains_key(&1));
}

#[tokio::test]
#[ignore = "needs --system"]
async fn latin1_script_gets_a_note() {
    let server = Server::dovecot(1).unwrap();
    let mut rig = Rig::new(&server, 0).await;
    let mut sieve = rig.direct.managesieve().await.unwrap().unwrap();
    let script = b"if header :is \"subject\" \"B\xfcro\" { keep; }\r\n";
    sieve.put("old", script).await.unwrap();
    let notes = complete(rig.worker().sync().await).notes;
    assert!(notes.iter().any(|note| note.reason.contains("not UTF-8")), "{notes:?}");
}

#[tokio::test]
#[ignore = "needs --system"]
async fn deleted_parent_that_is_listed_as_selectable_blocks_no_cutover() {
    let server = Server::dovecot(1).unwrap();
    let (rig, mut worker) = synced(&server).await;
    let mut client = rig.old_client().await;
    client.create(b"A/a", None).await.unwrap();
    append(&mut client, "A/a", [7]).await;
    client.delete(b"A").await.unwrap();
    for (refusal, is_deleted) in [("System I/O error", false), ("Mailbox doesn't exist", true)] {
        edit(&rig, move |line| match is_list_of(line, "A") {
            true => Some("* LIST (\\HasChildren) \"/\" A\r\n".to_owned()),
            false => Some(line.replace("Mailbox doesn't exist", refusal)),
        });
        let report = worker.final_delta().await.unwrap();
        assert_eq!(report.is_complete(), is_deleted, "{report:?}");
    }
    rig.assert_mirrored().await;
}

#[tokio::test]
#[ignore = "needs --system"]
async fn incomplete_answers_delete_nothing() {
    let server = Server::dovecot(1).unwrap();
    let (rig, mut worker) = synced(&server).await;
    let before = rig.here().await;

    edit(&rig, |line| is_list_of(line, "A").then(String::new));
    let report = worker.final_delta().await.unwrap();
    assert_eq!(report.failed, 1);
    assert_eq!(report.failures[0].item, SyncItem::Folder("A".to_owned()));

    edit(&rig, |line| is_list_of(line, "INBOX").then(String::new));
    assert!(worker.sync().await.unwrap_err().to_string().contains("acl_user"));

    edit(&rig, |line| line.starts_with("* ESEARCH").then(|| line.replace("ALL 1:2", "ALL 1")));
    let report = worker.verify().await.unwrap();
    assert_eq!(report.failed, 3);
    assert!(report.failures[0].reason.contains("only 1 of its 2 messages"));

    edit(&rig, |line| {
        line.starts_with("* STATUS B").then(|| line.replace("MESSAGES 2", "MESSAGES 3"))
    });
    let report = worker.final_delta().await.unwrap();
    assert!(report.failures[0].reason.contains("counts 3 messages, but the local folder has 2"));
    assert_eq!(rig.here().await, before);

    edit(&rig, |_| None);
    assert_eq!(complete(worker.final_delta().await).copied, 0);
}

#[tokio::test]
#[ignore = "needs --system"]
async fn account_that_reappears_empty_deletes_nothing() {
    let mut server = Server::dovecot(1).unwrap();
    let (rig, mut worker) = synced(&server).await;
    let before = rig.here().await;
    server.kill9().unwrap();
    fs::remove_dir_all(server.maildir(&server.accounts()[0])).unwrap();
    server.restart().unwrap();
    // Within the same second, the new INBOX would get the UIDVALIDITY of the old one.
    let old = before["INBOX"].validity.to_string();
    edit(&rig, move |line| Some(line.replace(&old, "7")));
    for n in [7, 8] {
        assert!(
            matches!(worker.sync().await, Err(SyncError::Refused(text)) if text.contains("new INBOX"))
        );
        append(&mut rig.old_client().await, "INBOX", [n]).await;
    }
    assert_eq!(rig.here().await, before);
}

#[tokio::test]
#[ignore = "needs --system"]
async fn verification_finds_folders_that_swapped_names_under_one_uidvalidity() {
    let server = Server::dovecot(1).unwrap();
    let (rig, mut worker) = synced(&server).await;
    let (there, mut client) = (rig.there().await, rig.old_client().await);
    let (a, b) = (there["A"].validity.to_string(), there["B"].validity.to_string());
    edit(&rig, move |line| Some(line.replace(&b, &a)));
    complete(worker.sync().await);
    for (from, to) in [("A", "C"), ("B", "A"), ("C", "B")] {
        client.rename(from.as_bytes(), to.as_bytes()).await.unwrap();
    }
    assert_eq!(complete(worker.verify().await).copied, 4);
    assert_eq!(contents(&rig.here().await), contents(&rig.there().await));
}

#[tokio::test]
#[ignore = "needs --system"]
async fn new_uidvalidity_after_the_cutover_duplicates_nothing() {
    let mut server = Server::dovecot(1).unwrap();
    let (rig, mut worker) = synced(&server).await;
    complete(worker.final_delta().await);
    append(&mut rig.old_client().await, "A", [7]).await;
    server.kill9().unwrap();
    remove_indexes(&server.maildir(&server.accounts()[0]).join(".A"));
    remove_indexes(&server.maildir(&server.accounts()[0]).join(".B"));
    server.restart().unwrap();
    assert_ne!(rig.there().await["A"].validity, rig.here().await["A"].validity);
    assert_eq!(complete(worker.fetch_stragglers().await).copied, 1);
    complete(worker.sync_back().await);
    assert_eq!(contents(&rig.there().await), contents(&rig.here().await));
    assert_eq!(rig.folder("A").await.messages, 3);
}

fn remove_indexes(folder: &Path) {
    for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
        if entry.file_name().to_string_lossy().starts_with("dovecot") {
            fs::remove_file(entry.path()).unwrap();
        }
    }
}

#[tokio::test]
#[ignore = "needs --system"]
async fn message_that_the_old_server_refuses_keeps_its_original_there() {
    let mut options = OldServerOptions::new(Software::Dovecot, 1);
    options.more = "protocol imap {\n mail_plugins = acl quota\n}\nplugin {\n quota = maildir\n quota_rule = *:messages=6\n}\n".to_owned();
    let server = Server::start(options).unwrap();
    let (rig, mut worker) = synced(&server).await;
    complete(worker.final_delta().await);
    worker.release().await.unwrap();
    let mailbox = rig.folder("A").await.id;
    let to = MailboxRef::Name(name("Drafts"));
    rig.execute(AccountOperation::Copy { mailbox, uids: uids(&[1]), to, remove_originals: true })
        .await
        .unwrap();
    rig.execute(AccountOperation::Remove { mailbox, uids: uids(&[2]) }).await.unwrap();
    let report = worker.sync_back().await.unwrap();
    assert_eq!(report.failed, 1, "{report:?}");
    assert!(report.failures[0].reason.contains("Quota exceeded"), "{report:?}");
    assert_eq!(rig.there().await["A"].messages.keys().collect::<Vec<_>>(), [&1]);
    // Expunging the deleted message has made room.
    complete(worker.sync_back().await);
    assert_eq!(contents(&rig.there().await), contents(&rig.here().await));
}

#[tokio::test]
#[ignore = "needs --system"]
async fn acl_and_script_without_an_equivalent_are_named() {
    let server = Server::dovecot(2).unwrap();
    let mut rig = Rig::new(&server, 0).await;
    let mut client = rig.old_client().await;
    append(&mut client, "INBOX", [1]).await;
    client.select(b"INBOX").await.unwrap();
    client.store(&uids(&[1]), StoreMode::Add, &strings(&["odd"])).await.unwrap();
    let entries = [
        ("anyone", "lrt"),
        ("-user2@example.test", "r"),
        ("$staff", "lrt"),
        ("gone@example.test", "lrt"),
    ];
    for (identifier, rights) in entries {
        client.set_acl(b"INBOX", identifier, rights).await.unwrap();
    }
    let mut sieve = rig.direct.managesieve().await.unwrap().unwrap();
    sieve.put("good", b"keep;\r\n").await.unwrap();
    let home = server.maildir(&server.accounts()[0]);
    fs::write(home.with_file_name("sieve").join("bad.sieve"), "nonsense;\n").unwrap();
    edit(&rig, |line| Some(line.replace("odd", "\\Indexed")));

    let report = rig.worker().sync().await.unwrap();
    let failed: Vec<_> = report.failures.iter().map(|failure| &failure.item).collect();
    assert_eq!(failed, [&SyncItem::Script("bad".to_owned())]);
    assert_eq!(rig.stores.sieve.list(rig.account).await.unwrap().scripts.len(), 1);
    let notes = format!("{:?}", report.notes);
    for text in [
        "$staff is left out",
        "gone@example.test is left out",
        "denied to user2",
        "keyword Indexed",
    ] {
        assert!(notes.contains(text), "{notes}");
    }
    let acl = rig.mail().acl(&rig.folder("INBOX").await).await.unwrap();
    assert_eq!(acl, [(Grantee::Anyone, Rights::parse("lt").unwrap())]);
    assert_eq!(rig.here().await["INBOX"].messages[&1].flags, ["Indexed"]);
}

async fn create_here(rig: &Rig, folder: &str, messages: &[u32]) {
    let new = NewMailbox { name: name(folder), special_use: None, subscribed: false };
    rig.execute(AccountOperation::CreateMailbox(new)).await.unwrap();
    for n in messages {
        rig.append_here(folder, *n).await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs --system"]
async fn rollback_expunges_nothing_from_a_virtual_folder() {
    let server = Server::dovecot(1).unwrap();
    let (rig, mut worker) = synced(&server).await;
    edit(&rig, |line| is_list_of(line, "A").then(|| "* LIST (\\All) \"/\" A\r\n".to_owned()));
    let notes = complete(worker.final_delta().await).notes;
    assert!(notes.iter().any(|note| note.reason.contains("virtual")));
    worker.release().await.unwrap();
    for folder in ["A", "B"] {
        let (mailbox, uids) = (rig.folder(folder).await.id, uids(&[1, 2]));
        rig.execute(AccountOperation::Remove { mailbox, uids }).await.unwrap();
    }
    let notes = complete(worker.sync_back().await).notes;
    assert!(notes.iter().any(|note| note.reason.contains("stay there")));
    let there = rig.there().await;
    assert_eq!(["A", "B"].map(|name| there[name].messages.len()), [2, 0]);
}

/// Starts a server whose `Virtual/View` shows the two messages each of `A` and `Work`.
async fn with_view(views: &tempfile::TempDir) -> (Server, Rig) {
    fs::create_dir(views.path().join("View")).unwrap();
    fs::write(views.path().join("View/dovecot-virtual"), "A\nWork\n  all\n").unwrap();
    fs::set_permissions(views, fs::Permissions::from_mode(0o755)).unwrap();
    let mut options = OldServerOptions::new(Software::Dovecot, 1);
    options.more = format!(
        "protocol imap {{\n mail_plugins = virtual\n}}\n\
         namespace virtual {{\n prefix = Virtual/\n separator = /\n subscriptions = no\n \
         location = virtual:{}:INDEX=~/virtual\n}}\n",
        views.path().display()
    );
    let server = Server::start(options).unwrap();
    let rig = Rig::imap_only(&server, 0).await;
    let mut client = rig.old_client().await;
    // One folder is returned before the view, and one after it.
    for (folder, first) in [("A", 1), ("Work", 3)] {
        client.create(folder.as_bytes(), None).await.unwrap();
        append(&mut client, folder, [first, first + 1]).await;
    }
    (server, rig)
}

#[tokio::test]
#[ignore = "needs --system"]
async fn rollback_fails_if_only_a_virtual_folder_has_a_message() {
    let views = tempfile::tempdir().unwrap();
    let (_server, mut rig) = with_view(&views).await;
    let mut worker = rig.worker();
    // The view's messages are copied, because it is not marked yet.
    assert_eq!(complete(worker.final_delta().await).copied, 8);
    worker.release().await.unwrap();
    edit(&rig, |line| {
        is_list_of(line, "Virtual/View").then(|| "* LIST (\\All) \"/\" Virtual/View\r\n".to_owned())
    });
    let mut worker = rig.worker();
    let (mailbox, uids) = (rig.folder("Work").await.id, uids(&[1]));
    let remove = AccountOperation::Remove { mailbox, uids };
    rig.execute(remove).await.unwrap();

    let failures = format!("{:?}", worker.sync_back().await.unwrap().failures);
    assert!(failures.contains("Virtual/View"), "{failures}");
    worker.release().await.unwrap();
    rig.append_here("INBOX", 3).await.unwrap();
    complete(rig.worker().sync_back().await);
    assert_eq!(rig.there().await["INBOX"].messages.len(), 1);
}

#[tokio::test]
#[ignore = "needs --system"]
async fn rollback_restores_originals_that_an_unmarked_virtual_folder_expunges() {
    let views = tempfile::tempdir().unwrap();
    let (_server, mut rig) = with_view(&views).await;
    let mut worker = rig.worker();
    assert_eq!(complete(worker.final_delta().await).copied, 8);
    worker.release().await.unwrap();
    let (mailbox, uids) = (rig.folder("Virtual/View").await.id, uids(&[1, 2, 3]));
    rig.execute(AccountOperation::Remove { mailbox, uids }).await.unwrap();

    complete(worker.sync_back().await);
    let (here, there) = (rig.here().await, rig.there().await);
    for folder in ["A", "Work"] {
        assert_eq!(there[folder].messages.len(), 2, "{folder}");
        assert_eq!(contents(&there)[folder], contents(&here)[folder]);
    }
}

#[tokio::test]
#[ignore = "needs --system"]
async fn failed_rename_in_a_rollback_stops_no_other_folder() {
    let server = Server::dovecot(1).unwrap();
    let (rig, mut worker) = synced(&server).await;
    complete(worker.final_delta().await);
    worker.release().await.unwrap();
    let (from, to) = (name("A"), name("C"));
    rig.execute(AccountOperation::RenameMailbox { from, to }).await.unwrap();
    create_here(&rig, "A", &[7]).await;
    create_here(&rig, "New", &[8]).await;
    edit(&rig, |line| line.starts_with("* STATUS A ").then(String::new));
    let report = worker.sync_back().await.unwrap();
    assert_eq!(report.failed, 2, "{report:?}");
    assert!(report.failures[1].reason.contains("its name is taken"));
    assert_eq!(rig.there().await["New"].messages.len(), 1);

    edit(&rig, |_| None);
    complete(worker.sync_back().await);
    assert_eq!(contents(&rig.there().await), contents(&rig.here().await));
}

#[tokio::test]
#[ignore = "needs --system"]
async fn rebuilt_shard_is_matched_by_name_and_content() {
    let server = Server::dovecot(1).unwrap();
    let (before, mut worker) = synced(&server).await;
    complete(worker.final_delta().await);
    // The checkpoint survives. The folders have swapped their IDs, and message 2 is lost.
    let mut rig = Rig::imap_only(&server, 0).await;
    assert_eq!(rig.account, before.account);
    rig.stores.tables = before.stores.tables.clone();
    rig.append_here("INBOX", 1).await.unwrap();
    create_here(&rig, "B", &[5, 6]).await;
    create_here(&rig, "A", &[3, 4]).await;
    append(&mut rig.old_client().await, "A", [7]).await;
    let expected = rig.there().await;

    let mut worker = rig.worker();
    assert_eq!(complete(worker.fetch_stragglers().await).copied, 2);
    assert_eq!(contents(&rig.here().await), contents(&expected));
    complete(worker.sync_back().await);
    assert_eq!(contents(&rig.there().await), contents(&expected));
}

#[tokio::test]
#[ignore = "needs --system"]
async fn rollback_keeps_the_mail_that_a_restore_lost() {
    let server = Server::dovecot(1).unwrap();
    let (mut rig, mut worker) = synced(&server).await;
    complete(worker.final_delta().await);
    worker.release().await.unwrap();
    append(&mut rig.old_client().await, "INBOX", [7, 8]).await;
    complete(rig.worker().fetch_stragglers().await);
    let all_mail = |snapshot: Snapshot| {
        let folders = snapshot.into_values();
        let mut messages = Vec::from_iter(folders.flat_map(|it| it.messages.into_values()));
        messages.sort();
        messages
    };
    let expected = all_mail(rig.there().await);
    // A migrated message, a straggler and a folder are lost.
    let (mailbox, uids) = (rig.folder("INBOX").await.id, uids(&[1, 3]));
    for loss in
        [AccountOperation::Remove { mailbox, uids }, AccountOperation::DeleteMailbox(name("B"))]
    {
        rig.execute(loss).await.unwrap();
    }
    rig.cluster.skip_numbers().unwrap();
    // Spares the rollback a million fillers.
    for folder in ["INBOX", "A"] {
        let status = Command::new("doveadm")
            .arg("-c")
            .arg(server.dovecot_conf())
            .args(["mailbox", "update", "-u", USER, "--min-next-uid", "2000000", folder])
            .status();
        assert!(status.unwrap().success());
    }

    for _ in 0..2 {
        complete(rig.worker().sync_back().await);
        let there = rig.there().await;
        assert_eq!(there["Missing after restore"].messages.len(), 2);
        assert_eq!(all_mail(there), expected);
    }
}

#[tokio::test]
#[ignore = "needs --system"]
async fn file_that_courier_cannot_open_is_a_failure() {
    let server = Server::courier(1).unwrap();
    let mut rig = Rig::imap_only(&server, 0).await;
    append(&mut rig.old_client().await, "INBOX", [1]).await;
    let file = server.maildir(&server.accounts()[0]).join("cur/2.x:2,");
    fs::write(&file, "Subject: 2\n\nmessage 2\n").unwrap();
    let set_mode = |mode| fs::set_permissions(&file, fs::Permissions::from_mode(mode)).unwrap();
    set_mode(0o600);
    let report = rig.worker().sync().await.unwrap();
    assert_eq!((report.copied, report.failed), (1, 1), "{report:?}");

    set_mode(0o644);
    assert_eq!(complete(rig.worker().sync().await).copied, 1);
    rig.assert_mirrored().await;
}

#[tokio::test]
#[ignore = "needs --system"]
async fn rollback_to_mbox_returns_nested_folders() {
    let mut options = OldServerOptions::new(Software::Dovecot, 1);
    options.more = "mail_location = mbox:~/mail\n".to_owned();
    let server = Server::start(options).unwrap();
    let (rig, mut worker) = synced(&server).await;
    let mut client = rig.old_client().await;
    client.create(b"Old/x", None).await.unwrap();
    complete(worker.final_delta().await);
    worker.release().await.unwrap();
    create_here(&rig, "New/x", &[7]).await;
    create_here(&rig, "A/x", &[8]).await;
    create_here(&rig, "A/x/y", &[9]).await;
    rig.append_here("Old", 10).await.unwrap();

    complete(worker.sync_back().await);
    let there = rig.there().await;
    let names: Vec<_> = contents(&there).into_keys().collect();
    assert_eq!(names, ["A", "A_x", "A_x_y", "B", "INBOX", "New/x", "Old_"]);
}

#[tokio::test]
#[ignore = "needs --system"]
async fn progress_omits_replaced_messages() {
    let server = Server::dovecot(1).unwrap();
    let (rig, mut worker) = synced(&server).await;
    let mut client = rig.old_client().await;
    client.delete(b"A").await.unwrap();
    client.create(b"A", None).await.unwrap();
    append(&mut client, "A", 7..=9).await;
    complete(worker.sync().await);
    let progress = rig.options.progress.get();
    assert_eq!((progress.messages_done, progress.messages_total), (7, 7));
}
