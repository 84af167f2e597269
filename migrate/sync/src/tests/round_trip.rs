//! A whole migration and its rollback, with each server.

use std::time::Duration;

use mailrook_imap_client::{NewMessage, StoreMode};
use mailrook_migrate_mailbox::Grantee;
use mailrook_sieve_store::ScriptRef;
use mailrook_store_api::shard::{
    AccountOperation, AclGrantee, CommandRefusal, MailboxRef, NewMailbox,
};
use mailrook_tests::old_server::OldServer as Server;
use mailrook_types::{Address, FlagUpdate, Flags, Rights, RightsUpdate, SpecialUse, SystemFlags};

use super::rig::*;
use crate::{OldServer, SyncError, forget};

const SCRIPT: &str = "require \"fileinto\";\r\nfileinto \"FOLDER\";\r\n";

/// Names on one server.
struct Names {
    prefix: &'static str,
    delimiter: &'static str,
}

impl Names {
    fn of(&self, name: &str) -> String {
        format!("{}{}", self.prefix, name.replace('/', self.delimiter))
    }
}

#[tokio::test]
#[ignore = "needs --system"]
async fn dovecot_account_moves_in_and_back() {
    let names = Names { prefix: "", delimiter: "/" };
    round_trip(&Server::dovecot(2).unwrap(), &names).await;
}

#[tokio::test]
#[ignore = "needs --system"]
async fn cyrus_account_moves_in_and_back() {
    let names = Names { prefix: "INBOX.", delimiter: "." };
    round_trip(&Server::cyrus(2).unwrap(), &names).await;
}

#[tokio::test]
#[ignore = "needs --long"]
async fn courier_account_moves_in_and_back() {
    let names = Names { prefix: "INBOX.", delimiter: "." };
    round_trip(&Server::courier(2).unwrap(), &names).await;
}

async fn round_trip(server: &Server, names: &Names) {
    let mut rig = Rig::new(server, 0).await;
    move_in(&mut rig, names).await;
    work_here(&mut rig, names).await;
    let cached = rig.here().await;
    // This straggler gets a UID that clients know for another message.
    append(&mut rig.old_client().await, "INBOX", [42]).await;
    await_new_uid_validity().await;
    let mut worker = rig.worker();
    complete(worker.sync_back().await);
    let (here, there) = (rig.here().await, rig.there().await);
    assert_eq!(contents(&there), contents(&here));
    assert!(there["INBOX"].messages.values().any(|message| message.body == body(42)));
    assert_cache_is_safe(&cached, &there);
    // A renamed folder is copied only if RENAME changed its UIDVALIDITY.
    let (renamed, local) = (&there["Old/Rust"], &here["Old/Rust"]);
    assert_eq!(
        renamed.messages == local.messages,
        renamed.validity == local.validity,
        "{renamed:?} {local:?}"
    );
    // Untouched messages keep their UIDs.
    assert_eq!(there["INBOX"].messages[&1], here["INBOX"].messages[&1]);
    assert!(there.contains_key("Empty") && !there.contains_key("Junk"));
    assert!(there.keys().all(|name| !name.contains("Mailrook") && name != "Entwürfe"), "{there:?}");

    let mut client = rig.old_client().await;
    let subscribed: Vec<_> =
        client.lsub().await.unwrap().into_iter().map(|entry| entry.name).collect();
    assert!(subscribed.contains(&names.of("Empty").into_bytes()));
    assert!(!subscribed.contains(&names.of("Gesendet").into_bytes()));
    for (folder, rights) in [("Old", None), ("Lists", Some("lr"))] {
        let acl = client.acl(names.of(folder).as_bytes()).await.unwrap();
        let entry = acl.iter().find(|entry| entry.identifier == COLLEAGUE);
        assert_eq!(entry.map(|entry| entry.rights.as_str()), rights);
    }
    if let Some(mut sieve) = rig.direct.managesieve().await.unwrap() {
        let list = sieve.list().await.unwrap();
        assert!(list.len() == 1 && list[0].name == "new" && list[0].active, "{list:?}");
        let expected = SCRIPT.replace("FOLDER", &names.of("Old/Rust"));
        assert_eq!(sieve.get("new").await.unwrap(), expected.as_bytes());
    }
    let again = complete(worker.sync_back().await);
    assert_eq!((again.copied, again.removed), (0, 0));

    // The next migration replaces the stale copy.
    forget(&*rig.stores.tables, rig.account).await.unwrap();
    complete(rig.worker().sync().await);
    rig.assert_mirrored().await;
}

async fn move_in(rig: &mut Rig, names: &Names) {
    let mut client = rig.old_client().await;
    for folder in ["Gesendet", "Lists", "Lists/Rust", "Entw&APw-rfe", "Gone"] {
        client.create(names.of(folder).as_bytes(), None).await.unwrap();
        client.subscribe(names.of(folder).as_bytes()).await.unwrap();
    }
    append(&mut client, "INBOX", 1..=6).await;
    append(&mut client, &names.of("Lists/Rust"), 7..=8).await;
    append(&mut client, &names.of("Gone"), [9]).await;
    append(&mut client, &names.of("Entw&APw-rfe"), [10]).await;
    client.select(b"INBOX").await.unwrap();
    client.expunge(&uids(&[2, 6])).await.unwrap();
    client.store(&uids(&[1]), StoreMode::Add, &strings(&["\\Answered", "$Label1"])).await.unwrap();
    client.set_acl(names.of("Lists").as_bytes(), COLLEAGUE, "lrs").await.unwrap();
    let mut sieve = rig.direct.managesieve().await.unwrap();
    if let Some(sieve) = &mut sieve {
        let script = SCRIPT.replace("FOLDER", &names.of("Lists/Rust"));
        sieve.put("main", script.as_bytes()).await.unwrap();
        sieve.activate(Some("main")).await.unwrap();
    }

    let (mut worker, empty) = (rig.worker(), rig.here().await);
    let survey = worker.survey().await.unwrap();
    assert_eq!((survey.report.messages, survey.report.failed), (8, 0));
    assert_eq!(survey.scripts.len(), usize::from(sieve.is_some()));
    let inbox = survey.folders.iter().find(|folder| folder.name == "INBOX").unwrap();
    assert_eq!(inbox.bytes, 4 * body(1).len() as u64);
    assert_eq!((rig.here().await, rig.mail().fence().await.unwrap()), (empty, None));

    assert_eq!(complete(worker.sync().await).copied, 8);
    let progress = rig.options.progress.get();
    assert_eq!((progress.messages_done, progress.messages_total), (8, 8));
    rig.assert_mirrored().await;
    assert_eq!(rig.append_here("INBOX", 0).await, Err(CommandRefusal::AccountMigrating));
    assert_eq!(complete(worker.verify().await).copied, 0);

    append(&mut client, "INBOX", [11]).await;
    let body = "Subject: ä\r\n\r\ntext\r\n".as_bytes();
    client.append(b"INBOX", NewMessage { body, flags: &[], date: None }).await.unwrap();
    client.store(&uids(&[3]), StoreMode::Add, &strings(&["\\Seen"])).await.unwrap();
    client.expunge(&uids(&[4])).await.unwrap();
    client.delete(names.of("Gone").as_bytes()).await.unwrap();
    client.unsubscribe(names.of("Lists").as_bytes()).await.unwrap();
    let report = complete(worker.final_delta().await);
    assert_eq!((report.copied, report.flags_changed, report.removed), (2, 1, 2));
    rig.assert_mirrored().await;
    assert!(rig.here().await["INBOX"].messages[&8].body.ends_with("\r\n\r\ntext\r\n"));
    worker.release().await.unwrap();

    let mail = rig.mail();
    assert_eq!(rig.folder("Gesendet").await.special_use, Some(SpecialUse::Sent));
    let subscriptions = mail.folders().await.unwrap().subscriptions;
    assert!(subscriptions.contains(&name("Lists/Rust")) && !subscriptions.contains(&name("Lists")));
    let colleague = Grantee::User(Address::parse(COLLEAGUE).unwrap());
    assert_eq!(
        mail.acl(&rig.folder("Lists").await).await.unwrap(),
        [(colleague, Rights::parse("lrs").unwrap())]
    );
    if sieve.is_some() {
        let script =
            rig.stores.sieve.get(rig.account, ScriptRef::Name("main".to_owned())).await.unwrap();
        assert!(script.is_active);
        assert_eq!(script.text, SCRIPT.replace("FOLDER", "Lists/Rust").as_bytes());
    }
    assert_uidls_match_pop3(rig).await;
}

/// Asserts that each message has the UIDL under which the old server serves it.
///
/// POP3 order need not be UID order: Courier sorts by file name, in which the microseconds have no
/// leading zeros, so `.M100000` comes before `.M99999`.
async fn assert_uidls_match_pop3(rig: &Rig) {
    let mut pop3 = rig.direct.pop3().await.unwrap().unwrap();
    let listed = pop3.list().await.unwrap();
    let numbers: Vec<_> = listed.iter().map(|message| message.number).collect();
    let headers = pop3.headers(&numbers).await.unwrap();
    pop3.quit().await;
    let uid_of = |header: &[u8]| {
        let header = String::from_utf8_lossy(header);
        let mut lines = header.lines();
        match lines.find_map(|line| line.strip_prefix("Subject: ")) {
            Some("1") => 1,
            Some("3") => 3,
            Some("5") => 5,
            Some("11") => 7,
            // Servers differ in what they make of the 8-bit subject.
            _ => 8_u32,
        }
    };
    let mut expected: Vec<_> = (headers.into_iter().zip(&listed))
        .map(|(header, message)| (uid_of(&header.unwrap()), message.uidl.as_str()))
        .collect();
    // The messages of the last delta follow those of the first pass.
    expected.sort_by_key(|(uid, _)| *uid >= 7);

    let inbox = rig.folder("INBOX").await;
    let mut stored = rig.mail().uidls(&inbox, None).await.unwrap();
    stored.sort_by_key(|uidl| uidl.order);
    let mut stored: Vec<_> =
        stored.iter().map(|uidl| (uidl.uid.get(), uidl.uidl.as_str())).collect();
    assert_eq!(stored, expected);
    stored.sort_unstable();
    assert!(stored.iter().map(|(uid, _)| *uid).eq([1, 3, 5, 7, 8]));
}

async fn work_here(rig: &mut Rig, names: &Names) {
    for n in 20..30 {
        rig.append_here("INBOX", n).await.unwrap();
    }
    let mut client = rig.old_client().await;
    append(&mut client, "INBOX", [40]).await;
    client.create(names.of("Filed").as_bytes(), None).await.unwrap();
    append(&mut client, &names.of("Filed"), [41]).await;
    for copied in [2, 0] {
        assert_eq!(complete(rig.worker().fetch_stragglers().await).copied, copied);
    }
    let here = rig.here().await;
    assert_eq!(here["INBOX"].messages[&19].body, body(40));
    assert_eq!(here["Filed"].messages[&1].body, body(41));
    assert!(matches!(rig.worker().sync().await, Err(SyncError::Refused(_))));

    let (mailbox, lists) = (rig.folder("INBOX").await.id, rig.folder("Lists").await.id);
    let create = |text: &str| {
        AccountOperation::CreateMailbox(NewMailbox {
            name: name(text),
            special_use: None,
            subscribed: true,
        })
    };
    let share = |mailbox: MailboxRef, rights: &str| AccountOperation::SetAcl {
        mailbox,
        grantee: AclGrantee::Account(rig.colleague),
        update: RightsUpdate::Replace,
        rights: Rights::parse(rights).unwrap(),
    };
    let operations = [
        AccountOperation::Remove { mailbox, uids: uids(&[5, 18]) },
        AccountOperation::StoreFlags {
            mailbox,
            uids: uids(&[3, 9]),
            unchanged_since: None,
            update: FlagUpdate::Replace,
            flags: Flags::system(SystemFlags::FLAGGED),
        },
        AccountOperation::RenameMailbox { from: name("Lists"), to: name("Old") },
        create("Lists"),
        create("Empty"),
        AccountOperation::Copy {
            mailbox,
            uids: uids(&[7]),
            to: MailboxRef::Name(name("Lists")),
            remove_originals: true,
        },
        AccountOperation::DeleteMailbox(name("Entwürfe")),
        AccountOperation::Subscribe { name: name("Gesendet"), subscribed: false },
        share(MailboxRef::Id(lists), ""),
        share(MailboxRef::Name(name("Lists")), "lr"),
    ];
    for operation in operations {
        rig.execute(operation).await.unwrap();
    }
    if rig.direct.managesieve.is_some() {
        let (sieve, account) = (&rig.stores.sieve, rig.account);
        let script = SCRIPT.replace("FOLDER", "Old/Rust");
        sieve.put(account, "new", script.as_bytes(), None).await.unwrap();
        sieve.activate(account, Some(ScriptRef::Name("new".to_owned())), None).await.unwrap();
        sieve.delete(account, ScriptRef::Name("main".to_owned()), None).await.unwrap();
    }
}

/// Courier's UIDVALIDITY is the time in seconds, from a coarse clock.
async fn await_new_uid_validity() {
    tokio::time::sleep(Duration::from_millis(1_100)).await;
}

#[tokio::test]
#[ignore = "needs --system"]
async fn rollback_expunges_the_right_message_after_courier_renumbers_a_folder() {
    let server = Server::courier(1).unwrap();
    let mut rig = Rig::imap_only(&server, 0).await;
    let mut client = rig.old_client().await;
    client.create(b"INBOX.A", None).await.unwrap();
    // RENAME assigns UIDs in the order of the file names, which swaps these two.
    let directory = server.maildir(&server.accounts()[0]).join(".A/cur");
    for (n, file) in [(1, "2000.b:2,"), (2, "1000.a:2,")] {
        std::fs::write(directory.join(file), body(n).replace('\r', "")).unwrap();
        assert_eq!(client.select(b"INBOX.A").await.unwrap().messages, n);
    }
    client.logout().await;
    let mut worker = rig.worker();
    complete(worker.final_delta().await);
    worker.release().await.unwrap();

    let (mailbox, uids) = (rig.folder("A").await.id, uids(&[1]));
    let (from, to) = (name("A"), name("B"));
    for operation in
        [AccountOperation::Remove { mailbox, uids }, AccountOperation::RenameMailbox { from, to }]
    {
        rig.execute(operation).await.unwrap();
    }
    await_new_uid_validity().await;
    complete(worker.sync_back().await);
    for side in [rig.there().await, rig.here().await] {
        let bodies: Vec<_> = side["B"].messages.values().map(|it| &it.body).collect();
        assert_eq!(bodies, [&body(2)]);
    }
}

#[tokio::test]
#[ignore = "needs --system"]
async fn last_delta_opens_only_changed_folders_and_does_not_log_in() {
    let server = Server::dovecot(1).unwrap();
    let mut rig = Rig::imap_only(&server, 0).await;
    let mut client = rig.old_client().await;
    for n in 0..20 {
        client.create(format!("F{n}").as_bytes(), None).await.unwrap();
        append(&mut client, &format!("F{n}"), [n]).await;
    }
    let mut worker = rig.worker();
    complete(worker.sync().await);
    complete(worker.verify().await);
    append(&mut client, "F3", [50]).await;
    rig.control.sent.lock().clear();
    assert_eq!(complete(worker.final_delta().await).copied, 1);
    let sent = rig.control.sent.lock().clone();
    let counts = [" EXAMINE ", " UID FETCH ", "AUTHENTICATE", "LOGIN"]
        .map(|command| sent.matches(command).count());
    assert_eq!(counts, [1, 2, 0, 0], "{sent}");
}

#[tokio::test]
#[ignore = "needs --system"]
async fn rollback_skips_a_large_range_of_uids_with_few_appends() {
    let server = Server::dovecot(1).unwrap();
    let mut rig = Rig::imap_only(&server, 0).await;
    append(&mut rig.old_client().await, "INBOX", [1]).await;
    let mut worker = rig.worker();
    complete(worker.final_delta().await);
    worker.release().await.unwrap();
    let mailbox = rig.folder("INBOX").await.id;
    for _ in 0..9 {
        let uids = rig.mail().uids(&rig.folder("INBOX").await).await.unwrap();
        let copy = AccountOperation::Copy {
            mailbox,
            uids,
            to: MailboxRef::Id(mailbox),
            remove_originals: false,
        };
        rig.execute(copy).await.unwrap();
    }
    let uids = uids(&(2..512).collect::<Vec<_>>());
    rig.execute(AccountOperation::Remove { mailbox, uids }).await.unwrap();
    assert_eq!(complete(worker.sync_back().await).copied, 1);
    let there = rig.there().await;
    assert_eq!(there["INBOX"].messages.keys().collect::<Vec<_>>(), [&1, &513]);
    assert!(rig.control.sent.lock().matches(" APPEND ").count() < 150);
}

#[tokio::test]
#[ignore = "needs --system"]
async fn deposed_worker_and_existing_mail_are_refused() {
    let server = Server::dovecot(1).unwrap();
    let mut rig = Rig::imap_only(&server, 0).await;
    assert!(matches!(rig.worker().fetch_stragglers().await, Err(SyncError::Refused(_))));

    let (mut first, mut second) = (rig.worker(), rig.worker());
    complete(first.sync().await);
    complete(second.final_delta().await);
    assert!(matches!(first.sync().await, Err(SyncError::Fenced)));
    assert!(matches!(first.release().await, Err(SyncError::Fenced)));
    // A cutover can be abandoned, but not once mail has arrived here.
    second.release().await.unwrap();
    complete(second.final_delta().await);
    second.release().await.unwrap();
    rig.append_here("INBOX", 2).await.unwrap();
    assert!(matches!(second.sync().await, Err(SyncError::Refused(_))));
    assert_eq!(rig.folder("INBOX").await.messages, 1);
}
