//! Queue records and trace steps for the mail that scripts send, store or drop.

use std::sync::Arc;

use mailrook_store_api::{
    AccountDirectory,
    meta::MetaCommand,
    shard::{Custody, ForwardOwner, SenderTrust},
};
use mailrook_trace::{Recorder, take_notes};
use mailrook_types::{AccountId, ReversePath};

use super::rig::{A, B, Mail, Rig, address, mail};

const TEAM: &str = "team@example.test";

impl Rig {
    /// Accounts of the copies that are queued for an address.
    async fn queued_accounts(&self, to: &str) -> Vec<Option<AccountId>> {
        let copies = self.queued_for(to).await.into_iter();
        copies.map(|(_, to)| Some(to.target?.account)).collect()
    }

    async fn add_team(&self, members: &[&str]) {
        let alias = MetaCommand::AddAlias {
            address: address(TEAM),
            targets: members.iter().map(|to| address(to)).collect(),
        };
        self.cluster.command(alias).await.unwrap();
    }
}

#[tokio::test]
async fn redirect_inherits_the_senders_trust_and_names_its_owner() {
    for (target, has_copy) in [(B, false), ("x@remote.test", false), (B, true)] {
        let rig = Rig::new().await;
        rig.forward(&[target], has_copy).await;
        let mut incoming = mail(1);
        incoming.custody.sender_trust = SenderTrust::Unverified;
        incoming.custody.sender_account = Some(AccountId(77));
        rig.deliver(&rig.node(), &incoming).await;
        let expected = Custody {
            forwarded_by: Some(ForwardOwner {
                account: rig.id(A).await,
                sender: incoming.sender,
                has_copy,
            }),
            is_journal_due: true,
            ..incoming.custody
        };
        assert_eq!(rig.queued_for(target).await[0].0.custody, expected);
    }
}

#[tokio::test]
async fn redirect_of_a_site_script_is_not_returned_to_the_user() {
    let rig = Rig::new().await;
    rig.site_script("before", r#"redirect "x@remote.test";"#).await;
    rig.deliver(&rig.node(), &mail(1)).await;
    let (envelope, _) = rig.queued_for("x@remote.test").await.remove(0);
    assert_eq!(envelope.custody.forwarded_by, None);
}

#[tokio::test]
async fn reply_names_its_author_and_goes_to_the_senders_account() {
    for at_acceptance in [None, Some(AccountId(77))] {
        let rig = Rig::new().await;
        rig.script(A, r#"vacation "away";"#).await;
        let mut local = mail(1);
        local.sender = ReversePath::Address(address(B));
        local.custody.sender_account = at_acceptance;
        rig.deliver(&rig.node(), &local).await;
        let expected = Custody {
            generated_by: Some(rig.id(A).await),
            is_journal_due: true,
            ..Custody::default()
        };
        assert_eq!(rig.queued_for(B).await[0].0.custody, expected);
        let account = at_acceptance.unwrap_or(rig.id(B).await);
        assert_eq!(rig.queued_accounts(B).await, [Some(account)]);
    }
}

#[tokio::test]
async fn redirect_to_a_group_is_queued_by_id() {
    let rig = Rig::new().await;
    let c = "c@example.test";
    rig.add_account(c).await;
    rig.add_team(&[B, c]).await;
    rig.forward(&[TEAM], false).await;
    rig.deliver(&rig.node(), &mail(1)).await;
    let expected = [Some(rig.id(B).await), Some(rig.id(c).await)];
    assert_eq!(rig.queued_accounts(TEAM).await, expected);
}

#[tokio::test]
async fn redirect_through_an_alias_keeps_the_members_subaddress() {
    let (rig, member) = (Rig::new().await, "b+Archive@example.test");
    rig.add_team(&[member]).await;
    rig.forward(&[TEAM], false).await;
    rig.deliver(&rig.node(), &mail(1)).await;
    assert_eq!(rig.queued_accounts(member).await, [Some(rig.id(B).await)]);
}

#[tokio::test]
async fn forwarding_follows_a_rename_and_never_reaches_a_successor() {
    let rig = Rig::new().await;
    let (node, account, renamed) = (rig.node(), rig.id(B).await, "c@example.test");
    rig.forward(&[B], false).await;
    let rename = MetaCommand::RenameAccount { from: address(B), to: address(renamed) };
    rig.cluster.command(rename).await.unwrap();
    rig.add_account(B).await;
    rig.deliver(&node, &mail(1)).await;
    assert_eq!(rig.queued_accounts(renamed).await, [Some(account)]);

    let remove = MetaCommand::RemoveAccount(address(renamed));
    rig.cluster.command(remove).await.unwrap();
    rig.deliver(&node, &mail(2)).await;
    assert_eq!(rig.queued().await, [renamed]);
    let inbox = rig.inbox().await;
    assert_eq!(inbox.len(), 2, "kept, with a notice");
    assert!(inbox[1].contains("was removed"), "{}", inbox[1]);
}

/// In a cycle that a message enters at every account, each second arrival finds the message passed
/// on, but not yet its own address or the target's in `Delivered-To`.
#[tokio::test]
async fn second_arrival_is_kept_unless_the_first_left_the_site() {
    for (target, kept) in [(B, 1), ("x@remote.test", 0)] {
        let rig = Rig::new().await;
        rig.forward(&[target], false).await;
        let redirected = Mail { is_local_redirect: true, ..mail(1) };
        for _ in 0..2 {
            let outcome = rig.deliver(&rig.node(), &redirected).await;
            rig.confirm(&redirected, &outcome).await;
        }
        assert_eq!(rig.queued().await, [target]);
        assert_eq!(rig.count(A, "INBOX").await, kept, "{target}");
    }
}

#[tokio::test]
async fn envelope_test_matches_every_recipient_address() {
    let rig = Rig::new().await;
    let script = format!(r#"if envelope "to" "{TEAM}" {{ fileinto "Archive"; }}"#);
    rig.script(A, &script).await;
    let twice = Mail { other_envelope_to: vec![address(TEAM)], ..mail(1) };
    rig.deliver(&rig.node(), &twice).await;
    assert_eq!(rig.count(A, "Archive").await, 1);
}

#[tokio::test]
async fn trace_says_where_the_copy_went() {
    let rig = Rig::new().await;
    let shared = Arc::new(rig.cluster.clone());
    let recorder = Recorder::start("mx", shared.clone(), shared);
    let dropped = "discarded: by the Sieve script \"rules\"";
    let cases = [
        ("keep;", "stored: in INBOX"),
        (r#"fileinto "Archive";"#, "stored: in Archive"),
        (r#"vacation "away"; discard;"#, dropped),
        (
            r#"reject "no";"#,
            "held: undeliverable: rejected by a Sieve script, without a notice: the sender's \
             address is not verified, so a notice could be backscatter",
        ),
        (
            r#"redirect "x@remote.test"; redirect "b@example.test";"#,
            "forwarded: b@example.test, x@remote.test",
        ),
    ];
    for (number, (script, expected)) in (0..).zip(cases) {
        rig.script(A, script).await;
        let deliver = async {
            rig.deliver(&rig.node(), &mail(number)).await;
            take_notes()
        };
        let steps = recorder.tracer().collect_notes(deliver).await;
        let steps = steps.iter().filter(|step| step.topic != "sieve");
        let steps: Vec<_> = steps.map(|of| format!("{}: {}", of.topic, of.text)).collect();
        assert_eq!(steps, [expected], "{script}");
    }
    recorder.stop().await;
}
