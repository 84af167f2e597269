//! `fileinto` and `mailboxexists` with the mailboxes of other users.

use std::time::Duration;

use mailrook_namespaces::{
    BindingWindow, NamespaceCache, NamespaceLayout, NamespacePolicy, ScriptNames,
};
use mailrook_shared_state::policies;
use mailrook_sieve_store::{ScriptRef, SieveError};
use mailrook_store_api::{
    AccountDirectory, MailstoreCalls, StoreError,
    meta::{MetaCommand, PolicyKey, PolicyKind, PolicySubject},
    shard::{
        AccountOperationCall, AclGrantee, DirectFiling, LocalTarget, MailboxRef, NewMailbox,
        ScriptText, SieveChange, SieveOperation, account_operation, limits::SCRIPTS_MAX,
    },
};
use mailrook_types::{Flags, MailboxId, MailboxName, Rights, RightsUpdate, SystemFlags, Timestamp};

use super::rig::{A, B, Rig, address, mail};

const SHARED: &str = "Other Users/b@example.test/Archive";

fn name(text: &str) -> MailboxName {
    MailboxName::parse(text).unwrap()
}

impl Rig {
    async fn write<T>(&self, user: &str, call: AccountOperationCall<T>) {
        let (store, account) = (self.mailstore(), self.id(user).await);
        let mut sequence = store.open_operation_sequence().await.unwrap();
        let written = store.write_account(&mut sequence, account, call).await;
        written.unwrap().unwrap();
    }

    async fn create(&self, user: &str, mailbox: &str) -> MailboxId {
        let new = NewMailbox { name: name(mailbox), special_use: None, subscribed: false };
        self.write(user, account_operation::create_mailbox(new)).await;
        let status = self.mailstore().status(self.id(user).await, MailboxRef::Name(name(mailbox)));
        status.await.unwrap().unwrap().id
    }

    /// Sets the site's namespaces, with a public folder `News` into which `A` may file.
    async fn publish(&self, prefix: &str, is_by_earlier_release: bool) {
        let news = MailboxRef::Id(self.create(B, "Public Folders/News").await);
        let share = account_operation::set_acl(
            news,
            AclGrantee::Anyone,
            RightsUpdate::Replace,
            Rights::ALL,
        );
        self.write(B, share).await;
        let layout = NamespacePolicy::Layout(NamespaceLayout {
            separator: '.',
            personal: "INBOX.".to_owned(),
            other_users: "user.".to_owned(),
            short_owners: true,
            explicit_inbox: false,
            public: Some(prefix.to_owned()),
        });
        let mut key = PolicyKey::of(PolicyKind::NAMESPACES, PolicySubject::Site);
        let mut changes = vec![policies::put(key.clone(), &layout)];
        if !is_by_earlier_release {
            let cache = NamespaceCache::default();
            changes.push(cache.freeze_inherited_names(&self.cluster, &key.owner).await.unwrap());
        }
        key.target = Some(PolicySubject::Account(self.id(B).await));
        changes.push(policies::put(key, &NamespacePolicy::PublicOwner));
        policies::change(&self.cluster, changes).await.unwrap().unwrap();
    }

    /// Begins an upgrade, in which `A` stores a script without a record of its names.
    async fn unbound_script(&self, text: &str) {
        BindingWindow::open(&self.cluster).await.unwrap();
        self.cluster.advance_log_time(Duration::from_secs(1));
        self.store_text(text).await;
    }

    /// Stores and activates a script of `A`, and leaves the record of names alone.
    async fn store_text(&self, text: &str) {
        let account = self.id(A).await;
        let text = format!(r#"require ["fileinto", "variables"]; {text}"#);
        let change = SieveChange::Put {
            name: "rules".to_owned(),
            text: ScriptText::Inline(text.into_bytes()),
            may_replace: false,
            scripts_max: SCRIPTS_MAX,
        };
        let put = SieveOperation { if_in_state: None, change };
        self.write(A, account_operation::sieve(put)).await;
        let script = Some(ScriptRef::Name("rules".to_owned()));
        self.store.activate(account, script, None).await.unwrap();
    }

    async fn rename_b(&self) {
        let (from, to) = (address(B), address("c@example.test"));
        let rename = MetaCommand::RenameAccount { from, to };
        self.cluster.command(rename).await.unwrap();
    }

    async fn finish_sweep(&self) {
        let owner = PolicySubject::Account(self.id(A).await);
        self.store.record_earlier_names(owner).await.unwrap();
        BindingWindow::close(&self.cluster).await.unwrap();
    }

    /// Gives `A` rights to [`SHARED`].
    async fn share(&self, letters: &str) {
        let share = account_operation::set_acl(
            MailboxRef::Name(name("Archive")),
            AclGrantee::Account(self.id(A).await),
            RightsUpdate::Replace,
            Rights::parse(letters).unwrap(),
        );
        self.write(B, share).await;
    }
}

#[tokio::test]
async fn fileinto_queues_a_copy_for_a_shared_mailbox() {
    for (edit, tags) in [
        ("", ""),
        ("", ":create"),
        ("", r#":create :specialuse "\\Flagged""#),
        (r#"addheader "X-Tag" "yes";"#, ""),
    ] {
        let rig = Rig::new().await;
        rig.share("lrsi").await;
        let script = format!(
            r#"{edit} if mailboxexists "{SHARED}" {{
                fileinto {tags} :flags "\\Seen \\Flagged work" "{SHARED}"; }}"#
        );
        rig.script(A, &script).await;
        rig.deliver(&rig.node(), &mail(1)).await;
        let (envelope, to) = rig.queued_for(B).await.remove(0);
        let target = LocalTarget {
            account: rig.id(B).await,
            filing: Some(DirectFiling {
                mailbox: Some(name("Archive")),
                flags: Flags::system(SystemFlags::SEEN),
            }),
        };
        assert_eq!(to.target, Some(target), "{script}");
        let owner = envelope.custody.forwarded_by.unwrap();
        assert_eq!((owner.account, owner.has_copy), (rig.id(A).await, false));
        assert!(envelope.prefix.is_empty(), "delivery adds Return-Path");
        assert_eq!(rig.count(A, "INBOX").await + rig.count(A, SHARED).await, 0);
    }
}

#[tokio::test]
async fn unreachable_shared_mailbox_keeps_the_message_and_is_not_shadowed() {
    for (letters, mailbox) in [("lrs", SHARED), ("lri", "Other Users")] {
        let rig = Rig::new().await;
        rig.share(letters).await;
        let script = format!(
            r#"if mailboxexists "{mailbox}" {{ discard; stop; }} fileinto :create "{mailbox}";"#
        );
        rig.script(A, &script).await;
        rig.deliver(&rig.node(), &mail(1)).await;
        let inbox = rig.inbox().await;
        assert_eq!(inbox.len(), 2, "kept, with a notice");
        // Long lines of the notice are encoded with soft line breaks.
        assert!(inbox[1].replace("=\r\n", "").contains("is not shared with you"), "{}", inbox[1]);
        assert_eq!(rig.count(A, mailbox).await, 0);
        assert_eq!(rig.queued().await.len(), 0);
    }
}

#[tokio::test]
async fn mailbox_with_a_dot_level_is_not_created_but_an_existing_one_gets_mail() {
    for (mailbox, exists) in [("..", false), ("a/./b", false), ("..", true)] {
        let rig = Rig::new().await;
        if exists {
            let new = NewMailbox { name: name(mailbox), special_use: None, subscribed: false };
            rig.write(A, account_operation::create_mailbox(new)).await;
        }
        rig.script(A, &format!(r#"fileinto :create "{mailbox}";"#)).await;
        rig.deliver(&rig.node(), &mail(1)).await;
        // A message that is kept comes with a notice.
        let counts = (rig.count(A, mailbox).await, rig.inbox().await.len());
        assert_eq!(counts, if exists { (1, 0) } else { (0, 2) }, "{mailbox}");
    }
}

#[tokio::test]
async fn existing_personal_mailbox_takes_precedence_over_a_shared_one() {
    let rig = Rig::new().await;
    rig.share("lri").await;
    let personal = NewMailbox { name: name(SHARED), special_use: None, subscribed: false };
    rig.write(A, account_operation::create_mailbox(personal)).await;
    rig.script(A, &format!(r#"fileinto "{SHARED}";"#)).await;
    rig.deliver(&rig.node(), &mail(1)).await;
    assert_eq!(rig.count(A, SHARED).await, 1);
    assert_eq!(rig.queued().await.len(), 0);
}

#[tokio::test]
async fn scripts_use_configured_namespaces_and_internal_names() {
    let rig = Rig::new().await;
    let layout = NamespacePolicy::Layout(NamespaceLayout {
        separator: '.',
        personal: "INBOX.".to_owned(),
        other_users: "Shared.".to_owned(),
        short_owners: true,
        explicit_inbox: false,
        public: None,
    });
    let key = PolicyKey::of(PolicyKind::NAMESPACES, PolicySubject::Account(rig.id(A).await));
    let changed = policies::change(&rig.cluster, vec![policies::put(key, &layout)]);
    changed.await.unwrap().unwrap();
    rig.share("lp").await;
    let literal = account_operation::create_mailbox(NewMailbox {
        name: name("Shared.notes"),
        special_use: None,
        subscribed: false,
    });
    rig.write(A, literal).await;
    let script = r#"if mailboxexists ["INBOX.Sent", "Shared.b.Archive"] {
        fileinto :create "INBOX.Lists.rust"; fileinto :create "Shared.b.Archive";
        fileinto "Trash"; fileinto "Shared.notes"; }"#;
    rig.script(A, script).await;
    rig.deliver(&rig.node(), &mail(1)).await;
    for mailbox in ["Lists/rust", "Trash", "Shared.notes"] {
        assert_eq!(rig.count(A, mailbox).await, 1, "{mailbox}");
    }
    assert_eq!(rig.count(A, "INBOX").await, 0);
    assert_eq!(rig.queued_for(B).await.len(), 1);
}

#[tokio::test]
async fn names_without_a_prefix_are_personal_and_created_usable() {
    let rig = Rig::new().await;
    rig.publish("", false).await;
    rig.create(A, "INBOX/Kids").await;
    let site = br#"require ["fileinto", "mailbox", "copy"]; fileinto :copy :create "News";"#;
    rig.store.put_shared(None, "before", site).await.unwrap();
    let script = r#"if not mailboxexists "News" {
        fileinto "INBOX.Kids"; fileinto :create "Shops/a.test"; }"#;
    rig.script(A, script).await;
    rig.deliver(&rig.node(), &mail(1)).await;
    for mailbox in ["News", "INBOX/Kids", "Shops/a_test"] {
        assert_eq!(rig.count(A, mailbox).await, 1, "{mailbox}");
    }
    assert_eq!(rig.queued().await.len(), 0);
}

#[tokio::test]
async fn site_script_is_warned_of_an_owner_that_cannot_be_bound() {
    let rig = Rig::new().await;
    rig.publish("Public.", false).await;
    for (mailbox, count) in [("user.b.Archive", 1), ("Public.News", 0)] {
        let site = format!(r#"require "fileinto"; fileinto "{mailbox}";"#);
        let site = site.replace("; ", ";\n");
        let warnings = rig.store.put_shared(None, "before", site.as_bytes()).await.unwrap();
        let places = Vec::from_iter(warnings.iter().map(|it| (it.line, it.column)));
        assert_eq!(places, vec![(2, 10); count], "{mailbox}");
    }
}

#[tokio::test]
async fn sweep_keeps_the_binding_of_a_save_under_way() {
    let rig = Rig::new().await;
    let owner = PolicySubject::Account(rig.id(A).await);
    let shared = format!("Other Users/{B}/Archive");
    let script = format!(r#"require "fileinto"; fileinto "{shared}";"#);
    for text in [script.as_bytes(), b""] {
        rig.store.record_names(owner.clone(), text).await.unwrap();
    }
    let cache = NamespaceCache::default();
    let names = cache.recorded_names(&rig.cluster, &owner).await.unwrap();
    assert_eq!(names.unwrap().owner(&shared).unwrap().0, rig.id(B).await);
}

#[tokio::test]
async fn name_keeps_the_meaning_that_it_had_when_first_saved() {
    let script = r#"fileinto :create "Public.News";"#;
    for (is_saved_first, is_by_earlier_release, public) in
        [(true, false, 0), (false, false, 1), (true, true, 1)]
    {
        let rig = Rig::new().await;
        if is_saved_first {
            rig.script(A, script).await;
        }
        rig.publish("Public.", is_by_earlier_release).await;
        rig.script(A, script).await;
        rig.deliver(&rig.node(), &mail(1)).await;
        assert_eq!(rig.queued().await.len(), public);
        assert_eq!(rig.count(A, "Public/News").await, u64::from(public == 0));
    }
}

#[tokio::test]
async fn webmail_rule_follows_its_folder_but_no_shared_successor() {
    for is_bound in [true, false] {
        let rig = Rig::new().await;
        let (account, folder) = (rig.id(A).await, rig.create(A, "Bills").await);
        let id = if is_bound { format!("{folder}@{account}") } else { folder.to_string() };
        let text = [
            "# Mailrook webmail rules, format 2.",
            &format!(
                r#"# rule: {{"isEnabled":true,"actions":[{{"mailboxId":"{id}","path":"Bills"}}]}}"#
            ),
            r#"require "fileinto"; fileinto "Bills";"#,
        ]
        .join("\r\n");
        let saved = rig.store.put(account, "webmail", text.as_bytes(), None);
        let script = Some(ScriptRef::Id(saved.await.unwrap().id));
        rig.store.activate(account, script, None).await.unwrap();
        rig.write(A, account_operation::rename_mailbox(name("Bills"), name("Paid"))).await;
        if is_bound {
            rig.create(A, "Bills").await;
        }
        rig.deliver(&rig.node(), &mail(1)).await;
        assert_eq!(rig.count(A, "Paid").await, u64::from(is_bound));
        if is_bound {
            rig.write(A, account_operation::destroy_mailbox(name("Paid"), folder, true)).await;
            rig.deliver(&rig.node(), &mail(2)).await;
            assert_eq!(rig.count(A, "Bills").await, 1, "the folder may be a restored one");
        } else {
            assert_eq!(rig.count(A, "INBOX").await, 2, "kept, with a notice");
            let successor = MailboxRef::Id(rig.create(A, "Bills").await);
            let share = account_operation::set_acl(
                successor,
                AclGrantee::Anyone,
                RightsUpdate::Replace,
                Rights::READ,
            );
            rig.write(A, share).await;
            rig.deliver(&rig.node(), &mail(2)).await;
            assert_eq!(rig.count(A, "Bills").await, 0);
        }
    }
}

#[tokio::test]
async fn shared_name_follows_its_owner_until_it_is_added_again() {
    for written in [SHARED, "user.b.Archive"] {
        let rig = Rig::new().await;
        rig.publish("", false).await;
        rig.share("lri").await;
        let script = format!(r#"fileinto "{written}";"#);
        rig.script(A, &script).await;
        rig.rename_b().await;
        rig.add_account(B).await;
        rig.share("lri").await;
        rig.deliver(&rig.node(), &mail(1)).await;
        assert_eq!(rig.queued_for("c@example.test").await.len(), 1);
        rig.script(A, &script).await;
        rig.deliver(&rig.node(), &mail(2)).await;
        assert_eq!(rig.queued_for(B).await.len(), 0);
        assert_eq!(rig.queued_for("c@example.test").await.len(), 2);
        rig.script(A, "keep;").await;
        rig.script(A, &script).await;
        rig.deliver(&rig.node(), &mail(3)).await;
        assert_eq!(rig.queued_for(B).await.len(), 1);
    }
}

#[tokio::test]
async fn unbound_name_reaches_no_successor_until_it_is_added_again() {
    for sweep in ["never", "before the reuse", "after the reuse"] {
        let (rig, script) = (Rig::new().await, format!(r#"fileinto "{SHARED}";"#));
        rig.unbound_script(&script).await;
        rig.rename_b().await;
        if sweep == "before the reuse" {
            rig.finish_sweep().await;
        }
        rig.add_account(B).await;
        if sweep == "after the reuse" {
            rig.finish_sweep().await;
        }
        rig.share("lri").await;
        rig.deliver(&rig.node(), &mail(1)).await;
        assert_eq!(rig.queued().await.len(), 0, "{sweep}");
        assert_eq!(rig.count(A, "INBOX").await, 2, "kept, with a notice");
        rig.script(A, &script).await;
        rig.deliver(&rig.node(), &mail(2)).await;
        assert_eq!(rig.queued_for(B).await.len(), 0, "{sweep}");
        rig.script(A, "keep;").await;
        rig.script(A, &script).await;
        rig.deliver(&rig.node(), &mail(3)).await;
        assert_eq!(rig.queued_for(B).await.len(), 1, "{sweep}");
    }
}

#[tokio::test]
async fn saving_gives_no_successor_the_name_of_a_removed_or_unrecorded_owner() {
    for is_recorded in [true, false] {
        let (rig, script) = (Rig::new().await, format!(r#"fileinto "{SHARED}";"#));
        if is_recorded {
            rig.script(A, &script).await;
        } else {
            rig.unbound_script(&script).await;
        }
        let remove = MetaCommand::RemoveAccount(address(B));
        rig.cluster.command(remove).await.unwrap();
        rig.add_account(B).await;
        rig.share("lri").await;
        rig.script(A, &script).await;
        rig.deliver(&rig.node(), &mail(1)).await;
        assert_eq!(rig.queued().await.len(), 0, "{is_recorded}");
        assert_eq!(rig.count(A, "INBOX").await, 2, "kept, with a notice");
    }
}

#[tokio::test]
async fn restored_name_reaches_only_a_recorded_owner() {
    for is_recorded in [false, true] {
        let rig = Rig::new().await;
        let (store, account) = (&rig.store, rig.id(A).await);
        let text = format!(r#"require "fileinto"; fileinto "{SHARED}";"#);
        rig.share("lri").await;
        if is_recorded {
            let owner = PolicySubject::Account(account);
            store.record_names(owner, text.as_bytes()).await.unwrap();
        }
        rig.rename_b().await;
        rig.add_account(B).await;
        rig.share("lri").await;
        for (name, text) in [("other", text.replace("Archive", "Old")), ("rules", text)] {
            let restored = store.restore_script(account, name, text.into_bytes());
            restored.await.unwrap();
        }
        let script = Some(ScriptRef::Name("rules".to_owned()));
        store.activate(account, script, None).await.unwrap();
        rig.deliver(&rig.node(), &mail(1)).await;
        assert_eq!(rig.queued_for(B).await.len(), 0);
        assert_eq!(rig.queued().await.len(), usize::from(is_recorded));
    }
}

#[tokio::test]
async fn restored_name_stays_shared_after_a_save_during_the_restore() {
    let rig = Rig::new().await;
    rig.publish("Public.", true).await;
    rig.script(A, r#"fileinto "Public.Other";"#).await;
    let (account, text) = (rig.id(A).await, br#"require "fileinto"; fileinto "Public.News";"#);
    rig.store.restore_script(account, "old", text.to_vec()).await.unwrap();
    rig.store.activate(account, Some(ScriptRef::Name("old".to_owned())), None).await.unwrap();
    rig.deliver(&rig.node(), &mail(1)).await;
    assert_eq!(rig.queued_for(B).await.len(), 1);
}

#[tokio::test]
async fn many_simultaneous_saves_succeed() {
    let rig = Rig::new().await;
    let owner = PolicySubject::Account(rig.id(A).await);
    let text = format!(r#"require "fileinto"; fileinto "{SHARED}";"#);
    let saves = (0..30).map(|_| rig.store.record_names(owner.clone(), text.as_bytes()));
    futures::future::try_join_all(saves).await.unwrap();
}

#[tokio::test]
async fn concurrent_save_drops_no_binding() {
    for (written, is_pruner_last) in
        [SHARED, "user.b.Archive"].into_iter().flat_map(|name| [(name, false), (name, true)])
    {
        let rig = Rig::new().await;
        rig.publish("", false).await;
        rig.share("lri").await;
        let owner = PolicySubject::Account(rig.id(A).await);
        let script = format!(r#"fileinto "{written}";"#);
        let text = format!(r#"require "fileinto"; {script}"#);
        let key = PolicyKey::of(PolicyKind::SCRIPT_NAMES, owner.clone());
        let meanwhile = Box::pin(async {
            if !is_pruner_last {
                rig.store.record_names(owner.clone(), b"keep;").await?;
            }
            let read = policies::get::<ScriptNames>(&rig.cluster, key.clone()).await?;
            rig.store_text(&script).await;
            Ok(read.unwrap().version)
        });
        let saved = rig.store.save_with_names(owner.clone(), text.as_bytes(), meanwhile);
        // The write of a save that has read the record before the script was stored.
        let mut prune = policies::put(key.clone(), &ScriptNames::default());
        prune.version_before = Some(saved.await.unwrap().0);
        let pruned = policies::change(&rig.cluster, vec![prune]).await.unwrap();
        assert!(pruned.is_err(), "{written}, {is_pruner_last}");
        rig.rename_b().await;
        rig.add_account(B).await;
        rig.share("lri").await;
        rig.deliver(&rig.node(), &mail(1)).await;
        let queued = rig.queued_for("c@example.test").await;
        assert_eq!(queued.len(), 1, "{written}, {is_pruner_last}");
    }
}

#[tokio::test]
async fn interrupted_save_keeps_its_binding_until_the_lease_expires() {
    for written in [SHARED, "user.b.Archive"] {
        let rig = Rig::new().await;
        rig.publish("", false).await;
        rig.share("lri").await;
        let (store, owner) = (&rig.store, PolicySubject::Account(rig.id(A).await));
        let script = format!(r#"fileinto "{written}";"#);
        let text = format!(r#"require "fileinto"; {script}"#);
        let timeout = SieveError::from(StoreError::Unavailable("timeout".to_owned()));
        let save = std::future::ready(Err::<(), _>(timeout));
        let saved = store.save_with_names(owner.clone(), text.as_bytes(), save);
        saved.await.unwrap_err();
        // Other saves finish before the delayed write arrives.
        for other in [text.as_bytes(), b"keep;", b""] {
            store.record_names(owner.clone(), other).await.unwrap();
        }
        rig.store_text(&script).await;
        rig.rename_b().await;
        rig.add_account(B).await;
        rig.share("lri").await;
        rig.deliver(&rig.node(), &mail(1)).await;
        assert_eq!(rig.queued_for("c@example.test").await.len(), 1, "{written}");

        let key = PolicyKey::of(PolicyKind::SCRIPT_NAMES, owner.clone());
        let read = || policies::get::<ScriptNames>(&rig.cluster, key.clone());
        let mut names = read().await.unwrap().unwrap().value;
        let (version, _) = names.leases.pop_first().unwrap();
        names.leases.insert((version, Timestamp(0)));
        let aged = policies::change(&rig.cluster, vec![policies::put(key.clone(), &names)]);
        aged.await.unwrap().unwrap();
        for _ in 0..2 {
            rig.script(A, "keep;").await;
        }
        assert_eq!(read().await.unwrap().unwrap().value, ScriptNames::default());
    }
}

#[tokio::test]
async fn removed_name_diverts_no_computed_one() {
    let rig = Rig::new().await;
    rig.share("lri").await;
    rig.script(A, &format!(r#"fileinto "{SHARED}";"#)).await;
    let computed = r#"require "variables"; set "user" "b";
        fileinto "Other Users/${user}@example.test/Archive";"#;
    rig.script(A, computed).await;
    rig.rename_b().await;
    rig.add_account(B).await;
    rig.share("lri").await;
    rig.deliver(&rig.node(), &mail(1)).await;
    assert_eq!(rig.queued_for(B).await.len(), 1);
}

#[tokio::test]
async fn refused_record_fails_the_sweep_and_keeps_the_mail() {
    let rig = Rig::new().await;
    // These names do not fit into one policy record.
    let names = Vec::from_iter((0..1100).map(|n| format!(r#"fileinto "{SHARED}{n}";"#)));
    let script = format!(r#"fileinto "{SHARED}"; if false {{ {} }}"#, names.concat());
    rig.unbound_script(&script).await;
    rig.rename_b().await;
    rig.add_account(B).await;
    rig.share("lri").await;
    let owner = PolicySubject::Account(rig.id(A).await);
    rig.store.record_earlier_names(owner).await.unwrap_err();
    rig.deliver(&rig.node(), &mail(1)).await;
    assert_eq!(rig.queued().await.len(), 0);
    assert_eq!(rig.count(A, "INBOX").await, 2, "kept, with a notice");
}

#[tokio::test]
async fn unbound_name_reaches_an_unchanged_or_computed_owner() {
    for local in ["b", "${user}"] {
        let rig = Rig::new().await;
        rig.share("lri").await;
        let folder = format!("Other Users/{local}@example.test/Archive");
        let script = format!(r#"set "user" "b"; fileinto "{folder}";"#);
        rig.unbound_script(&script).await;
        rig.deliver(&rig.node(), &mail(1)).await;
        rig.finish_sweep().await;
        rig.deliver(&rig.node(), &mail(2)).await;
        assert_eq!(rig.queued().await.len(), 2, "{local}");
    }
}

#[tokio::test]
async fn earlier_script_stays_personal_and_is_told_the_public_name() {
    for (prefix, written) in [("Public.", "Public.News"), ("", "News")] {
        let rig = Rig::new().await;
        rig.create(A, written).await;
        rig.script(A, &format!(r#"fileinto "{written}";"#)).await;
        rig.publish(prefix, true).await;
        let owner = PolicySubject::Account(rig.id(A).await);
        rig.store.record_earlier_names(owner).await.unwrap();
        rig.write(A, account_operation::rename_mailbox(name(written), name("Old"))).await;
        rig.deliver(&rig.node(), &mail(1)).await;
        assert_eq!(rig.queued().await.len(), 0);
        let notice = rig.inbox().await[1].replace("=\r\n", "");
        assert!(notice.contains("b@example.test/Public"), "{notice}");
    }
}

#[tokio::test]
async fn earlier_script_keeps_its_public_folder_or_is_listed() {
    for (tag, is_earlier, public, listed) in
        [("", true, 1, 0), (":create", true, 0, 1), ("", false, 0, 0)]
    {
        let (rig, script) = (Rig::new().await, format!(r#"fileinto {tag} "News";"#));
        if is_earlier {
            rig.script(A, &script).await;
        }
        rig.publish("", true).await;
        if !is_earlier {
            rig.script(A, &script).await;
        }
        rig.deliver(&rig.node(), &mail(1)).await;
        assert_eq!(rig.queued().await.len(), public, "{script}");
        assert_eq!(rig.store.unpinned_names().await.unwrap().len(), listed);
        let site = br#"require "fileinto"; fileinto "News";"#;
        rig.store.put_shared(None, "before", site).await.unwrap();
        assert_eq!(rig.store.unpinned_names().await.unwrap().len(), listed + 1);
    }
}
