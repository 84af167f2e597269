//! Hostile clients, and slow ones.

use std::time::Duration;

use mailrook_smtp_proto::SmtpServiceKind;
use mailrook_store_api::{Mailstore as _, budget::MemoryUse};

use super::rig::Rig;

#[tokio::test]
async fn nothing_survives_starttls() {
    let rig = Rig::new().await;
    let mut client = rig.connect(SmtpServiceKind::Submission);
    client.hello().await;
    client.send(b"STARTTLS\r\nMAIL FROM:<evil@client.test>\r\n").await;
    assert!(client.reply().await.starts_with("554 5.5.1"));
    assert_eq!(client.line().await, None);
}

#[tokio::test]
async fn no_message_is_smuggled() {
    let rig = Rig::new().await;
    for ending in ["\n.\n", "\n.\r\n", "\r.\r\n", "\r\n.\n", "\r\n.\r"] {
        let mut client = rig.connect(SmtpServiceKind::Mx);
        client.hello().await;
        client.talk("C: MAIL FROM:<a@client.test>\nS: 250\nC: RCPT TO:<user1@example.test>\nS: 250\nC: DATA\nS: 354").await;
        let smuggled = format!(
            "one{ending}MAIL FROM:<evil@client.test>\r\nRCPT TO:<user1@example.test>\r\nDATA\r\ntwo\r\n.\r\n"
        );
        client.send(smuggled.as_bytes()).await;
        assert!(client.reply().await.starts_with("550 5.6.11"), "{ending:?}");
        client.talk("C: NOOP\nS: 250").await;
    }
    assert_eq!(rig.count("user1@example.test").await, 0);
}

#[tokio::test]
async fn no_message_goes_on_in_a_field_of_ours() {
    let rig = Rig::new().await;
    for text in [" ; dmarc=pass x: y\r\n\r\ntext", "\tdmarc=pass"] {
        let mut client = rig.connect(SmtpServiceKind::Mx);
        client.hello().await;
        client.talk("C: MAIL FROM:<a@client.test>\nS: 250\nC: RCPT TO:<user1@example.test>\nS: 250\nC: DATA\nS: 354").await;
        client.send(format!("{text}\r\n.\r\n").as_bytes()).await;
        assert!(client.reply().await.starts_with("250"), "{text}");
    }
    // It is text, and stands behind an empty line.
    for (prefix, text) in rig.mail("user1@example.test", "INBOX").await {
        assert!(prefix.ends_with(" +0000\r\n"), "{prefix}");
        assert!(text.starts_with("\r\n ; dmarc") || text.starts_with("\r\n\tdmarc"), "{text}");
    }
}

#[tokio::test]
async fn a_silent_client_is_told_and_left() {
    let rig = Rig::with(|settings| settings.timeouts.command = Duration::from_millis(200)).await;
    let mut client = rig.connect(SmtpServiceKind::Mx);
    client.hello().await;
    client.talk("S: 421 4.4.2\nS: closed").await;
    assert_eq!(rig.metric("timeouts"), 1);
}

#[tokio::test]
async fn a_client_that_drips_is_left() {
    let rig = Rig::with(|settings| settings.timeouts.command = Duration::from_millis(500)).await;
    let mut client = rig.connect(SmtpServiceKind::Mx);
    client.hello().await;
    // Each byte comes in time, but the command does not.
    for _ in 0..6 {
        client.try_send(b"N").await;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    client.talk("S: 421 4.4.2").await;
}

/// With the reply "too slow" the client would send the same message for days.
#[tokio::test(start_paused = true)]
async fn a_client_on_a_slow_line_hears_what_is_wrong() {
    let rig = Rig::with(|settings| settings.smtp.message_size_max.0 = 1_000).await;
    let mut client = rig.connect(SmtpServiceKind::Mx);
    client.hello().await;
    let begin = "C: MAIL FROM:<a@client.test>\nS: 250\nC: RCPT TO:<user1@example.test>\nS: 250";
    let text = format!("{}\r\n", "x".repeat(198));
    client.talk(&format!("{begin}\nC: DATA\nS: 354")).await;
    for _ in 0..10 {
        client.send(text.as_bytes()).await;
        tokio::time::sleep(Duration::from_secs(200)).await;
    }
    client.talk("C: .\nS: 552 5.3.4\nC: NOOP\nS: 250").await;
    // A long chunk leaves time for the next one.
    client.talk(begin).await;
    client.send(b"BDAT 1000\r\n").await;
    for _ in 0..5 {
        client.send(text.as_bytes()).await;
        tokio::time::sleep(Duration::from_secs(200)).await;
    }
    client.talk("S: 250\nC: BDAT 0 LAST\nS: 250").await;
    assert_eq!(rig.count("user1@example.test").await, 1);
}

#[tokio::test]
async fn a_message_in_chunks_that_drips_is_left_too() {
    let rig = Rig::with(|settings| settings.timeouts.message = Duration::from_millis(500)).await;
    let mut client = rig.connect(SmtpServiceKind::Mx);
    client.hello().await;
    client
        .talk("C: MAIL FROM:<a@client.test>\nS: 250\nC: RCPT TO:<user1@example.test>\nS: 250")
        .await;
    let dripping = async {
        loop {
            client.try_send(b"BDAT 1\r\nx").await;
            let reply = client.reply().await;
            if !reply.starts_with("250") {
                return reply;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let last = tokio::time::timeout(Duration::from_secs(20), dripping).await;
    assert!(last.unwrap().starts_with("421 4.4.2"));
}

#[tokio::test]
async fn memory_for_messages_is_bounded() {
    let rig = Rig::with(|settings| settings.timeouts.memory = Duration::from_millis(100)).await;
    rig.twin.memory_pool().set_cap(MemoryUse::Smtp, 100_000);
    let mut first = rig.connect(SmtpServiceKind::Mx);
    first.hello().await;
    let begin = "C: MAIL FROM:<a@client.test>\nS: 250\nC: RCPT TO:<user1@example.test>\nS: 250\nC: DATA\nS: 354";
    first.talk(begin).await;
    first.send(&b"x\r\n".repeat(20_000)).await;
    let mut second = rig.connect(SmtpServiceKind::Mx);
    second.hello().await;
    second.talk(begin).await;
    second.send(&b"y\r\n".repeat(30_000)).await;
    second.talk("C: .\nS: 452 4.3.1").await;
    first.talk("C: .\nS: 250").await;
    second.talk(begin).await;
    second.send(&b"y\r\n".repeat(20_000)).await;
    second.talk("C: .\nS: 250").await;
}

/// Otherwise each reload of the settings would allow the process as much memory again.
#[tokio::test]
async fn memory_is_bounded_across_a_change_of_settings() {
    let mut settings = None;
    let mut rig = Rig::with(|first| {
        first.timeouts.memory = Duration::from_millis(100);
        settings = Some(first.clone());
    })
    .await;
    rig.twin.memory_pool().set_cap(MemoryUse::Smtp, 100_000);
    let begin = "C: MAIL FROM:<a@client.test>\nS: 250\nC: RCPT TO:<user1@example.test>\nS: 250\nC: DATA\nS: 354";
    let mut first = rig.connect(SmtpServiceKind::Mx);
    first.hello().await;
    first.talk(begin).await;
    first.send(&b"x\r\n".repeat(20_000)).await;

    let mut settings = settings.unwrap();
    settings.smtp.message_size_max.0 = 500_000;
    rig.front = rig.front.with_settings(settings);
    let mut second = rig.connect(SmtpServiceKind::Mx);
    assert!(second.hello().await.contains("SIZE 500000"));
    second.talk(begin).await;
    second.send(&b"y\r\n".repeat(30_000)).await;
    second.talk("C: .\nS: 452 4.3.1").await;
    first.talk("C: .\nS: 250").await;
    assert_eq!(rig.metric("sessions_started"), 2);
}

#[tokio::test]
async fn a_thousand_bad_clients_disturb_nobody() {
    let rig = Rig::new().await;
    let attacks: [&[u8]; 8] = [
        b"\xff\xfe\0\0\r\n",
        b"GET / HTTP/1.1\r\n\r\n",
        b"EHLO x\r\nMAIL FROM:<a@b.test>\r\nRCPT TO:<user1@example.test>\r\nDATA\r\nunfinished",
        b"EHLO x\r\nBDAT 99999999999999999999 LAST\r\n",
        b"EHLO x\r\nBDAT 1000000\r\nshort",
        b"NOOP\nNOOP\nNOOP\n",
        b"EHLO x\r\nAUTH PLAIN\r\nRCPT TO:<\"unclosed@example.test>\r\nVRFY\r\n",
        b"MAIL FROM:<@a,@b,@c:x@y.test> SIZE=1 SIZE=1 SIZE=1\r\n",
    ];
    let mut clients = Vec::new();
    for n in 0..1000 {
        let mut client = rig.connect_to(
            rig.endpoint(SmtpServiceKind::Mx),
            &format!("10.0.{}.{}:1", n / 200, n % 200),
        );
        client.send(attacks[n % attacks.len()]).await;
        clients.push(client);
    }
    // A well-behaved client among them is served.
    let mut good = rig.connect(SmtpServiceKind::Mx);
    good.hello().await;
    good.message("user1@example.test", "text", "250").await;
    for client in clients {
        client.vanish().await;
    }
    assert_eq!(rig.count("user1@example.test").await, 1);
    assert_eq!(rig.metric("sessions_started") - rig.metric("sessions_ended"), 1);
}

#[tokio::test]
async fn a_client_that_reads_nothing_holds_little() {
    let rig = Rig::with(|settings| settings.timeouts.reply = Duration::from_millis(200)).await;
    let mut client = rig.connect(SmtpServiceKind::Mx);
    // More EHLOs than the pipe has room for replies: the session must stop reading, and time out.
    let flood = b"EHLO x\r\n".repeat(90);
    client.send(&flood).await;
    client.vanish().await;
    assert_eq!(rig.metric("sessions_ended"), 1);
}
