//! Shared and public folders, with the subscriptions and scripts that name them.

use std::{fs, os::unix::fs::PermissionsExt};

use mailrook_migrate_mailbox::Grantee;
use mailrook_namespaces::{NamespaceLayout, NamespacePolicy};
use mailrook_shared_state::policies;
use mailrook_sieve_store::ScriptRef;
use mailrook_store_api::{
    DirectoryCalls,
    meta::{NewAccount, PolicyKey, PolicyKind, PolicySubject, meta_command},
    shard::{AccountOperation, NewMailbox},
};
use mailrook_tests::old_server::{OldServer as Server, OldServerOptions, Software};
use mailrook_types::{AccountId, Rights};

use super::rig::*;
use crate::OldServer;

const ORDERS: &str = "shared/user2@example.test/Orders";
const LOCAL_ORDERS: &str = "Other Users/user2@example.test/Orders";

async fn local_script(rig: &Rig) -> String {
    let script = rig.stores.sieve.get(rig.account, ScriptRef::Name("main".to_owned()));
    String::from_utf8_lossy(&script.await.unwrap().text).into_owned()
}

/// Configures Dovecot's namespaces, with this owner of the public folders.
pub(super) async fn keep_names(rig: &Rig, owner: AccountId) {
    let layout = NamespacePolicy::Layout(NamespaceLayout {
        separator: '/',
        personal: String::new(),
        other_users: "shared/".to_owned(),
        short_owners: false,
        explicit_inbox: false,
        public: Some("Public/".to_owned()),
    });
    let mut key = PolicyKey::of(PolicyKind::NAMESPACES, PolicySubject::Site);
    let mut changes = vec![policies::put(key.clone(), &layout)];
    key.target = Some(PolicySubject::Account(owner));
    changes.push(policies::put(key, &NamespacePolicy::PublicOwner));
    policies::change(&rig.cluster, changes).await.unwrap().unwrap();
}

#[tokio::test]
#[ignore = "needs --system"]
async fn scripts_and_subscriptions_follow_a_shared_folder() {
    let server = Server::dovecot(2).unwrap();
    let mut owner = Rig::new(&server, 1).await.old_client().await;
    owner.create(b"Orders", None).await.unwrap();
    owner.set_acl(b"Orders", USER, "lrp").await.unwrap();
    let mut rig = Rig::new(&server, 0).await;
    rig.old_client().await.subscribe(ORDERS.as_bytes()).await.unwrap();
    let script = format!(
        r#"require ["fileinto", "mailbox", "include"]; include :global "site";
        fileinto "{ORDERS}"; fileinto "Typo"; fileinto :create "New";"#
    );
    // Pigeonhole refuses the upload, because it has no global scripts.
    let scripts = server.maildir(&server.accounts()[0]).with_file_name("sieve");
    let mut sieve = rig.direct.managesieve().await.unwrap().unwrap();
    sieve.put("main", b"keep;").await.unwrap();
    fs::write(scripts.join("main.sieve"), &script).unwrap();

    let survey = rig.worker().survey_names().await.unwrap();
    assert_eq!(survey.colleagues[0].to_string(), "user2@example.test");
    let findings = format!("{:?}", survey.findings);
    assert!(findings.contains("--other-users 'shared/%u/'"), "{findings}");
    let notes = format!("{:?}", complete(rig.worker().sync().await).notes);
    for text in [findings, notes] {
        assert!(text.contains("Typo") && text.contains("global script"), "{text}");
        assert!(!text.contains("Orders") && !text.contains("New"), "{text}");
    }
    assert_eq!(local_script(&rig).await, script.replace(ORDERS, LOCAL_ORDERS));
    let subscriptions = rig.mail().folders().await.unwrap().subscriptions;
    assert!(subscriptions.contains(&name(LOCAL_ORDERS)));

    keep_names(&rig, rig.account).await;
    complete(rig.worker().sync().await);
    assert_eq!(local_script(&rig).await, script);
    let findings = format!("{:?}", rig.worker().survey_names().await.unwrap().findings);
    assert!(!findings.contains("namespace set"), "{findings}");
    let colleagues = complete(rig.worker().final_delta().await).colleagues;
    assert_eq!(Vec::from_iter(colleagues), survey.colleagues);
}

#[tokio::test]
#[ignore = "needs --system"]
async fn public_folders_move_in_and_back_with_their_owner() {
    let public = tempfile::tempdir().unwrap();
    fs::set_permissions(public.path(), fs::Permissions::from_mode(0o777)).unwrap();
    let acl = format!("user={USER} lrwstipekxa\n");
    fs::write(public.path().join("dovecot-acl"), acl).unwrap();
    let mut options = OldServerOptions::new(Software::Dovecot, 1);
    options.more = format!(
        "namespace public {{\ntype = public\nseparator = /\nprefix = Public/\n\
         location = maildir:{}\nsubscriptions = no\n}}\n",
        public.path().display()
    );
    let server = Server::start(options).unwrap();
    let mut rig = Rig::imap_only(&server, 0).await;
    let mut client = rig.old_client().await;
    client.create(b"Public/Trash", None).await.unwrap();
    client.set_acl(b"Public/Trash", "anyone", "lr").await.unwrap();
    append(&mut client, "Public/Trash", [1]).await;
    let restricted = [
        ("Closed", "anyone lrs\nuser=user2@example.test", None),
        ("Listed", "anyone lrs\nuser=user2@example.test l", Some("l")),
        ("Drop", "anyone p", Some("p")),
    ];
    for (folder, acl, _) in restricted {
        let source = format!("Public/{folder}");
        client.create(source.as_bytes(), None).await.unwrap();
        let file = public.path().join(format!(".{folder}/dovecot-acl"));
        fs::write(file, format!("{acl}\nuser={USER} lrwstipekxa\n")).unwrap();
    }
    keep_names(&rig, rig.account).await;

    let mut other = Rig::imap_only(&server, 0).await;
    keep_names(&other, other.colleague).await;
    let survey = format!("{:?}", other.worker().survey_names().await.unwrap());
    assert!(survey.contains("is not at the back end"), "{survey}");

    let mut worker = rig.worker();
    complete(worker.final_delta().await);
    worker.release().await.unwrap();
    let folder = rig.folder("Public Folders/Trash").await;
    assert_eq!((folder.messages, folder.special_use), (1, None));
    let acl = rig.mail().acl(&folder).await.unwrap();
    assert_eq!(acl, [(Grantee::Anyone, Rights::parse("lr").unwrap())]);
    for (folder, _, expected) in restricted {
        let folder = rig.folder(&format!("Public Folders/{folder}")).await;
        let acl = rig.mail().acl(&folder).await.unwrap();
        let general = acl.iter().find(|(grantee, _)| *grantee == Grantee::Anyone);
        let letters = general.map(|(_, rights)| rights.to_string());
        assert_eq!(letters.as_deref(), expected);
    }

    let (from, to) = (folder.name, name("Public Folders/News"));
    rig.execute(AccountOperation::RenameMailbox { from, to }).await.unwrap();
    rig.append_here("Public Folders/News", 2).await.unwrap();
    complete(rig.worker().sync_back().await);
    let status = rig.old_client().await.status(b"Public/News").await.unwrap();
    assert_eq!(status.messages, Some(2));

    rig.worker().release().await.unwrap();
    let new =
        NewMailbox { name: name("Public Folders/Plans"), special_use: None, subscribed: false };
    rig.execute(AccountOperation::CreateMailbox(new)).await.unwrap();
    let root = public.path().join("dovecot-acl");
    fs::write(&root, format!("user={USER} lrwstipea\n")).unwrap();
    let failures = format!("{:?}", rig.worker().sync_back().await.unwrap().failures);
    assert!(failures.contains("public root"), "{failures}");
    fs::write(&root, format!("user={USER} lrwstipekxa\n")).unwrap();
    complete(rig.worker().sync_back().await);

    // Both sides create a folder, and somebody else administers the old server's.
    rig.worker().release().await.unwrap();
    let board = name("Public Folders/Board");
    rig.mail().open_folder(&board, None, None).await.unwrap();
    rig.append_here(board.as_str(), 3).await.unwrap();
    client.create(b"Public/Board", None).await.unwrap();
    append(&mut client, "Public/Board", [4]).await;
    let file = public.path().join(".Board/dovecot-acl");
    fs::write(&file, "anyone lrwstipe\n").unwrap();
    let failures = format!("{:?}", rig.worker().sync_back().await.unwrap().failures);
    assert!(failures.contains("the right `a`"), "{failures}");
    let status = client.status(b"Public/Board").await.unwrap();
    assert_eq!(status.messages, Some(1));

    fs::write(&file, format!("anyone lr\nuser={USER} lrwstipekxa\n")).unwrap();
    complete(rig.worker().sync_back().await);
    let mut client = rig.old_client().await;
    let status = client.status(b"Public/Board").await.unwrap();
    assert_eq!(status.messages, Some(2));
    let acl = client.acl(b"Public/Board").await.unwrap();
    assert!(acl.iter().all(|entry| entry.identifier != "anyone"));
}

#[tokio::test]
#[ignore = "needs --system"]
async fn group_override_limits_the_rights_of_users() {
    let server = Server::dovecot(2).unwrap();
    let mut rig = Rig::imap_only(&server, 0).await;
    let mut client = rig.old_client().await;
    client.create(b"Staff", None).await.unwrap();
    client.set_acl(b"Staff", COLLEAGUE, "lr").await.unwrap();
    client.set_acl(b"Staff", "!$temps", "l").await.unwrap();
    complete(rig.worker().sync().await);
    let acl = rig.mail().acl(&rig.folder("Staff").await).await.unwrap();
    let rights: Vec<String> = acl.iter().map(|(_, rights)| rights.to_string()).collect();
    assert_eq!(rights, ["l"]);
}

#[tokio::test]
#[ignore = "needs --system"]
async fn mail_after_the_cutover_gains_no_reader() {
    let server = Server::dovecot(2).unwrap();
    let mut rig = Rig::imap_only(&server, 0).await;
    let mut worker = rig.worker();
    complete(worker.final_delta().await);
    worker.release().await.unwrap();
    let (mail, public) = (rig.mail(), vec![(Grantee::Anyone, Rights::READ)]);
    mail.set_acl(&rig.folder("INBOX").await, public).await.unwrap();
    let mut client = rig.old_client().await;
    client.create(b"Staff", None).await.unwrap();
    client.set_acl(b"Staff", COLLEAGUE, "lr").await.unwrap();
    append(&mut client, "Staff", [1]).await;
    append(&mut client, "INBOX", [2]).await;

    let notes = format!("{:?}", complete(rig.worker().fetch_stragglers().await).notes);
    assert!(notes.contains("is in Late mail/INBOX"), "{notes}");
    for (name, expected) in [("INBOX", (0, 1)), ("Late mail/INBOX", (1, 0)), ("Staff", (1, 1))] {
        let folder = rig.folder(name).await;
        let shares = mail.acl(&folder).await.unwrap().len();
        assert_eq!((folder.messages, shares), expected, "{name}");
    }
    complete(rig.worker().sync_back().await);
    assert_eq!(contents(&rig.there().await), contents(&rig.here().await));
}

#[tokio::test]
#[ignore = "needs --system"]
async fn migration_lists_its_shares_and_grants_none_to_a_successor() {
    let server = Server::dovecot(2).unwrap();
    let mut rig = Rig::imap_only(&server, 0).await;
    let mut client = rig.old_client().await;
    client.set_acl(b"INBOX", COLLEAGUE, "lr").await.unwrap();
    let share = complete(rig.worker().sync().await).shares.unwrap()[0].to_string();
    assert_eq!(share, format!("ACL of \"INBOX\": shared with {COLLEAGUE} (lr)"));
    assert_eq!(crate::StoredNote::decode(&share), crate::StoredNote::Share);

    let address = mailrook_types::Address::parse(COLLEAGUE).unwrap();
    let remove = meta_command::remove_account(address.clone());
    rig.cluster.write(remove).await.unwrap().unwrap();
    let successor = meta_command::add_account(NewAccount {
        address,
        credential: None,
        quota_storage_bytes: None,
        quota_messages: None,
    });
    rig.cluster.write(successor).await.unwrap().unwrap();
    client.set_acl(b"INBOX", COLLEAGUE, "lrs").await.unwrap();
    let notes = format!("{:?}", complete(rig.worker().sync().await).notes);
    assert!(notes.contains("user2@example.test is left out"), "{notes}");
    let inbox = rig.folder("INBOX").await;
    assert_eq!(rig.mail().acl(&inbox).await.unwrap(), []);
}
