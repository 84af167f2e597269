//! Treatment of DMARC failures: the domain's policy applies as far as the site allows.

use mailrook_config::{DmarcEnforcementConfig, GreylistScopeConfig, SpamFilterConfig};
use mailrook_dns::{DnsName, resolve::RecordData};
use mailrook_shared_state::table_ids;
use mailrook_store_api::SharedTables;
use mailrook_types::Timestamp;

use super::rig::{GOOD, Rig};
use crate::ReputationSubject;

fn from(author: &str) -> String {
    format!("From: {author}\nDate: Fri, 18 Dec 2026 12:00:00 +0000\n\ntext")
}

fn refuse(settings: &mut SpamFilterConfig) {
    settings.dmarc = DmarcEnforcementConfig::Refuse;
}

/// RFC 9989 §7.4: a DMARC policy alone is no reason to refuse mail.
#[tokio::test]
async fn it_goes_into_junk() {
    let rig = Rig::new().await;
    let front = rig.front_with(|settings| settings.greylist = GreylistScopeConfig::Never);
    for author in ["a@bank.test", "a@shop.test"] {
        let reply = front.send(GOOD, "a@good.test", &from(author)).await;
        assert!(reply.starts_with("250"), "{reply}");
    }
    let junk = front.mail("Junk").await;
    assert!(junk[0].contains("DMARC_REJECT=4.0") && junk[1].contains("DMARC_QUARANTINE=3.0"));
    assert!(front.mail("INBOX").await.is_empty());
}

#[tokio::test]
async fn a_site_may_refuse_it() {
    let rig = Rig::new().await;
    let front = rig.front_with(refuse);
    let reply = front.send(GOOD, "a@good.test", &from("a@bank.test")).await;
    assert!(reply.starts_with("550 5.7.1") && reply.contains("bank.test"), "{reply}");
    // Suspicious for this reason alone, so that it is also greylisted.
    let shop = from("a@shop.test");
    let reply = front.send(GOOD, "a@good.test", &shop).await;
    assert!(reply.starts_with("451"), "{reply}");
    rig.twin.advance_log_time(std::time::Duration::from_secs(301));
    assert!(front.send(GOOD, "a@good.test", &shop).await.starts_with("250"));
    assert!(front.mail("INBOX").await.is_empty());
    let junk = front.mail("Junk").await;
    assert!(junk[0].contains("X-Spam-Status: Yes,") && junk[0].contains("DMARC_QUARANTINE"));
    assert_eq!((front.metric("refused_by_dmarc"), front.metric("junk")), (1, 1));
}

/// The list would unsubscribe the recipient, who is one of our users.
#[tokio::test]
async fn a_list_that_is_known_to_be_good_is_not_refused() {
    let rig = Rig::new().await;
    let front = rig.front_with(refuse);
    let post = format!("List-Id: <talk.good.test>\n{}", from("a@bank.test"));
    let reply = front.send(GOOD, "talk@good.test", &post).await;
    assert!(reply.starts_with("550"), "{reply}");
    let list = ReputationSubject::Domain(DnsName::parse("good.test").unwrap());
    for _ in 0..10 {
        front.filter.reputation().record_message([list.clone()], false);
    }
    front.filter.reputation().sync().await;
    let reply = front.send(GOOD, "talk@good.test", &post).await;
    assert!(reply.starts_with("250"), "{reply}");
    assert_eq!(front.mail("Junk").await.len(), 1);
    let forged = from("a@bank.test");
    let reply = front.send(GOOD, "a@good.test", &forged).await;
    assert!(reply.starts_with("550"), "{reply}");
}

#[tokio::test]
async fn the_domain_is_told_if_it_wants_to_know() {
    let rig = Rig::new().await;
    let front = rig.front_with(refuse);
    let curious = b"v=DMARC1; p=reject; rua=mailto:a@curious.test";
    let curious = RecordData::Txt(curious[..].into());
    rig.dns.add("_dmarc.curious.test", curious);
    for author in ["a@curious.test", "a@bank.test"] {
        let reply = front.send(GOOD, "a@good.test", &from(author)).await;
        assert!(reply.starts_with("550"), "{reply}");
    }
    front.reports.flush(Timestamp::now()).await.unwrap();
    let stored = rig.twin.scan(table_ids::REPORTS, b"p".to_vec(), 10).await;
    let stored = stored.unwrap();
    let [(key, page)] = &stored[..] else { panic!("{stored:?}") };
    let (key, page) = (String::from_utf8_lossy(key), String::from_utf8_lossy(page));
    assert!(key.contains("curious.test"));
    assert!(
        page.contains("\"source\":\"192.0.2.7\",\"disposition\":\"reject\",\"reason\":null"),
        "{page}"
    );
}

#[tokio::test]
async fn a_site_may_only_count_it() {
    let rig = Rig::new().await;
    let front = rig.front_with(|settings| {
        settings.dmarc = DmarcEnforcementConfig::Score;
        settings.greylist = GreylistScopeConfig::Never;
    });
    let reply = front.send(GOOD, "a@good.test", &from("a@bank.test")).await;
    assert!(reply.starts_with("250"), "{reply}");
    assert!(front.mail("INBOX").await[0].contains("DMARC_REJECT=4.0"));
}

#[tokio::test]
async fn who_claims_to_have_been_authenticated_here_is_not_believed() {
    let rig = Rig::new().await;
    let front = rig.front();
    let forged =
        format!("Authentication-Results: mx.example.test; dmarc=pass\n{}", from("a@good.test"));
    assert!(front.send(GOOD, "a@good.test", &forged).await.starts_with("250"));
    let fields = &front.mail("INBOX").await[0];
    assert_eq!(fields.matches("Authentication-Results:").count(), 1);
}

#[tokio::test]
async fn forged_results_are_removed_with_the_filter_off() {
    let rig = Rig::new().await;
    let front = rig.front_with(|settings| settings.enabled = false);
    let forged = "Authentication-Results: mx.example.test; dmarc=pass header.from=bank.test";
    let foreign = "Authentication-Results: other.test; spf=pass";
    let message = format!("{forged}\n{foreign}\n{}", from("a@bank.test"));
    let reply = front.send(GOOD, "a@good.test", &message).await;
    assert!(reply.starts_with("250"), "{reply}");
    let (_, text) = front.texts("INBOX").await.remove(0);
    assert!(text.contains(foreign) && !text.contains(forged), "{text}");
}
