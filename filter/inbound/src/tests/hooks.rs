//! The site's own filters behind the spam filter: a scripted milter.

use std::time::Duration;

use mailrook_config::{
    GreylistScopeConfig, HookConfig, HookFailureConfig, HookMailSource, HookProtocolConfig,
    TimeSpan,
};
use mailrook_store_api::{AccountDirectory, MailQueue, meta::MetaCommand};
use mailrook_types::{Address, ShardId};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

use super::rig::{GOOD, Rig};

const LETTER: &str = "From: a@good.test\nDate: Fri, 18 Dec 2026 12:00:00 +0000\n\ntext";

/// Replies of the milter to the end of a message.
pub(super) type Answers = &'static [(u8, &'static [u8])];

/// Milter that accepts everything up to the end.
pub(super) async fn milter(answers: Answers) -> HookConfig {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let place = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream, answers));
        }
    });
    HookConfig {
        name: "guard".into(),
        kind: HookProtocolConfig::Milter,
        address: place.into(),
        applies_to: vec![HookMailSource::Inbound],
        timeout: TimeSpan(Duration::from_secs(20)),
        password_file: None,
        controller: None,
        controller_password_file: None,
        on_failure: HookFailureConfig::Defer,
    }
}

async fn serve(mut stream: TcpStream, answers: Answers) {
    while let Ok(length) = stream.read_u32().await {
        let mut packet = vec![0; length as usize];
        stream.read_exact(&mut packet).await.unwrap();
        let said: Answers = match packet[0] {
            b'O' => &[(b'O', b"\0\0\0\x06\0\0\x01\xff\0\0\0\0")],
            b'D' | b'A' | b'Q' => &[],
            b'E' => answers,
            _ => &[(b'c', b"")],
        };
        for (letter, data) in said {
            stream.write_u32(1 + data.len() as u32).await.unwrap();
            stream.write_u8(*letter).await.unwrap();
            stream.write_all(data).await.unwrap();
        }
    }
}

#[tokio::test]
async fn a_milter_changes_what_is_delivered() {
    let rig = Rig::new().await;
    let answers: Answers = &[(b'h', b"X-Guard\0clean\0"), (b'b', b"new text\r\n"), (b'a', b"")];
    let front = rig.front_hooked(vec![milter(answers).await], |_| {});
    let reply = front.send(GOOD, "a@good.test", LETTER).await;
    assert!(reply.starts_with("250"), "{reply}");
    let (_, message) = &front.texts("INBOX").await[0];
    assert!(message.ends_with("X-Guard: clean\r\n\r\nnew text\r\n"), "{message}");
}

#[tokio::test]
async fn a_milter_refuses_or_wants_it_in_quarantine() {
    let rig = Rig::new().await;
    let refusal = milter(&[(b'y', b"550 5.7.1 a virus\0")]).await;
    let front = rig.front_hooked(vec![refusal], |_| {});
    let reply = front.send(GOOD, "a@good.test", LETTER).await;
    assert_eq!(reply.trim_end(), "550 5.7.1 a virus");
    let quarantine = milter(&[(b'q', b"odd\0"), (b'c', b"")]).await;
    let front = rig.front_hooked(vec![quarantine], |_| {});
    let reply = front.send(GOOD, "a@good.test", LETTER).await;
    assert!(reply.starts_with("250"), "{reply}");
    assert!(front.mail("INBOX").await.is_empty());
    assert!(front.mail("Junk").await.is_empty());
    let alias = MetaCommand::AddAlias {
        address: Address::parse("away@example.test").unwrap(),
        targets: vec![Address::parse("x@elsewhere.test").unwrap()],
    };
    rig.twin.command(alias).await.unwrap();
    let away = front.send_to(GOOD, "a@good.test", "away@example.test", LETTER);
    assert!(away.await.starts_with("250"));
    let listed = rig.twin.list_jobs(ShardId(1), None, None, 10).await;
    let holds = listed.unwrap().0.into_iter().map(|job| job.hold.unwrap().detail);
    assert_eq!(Vec::from_iter(holds), ["hook guard (odd)"; 2]);
}

#[tokio::test]
async fn unlisted_loopback_client_is_deferred_instead_of_rejected() {
    let mut rig = Rig::new().await;
    let entry = "[[smtp_client]]\npreset = 'gateway'\nnetworks = ['127.0.0.1']";
    for (clients, client, code) in
        [("", "127.0.0.1:1", 451), ("", "[::1]:1", 451), (entry, "127.0.0.1:1", 550)]
    {
        rig.clients = clients.into();
        let refusal = milter(&[(b'y', b"550 5.7.1 a virus\0")]).await;
        let front = rig.front_hooked(vec![refusal], |settings| settings.enabled = false);
        let reply = front.send(client, "a@good.test", LETTER).await;
        assert_eq!(reply.trim_end(), format!("{code} {}.7.1 a virus", code / 100));
    }
}

#[tokio::test]
async fn loopback_client_is_not_greylisted() {
    let rig = Rig::new().await;
    let front = rig.front_with(|settings| settings.greylist = GreylistScopeConfig::All);
    for (client, is_greylisted) in [(GOOD, true), ("127.0.0.1:1", false)] {
        let reply = front.send(client, "a@good.test", LETTER).await;
        assert_eq!(reply.contains("greylisted"), is_greylisted, "{client}: {reply}");
    }
}

#[tokio::test]
async fn a_milter_says_who_gets_it_and_who_sent_it() {
    let rig = Rig::new().await;
    let answers: Answers = &[
        (b'-', b"<user@example.test>\0"),
        (b'2', b"<user+other@example.test>\0NOTIFY=NEVER\0"),
        (b'e', b"<list@good.test>\0"),
        (b'c', b""),
    ];
    let front = rig.front_hooked(vec![milter(answers).await], |_| {});
    let reply = front.send(GOOD, "a@good.test", LETTER).await;
    assert!(reply.starts_with("250"), "{reply}");
    let (prefix, _) = &front.texts("INBOX").await[0];
    assert!(
        prefix.starts_with("Return-Path: <list@good.test>\r\n")
            && prefix.contains("for <user+other@example.test>"),
        "{prefix}"
    );
}
