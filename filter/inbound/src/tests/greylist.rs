//! Greylisting of suspicious mail, at any front end.

use std::time::Duration;

use mailrook_config::GreylistScopeConfig;

use super::rig::{GOOD, ODD, Rig};
use crate::ReputationSubject;

const MESSAGE: &str =
    "From: a@good.test\nDate: Fri, 18 Dec 2026 12:00:00 +0000\nSubject: x\n\ntext";

#[tokio::test]
async fn ordinary_mail_does_not_wait() {
    let rig = Rig::new().await;
    let front = rig.front();
    let reply = front.send(GOOD, "a@good.test", MESSAGE).await;
    assert!(reply.starts_with("250"), "{reply}");
    let mail = front.mail("INBOX").await;
    let [fields] = mail.as_slice() else {
        panic!("{mail:?}");
    };
    assert!(fields.contains("\r\nAuthentication-Results: mx.example.test;"), "{fields}");
    assert!(fields.contains("spf=pass"), "{fields}");
    assert!(
        fields.ends_with("\r\nX-Spam-Status: No, score=0.0 required=5.0 tests=none\r\n"),
        "{fields}"
    );
    assert_eq!((front.metric("accepted"), front.metric("failed_open")), (1, 0));
}

#[tokio::test]
async fn a_retry_at_another_front_end_passes() {
    let rig = Rig::new().await;
    let (first, second) = (rig.front(), rig.front());
    let from = "a@nobody.test";
    let reply = first.send(ODD, from, MESSAGE).await;
    assert!(reply.starts_with("451 4.7.1 greylisted"), "{reply}");
    assert!(second.send(ODD, from, MESSAGE).await.starts_with("451"));
    rig.twin.advance_log_time(Duration::from_secs(301));
    assert!(second.send(ODD, from, MESSAGE).await.starts_with("250"));
    // From another address in the same network, at once.
    let neighbour = "198.51.100.8:1234";
    assert!(first.send(neighbour, from, MESSAGE).await.starts_with("250"));
    let mail = first.mail("INBOX").await;
    let told: Vec<bool> = ["greylist=passed", "greylist=known"]
        .iter()
        .zip(&mail)
        .map(|(word, fields)| fields.contains(word))
        .collect();
    assert_eq!(told, [true, true], "{mail:?}");
    assert_eq!((first.metric("greylisted"), second.metric("greylist_passed")), (1, 1));
}

/// Otherwise such names would bypass greylisting.
#[tokio::test(start_paused = true)]
async fn who_has_names_that_nobody_answers_for_comes_again() {
    let rig = Rig::new().await;
    let front = rig.front();
    *rig.quiet.silent.lock() = Some("gone.test");
    let message = MESSAGE.replace("good.test", "gone.test");
    let reply = front.send(GOOD, "a@gone.test", &message).await;
    assert!(reply.starts_with("451 4.7.1 greylisted"), "{reply}");
    rig.twin.advance_log_time(Duration::from_secs(301));
    let reply = front.send(GOOD, "a@gone.test", &message).await;
    assert!(reply.starts_with("250"), "{reply}");
}

#[tokio::test]
async fn a_domain_that_is_known_to_be_good_does_not_wait_any_more() {
    let rig = Rig::new().await;
    let (first, second) = (rig.front(), rig.front());
    // Its server may send for the domain, but has no host name.
    let from = "a@odd.test";
    assert!(first.send(ODD, from, MESSAGE).await.starts_with("451"));
    let domain = ReputationSubject::Domain(mailrook_dns::DnsName::parse("odd.test").unwrap());
    for _ in 0..5 {
        first.filter.reputation().record_message([domain.clone()], false);
    }
    first.filter.reputation().sync().await;
    let reply = second.send(ODD, from, MESSAGE).await;
    assert!(reply.starts_with("250"), "{reply}");
    assert!(second.mail("INBOX").await[0].contains("GOOD_REPUTATION=-1.0"));
}

#[tokio::test]
async fn a_site_may_greylist_all_or_nobody() {
    let mut rig = Rig::new().await;
    let all = rig.front_with(|settings| settings.greylist = GreylistScopeConfig::All);
    assert!(all.send(GOOD, "a@good.test", MESSAGE).await.starts_with("451"));
    let never = rig.front_with(|settings| settings.greylist = GreylistScopeConfig::Never);
    assert!(never.send(ODD, "a@nobody.test", MESSAGE).await.starts_with("250"));
    rig.clients = "[[smtp_client]]\npreset = 'gateway'\nnetworks = ['192.0.2.0/24']\n\
                   hooks = false\ngateway = false\nsenders_authenticated = true"
        .to_owned();
    let trusted = rig.front_with(|settings| settings.greylist = GreylistScopeConfig::All);
    assert!(trusted.send(GOOD, "a@good.test", MESSAGE).await.starts_with("250"));
    let mail = trusted.mail("INBOX").await;
    assert!(!mail[1].contains("X-Spam-Status"));
}
