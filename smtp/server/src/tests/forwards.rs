//! Local addresses that forward, and the reports that return.

use mailrook_smtp_proto::SmtpServiceKind;
use mailrook_store_api::{AccountDirectory, meta::MetaCommand, shard::QueuedMessageOrigin};
use mailrook_types::Address;

use super::{
    rig::{Client, Rig},
    submission::user,
};

/// Address that leads to `user1` and to `x@elsewhere.test`.
const AWAY: &str = "away@example.test";
const USER: &str = "user1@example.test";

async fn client(rig: &Rig, service: SmtpServiceKind) -> Client {
    let mut client = rig.connect(service);
    client.hello().await;
    client
}

/// Sender of a forwarded message, without its angle brackets.
async fn forwarded_sender(rig: &Rig) -> String {
    client(rig, SmtpServiceKind::Mx).await.message(AWAY, "text", "250").await;
    let queued = rig.queued().await;
    let from = queued.last().unwrap().from();
    from.trim_matches(['<', '>']).to_owned()
}

#[tokio::test]
async fn mail_goes_on_from_an_address_of_ours() {
    let rig = Rig::open().await;
    for (number, service) in [SmtpServiceKind::Mx, SmtpServiceKind::Lmtp].into_iter().enumerate() {
        let text = format!("Subject: {number}\nC:\ntext");
        client(&rig, service).await.message(AWAY, &text, "250").await;
        assert_eq!(rig.count(USER).await, number + 1);
        let queued = rig.queued().await;
        let job = &queued[number];
        assert_eq!(
            (job.to(), job.envelope.origin),
            (vec!["x@elsewhere.test".to_owned()], QueuedMessageOrigin::Forward)
        );
        let from = job.from();
        assert!(
            from.starts_with("<SRS0=") && from.ends_with("=client.test=a@example.test>"),
            "{from}"
        );
        let prefix = job.prefix();
        assert!(prefix.contains("\r\nDelivered-To: away@example.test\r\n"), "{prefix}");
        assert_eq!(
            job.recipients[0].original_recipient,
            Some(("rfc822".to_owned(), AWAY.to_owned()))
        );
    }
}

#[tokio::test]
async fn nobody_and_our_own_senders_stay_who_they_are() {
    let rig = Rig::open().await;
    let mut mx = client(&rig, SmtpServiceKind::Mx).await;
    mx.talk(&format!(
        "C: MAIL FROM:<>\nS: 250\nC: RCPT TO:<{AWAY}>\nS: 250\nC: DATA\nS: 354\ntext\nC: .\nS: 250"
    ))
    .await;
    let mut own = user(&rig).await;
    own.talk(&format!(
        "C: MAIL FROM:<{USER}>\nS: 250\nC: RCPT TO:<{AWAY}>\nS: 250\nC: RCPT TO:<x@elsewhere.test>\nS: 250\nC: DATA\nS: 354\ntext\nC: .\nS: 250"
    ))
    .await;
    let queued = rig.queued().await;
    let from: Vec<String> = queued.iter().map(|job| job.from()).collect();
    // A recipient behind two addresses gets one copy.
    assert_eq!(from, ["<>".to_owned(), format!("<{USER}>")]);
}

#[tokio::test]
async fn a_report_finds_the_sender() {
    let rig = Rig::open().await;
    let ours = forwarded_sender(&rig).await;
    // Systems on the way may have changed the letters' case.
    for to in [ours.clone(), ours.to_lowercase()] {
        let mut mx = client(&rig, SmtpServiceKind::Mx).await;
        mx.talk(&format!(
            "C: MAIL FROM:<>\nS: 250\nC: RCPT TO:<{to}>\nS: 250\nC: DATA\nS: 354\nundelivered {to}\nC: .\nS: 250"
        ))
        .await;
    }
    let queued = rig.queued().await;
    assert_eq!(queued.len(), 3);
    for report in &queued[1..] {
        assert_eq!(
            (report.from(), report.to()),
            ("<>".to_owned(), vec!["a@client.test".to_owned()])
        );
    }
}

#[tokio::test]
async fn a_return_address_takes_reports_alone() {
    let rig = Rig::open().await;
    let ours = forwarded_sender(&rig).await;
    let mut mx = client(&rig, SmtpServiceKind::Mx).await;
    mx.talk(&format!(
        "C: MAIL FROM:<spammer@client.test>\nS: 250\nC: RCPT TO:<{USER}>\nS: 250\nC: RCPT TO:<{ours}>\nS: 550 5.1.1"
    ))
    .await;
    user(&rig)
        .await
        .talk(&format!("C: MAIL FROM:<{USER}>\nS: 250\nC: RCPT TO:<{ours}>\nS: 550 5.1.1"))
        .await;
}

#[tokio::test]
async fn srs_address_passes_sender_verification_but_takes_no_message() {
    let rig = Rig::open().await;
    let ours = forwarded_sender(&rig).await;
    let forged = ours.replace("=a@", "=victim@");
    for service in [SmtpServiceKind::Mx, SmtpServiceKind::Lmtp] {
        let script = format!(
            "C: MAIL FROM:<double-bounce@elsewhere.test>
            S: 250
            C: RCPT TO:<{forged}>
            S: 550 5.1.1
            C: RCPT TO:<{ours}>
            S: 250
            C: RCPT TO:<{USER}>
            S: 452 4.5.3
            C: DATA
            S: 354
            text
            C: .
            S: 550 5.7.1 this address accepts only bounces"
        );
        client(&rig, service).await.talk(&script).await;
    }
    assert_eq!((rig.jobs().await, rig.count(USER).await), (1, 1));
}

#[tokio::test]
async fn a_forged_return_address_is_nobodys() {
    let rig = Rig::open().await;
    let ours = forwarded_sender(&rig).await;
    let mut mx = client(&rig, SmtpServiceKind::Mx).await;
    mx.talk("C: MAIL FROM:<>\nS: 250").await;
    for forged in [
        ours.replace("=a@", "=victim@"),
        ours.replace("client.test", "victim.test"),
        "SRS0=aaaaaa=aa=victim.test=a@example.test".to_owned(),
    ] {
        mx.talk(&format!("C: RCPT TO:<{forged}>\nS: 550 5.1.1")).await;
    }
    // A valid one in another domain does not allow relaying.
    let elsewhere = ours.replace("@example.test", "@elsewhere.test");
    mx.talk(&format!("C: RCPT TO:<{elsewhere}>\nS: 550 5.7.1 relaying denied")).await;
}

#[tokio::test]
async fn a_sender_that_does_not_fit_is_kept() {
    let rig = Rig::open().await;
    let long = format!("{}@client.test", "x".repeat(60));
    let mut mx = client(&rig, SmtpServiceKind::Mx).await;
    mx.talk(&format!(
        "C: MAIL FROM:<{long}>\nS: 250\nC: RCPT TO:<{AWAY}>\nS: 250\nC: DATA\nS: 354\ntext\nC: .\nS: 250"
    ))
    .await;
    let from = rig.queued().await[0].from();
    mx.talk(&format!(
        "C: MAIL FROM:<>\nS: 250\nC: RCPT TO:{from}\nS: 250\nC: DATA\nS: 354\nreport\nC: .\nS: 250"
    ))
    .await;
    assert_eq!(rig.queued().await[1].to(), [long]);
}

#[tokio::test]
async fn what_comes_around_is_stopped() {
    let rig = Rig::open().await;
    let text = "Delivered-To: Away@example.test\nC:\ntext";
    let mut mx = client(&rig, SmtpServiceKind::Mx).await;
    mx.message(AWAY, text, "554 5.4.6").await;
    // With LMTP the others get it.
    let mut lmtp = client(&rig, SmtpServiceKind::Lmtp).await;
    lmtp.talk(&format!(
        "C: MAIL FROM:<a@client.test>\nS: 250\nC: RCPT TO:<{AWAY}>\nS: 250\nC: RCPT TO:<{USER}>\nS: 250\nC: DATA\nS: 354\n{text}\nC: .\nS: 554 5.4.6\nS: 250"
    ))
    .await;
    assert_eq!((rig.jobs().await, rig.count(USER).await), (0, 1));
}

#[tokio::test]
async fn a_group_is_queued_as_one_message() {
    let rig = Rig::open().await;
    let members = (0..250).map(|n| format!("m{n}@d{}.test", n % 5));
    let members = members.map(|member| Address::parse(&member).unwrap());
    let alias = MetaCommand::AddAlias {
        address: Address::parse("all@example.test").unwrap(),
        targets: members.collect(),
    };
    rig.twin.command(alias).await.unwrap();
    client(&rig, SmtpServiceKind::Mx).await.message("all@example.test", "text", "250").await;
    let queued = rig.queued().await;
    assert_eq!(queued.len(), 5);
    assert!(queued.iter().all(|job| job.recipients.len() == 50));
}

#[tokio::test]
async fn other_systems_hear_of_success_if_they_ask() {
    let rig = Rig::trusting().await;
    let mut mx = rig.connect(SmtpServiceKind::Mx);
    assert!(mx.hello().await.contains("DSN"));
    for (sender, to) in [("a@client.test", USER), ("", USER), ("a@client.test", AWAY)] {
        mx.talk(&format!(
            "C: MAIL FROM:<{sender}> ENVID=Q1
            S: 250
            C: RCPT TO:<{to}> NOTIFY=SUCCESS
            S: 250
            C: DATA
            S: 354
            Subject: to {to}
            C:
            text
            C: .
            S: 250"
        ))
        .await;
    }
    let queued = rig.queued().await;
    let reports: Vec<_> =
        queued.iter().filter(|job| job.envelope.origin == QueuedMessageOrigin::Dsn).collect();
    assert_eq!(reports.len(), 2);
    for (report, action) in reports.iter().zip(["delivered", "expanded"]) {
        assert_eq!(
            (report.from(), report.to()),
            ("<>".to_owned(), vec!["a@client.test".to_owned()])
        );
        assert!(report.body.contains(&format!("\r\nAction: {action}\r\n")), "{}", report.body);
        assert!(report.body.contains("Original-Envelope-Id: Q1\r\n"));
    }
    // If an address stands for several members, none reports success to a sender who does not know them.
    let forwarded = queued.iter().find(|job| job.envelope.origin == QueuedMessageOrigin::Forward);
    assert!(!forwarded.unwrap().notify().unwrap().success);
}
