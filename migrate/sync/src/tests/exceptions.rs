//! Excluded folders and accepted items.

use mailrook_test_providers::MockServer;

use super::{
    providers::{add, assert_holds, rig},
    rig::{USER, complete},
};

#[tokio::test]
async fn accepted_message_excuses_no_other() {
    let server = MockServer::microsoft365().await;
    add(&server, &["INBOX"], 1);
    for _ in 0..2 {
        server.account(USER, |account| account.add(&["INBOX"], b"", &[]));
    }
    let mut rig = rig(&server).await;
    for (left, item) in [(1, "UID 2 in \"INBOX\""), (0, "UID 3 in INBOX")] {
        rig.options.exceptions.accept(item).unwrap();
        let mut worker = rig.worker();
        assert_eq!(worker.survey().await.unwrap().report.failed, left);
        assert_eq!(worker.final_delta().await.unwrap().failed, left);
    }
    assert_eq!(complete(rig.worker().fetch_stragglers().await).accepted.len(), 2);
    assert_holds(&rig.here().await, &[("INBOX", &[1])]);
}

#[tokio::test]
async fn excluded_folder_is_skipped_with_its_subfolders() {
    let server = MockServer::microsoft365().await;
    for (n, folder) in (1..).zip(["Old", "Old/2001", "Older"]) {
        add(&server, &[folder], n);
    }
    let mut rig = rig(&server).await;
    assert!(rig.options.exceptions.exclude("inbox").is_err());
    for folder in ["Old", "Typo"] {
        rig.options.exceptions.exclude(folder).unwrap();
    }
    let mut worker = rig.worker();
    assert_eq!(worker.survey().await.unwrap().report.messages, 1);
    let notes = format!("{:?}", complete(worker.final_delta().await).notes);
    assert!(notes.contains("Old/2001") && notes.contains("Typo"), "{notes}");
    complete(worker.fetch_stragglers().await);
    assert_holds(&rig.here().await, &[("Older", &[3])]);
    complete(worker.sync_back().await);
    assert_eq!(server.account(USER, |account| account.contents("Old").len()), 1);
}

#[tokio::test]
async fn excluding_the_copied_junk_folder_restores_the_default_one() {
    let server = MockServer::microsoft365().await;
    add(&server, &["Junk Email"], 1);
    let mut rig = rig(&server).await;
    complete(rig.worker().sync().await);
    rig.options.exceptions.exclude("Junk Email").unwrap();
    complete(rig.worker().sync().await);
    complete(rig.worker().final_delta().await);
    assert!(rig.folder("Junk").await.special_use.is_some());
}

#[tokio::test]
async fn surveys_find_renamed_and_reserved_folders() {
    let server = MockServer::microsoft365().await;
    add(&server, &["Other Users"], 1);
    add(&server, &["Removed during migration"], 2);
    let mut rig = rig(&server).await;
    let found = format!("{:?}", rig.worker().survey_names().await.unwrap());
    for text in ["Other Users_", "rename the folder"] {
        assert!(found.contains(text), "{found}");
    }
    assert!(rig.worker().survey().await.is_err());
}
