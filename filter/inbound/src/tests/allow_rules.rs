//! Allow rules and restricted aliases, which depend on a proof of the sender.

use mailrook_config::{GreylistScopeConfig, SpamScoreConfig};
use mailrook_dns::resolve::{LookupError, QueryType, RecordData};
use mailrook_rules::{Action, AliasSenders, Conditions, MailboxPattern, Rule};
use mailrook_shared_state::policies;
use mailrook_store_api::{
    AccountDirectory,
    meta::{MetaCommand, NewAccount, PolicyKey, PolicyKind, PolicySubject},
};
use mailrook_types::{Address, Timestamp};

use super::{
    failures::with_list,
    forwards::{self, signed_mail},
    rig::{GOOD, ODD, Rig, TO},
};

fn message(author: &str) -> String {
    format!("From: {author}\nDate: Fri, 18 Dec 2026 12:00:00 +0000\n\ntext")
}

pub(super) async fn add(rig: &Rig, action: Action, sender: &str) {
    add_for(rig, PolicySubject::Site, action, sender).await;
}

async fn add_for(rig: &Rig, scope: PolicySubject, action: Action, sender: &str) {
    let conditions = Conditions {
        sender: Some(MailboxPattern::parse(sender).unwrap()),
        ..Conditions::default()
    };
    add_rule(rig, scope, action, conditions).await;
}

pub(super) async fn add_rule(
    rig: &Rig,
    scope: PolicySubject,
    action: Action,
    conditions: Conditions,
) {
    let rule = Rule {
        id: action.to_string(),
        conditions,
        action,
        expires: None,
        comment: None,
        message: None,
        created: Timestamp::now(),
        enforced: false,
    };
    let changes = vec![policies::put(rule.key(scope), &rule)];
    policies::change(&rig.twin, changes).await.unwrap().unwrap();
}

#[tokio::test]
async fn a_proven_sender_passes_block_list_greylist_and_score() {
    let rig = Rig::new().await;
    add(&rig, Action::Allow, "a@good.test").await;
    for name in ["7.2.0.192.bl.test", "7.100.51.198.bl.test"] {
        rig.dns.add(name, RecordData::A([127, 0, 0, 2].into()));
    }
    let front = rig.front_with(|settings| {
        with_list(settings);
        settings.greylist = GreylistScopeConfig::All;
        settings.spam_threshold = SpamScoreConfig(10);
        settings.reject_threshold = Some(SpamScoreConfig(20));
    });
    for (client, from, expected) in [
        (GOOD, "a@good.test", "250"),
        (GOOD, "b@good.test", "554 5.7.1 192.0.2.7 is listed"),
        (ODD, "a@good.test", "554 5.7.1 198.51.100.7 is listed"),
    ] {
        let reply = front.send(client, from, &message(from)).await;
        assert!(reply.starts_with(expected), "{client} {from}: {reply}");
    }
    // SPF proves the envelope sender, and the rule matches only the forged author.
    let reply = front.send(ODD, "a@odd.test", &message("a@good.test")).await;
    assert!(reply.starts_with("554"), "{reply}");
    let mail = front.mail("INBOX").await;
    assert!(mail.len() == 1 && mail[0].contains("rule=allow"), "{mail:?}");
}

#[tokio::test]
async fn an_allowed_sender_cannot_forge_an_author() {
    let rig = Rig::new().await;
    add(&rig, Action::Allow, "a@good.test").await;
    let front = rig.front();
    let forged = message("boss@shop.test");
    let reply = front.send(GOOD, "a@good.test", &forged).await;
    assert!(reply.starts_with("250"), "{reply}");
    assert_eq!(front.mail("Junk").await.len(), 1);
}

#[tokio::test]
async fn a_dns_failure_does_not_turn_an_exception_into_a_rejection() {
    let rig = Rig::new().await;
    add(&rig, Action::Reject, "good.test").await;
    add(&rig, Action::Allow, "a@good.test").await;
    (rig.dns).fail("good.test", QueryType::Txt, LookupError::Timeout);
    let front = rig.front_with(|settings| settings.greylist = GreylistScopeConfig::Never);
    let reply = front.send(GOOD, "a@good.test", &message("a@good.test")).await;
    assert!(reply.starts_with("451 4.7.1 the sender cannot"), "{reply}");
}

#[tokio::test]
async fn a_dns_failure_defers_an_allowed_sender_on_a_block_list() {
    let rig = Rig::new().await;
    add(&rig, Action::Allow, "a@good.test").await;
    (rig.dns).add("7.2.0.192.bl.test", RecordData::A([127, 0, 0, 2].into()));
    (rig.dns).fail("good.test", QueryType::Txt, LookupError::Timeout);
    let front = rig.front_with(|settings| {
        with_list(settings);
    });
    for (from, expected) in [("a@good.test", "451 4.7.1 the sender cannot"), ("b@good.test", "554")]
    {
        let reply = front.send(GOOD, from, &message(from)).await;
        assert!(reply.starts_with(expected), "{from}: {reply}");
    }
}

#[tokio::test]
async fn a_remote_member_needs_a_proof() {
    let rig = Rig::new().await;
    let (list, member) = ("list@example.test", "a@good.test");
    let address = |text| Address::parse(text).unwrap();
    let alias = MetaCommand::AddAlias {
        address: address(list),
        targets: vec![address(TO), address(member)],
    };
    rig.twin.command(alias).await.unwrap();
    let senders = AliasSenders { members: true, ..AliasSenders::default() };
    let owner = PolicySubject::Alias(address(list));
    let change = policies::put(PolicyKey::of(PolicyKind::ALIAS_SENDERS, owner), &senders);
    let changed = policies::change(&rig.twin, vec![change]).await;
    changed.unwrap().unwrap();
    let front = rig.front_with(|settings| settings.greylist = GreylistScopeConfig::Never);
    for (client, expected) in [(ODD, "550 5.7.1 the recipient accepts"), (GOOD, "250")] {
        let reply = front.send_to(client, member, list, &message(member)).await;
        assert!(reply.starts_with(expected), "{client}: {reply}");
    }
    assert_eq!(front.mail("INBOX").await.len(), 1);
}

#[tokio::test]
async fn a_signature_proves_the_author_at_any_client() {
    let rig = forwards::rig().await;
    add(&rig, Action::Allow, "a@good.test").await;
    let front = rig.front_with(|settings| settings.greylist = GreylistScopeConfig::All);
    let signed = signed_mail("a@good.test");
    for (text, expected) in [(signed.clone() + "more\n", "451"), (signed, "250")] {
        let reply = front.send(ODD, "a@odd.test", &text).await;
        assert!(reply.starts_with(expected), "{reply}");
    }
}

#[tokio::test]
async fn an_accounts_allow_rule_does_not_open_other_inboxes() {
    let rig = Rig::new().await;
    let address = |text| Address::parse(text).unwrap();
    let (ann, both) = (address("ann@example.test"), "both@example.test");
    for command in [
        MetaCommand::AddAccount(NewAccount {
            address: ann.clone(),
            credential: None,
            quota_storage_bytes: None,
            quota_messages: None,
        }),
        MetaCommand::AddAlias { address: address(both), targets: vec![address(TO), ann.clone()] },
    ] {
        rig.twin.command(command).await.unwrap();
    }
    let ann = rig.twin.account_by_address(&ann).await.unwrap().unwrap();
    let from = "a@good.test";
    add_for(&rig, PolicySubject::Account(ann.id), Action::Allow, from).await;
    (rig.dns).add("7.2.0.192.bl.test", RecordData::A([127, 0, 0, 2].into()));
    let front = rig.front_with(|settings| {
        with_list(settings);
        settings.greylist = GreylistScopeConfig::Never;
    });
    for (to, expected) in [(TO, "554"), (both, "250")] {
        let reply = front.send_to(GOOD, from, to, &message(from)).await;
        assert!(reply.starts_with(expected), "{to}: {reply}");
    }
    assert_eq!(front.mail("Junk").await.len(), 1);
    assert!(front.mail("INBOX").await.is_empty());
}
