//! Failures of lookups, which accept mail with a note, and clients that violate the protocol.

use std::collections::BTreeMap;

use mailrook_config::{
    DmarcEnforcementConfig, DnsListConfig, DnsListSubjectConfig, EarlyTalkerConfig,
    GreylistScopeConfig, SpamFilterConfig, SpamScoreConfig,
};
use mailrook_dns::{
    DnsName,
    resolve::{LookupError, QueryType, RecordData},
};
use tokio::time::Instant;

use super::rig::{GOOD, ODD, Rig, TO};

const MESSAGE: &str = "From: a@good.test\nDate: Fri, 18 Dec 2026 12:00:00 +0000\n\ntext";

pub(super) fn with_list(settings: &mut SpamFilterConfig) {
    settings.list = vec![DnsListConfig {
        zone: DnsName::parse("bl.test").unwrap(),
        codes: BTreeMap::new(),
        points: Some(SpamScoreConfig(30)),
        of: DnsListSubjectConfig::Address,
        refuse: true,
    }];
}

#[tokio::test]
async fn without_the_tables_mail_flows() {
    let rig = Rig::new().await;
    let front = rig.front();
    front.tables.set_reachable(false);
    let reply = front.send(ODD, "a@nobody.test", MESSAGE).await;
    assert!(reply.starts_with("250"), "{reply}");
    let fields = front.mail("INBOX").await.remove(0).replace("\r\n\t", "");
    assert!(fields.contains(" unknown=bayes,greylist"), "{fields}");
    assert_eq!(front.metric("failed_open"), 1);
}

#[tokio::test]
async fn a_list_that_is_down_refuses_nobody() {
    let rig = Rig::new().await;
    let front = rig.front_with(with_list);
    let entry = "7.2.0.192.bl.test";
    rig.dns.fail(entry, QueryType::A, LookupError::Timeout);
    assert!(front.send(GOOD, "a@good.test", MESSAGE).await.starts_with("250"));
    assert!(front.mail("INBOX").await[0].contains(" unknown=lists"));
}

#[tokio::test]
async fn who_is_listed_is_not_greeted() {
    let rig = Rig::new().await;
    rig.dns.add("7.2.0.192.bl.test", RecordData::A([127, 0, 0, 2].into()));
    let front = rig.front_with(with_list);
    let (_, greeting) = front.knock(GOOD).await;
    assert_eq!(greeting, "554 5.7.1 192.0.2.7 is listed at bl.test\r\n");
    assert_eq!(front.metric("refused_by_list"), 1);
}

#[tokio::test]
async fn who_does_not_wait_is_sent_away() {
    let rig = Rig::new().await;
    let pipelined = "EHLO mx.good.test\r\nMAIL FROM:<a@good.test>";
    let front = rig.front();
    let reply = front.connect(GOOD).await.say(pipelined).await;
    assert!(reply.starts_with("521 5.5.1"), "{reply}");
    assert_eq!(front.metric("refused_early_talkers"), 1);
    let lenient = rig.front_with(|settings| settings.early_talkers = EarlyTalkerConfig::Score);
    let reply = lenient.connect(GOOD).await.say(pipelined).await;
    assert!(reply.starts_with("250"), "{reply}");
}

#[tokio::test(start_paused = true)]
async fn a_dns_that_does_not_answer_costs_seconds_once() {
    let rig = Rig::new().await;
    let front = rig.front_with(|settings| {
        with_list(settings);
        settings.list[0].of = DnsListSubjectConfig::Domain;
    });
    let signed = format!(
        "DKIM-Signature: v=1; a=rsa-sha256; d=good.test; s=x; h=from; bh=AAAA; b=AAAA\n{MESSAGE}"
    );
    *rig.quiet.silent.lock() = Some("");
    let mut took = Vec::new();
    for number in 0..3 {
        // The store's clock does not jump with this test's, so the same bytes would look like a late copy.
        let message = format!("X-Number: {number}\n{signed}");
        let begun = Instant::now();
        let reply = front.send(GOOD, "a@good.test", &message).await;
        assert!(reply.starts_with("250"), "{reply}");
        took.push(begun.elapsed().as_secs_f32());
    }
    assert!(took[0] < 8.0 && took[1] < 2.0 && took[2] < 2.0, "{took:?}");
    let mails = front.mail("INBOX").await;
    let fields = mails[0].replace("\r\n\t", "");
    assert!(fields.contains(" unknown=reverse-name,authentication,lists"), "{fields}");
    // It answers again, and all lookups work as before.
    *rig.quiet.silent.lock() = None;
    front.send(GOOD, "a@good.test", MESSAGE).await;
    let mails = front.mail("INBOX").await;
    assert!(!mails[3].contains("unknown="), "{}", mails[3]);
}

#[tokio::test(start_paused = true)]
async fn a_sender_with_a_slow_dns_hides_no_forgery() {
    let rig = Rig::new().await;
    let front = rig.front_with(|settings| settings.dmarc = DmarcEnforcementConfig::Refuse);
    *rig.quiet.silent.lock() = Some("slow.test");
    let forged = MESSAGE.replace("a@good.test", "a@bank.test");
    let reply = front.send(GOOD, "a@slow.test", &forged).await;
    assert!(reply.starts_with("550 5.7.1 rejected by the DMARC policy"), "{reply}");
}

/// Every large domain has subdomains whose name servers no longer answer.
#[tokio::test(start_paused = true)]
async fn a_name_that_nobody_answers_for_hides_no_forgery() {
    let rig = Rig::new().await;
    let front = rig.front();
    *rig.quiet.silent.lock() = Some("gone.bank.test");
    let text = |author| MESSAGE.replace("a@good.test", author);
    let signed = format!(
        "DKIM-Signature: v=1; a=rsa-sha256; d=gone.bank.test; s=x; h=from; bh={}=; b=AAAA\n{}",
        "A".repeat(43),
        text("a@bank.test")
    );
    for (sender, message) in [
        ("a@gone.bank.test", text("a@bank.test")),
        ("a@good.test", text("a@gone.bank.test")),
        ("a@good.test", signed),
    ] {
        let reply = front.send(GOOD, sender, &message).await;
        assert!(reply.starts_with("451 4.7.1 temporary DNS failure"), "{message}: {reply}");
    }
    assert_eq!(front.metric("deferred_by_dmarc"), 3);
}

#[tokio::test]
async fn a_senders_own_verdict_is_taken_out() {
    let rig = Rig::new().await;
    let front = rig.front();
    let forged = format!("X-Spam-Status: No\nx-spam-flag: NO\n{MESSAGE}");
    front.send(GOOD, "a@good.test", &forged).await;
    let (fields, text) = front.texts("INBOX").await.remove(0);
    assert!(fields.contains("X-Spam-Status: No, score="), "{fields}");
    assert!(text.starts_with("From: a@good.test"), "{text}");
}

#[tokio::test]
async fn who_is_named_as_sender_by_others_gets_no_reports() {
    let rig = Rig::new().await;
    let front = rig.front_with(|settings| settings.greylist = GreylistScopeConfig::Never);
    for (record, reports) in [("v=spf1 ip4:198.51.100.7 -all", 1), ("v=spf1 -all", 0)] {
        rig.dns
            .clear("example.test", QueryType::Txt)
            .add("example.test", RecordData::Txt(record.as_bytes().into()));
        let before = rig.queued().await;
        let mut client = front.connect(ODD).await;
        for line in [
            "EHLO somebody",
            &format!("MAIL FROM:<{TO}>"),
            &format!("RCPT TO:<{TO}> NOTIFY=SUCCESS"),
            "DATA",
            &format!("Subject: {reports}\r\n{}\r\n.", MESSAGE.replace('\n', "\r\n")),
        ] {
            let reply = client.say(line).await;
            assert!(reply.starts_with(['2', '3']), "{line}: {reply}");
        }
        assert_eq!(rig.queued().await - before, reports, "{record}");
    }
}
