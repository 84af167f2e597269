//! Mail that comes back from a backup.

use mailrook_admin_api::{
    AdminReply, AdminRequest, MessageRequest, PolicyState, RestoreReply, RestoreStep,
    RestoredPolicy, RestoredSetting, RestoredSubject, Secret,
};
use mailrook_directory::disablement::Disablement;
use mailrook_directory::restored::current_account;
use mailrook_migrate_mailbox::{AccountMail, AddOutcome, Destination, MessageOrigin, UidChoice};
use mailrook_store_api::{
    AccountDirectory as _, MailstoreCalls as _, PreparedMessage,
    meta::PolicyKind,
    shard::{BodySource, KEPT_MAILBOX_ID, NewMessage, retention_call},
};
use mailrook_types::{Address, Flags, MailboxName, Timestamp, Uid};
use serde_json::json;

use super::{Server, start};

const USER: &str = "a@example.test";
const PREFIX: &[u8] = b"Return-Path: <>\r\n";
const MESSAGE: &[u8] = b"Subject: hello\r\n\r\nworld\r\n";

async fn step(server: &Server, step: RestoreStep) -> RestoreReply {
    let user = Address::parse(USER).unwrap();
    match server.client.call(&AdminRequest::Restore { user, step }).await {
        Ok(AdminReply::Restored { restored }) => restored,
        other => panic!("{other:?}"),
    }
}

/// Describes [`MESSAGE`], but carries the chunks of `content`.
fn stored(content: &[u8]) -> NewMessage {
    let chunks = PreparedMessage::new(content).unwrap().chunks().to_vec();
    NewMessage {
        body: PreparedMessage::new(MESSAGE).unwrap().to_new_body(BodySource::Inline(chunks)),
        prefix: PREFIX.to_vec(),
        internal_date: Timestamp(5_000),
        flags: Flags::default(),
    }
}

fn mail(server: &Server) -> AccountMail {
    AccountMail::connect_for_restore(server.client.clone(), Address::parse(USER).unwrap())
}

async fn with_account() -> Server {
    let server = start();
    for request in [
        json!({"command": "domain-add", "domain": "example.test", "without_keys": true}),
        json!({"command": "account-add", "address": USER, "password": null}),
    ] {
        server.ask(request).await;
    }
    server
}

#[tokio::test]
async fn stored_message_is_added_once_with_its_prefix_unless_it_lacks_its_digest() {
    let server = with_account().await;
    let mail = mail(&server);
    let inbox = mail.open_folder(&MailboxName::inbox(), None, None).await.unwrap().folder;
    let add = async |origin: &[u8], content| {
        let batch = vec![(UidChoice::New(MessageOrigin::new(origin)), stored(content))];
        mail.add_stored(Destination::Folder(inbox.clone()), batch).await.unwrap().outcomes.remove(0)
    };
    assert_eq!(add(b"a", MESSAGE).await, AddOutcome::Added(Uid::MIN));
    assert_eq!(add(b"a", MESSAGE).await, AddOutcome::Present(Uid::MIN));
    let wrong = add(b"b", b"Subject: other\r\n\r\n").await;
    assert!(
        matches!(&wrong, AddOutcome::Failed(why) if why.contains("does not match its digest")),
        "{wrong:?}"
    );

    let read = mail.read_messages(&inbox, mail.uids(&inbox).await.unwrap()).await.unwrap();
    assert_eq!(Vec::from_iter(read.into_iter().map(|of| of.content)), [[PREFIX, MESSAGE].concat()]);
    // The digest is that of the message as it was received.
    let [copy] = mail.copies(inbox.id).await.unwrap()[..] else { panic!("expected one message") };
    assert_eq!((copy.body, copy.date), (stored(MESSAGE).body.hash, Timestamp(5_000)));
}

#[tokio::test]
async fn kept_mail_and_its_legal_hold_return_outside_all_folders() {
    let server = with_account().await;
    let user = Address::parse(USER).unwrap();
    let restore_policy = |kind: PolicyKind, value: &str| RestoreStep::Policy {
        policy: Box::new(RestoredPolicy {
            kind: kind.0,
            owner: RestoredSubject::Account(user.clone()),
            target: None,
            name: String::new(),
            value: Secret::new(value.to_owned()),
        }),
        add: true,
    };
    for (kind, value, state) in [
        (PolicyKind::AUTOEXPUNGE, r#"{"keep_deleted_days":30}"#, PolicyState::Restored),
        (PolicyKind::LEGAL_HOLD, r#"{"reason":"case"}"#, PolicyState::Restored),
        (PolicyKind::AUTOEXPUNGE, r#"{"keep_deleted_days":0}"#, PolicyState::Changed),
    ] {
        assert_eq!(step(&server, restore_policy(kind, value)).await, RestoreReply::Policy(state));
    }
    let prepared = PreparedMessage::new(MESSAGE).unwrap();
    let kept = Destination::Kept { folder: MailboxName::parse("Old").unwrap(), is_draft: false };
    mail(&server)
        .add_stored(kept, vec![(UidChoice::Keep(Uid::MIN), stored(MESSAGE))])
        .await
        .unwrap();

    let id = server.twin.account_by_address(&user).await.unwrap().unwrap().id;
    let state = server.twin.read_account(id, retention_call::state(id)).await.unwrap().unwrap();
    assert!(state.retention.keeps_deleted && state.retention.has_legal_hold);
    let kept = mail(&server).copies(KEPT_MAILBOX_ID).await.unwrap();
    let digests = Vec::from_iter(kept.into_iter().map(|message| message.body.to_string()));
    assert_eq!(digests, [prepared.hash().to_string()]);
    assert_eq!(mail(&server).usage().await.unwrap().messages, 0);

    server.client.send(MessageRequest::mark_removed(user, digests)).await.unwrap();
    let removed = step(&server, RestoreStep::ListRemoved { after: None }).await;
    assert_eq!(removed, RestoreReply::Removed(vec![prepared.hash()]));
}

#[tokio::test]
async fn a_removed_account_has_its_passwords_again() {
    let server = with_account().await;
    let address = json!({"command": "account-remove", "address": USER});
    server.ask(address).await;
    let verifier = |text: &str| json!({"name": "main", "scopes": [], "verifier": text});
    let add = |text: &str| {
        json!({"command": "restore", "user": USER, "step": {
            "step": "account", "enabled": false, "quota_bytes": 9, "quota_messages": null, "passwords": [verifier(text)],
        }})
    };
    assert_eq!(
        server.ask(add("?")).await,
        json!({"refused": "a password verifier is not valid Base64"})
    );
    assert_eq!(server.ask(add("AQID")).await, json!({"restored": "done"}));
    let shown = json!({"command": "account-show", "address": USER});
    let shown = server.ask(shown).await;
    assert_eq!(shown["account"]["passwords"], 1);
    assert_eq!(shown["account"]["enabled"], false);
    assert_eq!(shown["account"]["quota_bytes"], 9);
}

fn disabled_account() -> RestoreStep {
    RestoreStep::Account {
        enabled: false,
        quota_bytes: None,
        quota_messages: None,
        passwords: Vec::new(),
        second_factor: None,
    }
}

#[tokio::test]
async fn restored_account_is_disabled_and_found_by_its_origin() {
    let server = start();
    let domain = mailrook_types::Domain::parse("example.test").unwrap();
    let add = AdminRequest::DomainAdd { domain, without_keys: true };
    server.client.call(&add).await.unwrap();
    let origin = || "a5-1000".to_owned();
    let found = step(&server, RestoreStep::FindRestored { origin: origin() }).await;
    assert_eq!(found, RestoreReply::RestoredAs { id: None });

    step(&server, disabled_account()).await;
    step(&server, RestoreStep::MarkRestored { origin: origin() }).await;
    let address = Address::parse(USER).unwrap();
    let show = AdminRequest::AccountShow { address };
    let Ok(AdminReply::Account { account, .. }) = server.client.call(&show).await else {
        panic!("no account");
    };
    assert!(!account.enabled);
    let found = step(&server, RestoreStep::FindRestored { origin: origin() }).await;
    let id = Some(account.id);
    assert_eq!(found, RestoreReply::RestoredAs { id });
}

#[tokio::test]
async fn staged_account_is_a_problem_until_it_is_renamed() {
    let server = start();
    server
        .ask(json!({"command": "domain-add", "domain": "example.test", "without_keys": true}))
        .await;
    step(&server, disabled_account()).await;
    let problems = crate::unfinished_restores(&server.twin).await;
    assert!(matches!(&problems[..], [problem] if problem.about == USER), "{problems:?}");
    server.ask(json!({"command": "lifecycle", "operation": "account-rename", "from": USER, "to": "b@example.test"})).await;
    assert_eq!(crate::unfinished_restores(&server.twin).await, []);
}

#[tokio::test]
async fn setting_returns_once_for_each_recreated_object() {
    let server = with_account().await;
    let alias = Address::parse("team@example.test").unwrap();
    let add = RestoreStep::Setting {
        objects: vec!["owner".to_owned(), "target".to_owned()],
        item: "team".to_owned(),
        setting: Box::new(RestoredSetting::Alias { alias: alias.clone() }),
    };
    for object in ["owner", "target"] {
        let (object, set) = (object.to_owned(), Some(true));
        step(&server, RestoreStep::Unfinished { object, set }).await;
        let first = step(&server, add.clone()).await;
        assert_eq!(first, RestoreReply::Policy(PolicyState::Restored));
        let revoke = json!({"command": "alias-remove", "address": alias, "targets": [USER]});
        server.ask(revoke).await;
        let second = step(&server, add.clone()).await;
        assert_eq!(second, RestoreReply::Policy(PolicyState::Missing));
        let address = alias.clone();
        let reached = step(&server, RestoreStep::Recipients { address }).await;
        assert_eq!(reached, RestoreReply::Recipients(Vec::new()));
    }
}

#[tokio::test]
async fn restored_account_takes_over_the_id_but_resumes_no_script() {
    let server = with_account().await;
    let user = Address::parse(USER).unwrap();
    let record = server.twin.account_by_address(&user).await.unwrap().unwrap();
    let old = record.id;
    for request in [
        json!({"command": "account-remove", "address": USER}),
        json!({"command": "account-add", "address": USER, "password": null}),
        json!({"command": "account-enable", "address": USER, "enabled": false}),
    ] {
        server.ask(request).await;
    }
    // An earlier owner of the ID, from before a rollback, gets nothing.
    let origin = format!("{old}-{}", record.created.0 - 1);
    step(&server, RestoreStep::MarkRestored { origin }).await;
    // Neither does the owner of an ID whose removal was not recorded.
    for removed in [old.0, old.0 + 100] {
        let reply = step(&server, RestoreStep::RebindShares { removed }).await;
        assert_eq!(reply, RestoreReply::Done);
    }
    assert!(current_account(&server.twin, old).await.unwrap().is_none());

    let origin = format!("{old}-{}", record.created.0);
    step(&server, RestoreStep::MarkRestored { origin }).await;
    step(&server, RestoreStep::RebindShares { removed: old.0 }).await;
    let new = current_account(&server.twin, old).await.unwrap().unwrap().id;

    let name = "rules".to_owned();
    // The script is `keep;`.
    let add = RestoreStep::Script { name: name.clone(), script: "a2VlcDs=".to_owned() };
    step(&server, add).await;
    let activate = RestoreStep::Setting {
        objects: Vec::new(),
        item: "active script".to_owned(),
        setting: Box::new(RestoredSetting::ActiveScript { name }),
    };
    step(&server, activate).await;
    let disablement = Disablement::fetch(&server.twin, new).await.unwrap();
    assert!(disablement.unwrap().value.suspends_scripts);
}

#[tokio::test]
async fn restored_queued_mail_is_held_and_queued_once_even_after_it_has_left() {
    use mailrook_store_api::{OutgoingMessage, shard::*};
    use mailrook_types::{OperationId, StoreClientId};

    let (server, user) = (with_account().await, Address::parse(USER).unwrap());
    let prepared = PreparedMessage::new(MESSAGE).unwrap();
    let body = prepared.to_new_body(BodySource::Inline(prepared.chunks().to_vec()));
    let (needs, lifetime) = (TransportRequirements::default(), std::time::Duration::from_secs(99));
    let OutgoingMessage { envelope, jobs, .. } = OutgoingMessage::new_dsn(
        user.clone(),
        prepared.into(),
        needs,
        "id",
        Timestamp::now(),
        lifetime,
    );
    let send = async |key| {
        let command = ShardCommand::Queue(QueueCommand::Enqueue(Box::new(EnqueueCommand {
            op: OperationId {
                client: StoreClientId(0),
                sequence: 0,
                number: 0,
                lowest_unanswered: 0,
            },
            message: NewQueuedMessage {
                envelope: envelope.clone(),
                body: body.clone(),
                jobs: jobs.clone(),
            },
            key: Some(DeduplicationKey([key; 32])),
            transmission_id: 0,
            claim: None,
        })));
        match server.client.restore(command.encode()).await.unwrap() {
            AdminReply::Restored { restored: RestoreReply::Policy(state) } => state,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!([send(1).await, send(2).await], [PolicyState::Restored, PolicyState::Unchanged]);
    let queue = &server.handler.queue;
    let (shard, id) = queue.find_by_log_id("id-r").await.unwrap()[0];
    let job = queue.queued_message(shard, id).await.unwrap().unwrap().jobs.remove(0);
    assert_eq!(job.state, DeliveryJobState::Held);
    assert_eq!(job.hold.unwrap().reason, HoldReason::Restore);
    for (received_ms, state) in
        [(job.received.0 + 1, PolicyState::Missing), (job.received.0, PolicyState::Changed)]
    {
        let (shard, message, recipients) = (shard.0, id.0, vec![user.clone()]);
        let dequeue = RestoreStep::Dequeue { shard, message, received_ms, recipients };
        assert_eq!(step(&server, dequeue).await, RestoreReply::Policy(state));
    }
    assert!(queue.find_by_log_id("id-r").await.unwrap().is_empty());
    assert_eq!(send(1).await, PolicyState::Unchanged);
}

#[tokio::test]
async fn access_step_reveals_neither_password_hashes_nor_settings() {
    use mailrook_store_api::meta::{MetaAnswer, meta_query};

    let server = with_account().await;
    let password = "correct horse battery staple";
    server
        .ask(json!({"command": "account-add", "address": "b@example.test", "password": password}))
        .await;
    let accounts = meta_query::accounts(None, None, 10).request.encode();
    let answer = MetaAnswer::decode(&server.handler.read_access(&accounts).await.unwrap());
    let Ok(MetaAnswer::Accounts(accounts)) = answer else {
        panic!("{answer:?}");
    };
    assert!(accounts[1].credentials[0].verifier.is_empty());
    let setting = meta_query::setting("site-settings".to_owned()).request.encode();
    assert!(server.handler.read_access(&setting).await.is_err());
}

#[tokio::test]
async fn script_binding_from_another_cluster_finds_the_restored_account() {
    let server = with_account().await;
    let (user, created) = (Address::parse(USER).unwrap(), Timestamp(1));
    let id = server.twin.account_by_address(&user).await.unwrap().unwrap().id;
    let foreign = mailrook_types::AccountId(id.0 + 100);
    let bound = || mailrook_directory::restored::bound_account(&server.twin, (foreign, created));
    assert!(bound().await.unwrap().is_none());
    let origin = mailrook_admin_api::restore_origin(foreign, created);
    step(&server, RestoreStep::MarkRestored { origin }).await;
    assert_eq!(bound().await.unwrap().unwrap().id, id);
}
