//! Delivery to mailboxes, from other systems and from a local one.

use mailrook_smtp_proto::SmtpServiceKind;
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls,
    meta::{MetaCommand, meta_command},
};
use mailrook_types::Address;

use super::rig::Rig;

#[tokio::test]
async fn a_message_reaches_its_mailbox() {
    let rig = Rig::new().await;
    let mut client = rig.connect(SmtpServiceKind::Mx);
    let offer = client.hello().await;
    for extension in [
        "PIPELINING",
        "SIZE 50000000",
        "8BITMIME",
        "SMTPUTF8",
        "CHUNKING",
        "ENHANCEDSTATUSCODES",
        "STARTTLS",
        "LIMITS",
    ] {
        assert!(offer.contains(extension), "{offer}");
    }
    assert!(!["AUTH", "DSN", "BINARYMIME"].iter().any(|word| offer.contains(word)), "{offer}");
    client
        .talk(
            "
        C: MAIL FROM:<a@client.test> SIZE=20
        S: 250 2.0.0
        C: RCPT TO:<User1@EXAMPLE.test>
        S: 250 2.1.5
        C: DATA
        S: 354
        Subject: x
        C:
        ..dot
        C: .
        S: 250 2.0.0 stored as
        C: QUIT
        S: 221
        S: closed
    ",
        )
        .await;
    let mail = rig.mail("user1@example.test", "INBOX").await;
    assert_eq!(mail.len(), 1);
    assert_eq!(mail[0].1, "Subject: x\r\n\r\n.dot\r\n");
    let prefix = &mail[0].0;
    assert!(prefix.starts_with("Return-Path: <a@client.test>\r\nX-Original-To: User1@example.test\r\nDelivered-To: user1@example.test\r\nReceived: from client.test ([192.0.2.7])\r\n\tby mx.example.test with ESMTP id "), "{prefix}");
    assert!(
        prefix.contains("\r\n\tfor <User1@example.test>;\r\n\t") && prefix.ends_with(" +0000\r\n"),
        "{prefix}"
    );
    assert_eq!(rig.metric("messages_accepted"), 1);
}

/// Accepts the same variants as Postfix, from which sites migrate.
#[tokio::test]
async fn mail_is_taken_as_others_send_it() {
    let rig = Rig::new().await;
    let mut client = rig.connect(SmtpServiceKind::Mx);
    let long = "x".repeat(90);
    client.talk("S: 220").await;
    client.send(b"EHLO M\xdcLLER-PC\r\n").await;
    client
        .talk(&format!(
            "
        S: 250
        C: MAIL FROM:a..b@mail_out.client.test SIZE=100
        S: 250
        C: RCPT TO:user1@example.test
        S: 250
        C: DATA
        S: 354
        Return-Path: <somebody@client.test>
        Subject: x
        Battery low at 10:30
        C: .
        S: 250
        C: MAIL FROM:<{long}@client.test>
        S: 250
        C: RCPT TO:<{long}@example.test>
        S: 550 5.1.1
        C: RCPT TO:<{long}@other.test>
        S: 250
        C: DATA
        S: 354
        Battery low at 10:31
        C: .
        S: 250
    "
        ))
        .await;
    let (prefix, text) = &rig.mail("user1@example.test", "INBOX").await[0];
    assert!(
        prefix.starts_with(
            "Return-Path: <\"a..b\"@mail_out.client.test>\r\nX-Original-To: user1@example.test\r\nDelivered-To: user1@example.test\r\nReceived: from M?LLER-PC ("
        ),
        "{prefix}"
    );
    assert_eq!(text, "Subject: x\r\n\r\nBattery low at 10:30\r\n");
    let (_, text) = &rig.mail("user2@example.test", "INBOX").await[0];
    assert_eq!(text, "\r\nBattery low at 10:31\r\n");
}

#[tokio::test]
async fn only_the_site_s_own_programs_leave_out_the_domain() {
    let rig = Rig::new().await;
    let mut stranger = rig.connect(SmtpServiceKind::Mx);
    stranger.hello().await;
    stranger
        .talk("C: MAIL FROM:<root>\nS: 553 5.1.7\nC: MAIL FROM:<>\nS: 250\nC: RCPT TO:<user1>\nS: 553 5.1.3")
        .await;
    let mut cron = rig.connect_to(rig.endpoint(SmtpServiceKind::Mx), "127.0.0.1:1");
    cron.hello().await;
    cron.talk(
        "
        C: MAIL FROM:<root>
        S: 250
        C: RCPT TO:<user1>
        S: 250
        C: DATA
        S: 354
        C:
        text
        C: .
        S: 250
    ",
    )
    .await;
    let (prefix, _) = &rig.mail("user1@example.test", "INBOX").await[0];
    assert!(prefix.starts_with("Return-Path: <root@example.test>\r\n"), "{prefix}");
}

#[tokio::test]
async fn recipients_are_looked_up() {
    let rig = Rig::new().await;
    let mut client = rig.connect(SmtpServiceKind::Mx);
    client.hello().await;
    client
        .talk(
            "
        C: MAIL FROM:<>
        S: 250
        C: RCPT TO:<nobody@example.test>
        S: 550 5.1.1 no such user here
        C: RCPT TO:<both@example.test>
        S: 250
        C: RCPT TO:<user1+Archive@example.test>
        S: 250
        C: RCPT TO:<anything@other.test>
        S: 250
        C: RCPT TO:<postmaster>
        S: 250
        C: RCPT TO:<Postmaster@mx.example.test>
        S: 250
        C: RCPT TO:<abuse@example.test>
        S: 250
        C: RCPT TO:<away@example.test>
        S: 550 5.7.1
        C: DATA
        S: 354
        text
        C: .
        S: 250
    ",
        )
        .await;
    // An account gets one copy, however many recipients lead to it.
    assert_eq!(
        (rig.count("user1@example.test").await, rig.count("user2@example.test").await),
        (1, 1)
    );
}

#[tokio::test]
async fn a_subaddress_chooses_the_mailbox() {
    let rig = Rig::new().await;
    let mut client = rig.connect(SmtpServiceKind::Mx);
    client.hello().await;
    client.message("user1+Archive@example.test", "one", "250").await;
    client.message("user1+nowhere@example.test", "two", "250").await;
    client.message("user1+archive@example.test", "three", "250").await;
    client.message("user1+trash@example.test", "four", "250").await;
    assert_eq!(rig.mail("user1@example.test", "Archive").await.len(), 2);
    assert_eq!(rig.count("user1@example.test").await, 2);
}

#[tokio::test]
async fn nothing_is_relayed() {
    let rig = Rig::new().await;
    let mut client = rig.connect(SmtpServiceKind::Mx);
    client.hello().await;
    client
        .talk(
            "
        C: MAIL FROM:<user1@example.test>
        S: 250
        C: RCPT TO:<x@elsewhere.test>
        S: 550 5.7.1 relaying denied
        C: RCPT TO:<x%elsewhere.test@example.test>
        S: 550 5.1.1
        C: RCPT TO:<\"x@elsewhere.test\"@example.test>
        S: 550 5.1.1
        C: RCPT TO:<elsewhere.test!x@example.test>
        S: 550 5.1.1
        C: RCPT TO:<@example.test:x@elsewhere.test>
        S: 550 5.7.1 relaying denied
        C: RCPT TO:<@elsewhere.test:user1@example.test>
        S: 250
        C: RCPT TO:<x@[192.0.2.1]>
        S: 550 5.7.1 relaying denied
        C: RCPT TO:<user1@[127.0.0.1]>
        S: 550 5.7.1 relaying denied
        C: RCPT TO:<x@mx.example.test>
        S: 550 5.7.1 relaying denied
        C: RCPT TO:<x@sub.example.test>
        S: 550 5.7.1 relaying denied
        C: RCPT TO:<user1@example.test@elsewhere.test>
        S: 553
        C: RCPT TO:<>
        S: 553
        C: RSET
        S: 250
        C: MAIL FROM:<>
        S: 250
        C: RCPT TO:<x@elsewhere.test>
        S: 550 5.7.1 relaying denied
    ",
        )
        .await;
    assert_eq!(rig.metric("relays_refused"), 7);
}

#[tokio::test]
async fn lmtp_answers_for_each() {
    let rig = Rig::new().await;
    let mut client = rig.connect(SmtpServiceKind::Lmtp);
    client.hello().await;
    let long = "x".repeat(700);
    client.message("small@example.test", &long, "250").await;
    client
        .talk(&format!(
            "
        C: MAIL FROM:<a@client.test>
        S: 250
        C: RCPT TO:<user1@example.test>
        S: 250
        C: RCPT TO:<nobody@example.test>
        S: 550 5.1.1
        C: RCPT TO:<small@example.test>
        S: 250
        C: RCPT TO:<x@elsewhere.test>
        S: 550 5.7.1
        C: RCPT TO:<both@example.test>
        S: 250
        C: DATA
        S: 354
        {long}
        C: .
        S: 250 2.0.0
        S: 452 4.2.2 the mailbox is full
        S: 250 2.0.0
    "
        ))
        .await;
    assert_eq!(
        (rig.count("user1@example.test").await, rig.count("user2@example.test").await),
        (1, 1)
    );
    let prefix = &rig.mail("user1@example.test", "INBOX").await[0].0;
    assert!(prefix.contains(" with LMTP id "), "{prefix}");
}

#[tokio::test]
async fn a_full_mailbox_puts_off_only_itself() {
    let rig = Rig::new().await;
    let mut client = rig.connect(SmtpServiceKind::Mx);
    client.hello().await;
    let long = "x".repeat(700);
    client.message("small@example.test", &long, "250").await;
    // Alone, it is refused at the end.
    client.message("small@example.test", &format!("{long}y"), "452 4.2.2").await;
    // With others, before.
    client
        .talk(
            "
        C: MAIL FROM:<a@client.test> SIZE=900
        S: 250
        C: RCPT TO:<user1@example.test>
        S: 250
        C: RCPT TO:<small@example.test>
        S: 452 4.2.2
        C: DATA
        S: 354
        text
        C: .
        S: 250
        C: MAIL FROM:<a@client.test> SIZE=900
        S: 250
        C: RCPT TO:<small@example.test>
        S: 452 4.2.2
        C: RCPT TO:<user1@example.test>
        S: 250
        C: RSET
        S: 250
        C: MAIL FROM:<a@client.test> SIZE=1001
        S: 250
        C: RCPT TO:<user1@example.test>
        S: 250
        C: RCPT TO:<small@example.test>
        S: 552 5.2.2
    ",
        )
        .await;
    assert_eq!(rig.count("user1@example.test").await, 1);
}

#[tokio::test]
async fn a_message_larger_than_the_entire_quota_is_rejected() {
    let small = "small@example.test";
    let large = format!("{0}\n{0}", "x".repeat(600));
    for service in [SmtpServiceKind::Mx, SmtpServiceKind::Lmtp] {
        let rig = Rig::open().await;
        let mut client = rig.connect(service);
        client.hello().await;
        client.message(small, &"y".repeat(500), "250").await;
        client.message(small, &"z".repeat(500), "452 4.2.2").await;
        client.message(small, &large, "552 5.2.2").await;
        // This one exceeds the quota only with its trace fields.
        client.message(small, &"w".repeat(900), "552 5.2.2").await;
        assert_eq!((rig.count(small).await, rig.jobs().await), (1, 0));
    }
}

#[tokio::test]
async fn lmtp_quota_rejections_name_their_own_recipient() {
    let (small, alias) = ("small@example.test", "tiny@example.test");
    let rig = Rig::open().await;
    let targets = vec![Address::parse(small).unwrap()];
    let add = meta_command::add_alias(Address::parse(alias).unwrap(), targets);
    rig.twin.write(add).await.unwrap().unwrap();
    let mut client = rig.connect(SmtpServiceKind::Lmtp);
    client.hello().await;
    let line = "x".repeat(600);
    let rejection = "552 5.2.2 the message is larger than the entire quota of";
    let script = format!(
        "C: MAIL FROM:<a@client.test>
         S: 250
         C: RCPT TO:<{small}>
         S: 250
         C: RCPT TO:<{alias}>
         S: 250
         C: DATA
         S: 354
         C: {line}
         C: {line}
         C: .
         S: {rejection} {small}
         S: {rejection} {alias}"
    );
    client.talk(&script).await;
    assert_eq!(rig.count(small).await, 0);
}

#[tokio::test]
async fn a_message_larger_than_one_quota_still_reaches_the_other_recipients() {
    use SmtpServiceKind::{Lmtp, Mx};
    let (small, local) = ("small@example.test", "user1@example.test");
    let (forward, remote) = ("forward@example.test", "x@elsewhere.test");
    let large = format!("{0}\n{0}", "x".repeat(600));
    for (service, to, replies, expected_jobs) in [
        (Lmtp, [small, forward], "552 5.2.2\nS: 250", vec![remote]),
        (Lmtp, [forward, small], "250\nS: 552 5.2.2", vec![remote]),
        // With a second mailbox, the copy is only deferred.
        (Lmtp, [small, local], "452 4.2.2\nS: 250", vec![]),
        // A rejection would apply to both recipients, so the queue takes the copy.
        (Mx, [small, forward], "250", vec![small, remote]),
        (Mx, [small, local], "250", vec![small]),
    ] {
        let rig = Rig::open().await;
        let alias = MetaCommand::AddAlias {
            address: Address::parse(forward).unwrap(),
            targets: vec![Address::parse(remote).unwrap()],
        };
        rig.twin.command(alias).await.unwrap();
        let mut client = rig.connect(service);
        client.hello().await;
        client.talk("C: MAIL FROM:<a@client.test>\nS: 250").await;
        for rcpt in to {
            client.talk(&format!("C: RCPT TO:<{rcpt}>\nS: 250")).await;
        }
        let data = format!("C: DATA\nS: 354\n{large}\nC: .\nS: {replies}");
        client.talk(&data).await;
        let mut jobs = Vec::new();
        for job in rig.queued().await {
            jobs.extend(job.to());
        }
        jobs.sort_unstable();
        assert_eq!(jobs, expected_jobs, "{service:?} {to:?}");
        assert_eq!(rig.count(local).await, usize::from(to.contains(&local)));
        assert_eq!(rig.count(small).await, 0);
    }
}

#[tokio::test]
async fn chunks_and_binary() {
    let rig = Rig::new().await;
    let mut client = rig.connect(SmtpServiceKind::Mx);
    client.hello().await;
    client
        .talk(
            "
        C: MAIL FROM:<a@client.test> BODY=BINARYMIME
        C: RCPT TO:<user1@example.test>
        C: BDAT 6
        text
        C: BDAT 6 LAST
        .
        abc
        S: 250
        S: 250
        S: 250 2.0.0 6 octets
    ",
        )
        .await;
    assert!(client.reply().await.starts_with("250 2.0.0 stored"));
    assert_eq!(rig.mail("user1@example.test", "INBOX").await[0].1, "\r\ntext\r\n.\r\nabc");
}

#[tokio::test]
async fn utf8_mail() {
    let rig = Rig::new().await;
    let mut client = rig.connect(SmtpServiceKind::Mx);
    client.hello().await;
    client
        .talk(
            "
        C: MAIL FROM:<jürgen@client.test> SMTPUTF8 BODY=8BITMIME
        S: 250
        C: RCPT TO:<user1@example.test>
        S: 250
        C: DATA
        S: 354
        Subject: grün
        C: .
        S: 250
    ",
        )
        .await;
    let mail = rig.mail("user1@example.test", "INBOX").await;
    assert!(
        mail[0].0.starts_with("Return-Path: <jürgen@client.test>\r\n")
            && mail[0].0.contains(" with UTF8SMTP id ")
    );
}

#[tokio::test]
async fn a_large_message_and_one_too_large() {
    let rig = Rig::with(|settings| settings.smtp.message_size_max.0 = 3_000_000).await;
    let mut client = rig.connect(SmtpServiceKind::Mx);
    client.hello().await;
    let line = format!("{}\n", "x".repeat(998));
    client.message("user1@example.test", &line.repeat(2990), "250").await;
    client.message("user1@example.test", &line.repeat(3010), "552 5.3.4").await;
    client.talk("C: MAIL FROM:<a@client.test> SIZE=3000001\nS: 552 5.3.4").await;
    let mail = rig.mail("user1@example.test", "INBOX").await;
    assert_eq!((mail.len(), mail[0].1.len()), (1, 2_990_002));
}

#[tokio::test]
async fn a_message_in_a_loop_is_refused() {
    let rig = Rig::new().await;
    let mut client = rig.connect(SmtpServiceKind::Mx);
    client.hello().await;
    let hops = "Received: from a.test by b.test; x\n".repeat(101);
    client.message("user1@example.test", &hops, "554 5.4.6").await;
    assert_eq!(rig.count("user1@example.test").await, 0);
}

#[tokio::test]
async fn tls_is_told_in_the_trace() {
    let rig = Rig::new().await;
    let mut client = rig.connect(SmtpServiceKind::Mx);
    client.hello().await;
    let mut client = client.start_tls(&rig.certificate).await;
    client
        .talk(
            "
        C: MAIL FROM:<a@client.test>
        S: 503
        C: EHLO client.test
        S: 250-
    ",
        )
        .await;
    client.message("user1@example.test", "x", "250").await;
    let prefix = &rig.mail("user1@example.test", "INBOX").await[0].0;
    assert!(
        prefix.contains(" with ESMTPS id ")
            && prefix.contains("\r\n\ttls TLS_")
            && prefix.contains("(TLSv1.3);"),
        "{prefix}"
    );
}

#[tokio::test]
async fn nobody_else_says_our_name() {
    let rig = Rig::new().await;
    let mut client = rig.connect(SmtpServiceKind::Mx);
    client
        .talk(
            "
        S: 220
        C: EHLO mx.example.test
        S: 550 5.7.1
        C: EHLO localhost
        S: 250-
    ",
        )
        .await;
}
