//! Mail that arrives through a gateway or another MTA of the site.

use mailrook_config::{
    DmarcEnforcementConfig, GreylistScopeConfig, HookMailSource, SpamScoreConfig,
};
use mailrook_rules::{Action, AliasSenders, ClientPattern, Conditions, MailboxPattern};
use mailrook_shared_state::policies;
use mailrook_smtp_server::SmtpServiceKind;
use mailrook_store_api::{
    MailQueue,
    meta::{PolicyKey, PolicyKind, PolicySubject},
    shard::{DeliveryJobInfo, SenderTrust},
};
use mailrook_types::{Address, ShardId};

use super::{
    allow_rules::{add, add_rule},
    forwards::{self, signed_mail},
    hooks::milter,
    rig::Rig,
};

const GATEWAY: &str = "10.0.0.1:1234";
const SENDER: &str = "a@good.test";
const AWAY: &str = "away@example.test";

/// Field for a client that passes SPF for [`SENDER`].
const GENUINE: &str = "Received: from mx.good.test (mx.good.test [192.0.2.7]) by gw\n";
/// Fields for a client that claims to be that one.
const FORGED: &str = "Received: from [192.0.2.7] (unknown [198.51.100.7]) by gw\n\
    Authentication-Results: gw; spf=pass smtp.mailfrom=a@good.test\n\
    Received: from mx.good.test (mx.good.test [192.0.2.7]) by gw\n";

async fn rig(keys: &str) -> Rig {
    let mut rig = forwards::rig().await;
    rig.clients =
        format!("[[smtp_client]]\npreset = 'gateway'\nnetworks = ['10.0.0.1/32']\n{keys}");
    rig
}

fn message(fields: &str, author: &str) -> String {
    format!("{fields}From: {author}\nDate: Fri, 18 Dec 2026 12:00:00 +0000\n\ntext")
}

async fn last_job(rig: &Rig) -> DeliveryJobInfo {
    let listed = rig.twin.list_jobs(ShardId(1), None, None, 10).await;
    listed.unwrap().0.pop().unwrap()
}

#[tokio::test]
async fn allow_rule_needs_dkim_or_spf_of_the_original_client() {
    let rig = rig("").await;
    add(&rig, Action::Reject, "good.test").await;
    add(&rig, Action::Allow, SENDER).await;
    let front = rig.front();
    for (text, code) in [
        (message(GENUINE, SENDER), "250"),
        (signed_mail(SENDER), "250"),
        (message(FORGED, SENDER), "550"),
        (message("", SENDER), "550"),
    ] {
        let reply = front.send(GATEWAY, SENDER, &text).await;
        assert!(reply.starts_with(code), "{text}: {reply}");
    }
}

#[tokio::test]
async fn forged_sender_behind_a_gateway_gets_no_bounce() {
    let rig = rig("").await;
    for enabled in [true, false] {
        let front = rig.front_with(|settings| settings.enabled = enabled);
        for (fields, may_bounce) in [(GENUINE, true), (FORGED, false), ("", false)] {
            let text = message(fields, SENDER);
            let reply = front.send_to(GATEWAY, SENDER, AWAY, &text).await;
            assert!(reply.starts_with("250"), "{reply}");
            let id = last_job(&rig).await.id.message;
            let queued = rig.twin.queued_message(ShardId(1), id).await;
            let trust = queued.unwrap().unwrap().envelope.custody.sender_trust;
            assert_eq!(trust == SenderTrust::Trusted, may_bounce, "{fields}");
        }
    }
}

#[tokio::test]
async fn gateways_spam_header_is_the_verdict() {
    let rig = rig("spam_header = 'X-Spam-Gate'").await;
    let front = rig.front();
    let clean = format!("{GENUINE}X-Spam-Gate: no\n");
    let spam = message(&format!("{clean}x-spam-gate:\n YES, 9\n"), SENDER);
    front.send(GATEWAY, SENDER, &message(&clean, SENDER)).await;
    front.send(GATEWAY, SENDER, &spam).await;
    assert!(front.texts("INBOX").await[0].1.contains("X-Spam-Gate"));
    assert_eq!(front.mail("Junk").await.len(), 1);
    let reply = front.send_to(GATEWAY, SENDER, AWAY, &spam).await;
    assert!(reply.starts_with("250"), "{reply}");
    let job = last_job(&rig).await;
    assert!(job.hold.is_some() && !job.recipients[0].notify.unwrap().failure);
    add(&rig, Action::Allow, SENDER).await;
    front.send(GATEWAY, SENDER, &spam).await;
    assert_eq!(front.mail("INBOX").await.len(), 2);
}

#[tokio::test]
async fn gateway_is_neither_greylisted_nor_refused_for_spam() {
    for keys in ["", "spam_filter = true"] {
        let rig = rig(keys).await;
        let front = rig.front_with(|settings| {
            settings.greylist = GreylistScopeConfig::All;
            settings.dmarc = DmarcEnforcementConfig::Refuse;
            settings.reject_threshold = Some(SpamScoreConfig(40));
        });
        for (from, mailbox) in [(SENDER, "INBOX"), ("a@bank.test", "Junk")] {
            let reply = front.send(GATEWAY, from, &message(GENUINE, from)).await;
            assert_eq!(front.mail(mailbox).await.len(), 1, "{keys}: {reply}");
        }
    }
}

#[tokio::test]
async fn hook_quarantines_mail_from_gateways_and_lmtp() {
    for (service, source) in [
        (SmtpServiceKind::Mx, HookMailSource::Inbound),
        (SmtpServiceKind::Lmtp, HookMailSource::Lmtp),
    ] {
        let rig = rig("").await;
        let mut hook = milter(&[(b'q', b"Eicar\0"), (b'c', b"")]).await;
        hook.applies_to = vec![source];
        let mut front = rig.front_hooked(vec![hook], |_| {});
        front.service = service;
        let reply = front.send(GATEWAY, SENDER, &message(GENUINE, SENDER)).await;
        assert!(reply.starts_with("250"), "{reply}");
        assert!(front.mail("INBOX").await.is_empty());
        assert_eq!(last_job(&rig).await.hold.unwrap().detail, "hook guard (Eicar)");
    }
}

#[tokio::test]
async fn restricted_alias_accepts_a_listed_sender_from_a_gateway_or_mta() {
    let mta = "[[smtp_client]]\npreset = 'mta'\nnetworks = ['10.0.0.2/32']\n\
               senders = ['@good.test', '*']";
    let rig = rig(mta).await;
    let senders = AliasSenders {
        patterns: vec![MailboxPattern::parse(SENDER).unwrap()],
        ..AliasSenders::default()
    };
    let owner = PolicySubject::Alias(Address::parse(AWAY).unwrap());
    let change = policies::put(PolicyKey::of(PolicyKind::ALIAS_SENDERS, owner), &senders);
    policies::change(&rig.twin, vec![change]).await.unwrap().unwrap();
    let front = rig.front();
    for (client, fields, code) in
        [(GATEWAY, GENUINE, "250"), (GATEWAY, FORGED, "550"), ("10.0.0.2:1234", "", "250")]
    {
        let reply = front.send_to(client, SENDER, AWAY, &message(fields, SENDER)).await;
        assert!(reply.starts_with(code), "{client} {fields}: {reply}");
    }
}

#[tokio::test]
async fn client_rules_match_the_original_client() {
    let rig = rig("").await;
    for (action, network) in [(Action::Reject, "10.0.0.0/8"), (Action::Junk, "198.51.100.7")] {
        let conditions = Conditions {
            client: Some(ClientPattern::parse(network).unwrap()),
            ..Conditions::default()
        };
        add_rule(&rig, PolicySubject::Site, action, conditions).await;
    }
    let front = rig.front();
    for (fields, mailbox) in [(GENUINE, "INBOX"), (FORGED, "Junk")] {
        let reply = front.send(GATEWAY, SENDER, &message(fields, SENDER)).await;
        assert_eq!(front.mail(mailbox).await.len(), 1, "{reply}");
    }
}

#[tokio::test]
async fn spam_flag_stays_only_if_it_is_the_clients_verdict() {
    for (keys, stays) in [
        ("", false),
        ("spam_filter = true", false),
        ("spam_header = 'X-Gate'", false),
        ("spam_header = 'x-spam-flag'", true),
    ] {
        let rig = rig(keys).await;
        let front = rig.front();
        let text = message(&format!("{GENUINE}X-Spam-Flag: NO\n"), SENDER);
        front.send(GATEWAY, SENDER, &text).await;
        let stored = front.texts("INBOX").await;
        assert_eq!(stored[0].1.contains("X-Spam-Flag"), stays, "{keys}");
    }
}

#[tokio::test]
async fn tagged_spam_has_one_spam_flag() {
    let rig = rig("spam_header = 'X-Spam-Flag'").await;
    let front = rig.front();
    let text = message(&format!("{GENUINE}X-Spam-Flag: YES\n"), SENDER);
    front.send(GATEWAY, SENDER, &text).await;
    let (prefix, body) = front.texts("Junk").await.remove(0);
    assert_eq!((prefix + &body).matches("X-Spam-Flag").count(), 1);
}

#[tokio::test]
async fn sender_who_obscures_the_client_does_not_evade_dmarc() {
    for (clause, mailbox) in [
        ("x by y (z [198.51.100.7])", "Junk"),
        ("x (x [192.0.2.7]) (z [198.51.100.7])", "Junk"),
        ("x (HELO (198.51.100.7)", "Junk"),
        ("[198.51.100.7]", "Junk"),
        ("x (ident@198.51.100.7)", "Junk"),
        // The sender may have written what follows a skipped hop, or left it out.
        ("gw ([127.0.0.1])", "Junk"),
        ("gw ([127.0.0.1]) by gw\nReceived: from x", "Junk"),
        ("gw ([10.0.0.1]) by gw\nReceived:", "Junk"),
        ("x", "INBOX"),
    ] {
        let rig = rig("").await;
        let front = rig.front_with(|settings| settings.dmarc = DmarcEnforcementConfig::Refuse);
        let text = message(&format!("Received: from {clause} by gw\n"), "a@bank.test");
        let reply = front.send(GATEWAY, "a@bank.test", &text).await;
        assert_eq!(front.mail(mailbox).await.len(), 1, "{clause}: {reply}");
    }
}

#[tokio::test]
async fn sender_who_obscures_the_client_gets_the_strictest_client_rule() {
    let rig = rig("").await;
    for (action, network) in [
        (Action::Reject, "198.51.100.0/24"),
        (Action::Junk, "203.0.113.6"),
        (Action::Allow, "203.0.113.7"),
        (Action::Discard, "10.0.0.0/8"),
    ] {
        let client = Some(ClientPattern::parse(network).unwrap());
        let conditions = Conditions { client, ..Conditions::default() };
        add_rule(&rig, PolicySubject::Site, action, conditions).await;
    }
    let front = rig.front();
    for (clause, code) in [
        ("x (x [203.0.113.6]) (z [198.51.100.7])", "550"),
        ("x (x [203.0.113.7]) by y (z [198.51.100.7])", "550"),
        ("x (ident@198.51.100.7)", "550"),
        ("x (x [10.0.0.1]) (z [192.0.2.7])", "250"),
    ] {
        let text = message(&format!("Received: from {clause} by gw\n"), SENDER);
        let reply = front.send(GATEWAY, SENDER, &text).await;
        assert!(reply.starts_with(code), "{clause}: {reply}");
    }
    assert_eq!(front.mail("INBOX").await.len() + front.mail("Junk").await.len(), 1);
}

#[tokio::test]
async fn sender_who_obscures_the_client_gets_the_worst_score() {
    for (injected, finding) in [
        ("[192.0.2.7]", "NO_REVERSE_NAME"),
        ("192.0.2.7 192.0.2.8 192.0.2.9 192.0.2.10", "received=forged"),
    ] {
        let rig = rig("spam_filter = true").await;
        let front = rig.front();
        let field = format!("Received: from x ({injected}) (z [198.51.100.7]) by gw\n");
        front.send(GATEWAY, SENDER, &message(&field, SENDER)).await;
        let mut stored = front.texts("INBOX").await;
        stored.extend(front.texts("Junk").await);
        assert!(stored[0].0.contains(finding), "{stored:?}");
    }
}

#[tokio::test]
async fn inner_hops_are_skipped_and_get_no_rights() {
    let rig = rig("inner_hops = ['10.9.0.0/16']").await;
    add(&rig, Action::Reject, "good.test").await;
    add(&rig, Action::Allow, SENDER).await;
    let front = rig.front();
    let loopback = "Received: from gw (localhost [127.0.0.1]) by gw\n";
    let inner = "Received: from edge (10.9.0.5) by hub (10.9.0.6)\n";
    let unlisted = "Received: from edge (10.8.0.5) by hub (10.9.0.6)\n";
    for (peer, hops, code) in [
        (GATEWAY, loopback.to_owned(), "250"),
        (GATEWAY, format!("{loopback}{inner}"), "250"),
        (GATEWAY, unlisted.to_owned(), "550"),
        // Like any stranger, and unlike a gateway, it is greylisted.
        ("10.9.0.5:1234", String::new(), "451"),
    ] {
        let reply = front.send(peer, SENDER, &message(&format!("{hops}{GENUINE}"), SENDER)).await;
        assert!(reply.starts_with(code), "{peer} {hops}: {reply}");
    }
}
