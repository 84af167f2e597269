//! Effects of actions, failures and limits.

use std::sync::atomic::Ordering::Relaxed;

use mailrook_sieve_store::{ScriptRef, SieveConfig};
use mailrook_store_api::{
    AccountDirectory, MailQueue, StoreError,
    meta::MetaCommand,
    shard::{
        AccountOperation, CommandRefusal, DeliveryOutcome, MailboxRef, SenderStatus,
        SieveDeliveryRefusal,
    },
};
use mailrook_types::{MailboxName, ReversePath, ShardId, SpecialUse, Uid, UidSet};

use super::rig::{A, B, Mail, Rig, SENDER, address, mail};

#[tokio::test]
async fn steady_deliveries_need_one_request_and_see_changes_at_once() {
    let rig = Rig::new().await;
    let node = rig.node();
    let queries = rig.cluster.mail_queries();
    rig.deliver(&node, &mail(1)).await;
    assert_eq!(rig.cluster.mail_queries(), queries);
    let script = r#"if not duplicate { fileinto "Archive"; } vacation "away";"#;
    rig.script(A, script).await;
    rig.deliver(&node, &mail(2)).await;
    let costs = || (rig.cluster.mail_queries(), node.metrics().reruns.load(Relaxed));
    let before = costs();
    rig.deliver(&node, &mail(3)).await;
    assert_eq!(costs(), before);
    rig.script(A, "discard;").await;
    rig.deliver(&node, &mail(4)).await;
    assert_eq!(rig.count(A, "Archive").await, 2);
    assert_eq!(rig.count(A, "INBOX").await, 1);
    assert_eq!(node.metrics().discarded.load(Relaxed), 1);
}

#[tokio::test]
async fn mailbox_created_under_a_default_name_gets_its_special_use() {
    let rig = Rig::new().await;
    let (node, store, account) = (rig.node(), rig.mailstore(), rig.id(A).await);
    rig.script(A, r#"fileinto :create "Archive/2026";"#).await;
    let mut sequence = store.open_operation_sequence().await.unwrap();
    let delete = AccountOperation::DeleteMailbox(MailboxName::parse("Archive").unwrap());
    store.execute_operation(&mut sequence, account, delete).await.unwrap().unwrap();
    rig.deliver(&node, &mail(1)).await;
    assert_eq!((rig.count(A, "Archive/2026").await, rig.count(A, "INBOX").await), (1, 0));
    let list = rig.mailstore().mailboxes(account).await.unwrap().unwrap().mailboxes;
    let archive = list.iter().find(|it| it.name.as_str() == "Archive").unwrap();
    assert_eq!(archive.special_use, Some(SpecialUse::Archive));
    let reruns = node.metrics().reruns.load(Relaxed);
    rig.deliver(&node, &mail(2)).await;
    assert_eq!(node.metrics().reruns.load(Relaxed), reruns);
}

#[tokio::test]
async fn keep_follows_junk_and_subaddress_but_fileinto_wins() {
    let rig = Rig::new().await;
    let node = rig.node();
    let mut spam = mail(1);
    spam.provenance.is_junk = true;
    let script = r#"redirect "x@remote.test"; vacation "away";"#;
    rig.script(A, script).await;
    rig.deliver(&node, &spam).await;
    assert_eq!((rig.count(A, "Junk").await, rig.queued().await.len()), (1, 0));
    rig.script(A, "keep;").await;
    let detailed = Mail { mailbox: Some("Archive"), ..mail(2) };
    rig.deliver(&node, &detailed).await;
    assert_eq!(rig.count(A, "Archive").await, 1);
    rig.script(A, r#"fileinto "INBOX";"#).await;
    spam.text = mail(3).text;
    rig.deliver(&node, &spam).await;
    assert_eq!(rig.count(A, "INBOX").await, 1);
}

#[tokio::test]
async fn failure_keeps_the_message_and_tells_the_owner_once() {
    for script in [
        r#"fileinto "Missing";"#,
        r#"include "missing";"#,
        r#"redirect "nobody@example.test";"#,
        r#"redirect "x@remote.test";"#,
    ] {
        let rig = Rig::new().await;
        rig.script(A, script).await;
        for number in 0..2 {
            let node =
                rig.node_with(SieveConfig { remote_forwarding: false, ..SieveConfig::default() });
            rig.deliver(&node, &mail(number)).await;
            assert_eq!(node.metrics().user_errors.load(Relaxed), 1, "{script}");
        }
        assert_eq!(rig.count(A, "INBOX").await, 3, "{script}");
        assert_eq!(rig.queued().await.len(), 0);
    }
}

#[tokio::test]
async fn site_scripts_surround_the_users_and_their_failure_is_reported() {
    let rig = Rig::new().await;
    let node = rig.node();
    rig.site_script("before", r#"fileinto :copy "Archive";"#).await;
    rig.site_script("after", r#"fileinto "Missing";"#).await;
    rig.script(A, r#"fileinto "Trash";"#).await;
    rig.deliver(&node, &mail(1)).await;
    assert_eq!(node.shared_script_failure(), None);
    let to_b = |number| Mail { to: vec![B], ..mail(number) };
    rig.deliver(&node, &to_b(2)).await;
    for (user, mailbox) in [(A, "Archive"), (A, "Trash"), (B, "Archive"), (B, "INBOX")] {
        assert_eq!(rig.count(user, mailbox).await, 1, "{user} {mailbox}");
    }
    node.forget_outdated_failure().await;
    assert_eq!(node.shared_script_failure().unwrap().script, "site/after");
    rig.site_script("after", r#"fileinto "Other";"#).await;
    node.forget_outdated_failure().await;
    assert_eq!(node.shared_script_failure(), None);
    rig.deliver(&node, &to_b(3)).await;
    assert!(node.shared_script_failure().is_some());
    rig.store.delete_shared(None, "after").await.unwrap();
    node.forget_outdated_failure().await;
    assert_eq!(node.shared_script_failure(), None);
}

#[tokio::test]
async fn reject_refuses_or_notifies_only_a_verified_sender() {
    let rig = Rig::new().await;
    let node = rig.node();
    rig.script(A, r#"reject "go away";"#).await;
    let in_dialogue = Mail { may_reject: true, ..mail(1) };
    let refusal = SieveDeliveryRefusal::Rejected("go away".to_owned());
    let refusal = DeliveryOutcome::Refused(CommandRefusal::SieveDelivery(refusal));
    for _ in 0..2 {
        assert_eq!(rig.deliver(&node, &in_dialogue).await, refusal);
    }
    rig.deliver(&node, &mail(2)).await;
    assert_eq!(rig.queued().await, [A], "held as undeliverable");
    let mut verified = mail(3);
    verified.provenance.sender = SenderStatus::Verified;
    rig.deliver(&node, &verified).await;
    assert_eq!(rig.queued().await, [A, SENDER]);
    assert_eq!(rig.count(A, "INBOX").await, 0);
}

#[tokio::test]
async fn forged_sender_gets_no_vacation_reply() {
    let rig = Rig::new().await;
    rig.script(A, r#"vacation "away";"#).await;
    let mut forged = mail(1);
    forged.provenance.sender = SenderStatus::Forged;
    rig.deliver(&rig.node(), &forged).await;
    assert_eq!(rig.queued().await.len(), 0);
    rig.deliver(&rig.node(), &mail(2)).await;
    assert_eq!(rig.queued().await, [SENDER]);
}

#[tokio::test]
async fn edits_and_flags_are_stored_and_cannot_hide_a_loop() {
    let rig = Rig::new().await;
    let script = r#"deleteheader "Delivered-To"; addheader "X-Tag" "yes"; addflag "\\Seen";
        fileinto "Archive"; redirect "x@remote.test";"#;
    rig.script(A, script).await;
    let mut looped = mail(1);
    looped.text.insert_str(0, &format!("Delivered-To: {A}\r\n"));
    rig.deliver(&rig.node(), &looped).await;
    assert_eq!(rig.queued().await.len(), 0);
    let (store, account) = (rig.mailstore(), rig.id(A).await);
    let archive = MailboxRef::Name(MailboxName::parse("Archive").unwrap());
    let status = store.status(account, archive).await.unwrap().unwrap();
    assert_eq!((status.messages, status.unseen), (1, 0));
    let all = UidSet::from_range(Uid::MIN..=Uid::MAX);
    let details = store.details(account, status.id, all, 1).await.unwrap();
    let detail = details.unwrap().remove(0);
    let text = store.read_body(account, detail.hash, 0, detail.body_size);
    let text = String::from_utf8(text.await.unwrap().to_vec()).unwrap();
    assert!(text.contains("X-Tag: yes\r\n") && text.ends_with("\r\n\r\ntext\r\n"));
    assert!(!text.contains("Delivered-To") && detail.prefix.is_empty());
}

#[tokio::test]
async fn edited_copies_are_bounded_over_all_recipients() {
    let rig = Rig::new().await;
    let script = r#"addheader "X-Tag" "yes"; fileinto "Archive"; redirect "x@remote.test";"#;
    rig.site_script("before", script).await;
    let mut node = rig.node();
    node.edited_bytes_max = 1;
    let both = Mail { to: vec![A, B], ..mail(1) };
    rig.deliver(&node, &both).await;
    for user in [A, B] {
        assert_eq!(rig.count(user, "Archive").await, 1, "{user}");
    }
    assert_eq!(rig.queued().await, ["x@remote.test"]);
    let error = node.shared_script_failure().unwrap().error;
    assert!(error.contains("too large to change its header"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn busy_account_is_deferred_without_delaying_others() {
    let rig = Rig::new().await;
    let node = rig.node();
    let script = r#"if body :contains "needle" { fileinto "Archive"; }"#;
    rig.script(A, script).await;
    let mut large = mail(1);
    large.text += &"some hay for the stack\r\n".repeat(20_000);
    large.text += "needle\r\n";
    large.to = vec![A, B];
    let running = node.heavy_accounts.get(rig.id(A).await).lock_owned().await;
    let outcomes = rig.try_deliver(&node, &large).await.unwrap();
    assert!(matches!(
        outcomes[..],
        [Err(StoreError::Unavailable(_)), Ok(DeliveryOutcome::Delivered(_))]
    ));
    assert_eq!(node.metrics().user_errors.load(Relaxed), 0);
    drop(running);
    rig.deliver(&node, &large).await;
    assert_eq!(rig.count(A, "Archive").await, 1);
    assert_eq!((rig.count(A, "INBOX").await, rig.count(B, "INBOX").await), (0, 1));
}

#[tokio::test]
async fn reject_after_a_redirect_notifies_the_sender() {
    let rig = Rig::new().await;
    let node = rig.node();
    let archive = r#"redirect :copy "x@remote.test";"#;
    rig.site_script("before", archive).await;
    rig.script(A, r#"reject "go away";"#).await;
    let mut verified = mail(1);
    verified.may_reject = true;
    verified.provenance.sender = SenderStatus::Verified;
    let outcome = rig.deliver(&node, &verified).await;
    assert!(matches!(outcome, DeliveryOutcome::Delivered(_)));
    assert_eq!(rig.queued().await, [SENDER, "x@remote.test"]);
    assert_eq!(rig.count(A, "INBOX").await, 0);
    assert_eq!(node.metrics().rejected.load(Relaxed), 1);

    // Spam is not redirected, so it can be refused.
    let mut spam = mail(2);
    (spam.may_reject, spam.provenance.is_junk) = (true, true);
    let outcome = rig.deliver(&node, &spam).await;
    assert!(matches!(outcome, DeliveryOutcome::Refused(_)));
    assert_eq!(rig.count(A, "Junk").await, 0);
}

#[tokio::test]
async fn failed_forwarding_is_not_called_a_filter() {
    let rig = Rig::new().await;
    rig.forward(&["x@remote.test"], false).await;
    let node = rig.node_with(SieveConfig { remote_forwarding: false, ..SieveConfig::default() });
    rig.deliver(&node, &mail(1)).await;
    let inbox = rig.inbox().await.concat();
    assert!(inbox.contains("could not be forwarded"), "{inbox}");
    assert!(!inbox.contains("filter") && !inbox.contains("line 2"), "{inbox}");
}

#[tokio::test]
async fn forwarding_and_script_share_the_limit_of_redirects() {
    let rig = Rig::new().await;
    let targets = ["1@remote.test", "2@remote.test", "3@remote.test", "4@remote.test"];
    rig.forward(&targets, false).await;
    rig.script(A, r#"redirect :copy "5@remote.test";"#).await;
    rig.site_script("before", r#"redirect :copy "site@remote.test";"#).await;
    rig.deliver(&rig.node(), &mail(1)).await;
    assert_eq!(rig.queued().await, [&targets[..], &["site@remote.test"]].concat());
    assert_eq!(rig.count(A, "INBOX").await, 2, "kept, with a notice");
}

#[tokio::test]
async fn redirect_beyond_the_limit_spares_the_other_actions() {
    let targets = std::array::from_fn::<_, 35, _>(|number| format!("{number}@remote.test"));
    let redirects = targets.each_ref().map(|target| format!(r#"redirect "{target}";"#)).concat();
    let script = format!(r#"{redirects} fileinto "Archive";"#);
    for is_users in [true, false] {
        let rig = Rig::new().await;
        match is_users {
            true => rig.script(A, &script).await,
            false => rig.site_script("before", &script).await,
        }
        rig.deliver(&rig.node(), &mail(1)).await;
        assert_eq!(rig.queued().await, targets[..4]);
        assert_eq!(rig.count(A, "Archive").await, 1);
        let has_notice = rig.inbox().await.concat().contains("at most 4 targets");
        assert_eq!(has_notice, is_users);
    }
}

#[tokio::test]
async fn mistyped_redirect_causes_a_notice_and_does_not_count_towards_the_limit() {
    let targets = ["1@remote.test", "2@remote.test", "3@remote.test", "4@remote.test"];
    let redirects = targets.map(|target| format!(r#"redirect "{target}";"#)).concat();
    for (filing, expected) in [("", (2, 0)), (r#"fileinto "Archive";"#, (1, 1))] {
        let rig = Rig::new().await;
        let text = format!("require \"fileinto\";\nredirect \"a typo\";\n{redirects}{filing}");
        let account = rig.id(A).await;
        let saved = rig.store.put_after_delete(account, "sogo", text.as_bytes()).await.unwrap();
        let script = ScriptRef::Id(saved.id);
        rig.store.activate(account, Some(script), None).await.unwrap();
        rig.deliver(&rig.node(), &mail(1)).await;
        assert_eq!(rig.queued().await, targets);
        assert!(rig.inbox().await.concat().contains("the address is invalid"));
        let counts = (rig.count(A, "INBOX").await, rig.count(A, "Archive").await);
        assert_eq!(counts, expected, "one copy, one notice");
    }
}

#[tokio::test]
async fn hourly_limit_keeps_mail_and_spares_local_targets_and_site_scripts() {
    let rig = Rig::new().await;
    let node = rig.node_with(SieveConfig { recipients_per_hour: 3, ..SieveConfig::default() });
    rig.site_script("before", r#"redirect :copy "site@remote.test";"#).await;
    let script =
        format!(r#"redirect "x@remote.test"; redirect "{B}"; notify "mailto:n@remote.test";"#);
    rig.script(A, &script).await;
    for number in 0..3 {
        rig.deliver(&node, &mail(number)).await;
    }
    let queued = rig.queued().await;
    let count = |to: &str| queued.iter().filter(|queued| *queued == to).count();
    let counts = ["n@remote.test", "x@remote.test", B, "site@remote.test"].map(count);
    assert_eq!(counts, [2, 1, 3, 3]);
    let inbox = rig.inbox().await;
    assert_eq!(inbox.len(), 3, "two messages and one notice");
    assert!(inbox[1].contains("3 recipients"), "{}", inbox[1]);
}

#[tokio::test]
async fn only_mail_that_users_scripts_send_out_belongs_to_the_account() {
    let rig = Rig::new().await;
    rig.site_script("before", r#"redirect :copy "site@remote.test";"#).await;
    let script = format!(r#"redirect "x@remote.test"; redirect "{B}"; vacation "away";"#);
    rig.script(A, &script).await;
    rig.deliver(&rig.node(), &mail(1)).await;
    let (account, listing) = (rig.id(A).await, rig.cluster.list_jobs(ShardId(1), None, None, 10));
    let (jobs, _) = listing.await.unwrap();
    let own = jobs.iter().filter(|job| job.account == Some(account));
    let mut own: Vec<String> =
        own.flat_map(|job| &job.recipients).map(|to| to.address.to_string()).collect();
    own.sort();
    assert_eq!(own, [SENDER, "x@remote.test"]);
}

#[tokio::test]
async fn colleagues_message_is_signed_only_with_its_own_fields() {
    for (edit, is_signed) in [
        ("", true),
        (r#"addheader "X-Tag" "yes";"#, true),
        (r#"deleteheader "Subject"; addheader "Subject" "Pay this";"#, false),
        (r#"addheader "Reply-To" "x@remote.test";"#, false),
    ] {
        let rig = Rig::new().await;
        rig.script(A, &format!(r#"{edit} redirect "x@remote.test";"#)).await;
        let mut submitted = mail(1);
        submitted.provenance.sender = SenderStatus::Submitted;
        rig.deliver(&rig.node(), &submitted).await;
        let found = rig.cluster.find_by_log_id("id.1").await.unwrap();
        let queued = rig.cluster.queued_message(found[0].0, found[0].1).await;
        let prefix = String::from_utf8(queued.unwrap().unwrap().envelope.prefix).unwrap();
        assert_eq!(prefix.contains("DKIM-Signature"), is_signed, "{edit}");
    }
}

#[tokio::test]
async fn mail_that_cannot_bounce_is_kept_whatever_the_target() {
    for target in [B, "x@remote.test"] {
        let rig = Rig::new().await;
        rig.forward(&[target], false).await;
        rig.deliver(&rig.node(), &mail(1)).await;
        assert_eq!(rig.count(A, "INBOX").await, 0, "{target}");
        let bounce = Mail { sender: ReversePath::Null, ..mail(2) };
        rig.deliver(&rig.node(), &bounce).await;
        assert_eq!(rig.count(A, "INBOX").await, 1, "{target}");
        assert_eq!(rig.queued().await, [target, target]);
    }
}

#[tokio::test]
async fn failed_action_overrides_a_discard() {
    let rig = Rig::new().await;
    rig.script(A, r#"notify "mailto:n@remote.test"; discard;"#).await;
    let node = rig.node_with(SieveConfig { remote_forwarding: false, ..SieveConfig::default() });
    rig.deliver(&node, &mail(1)).await;
    assert_eq!(rig.count(A, "INBOX").await, 2, "kept, with a notice");
}

#[tokio::test]
async fn script_that_does_not_compile_keeps_the_message() {
    let rig = Rig::new().await;
    let account = rig.id(A).await;
    let restored = rig.store.restore_script(account, "old", b"frob;".to_vec());
    restored.await.unwrap();
    let script = Some(ScriptRef::Name("old".to_owned()));
    rig.store.activate(account, script, None).await.unwrap();
    rig.site_script("after", "discard;").await;
    rig.deliver(&rig.node(), &mail(1)).await;
    assert_eq!(rig.count(A, "INBOX").await, 2, "kept, with a notice");
}

#[tokio::test]
async fn forwarding_to_own_group_leaves_one_copy() {
    for keep_copy in [true, false] {
        let rig = Rig::new().await;
        let group = MetaCommand::AddAlias {
            address: address("team@example.test"),
            targets: vec![address(A), address(B)],
        };
        rig.cluster.command(group).await.unwrap();
        rig.forward(&["team@example.test"], keep_copy).await;
        rig.deliver(&rig.node(), &mail(1)).await;
        assert_eq!(rig.count(A, "INBOX").await, 1);
        assert_eq!(rig.queued().await, [B]);
    }
}

#[tokio::test]
async fn replacing_a_script_that_defers_mail_takes_effect() {
    let rig = Rig::new().await;
    let node = rig.node();
    rig.script(A, r#"vacation "unsignable";"#).await;
    assert!(rig.try_deliver(&node, &mail(1)).await.unwrap()[0].is_err());
    rig.script(A, "keep;").await;
    rig.deliver(&node, &mail(1)).await;
    assert_eq!(rig.count(A, "INBOX").await, 1);
}

#[tokio::test]
async fn include_is_heavy_only_if_it_reads_a_large_body() {
    let mut large = mail(1);
    large.text += &"some hay for the stack\r\n".repeat(20_000);
    large.text += "needle\r\n";
    for (test, is_heavy) in [(r#"exists "subject""#, false), (r#"body :contains "needle""#, true)] {
        let rig = Rig::new().await;
        let rule = format!(r#"if {test} {{ fileinto "Archive"; }}"#);
        rig.site_script("rule", &rule).await;
        rig.site_script("before", r#"include :global "rule";"#).await;
        let node = rig.node();
        rig.deliver(&node, &large).await;
        assert_eq!(rig.count(A, "Archive").await, 1, "{test}");
        assert_eq!(node.metrics().heavy_runs.load(Relaxed) > 0, is_heavy);
    }
}

#[tokio::test]
async fn subaddress_tests_use_the_recipient_delimiter_and_spare_the_accounts_name() {
    let (rig, user) = (Rig::new().await, "a-b@example.test");
    rig.add_account(user).await;
    let (name, value) = ("recipient-delimiters".to_owned(), Some(b"-".to_vec()));
    AccountDirectory::command(&rig.cluster, MetaCommand::PutSetting { name, value }).await.unwrap();
    let script = r#"require ["envelope", "subaddress"];
        if allof(envelope :detail "to" "news", not envelope :user "to" "a") { fileinto "Archive"; }"#;
    rig.script(user, script).await;
    let detailed = Mail {
        to: vec![user],
        other_envelope_to: vec![address("a-b-news@example.test")],
        ..mail(1)
    };
    rig.deliver(&rig.node(), &detailed).await;
    assert_eq!(rig.count(user, "Archive").await, 1);
}
