//! Mail that disappears from the old server.

use std::collections::BTreeSet;

use mailrook_store_api::{AccountDirectory, meta::MetaCommand};
use mailrook_test_providers::MockServer;
use mailrook_tests::old_server::OldServer as Server;
use mailrook_types::Address;
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::{
    providers::{add, assert_holds, rig},
    rig::{Rig, Snapshot, USER, complete, edit},
};
use crate::{OldServer, RetainedMail, purge_retained, settle_allowance};

const RETAINED_INBOX: &str = "Removed during migration/INBOX";
const RETURNED_INBOX: &str = "Kept during migration/INBOX";

fn bodies(snapshot: &Snapshot) -> BTreeSet<String> {
    let messages = snapshot.values().flat_map(|folder| folder.messages.values());
    messages.map(|message| message.body.clone()).collect()
}

#[tokio::test]
async fn every_copied_message_is_either_mirrored_or_retained() {
    let server = MockServer::microsoft365().await;
    let mut rig = rig(&server).await;
    rig.options.exceptions.accepts_removal = true;
    let (mut worker, mut rng) = (rig.worker(), StdRng::seed_from_u64(1));
    let (mut ids, mut copied) = (Vec::new(), BTreeSet::new());
    for n in 0..30 {
        let [one, other] =
            [(); 2].map(|()| ["INBOX", "A", "A/a", "B"][rng.random_range(0..4_usize)]);
        ids.push(add(&server, &[one], n));
        let id = ids[rng.random_range(0..ids.len())];
        server.account(USER, |account| match n % 6 {
            0 | 1 => account.set_folders(id, &[other]),
            2 | 3 => account.remove(id),
            4 if other != "INBOX" => account.delete_folder(other),
            _ => {
                account.delete_folder(other);
                account.create_folder(other);
            }
        });
        complete(worker.sync().await);
        let mirrored = bodies(&rig.here().await);
        assert_eq!(mirrored, bodies(&rig.there().await));
        copied.extend(mirrored.iter().cloned());
        assert_eq!(bodies(&rig.retained().await), &copied - &mirrored, "step {n}");
    }
    assert!(!rig.retained().await.is_empty());
    worker.release().await.unwrap();
    purge_retained(&rig.stores, rig.account).await.unwrap();
    assert_eq!(rig.retained().await, Snapshot::new());
}

#[tokio::test]
async fn new_home_with_one_message_stops_the_sync_until_it_is_accepted() {
    let server = MockServer::microsoft365().await;
    add(&server, &["INBOX"], 1);
    add(&server, &["Work"], 2);
    let mut rig = rig(&server).await;
    complete(rig.worker().sync().await);
    let before = rig.here().await;
    for folder in ["INBOX", "Work"] {
        server.account(USER, |account| account.delete_folder(folder));
    }
    // New mail soon outnumbers the lost mail.
    for n in 3..=5 {
        add(&server, &["INBOX"], n);
        let error = rig.worker().final_delta().await.unwrap_err();
        assert!(error.to_string().contains("--accept removal"), "{error}");
        assert_eq!(rig.here().await, before);
    }
    rig.options.exceptions.accept("removal").unwrap();
    complete(rig.worker().final_delta().await);
    assert_holds(&rig.here().await, &[("INBOX", &[3, 4, 5])]);
    assert_eq!(bodies(&rig.retained().await), bodies(&before));
}

#[tokio::test]
async fn loss_of_much_mail_stops_the_sync_but_tidying_does_not() {
    let server = MockServer::microsoft365().await;
    let ids: Vec<_> = (0..60).map(|n| add(&server, &["INBOX"], n)).collect();
    let remove = |ids: &[u64]| {
        for id in ids {
            server.account(USER, |account| account.remove(*id));
        }
    };
    let mut rig = rig(&server).await;
    let mut worker = rig.worker();
    complete(worker.sync().await);
    for id in &ids[..30] {
        server.account(USER, |account| account.set_folders(*id, &["\\Trash"]));
    }
    complete(worker.sync().await);
    remove(&ids[..30]);
    complete(worker.sync().await);
    remove(&ids[30..58]);
    let error = worker.sync().await.unwrap_err().to_string();
    assert!(error.contains("only 2 messages instead of 30"), "{error}");
    assert_eq!(rig.folder("INBOX").await.messages, 30);
}

#[tokio::test]
async fn retained_mail_is_told_from_the_mail_of_the_user() {
    let server = MockServer::microsoft365().await;
    let id = add(&server, &["INBOX"], 1);
    let mut rig = rig(&server).await;
    let mut worker = rig.worker();
    complete(worker.sync().await);
    server.account(USER, |account| account.remove(id));
    complete(worker.final_delta().await);
    assert_eq!(complete(worker.sync_back().await).copied, 0);

    worker.release().await.unwrap();
    rig.append_here(RETAINED_INBOX, 2).await.unwrap();
    purge_retained(&rig.stores, rig.account).await.unwrap();
    assert_holds(&rig.retained().await, &[(RETAINED_INBOX, &[2])]);
}

#[tokio::test]
#[ignore = "needs --system"]
async fn deleted_script_is_retained_but_a_renamed_one_is_not() {
    let server = Server::dovecot(1).unwrap();
    let mut rig = Rig::new(&server, 0).await;
    let mut sieve = rig.direct.managesieve().await.unwrap().unwrap();
    sieve.put("lost", b"discard;\r\n").await.unwrap();
    sieve.put("before", b"keep;\r\n").await.unwrap();
    let mut worker = rig.worker();
    complete(worker.sync().await);
    sieve.put("after", b"keep;\r\n").await.unwrap();
    for name in ["lost", "before"] {
        sieve.delete(name).await.unwrap();
    }
    complete(worker.final_delta().await);
    let kept = Vec::from_iter(bodies(&rig.retained().await));
    assert!(kept.len() == 1 && kept[0].ends_with("\r\n\r\ndiscard;\r\n"), "{kept:?}");

    worker.release().await.unwrap();
    purge_retained(&rig.stores, rig.account).await.unwrap();
    assert_eq!(rig.retained().await, Snapshot::new());
}

#[tokio::test]
async fn lost_storage_after_the_cutover_stops_stragglers_and_rollback() {
    // One message arrives afterwards, so losing 21 shrinks the account by 20.
    for (folder, messages, loses_inbox) in
        [("INBOX", 1, true), ("Work", 21, false), ("Work", 2, true)]
    {
        let server = MockServer::microsoft365().await;
        for n in 0..messages {
            add(&server, &[folder], n);
        }
        let mut rig = rig(&server).await;
        complete(rig.worker().final_delta().await);
        server.account(USER, |account| account.delete_folder(folder));
        if loses_inbox {
            server.account(USER, |account| account.delete_folder("INBOX"));
        }
        add(&server, &["INBOX"], 50);
        let before = (rig.here().await, rig.there().await);
        let mut worker = rig.worker();
        for result in [worker.fetch_stragglers().await, worker.sync_back().await] {
            assert!(result.unwrap_err().to_string().contains("sync stopped"));
        }
        assert_eq!((rig.here().await, rig.there().await), before);

        rig.options.exceptions.accepts_removal = true;
        complete(rig.worker().fetch_stragglers().await);
        rig.options.exceptions.accepts_removal = false;
        complete(rig.worker().sync_back().await);
        assert_eq!(bodies(&rig.there().await), &bodies(&before.0) | &bodies(&before.1));
    }
}

#[tokio::test]
async fn small_losses_add_up_except_in_the_trash() {
    let server = MockServer::microsoft365().await;
    let mut ids: Vec<_> = (0..25).map(|n| add(&server, &["INBOX"], n)).collect();
    ids.push(add(&server, &["\\Trash"], 25));
    let mut rig = rig(&server).await;
    let mut worker = rig.worker();
    complete(worker.sync().await);
    for (ids, is_large) in ids.chunks(10).zip([false, true, true]) {
        for id in ids {
            server.account(USER, |account| account.remove(*id));
        }
        let remaining = complete(worker.sync().await).messages;
        let retained = RetainedMail::count(&rig.stores, rig.account).await.unwrap();
        assert_eq!(retained.messages + remaining, 26);
        assert_eq!(retained.lost, retained.messages.min(25));
        assert_eq!(retained.needs_consent(remaining, &rig.options.exceptions), is_large);
    }
}

#[tokio::test]
async fn retained_mail_is_exempt_from_the_quota_until_it_is_purged() {
    let server = MockServer::microsoft365().await;
    let id = add(&server, &["INBOX"], 1);
    let mut rig = rig(&server).await;
    let mut worker = rig.worker();
    complete(worker.sync().await);
    server.account(USER, |account| account.remove(id));
    let address = Address::parse(USER).unwrap();
    let quota = MetaCommand::SetQuota { address, storage_bytes: None, messages: Some(1) };
    rig.cluster.command(quota).await.unwrap();
    complete(worker.final_delta().await);
    worker.release().await.unwrap();
    rig.append_here("INBOX", 2).await.unwrap();

    purge_retained(&rig.stores, rig.account).await.unwrap();
    settle_allowance(&rig.stores, rig.account).await.unwrap();
    assert!(rig.append_here("INBOX", 3).await.is_err());
}

#[tokio::test]
async fn allowance_hides_no_full_quota_from_the_next_cutover() {
    let server = MockServer::microsoft365().await;
    let id = add(&server, &["INBOX"], 1);
    add(&server, &["INBOX"], 2);
    let mut rig = rig(&server).await;
    let mut worker = rig.worker();
    complete(worker.sync().await);
    server.account(USER, |account| account.remove(id));
    let address = Address::parse(USER).unwrap();
    let quota = MetaCommand::SetQuota { address, storage_bytes: None, messages: Some(1) };
    rig.cluster.command(quota).await.unwrap();
    for _ in 0..2 {
        assert_eq!(worker.final_delta().await.unwrap().failed, 1);
    }
}

#[tokio::test]
async fn mail_from_before_the_migration_is_never_purged() {
    let server = MockServer::microsoft365().await;
    add(&server, &["INBOX"], 1);
    let mut rig = rig(&server).await;
    rig.append_here("INBOX", 2).await.unwrap();
    // The second migration finds mail that the old server lacks, as after a forced rollback.
    for own in [3, 4] {
        let mut worker = rig.worker();
        complete(worker.final_delta().await);
        worker.release().await.unwrap();
        purge_retained(&rig.stores, rig.account).await.unwrap();
        assert_holds(&rig.here().await, &[("INBOX", &[1])]);
        assert_eq!(bodies(&rig.retained().await).len(), own as usize - 2);
        rig.append_here("INBOX", own).await.unwrap();
        crate::forget(&*rig.stores.tables, rig.account).await.unwrap();
    }
}

#[tokio::test]
async fn straggler_in_a_returned_retention_folder_is_fetched_and_never_purged() {
    let server = MockServer::microsoft365().await;
    add(&server, &["INBOX"], 1);
    let mut rig = rig(&server).await;
    rig.append_here("INBOX", 2).await.unwrap();
    let mut worker = rig.worker();
    complete(worker.final_delta().await);
    complete(worker.sync_back().await);
    assert_holds(&rig.there().await, &[("INBOX", &[1]), (RETURNED_INBOX, &[2])]);

    add(&server, &[RETURNED_INBOX], 3);
    complete(worker.fetch_stragglers().await);
    purge_retained(&rig.stores, rig.account).await.unwrap();
    assert_holds(&rig.retained().await, &[(RETAINED_INBOX, &[2, 3])]);
}

#[tokio::test]
async fn account_with_returned_retained_mail_is_migrated_again() {
    let server = MockServer::microsoft365().await;
    add(&server, &["INBOX"], 1);
    let mut rig = rig(&server).await;
    for own in [2, 3, 4] {
        rig.append_here("INBOX", own).await.unwrap();
        let mut worker = rig.worker();
        complete(worker.final_delta().await);
        complete(worker.sync_back().await);
        worker.release().await.unwrap();
        crate::forget(&*rig.stores.tables, rig.account).await.unwrap();
        let there = rig.there().await;
        assert_eq!(bodies(&there).len(), own as usize);
        let copies: usize = there.values().map(|folder| folder.messages.len()).sum();
        assert_eq!(copies, own as usize, "{there:?}");
    }
}

#[tokio::test]
async fn loss_after_an_aborted_rollback_stops_the_next_one() {
    let server = MockServer::microsoft365().await;
    for n in 0..21 {
        add(&server, &["Work"], n);
    }
    let mut rig = rig(&server).await;
    let mut worker = rig.worker();
    complete(worker.final_delta().await);
    complete(worker.sync_back().await);
    worker.release().await.unwrap();
    server.account(USER, |account| account.delete_folder("Work"));
    let error = worker.sync_back().await.unwrap_err();
    assert!(error.to_string().contains("sync stopped"), "{error}");
}

#[tokio::test]
async fn virtual_folder_keeps_only_the_messages_that_no_other_folder_has() {
    let server = MockServer::microsoft365().await;
    let original = add(&server, &["INBOX"], 1);
    add(&server, &["View"], 1);
    add(&server, &["View"], 2);
    let mut rig = rig(&server).await;
    edit(&rig, |line| {
        let is_view = line.starts_with("* LIST") && line.contains("View");
        is_view.then(|| "* LIST (\\All) \"/\" View\r\n".to_owned())
    });
    let mut worker = rig.worker();
    complete(worker.sync().await);
    assert_holds(&rig.here().await, &[("INBOX", &[1]), ("View", &[2])]);
    assert_eq!(complete(worker.verify().await).copied, 0);

    server.account(USER, |account| account.remove(original));
    complete(worker.final_delta().await);
    assert_holds(&rig.here().await, &[("View", &[1, 2])]);

    for folder in ["INBOX", "View"] {
        add(&server, &[folder], 3);
    }
    complete(worker.fetch_stragglers().await);
    assert_holds(&rig.here().await, &[("INBOX", &[3]), ("View", &[1, 2])]);

    worker.release().await.unwrap();
    let notes = format!("{:?}", complete(worker.sync_back().await).notes);
    assert!(!notes.contains("deleted here"), "{notes}");
}
