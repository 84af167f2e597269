//! Several hooks over real sockets, with failures.

use std::time::Duration;

use bytes::Bytes;
use mailrook_config::{HookAddressConfig, HookConfig, HookFailureConfig, HookProtocolConfig};
use tokio::time::timeout;

use crate::{
    CombinedChanges, CombinedVerdict, HookNote, HookSession, Hooks,
    testing::{Filter, client, milter_at, recipient, sender},
};

const LETTER: Bytes = Bytes::from_static(b"From: a\r\n\r\nbody\r\n");

fn visit(settings: Vec<HookConfig>) -> HookSession {
    Hooks::new(settings, 1_000).unwrap().begin_inbound_session().unwrap()
}

/// Runs a whole transaction.
async fn send(session: &mut HookSession) -> CombinedVerdict {
    if let Err(reply) = session.mail(&client(), &sender()).await {
        return CombinedVerdict::Refuse(reply);
    }
    if let Err(reply) = session.rcpt(&recipient("c@d.test")).await {
        return CombinedVerdict::Refuse(reply);
    }
    session.message("id1", &LETTER).await
}

fn text(verdict: CombinedVerdict) -> String {
    match verdict {
        CombinedVerdict::Pass(changes) => {
            let octets = changes.octets.unwrap_or(LETTER);
            String::from_utf8(octets.to_vec()).unwrap()
        }
        CombinedVerdict::Refuse(reply) => reply.to_string(),
        CombinedVerdict::Discard(_) => "discarded".into(),
    }
}

#[tokio::test]
async fn each_filter_sees_what_those_before_it_left() {
    let first = Filter::milter(|command| match command {
        b'E' => vec![(b'h', b"X-First\0yes\0"), (b'c', b"")],
        _ => vec![(b'c', b"")],
    });
    let second = Filter::milter(|command| match command {
        b'E' => vec![(b'm', b"\0\0\0\x01X-First\0seen\0"), (b'q', b"b\xc3\xb6se\n\0"), (b'a', b"")],
        _ => vec![(b'c', b"")],
    });
    let (first, second) = (first.await, second.await);
    let mut session = visit(vec![milter_at(&first.place), milter_at(&second.place)]);
    let CombinedVerdict::Pass(changes) = send(&mut session).await else { panic!() };
    assert_eq!(
        changes.quarantined_by,
        [HookNote { text: "böse?".to_owned(), ..HookNote::new("test", "", false) }]
    );
    assert!(!changes.junk);
    assert_eq!(text(CombinedVerdict::Pass(changes)), "From: a\r\nX-First: seen\r\n\r\nbody\r\n");
    assert!(second.heard().contains(&"LX-First|yes|".to_owned()));
    // The connection is kept for the next message.
    first.heard();
    send(&mut session).await;
    assert_eq!(first.heard()[0], "M<a@b.test>|");
}

#[tokio::test]
async fn a_refusal_is_the_last_word() {
    let first = Filter::milter(|command| match command {
        b'E' => vec![(b'y', b"550 5.7.1 a virus\0")],
        _ => vec![(b'c', b"")],
    })
    .await;
    let second = Filter::milter(|_| vec![(b'c', b"")]).await;
    let mut session = visit(vec![milter_at(&first.place), milter_at(&second.place)]);
    assert_eq!(text(send(&mut session).await), "550 5.7.1 a virus");
    assert_eq!(second.heard().last().unwrap(), "R<c@d.test>|");
}

/// Address without a server.
async fn nowhere() -> HookAddressConfig {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    listener.local_addr().unwrap().into()
}

#[tokio::test]
async fn without_an_answer_mail_passes_marked_or_waits() {
    let gone = nowhere().await;
    let closing = Filter::milter(|command| match command {
        b'E' => Vec::new(),
        _ => vec![(b'c', b"")],
    })
    .await;
    // Listens, but never accepts.
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let silent = (HookAddressConfig::from(silent.local_addr().unwrap()), silent);
    for (place, why) in [
        (&gone, "cannot connect: "),
        (&closing.place, "the filter closed the connection"),
        (&silent.0, "timed out"),
    ] {
        let mut settings = milter_at(place);
        if place == &silent.0 {
            settings.timeout.0 = Duration::from_millis(50);
        }
        let CombinedVerdict::Pass(CombinedChanges { octets: None, junk: false, notes, .. }) =
            send(&mut visit(vec![settings.clone()])).await
        else {
            panic!("{why}")
        };
        assert!(notes[0].failed && notes[0].text.starts_with(why), "{notes:?}");
        settings.on_failure = HookFailureConfig::Defer;
        assert_eq!(
            text(send(&mut visit(vec![settings])).await),
            "451 4.3.0 content filter unavailable, try again later"
        );
    }
}

/// A caller may give up on a reply. The rest of the message must not pass as if it had been checked.
#[tokio::test]
async fn a_question_that_was_given_up_is_a_failure() {
    let filter = Filter::milter(|command| match command {
        // Only sends progress replies.
        b'R' => vec![(b'p', b"")],
        _ => vec![(b'c', b"")],
    })
    .await;
    let mut settings = milter_at(&filter.place);
    settings.on_failure = HookFailureConfig::Defer;
    let mut session = visit(vec![settings]);
    session.mail(&client(), &sender()).await.unwrap();
    let recipient = recipient("c@d.test");
    let told = timeout(Duration::from_millis(50), session.rcpt(&recipient));
    assert!(told.await.is_err());
    let verdict = session.message("id1", &LETTER).await;
    assert!(text(verdict).starts_with("451 4.3.0 "));
}

#[tokio::test]
async fn a_filter_that_was_restarted_is_found_again() {
    // Closes each connection at its second MAIL.
    static MAILS: std::sync::atomic::AtomicU32 = std::sync::atomic::AtomicU32::new(0);
    let filter = Filter::milter(|command| match command {
        b'M' if MAILS.fetch_add(1, std::sync::atomic::Ordering::SeqCst) == 1 => Vec::new(),
        b'E' => vec![(b'h', b"X\0y\0"), (b'c', b"")],
        _ => vec![(b'c', b"")],
    })
    .await;
    let mut settings = milter_at(&filter.place);
    settings.on_failure = HookFailureConfig::Defer;
    let mut session = visit(vec![settings]);
    for _ in 0..3 {
        assert_eq!(text(send(&mut session).await), "From: a\r\nX: y\r\n\r\nbody\r\n");
    }
    let connected = filter.heard().iter().filter(|heard| heard.starts_with('C')).count();
    assert_eq!(connected, 2);
}

#[tokio::test]
async fn rspamd_is_asked_with_the_envelope() {
    let dir = tempfile::tempdir().unwrap();
    let password_file = dir.path().join("password");
    std::fs::write(&password_file, "secret\n").unwrap();
    let answer = r#"{"action": "add header", "score": 8, "required_score": 15}"#;
    let answer: &'static str = Box::leak(
        format!(
            "HTTP/1.1 200 OK\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{answer}",
            answer.len()
        )
        .into_boxed_str(),
    );
    let rspamd = Filter::http(dir.path().join("rspamd"), answer);
    let settings = HookConfig {
        kind: HookProtocolConfig::Rspamd,
        password_file: Some(password_file),
        ..milter_at(&rspamd.place)
    };
    let mut session = visit(vec![settings]);
    let mut client = client();
    client.helo = "x\r\ny".into();
    session.mail(&client, &sender()).await.unwrap();
    session.rcpt(&recipient("c@d.test")).await.unwrap();
    session.rcpt(&recipient("e@f.test")).await.unwrap();
    let CombinedVerdict::Pass(changes) = session.message("id1", &LETTER).await else { panic!() };
    assert_eq!(changes.notes, [HookNote::new("test", "add header, 8.0 of 15.0", false)]);
    assert!(changes.junk && changes.octets.unwrap().starts_with(b"From: a\r\nX-Spam: Yes\r\n"));
    let heard = rspamd.heard().remove(0).to_ascii_lowercase();
    let (header, body) = heard.split_once("\r\n\r\n").unwrap();
    assert_eq!(body, "from: a\r\n\r\nbody\r\n");
    let mut lines: Vec<&str> = header.lines().collect();
    assert_eq!(lines.remove(0), "ppost /checkv2 http/1.1");
    for expected in [
        "from: a@b.test",
        "rcpt: c@d.test",
        "rcpt: e@f.test",
        "ip: 192.0.2.1",
        "helo: xy",
        "hostname: client.test",
        "queue-id: id1",
        "mta-name: mx.test",
        "password: secret",
    ] {
        assert!(lines.contains(&expected), "{expected} in {lines:?}");
    }
}

/// Sessions move between threads.
#[test]
fn calls_may_be_sent() {
    fn sent<T: Send>(_: T) {}
    let hooks = Hooks::new(vec![], 0).unwrap();
    if let Some(mut session) = hooks.begin_inbound_session() {
        sent(session.mail(&client(), &sender()));
        sent(session.rcpt(&recipient("a@b.test")));
        sent(session.message("", &LETTER));
    }
}

#[tokio::test]
async fn a_site_says_which_mail_is_judged() {
    let address = nowhere().await;
    let hooks = Hooks::new(vec![milter_at(&address)], 1_000).unwrap();
    assert!(hooks.begin_inbound_session().is_some() && hooks.begin_submission_session().is_none());
    let password_file = Some("/nowhere/password".into());
    let settings =
        HookConfig { kind: HookProtocolConfig::Rspamd, password_file, ..milter_at(&address) };
    let error = Hooks::new(vec![settings], 1_000).unwrap_err().to_string();
    assert!(
        error.starts_with("cannot read the password of hook \"test\" from /nowhere/password: ")
    );
}
